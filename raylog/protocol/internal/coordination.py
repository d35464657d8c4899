"""What group and transaction requests carry to a leader process, beside Kafka's own fields.

- Connection details that a Kafka broker would take from its socket are packed into the client id (``ClientContext``).
  WriteTxnMarkers and DescribeProducers have none, because they address partitions instead of coordinators.
- Committed offsets are stored by topic name, together with the topic id. OffsetCommit, TxnOffsetCommit and OffsetFetch
  carry both in the name field (``qualified``), so the coordinator needs no topic table for them.
- A leader verifies a transaction's partitions with AddPartitionsToTxn. The client id within its context lists the
  topics' ids (``pack_topic_ids``).
- To get the producer that represents a transaction in a link's source cluster, a leader sends the transaction
  coordinator an InitProducerId one version below the usual one (``JoinsInSource``).
- Gateways also use ShareFetch to acknowledge records (``raylog.coordination.share.wire``).
- A DescribeTransactions response has start time 0 for a transaction that has not started (``begun_at``).

Raylog's tagged fields start at 20,000, and are defined in ``raylog.protocol.schemas``.

- In a DescribeTransactions request, tags 20,000 to 20,003 report that a producer is waiting.
- In a ListTransactions request, tag 20,000 selects recent timeouts. Tags 20,000 and 20,001 of each transaction in the
  response then describe its timeout. ``raylog doctor`` sends this request, so these tags also pass between clients and
  gateways.
"""

import json
from collections.abc import Iterable
from dataclasses import dataclass
from functools import lru_cache
from itertools import islice
from typing import Final, NamedTuple, cast
from urllib.parse import quote, unquote
from uuid import UUID

from kio.static.primitive import TZAware

from raylog.model.errors import InvalidError
from raylog.model.ids import TopicId
from raylog.protocol.values import timestamp, to_timestamp_ms

_TOPIC_IDS: Final = "topic-ids:"
"""The start of a client id that lists the ids of the request's topics."""
_TOPIC_IDS_MAX: Final = 900
"""As many as fit into a client id."""
_PACKED_BYTES_MAX = 30_000
"""A longer packed ``ClientContext`` loses the end of its client id. It must fit into a string of 32,767 bytes, and so
must the member ids that start with that client id."""
_NO_RETENTION = -1
_PARTITION_SEPARATOR = "#"
"""Separates the client's address and the ``expected_partitions`` in a packed ``ClientContext``."""
_USER_SEPARATOR = " "
"""Separates the client's address from its user name, if it has one."""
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
        return pack_client(
            self.client_id,
            self.host,
            self.api_version,
            self.partition_count,
            _NO_RETENTION if self.retention_ms is None else self.retention_ms,
            self.fresh_producer_id,
            self.user,
            self.expected_partitions,
        )

    @classmethod
    @lru_cache(maxsize=4096)  # all requests of a client repeat the same context, and most are heartbeats
    def unpacked(cls, text: str | None) -> ClientContext:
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


def pack_client(
    client_id: str,
    host: str,
    api_version: int,
    partition_count: int,
    retention_ms: int,
    fresh_producer_id: int,
    user: str | None,
    expected_partitions: tuple[int, ...],
) -> str:
    """Pack the fields of a ``ClientContext`` without creating one. A ``retention_ms`` of -1 stands for None."""
    if expected_partitions:
        host = _PARTITION_SEPARATOR.join([host, *map(str, expected_partitions)])
    if user is not None:
        host = f"{host}{_USER_SEPARATOR}{_quoted(user)}"
    start = f"{partition_count}/{api_version}/{retention_ms}/{fresh_producer_id}/{host}/"
    if len(start) + 4 * len(client_id) <= _PACKED_BYTES_MAX:  # a character has at most four bytes
        return start + client_id
    return start + client_id.encode()[: max(0, _PACKED_BYTES_MAX - len(start))].decode(errors="ignore")


@lru_cache(maxsize=1024)
def _quoted(user: str) -> str:
    return quote(user, safe="")


def pack_topic_ids(hex_ids: Iterable[str]) -> str:
    """Return the client id of a verification, from its topics' ids in order. An unknown id is an empty string."""
    return _TOPIC_IDS + ",".join(islice(hex_ids, _TOPIC_IDS_MAX))


def unpack_topic_ids(client: ClientContext) -> list[str]:
    """Return the topic ids of a leader's verification. A real client, which has a host, lists none."""
    if client.host or not client.client_id.startswith(_TOPIC_IDS):
        return []
    return client.client_id.removeprefix(_TOPIC_IDS).split(",")


class JoinsInSource(NamedTuple):
    """The arguments of a request to add a partition or group to a transaction that is forwarded to a link's source
    cluster. They reach the transaction coordinator as JSON, in the client id of an InitProducerId request
    (``JOIN_IN_SOURCE``)."""

    link: str
    """The link's name."""
    what: tuple[str, int] | str
    """A topic name and partition number, or the id of a group whose offsets the transaction commits."""
    only_if_begun: bool = False
    """Whether to respond with CONCURRENT_TRANSACTIONS if the transaction has not started in the source cluster yet."""

    def packed(self) -> str:
        return json.dumps(self)

    @classmethod
    def unpacked(cls, text: str) -> JoinsInSource:
        """Parse the JSON arguments of a request to extend a transaction in a link's source cluster. They name the link,
        and the partition or group to add. Raises InvalidError if the text is malformed."""
        try:
            link, what, only_if_begun = json.loads(text)
            if isinstance(what, str):
                return cls(link, what, only_if_begun)
            topic, partition = what
            return cls(link, (topic, partition), only_if_begun)
        except ValueError, TypeError:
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
