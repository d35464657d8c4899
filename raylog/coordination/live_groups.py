"""The in-memory state of a group coordinator: its groups and their offsets.

A new coordinator builds this state by replaying its ``__consumer_offsets`` partition. When that partition grows too
large, the state is encoded as records again, so that the older records can be deleted.
"""

from collections import Counter
from collections.abc import Iterator

from raylog.coordination import homes
from raylog.coordination.classic.group import ClassicGroup
from raylog.coordination.consumer.group import ConsumerGroup
from raylog.coordination.effects import KeyValue
from raylog.coordination.group import EpochGroup, Group
from raylog.coordination.marker_fence import MarkerFence
from raylog.coordination.offsets import GroupOffsets, KnownTopic
from raylog.coordination.records import (
    GENERATION,
    HOME,
    FenceKey,
    GroupKey,
    Home,
    HomeKey,
    OffsetKey,
    Part,
    PendingKey,
    RecordKey,
    decode_key,
    decode_offset,
    decode_pending,
    encode_key,
    encode_offset,
    encode_pending,
)
from raylog.coordination.share.group import ShareGroup
from raylog.coordination.streams.group import StreamsGroup

_NO_OFFSETS = GroupOffsets()
_KINDS: dict[str, type[Group]] = {kind.type: kind for kind in (ClassicGroup, ConsumerGroup, StreamsGroup)}


class LiveGroups:
    def __init__(self) -> None:
        self.groups: dict[str, Group] = {}
        self.offsets: dict[str, GroupOffsets] = {}
        self.topics: Counter[KnownTopic] = Counter()
        """For each topic, the number of offsets and share group partitions that refer to it."""
        self.homes: dict[str, Home] = {}
        """Which cluster coordinates each group that is in a link's source cluster or has moved here from one."""
        self.groups_of: dict[int, dict[str, None]] = {}
        """For each producer id, the groups that may have offsets staged in its transaction, as an ordered set."""
        self.fence = MarkerFence()

    def offsets_of(self, group_id: str) -> GroupOffsets:
        found = self.offsets.get(group_id)
        if found is None:
            found = self.offsets[group_id] = GroupOffsets(topics=self.topics)
        return found

    def new_group(self, group_type: str, group_id: str) -> Group:
        """Create an empty group, replacing any existing group with this id."""
        group = ShareGroup(group_id, self.topics) if group_type == ShareGroup.type else _KINDS[group_type](group_id)
        self.groups[group_id] = group
        return group

    # Reading the log

    def replay(self, key: bytes, value: bytes | None) -> None:
        """Restore group metadata or an offset from one ``__consumer_offsets`` record, while the coordinator loads.
        Unknown record types are ignored. Raises CorruptError if the record is malformed."""
        found = decode_key(key)
        match found:
            case None:
                return
            case GroupKey(part=Part.GENERATION):
                self._replay_classic(found.group_id, value)
            case GroupKey():
                self._replay_epochs(found, value)
            case HomeKey():
                homes.replay(self.homes, found.group_id, None if value is None else HOME.decode(value))
            case PendingKey():
                self._replay_pending(found, value)
            case OffsetKey() if value is not None:
                self.offsets_of(found.group_id).put(found.topic, found.partition, decode_offset(value))
            case OffsetKey():
                self.offsets_of(found.group_id).forget(found.topic, found.partition)
            case FenceKey():
                self.fence.replay(found, value)

    def _replay_classic(self, group_id: str, value: bytes | None) -> None:
        if value is not None:
            self.groups[group_id] = ClassicGroup.from_record(group_id, GENERATION.decode(value), value)
        elif isinstance(self.groups.get(group_id), ClassicGroup):
            del self.groups[group_id]

    def _replay_epochs(self, key: GroupKey, value: bytes | None) -> None:
        group = self.groups.get(key.group_id)
        if group is None or group.type != key.group_type:
            if value is None:
                return
            group = self.new_group(key.group_type, key.group_id)
        assert isinstance(group, EpochGroup), key
        group.replay(key.part, key.of, value)

    def _replay_pending(self, key: PendingKey, value: bytes | None) -> None:
        offsets = self.offsets_of(key.group_id)
        if value is None:
            offsets.unstage(key.producer_id, key.topic, key.partition)
            return
        epoch, staged = decode_pending(value)
        self.groups_of.setdefault(key.producer_id, {})[key.group_id] = None
        offsets.stage(key.producer_id, epoch, key.topic, key.partition, staged)

    def loaded(self) -> None:
        """Finish replaying the log: drop groups that have no state left, and create an empty classic group for each
        group id that has only offsets."""
        for group_id in [group_id for group_id, offsets in self.offsets.items() if not offsets]:
            del self.offsets[group_id]
        for group_id in [group_id for group_id, group in self.groups.items() if not group.has_content]:
            del self.groups[group_id]
        for group_id in self.offsets:
            # Offsets without a group come from a consumer that assigns its partitions itself.
            self.groups.setdefault(group_id, ClassicGroup(group_id))

    # Rewriting the log

    def records(self) -> Iterator[KeyValue]:
        """Yield the current state of all groups as log records, so that they can replace the coordinator's older
        records. Each value is encoded only when it is yielded, and so includes changes made during the iteration."""
        for name in dict.fromkeys([*self.groups, *self.homes]):
            for key in self._keys(name):
                if (value := self._value(key)) is not None:
                    yield KeyValue(encode_key(key), value)
        yield from self.fence.records()

    def _keys(self, name: str) -> list[RecordKey]:
        """Return the keys of all records of a group, including its offsets."""
        group, own = self.groups.get(name), self.offsets.get(name, _NO_OFFSETS)
        keys: list[RecordKey] = [] if group is None else [*group.record_keys()]
        keys += (OffsetKey(name, topic, partition) for topic, partition, _ in own.items())
        keys += (
            PendingKey(name, producer_id, *place) for producer_id, staged in own.pending.items() for place in staged
        )
        if name in self.homes:
            keys.append(HomeKey(name))
        return keys

    def _value(self, key: RecordKey) -> bytes | None:
        """Encode the current offset or group metadata that ``key`` identifies, as the value of a ``__consumer_offsets``
        record. Return None if that state has been deleted."""
        name, own = key.group_id, self.offsets.get(key.group_id, _NO_OFFSETS)
        match key:
            case OffsetKey() if committed := own.get(key.topic, key.partition):
                return encode_offset(committed)
            case PendingKey() if staged := own.staged(key.producer_id, key.topic, key.partition):
                return encode_pending(*staged)
            case HomeKey() if name in self.homes:
                return HOME.encode(self.homes[name])
            # The group's type may have changed since the key was listed.
            case GroupKey() if name in self.groups and self.groups[name].type == key.group_type:
                return self.groups[name].value(key.part, key.of)
        return None

    def validate(self) -> None:
        for group_id, group in self.groups.items():
            assert group_id == group.group_id
            group.validate()
        assert self.offsets.keys() <= self.groups.keys(), "offsets belong to an unknown group"
        topics: Counter[KnownTopic] = Counter()
        for offsets in self.offsets.values():
            offsets.validate()
            topics += offsets.recounted()
        for group in self.groups.values():
            if isinstance(group, ShareGroup):
                topics.update((own.topic, place.topic_id) for place, own in group.partitions.items())
        assert topics == self.topics, "the offsets of a topic are miscounted"
