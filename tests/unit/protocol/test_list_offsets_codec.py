"""The ListOffsets codec agrees with kio in every version, also about which requests are malformed."""

from dataclasses import replace
from random import Random
from unittest.mock import patch

import pytest
from kio.schema.errors import ErrorCode

from raylog.model.errors import InvalidError
from raylog.protocol import list_offsets_codec as module
from raylog.protocol.guard import MAX_ELEMENTS
from raylog.protocol.list_offsets_codec import STEP_PARTITIONS, TopicEntries, in_steps, list_offsets_codec
from raylog.protocol.messages import request_of
from raylog.protocol.values import ms
from raylog.protocol.wire import encode_request, encode_response, read_request, read_response, request_head

pytestmark = pytest.mark.parametrize("version", range(1, 12))


def frame_of(version, counts):
    parts = [{"partition_index": n, "current_leader_epoch": n - 1, "timestamp": (n << 40) - 2} for n in range(200)]
    topics = [{"name": name, "partitions": parts[:count]} for name, count in counts.items()]
    request = request_of(2, 11, replica_id=-1, isolation_level=1, topics=topics, timeout=ms(7000))
    return b"".join(encode_request(request, correlation_id=5, client_id="é", version=version))[4:]


def decoded(frame):
    head = request_head(frame)
    return list_offsets_codec(head.api_version).decode_request(frame, head)


def encoded(queries, topics=None):
    return b"".join(queries.codec.encode_request(queries, topics or queries.topics, "é", 5))[4:]


def test_requests(version):
    frame = frame_of(version, {"": 1, "ü" * 100: 0, "a" * 126: 126, "b" * 127: 127})
    with patch.object(module, "read_request", None):
        queries = decoded(frame)
    assert [(topic.name, queries.codec.decode_queries(topic)) for topic in queries.topics] == [
        (topic.name, [(part.partition_index, part.current_leader_epoch, part.timestamp) for part in topic.partitions])
        for topic in read_request(frame, request_head(frame)).topics
    ]
    assert (queries.read_committed, queries.timeout_ms) == (version >= 2, 7000 if version >= 10 else 30_000)
    assert encoded(queries) == frame


def test_responses(version):
    codec = list_offsets_codec(version)
    entries = codec.encode_result(7, 1 << 41, 1 << 62, 3) + codec.encode_error(8, ErrorCode.corrupt_message)
    frame = b"".join(encode_response(5, codec.response([TopicEntries("ü", entries)]), version))[4:]
    response = read_response(2, version, frame)
    found, failed = response.topics[0].partitions
    assert (found.partition_index, found.error_code, found.timestamp, found.offset) == (7, 0, 1 << 41, 1 << 62)
    assert found.leader_epoch == (3 if version >= 4 else -1)
    assert failed == replace(found, partition_index=8, error_code=2, timestamp=-1, offset=-1, leader_epoch=-1)
    assert b"".join(encode_response(5, response, version))[4:] == frame

    (topic,) = codec.decode_response(frame)
    assert (topic.name, topic.entries) == ("ü", entries)
    assert (codec.error_codes(topic), codec.decode_offsets(topic)) == ([ErrorCode.corrupt_message], {7: 1 << 62})
    with pytest.raises(InvalidError):
        codec.decode_response(frame[:-3])


def test_damaged_requests_and_tagged_fields(version):
    frame, rng = frame_of(version, {"a": 2, "b": 1}), Random(version)
    head = request_head(frame)
    for at in range(head.body_start, len(frame)):
        changes = [b"\0", b"\xff", rng.randbytes(1), b"\x01\x09\x01x"]  # the last is an unknown tagged field
        for damaged in [frame[:at], *(frame[:at] + change + frame[at + 1 :] for change in changes)]:
            try:
                expected = list_offsets_codec(version).queries_of(read_request(damaged, head))
            except InvalidError:
                with pytest.raises(InvalidError):
                    decoded(damaged)
            else:
                assert encoded(decoded(damaged)) == encoded(expected)


def test_a_large_topic_is_handled_in_steps_up_to_the_element_limit(version):
    queries = decoded(frame_of(version, {"t": 1}))
    entry = queries.topics[0].entries
    topics = decoded(encoded(queries, [TopicEntries("t", entry * 100_000)])).topics
    counts = [sum(len(topic.entries) for topic in step) // len(entry) for step in in_steps(topics, len(entry))]
    assert (sum(counts), max(counts)) == (100_000, STEP_PARTITIONS)
    with pytest.raises(InvalidError, match="array elements"):
        decoded(encoded(queries, [TopicEntries("t", entry * MAX_ELEMENTS)]))
