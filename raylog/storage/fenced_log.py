"""The fenced log: an append-only log in the bucket that has one writer at a time, without leases or consensus.

The metadata log and the log of every leader process are fenced logs. Terms:

- A *slot* is one numbered, immutable object of the log. A writer claims a number with a conditional PUT
  (put-if-absent), which succeeds for only one writer. This is the only fencing mechanism.
- An *open slot* is a writer's first slot. It raises the *log epoch*, which every slot records.
- A writer is *fenced* once a newer writer holds the next number that it needs.
- An *orphan* is a slot that a fenced writer created above its successor's open slot. An orphan is never acknowledged,
  and replay ignores it.
- *Trimming* is the garbage collector's deletion of slots that a checkpoint covers.

**Opening.** Suppose that writer B takes over from writer A. B replays the log up to the first free number, and creates
its open slot there with the next epoch. B never skips a free number, because a delayed PUT from A could fill the gap
and be acknowledged. If A is still active, it appends faster than B can replay. So when B loses the race for a number,
it reads only the following slots' headers, several at a time, and tries the first free number. B replays the slots in
between once it owns the log.

**Appending.** Up to ``MAX_IN_FLIGHT`` PUTs run concurrently, and are acknowledged strictly in order. If a number is
already taken, the header of the existing slot determines what happens:

- A higher epoch: this writer is permanently fenced.
- This writer's own header: an earlier attempt succeeded, but its response was lost.
- A lower epoch: the slot is an orphan, and the append moves to the next number.

Orphans lie fewer than ``MAX_IN_FLIGHT`` numbers above an open slot, because no writer has more unacknowledged slots
than that. Within that range the writer sends one slot at a time, so that skipping an orphan cannot reorder appends.

**Recency.** B's open slot fences A by occupying a number, but trimming frees that number again. So if A pauses for long
enough, it can create a stale slot there. Three rules keep a stale slot from being acknowledged or trusted:

- The garbage collector deletes a slot no sooner than ``trim_grace_s`` after a checkpoint has covered it.
- A successful PUT proves ownership only within half of that grace period from the start of the last PUT that proved it.
  The other half is a margin for jumps of the store's clock. After a longer gap, writer A lists the checkpoints before
  it acknowledges a slot. A checkpoint at or above that slot means that it is fenced.
- A third writer, C, could replay A's stale slot if the log is trimmed while C opens it. So if opening takes half of the
  grace period, C looks for a checkpoint newer than the one that it started from. If there is one, C starts over. C
  checks at the end of opening, and also before each attempt to create its open slot. Otherwise C could derive its epoch
  from A's stale slot, and get the same epoch as B. Two open slots with one epoch would make the log unreadable.
"""

import asyncio
import itertools
import math
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass

from raylog.model.errors import CorruptError, FencedError, RaylogError
from raylog.model.ids import LogEpoch
from raylog.model.limits.storage import LogLimits
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.tasks import wait_and_discard
from raylog.storage.checkpoint import Checkpoint, write_checkpoint
from raylog.storage.keys import slot_key
from raylog.storage.log_replay import LogReplay, trimmed_error
from raylog.storage.log_store import LogStore
from raylog.storage.slot_format import Slot, SlotKind, SlotRecord, record_of
from raylog.storage.stores.object_store import ObjectStore, Priority

MAX_IN_FLIGHT = 16
"""The maximum number of slots that a writer may have in flight. This is part of the format, because new writers rely on
it to know where orphans can lie."""


@dataclass(slots=True, eq=False)
class _Append:
    body: Sequence[Buffer]
    meta: bytes
    done: asyncio.Future[int]
    by_s: float = math.inf
    priority: Priority = Priority.WAL
    slot: int = 0
    sent_at_s: float = 0.0
    """The boot clock's time just before the first PUT for ``slot``, so a lower bound for when the slot was created."""
    durable: bool = False


class FencedLog:
    """One writer's handle on a fenced log. Open it once, then append until it is closed or fenced.

    ``writer_id`` must be 16 random bytes, different for each instance.
    """

    def __init__(
        self,
        store: ObjectStore,
        prefix: str,
        *,
        writer_id: bytes,
        clock: Clock,
        rng: Random,
        limits: LogLimits | None = None,
    ) -> None:
        self._limits = limits or LogLimits()
        self._store = LogStore(store, prefix, clock, rng, self._limits)
        self._prefix = prefix
        self._writer_id = writer_id
        self._clock = clock
        self._epoch = LogEpoch(0)
        self._open_slot = 0
        self._acknowledged_slot = 0
        self._next_slot = 0
        self._serial_until = 0
        self._proven_at_s = -math.inf
        """A boot clock time at which the log had not been trimmed above the last acknowledged slot or, while opening,
        above the starting checkpoint."""
        self._failure: Exception | None = None
        self._waiting: deque[_Append] = deque()
        self._in_flight: deque[_Append] = deque()
        self._puts: set[asyncio.Task[None]] = set()
        self._acknowledging = False

    @property
    def epoch(self) -> LogEpoch:
        """This writer's log epoch, or 0 until ``open`` has finished."""
        return self._epoch

    @property
    def writer_id(self) -> bytes:
        return self._writer_id

    @property
    def open_slot(self) -> int:
        """The number of the slot with which this writer took over the log. The replayed state is as of this slot."""
        return self._open_slot

    @property
    def acknowledged_slot(self) -> int:
        """The highest slot whose append has been acknowledged. It and all earlier slots of this writer are durable and
        part of the log."""
        return self._acknowledged_slot

    async def latest_checkpoint(self) -> Checkpoint | None:
        """Return the newest checkpoint, to pass to ``open``. Also record the time of this lookup, so that ``open`` can
        tell whether later slots may have been garbage-collected since. Raises CorruptError and the store's
        RetryError."""
        checked_at_s = self._clock.boottime()
        checkpoint = await self._store.latest_checkpoint()
        self._proven_at_s = checked_at_s
        return checkpoint

    async def open(
        self, checkpoint: Checkpoint | None, before_takeover: Callable[[], Awaitable[None]] | None = None
    ) -> AsyncGenerator[Slot]:
        """Replay the slots after ``checkpoint`` (all slots if it is None), then take over the log.

        Yields the slots in log order, skipping late writes by fenced writers. The empty slots with which earlier
        writers took over are included. When the generator is exhausted, this writer's first slot is durable and every
        earlier writer is fenced. Transient store errors are retried indefinitely.

        ``before_takeover`` may raise to leave the log alone. It is awaited after the replay, and again whenever another
        writer has taken over since then.

        Raises CorruptError. Raises RetryError if slots after the checkpoint may have been garbage-collected, in which
        case the caller must start again with a new instance and ``latest_checkpoint``.
        """
        assert not self._open_slot, "a FencedLog can only be opened once"
        replay = LogReplay(self._store, checkpoint)
        first_slot = replay.next_slot
        async with aclosing(replay.slots()) as slots:
            async for slot in slots:
                yield slot
        epoch = LogEpoch(replay.epoch + 1)
        if before_takeover is not None:
            await before_takeover()
        record = self._record(SlotKind.OPEN, replay.next_slot, epoch, (), b"")
        while (holder := await self._claim_open_slot(record, first_slot)) != record:
            if holder is None:
                raise trimmed_error(self._prefix)
            holders = [holder, *await self._store.holders_from(record.slot + 1)]
            if before_takeover is not None and any(each.epoch >= epoch for each in holders):
                await before_takeover()
            epoch = max(epoch, *(LogEpoch(each.epoch + 1) for each in holders))
            record = self._record(SlotKind.OPEN, holders[-1].slot + 1, epoch, (), b"")
        if record.slot > replay.next_slot:
            async with aclosing(replay.slots()) as slots:
                async for slot in slots:
                    if slot.number < record.slot:
                        yield slot
            if replay.next_slot <= record.slot:
                raise trimmed_error(self._prefix)
        await self._check_replayed(first_slot)
        self._epoch = epoch
        self._open_slot = self._acknowledged_slot = record.slot
        self._next_slot = record.slot + 1
        # The first writer of a log has no predecessor who could have left orphans.
        self._serial_until = record.slot + MAX_IN_FLIGHT if epoch > 1 else record.slot

    async def append(
        self, body: Sequence[Buffer], meta: bytes, *, by_s: float = math.inf, priority: Priority = Priority.WAL
    ) -> int:
        """Write the next slot, and return its number once it and all earlier appends are durable and part of the log.

        Slots are numbered in call order. Calls beyond ``MAX_IN_FLIGHT`` wait their turn. The buffers must not change
        until the call returns, and cancelling the call does not withdraw the slot. Transient store errors are retried
        indefinitely.

        ``by_s`` is a deadline on the boot clock, after which the objects that the slot refers to may have been deleted.
        A writer that misses it stops as if it were fenced, and the next writer's open slot keeps a late PUT out of the
        log.

        Once the writer has stopped, every call raises the error that stopped it: FencedError if it was fenced.
        """
        self._check_usable()
        done = asyncio.get_running_loop().create_future()
        append = _Append(body=body, meta=meta, done=done, by_s=by_s, priority=priority)
        append.done.add_done_callback(_mark_retrieved)
        if by_s < math.inf:
            seconds = max(0.0, by_s - self._clock.boottime())
            timer = asyncio.get_running_loop().call_later(seconds, self._end, self._deadline_error())
            append.done.add_done_callback(lambda _: timer.cancel())
        self._waiting.append(append)
        self._start_puts()
        return await asyncio.shield(append.done)

    def check_deadlines(self) -> None:
        """Stop the writer and raise FencedError if a slot in flight has missed its deadline. The slot's timer does the
        same, but does not count the time for which the machine was suspended."""
        now_s = self._clock.boottime()
        if any(now_s > append.by_s for append in self._in_flight):
            self._end(error := self._deadline_error())
            raise error

    async def check_not_fenced(self) -> None:
        """Raise FencedError if another writer took over the log before this call. An idle writer would not otherwise
        notice, and a busy one only when its PUTs end."""
        first_unsent = self._next_slot
        for slot in itertools.count(self._acknowledged_slot + 1):
            holder = await self._store.holder(slot)
            if holder is None:
                if self._is_proof_stale():
                    await self._prove()
                return
            if holder.epoch == self._epoch and slot >= first_unsent:
                return  # this writer appended the slot during the check
            if holder.epoch > self._epoch:
                raise self._fenced_error(slot)

    async def write_checkpoint(self, slot: int, state: bytes) -> None:
        """Store ``state`` as the checkpoint at ``slot``. That must be the slot with which this writer took over the
        log, or a later acknowledged one. Raises FencedError and RetryError."""
        self._check_usable()
        assert self._open_slot <= slot <= self._acknowledged_slot, (self._open_slot, slot, self._acknowledged_slot)
        checkpoint = Checkpoint(slot=slot, epoch=self._epoch, writer_id=self._writer_id, state=state)
        await write_checkpoint(self._store.store, self._prefix, checkpoint)

    async def close(self) -> None:
        """Wait for the slots in flight, then reject further appends. Idempotent. Cancelling the call cancels the
        PUTs."""
        try:
            while self._puts:
                await asyncio.wait(self._puts)
        finally:
            self._end(RaylogError(f"The log '{self._prefix}' is closed."))
            await wait_and_discard(self._puts)

    def _check_usable(self) -> None:
        if self._failure is not None:
            raise self._failure.with_traceback(None)
        assert self._open_slot, "a FencedLog must be opened before it is used"

    def _record(self, kind: SlotKind, slot: int, epoch: LogEpoch, body: Sequence[Buffer], meta: bytes) -> SlotRecord:
        return record_of(kind=kind, slot=slot, epoch=epoch, writer_id=self._writer_id, body=body, meta=meta)

    async def _claim_open_slot(self, record: SlotRecord, first_slot: int) -> SlotRecord | None:
        await self._check_replayed(first_slot)
        return await self._store.claim(record, (), b"", Priority.LEADERSHIP)

    async def _check_replayed(self, first_slot: int) -> None:
        """Raise RetryError if opening the log took so long that replayed slots may have been garbage-collected and then
        recreated by a fenced writer. That requires a checkpoint at or above ``first_slot``, where the replay began."""
        if self._is_proof_stale() and not await self._is_untrimmed(first_slot):
            raise trimmed_error(self._prefix)

    def _start_puts(self) -> None:
        while self._waiting and self._failure is None and self._may_start():
            append = self._waiting.popleft()
            append.slot = self._next_slot
            self._next_slot += 1
            self._in_flight.append(append)
            put = asyncio.create_task(self._put(append), name=f"put {slot_key(self._prefix, append.slot)}")
            self._puts.add(put)
            put.add_done_callback(self._put_ended)

    def _may_start(self) -> bool:
        if not self._in_flight:
            return True
        return self._in_flight[0].slot > self._serial_until and len(self._in_flight) < MAX_IN_FLIGHT

    async def _put(self, append: _Append) -> None:
        await self._take_number(append)
        append.durable = True
        await self._acknowledge()

    async def _take_number(self, append: _Append) -> None:
        """Create the append's slot, skipping any slot numbers that an earlier, fenced writer has occupied."""
        while True:
            record = self._record(SlotKind.APPEND, append.slot, self._epoch, append.body, append.meta)
            append.sent_at_s = self._clock.boottime()
            if append.sent_at_s > append.by_s:  # after a suspend, the PUT could be sent before the timer fires
                raise self._deadline_error()
            holder = await self._store.claim(record, append.body, append.meta, append.priority)
            if holder == record:
                return
            if holder is None or holder.epoch > self._epoch:
                raise self._fenced_error(append.slot)
            if holder.epoch == self._epoch or append.slot > self._serial_until:
                raise CorruptError(
                    f"Slot {append.slot} of the log '{self._prefix}' was written at epoch {holder.epoch}, but only "
                    f"this writer (epoch {self._epoch}) may write there."
                )
            assert len(self._in_flight) == 1, "only one slot may be in flight where orphans can lie"
            append.slot += 1
            self._next_slot = append.slot + 1

    async def _acknowledge(self) -> None:
        """Acknowledge durable appends in order, stopping at the first that is not durable yet. Then start the PUTs of
        waiting appends. Raises FencedError if this writer has lost the log, or an append has missed its deadline.

        Only one task runs the loop at a time. That task also handles appends that become durable while it waits.
        """
        if self._acknowledging:
            return
        self._acknowledging = True
        try:
            while self._in_flight and self._in_flight[0].durable:
                append = self._in_flight[0]
                if self._is_proof_stale():
                    await self._prove()
                if self._clock.boottime() > append.by_s:  # the machine may have been suspended since the PUT
                    raise self._deadline_error()
                self._proven_at_s = max(self._proven_at_s, append.sent_at_s)
                self._in_flight.popleft()
                self._acknowledged_slot = append.slot
                append.done.set_result(append.slot)
        finally:
            self._acknowledging = False
        self._start_puts()

    def _fenced_error(self, slot: int) -> FencedError:
        return FencedError(f"The log '{self._prefix}' was taken over at slot {slot}.")

    def _deadline_error(self) -> FencedError:
        return FencedError(
            f"A slot of the log '{self._prefix}' was not written in time, so the objects that it refers to may have "
            "been deleted."
        )

    def _is_proof_stale(self) -> bool:
        """Return whether this writer must check again that it still owns the log.

        Normally a successful PUT proves ownership, because a new writer's slot would have blocked it. After a long
        pause that is not enough, because the garbage collector may have deleted that slot.
        """
        return self._clock.boottime() - self._proven_at_s >= self._limits.trim_grace_s / 2

    async def _prove(self) -> None:
        """Confirm after a long pause that this writer still owns the log, or raise FencedError.

        A checkpoint above the last acknowledged slot can only come from a new writer. Such a checkpoint reveals the
        takeover even if the garbage collector has deleted the slot that fenced this writer.
        """
        slot = self._acknowledged_slot + 1
        # If an append was acknowledged during the listing, the checkpoint may be this writer's own.
        if not await self._is_untrimmed(slot) and self._acknowledged_slot < slot:
            raise FencedError(f"The log '{self._prefix}' was taken over and trimmed past slot {slot}.")

    async def _is_untrimmed(self, slot: int) -> bool:
        checked_at_s = self._clock.boottime()
        if await self._store.is_checkpointed(slot):
            return False
        self._proven_at_s = max(self._proven_at_s, checked_at_s)
        return True

    def _put_ended(self, put: asyncio.Task[None]) -> None:
        self._puts.discard(put)
        if not put.cancelled() and (error := put.exception()) is not None:
            assert isinstance(error, Exception)
            self._end(error)

    def _end(self, reason: Exception) -> None:
        """Stop the writer, so that all pending and future appends fail. Only the first reason is kept."""
        if self._failure is None:
            self._failure = reason
        for append in (*self._in_flight, *self._waiting):
            if not append.done.done():
                append.done.set_exception(self._failure)
        self._in_flight.clear()
        self._waiting.clear()
        for put in self._puts:
            put.cancel()


def _mark_retrieved(done: asyncio.Future[int]) -> None:
    """Keep asyncio from logging an unretrieved exception when the caller of ``append`` has been cancelled."""
    done.exception()
