"""Decodes a request to a leader process into a typed request, so that no handler parses a client id.

- Fetch becomes a ``LeaderFetch``, a ``Poll`` or a ``SlotRead``.
- A request for a coordinator becomes a ``CoordinatorRequest``, or one of its subclasses.
- Any other request stays as ``read_any_request`` decodes it, which does not copy a Produce request's records.
"""

from dataclasses import replace
from typing import Any, Final

from raylog.model.runtime.buffers import Buffer
from raylog.protocol.fetch_codec import FETCH_KEY, RawFetch, fetch_codec
from raylog.protocol.internal.coordination import ClientContext, JoinsInSource, unpack_topic_ids, unqualified
from raylog.protocol.internal.feed import decode_poll
from raylog.protocol.internal.reads import FarFetch, SlotRead
from raylog.protocol.internal.versions import JOIN_IN_SOURCE, Api
from raylog.protocol.kafka.offsets import OffsetCommitRequestTopic, TxnOffsetCommitRequestTopic
from raylog.protocol.list_offsets_codec import read_any_request
from raylog.protocol.wire import RequestHead, read_request

_FOR_COORDINATORS: Final = frozenset(Api) - {Api.WRITE_TXN_MARKERS, Api.DESCRIBE_PRODUCERS}
_HEARTBEATS: Final = frozenset({Api.HEARTBEAT, Api.CONSUMER_GROUP_HEARTBEAT})
_TOPIC_CLASSES: Final[dict[int, Any]] = {
    Api.OFFSET_COMMIT: OffsetCommitRequestTopic,
    Api.TXN_OFFSET_COMMIT: TxnOffsetCommitRequestTopic,
}
_set_frozen: Final[Any] = object.__setattr__
_PLANS: Final[str] = FarFetch.PLANS.value
_SLOT: Final[str] = FarFetch.SLOT.value


class LeaderFetch:
    __slots__ = ("body", "is_far")

    def __init__(self, body: RawFetch, client_id: str) -> None:
        self.body = body
        self.is_far = client_id == _PLANS
        """Whether the gateway is in another zone, and wants plans."""


class CoordinatorRequest:
    """A group or transaction request. ``body`` is Kafka's request, with topic names and ids in their own fields."""

    def __init__(self, client: ClientContext, body: Any) -> None:
        self.client = client
        self.body = body


class Verification(CoordinatorRequest):
    """Another leader's AddPartitionsToTxn."""

    def __init__(self, client: ClientContext, body: Any, topic_ids: list[str]) -> None:
        super().__init__(client, body)
        self.topic_ids = topic_ids
        """The ids of the body's first topics, in hex. An id is empty if the sender does not know it."""


class SourceJoin(CoordinatorRequest):
    """Another leader's InitProducerId, which extends the producer's transaction in a link's source cluster."""

    def __init__(self, client: ClientContext, body: Any, asked: JoinsInSource) -> None:
        super().__init__(client, body)
        self.asked = asked


class WaitReport(CoordinatorRequest):
    """A gateway's DescribeTransactions, whose tagged fields report that a producer is waiting."""


def read_leader_request(frame: Buffer, head: RequestHead) -> Any:
    """Decode a request of a version that leaders serve. Raises InvalidError if it is malformed."""
    if head.api_key == FETCH_KEY:
        codec, client_id = fetch_codec(head.api_version), head.client_id or ""
        body = codec.decode_request(frame, head.body_start)
        if body.poll:
            return decode_poll(body.poll)
        if client_id == _SLOT:
            (wanted,) = codec.decode_positions(body)
            return SlotRead(wanted.fetch_offset, wanted.log_start_offset, wanted.max_bytes)
        return LeaderFetch(body, client_id)
    if head.api_key in _FOR_COORDINATORS:
        return _for_coordinator(head, read_request(frame, head))
    return read_any_request(frame, head)


def _for_coordinator(head: RequestHead, body: Any) -> CoordinatorRequest:
    key, client = head.api_key, ClientContext.unpacked(head.client_id)
    if key in _HEARTBEATS:
        return CoordinatorRequest(client, body)
    if key in _TOPIC_CLASSES:
        _split_names(body)
        return CoordinatorRequest(client, body)
    if key == Api.OFFSET_FETCH:
        groups = [each if each.topics is None else _with_ids(each) for each in body.groups]
        return CoordinatorRequest(client, replace(body, groups=tuple(groups)))
    if key == Api.ADD_PARTITIONS_TO_TXN and (topic_ids := unpack_topic_ids(client)):
        return Verification(client, body, topic_ids)
    if key == Api.INIT_PRODUCER_ID and head.api_version == JOIN_IN_SOURCE:
        return SourceJoin(client, body, JoinsInSource.unpacked(client.client_id))
    if key == Api.DESCRIBE_TRANSACTIONS and 0 < body.waited_ms <= body.window_ms:
        return WaitReport(client, body)
    return CoordinatorRequest(client, body)


def _split_names(commit: Any) -> None:
    """Do the work of ``_with_ids`` for a newly decoded commit, which is changed in place because a copy is slow."""
    topics = []
    for topic in commit.topics:
        name, topic_id = unqualified(topic.name)
        topics.append(_TOPIC_CLASSES[commit.__api_key__](name=name, topic_id=topic_id, partitions=topic.partitions))
    _set_frozen(commit, "topics", tuple(topics))


def _with_ids(asked: Any) -> Any:
    """Return a copy of one group's entry in an OffsetFetch request, with topic names and ids in separate fields.

    Gateways send both packed into the name field. Raises InvalidError if that field is malformed.
    """
    topics = []
    for topic in asked.topics:
        name, topic_id = unqualified(topic.name)
        topics.append(replace(topic, name=name, topic_id=topic_id))
    return replace(asked, topics=tuple(topics))
