"""Checks which way records take between the zones of an in-process cluster, by the gateways' metric."""

from collections.abc import Sequence
from itertools import product

from tests.harness.cluster import InProcessCluster
from tests.harness.load import assert_eventually
from tests.harness.zone_clients import TOPIC, ZoneClients

_METRIC = "raylog_gateway_relay_bytes_total"
_ROUNDS = 2
_ATTEMPTS = 20
_SHARE_MIN = 0.9
"""The relay falls back after any slow file call, which a busy machine causes at times."""

_Labels = tuple[str, str]
"""A direction and a way."""


def far_nodes(cluster: InProcessCluster) -> list[int]:
    """Return the nodes in other zones than the topic's only leader."""
    (leader_id,) = set(cluster.leaders_of(TOPIC))
    return [node for node in range(len(cluster.zones)) if node != cluster.node_of(leader_id)]


def relay_bytes(cluster: InProcessCluster, node: int) -> dict[_Labels, float]:
    """Return the published bytes of the node's gateway."""
    families = cluster.gateway_registry(node).restricted_registry([_METRIC]).collect()
    found = {(one.labels["direction"], one.labels["way"]): one.value for family in families for one in family.samples}
    return dict.fromkeys(product(("sent", "received"), ("ring", "wal", "socket")), 0.0) | found


def assert_ways(
    cluster: InProcessCluster, clients: ZoneClients, *, sent: str, received: str | None, nodes: Sequence[int] = ()
) -> None:
    """Exchange records until they take these ways from and to each of the nodes, by default the far ones.

    ``received`` is None if records are flushed before they are visible, so that other zones read the bucket.
    """
    for _ in range(_ATTEMPTS):
        found = _measure(cluster, clients, nodes or far_nodes(cluster))
        if all(one["sent", sent] >= _SHARE_MIN for one in found) and (
            received is None or all(one["received", received] >= _SHARE_MIN for one in found)
        ):
            return
    raise AssertionError(f"records should be sent by {sent} and received by {received}, but the shares are {found}")


def _measure(cluster: InProcessCluster, clients: ZoneClients, nodes: Sequence[int]) -> list[dict[_Labels, float]]:
    """Run some rounds, and return the share of each node's records that took each way."""
    before, earlier_bytes = {node: relay_bytes(cluster, node) for node in nodes}, clients.produced_bytes
    clients.exchange(_ROUNDS)
    new_bytes = clients.produced_bytes - earlier_bytes
    expected = {"sent": new_bytes / len(cluster.zones), "received": new_bytes}

    def shares(node: int) -> dict[_Labels, float]:
        return {key: (size - before[node][key]) / expected[key[0]] for key, size in relay_bytes(cluster, node).items()}

    def is_published(node: int) -> bool:
        return sum(share for (direction, _), share in shares(node).items() if direction == "sent") >= _SHARE_MIN

    assert_eventually(lambda: all(map(is_published, nodes)), "the relay's metric accounts for the produced records")
    return [shares(node) for node in nodes]
