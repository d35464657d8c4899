"""Prevents a race between the garbage collector and a branch or restore that starts from an earlier point in time,
whose objects may already be garbage. Each side writes a marker object before it checks for the other's:

- The collector writes a ``DeletionIntent``, which lists the objects that it is about to delete. It then checks for pins
  and ``CreationHold`` markers. It removes the intent when it stops deleting.
- A branch or restore writes a ``CreationHold``, then reads the intents, and then checks that its objects exist.

So either the collector backs off, or the branch or restore sees the intent or a missing object. No clock is involved. A
collector that seems dead may only be paused, so its intent stays until all the listed objects are gone.

Checkpoints and the metadata log need no intent. A branch reads them once, and notices if a part is gone
(``slot_of_log``).

If the disk is too full for the list of objects, the collector writes an empty intent. A branch or restore must then
assume that any object is about to be deleted. An empty intent that is left behind is removed after the grace period.
"""

import contextlib
from collections.abc import AsyncIterator, Iterable, Mapping
from itertools import islice
from types import MappingProxyType
from typing import Final

from raylog.model.errors import NotFoundError, RetryError
from raylog.model.runtime.clock import Clock, Random
from raylog.storage.in_parallel import in_parallel
from raylog.storage.key_set import KeySet, KeySetBuilder
from raylog.storage.keys import DOOMED_PREFIX, is_shared
from raylog.storage.marker_store import put_marker
from raylog.storage.markers import NUMBER_BITS, DeletionIntent
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore

_POLLS: Final = 20
_PAUSE_S: Final = 0.5
_HEADS_MAX: Final = 500
"""To check more than this many objects in one folder, list the folder instead of sending HEAD requests."""
_HEAD_CONCURRENCY: Final = 64
_HEADS_HELD_MAX: Final = 10_000


async def put_intent(store: ObjectStore, keys: Iterable[str], rng: Random) -> list[str]:
    """Write a marker object which announces that ``keys`` are about to be deleted, so that a concurrent branch creation
    or restore does not rely on them.

    Returns a list containing the marker's key. If none of the objects is of a kind that branches share, nothing is
    written and the list is empty.

    Raises RetryError if the bucket is unavailable.
    """
    if not (named := KeySet.of(filter(is_shared, keys))):
        return []
    intent = DeletionIntent(number=rng.getrandbits(NUMBER_BITS), keys=named)
    try:
        await put_marker(store, intent, rng)
    except RetryError:
        if store.room() is None:
            raise
        await store.put(intent.key, [])
    return [intent.key]


async def forget_intents(store: ObjectStore, *, aged_before_ms: int) -> None:
    """Remove the ``DeletionIntent`` marker objects that interrupted rounds of garbage collection have left behind.

    Each marker lists the objects that its round was about to delete. It is removed only if those objects are gone and
    it was written at or before ``aged_before_ms``. Raises CorruptError if a marker is damaged, and RetryError if the
    bucket is unavailable.
    """
    for intent in [found async for found in store.list(DOOMED_PREFIX) if found.modified_ms <= aged_before_ms]:
        with contextlib.suppress(NotFoundError):
            keys = await _named_by(store, intent) if intent.size else KeySet({})
            if not [found async for found in _listed(store, keys, keys.folders)]:
                await store.delete([intent.key])


async def are_retained(
    store: ObjectStore, keys: KeySet, moment_ms: int, clock: Clock, later: Mapping[str, int] = MappingProxyType({})
) -> bool:
    """Check that a branch or restore from the time ``moment_ms`` can rely on the objects in ``keys``. Return whether
    they all still exist, and the garbage collector is not about to delete any.

    The caller must first pause garbage collection with a ``CreationHold``. This function then waits briefly for the
    collector to withdraw any planned deletion.

    A slot written after ``moment_ms`` counts as missing, because a fenced writer may have reused a deleted slot's
    number. ``later`` maps individual keys to a time that replaces ``moment_ms`` in this check.

    Raises CorruptError if the bucket is damaged, and RetryError if it is unavailable.
    """
    for _ in range(_POLLS):
        if not await _is_any_doomed(store, keys):
            return await _all_exist(store, keys, moment_ms, later)
        await clock.sleep(_PAUSE_S)
    return False


async def _named_by(store: ObjectStore, intent: ObjectMeta) -> KeySet:
    return DeletionIntent.decode(await store.get(intent.key), intent.key).keys


async def _is_any_doomed(store: ObjectStore, keys: KeySet) -> bool:
    async for intent in store.list(DOOMED_PREFIX):
        with contextlib.suppress(NotFoundError):  # its collector has finished
            if not intent.size or any(key in keys for key in await _named_by(store, intent)):
                return True
    return False


async def _all_exist(store: ObjectStore, keys: KeySet, moment_ms: int, later: Mapping[str, int]) -> bool:
    def is_original(one: ObjectMeta) -> bool:
        # A fenced writer may have taken the number of a deleted slot.
        return "/log/" not in one.key or one.modified_ms <= later.get(one.key, moment_ms)

    large = [folder for folder, numbers in keys.folders.items() if len(numbers) > _HEADS_MAX]
    listed, are_original = KeySetBuilder(), True
    async for one in _listed(store, keys, large):
        listed.add(one.key)
        are_original &= is_original(one)
    found = listed.build()
    unlisted = (key for key in keys if key not in found)  # listings omit what a branch inherits from its parent
    while True:
        some = list(islice(unlisted, _HEADS_HELD_MAX))
        try:
            are_original &= all(map(is_original, await in_parallel(store.head, some, concurrency=_HEAD_CONCURRENCY)))
        except NotFoundError:
            return False
        if len(some) < _HEADS_HELD_MAX:
            return are_original


async def _listed(store: ObjectStore, keys: KeySet, folders: Iterable[str]) -> AsyncIterator[ObjectMeta]:
    for folder in folders:
        async for found in store.list(folder):
            if found.key in keys:
                yield found
