"""Requests that name very many partitions succeed with default limits, on a model of S3."""

import asyncio
from dataclasses import fields, replace
from random import Random

import pytest
from kio.schema.errors import ErrorCode

from raylog.coordination import commits
from raylog.gateway.handlers.common.offset_queries import MergedResults, SplitQueries
from raylog.leader.coordinators.group_coordinators import GroupRuntime
from raylog.leader.handlers import offsets as offset_handlers
from raylog.leader.read.offset_lookups import OffsetLookups
from raylog.protocol.error_codes import error_codes
from raylog.protocol.messages import request_of
from raylog.protocol.values import ms
from raylog.storage.stores.latency_model import S3_STANDARD
from raylog.storage.wals.wal_class import DEFAULT_OBJECT_POLICY
from tests.harness.clocks import LoopClock
from tests.sim import bucket, disk, kafka, network, test_floods
from tests.sim.append_times import AppendTimes
from tests.sim.cluster import SimCluster
from tests.sim.loop import Process, SimLoop, forgotten
from tests.sim.run import logging_to
from tests.sim.test_coordinator_load import SHAPE, write
from tests.sim.trace import Trace

pytestmark = pytest.mark.long

LIMITS = replace(SHAPE.limits, gateway=replace(SHAPE.limits.gateway, request_repeats_max=200_000))
"""Repetitions of a few partitions stand in for distinct ones."""


@pytest.fixture
def simulate(monkeypatch):
    monkeypatch.setattr(bucket, "QUICK", S3_STANDARD)
    monkeypatch.setattr(disk, "_WORK_S_SELDOM", 0)
    monkeypatch.setattr(network, "_DELAY_S_SELDOM", 0)

    async def start(cluster, test, partitions):
        await asyncio.sleep(5)
        assert await kafka.create_topic(client_of(cluster), "orders", partitions, {}) is ErrorCode.none
        await client_of(cluster).ask((10, 3), "FindCoordinator", key="wide", key_type=0)
        await asyncio.sleep(5)
        await test(cluster)

    def run(test, partitions, wal):
        trace = Trace()
        loop = SimLoop(Random(1), trace)
        cluster = SimCluster(
            loop,
            "1",
            replace(
                SHAPE, limits=LIMITS, object_policy=DEFAULT_OBJECT_POLICY, wal_classes=(wal,), wal_segment_bytes=8 << 20
            ),
            trace,
        )
        with forgotten(), logging_to(trace):
            try:
                loop.run_until_complete(cluster.start())
                loop.run_until_complete(Process(loop, "clients", "clients").run(start(cluster, test, partitions)))
            finally:
                loop.end()

    return run


def client_of(cluster):
    return kafka.Client("wide", [cluster.gateway_address(0)], Random(1), AppendTimes())


async def ask(cluster, api, **values):
    request, connection = request_of(*api, **values), await client_of(cluster).connection()
    values = {field.name: getattr(request, field.name) for field in fields(request)}
    sent = connection.send(api, type(request).__name__.removesuffix("Request"), **values)
    response = await connection.answer(sent, 30)
    assert not error_codes(response)
    return response


async def passed_by_writes(cluster, request):
    asking = asyncio.create_task(request)
    loop, producer, waits_s = asyncio.get_running_loop(), client_of(cluster), []
    while not asking.done():
        began_s = loop.time()
        assert await write(producer)
        waits_s.append(loop.time() - began_s)
    assert max(waits_s) < 0.5 < 2 < sum(waits_s)
    return asking.result()


def test_writes_pass_a_request_for_100_000_offsets(simulate, monkeypatch):
    cpus = test_floods.Cpus(monkeypatch)
    for owner in (SplitQueries, OffsetLookups, MergedResults):
        cpus.charge(owner, "add", 0.02)

    async def test(cluster):
        topics = [{"name": "orders", "partitions": [{"partition_index": 0, "timestamp": -2}] * 100_000}]
        listed = await passed_by_writes(cluster, ask(cluster, (2, 1), replica_id=-1, topics=topics))
        assert [part.offset for part in listed.topics[0].partitions] == [0] * 100_000

    simulate(test, 1, "file")


@pytest.mark.parametrize("is_queued", [False, True])
def test_writes_pass_a_large_offset_commit_and_fetch(simulate, monkeypatch, is_queued):
    cpus = test_floods.Cpus(monkeypatch)
    cpus.charge(commits, "commit", 0.0125)
    if is_queued:
        ask_coordinator = GroupRuntime.ask

        def queue_all_slices(runtime, make_event):
            runtime._is_loaded = False
            response = ask_coordinator(runtime, make_event)
            if len(runtime._queue) == 170:
                monkeypatch.setattr(GroupRuntime, "ask", ask_coordinator)
                runtime._is_loaded = True
                runtime.retry()
            return response

        monkeypatch.setattr(GroupRuntime, "ask", queue_all_slices)

    async def test(cluster):
        sender = {"group_id": "wide", "member_id": "", "generation_id_or_member_epoch": -1}
        offsets = [{"partition_index": 0, "committed_offset": at, "committed_metadata": ""} for at in range(84_900)]
        topics = [{"name": "orders", "partitions": offsets}]
        committed = await passed_by_writes(cluster, ask(cluster, (8, 8), **sender, topics=topics))
        assert [len(topic.partitions) for topic in committed.topics] == [84_900]

        cpus.charge(offset_handlers, "_with_name", 0.02)
        topics = [{"name": "orders", "partition_indexes": [0] * 1000}] * 110
        fetched = await passed_by_writes(cluster, ask(cluster, (9, 7), group_id="wide", topics=topics))
        assert [part.committed_offset for topic in fetched.topics for part in topic.partitions] == [84_899] * 110_000

    simulate(test, 1, "file")


def test_no_request_waits_for_the_bucket_once_per_partition(simulate):
    numbers = list(range(2400))

    def topics(**values):
        return [{"name": "orders", "partitions": [{"partition_index": at, **values} for at in numbers]}]

    async def test(cluster):
        now_ms = LoopClock().wall_ms()
        data = [{"index": at, "records": kafka.batch_of(["order"], now_ms + at)} for at in numbers]
        await ask(cluster, (0, 9), acks=-1, timeout=ms(30_000), topic_data=[{"name": "orders", "partition_data": data}])
        cluster.kill(*cluster.leaders.values())
        await asyncio.sleep(15)

        began_s = asyncio.get_running_loop().time()
        (found,) = (await ask(cluster, (2, 1), replica_id=-1, topics=topics(timestamp=now_ms))).topics
        assert [part.timestamp - now_ms for part in found.partitions] == numbers
        named = [{"name": "orders", "partition_indexes": numbers}]
        marker = {"producer_id": 1, "producer_epoch": 0, "transaction_result": False, "coordinator_epoch": 0}
        await ask(cluster, (27, 1), markers=[{**marker, "topics": named}])
        await ask(cluster, (61, 0), topics=named)
        await ask(cluster, (35, 2), topics=None)
        epochs = [{"partition": at, "leader_epoch": 0} for at in numbers]
        await ask(cluster, (23, 4), topics=[{"topic": "orders", "partitions": epochs}])
        await ask(cluster, (21, 2), topics=topics(offset=1), timeout=ms(30_000))
        assert asyncio.get_running_loop().time() - began_s < 5

    simulate(test, len(numbers), "object")


def test_a_group_survives_a_failover_with_the_state_of_100_000_partitions(simulate):
    """The requests name the same ten partitions 10,000 times, because only their sizes matter to the limits."""
    partitions = b"\1" * 10_000 * (50 + 4 * 10)

    async def test(cluster):
        group = {"group_id": "wide"}
        timeouts = {"session_timeout": ms(60_000), "rebalance_timeout": ms(60_000)}
        protocols = [{"name": "cooperative-sticky", "metadata": partitions * 2}]
        joined = await ask(
            cluster, (11, 3), **group, **timeouts, member_id="", protocol_type="consumer", protocols=protocols
        )
        member = {**group, "member_id": joined.member_id}
        assignments = [{"member_id": joined.member_id, "assignment": partitions}]
        await ask(cluster, (14, 2), **member, generation_id=1, assignments=assignments)
        offsets = [{"partition_index": at, "committed_offset": 7, "committed_metadata": ""} for at in range(10)]
        topics = [{"name": "orders", "partitions": offsets}] * 10_000
        await ask(cluster, (8, 8), **member, generation_id_or_member_epoch=1, topics=topics)
        cluster.kill(*cluster.leaders.values())
        await asyncio.sleep(15)

        assert (await ask(cluster, (14, 2), **member, generation_id=1, assignments=[])).assignment == partitions
        topics = [{"name": "orders", "partition_indexes": list(range(10))}] * 10_000
        fetched = await ask(cluster, (9, 7), **group, topics=topics)
        assert [part.committed_offset for topic in fetched.topics for part in topic.partitions] == [7] * 100_000

    simulate(test, 10, "object")
