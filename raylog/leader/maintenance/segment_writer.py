"""Runs an object compaction job: reads the input objects, validates every batch and writes one segment, using only the
bucket.

Every batch is checked before anything is written. A corrupt batch fails the job and leaves the index unchanged. Batches
are copied byte for byte, except that those from uploads have their offsets filled in.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from heapq import nlargest
from itertools import accumulate
from typing import Final

from raylog.leader_log.run_reader import range_bytes, ranges_to_read, read_ranges
from raylog.model.ids import LeaderEpoch, LogEpoch
from raylog.model.limits import Limits
from raylog.model.runtime.buffers import Buffer
from raylog.partition.compaction import CompactionPlan, Piece
from raylog.partition.offset_index import IndexEntry
from raylog.storage.data_object import IndexRow
from raylog.storage.keys import segment_key
from raylog.storage.segment import encode_segment
from raylog.storage.slot_events import Swap, SwapPart, SwapRow
from raylog.storage.slot_format import RECORD_BYTES
from raylog.storage.stores.object_store import ObjectStore, Priority

_READS_USUAL: Final = 4
"""A job may have this many GETs in flight, whatever their size."""
_RANGES_PER_READ: Final = 8


@dataclass(frozen=True, slots=True, kw_only=True)
class SegmentWriter:
    """Writes the output segments of one compaction job to the bucket.

    Adjacent runs of a partition are merged into one index entry of up to ``plan_run_bytes_max`` bytes. A run that is
    already larger is not split.
    """

    store: ObjectStore
    limits: Limits
    epoch: LogEpoch
    writer_id: bytes

    async def merge(self, plan: CompactionPlan, number: int) -> Swap:
        """Run an object compaction job: copy the runs listed in ``plan`` into segment ``number``.

        Returns the event that the leader must log to point its index at the new segment. Raises CorruptError,
        NotFoundError or RetryError.
        """
        ranges = ranges_to_read(plan.pieces)
        found = await read_ranges(self.store, ranges, self.concurrent_reads(ranges))
        body: list[Buffer] = [found[row] for piece in plan.pieces for row in piece.rows]
        row_bytes_max = self.limits.leader.plan_run_bytes_max
        parts = await asyncio.get_running_loop().run_in_executor(None, arrange, plan.pieces, row_bytes_max)
        await self.put(number, parts, body)
        return Swap(segment=number, parts=parts)

    def concurrent_reads(self, ranges: Sequence[Sequence[IndexEntry]]) -> int:
        """Return how many of these ranges to read concurrently.

        If uploads mix many leaders, a job has thousands of short ranges, and their latency limits its speed. So the
        concurrency grows with their number, as long as even the longest ranges fit into half a segment together. It
        does not grow for a small job, whose GETs would compete with producers for the leader's event loop.
        """
        limits = self.limits.compaction
        size_bytes = sum(row.size_bytes for rows in ranges for row in rows)
        is_small = size_bytes <= min(limits.own_bytes_max, limits.segment_bytes // 2)
        longest = nlargest(0 if is_small else len(ranges) // _RANGES_PER_READ, map(range_bytes, ranges))
        fitting = sum(total_bytes <= limits.segment_bytes // 2 for total_bytes in accumulate(longest))
        return min(max(_READS_USUAL, fitting), limits.reads_max)

    async def put(self, number: int, parts: Sequence[SwapPart], body: Sequence[Buffer]) -> None:
        """Write segment ``number`` to the bucket. ``body`` holds its batches, and ``parts`` holds each partition's
        index rows for them. Raises RetryError if the bucket is unavailable."""
        segment = await asyncio.get_running_loop().run_in_executor(None, self._encode, number, parts, body)
        await self.store.put_if_absent(segment_key(number), segment, priority=Priority.BACKGROUND)

    def _encode(self, number: int, parts: Sequence[SwapPart], body: Sequence[Buffer]) -> list[Buffer]:
        rows = [
            IndexRow(
                part.partition.topic_id,
                part.partition.partition,
                row.first_offset,
                row.last_offset,
                row.position,
                row.size_bytes,
                row.max_timestamp_ms,
                row.record_count,
                LeaderEpoch(row.leader_epoch),
            )
            for part in parts
            for row in part.rows
        ]
        rows.sort()  # a partition's later run may come first in the body
        return encode_segment(number=number, epoch=self.epoch, writer_id=self.writer_id, body=body, rows=rows)


def arrange(pieces: Sequence[Piece], row_bytes_max: int) -> tuple[SwapPart, ...]:
    """Lay out a new segment, and return the index rows for each of the ``pieces``.

    A piece is a series of one partition's runs. The segment stores the pieces in the given order. Adjacent rows are
    merged if they share a leader epoch and their batches total at most ``row_bytes_max`` bytes.
    """
    position = RECORD_BYTES
    parts = []
    for piece in pieces:
        rows: list[SwapRow] = []
        for row in piece.rows:
            moved = SwapRow(
                row.first_offset,
                row.last_offset,
                position,
                row.size_bytes,
                row.max_timestamp_ms,
                row.record_count,
                row.leader_epoch,
            )
            add_row(rows, moved, row_bytes_max)
            position += row.size_bytes
        parts.append(SwapPart(piece.partition, tuple(rows)))
    return tuple(parts)


def add_row(rows: list[SwapRow], row: SwapRow, row_bytes_max: int) -> None:
    """Append an entry to ``rows``, a partition's offset index for a new segment. It is merged into the last entry if
    the two share a leader epoch and their batches total at most ``row_bytes_max`` bytes."""
    last = rows[-1] if rows else None
    if last is None or last.leader_epoch != row.leader_epoch or last.size_bytes + row.size_bytes > row_bytes_max:
        rows.append(row)
        return
    rows[-1] = last._replace(
        last_offset=row.last_offset,
        size_bytes=last.size_bytes + row.size_bytes,
        max_timestamp_ms=max(last.max_timestamp_ms, row.max_timestamp_ms),
        record_count=last.record_count + row.record_count,
    )
