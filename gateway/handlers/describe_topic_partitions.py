"""DescribeTopicPartitions (key 75), version 0: KIP-966. Lists topics in the order of their names, one page at a time.

It creates no topics. Eligible leader replicas are always empty, as all replicas are in sync.
"""

from typing import Final

from kio.schema.errors import ErrorCode

from raylog.gateway.broker.cluster_view import partition_view
from raylog.gateway.context import RequestContext
from raylog.gateway.registry import CloseConnection, handles
from raylog.model.acls import Resource
from raylog.model.routing import TopicRoute
from raylog.model.runtime.clock import yielding
from raylog.model.settings.topic_config import topic_name_fault
from raylog.protocol.kafka.topics import (
    Cursor,
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
)
from raylog.protocol.refusals import refusal
from raylog.protocol.values import NO_THROTTLE, i32, topic_name

_PARTITIONS_MAX: Final = 2000
"""The maximum number of partitions in a response, whatever the client requests (Kafka's
max.request.partition.size.limit)."""


@handles(DescribeTopicPartitionsRequest, 0, 0)
async def describe_topic_partitions(
    context: RequestContext, request: DescribeTopicPartitionsRequest
) -> DescribeTopicPartitionsResponse:
    zone = await context.client_zone()
    table = context.table
    first_name, first_index = "", 0
    if request.cursor is not None:
        first_name, first_index = request.cursor.topic_name, request.cursor.partition_index
        if first_index < 0:
            raise CloseConnection(f"The DescribeTopicPartitions cursor has the negative partition index {first_index}.")
    asked = {str(topic.name) for topic in request.topics} or set(table.topics)
    left = max(1, min(_PARTITIONS_MAX, request.response_partition_limit))
    topics: list[DescribeTopicPartitionsResponseTopic] = []
    cursor = None
    async for name in yielding(sorted(asked), context.services.clock):
        if name < first_name:
            continue
        if left == 0:
            cursor = Cursor(topic_name=topic_name(name), partition_index=i32(0))
            break
        topic = table.topics.get(name)
        if topic is None:
            code = ErrorCode.invalid_topic_exception if topic_name_fault(name) else ErrorCode.unknown_topic_or_partition
            topics.append(refusal(DescribeTopicPartitionsResponseTopic, name, code))
            continue
        start = first_index if name == first_name else 0
        end = min(len(topic.partitions), start + left)
        topics.append(_topic(context, topic, range(start, end), zone))
        left -= max(0, end - start)
        if end < len(topic.partitions):
            cursor = Cursor(topic_name=topic_name(name), partition_index=i32(end))
            break
    return DescribeTopicPartitionsResponse(throttle_time=NO_THROTTLE, topics=tuple(topics), next_cursor=cursor)


def _topic(
    context: RequestContext, topic: TopicRoute, indexes: range, zone: str | None
) -> DescribeTopicPartitionsResponseTopic:
    routes = context.shown_routes
    views = (partition_view(routes, topic, index, zone, is_pinned=True) for index in indexes)
    partitions = tuple(
        DescribeTopicPartitionsResponsePartition(
            error_code=view.error_code,
            partition_index=view.partition_index,
            leader_id=view.leader_id,
            leader_epoch=view.leader_epoch,
            replica_nodes=view.replica_nodes,
            isr_nodes=view.isr_nodes,
            eligible_leader_replicas=(),
            last_known_elr=(),
            offline_replicas=view.offline_replicas,
        )
        for view in views
    )
    return DescribeTopicPartitionsResponseTopic(
        error_code=ErrorCode.none,
        name=topic_name(topic.name),
        topic_id=topic.topic_id,
        is_internal=topic.internal,
        partitions=partitions,
        topic_authorized_operations=context.allowed(Resource.TOPIC, topic.name),
    )
