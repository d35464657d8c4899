"""Catch-up consumers at a gateway: the load that they put on the bucket and the leader, and their isolation."""

import asyncio
from dataclasses import replace
from itertools import accumulate
from random import Random

import pytest
from kio.schema.errors import ErrorCode

from raylog.protocol.messages import make, response_types
from raylog.protocol.values import to_ms
from raylog.storage.stores.local_store import LocalStore
from raylog.storage.stores.memory_store import MemoryStore
from tests.unit.gateway.fetch.old_log import BATCH_VALUE_BYTES, BLOCK, HEAD, read_all
from tests.unit.gateway.fetch.test_fetch import errors_of, fetch, records_of


@pytest.mark.long
async def test_many_consumers_of_a_range_cost_one_get_of_each_block(old):
    world, store, log = await old(20)
    clients = [await world.client() for _ in range(12)]
    store.gate.clear()
    readers = [asyncio.create_task(read_all(client, log)) for client in clients]
    await world.until(lambda: log.asked == len(clients) and store.under_way)
    store.gate.set()
    for found in await asyncio.gather(*readers):
        assert found == b"".join(log.contents[0])
    blocks = -(-(len(HEAD) + sum(map(len, log.contents[0]))) // BLOCK)
    assert {block for _, block in store.gets} >= set(range(blocks))
    assert set(store.gets.values()) == {1}


async def test_a_leader_is_asked_once_for_each_fetch_and_gives_a_plan_instead_of_records(old):
    world, _, log = await old(20)
    client = await world.client()
    found = await read_all(client, log)
    assert log.asked == -(-20 // (BLOCK // BATCH_VALUE_BYTES))
    assert log.given_bytes < len(found) / 1000


@pytest.mark.long
async def test_a_sequential_consumer_finds_its_next_blocks_read_ahead(old):
    world, store, log = await old(20)
    client = await world.client()
    offset = 0
    for _ in range(3):
        answer = await client.ask(fetch({("t", 0): offset}, part_bytes=BLOCK))
        offset += len(records_of(answer)["t", 0]) // len(log.contents[0][0])
    await world.until(lambda: not store.under_way)
    needed = (len(HEAD) + sum(map(len, log.contents[0][:offset])) - 1) // BLOCK
    assert store.gets.keys() >= {("o/0", block) for block in range(needed + 2)}
    store.gate.clear()
    answer = await client.ask(fetch({("t", 0): offset}, part_bytes=BLOCK))
    assert records_of(answer)["t", 0] == b"".join(log.contents[0][offset : offset + 3])


@pytest.mark.long
async def test_the_cache_never_holds_more_than_its_budget(old):
    blocks = 4
    world, store, log = await old(*[14] * 6, block_cache_bytes=blocks * BLOCK)
    clients = [await world.client() for _ in range(12)]
    readers = [read_all(client, log, number % 6) for number, client in enumerate(clients)]
    for number, found in enumerate(await asyncio.gather(*readers)):
        assert found == b"".join(log.contents[number % 6])
    assert 0 < store.held_blocks_max <= blocks


@pytest.mark.long
async def test_a_disconnecting_consumer_does_not_affect_others_that_wait_for_the_same_read(old):
    world, store, log = await old(6)
    gone, stays = await world.client(), await world.client()
    store.gate.clear()
    gone.send(fetch({("t", 0): 0}))
    await world.until(lambda: store.under_way)
    stays.send(fetch({("t", 0): 0}))
    await world.until(lambda: log.asked == 2)
    await gone.close()
    await world.until(lambda: len(world.gateway._server._connections) == 1)
    assert store.under_way
    store.gate.set()
    assert records_of((await stays.receive())[1])["t", 0] == b"".join(log.contents[0][:3])
    assert set(store.gets.values()) == {1}
    assert world.gateway._server.services.fetches.response_budget.taken_bytes == 0


async def test_a_transient_get_failure_is_retried_transparently(old):
    world, store, log = await old(3, retried=True)
    store.failures = 3
    assert await read_all(await world.client(), log) == b"".join(log.contents[0])
    assert store.failures == 0


async def test_a_persistent_get_failure_is_a_storage_error_and_is_not_cached(old):
    world, store, log = await old(3)
    clients = [await world.client() for _ in range(2)]
    store.failures = 1
    store.gate.clear()
    for client in clients:
        client.send(fetch({("t", 0): 0}))
    await world.until(lambda: log.asked == 2 and store.under_way)
    store.gate.set()
    for client in clients:
        assert errors_of((await client.receive())[1]) == {("t", 0): ErrorCode.kafka_storage_error}
    for client in clients:
        assert await read_all(client, log) == b"".join(log.contents[0])
    assert store.gets["o/0", 0] == 2


PER_FETCH = BLOCK // BATCH_VALUE_BYTES
"""The number of batches in one fetch."""


@pytest.mark.long
async def test_a_long_plan_serves_the_following_fetches(old):
    world, _, log = await old(20)
    log.ahead_bytes = 30 * BATCH_VALUE_BYTES
    client = await world.client()
    assert await read_all(client, log) == b"".join(log.contents[0])
    # The plan's remainder is smaller than the fetch size, but the log has no more records.
    assert log.asked == 1


@pytest.mark.long
async def test_the_next_plan_is_requested_while_the_current_one_still_covers_the_read_ahead(old):
    world, _, log = await old(40, ahead_bytes=10 * BATCH_VALUE_BYTES)
    log.ahead_bytes = 20 * BATCH_VALUE_BYTES
    client = await world.client()
    asked_at, offset = [], 0
    while offset < 36:
        asked = log.asked
        answer = await client.ask(fetch({("t", 0): offset}, part_bytes=BLOCK))
        assert records_of(answer)["t", 0] == b"".join(log.contents[0][offset : offset + PER_FETCH])
        asked_at += [offset] * (log.asked - asked)
        offset += PER_FETCH
    # The plans from offsets 0 and 12 cover 24 batches, of which 14 must remain. The plan from 24 reaches the log end.
    assert asked_at == [0, 12, 24]


@pytest.mark.long
async def test_each_consumer_follows_a_plan_of_its_own(old):
    world, _, log = await old(20, plan_s_max=600.0)
    log.ahead_bytes = 30 * BATCH_VALUE_BYTES
    readers = [read_all(await world.client(), log, start=start) for start in (0, 5, 11)]
    for start, found in zip((0, 5, 11), await asyncio.gather(*readers), strict=True):
        assert found == b"".join(log.contents[0][start:])
    assert log.asked == 3


@pytest.mark.long
async def test_a_cached_plan_does_not_take_the_turn_of_an_earlier_partition(old):
    world, _, log = await old(20, 20, plan_s_max=600.0)
    log.ahead_bytes = 30 * BATCH_VALUE_BYTES
    client = await world.client()
    await client.ask(fetch({("t", 1): 0}, max_bytes=1))
    answer = await client.ask(fetch({("t", 0): 0, ("t", 1): 1}, max_bytes=1))
    assert records_of(answer) == {("t", 0): log.contents[0][0], ("t", 1): b""}


@pytest.mark.long
async def test_each_isolation_level_has_its_own_plan(old):
    world, _, log = await old(20)
    log.ahead_bytes = 30 * BATCH_VALUE_BYTES
    client = await world.client()
    for isolation in (0, 1):
        assert await read_all(client, log, isolation=isolation) == b"".join(log.contents[0])
    assert log.asked == 2


@pytest.mark.long
async def test_aborted_transactions_are_requested_with_each_fetch(old):
    world, _, log = await old(20)
    log.ahead_bytes = 30 * BATCH_VALUE_BYTES
    log.aborted = (make(response_types(1, 12).AbortedTransaction, {"producer_id": 1, "first_offset": 0}),)
    assert await read_all(await world.client(), log, isolation=1) == b"".join(log.contents[0])
    assert log.asked == -(-20 // PER_FETCH)


async def test_a_plan_is_not_used_below_the_offset_that_it_was_requested_for(old):
    """The plan's response omits transactions that were aborted earlier, although they are in the same object."""
    world, _, log = await old(4)
    first, *_, last = log.ranges[0]
    log.ranges[0] = [first._replace(size_bytes=sum(map(len, log.contents[0])), last_offset=last.last_offset)]
    client = await world.client()
    for offset, asked in ((2, 1), (3, 1), (1, 2)):
        await client.ask(fetch({("t", 0): offset}, isolation=1))
        assert log.asked == asked


@pytest.mark.long
async def test_an_expired_plan_is_not_used(old):
    world, _, log = await old(20, plan_s_max=0.0)
    log.ahead_bytes = 30 * BATCH_VALUE_BYTES
    assert await read_all(await world.client(), log) == b"".join(log.contents[0])
    assert log.asked == -(-20 // PER_FETCH)


@pytest.mark.long
async def test_a_seek_or_a_different_epoch_causes_a_request_to_the_leader(old):
    world, _, log = await old(20)
    log.ahead_bytes = 30 * BATCH_VALUE_BYTES
    client = await world.client()

    async def asks(offset, epoch=-1):
        asked = log.asked
        request = fetch({("t", 0): offset}, part_bytes=BLOCK)
        topic = request.topics[0]
        partition = replace(topic.partitions[0], current_leader_epoch=epoch)
        answer = await client.ask(replace(request, topics=(replace(topic, partitions=(partition,)),)))
        assert records_of(answer)["t", 0] == b"".join(log.contents[0][offset : offset + PER_FETCH])
        return log.asked > asked

    assert await asks(3)
    assert not await asks(6)
    assert not await asks(12)
    assert await asks(6), "what was passed is forgotten"
    assert not await asks(9)
    assert await asks(0)
    assert await asks(3, epoch=7)
    assert not await asks(6, epoch=7)
    assert await asks(9, epoch=8)


@pytest.mark.long
async def test_only_partitions_without_a_plan_are_requested_and_without_waiting(old):
    world, _, log = await old(20, 20, 0)
    log.ahead_bytes = 30 * BATCH_VALUE_BYTES
    client = await world.client()
    await client.ask(fetch({("t", 0): 0}, part_bytes=BLOCK))
    leader = world.leaders[1]

    async def ask(**offsets):
        """Fetch, check each partition's records, and return the partitions that were requested from the leader."""
        seen = len(leader.requests)
        wanted = {("t", int(name[1:])): at for name, at in offsets.items()}
        answer = await client.ask(fetch(wanted, part_bytes=BLOCK, max_bytes=10 * BLOCK))
        for (_, partition), records in records_of(answer).items():
            at = wanted["t", partition]
            assert records == b"".join(log.contents[partition][at : at + PER_FETCH])
        asked = leader.requests[seen:]
        assert all(request.min_bytes == to_ms(request.max_wait) == 0 for request in asked)
        return [part.partition for request in asked for topic in request.topics for part in topic.partitions]

    assert await ask(p0=PER_FETCH, p1=0) == [1]
    assert await ask(p0=2 * PER_FETCH, p1=PER_FETCH) == []
    assert await ask(p0=3 * PER_FETCH, p1=2 * PER_FETCH, p2=0) == [2], "which has nothing yet"
    assert sorted(await ask(p0=4 * PER_FETCH, p1=0)) == [0, 1], "the first plan is half used"
    assert await ask(p0=5 * PER_FETCH, p1=PER_FETCH) == []


@pytest.mark.long
@pytest.mark.parametrize("isolation", [0, 1])
async def test_a_partition_at_its_end_costs_no_request_while_others_have_plans(old, isolation):
    world, _, log = await old(20, 3, plan_s_max=100.0)
    log.ahead_bytes = 30 * BATCH_VALUE_BYTES
    client, leader = await world.client(), world.leaders[1]
    for offset in range(0, 20, PER_FETCH):
        answer = await client.ask(fetch({("t", 0): offset, ("t", 1): 3}, part_bytes=BLOCK, isolation=isolation))
        assert records_of(answer) == {("t", 0): b"".join(log.contents[0][offset : offset + PER_FETCH]), ("t", 1): b""}
    assert [[part.partition for part in request.topics[0].partitions] for request in leader.requests] == [[0, 1]]


@pytest.mark.long
async def test_a_plan_whose_object_is_gone_is_replaced_for_all_fetches_that_follow(old):
    world, store, log = await old(20, block_cache_bytes=BLOCK)
    log.ahead_bytes = 30 * BATCH_VALUE_BYTES
    client = await world.client()
    await client.ask(fetch({("t", 0): 0}, part_bytes=BLOCK))
    await world.until(lambda: not store.under_way)
    await store.put("o/compacted", [await MemoryStore.get(store, "o/0")])
    await store.delete(["o/0"])
    log.ranges[0] = [at._replace(key="o/compacted") for at in log.ranges[0]]
    found = await read_all(client, log, start=PER_FETCH)
    assert found == b"".join(log.contents[0][PER_FETCH:])
    assert log.asked == 2


async def test_blocks_of_other_objects_are_read_ahead_along_a_plan(old):
    world, store, log = await old(3, 3, 3, 3)
    log.ahead_bytes = 30 * BATCH_VALUE_BYTES
    for partition in (1, 2, 3):  # one partition, with one object for every three batches
        log.ranges[0] += [
            at._replace(first_offset=at.first_offset + 3 * partition, last_offset=at.last_offset + 3 * partition)
            for at in log.ranges[partition]
        ]
        log.contents[0] += log.contents[partition]
    client = await world.client()
    await client.ask(fetch({("t", 0): 0}, part_bytes=3 * 301_000))
    await client.ask(fetch({("t", 0): 3}, part_bytes=3 * 301_000))
    await world.until(lambda: not store.under_way)
    assert {key for key, _ in store.gets} == {f"o/{number}" for number in range(4)}
    assert log.asked == 1


@pytest.mark.long
async def test_a_response_that_is_half_full_from_files_does_not_wait_for_other_reads(old, tmp_path):
    store = await LocalStore.open(tmp_path / "bucket")
    world, _, log = await old(20, 20, 20, store=store)
    log.ahead_bytes = 30 * BATCH_VALUE_BYTES
    log.ranges[1] = [at._replace(key="o/gone") for at in log.ranges[1]]
    client = await world.client()
    size = len(log.contents[0][0])

    async def counts(*offsets, batches_max):
        wanted = {("t", partition): offset for partition, offset in enumerate(offsets)}
        answer = await client.ask(fetch(wanted, part_bytes=3 * size, max_bytes=batches_max * size))
        found = records_of(answer)
        for (_, partition), offset in wanted.items():
            records = found["t", partition]
            assert records == b"".join(log.contents[partition][offset : offset + len(records) // size])
        return [len(records) // size for records in found.values()], set(errors_of(answer).values())

    none, gone = {ErrorCode.none}, {ErrorCode.none, ErrorCode.kafka_storage_error}
    assert await counts(0, 0, 0, batches_max=4) == ([3, 0, 1], none), "what is gone is not even looked for"
    assert await counts(3, 0, 0, batches_max=3) == ([3, 0, 0], none)
    assert await counts(6, 0, 0, batches_max=9) == ([3, 0, 3], gone), "less than half was there without it"
    await store.close()


@pytest.mark.long
async def test_records_in_files_are_sent_directly_to_the_client(old, tmp_path):
    store = await LocalStore.open(tmp_path / "bucket")
    world, _, log = await old(20, store=store)
    log.ahead_bytes = 30 * BATCH_VALUE_BYTES
    clients = [await world.client() for _ in range(3)]
    for found in await asyncio.gather(*(read_all(client, log) for client in clients)):
        assert found == b"".join(log.contents[0])
    assert world.registry.get_sample_value("raylog_block_cache_misses_total") == 0
    small = await clients[0].ask(fetch({("t", 0): 4}, part_bytes=BATCH_VALUE_BYTES // 2))
    assert records_of(small)["t", 0] == log.contents[0][4]
    await store.close()


@pytest.mark.long
async def test_part_of_a_range_is_also_sent_directly_from_its_file(old, tmp_path):
    store = await LocalStore.open(tmp_path / "bucket")
    world, _, log = await old(9, 9, store=store)
    size = log.ranges[0][0].size_bytes
    for partition, ranges in log.ranges.items():
        log.ranges[partition] = [ranges[at].joined(ranges[at + 1]).joined(ranges[at + 2]) for at in (0, 3, 6)]
    log.ahead_bytes = 30 * BATCH_VALUE_BYTES
    client = await world.client()

    async def batches(*offsets, part_bytes):
        wanted = {("t", partition): offset for partition, offset in enumerate(offsets)}
        answer = await client.ask(fetch(wanted, part_bytes=part_bytes, max_bytes=64 << 20))
        assert set(errors_of(answer).values()) == {ErrorCode.none}
        found = records_of(answer)
        for (_, partition), offset in wanted.items():
            records = found["t", partition]
            assert records == b"".join(log.contents[partition][offset : offset + len(records) // size])
        return [len(records) // size for records in found.values()]

    assert await batches(0, 0, part_bytes=2 * size + 1) == [2, 2]
    assert await batches(1, 3, part_bytes=size) == [1, 1], "from the middle of a range, and from the start of one"
    assert await batches(2, 2, part_bytes=4 * size) == [4, 4], "what follows the rest of a range"
    assert await batches(2, 2, part_bytes=3 * size) == [1, 1], "no whole range fits behind it"
    assert await batches(6, 6, part_bytes=size // 2) == [1, 0], "the first one, however large, and no other"
    assert world.registry.get_sample_value("raylog_block_cache_misses_total") == 0
    await store.close()


def batches_of(records, batches):
    """Return the leading batches that make up the records."""
    ends = accumulate(map(len, batches))
    given = [batch for batch, end in zip(batches, ends, strict=True) if end <= len(records)]
    assert records == b"".join(given)
    return given


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
async def test_any_sequence_of_fetches_gets_the_requested_records(old, tmp_path, seed):
    store = await LocalStore.open(tmp_path / "bucket")
    world, _, log = await old(30, 20, 10, store=store)
    log.ahead_bytes = 5 * BATCH_VALUE_BYTES
    client = await world.client()
    rng = Random(seed)
    offsets = {0: 0, 1: 0, 2: 0}
    sizes = {"part_bytes": BLOCK, "max_bytes": 4 * BLOCK}
    for _ in range(120):
        if rng.random() < 0.1:
            sizes = {
                "part_bytes": rng.choice((200_000, 400_000, BLOCK, 2 * BLOCK)),
                "max_bytes": rng.choice((BLOCK, 4 * BLOCK)),
            }
        if rng.random() < 0.1:
            offsets[rng.randrange(3)] = rng.randrange(10)
        order = rng.sample(list(offsets), rng.choice((1, 2, 3, 3, 3, 3)))
        answer = await client.ask(fetch({("t", at): offsets[at] for at in order}, max_wait_ms=0, **sizes))
        given_bytes = 0
        for at in order:
            records = records_of(answer)["t", at]
            given = batches_of(records, log.contents[at][offsets[at] :])
            left_bytes = min(sizes["part_bytes"], sizes["max_bytes"] - given_bytes)
            follows = log.contents[at][offsets[at] + len(given) :][:1]
            assert len(records) <= left_bytes or (not given_bytes and len(given) == 1)
            is_full = all(len(records) + len(batch) > left_bytes for batch in follows)
            assert is_full or 2 * given_bytes >= sizes["max_bytes"], (
                "it is as much as it may be, or the answer is half full"
            )
            given_bytes += len(records)
            offsets[at] += len(given)
            if not follows:
                offsets[at] = rng.randrange(10)
    await store.close()
