"""DeleteRecords (key 21), versions 0-2: KIP-107. The response is sent once the new log start offset is durable in the
leader log.

For a linked partition, the request is forwarded to the source cluster, and replication later advances the local log
start offset to match.
"""

import asyncio
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.leader.context import LeaderContext
from raylog.leader.partitions.hosted import HostedPartition
from raylog.leader.requests.call import Call
from raylog.leader.requests.registry import handles
from raylog.leader.sources import Sources
from raylog.model.errors import InvalidError, RetryError
from raylog.model.links import LINK
from raylog.model.runtime.tasks import gather
from raylog.model.standby import PRIMARY_LINK, READ_ONLY
from raylog.partition.outcomes import OffsetRejected
from raylog.protocol.kafka.records import (
    DeleteRecordsPartition,
    DeleteRecordsPartitionResult,
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    DeleteRecordsTopic,
    DeleteRecordsTopicResult,
)
from raylog.protocol.values import NO_THROTTLE, i32, i64, ms, to_ms, topic_name

_SOURCE_UNAVAILABLE: Final = OffsetRejected(ErrorCode.request_timed_out, "The topic's source cluster is unavailable.")


async def delete_in_source(
    sources: Sources, hosted: HostedPartition, offset: int, timeout_ms: int
) -> int | OffsetRejected:
    """Delete a linked partition's records in its source cluster, and return the source's new log start offset or an
    error."""
    name, number = hosted.topic_name, hosted.partition.partition
    if hosted.configs[LINK] == PRIMARY_LINK:
        return OffsetRejected(ErrorCode.policy_violation, READ_ONLY)
    if sources.link(hosted.configs[LINK]) is None:
        return _SOURCE_UNAVAILABLE
    source = sources.cluster(hosted.configs[LINK])
    partition = DeleteRecordsPartition(partition_index=i32(number), offset=i64(offset))
    topic = DeleteRecordsTopic(name=topic_name(name), partitions=(partition,))
    request = DeleteRecordsRequest(topics=(topic,), timeout=ms(timeout_ms))
    try:
        broker = await source.leader_of(name, number)
        response = await source.ask(request, highest=2, broker=broker)
    except RetryError:
        return _SOURCE_UNAVAILABLE
    except InvalidError as error:
        return OffsetRejected(ErrorCode.policy_violation, str(error))
    [result] = response.topics[0].partitions
    if result.error_code is ErrorCode.not_leader_or_follower:
        source.forget_leaders()
    if result.error_code is not ErrorCode.none:
        return OffsetRejected(result.error_code, "The source cluster rejected the deletion.")
    return int(result.low_watermark)


_KEY = 21
_NOT_LED = OffsetRejected(ErrorCode.not_leader_or_follower, "This leader does not lead the partition.")
_TIMED_OUT = OffsetRejected(ErrorCode.request_timed_out, "The deletion did not become durable in time.")


@handles(_KEY, 0, 2)
async def delete_records(leader: LeaderContext, call: Call) -> DeleteRecordsResponse:
    async def of_topic(topic: DeleteRecordsTopic) -> DeleteRecordsTopicResult:
        partitions = await gather(*(_partition_response(leader, call, topic.name, part) for part in topic.partitions))
        return DeleteRecordsTopicResult(name=topic.name, partitions=tuple(partitions))

    topics = await gather(*map(of_topic, call.request.topics))
    return DeleteRecordsResponse(throttle_time=NO_THROTTLE, topics=tuple(topics))


async def _move(
    leader: LeaderContext, call: Call, topic_name: str, part: DeleteRecordsPartition
) -> int | OffsetRejected:
    hosted = leader.partitions.find(topic_name, part.partition_index)
    if hosted is None:
        return _NOT_LED
    try:
        timeout_ms = to_ms(call.request.timeout)
        async with asyncio.timeout(timeout_ms / 1000):
            if hosted.is_linked:
                return await delete_in_source(leader.links.sources, hosted, part.offset, timeout_ms)
            return await leader.write.log_starts.move(hosted, part.offset)
    except TimeoutError:
        return _TIMED_OUT


async def _partition_response(
    leader: LeaderContext, call: Call, name: str, part: DeleteRecordsPartition
) -> DeleteRecordsPartitionResult:
    code, moved = ErrorCode.none, await _move(leader, call, name, part)
    if isinstance(moved, OffsetRejected):
        code, moved = moved.error_code, -1
        leader.environment.metrics.error(_KEY, code.name)
    return DeleteRecordsPartitionResult(partition_index=part.partition_index, low_watermark=i64(moved), error_code=code)
