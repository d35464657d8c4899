"""Indexes of the topics and partitions in the metadata, so that a query costs as much as its result."""

from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from enum import Enum, auto

from raylog.controller.metadata.entities import PartitionState, TopicState
from raylog.model.ids import LeaderId, TopicId, TopicPartition
from raylog.model.settings.topic_config import has_table, wants_dedicated_leaders


class Trait(Enum):
    """A property of a topic that some component must find without visiting the other topics."""

    INTERNAL = auto()
    CHANGING_WAL = auto()
    TABLE = auto()
    DEDICATED = auto()


def collision_key(name: str) -> str:
    """Return the topic name with '.' replaced by '_'. Two topics may not have the same result, because Kafka's metric
    names do not distinguish those characters."""
    return name.replace(".", "_")


@dataclass(slots=True)
class Multimap[K, V]:
    """Maps each key to its members, in the order of their arrival, and counts how often each member was added."""

    groups: dict[K, dict[V, int]] = field(default_factory=dict)
    total: int = 0
    """The sum of all counts."""

    def of(self, key: K) -> Mapping[V, int]:
        """Return the key's members with their counts. The result is valid only until the next change."""
        return self.groups.get(key) or {}

    def count(self, key: K, member: V, step: int) -> None:
        """Add ``step`` to a member's count. A member is removed at zero, and a key with its last member."""
        members = self.groups.setdefault(key, {})
        self.total += step
        if count := members.get(member, 0) + step:
            members[member] = count
        elif len(members) > 1:
            del members[member]
        else:
            del self.groups[key]

    def copy(self) -> Multimap[K, V]:
        return Multimap({key: members.copy() for key, members in self.groups.items()}, self.total)


@dataclass(slots=True)
class Indexes:
    """The values that ``MetadataState`` derives from its topics. It reports each change, with None for an entry that is
    created or deleted. The new value is counted before the old one is removed, so that members keep their order."""

    led: Multimap[LeaderId, TopicPartition] = field(default_factory=Multimap)
    unadopted: Multimap[LeaderId, TopicPartition] = field(default_factory=Multimap)
    leaving: Multimap[LeaderId, TopicPartition] = field(default_factory=Multimap)
    """Partitions with a pending move, by current leader."""
    expected: Multimap[LeaderId, TopicPartition] = field(default_factory=Multimap)
    """Partitions with a pending move, by target leader."""
    leader_topics: Multimap[LeaderId, TopicId] = field(default_factory=Multimap)
    leader_targets: Multimap[LeaderId, LeaderId] = field(default_factory=Multimap)
    topic_leaders: Multimap[TopicId, LeaderId] = field(default_factory=Multimap)
    topic_targets: Multimap[TopicId, LeaderId] = field(default_factory=Multimap)
    topic_adopters: Multimap[TopicId, LeaderId] = field(default_factory=Multimap)
    """The leaders that have yet to adopt partitions of each topic."""
    names: Multimap[str, str] = field(default_factory=Multimap)
    """Topic names by ``collision_key``."""
    traits: Multimap[Trait, TopicId] = field(default_factory=Multimap)
    linked: Multimap[str, TopicId] = field(default_factory=Multimap)
    followed: Multimap[str, TopicId] = field(default_factory=Multimap)

    def copy(self) -> Indexes:
        return Indexes(*(getattr(self, each.name).copy() for each in fields(self)))

    def topic_changed(self, before: TopicState | None, after: TopicState | None) -> None:
        """Follow a change of a topic's own fields. Its partitions are reported separately."""
        if after is not None:
            self._count_topic(after, 1)
        if before is not None:
            self._count_topic(before, -1)

    def partition_changed(
        self, partition: TopicPartition, before: PartitionState | None, after: PartitionState | None
    ) -> None:
        has_same_leader = before is not None and after is not None and before.leader_id == after.leader_id
        for state, step in ((after, 1), (before, -1)):
            if state is not None:
                if not has_same_leader:
                    self._count_leadership(partition, state.leader_id, step)
                self._count_transfer(partition, state, step)

    def _count_topic(self, topic: TopicState, step: int) -> None:
        self.names.count(collision_key(topic.name), topic.name, step)
        if topic.link:
            self.linked.count(topic.link, topic.topic_id, step)
        if topic.followed_by:
            self.followed.count(topic.followed_by, topic.topic_id, step)
        for trait, applies in (
            (Trait.INTERNAL, topic.internal),
            (Trait.CHANGING_WAL, bool(topic.next_wal)),
            (Trait.TABLE, has_table(topic.configs)),
            (Trait.DEDICATED, wants_dedicated_leaders(topic.configs)),
        ):
            if applies:
                self.traits.count(trait, topic.topic_id, step)

    def _count_leadership(self, partition: TopicPartition, leader_id: LeaderId, step: int) -> None:
        self.led.count(leader_id, partition, step)
        self.leader_topics.count(leader_id, partition.topic_id, step)
        self.topic_leaders.count(partition.topic_id, leader_id, step)

    def _count_transfer(self, partition: TopicPartition, state: PartitionState, step: int) -> None:
        if state.epoch_base is None:
            self.unadopted.count(state.leader_id, partition, step)
            self.topic_adopters.count(partition.topic_id, state.leader_id, step)
        if state.moving_to is not None:
            self.leaving.count(state.leader_id, partition, step)
            self.expected.count(state.moving_to, partition, step)
            self.leader_targets.count(state.leader_id, state.moving_to, step)
            self.topic_targets.count(partition.topic_id, state.moving_to, step)
