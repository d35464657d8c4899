"""The interface between the coordinator and a group of any type. The packages ``classic``, ``consumer``, ``share`` and
``streams`` implement it."""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar, Final

from kio.schema.errors import ErrorCode

from raylog.coordination.effects import KeyValue
from raylog.coordination.internal import ClientRequest
from raylog.coordination.known_cluster import KnownCluster, KnownTopics
from raylog.coordination.records import CommittedOffset, GroupKey, Part, encode_key
from raylog.protocol.kafka.offsets import OffsetCommitRequest, OffsetFetchRequestGroup, TxnOffsetCommitRequest
from raylog.protocol.layouts import Record

CommitRequest = OffsetCommitRequest | TxnOffsetCommitRequest

INITIAL_EPOCH: Final = 1
"""The epoch of a new group's empty assignment, as in Kafka. The first subscribed topic starts the next one."""


@dataclass(slots=True, eq=False)
class Group(ABC):
    type: ClassVar[str]
    """The group type, as ListGroups reports it."""
    group_id: str
    last_ref: int = field(default=0, kw_only=True)
    """The sequence number of the group's latest log append. Responses about the group wait until it is durable."""

    @property
    @abstractmethod
    def state_name(self) -> str:
        """Kafka's name for the group's state."""

    @property
    @abstractmethod
    def protocol(self) -> str:
        """The members' protocol type. Empty if the group only stores offsets."""

    @property
    @abstractmethod
    def is_empty(self) -> bool:
        """Whether the group has no members."""

    @property
    @abstractmethod
    def is_unused(self) -> bool:
        """Whether the group has no members and none about to join. It can then be deleted once it has no offsets."""

    @property
    @abstractmethod
    def has_content(self) -> bool:
        """Whether the group has any state besides offsets."""

    @abstractmethod
    def commit_error(self, event: ClientRequest[CommitRequest]) -> ErrorCode:
        """Return NONE if the sender may commit offsets now, or else the error to respond with."""

    def fetch_error(self, request: OffsetFetchRequestGroup) -> ErrorCode:
        """Return NONE if the sender may fetch offsets now, or else the error to respond with."""
        return ErrorCode.none

    def session_ms_after_commit(self, member_id: str) -> int | None:
        """Return the member's session timeout if an offset commit counts as a heartbeat, or else None."""
        return None

    @property
    def knows_topics(self) -> bool:
        """Whether the coordinator can tell which topics the members consume."""
        return True

    @abstractmethod
    def is_subscribed_to(self, topic: str) -> bool:
        """Return whether the group is, or might be, subscribed to a topic."""

    def subscribed_among(self, topics: Iterable[str]) -> set[str]:
        """Return those of the topics for which ``is_subscribed_to`` is true, in time linear in their number."""
        return {topic for topic in topics if self.is_subscribed_to(topic)}

    @abstractmethod
    def unused_since_ms(self, offset: CommittedOffset) -> int | None:
        """Return the time from which a committed offset's retention period is counted, or None if the offset must not
        expire yet. This is called only for topics that the group does not subscribe to."""

    # Persistence

    def key(self, part: Part, of: Any = "") -> GroupKey:
        return GroupKey(self.type, part, self.group_id, of)

    @abstractmethod
    def record_keys(self) -> Sequence[GroupKey]:
        """Return the keys of the group's metadata records, which exclude its offsets."""

    def record(self, key: GroupKey) -> KeyValue:
        """Encode the part of the group's current state that ``key`` identifies, as a ``__consumer_offsets`` record. The
        result is a tombstone if the group has no such part."""
        return KeyValue(encode_key(key), self.value(key.part, key.of))

    @abstractmethod
    def value(self, part: Part, of: Any) -> bytes | None:
        """Encode one part of the group's state as the value of a log record. Return None, meaning a tombstone, if the
        group has no such part."""

    @abstractmethod
    def erase(self) -> None:
        """Clear the in-memory copy of the group's persisted metadata, so that its records are next encoded as
        tombstones. This is used when a group is deleted or converted to another type. It does not remove members or
        committed offsets."""

    @abstractmethod
    def validate(self) -> None:
        """Assert the invariants that hold between events."""


@dataclass(slots=True, eq=False, kw_only=True)
class EpochGroup[M](Group):
    """The base class of consumer, share and streams groups, in which the coordinator computes an assignment per
    epoch."""

    records: ClassVar[Mapping[Part, Record[Any]]]
    members: dict[str, M] = field(default_factory=dict)
    epoch: int = 0
    """The group epoch, which increases when members, subscriptions or subscribed topics change. It is 0 until the
    first member joins."""
    metadata_hash: int = 0
    """A hash of the subscribed topics' ids and partition counts when this epoch began, used to detect topic changes."""
    assignment_epoch: int = 0
    """The epoch of the current target assignment. It may lag behind the group epoch."""
    assigned_ms: int = 0
    """When the target assignment was last computed. Not persisted."""
    seen_topics: int = -1
    """The topic metadata version against which ``metadata_hash`` was last checked. Not persisted."""

    @abstractmethod
    def subscribed(self) -> set[str]:
        """Return the names of all subscribed topics, whether or not they exist."""

    @property
    def protocol(self) -> str:
        return self.type

    @property
    def is_empty(self) -> bool:
        return not self.members

    @property
    def is_unused(self) -> bool:
        return not self.members

    @property
    def has_content(self) -> bool:
        return bool(self.epoch) or not self.is_unused

    @abstractmethod
    def _content(self, part: Part, of: Any) -> Any:
        """Return the in-memory object for one part of the group's state, to be encoded as a log record. Return None if
        the part does not exist."""

    @abstractmethod
    def _restore(self, part: Part, of: Any, decoded: Any) -> None:
        """Restore one part of the group's state from a decoded log record, while the coordinator loads.

        ``of`` is the member id, subscription pattern or partition that the record describes, if any. ``decoded`` is
        None for a tombstone.
        """

    def value(self, part: Part, of: Any) -> bytes | None:
        content = self._content(part, of)
        return None if content is None else self.records[part].encode(content)

    def replay(self, part: Part, of: Any, value: bytes | None) -> None:
        """Decode a ``__consumer_offsets`` record and restore the part of the group's state that it stores, while the
        coordinator loads. Raises CorruptError if the value is malformed."""
        self._restore(part, of, None if value is None else self.records[part].decode(value))

    def raise_epoch(self, cluster: KnownCluster | None) -> None:
        """Increment the group epoch. Also store a hash of the subscribed topics, in order to detect later changes to
        them.

        ``cluster`` is None if the coordinator has not received topic metadata yet. The hash then stays unchanged.
        """
        if cluster is not None:
            topics = cluster.topics
            self.seen_topics, self.metadata_hash = topics.version, topics.fingerprint(self.subscribed())
        if self.epoch == 0 and self.subscribed():
            self.epoch = INITIAL_EPOCH
        self.epoch += 1

    def have_topics_changed(self, topics: KnownTopics) -> bool:
        """Return whether a subscribed topic has been created, deleted or given more partitions since the group epoch
        began. Each version of the topic metadata is checked only once, so a repeated call returns False."""
        if self.seen_topics == topics.version:
            return False
        self.seen_topics = topics.version
        return topics.fingerprint(self.subscribed()) != self.metadata_hash
