"""Each node has its own WAL volume. One loses the bucket, and an operator then moves a partition to its empty leader.

That leader still calls the controller, but it can neither adopt the partition nor start elsewhere. The move must wait.
"""

import asyncio
from dataclasses import replace

import pytest

from raylog.model.admin import Move
from raylog.model.limits.units import MIB
from tests.sim import kafka
from tests.sim.writers import TOPIC, Writer, client, simulate, zoned_shape

pytestmark = pytest.mark.long

SHAPE = replace(
    zoned_shape(1, 1, 1), wal_classes=("file",), wal_segment_bytes=MIB, has_local_volumes=True, has_standby=False
)


@pytest.mark.parametrize("is_taken_back", [False, True])
@pytest.mark.parametrize("after_s", [pytest.param(0, id="unnoticed"), pytest.param(30, id="unreachable")])
def test_a_move_waits_for_its_target_to_reach_the_bucket(after_s, is_taken_back):
    async def scenario(cluster):
        def partitions():
            return cluster.controller.role._parts.metadata.durable.topic(TOPIC).partitions

        async def move_to(node):
            await cluster.seat.call("move_partitions", [Move(topic=TOPIC, partition=index, to_leader=leaders[node])])

        await asyncio.sleep(5)
        await kafka.ensure_topic(client(cluster), TOPIC, 3, {})
        await asyncio.sleep(10)
        leaders = {cluster.leaders[each.leader_id].node: each.leader_id for each in partitions()}
        index = list(leaders).index("node-2")
        await move_to("node-1")
        await asyncio.sleep(10)
        writer = Writer(cluster, index)
        cluster.bucket.cut_off("node-2", after_s + 40)
        await asyncio.sleep(after_s)
        await move_to("node-2")
        await asyncio.sleep(30)
        assert partitions()[index].leader_id == leaders["node-1"]
        if is_taken_back:
            await move_to("node-1")
        await asyncio.sleep(30)
        assert partitions()[index].leader_id == leaders["node-1" if is_taken_back else "node-2"]
        return writer.longest_wait_s()

    assert simulate(SHAPE, scenario) <= 5
