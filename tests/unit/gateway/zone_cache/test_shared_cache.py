"""A zone's gateways together fetch each object only once, and bypass an owner that fails."""

import asyncio
from dataclasses import replace
from itertools import count, islice
from random import Random

import pytest

from raylog.gateway.zone_cache.frames import Kind
from raylog.gateway.zone_cache.ranges import PIECE_BYTES, WantedRange, encode_request
from raylog.model.errors import CorruptError, NotFoundError, RetryError
from raylog.protocol.handshake import ClusterSecret
from raylog.storage import keys
from raylog.storage.upload import upload_number
from tests.unit.gateway.zone_cache.zone import MIB, SETTLE_S, content, in_a_zone

SEGMENT = keys.segment_key(1)
HOUR_MS = 3_600_000


def slot(number):
    return keys.slot_key(keys.leader_prefix(1), number)


def put_slots(zone, number, size_bytes=3 * MIB, owner=None):
    """Write the next ``number`` slots of a log. With an ``owner``, write only slots that it owns."""
    unused = (slot(n) for n in count() if slot(n) not in zone.bucket.sizes)
    chosen = list(islice((key for key in unused if owner is None or owner.peers.owns(key)), number))
    zone.bucket.sizes.update(dict.fromkeys(chosen, size_bytes))
    return chosen


async def consume(members, objects, groups=1):
    """Each group reads three partitions of each object, through different gateways."""
    await asyncio.gather(
        *(
            members[(group + partition) % len(members)].read(*((key, partition * MIB + 7, 5000) for key in objects))
            for group in range(groups)
            for partition in range(3)
        )
    )


async def catch_up(member, key, size_bytes):
    runs = [(key, position, MIB) for position in range(100, size_bytes - MIB, MIB)]
    for number, run in enumerate(runs):
        await member.read(run, is_behind=True)
        member.prefetch(runs[number + 1 :], reader=key)


@pytest.mark.long
@pytest.mark.parametrize("groups", [1, 4])
@pytest.mark.parametrize("gateways", [1, 2, 4])
@in_a_zone
async def test_a_fresh_object_takes_one_get(zone, gateways, groups):
    members = await zone.start(gateways)
    upload = keys.upload_key(upload_number(zone.clock.wall_ms(), Random(1)))
    zone.bucket.sizes[upload] = 9 * MIB
    objects = [upload, *put_slots(zone, 7)]
    await consume(members, objects, groups)
    await consume(members[::-1], objects, groups)
    assert sorted(key for key, _, _ in zone.bucket.gets) == sorted(objects)
    assert sum(member.metric("raylog_block_cache_bytes") for member in members) == 30 * MIB, "each is cached once"


@pytest.mark.parametrize(("number", "size_bytes"), [(60, 10_000), (10, 3 * MIB)])
@in_a_zone
async def test_a_burst_of_gets_evicts_none_of_its_own_objects(zone, number, size_bytes):
    (member,) = await zone.start(1)
    objects = put_slots(zone, number, size_bytes)
    for position in (0, size_bytes - 100):
        await member.read(*((key, position, 100) for key in objects))
    assert len(zone.bucket.gets) == len(objects)


@in_a_zone
async def test_the_length_of_a_get_follows_the_size_of_recent_objects(zone):
    (member,) = await zone.start(1)
    for size_mib in (1, 1, 6, 6):
        (key,) = put_slots(zone, 1, size_mib * MIB)
        await member.read((key, 0, 100))
        await member.read((key, size_mib * MIB - 100, 100))
    assert [length // MIB for _, _, length in zone.bucket.gets] == [16, 4, 4, 1, 16]


@in_a_zone
async def test_the_ranges_of_one_fetch_are_one_request(zone):
    reader, owner = await zone.start(2)
    await consume([reader], put_slots(zone, 4, owner=owner))
    (channel,) = reader.peers.live.values()
    assert channel._last_id == 1
    assert reader.metric("raylog_gateway_peer_read_bytes_total") == 12 * 5000


@in_a_zone
async def test_an_upload_that_its_owner_has_kept_takes_no_get(zone):
    members = await zone.start(3)
    key = keys.upload_key(upload_number(zone.clock.wall_ms(), Random(1)))
    (owner,) = (member for member in members if member.peers.owns(key))
    owner.cache.keep(key, [content(0, MIB), content(MIB, 2 * MIB)])
    await consume(members, [key], groups=3)
    assert not zone.bucket.gets


@pytest.mark.long
@pytest.mark.parametrize("gateways", [1, 3])
@in_a_zone
async def test_a_segment_is_read_once_in_large_ranges(zone, gateways):
    members = await zone.start(gateways)
    zone.bucket.sizes[SEGMENT] = 40 * MIB
    await asyncio.gather(*(catch_up(member, SEGMENT, 40 * MIB) for member in members))
    lengths_mib = [length // MIB for _, _, length in sorted(zone.bucket.gets)]
    assert lengths_mib == [2, 2] + [4] * 9


@pytest.mark.long
@in_a_zone
async def test_many_readers_divide_the_read_ahead_and_do_not_evict_each_others_blocks(zone):
    zone.limits = replace(zone.limits, block_cache_bytes=128 * MIB)
    (member,) = await zone.start(1)
    segments = [keys.segment_key(number) for number in range(12)]
    zone.bucket.sizes.update(dict.fromkeys(segments, 24 * MIB))
    await asyncio.gather(*(catch_up(member, key, 24 * MIB) for key in segments))
    assert sum(length for _, _, length in zone.bucket.gets) < 1.1 * 12 * 24 * MIB


@in_a_zone
async def test_a_lone_reader_of_old_records_gets_one_block(zone):
    (member,) = await zone.start(1)
    upload = keys.upload_key(upload_number(zone.clock.wall_ms() - HOUR_MS, Random(1)))
    zone.bucket.sizes.update(dict.fromkeys([upload, SEGMENT, slot(1), slot(2), slot(1000)], 8 * MIB))
    await member.read((slot(1), 3 * MIB, 70_000), is_behind=True)
    await member.read((slot(1000), 3 * MIB, 70_000))
    await member.read((slot(2), 3 * MIB, 70_000), (upload, 3 * MIB, 70_000), (SEGMENT, 3 * MIB, 70_000))
    assert [key for key, _, length in zone.bucket.gets if length > MIB] == [slot(1000)]


@pytest.mark.long
@in_a_zone
async def test_fresh_objects_outlive_a_catch_up_but_not_their_protection(zone):
    zone.limits = replace(zone.limits, block_cache_bytes=64 * MIB)
    (member,) = await zone.start(1)
    fresh = put_slots(zone, 3, 8 * MIB)
    for key in fresh:
        await consume([member], [key])
    zone.bucket.sizes[SEGMENT] = 100 * MIB
    await catch_up(member, SEGMENT, 100 * MIB)
    zone.bucket.gets.clear()
    await consume([member], fresh)
    assert not zone.bucket.gets
    await asyncio.sleep(zone.limits.fresh_objects_s)
    await catch_up(member, SEGMENT, 100 * MIB)
    zone.bucket.gets.clear()
    await member.read((fresh[0], 0, 100))
    assert zone.bucket.gets == [(fresh[0], 0, MIB)], "an evicted object is not read whole again"


@pytest.mark.long
@pytest.mark.parametrize("cache_mib", [1, 8, 64])
@in_a_zone
async def test_random_ranges_are_right_and_stay_within_the_budget(zone, cache_mib):
    zone.limits = replace(zone.limits, block_cache_bytes=cache_mib * MIB)
    members = await zone.start(2)
    size_bytes, rng = 20 * MIB + 5, Random(cache_mib)
    zone.bucket.sizes[SEGMENT] = size_bytes
    objects = [SEGMENT, *put_slots(zone, 3, size_bytes)]

    async def reader(member):
        for _ in range(6):
            position = rng.choice([rng.randrange(size_bytes), PIECE_BYTES - rng.randrange(MIB)])
            wanted_bytes = min(size_bytes - position, rng.choice([1, 5000, 3 * MIB]))
            await member.read((rng.choice(objects), position, wanted_bytes), is_behind=rng.random() < 0.5)
            loading_bytes = zone.bucket.in_flight_bytes[member.process.node]
            assert member.metric("raylog_block_cache_bytes") + loading_bytes <= cache_mib * MIB

    await asyncio.gather(*(reader(member) for member in members * 3))


@pytest.mark.long
@pytest.mark.parametrize("fault", ["kill", "pause"])
@in_a_zone
async def test_the_next_in_rank_replaces_a_failed_owner_until_it_recovers(zone, fault):
    *others, owner = await zone.start(3)
    in_flight, meanwhile, afterwards = (put_slots(zone, 4, owner=owner) for _ in range(3))
    reading = asyncio.create_task(consume(others, in_flight))
    await asyncio.sleep(0.02)
    getattr(owner.process, fault)()
    zone.bucket.gets.clear()
    async with asyncio.timeout(2 * zone.limits.peer_silence_s_max):
        await reading
    assert any(member.metric("raylog_gateway_peer_read_fallbacks_total") for member in others)
    assert len(zone.bucket.gets) == len(in_flight)

    zone.bucket.gets.clear()
    async with asyncio.timeout(zone.limits.peer_silence_s_max):
        await consume(others, meanwhile, groups=4)
    assert len(zone.bucket.gets) == len(meanwhile)

    if fault == "kill":
        owner = await zone.join("node-2")
    else:
        owner.process.resume()
        await asyncio.sleep(zone.limits.peer_pause_s + SETTLE_S)
    zone.bucket.gets.clear()
    held_bytes = owner.metric("raylog_block_cache_bytes")
    await consume([*others, owner], afterwards, groups=4)
    assert len(zone.bucket.gets) == len(afterwards)
    assert owner.metric("raylog_block_cache_bytes") - held_bytes == 12 * MIB


@in_a_zone
async def test_an_owner_that_cannot_reach_the_bucket_is_bypassed(zone):
    reader, owner = await zone.start(2)
    zone.bucket.more_s["node-1"] = 60.0
    async with asyncio.timeout(zone.limits.peer_read_s_max + 1):
        await consume([reader], put_slots(zone, 2, owner=owner))
    assert not reader.live


@in_a_zone
async def test_a_gateway_with_a_wrong_secret_reads_from_the_bucket_itself(zone):
    members = await zone.start(2)
    stranger = await zone.join("stranger", ClusterSecret(b"another"))
    objects = put_slots(zone, 6)
    await consume([*members, stranger], objects)
    assert len(zone.bucket.gets) == 2 * len(objects)
    assert stranger.metric("raylog_gateway_peer_read_bytes_total") == 0


@in_a_zone
async def test_errors_keep_their_meaning_and_spare_the_other_ranges(zone):
    reader, owner = await zone.start(2)
    deleted, short, good, later = put_slots(zone, 4, owner=owner)
    del zone.bucket.sizes[deleted]
    reads = (reader.read((deleted, 0, 10)), reader.read((short, 3 * MIB - 5, 10)), reader.read((good, 0, 10)))
    outcomes = await asyncio.gather(*reads, return_exceptions=True)
    assert [type(outcome) for outcome in outcomes] == [NotFoundError, CorruptError, type(None)]
    assert reader.metric("raylog_gateway_peer_read_bytes_total") == 10
    zone.bucket.is_failing = True
    with pytest.raises(RetryError, match="The bucket is unavailable"):
        await reader.read((later, 0, 10))
    assert reader.live == {"node-1"}


@in_a_zone
async def test_a_gateway_does_not_forward_a_peers_read_of_another_owners_object(zone):
    asker, asked, owner = await zone.start(3)
    (key,) = put_slots(zone, 1, owner=owner)
    (peer,) = (peer for peer in asker.peers.live if peer.node_id == "node-1")
    await asker.ask(peer, Kind.READ, encode_request([WantedRange(key, 0, 10)]))
    assert [member.metric("raylog_block_cache_bytes") for member in (asked, owner)] == [3 * MIB, 0]


@pytest.mark.parametrize(
    "body",
    [
        encode_request([WantedRange(keys.slot_key(keys.METADATA_PREFIX, 1), 0, 10)]),
        encode_request([WantedRange(keys.checkpoint_key(keys.leader_prefix(1), 1), 0, 10)]),
        encode_request([WantedRange(keys.IDENTITY_KEY, 0, 10)]),
        encode_request([WantedRange(f"../other/{SEGMENT}", 0, 10)]),
        encode_request([WantedRange("", 0, 10)]),
        encode_request([WantedRange(SEGMENT, 0, 0)]),
        encode_request([WantedRange(SEGMENT, PIECE_BYTES - 1, 2)]),
        encode_request([WantedRange(SEGMENT, 0, PIECE_BYTES)] * 2),
        encode_request([WantedRange(SEGMENT, 0, 10)])[:-1],
    ],
    ids=["metadata", "checkpoint", "identity", "outside", "no key", "empty", "two pieces", "too much", "truncated"],
)
@in_a_zone
async def test_a_peer_may_ask_only_for_ranges_of_records(zone, body):
    asker, _ = await zone.start(2)
    (peer,) = asker.peers.live
    with pytest.raises(RetryError, match=r"is not a leader's slot|within one piece|at most|truncated"):
        await asker.ask(peer, Kind.READ, body)
    assert not zone.bucket.gets


@in_a_zone
async def test_close_ends_readers_that_wait_for_an_owner(zone):
    reader, owner = await zone.start(2)
    (key,) = put_slots(zone, 1, owner=owner)
    reading = reader.process.context().run(reader.cache.read, key, 0, 10)
    await asyncio.sleep(0.01)
    await reader.process.run(reader.cache.close())
    with pytest.raises(asyncio.CancelledError):
        await reading
