"""Confines an unexpected error in background work to the partition that caused it.

Such an error would recur after a restart, so ending the process would take all its partitions down for ever. Instead,
that kind of work stops for that partition, until its settings change or a leader opens it again.

Only steps that prepare a change are guarded. An error while an event is logged or applied leaves the leader's state in
doubt, and still ends the process.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from enum import StrEnum
from itertools import islice
from typing import Final, NamedTuple

from raylog.leader.environment import Environment
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.model.errors import FencedError
from raylog.model.ids import TopicPartition
from raylog.model.runtime.logs import fields
from raylog.partition.config import PartitionConfig

STOPPED: Final = "background work stopped after an unexpected error"
_SERIES_MAX: Final = 100


class Work(StrEnum):
    RETENTION = "retention"
    CLEANING = "log compaction"
    COMPACTION = "object compaction"
    SEALING = "index paging"
    ERASURE = "erasure"
    PRODUCER_EXPIRY = "producer expiry"


class _Stop(NamedTuple):
    hosted: HostedPartition
    config: PartitionConfig
    exception: str


class StoppedWork:
    def __init__(self, environment: Environment, partitions: HostedPartitions) -> None:
        self._environment = environment
        self._partitions = partitions
        self._stops: dict[tuple[Work, TopicPartition], _Stop] = {}
        self._has_changed = False

    def allows(self, work: Work, partition: TopicPartition) -> bool:
        return not self._stops or (work, partition) not in self._stops

    @contextmanager
    def guard(self, work: Work, partition: TopicPartition) -> Iterator[None]:
        """Stop this work for the partition if the block raises, and continue after the block."""
        try:
            yield
        except FencedError:
            raise
        except Exception as error:  # noqa: BLE001  (logged with its traceback)
            self.stop(work, partition, error)

    def stop(self, work: Work, partition: TopicPartition, error: Exception) -> None:
        hosted = self._partitions.get(partition)
        topic = partition.topic_id if hosted is None else hosted.topic_name
        where = fields(work=work.value, topic=topic, partition=partition.partition)
        self._environment.logger.error(STOPPED, exc_info=error, extra=where)
        if hosted is not None:
            self._stops[work, partition] = _Stop(hosted, hosted.core.config, type(error).__name__)
            self._has_changed = True

    def refresh(self) -> None:
        """Resume the work of partitions that have left or have new settings, and update the metric."""
        stops = {
            key: stop
            for key, stop in self._stops.items()
            if stop.hosted.is_serving and stop.hosted.core.config == stop.config
        }
        if self._has_changed or len(stops) < len(self._stops):
            for key, stop in self._stops.items():
                if key not in stops:
                    stop.hosted.mark_changed()
            self._stops, self._has_changed = stops, False
            self._environment.metrics.stopped_work.replace(
                {
                    (stop.hosted.topic_name, str(partition.partition), work.value, stop.exception): (1,)
                    for (work, partition), stop in islice(stops.items(), _SERIES_MAX)
                }
            )


def culprits[T](attempt: Callable[[Sequence[T]], object], items: Sequence[T]) -> list[tuple[T, Exception]]:
    """Find by bisection the items that make ``attempt`` raise, and return each with its error. Items that fail only
    together are all returned."""
    try:
        attempt(items)
    except Exception as error:  # noqa: BLE001  (returned to the caller)
        half = len(items) // 2
        found = culprits(attempt, items[:half]) + culprits(attempt, items[half:]) if half else []
        return found or [(item, error) for item in items]
    return []
