"""Keeps a backfill for as long as Kafka would. It does no I/O.

Kafka deletes a log segment only when its newest record has expired, so old records stay with the recent ones that
follow them. Raylog deletes much smaller portions, so a partition lists the Kafka segments that hold *backfilled*
batches (``raylog.partition.kafka_segments`` finds them). Time retention stops at the first such batch of an unexpired
segment.

The last segment is *open* if it ends where the log ends. Batches without a stored decision extend it.
"""

import sys
from collections.abc import Iterable, Sequence
from typing import Final

from raylog.model.ids import TopicPartition
from raylog.storage.backfill_format import BackfillStep, KafkaSegment
from raylog.storage.slot_events import BackfillChanged

_SEGMENTS_MAX: Final = 128
_SEGMENTS_AFTER_MERGING: Final = 96


class Backfills:
    __slots__ = ("_segments",)

    def __init__(self, segments: Iterable[KafkaSegment] = ()) -> None:
        self._segments = list(segments)

    def snapshot(self) -> tuple[KafkaSegment, ...]:
        return tuple(self._segments)

    def open_at(self, end_offset: int) -> KafkaSegment | None:
        """Return the open segment of a log that ends at ``end_offset``, if it has one."""
        segments = self._segments
        return segments[-1] if segments and segments[-1].last_offset + 1 == end_offset else None

    def extend(self, first_offset: int, last_offset: int, newest_ms: int, size_bytes: int) -> KafkaSegment | None:
        """Add batches to the open segment and return it, if there is one. They are backfilled if its last batch is."""
        before = self.open_at(first_offset)
        if before is None:
            return None
        is_backfilled = before.last_backfilled_offset == before.last_offset
        segment = self._segments[-1] = KafkaSegment(
            before.first_backfilled_offset,
            last_offset if is_backfilled else before.last_backfilled_offset,
            last_offset,
            before.first_ms,
            max(before.newest_ms, newest_ms),
            before.size_bytes + size_bytes,
        )
        return segment

    def record(self, segment: KafkaSegment, expired_before_ms: int) -> None:
        """Add a segment, or replace the earlier state of the last one."""
        segments = self._segments
        if segments and segments[-1].first_backfilled_offset == segment.first_backfilled_offset:
            segments.pop()
        elif len(segments) >= _SEGMENTS_MAX:
            segments = self._segments = _fewer(segments, expired_before_ms)
        segments.append(segment)

    def trim(self, log_start_offset: int, end_offset: int) -> None:
        """Drop the segments whose backfilled batches are deleted. The open one stays, like Kafka's active one."""
        if self._segments:
            self._segments = [
                each
                for each in self._segments
                if each.last_backfilled_offset >= log_start_offset or each.last_offset + 1 == end_offset
            ]

    def protected_from(self, log_start_offset: int, expired_before_ms: int) -> int:
        """Return the first offset that time retention must keep although its batch may have expired, or a number above
        all offsets. It is the base offset of a batch, and may be below the log start offset."""
        for segment in self._segments:
            if segment.last_backfilled_offset >= log_start_offset and segment.newest_ms >= expired_before_ms:
                return segment.first_backfilled_offset
        return sys.maxsize


def _fewer(segments: Sequence[KafkaSegment], expired_before_ms: int) -> list[KafkaSegment]:
    """Shorten a list of closed segments, so that no batch leaves earlier than on Kafka.

    Those that have expired are dropped, and so are those whose first batch is their newest, because that batch keeps
    the others. If too many remain, the neighbours that together span the shortest time are joined.
    """
    kept = [each for each in segments if each.newest_ms >= expired_before_ms and each.newest_ms > each.first_ms]
    while len(kept) > _SEGMENTS_AFTER_MERGING:
        _, at = min((abs(kept[at + 1].newest_ms - kept[at].first_ms), at) for at in range(len(kept) - 1))
        earlier, later = kept.pop(at), kept[at]
        kept[at] = later._replace(
            first_backfilled_offset=earlier.first_backfilled_offset,
            first_ms=min(earlier.first_ms, later.first_ms),
            newest_ms=max(earlier.newest_ms, later.newest_ms),
        )
    return kept


class SlotBackfill:
    """Collects the steps of a partition's batches in one slot."""

    __slots__ = ("_expired_before_ms", "_has_decision", "_segments")

    def __init__(self) -> None:
        self._segments: dict[int, KafkaSegment] = {}
        self._has_decision = False
        self._expired_before_ms = 0

    def add(self, step: BackfillStep) -> None:
        if step.segment is not None:
            self._segments[step.segment.first_backfilled_offset] = step.segment
        if step.is_decision:
            self._has_decision, self._expired_before_ms = True, step.expired_before_ms

    def event(self, partition: TopicPartition) -> BackfillChanged | None:
        """Return the event for the slot, or None if its index rows simply extend the open segment."""
        if not self._has_decision:
            return None
        return BackfillChanged(
            partition=partition, segments=tuple(self._segments.values()), expired_before_ms=self._expired_before_ms
        )


def up_to(segment: KafkaSegment, last_offset: int) -> KafkaSegment:
    """Return the part of a segment that ends at ``last_offset``. It keeps the timestamp and size of the later batches,
    so it never expires too early."""
    return segment._replace(
        last_backfilled_offset=min(segment.last_backfilled_offset, last_offset),
        last_offset=min(segment.last_offset, last_offset),
    )


def truncated(event: BackfillChanged, last_offset: int) -> BackfillChanged:
    """Return the event for the part of a slot that ends at ``last_offset``."""
    segments = tuple(up_to(each, last_offset) for each in event.segments if each.first_backfilled_offset <= last_offset)
    return BackfillChanged(partition=event.partition, segments=segments, expired_before_ms=event.expired_before_ms)
