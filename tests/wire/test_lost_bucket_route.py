"""Nodes lose their route to the bucket. The others must serve all partitions, unless they have lost it too."""

import asyncio

import pytest

from tests.sim.head.cluster import HEAD_NODE
from tests.sim.writers import FOR_EVER_S, simulate, start_writers, zoned_shape

pytestmark = pytest.mark.long


@pytest.mark.parametrize(
    ("zone_sizes", "nodes", "wait_s_max"),
    [
        pytest.param((1, 1, 1), (0,), 25, id="the head"),
        pytest.param((2, 1, 1), (0, 1), 30, id="the head's zone"),
        pytest.param((1, 1, 1), (2,), 12, id="a worker"),
        pytest.param((1, 2, 1), (1, 2), 12, id="the largest zone"),
        pytest.param((2, 2), (2, 3), 25, id="the second of two zones"),
    ],
)
def test_writes_resume_when_nodes_lose_the_bucket(zone_sizes, nodes, wait_s_max):
    async def scenario(cluster):
        spared = max(set(range(cluster.shape.gateways)) - set(nodes))
        longest_wait_s = await start_writers(cluster, spared)
        for node in nodes:
            cluster.bucket.cut_off(f"node-{node}", FOR_EVER_S)
        await asyncio.sleep(60)
        assert len(cluster.takeovers) == (0 in nodes)
        return longest_wait_s()

    assert simulate(zoned_shape(*zone_sizes), scenario) <= wait_s_max


@pytest.mark.parametrize("crashes", [False, True])
def test_the_standby_hands_back_when_the_route_returns(crashes):
    async def scenario(cluster):
        longest_wait_s = await start_writers(cluster, 1)
        workers = [each for each in (*cluster.leaders.values(), *cluster.gateways) if each.node != HEAD_NODE]
        cluster.bucket.cut_off(HEAD_NODE, 100)
        if crashes:
            cluster.kill(cluster.controller)
        await asyncio.sleep(99)
        assert cluster.active_standby is not None
        await cluster.expect_hand_back(45)
        await asyncio.sleep(30)
        assert len(cluster.takeovers) == 1
        assert not any(each.is_dead for each in workers)
        return longest_wait_s()

    assert simulate(zoned_shape(1, 1, 1), scenario) <= 25


@pytest.mark.parametrize(("early_s", "late_s"), [(0, 0), (8, 0), (0, 8), (8, 8), (-2, -8)])
def test_an_outage_for_all_nodes_causes_no_takeover(early_s, late_s):
    """The head loses the bucket ``early_s`` before the other nodes, and finds it ``late_s`` after them. A
    worker that loses it much earlier than the head fails over, as for a fault of its own."""

    async def scenario(cluster):
        await start_writers(cluster, 1)
        leaders = dict(cluster.leaders)
        cluster.loop.later(10 - early_s, cluster.bucket.cut_off, HEAD_NODE, early_s + 40 + late_s)
        for node in cluster.shape.nodes[1:]:
            cluster.loop.later(10, cluster.bucket.cut_off, node, 40)
        await asyncio.sleep(90)
        assert not cluster.takeovers
        assert cluster.leaders == leaders

    simulate(zoned_shape(1, 1, 1), scenario)
