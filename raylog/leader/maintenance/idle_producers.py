"""Drops the state of idle producers: after ``producer.id.expiration.ms``, or earlier if the leader has too many."""

from raylog.leader.environment import Environment
from raylog.leader.maintenance.stopped_work import StoppedWork, Work
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.model.runtime.clock import yielding
from raylog.model.settings.config_key import UNLIMITED
from raylog.partition.producer_limit import ProducerLimit


class IdleProducers:
    def __init__(self, environment: Environment, partitions: HostedPartitions, stopped: StoppedWork) -> None:
        self._clock = environment.clock
        self._partitions = partitions
        self._stopped = stopped
        self._limit = ProducerLimit(environment.limits.leader.producers_max)
        self._to_count = partitions.work_list(lambda hosted: self._limit.remove(hosted.core))
        self._to_expire = partitions.work_list()

    async def evict(self) -> None:
        """Enforce ``leader.producers_max``. A new producer counts once its first batch is durable."""
        async for hosted in yielding(self._to_count.take(), self._clock):
            self._limit.update(hosted.core)
        async for core in yielding(self._limit.evict(), self._clock):
            self._partitions[core.partition].mark_changed()

    async def expire(self) -> None:
        """Drop expired producers. This reads all producers of each partition that has changed or is due."""
        async for hosted in yielding(self._to_expire.take(self._clock.wall_ms()), self._clock):
            if self._stopped.allows(Work.PRODUCER_EXPIRY, hosted.partition):
                with self._stopped.guard(Work.PRODUCER_EXPIRY, hosted.partition):
                    self._expire(hosted, self._clock.wall_ms())

    def _expire(self, hosted: HostedPartition, now_ms: int) -> None:
        due_ms = hosted.core.next_producer_expiry_ms(now_ms)
        if due_ms <= now_ms:
            hosted.mark_changed()
            hosted.core.expire_producers(now_ms)
        elif due_ms < UNLIMITED:
            self._to_expire.add_at(hosted, due_ms)
