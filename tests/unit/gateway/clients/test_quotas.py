"""Client quotas at the gateway: the rate that a client gets, its throttle time, and isolation from other clients."""

import asyncio
import sys
from dataclasses import replace
from datetime import timedelta
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import pytest
from kio.schema.errors import ErrorCode

from raylog.gateway.clients.quotas import QuotaShares, QuotaUsage
from raylog.gateway.clients.request_cost import Timed
from raylog.gateway.leaders.routing import RouteIndex
from raylog.model.client_quotas import ClientQuotas
from raylog.model.config import HostPort
from raylog.model.routing import EMPTY_ROUTING_TABLE
from raylog.model.runtime.clock import SystemClock
from raylog.model.runtime.logs import role_logger
from raylog.protocol.messages import request_of
from raylog.protocol.transport.knock import is_serving
from raylog.protocol.wire import encode_request
from tests.harness.clocks import ManualClock
from tests.unit.gateway.fetch.test_fetch import Log, batch, fetch, records_of
from tests.unit.gateway.handlers.test_produce import BATCH, log, produce, results

PRODUCE, CONSUME = "producer_byte_rate", "consumer_byte_rate"
CPU = "request_percentage"
WINDOW_S = 11
EACH = (("client-id", None),)


def book(clock, entity=EACH, **quotas):
    table = replace(EMPTY_ROUTING_TABLE, client_quotas=(ClientQuotas(entity=entity, values=quotas),))
    return QuotaUsage(SimpleNamespace(index=RouteIndex(table)), clock)


def charge(usage, key, user, client_id, amount):
    quota = usage._routes.index.quotas[key].find(user, client_id)
    return usage.charge_cpu(quota, amount) if key == CPU else usage.charge_bytes(quota, amount)


@pytest.mark.parametrize("size_bytes", [70, 700, 50_000])
def test_a_client_that_honours_throttling_gets_its_rate_plus_a_burst_of_one_window(size_bytes):
    clock = ManualClock()
    quotas = book(clock, producer_byte_rate=1000.0)
    had_bytes = waited_s = 0
    while waited_s < 600:
        had_bytes += size_bytes
        throttle_s = charge(quotas, PRODUCE, "u", "c", size_bytes)
        clock.now_s += throttle_s
        waited_s += throttle_s
    assert had_bytes == pytest.approx(1000 * (waited_s + WINDOW_S), abs=size_bytes)


def test_a_client_within_its_quota_never_waits():
    clock = ManualClock()
    quotas = book(clock, producer_byte_rate=1000.0)
    for _ in range(1000):
        assert charge(quotas, PRODUCE, "u", "c", 999) == 0
        clock.now_s += 1


def test_produce_and_consume_usage_is_counted_separately_for_each_client():
    quotas = book(ManualClock(), producer_byte_rate=100.0, consumer_byte_rate=200.0)
    assert charge(quotas, PRODUCE, "u", "a", 100 * WINDOW_S + 100) == pytest.approx(1)
    assert charge(quotas, CONSUME, "u", "a", 200 * WINDOW_S + 400) == pytest.approx(2)
    assert charge(quotas, PRODUCE, "u", "b", 100) == 0


@pytest.mark.long
def test_long_idle_clients_are_forgotten():
    clock = ManualClock()
    quotas = book(clock, producer_byte_rate=1000.0)
    for number in range(100_000):
        charge(quotas, PRODUCE, "u", str(number), 1000)
        clock.now_s += 0.1
    assert len(quotas._ledger) <= 1001


def test_the_throttle_time_is_capped_at_an_hour_but_the_debt_remains():
    clock = ManualClock()
    quotas = book(clock, producer_byte_rate=1.0)
    assert charge(quotas, PRODUCE, "u", "c", 10**9) == 3600
    clock.now_s += 3600
    assert charge(quotas, PRODUCE, "u", "c", 1) == 3600


def test_a_fetch_response_is_limited_to_one_window_of_quota():
    quotas = book(ManualClock(), (("client-id", "c"),), consumer_byte_rate=1000.0)
    assert quotas.answer_bytes_max("u", "c", 10**6) == 1000 * WINDOW_S
    assert quotas.answer_bytes_max("u", "c", 50) == 50
    assert quotas.answer_bytes_max("u", "other", 10**6) == 10**6
    charge(quotas, CONSUME, "u", "c", 1000 * (WINDOW_S - 2))
    assert quotas.answer_bytes_max("u", "c", 10**6) == 3000


@pytest.mark.parametrize("cpu_s", [0.001, 0.05])
def test_a_flood_gets_its_share_of_a_core_plus_a_burst_of_one_window(cpu_s):
    clock = ManualClock()
    quotas, began_s, used_s = book(clock, request_percentage=10.0), clock.now_s, 0.0
    while clock.now_s < began_s + 60:
        used_s += cpu_s
        clock.now_s += cpu_s + charge(quotas, CPU, "u", "c", cpu_s)
    assert used_s == pytest.approx(0.1 * (60 + WINDOW_S), abs=0.06)


def test_a_request_quota_delays_by_at_most_a_second_and_forgets_old_debt():
    clock = ManualClock()
    quotas = book(clock, request_percentage=0.001)
    assert charge(quotas, CPU, "u", "c", 100) == 1
    clock.now_s += WINDOW_S + 1
    assert charge(quotas, CPU, "u", "c", 0) == 0


def test_connections_beyond_a_burst_wait_for_their_turn_or_are_dropped_without_being_counted():
    clock = ManualClock()
    quotas = book(clock, (("ip", None),), connection_creation_rate=2.0)
    assert {quotas.admit("10.0.0.1") for _ in range(2 * WINDOW_S)} == {(0, True)}
    assert [quotas.admit("10.0.0.1") for _ in range(100)] == [(0.5, True), (1, True), *[(1, False)] * 98]
    assert quotas.admit("10.0.0.2") == (0, True)
    clock.now_s += 1.5
    assert quotas.admit("10.0.0.1") == (0, True)


def test_a_client_that_opens_one_connection_at_a_time_is_never_dropped():
    clock = ManualClock()
    quotas, began_s = book(clock, (("ip", None),), connection_creation_rate=1.0), clock.now_s
    for _ in range(100):
        delay_s, is_accepted = quotas.admit("10.0.0.1")
        assert is_accepted
        clock.now_s += max(0, delay_s - 0.001)  # a timer may fire early
    assert clock.now_s - began_s == pytest.approx(100 - WINDOW_S, abs=0.01)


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
        while charge(books[1], PRODUCE, "u", "c", 0) < 100:
            assert not any(share.done() for share in shares)
            charge(books[0], PRODUCE, "u", "c", 100)
            await asyncio.sleep(0.01)
        assert charge(books[2], PRODUCE, "u", "c", 0) == 0, "another broker counts for itself"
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


async def prepare_consumers(world):
    """Serve one batch under a quota. Return the log, and a function that adds seconds to the quota's debt."""
    script = Log()
    script.append(0, batch(0, size=2000))
    await world.leader(1, script)
    await world.topic("t", [1])
    await set_quotas(world, (("client-id", "eager"),), consumer_byte_rate=1e6)
    return script, partial(world.gateway._server._shared.quotas.pay, (CONSUME, ("", "eager")))


async def eager_client(world):
    client = await world.client()
    client.client_id = "eager"
    return client


@pytest.mark.parametrize("epoch", [-1, 0])
async def test_a_full_fetch_over_its_quota_gets_no_partitions_and_no_session_and_is_not_counted(world, epoch):
    _, pay = await prepare_consumers(world)
    debt_s = pay(1000)
    answer = await (await eager_client(world)).ask(fetch({("t", 0): 0}, epoch=epoch))
    assert (answer.error_code, answer.responses, answer.session_id) == (ErrorCode.none, (), 0)
    assert answer.throttle_time > timedelta(0) and pay(0) <= debt_s


@pytest.mark.parametrize("is_read", [False, True], ids=["before the read", "after the read"])
async def test_a_session_gets_the_records_that_its_quota_has_withheld(world, is_read):
    script, _ = await prepare_consumers(world)
    client = await eager_client(world)
    session_id = (await client.ask(fetch({("t", 0): 1}, epoch=0, max_wait_ms=0))).session_id
    script.append(0, batch(1))
    usage = world.gateway._server._shared.quotas
    with patch.object(usage, "excess_s", side_effect=[0.0, 100.0] if is_read else [100.0]):
        answer = await client.ask(replace(fetch({}, epoch=1), session_id=session_id))
    assert (answer.responses, answer.session_id) == ((), session_id) and answer.throttle_time > timedelta(0)
    (connection,) = (each for each in world.gateway._server._connections if each._throttle.is_pausing)
    connection._throttle.end_pause()
    answer = await client.ask(replace(fetch({}, epoch=2), session_id=session_id))
    assert records_of(answer) == {("t", 0): batch(1)}


async def set_long_window(world, entity, **quotas):
    """Set quotas whose delays, once they are exceeded, outlast the test."""
    configs = {"quota.window.num": "1", "quota.window.size.seconds": "3600"}
    world.controller.publish(client_quotas=(ClientQuotas(entity=entity, values=quotas),), broker_configs=configs)
    await world.settled()


TINY = 1e-12
"""A request quota that any request exceeds."""
METADATA = request_of(3, 7, topics=None, allow_auto_topic_creation=False)


@pytest.mark.parametrize(
    "asked",
    [
        METADATA,
        request_of(18, 3, client_software_name="a", client_software_version="1"),
        produce({("t", 0): BATCH}),
        fetch({("u", 0): 0}),
        request_of(16, 3),
    ],
    ids=lambda request: type(request).__name__,
)
async def test_a_client_over_its_request_quota_is_throttled_and_its_pipelined_requests_wait(world, asked):
    await world.leader(1, log(100))
    await world.topic("t", [1])
    eager, other = await world.client(), await world.client()
    eager.client_id = "eager"
    expected = await eager.ask(asked)
    await set_long_window(world, (("client-id", "eager"),), request_percentage=TINY)
    eager.send(asked, *[produce({("t", 0): BATCH})] * 10)
    _, answer = await eager.receive()
    assert answer.throttle_time > timedelta(minutes=30)
    if asked.__api_key__:
        assert replace(answer, throttle_time=expected.throttle_time) == expected
    for _ in range(10):
        assert (await other.ask(produce({("t", 0): BATCH}))).throttle_time == timedelta(0)
    assert len(world.leaders[1].requests) == 10 + (0 if asked.__api_key__ else 2)


@pytest.mark.parametrize(
    "asked", [request_of(3, 1, topics=None), request_of(18, 0), request_of(17, 1, mechanism="PLAIN")]
)
async def test_a_response_without_a_throttle_time_is_sent_unchanged(world, asked):
    client = await world.client()
    expected = await client.ask(asked)
    await set_long_window(world, EACH, request_percentage=TINY)
    assert await client.ask(asked) == expected
    (connection,) = world.gateway._server._connections
    assert not connection.is_reading


async def test_a_request_quota_exempts_produce_requests_with_acks_0(world):
    leader = await world.leader(1, lambda head, request: None)
    await world.topic("t", [1])
    await set_long_window(world, EACH, request_percentage=TINY)
    (await world.client()).send(*[produce({("t", 0): BATCH}, acks=0)] * 5)
    await leader.received(5)


async def test_the_quota_follows_each_request_s_client_id(world):
    await set_long_window(world, (("client-id", "eager"),), request_percentage=TINY)
    client = await world.client()
    assert (await client.ask(METADATA)).throttle_time == timedelta(0)
    client.client_id = "eager"
    assert (await client.ask(METADATA)).throttle_time > timedelta(0)


async def test_the_cpu_time_of_a_handler_s_later_steps_counts():
    clock, steps_s = ManualClock(), []

    async def handler():
        clock.now_s += 1
        await asyncio.sleep(0)
        clock.now_s += 2

    task = asyncio.create_task(Timed(handler(), clock, lambda began_s: steps_s.append(clock.now_s - began_s)))
    await asyncio.sleep(0)
    clock.now_s += 100  # other clients' work
    await task
    assert steps_s == [1, 2]


async def test_a_client_without_quotas_runs_no_quota_code_although_other_clients_have_them(world):
    await world.leader(1, log(100))
    await world.topic("t", [1])
    limits = dict.fromkeys((PRODUCE, CONSUME, CPU, "controller_mutation_rate"), 1.0)
    await set_quotas(world, (("client-id", "eager"),), **limits)
    client, called = await world.client(), set()
    await client.ask(METADATA)

    def note(frame, event, function):
        called.add(function.__name__ if event == "c_call" else Path(frame.f_code.co_filename).name)

    sys.setprofile(note)
    try:
        for request in (METADATA, *[produce({("t", 0): BATCH})] * 2, fetch({("u", 0): 0})):
            await client.ask(request)
    finally:
        sys.setprofile(None)
    assert "connection.py" in called
    assert not called & {"throttling.py", "quotas.py", "client_quotas.py", "request_cost.py", "thread_time"}


async def test_a_connection_beyond_its_quota_waits_but_a_probe_for_a_hung_gateway_gets_its_reaction(world):
    await set_long_window(world, (("ip", "127.0.0.1"),), connection_creation_rate=1.0)
    assert await (await world.client()).ask(METADATA)
    world.gateway._server.quotas.pay(("connection_creation_rate", ("127.0.0.1", "")), 5000)
    waiting = await world.client()
    waiting.send(METADATA)
    assert await is_serving(HostPort(host="127.0.0.1", port=world.gateway.port), 600)
    assert len(world.gateway._server._connections) == 1
    assert not waiting.reader.at_eof()
