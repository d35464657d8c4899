"""Channels to leaders: requests in flight when a leader responds late, disconnects, moves or is unavailable."""

import asyncio
import socket
from contextlib import suppress
from dataclasses import replace

import pytest
import uvloop
from kio.schema.errors import ErrorCode
from kio.schema.find_coordinator.v6.request import FindCoordinatorRequest
from kio.schema.offset_for_leader_epoch.v4.request import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)
from kio.schema.offset_for_leader_epoch.v4.response import (
    EpochEndOffset,
    OffsetForLeaderEpochResponse,
    OffsetForLeaderTopicResult,
)

from raylog.gateway.leaders.budget import Budget
from raylog.gateway.leaders.leader_channel import Lane, LeaderChannel
from raylog.model.errors import RetryError, StaleRouteError, UnansweredError
from raylog.model.ids import LeaderId, LogEpoch
from raylog.model.routing import LeaderEndpoint
from raylog.model.runtime.clock import SystemClock
from raylog.protocol.values import ms
from raylog.protocol.wire import decode_response
from tests.harness.batch_tables import send_row
from tests.unit.gateway.handlers.test_produce import BATCH, log

_OFFSETS = (23, 4)
"""OffsetForLeaderEpoch's key and version."""


def epoch_request(epoch: int) -> OffsetForLeaderEpochRequest:
    partition = OffsetForLeaderPartition(partition=0, leader_epoch=epoch)
    return OffsetForLeaderEpochRequest(topics=(OffsetForLeaderTopic(topic="t", partitions=(partition,)),))


def epoch_answer(request) -> OffsetForLeaderEpochResponse:
    epoch = request.topics[0].partitions[0].leader_epoch
    end = EpochEndOffset(error_code=ErrorCode.none, partition=0, leader_epoch=epoch, end_offset=1000 + epoch)
    return OffsetForLeaderEpochResponse(
        throttle_time=ms(0), topics=(OffsetForLeaderTopicResult(topic="t", partitions=(end,)),)
    )


def end_of(answer) -> int:
    return answer.topics[0].partitions[0].end_offset


@pytest.fixture
def router(world):
    return world.gateway._server.services.leaders.router


async def lose(world, router, leader) -> None:
    """Kill the leader, and wait until the gateway notices."""
    await leader.kill()
    await world.until(lambda: router._channels._lost_at_s)


async def test_responses_are_matched_by_correlation_id(world, router):
    gates = [asyncio.Event() for _ in range(5)]

    async def script(head, request):
        await gates[request.topics[0].partitions[0].leader_epoch].wait()
        return epoch_answer(request)

    leader = await world.leader(1, script)
    await world.settled()
    asked = [asyncio.create_task(router.send(LeaderId(1), epoch_request(epoch))) for epoch in range(5)]
    await leader.received(5)
    for gate in reversed(gates):
        gate.set()
    assert [end_of(await answer) for answer in asked] == [1000, 1001, 1002, 1003, 1004]


async def test_requests_sent_while_connecting_arrive_in_order(world, router):
    leader = await world.leader(1, lambda head, request: epoch_answer(request))
    await world.settled()
    answers = [router.send_entity(LeaderId(1), epoch_request(epoch)) for epoch in range(20)]
    await asyncio.gather(*answers)
    assert [request.topics[0].partitions[0].leader_epoch for request in leader.requests] == list(range(20))


async def test_a_chain_is_not_sent_if_one_of_its_requests_expired_while_connecting(world, router):
    leader = await world.leader(1, log())
    await world.settled()
    channel = router._channels.channel(LeaderId(1), Lane.PRODUCE)
    chain = channel.new_chain()
    responses = [send_row(channel, BATCH, chain=chain, deadline_s=deadline_s) for deadline_s in (1.0, float("inf"))]
    channel.expire(float("inf"))
    outcomes = await asyncio.gather(*responses, return_exceptions=True)
    assert list(map(type, outcomes)) == [RetryError, StaleRouteError]
    assert router.budget(LeaderId(1)).taken_bytes == 0
    await send_row(router._channels.channel(LeaderId(1), Lane.PRODUCE), BATCH)
    assert len(leader.requests) == 1


async def test_a_new_produce_connection_has_the_same_sender_and_a_higher_number(world, router):
    leader = await world.leader(1, log())
    await world.settled()
    origins = []
    for _ in range(2):
        channel = router._channels.channel(LeaderId(1), Lane.PRODUCE)
        await send_row(channel, BATCH)
        origins.append(max(connection.origin for connection in leader.connections))
        channel.fail("The test has closed the connection.")
    assert origins[0].sender == origins[1].sender
    assert origins[0].number < origins[1].number


async def test_a_disconnect_fails_requests_in_flight_and_the_next_request_reconnects(world, router):
    leader = await world.leader(1, lambda head, request: None)
    await world.settled()
    answer = router.send_entity(LeaderId(1), epoch_request(1))
    await leader.received(1)
    await leader.kill()
    with pytest.raises(UnansweredError):
        await answer
    assert router.budget(LeaderId(1)).taken_bytes == 0
    leader.script = lambda head, request: epoch_answer(request)
    await leader.start()
    assert end_of(await router.send(LeaderId(1), epoch_request(2))) == 1002


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_a_reset_discards_the_request_in_the_sockets_buffer(run):
    """A closed receive window stands in for a network cut. A plain close would deliver the whole request."""
    request = bytes(20_000)

    async def send_and_reset(host, port):
        endpoint = LeaderEndpoint(
            leader_id=LeaderId(1), log_epoch=LogEpoch(1), node_id="far", unix_path="", host=host, port=port
        )
        channel = LeaderChannel(endpoint, Budget(1 << 20), SystemClock(), on_lost=lambda *_: None)
        transport, _ = await asyncio.get_running_loop().create_connection(lambda: channel, host, port)
        transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4 * len(request))
        response = channel.send(lambda _: [request])
        for _ in range(3):
            await asyncio.sleep(0)
        assert not transport.get_write_buffer_size()
        channel.reset("The node is unreachable.")
        with pytest.raises(UnansweredError):
            await response

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1024)
        run(send_and_reset(*listener.getsockname()))
        received = bytearray()
        with suppress(ConnectionError), listener.accept()[0] as connection:
            while chunk := connection.recv(len(request)):
                received += chunk
    assert len(received) < len(request)


async def test_a_restarted_leader_is_found_at_its_socket_before_the_routes_list_it(world, router):
    """The leader has restarted while the controller is unavailable."""
    leader = await world.leader(1, lambda head, request: epoch_answer(request))
    await world.settled()
    await leader.kill()
    leader.endpoint = replace(leader.endpoint, unix_path=leader.endpoint.later_sockets()[1])
    await leader.start()
    assert end_of(await router.send(LeaderId(1), epoch_request(2))) == 1002


async def test_requests_to_a_restarted_leader_stay_in_flight_when_the_routes_catch_up(world, router):
    gate = asyncio.Event()

    async def script(head, request):
        await gate.wait()
        return epoch_answer(request)

    leader = await world.leader(1, script)
    await world.settled()
    await leader.kill()
    later = replace(leader.endpoint, log_epoch=LogEpoch(2), unix_path=leader.endpoint.later_sockets()[0])
    leader.endpoint = later
    await leader.start()
    answer = router.send_entity(LeaderId(1), epoch_request(2))
    await leader.received(1)
    world.controller.publish(leaders={LeaderId(1): later})
    await world.settled()
    another = router.send_entity(LeaderId(1), epoch_request(3))
    gate.set()
    assert [end_of(decode_response(*_OFFSETS, await one)[1]) for one in (answer, another)] == [1002, 1003]
    assert len(leader.connections) == 1


async def test_requests_fail_fast_for_a_while_after_a_leader_refuses_a_connection(world, router):
    leader = await world.leader(1, lambda head, request: epoch_answer(request))
    await world.settled()
    await leader.kill()
    with pytest.raises(StaleRouteError) as failed:
        await router.send(LeaderId(1), epoch_request(1))
    assert not isinstance(failed.value, UnansweredError)
    with pytest.raises(StaleRouteError, match="is not accepting connections"):
        router.send_entity(LeaderId(1), epoch_request(2))


@pytest.mark.parametrize("is_told", [False, True])
async def test_requests_wait_for_a_lost_leader_wherever_it_restarts(world, router, is_told):
    leader = await world.leader(1, lambda head, request: epoch_answer(request))
    await world.settled()
    await router.send(LeaderId(1), epoch_request(0))
    await lose(world, router, leader)
    asked = [router.send_entity(LeaderId(1), epoch_request(epoch)) for epoch in range(1, 4)]
    await asyncio.sleep(0)
    if is_told:  # its socket paths are those of another node
        leader.endpoint = replace(
            leader.endpoint, log_epoch=LogEpoch(9), unix_path=str(world.folder / "elsewhere.sock")
        )
        world.controller.publish(leaders={LeaderId(1): leader.endpoint})
        await world.settled()
    else:
        leader.endpoint = replace(leader.endpoint, unix_path=leader.endpoint.later_sockets()[0])
    asked.append(router.send_entity(LeaderId(1), epoch_request(4)))
    await leader.start()
    answers = [end_of(decode_response(*_OFFSETS, await one)[1]) for one in asked]
    assert answers == [1001, 1002, 1003, 1004]
    assert [request.topics[0].partitions[0].leader_epoch for request in leader.requests] == list(range(5))
    assert len(leader.connections) == 1


@pytest.mark.parametrize("is_told_first", [False, True])
async def test_requests_wait_for_a_lost_leader_even_when_the_routes_drop_it(world, router, is_told_first):
    leader = await world.leader(1, lambda head, request: None)
    await world.settled()
    asked = [router.send_entity(LeaderId(1), epoch_request(0), may_repeat=True)]
    await leader.received(1)
    leader.requests.clear()
    leader.script = lambda head, request: epoch_answer(request)
    later = replace(leader.endpoint, log_epoch=LogEpoch(2), unix_path=leader.endpoint.later_sockets()[0])
    await lose(world, router, leader)
    if is_told_first:
        world.controller.publish(leaders={})
        await world.settled()
        asked.append(router.send_entity(LeaderId(1), epoch_request(1)))
    leader.endpoint = later
    await leader.start()
    await leader.received(1)
    if not is_told_first:
        world.controller.publish(leaders={})
        await world.settled()
        asked.append(router.send_entity(LeaderId(1), epoch_request(1)))
    world.controller.publish(leaders={LeaderId(1): later})
    await world.settled()
    asked.append(router.send_entity(LeaderId(1), epoch_request(2)))
    assert [end_of(decode_response(*_OFFSETS, await one)[1]) for one in asked] == [1000, 1001, 1002]
    assert [request.topics[0].partitions[0].leader_epoch for request in leader.requests] == [0, 1, 2]
    assert len(leader.connections) == 1


async def test_a_reconnection_survives_a_concurrent_unrelated_routing_update(world, router):
    leader = await world.leader(1, lambda head, request: epoch_answer(request))
    await world.settled()
    await router.send(LeaderId(1), epoch_request(0))
    await lose(world, router, leader)
    connect = router._channels._connect

    async def connect_while_there_is_news(endpoint, protocol):
        made = await connect(endpoint, protocol)
        world.controller.publish(leaders={LeaderId(1): replace(endpoint)})
        await world.settled()
        asked.append(router.send_entity(LeaderId(1), epoch_request(2)))
        return made

    router._channels._connect = connect_while_there_is_news
    asked = [router.send_entity(LeaderId(1), epoch_request(1))]
    leader.endpoint = replace(leader.endpoint, unix_path=leader.endpoint.later_sockets()[0])
    await leader.start()
    await world.until(lambda: len(asked) == 2)
    assert [end_of(decode_response(*_OFFSETS, await one)[1]) for one in asked] == [1001, 1002]
    assert len(leader.connections) == 1


@pytest.mark.parametrize("is_dropped", [True, False])
async def test_repeatable_requests_are_resent_before_any_later_request(world, router, is_dropped):
    leader = await world.leader(1, lambda head, request: None)
    await world.settled()
    asked = [router.send_entity(LeaderId(1), epoch_request(epoch), may_repeat=True) for epoch in range(3)]
    once = router.send_entity(LeaderId(1), epoch_request(9))
    await leader.received(4)
    leader.requests.clear()
    leader.script = lambda head, request: epoch_answer(request)
    if is_dropped:
        await lose(world, router, leader)
        await leader.start()
    else:  # the previous leader process hangs
        silent = leader
        leader = await world.leader(2, leader.script)
        await world.settled()
        moved = replace(leader.endpoint, leader_id=LeaderId(1), log_epoch=LogEpoch(2))
        world.controller.publish(leaders={LeaderId(1): moved})
        await world.settled()
        assert not silent.requests
    asked.append(router.send_entity(LeaderId(1), epoch_request(3)))
    answers = [end_of(decode_response(*_OFFSETS, await one)[1]) for one in asked]
    assert answers == [1000, 1001, 1002, 1003]
    assert [request.topics[0].partitions[0].leader_epoch for request in leader.requests] == list(range(4))
    with pytest.raises(UnansweredError):
        await once
    assert router.budget(LeaderId(1)).taken_bytes == 0


@pytest.mark.parametrize("waits_for", ["connection", "flush", "resend"])
async def test_a_request_that_becomes_late_in_the_channel_is_not_sent(world, router, waits_for):
    leader = await world.leader(1, lambda head, request: None)
    await world.settled()
    if waits_for == "flush":
        assert await router.is_reachable(LeaderId(1))
    is_late = False
    late = router.send_entity(LeaderId(1), epoch_request(1), may_repeat=True, late_check=lambda _: is_late)
    other = router.send_entity(LeaderId(1), epoch_request(2), may_repeat=True)
    if waits_for == "resend":
        await leader.received(2)
        leader.requests.clear()
        for connection in tuple(leader.connections):
            connection.abort()
    leader.script = lambda head, request: epoch_answer(request)
    is_late = True
    world.clock.added_s += 5
    await other
    with pytest.raises(RetryError):
        await late
    assert [request.topics[0].partitions[0].leader_epoch for request in leader.requests] == [2]
    assert router.budget(LeaderId(1)).taken_bytes == 0


async def test_a_request_that_always_breaks_the_connection_is_not_resent_for_ever(world, router):
    async def script(head, request):
        for connection in tuple(leader.connections):
            connection.abort()

    leader = await world.leader(1, script)
    await world.settled()
    with pytest.raises(UnansweredError):
        await router.send_entity(LeaderId(1), epoch_request(1), may_repeat=True)
    assert 2 <= len(leader.requests) <= 8
    assert router.budget(LeaderId(1)).taken_bytes == 0


async def test_a_request_awaiting_a_resend_has_an_unknown_outcome_if_its_leader_stays_down(world, router):
    leader = await world.leader(1, lambda head, request: None)
    await world.settled()
    asked = router.send_entity(LeaderId(1), epoch_request(1), may_repeat=True)
    given_up = router.send_entity(LeaderId(1), epoch_request(2), may_repeat=True)
    await leader.received(2)
    given_up.cancel()
    await lose(world, router, leader)
    assert not asked.done()
    world.clock.added_s += 1
    with pytest.raises(UnansweredError):
        await asked
    assert router.budget(LeaderId(1)).taken_bytes == 0


async def test_requests_wait_only_briefly_for_a_lost_leader(world, router):
    leader = await world.leader(1, lambda head, request: epoch_answer(request))
    await world.settled()
    await router.send(LeaderId(1), epoch_request(0))
    await lose(world, router, leader)
    asked = router.send_entity(LeaderId(1), epoch_request(1))
    await asyncio.sleep(0)
    assert not asked.done()
    world.clock.added_s += 1
    with pytest.raises(StaleRouteError, match="is not accepting connections"):
        await asked
    await world.until(lambda: world.controller.woken)
    with pytest.raises(StaleRouteError):
        router.send_entity(LeaderId(1), epoch_request(2))


async def test_a_leader_that_refuses_connections_is_reported_to_the_controller(world, router):
    """The leader may have been stopped for being idle, in which case the controller starts it."""
    leader = await world.leader(1, lambda head, request: epoch_answer(request))
    await world.settled()
    assert end_of(await router.send(LeaderId(1), epoch_request(1))) == 1001
    assert world.controller.woken == []
    await leader.kill()
    while not world.controller.woken:
        with pytest.raises(StaleRouteError):
            await router.send(LeaderId(1), epoch_request(2))
        await asyncio.sleep(0)
    assert world.controller.woken == [1]
    later = replace(leader.endpoint, log_epoch=LogEpoch(2))
    await leader.start()
    world.controller.publish(leaders={LeaderId(1): later})
    await world.settled()
    assert end_of(await router.send(LeaderId(1), epoch_request(3))) == 1003


async def test_a_leader_without_an_endpoint_is_a_stale_route(router):
    with pytest.raises(StaleRouteError):
        await router.send(LeaderId(77), epoch_request(1))


async def test_requests_to_a_fenced_leader_fail_when_its_successor_is_known(world, router):
    silent = await world.leader(1, lambda head, request: None)
    await world.settled()
    answer = router.send_entity(LeaderId(1), epoch_request(1))
    await silent.received(1)
    successor = await world.leader(2, lambda head, request: epoch_answer(request))
    moved = replace(successor.endpoint, leader_id=LeaderId(1), log_epoch=LogEpoch(2))
    world.controller.publish(leaders={LeaderId(1): moved})
    await world.settled()
    assert end_of(await router.send(LeaderId(1), epoch_request(4))) == 1004
    with pytest.raises(StaleRouteError):
        await answer


async def test_an_expired_request_is_abandoned_and_its_late_response_dropped(world, router):
    gate = asyncio.Event()

    async def script(head, request):
        if request.topics[0].partitions[0].leader_epoch == 1:
            await gate.wait()
        return epoch_answer(request)

    await world.leader(1, script)
    await world.settled()
    with pytest.raises(RetryError):
        await router.send(LeaderId(1), epoch_request(1), timeout_s=0.01)
    # The leader may not even have read the request, so it counts until the response arrives.
    assert router.budget(LeaderId(1)).taken_bytes > 0
    gate.set()
    assert end_of(await router.send(LeaderId(1), epoch_request(2))) == 1002
    assert router.budget(LeaderId(1)).taken_bytes == 0


@pytest.mark.long
async def test_a_stalled_leader_is_not_sent_more_than_its_limit_however_often_clients_retry(world, router):
    """Otherwise, each client that times out and retries would add to the bytes queued in the leader's socket."""
    leader = await world.leader(1, lambda head, request: None)
    await world.settled()
    budget = router.budget(LeaderId(1))
    taken = []
    for attempt in range(3):
        with pytest.raises(RetryError):
            await router.send(LeaderId(1), epoch_request(attempt), timeout_s=0.01)
        taken.append(budget.taken_bytes)
    assert taken == sorted(set(taken))
    # Losing the leader releases everything that was queued for it.
    await leader.kill()
    with pytest.raises(StaleRouteError):
        await router.send(LeaderId(1), epoch_request(9))
    assert budget.taken_bytes == 0


async def test_all_leaders_of_a_topic_are_asked_and_the_absent_one_is_named(world, router):
    """A leader with no partition of the topic is skipped: it may have exited long ago, for example after a drain."""
    await world.leader(1, lambda head, request: epoch_answer(request))
    gone = await world.leader(2, lambda head, request: epoch_answer(request))
    others = await world.leader(3, lambda head, request: epoch_answer(request))
    await world.topic("t", [2, 1, 1])
    await world.topic("u", [3])
    await gone.kill()
    (first, answer), (second, error) = await router.send_all(epoch_request(5), [world.controller.table.topics["t"]])
    assert not others.requests
    assert (first, end_of(answer)) == (1, 1005)
    assert second == 2
    assert isinstance(error, StaleRouteError)


async def test_a_coordinator_is_found_only_if_its_leader_accepts_connections(world):
    leader = await world.leader(1, lambda head, request: None)
    await world.topic("__consumer_offsets", [1])
    client = await world.client()
    request = FindCoordinatorRequest(coordinator_keys=("g",), key_type=0)
    await leader.kill()
    (away,) = (await client.ask(request)).coordinators
    assert (away.error_code, away.node_id) == (ErrorCode.coordinator_not_available, -1)
    await leader.start()
    found = away
    while found.error_code is ErrorCode.coordinator_not_available:
        (found,) = (await client.ask(request)).coordinators
    assert (found.error_code, found.node_id, found.port) == (ErrorCode.none, 1, world.gateway.port)


async def test_a_leader_in_another_zone_gets_one_offer_of_compression_and_plain_requests_until_it_accepts(make_world):
    world = await make_world(zone="east")
    router = world.gateway._server.services.leaders.router
    world.controller.publish(brokers=(replace(world.controller.table.brokers[0], rack="west"),))
    leader = await world.leader(1, lambda _, request: epoch_answer(request))
    await world.settled()
    for epoch in range(3):
        assert end_of(await router.send(LeaderId(1), epoch_request(epoch))) == 1000 + epoch
    assert leader.compression_offers == 1
    assert router.budget(LeaderId(1)).taken_bytes == 0
