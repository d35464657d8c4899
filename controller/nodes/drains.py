"""Pure functions that drain a node: its partitions move to leader processes elsewhere, and then its broker is retired
and its processes stop.

A drain is started by Ray (for example on preemption), by an operator, or by a scale-down (``controller.scaling``). It
stays in the metadata until it is cancelled or that incarnation of the node is gone. Meanwhile the node receives no new
partitions, and clients are sent to other brokers (``shown_brokers``).
"""

import heapq
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from raylog.controller.metadata.entities import LeaderState
from raylog.controller.metadata.indexes import Trait
from raylog.controller.metadata.records import (
    BrokerRetired,
    Destination,
    LeaderAdded,
    NodeDraining,
    PartitionsMoving,
    Record,
)
from raylog.controller.metadata.state import MetadataState
from raylog.controller.placement.node import Node, can_be_placed
from raylog.controller.placement.node_leaders import free_dedicated, pool, shown_brokers, spread
from raylog.model.errors import InvalidError
from raylog.model.ids import LeaderId, TopicId, TopicPartition


def with_drains(state: MetadataState, nodes: Sequence[Node]) -> tuple[Node, ...]:
    """Return the nodes, marked as draining according to the metadata."""
    return tuple(replace(node, is_draining=True) if _is_drained(state, node) else node for node in nodes)


def keep_drains(state: MetadataState, nodes: Sequence[Node], away: Collection[str] = frozenset()) -> tuple[Record, ...]:
    """Return the metadata records that start or end drains after the live nodes have changed.

    - A drain starts for each node that Ray is removing (``Node.is_draining``).
    - A drain ends when its node has left the cluster. It continues if the node is only unreachable, that is, if its
      ``Node.start_id`` is in ``away``.
    - If every remaining node is draining, the drains that Ray did not start are cancelled, so that clients still have a
      broker.
    """
    present = {(node.name, node.start_id) for node in nodes}
    gone = [
        _drain(name, start_id, False)
        for name, start_id in state.draining.items()
        if (name, start_id) not in present and start_id not in away
    ]
    new = [
        _drain(node.name, node.start_id, True) for node in nodes if node.is_draining and not _is_drained(state, node)
    ]
    if all(node.is_draining or _is_drained(state, node) for node in nodes):
        gone += [_drain(node.name, node.start_id, False) for node in nodes if not node.is_draining]
    return (*gone, *new)


def order_drain(state: MetadataState, nodes: Sequence[Node], name: str, *, drain: bool) -> tuple[Record, ...]:
    """Return the metadata records for an operator's request to start or cancel a node's drain.

    If autoscaling is already draining the node, the operator takes that drain over, so that autoscaling cannot cancel
    it. Raises InvalidError if the request cannot be carried out.
    """
    node = next((node for node in nodes if node.name == name), None)
    if node is None:
        names = ", ".join(node.name for node in nodes)
        raise InvalidError(f"There is no node '{name}': 'raylog status --address' lists the nodes ({names}).")
    if node.is_draining and not drain:
        raise InvalidError(
            f"Ray is removing node '{name}', so its drain cannot be cancelled: start another node instead."
        )
    if _is_drained(state, node) == drain and name not in state.given_back:
        return ()
    if drain and all(other.is_draining for other in with_drains(state, nodes) if other.name != name):
        raise InvalidError(
            f"Node '{name}' is the last one that is not drained, so its partitions have nowhere to go: start another "
            "node first, or shut Raylog down with 'raylog stop'."
        )
    return (_drain(name, node.start_id, drain),)


def start_scale_down(state: MetadataState, nodes: Sequence[Node], name: str) -> tuple[Record, ...]:
    """Return the record that drains a node to scale down, or none if the node is already draining or gone."""
    found = next((node for node in with_drains(state, nodes) if node.name == name and not node.is_draining), None)
    return () if found is None else (_drain(name, found.start_id, True, for_scaling=True),)


def cancel_scale_down(state: MetadataState, name: str) -> tuple[Record, ...]:
    """Return the record that cancels a scale-down drain, or none if the node is gone or draining for another reason."""
    return (_drain(name, state.draining[name], False),) if name in state.given_back else ()


def evacuate(state: MetadataState, nodes: Sequence[Node], is_live: Callable[[LeaderId], bool]) -> tuple[Record, ...]:
    """Return the metadata records that move partitions off draining nodes, and that cancel moves to those nodes.

    A partition that is still being adopted is left for a later call, and one that no other node can lead stays where it
    is.

    A move begins only when its target is up, and the node may have only seconds left. Running leaders (``is_live``) are
    therefore preferred, and a partition that is waiting for its target to start is redirected to a running one. The
    balancer evens out the result later.
    """
    leaving = {node.name for node in nodes if node.is_draining}
    leavers = [leader for leader in state.leaders.values() if leader.node in leaving]
    targets = _Targets(state, nodes, is_live)
    moves: list[Destination] = []
    changing = state.topics_with(Trait.CHANGING_WAL) if leavers else []
    for leader in leavers:
        led = state.topics_led_by(leader.leader_id)
        if _needs_targets(state, leader, leaving, targets) or any(topic.topic_id in led for topic in changing):
            moves += (
                Destination(*partition, target)
                for partition in state.led_by(leader.leader_id)
                if (target := _next_leader(state, leader, partition, leaving, targets)) is not None
            )
        for partition in state.expected(leader.leader_id):
            present = state.present_leader(partition)
            if state.leaders[present].node not in leaving:
                moves.append(Destination(*partition, present))
    return (*targets.added, PartitionsMoving(moves=tuple(moves))) if moves else ()


def emptied(state: MetadataState, nodes: Sequence[Node]) -> list[Node]:
    """Return the draining nodes that can be shut down because they have no current or incoming partitions. Empty while
    all brokers are draining, since clients would have nowhere to go."""
    busy = {leader.node for leader in state.leaders.values() if state.is_needed(leader.leader_id)}
    leaving = {node.name for node in nodes if node.is_draining}
    if all(broker.node_id in leaving for broker in shown_brokers(state)):
        return []
    return [node for node in nodes if node.name in leaving - busy]


def retire(state: MetadataState, node: Node) -> tuple[Record, ...]:
    """Return the metadata record that stops advertising the node's broker to clients, or none if the node has no active
    broker."""
    broker = state.brokers.get(node.name)
    return (BrokerRetired(node_id=node.name),) if broker is not None and not broker.retired else ()


class Left(NamedTuple):
    """The partitions that remain on a draining node."""

    partitions: int
    """The number of current and incoming partitions on the node."""
    staying: dict[str, int]
    """The number of partitions that no other node can take, by WAL class."""


def left_on(state: MetadataState, nodes: Sequence[Node], name: str) -> Left:
    counts: Counter[str] = Counter()
    for leader in state.leaders.values():
        if leader.node == name:
            by_topic = Counter(partition.topic_id for partition in state.expected(leader.leader_id))
            by_topic.update(state.topics_led_by(leader.leader_id))
            for topic_id, count in by_topic.items():
                counts[_class_elsewhere(state, nodes, leader, topic_id)] += count
    staying = {
        wal_class: count for wal_class, count in sorted(counts.items()) if count and not can_be_placed(wal_class, nodes)
    }
    return Left(partitions=counts.total(), staying=staying)


def _is_drained(state: MetadataState, node: Node) -> bool:
    return state.draining.get(node.name) == node.start_id


def _drain(name: str, start_id: str, is_draining: bool, *, for_scaling: bool = False) -> NodeDraining:
    return NodeDraining(node=name, start_id=start_id, is_draining=is_draining, for_scaling=for_scaling)


def _class_elsewhere(state: MetadataState, nodes: Sequence[Node], leaver: LeaderState, topic_id: TopicId) -> str:
    """Return the WAL class in which to find a new leader for a partition that leaves a draining node.

    This is normally the topic's class. If no node accepts that class, the class of the leader on the draining node
    (``leaver``) is used. The two differ while the topic is changing class.
    """
    wal_class = state.wal_class(state.topics[topic_id])
    return wal_class if can_be_placed(wal_class, nodes) else leaver.wal_class


def _needs_targets(state: MetadataState, leaver: LeaderState, leaving: set[str], targets: _Targets) -> bool:
    """Return whether ``_next_leader`` may find a target for any partition that keeps its WAL class, without visiting
    the partitions. A drain is checked after every change of the metadata, and usually only waits for its moves."""
    return can_be_placed(leaver.wal_class, targets.nodes) and (
        state.settled_count(leaver.leader_id) > 0
        or any(
            state.leaders[target].node in leaving or not targets.is_live(target)
            for target in state.targets_of(leaver.leader_id)
        )
    )


def _next_leader(
    state: MetadataState, leaver: LeaderState, partition: TopicPartition, leaving: set[str], targets: _Targets
) -> LeaderId | None:
    """Choose the leader to which a partition on a draining node should move. Returns None if the partition already has
    a suitable target or cannot move now."""
    found = state.partition(partition)
    assert found is not None, partition
    if found.epoch_base is None:
        return None
    wal_class = _class_elsewhere(state, targets.nodes, leaver, partition.topic_id)
    target = None if found.moving_to is None else state.leaders[found.moving_to]
    if target is None or target.node in leaving or target.wal_class != wal_class:
        return targets.next(wal_class, dedicated=leaver.dedicated)
    return None if targets.is_live(target.leader_id) else targets.next_live(wal_class, dedicated=leaver.dedicated)


class _Targets:
    """Chooses new leaders for the partitions that leave draining nodes.

    A partition goes to a leader of its WAL class, preferring running leaders and then those with the fewest partitions.
    A partition that has a leader process to itself (a dedicated leader) gets another dedicated leader.
    """

    def __init__(self, state: MetadataState, nodes: Sequence[Node], is_live: Callable[[LeaderId], bool]) -> None:
        self._state = state
        self.nodes = nodes
        self.is_live = is_live
        self._shared: dict[str, list[tuple[bool, int, LeaderId]]] = {}
        self._free: dict[str, Iterator[LeaderId]] = {}
        self._homes: dict[str, Iterator[Node]] = {}
        self.added: list[LeaderAdded] = []

    def next(self, wal_class: str, *, dedicated: bool) -> LeaderId | None:
        """Choose a new leader for one partition of a draining node. If the partition needs a dedicated leader and none
        is free, append the metadata record that creates one to ``added``.

        Returns None if no node accepts the WAL class. Also returns None if the partition needs a shared leader and no
        suitable one exists yet.
        """
        if not can_be_placed(wal_class, self.nodes):
            return None
        if dedicated:
            return self._next_dedicated(wal_class)
        return _take(heap) if (heap := self._heap(wal_class)) else None

    def next_live(self, wal_class: str, *, dedicated: bool) -> LeaderId | None:
        """Choose a running leader for one partition that leaves a draining node, or return None if there is none.
        Always None for dedicated leaders, which start on demand."""
        if dedicated:
            return None
        heap = self._heap(wal_class)
        return None if not heap or heap[0][0] else _take(heap)

    def _heap(self, wal_class: str) -> list[tuple[bool, int, LeaderId]]:
        """Return the heap of leaders in a WAL class that can take partitions from draining nodes, best first. Each
        entry is (not running yet, number of current and incoming partitions, leader id)."""
        if wal_class not in self._shared:
            leaders = pool(self._state, self.nodes, wal_class)
            self._shared[wal_class] = sorted(
                (not self.is_live(id_), self._state.projected_count(id_), id_) for id_ in leaders
            )
        return self._shared[wal_class]

    def _next_dedicated(self, wal_class: str) -> LeaderId:
        free = self._free.setdefault(wal_class, iter(free_dedicated(self._state, self.nodes, wal_class)))
        if (found := next(free, None)) is not None:
            return found
        home = next(self._homes.setdefault(wal_class, spread(self._state, self.nodes, wal_class)))
        leader_id = LeaderId(self._state.next_leader_id() + len(self.added))
        self.added.append(
            LeaderAdded(
                leader_id=leader_id, wal_class=wal_class, dedicated=True, node=home.name, mount=home.mounts[wal_class]
            )
        )
        return leader_id


def _take(heap: list[tuple[bool, int, LeaderId]]) -> LeaderId:
    """Choose a new leader for one partition of a draining node: the leader at the top of ``heap``.

    The leader stays in the heap with its partition count incremented, so that further partitions are spread evenly.
    """
    is_down, load, leader_id = heap[0]
    heapq.heapreplace(heap, (is_down, load + 1, leader_id))
    return leader_id
