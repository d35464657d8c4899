"""A producer with acks=0 never retries, so only the loss of a leader may cost it records."""

import asyncio

import pytest

from raylog.gateway.leaders.leader_channel import SUSPENDED_S
from raylog.gateway.leaders.produce_channel import ProduceChannel
from raylog.gateway.producers import delivery
from raylog.gateway.producers.sender import ProduceSender, _Flight
from raylog.protocol.values import to_ms
from tests.unit.gateway.handlers.test_produce import BATCH, log, produce

UNACKNOWLEDGED = produce({("t", 0): BATCH}, acks=0, timeout_ms=5_000)
ACKNOWLEDGED = produce({("t", 0): BATCH})


async def gated(world):
    """Return the leader of topic "t", and the event for which its responses wait."""
    gate = asyncio.Event()

    async def script(head, request):
        await gate.wait()
        return log()(head, request)

    leader = await world.leader(1, script)
    await world.topic("t", [1, 1])
    return leader, gate


async def assert_is_served(client):
    (number,) = client.send(ACKNOWLEDGED)
    assert (await client.receive())[0] == number


async def test_a_pause_beyond_every_timeout_loses_nothing(make_world):
    world = await make_world(leader_bytes_max=1)
    leader, gate = await gated(world)
    client = await world.client()
    client.send(*[UNACKNOWLEDGED] * 5)
    await leader.received(1)
    world.clock.added_s += 400
    world.gateway._leaders.channels._sweep()
    gate.set()
    await assert_is_served(client)
    assert len(leader.requests) == 6


async def test_the_leader_does_not_apply_the_clients_timeout(world):
    leader, _ = await gated(world)
    (await world.client()).send(UNACKNOWLEDGED)
    await leader.received(1)
    assert to_ms(leader.requests[0].timeout) == 300_000


async def test_stopping_another_clients_late_batch_loses_nothing(world, monkeypatch):
    leader, gate = await gated(world)
    client, other = await world.client(), await world.client()
    client.send(UNACKNOWLEDGED)
    other.send(produce({("t", 1): BATCH}))
    await leader.received(2)
    add = ProduceChannel.add

    def add_and_pause(*arguments, **options):
        add(*arguments, **options)
        world.clock.added_s += 2 * SUSPENDED_S

    with monkeypatch.context() as patches:
        patches.setattr(ProduceChannel, "add", add_and_pause)
        patches.setattr(_Flight, "is_late", lambda flight: flight.batch is None or flight.batch.delivery.acks != 0)
        other.send(produce({("t", 1): BATCH}))
        await other.receive()
    gate.set()
    await assert_is_served(client)


async def test_the_batches_of_a_dead_leader_end(world):
    leader, _ = await gated(world)
    client = await world.client()
    client.send(UNACKNOWLEDGED)
    await leader.received(1)
    await leader.kill()
    assert await client.is_closed()
    await world.until(lambda: not world.gateway._server._shared.in_flight.taken_bytes)


async def test_the_batches_of_a_hung_leader_end(world, monkeypatch):
    monkeypatch.setattr(delivery, "_ACKS_0_TIMEOUT_MS", 20)
    await gated(world)
    client = await world.client()
    client.send(UNACKNOWLEDGED, UNACKNOWLEDGED)
    assert await client.is_closed()
    await world.until(lambda: not world.gateway._server._shared.in_flight.taken_bytes)


@pytest.mark.parametrize(("share", "is_kept"), [(1.5, True), (2.5, False)])
async def test_a_closed_connections_batches_are_kept_in_bounded_memory(make_world, monkeypatch, share, is_kept):
    world = await make_world(leader_bytes_max=1)
    leader, gate = await gated(world)
    first = await world.client()
    first.send(ACKNOWLEDGED)
    await leader.received(1)
    senders, submit = [], ProduceSender.submit
    monkeypatch.setattr(ProduceSender, "submit", lambda sender, one: senders.append(sender) or submit(sender, one))
    (await world.client()).send(UNACKNOWLEDGED)
    await world.until(lambda: senders)
    budget, others_bytes = world.gateway._server._shared.in_flight, int(share * world.limits.total_bytes_max)
    budget.take(others_bytes)
    senders[0].close(budget)
    budget.give_back(others_bytes)
    assert senders[0].has_open_batches == is_kept
    gate.set()
    await leader.received(1 + is_kept)
