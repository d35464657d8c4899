"""The object WAL, which uses the leader process's fenced log as its WAL. An entry is durable once its slot is, and
nothing else is written.

Produce latency is the wait for the next flush (``raylog.storage.pacing.flush_pace``) plus one PUT. All partitions of
the leader share that PUT.
"""

from collections import deque
from collections.abc import AsyncIterator, Callable

from raylog.model.ids import LogEpoch, Lsn
from raylog.storage.wals.wal import NO_BUCKETS, FlushPolicy
from raylog.storage.wals.wal_entry import WalEntry
from raylog.storage.wals.wal_owner import Claimant

_SLOTS_PENDING_MAX = 32
"""Backpressure starts when this many full slots are unflushed. This is twice the number that a fenced log may have in
flight."""


class ObjectWal:
    """A WAL that writes nothing itself. It reports an entry as durable once the leader has flushed it to the bucket."""

    can_read_back = False
    can_bypass = False
    is_given_up = False
    silences_s = NO_BUCKETS
    waiting_commits = 0.0

    def __init__(self, *, flush_policy: FlushPolicy, needs_closing_slot: bool = False) -> None:
        self.flush_policy = flush_policy
        self.needs_closing_slot = needs_closing_slot
        self._pending: deque[tuple[Lsn, int]] = deque()
        self._pending_bytes = 0
        self._pending_bytes_max = flush_policy.max_bytes * _SLOTS_PENDING_MAX
        self._last_lsn = Lsn(0)
        self._durable_lsn = Lsn(0)
        self._on_durable: Callable[[Lsn], None] | None = None

    @property
    def durable_lsn(self) -> Lsn:
        return self._durable_lsn

    async def check_owner(self, claimant: Claimant) -> None:
        """There is nothing to check: the WAL is in the cluster's own bucket."""

    async def open(self, epoch: LogEpoch, *, expected: bool = False) -> None:
        """Do nothing, because the leader already fenced earlier writers when it opened its fenced log."""

    async def recover(self) -> AsyncIterator[WalEntry]:
        """Yield nothing, because every acknowledged entry is already in a slot."""
        nothing: tuple[WalEntry, ...] = ()
        for entry in nothing:
            yield entry

    def start(self, on_durable: Callable[[Lsn], None], on_fatal: Callable[[Exception], None]) -> None:
        """Start accepting appends. ``on_fatal`` is never called, because the fenced log reports its own failures to the
        leader."""
        self._on_durable = on_durable

    def append(self, entry: WalEntry) -> None:
        assert entry.lsn == self._last_lsn + 1, f"LSN {entry.lsn} after {self._last_lsn}"
        self._last_lsn = entry.lsn
        self._pending.append((entry.lsn, entry.size_bytes))
        self._pending_bytes += entry.size_bytes

    def has_room(self, size_bytes: int, *, beyond_bytes: int = 0) -> bool:
        return not self._pending or self._pending_bytes + size_bytes <= self._pending_bytes_max + beyond_bytes

    def needs_flush(self, size_bytes: int) -> bool:
        return not self.has_room(size_bytes)

    async def read_back(self, first_lsn: Lsn, last_lsn: Lsn) -> list[WalEntry]:
        raise AssertionError("an object WAL cannot read entries back: unflushed entries exist only in memory")

    def cut(self, lsn: Lsn) -> None:
        """Ignore the notice that a flush has started, because this WAL has no storage of its own to release."""

    def flushed(self, lsn: Lsn) -> None:
        while self._pending and self._pending[0][0] <= lsn:
            self._pending_bytes -= self._pending.popleft()[1]
        if lsn > self._durable_lsn:
            assert self._on_durable is not None, "start() must be called first"
            self._durable_lsn = lsn
            self._on_durable(lsn)

    def set_bypass(self, *, is_on: bool) -> None:
        raise AssertionError("an object WAL cannot be bypassed: it writes nothing but slots")

    def watch_stalls(self, on_change: Callable[[bool], None]) -> None:
        """Do nothing, because this WAL has no file server."""

    async def close(self) -> None:
        """Do nothing, because the leader flushes its last slot itself."""
