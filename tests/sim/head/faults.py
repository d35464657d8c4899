"""Faults of whole zones, and of the processes that a takeover needs. Each one ends by itself."""

import asyncio
from collections.abc import Collection, Sequence
from contextlib import ExitStack
from itertools import product
from random import Random

from raylog.storage.keys import TAKEOVER_KEY
from tests.sim.cluster import SimCluster
from tests.sim.head.cluster import HEAD_NODE, HeadCluster


def zone_of(cluster: SimCluster, node: str) -> list[str]:
    """Return the nodes of this node's zone."""
    shape = cluster.shape
    return [other for other in shape.nodes if shape.zone_of(other) == shape.zone_of(node)]


def head_zone(cluster: HeadCluster) -> list[str]:
    return zone_of(cluster, HEAD_NODE)


def outside(cluster: HeadCluster, nodes: Collection[str]) -> list[str]:
    return [node for node in cluster.shape.nodes if node not in nodes]


def cut(cluster: HeadCluster, nodes: Sequence[str], seconds: float, others: Sequence[str] | None = None) -> None:
    """Silently drop the packets between these nodes and the ``others``, by default all other nodes and the clients."""
    others = others or ("clients", *outside(cluster, nodes))
    cluster.trace.event("cut", f"{' '.join(nodes)} from {' '.join(others)} for {seconds:.1f} s")
    for node, other in product(nodes, others):
        cluster.network.silence(node, other, seconds)


def power_off(cluster: HeadCluster, nodes: Sequence[str], seconds: float, *, seen_s: float) -> None:
    """A machine without power resets no connection."""
    assert seen_s < seconds
    cut(cluster, nodes, seconds)
    for node in nodes:
        cluster.cut_power(node, seen_s=seen_s)
        cluster.loop.later(seconds, cluster.restore_power, node)


async def disturb_head(cluster: HeadCluster, rng: Random) -> None:
    """Hit one zone after another, mostly the head's, and the standby and its reserves meanwhile."""
    with ExitStack() as hits:  # none may follow the end of the faults
        while True:
            await asyncio.sleep(rng.uniform(0.2, 3.0))
            seconds = rng.choice((1.0, 3.5, 4.5, 7.0, 7.0, 12.0)) * rng.uniform(0.9, 1.1)
            if rng.random() < 0.2:
                _hit_route(cluster, rng, seconds := seconds + 16.0)
            else:
                _hit_zone(cluster, rng, seconds)
            for _ in range(rng.choice((0, 0, 1, 2))):
                hits.callback(cluster.loop.later(rng.uniform(0, seconds + 4.0), _hit_takeover, cluster, rng).cancel)
            await asyncio.sleep(seconds)


def _hit_route(cluster: HeadCluster, rng: Random, seconds: float) -> None:
    nodes = rng.choice((head_zone(cluster), [HEAD_NODE]))
    cluster.trace.event("cut-off", f"{' '.join(nodes)} for {seconds:.1f} s")
    for node in nodes:
        cluster.bucket.cut_off(node, seconds)


def _hit_zone(cluster: HeadCluster, rng: Random, seconds: float) -> None:
    victim = HEAD_NODE if rng.random() < 0.8 else rng.choice(cluster.shape.nodes)
    nodes = rng.choice((zone_of(cluster, victim), [victim]))
    if rng.random() < 0.4:
        power_off(cluster, nodes, seconds, seen_s=rng.uniform(0, seconds))
        return
    for other in (*outside(cluster, nodes), *["clients"] * rng.randrange(2)):
        cut(cluster, nodes, seconds * rng.choice((1.0, 1.0, 1.0, rng.random())), [other])
    for node in nodes if rng.random() < 0.3 else ():
        cluster.bucket.cut_off(node, seconds)
    if rng.random() < 0.3:
        cluster.delay_reconnect(rng.choice(outside(cluster, [HEAD_NODE])), seconds + rng.uniform(0, 8.0))


def _hit_takeover(cluster: HeadCluster, rng: Random) -> None:
    running = [process for process in (*cluster.posts.processes.values(), *cluster.guests) if not process.is_dead]
    fate = rng.random()
    if fate < 0.2 or not running:
        cluster.trace.event("marker-lost")
        cluster.loop.create_task(cluster.bucket.objects.delete([TAKEOVER_KEY]))
    elif fate < 0.6:
        cluster.kill(rng.choice(running))
    else:
        cluster.pause(rng.choice(running), min(rng.choice((0.5, 2.0, 10.0)), cluster.shape.pause_s_max))
