"""Checks for conflicting or ineffective topic settings, and failing links."""

from collections.abc import Callable, Iterator
from typing import Final

from raylog.doctor.facts import ClusterFacts, Topic
from raylog.doctor.findings import Finding, Severity, age, checks, count, quoted, some
from raylog.model.standby import PRIMARY_LINK

_RETENTION_CHECK_INTERVAL: Final = "log.retention.check.interval.ms"
_REQUEST: Final = "socket.request.max.bytes"
_RETENTION_SETTINGS: Final = ("retention.ms", "retention.bytes")


@checks(ClusterFacts)
def faults_of_links(cluster: ClusterFacts) -> Iterator[Finding]:
    for link in cluster.links:
        name = quoted(link["name"])
        if link["name"] == PRIMARY_LINK:
            continue  # see raylog.doctor.checks.standby
        faults = [(f"The link {name} cannot replicate from its source {link['source']}.", link["fault"])]
        faults += [
            (
                f"The link {name} cannot replicate partition {part['partition']} of {quoted(topic['topic'])} back to "
                "its source.",
                fault,
            )
            for topic in link["topics"]
            for part in topic["partitions"]
            if (fault := part.get("fault"))
        ]
        faults += [
            (f"The link {name} cannot synchronise group {quoted(group['group'])}.", group["fault"])
            for group in link["groups"]
        ]
        for what, fault in faults:
            if fault:
                yield Finding(what=what, evidence=fault, command=cluster.command("link status", link["name"]))


@checks(ClusterFacts)
def retention_below_its_interval(cluster: ClusterFacts) -> Iterator[Finding]:
    interval_ms = int(cluster.broker_settings.get(_RETENTION_CHECK_INTERVAL, 0))
    names = _topics(
        cluster, lambda topic: "delete" in topic.policies and 0 <= (topic.number("retention.ms") or 0) < interval_ms
    )
    if names:
        yield _finding(
            cluster,
            names,
            "a retention time shorter than the retention check interval, so records are kept longer than configured.",
            f"retention.ms is below {_RETENTION_CHECK_INTERVAL}, which is {age(interval_ms / 1000)}.",
            "topics configs --unset retention.ms",
        )


@checks(ClusterFacts)
def retention_without_effect(cluster: ClusterFacts) -> Iterator[Finding]:
    names = _topics(
        cluster, lambda topic: topic.policies == {"compact"} and not topic.own_settings.isdisjoint(_RETENTION_SETTINGS)
    )
    if names:
        yield _finding(
            cluster,
            names,
            "retention settings that have no effect: only log compaction removes records.",
            "cleanup.policy is compact, without delete.",
            "topics configs --set cleanup.policy=compact,delete",
        )


@checks(ClusterFacts)
def last_values_that_expire(cluster: ClusterFacts) -> Iterator[Finding]:
    names = _topics(
        cluster,
        lambda topic: (
            topic.policies == {"compact", "delete"}
            and "retention.ms" not in topic.own_settings
            and (topic.number("retention.ms") or 0) >= 0
        ),
    )
    if names:
        kept_s = (cluster.topics[names[0]].number("retention.ms") or 0) / 1000
        yield _finding(
            cluster,
            names,
            "log compaction enabled, but the latest value of a key still expires after the default retention time.",
            f"cleanup.policy is compact,delete, and retention.ms has its default of {age(kept_s)}.",
            "topics configs --set cleanup.policy=compact",
        )


@checks(ClusterFacts)
def more_in_sync_than_replicas(cluster: ClusterFacts) -> Iterator[Finding]:
    names = _topics(cluster, lambda topic: (topic.number("min.insync.replicas") or 0) > topic.replicas)
    if names:
        least = cluster.topics[names[0]].number("min.insync.replicas")
        yield _finding(
            cluster,
            names,
            "fewer replicas than min.insync.replicas. Apache Kafka would reject writes with acks=all.",
            f"min.insync.replicas is {least}, with {count(cluster.topics[names[0]].replicas, 'replica')}. On Raylog, "
            "this does not affect durability.",
            "topics configs --unset min.insync.replicas",
        )


@checks(ClusterFacts)
def batches_larger_than_requests(cluster: ClusterFacts) -> Iterator[Finding]:
    request = int(cluster.broker_settings.get(_REQUEST, 0))
    names = _topics(cluster, lambda topic: 0 < request < (topic.number("max.message.bytes") or 0))
    if names:
        yield _finding(
            cluster,
            names,
            "a max.message.bytes that no producer can use: the broker disconnects clients that send such large "
            "requests.",
            f"max.message.bytes is above {_REQUEST}, which is {request:,}.",
            f"topics configs --set max.message.bytes={request // 2}",
        )


def _topics(cluster: ClusterFacts, fits: Callable[[Topic], bool]) -> list[str]:
    """Return the non-internal topics whose settings are known and satisfy ``fits``."""
    return [
        name for name, topic in cluster.topics.items() if topic.settings and not name.startswith("__") and fits(topic)
    ]


def _finding(cluster: ClusterFacts, names: list[str], what: str, evidence: str, words: str) -> Finding:
    """Build one warning for the topics ``names``, which share a problem. ``what`` completes "N topics have ...".

    ``words`` is the ``raylog`` subcommand that fixes the problem. The warning suggests running it on the first topic.
    """
    have = "1 topic has" if len(names) == 1 else f"{len(names):,} topics have"
    return Finding(
        severity=Severity.WARNING,
        what=f"{have} {what}",
        evidence=f"{some(names)}: {evidence}",
        command=cluster.command(words, names[0]),
        about=("topics", names[0]),
    )
