"""Partitions that nobody serves, and load that the balancer cannot level."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from raylog.doctor.facts import ClusterFacts
from raylog.doctor.findings import Finding, Severity, checks, count, percent, quoted, size, some

_HOT: Final = 0.9
"""The use of a leader from which its requests wait noticeably: the queue grows with 1 / (1 - use)."""
_MOST: Final = 0.5
"""The share of its leader's load by which a partition, and not their number, is what makes a leader hot."""


@checks(ClusterFacts)
def partitions_without_leader(cluster: ClusterFacts) -> Iterator[Finding]:
    """A partition that moves has no leader for a moment, so only two looks in a row count."""
    missing = [f"{name}:{number}" for name, topic in cluster.topics.items() for number in topic.leaderless]
    if not missing:
        return
    away = [row for row in _leaders(cluster) if row["standing"] == "away"]
    names = ", ".join(str(row["leader"]) for row in away)
    yield Finding(
        what=f"{count(len(missing), 'partition')} without a leader: nobody can write there or read the newest records.",
        evidence=f"{some(missing)}, for {cluster.seconds:.0f} s at least."
        + (f" Leaders that do not answer: {names}." if away else ""),
        advice="On a node of the cluster, this says what each leader waits for:",
        command="raylog status --address auto",
    )


@checks(ClusterFacts)
def hot_partitions(cluster: ClusterFacts) -> Iterator[Finding]:
    """A partition has one leader, so no move helps one that is too much for any."""
    for row in _leaders(cluster):
        hottest = row.get("hottest")
        if row["use"] < _HOT or not hottest or hottest["load"] < _MOST * row["load"]:
            continue
        partitions = cluster.topics[hottest["topic"]].partitions if hottest["topic"] in cluster.topics else 1
        yield Finding(
            about=("topics", hottest["topic"]),
            what=f"Partition {hottest['partition']} of {quoted(hottest['topic'])} is about as much as one leader can take.",
            evidence=f"Leader {row['leader']} is at {percent(row['use'])} of what it can take, and "
            f"{percent(hottest['load'] / row['load'])} of that is this partition. A move does not help.",
            advice="With more partitions, more leaders share the load. Records with a key may change their partition.",
            command=cluster.command(f"topics partitions --count {2 * partitions}", hottest["topic"]),
        )


@checks(ClusterFacts)
def full_leaders(cluster: ClusterFacts) -> Iterator[Finding]:
    for pool in [] if cluster.balance is None else cluster.balance["pools"]:
        if pool["full"]:
            yield Finding(
                what=f"The leaders of WAL class {', '.join(pool['wal'])} have more load than they can take together.",
                evidence=f"{count(len(pool['leaders']), 'leader')} at {percent(pool['use'])} on average.",
                advice="Add nodes: each brings leaders, and partitions move there by themselves (docs/operations.md, Grow).",
            )


@checks(ClusterFacts)
def partitions_that_nobody_may_take(cluster: ClusterFacts) -> Iterator[Finding]:
    for short in [] if cluster.balance is None else cluster.balance["shortages"]:
        kind = "a leader of its own" if short["dedicated"] else "another leader"
        yield Finding(
            severity=Severity.WARNING,
            what=f"{count(short['partitions'], 'partition')} of WAL class {short['wal']} must leave the leader and cannot.",
            evidence=f"Each needs {kind}, and there are too few.",
            advice=f"Add nodes that have the volume of WAL class {short['wal']}.",
        )


@checks(ClusterFacts)
def nobody_moves_partitions(cluster: ClusterFacts) -> Iterator[Finding]:
    seen = cluster.balance
    if seen is not None and seen["moves"] and not seen["enabled"]:
        yield Finding(
            severity=Severity.WARNING,
            what="The load is uneven, and partitions do not move by themselves.",
            evidence=f"{count(len(seen['moves']), 'move')} would level it, and auto.leader.rebalance.enable is false. The most "
            f"used leader has {size(max(row['load'] for row in seen['leaders']))}/s.",
            command=cluster.command("balance --now"),
        )


def _leaders(cluster: ClusterFacts) -> list[Mapping[str, Any]]:
    return [] if cluster.balance is None else cluster.balance["leaders"]
