"""Bounds the producer state of all partitions of one leader process.

The retry of an evicted producer would be written a second time, so the longest-idle producers go first, whichever
partition they are in. Idleness is measured by the broker's append times, which survive restarts and moves.
"""

from collections.abc import Iterator, Sequence
from heapq import merge, nsmallest
from itertools import islice

from raylog.partition.partition import Partition

_HEADROOM_PART = 200
"""An eviction also frees this part of the limit, so that a trickle of new producers rarely causes another search."""


def limit_producers(partitions: Sequence[Partition], count_max: int) -> None:
    """Evict the longest-idle producers if there are more than ``count_max`` in total. Producers with an open
    transaction or an unflushed batch are kept regardless."""
    excess = sum(partition.producer_count for partition in partitions) - count_max
    if excess <= 0:
        return
    count = excess + count_max // _HEADROOM_PART
    oldest_ms = [partition.idle_producer_ms for partition in partitions]
    candidates = nsmallest(count, range(len(partitions)), key=oldest_ms.__getitem__)
    queues = [_idle(partitions[number], number) for number in candidates]
    for _, number, producer_id in list(islice(merge(*queues), count)):
        partitions[number].evict_producer(producer_id)


def _idle(partition: Partition, number: int) -> Iterator[tuple[int, int, int]]:
    return ((active_ms, number, producer_id) for active_ms, producer_id in partition.idle_producers())
