"""Pure functions that build the metadata records for moving partitions between leader processes.

A move starts with a ``PartitionsMoving`` record, and the current leader keeps serving until the target is up. The
current leader then releases the partition in its own log and reports this. The controller writes a
``PartitionsReleased`` record, which also assigns the partition to the target. Until then, the move can be cancelled or
redirected. Afterwards, the target must adopt the partition before it can move again.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from kio.schema.errors import ErrorCode

from raylog.controller.admin.topics import Refused, as_record, check_replicas
from raylog.controller.metadata.entities import PartitionState, TopicState
from raylog.controller.metadata.records import (
    Departure,
    Destination,
    LeaderAdded,
    PartitionsMoving,
    PartitionsReleased,
    Record,
    ReplicaList,
)
from raylog.controller.metadata.state import MetadataState
from raylog.controller.placement.node import Node, nodes_taking
from raylog.controller.placement.node_leaders import surplus
from raylog.model.admin import Move, MoveResult, Released
from raylog.model.ids import BrokerId, LeaderId, LogEpoch, TopicPartition
from raylog.model.settings.topic_config import TOPIC_NAME_LENGTH_MAX, wants_dedicated_leaders


@dataclass(slots=True, kw_only=True)
class _Targets:
    """The leaders to which the moves of one request can go."""

    nodes: Sequence[Node]
    surplus: frozenset[LeaderId]
    """The leaders that are about to give up their partitions."""
    loads: dict[LeaderId, int]
    """Each leader's partition count, including incoming moves."""
    added: list[LeaderAdded]
    """The dedicated leaders that the request creates."""


def move_partitions(
    state: MetadataState, moves: Sequence[Move], nodes: Sequence[Node] = ()
) -> tuple[tuple[Record, ...], list[MoveResult]]:
    """Validate partition move requests. Returns the metadata records that start the valid moves, and one result per
    request. The live ``nodes`` matter only for moves that name brokers."""
    loads = {id_: state.projected_count(id_) for id_ in state.leaders}
    targets = _Targets(nodes=nodes, surplus=surplus(state, nodes), loads=loads, added=[])
    destinations: list[Destination] = []
    assigned: list[ReplicaList] = []
    results: list[MoveResult] = []
    for move in moves:
        code, message = ErrorCode.none, None
        try:
            if move.replicas:
                check_replicas(state, move.replicas)
            topic = _topic_of(state, move)
            destinations += _destination(state, topic, move, targets)
            if move.replicas and move.replicas != topic.partitions[move.partition].replicas:
                assigned.append(ReplicaList(topic.topic_id, move.partition, move.replicas))
        except Refused as refusal:
            code, message = refusal.code, str(refusal)
        results.append(
            MoveResult(topic=move.topic, partition=move.partition, error_code=int(code), error_message=message)
        )
    moving = (PartitionsMoving(moves=tuple(destinations)),) if destinations else ()
    return (*targets.added, *moving, *as_record(assigned)), results


def releases(
    state: MetadataState, leader_id: LeaderId, log_epoch: LogEpoch, reports: Iterable[Released]
) -> tuple[Record, ...]:
    """Return the metadata record which states that a leader has released partitions during a move.

    A report is ignored if it is a duplicate, or if it dates from an earlier period in which this leader owned the
    partition. The result is empty if all reports are ignored.
    """
    endpoint = state.leaders[leader_id].endpoint
    # Routes advertise the leader's newest log epoch, even if the partition was released in an earlier one.
    epoch = log_epoch if endpoint is None else max(log_epoch, endpoint.log_epoch)
    departures = tuple(
        Departure(*report.partition, report.handover, report.epoch_base + epoch, report.changes)
        for report in reports
        if state.leads(leader_id, report.partition) and _epoch_base(state, report.partition) == report.epoch_base
    )
    return (PartitionsReleased(leader_id=leader_id, released=departures),) if departures else ()


def _epoch_base(state: MetadataState, partition: TopicPartition) -> int | None:
    found = state.partition(partition)
    return None if found is None else found.epoch_base


def _topic_of(state: MetadataState, move: Move) -> TopicState:
    """Return the move's topic. Raises Refused if the partition does not exist."""
    topic = state.topic(move.topic)
    if topic is None:
        raise Refused(
            ErrorCode.unknown_topic_or_partition, f"Unable to find a topic named {move.topic[:TOPIC_NAME_LENGTH_MAX]}."
        )
    if not 0 <= move.partition < len(topic.partitions):
        raise Refused(ErrorCode.unknown_topic_or_partition, f"Unable to find partition {move.topic}-{move.partition}.")
    return topic


def _destination(state: MetadataState, topic: TopicState, move: Move, targets: _Targets) -> list[Destination]:
    """Return a one-element list with the partition's new target leader, or an empty list if the request changes
    nothing. Raises Refused if the move is not allowed, for example because the target's node is draining."""
    present = topic.partitions[move.partition]
    target = _target(state, topic, present, move, targets)
    if target == (present.leader_id if present.moving_to is None else present.moving_to):
        return []
    if target != present.leader_id and present.epoch_base is None:
        raise Refused(
            ErrorCode.reassignment_in_progress,
            f"Leader {present.leader_id} is still taking {move.topic}-{move.partition} over.",
        )
    if target != present.leader_id and target in state.leaders and state.leaders[target].node in state.draining:
        raise Refused(
            ErrorCode.invalid_replica_assignment,
            f"Leader {target} is on node '{state.leaders[target].node}', which is drained: choose a leader on another "
            "node.",
        )
    targets.loads[target] = targets.loads.get(target, 0) + 1
    return [Destination(topic.topic_id, move.partition, target)]


def _target(
    state: MetadataState, topic: TopicState, present: PartitionState, move: Move, targets: _Targets
) -> LeaderId:
    if move.to_leader is not None:
        return _named(state, topic, present, move.to_leader, targets.loads)
    if move.replicas:
        for broker_id in move.replicas:
            with suppress(Refused):
                return _on_broker(state, topic, present, broker_id, targets)
        return present.leader_id  # Kafka's tools cannot know that some brokers have no leaders, only gateways
    if move.to_broker is not None:
        return _on_broker(state, topic, present, move.to_broker, targets)
    if present.moving_to is None:
        raise Refused(
            ErrorCode.no_reassignment_in_progress, "The partition is not moving, or has left its leader already."
        )
    return present.leader_id


def _named(
    state: MetadataState, topic: TopicState, present: PartitionState, leader_id: LeaderId, loads: dict[LeaderId, int]
) -> LeaderId:
    wal_class, leader = state.wal_class(topic), state.leaders.get(leader_id)
    if leader is None:
        others = [str(id_) for id_, other in state.leaders.items() if other.wal_class == wal_class]
        raise Refused(
            ErrorCode.invalid_replica_assignment,
            f"There is no leader {leader_id}: the leaders of the topic's WAL class are {', '.join(others)}.",
        )
    if leader.wal_class != wal_class:
        raise Refused(
            ErrorCode.invalid_replica_assignment,
            f"Leader {leader_id} has the WAL class '{leader.wal_class}', but topic '{topic.name}' uses '{wal_class}'.",
        )
    is_there = leader_id in (present.leader_id, present.moving_to)
    if leader.dedicated and not is_there and loads[leader_id]:
        raise Refused(ErrorCode.invalid_replica_assignment, f"Leader {leader_id} is dedicated to another partition.")
    if leader.dedicated != wants_dedicated_leaders(topic.configs) and not is_there:
        kinds = ("dedicated", "shared") if leader.dedicated else ("shared", "dedicated")
        raise Refused(
            ErrorCode.invalid_replica_assignment,
            f"Leader {leader_id} is {kinds[0]}, but topic '{topic.name}' has raylog.leader={kinds[1]}.",
        )
    return leader_id


def _on_broker(
    state: MetadataState, topic: TopicState, present: PartitionState, broker_id: BrokerId, targets: _Targets
) -> LeaderId:
    """Choose the leader process for a partition that a client reassigns to a broker. Raises Refused if the broker is
    unknown or its node has no suitable leader.

    The partition keeps its current leader, or the target of its move, if that is on the broker's node and has the
    topic's WAL class. Otherwise, the candidates are the node's leaders that match the topic's WAL class and
    ``raylog.leader`` setting, and the one with the fewest partitions is chosen. They need not be running, because a
    leader starts only when it gets a partition. A dedicated leader is created if none is free.
    """
    nodes = {broker.endpoint.broker_id: node_id for node_id, broker in state.brokers.items() if not broker.retired}
    node_id = nodes.get(broker_id)
    if node_id is None:
        raise Refused(
            ErrorCode.invalid_replica_assignment,
            f"The manual partition assignment includes broker {broker_id}, but no such broker is registered.",
        )
    wal_class = state.wal_class(topic)
    there = {id_: one for id_, one in state.leaders.items() if one.node == node_id and one.wal_class == wal_class}
    for kept in (present.leader_id, present.moving_to):
        if kept in there:
            return kept
    dedicated, loads = wants_dedicated_leaders(topic.configs), targets.loads
    suitable = [
        id_
        for id_, leader in there.items()
        if leader.dedicated == dedicated and not (dedicated and loads[id_]) and id_ not in targets.surplus
    ]
    if suitable:
        return min(suitable, key=lambda leader_id: (loads[leader_id], leader_id))
    node = next((node for node in nodes_taking(targets.nodes, wal_class) if node.name == node_id), None)
    if node is None or not dedicated:
        kind = "free dedicated leader" if dedicated else "leader"
        raise Refused(
            ErrorCode.invalid_replica_assignment,
            f"No {kind} of the WAL class '{wal_class}' is on the node of broker {broker_id}.",
        )
    new_id, mount = LeaderId(state.next_leader_id() + len(targets.added)), node.mounts[wal_class]
    targets.added.append(LeaderAdded(leader_id=new_id, wal_class=wal_class, dedicated=True, node=node_id, mount=mount))
    return new_id
