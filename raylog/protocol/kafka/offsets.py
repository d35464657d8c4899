"""The message classes for committed offsets. Older versions identify topics by name, and newer ones by id."""

from dataclasses import dataclass, field
from datetime import timedelta
from typing import Final
from uuid import UUID

from kio.schema.offset_commit.v10 import request as commit
from kio.schema.offset_commit.v10 import response as committed
from kio.schema.offset_commit.v10.request import OffsetCommitRequestPartition
from kio.schema.offset_commit.v10.response import OffsetCommitResponsePartition
from kio.schema.offset_delete.v0.request import (
    OffsetDeleteRequest,
    OffsetDeleteRequestPartition,
    OffsetDeleteRequestTopic,
)
from kio.schema.offset_delete.v0.response import (
    OffsetDeleteResponse,
    OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
)
from kio.schema.offset_fetch.v10 import request as fetch
from kio.schema.offset_fetch.v10 import response as fetched
from kio.schema.offset_fetch.v10.response import OffsetFetchResponsePartitions
from kio.schema.txn_offset_commit.v6 import request as txn_commit
from kio.schema.txn_offset_commit.v6 import response as txn_committed
from kio.schema.txn_offset_commit.v6.request import TxnOffsetCommitRequestPartition
from kio.schema.txn_offset_commit.v6.response import TxnOffsetCommitResponsePartition
from kio.schema.types import TopicName

from raylog.protocol.values import ms64

_STRING: Final = {"kafka_type": "string"}
_UUID: Final = {"kafka_type": "uuid"}


@dataclass(frozen=True, slots=True, kw_only=True)
class OffsetCommitRequestTopic(commit.OffsetCommitRequestTopic):
    topic_id: UUID | None = field(metadata=_UUID, default=None)
    name: TopicName | None = field(metadata=_STRING, default=None)
    """The topic name, sent up to version 9."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OffsetCommitRequest(commit.OffsetCommitRequest):
    topics: tuple[OffsetCommitRequestTopic, ...]
    retention_time: timedelta = field(metadata={"kafka_type": "timedelta_i64"}, default=ms64(-1))
    """Sent in versions 2 to 4. With -1, the broker's retention setting applies."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OffsetCommitResponseTopic(committed.OffsetCommitResponseTopic):
    topic_id: UUID | None = field(metadata=_UUID, default=None)
    name: TopicName | None = field(metadata=_STRING, default=None)


@dataclass(frozen=True, slots=True, kw_only=True)
class OffsetCommitResponse(committed.OffsetCommitResponse):
    topics: tuple[OffsetCommitResponseTopic, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class OffsetFetchRequestTopics(fetch.OffsetFetchRequestTopics):
    topic_id: UUID | None = field(metadata=_UUID, default=None)
    name: TopicName | None = field(metadata=_STRING, default=None)
    """The topic name, sent up to version 9."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OffsetFetchRequestGroup(fetch.OffsetFetchRequestGroup):
    topics: tuple[OffsetFetchRequestTopics, ...] | None


@dataclass(frozen=True, slots=True, kw_only=True)
class OffsetFetchRequest(fetch.OffsetFetchRequest):
    groups: tuple[OffsetFetchRequestGroup, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class OffsetFetchResponseTopics(fetched.OffsetFetchResponseTopics):
    topic_id: UUID | None = field(metadata=_UUID, default=None)
    name: TopicName | None = field(metadata=_STRING, default=None)


@dataclass(frozen=True, slots=True, kw_only=True)
class OffsetFetchResponseGroup(fetched.OffsetFetchResponseGroup):
    topics: tuple[OffsetFetchResponseTopics, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class OffsetFetchResponse(fetched.OffsetFetchResponse):
    groups: tuple[OffsetFetchResponseGroup, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class TxnOffsetCommitRequestTopic(txn_commit.TxnOffsetCommitRequestTopic):
    topic_id: UUID | None = field(metadata=_UUID, default=None)
    name: TopicName | None = field(metadata=_STRING, default=None)
    """The topic name, sent up to version 5."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TxnOffsetCommitRequest(txn_commit.TxnOffsetCommitRequest):
    topics: tuple[TxnOffsetCommitRequestTopic, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class TxnOffsetCommitResponseTopic(txn_committed.TxnOffsetCommitResponseTopic):
    topic_id: UUID | None = field(metadata=_UUID, default=None)
    name: TopicName | None = field(metadata=_STRING, default=None)


@dataclass(frozen=True, slots=True, kw_only=True)
class TxnOffsetCommitResponse(txn_committed.TxnOffsetCommitResponse):
    topics: tuple[TxnOffsetCommitResponseTopic, ...]
