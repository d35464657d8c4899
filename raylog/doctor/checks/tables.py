"""Checks for Iceberg tables that fail, lag, or lack records."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from raylog.doctor.facts import ClusterFacts
from raylog.doctor.findings import Finding, Severity, age, checks, count, quoted, size

_LATE_S: Final = 300.0
"""How far a table may lag beyond its configured delay. A write round takes half a minute, and files are merged
occasionally."""
_USUAL_DELAY_S: Final = 60
"""The default delay. Below it, the fixed cost of each commit may be what keeps a table behind."""
_HELD_BYTES: Final = 1 << 30
"""A smaller backlog costs a few cents a month."""
_GAP_SHOWN_S: Final = 7 * 86_400
"""How long a gap is reported. Nothing can close it, and a weekly check should still see it."""


def _is_late(table: Mapping[str, Any]) -> bool:
    return bool(table["behind_s"] > table["delay_s"] + _LATE_S)


@checks(ClusterFacts)
def tables_that_cannot_be_written(cluster: ClusterFacts) -> Iterator[Finding]:
    for table in cluster.tables:
        # Failed writes are retried, so ignore them while the table is within its configured delay.
        if table["fault"] and table["behind_s"] > table["delay_s"]:
            yield Finding(
                what=f"The table of topic {quoted(table['topic'])} has had no new records for "
                f"{age(table['behind_s'])}.",
                evidence=table["fault"],
                advice="The table catches up automatically once the cause is fixed. To stop writing the table "
                "instead, run:",
                command=cluster.command("topics configs --unset raylog.table", table["topic"]),
                about=("topics", table["topic"]),
            )


@checks(ClusterFacts)
def tables_that_fall_behind(cluster: ClusterFacts) -> Iterator[Finding]:
    for table in cluster.tables:
        if table["fault"] or not _is_late(table):
            continue
        advice, command = "A new table first has to read its topic's history. If the backlog does not shrink, ", ""
        if cluster.is_head_lost:
            advice = "Tables are written by Ray tasks, so this one catches up when Ray's head is back."
        elif table["delay_s"] < _USUAL_DELAY_S:
            advice += "add CPUs or nodes for the table's Ray tasks, or commit less often:"
            setting = f"raylog.table.delay.ms={1000 * _USUAL_DELAY_S}"
            command = cluster.command(f"topics configs --set {setting}", table["topic"])
        else:
            advice += "add CPUs or nodes: the table's Ray tasks get only the CPU time that serving clients leaves."
        backlog = f" Its backlog is {size(table['held_bytes'])}." if table.get("held_bytes") else ""
        yield Finding(
            what=f"The table of topic {quoted(table['topic'])} is {age(table['behind_s'])} behind.",
            evidence=f"It should be {age(table['delay_s'])} behind at most.{backlog}",
            advice=advice,
            command=command,
            about=("topics", table["topic"]),
        )


@checks(ClusterFacts)
def tables_that_hold_records(cluster: ClusterFacts) -> Iterator[Finding]:
    for table in cluster.tables:
        if (table.get("held_bytes") or 0) >= _HELD_BYTES and _is_late(table):
            yield Finding(
                severity=Severity.WARNING,
                what=f"Topic {quoted(table['topic'])} holds {size(table['held_bytes'])} for its table.",
                evidence=f"Retention and log cleaning wait for the table, which is {age(table['behind_s'])} behind.",
                advice="The records are released as the table catches up. If space matters more than a complete "
                "table, limit the bytes per partition with the topic setting raylog.table.hold.bytes.",
                about=("topics", table["topic"]),
            )


@checks(ClusterFacts)
def tables_that_reject_records(cluster: ClusterFacts) -> Iterator[Finding]:
    for table in cluster.tables:
        if number := table.get("rejected_records"):
            example = f" One of the latest is {quoted(table['rejected_reason'])}" if table["rejected_reason"] else ""
            yield Finding(
                severity=Severity.WARNING,
                what=f"The table of topic {quoted(table['topic'])} has rejected {count(number, 'record')}.",
                evidence=f"The table with the suffix '_rejected' has each record and its reason.{example}",
                advice="If the records are invalid, delete them from that table. Otherwise correct "
                "raylog.table.schema, register the missing schema, or set raylog.table.siblings=always to keep values "
                "of another type than their column's. Then retry the records:",
                command=cluster.command("topics retry-rejected", table["topic"]),
                about=("topics", table["topic"]),
            )


@checks(ClusterFacts)
def tables_that_lack_values(cluster: ClusterFacts) -> Iterator[Finding]:
    for table in cluster.tables:
        for what, evidence, advice in table.get("warnings", ()):
            yield Finding(
                severity=Severity.WARNING,
                what=f"The table of topic {quoted(table['topic'])} {what}",
                evidence=evidence or "Only a user who may read the topic sees the details.",
                advice=advice,
                about=("topics", table["topic"]),
            )


@checks(ClusterFacts)
def tables_with_gaps(cluster: ClusterFacts) -> Iterator[Finding]:
    for table in cluster.tables:
        if table.get("last_gap") and (age_s := cluster.now_s - table["last_gap_ms"] / 1000) < _GAP_SHOWN_S:
            yield Finding(
                severity=Severity.WARNING,
                what=f"Topic {quoted(table['topic'])} removed records before its table had them.",
                evidence=f"The gaps cover {count(table['missed_offsets'], 'offset')}. The latest was found "
                f"{age(max(0, age_s))} ago, and is reported for a week. {table['last_gap']}",
                advice="DeleteRecords, raylog.table.hold.bytes or a time with the table turned off can cause this. To "
                "complete the table, produce the records again. For a short time, 'raylog topics restore --at' can "
                "still recover them.",
                about=("topics", table["topic"]),
            )
