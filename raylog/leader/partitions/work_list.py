"""Lets periodic work visit only the partitions that have changed, or whose deadline has come."""

import math
from collections.abc import Callable, Iterator
from heapq import heapify, heappop, heappush
from typing import Final, Generic, TypeVar

T = TypeVar("T")

_STALE_ENTRIES_MIN: Final = 64


class Deadlines(Generic[T]):
    """A priority queue with at most one deadline per item. Equal deadlines keep the order in which they were set."""

    def __init__(self) -> None:
        self._heap: list[tuple[float, int]] = []
        """Deadlines with their serial numbers. An entry is stale if its number is not in ``_items``."""
        self._items: dict[int, T] = {}
        self._entries: dict[T, tuple[float, int]] = {}
        self._serial = 0

    def get(self, item: T) -> float:
        """Return the item's deadline, or infinity if it has none."""
        entry = self._entries.get(item)
        return math.inf if entry is None else entry[0]

    def set(self, item: T, deadline: float) -> None:
        """Replace the item's deadline. Infinity removes the item."""
        if deadline == self.get(item):
            return
        if (stale := self._entries.pop(item, None)) is not None:
            del self._items[stale[1]]
        if deadline == math.inf:
            return
        if len(self._heap) > 2 * len(self._entries) + _STALE_ENTRIES_MIN:
            self._heap = list(self._entries.values())
            heapify(self._heap)
        self._serial += 1
        self._items[self._serial] = item
        entry = self._entries[item] = deadline, self._serial
        heappush(self._heap, entry)

    def pop(self, until: float = math.inf) -> T | None:
        """Remove and return the item with the earliest deadline, or return None if that is later than ``until``."""
        while self._items and self._heap[0][0] <= until:
            if (item := self._items.pop(heappop(self._heap)[1], None)) is not None:
                del self._entries[item]
                return item
        return None


class WorkList(Generic[T]):
    """The items that one kind of periodic work has yet to visit. ``HostedPartitions.work_list`` creates such a list.

    A visit removes the item and its deadline. If the visit leaves work undone, it must call ``add`` or ``add_at``.
    """

    def __init__(self, refresh: Callable[[], None], exists: Callable[[T], bool]) -> None:
        """``refresh`` passes the latest changes to ``add_all``. Items that no longer exist cannot be added."""
        self._refresh = refresh
        self._exists = exists
        self._ready: dict[T, None] = {}
        self._deadlines: Deadlines[T] = Deadlines()

    def add(self, item: T) -> None:
        """Visit the item in the next pass."""
        if self._exists(item):
            self._ready[item] = None

    def add_all(self, items: dict[T, None]) -> None:
        self._ready.update(items)

    def add_at(self, item: T, deadline: float) -> None:
        """Visit the item at ``deadline``, or earlier if it changes. The caller chooses the clock and the unit."""
        if self._exists(item):
            self._deadlines.set(item, deadline)

    def discard(self, item: T) -> None:
        self._ready.pop(item, None)
        self._deadlines.set(item, math.inf)

    def is_due(self, item: T, now: float = -math.inf) -> bool:
        """Return whether a pass at this time would visit the item."""
        self._refresh()
        return item in self._ready or self._deadlines.get(item) <= now

    def take(self, now: float = -math.inf) -> Iterator[T]:
        """Make one pass: remove and yield, at most once each, the items that have changed or are due by ``now``.

        The caller may await between items, or stop early. A change during an item's visit is kept for the next pass.
        """
        self._refresh()
        visited = set()
        for item in list(self._ready):
            if item in self._ready:
                self.discard(item)
                visited.add(item)
                yield item
        self._ready = dict(self._ready)  # a dict does not shrink, and iterating over it scans its deleted entries
        while (due := self._deadlines.pop(now)) is not None:
            if due in visited:
                self._ready[due] = None
            else:
                visited.add(due)
                yield due
