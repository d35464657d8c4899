"""The interface of a write-ahead log (WAL), which decides when a write may be acknowledged.

A leader process appends every entry to its write buffer and to its WAL in the same order, numbered by an *LSN* (log
sequence number). When the ``FlushPolicy`` says so, it *cuts* the buffer: it turns the buffered entries into a slot of
its fenced log. Once that slot is durable, the entries are *flushed*, and the leader tells the WAL. The WAL in turn
calls back when entries are durable:

- ``ObjectWal``: an entry is durable once it is flushed. Nothing else is written.
- ``FileWal``: an entry is durable once its group commit's ``fdatasync`` has returned and the fence file still shows
  this writer's epoch. Flushed segments are trimmed. While the WAL is bypassed or stalled, entries become durable only
  when they are flushed.
- ``ZoneWal``: an entry is durable once a majority of the WAL's buckets store it. Flushed entries are deleted.
"""

from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Final, Protocol

from raylog.model.ids import LogEpoch, Lsn
from raylog.storage.wals.wal_entry import WalEntry
from raylog.storage.wals.wal_owner import Claimant


@dataclass(frozen=True, slots=True, kw_only=True)
class FlushPolicy:
    """Specifies when the leader's write buffer is flushed to a slot. ``raylog.storage.pacing.flush_pace`` applies the
    policy.

    With ``immediate``, the first entry after an idle interval is flushed immediately, and then there is one flush per
    ``interval_ms`` on average. Otherwise the buffer is flushed ``interval_ms`` after its first entry. Reaching
    ``max_bytes`` triggers a flush sooner.
    """

    interval_ms: int
    max_bytes: int
    immediate: bool
    early_bytes: int = 32 << 10
    """With ``immediate``, a buffer of at least this size is flushed early if its producers are all waiting for
    responses. A full batch counts as 32 KiB in a buffer that is smaller than that."""
    upload_bytes_max: int = 16 << 20
    """The size at which gateways start another upload. By default it exceeds ``max_bytes``, because with three zones a
    node uploads twice as much as it writes to slots."""
    has_free_puts: bool = False
    """With ``immediate``, whether PUTs cost nothing, so that a light load is always flushed early."""

    @property
    def gather_s(self) -> float:
        """How long a new leader delays its first flush to collect requests from reconnecting clients."""
        return self.interval_ms / 10_000 if self.immediate else 0.0


NO_BUCKETS: Final[Mapping[str, float]] = MappingProxyType({})


class Wal(Protocol):
    flush_policy: FlushPolicy
    needs_closing_slot: bool
    """Whether readers of the bucket need a record of a clean stop to rule out unflushed records. They know only the
    name of the WAL's class, so this also applies to an object WAL that is not called ``object``."""
    can_read_back: bool
    """Whether the WAL keeps entries readable until they are in durable slots."""

    @property
    def durable_lsn(self) -> Lsn:
        """The log sequence number (LSN) up to which all entries are durable."""
        ...

    @property
    def waiting_commits(self) -> float:
        """The WAL's write backlog, as the number of full group commits needed to clear it. The backlog consists of the
        entries that are neither written to the WAL nor flushed."""
        ...

    @property
    def can_bypass(self) -> bool:
        """Whether the WAL can be bypassed, which avoids writing each entry twice to the same disk."""
        ...

    @property
    def silences_s(self) -> Mapping[str, float]:
        """For each bucket of a ``zones`` WAL, by URL, how many seconds its oldest PUT in flight has been waiting, or 0
        if there is none. Empty for other kinds of WAL."""
        ...

    @property
    def is_given_up(self) -> bool:
        """Whether ``open`` found that an operator has replaced a lost WAL with an empty one. If this writer crashes
        before ``start``, the next one finds the same."""
        ...

    async def check_owner(self, claimant: Claimant) -> None:
        """Raise ForeignWalError if the WAL belongs to another cluster. Nothing is written.

        ``claimant`` is the leader that wants to use the WAL. Call this before opening that leader's log. ``open`` and
        ``recover`` then record its cluster as the owner.

        Also raises CorruptError, or RetryError if the WAL is unavailable.
        """
        ...

    async def open(self, epoch: LogEpoch, *, expected: bool = False) -> None:
        """Take over the WAL at the new log epoch. Earlier writers are fenced before this returns.

        ``expected`` means that an earlier epoch has written to this WAL, so an empty location must be the wrong one.

        Raises FencedError if a higher epoch holds the WAL, and ForeignWalError if another cluster has claimed it.
        Raises RetryError if the WAL is unavailable, in which case the call may be repeated.
        """
        ...

    def recover(self) -> AsyncIterator[WalEntry]:
        """Yield the entries that earlier writers left in the WAL, in append order, omitting a partly written end. Call
        this after ``open`` and before the first append.

        Some entries may already be flushed. The leader recognises them by their offsets and skips them. Each entry
        keeps the log sequence number (LSN) that its original writer assigned.

        The caller must exhaust the iterator before it exposes any record. After the last entry, the WAL stores the
        result of the recovery if necessary, and raises FencedError if a newer writer has taken over.
        """
        ...

    def start(self, on_durable: Callable[[Lsn], None], on_fatal: Callable[[Exception], None]) -> None:
        """Start accepting appends.

        ``on_durable(lsn)`` is called on the event loop whenever all entries up to a new sequence number have become
        durable. If the WAL fails, ``on_fatal`` is called once with FencedError or the I/O error, and nothing is
        acknowledged afterwards.
        """
        ...

    def append(self, entry: WalEntry) -> None:
        """Queue an entry without blocking. The caller must check ``has_room`` first."""
        ...

    def has_room(self, size_bytes: int, *, beyond_bytes: int = 0) -> bool:
        """Return whether the WAL can accept ``size_bytes`` more. ``beyond_bytes`` raises the limit for this check, and
        the excess then queues in memory until there is space.

        The leader applies backpressure until a commit or a flush frees space. It also polls about once a second,
        because other processes may free space on a full disk.
        """
        ...

    def needs_flush(self, size_bytes: int) -> bool:
        """Return whether the leader should flush early, so that the WAL can accept ``size_bytes`` more. A file WAL that
        only waits for its commits needs no flush, which would cost a small slot for each commit."""
        ...

    async def read_back(self, first_lsn: Lsn, last_lsn: Lsn) -> list[WalEntry]:
        """Read the entries with sequence numbers ``first_lsn`` to ``last_lsn`` (inclusive) from the WAL, waiting until
        they have been written. This spares the leader from keeping all unflushed records in memory.

        The range must not be fully flushed yet, because the WAL discards flushed entries. Raises CorruptError if
        entries are missing, and OSError if the read fails.
        """
        ...

    def cut(self, lsn: Lsn) -> None:
        """Tell the WAL that the leader has started to flush all entries up to the sequence number ``lsn``. They may not
        be in the bucket yet. Later entries belong to later flushes."""
        ...

    def flushed(self, lsn: Lsn) -> None:
        """Tell the WAL that all entries up to the sequence number ``lsn`` have reached the bucket, so it may discard
        them. If some were not durable yet, the WAL now reports them through its ``on_durable`` callback.

        Entries recovered from earlier writers are flushed first, so any ``lsn`` above 0 covers them too.
        """
        ...

    def set_bypass(self, *, is_on: bool) -> None:
        """Start or stop bypassing the WAL, after the current commit. A bypassed WAL writes nothing, so entries become
        durable only when they are flushed."""
        ...

    def watch_stalls(self, on_change: Callable[[bool], None]) -> None:
        """Call ``on_change(True)`` when the WAL's file server stalls, and ``on_change(False)`` once it has recovered.

        During a stall, entries become durable only when they are flushed, and ``read_back`` hangs. ``has_room`` sets no
        limit then, so the caller must keep new entries in memory and limit their size.
        """
        ...

    async def close(self) -> None:
        """Sync the queued entries, and then stop. Idempotent."""
        ...
