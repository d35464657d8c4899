"""Writes, reads and lists the bucket's marker objects (``markers``). Every function here may raise the store's
RetryError."""

import contextlib
from collections.abc import Collection

from raylog.model.errors import AlreadyExistsError, NotFoundError
from raylog.model.runtime.clock import Random
from raylog.storage.keys import (
    FORCED_PROMOTION_KEY,
    HISTORY_PREFIX,
    NEEDED_BY_BRANCHES_PREFIX,
    PROMOTION_KEY,
    number_of,
)
from raylog.storage.markers import (
    NUMBER_BITS,
    Marker,
    Pin,
    TopicDeletionNotice,
    encode_marker,
)
from raylog.storage.slot_format import WRITER_ID_BYTES
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore, Priority


async def put_marker(store: ObjectStore, marker: Marker, rng: Random) -> None:
    """Write the marker. Raises AlreadyExistsError if its key is taken."""
    body = encode_marker(marker, rng.randbytes(WRITER_ID_BYTES))
    await store.put_if_absent(marker.key, body, priority=Priority.BACKGROUND)


async def list_pins(store: ObjectStore) -> list[tuple[ObjectMeta, Pin]]:
    """Return (object metadata, pin) for each pin of a branch or a restored topic. Raises CorruptError."""
    pins: list[tuple[ObjectMeta, Pin]] = []
    async for found in store.list(NEEDED_BY_BRANCHES_PREFIX):
        with contextlib.suppress(NotFoundError):  # deleted since the listing
            pins.append((found, Pin.decode(await store.get(found.key), found.key)))
    return pins


async def list_branches(store: ObjectStore) -> list[tuple[ObjectMeta, Pin]]:
    """Return (object metadata, pin) for each of this bucket's branches. Raises CorruptError."""
    return [(found, pin) for found, pin in await list_pins(store) if pin.url]


async def history_windows(store: ObjectStore) -> list[ObjectMeta]:
    """List the marker objects that set how much history the bucket retains for branches and restores. The number in
    each key is that duration in seconds."""
    return [found async for found in store.list(HISTORY_PREFIX)]


def window_s(marker: ObjectMeta, markers: Collection[ObjectMeta]) -> int:
    """Return how many seconds of history a ``HistoryWindow`` retains, once later, shorter ``markers`` apply."""
    return min(number_of(each.key) for each in markers if each == marker or each.modified_ms > marker.modified_ms)


async def announce_deletion(store: ObjectStore, rng: Random) -> None:
    """Write a marker object that makes the garbage collector preserve the bucket's current state for the grace period.
    Call this before deleting topics, so that they can be restored."""
    with contextlib.suppress(AlreadyExistsError):  # the response to an earlier attempt was lost
        await put_marker(store, TopicDeletionNotice(number=rng.getrandbits(NUMBER_BITS)), rng)


async def promotion_orders(store: ObjectStore) -> set[str]:
    """Return the keys of the marker objects that order this standby's promotion, or an empty set if none does."""
    found = set()
    for key in (PROMOTION_KEY, FORCED_PROMOTION_KEY):
        with contextlib.suppress(NotFoundError):
            found.add((await store.head(key)).key)
    return found
