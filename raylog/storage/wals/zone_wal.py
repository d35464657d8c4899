"""The zones WAL: a write-ahead log replicated to several buckets, typically one per zone. An entry is durable once a
majority of them store it.

Entries are written in objects called *groups*. A *seal* fences an earlier writer, and a *claim* records the result of a
recovery (``zone_format``).

- At most once per ``interval_s``, a group is sent to every bucket that is ready for one. It contains the entries that
  are not durable yet, including those already in flight. So the next group overtakes a slow request, and no entry waits
  for a slow bucket.
- A bucket does not catch up after an outage. It receives only the entries that are not durable then, so no backlog is
  kept for it. A bucket that is far ahead of the others waits for them.
- When writer B takes over from writer A, it seals A's epoch in a majority of the buckets (``zone_bucket``). Any two
  majorities share a bucket. So for each of A's entries, either A hits a seal in that bucket or B finds the entry there.
- B exposes recovered records (``zone_recovery``) only after a majority has stored B's claim. So all later writers
  recover the same entries of A.
- A bucket that belongs to another cluster (``wal_owner``) is never written to, and counts as unavailable.
- Objects are deleted once their entries are flushed, except the newest ones (``raylog.leader.wal_sweeper``).
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import combinations

from raylog.model.errors import CorruptError, RetryError
from raylog.model.ids import LeaderId, LogEpoch, Lsn
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.logs import RoleLogger, fields, role_logger
from raylog.model.runtime.tasks import gather, start_background, wait_and_discard
from raylog.storage.stores.object_store import ObjectStore
from raylog.storage.wals.wal import FlushPolicy
from raylog.storage.wals.wal_entry import WalEntry
from raylog.storage.wals.wal_format import entry_bytes
from raylog.storage.wals.wal_owner import Claimant, ForeignWalError
from raylog.storage.wals.zone_bucket import PIPELINED_BYTES_MAX, UNUSABLE, Group, ZoneBucket
from raylog.storage.wals.zone_format import GroupMeta, encode_entries
from raylog.storage.wals.zone_recovery import Leftovers, read_entries

_OPEN_AGAIN_S = 0.5
_RANGES_MAX = 1 << 16
"""The WAL tracks its unflushed bytes in about this many ranges, because it can hold tens of millions of entries."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ZoneWalLimits:
    interval_s: float = 0.02
    """The minimum time between groups. A shorter interval lowers latency but needs more requests: at 5 ms, writing to
    three S3 buckets costs the leader most of a CPU core."""
    capacity_bytes: int = 8 << 30
    """Backpressure starts at this many unflushed bytes."""
    group_bytes_max: int = 8 << 20
    """A group takes no further entries once it has this many bytes."""
    waiting_bytes_max: int = 64 << 20
    """Backpressure starts when this many bytes are not yet durable, because they are held only in memory."""


class ZoneWal:
    """Implements ``Wal`` with majority writes to several buckets."""

    needs_closing_slot = True
    can_read_back = True
    can_bypass = False

    def __init__(
        self,
        *,
        name: str,
        leader_id: LeaderId,
        open_stores: Callable[[], Awaitable[Sequence[ObjectStore]]],
        limits: ZoneWalLimits,
        flush_policy: FlushPolicy,
        clock: Clock,
        rng: Random,
    ) -> None:
        """Create the WAL without opening it. ``open_stores`` is called later to open the WAL's buckets, and must return
        an odd number of them."""
        self.flush_policy = flush_policy
        self._name = name
        self._leader_id = leader_id
        self._open_stores = open_stores
        self._limits = limits
        self._clock = clock
        self._rng = rng
        self._log: RoleLogger = role_logger("wal", leader=leader_id, wal=name)
        self._epoch = LogEpoch(0)
        self._buckets: list[ZoneBucket] = []
        self._leftovers: Leftovers | None = None
        self._claim: tuple[GroupMeta, list[Buffer]] | None = None
        self._on_durable: Callable[[Lsn], None] | None = None
        self._on_fatal: Callable[[Exception], None] | None = None
        self._failure: Exception | None = None
        self._sender: asyncio.Task[None] | None = None
        self._work = asyncio.Event()
        self._progress = asyncio.Event()
        """Set, and replaced by a new event, whenever a write completes or the WAL fails."""
        self._waiting: deque[WalEntry] = deque()
        """The entries that are not durable."""
        self._waiting_bytes = 0
        self._unflushed: deque[tuple[Lsn, int]] = deque()
        """The last LSN and the size of each range of entries that is not fully flushed."""
        self._unflushed_bytes = 0
        self._last_lsn = Lsn(0)
        self._durable_lsn = Lsn(0)
        self._durable_bytes = 0
        """The size of all entries up to ``durable_lsn``."""
        self._cut_lsn = Lsn(0)
        self._cuts: deque[tuple[Lsn, list[Group | None]]] = deque()
        """For each slot in flight: its last LSN, and each bucket's newest object when the slot was cut."""

    @property
    def durable_lsn(self) -> Lsn:
        return self._durable_lsn

    @property
    def waiting_commits(self) -> float:
        return self._waiting_bytes / self._limits.group_bytes_max

    @property
    def silences_s(self) -> Mapping[str, float]:
        return {bucket.store.url: bucket.silent_s for bucket in self._buckets}

    @property
    def is_given_up(self) -> bool:
        return any(bucket.is_given_up for bucket in self._buckets)

    @property
    def _majority(self) -> int:
        return len(self._buckets) // 2 + 1

    async def check_owner(self, claimant: Claimant) -> None:
        await self._connect()
        for bucket in self._buckets:
            bucket.guard(claimant)
        await self._from_majority(ZoneBucket.check_owner)

    async def open(self, epoch: LogEpoch, *, expected: bool = False) -> None:
        await self._connect()
        found = await self._from_majority(lambda bucket: bucket.take_over(epoch, expected=expected))
        self._epoch = epoch
        self._leftovers = Leftovers(group for groups in found for group in groups)

    async def _connect(self) -> None:
        if not self._buckets:
            stores = await self._open_stores()
            self._buckets = [ZoneBucket(store, self._leader_id, clock=self._clock, rng=self._rng) for store in stores]

    async def _from_majority[T](self, call: Callable[[ZoneBucket], Awaitable[T]]) -> list[T]:
        """Run ``call`` on every bucket, and return the results of the first majority to succeed. Raises ForeignWalError
        if a majority belongs to another cluster, and RetryError if a majority is unusable for any other mix of reasons.
        """
        problems: dict[ZoneBucket, Exception] = {}

        async def with_retries(bucket: ZoneBucket) -> T:
            """Run the operation on one bucket until it succeeds, and raise only once a majority of the buckets have
            failed. A failed bucket is retried because it may recover before a slower one responds."""
            while True:
                try:
                    return await call(bucket)
                except UNUSABLE as error:
                    problems[bucket] = error
                if len(problems) >= self._majority:
                    raise self._without_majority(list(problems.values()))
                await self._clock.sleep(_OPEN_AGAIN_S)

        tasks = [asyncio.create_task(with_retries(bucket)) for bucket in self._buckets]
        try:
            ended = asyncio.as_completed(tasks)
            return [await next(ended) for _ in range(self._majority)]
        finally:
            for task in tasks:
                task.cancel()
            await wait_and_discard(tasks)

    def _without_majority(self, problems: Sequence[Exception]) -> Exception:
        if all(isinstance(problem, ForeignWalError) for problem in problems):
            return problems[0]
        reasons = "; ".join(str(problem).rstrip(".") for problem in problems)
        return RetryError(f"The WAL {self._name} needs a majority of its buckets: {reasons}.")

    async def recover(self) -> AsyncIterator[WalEntry]:
        assert self._leftovers is not None, "open() must be called first"
        async for entry in self._leftovers.entries():
            yield entry
        carried = [
            part
            for epoch, entries in sorted(self._leftovers.carried.items())
            for part in encode_entries(entries, epoch)
        ]
        self._claim = GroupMeta(Lsn(0), Lsn(0), self._leftovers.cuts), carried
        for bucket in self._buckets:
            bucket.begin(self._epoch)
        self._send()
        while self._held_lsn() < 0:
            await self._until_progress()

    def start(self, on_durable: Callable[[Lsn], None], on_fatal: Callable[[Exception], None]) -> None:
        assert self._claim is not None, "recover() must be exhausted first"
        self._on_durable = on_durable
        self._on_fatal = on_fatal
        self._sender = start_background(self._send_all(), name=f"wal-groups-{self._leader_id}")
        if self._failure is not None:
            asyncio.get_running_loop().call_soon(on_fatal, self._failure)

    def append(self, entry: WalEntry) -> None:
        assert entry.lsn == self._last_lsn + 1, f"LSN {entry.lsn} after {self._last_lsn}"
        self._last_lsn = entry.lsn
        if self._failure is None:
            size_bytes = entry_bytes(entry)
            self._waiting.append(entry)
            self._waiting_bytes += size_bytes
            self._unflushed_bytes += size_bytes
            if self._unflushed and self._unflushed[-1][1] < self._limits.capacity_bytes // _RANGES_MAX:
                size_bytes += self._unflushed.pop()[1]
            self._unflushed.append((entry.lsn, size_bytes))
            self._work.set()

    def has_room(self, size_bytes: int, *, beyond_bytes: int = 0) -> bool:
        if not self._unflushed:
            return True
        return (
            self._unflushed_bytes + size_bytes <= self._limits.capacity_bytes + beyond_bytes
            and self._waiting_bytes < self._limits.waiting_bytes_max + beyond_bytes
        )

    def needs_flush(self, size_bytes: int) -> bool:
        return not self.has_room(size_bytes)

    async def read_back(self, first_lsn: Lsn, last_lsn: Lsn) -> list[WalEntry]:
        while self._durable_lsn < last_lsn:
            await self._until_progress()
        failure: Exception | None = None
        for majority in combinations(sorted(self._buckets, key=lambda bucket: bucket.silent_s), self._majority):
            groups = [group for bucket in majority for group in bucket.groups() if group.meta.cuts is None]
            try:
                entries = [entry async for entry in read_entries(groups, Lsn(first_lsn - 1), last_lsn)]
            except RetryError as error:
                failure = OSError(str(error))
                continue
            if len(entries) == last_lsn - first_lsn + 1:
                return entries
        raise failure or CorruptError(f"The WAL {self._name} lacks some of the entries {first_lsn} to {last_lsn}.")

    def cut(self, lsn: Lsn) -> None:
        if lsn > self._cut_lsn:
            self._cut_lsn = lsn
            self._cuts.append((lsn, [bucket.newest() for bucket in self._buckets]))

    def flushed(self, lsn: Lsn) -> None:
        if self._failure is not None:
            return
        while self._unflushed and self._unflushed[0][0] <= lsn:
            self._unflushed_bytes -= self._unflushed.popleft()[1]
        newest: list[Group | None] = []
        while self._cuts and self._cuts[0][0] <= lsn:
            _, newest = self._cuts.popleft()
        for kept in filter(None, newest):
            kept.bucket.trim(lsn, kept)
        self._advance(lsn)
        self._work.set()

    def holds_entries(self, last_lsn: Lsn) -> bool:
        """Return whether any bucket still has entries of earlier writers, or this writer's up to ``last_lsn``."""
        metas = (group.meta for bucket in self._buckets for group in bucket.groups())
        return any(meta.durable_lsn < last_lsn if meta.cuts is None else meta.cuts for meta in metas)

    async def wait_for_all_buckets(self, lsn: Lsn) -> None:
        """Wait until every bucket stores the entry ``lsn``, which may never happen."""
        while self._failure is None and any(bucket.held_lsn < lsn for bucket in self._buckets):
            await self._progress.wait()

    async def wait_for_trims(self) -> None:
        for bucket in self._buckets:
            await bucket.wait_for_trim()

    def set_bypass(self, *, is_on: bool) -> None:
        raise AssertionError("a zones WAL cannot be bypassed: it shares no disk with the bucket")

    def watch_stalls(self, on_change: Callable[[bool], None]) -> None:
        """Do nothing, because this WAL has no file server."""

    async def close(self) -> None:
        while self._sender is not None and self._waiting and self._failure is None:
            await self._progress.wait()
        sender, self._sender = self._sender, None
        if sender is not None:
            sender.cancel()
            await wait_and_discard([sender])
        await gather(*(bucket.close() for bucket in self._buckets))
        self._buckets = []

    async def _until_progress(self) -> None:
        """Wait until a PUT to any of the WAL's buckets completes, or more entries become durable. If the WAL has
        failed, raise its error."""
        if self._failure is None:
            await self._progress.wait()
        if self._failure is not None:
            raise self._failure

    def _held_lsn(self) -> Lsn:
        """Return the highest LSN that a majority of the buckets store, or -1 until a majority stores this writer's
        first object."""
        return sorted(bucket.held_lsn for bucket in self._buckets)[-self._majority]

    async def _send_all(self) -> None:
        while True:
            await self._work.wait()
            self._work.clear()
            if self._send():
                await self._clock.sleep(self._limits.interval_s)

    def _send(self) -> bool:
        """Send the entries that are not durable yet to every bucket that is ready. Return whether any were sent.

        A bucket that has been sent nothing yet gets the result of this writer's recovery instead, which does not count
        as sending entries.
        """
        group: tuple[GroupMeta, list[Buffer], int] | None = None
        ahead_bytes_max = min(PIPELINED_BYTES_MAX, self._limits.group_bytes_max)
        for bucket in self._buckets:
            if not bucket.can_send:
                continue
            if bucket.sent_lsn < 0:
                assert self._claim is not None
                bucket.put(*self._claim, self._put_ended)
            elif (
                self._waiting
                and bucket.sent_lsn < self._last_lsn
                and bucket.sent_bytes - self._durable_bytes < ahead_bytes_max
            ):
                meta, body, size_bytes = group = group or self._group()
                bucket.sent_bytes = self._durable_bytes + size_bytes
                bucket.put(meta, body, self._put_ended)
        return group is not None

    def _group(self) -> tuple[GroupMeta, list[Buffer], int]:
        entries = []
        size_bytes = 0
        for entry in self._waiting:
            if size_bytes >= self._limits.group_bytes_max:
                break
            entries.append(entry)
            size_bytes += entry_bytes(entry)
        meta = GroupMeta(self._durable_lsn, Lsn(self._durable_lsn + len(entries)))
        return meta, encode_entries(entries, self._epoch), size_bytes

    def _put_ended(self, error: Exception | None) -> None:
        if error is not None:
            self._fail(error)
        else:
            self._advance(self._held_lsn())
            self._work.set()
        self._notify_progress()

    def _advance(self, lsn: Lsn) -> None:
        """Mark the entries up to ``lsn`` as durable, and notify the leader."""
        if lsn <= self._durable_lsn or self._failure is not None:
            return
        while self._waiting and self._waiting[0].lsn <= lsn:
            size_bytes = entry_bytes(self._waiting.popleft())
            self._waiting_bytes -= size_bytes
            self._durable_bytes += size_bytes
        self._durable_lsn = lsn
        self._notify_progress()
        assert self._on_durable is not None, "start() must be called first"
        self._on_durable(lsn)

    def _notify_progress(self) -> None:
        progress, self._progress = self._progress, asyncio.Event()
        progress.set()

    def _fail(self, error: Exception) -> None:
        if self._failure is not None:
            return
        self._failure = error
        self._waiting.clear()
        self._waiting_bytes = 0
        self._log.error("WAL has failed", extra=fields(error=error, epoch=self._epoch))
        if self._on_fatal is not None:
            self._on_fatal(error)
