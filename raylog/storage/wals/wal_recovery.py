"""Recovers the entries that earlier epochs left in a file WAL, in append order. ``wal_format`` defines the terms.

- An epoch's segments are read in generation order, up to the first LSN gap or the first torn or corrupt entry. Later
  entries are discarded even if they are intact. None of them was acknowledged, because an acknowledgement waits until
  all earlier entries are synced.
- A segment may be deleted or recycled after it was listed, by a writer that does not yet know that it is fenced. That
  happens only once the segment is fully flushed, so recovery continues with the next segment.
- Suppose that writer B took over from writer A, and is the newest writer to have written a header. B's headers record
  the last entry that B recovered from A (the *cut*). A's entries are recovered only up to the cut, because A was fenced
  before it could acknowledge any later ones.
- B may flush records and crash before its first header. A's late entries are then recovered, and the leader discards
  those that B's records supersede (``raylog.leader.log.recovery``).
"""

import errno
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from itertools import takewhile

from raylog.model.errors import CorruptError, FencedError, RetryError, reading
from raylog.model.ids import LeaderId, LogEpoch, Lsn
from raylog.storage.wals.wal_disk import SegmentFile, WalDisk, aside, is_set_aside
from raylog.storage.wals.wal_entry import WalEntry
from raylog.storage.wals.wal_format import (
    HEADER_BYTES_MAX,
    SegmentHeader,
    decode_entries,
    decode_segment_header,
    entry_bytes,
    highest_fence_mark,
    truncated_entry_bytes,
)
from raylog.storage.wals.wal_pool import Offload, epoch_of

_PIECE_BYTES_MIN = 256 * 1024
_PIECE_BYTES_MAX = 4 << 20


@dataclass(frozen=True, slots=True, kw_only=True)
class _OldSegment:
    name: str
    header: SegmentHeader


@dataclass(frozen=True, slots=True, kw_only=True)
class OldEpoch:
    """An earlier writer's WAL segments, in the order of writing. ``last_lsn`` is the last entry to recover, or None to
    recover all intact entries."""

    epoch: LogEpoch
    segments: tuple[_OldSegment, ...]
    last_lsn: Lsn | None

    def first_lsn_after(self, index: int) -> Lsn:
        """Return the sequence number (LSN) at which recovery resumes if the WAL file ``segments[index]`` is gone.

        That is the next file's first LSN. If there is no next file, it is the missing file's own first LSN, because the
        end of that file is unknown.
        """
        return self.segments[min(index + 1, len(self.segments) - 1)].header.first_lsn


@dataclass(frozen=True, slots=True, kw_only=True)
class Leftovers:
    epochs: tuple[OldEpoch, ...]
    """The writers to recover from, oldest first."""
    names: tuple[str, ...]
    """The segments of earlier epochs. They are removed once the bucket has their content."""
    aside_names: tuple[str, ...]
    """Segments from which nothing was ever acknowledged: spares, and those whose first write was torn. They are set
    aside, so that entries which their writers may still add are never read."""
    newest: LogEpoch
    """The newest epoch that has written anything, or 0 if none has."""


def find_leftovers(disk: WalDisk, leader_id: LeaderId, epoch: LogEpoch) -> Leftovers:
    """Find the WAL files that earlier writers have left, for recovery by the new writer at ``epoch``. Files without a
    valid header are renamed so that recovery ignores them. This call blocks.

    Raises FencedError if a later epoch has written here, and CorruptError for another leader's file or a newer format.
    """
    found = disk.names()
    names = [name for name in found if epoch_of(name) is not None]
    inspected = [(name, _inspect_segment(disk, name)) for name in names]
    segments = [segment for _, segment in inspected if segment is not None]
    for segment in segments:
        if segment.header.epoch >= epoch:
            raise FencedError(
                f"The WAL has entries of epoch {segment.header.epoch}, which is not older than this writer's epoch "
                f"{epoch}."
            )
        if segment.header.leader_id != leader_id:
            raise CorruptError(f"{segment.name} belongs to leader {segment.header.leader_id}, not to {leader_id}.")
    newest = max((segment.header.epoch for segment in segments), default=LogEpoch(0))
    limits: dict[LogEpoch, Lsn | None] = {newest: None}
    for segment in segments:
        if segment.header.epoch == newest:
            limits.update(segment.header.cuts)
    blank_names = [name for name, segment in inspected if segment is None]
    # A newer writer may have started since the caller checked the fence. It will commit entries to its blank files.
    has_newer = any((epoch_of(name) or 0) > epoch for name in blank_names)
    if has_newer and (fence := highest_fence_mark(disk.read_fence(), leader_id)) > epoch:
        raise FencedError(f"The WAL is held by epoch {fence}, which is newer than this writer's epoch {epoch}.")
    disk.set_aside(blank_names)
    return Leftovers(
        epochs=tuple(_old_epochs(segments, limits)),
        names=tuple(segment.name for segment in segments),
        aside_names=(*filter(is_set_aside, found), *map(aside, blank_names)),
        newest=newest,
    )


def has_entries(disk: WalDisk) -> bool:
    """Return whether a WAL that no writer is using may have entries, flushed or not. This call blocks."""
    try:
        segments = [_inspect_segment(disk, name) for name in disk.names() if epoch_of(name) is not None]
    except OSError, CorruptError, RetryError:
        return True
    return any(segment is not None and segment.header.generation for segment in segments)


def _inspect_segment(disk: WalDisk, name: str) -> _OldSegment | None:
    with closing(disk.open(name)) as file:
        header = _header(file)
    return None if header is None else _OldSegment(name=name, header=header)


def _header(file: SegmentFile) -> SegmentHeader | None:
    with reading(f"The WAL segment '{file.name}'"):
        return decode_segment_header(file.read(0, HEADER_BYTES_MAX))


def _old_epochs(segments: list[_OldSegment], limits: dict[LogEpoch, Lsn | None]) -> Iterator[OldEpoch]:
    for epoch in sorted(limits):
        own = [segment for segment in segments if segment.header.epoch == epoch and segment.header.generation]
        own.sort(key=lambda segment: segment.header.generation)
        if own:
            yield OldEpoch(epoch=epoch, segments=tuple(own), last_lsn=limits[epoch])


async def replay(
    leftovers: Leftovers,
    offload: Offload,
    read: Callable[[OldEpoch, int, Lsn], list[WalEntry] | None],
    finish: Callable[[dict[LogEpoch, Lsn]], Awaitable[None]],
) -> AsyncIterator[WalEntry]:
    """Yield the entries that earlier writers left in a file WAL, in append order. Then call ``finish`` with the last
    sequence number recovered from each writer's epoch.

    ``read`` runs in a worker thread, and returns the entries of one WAL file. None skips a file that was flushed and
    has since been released. An empty list ends the recovery of that epoch.
    """
    cuts: dict[LogEpoch, Lsn] = {}
    for old in leftovers.epochs:
        next_lsn = old.segments[0].header.first_lsn
        for index in range(len(old.segments)):
            entries = await offload(partial(read, old, index, next_lsn))
            if entries is None:
                next_lsn = old.first_lsn_after(index)
                continue
            if not entries:
                break
            next_lsn = Lsn(entries[-1].lsn + 1)
            for entry in entries:
                entry.epoch = old.epoch
                yield entry
        cuts[old.epoch] = Lsn(next_lsn - 1 if old.last_lsn is None else min(next_lsn - 1, old.last_lsn))
    await finish(cuts)


def read_segment(disk: WalDisk, old: OldEpoch, index: int, next_lsn: Lsn) -> list[WalEntry] | None:
    """Read the entries in one WAL file of an earlier writer, ``old.segments[index]``. Also sync the file, because that
    writer may not have synced them. This call blocks.

    Return an empty list if the file does not start at the expected sequence number, ``next_lsn``. Return None if the
    file has been deleted or recycled since it was listed, which means that its entries were flushed.
    """
    segment = old.segments[index]
    if segment.header.first_lsn != next_lsn:
        return []
    try:
        with closing(disk.open(segment.name)) as file:
            return _read_open_segment(file, old, index, next_lsn)
    except FileNotFoundError:
        return None
    except OSError as error:
        # On NFS, a file that another machine deletes becomes stale even while it is open.
        if error.errno == errno.ESTALE and segment.name not in disk.names():
            return None
        raise


def _read_open_segment(file: SegmentFile, old: OldEpoch, index: int, next_lsn: Lsn) -> list[WalEntry] | None:
    segment = old.segments[index]
    entries = _entries(file, segment.header, next_lsn)
    taken = list(takewhile(lambda entry: old.last_lsn is None or entry.lsn <= old.last_lsn, entries))
    # A writer that is unaware of the fence may have added unsynced entries since the file was opened.
    file.sync()
    is_last = index + 1 == len(old.segments)
    end_lsn = taken[-1].lsn + 1 if taken else next_lsn
    if not is_last and end_lsn != old.segments[index + 1].header.first_lsn and _header(file) != segment.header:
        return None
    return taken


def _entries(file: SegmentFile, header: SegmentHeader, lsn: Lsn) -> Iterator[WalEntry]:
    """Yield a WAL file's entries, the first of which has the sequence number ``lsn``. The file is read in growing
    chunks, because it may be almost empty, and reading all of it would prolong the failover."""
    position, wanted, piece_bytes = header.size_bytes, 1, _PIECE_BYTES_MIN
    while position < file.size_bytes and wanted:
        data = file.read(position, max(wanted, piece_bytes))
        piece_bytes = min(4 * piece_bytes, _PIECE_BYTES_MAX)
        used = 0
        for entry in decode_entries(data, header, lsn, 0):
            used += entry_bytes(entry)
            lsn = Lsn(entry.lsn + 1)
            yield entry
        is_last = position + len(data) >= file.size_bytes
        wanted = 0 if is_last else truncated_entry_bytes(data, header, lsn, used)
        position += used
