"""Batches sent as references to an upload are sequenced like any other, become durable with their slot, and are read
from the upload."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from random import Random
from typing import Any
from unittest.mock import patch

import pytest
from kio.schema.errors import ErrorCode

from raylog.backup.check import State, check_bucket
from raylog.deletion.collector import collect_garbage
from raylog.deletion.rules import Reason
from raylog.model.errors import FencedError, NotFoundError
from raylog.model.ids import TopicPartition
from raylog.model.limits.storage import GarbageLimits
from raylog.model.runtime.clock import SystemClock
from raylog.model.runtime.logs import role_logger
from raylog.protocol.batches.batch import has_valid_crc, headers, read_header
from raylog.storage.keys import upload_key
from raylog.storage.reads.read_plan import decode_read_plan
from raylog.storage.reference import (
    KEYS_CHECKED,
    OLDEST_CHECKED,
    URGENT,
    decode_reference,
    encode_reference,
)
from raylog.storage.store_clock import store_now_ms
from raylog.storage.upload import UploadBatch, encode_upload
from tests.harness.clocks import ManualClock
from tests.harness.later_store import LaterStore
from tests.harness.upload_numbers import stored_upload_number

from .test_produce import only

HOUR_MS = 3_600_000
LOG_APPEND_TIME = {"message.timestamp.type": "LogAppendTime"}


@pytest.fixture
def wal_url() -> str:
    return "object:?interval_ms=5"


class Gateway:
    """The part of a gateway that uploads batches before it sends references to them."""

    def __init__(self, cluster: Any, kit: Any) -> None:
        self.store = cluster.store
        self.partition = TopicPartition(kit.TOPIC_ID, 0)
        self.rng = Random(5)

    async def upload(self, *batches: bytes, age_ms: int = 0, is_spread: bool = True, flags: int = 0) -> list[bytes]:
        """Upload the batches and return references to them."""
        number = stored_upload_number(self.store._clock.wall_ms() - age_ms, self.rng, is_spread=is_spread)
        parts = [UploadBatch(self.partition, records, read_header(records)) for records in batches]
        content, positions = encode_upload(number, self.rng.randbytes(16), parts)
        await self.store.put_if_absent(upload_key(number), content)
        return [encode_reference(number, at, records, flags) for at, records in zip(positions, batches, strict=True)]


async def read(cluster: Any, client: Any, kit: Any) -> list[bytes]:
    """Read the whole partition as a gateway does, from the tail and through read plans."""
    values: list[bytes] = []
    offset = 0
    while True:
        response = await client.ask(kit.fetch_request({0: offset}))
        (partition,) = response.responses[0].partitions
        if not partition.records:
            return values
        records = bytes(partition.records)
        if client.has_plan(response):
            runs = []
            for at in decode_read_plan(records):
                run = await cluster.store.get(at.key, start=at.position, length=at.size_bytes)
                runs.append(at.placed(run))
            records = b"".join(runs)
        for header in headers(records):
            assert header.base_offset == offset and header.leader_epoch >= 0
            offset = header.last_offset + 1
        values += kit.values_of(records)


def key_of(reference: bytes) -> str:
    return upload_key(decode_reference(reference).upload)


async def states_of_uploads(cluster: Any) -> dict[str, State]:
    """Return the state that ``raylog store check`` reports for each upload after verifying every batch."""
    report = await check_bucket(
        cluster.store,
        verify=True,
        lists_objects=True,
        clock=SystemClock(),
        rng=Random(1),
        step=lambda *_: None,
        limits=cluster.limits,
    )
    assert report.problems == []
    return {found.key: found.state for found in report.objects if found.kind == "upload"}


async def send(client: Any, kit: Any, records: bytes) -> tuple[ErrorCode, int]:
    answer = only(await client.ask(kit.produce_request({0: records})))
    return answer.error_code, answer.base_offset


async def test_references_and_batches_get_offsets_in_arrival_order(cluster: Any, kit: Any) -> None:
    client = await cluster.lead(kit.assignment())
    gateway = Gateway(cluster, kit)
    references = await gateway.upload(kit.batch(b"a", b"b"), kit.batch(b"c"), kit.batch(b"e", b"f"))
    batches = [references[0], kit.batch(b"x"), references[1], references[2], kit.batch(b"y"), kit.batch(b"z")]
    sent = [client.send(kit.produce_request({0: records})) for records in batches]
    assert [only(await answer).base_offset for answer in sent] == [0, 2, 3, 4, 6, 7]
    assert await read(cluster, client, kit) == [b"a", b"b", b"x", b"c", b"e", b"f", b"y", b"z"]
    cluster.validate()


@pytest.mark.long
async def test_a_successor_recovers_references_from_slots_and_from_a_checkpoint(cluster: Any, kit: Any) -> None:
    client = await cluster.lead(kit.assignment())
    gateway = Gateway(cluster, kit)
    for number in range(4):
        (reference,) = await gateway.upload(kit.batch(b"%d" % number, producer_id=9, epoch=0, sequence=number))
        assert await send(client, kit, reference) == (ErrorCode.none, number)
    for leader_limits in ({}, {"checkpoint_slots": 1}, {}):
        await cluster.crash()
        await cluster.start(leader_limits=leader_limits)
        client = await cluster.client()
        assert await read(cluster, client, kit) == [b"0", b"1", b"2", b"3"]
        if leader_limits:
            await send(client, kit, kit.batch(b"!", producer_id=9, epoch=0, sequence=3))
            while not await cluster.has_checkpoint():  # noqa: ASYNC110  (no event to wait for)
                await asyncio.sleep(0)
        assert await send(client, kit, reference) == (ErrorCode.none, 3), "a duplicate, whoever took it"


@pytest.mark.long
async def test_a_partition_can_mix_uploads_with_spread_and_unspread_keys(cluster: Any, kit: Any) -> None:
    """Some uploads were written before metadata version 8, and some after. All are read and counted as data."""
    client = await cluster.lead(kit.assignment())
    gateway = Gateway(cluster, kit)
    for number in range(6):
        (reference,) = await gateway.upload(kit.batch(b"%d" % number), is_spread=number > 2)
        assert await send(client, kit, reference) == (ErrorCode.none, number)
    await cluster.crash()
    await cluster.start()
    assert await read(cluster, await cluster.client(), kit) == [b"%d" % number for number in range(6)]
    states = await states_of_uploads(cluster)
    assert list(states.values()) == [State.DATA] * 6
    assert [key >= upload_key(2**62) for key in sorted(states)] == [False] * 3 + [True] * 3


async def test_duplicates_and_gaps_are_detected_across_references_and_inline_batches(cluster: Any, kit: Any) -> None:
    client = await cluster.lead(kit.assignment())
    gateway = Gateway(cluster, kit)

    def batch(sequence: int) -> bytes:
        records: bytes = kit.batch(b"%d" % sequence, producer_id=5, epoch=0, sequence=sequence)
        return records

    first, second, late = await gateway.upload(batch(0), batch(1), batch(7))
    assert await send(client, kit, first) == (ErrorCode.none, 0)
    assert await send(client, kit, first) == (ErrorCode.none, 0)
    assert await send(client, kit, batch(0)) == (ErrorCode.none, 0)
    assert await send(client, kit, batch(1)) == (ErrorCode.none, 1)
    assert await send(client, kit, second) == (ErrorCode.none, 1)
    assert (await send(client, kit, late))[0] is ErrorCode.out_of_order_sequence_number
    assert await read(cluster, client, kit) == [b"0", b"1"]


async def test_a_duplicate_between_two_batches_of_an_upload_is_skipped(cluster: Any, kit: Any) -> None:
    client = await cluster.lead(kit.assignment())
    gateway = Gateway(cluster, kit)
    again = kit.batch(b"0", producer_id=5, epoch=0, sequence=0)
    assert await send(client, kit, again) == (ErrorCode.none, 0)
    references = await gateway.upload(kit.batch(b"1"), again, kit.batch(b"2"))
    sent = [client.send(kit.produce_request({0: records})) for records in references]
    assert [only(await answer).base_offset for answer in sent] == [1, 0, 2]
    assert await read(cluster, client, kit) == [b"0", b"1", b"2"]


async def test_nothing_is_acknowledged_before_the_slot_is_durable(cluster: Any, kit: Any) -> None:
    client = await cluster.lead(kit.assignment())
    (reference,) = await Gateway(cluster, kit).upload(kit.batch(b"a"))
    waiting = client.send(kit.fetch_request({0: 0}, max_wait_ms=20_000, min_bytes=1))
    cluster.store.shut()
    answer = client.send(kit.produce_request({0: reference}))
    while not cluster.store.held:  # noqa: ASYNC110  (no event to wait for)
        await asyncio.sleep(0)
    assert not answer.done() and not waiting.done()
    cluster.store.release()
    assert only(await answer).base_offset == 0
    assert client.has_plan(await waiting), "a consumer that waited is woken, and reads the bucket"


@pytest.mark.parametrize(
    ("configs", "flag"),
    [
        ({"cleanup.policy": "compact"}, KEYS_CHECKED),
        ({"message.timestamp.before.max.ms": str(2**50)}, OLDEST_CHECKED),
    ],
)
async def test_a_reference_needs_the_flag_that_the_topics_settings_ask_for(cluster, kit, configs, flag):
    """A reference lacks the flag if the settings have changed since the gateway checked the batch."""
    client = await cluster.lead(kit.assignment(**configs))
    gateway = Gateway(cluster, kit)
    for flags in (0, (KEYS_CHECKED | OLDEST_CHECKED) & ~flag):
        (reference,) = await gateway.upload(kit.batch(b"a"), flags=flags)
        assert (await send(client, kit, reference))[0] is ErrorCode.not_leader_or_follower
    (reference,) = await gateway.upload(kit.batch(b"b"), flags=flag)
    assert await send(client, kit, reference) == (ErrorCode.none, 0)
    assert await read(cluster, client, kit) == [b"b"]


async def stamps_read(cluster, client, kit):
    """The number of ranges in the partition's plan, and the LogAppendTime of each batch."""
    response = await client.ask(kit.fetch_request({0: 0}))
    ranges = decode_read_plan(bytes(response.responses[0].partitions[0].records))
    runs = [at.placed(await cluster.store.get(at.key, start=at.position, length=at.size_bytes)) for at in ranges]
    records = b"".join(runs)
    assert all(header.log_append_time and has_valid_crc(records, header) for header in headers(records))
    return len(ranges), [header.max_timestamp_ms for header in headers(records)]


async def test_readers_and_duplicates_get_the_log_append_time_that_the_producer_was_told(cluster, kit):
    client = await cluster.lead(kit.assignment(**LOG_APPEND_TIME))
    batches = [kit.batch(b"v", producer_id=9, epoch=0, sequence=sequence) for sequence in range(3)]
    references = await Gateway(cluster, kit).upload(*batches)
    sent = [client.send(kit.produce_request({0: reference})) for reference in references]
    told = [only(await answer).log_append_time for answer in sent]
    assert None not in told
    stamps = [round(time.timestamp() * 1000) for time in told]
    assert await stamps_read(cluster, client, kit) == (1, stamps), "the batches of an upload share a row"
    for leader_limits in ({}, {"checkpoint_slots": 1}, {}):
        await cluster.crash()
        await cluster.start(leader_limits=leader_limits)
        client = await cluster.client()
        assert await stamps_read(cluster, client, kit) == (1, stamps)
        for again in (references[2], batches[2]):
            duplicate = only(await client.ask(kit.produce_request({0: again})))
            assert (duplicate.base_offset, duplicate.log_append_time) == (2, told[2])
        while leader_limits and not await cluster.has_checkpoint():  # noqa: ASYNC110  (no event to wait for)
            await asyncio.sleep(0)


@pytest.mark.parametrize("wal_url", ["object:?interval_ms=120000"])
async def test_an_urgent_reference_does_not_wait_for_the_interval(cluster, kit):
    """Even an early slot would leave only after 20 seconds, when the request has timed out."""
    client = await cluster.lead(kit.assignment())
    cluster.parts.flush.flusher._pace.last_cut_s = SystemClock().monotonic()
    (reference,) = await Gateway(cluster, kit).upload(kit.batch(b"a"), flags=URGENT)
    assert await send(client, kit, reference) == (ErrorCode.none, 0)


async def test_a_reference_to_an_upload_that_may_be_gone_is_refused(cluster, kit):
    client = await cluster.lead(kit.assignment())
    for is_spread in (False, True):
        age_ms = HOUR_MS // 4 + 5_000
        (reference,) = await Gateway(cluster, kit).upload(kit.batch(b"a"), age_ms=age_ms, is_spread=is_spread)
        assert (await send(client, kit, reference))[0] is ErrorCode.not_leader_or_follower
    assert await read(cluster, client, kit) == []


@pytest.mark.parametrize("store_ahead_ms", [-1000 * HOUR_MS, 1000 * HOUR_MS])
async def test_the_age_of_an_upload_is_measured_by_the_stores_clock(cluster, kit, store_ahead_ms) -> None:
    cluster.store._clock = clock = ManualClock()
    clock.now_s = (SystemClock().wall_ms() + store_ahead_ms) / 1000
    client = await cluster.lead(kit.assignment())
    gateway = Gateway(cluster, kit)
    (old,) = await gateway.upload(kit.batch(b"old"), age_ms=HOUR_MS // 4 + 5_000)
    (young,) = await gateway.upload(kit.batch(b"young"), age_ms=HOUR_MS // 5)
    assert (await send(client, kit, old))[0] is ErrorCode.not_leader_or_follower
    assert await send(client, kit, young) == (ErrorCode.none, 0)


async def test_a_request_that_waited_for_its_partition_stays_ahead_of_one_that_waits_for_the_clock(
    cluster, kit, monkeypatch
) -> None:
    client = await cluster.lead(kit.assignment())
    gateway, write = Gateway(cluster, kit), cluster.leaders[-1]._parts.write
    (reference,) = await gateway.upload(kit.batch(b"second"))
    is_probing, may_answer, head = asyncio.Event(), asyncio.Event(), cluster.store.head

    async def slow_head(key):
        if key.endswith("-clock"):
            is_probing.set()
            await may_answer.wait()
        return await head(key)

    monkeypatch.setattr(cluster.store, "head", slow_head)
    write.takeover_queue.expect(gateway.partition, kit.assignment().topic_name)
    sent = [client.send(kit.produce_request({0: records})) for records in (kit.batch(b"first"), reference)]
    await is_probing.wait()
    write.takeover_queue.forget(gateway.partition)
    write.takeover_queue.serve_ready()
    may_answer.set()
    assert [only(await answer).base_offset for answer in sent] == [0, 1]


async def test_a_leader_with_a_file_wal_rejects_references(
    make_cluster: Callable[[str], Any], kit: Any, tmp_path: Any
) -> None:
    (tmp_path / "wal").mkdir()
    cluster = make_cluster(f"file://{tmp_path}/wal?segment=1MiB&capacity=256MiB")
    client = await cluster.lead(kit.assignment())
    (reference,) = await Gateway(cluster, kit).upload(kit.batch(b"a"))
    assert (await send(client, kit, reference))[0] is ErrorCode.not_leader_or_follower
    await cluster.stop()


async def test_a_garbled_reference_is_refused(cluster: Any, kit: Any) -> None:
    client = await cluster.lead(kit.assignment())
    (reference,) = await Gateway(cluster, kit).upload(kit.batch(b"a"))
    assert (await send(client, kit, reference[:-1]))[0] is ErrorCode.corrupt_message


@pytest.mark.long
async def test_a_leader_whose_slot_is_late_gives_up_its_log(cluster: Any, kit: Any) -> None:
    """The uploads that the slot refers to might be deleted before it lands, so the slot must never take effect."""
    log = replace(cluster.limits.log, trim_grace_s=4.0)
    cluster.limits = replace(cluster.limits, garbage=GarbageLimits(grace_s=4.0), log=log)
    client = await cluster.lead(kit.assignment())
    gateway = Gateway(cluster, kit)
    (first,) = await gateway.upload(kit.batch(b"a"))
    assert await send(client, kit, first) == (ErrorCode.none, 0)
    (second,) = await gateway.upload(kit.batch(b"b"))
    cluster.store.shut()
    answer = client.send(kit.produce_request({0: second}))
    leader = cluster.leaders.pop()
    with pytest.raises(FencedError, match="not written in time"):
        await leader.closed
    await leader.close()
    assert answer.cancelled(), "the connection is gone, and nothing was said"
    cluster.store.release()
    await cluster.start()
    assert await read(cluster, await cluster.client(), kit) == [b"a"]


@pytest.mark.parametrize("call", ["watch_assignment_changes", "register_leader"])
async def test_a_leader_that_resumes_with_an_overdue_slot_sends_no_heartbeat(cluster: Any, kit: Any, call: str) -> None:
    """The slot's timer has not counted the suspension, and a heartbeat would let the collector delete its uploads."""
    cluster.limits = replace(cluster.limits, leader=replace(cluster.limits.leader, register_backoff_s_max=0.001))
    client, controller = await cluster.lead(kit.assignment()), cluster.controller
    (reference,) = await Gateway(cluster, kit).upload(kit.batch(b"a"))
    cluster.store.shut()
    client.send(kit.produce_request({0: reference}))
    while not cluster.store.held:  # noqa: ASYNC110  (no event to wait for)
        await asyncio.sleep(0)
    leader, resumed_s = cluster.leaders.pop(), SystemClock().boottime() + HOUR_MS / 1000
    with (
        patch.object(SystemClock, "boottime", return_value=resumed_s),
        patch.object(controller, call, side_effect=AssertionError("a heartbeat")),
    ):
        await (controller.lose_watchers() if call == "register_leader" else controller.assign(kit.assignment()))
        with pytest.raises(FencedError, match="not written in time"):
            await leader.closed
    await leader.close()


async def test_the_bucket_is_consistent_and_every_batch_is_verified(cluster: Any, kit: Any) -> None:
    client = await cluster.lead(kit.assignment())
    gateway = Gateway(cluster, kit)
    used, unused = await gateway.upload(kit.batch(b"a"), kit.batch(b"b")), await gateway.upload(kit.batch(b"orphan"))
    for reference in used:
        assert (await send(client, kit, reference))[0] is ErrorCode.none
    states = await states_of_uploads(cluster)
    assert states == {key_of(used[0]): State.DATA, key_of(unused[0]): State.LOOSE}


async def test_garbage_collection_deletes_unreferenced_uploads(cluster: Any, kit: Any) -> None:
    client = await cluster.lead(kit.assignment())
    gateway = Gateway(cluster, kit)
    orphans = []
    for is_spread in (False, True):
        (reference,) = await gateway.upload(kit.batch(b"a"), is_spread=is_spread)
        assert (await send(client, kit, reference))[0] is ErrorCode.none
        orphans += await gateway.upload(kit.batch(b"orphan"), is_spread=is_spread)
    tools = {"clock": SystemClock(), "rng": Random(1), "limits": cluster.limits, "logger": role_logger("garbage")}
    served_ms = await store_now_ms(cluster.store)
    while_a_leader_is_down = await collect_garbage(LaterStore(cluster.store), led=(), served_ms=served_ms, **tools)
    assert not while_a_leader_is_down.deleted
    served_ms = await store_now_ms(LaterStore(cluster.store))
    collected = await collect_garbage(LaterStore(cluster.store), led=(), served_ms=served_ms, **tools)
    assert collected.reasons == {Reason.UNREFERENCED_UPLOAD: 2}
    for orphan in orphans:
        with pytest.raises(NotFoundError):
            await cluster.store.head(key_of(orphan))
    assert await read(cluster, client, kit) == [b"a", b"a"]
