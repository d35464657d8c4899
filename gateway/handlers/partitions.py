"""Requests that are split among the leaders of their partitions: ListOffsets, OffsetForLeaderEpoch and
DeleteRecords."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, Final, TypeVar
from uuid import UUID

from kio.schema.errors import ErrorCode

from raylog.gateway.context import RequestContext
from raylog.gateway.handlers.common.timeouts import leader_timeout_ms
from raylog.gateway.leaders.leader_channel import Lane
from raylog.gateway.leaders.router import ask_together, regrouped, unanswered_code
from raylog.gateway.registry import handles
from raylog.model.errors import RetryError, StaleRouteError
from raylog.model.ids import LeaderId, TopicId, TopicPartition
from raylog.partition.list_offsets import SPECS_MIN
from raylog.protocol.kafka.records import (
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopic,
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
)
from raylog.protocol.refusals import item_type, refusal
from raylog.protocol.values import NO_THROTTLE, broker_id, i8, i32, i64, ms, to_ms, topic_name

R = TypeVar("R")
_Request = TypeVar("_Request", ListOffsetsRequest, OffsetForLeaderEpochRequest, DeleteRecordsRequest)


async def _scatter(
    context: RequestContext,
    request: _Request,
    response_type: Callable[..., R],
    timeout_s: float,
    version: int | None = None,
) -> R:
    """Split a request among its partitions' leaders, and merge their responses.

    Leaders receive the request in ``version``, which defaults to the client's. A partition without a response from its
    leader gets a retriable error (UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER or REQUEST_TIMED_OUT).
    DeleteRecords on an internal topic gets INVALID_TOPIC_EXCEPTION.
    """
    is_of_epochs = isinstance(request, OffsetForLeaderEpochRequest)
    name, number = ("topic", "partition") if is_of_epochs else ("name", "partition_index")  # field names
    by_leader: dict[LeaderId, list[tuple[Any, Any]]] = {}
    failed: list[tuple[Any, Any, ErrorCode]] = []
    for topic in request.topics:
        route = context.router.topic(getattr(topic, name))
        for partition in topic.partitions:
            error, leader_id = context.router.leader_of(route, getattr(partition, number))
            if route is not None and route.internal and isinstance(request, DeleteRecordsRequest):
                error = ErrorCode.invalid_topic_exception
            if error is ErrorCode.none:
                by_leader.setdefault(leader_id, []).append((topic, partition))
            else:
                failed.append((topic, partition, error))
    asked = {
        leader_id: context.router.send(
            leader_id,
            replace(request, topics=regrouped(pairs)),
            client_id=context.client_id,
            timeout_s=timeout_s,
            late_check=context.late_check,
            version=context.head.api_version if version is None else version,
        )
        for leader_id, pairs in by_leader.items()
    }
    topics: dict[str, list[object]] = {}
    for leader_id, response in (await ask_together(context.router, asked, Lane.OTHER)).items():
        if isinstance(response, StaleRouteError | RetryError):
            failed += [(topic, part, unanswered_code(response)) for topic, part in by_leader[leader_id]]
        elif isinstance(response, BaseException):
            raise response
        else:
            for topic in response.topics:
                topics.setdefault(getattr(topic, name), []).extend(topic.partitions)
    topic_type = item_type(response_type, "topics")
    for topic, partition, code in failed:
        topics.setdefault(getattr(topic, name), []).append(
            refusal(item_type(topic_type, "partitions"), partition, code)
        )
    received = [topic_type(**{name: topic}, partitions=tuple(found)) for topic, found in topics.items()]
    return response_type(throttle_time=NO_THROTTLE, topics=tuple(received))


_TIMEOUT_S: Final = 30.0


@handles(
    ListOffsetsRequest,
    1,
    11,
    left_out="Finding the record with the largest timestamp when over 60 newer batches, or 2 MiB, have no timestamps.",
)
async def list_offsets(context: RequestContext, request: ListOffsetsRequest) -> ListOffsetsResponse:
    """ListOffsets (key 2), versions 1-11: KIP-79 (by timestamp), KIP-734 (max timestamp), KIP-405, KIP-1005 and
    KIP-1023 (tiered storage offsets), KIP-1075 (timeout).

    The leaders serve this API. A lookup by timestamp may require them to read the bucket.
    """
    timeout_s = min(_TIMEOUT_S, leader_timeout_ms(to_ms(request.timeout)) / 1000)
    return await _scatter(context, _without_internal_timestamps(request), ListOffsetsResponse, timeout_s)


def _without_internal_timestamps(request: ListOffsetsRequest) -> ListOffsetsRequest:
    """Replace the ListOffsets timestamps that are reserved for Raylog's internal use.

    Leaders treat values below ``SPECS_MIN`` as special lookups, which clients must not run. Such values are changed to
    ``SPECS_MIN`` itself, which is unused.
    """
    if all(part.timestamp >= SPECS_MIN for topic in request.topics for part in topic.partitions):
        return request
    pairs = [
        (topic, replace(part, timestamp=i64(max(part.timestamp, SPECS_MIN))))
        for topic in request.topics
        for part in topic.partitions
    ]
    return replace(request, topics=regrouped(pairs))


LATEST: Final = -1
EARLIEST: Final = -2
_OWN_VERSION: Final = 10
_OWN_TIMEOUT_S: Final = 10
"""The version and the timeout of ListOffsets requests that the gateway itself originates."""


async def log_offsets(context: RequestContext, asked: Mapping[TopicPartition, int]) -> dict[TopicPartition, int]:
    """Look up each partition's offset for a timestamp, ``LATEST`` or ``EARLIEST``.

    Partitions whose lookup fails are omitted. The offset is -1 if no record is at or after the timestamp.
    """
    topics, ids = [], {}
    for (topic_id, number), timestamp in asked.items():
        if (route := context.router.topic_by_id(topic_id)) is not None:
            partition = ListOffsetsPartition(partition_index=i32(number), timestamp=i64(timestamp))
            topics.append(ListOffsetsTopic(name=topic_name(route.name), partitions=(partition,)))
            ids[route.name] = topic_id
    request = ListOffsetsRequest(
        replica_id=broker_id(-1), isolation_level=i8(0), topics=tuple(topics), timeout=ms(_OWN_TIMEOUT_S * 1000)
    )
    response = await _scatter(context, request, ListOffsetsResponse, _OWN_TIMEOUT_S, _OWN_VERSION)
    return {
        TopicPartition(ids[topic.name], part.partition_index): part.offset
        for topic in response.topics
        for part in topic.partitions
        if part.error_code is ErrorCode.none
    }


def place_of(topic_id: UUID | None, partition: int) -> TopicPartition:
    """Build a TopicPartition from protocol fields. kio decodes the all-zero id, which no topic has, as None."""
    return TopicPartition(TopicId(topic_id or UUID(int=0)), partition)


@handles(OffsetForLeaderEpochRequest, 2, 4)
async def offset_for_leader_epoch(
    context: RequestContext, request: OffsetForLeaderEpochRequest
) -> OffsetForLeaderEpochResponse:
    """OffsetForLeaderEpoch (key 23), versions 2-4: KIP-101, KIP-320. Consumers use it to detect log truncation."""
    return await _scatter(context, request, OffsetForLeaderEpochResponse, _TIMEOUT_S)


@handles(DeleteRecordsRequest, 0, 2)
async def delete_records(context: RequestContext, request: DeleteRecordsRequest) -> DeleteRecordsResponse:
    """DeleteRecords (key 21), versions 0-2: KIP-107.

    The leader advances the log start offset, and responds once the change is durable. As in Kafka, internal topics get
    INVALID_TOPIC_EXCEPTION, because only their coordinators know which records are still needed.
    """
    timeout_ms = leader_timeout_ms(to_ms(request.timeout))
    return await _scatter(context, replace(request, timeout=ms(timeout_ms)), DeleteRecordsResponse, timeout_ms / 1000)
