"""Builds the planner's view of the cluster from the metadata and the load reports.

Partitions without load are interchangeable, and one plan moves only a few. The view therefore lists that many for each
leader, and only counts the others. ``observe`` makes shallow copies on the event loop, so that ``view_of`` can run in a
thread.
"""

from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain, islice
from typing import NamedTuple

from raylog.controller.balance.plan import (
    ClusterView,
    Goals,
    LeaderView,
    PartitionName,
    PartitionView,
    Standing,
)
from raylog.controller.leaders.leader_loads import LeaderLoads, LoadSnapshot
from raylog.controller.metadata.entities import LeaderState, TopicState
from raylog.controller.metadata.indexes import Trait
from raylog.controller.metadata.state import MetadataState
from raylog.controller.placement.node import waits_for_a_node
from raylog.controller.placement.node_leaders import surplus
from raylog.controller.placement.rules import ClusterRules
from raylog.model.ids import LeaderId, TopicId, TopicPartition
from raylog.model.settings.topic_config import wants_dedicated_leaders


class Observed(NamedTuple):
    leaders: tuple[LeaderView, ...]
    topics: Mapping[TopicId, TopicState]
    led: Mapping[LeaderId, Sequence[TopicPartition]]
    notable: Sequence[TopicPartition]
    """The partitions to list even if they have no load, such as those that are moving or may have to."""
    loads: LoadSnapshot


def observe(
    state: MetadataState,
    rules: ClusterRules,
    leader_loads: LeaderLoads,
    is_usable: Callable[[LeaderId], bool],
    is_suspended: Callable[[LeaderId], bool],
    *,
    capacity: float,
    saturated_nodes: Container[str] = (),
    asked: PartitionName | None = None,
) -> Observed:
    """Capture the current leaders, topics and loads as input for planning partition moves.

    ``capacity`` is the load that a leader on a typical node can handle. A leader that is stopped because it is unused
    or idle still counts as a possible target, since it is started on demand.
    """
    too_many = surplus(state, rules.nodes)
    led = {leader_id: state.led_by(leader_id) for leader_id in state.leaders}
    leaders = []
    for leader_id, leader in state.leaders.items():
        is_idle = not state.is_needed(leader_id) or is_suspended(leader_id)
        can_serve = is_usable(leader_id) or (is_idle and _can_start(leader, rules))
        view = LeaderView(
            leader_id=leader_id,
            node=leader.node if leader.endpoint is None else leader.endpoint.node_id,
            wal_class=leader.wal_class,
            capacity=capacity * leader_loads.speed(leader_id),
            dedicated=leader.dedicated,
            standing=_standing(state, leader, leader_id in too_many) if can_serve else Standing.AWAY,
            is_measured=is_idle
            or leader_loads.of(leader.endpoint) is not None
            or leader_loads.are_carried(led[leader_id]),
            has_saturated_gateways=leader.node in saturated_nodes,
        )
        leaders.append(view)
    notable = list(_unsettled_or_constrained(state, leaders))
    if asked is not None and asked.topic in state.topic_ids:
        notable.append(TopicPartition(state.topic_ids[asked.topic], asked.number))
    return Observed(tuple(leaders), state.topics.copy(), led, notable, leader_loads.snapshot())


def _unsettled_or_constrained(state: MetadataState, leaders: Sequence[LeaderView]) -> Iterator[TopicPartition]:
    """Yield the partitions that are being moved or adopted, and all for which ``must_leave`` may find a reason."""
    for leader in leaders:
        if leader.dedicated or leader.standing in (Standing.DRAINING, Standing.SURPLUS):
            yield from state.led_by(leader.leader_id)
        else:
            yield from state.leaving(leader.leader_id)
            yield from state.unadopted(leader.leader_id)
    for topic in (*state.topics_with(Trait.CHANGING_WAL), *state.topics_with(Trait.DEDICATED)):
        yield from (TopicPartition(topic.topic_id, number) for number in range(len(topic.partitions)))


def view_of(seen: Observed, goals: Goals) -> ClusterView:
    loads = seen.loads
    reported = (own.partitions for own in loads.loads.values())
    listed = set(chain(seen.notable, loads.carried, loads.cooldown_until_s, *reported))
    for own in seen.led.values():
        listed.update(islice((place for place in own if place not in listed), goals.moves_max))
    wal_classes = {leader.leader_id: leader.wal_class for leader in seen.leaders}
    unlisted = {leader_id: len(own) for leader_id, own in seen.led.items()}
    partitions = []
    for place in listed:
        topic = seen.topics.get(place.topic_id)  # a load report may name a deleted topic
        if topic is not None and 0 <= place.partition < len(topic.partitions):
            leader_id = topic.partitions[place.partition].leader_id
            unlisted[leader_id] -= 1
            partitions.append(_partition(topic, place, topic.next_wal or wal_classes[leader_id], loads))
    return ClusterView(
        leaders=tuple(replace(leader, unlisted=unlisted[leader.leader_id]) for leader in seen.leaders),
        partitions=tuple(sorted(partitions, key=lambda partition: partition.name)),
        moving=sum(not partition.is_settled for partition in partitions),
    )


def _can_start(leader: LeaderState, rules: ClusterRules) -> bool:
    """Return whether a stopped leader could be started to receive partitions.

    Its WAL class must be configured, and a live node must have access to its WAL. Its assigned node must also be alive,
    unless the leader is dedicated to a single partition and may therefore start elsewhere.
    """
    if leader.wal_class not in rules.wal_classes:
        return False
    has_place = leader.dedicated or not rules.nodes or any(node.name == leader.node for node in rules.nodes)
    return has_place and not waits_for_a_node(leader, rules.nodes)


def _standing(state: MetadataState, leader: LeaderState, is_surplus: bool) -> Standing:
    if leader.node in state.draining:
        return Standing.DRAINING
    return Standing.SURPLUS if is_surplus else Standing.OPEN


def _partition(topic: TopicState, place: TopicPartition, wal_class: str, loads: LoadSnapshot) -> PartitionView:
    partition = topic.partitions[place.partition]
    leader_id = partition.leader_id if partition.moving_to is None else partition.moving_to
    return PartitionView(
        name=PartitionName(topic.name, place.partition),
        leader_id=leader_id,
        wal_class=wal_class,
        load=loads.load(place, leader_id),
        dedicated=wants_dedicated_leaders(topic.configs),
        is_settled=partition.moving_to is None and partition.epoch_base is not None,
        cooldown_s=loads.cooldown_s(place),
    )
