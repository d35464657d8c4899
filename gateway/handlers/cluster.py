"""DescribeCluster, which lists the brokers, and DescribeQuorum, which describes the metadata log."""

from collections.abc import Mapping
from typing import Final, cast

from kio.schema.errors import ErrorCode

from raylog.gateway.context import RequestContext
from raylog.gateway.registry import handles
from raylog.model.acls import Resource
from raylog.model.errors import RetryError
from raylog.protocol.kafka.cluster import (
    DescribeClusterBroker,
    DescribeClusterRequest,
    DescribeClusterResponse,
    DescribeQuorumRequest,
    DescribeQuorumResponse,
    PartitionData,
    ReplicaState,
    TopicData,
)
from raylog.protocol.refusals import response_with
from raylog.protocol.values import NO_THROTTLE, broker_id, i8, i32, i64, topic_name

_BROKERS: Final = 1
_CONTROLLERS: Final = 2


@handles(DescribeClusterRequest, 0, 2)
def describe_cluster(context: RequestContext, request: DescribeClusterRequest) -> DescribeClusterResponse:
    """DescribeCluster (key 60), versions 0-2: KIP-700, KIP-919 (endpoint type), KIP-1073 (fenced brokers).

    Kafka lists fenced brokers so that operators can unregister them. Raylog lists none, because it retires a departed
    node's broker by itself.

    The controller does not speak the Kafka protocol. A request for controller endpoints gets the same error as from a
    Kafka broker.
    """
    table = context.shown_routes.table
    error, message = _fault(request.endpoint_type)
    brokers = tuple(
        DescribeClusterBroker(
            broker_id=broker_id(broker.broker_id),
            host=address.host,
            port=i32(address.port),
            rack=broker.rack,
            is_fenced=False,
        )
        for broker in table.brokers
        for address in [context.address_of(broker)]
    )
    operations = context.allowed(Resource.CLUSTER, is_asked=request.include_cluster_authorized_operations)
    return DescribeClusterResponse(
        throttle_time=NO_THROTTLE,
        error_code=error,
        error_message=message,
        endpoint_type=i8(_BROKERS),
        cluster_id=table.cluster_id,
        controller_id=broker_id(table.controller_broker),
        brokers=brokers if error is ErrorCode.none else (),
        cluster_authorized_operations=operations,
    )


def _fault(endpoint_type: int) -> tuple[ErrorCode, str | None]:
    if endpoint_type == _BROKERS:
        return ErrorCode.none, None
    if endpoint_type == _CONTROLLERS:
        return (
            ErrorCode.mismatched_endpoint_type,
            "This is a broker endpoint. Raylog's controller has no Kafka endpoint.",
        )
    return ErrorCode.unsupported_endpoint_type, f"The endpoint type {endpoint_type} is not supported."


_METADATA_LOG: Final = "__cluster_metadata"


@handles(DescribeQuorumRequest, 0, 2)
async def describe_quorum(context: RequestContext, request: DescribeQuorumRequest) -> DescribeQuorumResponse:
    """DescribeQuorum (key 55), versions 0-2: KIP-595, KIP-836 (times), KIP-853 (nodes).

    The metadata log is in the bucket, and only the controller writes it. So the controller is the only voter. It is
    shown under the id of the broker that forwards requests to it, and has no address for clients. There are no
    observers, because brokers follow the controller without keeping a copy of the log.
    """
    try:
        log = cast(Mapping[str, int], (await context.services.controller.status())["metadata"])
    except RetryError as error:
        return response_with(DescribeQuorumResponse, ErrorCode.request_timed_out, str(error))
    topics = tuple(
        TopicData(
            topic_name=topic_name(topic.topic_name),
            partitions=tuple(
                _partition(context, log, topic.topic_name, partition.partition_index) for partition in topic.partitions
            ),
        )
        for topic in request.topics
    )
    return response_with(DescribeQuorumResponse, ErrorCode.none, topics=topics)


def _partition(context: RequestContext, log: Mapping[str, int], name: str, number: int) -> PartitionData:
    is_there = (name, number) == (_METADATA_LOG, 0)
    leader, end = broker_id(context.shown_routes.table.controller_broker), i64(log["end"])
    now_ms = i64(context.services.clock.wall_ms())
    voter = ReplicaState(
        replica_id=leader,
        replica_directory_id=None,
        log_end_offset=end,
        last_fetch_timestamp=now_ms,
        last_caught_up_timestamp=now_ms,
    )
    return PartitionData(
        partition_index=i32(number),
        error_code=ErrorCode.none if is_there else ErrorCode.unknown_topic_or_partition,
        error_message=None if is_there else "This server does not host this topic-partition.",
        leader_id=leader if is_there else broker_id(0),
        leader_epoch=i32(log["epoch"] if is_there else 0),
        high_watermark=end if is_there else i64(0),
        current_voters=(voter,) if is_there else (),
        observers=(),
    )
