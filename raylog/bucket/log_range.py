"""Offset ranges of partitions, with the index rows that locate them in the bucket. This module does no I/O.

A *split* is the unit that one task reads: part of a large partition, or several small ones. Splits are plain values, so
they can be sent to other processes.
"""

import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from itertools import pairwise, starmap

from raylog.partition.compaction import Piece
from raylog.partition.offset_index import IndexEntry
from raylog.partition.outcomes import AbortedTransaction
from raylog.partition.partition import Partition
from raylog.partition.transactions import merge_aborted
from raylog.storage.index_page import PageRef


@dataclass(frozen=True, slots=True, kw_only=True)
class LogRange:
    """A partition's offsets from ``start_offset`` to ``end_offset`` (exclusive), and where in the bucket their records
    are stored."""

    topic: str
    piece: Piece
    """The open index rows that hold the records. The first and last rows may extend beyond the range."""
    start_offset: int
    end_offset: int
    aborted: tuple[AbortedTransaction, ...] = ()
    """The aborted transactions whose records are to be left out of those rows."""
    sealed: PageRef | None = None
    """The root of the partition's index pages, if the range has sealed rows. Only its reader reads the pages."""
    read_committed: bool = True
    cleaned_below: int | None = None
    """The end of the log's compacted part, if the read must fail rather than miss records that are compacted later."""

    @property
    def is_empty(self) -> bool:
        return not self.piece.rows and self.sealed is None

    @property
    def size_bytes(self) -> int:
        """The number of bytes to read from the bucket. For sealed rows it is estimated from their number of offsets."""
        if (root := self.sealed) is None:
            return self.piece.size_bytes
        offsets = min(self.end_offset, root.last_offset + 1) - max(self.start_offset, root.first_offset)
        return self.piece.size_bytes + -(-root.size_bytes * offsets // (root.last_offset + 1 - root.first_offset))

    def between(self, start_offset: int, end_offset: int) -> LogRange:
        """Return the intersection of this range with the given offsets."""
        rows = tuple(
            row for row in self.piece.rows if row.first_offset < end_offset and row.last_offset >= start_offset
        )
        start_offset = max(start_offset, self.start_offset)
        end_offset = max(start_offset, min(end_offset, self.end_offset))
        return replace(
            self,
            piece=replace(self.piece, rows=rows),
            start_offset=start_offset,
            end_offset=end_offset,
            sealed=_if_overlapping(self.sealed, start_offset, end_offset),
        )

    def separated(self) -> list[LogRange]:
        """Divide the range into consecutive ones, each of which has either open rows or sealed rows."""
        if (root := self.sealed) is None:
            return [self]
        bounds = self.start_offset, root.first_offset, root.last_offset + 1, self.end_offset
        return [at for at in starmap(self.between, pairwise(bounds)) if at.start_offset < at.end_offset]

    def part(self, rows: tuple[IndexEntry, ...]) -> LogRange:
        """Return the part of this offset range that is stored in ``rows``, a consecutive slice of its runs. The result
        never extends beyond this range, even if the first or last run does."""
        is_first, is_last = rows[0] == self.piece.rows[0], rows[-1] == self.piece.rows[-1]
        start_offset = self.start_offset if is_first else rows[0].first_offset
        end_offset = self.end_offset if is_last else rows[-1].last_offset + 1
        return replace(
            self,
            piece=replace(self.piece, rows=rows),
            start_offset=start_offset,
            end_offset=end_offset,
            aborted=tuple(
                one for one in self.aborted if one.first_offset < end_offset and one.last_offset >= start_offset
            ),
        )


Split = tuple[LogRange, ...]


def log_range(
    topic: str,
    partition: Partition,
    start_offset: int = 0,
    end_offset: int | None = None,
    *,
    read_committed: bool = True,
) -> LogRange:
    """Locate a partition's records from ``start_offset`` to ``end_offset`` (exclusive) in the bucket. The returned
    range is clamped to the offsets that exist, and extends to the log end if ``end_offset`` is None.

    With ``read_committed``, the range stops at the last stable offset and excludes aborted transactions.
    """
    limit = partition.last_stable_offset if read_committed else partition.high_watermark
    start_offset = max(start_offset, partition.log_start_offset)
    end_offset = max(start_offset, limit if end_offset is None else min(end_offset, limit))
    root = _if_overlapping(partition.index.sealed, start_offset, end_offset)
    spans = (
        [(start_offset, root.first_offset), (root.last_offset + 1, end_offset)]
        if root
        else [(start_offset, end_offset)]
    )
    rows: list[IndexEntry] = []
    aborted: tuple[AbortedTransaction, ...] = ()
    for start, end in spans:
        if start < end:
            rows += partition.index.plan(start, end, sys.maxsize)
            aborted = merge_aborted(aborted, partition.aborted_transactions(start, end) if read_committed else ())
    return LogRange(
        topic=topic,
        piece=Piece(partition=partition.partition, rows=tuple(rows)),
        start_offset=start_offset,
        end_offset=end_offset,
        aborted=aborted,
        sealed=root,
        read_committed=read_committed,
    )


def _if_overlapping(root: PageRef | None, start_offset: int, end_offset: int) -> PageRef | None:
    overlaps = root is not None and max(start_offset, root.first_offset) < min(end_offset, root.last_offset + 1)
    return root if overlaps else None


def splits(ranges: Iterable[LogRange], size_bytes: int) -> Iterator[Split]:
    """Divide the offset ranges, in order, into splits (units of work for one reader) of about ``size_bytes``.

    An open row's batches are never divided, so a split may be larger. Sealed rows are divided by their offsets, without
    reading a page, so two splits may each read the row at their boundary.
    """
    split: list[LogRange] = []
    room = size_bytes
    for one in (at for whole in ranges for at in whole.separated()):
        rows: list[IndexEntry] = []
        for unit in _equal_parts(one, size_bytes) if one.sealed else one.piece.rows:
            if room < unit.size_bytes // 2 and (split or rows):
                yield (*split, one.part(tuple(rows))) if rows else tuple(split)
                split, rows, room = [], [], size_bytes
            if isinstance(unit, LogRange):
                split.append(unit)
            else:
                rows.append(unit)
            room -= unit.size_bytes
        if rows:
            split.append(one.part(tuple(rows)))
    if split:
        yield tuple(split)


def _equal_parts(sealed: LogRange, size_bytes: int) -> Iterator[LogRange]:
    step = max(1, (sealed.end_offset - sealed.start_offset) * size_bytes // sealed.size_bytes)
    return (sealed.between(start, start + step) for start in range(sealed.start_offset, sealed.end_offset, step))
