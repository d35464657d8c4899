"""Checkpoints of a fenced log. A checkpoint stores the complete state after one slot, so that replay can start there.

It is a separate object in the slot format, of kind CHECKPOINT. Its header names the log epoch and writer at that slot,
and its meta is the state. The newest checkpoint is always a safe starting point, because only slots that a checkpoint
covers are ever deleted.
"""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Final

from crc32c import crc32c

from raylog.model.errors import CorruptError, NotFoundError
from raylog.model.ids import LogEpoch
from raylog.storage.in_parallel import in_parallel
from raylog.storage.keys import checkpoint_key, checkpoint_prefix, number_of
from raylog.storage.slot_format import RECORD_BYTES, WRITER_ID_BYTES, SlotKind, SlotRecord, decode_header
from raylog.storage.state_object import decode_state, encode_state
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore, Priority, first_object, first_objects

NO_WRITER: Final = bytes(WRITER_ID_BYTES)
"""The writer id of a checkpoint that starts a new log, as in a branch. No WAL has entries for such a log yet."""
_PAGE_KEYS: Final = 1000
"""The number of keys that a store lists for one request."""
_PART_BYTES: Final = 8 * 1024 * 1024
_PARTS_IN_FLIGHT: Final = 8


@dataclass(frozen=True, slots=True, kw_only=True)
class Checkpoint:
    """A fenced log's state after ``slot``, as encoded by the leader or controller that writes the log."""

    slot: int
    epoch: LogEpoch
    """The log epoch at ``slot``. ``writer_id`` identifies the writer of that epoch."""
    writer_id: bytes
    state: bytes


async def list_checkpoints(store: ObjectStore, prefix: str) -> AsyncIterator[tuple[int, ObjectMeta]]:
    """Yield the slot number and object of each checkpoint of the log under ``prefix``, oldest first."""
    async for meta in store.list(checkpoint_prefix(prefix)):
        yield number_of(meta.key), meta


async def checkpoint_from(store: ObjectStore, prefix: str, slot: int) -> ObjectMeta | None:
    """Return the object metadata of a fenced log's oldest checkpoint at or above ``slot``, or None if there is none.
    Raises the store's RetryError."""
    return await first_object(store, checkpoint_prefix(prefix), start_after=checkpoint_key(prefix, slot - 1))


async def find_newest(store: ObjectStore, prefix: str) -> ObjectMeta | None:
    """Find the newest checkpoint without listing them all.

    Listings only ascend, and a bucket that retains history has thousands of checkpoints per day. So unless the first
    page is also the last, the search skips ahead in doubling steps until it overshoots, and then in halving steps. The
    result always comes from a listing that ran to its end, so it is no older than the newest checkpoint at the time of
    the call.
    """
    page = await _page(store, prefix, above=None)
    if len(page) < _PAGE_KEYS or not store.can_list_after:
        return page[-1] if page else None
    newest = page[-1]
    page_span = number_of(newest.key) - number_of(page[0].key)
    pages, has_overshot = 1, False
    while True:
        page = await _page(store, prefix, above=number_of(newest.key) + pages * page_span)
        if page:
            newest = page[-1]
        if len(page) < _PAGE_KEYS and (page or not pages):
            return newest
        has_overshot = has_overshot or not page
        pages = pages // 2 if has_overshot else pages * 2


async def _page(store: ObjectStore, prefix: str, *, above: int | None) -> list[ObjectMeta]:
    """List one page of checkpoints, or all of them if the store cannot skip to a key."""
    if not store.can_list_after:
        return [found async for _, found in list_checkpoints(store, prefix)]
    start_after = "" if above is None else checkpoint_key(prefix, above)
    return await first_objects(store, checkpoint_prefix(prefix), _PAGE_KEYS, start_after=start_after)


async def latest_checkpoint(store: ObjectStore, prefix: str) -> Checkpoint | None:
    """Return the newest checkpoint of the log under ``prefix``. Raises CorruptError and the store's RetryError."""
    while isinstance(found := await latest_if_small(store, prefix), ObjectMeta):
        if (checkpoint := await read_in_parts(store, found)) is not None:
            return checkpoint
    return found


async def latest_if_small(store: ObjectStore, prefix: str) -> Checkpoint | ObjectMeta | None:
    """Return the newest checkpoint if one GET can read it, and otherwise its object, for ``read_in_parts``."""
    while True:
        if (newest := await find_newest(store, prefix)) is None or newest.size > _PART_BYTES:
            return newest
        try:
            data = await store.get(newest.key)
        except NotFoundError:
            continue  # it was deleted after the listing, so there is a newer one
        return decode_checkpoint(data, newest.key)


async def read_in_parts(store: ObjectStore, found: ObjectMeta, *, needs_state: bool = True) -> Checkpoint | None:
    """Read a large checkpoint, for which a single GET would time out. Return None if it was deleted or overwritten
    meanwhile. Without ``needs_state``, only the header is read, and the state is empty."""

    async def header() -> SlotRecord:
        return decode_header(await store.get(found.key, start=0, length=RECORD_BYTES), found.key)

    async def part(start: int) -> bytes:
        return await store.get(
            found.key, start=RECORD_BYTES + start, length=min(_PART_BYTES, record.meta_bytes - start)
        )

    try:
        record = await header()
        if record.kind is not SlotKind.CHECKPOINT or record.slot != number_of(found.key):
            raise CorruptError(f"Checkpoint '{found.key}' has a header that does not match its key.")
        starts = range(0, record.meta_bytes if needs_state else 0, _PART_BYTES)
        state = b"".join(await in_parallel(part, starts, concurrency=_PARTS_IN_FLIGHT))
        if needs_state and (len(state), crc32c(state)) != (record.meta_bytes, record.meta_crc):
            if await header() != record:
                return None
            raise CorruptError(f"Checkpoint '{found.key}' does not match its checksum.")
    except NotFoundError:
        return None
    return Checkpoint(slot=record.slot, epoch=record.epoch, writer_id=record.writer_id, state=state)


async def write_checkpoint(store: ObjectStore, prefix: str, checkpoint: Checkpoint) -> None:
    """Write a checkpoint of the fenced log under ``prefix``. An existing checkpoint at the same slot is overwritten,
    which is safe because it describes the same state."""
    body = encode_state(
        SlotKind.CHECKPOINT,
        number=checkpoint.slot,
        epoch=checkpoint.epoch,
        writer_id=checkpoint.writer_id,
        state=checkpoint.state,
    )
    await store.put(checkpoint_key(prefix, checkpoint.slot), body, priority=Priority.BACKGROUND)


def decode_checkpoint(data: bytes, key: str) -> Checkpoint:
    """Decode the checkpoint object ``key``. Raises CorruptError."""
    record, state = decode_state(SlotKind.CHECKPOINT, data, key)
    return Checkpoint(slot=record.slot, epoch=record.epoch, writer_id=record.writer_id, state=state)
