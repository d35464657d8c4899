"""Converts Kafka messages whose structure changed between versions. For example, OffsetFetch names one group up to
version 7, and a list of groups after that.

Each such message has two functions. ``to_newest`` runs after decoding, on a message that has the old version's fields
plus defaults for the newest version's. ``to_old`` runs before encoding, and may return any object that has the old
version's fields.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from types import SimpleNamespace
from typing import Any, Final, NamedTuple

from kio.schema.errors import ErrorCode

from raylog.protocol.kafka.groups import Coordinator, MemberIdentity
from raylog.protocol.kafka.offsets import (
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartitions,
    OffsetFetchResponseTopics,
)
from raylog.protocol.kafka.topics import DeleteTopicState
from raylog.protocol.kafka.transactions import (
    AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnResult,
    AddPartitionsToTxnTopic,
    AddPartitionsToTxnTopicResult,
    AddPartitionsToTxnTransaction,
)
from raylog.protocol.schema import shapes
from raylog.protocol.values import transactional_id

Change = Callable[[Any], Any]

_CLIENT_METRICS: Final = 16
"""The config resource type for client metrics subscriptions."""


class OtherForm(NamedTuple):
    last_version: int
    """The last version that has the old structure."""
    to_newest: Change
    to_old: Change


def _same(message: Any) -> Any:
    return message


def _as(kind: Any, old: Any, **values: object) -> Any:
    """Convert ``old``, a structure from an older API version, to the class ``kind`` by copying fields of the same name.
    Fields that ``old`` lacks get their defaults, and ``values`` overrides any field."""
    return kind(**{each.name: getattr(old, each.name, each.empty) for each in shapes(kind)} | values)


def _all_as(kind: Any, old: Iterable[Any]) -> Any:
    return tuple([_as(kind, one) for one in old])


def _with(message: Any, **values: object) -> SimpleNamespace:
    """Copy a message's fields into a plain namespace, and add or override those in ``values``. This supplies fields
    that an older API version needs but the message's class lacks."""
    return SimpleNamespace(**{each.name: getattr(message, each.name) for each in shapes(type(message))} | values)


def _leave_request_to_newest(request: Any) -> Any:
    return replace(request, members=(MemberIdentity(member_id=request.member_id),))


def _leave_response_to_old(response: Any) -> Any:
    """Adapt a LeaveGroup response to versions 0 to 2, which have no per-member results. The leaving member's error
    becomes the top-level error, unless there already is one."""
    own = response.members[0].error_code if response.members else ErrorCode.none
    return replace(response, error_code=response.error_code or own)


def _offsets_of_one_group(request: Any) -> Any:
    topics = None if request.topics is None else _all_as(OffsetFetchRequestTopics, request.topics)
    return replace(request, groups=(OffsetFetchRequestGroup(group_id=request.group_id, topics=topics),))


def _offsets_for_one_group(response: Any) -> Any:
    topics = [
        OffsetFetchResponseTopics(name=topic.name, partitions=_all_as(OffsetFetchResponsePartitions, topic.partitions))
        for topic in response.topics
    ]
    return replace(response, groups=(_as(OffsetFetchResponseGroup, response, topics=tuple(topics)),))


def _one_transaction(request: Any) -> Any:
    transaction = AddPartitionsToTxnTransaction(
        transactional_id=request.v3_and_below_transactional_id,
        producer_id=request.v3_and_below_producer_id,
        producer_epoch=request.v3_and_below_producer_epoch,
        topics=_all_as(AddPartitionsToTxnTopic, request.v3_and_below_topics),
    )
    return replace(request, transactions=(transaction,))


def _of_one_transaction(request: Any) -> Any:
    (one,) = request.transactions
    return SimpleNamespace(
        v3_and_below_transactional_id=one.transactional_id,
        v3_and_below_producer_id=one.producer_id,
        v3_and_below_producer_epoch=one.producer_epoch,
        v3_and_below_topics=one.topics,
    )


def _result_of_one_transaction(response: Any) -> Any:
    results = [
        _as(
            AddPartitionsToTxnTopicResult,
            topic,
            results_by_partition=_all_as(AddPartitionsToTxnPartitionResult, topic.results_by_partition),
        )
        for topic in response.results_by_topic_v3_and_below
    ]
    result = AddPartitionsToTxnResult(transactional_id=transactional_id(""), topic_results=tuple(results))
    return replace(response, results_by_transaction=(result,))


FORMS: Final[Mapping[str, OtherForm]] = {
    "MetadataRequest": OtherForm(  # an empty topic list means all topics
        0,
        lambda request: replace(request, topics=request.topics or None),
        lambda request: replace(request, topics=request.topics or ()),
    ),
    "MetadataResponse": OtherForm(  # topic names cannot be null
        11,
        _same,
        lambda response: replace(
            response, topics=tuple([t if t.name is not None else replace(t, name="") for t in response.topics])
        ),
    ),
    "OffsetFetchRequest": OtherForm(
        7,
        _offsets_of_one_group,
        lambda request: _with(request, group_id=request.groups[0].group_id, topics=request.groups[0].topics),
    ),
    "OffsetFetchResponse": OtherForm(
        7,
        _offsets_for_one_group,
        lambda response: _with(response, topics=response.groups[0].topics, error_code=response.groups[0].error_code),
    ),
    "FindCoordinatorRequest": OtherForm(
        3,
        lambda request: replace(request, coordinator_keys=(request.key,)),
        lambda request: _with(request, key=request.coordinator_keys[0]),
    ),
    "FindCoordinatorResponse": OtherForm(
        3,
        lambda response: replace(response, coordinators=(_as(Coordinator, response),)),
        lambda response: _with(response.coordinators[0], throttle_time=response.throttle_time),
    ),
    "JoinGroupRequest": OtherForm(  # the session timeout is also the rebalance timeout
        0, lambda request: replace(request, rebalance_timeout=request.session_timeout), _same
    ),
    "JoinGroupResponse": OtherForm(  # the protocol name cannot be null
        6, _same, lambda response: replace(response, protocol_name=response.protocol_name or "")
    ),
    "LeaveGroupRequest": OtherForm(
        2, _leave_request_to_newest, lambda request: _with(request, member_id=request.members[0].member_id)
    ),
    "LeaveGroupResponse": OtherForm(2, _same, _leave_response_to_old),
    "DeleteTopicsRequest": OtherForm(
        5,
        lambda request: replace(
            request, topics=tuple([DeleteTopicState(name=name, topic_id=None) for name in request.topic_names])
        ),
        lambda request: _with(request, topic_names=tuple([topic.name for topic in request.topics])),
    ),
    "AddPartitionsToTxnRequest": OtherForm(3, _one_transaction, _of_one_transaction),
    "AddPartitionsToTxnResponse": OtherForm(
        3,
        _result_of_one_transaction,
        lambda response: _with(
            response, results_by_topic_v3_and_below=response.results_by_transaction[0].topic_results
        ),
    ),
    "ListConfigResourcesRequest": OtherForm(  # lists only client metrics subscriptions
        0, lambda request: replace(request, resource_types=(_CLIENT_METRICS,)), _same
    ),
    "StreamsGroupHeartbeatResponse": OtherForm(  # the lag has another name, and no value for an unknown one
        0,
        lambda response: replace(response, acceptable_recovery_lag=response.acceptable_recovery_lag_legacy),
        lambda response: _with(response, acceptable_recovery_lag_legacy=max(0, response.acceptable_recovery_lag)),
    ),
}
