"""What a coordinator asks of any group, whatever protocol its members speak. ``classic``, ``consumer``, ``share`` and
``streams`` have the kinds."""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar, Generic, TypeVar

from kio.schema.errors import ErrorCode

from raylog.coordination.effects import KeyValue
from raylog.coordination.internal import ClientRequest
from raylog.coordination.known_cluster import KnownCluster, KnownTopics
from raylog.coordination.records import CommittedOffset, GroupKey, Part, encode_key
from raylog.protocol.kafka.offsets import OffsetCommitRequest, OffsetFetchRequestGroup, TxnOffsetCommitRequest
from raylog.protocol.layouts import Record

CommitRequest = OffsetCommitRequest | TxnOffsetCommitRequest
M = TypeVar("M")


@dataclass(slots=True, eq=False)
class Group(ABC):
    type: ClassVar[str]
    """As ListGroups names it."""
    group_id: str
    last_ref: int = field(default=0, kw_only=True)
    """The last append of this group. Its answers wait for that."""

    @property
    @abstractmethod
    def state_name(self) -> str:
        """Kafka's name for the group's state."""

    @property
    @abstractmethod
    def protocol(self) -> str:
        """The type of protocol that the members speak. Empty: the group only keeps offsets."""

    @property
    @abstractmethod
    def is_empty(self) -> bool:
        """Whether the group has no members."""

    @property
    @abstractmethod
    def is_unused(self) -> bool:
        """Whether nobody is in the group or about to join. Without offsets it may be forgotten."""

    @property
    @abstractmethod
    def has_content(self) -> bool:
        """Whether the group has anything beside offsets."""

    @abstractmethod
    def commit_error(self, event: ClientRequest[CommitRequest]) -> ErrorCode:
        """Whether the sender may commit offsets now."""

    def fetch_error(self, request: OffsetFetchRequestGroup) -> ErrorCode:
        """Whether the sender may see the offsets now."""
        return ErrorCode.none

    def session_ms_after_commit(self, member_id: str) -> int | None:
        """The member's session timeout, if a commit is as good as a heartbeat."""
        return None

    @property
    def knows_topics(self) -> bool:
        """Whether it is known which topics the members use."""
        return True

    @abstractmethod
    def is_subscribed_to(self, topic: str) -> bool:
        """Whether the group may be subscribed to a topic."""

    @abstractmethod
    def unused_since_ms(self, offset: CommittedOffset) -> int | None:
        """Since when nobody has used an offset of a topic without subscribers. None: somebody may."""

    # Its records

    def key(self, part: Part, of: Any = "") -> GroupKey:
        return GroupKey(self.type, part, self.group_id, of)

    @abstractmethod
    def record_keys(self) -> Sequence[GroupKey]:
        """The keys of the group's own records."""

    def record(self, key: GroupKey) -> KeyValue:
        """The record as it has to be now. It is a tombstone if the group has nothing for it."""
        return KeyValue(encode_key(key), self.value(key.part, key.of))

    @abstractmethod
    def value(self, part: Part, of: Any) -> bytes | None:
        """That of a record. None: the group has nothing for it."""

    @abstractmethod
    def erase(self) -> None:
        """Forget everything that has a record. The group has no members."""

    @abstractmethod
    def validate(self) -> None:
        """Assert what must hold between two events."""


@dataclass(slots=True, eq=False, kw_only=True)
class EpochGroup(Group, Generic[M]):
    """A consumer group, a share group or a streams group. The coordinator assigns its partitions, for one epoch after the
    other."""

    records: ClassVar[Mapping[Part, Record[Any]]]
    members: dict[str, M] = field(default_factory=dict)
    epoch: int = 0
    """It rises when members, their subscriptions or their topics change. 0: the group is new."""
    metadata_hash: int = 0
    """The fingerprint of the group's topics in this epoch."""
    assignment_epoch: int = 0
    """The epoch for which the partitions have been assigned. It is the group's own, or an earlier one."""
    assigned_ms: int = 0
    """When the partitions were assigned last. It has no record."""
    seen_topics: int = -1
    """The version of the topics with which ``metadata_hash`` has been compared. It has no record."""

    @abstractmethod
    def subscribed(self) -> set[str]:
        """The names of the members' topics, whether they exist or not."""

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
        """What a record is written from. None: the group has nothing for it."""

    @abstractmethod
    def _restore(self, part: Part, of: Any, said: Any) -> None:
        """Take over what a record says. None: it is a tombstone."""

    def value(self, part: Part, of: Any) -> bytes | None:
        content = self._content(part, of)
        return None if content is None else self.records[part].encode(content)

    def replay(self, part: Part, of: Any, value: bytes | None) -> None:
        """Apply a record of the log. Raises CorruptError."""
        self._restore(part, of, None if value is None else self.records[part].decode(value))

    def raise_epoch(self, cluster: KnownCluster | None) -> None:
        """A new epoch begins. ``cluster`` is None if the coordinator has not heard of the topics yet."""
        if cluster is not None:
            topics = cluster.topics
            self.seen_topics, self.metadata_hash = topics.version, topics.fingerprint(self.subscribed())
        self.epoch += 1

    def have_topics_changed(self, topics: KnownTopics) -> bool:
        """Whether the group's topics have come, gone or grown since its epoch began."""
        if self.seen_topics == topics.version:
            return False
        self.seen_topics = topics.version
        return topics.fingerprint(self.subscribed()) != self.metadata_hash
