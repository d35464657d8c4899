"""Produce through the bucket: which batches are uploaded, their order, and the errors that clients get on failure."""

import asyncio
from dataclasses import replace

import pytest
from kio.schema.errors import ErrorCode

from raylog.gateway.zone_cache.ranges import PIECE_BYTES
from raylog.model.errors import RetryError
from raylog.model.ids import BrokerId, TopicPartition
from raylog.model.limits import Limits
from raylog.model.routing import BrokerEndpoint
from raylog.model.runtime.clock import SystemClock
from raylog.protocol.batches.batch import read_header
from raylog.protocol.batches.records import Record, encode_batch
from raylog.storage.keys import UPLOADS_PREFIX, upload_key
from raylog.storage.pacing.flush_pace import Trigger, UploadPace
from raylog.storage.reference import (
    KEYS_CHECKED,
    OLDEST_CHECKED,
    URGENT,
    decode_reference,
    encode_reference,
    is_reference,
)
from raylog.storage.stores.memory_store import MemoryStore
from raylog.storage.upload import UploadBatch, uploaded_at_ms
from tests.harness.clocks import ManualClock
from tests.harness.requests_in_flight import requests_received
from tests.unit.gateway.conftest import NODE
from tests.unit.gateway.handlers.test_produce import BATCH, log, produce, results, with_newest

BY_BUCKET = {"raylog_produce_path": "bucket"}


class Gated(MemoryStore):
    """A store whose PUTs wait while the gate is shut, and which fails a given number of them."""

    def __init__(self) -> None:
        super().__init__(SystemClock())
        self.gate = asyncio.Event()
        self.gate.set()
        self.failures = 0
        self.puts = 0
        self.gets = 0

    async def put_if_absent(self, key, body, **options):
        self.puts += 1
        await self.gate.wait()
        if self.failures:
            self.failures -= 1
            raise RetryError("503 SlowDown")
        await super().put_if_absent(key, body, **options)

    async def get(self, key, **options):
        self.gets += 1
        return await super().get(key, **options)


@pytest.fixture
def store():
    return Gated()


@pytest.fixture
def limits():
    return {}


@pytest.fixture
async def far(make_world, store, limits):
    """A gateway in the east, whose leaders are in the west."""
    world = await make_world(store=store, zone="east", **limits)
    here = world.controller.table.brokers[0]
    west = BrokerEndpoint(broker_id=BrokerId(2), host="h", port=2, rack="west", node_id=NODE)
    world.controller.publish(brokers=(replace(here, node_id="node-b"), west))
    return world


def records_of(request):
    return [bytes(part.records) for topic in request.topic_data for part in topic.partition_data]


async def batch_of(store, records):
    """Return the batch that a reference points to."""
    reference = decode_reference(records)
    size_bytes = reference.header.size_bytes
    return await store.get(upload_key(reference.upload), start=reference.position, length=size_bytes)


def batch(value, size=1):
    return encode_batch([Record(value=value * size, timestamp_ms=1)])


async def test_a_reference_carries_the_records_actual_maximum_timestamp(far, store):
    leader = await far.leader(1, log(40))
    await far.topic("t", [1], **BY_BUCKET)
    sent = encode_batch([Record(value=b"old", timestamp_ms=1), Record(value=b"young", timestamp_ms=2_000_000)])
    await (await far.client()).ask(produce({("t", 0): with_newest(sent, 1)}))
    (records,) = records_of(leader.requests[0])
    assert decode_reference(records).header.max_timestamp_ms == 2_000_000
    assert await batch_of(store, records) == sent


async def test_records_with_invalid_timestamps_go_directly_to_the_leader(far, store):
    """The leader needs the records to identify them in its error."""
    leader = await far.leader(1, log(40))
    await far.topic("t", [1], **BY_BUCKET)
    sent = encode_batch([Record(value=b"v", timestamp_ms=2**42)])
    await (await far.client()).ask(produce({("t", 0): sent}))
    assert (records_of(leader.requests[0]), store.puts) == ([sent], 0)


@pytest.mark.parametrize("version", [3, 9, 13])
async def test_a_reference_goes_to_the_leader_once_the_batch_is_in_the_bucket(far, store, version):
    leader = await far.leader(1, log(40))
    topic_id = await far.topic("t", [1], **BY_BUCKET)
    client = await far.client()
    store.gate.clear()
    client.send(produce({("t", 0): BATCH}, version=version, ids={"t": topic_id}))
    await far.until(lambda: store.puts == 1)
    assert leader.requests == []
    store.gate.set()
    _, answer = await client.receive()
    assert list(results(answer).values()) == [(ErrorCode.none, 40)]
    (records,) = records_of(leader.requests[0])
    assert decode_reference(records).header == read_header(BATCH)
    assert await batch_of(store, records) == BATCH


async def test_batches_that_arrive_together_share_an_upload_across_leaders(far, store):
    leader, other = await far.leader(1, log()), await far.leader(2, log())
    await far.topic("t", [1, 1, 2], **BY_BUCKET)
    client = await far.client()
    batches = {0: batch(b"a"), 1: batch(b"b"), 2: batch(b"c", 9000)}
    answer = await client.ask(produce({("t", number): records for number, records in batches.items()}))
    assert {error for error, _ in results(answer).values()} == {ErrorCode.none}
    sent = [records for one in (leader, other) for request in one.requests for records in records_of(request)]
    assert sorted([await batch_of(store, records) for records in sent]) == sorted(batches.values())
    assert store.puts == 1


async def test_other_partitions_of_the_leader_do_not_wait_for_an_upload(far, store):
    leader = await far.leader(1, log())
    await far.topic("far", [1], **BY_BUCKET)
    await far.topic("near", [1])
    client = await far.client()
    store.gate.clear()
    client.send(*(produce({("far", 0): batch(b"%d" % n)}) for n in range(3)), produce({("near", 0): BATCH}))
    await leader.received(1)
    store.gate.set()
    for _ in range(4):
        await client.receive()
    direct, *uploaded = [records for request in leader.requests for records in records_of(request)]
    assert direct == BATCH
    assert [await batch_of(store, records) for records in uploaded] == [batch(b"%d" % n) for n in range(3)]


@pytest.mark.parametrize(
    "configs",
    [
        {},
        {"raylog_produce_path": "leader"},
        {**BY_BUCKET, "raylog_wal": "fast"},
        {**BY_BUCKET, "raylog_link": "legacy"},
    ],
)
async def test_topics_with_uploads_disabled_or_unsupported_go_directly_to_their_leader(far, store, configs):
    leader = await far.leader(1, log())
    await far.topic("t", [1], **configs)
    client = await far.client()
    for _ in range(3):
        await client.ask(produce({("t", 0): BATCH}))
    assert [records_of(request) for request in leader.requests] == [[BATCH]] * 3 and store.puts == 0


@pytest.mark.parametrize(
    ("configs", "flags"),
    [
        ({"cleanup_policy": "compact"}, KEYS_CHECKED),
        ({"message_timestamp_type": "LogAppendTime"}, 0),
        ({"message_timestamp_before_max_ms": str(2**50)}, OLDEST_CHECKED),
    ],
)
async def test_topics_that_need_flags_are_uploaded_with_them(far, configs, flags):
    leader = await far.leader(1, log())
    await far.topic("t", [1], **BY_BUCKET, **configs)
    await far.topic("plain", [1], **BY_BUCKET)
    client = await far.client()
    keyed = encode_batch([Record(key=b"k", value=b"v", timestamp_ms=1)])
    await client.ask(produce({("t", 0): keyed, ("plain", 0): keyed}))
    ((flagged, plain),) = map(records_of, leader.requests)
    assert (decode_reference(flagged).flags, decode_reference(plain).flags & ~URGENT) == (flags, 0)


LARGE = batch(b"v", 700_000)
"""A batch whose cross-zone transfer costs more than two uploads on AWS."""


async def test_by_default_a_load_that_pays_for_uploads_switches_to_the_bucket(far, store):
    leader = await far.leader(1, log())
    await far.topic("t", [1])
    client = await far.client()
    for records in (BATCH, BATCH, LARGE):
        await client.ask(produce({("t", 0): records}))
    assert [is_reference(records_of(request)[0]) for request in leader.requests] == [False, False, True]
    assert await batch_of(store, records_of(leader.requests[2])[0]) == LARGE


@pytest.mark.parametrize(
    ("topic_configs", "broker_configs"),
    [
        ({"raylog_produce_path": "leader"}, {}),
        ({}, {"raylog.price.between.zones.gib": "0"}),
        ({}, {"raylog.price.writes.1000": "5"}),
    ],
)
async def test_settings_keep_a_large_load_on_the_direct_path(far, store, topic_configs, broker_configs):
    leader = await far.leader(1, log())
    far.controller.publish(broker_configs=broker_configs)
    await far.topic("t", [1], **topic_configs)
    client = await far.client()
    for _ in range(3):
        await client.ask(produce({("t", 0): LARGE}))
    assert [records_of(request) for request in leader.requests] == [[LARGE]] * 3 and store.puts == 0


async def test_a_producers_batches_keep_their_order_when_the_path_switches_on_and_off(far, store):
    leader = await far.leader(1, log())
    await far.topic("t", [1])
    client = await far.client()
    sent = [batch(b"0"), LARGE, batch(b"2"), batch(b"3")]
    store.gate.clear()
    client.send(*(produce({("t", 0): records}) for records in sent[:2]))
    await far.until(lambda: store.puts == 1)
    far.controller.publish(broker_configs={"raylog.price.between.zones.gib": "0"})
    await far.settled()
    client.send(*(produce({("t", 0): records}) for records in sent[2:]))
    await far.until(lambda: requests_received(far.gateway) == len(sent))
    store.gate.set()
    for _ in sent:
        await client.receive()
    came = [records for request in leader.requests for records in records_of(request)]
    assert [is_reference(records) for records in came] == [False, True, False, False]
    assert [came[0], await batch_of(store, came[1]), *came[2:]] == sent and store.puts == 1


@pytest.mark.parametrize(
    ("trigger", "is_urgent", "has_age"),
    [
        (Trigger.BLOCKED, True, False),
        (Trigger.INTERVAL, False, True),
        (Trigger.OTHER, False, False),
    ],
)
async def test_the_last_reference_tells_each_leader_when_to_flush(far, monkeypatch, trigger, is_urgent, has_age):
    leaders = [await far.leader(number, log()) for number in (1, 2)]
    await far.topic("t", [1, 2, 1, 2], **BY_BUCKET)
    client = await far.client()
    monkeypatch.setattr(UploadPace, "cut", lambda *_, **__: trigger)
    client.send(produce({("t", number): batch(b"v", 100) for number in range(4)}))
    await client.receive()
    for leader in leaders:
        references = map(decode_reference, records_of(leader.requests[0]))
        marks = [(bool(each.flags & URGENT), each.age_ms is not None) for each in references]
        assert marks == [(False, False), (is_urgent, has_age)]


async def test_records_go_to_the_leader_in_order_while_an_upload_is_stalled(far, store, monkeypatch):
    monkeypatch.setattr(far.gateway._uploader, "_stall_s", 0.05)
    leader = await far.leader(1, log())
    await far.topic("t", [1])
    client = await far.client()
    sent = [LARGE, batch(b"1"), batch(b"2")]
    store.gate.clear()
    client.send(*(produce({("t", 0): records}) for records in sent))
    for _ in sent:
        assert results((await client.receive())[1])["t", 0][0] is ErrorCode.none
    await client.ask(produce({("t", 0): LARGE}))
    assert [records_of(request)[0] for request in leader.requests] == [*sent, LARGE]
    monkeypatch.undo()
    store.gate.set()
    await far.until(lambda: not far.gateway._uploader.is_stalled)
    await client.ask(produce({("t", 0): LARGE}))
    assert [is_reference(records_of(request)[0]) for request in leader.requests[len(sent) :]] == [False, True]


@pytest.mark.parametrize("limits", [{"upload_stall_s": 0.05}])
async def test_a_topic_that_requires_uploads_does_not_keep_others_from_bypassing_a_stalled_one(far, store):
    leader = await far.leader(1, log())
    await far.topic("bulk", [1], **BY_BUCKET)
    await far.topic("t", [1])
    client = await far.client()
    store.gate.clear()
    client.send(produce({("bulk", 0): BATCH}), produce({("t", 0): LARGE}))
    await leader.received(1)
    store.gate.set()
    await leader.received(2)
    (direct,), (uploaded,) = map(records_of, leader.requests)
    assert (direct, await batch_of(store, uploaded)) == (LARGE, BATCH)


async def test_an_upload_is_laid_out_by_leader_then_partition_then_arrival(far, store):
    leaders = [await far.leader(1, log()), await far.leader(2, log())]
    await far.topic("t", [2, 1, 2, 1], **BY_BUCKET)
    client = await far.client()
    sent = [(partition, batch(b"%d%d" % (partition, turn))) for turn in range(2) for partition in (2, 3, 0, 1)]
    client.send(*(produce({("t", partition): records}) for partition, records in sent))
    for _ in sent:
        await client.receive()
    came = [records for leader in leaders for request in leader.requests for records in records_of(request)]
    came.sort(key=lambda records: decode_reference(records).position)
    values = [b"10", b"11", b"30", b"31", b"00", b"01", b"20", b"21"]
    assert [await batch_of(store, records) for records in came] == [batch(value) for value in values]
    assert store.puts == 1


async def test_an_upload_gets_a_key_that_the_gateway_prefers(far, store):
    leader = await far.leader(1, log())
    await far.topic("t", [1], **BY_BUCKET)
    far.gateway._upload_writer.prefers_key = lambda key: int(key.removeprefix("uploads/")) % 11 == 7
    client = await far.client()
    for _ in range(3):
        await client.ask(produce({("t", 0): BATCH}))
    assert [decode_reference(records_of(request)[0]).upload % 11 for request in leader.requests] == [7, 7, 7]


async def test_an_upload_whose_number_is_taken_gets_another(far, store, monkeypatch):
    leader = await far.leader(1, log())
    await far.topic("t", [1], **BY_BUCKET)
    monkeypatch.setattr(far.gateway._upload_writer, "_draw_number", iter([5, 5, 6]).__next__)
    client, sent = await far.client(), [batch(b"a"), batch(b"b")]
    for records in sent:
        await client.ask(produce({("t", 0): records}))
    assert [await batch_of(store, records_of(request)[0]) for request in leader.requests] == sent
    assert store.puts == 3


async def test_a_leader_in_the_gateways_zone_gets_the_records_directly(make_world, store):
    world = await make_world(store=store, zone="east")
    leader = await world.leader(1, log())
    await world.topic("t", [1], **BY_BUCKET)
    client = await world.client()
    await client.ask(produce({("t", 0): BATCH}))
    assert records_of(leader.requests[0]) == [BATCH] and store.puts == 0


@pytest.mark.parametrize("configs", [{}, BY_BUCKET])
async def test_a_client_cannot_send_a_reference(far, store, configs):
    leader = await far.leader(1, log())
    await far.topic("t", [1], **configs)
    client = await far.client()
    for position in (64, 2 << 32):  # the second has a good batch's magic in its place
        answer = await client.ask(produce({("t", 0): encode_reference(5, position, BATCH)}))
        assert results(answer)["t", 0][0] in (ErrorCode.unsupported_for_message_format, ErrorCode.corrupt_message)
    assert leader.requests == [] and store.puts == 0


async def test_transient_bucket_failures_are_retried(far, store):
    leader = await far.leader(1, log(7))
    await far.topic("t", [1], **BY_BUCKET)
    client = await far.client()
    store.failures = 2
    assert results(await client.ask(produce({("t", 0): BATCH})))["t", 0] == (ErrorCode.none, 7)
    assert await batch_of(store, records_of(leader.requests[0])[0]) == BATCH
    assert len([found async for found in store.list(UPLOADS_PREFIX)]) == 1


async def test_uploads_spread_over_key_prefixes(far):
    leader = await far.leader(1, log())
    await far.topic("t", [1], **BY_BUCKET)
    await (await far.client()).ask(produce({("t", 0): BATCH}))
    assert decode_reference(records_of(leader.requests[0])[0]).upload >= 2**62


@pytest.mark.parametrize("store_ahead_s", [-(10**7), 10**7])
async def test_an_uploads_number_has_the_stores_time(far, store, store_ahead_s):
    store._clock = clock = ManualClock()
    clock.now_s = SystemClock().wall_ms() // 1000 + store_ahead_s
    leader = await far.leader(1, log())
    await far.topic("t", [1], **BY_BUCKET)
    await (await far.client()).ask(produce({("t", 0): BATCH}))
    reference = decode_reference(records_of(leader.requests[0])[0])
    assert uploaded_at_ms(reference.upload) == pytest.approx(clock.wall_ms(), abs=3_600_000)


@pytest.mark.long
@pytest.mark.parametrize("limits", [{"total_bytes_max": len(LARGE)}])
async def test_requests_that_time_out_behind_a_stalled_upload_are_neither_kept_nor_written(far, store):
    leader = await far.leader(1, log())
    await far.topic("t", [1], **BY_BUCKET)
    client, uploader = await far.client(), far.gateway._uploader
    store.gate.clear()
    for _ in range(2):
        response = await client.ask(produce({("t", 0): LARGE}, timeout_ms=1))
        assert results(response)["t", 0][0] is ErrorCode.request_timed_out
    assert sum(len(upload.batches) for upload in (*uploader._in_flight, uploader._current)) == 1
    store.gate.set()
    await client.ask(produce({("t", 0): LARGE}))
    assert [await batch_of(store, records_of(request)[0]) for request in leader.requests] == [LARGE]


@pytest.mark.parametrize("ending", ["close", "abort", "write_eof"])
async def test_the_batches_of_a_client_that_has_left_do_not_wait_for_their_upload(far, store, monkeypatch, ending):
    for module in "presence", "producers.sender", "clients.connection":
        monkeypatch.setattr(f"raylog.gateway.{module}.STUCK_S", 60)
    leader = await far.leader(1, log())
    await far.topic("t", [1], **BY_BUCKET)
    client, batches = await far.client(), [batch(b"first"), batch(b"second")]
    store.gate.clear()
    client.send(*(produce({("t", 0): one}) for one in batches))
    await far.until(lambda: store.puts)
    getattr(client.writer.transport, ending)()
    await far.until(lambda: not far.gateway._server._connections and not far.gateway._server.in_flight.taken_bytes)
    assert [records_of(request)[0] for request in leader.requests] == batches


@pytest.mark.parametrize(("acks", "written"), [(0, [b"first", b"second"]), (1, [b"second"])])
async def test_a_stuck_batch_outlives_its_connection_only_with_acks_0(far, store, monkeypatch, acks, written):
    for module in "presence", "producers.sender", "clients.connection":
        monkeypatch.setattr(f"raylog.gateway.{module}.STUCK_S", 0)
    leader = await far.leader(1, log())
    await far.topic("t", [1], **BY_BUCKET)
    client = await far.client()
    store.gate.clear()
    client.send(produce({("t", 0): batch(b"first")}, acks=acks))
    await far.until(lambda: store.puts == 1)
    client.writer.close()
    await far.until(lambda: not far.gateway._server._connections)
    store.gate.set()
    await (await far.client()).ask(produce({("t", 0): batch(b"second")}))
    assert [await batch_of(store, records_of(request)[0]) for request in leader.requests] == list(map(batch, written))


async def test_a_leader_lost_during_an_upload_causes_the_usual_not_leader_error(far, store):
    leader = await far.leader(1, log())
    await far.topic("t", [1], **BY_BUCKET)
    client = await far.client()
    store.gate.clear()
    client.send(produce({("t", 0): BATCH}))
    await far.until(lambda: store.puts == 1)
    await leader.kill()
    far.controller.publish(leaders={})
    await far.settled()
    store.gate.set()
    _, answer = await client.receive()
    assert results(answer)["t", 0][0] is ErrorCode.not_leader_or_follower


async def test_a_gateway_need_not_read_its_own_upload_from_the_bucket(far, store):
    leader = await far.leader(1, log())
    await far.topic("t", [1], **BY_BUCKET)
    client = await far.client()
    store.failures = 1
    await client.ask(produce({("t", 0): BATCH}))
    reference = decode_reference(records_of(leader.requests[0])[0])
    cache = far.gateway._server.services.fetches.block_cache
    found = await cache.read(upload_key(reference.upload), reference.position, reference.header.size_bytes)
    assert b"".join(found) == BATCH and store.gets == 0


async def test_bytes_count_as_in_flight_until_their_reference_is_sent(far, store):
    """This applies backpressure to a leader's clients when the bucket cannot keep up."""
    await far.leader(1, log())
    await far.topic("t", [1], **BY_BUCKET)
    client = await far.client()
    budget = far.gateway._server.services.leaders.router.budget(1)
    store.gate.clear()
    client.send(*(produce({("t", 0): batch(b"v", 10_000)}) for _ in range(3)))
    await far.until(lambda: budget.taken_bytes > 30_000)
    store.gate.set()
    for _ in range(3):
        await client.receive()
    assert budget.taken_bytes == 0


async def test_closing_the_gateway_fails_waiting_requests(far, store):
    await far.leader(1, log())
    await far.topic("t", [1], **BY_BUCKET)
    client = await far.client()
    store.gate.clear()
    client.send(produce({("t", 0): BATCH}))
    await far.until(lambda: store.puts == 1)
    await far.gateway.abort()
    assert await client.is_closed()


@pytest.mark.long
@pytest.mark.parametrize("batch_bytes", [16_000, 1_000_000])
async def test_a_full_upload_can_be_hedged_and_read_with_one_get(far, store, batch_bytes):
    await far.leader(1, log())
    topic_id = await far.topic("t", [1])
    records, uploader, waiting = batch(b"v", batch_bytes), far.gateway._uploader, []
    while not uploader._in_flight:
        one = UploadBatch(TopicPartition(topic_id, len(waiting)), records, read_header(records))
        waiting.append(uploader.submit([(1, one)]))
    await asyncio.gather(*waiting)
    (upload,) = [found async for found in store.list(UPLOADS_PREFIX)]
    assert PIECE_BYTES * 3 / 4 < len(await store.get(upload.key)) <= min(PIECE_BYTES, Limits().store.hedge_bytes_max)
