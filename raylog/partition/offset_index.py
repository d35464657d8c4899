"""The index that locates a partition's flushed batches in the bucket, with one row per run of contiguous batches, in
offset order.

Rows are stored as columns of machine integers, at 68 bytes per row. They never overlap, and the rows of slots are
contiguous. Object compaction replaces a range of rows with rows that point to the same offsets in a segment.

One range of old rows may be *sealed*: it is in index pages in the bucket (``raylog.storage.index_page``), and the index
has only the reference to their root. The other rows are *open*, and row numbers count only those. The last row is
always open. Methods that would silently skip sealed rows assert that they meet none, so their callers must first use
``raylog.leader_log.page_reader``.
"""

import sys
from array import array
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from heapq import nlargest
from itertools import accumulate, islice
from typing import Final, NamedTuple

from crc32c import crc32c

from raylog.storage.index_page import PageRef

SEGMENT: Final = -1
"""The ``source`` of a row in a segment, in place of a leader id."""
UPLOAD: Final = -2
"""The ``source`` of a row in an upload. The stored batches lack offsets and leader epochs, which the reader must fill
in."""
STAMPED_UPLOAD: Final = -3
"""An upload whose batches also lack their LogAppendTime, which is the row's ``max_timestamp_ms``."""


class IndexEntry(NamedTuple):
    """One row of a partition's offset index: a run of batches and its location in the bucket. ``source`` and ``number``
    together identify the slot, segment or upload that holds it."""

    source: int
    """The id of the leader whose log holds the slot, or ``SEGMENT``, ``UPLOAD`` or ``STAMPED_UPLOAD``. A partition
    keeps its rows when it moves."""
    number: int
    """The number of the slot, segment or upload."""
    position: int
    size_bytes: int
    first_offset: int
    last_offset: int
    max_timestamp_ms: int
    leader_epoch: int
    record_count: int

    @property
    def is_upload(self) -> bool:
        return self.source in (UPLOAD, STAMPED_UPLOAD)


COLUMN_TYPES = "iqqiqqqiq"
"""The array type code of each column, in the order of the fields of ``IndexEntry``."""
_FIRST = IndexEntry._fields.index("first_offset")
_LAST = IndexEntry._fields.index("last_offset")
_MAX_TIMESTAMP = IndexEntry._fields.index("max_timestamp_ms")
_SIZE = IndexEntry._fields.index("size_bytes")
_COUNT = IndexEntry._fields.index("record_count")
_IDENTIFYING = tuple(map(IndexEntry._fields.index, ("source", "number", "position", "first_offset", "last_offset")))
"""The columns of a digest. Timestamps are left out, because a leader corrects them without logging that."""


@dataclass(frozen=True, slots=True, kw_only=True)
class IndexSnapshot:
    """A copy of the index, as for a checkpoint."""

    columns: tuple[Sequence[int], ...] = tuple(array(code) for code in COLUMN_TYPES)
    """The open rows: a column of integers for each field of ``IndexEntry``, all of one length."""
    sealed: PageRef | None = None

    @property
    def sources(self) -> Sequence[int]:
        return self.columns[IndexEntry._fields.index("source")]

    def rows(self, start: int, end: int) -> tuple[IndexEntry, ...]:
        return tuple(map(IndexEntry._make, zip(*(column[start:end] for column in self.columns), strict=True)))

    def entries(self) -> Iterator[IndexEntry | PageRef]:
        """Yield the open rows and the reference to the sealed ones, in offset order."""
        rows = map(IndexEntry._make, zip(*self.columns, strict=True))
        if self.sealed is not None:
            yield from islice(rows, self._rows_before_sealed)
            yield self.sealed
        yield from rows

    def after_sealed(self) -> IndexSnapshot:
        """Return the open rows that follow the sealed ones, or all rows if none is sealed."""
        start = self._rows_before_sealed
        return IndexSnapshot(columns=tuple(column[start:] for column in self.columns)) if self.sealed else self

    def digest(self) -> int:
        """Return a checksum of the open rows' offsets and locations."""
        return crc32c(b"".join(array(COLUMN_TYPES[column], self.columns[column]) for column in _IDENTIFYING))

    @property
    def _rows_before_sealed(self) -> int:
        return bisect_left(self.columns[_LAST], self.sealed.first_offset) if self.sealed else 0


class OffsetIndex:
    __slots__ = ("_columns", "_lasts", "_newest", "_open_bytes", "sealed")

    def __init__(self, snapshot: IndexSnapshot | None = None) -> None:
        columns = snapshot.columns if snapshot else ((),) * len(COLUMN_TYPES)
        self._columns = tuple(array(code, column) for code, column in zip(COLUMN_TYPES, columns, strict=True))
        self._lasts: array[int] = self._columns[_LAST]
        self._newest: array[int] = array("q")
        """The running maximum of the first rows' timestamps, for binary search. Each search extends it to all rows."""
        self._open_bytes = sum(self._columns[_SIZE])
        self.sealed = snapshot.sealed if snapshot else None
        """The root of the pages with the sealed rows. Its summary omits the rows that have been unsealed since."""

    def __len__(self) -> int:
        return len(self._lasts)

    def __getitem__(self, row: int) -> IndexEntry:
        return IndexEntry._make([column[row] for column in self._columns])

    def __iter__(self) -> Iterator[IndexEntry]:
        assert self.sealed is None, "some rows are sealed"
        return self.open_rows()

    def open_rows(self) -> Iterator[IndexEntry]:
        return map(IndexEntry._make, zip(*self._columns, strict=True))

    def open_objects(self) -> set[tuple[int, int]]:
        """Return the ``source`` and ``number`` of each object that an open row points into."""
        return set(zip(*self._columns[:2], strict=True))

    @property
    def size_bytes(self) -> int:
        """The size of all batches in the index. If the log start offset has moved into the sealed rows, their deleted
        batches count until the leader has unsealed the oldest remaining rows."""
        return self._open_bytes + (self.sealed.size_bytes if self.sealed else 0)

    @property
    def last_offset(self) -> int:
        """The last offset in the index, or -1 if the index is empty."""
        return self._lasts[-1] if self._lasts else -1

    def append(self, entry: tuple[int, int, int, int, int, int, int, int, int]) -> None:
        """Add a run after all others. It is an ``IndexEntry``, or a plain tuple of its fields, which is cheaper."""
        assert self.last_offset < entry[_FIRST] <= entry[_LAST] and entry[_SIZE] > 0, entry
        for place, column in enumerate(self._columns):
            column.append(entry[place])
        self._open_bytes += entry[_SIZE]

    def is_sealed(self, offset: int) -> bool:
        """Return whether the row that contains ``offset``, or else the next row, is sealed."""
        sealed = self.sealed
        if sealed is None or offset > sealed.last_offset:
            return False
        return self.row_of(offset) == self.row_of(sealed.first_offset)

    def open_end(self, offset: int) -> int:
        """Return the first sealed offset after ``offset``, or a number above all offsets if there is none."""
        return self.sealed.first_offset if self.sealed and offset <= self.sealed.last_offset else sys.maxsize

    def row_of(self, offset: int) -> int:
        """Return the number of the row that contains ``offset``, or of the next row if none does. For an offset past
        the last row, return the index's length."""
        return bisect_left(self._lasts, offset)

    def row_at_timestamp(self, timestamp_ms: int, from_offset: int) -> int:
        """Return the first open row that may hold a record at or after both ``timestamp_ms`` and ``from_offset``, or
        the index's length if there is none."""
        newest, timestamps = self._newest, self._columns[_MAX_TIMESTAMP]
        known = newest[-1:]
        newest.extend(islice(accumulate(known + timestamps[len(newest) :], max), len(known), None))
        row = max(bisect_left(newest, timestamp_ms), self.row_of(from_offset))
        while row < len(timestamps) and timestamps[row] < timestamp_ms:
            row += 1
        return row

    def newest_row(self, start: int, end: int) -> int:
        """Return the number of the row with the highest timestamp among rows ``start`` to ``end`` (exclusive). On a
        tie, the first wins. The range must not be empty."""
        timestamps = self._columns[_MAX_TIMESTAMP][start:end]
        return start + timestamps.index(max(timestamps))

    def newest_rows(self, count: int) -> list[IndexEntry]:
        """Return the open rows with the highest timestamps, newest first."""
        return [self[row] for row in nlargest(count, range(len(self)), key=self._columns[_MAX_TIMESTAMP].__getitem__)]

    def undated(self) -> list[IndexEntry]:
        """Return the rows that have no timestamp."""
        timestamps = self._columns[_MAX_TIMESTAMP]
        if min(timestamps, default=0) >= 0:
            return []
        return [self[row] for row, timestamp_ms in enumerate(timestamps) if timestamp_ms < 0]

    def set_newest(self, offset: int, timestamp_ms: int) -> None:
        """Raise the maximum timestamp of the row that contains ``offset``, if that row still exists."""
        row = self.row_of(offset)
        timestamps = self._columns[_MAX_TIMESTAMP]
        if row < len(timestamps) and self._columns[_FIRST][row] <= offset and timestamps[row] < timestamp_ms:
            timestamps[row] = timestamp_ms
            del self._newest[row:]

    def plan(self, from_offset: int, end_offset: int, max_bytes: int) -> list[IndexEntry]:
        """Return the rows to read for a fetch, starting with the row that contains ``from_offset``.

        The rows total at most ``max_bytes``, except that the first is always included. All start below ``end_offset``.
        The last may extend beyond it, so the reader must stop at that offset. The range must have no sealed rows.
        """
        assert end_offset <= max(from_offset, self.open_end(from_offset)), (from_offset, end_offset, self.sealed)
        found: list[IndexEntry] = []
        firsts, sizes = self._columns[_FIRST], self._columns[_SIZE]
        for row in range(self.row_of(from_offset), len(firsts)):
            max_bytes -= sizes[row]
            if firsts[row] >= end_offset or (found and max_bytes < 0):
                break
            found.append(self[row])
        return found

    def is_sparse(self, from_offset: int, end_offset: int) -> bool:
        """Return whether the open rows of an offset range have fewer records than offsets. There must be such a row."""
        start, end = self.row_of(from_offset), min(self.row_of(end_offset - 1) + 1, len(self))
        return sum(self._columns[_COUNT][start:end]) <= self._lasts[end - 1] - self._columns[_FIRST][start]

    def trim(self, log_start_offset: int) -> None:
        """Drop the rows that lie entirely below the log start offset."""
        if self.sealed is not None and self.sealed.last_offset < log_start_offset:
            self.sealed = None
        if keep := self.row_of(log_start_offset):
            self._splice(0, keep, ())

    def holds(self, first_offset: int, last_offset: int, size_bytes: int, record_count: int) -> bool:
        """Return whether whole open rows cover exactly this offset range, with this total size and record count."""
        if last_offset >= self.open_end(first_offset):
            return False
        start, end = self.row_of(first_offset), self.row_of(last_offset) + 1
        if start >= end or end > len(self) or self._columns[_FIRST][start] != first_offset:
            return False
        return (
            self._lasts[end - 1] == last_offset
            and sum(self._columns[_SIZE][start:end]) == size_bytes
            and sum(self._columns[_COUNT][start:end]) == record_count
        )

    def replace(self, first_offset: int, last_offset: int, entries: Sequence[IndexEntry]) -> list[IndexEntry]:
        """Replace the rows from ``first_offset`` to ``last_offset`` with ``entries``, and return the old rows.

        No row may straddle either end of the range. Offsets that no new entry covers become gaps, as in a compacted
        log.
        """
        start, end = self.row_of(first_offset), self.row_of(last_offset + 1)
        gone = list(IndexSnapshot(columns=self._columns).rows(start, end))
        assert not gone or (first_offset <= gone[0].first_offset and gone[-1].last_offset <= last_offset), gone
        assert not entries or (first_offset <= entries[0].first_offset and entries[-1].last_offset <= last_offset)
        self._splice(start, end, entries)
        return gone

    def between(self, first_offset: int, last_offset: int) -> IndexSnapshot:
        """Return a copy of the open rows that end in this offset range."""
        start, end = self.row_of(first_offset), self.row_of(last_offset + 1)
        return IndexSnapshot(columns=tuple(column[start:end] for column in self._columns))

    def seal(self, first_offset: int, root: PageRef) -> None:
        """Drop the open rows from ``first_offset`` to the end of ``root``, whose pages now have them."""
        assert root.last_offset < self.last_offset, root
        self._splice(self.row_of(first_offset), self.row_of(root.last_offset + 1), ())
        self.sealed = root

    def unseal(self, rows: Sequence[IndexEntry], root: PageRef | None) -> None:
        """Add the oldest sealed rows to the open ones. ``root`` refers to those that remain sealed."""
        position = self.row_of(rows[0].first_offset)
        self._splice(position, position, rows)
        self.sealed = root

    def snapshot(self) -> IndexSnapshot:
        return IndexSnapshot(columns=tuple(column[:] for column in self._columns), sealed=self.sealed)

    def validate(self) -> None:
        assert len({len(column) for column in self._columns}) == 1
        last, size = -1, 0
        for entry in self.snapshot().entries():
            assert last < entry.first_offset <= entry.last_offset and entry.size_bytes > 0, entry
            last, size = entry.last_offset, size + entry.size_bytes
        assert (last, size) == (self.last_offset, self.size_bytes)
        assert self._newest == array("q", accumulate(self._columns[_MAX_TIMESTAMP][: len(self._newest)], max))

    def _splice(self, start: int, end: int, entries: Sequence[IndexEntry]) -> None:
        """Replace the open rows from ``start`` to ``end`` (exclusive) with ``entries``."""
        self._open_bytes += sum(entry.size_bytes for entry in entries) - sum(self._columns[_SIZE][start:end])
        fresh = zip(*entries, strict=True) if entries else ((),) * len(self._columns)
        for code, column, values in zip(COLUMN_TYPES, self._columns, fresh, strict=True):
            column[start:end] = array(code, values)
        del self._newest[start:]
