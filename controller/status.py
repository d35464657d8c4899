"""Builds the JSON-serialisable report for ``raylog status``."""

from collections.abc import Sequence

from raylog.controller.context import Context
from raylog.controller.leaders.leader_keeper import LeaderKeeper
from raylog.controller.metadata.entities import LeaderState
from raylog.controller.metadata.indexes import Trait
from raylog.controller.metadata.state import MetadataState
from raylog.controller.nodes.drains import left_on
from raylog.controller.nodes.node_keeper import NodeKeeper
from raylog.controller.placement.node import Node, waits_for_a_node


def describe(context: Context, leaders: LeaderKeeper, nodes: NodeKeeper, version: int) -> dict[str, object]:
    """Describe the cluster's nodes, brokers, leaders and topics. ``version`` is the routing table version."""
    metadata, rules = context.metadata, context.rules
    state = metadata.durable
    totals, internal_topics = state.totals(), len(state.topics_with(Trait.INTERNAL))
    return {
        "cluster_id": state.cluster_id,
        "metadata": {"version": version, "epoch": metadata.epoch, "end": metadata.slot + 1},
        "wal": {"classes": list(rules.wal_classes), "default": rules.default_wal},
        "nodes": [{**_node(node), "drain": _drain(state, rules.nodes, node, nodes)} for node in rules.nodes],
        "brokers": [
            {
                "node": node_id,
                "broker_id": broker.endpoint.broker_id,
                "address": f"{broker.endpoint.host}:{broker.endpoint.port}",
                "rack": broker.endpoint.rack,
            }
            for node_id, broker in state.brokers.items()
            if not broker.retired
        ],
        "leaders": [
            {
                **_leader(leader),
                "node": _node_of(state, rules.nodes, leader),
                "partitions": state.partition_count(leader.leader_id),
                "needed": state.is_needed(leader.leader_id),
                "up": leaders.watch.is_live(leader.leader_id),
                "rests": leaders.is_suspended(leader.leader_id),
                "waits_for_node": waits_for_a_node(leader, rules.nodes),
            }
            for leader in state.leaders.values()
        ],
        "topics": len(state.topics) - internal_topics,
        "internal_topics": internal_topics,
        "partitions": totals.partitions,
        "moving_partitions": totals.moving,
        "unadopted_partitions": totals.unadopted,
    }


def _node(node: Node) -> dict[str, object]:
    return {
        "node": node.name,
        "address": node.address,
        "zone": node.zone,
        "mounts": node.mounts,
        "draining": node.is_draining,
    }


def _drain(state: MetadataState, present: Sequence[Node], node: Node, nodes: NodeKeeper) -> dict[str, object] | None:
    """Return a drain's progress, or None if the node is not draining. The drain is complete once the node's processes
    have stopped."""
    if not node.is_draining:
        return None
    left = left_on(state, present, node.name)
    return {"partitions": left.partitions, "staying": left.staying, "is_over": nodes.is_cleared(node)}


def _node_of(state: MetadataState, present: Sequence[Node], leader: LeaderState) -> str | None:
    """Return the name of the leader's node, or None if it has none.

    The metadata keeps the last node of a leader without partitions until the leader is reused. That name is omitted
    once the node has left the cluster.
    """
    is_current = state.is_needed(leader.leader_id) or any(node.name == leader.node for node in present)
    return leader.node if leader.node and is_current else None


def _leader(leader: LeaderState) -> dict[str, object]:
    return {
        "leader_id": leader.leader_id,
        "wal": leader.wal_class,
        "dedicated": leader.dedicated,
        "mount": leader.mount or None,
        "log_epoch": leader.endpoint.log_epoch if leader.endpoint else None,
    }
