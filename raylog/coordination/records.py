"""The records of ``__consumer_offsets``, byte for byte as Kafka writes them, so that Kafka's tools can read the topic.

A key starts with its record type (i16), and a value with its version (i16). A null value is a tombstone. Unknown record
types are skipped. ``consumer.records``, ``share.records`` and ``streams.records`` define the values for their group
types.

Record types from 1000 up are specific to Raylog. This module defines three:

- 1000: an offset staged by an open transaction. Kafka writes these as transactional batches. Raylog stores them as
  ordinary state, so that readers of the topic never wait for a transaction and the log can be rewritten at any time.
  The value is the producer epoch (i16) followed by an OffsetCommitValue.
- 1001: a group's home, which says that the group is in a link's source cluster or has moved here from it.
- 1004: the newest coordinator epoch in a producer's transaction markers (``marker_fence``).

Offsets are written in version 4, with the topic id as tagged field 0. An offset with an explicit expiry time uses
version 1. That version has no topic id, so an offset with both uses version 4, with the expiry time in Raylog's tagged
field 100.
"""

import struct
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial
from typing import Any, Final, NamedTuple

from raylog.model.ids import ProducerId, TopicId, TopicPartition
from raylog.protocol.layouts import (
    DATA,
    ID,
    INT8,
    INT16,
    INT32,
    INT64,
    NULLABLE_TEXT,
    TEXT,
    Field,
    Input,
    Layout,
    Output,
    Record,
    array,
    converted,
    structure,
)
from raylog.protocol.varints import compact_string


class Part(Enum):
    """Identifies which part of a group's state a ``__consumer_offsets`` record stores, such as the epoch or one
    member."""

    GENERATION = auto()
    """The whole state of a classic group."""
    EPOCH = auto()
    MEMBER = auto()
    TARGET_EPOCH = auto()
    """The epoch for which partitions or tasks have been assigned."""
    TARGET = auto()
    """A member's target assignment."""
    CURRENT = auto()
    """A member's current assignment."""
    PATTERN = auto()
    """The topics that match a subscription pattern."""
    TOPOLOGY = auto()
    DESCRIPTION = auto()
    """The description of a streams group's topology."""
    PARTITION = auto()
    """A share group's delivery state in one partition."""


_KINDS: Final = {
    2: ("classic", Part.GENERATION),
    3: ("consumer", Part.EPOCH),
    5: ("consumer", Part.MEMBER),
    6: ("consumer", Part.TARGET_EPOCH),
    7: ("consumer", Part.TARGET),
    8: ("consumer", Part.CURRENT),
    10: ("share", Part.MEMBER),
    11: ("share", Part.EPOCH),
    16: ("consumer", Part.PATTERN),
    17: ("streams", Part.EPOCH),
    19: ("streams", Part.MEMBER),
    20: ("streams", Part.TARGET_EPOCH),
    21: ("streams", Part.TARGET),
    22: ("streams", Part.CURRENT),
    23: ("streams", Part.TOPOLOGY),
    1002: ("share", Part.PARTITION),
    1003: ("streams", Part.DESCRIPTION),
}
"""For each record type, the group type and the part of its state that the record stores."""


class GroupKey(NamedTuple):
    """The key of a group metadata record."""

    group_type: str
    part: Part
    group_id: str
    of: str | TopicPartition = ""
    """The member id, subscription pattern or partition that the record describes. Empty if it describes the whole
    group."""


class OffsetKey(NamedTuple):
    group_id: str
    topic: str
    partition: int


class PendingKey(NamedTuple):
    """The record key of an offset commit that is pending in an open transaction."""

    group_id: str
    producer_id: ProducerId
    topic: str
    partition: int


class HomeKey(NamedTuple):
    """The key of the record that says whether this cluster or a link's source cluster coordinates a group."""

    group_id: str


class FenceKey(NamedTuple):
    """The key of the record that fences a producer's earlier transaction coordinators. It belongs to no group."""

    producer_id: int


RecordKey = GroupKey | OffsetKey | PendingKey | HomeKey

_OFFSET_KINDS: Final = (0, 1)
_OF: Final[dict[Part, Layout[Any]]] = {
    **dict.fromkeys((Part.MEMBER, Part.TARGET, Part.CURRENT, Part.PATTERN), TEXT),
    Part.PARTITION: structure(TopicPartition, topic_id=ID, partition=INT32),
}
_KEYS: Final[dict[int, Layout[Any]]] = {
    1: structure(OffsetKey, group_id=TEXT, topic=TEXT, partition=INT32),
    1000: structure(PendingKey, group_id=TEXT, producer_id=INT64, topic=TEXT, partition=INT32),
    1001: structure(HomeKey, group_id=TEXT),
    1004: structure(FenceKey, producer_id=INT64),
    **{
        kind: structure(partial(GroupKey, *what), group_id=TEXT, **({"of": _OF[what[1]]} if what[1] in _OF else {}))
        for kind, what in _KINDS.items()
    },
}
_KIND_OF: Final[dict[object, int]] = {
    **{what: kind for kind, what in _KINDS.items()},
    OffsetKey: 1,
    PendingKey: 1000,
    HomeKey: 1001,
    FenceKey: 1004,
}
_I16, _I32, _I64 = (struct.Struct(f">{code}").pack for code in "hiq")
_OFFSET_START: Final = struct.Struct(">hqi").pack
"""The version, offset and leader epoch."""
_NO_TAGS: Final = b"\0"
_TOPIC_ID_TAG: Final = bytes([1, 0, 16])
"""One tagged field, with tag 0 and 16 bytes."""


class OffsetEncoder:
    """Encodes the records of a group's offsets in one topic. The parts that they share are encoded only once."""

    __slots__ = ("_key_start", "_tags")

    def __init__(self, group_id: str, topic: str, topic_id: TopicId | None) -> None:
        self._key_start = _offset_key_start(group_id, topic)
        self._tags = _offset_tags(topic_id)

    def key(self, partition: int) -> bytes:
        return self._key_start + _I32(partition)

    def value(self, value: CommittedOffset) -> bytes:
        return _encode_offset(value, self._tags)


def _offset_key_start(group_id: str, topic: str) -> bytes:
    group, name = group_id.encode(), topic.encode()
    return b"".join((_I16(_KIND_OF[OffsetKey]), _I16(len(group)), group, _I16(len(name)), name))


def encode_key(key: RecordKey | FenceKey) -> bytes:
    if isinstance(key, OffsetKey):
        return _offset_key_start(key.group_id, key.topic) + _I32(key.partition)
    kind = _KIND_OF[key[:2] if isinstance(key, GroupKey) else type(key)]
    out = Output()
    INT16.write(out, kind)
    _KEYS[kind].write(out, key)
    return bytes(out.data)


def decode_key(key: bytes) -> RecordKey | FenceKey | None:
    """Decode a record key, or return None if its record type is unknown. Raises CorruptError if the key is
    malformed."""
    source = Input(key)
    kind = INT16.read(source)
    if kind in _OFFSET_KINDS:  # A fast path: nearly all records are offsets, and members wait for the replay.
        return OffsetKey(TEXT.read(source), TEXT.read(source), INT32.read(source))
    layout = _KEYS.get(kind)
    return None if layout is None else layout.read(source)


class Fence(NamedTuple):
    """The newest coordinator epoch in a producer's markers, and when it first appeared."""

    coordinator_epoch: int
    since_ms: int


class Home(NamedTuple):
    """Which cluster coordinates a group that was discovered in a link's source cluster."""

    link: str
    has_moved: bool = False
    """Whether the group has moved to this cluster. Any state left in the source cluster is then ignored."""


@dataclass(slots=True, kw_only=True)
class CommittedOffset:
    """An offset that a group has committed: OffsetCommitValue. It is never changed, but is not frozen, because that
    would make it several times slower to create."""

    offset: int
    leader_epoch: int = -1
    metadata: str = ""
    commit_timestamp_ms: int
    expire_timestamp_ms: int | None = None
    """Set if the client requested a specific retention time."""
    topic_id: TopicId | None = None
    """The topic id, stored because names can be reused. None if the client's request version did not provide it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PersistedMember:
    member_id: str
    group_instance_id: str | None = None
    client_id: str
    client_host: str
    rebalance_timeout_ms: int
    session_timeout_ms: int
    subscription: bytes
    assignment: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class PersistedGroup:
    """The stored state of a classic group in one generation (Kafka's GroupMetadataValue)."""

    protocol_type: str
    generation: int
    protocol: str | None
    leader: str | None
    state_timestamp_ms: int = -1
    members: tuple[PersistedMember, ...] = ()


def _member(*, rebalance_timeout_ms: int | None, session_timeout_ms: int, **fields: Any) -> PersistedMember:
    """Build a classic group's member from the decoded fields of a GroupMetadataValue record. If the record has no
    rebalance timeout, as in version 0, the session timeout is used instead."""
    timeout_ms = (
        session_timeout_ms if rebalance_timeout_ms is None or rebalance_timeout_ms < 0 else rebalance_timeout_ms
    )
    return PersistedMember(rebalance_timeout_ms=timeout_ms, session_timeout_ms=session_timeout_ms, **fields)


_EXPIRY: Final[Layout[int | None]] = converted(
    INT64, lambda time_ms: -1 if time_ms is None else time_ms, lambda time_ms: None if time_ms < 0 else time_ms
)
_OFFSET: Final = Record(
    "OffsetCommitValue",
    structure(
        CommittedOffset,
        offset=INT64,
        leader_epoch=Field(INT32, -1, since=3),
        metadata=TEXT,
        commit_timestamp_ms=INT64,
        topic_id=Field(converted(ID, lambda known: known, lambda found: found if found.int else None), tag=0),
        expire_timestamp_ms=Field(_EXPIRY, tag=100),
    ),
    newest=4,
    written=4,
    flexible_from=4,
    others={
        1: structure(
            CommittedOffset, offset=INT64, metadata=TEXT, commit_timestamp_ms=INT64, expire_timestamp_ms=_EXPIRY
        )
    },
)
GENERATION: Final = Record(
    "GroupMetadataValue",
    structure(
        PersistedGroup,
        protocol_type=TEXT,
        generation=INT32,
        protocol=NULLABLE_TEXT,
        leader=NULLABLE_TEXT,
        state_timestamp_ms=Field(INT64, -1, since=2),
        members=array(
            structure(
                _member,
                member_id=TEXT,
                group_instance_id=Field(NULLABLE_TEXT, None, since=3),
                client_id=TEXT,
                client_host=TEXT,
                rebalance_timeout_ms=Field(INT32, None, since=1),
                session_timeout_ms=INT32,
                subscription=DATA,
                assignment=DATA,
            )
        ),
    ),
    newest=4,
    written=3,
    flexible_from=4,
)
HOME: Final = Record(
    "a group's home", structure(Home, link=TEXT, has_moved=converted(INT8, int, bool)), flexible_from=1
)
FENCE: Final = Record("a marker fence", structure(Fence, coordinator_epoch=INT32, since_ms=INT64), flexible_from=1)


def encode_offset(value: CommittedOffset) -> bytes:
    return _encode_offset(value, _offset_tags(value.topic_id))


def _offset_tags(topic_id: TopicId | None) -> bytes:
    return _NO_TAGS if topic_id is None else _TOPIC_ID_TAG + topic_id.bytes


def _encode_offset(value: CommittedOffset, tags: bytes) -> bytes:
    if value.expire_timestamp_ms is not None:
        return _OFFSET.encode(value, 1 if value.topic_id is None else 4)
    start = _OFFSET_START(4, value.offset, value.leader_epoch)
    return b"".join((start, compact_string(value.metadata), _I64(value.commit_timestamp_ms), tags))


def decode_offset(value: bytes) -> CommittedOffset:
    """Decode an OffsetCommitValue. Raises CorruptError."""
    return _OFFSET.decode(value)


def encode_pending(producer_epoch: int, value: CommittedOffset) -> bytes:
    return producer_epoch.to_bytes(2, "big", signed=True) + encode_offset(value)


def decode_pending(value: bytes) -> tuple[int, CommittedOffset]:
    """Decode the record of an offset commit that is pending in a transaction. Return the producer epoch and the offset.
    Raises CorruptError."""
    return INT16.read(Input(value)), decode_offset(value[2:])
