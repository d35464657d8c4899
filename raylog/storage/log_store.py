"""Reads and writes the slots of a fenced log by number, and reads its checkpoints.

Slot requests are retried indefinitely while the bucket is unavailable, because a log can neither proceed without the
result nor guess it. The store's own retries are short and end in ``RetryError``. This module then continues with
exponential backoff, and logs a warning for each failure.

While a log is being opened its partitions have no leader, so slow reads on that path are *hedged*: sent again before
the first response arrives. A bucket that responds within ``hedge_s``, as a local folder does, never gets a second
request.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Sequence
from typing import Any, Final

from raylog.model.errors import AlreadyExistsError, CorruptError, NotFoundError, RetryError
from raylog.model.limits.storage import LogLimits
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.logs import fields, role_logger
from raylog.model.runtime.tasks import gather, wait_and_discard
from raylog.storage.checkpoint import Checkpoint, checkpoint_from, latest_if_small, read_in_parts
from raylog.storage.keys import log_prefix, number_of, slot_key
from raylog.storage.slot_format import (
    OVERHEAD_BYTES,
    RECORD_BYTES,
    SlotRecord,
    decode_footer,
    decode_header,
    encode_slot,
    meta_from_tail,
)
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore, Priority
from raylog.storage.stores.race import hedge_running, hedged

_HEADER_READS_MIN: Final = 4


class LogStore:
    """Reads and writes the objects of the fenced log under ``prefix``. Slot requests are retried for as long as the
    bucket is unavailable."""

    def __init__(self, store: ObjectStore, prefix: str, clock: Clock, rng: Random, limits: LogLimits) -> None:
        self.store = store
        self.prefix = prefix
        self.limits = limits
        self._clock = clock
        self._rng = rng
        self._log = role_logger("log", log=prefix)

    async def claim(
        self, record: SlotRecord, body: Sequence[Buffer], meta: bytes, priority: Priority = Priority.WAL
    ) -> SlotRecord | None:
        """Try to create a slot with a conditional PUT, and return the header of whichever slot then has that number.

        The caller has won the slot if the result equals ``record``, its own header. This includes the case where an
        earlier attempt succeeded but its response was lost. None means that the PUT conflicted with a slot that has
        since been garbage-collected, so the log has moved far past this number.
        """
        key = slot_key(self.prefix, record.slot)
        content = encode_slot(record, body, meta)
        try:
            await self._retry_forever("put", key, lambda: self.store.put_if_absent(key, content, priority=priority))
        except AlreadyExistsError:
            return await self.holder(record.slot)
        return record

    async def holder(self, slot: int) -> SlotRecord | None:
        """Return the header of the slot with this number, or None if it was never written or has been
        garbage-collected."""
        key = slot_key(self.prefix, slot)
        try:
            head = await self._retry_forever("get", key, lambda: self.store.get(key, start=0, length=RECORD_BYTES))
        except NotFoundError:
            return None
        holder = decode_header(head, key)
        if holder.slot != slot:
            raise CorruptError(f"'{key}' holds slot {holder.slot}: the bucket's objects were moved or renamed.")
        return holder

    async def holders_from(self, first: int) -> list[SlotRecord]:
        """Return the headers of the consecutive slots from number ``first`` up to the first free number.

        The headers are read concurrently, in growing groups, to catch up with a writer that is still appending.
        """
        found: list[SlotRecord] = []
        while True:
            start = first + len(found)
            count = min(_HEADER_READS_MIN + len(found), self.limits.replay_prefetch)
            reads = [asyncio.create_task(self.holder(slot)) for slot in range(start, start + count)]
            try:
                for read in reads:
                    if (holder := await read) is None:
                        return found
                    found.append(holder)
            finally:
                for read in reads:
                    read.cancel()
                await wait_and_discard(reads)

    async def read_slot(self, found: ObjectMeta) -> tuple[SlotRecord, bytes]:
        """Return the footer and the metadata section of the slot whose object is ``found``. This takes one ranged GET,
        or two if the section is long. Raises NotFoundError and CorruptError."""
        key = found.key
        if found.size < OVERHEAD_BYTES:
            raise CorruptError(f"Slot '{key}' has {found.size} bytes, fewer than its header and footer.")
        tail = await self._read_tail(found, min(found.size, self.limits.tail_bytes))
        record = decode_footer(tail, key)
        if record.slot != number_of(key) or record.size_bytes != found.size:
            raise CorruptError(f"Slot '{key}' has a footer that does not match its key and size.")
        needed = record.meta_bytes + RECORD_BYTES
        if needed > len(tail):
            tail = await self._read_tail(found, needed)
        return record, meta_from_tail(tail, record, key)

    async def _read_tail(self, found: ObjectMeta, length: int) -> bytes:
        """Read the object's last ``length`` bytes. The range comes from the listed size, because Azure has no suffix
        ranges."""
        key, start = found.key, max(0, found.size - length)
        return await self._retry_forever("get", key, lambda: self.store.get(key, start=start, length=length))

    async def hedge_slot_read(
        self, found: ObjectMeta, read: asyncio.Task[tuple[SlotRecord, bytes]]
    ) -> tuple[SlotRecord, bytes]:
        """Wait for ``read``, a ``read_slot`` call that is already in flight. If it is slow, send duplicate requests and
        return the first result. Raises NotFoundError if the slot has been deleted."""
        limits = self.limits
        return await hedge_running(read, limits.hedge_s, lambda: self.read_slot(found), more=limits.hedges)

    async def list_slots(self, above: int) -> AsyncGenerator[tuple[int, ObjectMeta]]:
        """Yield the slots with numbers greater than ``above`` in ascending order, fetching pages on demand."""
        prefix = log_prefix(self.prefix)
        delay_s = self.limits.retry_delay_s_min
        while True:
            try:
                async for found in self.store.list(prefix, start_after=slot_key(self.prefix, above)):
                    above = number_of(found.key)
                    yield above, found
                return
            except RetryError as error:
                delay_s = await self._back_off("list", prefix, error, delay_s)

    async def slots_above(self, above: int) -> list[tuple[int, ObjectMeta]]:
        """Return (number, object metadata) for the slots numbered higher than ``above``, in order. Slots beyond the
        first gap in the numbers may be left out. Slow requests are duplicated to reduce tail latency."""
        if not self.store.can_list_after:
            return await self._slots_by_number(above)

        async def listed() -> list[tuple[int, ObjectMeta]]:
            return [slot async for slot in self.list_slots(above)]

        return await self._hedged(listed)

    async def _slots_by_number(self, above: int) -> list[tuple[int, ObjectMeta]]:
        """Probe for slots up to the first free number, on stores that cannot start a listing at a key. This takes one
        HEAD per slot, whereas a listing would take one request per thousand objects in the whole folder."""
        found: list[tuple[int, ObjectMeta]] = []
        while True:
            numbers = range(above + 1, above + 1 + self.limits.replay_prefetch)
            for number, meta in zip(numbers, await gather(*map(self._head_slot, numbers)), strict=True):
                if meta is None:
                    return found
                found.append((number, meta))
            above = numbers[-1]

    async def _head_slot(self, slot: int) -> ObjectMeta | None:
        """Return the slot's object metadata, or None if the number is free."""
        key = slot_key(self.prefix, slot)
        try:
            return await self._retry_forever("head", key, lambda: self._hedged(lambda: self.store.head(key)))
        except NotFoundError:
            return None

    async def latest_checkpoint(self, *, needs_state: bool = True) -> Checkpoint | None:
        """Return the log's newest checkpoint, or None if it has none. Without ``needs_state``, its state may be empty.
        A slow read of a small checkpoint is duplicated to reduce tail latency. Raises CorruptError and RetryError."""
        while isinstance(found := await self._hedged(lambda: latest_if_small(self.store, self.prefix)), ObjectMeta):
            if (checkpoint := await read_in_parts(self.store, found, needs_state=needs_state)) is not None:
                return checkpoint
        return found

    async def is_checkpointed(self, slot: int) -> bool:
        """Return whether a checkpoint exists at or above the slot. If not, no slot from this one on has ever been
        deleted."""
        found = await self._retry_forever("list", self.prefix, lambda: checkpoint_from(self.store, self.prefix, slot))
        return found is not None

    async def _hedged[T](self, read: Callable[[], Coroutine[Any, Any, T]]) -> T:
        return await hedged(self.limits.hedge_s, read, more=self.limits.hedges)

    async def _retry_forever[T](self, request: str, key: str, call: Callable[[], Awaitable[T]]) -> T:
        delay_s = self.limits.retry_delay_s_min
        while True:
            try:
                return await call()
            except RetryError as error:
                delay_s = await self._back_off(request, key, error, delay_s)

    async def _back_off(self, request: str, key: str, error: RetryError, delay_s: float) -> float:
        """Log the failure, sleep for up to ``delay_s`` with jitter, and return the next delay."""
        self._log.warning("bucket is unavailable, retrying", extra=fields(request=request, key=key, error=error))
        await self._clock.sleep(delay_s * self._rng.uniform(0.5, 1.0))
        return min(delay_s * 2, self.limits.retry_delay_s_max)
