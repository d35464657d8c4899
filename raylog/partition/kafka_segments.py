"""Divides a partition's new batches into the log segments that Kafka would form, and finds the backfilled ones.

A batch is *backfilled* if, at its append, it is older than an hour or than half of ``retention.ms``. Only segments with
such batches are stored (``raylog.partition.backfills``). So after a restart or a move, the active segment may be
unknown. It is then formed again from the retained log, like that of a new Kafka replica, once a backfill needs it.

A standby cluster copies old batches too, so it takes the segments of its primary instead.
"""

from bisect import bisect_left
from collections.abc import Sequence
from operator import attrgetter
from typing import Final

from raylog.partition.backfills import Backfills, up_to
from raylog.partition.config import PartitionConfig
from raylog.partition.offset_index import OffsetIndex
from raylog.partition.tail import Tail
from raylog.storage.backfill_format import BackfillStep, KafkaSegment

_LIVE_AGE_MS_MAX: Final = 3_600_000
_LAST_OFFSET: Final = attrgetter("last_offset")


class KafkaSegments:
    __slots__ = ("_end_offset", "_first_ms", "_index", "_newest_ms", "_size_bytes", "_tail", "backfills", "primary")

    def __init__(self, backfills: Backfills, index: OffsetIndex, tail: Tail) -> None:
        self.backfills = backfills
        """The segments with backfilled batches, including unflushed ones."""
        self.primary: Sequence[KafkaSegment] | None = None
        """The same in the primary cluster, while batches are copied from it."""
        self._index = index
        self._tail = tail
        # The active segment, which is known only if it ends where the log ends. It is empty if ``_first_ms`` is -1.
        self._end_offset = 0
        self._first_ms = -1
        self._newest_ms = -1
        self._size_bytes = 0

    def append(
        self,
        base_offset: int,
        last_offset: int,
        timestamp_ms: int,
        size_bytes: int,
        config: PartitionConfig,
        log_start_offset: int,
        now_ms: int,
    ) -> BackfillStep | None:
        """Add a batch that is not in the tail yet. Return its step, or None if it concerns no backfill."""
        if self.primary is not None:
            decision = self._copied(self.primary, base_offset, last_offset, config.expired_before_ms(now_ms))
            return self.replay(base_offset, last_offset, timestamp_ms, size_bytes, decision)
        age_ms = now_ms - timestamp_ms
        is_backfilled = age_ms > _LIVE_AGE_MS_MAX or (config.retention_ms >= 0 and 2 * age_ms > config.retention_ms)
        before = self.backfills.open_at(base_offset)
        if before is not None:
            self._first_ms, self._newest_ms, self._size_bytes = before.first_ms, before.newest_ms, before.size_bytes
        elif self._end_offset != base_offset:
            if not is_backfilled:
                return None
            self._form_from_log(config)
        if log_start_offset >= base_offset and self._newest_ms < config.expired_before_ms(now_ms):
            self._first_ms = -1  # Kafka starts a new segment when retention deletes the whole log
        is_new = self._add(timestamp_ms, size_bytes, config)
        self._end_offset = last_offset + 1
        if before is None and not is_backfilled:
            return None
        if before is None or is_new or before.last_backfilled_offset < log_start_offset:
            segment = self._segment(base_offset, last_offset) if is_backfilled else None
        elif is_backfilled == (before.last_backfilled_offset == before.last_offset):
            return self.replay(base_offset, last_offset, timestamp_ms, size_bytes, None)
        else:
            last_backfilled_offset = last_offset if is_backfilled else before.last_backfilled_offset
            segment = self._segment(before.first_backfilled_offset, last_backfilled_offset)
        decision = BackfillStep(segment, True, config.expired_before_ms(now_ms))
        return self.replay(base_offset, last_offset, timestamp_ms, size_bytes, decision)

    def replay(
        self, base_offset: int, last_offset: int, timestamp_ms: int, size_bytes: int, decision: BackfillStep | None
    ) -> BackfillStep | None:
        """Add a batch for which the decision is known, or which needs none. Return the same as ``append``."""
        if decision is None:
            segment = self.backfills.extend(base_offset, last_offset, timestamp_ms, size_bytes)
            return None if segment is None else BackfillStep(segment)
        if decision.segment is not None:
            self.backfills.record(decision.segment, decision.expired_before_ms)
        return decision

    def _copied(
        self, primary: Sequence[KafkaSegment], base_offset: int, last_offset: int, expired_before_ms: int
    ) -> BackfillStep | None:
        """Return the decision that repeats the primary's segments up to a batch, or None if it needs none."""
        before = self.backfills.open_at(base_offset)
        at = bisect_left(primary, base_offset, key=_LAST_OFFSET)
        if at == len(primary) or primary[at].first_backfilled_offset > last_offset:
            return None if before is None else BackfillStep(None, True, expired_before_ms)
        there = primary[at]
        is_continued = (
            before is not None
            and before.first_backfilled_offset == there.first_backfilled_offset
            and (before.last_backfilled_offset == before.last_offset) == (last_offset <= there.last_backfilled_offset)
        )
        if is_continued and last_offset < there.last_offset:
            return None
        return BackfillStep(up_to(there, last_offset), True, expired_before_ms)

    def _add(self, timestamp_ms: int, size_bytes: int, config: PartitionConfig) -> bool:
        """Add batches to the active segment. Like Kafka, start a new one if they would exceed ``segment.bytes`` or
        ``segment.ms``, and return whether that happened."""
        if (
            self._first_ms < 0
            or self._size_bytes + size_bytes > config.cleaning.segment_bytes
            or timestamp_ms - self._first_ms > config.cleaning.segment_ms
        ):
            self._first_ms, self._newest_ms, self._size_bytes = timestamp_ms, timestamp_ms, size_bytes
            return True
        self._size_bytes += size_bytes
        if timestamp_ms > self._newest_ms:
            self._newest_ms = timestamp_ms
        return False

    def _segment(self, first_backfilled_offset: int, last_backfilled_offset: int) -> KafkaSegment:
        return KafkaSegment(
            first_backfilled_offset,
            last_backfilled_offset,
            self._end_offset - 1,
            self._first_ms,
            self._newest_ms,
            self._size_bytes,
        )

    def _form_from_log(self, config: PartitionConfig) -> None:
        """Find the active segment from the open index rows and the unflushed runs, each of which counts as a batch."""
        self._first_ms = -1
        for row in self._index.open_rows():
            if row.record_count and row.max_timestamp_ms >= 0:
                self._add(row.max_timestamp_ms, row.size_bytes, config)
        for run in self._tail.runs():
            if run.max_timestamp_ms > 0:
                self._add(run.max_timestamp_ms, 0, config)
