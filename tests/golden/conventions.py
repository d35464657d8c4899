"""The golden files of ``raylog.protocol.internal``. Each is one frame, with its size prefix."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from operator import attrgetter
from typing import Any
from uuid import UUID

import pyarrow as pa
from kio.schema.errors import ErrorCode

from raylog.leader.requests.listener import _encode
from raylog.protocol.fetch_codec import FetchResults, PartitionResult, Position, RawFetch, fetch_codec
from raylog.protocol.internal import connection, coordination, feed, reads, versions, writes
from raylog.protocol.internal.requests import read_leader_request
from raylog.protocol.kafka import groups, offsets, transactions
from raylog.protocol.produce_results import BatchResult
from raylog.protocol.transport.frame_compression import CompressingProtocol, is_compressed
from raylog.protocol.transport.frame_memory import BLOCK_BYTES, FrameMemory, encode_offer, is_offer
from raylog.protocol.transport.frame_references import Span, decode_reference
from raylog.protocol.values import ms
from raylog.protocol.wire import (
    RequestHead,
    decode_request,
    encode_request,
    read_response,
    request_head,
    response_correlation_id,
)
from raylog.storage.reads.read_plan import ObjectRange, decode_read_plan, encode_read_plan
from tests.golden.golden import Golden

ID = connection.FIRST_CORRELATION_ID + 7
TOPIC_ID = UUID("00112233-4455-6677-8899-aabbccddeeff")
ORIGIN = connection.Origin(b"gateway", 3)
SLOT = reads.SlotRead(42, 64, 1000)
FROM_LEADER = coordination.ClientContext(client_id="", host="", api_version=5, partition_count=50)
CLIENT = replace(FROM_LEADER, client_id="app/1", host="192.0.2.7")
FULL_CLIENT = replace(CLIENT, retention_ms=9, fresh_producer_id=1000, user="CN=a b/c", expected_partitions=(0, 49))
PRODUCER = {"producer_id": 1000, "producer_epoch": 3}

LIST_GROUPS = groups.ListGroupsRequest(states_filter=(), types_filter=())
COMMIT = offsets.OffsetCommitRequest(
    group_id="g",
    member_id="m",
    topics=(
        offsets.OffsetCommitRequestTopic(name=coordination.qualified("orders", TOPIC_ID), topic_id=None, partitions=()),
    ),
)
TOPICS = tuple(transactions.AddPartitionsToTxnTopic(name=name, partitions=(2,)) for name in ("orders", "unknown"))
VERIFY = transactions.AddPartitionsToTxnRequest(
    transactions=(
        transactions.AddPartitionsToTxnTransaction(transactional_id="t", verify_only=True, topics=TOPICS, **PRODUCER),
    )
)


def frame(name: str, write: Callable[[], Any] | None, read: Callable[[bytes], Any], value: Any) -> Golden:
    """``write`` returns bytes or buffers, and ``read`` gets the frame without its size prefix."""
    return Golden(
        file=f"internal-{name}.bin",
        section="Frames between roles",
        read=lambda data: read(data[4:]),
        value=value,
        write=None if write is None else lambda: joined(write()),
        has_version=False,
    )


_ROW = {"chain": 9, "index": 2, "records": b"batch", "starts_request": True, "timeout_ms": 30_000}
_ROWS: list[Any] = [
    _ROW | {"topic": "orders", "transactional_id": None, "version": 9},
    _ROW | {"topic": UUID(int=5), "transactional_id": "payer", "version": 13, "starts_request": False},
]
_RESULT = {"append_time_ms": -1, "base_offset": -1, "faults": (), "log_start_offset": -1, "message": None}
_RESULTS = [
    (8, _RESULT | {"error_code": ErrorCode.none, "append_time_ms": 1000, "base_offset": 50, "log_start_offset": 3}),
    (7, _RESULT | {"error_code": ErrorCode.invalid_record, "faults": ((1, "no key"),), "message": "Invalid."}),
]


def _batch_table() -> Any:
    table = writes.BatchTable(7)
    for row in _ROWS:
        table.add(writes.Row(**row))
    return table.encode()


def _read_batch_table(data: bytes) -> Any:
    first, rows = writes.decode_batches(data)
    return first, [{name: getattr(row, name) for name in _ROWS[0]} for row in rows]


def _result_table() -> bytes:
    table = writes.ResultTable(8)
    for number, values in _RESULTS:
        result = BatchResult(0, 0, 0)
        for name, value in values.items():
            setattr(result, name, value)
        table.add(number, result)
    return table.encode()


def _read_result_table(data: bytes) -> Any:
    found = writes.decode_results(data)
    return [(number, {name: getattr(result, name) for name in _RESULTS[0][1]}) for number, result in found]


def joined(written: Any) -> bytes:
    return written if isinstance(written, bytes) else b"".join(written)


def typed(*attributes: str) -> Callable[[bytes], Any]:
    """Return a function that decodes a request as a leader does, and returns its class name and these attributes."""
    return lambda data: attrgetter("__class__.__name__", *attributes)(decoded(data))


def decoded(data: bytes) -> Any:
    return read_leader_request(data, request_head(data))


def fetch(body: Any, client_id: str) -> Any:
    return encode_request(body, correlation_id=ID, client_id=client_id, version=versions.FETCH_BY_ID)


def to_coordinator(body: Any, client: Any = CLIENT, version: int | None = None) -> Any:
    version = version or versions.INTERNAL_VERSIONS[body.__api_key__]
    return encode_request(body, correlation_id=ID, client_id=client.packed(), version=version)


def write_memory_reference() -> Any:
    memory, content = FrameMemory(BLOCK_BYTES), memoryview(bytes(BLOCK_BYTES))
    memory.address = pa.py_buffer(content).address  # not every system has shared memory
    return memory.refer([b"head", content[8:108]])


def read_compressed(data: bytes) -> list[int | None]:
    async def inflate() -> list[int | None]:
        receiver = CompressingProtocol(max_frame_bytes=100)
        receiver.accept_compressed()
        return list(map(connection.decode_chain, receiver._split(receiver._inflate(data))))

    assert is_compressed(data)
    return asyncio.run(inflate())


def read_fetch(data: bytes) -> tuple[Any, ...]:
    request = decoded(data)
    (at,) = fetch_codec(request_head(data).api_version).decode_positions(request.body)
    return type(request).__name__, request.is_far, at.topic, at.partition, at.fetch_offset


def plain_fetch(name: str, write: Callable[[], Any] | None, topic: str | int, *, is_far: bool) -> Golden:
    return frame(name, write, read_fetch, ("LeaderFetch", is_far, topic, 2, 100))


def write_fetch_for_plans() -> Any:
    codec, body = fetch_codec(versions.FETCH_BY_ID), RawFetch(0, 0, 2**20, read_committed=True)
    body.topics = codec.encode_topics([Position(TOPIC_ID.int, 2, 100, 1000)])
    return codec.encode_request(body, reads.FarFetch.PLANS, ID)


_POLL = {"subscription": 2**52 + 1, "is_first": True, "is_far": False, "wait_ms": 500, "gap_ms": 10}
_POLL_REST = {"bytes_max": 2**20, "client_id": "app"}
_CHANGES = [
    {"key": (TOPIC_ID.int, 2), "offset": 100, "wants_records": True},
    {"key": (TOPIC_ID.int, 3), "offset": feed.NO_OFFSET, "wants_records": False},
]
_OFFSETS = {"leader_epoch": 5, "high_watermark": 110, "last_stable_offset": 105, "log_start_offset": 40}
_NO_RECORDS = {"first_offset": 110, "records": b"", "is_read_plan": False, "is_sparse": False, "aborted": ()}
_UPDATES: list[Any] = [
    _OFFSETS | _NO_RECORDS | {"first_offset": 100, "records": b"batches", "is_sparse": True, "aborted": [(1000, 90)]},
    _OFFSETS | _NO_RECORDS | {"first_offset": 101, "records": b"plan", "is_read_plan": True},
    _OFFSETS | _NO_RECORDS,
    _NO_RECORDS | dict.fromkeys([*_OFFSETS, "first_offset"], -1),
]


def write_feed_poll() -> Any:
    poll, body = feed.Poll(**_POLL), RawFetch(0, 0, 0, read_committed=False)
    for name, value in _POLL_REST.items():
        setattr(poll, name, value)
    poll.changes = [feed.Change(**change) for change in _CHANGES]
    body.poll = poll.encode()
    return fetch_codec(versions.FETCH_BY_ID).encode_request(body, "", ID)


def read_feed_poll(data: bytes) -> tuple[Any, ...]:
    """For the general codec, and so for leaders of earlier releases, it must be a Fetch that does not wait."""
    poll, plain = decoded(data), decode_request(data)[1]
    changes = [{name: getattr(change, name) for name in _CHANGES[0]} for change in poll.changes]
    return {name: getattr(poll, name) for name in _POLL | _POLL_REST}, changes, plain.topics, plain.max_wait


def write_feed_updates() -> Any:
    response = feed.Updates(feed.OK, 12, 8)
    for partition, values in enumerate(_UPDATES):
        response.updates.append(update := feed.Update((TOPIC_ID.int, partition)))
        for name, value in values.items():
            setattr(update, name, value)
    return _encode(RequestHead(1, versions.FETCH_BY_ID, ID, "", 0), response)


def read_feed_updates(data: bytes) -> tuple[Any, ...]:
    response = feed.decode_updates(data)
    assert [each.key for each in response.updates] == [(TOPIC_ID.int, number) for number in range(len(_UPDATES))]
    updates = [{name: getattr(each, name) for name in _UPDATES[0]} for each in response.updates]
    return response_correlation_id(data), response.status, response.number, response.gap_ms_max, updates


def feed_status(name: str, status: int) -> Golden:
    return frame(name, partial(feed.Updates(status).encode, ID), lambda data: feed.decode_updates(data).status, status)


def write_plan_and_error() -> Any:
    planned, results = PartitionResult(2), FetchResults()
    planned.records, planned.is_read_plan = encode_read_plan([ObjectRange("object", 0, 1000, 100, 109)]), True
    results.add(TOPIC_ID.int, planned)
    results.add(TOPIC_ID.int, PartitionResult(3, error_code=ErrorCode.not_leader_or_follower))
    return _encode(RequestHead(1, versions.FETCH_BY_ID, ID, "", 0), results)


def plan_and_error(name: str, write: Callable[[], Any] | None, key: str) -> Golden:
    def read(data: bytes) -> tuple[Any, ...]:
        planned = read_response(1, versions.FETCH_BY_ID, data).responses[0].partitions[0]
        (at,) = decode_read_plan(planned.records)
        return response_correlation_id(data), planned.preferred_read_replica, at.key

    return frame(name, write, read, (ID | connection.PLAN_BIT | connection.ERROR_BIT, -2, key))


def write_sparse_records() -> Any:
    sparse, results = PartitionResult(2), FetchResults()
    sparse.records, sparse.is_sparse = b"batches", True
    results.add(TOPIC_ID.int, sparse)
    return _encode(RequestHead(1, versions.FETCH_BY_ID, ID, "", 0), results)


def read_sparse_records(data: bytes) -> tuple[Any, ...]:
    """The general codec, which earlier releases use, must ignore the tag."""
    (result,) = fetch_codec(versions.FETCH_BY_ID).decode_response(data).values()
    return result.is_sparse, bytes(read_response(1, versions.FETCH_BY_ID, data).responses[0].partitions[0].records)


def join(name: str, asked: coordination.JoinsInSource) -> Golden:
    body = transactions.InitProducerIdRequest(transactional_id="t", transaction_timeout=ms(0), **PRODUCER)
    client = replace(FROM_LEADER, client_id=asked.packed(), api_version=versions.JOIN_IN_SOURCE)
    return frame(name, partial(to_coordinator, body, client, client.api_version), typed("asked"), ("SourceJoin", asked))


def write_wait_report() -> Any:
    body = transactions.DescribeTransactionsRequest(transactional_ids=("t",), waited_ms=800, window_ms=900, **PRODUCER)
    return to_coordinator(body, FROM_LEADER)


def write_timeouts_request() -> Any:
    body = transactions.ListTransactionsRequest(state_filters=(), producer_id_filters=(), timed_out_within_ms=60_000)
    return to_coordinator(body)


def write_timeouts_response() -> Any:
    state = transactions.ListedTransaction(
        transactional_id="t", producer_id=1000, transaction_state="Empty", exceeded_timeout_ms=900, timed_out_ago_ms=5
    )
    body = transactions.ListTransactionsResponse(
        throttle_time=ms(0), error_code=ErrorCode.none, unknown_state_filters=(), transaction_states=(state,)
    )
    return _encode(RequestHead(66, 1, ID, "", 0), body)


def read_timeouts_response(data: bytes) -> tuple[int, int]:
    (state,) = read_response(66, 1, data).transaction_states
    return state.exceeded_timeout_ms, state.timed_out_ago_ms


CONVENTIONS = [
    frame("greeting", lambda: connection.GREETING, response_correlation_id, connection.GREETING_ID),
    frame("memory-offer", lambda: encode_offer("/proc/1/fd/9 1:2", ID), is_offer, value=True),
    frame(
        "memory-reference",
        write_memory_reference,
        lambda data: list(decode_reference(data[6:])),
        [b"head", Span(8, 100)],
    ),
    frame("origin", lambda: connection.encode_origin(ORIGIN), connection.decode_origin, ORIGIN),
    frame("compressed-chains", None, read_compressed, [8, 9]),  # builds of zlib compress differently
    frame("batch-table", _batch_table, _read_batch_table, (7, _ROWS)),
    frame("result-table", _result_table, _read_result_table, _RESULTS),
    frame("chain", lambda: connection.encode_chain(9), connection.decode_chain, 9),
    frame(
        "failure",
        lambda: connection.encode_failure(ID, ErrorCode.message_too_large),
        lambda data: connection.decode_failure(data).error_code,
        ErrorCode.message_too_large,
    ),
    frame(
        "ping-with-offer",
        lambda: connection.encode_ping(ID | connection.OFFER_BIT),
        typed("topics"),
        ("OffsetForLeaderEpochRequest", ()),
    ),
    # Earlier releases have a subscription for each consumer. Their polls and tail reads are now plain fetches.
    plain_fetch("poll", None, "orders", is_far=False),
    plain_fetch("poll-that-may-park", None, TOPIC_ID.int, is_far=False),
    plain_fetch("poll-for-plans", None, TOPIC_ID.int, is_far=True),
    plain_fetch("poll-for-bounds", None, TOPIC_ID.int, is_far=True),
    plain_fetch("tail-read", None, TOPIC_ID.int, is_far=False),
    plan_and_error("plan-and-error", None, f"\x003/{TOPIC_ID.hex}/2/5"),
    frame("sparse-records", None, read_sparse_records, (True, b"batches")),
    plain_fetch("fetch-for-plans", write_fetch_for_plans, TOPIC_ID.int, is_far=True),
    plan_and_error("plan-and-error-without-session", write_plan_and_error, "object"),
    frame("sparse-records-without-session", write_sparse_records, read_sparse_records, (True, b"batches")),
    frame("feed-poll", write_feed_poll, read_feed_poll, (_POLL | _POLL_REST, _CHANGES, (), ms(0))),
    frame("feed-updates", write_feed_updates, read_feed_updates, (ID, feed.OK, 12, 8, _UPDATES)),
    feed_status("feed-lost", feed.LOST),
    feed_status("feed-declined", feed.DECLINED),
    frame("slot-read", lambda: fetch(reads.slot_request(SLOT), reads.FarFetch.SLOT), decoded, SLOT),
    frame(
        "client-context",
        lambda: to_coordinator(LIST_GROUPS, FULL_CLIENT),
        typed("client"),
        ("CoordinatorRequest", FULL_CLIENT),
    ),
    frame(
        "offset-commit",
        lambda: to_coordinator(COMMIT),
        lambda data: [(topic.name, topic.topic_id) for topic in decoded(data).body.topics],
        [("orders", TOPIC_ID)],
    ),
    frame(
        "verification",
        lambda: to_coordinator(VERIFY, replace(FROM_LEADER, client_id=coordination.pack_topic_ids([TOPIC_ID.hex, ""]))),
        typed("topic_ids"),
        ("Verification", [TOPIC_ID.hex, ""]),
    ),
    join("join-partition", coordination.JoinsInSource("old", ("orders", 2), only_if_begun=True)),
    join("join-group", coordination.JoinsInSource("old", "g")),
    frame(
        "wait-report",
        write_wait_report,
        typed("body.producer_id", "body.producer_epoch", "body.waited_ms", "body.window_ms"),
        ("WaitReport", 1000, 3, 800, 900),
    ),
    frame(
        "timeouts-request", write_timeouts_request, typed("body.timed_out_within_ms"), ("CoordinatorRequest", 60_000)
    ),
    frame("timeouts-response", write_timeouts_response, read_timeouts_response, (900, 5)),
]
