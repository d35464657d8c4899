"""A priority queue whose items can be rescheduled and removed."""

import math
from heapq import heapify, heappop, heappush
from typing import Final

_STALE_ENTRIES_MIN: Final = 64


class Deadlines[T]:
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
        if len(self._heap) > 2 * len(self._entries) + _STALE_ENTRIES_MIN:
            self._heap = list(self._entries.values())
            heapify(self._heap)
        if deadline == math.inf:
            return
        self._serial += 1
        self._items[self._serial] = item
        entry = self._entries[item] = deadline, self._serial
        heappush(self._heap, entry)

    def first(self, until: float = math.inf) -> T | None:
        """Return the item with the earliest deadline, or None if that is later than ``until``."""
        while self._items and self._heap[0][0] <= until:
            if (item := self._items.get(self._heap[0][1])) is not None:
                return item
            heappop(self._heap)
        return None
