"""The reassignment and leader election APIs, which move partitions between leader processes."""

from collections.abc import Iterable, Sequence
from functools import partial

from kio.schema.errors import ErrorCode

from raylog.gateway.broker.balancer_view import real_replicas
from raylog.gateway.broker.cluster_view import broker_of, partition_view
from raylog.gateway.context import RequestContext
from raylog.gateway.handlers.common.topic_creation import wait_for_routes
from raylog.gateway.registry import handles
from raylog.model.admin import Move, MoveResult
from raylog.model.errors import RetryError
from raylog.model.ids import BROKER_ID_NONE, LEADER_REPLICAS, LeaderId
from raylog.model.routing import TopicRoute
from raylog.model.settings.topic_config import TOPIC_NAME_LENGTH_MAX
from raylog.protocol.kafka.topics import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    ElectLeadersRequest,
    ElectLeadersResponse,
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment,
    OngoingTopicReassignment,
    PartitionResult,
    ReassignablePartitionResponse,
    ReassignableTopicResponse,
    ReplicaElectionResult,
)
from raylog.protocol.refusals import response_with
from raylog.protocol.values import NO_THROTTLE, broker_id, i32, topic_name


@handles(AlterPartitionReassignmentsRequest, 0, 1)
async def alter_partition_reassignments(
    context: RequestContext, request: AlterPartitionReassignmentsRequest
) -> AlterPartitionReassignmentsResponse:
    """AlterPartitionReassignments (key 45), versions 0-1: KIP-455. Starts or cancels partition moves.

    The target is the node of the first listed broker that has a leader process of the partition's WAL class. If the
    partition's current leader is on that node, the partition stays there. Otherwise it moves to the node's leader with
    the fewest partitions, or to a new dedicated one. If no listed broker's node takes leaders of that class, the
    partition stays where it is. Afterwards, Metadata shows exactly the listed brokers as its replicas.

    Instead of brokers, a request may list a single leader process, as ``LEADER_REPLICAS`` plus its id. A null list
    cancels a move in progress. As in Kafka, the response is sent once the request is durable, and
    ListPartitionReassignments shows the unfinished moves.
    """
    asked = [(topic.name, part.partition_index, part.replicas) for topic in request.topics for part in topic.partitions]
    may_change_factor = request.allow_replication_factor_change
    results: dict[tuple[str, int], MoveResult] = {
        (name, number): MoveResult(topic=name, partition=number, error_code=fault[0], error_message=fault[1])
        for name, number, replicas in asked
        if (fault := _fault(context, name, number, replicas, may_change_factor=may_change_factor)) is not None
    }
    latest = {one[:2]: one for one in asked}  # each repetition could start a dedicated leader process
    moves = [_move(context, *one) for place, one in latest.items() if place not in results]
    response = partial(
        response_with, AlterPartitionReassignmentsResponse, allow_replication_factor_change=may_change_factor
    )
    try:
        moved = await context.services.controller.move_partitions(moves) if moves else []
    except RetryError as error:
        return response(ErrorCode.request_timed_out, str(error))
    results |= {(result.topic, result.partition): result for result in moved}
    topics = tuple(
        ReassignableTopicResponse(
            name=topic.name,
            partitions=tuple(
                ReassignablePartitionResponse(
                    partition_index=i32(result.partition),
                    error_code=ErrorCode(result.error_code),
                    error_message=result.error_message,
                )
                for part in topic.partitions
                if (result := results.get((topic.name, part.partition_index))) is not None
            ),
        )
        for topic in request.topics
    )
    return response(ErrorCode.none, responses=topics)


def _fault(
    context: RequestContext, name: str, number: int, replicas: Sequence[int] | None, *, may_change_factor: bool
) -> tuple[ErrorCode, str] | None:
    if replicas is None:
        return None
    if not replicas:
        message = "The manual partition assignment includes an empty replica list."
        return ErrorCode.invalid_replica_assignment, message
    if max(replicas) >= LEADER_REPLICAS:
        alone = len(replicas) == 1
        return (
            None
            if alone
            else (ErrorCode.invalid_replica_assignment, "A leader process must be the only entry in the replica list.")
        )
    if may_change_factor or not context.table.has_partition(name, number):
        return None
    present = len(partition_view(context.shown_routes, context.table.topics[name], number).replica_nodes)
    message = f"The replication factor is changed from {present} to {len(replicas)}"
    return None if present == len(replicas) else (ErrorCode.invalid_replication_factor, message)


def _move(context: RequestContext, name: str, number: int, replicas: Sequence[int] | None) -> Move:
    if replicas is None:
        return Move(topic=name, partition=number)
    if replicas[0] >= LEADER_REPLICAS:
        return Move(topic=name, partition=number, to_leader=LeaderId(replicas[0] - LEADER_REPLICAS))
    routes, table = context.routes.index, context.table
    present = BROKER_ID_NONE
    if table.has_partition(name, number):
        present = broker_of(routes, table.topics[name], number, is_pinned=True)
    brokers = real_replicas(routes, replicas, present)
    return Move(topic=name, partition=number, to_broker=brokers[0], replicas=brokers)


@handles(ListPartitionReassignmentsRequest, 0, 0)
async def list_partition_reassignments(
    context: RequestContext, request: ListPartitionReassignmentsRequest
) -> ListPartitionReassignmentsResponse:
    """ListPartitionReassignments (key 46), version 0: KIP-455. Lists the partitions moving between leader processes.

    No data is copied, and both leaders may be on the same broker's node. The adding and removing replicas are therefore
    the leader processes, shown as ``LEADER_REPLICAS`` plus their ids, in addition to the advertised brokers.

    The gateways of a node share a port, so a client may start a move on one gateway and poll another. As in Kafka,
    where the controller serves this API, the list includes every move confirmed before the request. If the gateway
    cannot verify that with the controller in time, it returns REQUEST_TIMED_OUT with the last known moves, because
    clients treat a move that is missing from a successful response as finished.
    """
    code = ErrorCode.none if await _has_current_routes(context) else ErrorCode.request_timed_out
    topics = context.table.topics
    asked = (
        {name: range(len(topics[name].partitions)) for name in sorted(context.routes.index.moving_topics)}
        if request.topics is None
        else {topic.name: topic.partition_indexes for topic in request.topics}
    )
    found = []
    for name, numbers in asked.items():
        moving = (_moving(context, topics[name], at) for at in numbers if context.table.has_partition(name, at))
        ongoing = tuple(filter(None, moving))
        if ongoing:
            found.append(OngoingTopicReassignment(name=topic_name(name), partitions=ongoing))
    return response_with(ListPartitionReassignmentsResponse, code, topics=tuple(found))


async def _has_current_routes(context: RequestContext) -> bool:
    """Wait for this gateway's routing table to catch up with the controller's, and return whether it did in time."""
    try:
        newest = await context.services.controller.route_version()
    except RetryError:
        return False
    return await wait_for_routes(context, lambda table: table.version >= newest)


def _moving(context: RequestContext, topic: TopicRoute, number: int) -> OngoingPartitionReassignment | None:
    """Describe the partition's move as a Kafka reassignment, or return None if no move is in progress."""
    route = topic.partitions[number]
    if route.moving_to is not None:
        source, target = route.leader_id, route.moving_to
    elif route.moving_from is not None:
        source, target = route.moving_from, route.leader_id
    else:
        return None
    coming, going = broker_id(LEADER_REPLICAS + target), broker_id(LEADER_REPLICAS + source)
    return OngoingPartitionReassignment(
        partition_index=i32(number),
        replicas=(*partition_view(context.shown_routes, topic, number, is_pinned=True).replica_nodes, coming, going),
        adding_replicas=(coming,),
        removing_replicas=(going,),
    )


_PREFERRED = 0
_UNCLEAN = 1


@handles(ElectLeadersRequest, 0, 2)
async def elect_leaders(context: RequestContext, request: ElectLeadersRequest) -> ElectLeadersResponse:
    """ElectLeaders (key 43), versions 0-2: KIP-183, KIP-460.

    Any broker serves any partition, so listed partitions get ELECTION_NOT_NEEDED, even if the advertised leader is not
    their first replica. The controller reassigns leaderless partitions automatically.

    Kafka operators rebalance leaders with a preferred election for all partitions, and that works here too. The
    controller immediately starts the moves that its next load check would make, and the response lists the affected
    partitions.
    """
    kind = request.election_type
    if kind not in (_PREFERRED, _UNCLEAN):
        return response_with(ElectLeadersResponse, ErrorCode.invalid_request)
    asked: Iterable[tuple[str, Sequence[int]]] = [(one.topic, one.partitions) for one in request.topic_partitions or ()]
    is_balance = request.topic_partitions is None and kind == _PREFERRED
    if is_balance:
        try:
            asked = (await context.services.controller.balance_now()).items()
        except RetryError:
            return response_with(ElectLeadersResponse, ErrorCode.request_timed_out)

    def result(name: str, number: int) -> PartitionResult:
        code, message = (ErrorCode.none, None) if is_balance else _outcome(context, name, number, kind)
        return PartitionResult(partition_id=i32(number), error_code=code, error_message=message)

    results = tuple(
        ReplicaElectionResult(topic=topic_name(name), partition_result=tuple(result(name, at) for at in numbers))
        for name, numbers in asked
    )
    return ElectLeadersResponse(throttle_time=NO_THROTTLE, error_code=ErrorCode.none, replica_election_results=results)


def _outcome(context: RequestContext, name: str, number: int, kind: int) -> tuple[ErrorCode, str]:
    topic = context.table.topics.get(name)
    if topic is None:
        return ErrorCode.unknown_topic_or_partition, f"No such topic as {name[:TOPIC_NAME_LENGTH_MAX]}"
    error, leader_id = context.router.leader_of(topic, number)
    if error is ErrorCode.unknown_topic_or_partition:
        return error, f"No such partition as {name}-{number}"
    if error is ErrorCode.none:
        return ErrorCode.election_not_needed, "Every broker serves the partition."
    code = ErrorCode.preferred_leader_not_available if kind == _PREFERRED else ErrorCode.eligible_leaders_not_available
    return code, f"Leader {leader_id} is starting."
