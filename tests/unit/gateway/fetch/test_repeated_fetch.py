"""A consumer's later fetches, which find its partitions subscribed, get the same responses as a first one."""

from dataclasses import replace
from itertools import permutations

import pytest
from kio.schema.errors import ErrorCode

from raylog.model.acls import Acl, Operation, Pattern, Permission, Resource
from raylog.protocol.wire import encode_request
from tests.unit.gateway.fetch.test_fetch import FeedLog, Log, batch, errors_of, fetch, planned, records_of


@pytest.mark.long
@pytest.mark.parametrize("version", range(4, 19))
async def test_a_client_may_reorder_its_partitions(world, version):
    log = Log()
    leader = await world.leader(1, log)
    topic_id = await world.topic("t", [1, 1, 1])
    name = topic_id if version >= 13 else "t"
    client = await world.client()
    ends = [0, 0, 0]
    for order in permutations(range(3)):
        new = order[0]
        client.send(fetch({(name, partition): ends[partition] for partition in order}, version=version))
        await leader.received(sum(ends) + 1)
        log.append(new, batch(ends[new]))
        answer = (await client.receive())[1]
        assert records_of(answer) == {(name, at): batch(ends[at]) if at == new else b"" for at in order}
        ends[new] += 1


async def test_records_evicted_from_the_leaders_memory_are_read_from_the_bucket(world):
    log = Log()
    log.append(0, batch(0))
    await world.leader(1, log)
    topic_id = await world.topic("t", [1])
    client = await world.client()
    asked = fetch({(topic_id, 0): 0}, version=16)
    assert records_of(await client.ask(asked)) == {(topic_id, 0): batch(0)}
    batches = [batch(0), batch(1)]
    await planned(world, log, 0, batches)
    for _ in range(2):
        assert records_of(await client.ask(asked)) == {(topic_id, 0): b"".join(batches)}


@pytest.mark.long
async def test_a_lost_leader_is_reported_to_the_client(world):
    log = Log()
    log.append(0, batch(0))
    leader = await world.leader(1, log)
    topic_id = await world.topic("t", [1])
    client = await world.client()
    await client.ask(fetch({(topic_id, 0): 0}, version=16))
    client.send(fetch({(topic_id, 0): 1}, version=16))
    await leader.received(2)
    await leader.kill()
    assert errors_of((await client.receive())[1]) == {(topic_id, 0): ErrorCode.not_leader_or_follower}


async def test_a_moved_partition_is_fetched_from_its_new_leader(world):
    first, second = Log(), Log()
    first.append(0, batch(0))
    second.append(0, batch(0), batch(1))
    await world.leader(1, first)
    await world.leader(2, second)
    topic_id = await world.topic("t", [1])
    client = await world.client()
    for _ in range(2):
        assert records_of(await client.ask(fetch({(topic_id, 0): 0}, version=16))) == {(topic_id, 0): batch(0)}
    await world.topic("t", [2])
    assert records_of(await client.ask(fetch({(topic_id, 0): 1}, version=16))) == {(topic_id, 0): batch(1)}


async def test_one_fetch_runs_at_a_time_after_the_first(world):
    log = Log()
    log.append(0, batch(0))
    leader = await world.leader(1, log)
    topic_id = await world.topic("t", [1])
    client, other = await world.client(), await world.client()
    await client.ask(fetch({(topic_id, 0): 0}, version=16))
    client.send(*(fetch({(topic_id, 0): 1}, version=16) for _ in range(3)))
    await leader.received(2)
    other.send(fetch({(topic_id, 0): 1}, version=16))
    await leader.received(3)
    assert len(leader.requests) == 3
    log.append(0, batch(1))
    for _ in range(3):
        assert records_of((await client.receive())[1]) == {(topic_id, 0): batch(1)}


async def test_a_client_that_loses_read_permission_gets_no_records(world):
    log = Log()
    log.append(0, batch(0))
    leader = await world.leader(1, log)
    topic_id = await world.topic("t", [1])
    world.controller.publish(broker_configs={"allow.everyone.if.no.acl.found": "true"})
    await world.settled()
    client = await world.client()
    asked = fetch({(topic_id, 0): 0}, version=16)
    for _ in range(2):
        assert records_of(await client.ask(asked)) == {(topic_id, 0): batch(0)}
    denial = Acl(Resource.TOPIC, "t", Pattern.LITERAL, "User:ANONYMOUS", "*", Operation.READ, Permission.DENY)
    world.controller.publish(acls=(denial,))
    await world.settled()
    assert errors_of(await client.ask(asked)) == {(topic_id, 0): ErrorCode.topic_authorization_failed}
    assert len(leader.requests) == 2


@pytest.mark.parametrize("kind", [FeedLog, Log])
async def test_a_repeated_fetch_gets_a_small_response_when_response_memory_runs_out(make_world, kind):
    """Other clients' unread responses exhaust the memory while the repeated fetch waits."""
    world = await make_world(answer_bytes_max=10_000)
    log = kind()
    log.append(0, batch(0))
    await world.leader(1, log)
    topic_id = await world.topic("t", [1])
    client = await world.client()
    await client.ask(fetch({(topic_id, 0): 0}, version=16))
    client.send(fetch({(topic_id, 0): 1}, version=16))
    await world.until(lambda: log.waits)
    unsent_responses = world.gateway._server.services.fetches.response_budget
    unsent_responses.take(world.limits.fetch_total_bytes_max + 1)
    large = [batch(offset, size=11_000) for offset in (1, 2)]
    log.append(0, *large)
    assert records_of((await client.receive())[1]) == {(topic_id, 0): large[0]}
    unsent_responses.give_back(world.limits.fetch_total_bytes_max + 1)


@pytest.mark.parametrize("partitions", [b"\x01", b"\x05", b"\xff\xff\xff\xff\x0f"])
async def test_a_malformed_frame_that_starts_like_the_last_fetch_closes_the_connection(world, partitions):
    """The frame claims four billion topics, but has only zeros after the first two. A parser that read a null list as
    -1 partitions would jump back to a list of four, and repeat this again and again."""
    log = Log()
    log.append(0, batch(0))
    await world.leader(1, log)
    topic_id = await world.topic("t", [1])
    client, other = await world.client(), await world.client()
    asked = fetch({(topic_id, 0): 0}, version=16)
    await client.ask(asked)
    frame = b"".join(encode_request(asked, correlation_id=2, client_id=client.client_id))[4:]
    start = frame[: frame.index(topic_id.bytes) - 1]
    hostile = start + b"\xff\xff\xff\xff\x0f" + bytes(16) + b"\x01\x00" + bytes(16) + partitions + bytes(300)
    client.writer.write(len(hostile).to_bytes(4, "big") + hostile)
    assert await client.is_closed()
    assert records_of(await other.ask(asked)) == {(topic_id, 0): batch(0)}


async def test_a_partition_that_is_named_twice_keeps_its_first_place_and_its_last_offset(world):
    log = Log()
    log.append(0, batch(0), batch(1))
    await world.leader(1, log)
    await world.topic("t", [1, 1])
    client = await world.client()
    early, late, other = (fetch({("t", number): at}).topics[0] for number, at in ((0, 0), (0, 1), (1, 0)))
    both = batch(0) + batch(1)
    for topics, expected in [
        ((early,), [both]),
        ((late, other, early), [both, b""]),
        ((early, other, late), [batch(1), b""]),
        ((early,), [both]),
        ((early, early), [both]),
    ]:
        answer = await client.ask(replace(fetch({}), topics=topics))
        assert [bytes(part.records) for topic in answer.responses for part in topic.partitions] == expected
        assert world.gateway._server.services.fetches.subscribed_partitions == len(expected)


async def test_records_that_arrive_between_fetches_count_against_the_limit_of_the_tails(make_world):
    world, logs = await make_world(plan_s_max=600.0), [FeedLog(), FeedLog()]
    for leader_id, log in enumerate(logs, 1):
        await world.leader(leader_id, log)
    await world.topic("t", [1, 2])
    client, fetches = await world.client(), world.gateway._server.services.fetches
    client.send(fetch({("t", 0): 0, ("t", 1): 0}))
    await world.until(lambda: all(log.waits for log in logs))
    logs[0].append(0, batch(0))
    await client.receive()
    logs[1].append(1, large := batch(0, size=50_000))
    await world.until(lambda: fetches.feeds.used_bytes > len(large))
    assert not fetches.response_budget.taken_bytes
    assert records_of(await client.ask(fetch({("t", 0): 1, ("t", 1): 0})))["t", 1] == large
    assert logs[1].requests == 1


async def test_a_consumer_beyond_the_gateways_limit_leaves_room_for_others(make_world):
    world, log = await make_world(subscribed_partitions_max=2), Log()
    await world.leader(1, log)
    await world.topic("t", [1, 1, 1])
    large, small = await world.client(), await world.client()
    large.send(fetch({("t", number): 0 for number in range(3)}, epoch=0))
    await world.until(lambda: log.waits)
    assert (await small.ask(fetch({("t", 0): 0}, epoch=0, max_wait_ms=0))).session_id
    log.append(2, batch(0))
    answer = (await large.receive())[1]
    assert (answer.session_id, records_of(answer)["t", 2]) == (0, batch(0))
