"""Clients share a byte-rate quota. Like librdkafka, they ignore the throttle time, and reconnect after a timeout. They
must get their rate and no more, and must not prolong the pauses of others."""

import asyncio
from collections import Counter
from contextlib import suppress
from random import Random
from typing import NamedTuple

import pytest

from raylog.model.client_quotas import FETCHED_BYTES, PRODUCED_BYTES, QuotaAlteration
from raylog.model.limits import Limits
from raylog.protocol.values import ms
from tests.harness.clocks import LoopClock
from tests.sim import kafka
from tests.sim.append_times import AppendTimes
from tests.sim.cluster import SimCluster
from tests.sim.kafka import FETCH, Client, Gone, Part, part_of
from tests.sim.loop import Process, SimLoop, forgotten
from tests.sim.network import simulated_sockets
from tests.sim.run import logging_to
from tests.sim.shape import Shape
from tests.sim.trace import Trace

pytestmark = pytest.mark.long

ONE_NODE = Shape(
    gateways=1, leaders_per_class=1, wal_classes=("object",), is_checked=False, limits=Limits(), broker_configs={}
)
PART = Part("t", 0)
RATE = 100_000
BURST_S = 11
SETTLE_S, MEASURED_S = 60, 120


class Response(NamedTuple):
    client: int
    at_s: float
    size_bytes: int
    throttle_s: float


def simulate(scenario):
    trace = Trace()
    loop = SimLoop(Random(1), trace)
    cluster = SimCluster(loop, "1", ONE_NODE, trace)
    with forgotten(), logging_to(trace), simulated_sockets():
        try:
            loop.run_until_complete(cluster.start())
            loop.run_until_complete(Process(loop, "clients", "clients").run(scenario(cluster)))
        finally:
            loop.end()
    assert not cluster.failures


def client(cluster):
    return Client("client", [cluster.gateway_address(0)], Random(1), AppendTimes())


def batch_of(size_bytes):
    return kafka.batch_of(["v" * size_bytes], LoopClock().wall_ms())


async def prepare(cluster, key, batches=()):
    await asyncio.sleep(5)
    own = client(cluster)
    await kafka.ensure_topic(own, PART.topic, 1, {})
    connection = await own.connection()
    for batch in batches:
        await connection.answer(kafka.send_batch(connection, PART, batch))
    quota = QuotaAlteration(entity=(("client-id", None),), changes=((key, RATE),))
    await cluster.controller.run(cluster.controller.role.alter_client_quotas([quota]))
    await asyncio.sleep(2)


async def fetch(own, timeout_s):
    """Read the same megabyte again and again, which stands in for a backlog."""
    position = part_of(FETCH, "FetchPartition", partition=0, fetch_offset=0, partition_max_bytes=1 << 20)
    topics = (part_of(FETCH, "FetchTopic", topic_id=(await own.topic_ids({"t"}))["t"], partitions=(position,)),)
    limits = {"max_wait": ms(500), "min_bytes": 1, "max_bytes": 50 << 20}
    connection = await own.connection()
    sent = connection.send(FETCH, "Fetch", topics=topics, forgotten_topics_data=(), **limits)
    response = await connection.answer(sent, timeout_s)
    return response, sum(len(each.records or b"") for topic in response.responses for each in topic.partitions)


async def produce(own, timeout_s):
    connection, batch = await own.connection(), batch_of(60_000)
    return await connection.answer(kafka.send_batch(connection, PART, batch), timeout_s), len(batch)


async def measure(cluster, request, timeouts_s):
    """Run one client for each timeout. Return each one's share of the quota, and the longest pause."""

    async def repeat(number, timeout_s):
        own = client(cluster)
        while True:
            with suppress(Gone):
                response, size_bytes = await request(own, timeout_s)
                responses.append(Response(number, cluster.loop.time(), size_bytes, response.throttle_time.seconds))

    responses, settled_s, shares = [], cluster.loop.time() + SETTLE_S, Counter()
    tasks = [asyncio.ensure_future(repeat(*each)) for each in enumerate(timeouts_s)]
    await asyncio.sleep(SETTLE_S + MEASURED_S)
    assert not any(task.done() for task in tasks)
    (gateway,) = cluster.gateways
    assert len(gateway.role._server._connections) <= 2 * len(tasks) + 1, "abandoned connections stay open"
    for each in responses:
        shares[each.client] += (each.at_s > settled_s) * each.size_bytes / (MEASURED_S * RATE)
    return [shares[number] for number in range(len(tasks))], max(each.throttle_s for each in responses)


@pytest.mark.parametrize(
    ("timeouts_s", "batch_bytes"),
    [
        pytest.param([60] * 20, 90_000, id="default timeout"),
        pytest.param([3.5] * 2, 90_000, id="recommended timeout"),
        pytest.param([3.5, 3.5, 60], 500_000, id="pauses beyond the timeout"),
    ],
)
def test_consumers_share_their_quota_and_their_pauses_stay_short(timeouts_s, batch_bytes):
    async def scenario(cluster):
        await prepare(cluster, FETCHED_BYTES, [batch_of(batch_bytes)] * (1_000_000 // batch_bytes))
        shares, longest_pause_s = await measure(cluster, fetch, timeouts_s)
        assert 0.9 <= sum(shares) <= 1.1 and min(shares) > 0, shares
        assert longest_pause_s <= 2 * BURST_S

    simulate(scenario)


@pytest.mark.parametrize("timeouts_s", [[3.5] * 10, [3.5] * 10 + [600]], ids=["all reconnect", "one waits"])
def test_producers_share_their_quota_and_their_pauses_stay_short(timeouts_s):
    async def scenario(cluster):
        await prepare(cluster, PRODUCED_BYTES)
        shares, longest_pause_s = await measure(cluster, produce, timeouts_s)
        # A request that is admitted just before its client gives up is counted, although it gets no response.
        assert 0.8 <= sum(shares) <= 1.1 and min(shares) > 0, shares
        assert longest_pause_s <= 2 * BURST_S

    simulate(scenario)


def test_a_new_producer_is_served_although_others_keep_the_quota_exceeded():
    async def scenario(cluster):
        await prepare(cluster, PRODUCED_BYTES)
        others = asyncio.ensure_future(measure(cluster, produce, [600] * 20))
        await asyncio.sleep(SETTLE_S)
        response, _ = await produce(client(cluster), 2.0)
        assert response.throttle_time.seconds > 5
        await others

    simulate(scenario)


@pytest.mark.parametrize(("key", "request_of"), [(FETCHED_BYTES, fetch), (PRODUCED_BYTES, produce)])
def test_connections_that_are_abandoned_during_a_long_pause_are_closed(key, request_of):
    async def abandon(cluster):
        own = client(cluster)
        with pytest.raises(Gone):
            for _ in range(2):
                await request_of(own, 2.0)

    async def scenario(cluster):
        await prepare(cluster, key, [batch_of(1000)])
        (gateway,) = cluster.gateways
        server = gateway.role._server
        before = set(server._connections)
        server._shared.quotas.pay((key, ("", "sim")), 1000.0)
        await asyncio.gather(*(abandon(cluster) for _ in range(30)))
        await asyncio.sleep(5)
        assert set(server._connections) <= before

    simulate(scenario)
