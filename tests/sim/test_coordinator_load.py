"""After a failover on a model of S3, with default limits, groups can commit almost as soon as producers can write."""

import asyncio
from dataclasses import replace
from random import Random

import pytest
from kio.schema.errors import ErrorCode

from raylog.model.limits import Limits
from raylog.storage.stores.latency_model import S3_STANDARD
from raylog.storage.wals.wal_class import DEFAULT_OBJECT_POLICY
from tests.sim import bucket, kafka
from tests.sim.append_times import AppendTimes
from tests.sim.cluster import SimCluster
from tests.sim.kafka import OFFSET_COMMIT, Client, Gone, Part, part_of
from tests.sim.loop import Process, SimLoop, forgotten
from tests.sim.run import logging_to
from tests.sim.shape import Shape
from tests.sim.trace import Trace

pytestmark = pytest.mark.long

SHAPE = Shape(gateways=1, leaders_per_class=1, wal_classes=("object",), limits=Limits(), broker_configs={})


async def commit(client):
    values = {"committed_offset": 1, "committed_leader_epoch": -1, "committed_metadata": ""}
    partition = part_of(OFFSET_COMMIT, "OffsetCommitRequestPartition", partition_index=0, **values)
    topic = part_of(OFFSET_COMMIT, "OffsetCommitRequestTopic", name="orders", partitions=(partition,))
    member = {"generation_id_or_member_epoch": -1, "member_id": "", "group_instance_id": None}
    response = await client.ask(OFFSET_COMMIT, "OffsetCommit", group_id=client.name, topics=(topic,), **member)
    return response.topics[0].partitions[0].error_code is ErrorCode.none


async def write(client):
    connection = await client.connection()
    response = kafka.send_batch(connection, Part("orders", 0), kafka.batch_of(["order"], 0))
    return kafka.produce_outcome(await connection.answer(response))[0] is ErrorCode.none


async def waits_after_a_kill(cluster, run_s, groups):
    """Return how long the producer and each group have waited."""
    loop, killed = asyncio.get_running_loop(), asyncio.Event()

    def client(name):
        return Client(name, [cluster.gateway_address(0)], Random(name), AppendTimes())

    async def repeat(request, client, pause_s):
        await client.rest(pause_s)
        while True:
            is_after_kill = killed.is_set()
            try:
                if await request(client) and is_after_kill:
                    return loop.time()
            except Gone:
                pass
            await asyncio.sleep(0.1)
            for _ in range(int(2 * pause_s)):
                await asyncio.sleep(0 if killed.is_set() else 0.5)

    await asyncio.sleep(5)
    assert await kafka.create_topic(client("admin"), "orders", 1, {}) is ErrorCode.none
    committing = (repeat(commit, client(f"group-{number}"), 5.0) for number in range(groups))
    clients = asyncio.gather(repeat(write, client("producer"), 0.5), *committing)
    await asyncio.sleep(run_s)
    (leader,) = cluster.leaders.values()
    cluster.kill(leader)
    killed.set()
    killed_at_s = loop.time()
    return [at_s - killed_at_s for at_s in await asyncio.wait_for(clients, 300)]


def simulate(run_s, groups):
    trace = Trace()
    loop = SimLoop(Random(1), trace)
    cluster = SimCluster(loop, "1", replace(SHAPE, object_policy=DEFAULT_OBJECT_POLICY), trace)
    with logging_to(trace):
        try:
            loop.run_until_complete(cluster.start())
            clients = Process(loop, "clients", "clients")
            return loop.run_until_complete(clients.run(waits_after_a_kill(cluster, run_s, groups)))
        finally:
            loop.end()


@pytest.mark.parametrize(("run_s", "groups"), [(100, 50), pytest.param(900, 50, marks=pytest.mark.long)])
def test_commits_resume_soon_after_writes(monkeypatch, run_s, groups):
    monkeypatch.setattr(bucket, "QUICK", S3_STANDARD)
    with forgotten():
        write_s, *commits_s = simulate(run_s, groups)
    assert max(commits_s) < write_s + 1.5
