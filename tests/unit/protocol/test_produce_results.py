"""Tables carry every batch and result unchanged, and directly encoded responses equal those of Kafka's codec."""

from contextlib import suppress
from random import Random
from uuid import UUID

import pytest
from kio.schema.errors import ErrorCode

from raylog.gateway.handlers import served_apis
from raylog.model.errors import InvalidError
from raylog.protocol.batches.record_scan import RecordSummary
from raylog.protocol.internal.writes import BatchTable, ResultTable, Row, decode_batches, decode_results
from raylog.protocol.produce_results import BatchResult, ProducedBatch, failure, produce_response
from raylog.protocol.topic_produce import FIRST_VERSION_WITH_TOPIC_IDS, PRODUCE
from raylog.protocol.wire import encode_response, read_response
from tests.harness.batch_tables import result_of

API = served_apis()[PRODUCE]
ROW_FIELDS = ("chain", "index", "records", "starts_request", "timeout_ms", "topic", "transactional_id", "version")
RESULT_FIELDS = ("append_time_ms", "base_offset", "error_code", "faults", "log_start_offset", "message")


def values(entity, names):
    return [getattr(entity, name) for name in names]


def summary_of(row):
    return row.summary and values(row.summary, RecordSummary.__slots__)


def success(rng):
    return BatchResult(rng.getrandbits(63), rng.choice((-1, rng.getrandbits(30) * 1000)), rng.getrandbits(63))


def row(rng):
    return Row(
        rng.choice(("t", "n" * 249, UUID(int=rng.getrandbits(128)))),
        rng.getrandbits(31),
        rng.randbytes(rng.choice((0, 70, 4096, 4097))),
        chain=rng.getrandbits(31),
        version=rng.randint(3, 13),
        timeout_ms=rng.getrandbits(31),
        transactional_id=rng.choice((None, None, "", "é", "x" * 32_767)),
        starts_request=rng.random() < 0.5,
        summary=rng.choice((None, RecordSummary(rng.getrandbits(64) - 2**63, rng.random() < 0.5))),
    )


def table_of(rows, first=0):
    table = BatchTable(first)
    for one in rows:
        table.add(one)
    frame = b"".join(table.encode())
    assert int.from_bytes(frame[:4]) == len(frame) - 4
    return frame[4:]


@pytest.mark.parametrize("version", range(API.min_version, API.max_version + 1))
def test_a_response_without_errors_equals_that_of_the_codec(version):
    rng, batches = Random(version), []
    for size in (1, 126, 127):
        topic = UUID(int=size) if version >= FIRST_VERSION_WITH_TOPIC_IDS else "n" * size
        batches += [ProducedBatch(topic, rng.getrandbits(31)) for _ in range(size)]
    for batch in batches:
        batch.result = success(rng)
    frame = produce_response(version, batches)
    response = read_response(PRODUCE, version, frame)
    assert b"".join(encode_response(0, response, version))[4:] == frame
    names = [name for name in RESULT_FIELDS if version >= 5 or name != "log_start_offset"]
    assert [
        (topic.name or topic.topic_id, part.index, values(result_of(part), names))
        for topic in response.responses
        for part in topic.partition_responses
    ] == [(batch.topic, batch.index, values(batch.result, names)) for batch in batches]


@pytest.mark.parametrize("form", [bytes, memoryview])
def test_rows_arrive_unchanged(form):
    for rng in map(Random, range(50)):
        rows, first = [row(rng) for _ in range(rng.randint(1, 5))], rng.getrandbits(60)
        number, found = decode_batches(form(table_of(rows, first)))
        assert (number, [values(one, ROW_FIELDS) for one in found]) == (
            first,
            [values(one, ROW_FIELDS) for one in rows],
        )
        assert list(map(summary_of, found)) == list(map(summary_of, rows))


def test_a_damaged_table_raises_only_invalid_error():
    for rng in map(Random, range(300)):
        frame = bytearray(table_of([row(rng), row(rng)]))
        with pytest.raises(InvalidError):
            decode_batches(bytes(frame[: rng.randrange(13, len(frame))]))
        frame[rng.randrange(1, 50)] = rng.randrange(256)
        with suppress(InvalidError):
            decode_batches(bytes(frame))


def test_results_arrive_unchanged_in_any_order():
    rng, faulty = Random(1), failure(ErrorCode.invalid_record, "é")
    faulty.faults = ((0, "no key"), (7, ""))
    kinds = faulty, failure(ErrorCode.unknown_server_error), failure(ErrorCode.request_timed_out, "")
    results = [(number, rng.choice((success(rng), *kinds))) for number in rng.sample(range(2**40, 2**40 + 99), 50)]
    table = ResultTable(results[0][0])
    for number, result in results:
        table.add(number, result)
    found = decode_results(table.encode()[4:])
    assert [(n, values(one, RESULT_FIELDS)) for n, one in found] == [(n, values(r, RESULT_FIELDS)) for n, r in results]
