"""Lets periodic work visit only the partitions that have changed, or whose deadline has come."""

import math
from collections.abc import Callable, Iterator

from raylog.model.runtime.deadlines import Deadlines


class WorkList[T]:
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
        while (due := self._deadlines.first(now)) is not None:
            self.discard(due)
            if due in visited:
                self._ready[due] = None
            else:
                visited.add(due)
                yield due
