"""Adds partitions to this leader and removes them, through events in its fenced log, and applies their topic settings.

An event takes effect when its slot is durable, so a checkpoint at that slot contains exactly the state that a replay
would produce.

The exception is a *takeover*: the adoption of a partition that moves here from another leader. That partition is served
while the event is still being written. This is safe because the event precedes the partition's batches in the WAL, so
none of them is acknowledged before the event is durable. Checkpoints omit the partition until the event's slot is
durable.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from itertools import groupby
from operator import itemgetter

from raylog.leader.environment import Environment
from raylog.leader.flush.flusher import Flusher
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.leader.write.append import Appender
from raylog.leader_log.handover_reader import takeover_event
from raylog.leader_log.releases import Releases
from raylog.model.admin import Assignment, LeaderAssignments, TakenFrom
from raylog.model.errors import InvalidError
from raylog.model.ids import LeaderEpoch, LogEpoch
from raylog.model.runtime.clock import yielding
from raylog.model.runtime.logs import fields
from raylog.model.settings.topic_config import TABLE, has_table
from raylog.partition.config import PartitionConfig, config_of
from raylog.partition.flushed_state import PartitionSnapshot
from raylog.partition.partition import Partition
from raylog.storage.slot_events import Adopt, HandOver, Release, TakeOver, WalPosition

_STEP_PARTITIONS = 256


class Adoptions:
    def __init__(
        self,
        environment: Environment,
        partitions: HostedPartitions,
        releases: Releases,
        log_epoch: LogEpoch,
        appender: Appender,
        flusher: Flusher,
    ) -> None:
        self._clock = environment.clock
        self._logger = environment.logger
        self._partitions = partitions
        self._releases = releases
        self._log_epoch = log_epoch
        self._appender = appender
        self._flusher = flusher
        self._broker_configs: Mapping[str, str] | None = None
        """The cluster's broker settings, or None until the controller has sent them."""
        self._has_new_defaults = False
        self._invalid_topics: set[str] = set()
        """Topics whose invalid settings have already been logged."""

    def configure(
        self, assignments: LeaderAssignments, on_broker_configs: Callable[[Mapping[str, str]], None]
    ) -> list[HostedPartition]:
        """Apply the topic and broker settings in ``assignments``, and return the partitions whose topic settings have
        changed. Calls ``on_broker_configs`` the first time, and whenever the broker settings change.
        ``apply_new_defaults`` must follow."""
        changed: dict[HostedPartition, dict[str, str]] = {}
        for topic_id, configs in assignments.topic_configs.items():
            changed.update(dict.fromkeys(self._partitions.of_topic(topic_id).values(), configs))
        for partition, configs in assignments.partition_configs():
            hosted = self._partitions.get(partition)
            if hosted is not None and hosted.configs != configs:
                changed[hosted] = configs
        is_first = self._broker_configs is None
        if assignments.broker_configs != self._broker_configs:
            self._broker_configs = dict(assignments.broker_configs)
            self._has_new_defaults = not is_first
            self._invalid_topics.clear()
            on_broker_configs(self._broker_configs)
        self._apply_configs(changed.items())
        if is_first:  # without yielding, because retention starts now, and must not see the built-in defaults
            self._apply_configs((hosted, hosted.configs) for hosted in self._partitions)
        return list(changed)

    async def apply_new_defaults(self) -> None:
        """Apply the broker settings to all partitions, if ``configure`` has received new ones. Requests are served
        meanwhile."""
        if self._has_new_defaults:
            self._has_new_defaults = False
            everything = list(self._partitions)
            async for start in yielding(range(0, len(everything), _STEP_PARTITIONS), self._clock):
                self._apply_configs((hosted, hosted.configs) for hosted in everything[start : start + _STEP_PARTITIONS])

    def _apply_configs(self, partitions: Iterable[tuple[HostedPartition, dict[str, str]]]) -> None:
        for configs, run in groupby(partitions, itemgetter(1)):
            alike = [hosted for hosted, _ in run]
            config = self._config(alike[0].topic_name, configs)
            for hosted in alike:
                hosted.configure(configs, config)

    def adopt(self, a: Assignment) -> asyncio.Future[None]:
        """Write the adoption of a newly created partition, at leader epoch 0, to this leader's fenced log. Return a
        future that resolves once the adoption is durable and the partition is being served."""
        event = Adopt(
            partition=a.partition, epoch_base=-self._log_epoch, topic_name=a.topic_name, configs=dict(a.configs)
        )
        return self._flusher.write(event)

    def take_over(self, a: Assignment, source: TakenFrom, state: PartitionSnapshot) -> asyncio.Future[None]:
        """Take over an existing partition and serve it immediately, starting from ``state``.

        The new leader epoch exceeds all of the partition's earlier ones. The future resolves when the takeover is in a
        durable slot.
        """
        event = takeover_event(a, source, self._log_epoch)
        written = self._appender.take_over(event, self._log_epoch)
        self._begin(event, state).is_adopted = False
        return written

    # Callbacks for events that have become durable

    def adopted(self, event: Adopt) -> None:
        """Start serving a new partition."""
        self._releases.readopted(event.partition)
        self._begin(event, None)

    def taken_over(self, event: TakeOver) -> None:
        self._releases.readopted(event.partition)
        self._partitions[event.partition].is_adopted = True

    def handed_over(self, event: HandOver) -> None:
        """Remove a partition that was handed over, and remember the release until the controller has recorded it."""
        hosted = self._partitions[event.partition]
        assert hosted.core.flushed_end_offset == event.end_offset, event
        self.released(event)
        self._releases.handed_over(event, hosted.core)

    def released(self, event: Release | HandOver) -> None:
        """Remove a released partition from this leader."""
        hosted = self._partitions.get_unreleased(event.partition)
        assert hosted is not None and not hosted.is_serving, event
        self._partitions.remove(hosted)

    def record_wal_position(self, position: WalPosition) -> None:
        self._releases.record_wal_position(position)

    def _begin(self, event: Adopt | TakeOver, state: PartitionSnapshot | None) -> HostedPartition:
        core = Partition(
            partition=event.partition,
            topic_name=event.topic_name,
            config=self._config(event.topic_name, event.configs),
            snapshot=state,
        )
        core.become_leader(LeaderEpoch(event.epoch_base + self._log_epoch))
        return self._partitions.open(core, epoch_base=event.epoch_base, configs=event.configs)

    def _config(self, topic_name: str, configs: Mapping[str, str]) -> PartitionConfig:
        try:
            return config_of(configs, self._broker_configs or {})
        except InvalidError as error:
            # The controller validated the settings, but perhaps by the rules of another release.
            if topic_name not in self._invalid_topics:  # log once per topic, not once per partition
                self._invalid_topics.add(topic_name)
                self._logger.error(
                    "a topic has invalid settings, using the defaults",
                    extra=fields(topic=topic_name, error=error),
                )
            return config_of({TABLE: "iceberg"} if has_table(configs) else {}, {})
