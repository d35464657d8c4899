"""Mutations of the guards that matter only with unusual topic settings or limits."""

from collections.abc import Iterator, Sequence
from unittest.mock import patch

from raylog.partition import cleaning
from raylog.partition.partition import Partition
from raylog.partition.producer_limit import ProducerLimit
from tests.sim.detection.mutation import mutation


@mutation(anomaly="int too large|format requires", needs=lambda shape: shape.has_extreme_topics)
def a_delete_horizon_fits_its_field() -> Iterator[None]:
    with patch.object(cleaning, "can_store_horizon", lambda *_: True):
        yield


@mutation(anomaly="^early cleaning:", needs=lambda shape: shape.has_extreme_topics)
def cleaning_stops_at_the_first_young_run() -> Iterator[None]:
    """Cleaning continues to the last old run instead."""

    def after_last_old_row(time_ms: int, timestamps: Sequence[int], start: int, end: int) -> int:
        return max((row + 1 for row in range(start, end) if timestamps[row] <= time_ms), default=start)

    with patch.object(cleaning, "_first_row_after", after_last_old_row):
        yield


@mutation(anomaly="^early eviction:", needs=lambda shape: shape.has_crowd)
def idle_producers_are_evicted_first() -> Iterator[None]:
    """The partitions with the most producers evict theirs instead, however recently those have written."""

    def share_equally(self: ProducerLimit) -> Iterator[Partition]:
        for _ in range(self._total - self._count_max):
            fullest = max(self._counts, key=lambda partition: partition.producer_count)
            fullest.evict_producer(fullest.producers()[0].producer_id)
            yield fullest

    with patch.object(ProducerLimit, "evict", share_equally):
        yield
