"""Pure functions that change a topic's WAL class (``raylog.wal``) by moving its partitions to leader processes of the
new class.

The target class stays in the metadata until all partitions have arrived (``TopicState.next_wal``). Calling
``follow_wal`` again is therefore enough to handle a second change, a reverted change, or a partition that could not
move at first.
"""

from collections import Counter
from collections.abc import Collection

from raylog.controller.metadata.entities import PartitionState, TopicState
from raylog.controller.metadata.records import Destination, PartitionsMoving, Record
from raylog.controller.metadata.state import MetadataState
from raylog.controller.placement.node import can_be_placed, waits_for_a_node
from raylog.controller.placement.node_leaders import place, pool, shared_leaders
from raylog.controller.placement.rules import ClusterRules
from raylog.model.ids import LeaderId
from raylog.model.settings.topic_config import wants_dedicated_leaders


def follow_wal(
    state: MetadataState, rules: ClusterRules, topic: TopicState, *, dedicated_max: int
) -> tuple[Record, ...]:
    """Return the metadata records that continue a topic's change of WAL class.

    They move the remaining partitions to leaders of the new class, and cancel any moves out of that class. A partition
    that is still being adopted is left for a later call.

    Normally all moves start together. If each partition needs a leader process to itself, at most ``dedicated_max``
    move at a time.
    """
    targets = _valid_targets(state, rules, topic.next_wal)
    taken: list[LeaderId] = []
    moves: list[Destination] = []
    leaving: list[int] = []
    for number, partition in enumerate(topic.partitions):
        leader_id, target = partition.leader_id, partition.moving_to
        if state.leaders[leader_id].wal_class == topic.next_wal:
            taken.append(leader_id)
            if target is not None and state.leaders[target].wal_class != topic.next_wal:
                moves.append(Destination(topic.topic_id, number, leader_id))
        elif target is not None and target in targets:
            taken.append(target)
        elif partition.epoch_base is not None:
            leaving.append(number)
    dedicated = wants_dedicated_leaders(topic.configs)
    if dedicated:
        leaving = leaving[: max(0, dedicated_max - sum(map(_is_on_its_way, topic.partitions)))]
    added: tuple[Record, ...] = ()
    if leaving and can_be_placed(topic.next_wal, rules.nodes):
        leaders, added = place(state, rules, topic.next_wal, len(leaving), dedicated=dedicated, own=Counter(taken))
        moves += (Destination(topic.topic_id, *move) for move in zip(leaving, leaders, strict=True))
    return (*added, PartitionsMoving(moves=tuple(moves))) if moves else ()


def _valid_targets(state: MetadataState, rules: ClusterRules, wal_class: str) -> Collection[LeaderId]:
    """Return the leaders of a WAL class that can still receive partitions, excluding for example those on draining
    nodes. When a topic changes to this class, a partition that is moving to any other leader needs a new target."""
    shared = pool(state, rules.nodes, wal_class) or [one.leader_id for one in shared_leaders(state, wal_class)]
    dedicated = (
        leader.leader_id
        for leader in state.leaders.values()
        if leader.dedicated
        and leader.wal_class == wal_class
        and leader.node not in state.draining
        and not waits_for_a_node(leader, rules.nodes)
    )
    return {*shared, *dedicated}


def _is_on_its_way(partition: PartitionState) -> bool:
    return partition.moving_to is not None or partition.epoch_base is None
