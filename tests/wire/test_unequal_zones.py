"""A zone with most of the nodes loses power, and writes must resume long before Ray declares those nodes dead. If the
zone is only cut off, the controller must leave it alone."""

import asyncio

import pytest

from raylog.storage.keys import BEACONS_PREFIX
from tests.sim.head.cluster import HEAD_NODE
from tests.sim.head.faults import cut, head_zone, outside, power_off, zone_of
from tests.sim.writers import FOR_EVER_S, simulate, start_writers, zoned_shape

pytestmark = pytest.mark.long

RAY_DECLARES_DEAD_S = 180


def _beacon_requests(cluster):
    return [line for line in cluster.trace.lines if BEACONS_PREFIX in line]


@pytest.mark.parametrize(
    ("zone_sizes", "wait_s_max"), [((1, 2, 1), 5), ((2, 1, 1), 5), ((1, 4, 1), 5), ((2, 2), 10), ((1, 3), 10)], ids=str
)
def test_writes_resume_when_a_zone_is_lost(zone_sizes, wait_s_max):
    async def scenario(cluster):
        longest_wait_s = await start_writers(cluster)
        lost = zone_of(cluster, cluster.shape.nodes[zone_sizes[0]])
        power_off(cluster, lost, FOR_EVER_S, seen_s=RAY_DECLARES_DEAD_S)
        await asyncio.sleep(30)
        return longest_wait_s()

    assert simulate(zoned_shape(*zone_sizes), scenario) <= wait_s_max


@pytest.mark.parametrize("without_bucket", ["", "the head", "all"])
@pytest.mark.parametrize("zone_sizes", [(2, 2), (1, 3)], ids=str)
def test_a_controller_that_is_cut_off_replaces_no_leader(zone_sizes, without_bucket):
    async def scenario(cluster):
        await start_writers(cluster)
        leaders = dict(cluster.leaders)
        cut(cluster, head_zone(cluster), 60, outside(cluster, head_zone(cluster)))
        if without_bucket:
            cluster.bucket.cut_off(HEAD_NODE, 30)
        for node in cluster.shape.nodes[1:] if without_bucket == "all" else ():
            cluster.bucket.cut_off(node, 35)
        await asyncio.sleep(90)
        assert cluster.leaders == leaders
        assert not cluster.keeper.restarted
        assert not [found async for found in cluster.bucket.objects.list(BEACONS_PREFIX)]

    simulate(zoned_shape(*zone_sizes), scenario)


def test_a_zone_that_is_cut_off_and_then_lost_fails_over():
    async def scenario(cluster):
        longest_wait_s = await start_writers(cluster)
        second = outside(cluster, head_zone(cluster))
        cut(cluster, second, FOR_EVER_S)
        await asyncio.sleep(15)
        power_off(cluster, second, FOR_EVER_S, seen_s=RAY_DECLARES_DEAD_S)
        await asyncio.sleep(60)
        return longest_wait_s()

    assert simulate(zoned_shape(2, 2), scenario) <= 15 + 25


def test_a_healthy_cluster_makes_no_request_for_beacons():
    async def scenario(cluster):
        await start_writers(cluster)
        await asyncio.sleep(30)
        assert not _beacon_requests(cluster)
        cluster.kill(cluster.controller, restart_s=5)
        await asyncio.sleep(15)
        assert _beacon_requests(cluster)

    simulate(zoned_shape(2, 2), scenario)
