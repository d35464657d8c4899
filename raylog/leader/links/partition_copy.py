"""Tracks one linked partition's fetch position in the source cluster, and appends the fetched batches locally.

- Batches are validated (``raylog.partition.copied``) and then appended unchanged.
- If log compaction in the source has removed a transaction's marker, the copy is repaired
  (``raylog.partition.missing_markers``).
- Copying stops if the source has lost records that were already copied, as in an unclean leader election. To detect
  this, a new leader fetches and compares the last copied batch. After that, the source validates the leader epoch of
  each fetch. The comparison is repeated after a failed fetch, because a recreated topic reuses leader epochs,
  and a source without topic ids reveals it in no other way.
- The copy's log start offset follows the source's.
- Nothing is appended after the partition has been promoted or has left this leader.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.leader.links.linked import LinkedPartition
from raylog.leader.write.write_path import WritePath
from raylog.model.errors import CorruptError
from raylog.model.links import FROM_START, ONLY_NEW
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Clock
from raylog.partition.copied import (
    CopiedBatch,
    batch_before,
    check_offset,
    has_gap,
    is_end_of,
    last_batch,
    next_batches,
)
from raylog.partition.missing_markers import MarkerPlan, MissingMarkers, OutcomeSearch
from raylog.protocol.batches.batch import BatchHeader
from raylog.protocol.batches.message_sets import as_batches
from raylog.source.records import Fetched, Wanted
from raylog.storage.backfill_format import KafkaSegment

_STEP_BATCHES: Final = 64
_STEP_BYTES: Final = 1024 * 1024
"""Yield to the event loop after appending this many bytes, or ``_STEP_BATCHES`` batches."""
_REPLAN_S: Final = 60.0
"""The delay before retrying a failed attempt to reconstruct missing transaction markers. Each attempt may read the
source partition up to its end."""
_UNKNOWN: Final = -1
_LOST: Final = (
    "The source has lost copied records: delete the topic here, then copy it again with 'raylog link alter --again'."
)

ReadSource = Callable[[int], Awaitable[Buffer]]
"""Reads the source partition, starting with the first batch at or after the given offset. Raises RaylogError."""


def _in_steps(batches: Iterable[CopiedBatch]) -> Iterator[list[CopiedBatch]]:
    """Yield the batches in small groups. On CorruptError, yield the preceding valid batches before raising it."""
    step: list[CopiedBatch] = []
    size_bytes = 0
    try:
        for batch in batches:
            step.append(batch)
            size_bytes += batch.header.size_bytes
            if size_bytes >= _STEP_BYTES or len(step) == _STEP_BATCHES:
                yield step
                step, size_bytes = [], 0
    except CorruptError:
        if step:
            yield step
        raise
    if step:
        yield step


async def _read_for(reader: OutcomeSearch | MarkerPlan, read_source: ReadSource) -> None:
    while (offset := reader.next_offset()) is not None:
        reader.add(offset, as_batches(await read_source(offset)))


class PartitionCopy:
    def __init__(self, linked: LinkedPartition, write: WritePath, clock: Clock) -> None:
        self.linked = linked
        self.primary_backfills: tuple[KafkaSegment, ...] | None = None
        """In a standby cluster, the primary's segments with backfilled batches. A link's source does not tell."""
        self.place = linked.place
        self._hosted = linked.hosted
        self._core = linked.hosted.core
        self._write = write
        self._skipped_to = 0
        """The end of the latest offsets that the source deleted before they were copied."""
        self._clock = clock
        end_offset = self._core.log_end_offset
        self._from_offset = end_offset - 1 if end_offset else _UNKNOWN
        """The next offset to fetch. This is the copy's end offset, unless the last batch is being reread."""
        self._start_offset = 0
        """The log start offset that the copy should have: the source's, or a later one."""
        self._source_epoch = _UNKNOWN
        """The source's leader epoch in the batch that was copied last."""
        self._compares_epochs = True
        self._begins_here = not end_offset
        """Whether the copy started under this leader, so that no earlier leader can have forwarded writes."""
        self._new_from = _UNKNOWN
        """The first offset written to the source after this leader started copying."""
        self._markers = MissingMarkers(self._core)
        self._plan_fault = ""
        self._replan_at_s = -math.inf
        self.failures = 0
        """The number of consecutive failures."""
        self.retry_at_s = 0.0

    @property
    def is_over(self) -> bool:
        return self.linked.is_over or not self._hosted.is_serving

    @property
    def has_start(self) -> bool:
        """Whether the fetch offset is known. If not, the caller must query the source's offsets and call ``begin``."""
        return self._from_offset != _UNKNOWN

    def wanted(self, max_bytes: int) -> Wanted:
        return Wanted(self.place, self._from_offset, self._source_epoch, max_bytes)

    def wanted_after(self, fetched: Fetched, max_bytes: int) -> Wanted | None:
        """Return the partition's entry for the next Fetch request to the source cluster. The entry starts where the
        response ``fetched`` ends. The caller can thus send the request while it is still appending that response's
        records.

        Returns None if the response does not show where to continue, for example because it is stale or has an error.
        """
        if not self.is_next(fetched) or fetched.error_code is not ErrorCode.none or fetched.diverging_offset >= 0:
            return None
        if not fetched.records:
            return self.wanted(max_bytes)
        last = last_batch(fetched.records)
        if last is None:
            return None
        epoch = last.leader_epoch if self._compares_epochs else _UNKNOWN
        return Wanted(self.place, last.last_offset + 1, epoch, max_bytes)

    def is_next(self, fetched: Fetched) -> bool:
        """Return whether a Fetch response from the source cluster is for the offset that this partition needs next. Any
        other response is stale."""
        return fetched.offset == self._from_offset

    def begin(self, start_ms: int, *, earliest: int, latest: int, at_time: int) -> None:
        """Choose the offset at which to start fetching from the source partition, whose log spans ``earliest`` to
        ``latest``.

        If the local partition is not empty, replication resumes where it ends. Otherwise the link's ``start_ms``
        decides: the earliest offset, the latest, or a timestamp. ``at_time`` is the source's offset for that timestamp,
        or -1 if it has none.

        Raises CorruptError if the source has lost records that were already copied.
        """
        end_offset = self._core.log_end_offset
        if end_offset > latest:
            raise CorruptError(f"The source ends at offset {latest}, and the copy ends at {end_offset}. {_LOST}")
        self.linked.compare(latest)
        if end_offset == 0:
            asked = {FROM_START: earliest, ONLY_NEW: latest}.get(start_ms, at_time)
            self._start_offset = self._from_offset = latest if asked < 0 else asked
            return
        self.linked.skipped += max(0, earliest - max(end_offset, self._start_offset))
        if earliest > end_offset:
            self._skipped_to = earliest
        self._start_offset = max(earliest, self._start_offset)
        self._from_offset = max(earliest, end_offset - 1)

    def reset_fetch_offset(self) -> None:
        """Forget where to fetch next, so that the offset is looked up in the source cluster again. This is needed when
        the source does not have the current offset, or does not recognise its leader epoch."""
        self._compares_epochs = self._compares_epochs and self._source_epoch == _UNKNOWN
        self._from_offset = self._source_epoch = _UNKNOWN

    def reread_last_batch(self) -> None:
        """Make the next fetch verify that the source cluster still has the last copied batch, unless the source is
        known to have expired that batch."""
        if self._from_offset == self._core.log_end_offset > self._start_offset:
            self._from_offset -= 1

    async def take(self, fetched: Fetched, last_response_s: Callable[[], float], read_source: ReadSource) -> int:
        """Append batches fetched from the source cluster to the local partition, and return the number of bytes
        appended.

        This also advances the fetch offset, records the source's high watermark, and makes the local log start offset
        follow the source's.

        ``fetched`` must start at the current fetch offset. The call waits under backpressure. ``last_response_s``
        returns when the source broker last responded. ``read_source`` reads other offsets when a missing transaction
        marker must be reconstructed.

        Raises CorruptError at the first invalid batch, or if the source's log has diverged from the copy. Propagates
        errors from ``read_source``.
        """
        linked, core = self.linked, self._core
        linked.source_end_offset = fetched.high_watermark
        if self._new_from == _UNKNOWN:
            self._new_from = fetched.high_watermark
        if self._hosted.ahead is not None:
            self._hosted.ahead.update_source_end(fetched.high_watermark, last_response_s)
        self._check_end(fetched)
        from_offset = self._from_offset = max(self._from_offset, core.log_end_offset)
        records = await self._with_markers(as_batches(fetched.records), fetched, read_source)
        batches = next_batches(records, from_offset=from_offset, end_offset=core.log_end_offset)
        size_bytes = 0
        for step in _in_steps(batches):
            step_bytes = sum(batch.header.size_bytes for batch in step)
            await self._write.admission.run_internal(step_bytes, partial(self._append, records, step))
            self._from_offset = max(from_offset, core.log_end_offset)
            size_bytes += step_bytes
            await self._clock.sleep(0)
            if self.is_over:
                return size_bytes
        if not size_bytes and core.log_end_offset < from_offset == fetched.high_watermark:
            # A new copy begins at the source's end.
            check_offset(from_offset)
            await self._write.admission.run_internal(0, partial(self._fill, from_offset))
        linked.compare(fetched.high_watermark)
        if core.log_end_offset == fetched.high_watermark:
            linked.stall = self._markers.find_stall(fetched.log_start_offset, fetched.last_stable_offset)
        self._start_offset = max(self._start_offset, fetched.log_start_offset)
        self._follow_start()
        return size_bytes

    async def _with_markers(self, records: Buffer, fetched: Fetched, read_source: ReadSource) -> Buffer:
        """Return the fetched batches, restoring transaction markers that log compaction has removed in the source
        cluster. Raises CorruptError if a marker cannot be restored, for example because no offset is free for it."""
        # In other topics a gap is no proof of cleaning: a broker may skip offsets while aborted records remain.
        is_cleaned = self._core.config.compacted and has_gap(records, self._core.log_end_offset)
        if not is_cleaned:
            must_repair = self._markers.must_repair(records)
            return self._markers.repaired(records, self._from_offset) if must_repair else records
        if self._clock.monotonic() < self._replan_at_s:
            raise CorruptError(self._plan_fault)
        search = self._markers.search(fetched.log_start_offset)
        await _read_for(search, read_source)
        plan = self._markers.plan(records, self._from_offset, search, fetched.high_watermark)
        try:
            await _read_for(plan, read_source)
            markers = plan.markers()
        except CorruptError as error:
            self._plan_fault, self._replan_at_s = str(error), self._clock.monotonic() + _REPLAN_S
            raise
        return self._markers.repaired(records, self._from_offset, markers)

    def _check_end(self, fetched: Fetched) -> None:
        """Raise CorruptError if a fetch shows that the source cluster's log has diverged, so that it lacks the last
        batch replicated here.

        If the response contains that batch unchanged, remember the batch's leader epoch, so that the source can
        validate later fetches.
        """
        end_offset = self._core.log_end_offset
        if fetched.diverging_offset >= 0:
            raise CorruptError(
                f"The source's log has changed from offset {fetched.diverging_offset} on, "
                f"and the copy ends at {end_offset}. " + _LOST
            )
        last = batch_before(fetched.records, end_offset)
        if last is None:
            return
        has_own_marker = self._hosted.was_returned and last.control and last.last_offset == end_offset - 1
        # The source validates the epoch only below the fetch offset, which excludes the record that is reread.
        is_rewritten = _UNKNOWN < self._source_epoch < last.leader_epoch
        if is_rewritten or (not has_own_marker and not is_end_of(self._core, last)):
            raise CorruptError(
                f"The source's batch at offset {last.base_offset} differs from the copied one, "
                f"and the copy ends at {end_offset}. {_LOST}"
            )
        self._learn_epoch(last)

    def _learn_epoch(self, last: BatchHeader) -> None:
        if self._compares_epochs:
            self._source_epoch = last.leader_epoch

    def _append(self, records: Buffer, batches: list[CopiedBatch]) -> None:
        if self.is_over:
            return
        self._core.follow_backfills(self.primary_backfills)
        self._write.appender.append_copied(self._hosted, records, batches)
        self._core.follow_backfills(None)
        self._learn_epoch(batches[-1].header)
        linked, now_ms = self.linked, self._clock.wall_ms()
        for header, _ in batches:
            if header.record_count and not header.control:
                is_new = header.base_offset >= self._new_from
                written_ms = now_ms if is_new else min(now_ms, header.max_timestamp_ms)
                if is_new or self._begins_here:
                    linked.direct.copied(header.base_offset, header.producer_id, written_ms)
        linked.copied_until_ms = batches[-1].header.max_timestamp_ms
        self._notify_when_durable()

    def _fill(self, end_offset: int) -> None:
        if not self.is_over:
            self._write.appender.append_copied(self._hosted, b"", (), end_offset=end_offset)
            self._notify_when_durable()

    def _notify_when_durable(self) -> None:
        self._write.acks.wait(self._write.appender.last_lsn, 0).add_done_callback(self._durable)

    def _durable(self, done: asyncio.Future[int]) -> None:
        if done.exception() is None:  # a failure stops the leader anyway
            self.linked.advanced()
            self._follow_start()

    def _follow_start(self) -> None:
        hosted, core, target = self._hosted, self._core, self._start_offset
        if self.is_over or not core.log_start_offset < target <= core.high_watermark:
            return
        # Records before skipped offsets are not held, because the markers of their transactions may be missing.
        if core.config.has_table and self._skipped_to <= core.log_start_offset and target <= core.last_stable_offset:
            hosted.source_start_offset = target
            hosted.mark_changed()
        else:
            moved = self._write.log_starts.begin(hosted, target)
            moved.add_done_callback(lambda done: done.cancelled() or done.exception())  # a failure stops the leader
