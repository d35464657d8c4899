"""Runs a log compaction job: reads compacted partitions and writes the surviving records to segments.

The first pass over a partition collects the keys of the dirty part and the transactions of the whole log, and the last
one filters the records. If the keys spill to disk, a pass in between collects those of the clean part. However long the
log is, memory holds only the offset map, the ranges being read and one output segment. ``raylog.partition.cleaning``
decides which records survive.

A faulty producer's batch must not affect other records. Wrong offsets are repaired before they are used. A batch that
cannot be read stays as it is, and supersedes no record.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterable, Mapping, Sequence
from contextlib import aclosing, closing, suppress
from functools import partial
from itertools import chain
from typing import Final

from raylog.leader.maintenance.segment_writer import SegmentWriter, add_row
from raylog.leader.maintenance.spilled_offsets import SpilledOffsets
from raylog.leader_log.run_reader import read_rows
from raylog.model.errors import CorruptError, NotFoundError
from raylog.model.ids import TopicPartition
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.logs import fields, role_logger
from raylog.model.runtime.tasks import wait_and_discard
from raylog.partition.cleaning import BatchFilter, CleaningPlan, UnmarkedCommits
from raylog.partition.offset_index import IndexEntry
from raylog.protocol.batches.batch import BatchHeader, headers, read_header
from raylog.protocol.batches.record_spans import renumbered
from raylog.storage.in_parallel import in_parallel
from raylog.storage.segment import next_number
from raylog.storage.slot_events import Clean, CleanedSegment, SwapPart, SwapRow
from raylog.storage.slot_format import RECORD_BYTES

_log = role_logger("leader")

_READ_BYTES: Final = 8 * 1024 * 1024
"""The largest byte range to read in one request."""
_GAP_BYTES_MAX: Final = 256 * 1024
"""Small partitions' runs in one object are read with a single GET if the gap between them is at most this large."""

_Runs = Mapping[IndexEntry, bytes]
_Read = Callable[[Sequence[IndexEntry]], AsyncGenerator[_Runs]]
_Batch = tuple[bytes, SwapRow]
"""A cleaned batch with its index row, which still lacks the position."""


async def clean_log(writer: SegmentWriter, plan: CleaningPlan, number: int) -> Clean:
    """Run log compaction on one partition, writing the surviving records to segments numbered from ``number``.

    Returns the event that the leader must log to point its index at the new segments. Raises CorruptError,
    NotFoundError, RetryError or OSError.
    """
    segment, written = _Segment(writer, number), []
    async with aclosing(_surviving(writer, plan, partial(_read_in_order, writer))) as surviving:
        async for batches in surviving:
            for batch in batches:
                if segment.parts and segment.size_bytes >= writer.limits.compaction.segment_bytes:
                    await segment.put()
                    written.append(segment.part_of(plan.partition))
                    segment = _Segment(writer, next_number(segment.number))
                segment.add(plan.partition, [batch])
    await segment.put()
    return _event(plan, (*written, segment.part_of(plan.partition)))


async def clean_together(writer: SegmentWriter, plans: Sequence[CleaningPlan], number: int) -> list[Clean | Exception]:
    """Run log compaction on small partitions, reading each run once and writing the single segment ``number``.

    Returns each partition's event, or the error that concerns only that partition. Raises RetryError if the bucket is
    unavailable.
    """
    run = asyncio.get_running_loop().run_in_executor
    runs: dict[IndexEntry, bytes] = {}

    async def prefetch(rows: Sequence[IndexEntry]) -> None:
        with suppress(CorruptError, NotFoundError):  # separate reads will show which partitions are affected
            runs.update(await read_rows(writer.store, rows))

    async def read(rows: Sequence[IndexEntry]) -> AsyncGenerator[_Runs]:
        for missing in _ranges(row for row in rows if row not in runs):
            runs.update(await read_rows(writer.store, missing))
        yield {row: runs[row] for row in rows}

    ranges = await run(None, lambda: _ranges(sorted({row for plan in plans for row in plan.rows}), _GAP_BYTES_MAX))
    await in_parallel(prefetch, ranges, concurrency=writer.concurrent_reads(ranges))
    segment = _Segment(writer, number)
    outcomes: list[Clean | Exception] = []
    for plan in plans:
        try:
            surviving = [batches async for batches in _surviving(writer, plan, read)]
            await run(None, segment.add, plan.partition, chain.from_iterable(surviving))
            outcomes.append(_event(plan, (segment.part_of(plan.partition),)))
        except Exception as error:  # noqa: BLE001  (returned to the caller)
            outcomes.append(error)
    if segment.parts:
        await segment.put()
    return outcomes


def _event(plan: CleaningPlan, segments: tuple[CleanedSegment, ...]) -> Clean:
    last_offset = segments[-1].rows[-1].last_offset  # the last batch of a job always stays
    rows = [row for row in plan.rows if row.last_offset <= last_offset]
    assert rows[-1].last_offset == last_offset, (rows[-1], last_offset)
    return Clean(
        partition=plan.partition,
        first_offset=rows[0].first_offset,
        last_offset=last_offset,
        size_bytes=sum(row.size_bytes for row in rows),
        record_count=sum(row.record_count for row in rows),
        segments=segments,
    )


async def _surviving(writer: SegmentWriter, plan: CleaningPlan, read: _Read) -> AsyncGenerator[list[_Batch]]:
    """Yield a partition's cleaned batches. If its keys can neither stay in memory nor spill, the log's end is left for
    a later job."""
    run = asyncio.get_running_loop().run_in_executor
    keys_max = writer.limits.compaction.cleaning_keys_max
    with closing(SpilledOffsets(plan, keys_max=keys_max, salt=writer.writer_id)) as latest:
        scan = _Scan(plan, latest)
        async with aclosing(read(plan.rows)) as everything:
            async for runs in everything:
                if not await run(None, scan.add, runs):
                    break
        if latest.has_spilled:
            async with aclosing(read(plan.rows[: plan.clean_rows])) as clean_part:
                async for runs in clean_part:
                    await run(None, scan.add_clean_keys, runs)
            await run(None, latest.find_survivors)
        if scan.unreadable:
            _log.warning(
                "log compaction keeps batches that it cannot read",
                extra=fields(partition=plan.partition, batches=scan.unreadable, last_at=scan.unreadable_offset),
            )
        rows = plan.rows[: scan.rows]
        batch_filter = BatchFilter(plan, latest, scan.unmarked, rows[-1].last_offset)
        async with aclosing(read(rows)) as everything:
            async for runs in everything:
                yield await run(None, _cleaned, batch_filter, runs)


class _Scan:
    """Collects a log's keys and transactions."""

    def __init__(self, plan: CleaningPlan, latest: SpilledOffsets) -> None:
        self._clean_rows = plan.clean_rows
        self._latest = latest
        self.unmarked = UnmarkedCommits(latest, plan.rows[plan.clean_rows].first_offset)
        self.rows = self.unreadable = self.unreadable_offset = 0

    def add(self, runs: _Runs) -> bool:
        """Scan the next runs, and return whether the offset map had room for all of them."""
        for batches in runs.values():
            if not self._latest.make_room():
                return False
            for header in headers(batches):
                self.unmarked.add(batches, header)
                if self.rows >= self._clean_rows:
                    self._add_keys(batches, header)
            self.rows += 1
        return True

    def add_clean_keys(self, runs: _Runs) -> None:
        for batches in runs.values():
            self._latest.make_room()
            for header in headers(batches):
                self._add_keys(batches, header)

    def _add_keys(self, batches: bytes, header: BatchHeader) -> None:
        try:
            _with_repair(self._latest.add, batches, header)
        except CorruptError:
            self.unreadable += 1
            self.unreadable_offset = header.base_offset


def _with_repair(
    read: Callable[[Buffer, BatchHeader], Buffer | None], batches: bytes, header: BatchHeader
) -> Buffer | None:
    """Pass a batch to ``read``, and again with repaired offsets if that fails. Raises CorruptError."""
    try:
        return read(batches, header)
    except CorruptError:
        return read(*renumbered(batches, header))


def _cleaned_batch(batch_filter: BatchFilter, batches: bytes, header: BatchHeader) -> Buffer | None:
    try:
        return _with_repair(batch_filter.cleaned, batches, header)
    except CorruptError:
        return batches[header.position : header.end]


def _cleaned(batch_filter: BatchFilter, runs: _Runs) -> list[_Batch]:
    """Apply log compaction to the runs, and return the batches that remain.

    They are copied, because memoryviews would keep the whole input in memory until the output segment is written.
    """
    return [
        _with_row(bytes(batch), source)
        for source, batches in runs.items()
        for header in headers(batches)
        if (batch := _cleaned_batch(batch_filter, batches, header)) is not None
    ]


def _with_row(batch: bytes, source: IndexEntry) -> _Batch:
    header = read_header(batch)
    # Records without timestamps keep their age, or each cleaning would restart their retention time.
    newest_ms = header.max_timestamp_ms if header.max_timestamp_ms >= 0 else source.max_timestamp_ms
    return batch, SwapRow(
        header.base_offset,
        header.last_offset,
        0,
        header.size_bytes,
        newest_ms if header.record_count else 0,  # a search by time must not find an empty batch
        header.record_count,
        source.leader_epoch,
    )


class _Segment:
    """Collects the cleaned batches of one segment, one partition after another."""

    def __init__(self, writer: SegmentWriter, number: int) -> None:
        self._writer = writer
        self._body: list[bytes] = []
        self.number = number
        self.parts: dict[TopicPartition, list[SwapRow]] = {}
        self.size_bytes = RECORD_BYTES

    def add(self, partition: TopicPartition, batches: Iterable[_Batch]) -> None:
        rows = self.parts.setdefault(partition, [])
        for batch, row in batches:
            add_row(rows, row._replace(position=self.size_bytes), self._writer.limits.leader.plan_run_bytes_max)
            self._body.append(batch)
            self.size_bytes += len(batch)

    def part_of(self, partition: TopicPartition) -> CleanedSegment:
        return CleanedSegment(self.number, tuple(self.parts[partition]))

    async def put(self) -> None:
        parts = [SwapPart(partition, tuple(rows)) for partition, rows in self.parts.items()]
        await self._writer.put(self.number, parts, self._body)


async def _read_in_order(writer: SegmentWriter, rows: Sequence[IndexEntry]) -> AsyncGenerator[_Runs]:
    """Read, validate and yield the runs of ``rows`` in order. Several reads run ahead of the caller."""
    loop = asyncio.get_running_loop()
    reading: deque[asyncio.Task[dict[IndexEntry, bytes]]] = deque()
    ranges = _ranges(rows)
    unread, reads_max = iter(ranges), writer.concurrent_reads(ranges)
    try:
        while True:
            while len(reading) < reads_max and (wanted := next(unread, None)) is not None:
                reading.append(loop.create_task(read_rows(writer.store, wanted)))
            if not reading:
                return
            yield await reading.popleft()
    finally:
        for task in reading:
            task.cancel()
        await wait_and_discard(reading)


def _ranges(rows: Iterable[IndexEntry], gap_bytes_max: int = 0) -> list[list[IndexEntry]]:
    """Group consecutive index entries whose batches follow each other in one object, so that one ranged GET can read
    each group."""
    ranges: list[list[IndexEntry]] = []
    for row in rows:
        last = ranges[-1][-1] if ranges else None
        if (
            last is not None
            and (last.source, last.number) == (row.source, row.number)
            and 0 <= row.position - (last.position + last.size_bytes) <= gap_bytes_max
            and row.position + row.size_bytes - ranges[-1][0].position <= _READ_BYTES
        ):
            ranges[-1].append(row)
        else:
            ranges.append([row])
    return ranges
