"""DescribeLogDirs and AlterReplicaLogDirs. The only log dir is the bucket."""

from dataclasses import replace
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.coordination.effects import Place, by_topic
from raylog.gateway.broker.cluster_view import broker_of, partition_view
from raylog.gateway.context import RequestContext
from raylog.gateway.registry import handles
from raylog.model.errors import RetryError, StaleRouteError
from raylog.model.ids import LeaderId
from raylog.model.runtime.tasks import gather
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
from raylog.protocol.refusals import item_type
from raylog.protocol.values import NO_THROTTLE, i32, topic_name

_TIMEOUT_S: Final = 10.0


@handles(DescribeLogDirsRequest, 1, 5)
async def describe_log_dirs(context: RequestContext, request: DescribeLogDirsRequest) -> DescribeLogDirsResponse:
    """DescribeLogDirs (key 35), versions 1-5: KIP-113, KIP-827 (volume sizes, reported as -1 for unknown), KIP-1066
    (v5: cordoned directories, of which Raylog has none).

    Clients query every broker and sum the sizes, so each partition is reported only by the broker that Metadata
    advertises as its leader, or by its first replica if an assignment lacks that broker. The sizes come from the leader
    processes. If one does not respond, its partitions are omitted. The directory is listed regardless, because Java's
    admin client takes a response without one for a denial.
    """
    found: dict[str, list[DescribeLogDirsPartition]] = {}
    for response in await _ask_leaders(context, request):
        for topic in (topic for result in response.results for topic in result.topics):
            if own := [part for part in topic.partitions if _is_own(context, topic.name, part.partition_index)]:
                found.setdefault(topic.name, []).extend(own)
    topics = tuple(DescribeLogDirsTopic(name=topic_name(name), partitions=tuple(own)) for name, own in found.items())
    bucket = DescribeLogDirsResult(error_code=ErrorCode.none, log_dir=context.services.store.url, topics=topics)
    return DescribeLogDirsResponse(throttle_time=NO_THROTTLE, error_code=ErrorCode.none, results=(bucket,))


async def _ask_leaders(context: RequestContext, request: DescribeLogDirsRequest) -> list[DescribeLogDirsResponse]:
    """Ask each leader process for its share of the partitions, and return the available ones' responses."""
    router, client_id, version = context.router, context.client_id, context.head.api_version
    if request.topics is None:
        responses = await router.send_all(
            request, context.table.topics.values(), timeout_s=_TIMEOUT_S, client_id=client_id, version=version
        )
        return [response for _, response in responses if not isinstance(response, StaleRouteError | RetryError)]
    # As in Kafka, a repeated partition is described once.
    places = dict.fromkeys(Place(topic.topic, number) for topic in request.topics for number in topic.partitions)

    async def ask(leader_id: LeaderId, own: list[Place]) -> list[DescribeLogDirsResponse]:
        kind = item_type(DescribeLogDirsRequest, "topics")
        topics = tuple(kind(topic=name, partitions=tuple(numbers)) for name, numbers in by_topic(own).items())
        try:
            return [
                await router.send(
                    leader_id,
                    replace(request, topics=topics),
                    timeout_s=_TIMEOUT_S,
                    client_id=client_id,
                    version=version,
                )
            ]
        except StaleRouteError, RetryError:
            return []

    asked = (ask(leader, own) for leader, own in router.leaders_of(places) if not isinstance(leader, ErrorCode))
    return [response for found in await gather(*asked) for response in found]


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


@handles(AlterReplicaLogDirsRequest, 1, 2)
def alter_replica_log_dirs(context: RequestContext, request: AlterReplicaLogDirsRequest) -> AlterReplicaLogDirsResponse:
    """AlterReplicaLogDirs (key 34), versions 1-2: KIP-113. The bucket is the only log dir, and every partition is in
    it. A request to move a partition there succeeds, and any other directory is reported as missing."""
    codes: dict[str, dict[int, ErrorCode]] = {}
    for wanted in request.dirs:
        for topic in wanted.topics:
            found = {int(number): _code(context, wanted.path, topic.name, number) for number in topic.partitions}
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


def _code(context: RequestContext, path: str, name: str, number: int) -> ErrorCode:
    """Return the AlterReplicaLogDirs error code for moving a partition to the log dir ``path``."""
    if path != context.services.store.url:
        return ErrorCode.log_dir_not_found
    return ErrorCode.none if context.table.has_partition(name, number) else ErrorCode.unknown_topic_or_partition
