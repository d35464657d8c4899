"""Preallocates and recycles the segment files of a file WAL, within its capacity.

A *spare* is a segment that is ready for use. A segment is *retired* once all its entries are flushed.

- Only the writer that created a segment reuses it. A fenced writer may have been paused in the middle of a write and
  resume later. Its files are deleted and never reused, so that write is harmless.
- A retired segment becomes a spare only after its header has been wiped and synced, oldest segment first. So the
  headers on disk always have consecutive generations, and partially written new content never hides later live segments
  from recovery.
- A spare's old content is zeroed in the background, unless new entries overwrite it soon (``wal_residue``).
- After a burst of writes, surplus spares are kept until none has been used for a minute. Otherwise they would be
  deleted as the burst is flushed and recreated for the next entries, at the cost of writing 64 MiB of zeros each.
- Clients are waiting during a leader process's first second. So in that time the pool creates only the segments that a
  commit needs, and deletes none.
- A full disk makes the WAL full, but does not fail it. Writes resume when space is freed.
- Segments do not use the disk's reserved space (``disk_room``). A few small ones are exempt, so that a leader can start
  and coordinators can write while producers are blocked.
"""

import asyncio
import errno
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Protocol

from raylog.model.ids import LogEpoch
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger, fields
from raylog.model.runtime.threads import Threads
from raylog.storage.disk_room import NO_SPACE, write_unless_full
from raylog.storage.wals.wal_disk import SegmentFile, WalDisk
from raylog.storage.wals.wal_format import HEADER_ALIGNMENT_BYTES
from raylog.storage.wals.wal_residue import Residue

_SPARES_KEPT = 2
_UNUSED_SECONDS = 60.0
"""Spares beyond ``_SPARES_KEPT`` are deleted when no spare has been used for this long, or up to twice as long."""
_FIRST_BYTES_MAX = 4 << 20
"""The maximum size of the first segment. It is small because the first commit waits for its creation. Later segments
are created in the background."""
_SMALL_MAX = 3
"""When only reserved space is left, the pool creates small segments, and only until it has this many."""
_FULL_RETRY_SECONDS = 1.0
_STARTUP_SECONDS = 1.0


class Offload(Protocol):
    """Runs blocking work outside the event loop. The simulation runs the work inline instead."""

    def __call__[T](self, work: Callable[[], T], /) -> Awaitable[T]: ...

    def close(self) -> None: ...


class ThreadOffload:
    """Runs a file WAL's blocking I/O in a pool of three threads. That is enough for a commit, the preallocation of a
    file and a read to run concurrently, so a commit never waits for a thread."""

    def __init__(self, name: str) -> None:
        self._threads = Threads(name, 3)
        self._is_closed = False

    def __call__[T](self, work: Callable[[], T], /) -> Awaitable[T]:
        if self._is_closed:
            raise RuntimeError("The WAL is closed.")
        return self._threads(work)

    def close(self) -> None:
        self._is_closed = True
        self._threads.close()
        self._threads.join()


class SegmentPool:
    """Preallocates, recycles and deletes the files of one file WAL writer. ``on_change`` is called when a file becomes
    available, space is freed, or a full disk prevents creating a file."""

    def __init__(
        self,
        *,
        disk: WalDisk,
        epoch: LogEpoch,
        segment_bytes: int,
        capacity_bytes: int,
        spares_max: int,
        offload: Offload,
        clock: Clock,
        log: RoleLogger,
        on_change: Callable[[], None],
        has_room: Callable[[int], bool] = lambda _: True,
    ) -> None:
        """Create an empty pool of WAL files for the writer of ``epoch``.

        ``has_room(n)`` returns whether ``n`` more bytes fit on the disk without using its reserved space. It may block.
        """
        self._disk = disk
        self._epoch = epoch
        self._segment_bytes = segment_bytes
        self._capacity_bytes = capacity_bytes
        self._spares_max = spares_max
        self._offload = offload
        self._clock = clock
        self._log = log
        self._on_change = on_change
        self._has_room = has_room
        self._spares: list[SegmentFile] = []
        self._spare_bytes = 0
        self._live_count = 0
        self._retired: deque[SegmentFile] = deque()
        self._residues: defaultdict[str, Residue] = defaultdict(Residue)
        self._is_wiping = False
        self._doomed_names: list[str] = []
        self._made_bytes = 0
        self._made_count = 0
        self._wanted_bytes = min(segment_bytes, _FIRST_BYTES_MAX)
        self._needed_bytes = 0
        """The size of the entry that waits for a spare, with the segment's header."""
        self._disk_full = False
        self._next_try_at = 0.0
        self._is_waited_for = True
        """Whether a commit waits for another spare."""
        self._is_past_startup = False
        self._is_used = False
        """Whether a spare has been used since the last check for unused spares."""
        self._unused_timer: asyncio.TimerHandle | None = None
        self._has_too_many = False
        self._closing = False
        self._removes_spares = False
        self._work = asyncio.Event()
        self._work.set()

    @property
    def free_bytes(self) -> int:
        """The WAL's free capacity: its preallocated empty files, plus the bytes that it may still allocate. Space left
        in partly written files does not count.

        While the disk is full, only the preallocated files count. Reading this property then also triggers an attempt
        to create a file, at most once a second.
        """
        if self._disk_full:
            self._work.set()
            return self._spare_bytes
        return self._spare_bytes + max(0, self._capacity_bytes - self._made_bytes)

    @property
    def has_spare(self) -> bool:
        return self._spare_bytes > 0

    @property
    def spare_coming(self) -> bool:
        """Whether the pool is about to create an empty segment file, for which a commit may be waiting."""
        return self._spare_needed() and not self._disk_full

    @property
    def used_bytes(self) -> int:
        """The total size of the WAL's segment files, excluding the empty ones that are ready for use."""
        return self._made_bytes - self._spare_bytes

    @property
    def is_retiring(self) -> bool:
        """Whether a fully flushed segment file has yet to be wiped or deleted. ``on_change`` is called once that is
        done."""
        return bool(self._retired) or self._is_wiping

    def acquire(self, size_bytes: int) -> SegmentFile | None:
        """Take a preallocated segment file of at least this size. If there is none, return None, create one in the
        background, and call ``on_change`` when it is ready."""
        self._work.set()
        for index, spare in enumerate(self._spares):
            if spare.size_bytes >= size_bytes:
                self._live_count += 1
                self._wanted_bytes = self._segment_bytes
                self._spare_bytes -= spare.size_bytes
                self._is_used = True
                return self._spares.pop(index)
        self._needed_bytes = size_bytes
        self._wanted_bytes = max(self._segment_bytes, size_bytes)
        self._is_waited_for = True
        return None

    def retire(self, segment: SegmentFile, used_bytes: int) -> None:
        """Hand back a WAL file whose entries have all been flushed, to be wiped for reuse or deleted in the background.
        Files must be handed back oldest first."""
        self._live_count -= 1
        self._residues[segment.name].add(used_bytes)
        self._retired.append(segment)
        self._work.set()

    def age_residue(self) -> None:
        """Count a sweep, after which the oldest flushed content is due to be zeroed."""
        for residue in self._residues.values():
            residue.age()
        self._work.set()

    def schedule_removal(self, names: Sequence[str]) -> None:
        """Schedule the deletion of WAL files that earlier writers have left.

        The pool deletes them first, before it wipes or deletes files that this writer hands back later. The order
        matters, because this writer's file headers record where the earlier writers' valid entries end. If the earlier
        files outlasted those headers, recovery after a crash would accept entries that a fenced writer added late.
        """
        self._doomed_names += names
        self._work.set()

    async def run(self) -> None:
        """Run the background task that preallocates WAL files, and wipes or deletes flushed ones, until ``close`` is
        called. An OSError raised here is fatal to the WAL."""
        calm = asyncio.get_running_loop().call_later(_STARTUP_SECONDS, self._end_startup)
        while not self._closing or self._doomed_names or self._retired:
            if self._spare_needed() and (self._is_past_startup or self._is_waited_for) and not self._closing:
                await self._make_spare()
            if self._is_past_startup or self._disk_full or self._closing:
                await self._remove_doomed()
                while self._retired:
                    await self._wipe_or_remove(self._retired.popleft())
                    await self._remove_doomed()
            if self._has_too_many:
                await self._remove_unused()
            if not self._closing and not await self._zero_chunk():
                await self._work.wait()
                self._work.clear()
        calm.cancel()
        if self._unused_timer is not None:
            self._unused_timer.cancel()
        if self._removes_spares and self._spares:
            spares, self._spares, self._spare_bytes = self._spares, [], 0
            await self._remove(spares)

    def close(self, *, removes_spares: bool = False) -> None:
        """Tell the pool's background task, ``run``, to finish its pending wipes and deletions and return. Do not cancel
        the task instead, because a thread may be using a file."""
        self._closing, self._removes_spares = True, removes_spares
        self._work.set()

    def close_files(self) -> None:
        """Close the unused WAL files that the pool holds. Call this after its background task, ``run``, has
        returned."""
        for segment in (*self._spares, *self._retired):
            segment.close()

    def _end_startup(self) -> None:
        self._is_past_startup = True
        self._work.set()

    async def _remove_doomed(self) -> None:
        while self._doomed_names:
            names, self._doomed_names = self._doomed_names, []
            await self._offload(partial(self._disk.remove, names))
            self._on_space_freed()

    async def _wipe_or_remove(self, segment: SegmentFile) -> None:
        self._is_wiping = True
        is_kept = len(self._spares) < self._spares_max and segment.size_bytes == self._segment_bytes
        if not is_kept or (self._spares and not await self._offload(lambda: self._has_room(0))):
            await self._remove([segment])
        elif await self._offload(partial(write_unless_full, partial(_zero, segment, range(HEADER_ALIGNMENT_BYTES)))):
            self._keep(segment)
        else:  # a volume that copies on write needs free space even to overwrite
            await self._remove([segment])
        self._is_wiping = False
        self._on_space_freed()

    async def _zero_chunk(self) -> bool:
        """Zero one chunk of a spare's old content, and return False if none is due. The spare is unavailable only
        during that write."""
        spare = next((spare for spare in self._spares if self._residues[spare.name].due), None)
        if spare is None:
            return False
        chunk, index = self._residues[spare.name].due, self._spares.index(spare)
        del self._spares[index]
        try:
            is_zeroed = await self._offload(partial(write_unless_full, partial(_zero, spare, chunk)))
        finally:
            self._spares.insert(index, spare)
        if is_zeroed:
            self._residues[spare.name].zeroed(chunk)
        else:  # a volume that copies on write
            self._spares.remove(spare)
            self._spare_bytes -= spare.size_bytes
            await self._remove([spare])
        self._on_change()
        return True

    async def _remove_unused(self) -> None:
        self._has_too_many = False
        self._spares, unused = self._spares[:_SPARES_KEPT], self._spares[_SPARES_KEPT:]
        self._spare_bytes -= sum(spare.size_bytes for spare in unused)
        if unused:
            await self._remove(unused)

    async def _remove(self, segments: Sequence[SegmentFile]) -> None:
        def close_and_remove() -> None:
            for segment in segments:
                segment.close()
            self._disk.remove([segment.name for segment in segments])

        self._made_bytes -= sum(segment.size_bytes for segment in segments)
        for segment in segments:
            self._residues.pop(segment.name, None)
        await self._offload(close_and_remove)
        self._on_space_freed()

    def _check_unused_spares(self) -> None:
        self._unused_timer = None
        if self._is_used:
            self._is_used = False
            self._schedule_unused_check()
        else:
            self._has_too_many = True
            self._work.set()

    def _schedule_unused_check(self) -> None:
        if self._unused_timer is None and len(self._spares) > _SPARES_KEPT:
            self._unused_timer = asyncio.get_running_loop().call_later(_UNUSED_SECONDS, self._check_unused_spares)

    def _on_space_freed(self) -> None:
        self._disk_full = False
        self._work.set()
        self._on_change()

    def _spare_needed(self) -> bool:
        if any(spare.size_bytes >= self._wanted_bytes for spare in self._spares):
            return False
        if self._disk_full and self._clock.monotonic() < self._next_try_at:
            return False
        # One entry may be larger than the capacity. It gets its segment when no other one is live.
        return self._live_count == 0 or self._made_bytes + self._wanted_bytes <= self._capacity_bytes

    async def _make_spare(self) -> None:
        wanted_bytes = self._wanted_bytes
        count = self._live_count + len(self._spares) + len(self._retired)
        may_be_small = self._needed_bytes <= _FIRST_BYTES_MAX and count < _SMALL_MAX
        self._made_count += 1
        name = segment_name(self._epoch, self._made_count)

        def create() -> SegmentFile:
            size_bytes = wanted_bytes
            if not self._has_room(wanted_bytes):
                if not may_be_small:
                    raise OSError(errno.ENOSPC, "the remaining disk space is reserved")
                size_bytes = min(wanted_bytes, _FIRST_BYTES_MAX)
            return self._disk.create(name, size_bytes)

        try:
            spare = await self._offload(create)
        except OSError as error:
            if error.errno not in NO_SPACE:
                raise
            if not self._disk_full:
                self._log.warning(
                    "the WAL's disk is full: writes are waiting for free space", extra=fields(error=error)
                )
            self._disk_full = True
            self._next_try_at = self._clock.monotonic() + _FULL_RETRY_SECONDS
            self._on_change()
            return
        self._disk_full = False
        self._made_bytes += spare.size_bytes
        self._wanted_bytes = self._segment_bytes
        self._keep(spare)
        self._on_change()

    def _keep(self, spare: SegmentFile) -> None:
        self._is_waited_for = False
        self._spares.append(spare)
        self._spare_bytes += spare.size_bytes
        self._schedule_unused_check()


def segment_name(epoch: LogEpoch, number: int) -> str:
    """Return the name of an epoch's WAL segment file. Files are numbered in order of creation, and 0 is reserved for
    the header-only file that stores the result of recovery."""
    return f"{epoch:010d}-{number:08d}.wal"


def epoch_of(name: str) -> LogEpoch | None:
    """Return the epoch that created this segment file, or None if the file is not a segment."""
    stem, _, suffix = name.partition(".")
    epoch, _, number = stem.partition("-")
    return LogEpoch(int(epoch)) if suffix == "wal" and epoch.isdigit() and number.isdigit() else None


def _zero(segment: SegmentFile, positions: range) -> None:
    segment.write([bytes(len(positions))], positions.start)
    segment.sync()
