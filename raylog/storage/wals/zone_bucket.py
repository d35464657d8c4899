"""Writes to one of a zones WAL's buckets: fences earlier writers, stores entries, and deletes them once flushed.

Each epoch has a folder of numbered objects, created with conditional PUTs (``zone_format``). When writer B takes over
from writer A, it fences A by creating empty objects, called *seals*, at the numbers that A would use next. So a
successful PUT by itself proves to A that it still holds the WAL.

- A's PUTs in flight span at most ``WINDOW`` consecutive numbers, and the window advances only when the oldest PUT
  completes. So ``WINDOW`` seals are enough to fence A.
- A's first object, its *claim*, records the result of its recovery. A sends nothing else until the claim is stored. So
  if A has no claim, one seal is enough.
- B lists A's objects to find where to put the seals, while A may still be deleting flushed ones. So after a flush, A
  keeps the object that was its newest when the flush began, and all later ones. B starts after A's last flush, so B's
  listings always include that object, in whatever order the store lists keys. No number from there on becomes free
  again.
- Seals may be deleted after ``trim_grace_s``. So if A has not proven its ownership for half of that time, it checks for
  later epochs before it trusts a successful PUT.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import NamedTuple

from raylog.model.errors import FencedError, InvalidError, NotFoundError, RetryError, reading
from raylog.model.ids import LeaderId, LogEpoch, Lsn
from raylog.model.limits.storage import LogLimits
from raylog.model.runtime.buffers import Buffer, total_bytes
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.logs import fields, role_logger
from raylog.model.runtime.tasks import wait_and_discard
from raylog.storage.in_parallel import in_parallel
from raylog.storage.keys import number_of, slot_key
from raylog.storage.log_store import LogStore
from raylog.storage.slot_format import RECORD_BYTES, WRITER_ID_BYTES, SlotKind, SlotRecord, record_of
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore, Priority, first_object
from raylog.storage.wals.wal_locations import BucketLocation, epoch_of_key, epoch_prefix, is_written, wal_prefix
from raylog.storage.wals.wal_owner import Claimant, Ownership
from raylog.storage.wals.zone_format import GroupMeta

WINDOW = 16
"""The maximum number of PUTs that a writer may have in flight to one bucket. This is part of the format, because a new
writer seals this many numbers."""
_LIMITS = LogLimits(tail_bytes=1 << 10, retry_delay_s_max=0.5)
_READS_MAX = 32
PIPELINED_BYTES_MAX = 256 << 10
"""A bucket with this many bytes in flight gets no further group, because that group would repeat the same entries."""
UNUSABLE = (RetryError, InvalidError)
"""The errors of a bucket that is unavailable, deleted or owned by another cluster. The WAL continues without that
bucket."""
_UNUSABLE_PAUSE_S = 2.0
_LOG = role_logger("wal")


class Group(NamedTuple):
    """An object in one bucket of a zones WAL: consecutive entries, or the result of its writer's recovery."""

    epoch: LogEpoch
    number: int
    meta: GroupMeta
    body_bytes: int
    bucket: ZoneBucket

    async def read(self) -> bytes | None:
        """Read this WAL object's encoded entries. Return None if they have been flushed and the object deleted.

        Raises FencedError if the object is missing and a newer writer has taken over. Raises RetryError or InvalidError
        if the bucket cannot be used.
        """
        return await self.bucket.unless_deleted(
            self.bucket.store.get(self.key, start=RECORD_BYTES, length=self.body_bytes)
        )

    @property
    def key(self) -> str:
        return slot_key(self.bucket.folder(self.epoch), self.number)


class ZoneBucket:
    def __init__(self, store: ObjectStore, leader_id: LeaderId, *, clock: Clock, rng: Random) -> None:
        self.store = store
        self._leader_id = leader_id
        self._clock = clock
        self._rng = rng
        self._writer_id = rng.randbytes(WRITER_ID_BYTES)
        self._prefix = wal_prefix(leader_id)
        self._ownership: Ownership | None = None
        self._epoch = LogEpoch(0)
        self._log: LogStore | None = None
        self._proven_at_s = -math.inf
        """A boot clock time at which no later epoch had sealed this writer's next number."""
        self._number = 0
        self._in_flight: dict[int, tuple[int, float]] = {}
        """The size and start time of each PUT in flight, by object number."""
        self._puts: dict[int, asyncio.Task[None]] = {}
        self._groups: dict[int, Group] = {}
        """This writer's objects in the bucket, by number."""
        self._trim: asyncio.Task[None] | None = None
        self.is_given_up = False
        """Whether ``take_over`` found an operator's placeholder for a lost WAL (in epoch 0), and no entries."""
        self.sent_lsn = Lsn(-1)
        self.sent_bytes = 0
        """The size of all entries up to ``sent_lsn``."""
        self.held_lsn = Lsn(-1)
        """The bucket stores all entries up to this LSN, except those that became durable without it. -1 until it stores
        the claim."""

    def folder(self, epoch: LogEpoch) -> str:
        return epoch_prefix(self._leader_id, epoch)

    def guard(self, claimant: Claimant) -> None:
        """Enable ownership checks: later calls write to this WAL bucket only if it belongs to ``claimant``'s cluster or
        to none yet. This call sends no request."""
        self._ownership = Ownership(BucketLocation(self.store, self._leader_id), claimant)

    async def check_owner(self) -> None:
        """Raise ForeignWalError if the leader's WAL in this bucket belongs to another cluster. The check is skipped
        until a call to ``guard`` has supplied this cluster's identity. Raises RetryError or InvalidError if the bucket
        cannot be used."""
        if self._ownership is not None:
            await self._ownership.check()

    async def _record_owner(self, *, is_replayed: bool) -> None:
        if self._ownership is not None:
            await self._ownership.claim(is_replayed=is_replayed)

    async def take_over(self, epoch: LogEpoch, *, expected: bool) -> list[Group]:
        """Fence the WAL's earlier writers in this bucket, and return the objects that they wrote, for recovery. If the
        leader's WAL here is unused, also record this cluster as its owner. ``expected`` means that the leader has
        written to this WAL before, so finding nothing raises RetryError.

        Raises FencedError if an epoch above ``epoch`` has written here, and RetryError or InvalidError if the bucket
        cannot be used.
        """
        self._epoch = epoch
        await self.check_owner()
        checked_at_s = self._clock.boottime()
        found = await self._objects()
        if expected and not found:
            raise RetryError(
                f"{self.store.url} has no data for leader {self._leader_id}, which has written to this WAL"
            )
        await self._record_owner(is_replayed=False)
        newest = max((old for old in found if any(map(is_written, found[old]))), default=LogEpoch(1))
        old_ones = [LogEpoch(old) for old in range(newest, epoch)]
        await in_parallel(lambda old: self._seal(old, found.get(old, ()), epoch), old_ones, concurrency=_READS_MAX)
        # List again, because the first listing may have missed concurrent PUTs.
        found = await self._objects()
        written = [(old, meta) for old, metas in found.items() for meta in metas if is_written(meta)]
        groups = await in_parallel(lambda item: self._read_group_meta(*item), written, concurrency=_READS_MAX)
        self._proven_at_s = checked_at_s
        self.is_given_up = 0 in found and all(group is not None and group.meta.cuts is not None for group in groups)
        return [group for group in groups if group is not None]

    async def _objects(self) -> dict[LogEpoch, list[ObjectMeta]]:
        found: dict[LogEpoch, list[ObjectMeta]] = {}
        async for meta in self.store.list(self._prefix):
            found.setdefault(epoch_of_key(meta.key), []).append(meta)
        if max(found, default=self._epoch) > self._epoch:
            raise self._fenced_error()
        return found

    async def _seal(self, old: LogEpoch, found: Iterable[ObjectMeta], epoch: LogEpoch) -> None:
        """Fence the writer of epoch ``old`` by creating an empty object at every number that it could still use."""
        log = self._log_of(old)
        taken = {number_of(meta.key) for meta in found}
        last = max((number_of(meta.key) for meta in found if is_written(meta)), default=0)

        async def seal(number: int) -> tuple[int, SlotRecord | None]:
            record = self._record(number, epoch, (), b"")
            # A higher priority would hedge each PUT, and there are WINDOW of them per bucket.
            return number, await log.claim(record, (), b"", Priority.TAIL)

        while free := [last + 1 + i for i in range(WINDOW if last else 1) if last + 1 + i not in taken]:
            for number, holder in await in_parallel(seal, free, concurrency=WINDOW):
                taken.add(number)
                if holder is None or holder.epoch == old:  # the old writer won the race
                    last = max(last, number)

    async def _read_group_meta(self, epoch: LogEpoch, meta: ObjectMeta) -> Group | None:
        """Read a WAL object's metadata section, which says which entries it holds. Return None if they have been
        flushed and the object deleted since it was listed."""
        found = await self.unless_deleted(self._log_of(epoch).read_slot(meta))
        if found is None:
            return None
        record, group = found
        with reading(f"'{meta.key}'"):
            return Group(epoch, record.slot, GroupMeta.decode(group), record.body_bytes, self)

    async def unless_deleted[T](self, read: Awaitable[T]) -> T | None:
        """Await the read of a WAL object during recovery, and return None if the object has been deleted.

        That is harmless if the previous writer deleted it, because its entries are then in the slots that this leader
        has replayed. If a newer writer exists and may have deleted it, FencedError is raised instead.
        """
        try:
            return await read
        except NotFoundError:
            await self._check_not_fenced()
            return None

    async def _check_not_fenced(self) -> None:
        later = self.folder(LogEpoch(self._epoch + 1))
        if await first_object(self.store, self._prefix, start_after=later) is not None:
            raise self._fenced_error()

    def begin(self, epoch: LogEpoch) -> None:
        """Set the log epoch under which this writer stores its WAL objects. Call this before the first ``put``."""
        self._epoch = epoch
        self._log = self._log_of(epoch)

    @property
    def silent_s(self) -> float:
        """How long the oldest PUT in flight has been waiting for a response."""
        since_s = next((since_s for _, since_s in self._in_flight.values()), None)
        return 0.0 if since_s is None else self._clock.monotonic() - since_s

    @property
    def can_send(self) -> bool:
        if not self._in_flight:
            return True
        is_within = next(iter(self._in_flight)) + WINDOW > self._number + 1
        return (
            self.held_lsn >= 0
            and is_within
            and sum(size_bytes for size_bytes, _ in self._in_flight.values()) < PIPELINED_BYTES_MAX
        )

    def put(self, meta: GroupMeta, body: Sequence[Buffer], on_end: Callable[[Exception | None], None]) -> None:
        """Start writing this writer's next WAL object. ``on_end`` is called with None once the object is stored, or
        with an error that is fatal to the WAL."""
        number = self._number = self._number + 1
        self._in_flight[number] = total_bytes(body), self._clock.monotonic()
        self.sent_lsn = meta.last_lsn
        put = self._puts[number] = asyncio.create_task(
            self._put(number, meta, body), name=f"put {self.store.url} {number}"
        )

        def ended(put: asyncio.Task[None]) -> None:
            del self._puts[number]
            if not put.cancelled():
                error = put.exception()
                assert error is None or isinstance(error, Exception)
                on_end(error)

        put.add_done_callback(ended)

    async def _put(self, number: int, meta: GroupMeta, body: Sequence[Buffer]) -> None:
        assert self._log is not None, "begin() must be called first"
        encoded = meta.encode()
        record = self._record(number, self._epoch, body, encoded)
        sent_at_s = self._clock.boottime()
        while True:
            try:
                await self._record_owner(is_replayed=True)
                if await self._log.claim(record, body, encoded) != record:
                    raise self._fenced_error()
                await self._prove(sent_at_s)
                break
            except UNUSABLE as error:
                _LOG.warning("a bucket of the WAL cannot be used", extra=fields(store=self.store.url, error=error))
                await self._clock.sleep(_UNUSABLE_PAUSE_S)
        size_bytes, _ = self._in_flight.pop(number)
        self._groups[number] = Group(self._epoch, number, meta, size_bytes, self)
        self.held_lsn = max(self.held_lsn, meta.last_lsn)

    async def _prove(self, sent_at_s: float) -> None:
        """Raise FencedError if a new writer has taken over during a long gap between this writer's PUTs.

        Seals (empty objects) normally make a fenced writer's PUT fail, but they may be deleted after ``trim_grace_s``.
        So once the gap reaches half of that time, this method searches the bucket for a later epoch.
        """
        if self._clock.boottime() - self._proven_at_s >= _LIMITS.trim_grace_s / 2:
            sent_at_s = self._clock.boottime()
            await self._check_not_fenced()
        self._proven_at_s = max(self._proven_at_s, sent_at_s)

    def groups(self) -> list[Group]:
        """Return this writer's objects in the bucket."""
        return list(self._groups.values())

    def newest(self) -> Group | None:
        return self._groups[max(self._groups)] if self._groups else None

    def trim(self, flushed_lsn: Lsn, kept: Group) -> None:
        """After a flush, start deleting this bucket's WAL objects whose entries are all at or below ``flushed_lsn``.

        ``kept`` is the object that was newest when that flush began. It and all later objects stay, because a new
        writer needs them for fencing. So do objects with entries that were not yet durable when ``kept`` was sent.

        Earlier writers' entries are deleted together with this writer's first object.
        """
        end_lsn = min(flushed_lsn, kept.meta.durable_lsn)
        numbers = [
            number for number, group in self._groups.items() if number < kept.number and group.meta.last_lsn <= end_lsn
        ]
        if numbers and self._trim is None:
            self._trim = asyncio.create_task(self._delete(numbers), name=f"trim {self.store.url}")

    async def wait_for_trim(self) -> None:
        if self._trim is not None:
            await asyncio.wait([self._trim])

    async def _delete(self, numbers: Sequence[int]) -> None:
        try:
            if 1 in numbers:
                await self._delete_earlier_epochs()
            await self.store.delete([self._groups[number].key for number in numbers])
            for number in numbers:
                del self._groups[number]
        except UNUSABLE:
            pass  # the next flush tries again
        finally:
            self._trim = None

    async def _delete_earlier_epochs(self) -> None:
        """Delete the WAL objects of earlier epochs from this bucket, except for recent seals.

        Seals are the empty objects that fence earlier writers. A seal is deleted only if it was written more than
        ``trim_grace_s`` before this writer's first object, by the bucket's clock.
        """
        earlier: list[ObjectMeta] = []
        aged_before_ms = 0
        async for meta in self.store.list(self._prefix):
            if epoch_of_key(meta.key) >= self._epoch:
                aged_before_ms = meta.modified_ms - int(_LIMITS.trim_grace_s * 1000)
                break
            earlier.append(meta)
        await self.store.delete([meta.key for meta in earlier if is_written(meta) or meta.modified_ms < aged_before_ms])

    async def close(self) -> None:
        tasks = [*self._puts.values(), *([self._trim] if self._trim else [])]
        for task in tasks:
            task.cancel()
        await wait_and_discard(tasks)
        await self.store.close()

    def _fenced_error(self) -> FencedError:
        return FencedError(f"The WAL in {self.store.url} was taken over from epoch {self._epoch} by a later epoch.")

    def _log_of(self, epoch: LogEpoch) -> LogStore:
        return LogStore(self.store, self.folder(epoch), self._clock, self._rng, _LIMITS)

    def _record(self, number: int, epoch: LogEpoch, body: Sequence[Buffer], meta: bytes) -> SlotRecord:
        return record_of(kind=SlotKind.WAL, slot=number, epoch=epoch, writer_id=self._writer_id, body=body, meta=meta)
