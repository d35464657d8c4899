"""Client quotas at the gateway: the rate that a client gets, its throttle time, and isolation from other clients."""

import asyncio
from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest
from kio.schema.errors import ErrorCode

from raylog.gateway.clients.quotas import QuotaShares, QuotaUsage
from raylog.gateway.leaders.routing import RouteIndex
from raylog.model.client_quotas import ClientQuotas
from raylog.model.routing import EMPTY_ROUTING_TABLE
from raylog.model.runtime.clock import SystemClock
from raylog.model.runtime.logs import role_logger
from raylog.protocol.wire import encode_request
from tests.harness.clocks import ManualClock
from tests.unit.gateway.fetch.test_fetch import Log, batch, fetch, records_of
from tests.unit.gateway.handlers.test_produce import BATCH, log, produce, results

PRODUCE, CONSUME = "producer_byte_rate", "consumer_byte_rate"
WINDOW_S = 11
EACH = (("client-id", None),)


def book(clock, entity=EACH, **quotas):
    table = replace(EMPTY_ROUTING_TABLE, client_quotas=(ClientQuotas(entity=entity, values=quotas),))
    return QuotaUsage(SimpleNamespace(index=RouteIndex(table)), clock)


@pytest.mark.parametrize("size_bytes", [70, 700, 50_000])
def test_a_client_that_honours_throttling_gets_its_rate_plus_a_burst_of_one_window(size_bytes):
    clock = ManualClock()
    quotas = book(clock, producer_byte_rate=1000.0)
    had_bytes = waited_s = 0
    while waited_s < 600:
        had_bytes += size_bytes
        throttle_s = quotas.charge(PRODUCE, "u", "c", size_bytes)
        clock.now_s += throttle_s
        waited_s += throttle_s
    assert had_bytes == pytest.approx(1000 * (waited_s + WINDOW_S), abs=size_bytes)


def test_a_client_within_its_quota_never_waits():
    clock = ManualClock()
    quotas = book(clock, producer_byte_rate=1000.0)
    for _ in range(1000):
        assert quotas.charge(PRODUCE, "u", "c", 999) == 0
        clock.now_s += 1


def test_produce_and_consume_usage_is_counted_separately_for_each_client():
    quotas = book(ManualClock(), producer_byte_rate=100.0, consumer_byte_rate=200.0)
    assert quotas.charge(PRODUCE, "u", "a", 100 * WINDOW_S + 100) == pytest.approx(1)
    assert quotas.charge(CONSUME, "u", "a", 200 * WINDOW_S + 400) == pytest.approx(2)
    assert quotas.charge(PRODUCE, "u", "b", 100) == 0


@pytest.mark.long
def test_long_idle_clients_are_forgotten():
    clock = ManualClock()
    quotas = book(clock, producer_byte_rate=1000.0)
    for number in range(100_000):
        quotas.charge(PRODUCE, "u", str(number), 1000)
        clock.now_s += 0.1
    assert len(quotas._paid_at_s) <= 1001


def test_the_throttle_time_is_capped_at_an_hour_but_the_debt_remains():
    clock = ManualClock()
    quotas = book(clock, producer_byte_rate=1.0)
    assert quotas.charge(PRODUCE, "u", "c", 10**9) == 3600
    clock.now_s += 3600
    assert quotas.charge(PRODUCE, "u", "c", 1) == 3600


def test_a_fetch_response_is_limited_to_one_window_of_quota():
    quotas = book(ManualClock(), (("client-id", "c"),), consumer_byte_rate=1000.0)
    assert quotas.answer_bytes_max("u", "c", 10**6) == 1000 * WINDOW_S
    assert quotas.answer_bytes_max("u", "c", 50) == 50
    assert quotas.answer_bytes_max("u", "other", 10**6) == 10**6


@pytest.mark.long
async def test_usage_at_another_gateway_of_the_same_broker_counts(tmp_path):
    clock = SystemClock()
    books = [book(clock, producer_byte_rate=1.0) for _ in range(3)]
    places = [(1, 0), (1, 1), (2, 0)]
    shares = [
        asyncio.create_task(
            QuotaShares(tmp_path, port=port, index=index, usage=own, clock=clock, log=role_logger("gateway")).run()
        )
        for own, (port, index) in zip(books, places, strict=True)
    ]
    try:
        while books[1].charge(PRODUCE, "u", "c", 0) < 100:
            assert not any(share.done() for share in shares)
            books[0].charge(PRODUCE, "u", "c", 100)
            await asyncio.sleep(0.01)
        assert books[2].charge(PRODUCE, "u", "c", 0) == 0, "another broker counts for itself"
    finally:
        for share in shares:
            share.cancel()
        await asyncio.gather(*shares, return_exceptions=True)
    assert not list(tmp_path.iterdir())


async def set_quotas(world, entity=EACH, window=11, **quotas):
    world.controller.publish(
        client_quotas=(ClientQuotas(entity=entity, values=quotas),), broker_configs={"quota.window.num": str(window)}
    )
    await world.settled()


@pytest.mark.parametrize("version", [3, 9, 13])
async def test_a_producer_over_its_quota_is_throttled_and_its_connection_paused(world, version):
    leader = await world.leader(1, log(100))
    topic_id = await world.topic("t", [1])
    await set_quotas(world, (("client-id", "eager"),), producer_byte_rate=1.0)
    request = produce({("t", 0): BATCH}, version=version, ids={"t": topic_id})
    eager, other = await world.client(), await world.client()
    eager.client_id = "eager"
    answer = await eager.ask(request)
    assert list(results(answer).values()) == [(ErrorCode.none, 100)]
    assert timedelta(seconds=1) < answer.throttle_time < timedelta(seconds=1000)
    eager.send(request)
    for _ in range(10):
        assert (await other.ask(request)).throttle_time == timedelta(0)
    assert len(leader.requests) == 10 + 1


async def test_a_client_resumes_after_its_throttle_time(world):
    await world.leader(1, log(100))
    await world.topic("t", [1])
    await set_quotas(world, window=1, producer_byte_rate=500.0)
    client = await world.client()
    requests = [produce({("t", 0): BATCH}) for _ in range(8)]
    ids = client.send(*requests)
    answers = [await client.receive() for _ in requests]
    assert [correlation_id for correlation_id, _ in answers] == ids
    assert any(answer.throttle_time > timedelta(0) for _, answer in answers)


async def test_only_one_pipelined_request_beyond_the_quota_is_read(world):
    gate = asyncio.Event()

    async def script(head, request):
        await gate.wait()
        return log(0)(head, request)

    leader = await world.leader(1, script)
    await world.topic("t", [1])
    request = produce({("t", 0): BATCH})
    size_bytes = len(b"".join(encode_request(request, correlation_id=1, client_id="eager"))) - 4
    # The quota covers just over four requests. The fifth exceeds it by two minutes of throttling.
    await set_quotas(world, (("client-id", "eager"),), window=4 * size_bytes + 5, producer_byte_rate=1.0)
    eager, other = await world.client(), await world.client()
    eager.client_id = "eager"
    eager.send(*[request] * 50)
    await leader.received(1)
    other.send(*[request] * 50)
    gate.set()
    for _ in range(50):
        assert (await other.receive())[1].throttle_time == timedelta(0)
    assert len(leader.requests) == 50 + 5


async def test_a_producer_with_acks_0_is_paused_too(world):
    leader = await world.leader(1, lambda head, request: log(0)(head, request) if request.acks else None)
    await world.topic("t", [1])
    await set_quotas(world, (("client-id", "eager"),), producer_byte_rate=1.0)
    eager, other = await world.client(), await world.client()
    eager.client_id = "eager"
    eager.send(produce({("t", 0): BATCH}, acks=0))
    await leader.received(1)
    (connection,) = (
        each for each in world.gateway._server._connections if each.port == eager.writer.get_extra_info("sockname")[1]
    )
    await world.until(lambda: not connection.is_reading)
    eager.send(produce({("t", 0): BATCH}, acks=0))
    assert results(await other.ask(produce({("t", 0): BATCH})))
    assert len(leader.requests) == 2


async def test_a_consumer_over_its_quota_is_throttled(world):
    script = Log()
    script.append(0, batch(0, size=2000))
    leader = await world.leader(1, script)
    await world.topic("t", [1])
    await set_quotas(world, consumer_byte_rate=100.0)
    client = await world.client()
    answer = await client.ask(fetch({("t", 0): 0}))
    assert records_of(answer) == {("t", 0): batch(0, size=2000)}
    assert timedelta(seconds=9) < answer.throttle_time < timedelta(seconds=11)
    assert leader.requests[0].max_bytes == 100 * WINDOW_S
