"""Replays a fenced log in slot order. ``fenced_log`` defines the terms.

- An open slot raises the log epoch.
- A slot with a lower epoch than the current one is an orphan of a fenced writer, and is skipped.
- The log ends at the first free number, even if objects with higher numbers exist.

The metas of many slots are prefetched concurrently, but validated and yielded one by one. Only the read of the next
slot is hedged, because the whole replay waits for it. Hedging the others would only take connections away from
prefetching.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, suppress

from raylog.model.errors import CorruptError, NotFoundError, RetryError
from raylog.model.ids import LogEpoch
from raylog.model.runtime.tasks import wait_and_discard
from raylog.storage.checkpoint import Checkpoint, checkpoint_from, latest_checkpoint
from raylog.storage.keys import slot_key
from raylog.storage.log_store import LogStore
from raylog.storage.slot_format import Slot, SlotKind, SlotRecord
from raylog.storage.store_clock import CLOCK_SKEW_MS
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore

FIRST_SLOT = 1
"""Slot numbers start at 1, so that 0 can mean "before the log"."""

_Read = asyncio.Task[tuple[SlotRecord, bytes]]


class LogReplay:
    """Reads a fenced log's slots in order, starting after a checkpoint or at the beginning. It remembers its position,
    so calling ``slots`` again yields only the slots written since."""

    def __init__(self, store: LogStore, checkpoint: Checkpoint | None) -> None:
        self._store = store
        self.next_slot = FIRST_SLOT if checkpoint is None else checkpoint.slot + 1
        """The first free number, once ``slots`` is exhausted."""
        self.epoch = LogEpoch(0 if checkpoint is None else checkpoint.epoch)
        self.writer_id = b"" if checkpoint is None else checkpoint.writer_id
        """The writer that holds the log at ``epoch``."""

    async def slots(self) -> AsyncGenerator[Slot]:
        """Yield the slots from ``next_slot`` to the end of the log, skipping late writes by fenced writers.

        Raises RetryError if the garbage collector deletes a slot during the replay. Also raises CorruptError.
        """
        reads: deque[tuple[ObjectMeta, _Read]] = deque()
        expected = self.next_slot
        try:
            for number, found in await self._store.slots_above(expected - 1):
                if number != expected:
                    break
                expected += 1
                reads.append((found, asyncio.create_task(self._store.read_slot(found))))
                if len(reads) >= self._store.limits.replay_prefetch:
                    slot = await self._next(*reads[0])
                    reads.popleft()
                    if slot is not None:
                        yield slot
            while reads:
                slot = await self._next(*reads[0])
                reads.popleft()
                if slot is not None:
                    yield slot
        finally:
            for _, read in reads:
                read.cancel()
            await wait_and_discard(read for _, read in reads)

    async def read(self, found: ObjectMeta) -> Slot | None:
        """Read only the next slot, and advance past it. ``found`` is its object metadata. Return None if the slot is a
        late write by a fenced writer. Raises the same errors as ``slots``."""
        return await self._next(found, asyncio.create_task(self._store.read_slot(found)))

    async def _next(self, found: ObjectMeta, read: _Read) -> Slot | None:
        try:
            record, meta = await self._store.hedge_slot_read(found, read)
        except NotFoundError as error:
            raise trimmed_error(self._store.prefix) from error
        self.next_slot = record.slot + 1
        if not self._belongs(record, found.key):
            return None
        return Slot(
            number=record.slot,
            epoch=record.epoch,
            kind=record.kind,
            key=found.key,
            size_bytes=found.size,
            body_bytes=record.body_bytes,
            meta=meta,
        )

    def _belongs(self, record: SlotRecord, key: str) -> bool:
        """Return whether the slot is part of the log, and not a late write by a fenced writer. If it is a new writer's
        first slot, also advance the epoch."""
        if record.epoch < self.epoch:
            return False
        if record.kind is SlotKind.OPEN and record.epoch > self.epoch:
            self.epoch = record.epoch
            self.writer_id = record.writer_id
        elif record.kind is not SlotKind.APPEND or (record.epoch, record.writer_id) != (self.epoch, self.writer_id):
            raise CorruptError(
                f"Slot '{key}' of epoch {record.epoch} comes from a writer that did not hold the log: two writers "
                "shared an epoch, which cannot happen in a bucket that honours If-None-Match."
            )
        return True


async def slot_of_log(store: ObjectStore, prefix: str, number: int) -> ObjectMeta | None:
    """Return the object metadata of slot ``number`` in a fenced log, or None if the log has not reached that number
    yet. Raises NotFoundError if the garbage collector has deleted the slot.

    A fenced writer may create an object under a deleted slot's number. Such an object is recognised by being newer than
    the checkpoint that covers the slot, and also causes NotFoundError.
    """
    found, key = None, slot_key(prefix, number)
    with suppress(NotFoundError):
        found = await store.head(key)
    above = await checkpoint_from(store, prefix, number)
    if above is not None and (found := found or await store.head(key)).modified_ms > above.modified_ms + CLOCK_SKEW_MS:
        raise NotFoundError(f"{key} has been deleted.")
    return found


def trimmed_error(prefix: str) -> RetryError:
    """Return the error for a replay whose slots were garbage-collected because a newer checkpoint covers them."""
    return RetryError(
        f"The log '{prefix}' was trimmed while it was being opened from an old checkpoint: open it again."
    )


_ATTEMPTS = 5
"""How many times a reader tries to reach the log's end. An attempt fails if unread slots are garbage-collected. That
takes a grace period, so even one failure is rare."""

Begin = Callable[[Checkpoint | None], None]
"""Called with the starting checkpoint, before any slot. The callback must discard its earlier state."""
Apply = Callable[[Slot], Awaitable[None]]
"""Called with each slot in log order. A callback that raises or is cancelled must leave its state unchanged."""


class LogReplayer:
    """Tails a fenced log without fencing its writer."""

    def __init__(self, store: LogStore, begin: Begin, apply: Apply) -> None:
        self._store = store
        self._begin = begin
        self._apply = apply
        self._replay: LogReplay | None = None

    @property
    def next_slot(self) -> int:
        """The number of the next slot to read. After ``catch_up``, it is the first unused number, where the log
        ends."""
        assert self._replay is not None, "the log was not read yet"
        return self._replay.next_slot

    @property
    def epoch(self) -> LogEpoch:
        """The log's epoch after the last slot that was read."""
        assert self._replay is not None, "the log was not read yet"
        return self._replay.epoch

    @property
    def writer_id(self) -> bytes:
        """The id of the log's writer as of the last slot that was read."""
        assert self._replay is not None, "the log was not read yet"
        return self._replay.writer_id

    async def catch_up(self) -> None:
        """Pass each unread slot of the fenced log to the ``apply`` callback, up to the log's end.

        The first call starts at the newest checkpoint, which it passes to the ``begin`` callback. Reading starts over
        in the same way if unread slots may have been garbage-collected. Raises CorruptError and RetryError.
        """
        for _ in range(_ATTEMPTS):
            try:
                replay = self._replay or await self._open()
                async with aclosing(replay.slots()) as slots:
                    async for slot in slots:
                        try:
                            await self._apply(slot)
                        except BaseException:
                            replay.next_slot = slot.number  # the next call retries this slot
                            raise
            except RetryError:
                self._replay = None
                continue
            # A replay stops at the first free number. That is the end of the log unless trimming freed the number,
            # which is possible only if a checkpoint covers it.
            if not await self._store.is_checkpointed(replay.next_slot):
                return
            self._replay = None
        raise RetryError(f"The log '{self._store.prefix}' was trimmed during every attempt to read it.")

    async def pass_over(self, found: ObjectMeta) -> Slot | None:
        """Read and return the next slot, advancing past it without applying it to the replayed state. ``found`` is the
        slot's object metadata.

        Return None if the slot is a late write by a fenced writer. Raises CorruptError and RetryError.
        """
        assert self._replay is not None, "the log was not read yet"
        return await self._replay.read(found)

    async def _open(self) -> LogReplay:
        checkpoint = await latest_checkpoint(self._store.store, self._store.prefix)
        self._begin(checkpoint)
        self._replay = LogReplay(self._store, checkpoint)
        return self._replay
