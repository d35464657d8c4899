"""Bounds the producer state of all partitions of one leader process.

The retry of an evicted producer would be written a second time, so the longest-idle producers go first, whichever
partition they are in. Idleness is measured by the broker's append times, which survive restarts and moves.
"""

import math
from collections.abc import Iterator, Sequence

from raylog.model.runtime.deadlines import Deadlines
from raylog.partition.partition import Partition

_HEADROOM_PART = 200
"""An eviction also frees this part of the limit, so that a trickle of new producers rarely causes another one."""


class ProducerLimit:
    """Keeps a running total of producers, and orders the partitions by their longest-idle one."""

    def __init__(self, count_max: int) -> None:
        self._count_max = count_max
        self._counts: dict[Partition, int] = {}
        self._total = 0
        self._idle_since: Deadlines[Partition] = Deadlines()

    def update(self, partition: Partition) -> None:
        """Take account of a partition that is new, or whose producers, high watermark or flushed end have changed."""
        self._total += partition.producer_count - self._counts.get(partition, 0)
        self._counts[partition] = partition.producer_count
        self._idle_since.set(partition, _longest_idle(partition)[0])

    def remove(self, partition: Partition) -> None:
        self._total -= self._counts.pop(partition, 0)
        self._idle_since.set(partition, math.inf)

    def evict(self) -> Iterator[Partition]:
        """Evict the longest-idle producers if there are too many, and yield the partition of each. Producers with an
        open transaction or an unflushed batch are kept regardless. The partitions may change between two steps."""
        if self._total <= self._count_max:
            return
        target = self._count_max - self._count_max // _HEADROOM_PART
        while self._total > target and (partition := self._idle_since.first()) is not None:
            since_ms, producer_id = _longest_idle(partition)
            if since_ms > self._idle_since.get(partition):  # the expected producer has written again
                self._idle_since.set(partition, since_ms)
                continue
            partition.evict_producer(producer_id)
            self.update(partition)
            yield partition


def limit_producers(partitions: Sequence[Partition], count_max: int) -> None:
    """Apply the limit once, to partitions whose changes are not tracked."""
    if sum(partition.producer_count for partition in partitions) <= count_max:
        return
    limit = ProducerLimit(count_max)
    for partition in partitions:
        limit.update(partition)
    for _ in limit.evict():
        pass


def _longest_idle(partition: Partition) -> tuple[float, int]:
    return next(partition.idle_producers(), (math.inf, -1))
