"""Requests that are split among the leaders of their partitions: OffsetForLeaderEpoch and DeleteRecords."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final
from uuid import UUID

from kio.schema.errors import ErrorCode

from raylog.gateway.context import RequestContext
from raylog.gateway.leaders.router import ask_together, regrouped, unanswered_code
from raylog.gateway.registry import handles
from raylog.model.errors import RetryError, StaleRouteError
from raylog.model.ids import LeaderId, TopicId, TopicPartition
from raylog.protocol.kafka.records import (
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
)
from raylog.protocol.refusals import item_type, refusal
from raylog.protocol.timeouts import leader_timeout_ms
from raylog.protocol.values import NO_THROTTLE, ms, to_ms


async def _scatter[Request: (OffsetForLeaderEpochRequest, DeleteRecordsRequest), R](
    context: RequestContext, request: Request, response_type: Callable[..., R], timeout_s: float
) -> R:
    """Split a request among its partitions' leaders, and merge their responses.

    A partition without a response from its leader gets a retriable error (UNKNOWN_TOPIC_OR_PARTITION,
    NOT_LEADER_OR_FOLLOWER or REQUEST_TIMED_OUT). DeleteRecords on an internal topic gets INVALID_TOPIC_EXCEPTION.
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
            version=context.head.api_version,
        )
        for leader_id, pairs in by_leader.items()
    }
    topics: dict[str, list[object]] = {}
    for leader_id, response in (await ask_together(context.router, asked)).items():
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
