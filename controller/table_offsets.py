"""Passes the committed offsets of Iceberg tables to the leaders, which hold back retention and log compaction there.

The tables themselves store the offsets, so the controller keeps them only in memory. After a restart it sends none for
a table until a task has read them again, and the leaders keep those that they have.
"""

import math
import sys
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from raylog.controller.context import Context
from raylog.controller.leaders.leader_service import registration
from raylog.controller.metadata.changes import MetadataChanges
from raylog.controller.metadata.entities import TopicState
from raylog.controller.metadata.indexes import Trait
from raylog.model.ids import LeaderId, LogEpoch, TopicId, TopicPartition
from raylog.model.settings.topic_config import has_table
from raylog.model.tables import Baseline

_BASELINES_S_MAX: Final = 15.0
"""How long a new table waits for its baselines. Leaders that are down report none."""
_POLL_S: Final = 0.1


@dataclass(slots=True)
class _Table:
    """A topic's table, from when it is enabled until it is disabled."""

    offsets: Mapping[int, int] | None = None
    """None if unknown. A missing partition is at 0."""
    baselines: dict[int, Baseline] = field(default_factory=dict)
    """Kept until the table has its first offset, by when it stores them itself."""
    enabled_s: float = -math.inf


@dataclass(slots=True)
class _Leader:
    sequence: int = -1
    changed: dict[TopicId, set[int]] = field(default_factory=dict)
    """The partitions whose offsets have changed since the leader's last call."""
    held_bytes: dict[TopicId, int] = field(default_factory=dict)


class TableOffsets:
    def __init__(self, context: Context, wake_up: Callable[[Iterable[LeaderId]], None]) -> None:
        """``wake_up`` restarts leaders that were stopped for being idle."""
        self._metadata = context.metadata
        self._clock = context.clock
        self._writes_tables = context.writes_tables
        self._wake_up = wake_up
        self._tables = {topic.topic_id: _Table() for topic in context.metadata.durable.topics_with(Trait.TABLE)}
        self._leaders: dict[LeaderId, _Leader] = {}

    def committed(self, changes: MetadataChanges) -> None:
        """Follow the tables that a slot of the metadata log has enabled or disabled."""
        for topic_id in changes.reconfigured:
            topic = self._metadata.durable.topics.get(topic_id)
            if topic is not None and has_table(topic.configs):
                if topic_id not in self._tables:
                    self._enable(topic)
            elif self._tables.pop(topic_id, None):
                for leader in self._leaders.values():
                    leader.changed.pop(topic_id, None)

    def _enable(self, topic: TopicState) -> None:
        new = {number: (0, 0) for number, partition in enumerate(topic.partitions) if not partition.was_led}
        table = self._tables[topic.topic_id] = _Table(baselines=new, enabled_s=self._clock.monotonic())
        # A leader may have missed that the table was disabled, and still have its earlier offsets.
        self._record(topic.topic_id, table, {})

    def recorder(self, topic_id: TopicId) -> Callable[[Mapping[int, int]], None]:
        """Return the function that takes all of a table's offsets from a task that starts now. Offsets may decrease,
        if the table was dropped or rolled back. They are ignored once the table has been disabled."""
        return partial(self._record, topic_id, self._tables.get(topic_id))

    def _record(self, topic_id: TopicId, table: _Table | None, offsets: Mapping[int, int]) -> None:
        if table is None or table is not self._tables.get(topic_id) or offsets == table.offsets:
            return
        before, table.offsets = table.offsets, offsets
        if offsets:
            table.baselines = {}
        partitions = self._metadata.durable.topics[topic_id].partitions
        changed = range(len(partitions)) if before is None else dict(before.items() ^ offsets.items())
        holding = set()
        for number in changed:
            if 0 <= number < len(partitions) and (leader := self._leaders.get(partitions[number].leader_id)):
                leader.changed.setdefault(topic_id, set()).add(number)
                if topic_id in leader.held_bytes:
                    holding.add(partitions[number].leader_id)
        self._wake_up(holding)

    async def sync_table_holds(
        self,
        leader_id: LeaderId,
        log_epoch: LogEpoch,
        sequence: int,
        baselines: Mapping[TopicPartition, Baseline],
        held_bytes: Mapping[TopicId, int],
    ) -> dict[TopicPartition, int] | None:
        registration(self._metadata.planned, leader_id, log_epoch)  # reject a fenced leader
        leader = self._leaders.setdefault(leader_id, _Leader())
        if sequence not in (0, leader.sequence + 1):
            return None
        leader.sequence, wanted = sequence, list(baselines)
        if sequence:
            wanted += (TopicPartition(id_, number) for id_, numbers in leader.changed.items() for number in numbers)
            leader.changed = {}
        else:  # the changes stay, because this may be a delayed call whose response is not awaited
            leader.held_bytes = {}
        for topic_id, size_bytes in held_bytes.items():
            leader.held_bytes[topic_id] = size_bytes
            if not size_bytes:
                del leader.held_bytes[topic_id]
        for (topic_id, number), baseline in baselines.items():
            if (table := self._tables.get(topic_id)) and not table.offsets:
                table.baselines.setdefault(number, baseline)
        return {partition: offset for partition in wanted if (offset := self._offset(partition)) is not None}

    def _offset(self, partition: TopicPartition) -> int | None:
        if not self._writes_tables:
            return sys.maxsize
        table = self._tables.get(partition.topic_id)
        return None if table is None or table.offsets is None else table.offsets.get(partition.partition, 0)

    async def baselines(self, topic_id: TopicId) -> dict[int, Baseline]:
        """Return the baselines that leaders have reported for a table that has no offsets yet."""
        while (table := self._tables.get(topic_id)) and not table.offsets:
            is_complete = len(table.baselines) == len(self._metadata.durable.topics[topic_id].partitions)
            if is_complete or self._clock.monotonic() >= table.enabled_s + _BASELINES_S_MAX:
                return dict(table.baselines)
            await self._clock.sleep(_POLL_S)
        return {}

    def held_bytes(self, topic_id: TopicId) -> int:
        leaders = filter(None, map(self._leaders.get, self._metadata.durable.leaders_of(topic_id)))
        return sum(leader.held_bytes.get(topic_id, 0) for leader in leaders)

    def total_held_bytes(self) -> int:
        state = self._metadata.durable  # a leader without partitions may be stopped before its last report
        return sum(sum(one.held_bytes.values()) for id_, one in self._leaders.items() if state.partition_count(id_))
