"""Decides how much of a bucket's history stays readable, for point-in-time branches and topic restores. Two kinds of
marker object ask for history:

- A ``HistoryWindow`` retains a sliding window, such as the last seven days. It never reaches back before the marker was
  written. A shorter window that is written later narrows it, so that it still covers the period that is wanted.
- A ``TopicDeletionNotice`` retains everything since a topic's deletion. The garbage collector removes it after the
  grace period, and only then checks for restores in progress. So a restore that has announced itself with a
  ``CreationHold``, and still finds the notice, can rely on it.

The collector keeps the objects that the cluster needed at the oldest retained time, all newer objects, and those that a
restore has pinned since. Together they cover every later point in time.

All times are by the store's clock.
"""

import contextlib
import math
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Final

from raylog.model.errors import AlreadyExistsError
from raylog.model.runtime.clock import Random
from raylog.storage.key_set import KeySet
from raylog.storage.keys import BEGUN_BRANCHES_PREFIX, DELETIONS_PREFIX, number_of
from raylog.storage.marker_store import history_windows, put_marker, window_s
from raylog.storage.markers import HistoryWindow
from raylog.storage.store_clock import CLOCK_SKEW_MS, surely_before
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore

KEEP_MORE: Final = "'raylog branch history STORE --keep 7d' retains more history from now on"
NOT_KEPT: Final = f"The bucket has not kept all the data from that point in time: choose a later time; {KEEP_MORE}."


@dataclass(frozen=True, slots=True, kw_only=True)
class Past:
    """The history that garbage collection must retain."""

    oldest_ms: int | None = None
    """The oldest retained point in time, or None if only the present is retained."""
    needed: KeySet = field(default_factory=lambda: KeySet({}))
    """The objects that the cluster needed at ``oldest_ms``."""


def oldest_moment(markers: Collection[ObjectMeta], now_ms: int) -> int | None:
    """Return the oldest point in time that the history windows ``markers`` keep readable, on the store's clock, or None
    if there are none."""
    return min(
        (max(marker.modified_ms + CLOCK_SKEW_MS, now_ms - 1000 * window_s(marker, markers)) for marker in markers),
        default=None,
    )


async def kept_since(store: ObjectStore, now_ms: int, *, aged_before_ms: int = 0) -> int | None:
    """Return the oldest point in time that must stay readable for branches and restores, or None if no history is
    needed.

    The result covers the bucket's history window and recently deleted topics. A deletion is recent if its marker object
    was written after ``aged_before_ms``. Raises RetryError if the bucket is unavailable.
    """
    markers = [marker async for marker in store.list(DELETIONS_PREFIX) if marker.modified_ms > aged_before_ms]
    moments = [oldest_moment(await history_windows(store), now_ms), *(surely_before(marker) for marker in markers)]
    return min((moment for moment in moments if moment is not None), default=None)


async def forget_deletions(store: ObjectStore, *, aged_before_ms: int) -> None:
    """Remove the expired marker objects that protect deleted topics from garbage collection. A marker has expired if it
    was written at or before ``aged_before_ms``.

    Nothing is removed while a restore or branch creation is in progress. One that began at or before ``aged_before_ms``
    is presumed dead, and does not count. Raises RetryError if the bucket is unavailable.
    """
    keys = [marker.key async for marker in store.list(DELETIONS_PREFIX) if marker.modified_ms <= aged_before_ms]
    if keys and all([marker.modified_ms <= aged_before_ms async for marker in store.list(BEGUN_BRANCHES_PREFIX)]):
        await store.delete(keys)


async def keep_history(store: ObjectStore, seconds: int, rng: Random) -> None:
    """Set how many ``seconds`` of the bucket's history stay available for branches and restores. 0 keeps none.

    Each setting is stored as a marker object, which protects only the history after its own creation. Earlier markers
    therefore stay, unless they protect nothing more. Shortening thus keeps the period that is still wanted.
    """
    markers = await history_windows(store)
    if not seconds:
        return await store.delete([marker.key for marker in markers])
    narrowed = {number_of(marker.key) for marker in markers if window_s(marker, markers) < number_of(marker.key)}
    while seconds in narrowed:  # that key still protects earlier history, so the new window gets a second more
        seconds += 1
    with contextlib.suppress(AlreadyExistsError):  # the same window is already in effect
        await put_marker(store, HistoryWindow(seconds=seconds), rng)
    markers = await history_windows(store)
    set_ms = max((marker.modified_ms for marker in markers if number_of(marker.key) == seconds), default=math.inf)
    await store.delete([each.key for each in markers if number_of(each.key) > seconds and each.modified_ms >= set_ms])
