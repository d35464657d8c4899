"""The file WAL: a write-ahead log on a mounted volume, with group commit into preallocated segment files.

``wal_fencing`` explains the *fence*, a writer's *cuts*, and its *claim*.

Commits:

- A single task commits. It writes the entries queued since the last commit with vectored writes and one ``fdatasync``.
- Small commits on a fast disk run on the event loop's thread (``inline_commits``).
- While the leader is short of CPU time, a commit waits for the end of its round (``commit_rounds``).

Unflushed entries can be read back once they are synced, so the leader process need not keep them in memory. These reads
are large and use a separate thread. A segment is not trimmed while it is being read.

If the bucket is on the same disk, the leader may *bypass* the WAL to avoid writing each record twice. Entries then
become durable with their slots, which leaves a gap in the WAL's LSNs. Recovery stops at a gap, so the writer wipes or
deletes all its segments before it begins a new one. That also erases the cuts in their headers, so it writes a claim
before the bypass starts. Without the cuts, late entries from a fenced writer would be recovered.

If the volume falls far behind, flushed entries leave the queue unwritten, which makes the same kind of gap. If the
bucket is no faster, the queue's limit applies backpressure.

On a network mount, no call runs on the event loop, and the WAL may *stall* (``wal_stall``), which also drops flushed
entries. A stall comes without warning, so the writer stores its claim during recovery. A commit that finds the server
full is written again until it succeeds, and so becomes a stall.

A periodic *sweep* ends the active segment and removes earlier writers' segments, so that flushed records also leave a
quiet WAL. That may erase every header with the cuts, so it too needs the claim.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from raylog.model.errors import FencedError, RetryError
from raylog.model.ids import LeaderId, LogEpoch, Lsn
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger, fields, role_logger
from raylog.model.runtime.rounds import Pace
from raylog.model.runtime.tasks import start_background
from raylog.storage.disk_room import write_unless_full
from raylog.storage.wals.commit_rounds import CommitRounds
from raylog.storage.wals.inline_commits import InlineCommits
from raylog.storage.wals.wal import NO_BUCKETS, FlushPolicy
from raylog.storage.wals.wal_access import TimedOffload
from raylog.storage.wals.wal_disk import WalDisk
from raylog.storage.wals.wal_entry import WalEntry
from raylog.storage.wals.wal_fencing import Fencing, Opened
from raylog.storage.wals.wal_format import entry_bytes, highest_fence_mark
from raylog.storage.wals.wal_locations import DiskLocation
from raylog.storage.wals.wal_owner import Claimant, Ownership
from raylog.storage.wals.wal_pool import Offload, SegmentPool
from raylog.storage.wals.wal_recovery import Leftovers, OldEpoch, read_segment, replay
from raylog.storage.wals.wal_segments import SegmentLog, Write, read_windows
from raylog.storage.wals.wal_stall import StallWatch

_FULL_RETRY_S: Final = 1.0
_CLOSE_S_MAX: Final = 2.0
"""How long ``close`` waits for a file server. The files are then closed in the background."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FileWalLimits:
    segment_bytes: int = 64 << 20
    capacity_bytes: int = 8 << 30
    group_bytes_max: int = 8 << 20
    """A commit takes no more entries once it reaches this size, which bounds the latency of its first entries."""
    resting_bytes_max: int = 64 << 20
    """A longer write queue drops its flushed entries. While the WAL is bypassed, backpressure starts at this size."""
    waiting_bytes_max: int = 128 << 20
    """Backpressure starts when the write queue has this size. It holds two slots: one in flight, and one filling."""
    spares_max: int = 8
    """The maximum number of spare segments that are kept after a burst of writes, ready for the next burst."""
    inline_commit_ms_max: float = 2.0
    """Commits run inline while they take less than this on average. 0 runs every commit in a worker thread."""
    inline_commit_bytes_max: int = 128 << 10
    """Larger commits always run in a worker thread, so that the event loop keeps receiving requests. Committing 1 MiB
    takes a millisecond."""


class FileWal:
    """Implements ``Wal`` for a single writer on a mounted volume. ``name`` identifies the WAL in errors and logs."""

    needs_closing_slot = True
    can_read_back = True
    silences_s = NO_BUCKETS

    def __init__(
        self,
        *,
        name: str,
        leader_id: LeaderId,
        disk: WalDisk,
        limits: FileWalLimits,
        flush_policy: FlushPolicy,
        clock: Clock,
        offload: Offload,
        shares_disk: bool | Callable[[], bool] = False,
        has_room: Callable[[int], bool] = lambda _: True,
    ) -> None:
        """``shares_disk`` means that the bucket is on the same disk as the WAL, so each record is written to that disk
        twice. ``has_room`` returns whether the disk has a given number of bytes free beyond its reserve. Functions
        passed for either run in a worker thread."""
        self.flush_policy = flush_policy
        self._name = name
        self._leader_id = leader_id
        self._disk = disk
        self._limits = limits
        self._clock = clock
        self._offload = TimedOffload(offload, clock)
        self._location = DiskLocation(name, disk, leader_id, self._offload)
        self._fencing = Fencing(name, leader_id, disk, clock)
        self._ownership: Ownership | None = None
        self._find_shares_disk = shares_disk
        self._shares_disk = False
        self._disk_has_room = has_room
        self._log: RoleLogger = role_logger("wal", leader=leader_id, wal=name)
        self._epoch = LogEpoch(0)
        self._leftovers: Leftovers | None = None
        self._needs_claim = False
        self._cuts: dict[LogEpoch, Lsn] | None = None
        self._pool: SegmentPool | None = None
        self._segments: SegmentLog | None = None
        self._on_durable: Callable[[Lsn], None] | None = None
        self._on_fatal: Callable[[Exception], None] | None = None
        self._on_written: Callable[[str, int, list[Buffer]], None] | None = None
        self._rounds: CommitRounds | None = None
        self._tasks: tuple[()] | tuple[asyncio.Task[None], asyncio.Task[None]] = ()
        self._queue: deque[WalEntry] = deque()
        self._queued_bytes = 0
        self._work = asyncio.Event()
        self._last_lsn = Lsn(0)
        self._durable_lsn = Lsn(0)
        self._flushed_lsn = Lsn(0)
        """All entries up to this LSN are in durable slots. Flushes may run ahead of the WAL's own commits."""
        self._synced_lsn = Lsn(0)
        """All entries up to this LSN are synced, or bypassed the WAL and are in durable slots."""
        self._synced = asyncio.Event()
        """Each commit sets this event. A reader clears it before it waits."""
        self.is_given_up = False
        self._has_claim = False
        """Whether this writer has stored its recovery result in a header-only file, which the next writer removes."""
        self._should_bypass = False
        self._is_bypassed = False
        """Whether the WAL is currently bypassed. This changes only between commits."""
        self._stall = StallWatch(clock, self._log)
        self._dropped_lsn = Lsn(0)
        """The LSN of the last entry that left the queue unwritten, because it was already flushed."""
        self._shutdown: asyncio.Task[None] | None = None
        self._fence_page = b""
        """The content of the fence file when this writer last found its own epoch to be the highest."""
        self._failed = False
        self._closing = False
        self._is_sweep_due = False
        self._has_last_sweep = False
        self._inlining = InlineCommits(limits.inline_commit_ms_max / 1000, limits.inline_commit_bytes_max)

    @property
    def durable_lsn(self) -> Lsn:
        return self._durable_lsn

    @property
    def waiting_commits(self) -> float:
        return self._queued_bytes / self._limits.group_bytes_max

    @property
    def silent_s(self) -> float:
        return self._offload.silent_s

    @property
    def stalled_s(self) -> float:
        return self._stall.stalled_s

    @property
    def can_bypass(self) -> bool:
        # Earlier epochs' segments are needed until a segment of this epoch has replaced them.
        return self._shares_disk and self._leftovers is None

    async def check_owner(self, claimant: Claimant) -> None:
        self._ownership = Ownership(self._location, claimant)
        await self._ownership.check()

    async def open(self, epoch: LogEpoch, *, expected: bool = False) -> None:
        assert self._epoch == 0, "a FileWal can only be opened once"
        if self._ownership is not None and not self._ownership.is_owned:
            if expected and not await self._location.exists():
                raise self._fencing.no_folder()
            await self._ownership.check()  # the volume may have been mounted since
            await self._ownership.claim(is_replayed=False)
        opened = await self._location.call(lambda: self._take_over(epoch, expected))
        self._epoch, self._leftovers, self._needs_claim = epoch, opened.leftovers, opened.needs_claim
        self._inlining.mean_s = opened.sync_s
        self.is_given_up = opened.is_given_up

    def _take_over(self, epoch: LogEpoch, expected: bool) -> Opened:
        shares_disk = self._find_shares_disk
        self._shares_disk = shares_disk if isinstance(shares_disk, bool) else shares_disk()
        return self._fencing.take_over(epoch, expected=expected)

    def recover(self) -> AsyncIterator[WalEntry]:
        assert self._leftovers is not None, "open() must be called first"
        return replay(self._leftovers, self._offload, self._read_segment, self._finish_recovery)

    async def _finish_recovery(self, cuts: dict[LogEpoch, Lsn]) -> None:
        """Complete WAL recovery before any recovered record is exposed: record this cluster as the WAL's owner, and
        raise FencedError if a newer writer has taken over in the meantime.

        ``cuts`` gives the sequence number of the last entry recovered from each earlier epoch. It is first written to
        disk if an earlier writer could still store a conflicting result.
        """
        assert self._leftovers is not None
        if self._ownership is not None:
            await self._ownership.claim(is_replayed=True)
        if self._needs_claim:
            asides = self._leftovers.aside_names
            await self._offload(lambda: self._disk.remove(asides))  # the disk may be full
            await self._claim(cuts)
            if not self._has_claim:
                raise RetryError(f"The WAL {self._name} was closed while its recovery waited for free space.")
        await self._prepare_for_gaps(cuts)
        await self._offload(lambda: self._fencing.check_not_above(self._epoch))
        self._cuts = cuts

    async def _prepare_for_gaps(self, cuts: Mapping[LogEpoch, Lsn]) -> None:
        """Write the claim if flushed entries may have to be dropped. A full volume postpones that."""
        if not self._has_claim and (self._disk.is_remote or self._queued_bytes > self._limits.resting_bytes_max):
            self._has_claim = await self._offload(partial(write_unless_full, partial(self._write_claim, cuts)))

    @property
    def _handles_stalls(self) -> bool:
        return self._has_claim and self._disk.is_remote

    def watch_stalls(self, on_change: Callable[[bool], None]) -> None:
        self._stall.on_change = on_change

    async def _claim(self, cuts: Mapping[LogEpoch, Lsn]) -> None:
        """Make the result of WAL recovery durable, so that every later writer recovers exactly the same entries.

        ``cuts`` gives the sequence number of the last entry recovered from each earlier epoch. It is stored in a WAL
        file that has only a header.
        """
        if self._disk.is_remote:
            self._has_claim = await self._retry_while_full(partial(self._write_claim, cuts))
        else:
            await self._offload(partial(self._write_claim, cuts))
            self._has_claim = True

    def _write_claim(self, cuts: Mapping[LogEpoch, Lsn]) -> None:
        self._fencing.write_claim(self._epoch, cuts)

    def _read_segment(self, old: OldEpoch, index: int, next_lsn: Lsn) -> list[WalEntry] | None:
        entries = read_segment(self._disk, old, index, next_lsn)
        if entries is None:
            # The segment was retired after it was listed, so its entries are in durable slots. If a newer writer
            # retired it, this writer is fenced. Otherwise the previous writer did, unaware that it was fenced, and this
            # leader has already replayed those slots.
            self._fencing.check_not_above(self._epoch)
        return entries

    def start(self, on_durable: Callable[[Lsn], None], on_fatal: Callable[[Exception], None]) -> None:
        assert self._leftovers is not None and self._cuts is not None, "recover() must be exhausted first"
        self._on_durable = on_durable
        self._on_fatal = on_fatal
        self._pool = SegmentPool(
            disk=self._disk,
            epoch=self._epoch,
            segment_bytes=self._limits.segment_bytes,
            capacity_bytes=self._limits.capacity_bytes,
            spares_max=self._limits.spares_max,
            offload=self._offload,
            clock=self._clock,
            log=self._log,
            on_change=self._work.set,
            has_room=self._has_room_for_segment,
        )
        self._pool.schedule_removal(self._leftovers.aside_names)
        self._segments = SegmentLog(leader_id=self._leader_id, epoch=self._epoch, cuts=self._cuts, pool=self._pool)
        self._tasks = (
            asyncio.create_task(self._guarded(self._pool.run), name=f"wal-spares-{self._leader_id}"),
            asyncio.create_task(self._guarded(self._commit_all), name=f"wal-commits-{self._leader_id}"),
        )

    def report_writes(self, on_written: Callable[[str, int, list[Buffer]], None]) -> Path:
        """Report the segment, position and buffers of each synced write from now on. Return the segments' folder."""
        self._on_written = on_written
        return self._disk.folder

    def follow(self, pace: Pace) -> None:
        """Commit in this pace's rounds from now on, and report the disk's latency to it."""
        self._rounds = CommitRounds(pace, self._work.set)
        pace.note_write(self._inlining.mean_s)  # large commits on a local disk do not show its latency

    def _has_room_for_segment(self, size_bytes: int) -> bool:
        """Return whether the disk has space for a new WAL file of this size. If the bucket is on the same disk, enough
        must remain to flush the WAL's content to it."""
        assert self._pool is not None
        return self._disk_has_room(size_bytes + (self._pool.used_bytes if self._shares_disk else 0))

    def append(self, entry: WalEntry) -> None:
        assert entry.lsn == self._last_lsn + 1, f"LSN {entry.lsn} after {self._last_lsn}"
        self._last_lsn = entry.lsn
        if not self._failed:
            self._queue.append(entry)
            self._queued_bytes += entry_bytes(entry)
            if not self._is_bypassed and not (self._rounds is not None and self._rounds.holds(self._queued_bytes)):
                self._work.set()

    def has_room(self, size_bytes: int, *, beyond_bytes: int = 0) -> bool:
        has_memory = self._stall.is_stalled or self._queued_bytes < self._limits.waiting_bytes_max + beyond_bytes
        return has_memory and not self.needs_flush(size_bytes, beyond_bytes=beyond_bytes)

    def needs_flush(self, size_bytes: int, *, beyond_bytes: int = 0) -> bool:
        assert self._segments is not None, "start() must be called first"
        if self._is_bypassed:
            # A request may be larger than the limit.
            return self._queued_bytes >= self._limits.resting_bytes_max + beyond_bytes
        if self._stall.is_stalled or self._queued_bytes + size_bytes <= self._segments.free_bytes + beyond_bytes:
            return False
        return not self._segments.is_empty or bool(self._queue)

    async def read_back(self, first_lsn: Lsn, last_lsn: Lsn) -> list[WalEntry]:
        assert self._segments is not None, "start() must be called first"
        while self._synced_lsn < last_lsn and not self._is_bypassed:
            self._synced.clear()
            await self._synced.wait()
        in_memory = [entry for entry in self._queue if first_lsn <= entry.lsn <= last_lsn] if self._is_bypassed else []
        written_lsn = Lsn(last_lsn - len(in_memory))
        with self._segments.windows(first_lsn, written_lsn) as windows:
            return await self._offload(partial(read_windows, windows, first_lsn, written_lsn)) + in_memory

    def cut(self, lsn: Lsn) -> None:
        assert self._segments is not None, "start() must be called first"
        self._segments.cut(lsn)

    def flushed(self, lsn: Lsn) -> None:
        if self._failed:
            return
        self._flushed_lsn = lsn
        if self._has_claim and (self._stall.is_overdue or self._queued_bytes > self._limits.resting_bytes_max):
            self._drop_flushed(lsn)
            self._work.set()
        self._trim_flushed()
        self._acknowledge(lsn)

    def _trim_flushed(self) -> None:
        """Release the WAL files whose entries have all been flushed to the bucket. While the WAL is bypassed, also drop
        the flushed entries from the write queue."""
        assert self._segments is not None and self._pool is not None, "start() must be called first"
        # Keep earlier epochs' segments until one of our own, whose header has the cuts, is durable. Without the cuts, a
        # fenced writer's late entries would be recovered. Recovered entries precede ours, so once one of ours is
        # flushed, all of them are. On a file server the claim suffices, as the first commit may need their space.
        if self._leftovers is not None and self._flushed_lsn > 0 and (self._synced_lsn > 0 or self._handles_stalls):
            self._remove_leftovers()
        if self._is_bypassed:
            self._skip_flushed(self._flushed_lsn)
        self._segments.trim(Lsn(min(self._flushed_lsn, self._synced_lsn)))

    def _remove_leftovers(self) -> None:
        assert self._pool is not None
        if self._leftovers is not None:
            self._pool.schedule_removal(self._leftovers.names)
            self._leftovers = None

    def sweep(self, *, is_last: bool = False) -> None:
        """Begin to remove the flushed entries that the WAL still holds. All recovered entries must be flushed. The last
        sweep takes effect in ``close``, and deletes every file that has no unflushed entries."""
        self._has_last_sweep = is_last
        self._is_sweep_due = not is_last
        self._work.set()

    async def _sweep(self) -> None:
        """Run between two commits, where a fence check has followed any claim that earlier writers' segments need."""
        assert self._segments is not None and self._pool is not None and self._cuts is not None
        self._is_sweep_due = False
        self._pool.age_residue()
        has_entries = not self._segments.is_empty or (self._leftovers is not None and bool(self._leftovers.names))
        if has_entries and not self._has_claim and not self._queue:  # a queued entry brings a header of its own
            self._has_claim = await self._offload(partial(write_unless_full, partial(self._write_claim, self._cuts)))
            await self._offload(partial(self._write_and_check_fence, []))
        if self._has_claim:
            self._remove_leftovers()
        # Without a spare, the next commit would wait for a new file, which a full disk cannot provide.
        self._segments.expire(may_release=self._has_claim and (self._closing or self._pool.has_spare))
        self._trim_flushed()

    def _drop_flushed(self, lsn: Lsn) -> None:
        """Drop the queued entries up to ``lsn`` without writing them, because they are already in durable slots."""
        while self._queue and self._queue[0].lsn <= lsn:
            self._dropped_lsn = self._queue[0].lsn
            self._queued_bytes -= entry_bytes(self._queue.popleft())

    def _skip_flushed(self, lsn: Lsn) -> None:
        """Continue the WAL after the flushed entry ``lsn``, which leaves a gap. No commit may be in flight."""
        assert self._segments is not None
        self._drop_flushed(lsn)
        if lsn > self._synced_lsn:
            self._segments.mark_gap()
            self._set_synced(lsn)

    def set_bypass(self, *, is_on: bool) -> None:
        self._should_bypass = is_on
        self._work.set()

    async def close(self) -> None:
        if not self._disk.is_remote:
            await self._shut_down()
            return
        if self._shutdown is None:
            self._shutdown = start_background(self._shut_down())
        await asyncio.wait([self._shutdown], timeout=_CLOSE_S_MAX)
        self._failed = True  # a commit that completes later must not be acknowledged
        self._stall.stop()
        self._work.set()

    async def _shut_down(self) -> None:
        self._closing = True
        self.set_bypass(is_on=False)
        pool_task, commit_task = self._tasks if self._tasks else (None, None)
        self._tasks = ()
        if commit_task is not None:
            await commit_task
        if self._pool is not None:
            self._pool.close(removes_spares=self._has_last_sweep)
        if pool_task is not None:
            await pool_task
        if self._disk.is_remote:
            await asyncio.get_running_loop().run_in_executor(None, self._close_files)
        else:
            self._close_files()

    def _close_files(self) -> None:
        self._offload.close()
        self._disk.close()
        if self._segments is not None and self._pool is not None:
            self._segments.close()
            self._pool.close_files()

    async def _guarded(self, work: Callable[[], Awaitable[None]]) -> None:
        """Run one of the WAL's two background tasks. Any error in it is fatal to the WAL."""
        try:
            await work()
        except Exception as error:  # noqa: BLE001 - reported to the leader, and nothing more is acknowledged
            self._fail(error)

    def _fail(self, error: Exception) -> None:
        assert self._on_fatal is not None
        if self._failed:
            return
        self._failed = True
        self._stall.stop()
        self._queue.clear()
        self._queued_bytes = 0
        self._work.set()
        self._log.error("WAL has failed", extra=fields(error=error, epoch=self._epoch))
        self._on_fatal(error)

    def _acknowledge(self, lsn: Lsn) -> None:
        if lsn > self._durable_lsn and not self._failed:
            assert self._on_durable is not None
            self._durable_lsn = lsn
            self._on_durable(lsn)

    async def _commit_all(self) -> None:
        """Write and sync queued entries, one group commit at a time, until the WAL is closed or fails."""
        while not self._failed:
            if self._should_bypass is not self._is_bypassed:
                await self._switch_bypass()
            if self._dropped_lsn > self._synced_lsn:
                self._skip_flushed(self._flushed_lsn)
                self._trim_flushed()
            if self._is_sweep_due:
                await self._sweep()
                continue
            if self._must_wait_for_round():
                self._work.clear()
                await self._work.wait()
                continue
            last_lsn = self._place_group() if self._queue and not self._is_bypassed else None
            if last_lsn is None:
                if self._closing and not (self._queue and self._expects_free_segment()):
                    if self._has_last_sweep:
                        await self._sweep()
                    return
                if self._is_bypassed:
                    self._stall.stop()
                elif self._queue and self._handles_stalls:
                    self._stall.waiting_for_segment()
                self._work.clear()
                await self._work.wait()
                continue
            await self._commit(last_lsn)
            # Yield to the event loop once, so that requests waiting in sockets join the next group.
            await self._clock.sleep(0)

    def _must_wait_for_round(self) -> bool:
        if self._rounds is None:
            return False
        if not self._queue or self._is_bypassed or self._closing:
            self._rounds.cancel()
            return False
        return self._rounds.must_wait(self._queued_bytes)

    async def _switch_bypass(self) -> None:
        assert self._cuts is not None
        if self._should_bypass and not self._has_claim:
            try:
                await self._claim(self._cuts)
            except OSError as error:
                self._log.warning("cannot bypass the WAL", extra=fields(error=error))
                self._should_bypass = False
        self._is_bypassed = self._should_bypass and self._has_claim
        self._trim_flushed()
        self._set_synced(self._synced_lsn)  # wake readers so that they see the new mode

    def _expects_free_segment(self) -> bool:
        assert self._pool is not None and self._segments is not None
        return self._pool.spare_coming or self._segments.is_waiting

    def _place_group(self) -> Lsn | None:
        """Take the entries for the next group commit from the queue, and assign them positions in WAL files. Return the
        last one's sequence number, or None if the queue is empty or no file is available yet."""
        assert self._segments is not None
        placed_bytes = 0
        last_lsn: Lsn | None = None
        while self._queue and placed_bytes < self._limits.group_bytes_max and self._segments.place(self._queue[0]):
            entry = self._queue.popleft()
            placed_bytes += entry_bytes(entry)
            last_lsn = entry.lsn
        self._queued_bytes -= placed_bytes
        return last_lsn

    async def _commit(self, last_lsn: Lsn) -> None:
        assert self._segments is not None and self._cuts is not None
        writes = self._segments.take_writes()
        await self._prepare_for_gaps(self._cuts)
        started = self._clock.monotonic()
        if self._rounds is not None:
            self._rounds.begin(started)
        if self._disk.is_remote:
            if not await self._commit_remotely(writes, last_lsn):
                return
            self._report_latency(started)
        elif self._inlining.allows(started, sum([write.size_bytes for write in writes])):
            self._write_and_check_fence(writes)
            self._inlining.note(started, self._clock.monotonic())
            self._report_latency(started)
        else:
            await self._offload(partial(self._write_and_check_fence, writes))
            if not self._limits.inline_commit_ms_max:  # otherwise inline commits measure it, without the GIL
                self._report_latency(started)
        if self._on_written is not None:
            for write in writes:
                self._on_written(write.segment.name, write.position, write.buffers)
        self._set_synced(last_lsn)
        self._trim_flushed()
        self._acknowledge(last_lsn)

    def _report_latency(self, started_s: float) -> None:
        if self._rounds is not None:
            self._rounds.pace.note_write(self._clock.monotonic() - started_s)

    async def _commit_remotely(self, writes: list[Write], last_lsn: Lsn) -> bool:
        """Commit to a file server, retrying while it is full. Return False if the WAL has stopped meanwhile."""
        if self._handles_stalls:
            self._stall.expect_progress()
        if await self._retry_while_full(partial(self._write_and_check_fence, writes)):
            self._stall.committed(has_gap=self._dropped_lsn > last_lsn)
        return not self._failed

    async def _retry_while_full(self, write: Callable[[], None]) -> bool:
        """Repeat a blocking write until the volume has space for it. Return False if the WAL stops first."""
        is_reported = False
        while not await self._offload(partial(write_unless_full, write)):
            if not is_reported:
                self._log.warning("the WAL's volume is full: writes are waiting for free space")
                is_reported = True
            await self._clock.sleep(_FULL_RETRY_S)
            if self._failed:
                return False
        return True

    def _set_synced(self, lsn: Lsn) -> None:
        self._synced_lsn = lsn
        self._synced.set()

    def _write_and_check_fence(self, writes: list[Write]) -> None:
        """Make the writes durable, then raise FencedError if another writer has taken over the WAL. Blocking."""
        for write in writes:
            write.run()
        page = self._disk.read_fence()
        if page != self._fence_page:
            fence = highest_fence_mark(page, self._leader_id)
            if fence != self._epoch:
                raise FencedError(f"The WAL {self._name} was taken over from epoch {self._epoch} by epoch {fence}.")
            self._fence_page = page
