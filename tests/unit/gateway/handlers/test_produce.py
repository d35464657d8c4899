"""Produce through the gateway: validation, forwarding, splitting and merging, and the errors for lost leaders."""

import asyncio
from dataclasses import replace
from unittest.mock import patch

import pytest
from kio.schema.errors import ErrorCode

from raylog.gateway.producers.lag import ProducerLag
from raylog.model.ids import LeaderId
from raylog.model.load import weight
from raylog.model.partners import first_place, shard_of
from raylog.model.runtime.clock import SystemClock
from raylog.protocol.batches.batch import TRANSACTIONAL, headers, read_header, write_header
from raylog.protocol.batches.records import Record, decode_records, encode_batch
from raylog.protocol.messages import make, request_types, response_types
from raylog.protocol.values import NO_THROTTLE, ms

BATCH = encode_batch([Record(key=b"k", value=b"v", timestamp_ms=1)])


def produce(parts, *, version=9, acks=-1, timeout_ms=30_000, ids=None):
    """Build a request from {(topic, partition): records}."""
    types = request_types(0, version)
    topics = {}
    for (topic, partition), records in parts.items():
        topics.setdefault(topic, []).append(types.PartitionProduceData(index=partition, records=records))
    return types.ProduceRequest(
        acks=acks,
        timeout=ms(timeout_ms),
        topic_data=tuple(
            make(
                types.TopicProduceData, {"name": name, "topic_id": (ids or {}).get(name), "partition_data": tuple(data)}
            )
            for name, data in topics.items()
        ),
    )


def produced(version, request, offset):
    types = response_types(0, version)
    return types.ProduceResponse(
        throttle_time=NO_THROTTLE,
        responses=tuple(
            make(
                types.TopicProduceResponse,
                {
                    "name": getattr(topic, "name", None),
                    "topic_id": getattr(topic, "topic_id", None),
                    "partition_responses": tuple(
                        make(
                            types.PartitionProduceResponse,
                            {
                                "index": part.index,
                                "error_code": ErrorCode.none,
                                "base_offset": offset + part.index,
                                "record_errors": (),
                            },
                        )
                        for part in topic.partition_data
                    ),
                },
            )
            for topic in request.topic_data
        ),
    )


def results(response):
    return {
        (getattr(topic, "name", None) or topic.topic_id, part.index): (part.error_code, part.base_offset)
        for topic in response.responses
        for part in topic.partition_responses
    }


def log(offset=0):
    return lambda head, request: produced(head.api_version, request, offset)


@pytest.mark.parametrize("version", range(3, 14))
async def test_every_version_is_forwarded_unchanged_to_a_single_leader(world, version):
    leader = await world.leader(1, log(100))
    topic_id = await world.topic("t", [1, 1])
    client = await world.client()
    answer = await client.ask(produce({("t", 0): BATCH, ("t", 1): BATCH}, version=version, ids={"t": topic_id}))
    name = topic_id if version == 13 else "t"
    assert results(answer) == {(name, 0): (ErrorCode.none, 100), (name, 1): (ErrorCode.none, 101)}
    (request,) = leader.requests
    assert [part.records for part in request.topic_data[0].partition_data] == [BATCH, BATCH]
    assert leader.heads[0].api_version == version


async def test_a_transactional_batch_needs_a_transactional_id(world):
    leader = await world.leader(1, log(7))
    await world.topic("t", [1])
    batch = encode_batch([Record()], producer_id=5, producer_epoch=0, base_sequence=0, attributes=TRANSACTIONAL)
    client, request = await world.client(), produce({("t", 0): batch})
    for _ in range(2):  # the second takes the fast path
        assert results(await client.ask(request)) == {("t", 0): (ErrorCode.transactional_id_authorization_failed, -1)}
    assert not leader.requests
    assert results(await client.ask(replace(request, transactional_id="a"))) == {("t", 0): (ErrorCode.none, 7)}


async def test_partitions_of_several_leaders_are_split_and_joined(world):
    first, second = await world.leader(1, log(100)), await world.leader(2, log(200))
    await world.topic("t", [1, 2, 1])
    await world.topic("u", [2])
    client = await world.client()
    answer = await client.ask(produce({("t", 0): BATCH, ("t", 1): BATCH, ("t", 2): BATCH, ("u", 0): BATCH}))
    assert results(answer) == {
        ("t", 0): (ErrorCode.none, 100),
        ("t", 1): (ErrorCode.none, 201),
        ("t", 2): (ErrorCode.none, 102),
        ("u", 0): (ErrorCode.none, 200),
    }
    assert {(t.name, p.index) for t in first.requests[0].topic_data for p in t.partition_data} == {("t", 0), ("t", 2)}
    assert {(t.name, p.index) for t in second.requests[0].topic_data for p in t.partition_data} == {("t", 1), ("u", 0)}


def corrupted(batch):
    return batch[:-1] + bytes([batch[-1] ^ 1])


@pytest.mark.parametrize(
    ("records", "error"),
    [
        (corrupted(BATCH), ErrorCode.corrupt_message),
        (BATCH[:-3], ErrorCode.corrupt_message),
        (encode_batch([Record(value=bytes(2000), timestamp_ms=1)]), ErrorCode.message_too_large),
        (b"", ErrorCode.invalid_record),
        (None, ErrorCode.invalid_record),
        (bytes(16) + b"\1" + bytes(20), ErrorCode.unsupported_for_message_format),
    ],
)
async def test_the_gateway_rejects_bad_batches_and_forwards_the_good_ones(world, records, error):
    leader = await world.leader(1, log(7))
    await world.topic("t", [1, 1], max_message_bytes="1000")
    client = await world.client()
    answer = await client.ask(produce({("t", 0): records, ("t", 1): BATCH}))
    assert results(answer) == {("t", 0): (error, -1), ("t", 1): (ErrorCode.none, 8)}
    assert [part.index for part in leader.requests[0].topic_data[0].partition_data] == [1]


def with_newest(batch, timestamp_ms):
    """Return the batch as written by a client that sets the wrong maximum timestamp."""
    wrong = bytearray(batch)
    write_header(wrong, replace(read_header(batch), max_timestamp_ms=timestamp_ms))
    return bytes(wrong)


@pytest.mark.parametrize("told_ms", [1, -1])
async def test_the_gateway_corrects_a_wrong_maximum_timestamp(world, told_ms):
    """The second request has a known shape, and takes the fast path."""
    leader = await world.leader(1, log(0))
    await world.topic("t", [1])
    client = await world.client()
    now_ms = SystemClock().wall_ms()
    batch = encode_batch([Record(value=b"old", timestamp_ms=1), Record(value=b"new", timestamp_ms=now_ms)])
    for _ in range(2):
        assert results(await client.ask(produce({("t", 0): with_newest(batch, told_ms)}))) == {("t", 0): (0, 0)}
    for request in leader.requests:
        taken = bytes(request.topic_data[0].partition_data[0].records)
        assert read_header(taken).max_timestamp_ms == now_ms
        assert decode_records(taken) == decode_records(batch)


async def test_unroutable_partitions_fail_without_a_request_to_a_leader(world):
    await world.leader(1, log(0))
    await world.topic("t", [1, 99])
    client = await world.client()
    answer = await client.ask(produce({("t", 1): BATCH, ("t", 2): BATCH, ("nobody", 0): BATCH}))
    assert {key: code for key, (code, _) in results(answer).items()} == {
        ("t", 1): ErrorCode.not_leader_or_follower,
        ("t", 2): ErrorCode.unknown_topic_or_partition,
        ("nobody", 0): ErrorCode.unknown_topic_or_partition,
    }
    for _ in range(2):  # the second request takes the fast path
        unknown = await client.ask(produce({("t", 0): BATCH}, version=13, ids={"t": None}))
        assert [code for code, _ in results(unknown).values()] == [ErrorCode.unknown_topic_id]


async def test_acks_other_than_all_one_and_none_are_refused(world):
    leader = await world.leader(1, log(0))
    await world.topic("t", [1])
    answer = await (await world.client()).ask(produce({("t", 0): BATCH}, acks=2))
    assert results(answer) == {("t", 0): (ErrorCode.invalid_required_acks, -1)}
    assert leader.requests == []


async def test_losing_a_leader_mid_request_is_a_timeout_because_the_records_may_be_written(world):
    leader = await world.leader(1, lambda head, request: None)
    await world.leader(2, log(5))
    await world.topic("t", [1, 2])
    client = await world.client()
    client.send(produce({("t", 0): BATCH}), produce({("t", 0): BATCH, ("t", 1): BATCH}))
    await leader.received(2)
    await leader.kill()
    assert results((await client.receive())[1]) == {("t", 0): (ErrorCode.request_timed_out, -1)}
    assert results((await client.receive())[1]) == {
        ("t", 0): (ErrorCode.request_timed_out, -1),
        ("t", 1): (ErrorCode.none, 6),
    }


async def test_a_request_that_cannot_have_reached_its_leader_gets_a_not_leader_error(world):
    leader = await world.leader(1, lambda head, request: None)
    await world.topic("t", [1])
    await leader.kill()
    client = await world.client()
    client.send(produce({("t", 0): BATCH}))
    assert results((await client.receive())[1]) == {("t", 0): (ErrorCode.not_leader_or_follower, -1)}


async def test_pipelined_requests_reach_the_leader_in_their_order(world):
    leader = await world.leader(1, log(0))
    await world.leader(2, log(0))
    await world.topic("t", [1, 2])
    client = await world.client()
    batches = [encode_batch([Record(value=bytes([n]), timestamp_ms=n)]) for n in range(60)]
    requests = [
        produce({("t", 0): batch, ("t", 1): BATCH} if n % 3 == 0 else {("t", 0): batch}, acks=0 if n % 7 == 0 else 1)
        for n, batch in enumerate(batches)
    ]
    ids = client.send(*requests)
    expected = [correlation_id for n, correlation_id in enumerate(ids) if n % 7]
    assert [(await client.receive())[0] for _ in expected] == expected
    sent = [part.records for r in leader.requests for t in r.topic_data for part in t.partition_data if part.index == 0]
    assert sent == batches


async def test_acks_0_has_no_response_and_an_error_closes_the_connection(world):
    leader = await world.leader(1, log(0))
    await world.topic("t", [1])
    client = await world.client()
    client.send(produce({("t", 0): BATCH}, acks=0))
    _, answer = (client.send(produce({("t", 0): BATCH})), await client.receive())
    assert answer[0] == 2
    assert [request.acks != 0 for request in leader.requests] == [True, True]
    client.send(produce({("t", 0): corrupted(BATCH)}, acks=0))
    assert await client.is_closed()


async def test_bytes_in_flight_to_one_leader_block_only_their_senders(make_world):
    world = await make_world(leader_bytes_max=10_000)
    gate = asyncio.Event()

    async def stalled(head, request):
        await gate.wait()
        return produced(head.api_version, request, 0)

    slow = await world.leader(1, stalled)
    await world.leader(2, log(0))
    await world.topic("slow", [1])
    await world.topic("quick", [2])
    batch = encode_batch([Record(value=bytes(3000), timestamp_ms=1)])
    client, other = await world.client(), await world.client()
    client.send(*(produce({("slow", 0): batch}) for _ in range(20)))
    await slow.received(4)
    assert results(await other.ask(produce({("quick", 0): batch}))) == {("quick", 0): (ErrorCode.none, 0)}
    assert len(slow.requests) == 4
    gate.set()
    for _ in range(20):
        await client.receive()


async def test_new_connections_add_nothing_to_a_leader_that_is_over_its_limit(make_world):
    """Java's producer reconnects after each timeout, so pausing its connection does not limit the gateway's memory."""
    world = await make_world(leader_bytes_max=1_000)
    gate = asyncio.Event()

    async def stalled(head, request):
        await gate.wait()
        return produced(head.api_version, request, 0)

    slow = await world.leader(1, stalled)
    await world.topic("slow", [1])
    parts = {("slow", 0): encode_batch([Record(value=bytes(3000), timestamp_ms=1)])}
    first, patient, hasty = [await world.client() for _ in range(3)]
    first.send(produce(parts))
    await slow.received(1)
    patient.send(produce(parts))
    assert results(await hasty.ask(produce(parts, timeout_ms=1_000)))["slow", 0][0] is ErrorCode.request_timed_out
    assert len(slow.requests) == 1
    gate.set()
    assert results((await patient.receive())[1]) == {("slow", 0): (ErrorCode.none, 0)}
    assert len(slow.requests) == 2


async def test_requests_that_wait_for_a_links_source_block_only_their_senders(make_world):
    world = await make_world(linked_bytes_max=10_000)
    gate = asyncio.Event()

    async def source_is_away(head, request):
        if request.topic_data[0].name == "linked":
            await gate.wait()
        return produced(head.api_version, request, 0)

    leader = await world.leader(1, source_is_away)
    await world.topic("linked", [1], raylog_link="legacy")
    await world.topic("own", [1])
    batch = encode_batch([Record(value=bytes(3000), timestamp_ms=1)])
    client, other = await world.client(), await world.client()
    client.send(*(produce({("linked", 0): batch}) for _ in range(20)))
    await leader.received(4)
    assert results(await other.ask(produce({("own", 0): batch}))) == {("own", 0): (ErrorCode.none, 0)}
    assert len(leader.requests) == 5
    gate.set()
    for _ in range(20):
        await client.receive()


@pytest.mark.long
async def test_a_large_batch_arrives_byte_for_byte(world):
    leader = await world.leader(1, log(0))
    await world.topic("t", [1], max_message_bytes="20000000")
    batch = encode_batch([Record(value=bytes(range(256)) * 40_000, timestamp_ms=1)])
    answer = await (await world.client()).ask(produce({("t", 0): batch}))
    assert results(answer) == {("t", 0): (ErrorCode.none, 0)}
    received = leader.requests[0].topic_data[0].partition_data[0].records
    assert received == batch
    assert len(list(headers(received))) == 1


def not_led(*partitions):
    """Return a script that responds with NOT_LEADER_OR_FOLLOWER for these partitions, and accepts the others."""

    def script(head, request):
        answer = produced(head.api_version, request, 100)
        return replace(
            answer,
            responses=tuple(
                replace(
                    topic,
                    partition_responses=tuple(
                        replace(part, error_code=ErrorCode.not_leader_or_follower, base_offset=-1)
                        if part.index in partitions
                        else part
                        for part in topic.partition_responses
                    ),
                )
                for topic in answer.responses
            ),
        )

    return script


async def moving(world, leaders, **changes):
    """Create the topic "t", and apply these changes to its first partition's route."""
    topic_id = await world.topic("t", leaders)
    topic = world.controller.table.topics["t"]
    first, *others = topic.partitions
    moved = replace(topic, partitions=(replace(first, **changes), *others))
    world.controller.publish(topics={"t": moved})
    await world.settled()
    return topic_id


@pytest.mark.parametrize("version", [3, 9, 13])
async def test_a_partition_that_was_just_handed_over_is_retried_at_its_new_leader(world, version):
    """The frame is forwarded to one leader, which has handed over one of the two partitions."""
    first, second = await world.leader(1, not_led(0)), await world.leader(2, log(200))
    topic_id = await moving(world, [1, 1], moving_to=LeaderId(2))
    request = produce({("t", 0): BATCH, ("t", 1): BATCH}, version=version, ids={"t": topic_id})
    answer = await (await world.client()).ask(request)
    name = topic_id if version == 13 else "t"
    assert results(answer) == {(name, 0): (ErrorCode.none, 200), (name, 1): (ErrorCode.none, 101)}
    assert len(first.requests) == 1
    [again] = second.requests
    assert [(part.index, part.records) for topic in again.topic_data for part in topic.partition_data] == [(0, BATCH)]


async def test_only_the_moved_part_of_a_split_request_is_retried(world):
    for leader_id, script in ((1, not_led(0)), (2, log(200)), (3, log(300))):
        await world.leader(leader_id, script)
    await moving(world, [1, 3], moving_to=LeaderId(2))
    answer = await (await world.client()).ask(produce({("t", 0): BATCH, ("t", 1): BATCH}))
    assert results(answer) == {("t", 0): (ErrorCode.none, 200), ("t", 1): (ErrorCode.none, 301)}


async def test_requests_of_a_connection_reach_the_next_leader_in_their_order(world):
    await world.leader(1, not_led(0))
    second = await world.leader(2, log(0))
    await moving(world, [1], moving_to=LeaderId(2))
    client = await world.client()
    batches = [encode_batch([Record(value=b"%d" % n, timestamp_ms=1)]) for n in range(5)]
    client.send(*(produce({("t", 0): batch}) for batch in batches))
    for _ in batches:
        await client.receive()
    asked = [
        part.records for request in second.requests for topic in request.topic_data for part in topic.partition_data
    ]
    assert asked == batches


async def test_an_idempotent_batch_whose_partition_moves_again_is_retried_only_once(world):
    """The client gets the next leader's response, even if that is NOT_LEADER_OR_FOLLOWER."""
    first, second = await world.leader(1, not_led(0)), await world.leader(2, not_led(0))
    await moving(world, [1], moving_to=LeaderId(2))
    batch = encode_batch([Record()], producer_id=5, producer_epoch=0, base_sequence=0)
    answer = await (await world.client()).ask(produce({("t", 0): batch}))
    assert results(answer) == {("t", 0): (ErrorCode.not_leader_or_follower, -1)}
    assert (len(first.requests), len(second.requests)) == (1, 1)


async def test_a_batch_without_idempotence_is_sent_five_times_during_a_move(world, monkeypatch):
    monkeypatch.setattr("raylog.gateway.producers.move_waits._MOVE_S_MAX", 0.0)
    first, second = await world.leader(1, not_led(0)), await world.leader(2, not_led(0))
    await moving(world, [1], moving_to=LeaderId(2))
    answer = await (await world.client()).ask(produce({("t", 0): BATCH}))
    assert results(answer) == {("t", 0): (ErrorCode.not_leader_or_follower, -1)}
    assert (len(first.requests), len(second.requests)) == (3, 2)


async def test_a_batch_without_idempotence_follows_a_partition_that_returns_while_it_waits(world):
    has_returned = asyncio.Event()

    async def script(head, request):
        if has_returned.is_set():
            return log(0)(head, request)
        if request.topic_data[0].partition_data[0].records != BATCH:
            await has_returned.wait()  # the first batch cannot be sent again while the second is in flight
        return not_led(0)(head, request)

    first, second = await world.leader(1, script), await world.leader(2, log(0))
    await moving(world, [1], moving_to=LeaderId(2))
    client, batches = await world.client(), [BATCH, encode_batch([Record(value=b"later", timestamp_ms=1)])]
    router = world.gateway._leaders.router
    with patch.object(router, "successor", wraps=router.successor) as successor:
        client.send(*(produce({("t", 0): batch}) for batch in batches))
        await world.until(lambda: successor.call_count > 1)
    await moving(world, [1], epoch_base=2)
    has_returned.set()
    for _ in batches:
        assert results((await client.receive())[1]) == {("t", 0): (ErrorCode.none, 0)}
    assert [request.topic_data[0].partition_data[0].records for request in first.requests] == batches * 2
    assert not second.requests


async def test_without_a_next_leader_the_client_gets_the_error_immediately(world):
    leader = await world.leader(1, not_led(0))
    await world.topic("t", [1])
    answer = await (await world.client()).ask(produce({("t", 0): BATCH}))
    assert results(answer) == {("t", 0): (ErrorCode.not_leader_or_follower, -1)}
    assert len(leader.requests) == 1


@pytest.mark.parametrize(("requested_ms", "passed_ms"), [(-1, 30_000), (0, 30_000), (1, 1_000), (1_500, 1_500)])
async def test_a_leader_gets_enough_time_to_make_records_durable(world, requested_ms, passed_ms):
    leader = await world.leader(1, log(0))
    await world.topic("t", [1])
    client = await world.client()
    for _ in range(2):  # the second request has a known shape, and takes the fast path
        await client.ask(produce({("t", 0): BATCH}, timeout_ms=requested_ms))
    assert [request.timeout for request in leader.requests] == [ms(passed_ms)] * 2


async def test_a_batch_counts_once_as_the_gateways_work(world):
    await world.leader(1, log(0))
    topic_id = await world.topic("t", [1, 1])
    await (await world.client()).ask(produce({("t", 1): BATCH, ("t", 9): BATCH}))
    leaders, shard = world.gateway._leaders, shard_of(first_place(topic_id) + 1)
    assert leaders.work.take(leaders.routes.table, 2.0) == {(1, shard): weight(len(BATCH), 0, 1) / 2}
    assert not leaders.work.take(leaders.routes.table, 2.0)


async def test_a_requests_newest_timestamp_counts_towards_the_gateways_demand(world, monkeypatch):
    seen = []
    monkeypatch.setattr(ProducerLag, "received", lambda _, now_s, *request: seen.append(request))
    await world.leader(1, log())
    await world.topic("t", [1, 1])
    client = await world.client()
    for timestamp_ms in (70, 90):  # the second takes the fast path
        await client.ask(produce({("t", 0): encode_batch([Record(timestamp_ms=timestamp_ms)]), ("t", 1): BATCH}))
    connections, timestamps_ms, sizes = zip(*seen, strict=True)
    assert (len(set(connections)), timestamps_ms) == (1, (70, 90))
    assert min(sizes) > len(BATCH)
