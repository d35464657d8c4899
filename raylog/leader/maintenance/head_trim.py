"""Rewrites a partition's first index row without the records below the log start offset.

DeleteRecords can end inside a row, or inside a batch. The index then still refers to the deleted records.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from raylog.leader.maintenance.segment_writer import SegmentWriter
from raylog.leader.partitions.hosted import HostedPartition
from raylog.leader_log.run_reader import read_rows
from raylog.model.errors import CorruptError
from raylog.model.ids import TopicPartition
from raylog.model.runtime.clock import Random
from raylog.partition.evacuation import level_after
from raylog.partition.offset_index import IndexEntry
from raylog.protocol.batches.batch import BatchHeader, emptied, headers
from raylog.protocol.batches.compression import ExpansionError
from raylog.protocol.batches.record_spans import batch_of, find_records, renumbered
from raylog.protocol.varints import append_varint, read_varint
from raylog.storage.segment import segment_number
from raylog.storage.slot_events import Clean, CleanedSegment, Swap, SwapPart, SwapRow
from raylog.storage.slot_format import RECORD_BYTES

_SEQUENCES: Final = 1 << 31


@dataclass(frozen=True, slots=True, kw_only=True)
class HeadTrim:
    partition: TopicPartition
    start_offset: int
    rows: tuple[IndexEntry, ...]
    """The first row with a live offset, preceded by any that compaction has left below the log start offset."""
    keeps_timestamp: bool
    """Whether the row keeps its timestamp, by which a link recognises its last batch in the source."""
    segments: tuple[int, ...]
    """The segments that may be written: three if a transaction is aborted within the row, and otherwise one."""

    @classmethod
    def of(cls, hosted: HostedPartition, rng: Random) -> HeadTrim:
        """The log start offset must lie in the open rows."""
        core, start = hosted.core, hosted.core.log_start_offset
        rows = tuple(core.index[row] for row in range(core.index.row_of(start) + 1))
        end = rows[-1].last_offset + 1
        has_abort = any(each.last_offset < end for each in core.aborted_transactions(start, end))
        return cls(
            partition=hosted.partition,
            start_offset=start,
            rows=rows,
            keeps_timestamp=hosted.is_linked and end == core.log_end_offset,
            segments=tuple(segment_number(level_after(rows[-1]), rng) for _ in range(3 if has_abort else 1)),
        )

    async def write(self, writer: SegmentWriter) -> list[Swap | Clean]:
        """Write the segments, and return the events to log in this order. The index is valid after each of them.

        A ``Clean`` event forgets the transactions that are aborted within its range. If there are any, the row is first
        split, so that this range ends with the first live batch. Raises CorruptError, NotFoundError or RetryError.
        """
        *dead, row = self.rows
        run = (await read_rows(writer.store, [row]))[row]
        first, end = await asyncio.get_running_loop().run_in_executor(None, first_batch_from, run, self.start_offset)
        old: IndexEntry | SwapRow = row
        swaps = []
        if len(self.segments) == 1 or end == len(run):
            first += run[end:]
        else:
            swaps.append(await self._put(writer, self.segments[1], [run[:end], run[end:]]))
            swaps.append(await self._put(writer, self.segments[2], [run[end:]]))
            old = swaps[0].new_rows[0]
        new = await self._put(writer, self.segments[0], [first])
        clean = Clean(
            partition=self.partition,
            first_offset=self.rows[0].first_offset,
            last_offset=old.last_offset,
            size_bytes=old.size_bytes + sum(each.size_bytes for each in dead),
            record_count=old.record_count + sum(each.record_count for each in dead),
            segments=(CleanedSegment(new.segment, tuple(new.new_rows)),),
        )
        return [*swaps, clean]

    async def _put(self, writer: SegmentWriter, number: int, runs: Sequence[bytes]) -> Swap:
        rows = await asyncio.get_running_loop().run_in_executor(None, self._rows_of, runs)
        parts = (SwapPart(self.partition, rows),)
        await writer.put(number, parts, runs)
        return Swap(segment=number, parts=parts)

    def _rows_of(self, runs: Sequence[bytes]) -> tuple[SwapRow, ...]:
        original, rows, position = self.rows[-1], [], RECORD_BYTES
        for run in runs:
            found = list(headers(run))
            times_ms = [each.max_timestamp_ms for each in found if each.record_count] or [0]
            # Only the original row knows when a batch without a timestamp was appended.
            newest_ms = original.max_timestamp_ms if self.keeps_timestamp or min(times_ms) < 0 else max(times_ms)
            offsets, records = (found[0].base_offset, found[-1].last_offset), sum(each.record_count for each in found)
            rows.append(SwapRow(*offsets, position, len(run), newest_ms, records, original.leader_epoch))
            position += len(run)
        return tuple(rows)


def first_batch_from(run: bytes, offset: int) -> tuple[bytes, int]:
    """Return the run's first batch from ``offset`` on, without earlier records, and the position of the next batch."""
    # An empty batch may be one end of a bridge (``raylog.protocol.batches.gaps``), which must not get shorter.
    header = next(
        each
        for each in headers(run)
        if (each.last_offset if each.record_count else each.base_offset) >= offset or each.end == len(run)
    )
    return run[header.position : header.end] if header.base_offset >= offset else _cut(run, header, offset), header.end


def _cut(run: bytes, header: BatchHeader, offset: int) -> bytes:
    """Return a batch that begins at ``offset``. Its records keep their offsets, timestamps and sequence numbers.

    A malformed batch cannot be divided, and its deleted records must go, so it loses all of them.
    """
    skipped, sequence = offset - header.base_offset, header.base_sequence
    shorter = replace(
        header,
        base_offset=offset,
        last_offset_delta=header.last_offset_delta - skipped,
        base_sequence=sequence if sequence < 0 else (sequence + skipped) % _SEQUENCES,
    )
    try:
        plain, spans = find_records(*renumbered(run, header)) if header.record_count else (b"", [])
    except ExpansionError:
        raise  # consumers may be able to read it
    except CorruptError:
        return emptied(shorter)
    records, kept = bytearray(), []
    for span in (span for span in spans if span.offset >= offset):
        start = len(records)
        records += plain[span.start : span.after_timestamp]
        after_timestamp = len(records)
        append_varint(records, span.offset - offset)
        records += plain[read_varint(plain, span.after_timestamp)[1] : span.end]
        kept.append(span._replace(start=start, after_timestamp=after_timestamp, end=len(records)))
    return batch_of(shorter, records, kept) if kept else emptied(shorter)
