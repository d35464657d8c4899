"""A registry of delayed fetches, like Kafka's fetch purgatory. It runs no tasks or timers itself.

- A wait is ready when its partitions have gained the missing bytes, when one of them fails (it is moved, deleted or
  truncated by DeleteRecords), or when its deadline passes. It is returned once and then removed.
- An event on a partition costs O(waits on that partition). Only a busy partition with thousands of waits is expensive.
- The registry is bounded. When it is full (``has_room``), the caller responds to the fetch immediately.

``P`` identifies a partition, and ``W`` is the value that the caller gets back, such as a call or a future.
"""

import heapq
from collections.abc import Hashable, Iterable
from typing import Final, Generic, TypeVar

P = TypeVar("P", bound=Hashable)
W = TypeVar("W")
_SLACK: Final = 64


class _Wait(Generic[P, W]):
    """One delayed fetch, which waits for its partitions to gain ``lacking_bytes``. ``over`` is set once the wait has
    ended, for any reason."""

    __slots__ = ("lacking_bytes", "over", "partitions", "read_committed", "waiter")

    def __init__(self, waiter: W, partitions: tuple[P, ...], lacking_bytes: int, read_committed: bool) -> None:
        self.waiter = waiter
        self.partitions = partitions
        self.lacking_bytes = lacking_bytes
        self.read_committed = read_committed
        self.over = False


class FetchWaits(Generic[P, W]):
    __slots__ = ("_by_deadline", "_by_partition", "_count", "_sequence", "_waits_max")

    def __init__(self, waits_max: int) -> None:
        self._waits_max = waits_max
        self._count = 0
        self._sequence = 0
        # The inner dict is an ordered set, so that a partition's waits become ready in arrival order.
        self._by_partition: dict[P, dict[_Wait[P, W], None]] = {}
        self._by_deadline: list[tuple[float, int, _Wait[P, W]]] = []

    def __len__(self) -> int:
        return self._count

    @property
    def has_room(self) -> bool:
        return self._count < self._waits_max

    @property
    def next_deadline(self) -> float | None:
        """The monotonic time in seconds at which ``expire`` must next be called, or None if no fetch is waiting."""
        while self._by_deadline and self._by_deadline[0][2].over:
            heapq.heappop(self._by_deadline)
        return self._by_deadline[0][0] if self._by_deadline else None

    def add(
        self, waiter: W, partitions: Iterable[P], *, lacking_bytes: int, deadline: float, read_committed: bool = False
    ) -> None:
        """Register a delayed fetch. It waits until its partitions have enough new data, or until ``deadline``.

        ``lacking_bytes`` is how much it needs: the fetch's minimum size minus the bytes already available. The caller
        gets ``waiter`` back when the wait ends.
        """
        assert self.has_room and lacking_bytes > 0
        distinct = tuple(partitions)
        if len(distinct) > 1:
            distinct = tuple(dict.fromkeys(distinct))
        wait = _Wait(waiter, distinct, lacking_bytes, read_committed)
        for partition in wait.partitions:
            self._by_partition.setdefault(partition, {})[wait] = None
        self._sequence += 1
        heapq.heappush(self._by_deadline, (deadline, self._sequence, wait))
        self._count += 1

    def gained(self, partition: P, size_bytes: int, stable_bytes: int) -> list[W]:
        """Record that a partition has ``size_bytes`` more to read, or ``stable_bytes`` more for read_committed
        consumers. Remove and return the delayed fetches that now have enough data."""
        if not self._count:
            return []
        waits = self._by_partition.get(partition)
        if not waits:
            return []
        ready = []
        for wait in waits:
            wait.lacking_bytes -= stable_bytes if wait.read_committed else size_bytes
            if wait.lacking_bytes <= 0:
                ready.append(wait)
        return self._finish(ready)

    def failed(self, partition: P) -> list[W]:
        """Remove and return all delayed fetches on a partition, so that they get an immediate response. Call this when
        the partition has an error or a new log start offset."""
        return self._finish(list(self._by_partition.get(partition, ())))

    def expire(self, now: float) -> list[W]:
        """Remove and return the delayed fetches whose deadline has passed, earliest first."""
        expired = []
        while self._by_deadline and self._by_deadline[0][0] <= now:
            wait = heapq.heappop(self._by_deadline)[2]
            if not wait.over:
                expired.append(wait)
        return self._finish(expired)

    def close(self) -> list[W]:
        """Remove and return all delayed fetches, because the leader process is stopping."""
        return self._finish([wait for _, _, wait in sorted(self._by_deadline) if not wait.over])

    def validate(self) -> None:
        waits = {wait for _, _, wait in self._by_deadline if not wait.over}
        assert len(waits) == self._count <= self._waits_max
        assert len(self._by_deadline) <= 2 * self._count + _SLACK
        for partition, members in self._by_partition.items():
            assert members and all(wait in waits and partition in wait.partitions for wait in members), partition
        assert all(wait in self._by_partition[partition] for wait in waits for partition in wait.partitions)

    def _finish(self, waits: list[_Wait[P, W]]) -> list[W]:
        for wait in waits:
            wait.over = True
            for partition in wait.partitions:
                members = self._by_partition[partition]
                del members[wait]
                if not members:
                    del self._by_partition[partition]
        self._count -= len(waits)
        if len(self._by_deadline) > 2 * self._count + _SLACK:
            # Waits that finish early leave their entries in the heap. Purge them once enough have accumulated.
            self._by_deadline = [item for item in self._by_deadline if not item[2].over]
            heapq.heapify(self._by_deadline)
        return [wait.waiter for wait in waits]
