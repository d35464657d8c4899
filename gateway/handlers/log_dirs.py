"""DescribeLogDirs and AlterReplicaLogDirs. The only log dir is the bucket."""

from typing import Final

from kio.schema.errors import ErrorCode

from raylog.gateway.broker.cluster_view import broker_of
from raylog.gateway.context import RequestContext
from raylog.gateway.registry import handles
from raylog.model.errors import RetryError, StaleRouteError
from raylog.protocol.kafka.cluster import (
    AlterReplicaLogDirPartitionResult,
    AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
    AlterReplicaLogDirTopicResult,
    DescribeLogDirsPartition,
    DescribeLogDirsRequest,
    DescribeLogDirsResponse,
    DescribeLogDirsResult,
    DescribeLogDirsTopic,
)
from raylog.protocol.values import NO_THROTTLE, i32, topic_name

_TIMEOUT_S: Final = 10.0


@handles(DescribeLogDirsRequest, 1, 5)
async def describe_log_dirs(context: RequestContext, request: DescribeLogDirsRequest) -> DescribeLogDirsResponse:
    """DescribeLogDirs (key 35), versions 1-5: KIP-113, KIP-827 (sizes of the volume, which are unknown here: -1), KIP-1066 (v5:
    cordoned directories; there are none).

    Clients ask every broker and add the sizes up. So only one broker shows each partition: the one that Metadata names as its
    leader. Leaders report the sizes. The partitions of a leader that does not answer are left out, like a disk that is
    offline.
    """
    by_dir: dict[str, dict[str, list[DescribeLogDirsPartition]]] = {}
    for answer in await _ask_leaders(context, request, context.head.api_version):
        for result in answer.results:
            topics = by_dir.setdefault(result.log_dir, {})
            for topic in result.topics:
                own = [part for part in topic.partitions if _is_own(context, topic.name, part.partition_index)]
                if own:
                    topics.setdefault(topic.name, []).extend(own)
    return DescribeLogDirsResponse(
        throttle_time=NO_THROTTLE,
        error_code=ErrorCode.none,
        results=tuple(
            DescribeLogDirsResult(
                error_code=ErrorCode.none,
                log_dir=log_dir,
                topics=tuple(
                    DescribeLogDirsTopic(name=topic_name(name), partitions=tuple(partitions))
                    for name, partitions in topics.items()
                ),
            )
            for log_dir, topics in by_dir.items()
        ),
    )


async def _ask_leaders(
    context: RequestContext, request: DescribeLogDirsRequest, version: int
) -> list[DescribeLogDirsResponse]:
    """Ask the leaders in this version, and return the answers of those that answer."""
    answers = await context.router.send_all(
        request, context.table.topics.values(), client_id=context.client_id, timeout_s=_TIMEOUT_S, version=version
    )
    return [answer for _, answer in answers if not isinstance(answer, StaleRouteError | RetryError)]


def _is_own(context: RequestContext, name: str, partition: int) -> bool:
    topic = context.router.topic(name)
    if topic is None or partition >= len(topic.partitions):
        return False
    return broker_of(context.routes.index, topic, partition) == context.services.broker.endpoint.broker_id


_DESCRIBE_VERSION: Final = 4


@handles(AlterReplicaLogDirsRequest, 1, 2)
async def alter_replica_log_dirs(
    context: RequestContext, request: AlterReplicaLogDirsRequest
) -> AlterReplicaLogDirsResponse:
    """AlterReplicaLogDirs (key 34), versions 1-2: KIP-113. The bucket is the only log dir, and every partition is in it. A
    request to move a partition there succeeds, and any other directory is reported as missing."""
    answers = await _ask_leaders(context, DescribeLogDirsRequest(topics=()), _DESCRIBE_VERSION)
    dirs = {result.log_dir for answer in answers for result in answer.results}
    codes: dict[str, dict[int, ErrorCode]] = {}
    for wanted in request.dirs:
        for topic in wanted.topics:
            found = {int(number): _code(context, dirs, wanted.path, topic.name, number) for number in topic.partitions}
            codes.setdefault(topic.name, {}).update(found)
    return AlterReplicaLogDirsResponse(
        throttle_time=NO_THROTTLE,
        results=tuple(
            AlterReplicaLogDirTopicResult(
                topic_name=topic_name(name),
                partitions=tuple(
                    AlterReplicaLogDirPartitionResult(partition_index=i32(number), error_code=code)
                    for number, code in of_topic.items()
                ),
            )
            for name, of_topic in codes.items()
        ),
    )


def _code(context: RequestContext, dirs: set[str], path: str, name: str, number: int) -> ErrorCode:
    """``dirs``: the log dirs that leaders report; empty if all leaders are away."""
    if not dirs:
        return ErrorCode.replica_not_available
    if path not in dirs:
        return ErrorCode.log_dir_not_found
    return ErrorCode.none if context.table.has_partition(name, number) else ErrorCode.unknown_topic_or_partition
