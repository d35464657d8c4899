"""Compares a leader's work lists, running totals and reused encodings with a scan of all its partitions."""

import json
import math
from collections.abc import Iterator

from raylog.leader.leader import Leader
from raylog.leader.log.checkpoints import snapshot_of
from raylog.leader.maintenance.stopped_work import Work
from raylog.leader.partitions.hosted import HostedPartition
from raylog.leader.parts import LeaderParts
from raylog.leader_log.checkpoint_format import encode_partition
from raylog.model.routing import COORDINATED_TOPICS
from raylog.partition.cleaning import plan_cleaning


def overlooked_work(role: object) -> Iterator[str]:
    """Describe each difference, if the role is a running leader."""
    if not isinstance(role, Leader) or role._parts is None or role._is_closing or role.closed.done():
        return
    parts = role._parts
    for hosted in parts.partitions:
        for name, is_overlooked in _CHECKS.items():
            if is_overlooked(parts, hosted):
                yield f"overlooked {name}: {hosted.topic_name}-{hosted.partition.partition}"
    limit = parts.maintenance.producers._limit
    if limit._total != sum(limit._counts.get(hosted.core, 0) for hosted in parts.partitions):
        yield f"overlooked producer count: the total is {limit._total}"
    kept = [*parts.checkpoints._encoded, *parts.partitions.active]
    for work in parts.partitions._work_lists:
        kept += [*work._ready, *work._deadlines._entries]
    if any(parts.partitions.get_unreleased(hosted.partition) is not hosted for hosted in kept):
        yield "overlooked release: a partition is still tracked"


def _checkpoint(parts: LeaderParts, hosted: HostedPartition) -> bool:
    reused = parts.checkpoints._encoded.get(hosted)
    if reused is None or parts.checkpoints._outdated.is_due(hosted):
        return False
    return reused != encode_partition(snapshot_of(hosted, json.loads(reused.head)["as_of_slot"]))


def _retention(parts: LeaderParts, hosted: HostedPartition) -> bool:
    """Check the last millisecond before the next visit, which covers any time that the clock may jump to."""
    retention, core = parts.maintenance.retention, hosted.core
    is_exempt = hosted.is_linked or not _is_allowed(parts, Work.RETENTION, hosted)
    if is_exempt or retention._enforcing.locked() or retention._work.is_due(hosted, 0):
        return False
    until_ms = int(min(retention._work._deadlines.get(hosted), 2**65)) - 1
    return core.retention_start(until_ms) > core.log_start_offset or core.index.is_sealed(core.log_start_offset)


def _unsealing(parts: LeaderParts, hosted: HostedPartition) -> bool:
    core = hosted.core
    if core.index.sealed is None or hosted.is_leaving or not _is_allowed(parts, Work.SEALING, hosted):
        return False
    is_needed = core.config.compacted or core.index.is_sealed(core.log_start_offset)
    return is_needed and not parts.maintenance.compaction._sealer._to_unseal.is_due(hosted)


def _producer_expiry(parts: LeaderParts, hosted: HostedPartition) -> bool:
    work, core = parts.maintenance.producers._to_expire, hosted.core
    if core.high_watermark < core.log_end_offset or not _is_allowed(parts, Work.PRODUCER_EXPIRY, hosted):
        return False
    return not work.is_due(hosted) and not all(
        work.is_due(hosted, states._idle_since_ms(entry) + core.config.producer_id_expiration_ms)
        for states in (core._producers, core._flushed.producers)
        for entry in states._entries.values()
        if entry.transaction_first_offset < 0
    )


def _producer_count(parts: LeaderParts, hosted: HostedPartition) -> bool:
    producers, core = parts.maintenance.producers, hosted.core
    if core.high_watermark < core.log_end_offset or producers._to_count.is_due(hosted):
        return False
    since_ms, _ = next(core.idle_producers(), (math.inf, -1))
    limit = producers._limit
    return (limit._counts.get(core), limit._idle_since.get(core)) != (core.producer_count, since_ms)


def _log_compaction(parts: LeaderParts, hosted: HostedPartition) -> bool:
    cleaning, core = parts.maintenance.compaction.cleaning, hosted.core
    is_exempt = not core.config.compacted or core.topic_name in COORDINATED_TOPICS or core.index.sealed
    if is_exempt or hosted.is_leaving or not _is_allowed(parts, Work.CLEANING, hosted):
        return False
    if cleaning.round.locked() or cleaning._work.is_due(hosted) or hosted.partition in cleaning._avoid:
        return False
    until_ms = int(min(cleaning._work._deadlines.get(hosted), 2**62)) - 1
    end_offset = min(core.last_stable_offset, core.held_from())
    rules = {"limits": cleaning._limits, "stable_offset": end_offset, "dirty_start": hosted.dirty_start}
    return bool(plan_cleaning(core.partition, core.index.snapshot(), core.config.cleaning, now_ms=until_ms, **rules))


def _object_compaction(parts: LeaderParts, hosted: HostedPartition) -> bool:
    """A partition that awaits no visit has been scanned as it is now, and up to its end."""
    compaction = parts.maintenance.compaction
    if compaction.rewrites.turn.locked() or compaction._planner._work.is_due(hosted):
        return False
    if hosted.is_leaving or not _is_allowed(parts, Work.COMPACTION, hosted):
        return False
    sources, numbers, *_ = hosted.core.index.snapshot().after_sealed().columns
    own = (number for source, number in zip(sources, numbers, strict=True) if source == parts.environment.leader_id)
    scanned = compaction._planner._backlog._objects.get(hosted.partition, ())
    return list(scanned) != list(numbers) or max(own, default=0) > parts.checkpoints.newest_slot


def _load(parts: LeaderParts, hosted: HostedPartition) -> bool:
    return bool(hosted.work.requests or hosted.work._seen) and hosted not in parts.partitions.active


def _is_allowed(parts: LeaderParts, work: Work, hosted: HostedPartition) -> bool:
    return hosted.is_serving and parts.maintenance._stopped.allows(work, hosted.partition)


_CHECKS = {
    "checkpoint": _checkpoint,
    "retention": _retention,
    "unsealing": _unsealing,
    "producer expiry": _producer_expiry,
    "producer count": _producer_count,
    "log compaction": _log_compaction,
    "object compaction": _object_compaction,
    "load": _load,
}
