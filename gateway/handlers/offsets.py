"""The handlers that commit, fetch and delete group offsets, and that describe the offsets and lag of share groups.

Group coordinators store the offsets. To compute lag, the gateway also asks the partitions' leaders for their log end
offsets.
"""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import nullcontext
from dataclasses import replace
from itertools import repeat
from typing import Any, Final

from kio.schema.errors import ErrorCode

from raylog.gateway.context import RequestContext
from raylog.gateway.handlers.common.coordinator_requests import (
    UNANSWERED,
    ask_each,
    ask_in_order,
    ask_or_error,
    coordinator_code,
    send_body,
)
from raylog.gateway.handlers.list_offsets import log_offsets
from raylog.gateway.handlers.partitions import place_of
from raylog.gateway.leaders.router import regrouped
from raylog.gateway.registry import Response, handles
from raylog.model.acls import Operation, Resource
from raylog.partition.list_offsets import LATEST
from raylog.protocol.commit_codec import LEADER_VERSION, encode_commit, encode_success
from raylog.protocol.internal.coordination import qualified, unqualified
from raylog.protocol.kafka.offsets import (
    OffsetCommitRequest,
    OffsetCommitResponse,
    OffsetDeleteRequest,
    OffsetDeleteResponse,
    OffsetDeleteResponseTopic,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponseTopics,
    TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
)
from raylog.protocol.kafka.share_groups import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsRequestTopic,
    DescribeShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsResponseGroup,
    DescribeShareGroupOffsetsResponsePartition,
    DescribeShareGroupOffsetsResponseTopic,
)
from raylog.protocol.refusals import commit_response, refusal
from raylog.protocol.values import NO_THROTTLE, i32, i64, to_ms, topic_name
from raylog.protocol.wire import read_response
from raylog.storage.in_parallel import in_parallel

_FIRST_VERSION_WITH_TOPIC_IDS: Final = 10
_FIRST_VERSION_WITH_ERROR: Final = 2
_FIRST_VERSION_WITH_LAGS: Final = 1
_CONCURRENT_GROUPS: Final = 16
_SLICE_PARTITIONS: Final = 500
"""A larger OffsetCommit is sent as several requests, between which the leader serves its other connections."""
_CORRELATION_ID_BYTES: Final = 4


@handles(OffsetCommitRequest, 2, 10)
@handles(TxnOffsetCommitRequest, 0, 6)
async def commit[Commit: (OffsetCommitRequest, TxnOffsetCommitRequest)](
    context: RequestContext, request: Commit
) -> Response:
    """Commit a group's offsets.

    Offsets of unknown topics and partitions are rejected here. The others go to the coordinator with their topic id.

    - OffsetCommit (key 8), versions 2-10: KIP-211 (retention, until v4), KIP-320 (leader epoch), KIP-345 (static
      members), KIP-848 (GROUP_ID_NOT_FOUND, from v9), KIP-516 (topic ids, v10).
    - TxnOffsetCommit (key 28), versions 0-6: KIP-98, KIP-447 (consumer group metadata, from v3), KIP-890 (v5: the first
      commit adds the group to the transaction, replacing AddOffsetsToTxn), KIP-1319 (v6: topic ids, and OffsetCommit's
      errors).
    """
    if isinstance(request, OffsetCommitRequest) and (names := _names_if_whole(context, request)):
        return await _commit_whole(context, request, names)
    return await _commit_parts(context, request)


def _names_if_whole(context: RequestContext, request: OffsetCommitRequest) -> list[str] | None:
    """Return the topics' names for the coordinator, or None if the request must be filtered or sliced."""
    names, total = [], 0
    for topic in request.topics:
        route = context.router.find(topic.name, topic.topic_id)
        total += len(topic.partitions)
        if route is None or not topic.partitions or total > _SLICE_PARTITIONS:
            return None
        count = len(route.partitions)
        for part in topic.partitions:
            if not 0 <= part.partition_index < count:
                return None
        names.append(qualified(route.name, route.topic_id))
    return names


async def _commit_whole(context: RequestContext, request: OffsetCommitRequest, names: list[str]) -> Response:
    """Forward the usual commit without copying its objects, and decode the response only if it has an error."""
    body = encode_commit(request, names)
    try:
        frame = await send_body(context, request.group_id, body, retention_ms=to_ms(request.retention_time))
    except UNANSWERED as error:
        return commit_response(request, repeat(coordinator_code(error)))
    if frame[_CORRELATION_ID_BYTES:] == encode_success(LEADER_VERSION, request.topics, names):
        return bytes(_CORRELATION_ID_BYTES) + encode_success(context.head.api_version, request.topics)
    response = read_response(context.head.api_key, LEADER_VERSION, frame)
    return commit_response(request, [part.error_code for topic in response.topics for part in topic.partitions])


async def _commit_parts[Commit: (OffsetCommitRequest, TxnOffsetCommitRequest)](
    context: RequestContext, request: Commit
) -> OffsetCommitResponse | TxnOffsetCommitResponse:
    codes: list[ErrorCode | None] = []
    """The error code for each partition of the request, or None if the coordinator decides it."""
    known = []
    for topic in request.topics:
        route = context.router.find(topic.name, topic.topic_id)
        is_unknown_id = topic.name is None and route is None
        unknown = ErrorCode.unknown_topic_id if is_unknown_id else ErrorCode.unknown_topic_or_partition
        count = 0 if route is None else len(route.partitions)
        are_there = [0 <= part.partition_index < count for part in topic.partitions]
        codes += [None if is_there else unknown for is_there in are_there]
        if route is not None and any(are_there):
            own = tuple([part for part, is_there in zip(topic.partitions, are_there, strict=True) if is_there])
            known.append(replace(topic, name=topic_name(qualified(route.name, route.topic_id)), partitions=own))
    retention_ms = to_ms(request.retention_time) if isinstance(request, OffsetCommitRequest) else -1
    # The slices of a transactional commit could overtake each other while the leader verifies the transaction.
    slices = _slices(known, _SLICE_PARTITIONS if isinstance(request, OffsetCommitRequest) else len(codes))
    asked = [replace(request, topics=topics) for topics in slices]
    waits = context.services.transaction_waits
    with nullcontext() if isinstance(request, OffsetCommitRequest) else waits.measure(request, context.client.presence):
        responses = await ask_in_order(context, request.group_id, asked, retention_ms)
    decided = (part.error_code for response in responses for topic in response.topics for part in topic.partitions)
    return commit_response(request, [next(decided) if code is None else code for code in codes])


def _slices(topics: Iterable[Any], partitions_max: int) -> Iterator[tuple[Any, ...]]:
    """Divide the topics of a commit, in order, into slices of at most ``partitions_max`` partitions."""
    current: list[Any] = []
    free = partitions_max
    for topic in topics:
        for start in range(0, len(topic.partitions), partitions_max):
            own = topic.partitions[start : start + partitions_max]
            if len(own) > free:
                yield tuple(current)
                current, free = [], partitions_max
            current.append(topic if len(own) == len(topic.partitions) else replace(topic, partitions=own))
            free -= len(own)
    if current:
        yield tuple(current)


@handles(OffsetFetchRequest, 1, 10)
async def offset_fetch(context: RequestContext, request: OffsetFetchRequest) -> OffsetFetchResponse:
    """OffsetFetch (key 9), versions 1-10: KIP-88 (all topics, from v2), KIP-320 (leader epoch), KIP-447 (require
    stable), KIP-709 (several groups, from v8), KIP-848 (member ids and epochs, from v9), KIP-516 (topic ids, v10). Left
    out on purpose: v0 (offsets in ZooKeeper), as in Kafka 4."""
    wanted = {group.group_id: group for group in request.groups}
    asked = {name: replace(request, groups=(_for_coordinator(context, group),)) for name, group in wanted.items()}
    fetched = [group for response in await ask_each(context, asked) for group in response.groups]
    groups = [_for_client(context, *each) for each in zip(wanted.values(), fetched, strict=True)]
    return with_errors(context, request, OffsetFetchResponse(throttle_time=NO_THROTTLE, groups=tuple(groups)))


def _for_coordinator(context: RequestContext, group: OffsetFetchRequestGroup) -> OffsetFetchRequestGroup:
    """Rewrite one group's OffsetFetch request for the coordinator, which expects topic name and id in a single string.

    Topics that are requested by an unknown id are omitted. So are names with a colon, which separates id and name.
    """
    if group.topics is None:
        return group
    named = [(topic, context.router.find(topic.name, topic.topic_id)) for topic in group.topics]
    topics = [
        topic if route is None else replace(topic, name=topic_name(qualified(route.name, route.topic_id)))
        for topic, route in named
        if route is not None or (topic.name is not None and ":" not in topic.name)
    ]
    return replace(group, topics=tuple(topics))


def _for_client(
    context: RequestContext, asked: OffsetFetchRequestGroup, group: OffsetFetchResponseGroup
) -> OffsetFetchResponseGroup:
    """Translate the coordinator's offsets for one group back to the topic names and ids that the client uses."""
    if group.error_code is not ErrorCode.none:
        return replace(group, group_id=asked.group_id, topics=(), error_code=_fetch_error(context, group.error_code))
    topics = [shown for topic in group.topics if (shown := _topic(context, topic, is_all=asked.topics is None))]
    return replace(group, group_id=asked.group_id, topics=(*topics, *_omitted_topics(context, asked)))


def _fetch_error(context: RequestContext, code: ErrorCode) -> ErrorCode:
    """Report a coordinator that fails over or moves as loading, so that the client repeats its OffsetFetch here.

    librdkafka repeats the request after no other coordinator error, and then never reads the partitions that it was
    assigned. Every gateway serves every group, so clients must look for another one only if this one is cut off.
    """
    is_away = code in (ErrorCode.not_coordinator, ErrorCode.coordinator_not_available)
    return ErrorCode.coordinator_load_in_progress if is_away and not context.routes.index.is_cut_off else code


def _topic(
    context: RequestContext, topic: OffsetFetchResponseTopics, *, is_all: bool
) -> OffsetFetchResponseTopics | None:
    """Convert one topic of the coordinator's OffsetFetch response for the client, or return None to omit it.

    The coordinator combines the topic's name and id in one string, which is split here.

    If the client requested all topics (``is_all``), deleted topics may be omitted. From v10 they always are, because
    the response needs topic ids. Earlier versions omit a deleted topic only if a new topic has its name.
    """
    name, topic_id = unqualified(topic.name or "")
    route = context.router.topic(name)
    if is_all:
        is_of_earlier_topic = route is not None and topic_id is not None and topic_id != route.topic_id
        if is_of_earlier_topic or (route is None and context.head.api_version >= _FIRST_VERSION_WITH_TOPIC_IDS):
            return None
    known_id = topic_id if topic_id is not None or route is None else route.topic_id
    return replace(topic, name=topic_name(name), topic_id=known_id)


def _omitted_topics(context: RequestContext, group: OffsetFetchRequestGroup) -> Iterator[OffsetFetchResponseTopics]:
    for topic in group.topics or ():
        if topic.name is None and context.router.find(topic.name, topic.topic_id) is None:
            yield refusal(OffsetFetchResponseTopics, topic, ErrorCode.unknown_topic_id)
        elif topic.name is not None and ":" in topic.name:
            yield refusal(OffsetFetchResponseTopics, topic, ErrorCode.none)


def with_errors(
    context: RequestContext, request: OffsetFetchRequest, response: OffsetFetchResponse
) -> OffsetFetchResponse:
    """Adapt an OffsetFetch response for v1, which has no group-level error: copy that error to each partition.

    For later versions, or if the group has no error, return the response unchanged.
    """
    if context.head.api_version >= _FIRST_VERSION_WITH_ERROR or response.groups[0].error_code is ErrorCode.none:
        return response
    (group,), (asked,) = response.groups, request.groups
    topics = [refusal(OffsetFetchResponseTopics, topic, group.error_code) for topic in asked.topics or ()]
    return replace(response, groups=(replace(group, topics=tuple(topics)),))


@handles(OffsetDeleteRequest, 0, 0)
async def offset_delete(context: RequestContext, request: OffsetDeleteRequest) -> OffsetDeleteResponse:
    """OffsetDelete (key 47), version 0: KIP-496. Offsets of topics that a consumer group subscribes to are kept."""
    pairs = [(topic, part) for topic in request.topics for part in topic.partitions]
    known = [(topic, part) for topic, part in pairs if context.table.has_partition(topic.name, part.partition_index)]
    missing = [
        (topic, part) for topic, part in pairs if not context.table.has_partition(topic.name, part.partition_index)
    ]
    asked = replace(request, topics=regrouped(known))
    response: OffsetDeleteResponse = await ask_or_error(context, request.group_id, asked)
    if response.error_code is not ErrorCode.none:
        return response
    code = ErrorCode.unknown_topic_or_partition
    unknown = [refusal(OffsetDeleteResponseTopic, topic, code) for topic in regrouped(missing)]
    return replace(response, topics=(*response.topics, *unknown))


@handles(DescribeShareGroupOffsetsRequest, 0, 1)
async def describe_share_group_offsets(
    context: RequestContext, request: DescribeShareGroupOffsetsRequest
) -> DescribeShareGroupOffsetsResponse:
    """DescribeShareGroupOffsets (key 90), versions 0-1: KIP-932 (share groups), KIP-1226 (lags, v1)."""
    asked = {group.group_id: group for group in request.groups}
    requests = {
        name: DescribeShareGroupOffsetsRequest(groups=(replace(group, topics=None),)) for name, group in asked.items()
    }
    responses = await ask_each(context, requests)
    groups = await in_parallel(
        lambda group: _group(context, asked[group.group_id], group),
        [group for response in responses for group in response.groups],
        concurrency=_CONCURRENT_GROUPS,
    )
    return DescribeShareGroupOffsetsResponse(throttle_time=NO_THROTTLE, groups=tuple(groups))


async def _group(
    context: RequestContext,
    asked: DescribeShareGroupOffsetsRequestGroup,
    group: DescribeShareGroupOffsetsResponseGroup,
) -> DescribeShareGroupOffsetsResponseGroup:
    # An unknown group has no offsets. A request for all topics still gets the error, by which the autoscaling policy of
    # ``raylog.data.serve`` tells a group that has not started from one without lag.
    if group.error_code is ErrorCode.group_id_not_found and asked.topics is not None:
        group = replace(group, error_code=ErrorCode.none, error_message=None, topics=())
    if group.error_code is not ErrorCode.none:
        return group
    topics = [topic for topic in group.topics if context.may(Operation.DESCRIBE, Resource.TOPIC, topic.topic_name)]
    if context.head.api_version >= _FIRST_VERSION_WITH_LAGS:
        topics = await _with_lags(context, topics)
    if asked.topics is not None:
        known = {
            (str(topic.topic_name), int(part.partition_index)): part for topic in topics for part in topic.partitions
        }
        topics = [_asked_topic(context, topic, known) for topic in asked.topics]
    return replace(group, topics=tuple(topics))


async def _with_lags(
    context: RequestContext, topics: list[DescribeShareGroupOffsetsResponseTopic]
) -> list[DescribeShareGroupOffsetsResponseTopic]:
    """Return the topics of a DescribeShareGroupOffsets response with each partition's lag filled in.

    The coordinator does not know log end offsets, so it reports the lag minus the log end offset. This function gets
    those offsets from the leaders and adds them. The lag is -1 if the lookup fails.
    """
    places = [place_of(topic.topic_id, part.partition_index) for topic in topics for part in topic.partitions]
    ends = await log_offsets(context, dict.fromkeys(places, LATEST))
    shown = []
    for topic in topics:
        parts = []
        for part in topic.partitions:
            end = ends.get(place_of(topic.topic_id, part.partition_index))
            parts.append(replace(part, lag=i64(-1 if end is None else max(0, end + part.lag))))
        shown.append(replace(topic, partitions=tuple(parts)))
    return shown


def _asked_topic(
    context: RequestContext,
    asked: DescribeShareGroupOffsetsRequestTopic,
    known: Mapping[tuple[str, int], DescribeShareGroupOffsetsResponsePartition],
) -> DescribeShareGroupOffsetsResponseTopic:
    """Build the DescribeShareGroupOffsets result for one requested topic, from all of the group's offsets (``known``).

    A partition that the group has not started reading gets the offset -1, even if it does not exist. An unauthorized
    topic gets errors.
    """
    name = asked.topic_name
    route = context.router.topic(name)
    may_describe = context.may(Operation.DESCRIBE, Resource.TOPIC, name)
    error = ErrorCode.none if may_describe else ErrorCode.topic_authorization_failed
    missing = {
        at: DescribeShareGroupOffsetsResponsePartition(
            partition_index=i32(at), start_offset=i64(-1), leader_epoch=i32(0), error_code=error
        )
        for at in asked.partitions
    }
    return DescribeShareGroupOffsetsResponseTopic(
        topic_name=topic_name(name),
        topic_id=route.topic_id if route is not None and may_describe else None,
        partitions=tuple([known.get((name, at), missing[at]) for at in asked.partitions]),
    )
