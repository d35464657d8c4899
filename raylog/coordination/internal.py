"""The protocol in which gateways send group and transaction requests to leader processes.

It consists of Kafka's own requests, with these conventions:

- Each API uses one fixed version (``Api``), regardless of the client's version.
- Connection details that a Kafka broker would take from its socket are packed into the client id (``ClientContext``).
- Committed offsets are stored by topic name, together with the topic id. OffsetCommit and OffsetFetch carry both in the
  name field (``qualified``), so the coordinator needs no topic table for them.
- To get the producer that represents a transaction in a link's source cluster, a leader sends the transaction
  coordinator an InitProducerId one version below the usual one (``JoinsInSource``).
- Gateways also use ShareFetch to acknowledge records (``share.wire``).
- Gateways report a producer's waits in tagged fields of DescribeTransactions (``gateway.producers.transaction_waits``).

``group_partition`` maps a group id or transactional id to its partition of the coordinator topic.

A coordinator receives the Kafka request in a ``ClientRequest`` and replies with the Kafka response. Every request
eventually gets exactly one response. If the coordinator is unloaded first, the leader responds in its place.
"""

import json
from dataclasses import dataclass
from enum import IntEnum
from functools import lru_cache
from typing import Final, Generic, NamedTuple, TypeVar, cast
from urllib.parse import quote, unquote
from uuid import UUID

from kio.static.primitive import TZAware

from raylog.coordination.effects import Place
from raylog.coordination.messages import Token
from raylog.model.errors import InvalidError
from raylog.model.ids import TopicId
from raylog.protocol.values import timestamp, to_timestamp_ms


class Api(IntEnum):
    """The coordinator APIs: each API key, with the version used between gateways and leaders."""

    version: int

    def __new__(cls, key: int, version: int) -> "Api":
        api = int.__new__(cls, key)
        api._value_ = key
        api.version = version
        return api

    OFFSET_COMMIT = 8, 9
    OFFSET_FETCH = 9, 9
    JOIN_GROUP = 11, 9
    HEARTBEAT = 12, 4
    LEAVE_GROUP = 13, 5
    SYNC_GROUP = 14, 5
    DESCRIBE_GROUPS = 15, 6
    LIST_GROUPS = 16, 5
    INIT_PRODUCER_ID = 22, 5
    ADD_PARTITIONS_TO_TXN = 24, 5
    END_TXN = 26, 5
    WRITE_TXN_MARKERS = 27, 2
    TXN_OFFSET_COMMIT = 28, 5
    DELETE_GROUPS = 42, 2
    OFFSET_DELETE = 47, 0
    DESCRIBE_PRODUCERS = 61, 0
    DESCRIBE_TRANSACTIONS = 65, 0
    LIST_TRANSACTIONS = 66, 1
    CONSUMER_GROUP_HEARTBEAT = 68, 1
    CONSUMER_GROUP_DESCRIBE = 69, 1
    SHARE_GROUP_HEARTBEAT = 76, 1
    SHARE_GROUP_DESCRIBE = 77, 1
    SHARE_FETCH = 78, 1
    STREAMS_GROUP_HEARTBEAT = 88, 1
    STREAMS_GROUP_DESCRIBE = 89, 1
    DESCRIBE_SHARE_GROUP_OFFSETS = 90, 1
    ALTER_SHARE_GROUP_OFFSETS = 91, 0
    DELETE_SHARE_GROUP_OFFSETS = 92, 0
    STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE = 93, 0


INTERNAL_VERSIONS: Final[dict[int, int]] = {api: api.version for api in Api}
SHARE_ACKNOWLEDGE: Final = 79
NEWER_GROUPS: Final = frozenset([SHARE_ACKNOWLEDGE, *(api for api in Api if api >= Api.CONSUMER_GROUP_HEARTBEAT)])
"""The API keys of consumer (KIP-848), share and streams groups. The cluster's feature level must be at least
``features.GROUPS_SINCE`` to use them."""

JOIN_IN_SOURCE: Final = Api.INIT_PRODUCER_ID.version - 1
"""The InitProducerId version that marks a special request between leader processes. It asks the transaction coordinator
for the producer id under which to forward a transaction's writes to a link's source cluster."""

_PACKED_BYTES_MAX = 30_000
"""A longer packed ``ClientContext`` loses the end of its client id. It must fit into a string of 32,767 bytes, and so
must the member ids that start with that client id."""
_NO_RETENTION = -1
_PARTITION_SEPARATOR = "#"
"""Separates the client's address and the ``expected_partitions`` in a packed ``ClientContext``. Earlier releases read
the partitions as part of the address. That is harmless, because ListGroups and ListTransactions ignore the address."""
_USER_SEPARATOR = " "
"""Separates the client's address from its user name, if it has one. Raylog 0.1 knows only the address."""
_NOT_BEGUN_MS = 0
"""The start time that leaders send to gateways for a transaction that has not started. kio cannot decode a negative
time here, because the field is not nullable in Kafka's schema."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientContext:
    client_id: str
    host: str
    """The client's address, without the leading slash that DescribeGroups shows."""
    api_version: int
    """The version of the client's original request. Some rules depend on it (KIP-394, KIP-814, KIP-890)."""
    partition_count: int
    """The partition count of the coordinator topic, which determines the partition of a group or transactional id."""
    retention_ms: int | None = None
    """For OffsetCommit v2 to v4: the retention time that the client requested."""
    fresh_producer_id: int = -1
    """For InitProducerId and EndTxn: an unused producer id that the coordinator may assign, or -1 if the request cannot
    need one."""
    user: str | None = None
    """For ConsumerGroupHeartbeat and StreamsGroupHeartbeat: the user whose ACLs apply, or None for unrestricted
    access."""
    expected_partitions: tuple[int, ...] = ()
    """For ListGroups and ListTransactions: the coordinator partitions that the gateway routes to this leader."""

    @property
    def shown_host(self) -> str:
        """The address with a leading slash, as it appears in Kafka's group records and responses."""
        return f"/{self.host}"

    def packed(self) -> str:
        retention_ms = _NO_RETENTION if self.retention_ms is None else self.retention_ms
        numbers = f"{self.partition_count}/{self.api_version}/{retention_ms}/{self.fresh_producer_id}"
        host = _PARTITION_SEPARATOR.join([self.host, *map(str, self.expected_partitions)])
        host = host if self.user is None else f"{host}{_USER_SEPARATOR}{quote(self.user, safe='')}"
        start = f"{numbers}/{host}/"
        return start + self.client_id.encode()[: max(0, _PACKED_BYTES_MAX - len(start))].decode(errors="ignore")

    @classmethod
    @lru_cache(maxsize=4096)  # all requests of a client repeat the same context, and most are heartbeats
    def unpacked(cls, text: str | None) -> "ClientContext":
        """Parse the client details that a gateway has packed into a request's client id. Raises InvalidError if they
        are missing or malformed."""
        parts = (text or "").split("/", 5)
        try:
            count, version, retention_ms, fresh_producer_id = (int(part) for part in parts[:4])
            place, client_id = parts[4:]
            place, of_user, user = place.partition(_USER_SEPARATOR)
            host, *partitions = place.split(_PARTITION_SEPARATOR)
            expected_partitions = tuple(map(int, partitions))
        except ValueError:
            raise InvalidError(f"A coordinator request has no client context in its client id: {text!r}.") from None
        if count <= 0:
            raise InvalidError(f"A coordinator request is invalid: it says that the topic has {count} partitions.")
        return cls(
            client_id=client_id,
            host=host,
            api_version=version,
            partition_count=count,
            retention_ms=None if retention_ms == _NO_RETENTION else retention_ms,
            fresh_producer_id=fresh_producer_id,
            user=unquote(user) if of_user else None,
            expected_partitions=expected_partitions,
        )


class JoinsInSource(NamedTuple):
    """The arguments of a request to add a partition or group to a transaction that is forwarded to a link's source
    cluster. They reach the transaction coordinator as JSON, in the client id of an InitProducerId request
    (``JOIN_IN_SOURCE``)."""

    link: str
    """The link's name."""
    what: Place | str
    """A partition, or the id of a group whose offsets the transaction commits."""
    only_if_begun: bool = False
    """Whether to respond with CONCURRENT_TRANSACTIONS if the transaction has not started in the source cluster yet."""

    def packed(self) -> str:
        return json.dumps(self)

    @classmethod
    def unpacked(cls, text: str) -> "JoinsInSource":
        """Parse the JSON arguments of a request to extend a transaction in a link's source cluster. They name the link,
        and the partition or group to add. Raises InvalidError if the text is malformed."""
        try:
            link, what, only_if_begun = json.loads(text)
            return cls(link, what if isinstance(what, str) else Place(*what), only_if_begun)
        except (ValueError, TypeError):
            raise InvalidError(
                f"A request for a producer in a source cluster names no partition or group: {text!r}."
            ) from None


def begun_at(time_ms: int) -> TZAware:
    """Convert a transaction's start time to a timestamp for a leader process's DescribeTransactions response. A
    negative ``time_ms`` means that no transaction has started. It is sent as 0, because the gateway cannot decode a
    negative time."""
    return cast(TZAware, timestamp(max(_NOT_BEGUN_MS, time_ms)))


def start_time_for_client(time: TZAware) -> TZAware:
    """Convert a transaction's start time from a leader's response to the form that clients expect. For a transaction
    that has not started, leaders send 0 and clients expect -1."""
    return time if to_timestamp_ms(time) != _NOT_BEGUN_MS else cast(TZAware, timestamp(-1))


@lru_cache(maxsize=4096)  # members commit offsets for the same topics repeatedly
def qualified(topic: str, topic_id: TopicId | None) -> str:
    """Combine a topic's id and name as ``<32 hex digits>:<name>``, or return just the name if there is no id. Topic
    names never contain a colon."""
    return topic if topic_id is None else f"{topic_id.hex}:{topic}"


@lru_cache(maxsize=32_768)
def unqualified(text: str) -> tuple[str, TopicId | None]:
    """Split a string of the form ``<topic id>:<name>`` into the topic's name and id. The id is None for a plain name.
    Raises InvalidError if the id is malformed."""
    topic_id, colon, topic = text.rpartition(":")
    if not colon:
        return text, None
    try:
        return topic, TopicId(UUID(hex=topic_id))
    except ValueError:
        raise InvalidError(f"'{topic_id}' is not a topic id.") from None


def java_hash(text: str) -> int:
    """Compute Java's ``String.hashCode``: a signed 32-bit hash of the UTF-16 code units."""
    units = text.encode("utf-16-be", "surrogatepass")
    value = 0
    for high, low in zip(units[::2], units[1::2], strict=True):
        value = (31 * value + (high << 8 | low)) & 0xFFFF_FFFF
    return value - (1 << 32) if value >= 1 << 31 else value


@lru_cache(maxsize=4096)
def group_partition(group_id: str, partition_count: int) -> int:
    """Return the partition of ``__consumer_offsets`` or ``__transaction_state`` that a group id or transactional id
    belongs to.

    This is Kafka's ``Utils.abs(groupId.hashCode) % partitionCount``. As in Kafka, a hash of -2**31 counts as 0, because
    it has no positive counterpart.
    """
    value = java_hash(group_id)
    return (0 if value == -(1 << 31) else abs(value)) % partition_count


R = TypeVar("R")


class ClientRequest(NamedTuple, Generic[R]):
    """An event that delivers a request to a coordinator."""

    token: Token
    """An opaque value that the coordinator returns with the response."""
    client: ClientContext
    name: str
    """The group id or transactional id. A request that names several is split into one event for each."""
    request: R
    new_member_uuid: str = ""
    """A random UUID supplied by the leader process, used to build the id of a new member."""
    shares_log: bool = False
    """Whether the request comes from the coordinator's own leader process. Anything that the leader appends after a
    successful response goes to the same log, so it cannot become durable before the coordinator's change."""


LEADER: Final = ClientContext(client_id="", host="", api_version=99, partition_count=1)
"""The context for requests that originate in Raylog itself. They are treated like those of the newest clients."""
