"""DescribeLogDirs and AlterReplicaLogDirs. The only log dir is the bucket."""

from typing import Final

from kio.schema.errors import ErrorCode

from raylog.gateway.broker.cluster_view import broker_of, partition_view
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
    """DescribeLogDirs (key 35), versions 1-5: KIP-113, KIP-827 (volume sizes, reported as -1 for unknown), KIP-1066
    (v5: cordoned directories, of which Raylog has none).

    Clients query every broker and sum the sizes, so each partition is reported only by the broker that Metadata
    advertises as its leader, or by its first replica if an assignment lacks that broker. The sizes come from the leader
    processes. If one does not respond, its partitions are omitted, as for an offline disk.
    """
    by_dir: dict[str, dict[str, list[DescribeLogDirsPartition]]] = {}
    for response in await _ask_leaders(context, request, context.head.api_version):
        for result in response.results:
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
    """Send DescribeLogDirs, in the given API ``version``, to every leader process that has partitions.

    Return their responses, omitting leaders that are unavailable.
    """
    responses = await context.router.send_all(
        request, context.table.topics.values(), client_id=context.client_id, timeout_s=_TIMEOUT_S, version=version
    )
    return [response for _, response in responses if not isinstance(response, StaleRouteError | RetryError)]


def _is_own(context: RequestContext, name: str, partition: int) -> bool:
    topic = context.router.topic(name)
    if topic is None or partition >= len(topic.partitions):
        return False
    owner: int = broker_of(context.shown_routes, topic, partition, is_pinned=True)
    if topic.partitions[partition].replicas:  # some clients ask only the replicas
        replicas = partition_view(context.shown_routes, topic, partition, is_pinned=True).replica_nodes
        if replicas and owner not in replicas:
            owner = replicas[0]
    return owner == context.shown_broker.broker_id


_DESCRIBE_VERSION: Final = 4


@handles(AlterReplicaLogDirsRequest, 1, 2)
async def alter_replica_log_dirs(
    context: RequestContext, request: AlterReplicaLogDirsRequest
) -> AlterReplicaLogDirsResponse:
    """AlterReplicaLogDirs (key 34), versions 1-2: KIP-113. The bucket is the only log dir, and every partition is in
    it. A request to move a partition there succeeds, and any other directory is reported as missing."""
    responses = await _ask_leaders(context, DescribeLogDirsRequest(topics=()), _DESCRIBE_VERSION)
    dirs = {result.log_dir for response in responses for result in response.results}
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
    """Return the AlterReplicaLogDirs error code for moving a partition to the log dir ``path``.

    ``dirs`` has the log dirs that the leaders report, and is empty if all leaders are unavailable.
    """
    if not dirs:
        return ErrorCode.replica_not_available
    if path not in dirs:
        return ErrorCode.log_dir_not_found
    return ErrorCode.none if context.table.has_partition(name, number) else ErrorCode.unknown_topic_or_partition
