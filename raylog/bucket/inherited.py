"""Records which slots a branch inherited from its parent, so that point-in-time reads still work after a detach.

Such a read normally rejects slots written after the requested time, because a fenced writer may have reused the number
of a deleted slot. The copies that a detach makes also have recent timestamps, but are valid at every point in time of
the branch.
"""

import contextlib
import sys

from raylog.model.errors import AlreadyExistsError, NotFoundError
from raylog.model.runtime.clock import Random
from raylog.storage.key_set import KeySet
from raylog.storage.keys import INHERITED_SLOTS_KEY, ObjectKind, object_name
from raylog.storage.marker_store import put_marker
from raylog.storage.markers import InheritedSlots, ParentLink, decode_marker
from raylog.storage.stores.object_store import ObjectStore


async def record_inherited_slots(store: ObjectStore, link: ParentLink, rng: Random) -> None:
    """Write a marker object that lists the slots that the branch shares with its parent. A detach must call this before
    it copies any slot. Raises RetryError."""
    slots = KeySet.of(key for key in link.keys if object_name(key).kind is ObjectKind.SLOT)
    with contextlib.suppress(AlreadyExistsError):  # an interrupted detach has written it
        await put_marker(store, InheritedSlots(keys=slots), rng)


async def inherited_slots(store: ObjectStore) -> dict[str, int]:
    """Return the slots that a detached branch inherited from its parent, as a mapping from key to the latest acceptable
    modification time.

    A point-in-time read normally rejects slots written after that point. The copies made by a detach are valid however
    recent they are, so every key maps to the largest possible time. The result is empty if no detach has started.
    Raises CorruptError and RetryError.
    """
    try:
        data = await store.get(INHERITED_SLOTS_KEY)
    except NotFoundError:
        return {}
    return dict.fromkeys(decode_marker(data, INHERITED_SLOTS_KEY).keys, sys.maxsize)
