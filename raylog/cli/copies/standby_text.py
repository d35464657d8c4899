"""Formats a standby cluster's replication status and its promotion report."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Any

from raylog.cli.output import time_text
from raylog.doctor.findings import age, count, quoted, some
from raylog.model.replicated import PromotionReport


def replication_lines(link: Mapping[str, Any]) -> Iterator[str]:
    """Yield a standby cluster's status lines: any replication error, when it last saw its primary, and how old its copy
    of the group offsets is.

    ``link`` is the controller's status report on the replication from the primary.
    """
    if link["fault"]:
        yield f"Cannot replicate from the primary: {link['fault']}"
    seen_s, offsets_s = link["source_seen_s_ago"], link["offsets_age_s"]
    yield "The primary has not been seen yet." if seen_s is None else f"The primary was last seen {age(seen_s)} ago."
    if offsets_s is None:
        yield "No group offsets are replicated yet."
    else:
        yield f"The replicated group offsets are {age(offsets_s)} old. They take effect on promotion."
    if link["replication_fault"] and not link["fault"]:
        yield f"The last attempt to replicate offsets and users failed: {link['replication_fault']}"


def promotion_report_lines(report: PromotionReport | None) -> Iterator[str]:
    """Describe the data that the standby was missing when it was promoted."""
    if report is None:
        yield "There is no report of missing data, because an earlier version of Raylog promoted this standby."
        return
    yield f"The standby was promoted{' by force' if report.is_forced else ''} at {time_text(report.detached_ms)}."
    yield from _records(report)
    yield from _replicated(report)
    yield from _transactions(report)


def _records(report: PromotionReport) -> Iterator[str]:
    behind = report.offsets_behind
    yield f"Records: it was {count(sum(behind.values()), 'record')} behind the primary's last known end offsets."
    for topic, offsets in sorted(behind.items()):
        yield f"  Topic {quoted(topic)} lacks {count(offsets, 'record')}."
    if report.missing_topics:
        yield f"  These topics could not be created here and are missing: {some(report.missing_topics)}."
    if report.unknown_partitions:
        yield f"  The lag of {count(report.unknown_partitions, 'partition')} is unknown."
    if report.is_forced and report.positions_ms is not None:
        yield f"  It read those end offsets {_before(report, report.positions_ms)}. Any later writes are not counted."
    yield "  Records that never reached the primary's bucket (unflushed in a file or zones WAL) cannot be counted."


def _replicated(report: PromotionReport) -> Iterator[str]:
    if report.positions_ms is None:
        yield "Group offsets: none had been replicated, so groups may start at their auto.offset.reset."
    else:
        yield f"Group offsets: {count(report.groups, 'group')}, replicated {_before(report, report.positions_ms)}."
    if report.offsets_lowered:
        yield (
            f"  Reset {count(report.offsets_lowered, 'offset')} that pointed beyond the replicated records to the log "
            "end."
        )
    if not report.has_all_coordinators:
        yield "  Not all coordinators confirmed them: check with 'raylog groups describe'."
    if report.settings_ms is None:
        yield "Users, ACLs, quotas and settings: none had been replicated."
    else:
        yield f"Users, ACLs, quotas and settings: replicated {_before(report, report.settings_ms)}."


def _transactions(report: PromotionReport) -> Iterator[str]:
    places: defaultdict[str, list[str]] = defaultdict(list)
    for one in report.cut:
        producer = quoted(one.transactional_id) if one.transactional_id else f"producer {one.producer_id}"
        outcome = f"Committed {producer}, as the primary had decided" if one.is_commit else f"Aborted {producer}"
        places[outcome].append(f"{one.topic}:{one.partition} from offset {one.first_offset}")
    yield f"Transactions: {len(places):,} open at promotion."
    for outcome, partitions in places.items():
        yield f"  {outcome}: {', '.join(partitions)}."
    if not report.cut and not report.recent_producers:
        return
    lacks_records = report.is_forced or report.offsets_behind
    yield (
        f"  {'The' if lacks_records else 'Unless the primary was stopped cleanly, the'} last transactions may be "
        "partial: committed in some partitions and missing or aborted in others, or out of step with their group "
        "offsets."
    )
    for recent in report.recent_producers:
        yield f"  Check {quoted(recent.transactional_id)}, last seen active at {time_text(recent.active_ms)}."


def _before(report: PromotionReport, read_ms: int) -> str:
    seconds = -((read_ms - report.detached_ms) // 1000)  # rounded up
    return f"at most {age(max(1, seconds))} before promotion"
