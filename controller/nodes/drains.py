"""How a node is emptied. Its partitions move to leaders elsewhere, and then it loses its broker and its roles. Pure.

There are three reasons for a drain: Ray takes the node away (as in a preemption), an operator wants it, or fewer nodes are
enough (``controller.scaling``). Each drain is in the metadata until that start of the node is gone, or the drain is taken back.
Until then the node gets nothing new, and clients are sent to the brokers of other nodes (``shown_brokers``).
"""

import heapq
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from raylog.controller.metadata.entities import LeaderState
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
from raylog.model.ids import LeaderId, TopicPartition


def with_drains(state: MetadataState, nodes: Sequence[Node]) -> tuple[Node, ...]:
    """The nodes, marked as draining where the metadata say so."""
    return tuple(replace(node, is_draining=True) if _is_drained(state, node) else node for node in nodes)


def keep_drains(state: MetadataState, nodes: Sequence[Node], away: Collection[str] = frozenset()) -> tuple[Record, ...]:
    """The records that bring the drains in the metadata up to date with the present nodes. Ray's drains, which ``nodes`` have
    marked, are recorded. The drain of a start that is gone is over, but not of one that is only ``away``. An operator's drains
    are over, too, if they would leave no node for clients, because the others have gone meanwhile."""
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
    """An operator's order to drain a node, or to take that back. A node that drains for scaling is the operator's from then on.
    Raises InvalidError if the order is impossible."""
    node = next((node for node in nodes if node.name == name), None)
    if node is None:
        names = ", ".join(node.name for node in nodes)
        raise InvalidError(
            f"There is no node '{name}': 'raylog status --address' shows those that are there ({names})."
        )
    if node.is_draining and not drain:
        raise InvalidError(
            f"It is Ray that takes node '{name}' away, which nobody can take back: start another node instead."
        )
    if _is_drained(state, node) == drain and name not in state.given_back:
        return ()
    if drain and all(other.is_draining for other in with_drains(state, nodes) if other.name != name):
        raise InvalidError(
            f"Node '{name}' is the last one that is not drained, and what it leads has nowhere to go: start another node first, "
            "or end Raylog with 'raylog stop'."
        )
    return (_drain(name, node.start_id, drain),)


def give_back(state: MetadataState, nodes: Sequence[Node], name: str) -> tuple[Record, ...]:
    """Drain a node because fewer nodes are enough. Returns no records if it drains already, or is gone."""
    found = next((node for node in with_drains(state, nodes) if node.name == name and not node.is_draining), None)
    return () if found is None else (_drain(name, found.start_id, True, for_scaling=True),)


def take_back(state: MetadataState, name: str) -> tuple[Record, ...]:
    """Let a node serve again that drains for scaling. Returns no records if somebody else drains it, or it is gone."""
    return (_drain(name, state.draining[name], False),) if name in state.given_back else ()


def evacuate(state: MetadataState, nodes: Sequence[Node], is_there: Callable[[LeaderId], bool]) -> tuple[Record, ...]:
    """Moves for all partitions that are led on draining nodes, or are to go there. A partition that is still being taken over is
    left for a later look. A partition that no other node can lead stays.

    A move begins only when its target is there, and the node may have only seconds left. So leaders that are there
    (``is_there``) are preferred to those that still start, and a partition that waits for one of the latter is sent elsewhere.
    The balance evens that out later."""
    leaving = {node.name for node in nodes if node.is_draining}
    leavers = [leader for leader in state.leaders.values() if leader.node in leaving]
    targets = _Targets(state, nodes, is_there)
    moves: list[Destination] = []
    for leader in leavers:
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
    """The draining nodes on which nothing is led, or is to be led. There are none while clients have no other broker."""
    busy = {leader.node for leader in state.leaders.values() if state.is_needed(leader.leader_id)}
    leaving = {node.name for node in nodes if node.is_draining}
    if all(broker.node_id in leaving for broker in shown_brokers(state)):
        return []
    return [node for node in nodes if node.name in leaving - busy]


def retire(state: MetadataState, node: Node) -> tuple[Record, ...]:
    """The node's broker is no more."""
    broker = state.brokers.get(node.name)
    return (BrokerRetired(node_id=node.name),) if broker is not None and not broker.retired else ()


class Left(NamedTuple):
    """What a draining node still has."""

    partitions: int
    """The partitions that are led there, or are on their way there."""
    staying: dict[str, int]
    """Those of them that no other node can take, by WAL class."""


def left_on(state: MetadataState, nodes: Sequence[Node], name: str) -> Left:
    counts: Counter[str] = Counter()
    for leader in state.leaders.values():
        if leader.node == name:
            counts.update(
                _class_elsewhere(state, nodes, leader, partition)
                for partition in (*state.led_by(leader.leader_id), *state.expected(leader.leader_id))
            )
    staying = {
        wal_class: count for wal_class, count in sorted(counts.items()) if count and not can_be_placed(wal_class, nodes)
    }
    return Left(partitions=counts.total(), staying=staying)


def _is_drained(state: MetadataState, node: Node) -> bool:
    return state.draining.get(node.name) == node.start_id


def _drain(name: str, start_id: str, is_draining: bool, *, for_scaling: bool = False) -> NodeDraining:
    return NodeDraining(node=name, start_id=start_id, is_draining=is_draining, for_scaling=for_scaling)


def _class_elsewhere(
    state: MetadataState, nodes: Sequence[Node], leaver: LeaderState, partition: TopicPartition
) -> str:
    """The WAL class in which the partition goes on elsewhere: its topic's, or if no node takes that, its leader's."""
    wal_class = state.wal_class(state.topics[partition.topic_id])
    return wal_class if can_be_placed(wal_class, nodes) else leaver.wal_class


def _next_leader(
    state: MetadataState, leaver: LeaderState, partition: TopicPartition, leaving: set[str], targets: "_Targets"
) -> LeaderId | None:
    """The partition's new next leader. None: nothing changes."""
    found = state.partition(partition)
    assert found is not None, partition
    if found.epoch_base is None:
        return None
    wal_class = _class_elsewhere(state, targets.nodes, leaver, partition)
    target = None if found.moving_to is None else state.leaders[found.moving_to]
    if target is None or target.node in leaving or target.wal_class != wal_class:
        return targets.next(wal_class, dedicated=leaver.dedicated)
    return None if targets.is_there(target.leader_id) else targets.next_there(wal_class, dedicated=leaver.dedicated)


class _Targets:
    """The targets of moves. A shared leader's partitions go to shared leaders of their class: first to those that are there, and
    of these to those that lead least. A dedicated leader's partition gets another dedicated leader."""

    def __init__(self, state: MetadataState, nodes: Sequence[Node], is_there: Callable[[LeaderId], bool]) -> None:
        self._state = state
        self.nodes = nodes
        self.is_there = is_there
        self._shared: dict[str, list[tuple[bool, int, LeaderId]]] = {}
        self._free: dict[str, Iterator[LeaderId]] = {}
        self._homes: dict[str, Iterator[Node]] = {}
        self.added: list[LeaderAdded] = []

    def next(self, wal_class: str, *, dedicated: bool) -> LeaderId | None:
        """The next target. None if no node takes the class, or none has its leaders yet."""
        if not can_be_placed(wal_class, self.nodes):
            return None
        if dedicated:
            return self._next_dedicated(wal_class)
        return _take(heap) if (heap := self._heap(wal_class)) else None

    def next_there(self, wal_class: str, *, dedicated: bool) -> LeaderId | None:
        """The next target that is there already. None for dedicated leaders: they are started for the partition that they
        get."""
        if dedicated:
            return None
        heap = self._heap(wal_class)
        return None if not heap or heap[0][0] else _take(heap)

    def _heap(self, wal_class: str) -> list[tuple[bool, int, LeaderId]]:
        """The leaders to choose from. Each entry says whether the leader is still to start, and how many partitions it will
        have."""
        if wal_class not in self._shared:
            leaders = pool(self._state, self.nodes, wal_class)
            self._shared[wal_class] = sorted(
                (not self.is_there(id_), self._state.coming_count(id_), id_) for id_ in leaders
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
    """The first leader. It counts one more partition from now on."""
    is_down, load, leader_id = heap[0]
    heapq.heapreplace(heap, (is_down, load + 1, leader_id))
    return leader_id
