"""Runs a log compaction job: reads a compacted partition and writes the surviving records to segments, using only the
bucket.

The partition is read twice. The first pass collects the keys of the dirty part and the transactions of the whole log,
and the second filters the records. However long the log is, memory holds only each key's last offset, the ranges being
read and one output segment. ``raylog.partition.cleaning`` decides which records survive.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing

from raylog.leader.maintenance.segment_writer import SegmentWriter, add_row
from raylog.leader_log.run_reader import read_rows
from raylog.model.ids import TopicPartition
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.tasks import wait_and_discard
from raylog.partition.cleaning import BatchFilter, CleaningPlan, LatestOffsets, UnmarkedCommits
from raylog.partition.offset_index import IndexEntry
from raylog.protocol.batch import headers, read_header
from raylog.storage.segment import next_number
from raylog.storage.slot_events import Clean, CleanedSegment, SwapPart, SwapRow
from raylog.storage.slot_format import RECORD_BYTES
from raylog.storage.stores.object_store import ObjectStore

_READ_BYTES = 8 * 1024 * 1024
"""The largest byte range to read in one request."""


async def clean_log(writer: SegmentWriter, plan: CleaningPlan, number: int) -> Clean:
    """Run log compaction on one partition, writing the surviving records to segments numbered from ``number``. If the
    job reaches ``cleaning_keys_max`` distinct keys, it leaves the rest of the log for a later job.

    Returns the event that the leader must log to point its index at the new segments. Raises CorruptError,
    NotFoundError or RetryError.
    """
    run = asyncio.get_running_loop().run_in_executor
    store, limits = writer.store, writer.limits.compaction
    latest = LatestOffsets(plan.aborted)
    unmarked = UnmarkedCommits(latest, plan.rows[plan.clean_rows].first_offset)
    rows: list[IndexEntry] = []
    async with aclosing(_read_in_order(store, plan.rows, limits.reads_max)) as everything:
        async for row, batches in everything:
            is_dirty = len(rows) >= plan.clean_rows
            await run(None, _scan, latest if is_dirty else None, unmarked, batches)
            rows.append(row)
            if len(latest) >= limits.cleaning_keys_max:
                break
    output = _Output(writer, plan.partition, number)
    last_offset = rows[-1].last_offset
    batch_filter = BatchFilter(plan, latest, unmarked, last_offset)
    async with aclosing(_read_in_order(store, rows, limits.reads_max)) as everything:
        async for row, batches in everything:
            for batch in await run(None, _cleaned, batch_filter, batches):
                await output.add(batch, row)
    return Clean(
        partition=plan.partition,
        first_offset=rows[0].first_offset,
        last_offset=last_offset,
        size_bytes=sum(row.size_bytes for row in rows),
        record_count=sum(row.record_count for row in rows),
        segments=await output.close(),
    )


def _scan(latest: LatestOffsets | None, unmarked: UnmarkedCommits, batches: bytes) -> None:
    for header in headers(batches):
        unmarked.add(batches, header)
        if latest is not None:
            latest.add(batches, header)


def _cleaned(batch_filter: BatchFilter, batches: bytes) -> list[bytes]:
    """Apply log compaction to ``batches``, and return the batches that remain.

    They are copied, because memoryviews would keep the whole input in memory until the output segment is written.
    """
    found = (batch_filter.cleaned(batches, header) for header in headers(batches))
    return [bytes(batch) for batch in found if batch is not None]


class _Output:
    """Packs cleaned batches into segments, in offset order."""

    def __init__(self, writer: SegmentWriter, partition: TopicPartition, number: int) -> None:
        self._writer = writer
        self._partition = partition
        self._number = number
        self._row_bytes_max = writer.limits.leader.plan_run_bytes_max
        self._segment_bytes = writer.limits.compaction.segment_bytes
        self._body: list[Buffer] = []
        self._rows: list[SwapRow] = []
        self._position = RECORD_BYTES
        self._segments: list[CleanedSegment] = []

    async def add(self, batch: bytes, source: IndexEntry) -> None:
        header = read_header(batch)
        # Records without timestamps keep their age, or each cleaning would restart their retention time.
        newest_ms = header.max_timestamp_ms if header.max_timestamp_ms >= 0 else source.max_timestamp_ms
        row = SwapRow(
            header.base_offset,
            header.last_offset,
            self._position,
            header.size_bytes,
            newest_ms if header.record_count else 0,  # a search by time must not find an empty batch
            header.record_count,
            source.leader_epoch,
        )
        add_row(self._rows, row, self._row_bytes_max)
        self._body.append(batch)
        self._position += header.size_bytes
        if self._position >= self._segment_bytes:
            await self._put()

    async def close(self) -> tuple[CleanedSegment, ...]:
        """Write the last segment, and return all segments with their index rows."""
        if self._rows:
            await self._put()
        return tuple(self._segments)

    async def _put(self) -> None:
        rows = tuple(self._rows)
        await self._writer.put(self._number, [SwapPart(self._partition, rows)], self._body)
        self._segments.append(CleanedSegment(self._number, rows))
        self._number = next_number(self._number)
        self._body, self._rows, self._position = [], [], RECORD_BYTES


async def _read_in_order(
    store: ObjectStore, rows: Sequence[IndexEntry], reads_max: int
) -> AsyncGenerator[tuple[IndexEntry, bytes], None]:
    """Read and validate the batches that each index entry in ``rows`` points to, and yield (entry, batches) in order.

    Up to ``reads_max`` bucket reads run ahead of the caller.
    """
    loop = asyncio.get_running_loop()
    reading: deque[asyncio.Task[dict[IndexEntry, bytes]]] = deque()
    ranges = iter(_ranges(rows))
    try:
        while True:
            while len(reading) < reads_max and (wanted := next(ranges, None)) is not None:
                reading.append(loop.create_task(read_rows(store, wanted)))
            if not reading:
                return
            for row, batches in (await reading.popleft()).items():
                yield row, batches
    finally:
        for task in reading:
            task.cancel()
        await wait_and_discard(reading)


def _ranges(rows: Sequence[IndexEntry]) -> list[list[IndexEntry]]:
    """Group consecutive index entries whose batches are adjacent in one object, so that one ranged GET can read each
    group."""
    ranges: list[list[IndexEntry]] = []
    for row in rows:
        last = ranges[-1][-1] if ranges else None
        if (
            last is not None
            and (last.source, last.number, last.position + last.size_bytes) == (row.source, row.number, row.position)
            and row.position + row.size_bytes - ranges[-1][0].position <= _READ_BYTES
        ):
            ranges[-1].append(row)
        else:
            ranges.append([row])
    return ranges
