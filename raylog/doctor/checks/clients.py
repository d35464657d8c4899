"""Checks for lagging groups, producers limited by their own settings, long transactions and weak security settings."""

from collections.abc import Iterator, Sequence
from typing import Final

from raylog.doctor.facts import ClusterFacts, Group, Waiting
from raylog.doctor.findings import Finding, Severity, age, checks, count, quoted, size, some
from raylog.doctor.producer_advice import advice, library_of
from raylog.model.load import Producer
from raylog.model.text.hosts import is_loopback

_LATE_S: Final = 600
"""The lag at which a group is reported, matching the alert in docs/metrics.md. Restarts and rebalances take far
less."""
_RETENTION_FRACTION: Final = 0.8
"""Once lag exceeds this fraction of retention.ms, unread records may be deleted before an operator can react."""
_CONSOLE_GROUP_PREFIX: Final = "console-consumer-"
"""The prefix of the throwaway groups that Kafka's console consumer leaves behind. Their lag is ignored."""
_RECORDS_PER_STEP_MAX: Final = 4
"""A consumer that commits every record can advance by a few between two of the doctor's polls."""
_COMMIT_S_MIN: Final = 0.01
"""Faster commits are as fast as Apache Kafka's."""
_COMMIT_SHARE_MIN: Final = 0.4
"""A consumer that spends less of its time on commits is limited by something else."""
_LONG_S: Final = 300
"""The age at which an open transaction is reported: five times Kafka's default timeout. Even if intended, it delays
consumers."""
_ENDING_S: Final = 60
"""The age at which a completing transaction is reported. Writing its markers should take only a few round trips."""
_ONGOING: Final = "Ongoing"
_RENEW_S: Final = 21 * 86_400
"""Warn when a certificate expires within this time. Automatic renewal runs 30 days before expiry, so by then it has
been failing for over a week."""
_URGENT_S: Final = 3 * 86_400
"""A certificate that expires within this time, which covers a weekend, is reported as a fault rather than a warning."""
_IN_THE_CLEAR: Final = frozenset(("PLAIN", "OAUTHBEARER"))
"""SASL mechanisms that expose reusable credentials to an eavesdropper. SCRAM does not send the password."""


@checks(ClusterFacts)
def late_groups(cluster: ClusterFacts) -> Iterator[Finding]:
    late = [
        (group, worst)
        for group in cluster.groups
        if (worst := _worst(cluster, group)) is not None and not group.name.startswith(_CONSOLE_GROUP_PREFIX)
    ]
    for group, worst in sorted(late, key=lambda each: -(each[1].seconds or 0)):
        behind = age(worst.seconds or 0)
        records = sum(waiting.records for waiting in group.waiting)
        yield Finding(
            about=("groups", group.name),
            what=f"Group {quoted(group.name)} is {behind} behind."
            if group.has_members
            else f"Group {quoted(group.name)} has no consumers, and records have waited for {behind}.",
            evidence=f"{count(records, 'record')} not committed, the oldest in topic {quoted(worst.topic)}."
            f"{_loss(cluster, worst)}",
            advice="Start more consumers, up to one per partition. To see the lagging partitions and their "
            "consumers, run:"
            if group.has_members
            else "Start the group's consumers, or delete the group if it is no longer needed:",
            command=cluster.command("groups describe" if group.has_members else "groups delete", group.name),
        )


def _worst(cluster: ClusterFacts, group: Group) -> Waiting | None:
    """Return the group's backlog in the topic where it is furthest behind in time.

    Only topics whose lag is long enough to report are considered. Returns None if there are none.
    """
    late = [each for each in group.waiting if each.records and (each.seconds or 0) > _bound_s(cluster, each.topic)]
    return max(late, key=lambda each: each.seconds or 0, default=None)


def _bound_s(cluster: ClusterFacts, topic: str) -> float:
    kept_s = _retention_s(cluster, topic)
    return _LATE_S if kept_s is None else min(_LATE_S, _RETENTION_FRACTION * kept_s)


def _loss(cluster: ClusterFacts, worst: Waiting) -> str:
    kept_s = _retention_s(cluster, worst.topic)
    if kept_s is None or (worst.seconds or 0) <= _RETENTION_FRACTION * kept_s:
        return ""
    left_s = kept_s - (worst.seconds or 0)
    when = f"in {age(left_s)}" if left_s > 0 else "at any moment"
    return f" Retention will delete unread records {when}."


def _retention_s(cluster: ClusterFacts, topic: str) -> float | None:
    """Return the topic's retention time, or None if it is unlimited or unknown."""
    found = cluster.topics.get(topic)
    kept_ms = None if found is None or "delete" not in found.policies else found.number("retention.ms")
    return None if kept_ms is None or kept_ms < 0 else kept_ms / 1000


@checks(ClusterFacts)
def groups_that_wait_for_each_commit(cluster: ClusterFacts) -> Iterator[Finding]:
    latency_s = _commit_latency_s(cluster)
    wait = f"takes {1000 * latency_s:.0f} ms" if latency_s else "on an object WAL waits for the bucket"
    for group in cluster.groups:
        seen = group.commits
        if seen is None or seen.records > _RECORDS_PER_STEP_MAX * seen.steps:
            continue
        rate = seen.records / seen.seconds
        if not latency_s or (latency_s >= _COMMIT_S_MIN and rate * latency_s >= _COMMIT_SHARE_MIN):
            yield Finding(
                severity=Severity.WARNING,
                about=("groups", group.name),
                what=f"Group {quoted(group.name)} lags, and its consumers seem to wait for a commit after each record.",
                evidence=f"It commits {rate:.0f} records a second in single steps, and a commit {wait}.",
                advice="Commit periodically instead. kafka-go: set CommitInterval to time.Second. Java and "
                "kafka-python: commit once per poll. Spring: use AckMode.BATCH. librdkafka: call store_offsets, with "
                "enable.auto.offset.store=false. aiokafka: commit once per getmany. kafkajs: replace "
                "autoCommitThreshold with autoCommitInterval. franz-go: use AutoCommitMarks. Sarama: call MarkMessage "
                "without Commit. If you cannot change the consumers, give __consumer_offsets a faster WAL class.",
            )


def _commit_latency_s(cluster: ClusterFacts) -> float:
    """Return the mean latency of OffsetCommit between the doctor's two samples, or 0 if it is unknown."""
    means = [node.mean("raylog_gateway_request_seconds", api="OffsetCommit") for node in cluster.nodes]
    return sum(mean_s * number for mean_s, number in means) / max(1.0, sum(number for _, number in means))


@checks(ClusterFacts)
def producers_that_their_settings_slow_down(cluster: ClusterFacts) -> Iterator[Finding]:
    by_advice: dict[str, list[Producer]] = {}
    for producer in cluster.producers:
        if helps := ". ".join(map(str, advice(producer))):
            by_advice.setdefault(helps, []).append(producer)
    for helps, producers in by_advice.items():
        yield _finding(producers, helps)


def _finding(producers: Sequence[Producer], helps: str) -> Finding:
    names = list(dict.fromkeys(one.client_id for one in producers))
    first = producers[0]
    client = some(names[:1]) + (f" ({library})" if (library := library_of(first.software, first.client_id)) else "")
    if len(names) == 1:
        what = f"The throughput of producer {some(names)} is limited by its own settings."
    else:
        what = f"The throughput of producers {some(names)} is limited by their own settings."
    return Finding(
        severity=Severity.WARNING,
        what=what,
        evidence=f"{client} always has {count(first.connections * first.under_way, 'request')} of "
        f"{size(first.request_bytes)} in flight, and a response takes {1000 * first.latency_s:.0f} ms, which "
        f"limits it to {first.bytes_per_s / 1e6:.1f} MB/s.",
        advice=f"{helps}.",
        about=("producers", first.client_id),
    )


@checks(ClusterFacts)
def long_transactions(cluster: ClusterFacts) -> Iterator[Finding]:
    for one in sorted(cluster.transactions, key=lambda one: -one.open_s):
        name, where = quoted(one.transactional_id), some(one.partitions) if one.partitions else "no partition yet"
        if one.state == _ONGOING and one.open_s > _LONG_S:
            yield Finding(
                about=("transactions", one.transactional_id),
                what=f"A transaction of {name} has been open for {age(one.open_s)}, and is blocking read_committed "
                "consumers.",
                evidence=f"It has written to {where}.",
                advice="If the producer has died or hung, abort the transaction:",
                command=cluster.command("transactions abort", one.transactional_id),
            )
        elif one.state != _ONGOING and one.open_s > _ENDING_S:
            yield Finding(
                about=("transactions", one.transactional_id),
                what=f"A transaction of {name} has ended, but its markers have not reached all partitions.",
                evidence=f"It is in state {one.state}, {age(one.open_s)} after it began. It has written to {where}.",
                advice="The transaction completes automatically once all of its partitions have a leader. Check with:",
                command=cluster.command("status"),
            )


@checks(ClusterFacts)
def transactions_that_time_out(cluster: ClusterFacts) -> Iterator[Finding]:
    if timeouts := sorted(cluster.transaction_timeouts, key=lambda one: one.ago_s):
        last = timeouts[0]
        yield Finding(
            severity=Severity.WARNING,
            about=("transactions", last.transactional_id),
            what=f"Transactions of {some([one.transactional_id for one in timeouts])} have timed out.",
            evidence=f"The latest, of {quoted(last.transactional_id)}, timed out {age(last.ago_s)} ago with "
            f"transaction.timeout.ms={last.timeout_ms}. A timeout aborts the transaction and fences its producer.",
            advice="Unless the producer had crashed, raise its transaction.timeout.ms, or commit more often. On an "
            "object WAL, also raise batch.size, so that it sends a backlog sooner. In Kafka Streams, set "
            "producer.transaction.timeout.ms and producer.batch.size.",
        )


@checks(ClusterFacts)
def nobody_has_to_log_in(cluster: ClusterFacts) -> Iterator[Finding]:
    access, exposed = cluster.access, _exposed(cluster)
    if access is not None and exposed and not access.mechanism and not access.has_certificate:
        yield Finding(
            severity=Severity.WARNING,
            what="This listener does not require authentication: anyone who can reach it can read, write and delete "
            "all data, unless ACLs restrict User:ANONYMOUS.",
            evidence=f"The cluster advertises {exposed[0]}, which is not a loopback address.",
            advice="If it is an internal listener, allow only trusted networks to reach it. "
            "Otherwise, restart the cluster with authentication and TLS:",
            command=f"RAYLOG_ADMIN=admin:PASSWORD {cluster.start} --sasl --tls-certificate FILE …",
        )


@checks(ClusterFacts)
def passwords_in_the_clear(cluster: ClusterFacts) -> Iterator[Finding]:
    access, exposed = cluster.access, _exposed(cluster)
    if access is not None and exposed and not access.is_encrypted and access.mechanism in _IN_THE_CLEAR:
        yield Finding(
            severity=Severity.WARNING,
            what=f"Passwords or tokens go over the network unencrypted, with {access.mechanism}.",
            evidence=f"The cluster advertises {exposed[0]}, which does not use TLS.",
            advice="Switch clients to SCRAM-SHA-512, or enable TLS:",
            command=f"{cluster.start} --sasl --tls-certificate FILE …",
        )


@checks(ClusterFacts)
def certificates_that_end(cluster: ClusterFacts) -> Iterator[Finding]:
    for one in cluster.certificates:
        if one.left_s < _RENEW_S:
            when = f"expires in {age(one.left_s)}" if one.left_s > 0 else "has expired"
            yield Finding(
                severity=Severity.FAULT if one.left_s < _URGENT_S else Severity.WARNING,
                what=f"The certificate of {one.address} {when}. Clients reject expired certificates.",
                evidence="The broker presents this certificate to every client.",
                advice="Renew the certificate in the --tls-certificate file.",
            )


def _exposed(cluster: ClusterFacts) -> list[str]:
    """Return the advertised broker addresses that are not loopback addresses, and so may be open to other machines."""
    return [broker.address for broker in cluster.brokers if not is_loopback(broker.host)]
