"""A registry of fetches that wait for bytes, an error or their deadline. It has no tasks or timers of its own.

- A wait is ready when its partitions have gained the bytes that it lacks, when one of them fails (moved, deleted, truncated by
  DeleteRecords), or when its deadline passes. It is returned once, and then forgotten.
- An event of a partition costs O(waits of that partition). Only a busy partition with thousands of waits is expensive.
- The registry is bounded. The shell answers a fetch at once if it cannot be added (``has_room``).

``P`` is whatever stands for a partition, and ``W`` whatever the shell wants to get back, such as a call or a future.
"""

import heapq
from collections.abc import Hashable, Iterable
from dataclasses import dataclass
from typing import Generic, TypeVar

P = TypeVar("P", bound=Hashable)
W = TypeVar("W")
_SLACK = 64


@dataclass(slots=True, eq=False)
class _Wait(Generic[P, W]):
    """One waiting fetch. It is ``over`` once it was returned."""

    waiter: W
    partitions: tuple[P, ...]
    lacking_bytes: int
    read_committed: bool
    over: bool = False


class FetchWaits(Generic[P, W]):
    __slots__ = ("_by_deadline", "_by_partition", "_count", "_sequence", "_waits_max")

    def __init__(self, waits_max: int) -> None:
        self._waits_max = waits_max
        self._count = 0
        self._sequence = 0
        # A dict serves as an ordered set, as waits of a partition become ready in the order in which they came.
        self._by_partition: dict[P, dict[_Wait[P, W], None]] = {}
        self._by_deadline: list[tuple[float, int, _Wait[P, W]]] = []

    def __len__(self) -> int:
        return self._count

    @property
    def has_room(self) -> bool:
        return self._count < self._waits_max

    @property
    def next_deadline(self) -> float | None:
        """When ``expire`` is due next, in the clock's monotonic seconds. None: nothing waits."""
        while self._by_deadline and self._by_deadline[0][2].over:
            heapq.heappop(self._by_deadline)
        return self._by_deadline[0][0] if self._by_deadline else None

    def add(
        self, waiter: W, partitions: Iterable[P], *, lacking_bytes: int, deadline: float, read_committed: bool = False
    ) -> None:
        """Wait until ``partitions`` have gained ``lacking_bytes``, or until ``deadline``. That is the fetch's minimum less the
        bytes that are there."""
        assert self.has_room and lacking_bytes > 0
        wait = _Wait(waiter, tuple(dict.fromkeys(partitions)), lacking_bytes, read_committed)
        for partition in wait.partitions:
            self._by_partition.setdefault(partition, {})[wait] = None
        self._sequence += 1
        heapq.heappush(self._by_deadline, (deadline, self._sequence, wait))
        self._count += 1

    def gained(self, partition: P, size_bytes: int, stable_bytes: int) -> list[W]:
        """The high watermark has passed ``size_bytes`` of batches, and the last stable offset ``stable_bytes``. Returns the
        waits that are ready."""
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
        """The partition has an answer of its own now, such as an error or another log start. All its waits are ready."""
        return self._finish(list(self._by_partition.get(partition, ())))

    def expire(self, now: float) -> list[W]:
        """The waits whose deadline has passed, the earliest first."""
        expired = []
        while self._by_deadline and self._by_deadline[0][0] <= now:
            wait = heapq.heappop(self._by_deadline)[2]
            if not wait.over:
                expired.append(wait)
        return self._finish(expired)

    def close(self) -> list[W]:
        """Returns all waits, as the leader stops."""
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
                members.pop(wait, None)
                if not members:
                    del self._by_partition[partition]
        self._count -= len(waits)
        if len(self._by_deadline) > 2 * self._count + _SLACK:
            # Waits that were answered early leave their deadlines behind. These are removed here once there are enough
            # of them to be worth it.
            self._by_deadline = [item for item in self._by_deadline if not item[2].over]
            heapq.heapify(self._by_deadline)
        return [wait.waiter for wait in waits]
