"""The effects that a coordinator asks for, and the ``EffectCollector`` that collects them while one event is handled.

Rules:

- Effects are run in order. A coordinator's appends reach the log in the order of their ``ref``, each as one batch.
- An answer leaves only when all earlier appends of its group are durable. The coordinator holds it back until ``Appended`` comes
  (``coordinator.py``), so the shell can send each ``Reply`` at once.
- A timer has a key. Setting it again replaces it.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, NamedTuple, Protocol

from raylog.coordination.known_cluster import KnownCluster, KnownTopics
from raylog.coordination.messages import Answer, Token
from raylog.coordination.records import GroupKey, Part, RecordKey, encode_key
from raylog.coordination.settings import OF_GROUPS, GroupSettings
from raylog.coordination.share.partition import Span
from raylog.model.admin import NewTopic
from raylog.model.ids import TopicPartition
from raylog.model.links import SourceProducer
from raylog.protocol.markers import EndMarker


class Place(NamedTuple):
    """A partition by its topic's name."""

    topic: str
    partition: int


def by_topic(places: Iterable[Place]) -> dict[str, list[int]]:
    """The partitions of each topic, both in the order of ``places``."""
    topics: dict[str, list[int]] = {}
    for topic, partition in places:
        topics.setdefault(topic, []).append(partition)
    return topics


class KeyValue(NamedTuple):
    """A record of the coordinator's partition; a tombstone has no value."""

    key: bytes
    value: bytes | None


class TimerKind(Enum):
    SESSION = "session"
    """A member has been silent for its session time-out. It may have only an id so far."""
    JOIN = "join"
    """The time to join is over, or the next part of a new group's initial delay."""
    SYNC = "sync"
    """The time to ask for the assignment is over."""
    REVOCATION = "revocation"
    """The time to give up partitions is over."""
    LOCK = "lock"
    """A member of a share group has had records for as long as it may."""
    RECORDS = "records"
    """A member of a share group has waited for free records for as long as it wanted."""
    TRANSACTION = "transaction"
    """A transaction has been open for as long as its producer asked for."""
    ENDING = "ending"
    """A request has waited long enough for the end of a transaction."""


class TimerKey(NamedTuple):
    kind: TimerKind
    group_id: str
    """The group, or the transactional id."""
    member_id: str = ""


@dataclass(frozen=True, slots=True)
class Reply:
    token: Token
    answer: object
    """Kafka's response to a client's request. What leaders ask by themselves says what they get."""


@dataclass(frozen=True, slots=True)
class SetTimer:
    key: TimerKey
    delay_ms: int


@dataclass(frozen=True, slots=True)
class CancelTimer:
    key: TimerKey


@dataclass(frozen=True, slots=True)
class Append:
    """Append the records as one batch, and then send ``Appended``."""

    ref: int
    records: tuple[KeyValue, ...]


@dataclass(frozen=True, slots=True)
class Appended:
    """An event: the append ``ref`` is durable, and so is every earlier one. Its first record has this offset."""

    ref: int
    base_offset: int


@dataclass(frozen=True, slots=True)
class TimerFired:
    """An event."""

    key: TimerKey


@dataclass(frozen=True, slots=True)
class AppendMarkers:
    """Append the end of a transaction to those of its partitions that share the coordinator's leader log and can take it at once,
    and then send ``MarkersAppended``."""

    transactional_id: str
    marker: EndMarker
    """The marker. Its coordinator epoch is still to be filled in."""
    partitions: frozenset[Place]


@dataclass(frozen=True, slots=True)
class WriteMarkers:
    """Write the end of a transaction into all of these partitions, however long that takes, and then send ``MarkersWritten``."""

    transactional_id: str
    marker: EndMarker
    """The marker. Its coordinator epoch is still to be filled in."""
    partitions: frozenset[Place]


@dataclass(frozen=True, slots=True)
class EndInSource:
    """Have the source of a link end the transaction, however long that takes, and then send ``SourceDecided``."""

    transactional_id: str
    producer: SourceProducer
    is_commit: bool


@dataclass(frozen=True, slots=True)
class CopyDeadRecords:
    """Copy some of the records that a share group has given up into its dead-letter queue, and then send
    ``DeadRecordsCopied``."""

    group_id: str
    place: TopicPartition
    topic: str
    """The name of the records' topic."""
    spans: tuple[Span, ...]
    queue: str
    """The name of the queue's topic."""
    is_whole: bool
    """Whether the copies have the keys and values, and not only say where these are."""
    may_create: bool
    """Whether the queue's topic is created if there is none."""
    failures: int
    """How often in a row nothing could be copied."""


@dataclass(frozen=True, slots=True)
class DeadRecordsCopied:
    """An event."""

    asked: CopyDeadRecords
    spans: tuple[Span, ...]
    """What the queue has. Nothing: it has to be tried again."""


@dataclass(frozen=True, slots=True)
class CreateTopics:
    """Create topics that a streams group needs, and then send ``TopicsCreated``."""

    group_id: str
    topics: tuple[NewTopic, ...]


@dataclass(frozen=True, slots=True)
class TopicsCreated:
    """An event."""

    group_id: str
    fault: str
    """Why some have not been created. Empty: all have."""


@dataclass(frozen=True, slots=True)
class TrimLog:
    """All live state has been written again from ``before_offset`` on. Earlier records may be deleted."""

    before_offset: int


Effect = (
    Reply
    | SetTimer
    | CancelTimer
    | Append
    | TrimLog
    | AppendMarkers
    | WriteMarkers
    | EndInSource
    | CopyDeadRecords
    | CreateTopics
)


class Recorded(Protocol):
    def key(self, part: Part, of: Any = "") -> GroupKey: ...
    def record(self, key: GroupKey) -> KeyValue: ...


@dataclass(slots=True)
class EffectCollector:
    """Gathers what the handling of one event wants done, for one group."""

    group_id: str
    now_ms: int
    """The wall time, for commit timestamps and retention, never for time-outs."""
    settings: GroupSettings
    cluster: KnownCluster | None = None
    """None: the coordinator has not heard of the topics yet."""
    is_atomic: bool = False
    """Whether all records go into one batch, however long that gets."""
    replies: list[Reply] = field(default_factory=list)
    timers: list[SetTimer | CancelTimer] = field(default_factory=list)
    records: list[KeyValue] = field(default_factory=list)
    later: list[Effect] = field(default_factory=list)
    """What is done once the records are durable."""

    @property
    def topics(self) -> KnownTopics:
        """Those of the cluster, for callers that have made sure that it is known."""
        assert self.cluster is not None
        return self.cluster.topics

    @property
    def configs(self) -> Mapping[str, str]:
        """The group's own settings."""
        return {} if self.cluster is None else self.cluster.group_configs.get(self.group_id, {})

    def setting(self, name: str) -> int:
        """The group's own setting (``raylog.model.group_config``), or the cluster's."""
        return int(self.configs.get(name, getattr(self.settings, OF_GROUPS[name])))

    def reply(self, token: Token, answer: Answer) -> None:
        self.replies.append(Reply(token, answer))

    def append(self, key: RecordKey, value: bytes | None) -> None:
        self.records.append(KeyValue(encode_key(key), value))

    def write(self, group: Recorded, *parts: Part, of: Any = "") -> None:
        """Append these records of a group as they have to be now. ``of``: of which member, pattern or partition they are."""
        self.write_all(group, [group.key(part, of) for part in parts])

    def write_all(self, group: Recorded, keys: Iterable[GroupKey]) -> None:
        self.records += [group.record(key) for key in keys]

    def set_timer(self, kind: TimerKind, delay_ms: int, member_id: str = "") -> None:
        self.timers.append(SetTimer(TimerKey(kind, self.group_id, member_id), delay_ms))

    def cancel_timer(self, kind: TimerKind, member_id: str = "") -> None:
        self.timers.append(CancelTimer(TimerKey(kind, self.group_id, member_id)))
