"""Drops the state of idle producers: after ``producer.id.expiration.ms``, or earlier if the leader has too many."""

from collections.abc import Mapping
from typing import Final

from raylog.leader.environment import Environment
from raylog.leader.maintenance.stopped_work import StoppedWork, Work
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.model.runtime.clock import yielding
from raylog.model.settings.config_key import UNLIMITED
from raylog.partition.config import config_of
from raylog.partition.producer_limit import ProducerLimit

_CHECK_INTERVAL_S_MAX: Final = 60


class IdleProducers:
    def __init__(self, environment: Environment, partitions: HostedPartitions, stopped: StoppedWork) -> None:
        self._clock = environment.clock
        self._partitions = partitions
        self._stopped = stopped
        self._limit = ProducerLimit(environment.limits.leader.producers_max)
        self._to_count = partitions.work_list(lambda hosted: self._limit.remove(hosted.core))
        self._to_expire = partitions.work_list()
        self.check_interval_s = _CHECK_INTERVAL_S_MAX
        """How often ``expire`` should run: after a tenth of the expiration time, between a second and a minute."""

    def configure(self, broker_configs: Mapping[str, str]) -> None:
        """Apply the cluster's broker settings. Raises InvalidError if one is invalid."""
        expiration_s = config_of({}, broker_configs).producer_id_expiration_ms // 1000
        self.check_interval_s = max(1, min(_CHECK_INTERVAL_S_MAX, expiration_s // 10))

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
