"""Pure functions that assign leader processes to nodes and new partitions to leaders, and choose the brokers to
advertise.

Each leader has a home node, which changes when the leader starts elsewhere. If its WAL is on a volume that only some
nodes have (its *mount*), it runs only on those nodes. A node's gateways form one broker, whose id the node keeps
permanently.
"""

import heapq
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from raylog.controller.metadata.entities import LeaderState
from raylog.controller.metadata.records import BrokerRegistered, BrokerRetired, LeaderAdded, LeaderPlaced, Record, like
from raylog.controller.metadata.state import MetadataState
from raylog.controller.placement.node import Node, nodes_taking, waits_for_a_node
from raylog.controller.placement.rules import ClusterRules
from raylog.model.ids import LeaderId
from raylog.model.routing import BrokerEndpoint


def register_broker(
    state: MetadataState, *, node_id: str, host: str, port: int, rack: str | None
) -> tuple[BrokerEndpoint, tuple[Record, ...]]:
    """Return the node's broker endpoint and the records that register it. There are no records if nothing has changed,
    or if the broker was retired by a drain.

    If another node's broker has the same address, the records also retire that broker.
    """
    known = state.brokers.get(node_id)
    broker_id = known.endpoint.broker_id if known else state.next_broker_id()
    endpoint = BrokerEndpoint(broker_id=broker_id, host=host, port=port, rack=rack, node_id=node_id)
    if known is not None and known.endpoint == endpoint and (not known.retired or node_id in state.draining):
        return endpoint, ()
    # An address belongs to one node, so its previous owner is gone or has returned under another name.
    former = (
        BrokerRetired(node_id=other)
        for other, broker in state.brokers.items()
        if other != node_id and not broker.retired and (broker.endpoint.host, broker.endpoint.port) == (host, port)
    )
    return endpoint, (*former, like(BrokerRegistered, endpoint))


def shown_brokers(state: MetadataState) -> list[BrokerEndpoint]:
    """Return the brokers to advertise, sorted by id. Retired brokers are excluded, and so are draining ones unless no
    others remain."""
    live = {node_id: broker.endpoint for node_id, broker in state.brokers.items() if not broker.retired}
    staying = [endpoint for node_id, endpoint in live.items() if node_id not in state.draining]
    return sorted(staying or live.values(), key=lambda broker: broker.broker_id)


def settle(state: MetadataState, nodes: Sequence[Node]) -> tuple[Record, ...]:
    """Return the metadata records needed after nodes have joined or left. ``nodes`` are the live nodes.

    The brokers of departed nodes stop being advertised to clients. Each live node gets leaders for every WAL class that
    is in use and that the node supports.
    """
    used = dict.fromkeys(leader.wal_class for leader in state.leaders.values() if not leader.dedicated)
    live = {node.name for node in nodes}
    records: list[Record] = [
        BrokerRetired(node_id=name) for name, broker in state.brokers.items() if not broker.retired and name not in live
    ]
    first = state.next_leader_id()
    for wal_class in used:
        missing = missing_leaders(state, nodes, wal_class, first)
        records += missing
        first = LeaderId(first + sum(isinstance(record, LeaderAdded) for record in missing))
    return tuple(records)


def on_gone_nodes(state: MetadataState, before: Iterable[Node], now: Iterable[Node]) -> list[LeaderId]:
    """Return the leaders whose last known node is gone or has restarted."""
    gone = {(node.name, node.start_id) for node in before} - {(node.name, node.start_id) for node in now}
    names = {name for name, _ in gone}
    return [
        leader.leader_id for leader in state.leaders.values() if leader.endpoint and leader.endpoint.node_id in names
    ]


def home(leader: LeaderState, nodes: Sequence[Node], counts: Counter[str]) -> str:
    """Return the node on which to start the leader, or an empty string if none is suitable.

    This is its assigned node if that is alive and can access its WAL, and otherwise the node with the fewest leaders
    among those that can. Nodes that accept new leaders are preferred. ``counts`` holds the number of leaders per node,
    and is updated.
    """
    if not nodes or any(node.name == leader.node and node.can_run(leader) for node in nodes):
        return leader.node
    able = [node for node in nodes if node.can_run(leader)]
    found = min(able, key=lambda node: (not node.takes(leader.wal_class), counts[node.name], node.name), default=None)
    if found is None:
        return ""
    counts[found.name] += 1
    return found.name


def missing_leaders(
    state: MetadataState, nodes: Sequence[Node], wal_class: str, first: LeaderId
) -> list[LeaderAdded | LeaderPlaced]:
    """Return the metadata records that bring each node up to its configured number of leaders for a WAL class. Leaders
    dedicated to a single partition do not count.

    Leaders that have no partitions and whose node is gone are reused first, so that node churn does not accumulate
    leaders. New leaders get ids starting at ``first``.
    """
    present = {node.name for node in nodes}
    shared = shared_leaders(state, wal_class)
    counts = Counter(leader.node for leader in shared)
    idle = [leader for leader in shared if leader.node not in present and not state.is_needed(leader.leader_id)]
    missing: list[LeaderAdded | LeaderPlaced] = []
    for node in nodes_taking(nodes, wal_class):
        for _ in range(node.leaders - counts[node.name] if node.starts_processes else 0):
            mount = node.mounts[wal_class]
            again = next((leader for leader in idle if node.can_run(leader)), None)
            if again is None:
                missing.append(LeaderAdded(leader_id=first, wal_class=wal_class, node=node.name, mount=mount))
                first = LeaderId(first + 1)
            else:
                idle.remove(again)
                missing.append(LeaderPlaced(leader_id=again.leader_id, node=node.name, mount=mount))
    return missing


def surplus(state: MetadataState, nodes: Sequence[Node]) -> frozenset[LeaderId]:
    """Return the leaders that must give up their partitions and stop, because their node has more leaders than
    configured.

    This happens when a node takes over a failed node's leaders. Each leader gets a full share of the load, so keeping
    them all would overload the node. For each node and WAL class, the leaders with the fewest partitions are chosen,
    newest first in a tie. Leaders dedicated to a single partition do not count.
    """
    classes = {leader.wal_class for leader in state.leaders.values()}
    return frozenset().union(*(_surplus_of(state, nodes, shared_leaders(state, name)) for name in classes))


def _surplus_of(state: MetadataState, nodes: Sequence[Node], shared: Sequence[LeaderState]) -> set[LeaderId]:
    """Return the leaders that must stop because their node has more leaders than configured.

    ``shared`` lists the non-dedicated leaders of one WAL class. On each node, those with the most partitions stay.
    """
    kept = {node.name: node.leaders for node in nodes}
    by_node: dict[str, list[LeaderId]] = {}
    for leader in shared:
        if leader.node in kept:
            by_node.setdefault(leader.node, []).append(leader.leader_id)
    found: set[LeaderId] = set()
    for name, leaders in by_node.items():
        if len(leaders) > kept[name]:
            leaders.sort(key=lambda leader_id: (-state.partition_count(leader_id), leader_id))
            found.update(leaders[kept[name] :])
    return found


def pool(state: MetadataState, nodes: Sequence[Node], wal_class: str) -> list[LeaderId]:
    """Return the non-dedicated leaders that may receive partitions of a WAL class: those on nodes that accept the
    class, up to each node's configured leader count."""
    taking = {node.name for node in nodes_taking(nodes, wal_class)}
    shared = shared_leaders(state, wal_class)
    left_out = _surplus_of(state, nodes, shared)
    return [leader.leader_id for leader in shared if leader.node in taking and leader.leader_id not in left_out]


def shared_leaders(state: MetadataState, wal_class: str) -> list[LeaderState]:
    """Return all leaders of a WAL class that are not dedicated to a single partition."""
    return [leader for leader in state.leaders.values() if leader.wal_class == wal_class and not leader.dedicated]


def spread(state: MetadataState, nodes: Sequence[Node], wal_class: str) -> Iterator[Node]:
    """Yield nodes for new leaders indefinitely, always choosing the node with the fewest leaders. Yields nothing if no
    node accepts the WAL class."""
    counts = Counter(leader.node for leader in state.leaders.values())
    taking = list(nodes_taking(nodes, wal_class))
    while taking:
        node = min(taking, key=lambda one: (counts[one.name], one.name))
        counts[node.name] += 1
        yield node


class Placement(NamedTuple):
    leaders: tuple[LeaderId, ...]
    """The leader of each new partition, in order."""
    added: tuple[LeaderAdded | LeaderPlaced, ...]
    """Records that add or reassign the required leaders. They must precede the partitions' records."""


def place(
    state: MetadataState,
    rules: ClusterRules,
    wal_class: str,
    count: int,
    *,
    dedicated: bool,
    own: Mapping[LeaderId, int] | None = None,
) -> Placement:
    """Choose leaders for ``count`` new partitions of a topic, creating leaders if necessary.

    ``own`` counts the existing partitions on each leader, so that the topic is spread evenly. Each node that accepts
    the WAL class first gets its configured number of leaders. If no node accepts it, the class gets
    ``rules.leaders_per_class`` in total. As in Kafka, a node whose broker has yet to return is a last resort: its
    partitions would wait until its processes have started.

    With ``dedicated``, each partition instead gets a leader to itself, either an unused or a new one.
    """
    if dedicated:
        idle = free_dedicated(state, rules.nodes, wal_class)[:count]
        new = new_leaders(state, rules.nodes, wal_class, count - len(idle), dedicated=True)
        return Placement((*idle, *(leader.leader_id for leader in new)), new)
    chosen_from, added = _pool(state, rules.nodes, wal_class, rules.leaders_per_class)
    chosen_from = _on_serving_nodes(state, chosen_from, added) or chosen_from
    own_counts = Counter(own)
    heap = sorted((own_counts[leader_id], state.projected_count(leader_id), leader_id) for leader_id in chosen_from)
    chosen = []
    for _ in range(count):
        of_topic, of_all, leader_id = heap[0]
        heapq.heapreplace(heap, (of_topic + 1, of_all + 1, leader_id))
        chosen.append(leader_id)
    return Placement(tuple(chosen), added)


def _on_serving_nodes(
    state: MetadataState, leaders: Sequence[LeaderId], added: Iterable[LeaderAdded | LeaderPlaced]
) -> list[LeaderId]:
    """Omit the leaders on nodes whose brokers are retired."""
    retired = {name for name, broker in state.brokers.items() if broker.retired}
    homes = {record.leader_id: record.node for record in added}
    return [id_ for id_ in leaders if (homes[id_] if id_ in homes else state.leaders[id_].node) not in retired]


def _pool(
    state: MetadataState, nodes: Sequence[Node], wal_class: str, leaders_per_class: int
) -> tuple[list[LeaderId], tuple[LeaderAdded | LeaderPlaced, ...]]:
    """Find the non-dedicated leaders that may receive new partitions of a WAL class. Return (leader ids, metadata
    records).

    If the class has too few leaders, the records create or reassign some. The ids include those leaders.
    """
    missing = missing_leaders(state, nodes, wal_class, state.next_leader_id())
    present = pool(state, nodes, wal_class)
    if present or missing:
        return present + [leader.leader_id for leader in missing], tuple(missing)
    # No node accepts the class, or nodes are not tracked. Existing leaders keep their current placement.
    anywhere = [leader.leader_id for leader in shared_leaders(state, wal_class)]
    added = new_leaders(state, nodes, wal_class, max(0, leaders_per_class - len(anywhere)), dedicated=False)
    return anywhere + [leader.leader_id for leader in added], added


def free_dedicated(state: MetadataState, nodes: Sequence[Node], wal_class: str) -> list[LeaderId]:
    """Return the dedicated (single-partition) leaders of a WAL class that have no partition and can be reused. Leaders
    on draining nodes, and those whose WAL no live node can access, are excluded."""
    leaving = {node.name for node in nodes if node.is_draining}
    return [
        leader.leader_id
        for leader in state.leaders.values()
        if leader.dedicated
        and leader.wal_class == wal_class
        and leader.node not in leaving
        and not state.is_needed(leader.leader_id)
        and not waits_for_a_node(leader, nodes)
    ]


def new_leaders(
    state: MetadataState, nodes: Sequence[Node], wal_class: str, count: int, *, dedicated: bool
) -> tuple[LeaderAdded, ...]:
    """Return the records for ``count`` new leaders, spread over the nodes that accept their WAL class."""
    homes, first, added = spread(state, nodes, wal_class), state.next_leader_id(), []
    for leader_id in map(LeaderId, range(first, first + count)):
        home = next(homes, None)
        node, mount = ("", "") if home is None else (home.name, home.mounts[wal_class])
        added.append(LeaderAdded(leader_id=leader_id, wal_class=wal_class, dedicated=dedicated, node=node, mount=mount))
    return tuple(added)
