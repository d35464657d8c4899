"""Mutations of the guards that protect clients whose broker is cut off from the other brokers or from the bucket (see
``tests.sim.mutations``)."""

from collections.abc import Iterator
from unittest.mock import patch

from raylog.controller.nodes.node_watch import NodeWatch
from raylog.gateway.leaders.reach import Reach
from raylog.gateway.leaders.routing import RouteIndex
from tests.sim.detection.mutation import mutation


@mutation(anomaly="had no acknowledgement for", directed="cut_off_zones")
def a_cut_is_noticed() -> Iterator[None]:
    """Connections to unreachable nodes stay in use."""

    async def nothing(self: Reach) -> int:
        return 0

    with patch.object(Reach, "_probe_nodes", nothing):
        yield


@mutation(anomaly="had no acknowledgement for", directed="cut_off_zones")
def clients_are_sent_elsewhere() -> Iterator[None]:
    """A gateway advertises itself for a leader in another zone, even if it cannot reach that leader."""
    with patch.object(RouteIndex, "redirects_clients", lambda self, leader_id: False):
        yield


@mutation(anomaly="had no acknowledgement for", directed="without_bucket")
def a_node_needs_the_bucket() -> Iterator[None]:
    """Leaders stay on a node that cannot write their slots."""
    with patch.object(NodeWatch, "doubt", lambda self, node: None):
        yield
