"""A gateway asks only the responsive leaders of its own zone for their slots."""

import asyncio
from dataclasses import replace

import pytest

from raylog.gateway.leaders import leader_channels
from raylog.gateway.leaders.leader_channel import Lane
from raylog.gateway.zone_cache.leader_slots import read_from_leader
from raylog.storage.keys import leader_prefix, slot_key
from raylog.storage.reads.extent_cache import Extent

SLOT = Extent(slot_key(leader_prefix(1), 7), 0, 1000)


@pytest.fixture
async def world(make_world):
    """A gateway in the east of two zones, beside a leader that never responds."""
    world = await make_world(zone="east")
    (own,) = world.controller.table.brokers
    others = [replace(own, broker_id=n, node_id=f"node-{n}", rack=rack) for n, rack in ((2, "east"), (3, "west"))]
    world.controller.publish(brokers=(own, *others))
    await world.leader(1, lambda *_: None)
    await world.settled()
    return world


async def test_a_hung_leader_is_not_asked_for_further_slots(world, monkeypatch):
    monkeypatch.setattr(leader_channels, "_PING_S_MAX", 0.0)
    leaders, leader = world.gateway._leaders, world.leaders[1]
    reading = asyncio.create_task(read_from_leader(leaders, SLOT))
    await leader.received(1)
    leaders.router._channels.channel(1, Lane.FETCH).expire(float("inf"))
    assert await reading is None
    await leader.received(2)  # the ping
    await world.until(lambda: leaders.router.is_stuck(1, Lane.FETCH))
    assert await read_from_leader(leaders, SLOT) is None
    assert len(leader.requests) == 2


async def test_nodes_whose_brokers_are_retired_do_not_count_as_one_zone(world):
    world.controller.publish(brokers=world.controller.table.brokers[1:])
    await world.settled()
    assert await read_from_leader(world.gateway._leaders, SLOT) is None
    assert not world.leaders[1].requests
