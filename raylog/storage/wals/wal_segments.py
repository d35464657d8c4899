"""Assigns a file WAL's entries to positions in segments, locates them for reading back, and trims flushed segments.

The index is sparse. Each segment records the position of one entry about every MiB. The entries between two such
positions form a *window*, which is read in one piece.
"""

from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final, NamedTuple

from raylog.model.errors import CorruptError
from raylog.model.ids import LeaderId, LogEpoch, Lsn
from raylog.model.runtime.buffers import Buffer
from raylog.storage.wals.wal_disk import SegmentFile
from raylog.storage.wals.wal_entry import WalEntry
from raylog.storage.wals.wal_format import (
    SegmentHeader,
    decode_entries,
    encode_entry_header,
    entry_bytes,
    segment_header_bytes,
)
from raylog.storage.wals.wal_pool import SegmentPool

_ROLL_ENTRIES: Final = 64
_ROLL_BYTES: Final = 1 << 20
"""If the active segment exceeds either threshold when a slot is cut, the WAL rolls to a new segment. The old one can
then be trimmed after the flush, which saves a recovery the millisecond that rereading it would take. Rolling costs one
header page, at most once per slot."""
_WINDOW_BYTES: Final = 1 << 20


class Write:
    """Consecutive bytes that a group commit writes to one WAL file and then syncs."""

    __slots__ = ("buffers", "position", "segment", "size_bytes")

    def __init__(self, segment: SegmentFile, position: int, buffers: list[Buffer], size_bytes: int) -> None:
        self.segment = segment
        self.position = position
        self.buffers = buffers
        self.size_bytes = size_bytes

    def run(self) -> None:
        self.segment.write(self.buffers, self.position)
        self.segment.sync()


class Window(NamedTuple):
    """A byte range of a WAL segment file that holds whole entries and is fetched with one read."""

    segment: SegmentFile
    header: SegmentHeader
    first_lsn: Lsn
    position: int
    size_bytes: int


@dataclass(slots=True, kw_only=True)
class _Live:
    segment: SegmentFile
    header: SegmentHeader
    last_lsn: Lsn
    marks: list[tuple[Lsn, int]] = field(default_factory=list)
    """The LSN and position of the first entry in each window."""
    readers: int = 0
    used_bytes: int = 0
    """Set once the segment is no longer the active one."""


class SegmentLog:
    """Tracks the WAL files that one writer is using. It assigns each entry a position in the newest file, takes empty
    files from a ``SegmentPool``, and hands them back once their entries are flushed."""

    def __init__(
        self, *, leader_id: LeaderId, epoch: LogEpoch, cuts: Mapping[LogEpoch, Lsn], pool: SegmentPool
    ) -> None:
        self._leader_id = leader_id
        self._epoch = epoch
        self._cuts = cuts
        self._pool = pool
        self._live: deque[_Live] = deque()
        self._position = 0
        self._generation = 0
        self._cut_lsn: Lsn | None = None
        """The last LSN of the latest slot, or None if no slot has been cut since the last decision whether to roll."""
        self._should_roll = False
        """Whether the next entry begins another segment, if there is a spare."""
        self._is_expired = False
        """Like ``_should_roll``, but because of the active segment's age."""
        self._may_release = False
        """Whether the expired segment may be trimmed although no other follows it."""
        self._has_gap = False
        """Whether entries have bypassed the WAL, so that the next entry will not follow on from the last one
        written."""
        self._writes: list[Write] = []
        self._trimmed_lsn = Lsn(0)

    @property
    def free_bytes(self) -> int:
        return self._active_free_bytes + self._pool.free_bytes

    @property
    def is_empty(self) -> bool:
        """Whether this writer has no WAL file in use: it has not started one, or all have been flushed and released."""
        return not self._live

    @property
    def is_waiting(self) -> bool:
        """Whether writes after a WAL bypass must still wait for the older WAL files to be wiped or deleted.

        A bypass leaves a gap in the sequence numbers. Recovery stops at a gap, so it would miss new entries while the
        older files exist.
        """
        return self._has_gap and (bool(self._live) or self._pool.is_retiring)

    def mark_gap(self) -> None:
        """Record that some entries bypassed the WAL, which leaves a gap in its sequence numbers. All entries so far
        must have been flushed. The existing WAL files will be released, and the next entry starts a new one."""
        self._has_gap = True

    def place(self, entry: WalEntry) -> bool:
        """Assign the entry a position in a WAL file, and queue its write for the next group commit. Return False if no
        file is available for it yet."""
        if self.is_waiting:
            return False
        self._has_gap = False
        size_bytes = entry_bytes(entry)
        if self._cut_lsn is not None and entry.lsn > self._cut_lsn:
            self._should_roll = self._is_worth_rolling(self._cut_lsn)
            self._cut_lsn = None
        if self._should_roll or self._is_expired:
            self._begin_segment(entry.lsn, size_bytes)  # without a spare, keep using the active segment
        if size_bytes > self._active_free_bytes and not self._begin_segment(entry.lsn, size_bytes):
            return False
        live = self._live[-1]
        if not self._writes or self._writes[-1].segment is not live.segment:
            self._writes.append(Write(segment=live.segment, position=self._position, buffers=[], size_bytes=0))
        write = self._writes[-1]
        write.buffers.append(encode_entry_header(entry, self._epoch, self._generation))
        write.buffers += entry.parts
        write.size_bytes += size_bytes
        if not live.marks or self._position - live.marks[-1][1] >= _WINDOW_BYTES:
            live.marks.append((entry.lsn, self._position))
        self._position += size_bytes
        live.last_lsn = entry.lsn
        return True

    def take_writes(self) -> list[Write]:
        """Remove and return the pending writes to WAL files, in order, for the caller to run as one group commit."""
        writes, self._writes = self._writes, []
        return writes

    def cut(self, lsn: Lsn) -> None:
        """Record that a flush has started for the entries up to ``lsn``. If the active WAL file is full enough, later
        entries go into a new file.

        The old file can then be released as soon as the flush completes. That shortens failover, because a new writer
        reads every remaining file.
        """
        self._cut_lsn = lsn

    def expire(self, *, may_release: bool) -> None:
        """End the active file, however little it holds. With ``may_release``, it is trimmed without a successor."""
        self._is_expired, self._may_release = True, may_release

    def trim(self, lsn: Lsn) -> None:
        """Recycle the WAL files that hold only flushed entries. ``lsn`` is the sequence number of the last flushed
        entry.

        A file that is being read is kept. So is the active file, unless it has expired or later entries have bypassed
        the WAL.
        """
        self._trimmed_lsn = lsn
        kept_count = 0 if self._has_gap or self._may_release else 1
        while len(self._live) > kept_count and self._live[0].last_lsn <= lsn and not self._live[0].readers:
            live = self._live.popleft()
            self._pool.retire(live.segment, live.used_bytes or self._position)

    @contextmanager
    def windows(self, first_lsn: Lsn, last_lsn: Lsn) -> Iterator[list[Window]]:
        """Provide the byte ranges of WAL files that overlap this LSN range, and keep those files from being recycled
        during the ``with`` block."""
        found = [live for live in self._live if live.marks[0][0] <= last_lsn and live.last_lsn >= first_lsn]
        for live in found:
            live.readers += 1
        try:
            yield [window for live in found for window in self._windows(live, first_lsn, last_lsn)]
        finally:
            for live in found:
                live.readers -= 1
            self.trim(self._trimmed_lsn)

    def close(self) -> None:
        for live in self._live:
            live.segment.close()

    def _windows(self, live: _Live, first_lsn: Lsn, last_lsn: Lsn) -> Iterator[Window]:
        end = self._position if live is self._live[-1] else live.segment.size_bytes
        for (lsn, position), (next_lsn, next_position) in pairwise((*live.marks, (Lsn(live.last_lsn + 1), end))):
            if lsn <= last_lsn and next_lsn > first_lsn:
                yield Window(live.segment, live.header, lsn, position, next_position - position)

    @property
    def _active_free_bytes(self) -> int:
        return self._live[-1].segment.size_bytes - self._position if self._live else 0

    def _is_worth_rolling(self, lsn: Lsn) -> bool:
        """Return whether to start a new WAL file after a flush that ends at the sequence number ``lsn``. That is
        worthwhile if the flush covers many of the active file's entries or bytes, which recovery then need not read.

        The flushed bytes are approximated by the size of all the file's entries, because the file rarely has entries
        beyond ``lsn``.
        """
        if not self._live:
            return False
        count = lsn + 1 - self._live[-1].header.first_lsn
        return count > _ROLL_ENTRIES or (count > 0 and self._position > _ROLL_BYTES)

    def _begin_segment(self, first_lsn: Lsn, size_bytes: int) -> bool:
        segment = self._pool.acquire(segment_header_bytes(len(self._cuts)) + size_bytes)
        if segment is None:
            return False
        self._generation += 1
        self._should_roll = self._is_expired = self._may_release = False
        if self._live:
            self._live[-1].used_bytes = self._position
        header = SegmentHeader(
            leader_id=self._leader_id,
            epoch=self._epoch,
            generation=self._generation,
            first_lsn=first_lsn,
            cuts=self._cuts,
        )
        # The header goes out with the first entries, in the same sync, so it costs no commit of its own.
        self._writes.append(Write(segment=segment, position=0, buffers=[header.encode()], size_bytes=header.size_bytes))
        self._position = header.size_bytes
        self._live.append(_Live(segment=segment, header=header, last_lsn=first_lsn))
        return True


def read_windows(windows: Sequence[Window], first_lsn: Lsn, last_lsn: Lsn) -> list[WalEntry]:
    """Read the byte ranges of WAL files in ``windows``, and return the entries with sequence numbers ``first_lsn`` to
    ``last_lsn`` (inclusive). This call blocks. Raises CorruptError if any entry is missing."""
    entries: list[WalEntry] = []
    for window in windows:
        data = window.segment.read(window.position, window.size_bytes)
        found = decode_entries(data, window.header, window.first_lsn, 0, copy=False)
        entries += [entry for entry in found if first_lsn <= entry.lsn <= last_lsn]
    if [entry.lsn for entry in entries] != list(range(first_lsn, last_lsn + 1)):
        raise CorruptError(f"The WAL has {len(entries)} of the entries {first_lsn} to {last_lsn}.")
    return entries
