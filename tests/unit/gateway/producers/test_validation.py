"""A gateway keeps malformed records from the leaders, without stalling its other clients."""

import threading
from dataclasses import replace
from random import Random

import lz4.frame
import pytest
from kio.schema.errors import ErrorCode

from raylog.gateway.producers import recompressor
from raylog.model.runtime.clock import SystemClock
from raylog.protocol.batches.batch import HEADER_BYTES, TRANSACTIONAL, read_header, with_records
from raylog.protocol.batches.compression import CODEC_NAMES, LZ4, NONE, ZSTD, has_kafkas_framing
from raylog.protocol.batches.records import Record, compressed, decode_records, encode_batch
from tests.harness.damaged_batches import MISFRAMED, damaged
from tests.unit.gateway.handlers.test_produce import log, produce
from tests.unit.gateway.producers.test_recompressor import MEGABYTE, batch, copied_bytes, errors, received


@pytest.fixture
def hold(monkeypatch):
    """Makes the jobs that match ``hold.applies`` wait in their thread until the test sets ``hold.finish``."""
    real = recompressor._outcome

    def gated(job):
        if gated.applies(job):
            gated.count += 1
            assert gated.finish.wait(30)
        return real(job)

    gated.applies, gated.count, gated.finish = lambda _: True, 0, threading.Event()
    monkeypatch.setattr(recompressor, "_outcome", gated)
    yield gated
    gated.finish.set()


@pytest.mark.long
@pytest.mark.parametrize("codec", CODEC_NAMES)
async def test_a_fault_is_found_however_many_correct_batches_precede_it(world, codec):
    leader = await world.leader(1, log())
    await world.topic("t", [1])
    client, rng, now_ms = await world.client(), Random(1), SystemClock().wall_ms()
    plain = encode_batch([Record(value=rng.randbytes(30_000), timestamp_ms=now_ms + n) for n in range(30)])
    good = compressed(plain, codec)
    for _ in range(10):
        await client.ask(produce({("t", 0): good}))
    response = await client.ask(produce({("t", 0): damaged(plain, "value overruns", codec, place=20)}))
    assert errors(response) == [ErrorCode.invalid_record]
    mistimed, _ = with_records(replace(read_header(good), max_timestamp_ms=now_ms + 5), good[HEADER_BYTES:])
    assert errors(await client.ask(produce({("t", 0): mistimed}))) == [ErrorCode.none]
    assert received(leader) == [good] * 11


@pytest.mark.parametrize("size", [2, 9], ids=["large", "oversized"])
async def test_a_fault_is_found_in_a_thread(world, size):
    leader = await world.leader(1, log())
    await world.topic("t", [1])
    client = await world.client()
    client.send(produce({("t", 0): damaged(batch(size * MEGABYTE), "padded", ZSTD)}), produce({("t", 0): batch(b"a")}))
    assert errors((await client.receive())[1]) + errors((await client.receive())[1]) == [ErrorCode.invalid_record, 0]
    assert received(leader) == [batch(b"a")]


@pytest.mark.parametrize("sizes", [[3], [1, 1], [9]])
async def test_a_request_that_expands_far_waits_for_a_thread_and_keeps_its_order(world, hold, sizes):
    leader = await world.leader(1, log())
    await world.topic("t", [1, 1])
    client, other, last = await world.client(), await world.client(), ("t", len(sizes) - 1)
    large = {("t", index): batch(size * MEGABYTE, LZ4) for index, size in enumerate(sizes)}
    client.send(produce(large), produce({last: batch(b"later")}))
    await world.until(lambda: hold.count)
    await other.ask(produce({last: batch(b"other")}))
    hold.finish.set()
    assert errors((await client.receive())[1]) + errors((await client.receive())[1]) == [0] * (len(sizes) + 1)
    assert (received(leader)[-3:], copied_bytes(world)) == ([batch(b"other"), large[last], batch(b"later")], 0)


@pytest.mark.parametrize("compression", ["producer", "lz4"])
async def test_bombs_on_many_connections_take_one_thread_and_delay_no_other_batch(world, hold, compression):
    hold.applies = lambda job: job.is_oversized
    await world.leader(1, log())
    await world.topic("t", [1], compression_type=compression)
    clients, bomb = [await world.client() for _ in range(4)], batch(9 * MEGABYTE, ZSTD)
    for client in clients:
        client.send(produce({("t", 0): bomb}))
    await world.until(lambda: hold.count)
    other = await world.client()
    for value in b"small", 3 * MEGABYTE:
        assert errors(await other.ask(produce({("t", 0): batch(value, ZSTD)}))) == [ErrorCode.none]
    assert hold.count == 1
    hold.finish.set()
    assert [errors((await client.receive())[1]) for client in clients] == [[ErrorCode.none]] * 4


async def test_slow_conversions_delay_no_validation(world, hold):
    hold.applies = lambda job: job.converts
    await world.leader(1, log())
    await world.topic("converted", [1], compression_type="gzip")
    await world.topic("t", [1])
    for _ in range(3):
        (await world.client()).send(produce({("converted", 0): batch(b"a")}))
    await world.until(lambda: hold.count == 2)
    assert errors(await (await world.client()).ask(produce({("t", 0): batch(3 * MEGABYTE, LZ4)}))) == [ErrorCode.none]


async def test_a_request_of_several_uncompressed_megabytes_needs_no_thread(world, hold):
    await world.leader(1, log())
    await world.topic("t", [1] * 3)
    response = await (await world.client()).ask(produce({("t", index): batch(MEGABYTE, NONE) for index in range(3)}))
    assert (errors(response), hold.count) == ([ErrorCode.none] * 3, 0)


async def test_a_batch_that_expands_beyond_the_limit_fails_alone(world, monkeypatch):
    monkeypatch.setattr(recompressor, "MAX_UNCOMPRESSED_BYTES", 2 << 20)
    await world.leader(1, log())
    await world.topic("t", [1, 1])
    request = produce({("t", 0): batch(3 * MEGABYTE, ZSTD), ("t", 1): batch(b"beside")})
    assert errors(await (await world.client()).ask(request)) == [ErrorCode.message_too_large, ErrorCode.none]


def assert_is_converted(stored, sent):
    header, original = read_header(stored), read_header(sent)
    assert has_kafkas_framing(header.codec, stored[HEADER_BYTES:])
    assert decode_records(stored) == decode_records(sent)
    assert (header.sequenced, header.transactional) == (original.sequenced, original.transactional)


@pytest.mark.parametrize("compression", ["producer", "lz4", "gzip"])
@pytest.mark.parametrize("value", [b"small", 2 * MEGABYTE], ids=["inline", "in a thread"])
async def test_framings_that_java_cannot_read_are_converted_in_order(world, compression, value):
    leader = await world.leader(1, log())
    await world.topic("t", [1], compression_type=compression)
    client, producer = await world.client(), {"producer_id": 7, "producer_epoch": 1, "attributes": TRANSACTIONAL}
    sent = [
        damaged(encode_batch([Record(value=value, timestamp_ms=5)], base_sequence=number, **producer), framing)
        for number, framing in enumerate(MISFRAMED)
    ]
    client.send(*(replace(produce({("t", 0): each}), transactional_id="payer") for each in sent))
    assert [errors((await client.receive())[1]) for _ in sent] == [[ErrorCode.none]] * len(sent)
    for stored, original in zip(received(leader), sent, strict=True):
        assert_is_converted(stored, original)


async def test_linked_blocks_that_just_fit_the_topics_limit_are_stored(world):
    plain = encode_batch([Record(value=Random(1).randbytes(40_000), timestamp_ms=5)] * 20, attributes=LZ4)
    sent, _ = with_records(read_header(plain), lz4.frame.compress(plain[HEADER_BYTES:], block_linked=True))
    leader = await world.leader(1, log())
    await world.topic("t", [1], max_message_bytes=str(len(sent)))
    assert errors(await (await world.client()).ask(produce({("t", 0): sent}))) == [ErrorCode.none]
    assert_is_converted(*received(leader), sent)


async def test_linked_blocks_that_expand_beyond_the_limit_are_rejected(make_world):
    world = await make_world(recompression_bytes_max=1 << 20)
    await world.leader(1, log())
    await world.topic("t", [1])
    request = produce({("t", 0): damaged(batch(2 * MEGABYTE), "linked lz4 blocks")})
    assert errors(await (await world.client()).ask(request)) == [ErrorCode.message_too_large]
