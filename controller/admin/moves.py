"""Pure functions that build the metadata records for moving partitions between leader processes.

A move starts with a ``PartitionsMoving`` record, and the current leader keeps serving until the target is up. The
current leader then releases the partition in its own log and reports this. The controller writes a
``PartitionsReleased`` record, which also assigns the partition to the target. Until then, the move can be cancelled or
redirected. Afterwards, the target must adopt the partition before it can move again.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress

from kio.schema.errors import ErrorCode

from raylog.controller.admin.topics import Refused, as_record, check_replicas
from raylog.controller.metadata.entities import LeaderState, PartitionState, TopicState
from raylog.controller.metadata.records import (
    Departure,
    Destination,
    PartitionsMoving,
    PartitionsReleased,
    Record,
    ReplicaList,
)
from raylog.controller.metadata.state import MetadataState
from raylog.model.admin import Move, MoveResult, Released
from raylog.model.ids import BrokerId, LeaderId, LogEpoch, TopicPartition
from raylog.model.settings.topic_config import wants_dedicated_leaders


def move_partitions(state: MetadataState, moves: Sequence[Move]) -> tuple[tuple[Record, ...], list[MoveResult]]:
    """Validate partition move requests. Returns the metadata records that start the valid moves, and one result per
    request."""
    loads = {id_: state.projected_count(id_) for id_ in state.leaders}
    destinations: list[Destination] = []
    assigned: list[ReplicaList] = []
    results: list[MoveResult] = []
    for move in moves:
        code, message = ErrorCode.none, None
        try:
            if move.replicas:
                check_replicas(state, move.replicas)
            topic = _topic_of(state, move)
            destinations += _destination(state, topic, move, loads)
            if move.replicas and move.replicas != topic.partitions[move.partition].replicas:
                assigned.append(ReplicaList(topic.topic_id, move.partition, move.replicas))
        except Refused as refusal:
            code, message = refusal.code, str(refusal)
        results.append(
            MoveResult(topic=move.topic, partition=move.partition, error_code=int(code), error_message=message)
        )
    moving = (PartitionsMoving(moves=tuple(destinations)),) if destinations else ()
    return (*moving, *as_record(assigned)), results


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
        raise Refused(ErrorCode.unknown_topic_or_partition, f"Unable to find a topic named {move.topic}.")
    if not 0 <= move.partition < len(topic.partitions):
        raise Refused(ErrorCode.unknown_topic_or_partition, f"Unable to find partition {move.topic}-{move.partition}.")
    return topic


def _destination(state: MetadataState, topic: TopicState, move: Move, loads: dict[LeaderId, int]) -> list[Destination]:
    """Return a one-element list with the partition's new target leader, or an empty list if the request changes
    nothing. Raises Refused if the move is not allowed, for example because the target's node is draining.

    ``loads`` holds each leader's partition count including incoming moves, and is updated.
    """
    present = topic.partitions[move.partition]
    target = _target(state, topic, present, move, loads)
    if target == (present.leader_id if present.moving_to is None else present.moving_to):
        return []
    if target != present.leader_id and present.epoch_base is None:
        raise Refused(
            ErrorCode.reassignment_in_progress,
            f"Leader {present.leader_id} is still taking {move.topic}-{move.partition} over.",
        )
    if target != present.leader_id and state.leaders[target].node in state.draining:
        raise Refused(
            ErrorCode.invalid_replica_assignment,
            f"Leader {target} is on node '{state.leaders[target].node}', which is drained: choose a leader on another "
            "node.",
        )
    loads[target] += 1
    return [Destination(topic.topic_id, move.partition, target)]


def _target(
    state: MetadataState, topic: TopicState, present: PartitionState, move: Move, loads: dict[LeaderId, int]
) -> LeaderId:
    if move.to_leader is not None:
        return _named(state, topic, present, move.to_leader, loads)
    home = state.leaders[present.leader_id]
    if move.replicas:
        for broker_id in move.replicas:
            with suppress(Refused):
                return _on_broker(state, home, topic, broker_id, loads)
        return present.leader_id  # Kafka's tools cannot know that some brokers have no leaders, only gateways
    if move.to_broker is not None:
        return _on_broker(state, home, topic, move.to_broker, loads)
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
    state: MetadataState, home: LeaderState, topic: TopicState, broker_id: BrokerId, loads: dict[LeaderId, int]
) -> LeaderId:
    """Choose the leader process for a partition that a client reassigns to a broker. Raises Refused if the broker is
    unknown or its node has no suitable leader.

    The partition stays on its current leader (``home``) if that runs on the broker's node and has the topic's WAL
    class. Otherwise, the candidates are the node's leaders that match the topic's WAL class and ``raylog.leader``
    setting, and the one with the fewest partitions is chosen.
    """
    nodes = {broker.endpoint.broker_id: node_id for node_id, broker in state.brokers.items() if not broker.retired}
    node_id = nodes.get(broker_id)
    if node_id is None:
        raise Refused(
            ErrorCode.invalid_replica_assignment,
            f"The manual partition assignment includes broker {broker_id}, but no such broker is registered.",
        )
    wal_class = state.wal_class(topic)
    if home.endpoint is not None and home.endpoint.node_id == node_id and home.wal_class == wal_class:
        return home.leader_id
    dedicated = wants_dedicated_leaders(topic.configs)
    there = [
        leader.leader_id
        for leader in state.leaders.values()
        if leader.endpoint is not None
        and leader.endpoint.node_id == node_id
        and leader.wal_class == wal_class
        and leader.dedicated == dedicated
        and not (dedicated and loads[leader.leader_id])
    ]
    if not there:
        kind = "free dedicated leader" if dedicated else "leader"
        raise Refused(
            ErrorCode.invalid_replica_assignment,
            f"No {kind} of the WAL class '{wal_class}' is on the node of broker {broker_id}.",
        )
    return min(there, key=lambda leader_id: (loads[leader_id], leader_id))
