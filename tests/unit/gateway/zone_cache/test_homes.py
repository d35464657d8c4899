"""Objects are cached where their consumers read them, and take one GET per zone wherever they are read."""

import asyncio
from dataclasses import replace
from random import Random

import pytest

from raylog.model.partners import SHARDS
from raylog.model.routing import EMPTY_ROUTING_TABLE, BrokerEndpoint, LeaderEndpoint
from raylog.storage import keys
from raylog.storage.upload import upload_number, with_writer
from tests.unit.gateway.zone_cache.zone import content, in_a_zone

EAST, WEST, SOUTH = range(4), range(4, 8), range(8, 12)
ZONES = {"east": EAST, "west": WEST, "south": SOUTH}
"""The ids of each zone's nodes, brokers and leaders. The members are in the east."""
NODES = range(12)
SIZE_BYTES = 5000


def mutual(leader, brokers):
    return (brokers[leader % len(brokers)],)


def crossed(leader, brokers):
    return (Random(leader + 100 * brokers[0]).choice(brokers),)


def split(leader, brokers):
    return tuple(Random(leader + 100 * brokers[0]).choices(brokers, k=SHARDS))


def assign(members, partners):
    table = replace(
        EMPTY_ROUTING_TABLE,
        version=members[0].routes.table.version + 1,
        brokers=tuple(
            BrokerEndpoint(broker_id=n, host="", port=0, rack=name, node_id=f"node-{n}")
            for name, nodes in ZONES.items()
            for n in nodes
        ),
        leaders={
            n: LeaderEndpoint(leader_id=n, log_epoch=1, node_id=f"node-{n}", unix_path="", host="", port=0)
            for n in NODES
        },
        partners={(n, name): partners(n, nodes) for n in NODES for name, nodes in ZONES.items()},
    )
    for member in members:
        member.routes.offer(table)


def write(zone, members, node, number=1):
    """Write a slot and an upload of a node, and return a range of each."""
    slot = keys.slot_key(keys.leader_prefix(node), number)
    upload = keys.upload_key(with_writer(upload_number(zone.clock.wall_ms(), Random(number)), node))
    zone.bucket.sizes.update({slot: SIZE_BYTES, upload: SIZE_BYTES})
    if node in EAST:
        members[node].cache.keep(upload, [content(0, SIZE_BYTES)])
    return (slot, 7, 100), (upload, 7, 100)


@in_a_zone
async def test_mutual_partners_need_no_connection_between_nodes_even_after_a_change(zone):
    members = await zone.start(len(EAST))
    assign(members, crossed)
    assert sum(member.peers.owns(write(zone, members, WEST[0])[1][0]) for member in members) == 1
    assign(members, mutual)
    for node in NODES:
        await members[node % len(EAST)].read(*write(zone, members, node))
    assert len(zone.bucket.gets) == 2 * len(NODES) - len(EAST)
    assert not zone.network.open


@pytest.mark.parametrize("partners", [mutual, crossed, split])
@in_a_zone
async def test_an_object_that_every_gateway_reads_takes_one_get_and_an_upload_of_the_zone_none(zone, partners):
    members = await zone.start(len(EAST))
    assign(members, partners)
    ranges = [each for node in NODES for each in write(zone, members, node)]
    await asyncio.gather(*(member.read(*ranges) for member in members))
    assert len(zone.bucket.gets) == len(ranges) - len(EAST)


@pytest.mark.parametrize("fault", ["kill", "pause"])
@in_a_zone
async def test_the_objects_of_a_lost_partner_take_one_get(zone, fault):
    lost, *others = members = await zone.start(len(EAST))
    assign(members, mutual)
    ranges = [each for number in range(3) for each in write(zone, members, WEST[0], number)]
    getattr(lost.process, fault)()
    await asyncio.gather(*(member.read(*ranges) for member in others))
    assert len(zone.bucket.gets) == len(ranges)


@in_a_zone
async def test_partners_move_no_segment(zone):
    members = await zone.start(len(EAST))
    segments = [keys.segment_key(number) for number in range(50)]
    fresh = [key for node in NODES for key, _, _ in write(zone, members, node)]

    def owners(objects):
        return [member.peers.owns(key) for key in objects for member in members]

    hashed_segments, hashed_fresh = owners(segments), owners(fresh)
    assign(members, mutual)
    assert owners(fresh) != hashed_fresh
    assert owners(segments) == hashed_segments
