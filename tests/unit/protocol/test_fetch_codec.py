"""The codec for Fetch messages between roles agrees with the general one, in every version."""

from dataclasses import replace
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st
from kio.schema.errors import ErrorCode

from raylog.model.errors import InvalidError
from raylog.protocol.fetch_codec import FetchResults, PartitionResult, fetch_codec
from raylog.protocol.gather import RecordsParts, in_memory
from raylog.protocol.kafka.records import (
    AbortedTransaction,
    DivergingEpoch,
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    ForgottenTopic,
    PartitionData,
)
from raylog.protocol.values import NO_THROTTLE, ms
from raylog.protocol.wire import encode_request, encode_response, read_request, request_head

VERSIONS = st.integers(4, 18)
NUMBERS = st.integers(-1, 2**31 - 1)
OFFSETS = st.integers(-1, 2**63 - 1)
TOPICS = [{"topic": "t", "topic_id": UUID(int=2**127 + 5)}, {"topic": "é" * 200, "topic_id": None}]
WANTED = st.builds(
    FetchPartition,
    partition=NUMBERS,
    current_leader_epoch=NUMBERS,
    fetch_offset=OFFSETS,
    last_fetched_epoch=NUMBERS,
    log_start_offset=OFFSETS,
    replica_directory_id=st.sampled_from([None, None, UUID(int=9)]),
    high_watermark=st.just(2**63 - 1),
    partition_max_bytes=NUMBERS,
)
ABORTED = st.builds(AbortedTransaction, producer_id=OFFSETS, first_offset=OFFSETS)


@st.composite
def results(draw):
    aborted = draw(st.none() | st.lists(ABORTED, max_size=3).map(tuple))
    error = draw(st.sampled_from([ErrorCode.none, ErrorCode.none, ErrorCode.offset_out_of_range]))
    result = PartitionResult(draw(NUMBERS), draw(OFFSETS), draw(OFFSETS), draw(OFFSETS), aborted, error)
    result.records = draw(st.sampled_from([b"", b"x", bytes(9000), RecordsParts(), RecordsParts([b"a", bytes(200)])]))
    result.is_read_plan = draw(st.booleans())
    result.diverging_epoch = draw(st.sampled_from([None, None, DivergingEpoch(epoch=3, end_offset=2**40)]))
    return result


RESULTS = st.lists(st.lists(results(), min_size=1, max_size=3, unique_by=lambda result: result.index), max_size=2)


def as_message(result):
    return PartitionData(
        partition_index=result.index,
        error_code=result.error_code,
        high_watermark=result.high_watermark,
        last_stable_offset=result.last_stable_offset,
        log_start_offset=result.log_start_offset,
        diverging_epoch=result.diverging_epoch or DivergingEpoch(),
        aborted_transactions=result.aborted_transactions,
        preferred_read_replica=-2 if result.is_read_plan else -1,
        records=result.records,
    )


def frame_of(version, by_topic):
    topics = tuple(
        FetchableTopicResponse(**topic, partitions=tuple(map(as_message, own)))
        for topic, own in zip(TOPICS, by_topic, strict=False)
    )
    response = FetchResponse(throttle_time=NO_THROTTLE, error_code=ErrorCode.none, responses=topics)
    return b"".join(in_memory(encode_response(1, response, version)))[4:]


def sent_fields(result, version):
    records = result.records.join() if isinstance(result.records, RecordsParts) else bytes(result.records)
    return (
        result.error_code,
        result.high_watermark,
        result.last_stable_offset,
        result.log_start_offset if version >= 5 else -1,
        result.aborted_transactions,
        result.diverging_epoch if version >= 12 else None,
        records,
    )


def request_frame(version, by_topic, isolation_level=0):
    request = FetchRequest(
        max_wait=ms(500),
        min_bytes=2,
        max_bytes=3,
        isolation_level=isolation_level,
        session_id=4,
        session_epoch=5,
        topics=tuple(FetchTopic(**topic, partitions=tuple(own)) for topic, own in zip(TOPICS, by_topic, strict=False)),
        forgotten_topics_data=tuple(ForgottenTopic(**topic, partitions=(-6, 7)) for topic in TOPICS),
        rack_id="east",
    )
    return b"".join(encode_request(request, correlation_id=7, client_id="é", version=version))[4:]


@given(VERSIONS, st.lists(st.lists(WANTED, min_size=1, max_size=3), max_size=2), st.integers(0, 1))
def test_a_request_keeps_all_but_followers_fields_and_forgotten_topics_on_the_way_to_a_leader(
    version, by_topic, isolation_level
):
    codec, frame = fetch_codec(version), request_frame(version, by_topic, isolation_level)
    request = codec.decode_request(frame, request_head(frame).body_start)
    positions = codec.decode_positions(request)
    log_starts = [part.log_start_offset if version >= 5 else -1 for own in by_topic for part in own]
    assert [position.log_start_offset for position in positions] == log_starts
    onward = fetch_codec(max(12, version))
    request.topics = onward.encode_topics(positions)
    sent = b"".join(onward.encode_request(request, "é", 7))[4:]
    untagged = [[replace(part, replica_directory_id=None, log_start_offset=-1) for part in own] for own in by_topic]
    expected = request_frame(version, untagged, isolation_level)
    in_session = read_request(expected, request_head(expected))
    assert read_request(sent, request_head(sent)) == replace(in_session, forgotten_topics_data=())
    assert [number for _, number in request.forgotten] == ([-6, 7] * len(TOPICS) if version >= 7 else [])


@pytest.mark.parametrize("version", [4, 7, 11, 12, 18])
def test_a_truncated_request_is_invalid(version):
    frame = request_frame(version, [[FetchPartition(partition=1, fetch_offset=2, partition_max_bytes=3)]])
    start = request_head(frame).body_start
    for size in range(start, len(frame)):
        with pytest.raises(InvalidError):
            fetch_codec(version).decode_request(frame[:size], start)


@given(VERSIONS, RESULTS)
def test_responses_equal_the_general_codecs_and_are_read_back(version, by_topic):
    codec, frame = fetch_codec(version), frame_of(version, by_topic)
    keys = [topic["topic"] if version < 13 else topic["topic_id"] and topic["topic_id"].int for topic in TOPICS]
    response = FetchResults()
    for key, own in zip(keys, by_topic, strict=False):
        for result in own:
            response.add(key, result)
    assert b"".join(codec.encode_response(1, response)) == len(frame).to_bytes(4, "big") + frame
    assert {key: sent_fields(result, version) for key, result in codec.decode_response(frame).items()} == {
        (key, result.index): sent_fields(result, version)
        for key, own in zip(keys, by_topic, strict=False)
        for result in own
    }


@pytest.mark.parametrize("version", [4, 11, 12, 18])
def test_a_truncated_response_is_invalid(version):
    result = PartitionResult(1, 2, 3, 4, (AbortedTransaction(producer_id=1, first_offset=2),)).with_records(b"abc")
    frame = frame_of(version, [[result]])
    for size in range(len(frame)):
        with pytest.raises(InvalidError):
            fetch_codec(version).decode_response(frame[:size])


@pytest.mark.parametrize("wrap", [bytes, memoryview])
@pytest.mark.parametrize("size", [126, 127, 4095, 4096, 16_382, 16_383])
def test_records_are_read_back_at_the_sizes_where_their_encoding_changes(size, wrap):
    codec, response = fetch_codec(16), FetchResults()
    response.add(1, PartitionResult(0).with_records(b"x" * size))
    frame = wrap(b"".join(codec.encode_response(1, response))[4:])
    assert codec.decode_response(frame)[1, 0].records == b"x" * size
