"""Compiled modules inline their constants, so only a frame that really is large takes the path for large messages."""

from dataclasses import replace
from random import Random

import pytest

from raylog.protocol import guard
from raylog.protocol.wire import (
    decode_request,
    decode_response,
    encode_request,
    encode_response,
    request_schema,
    response_schema,
)
from tests.unit.protocol.test_wire import example, frame_of


def with_large_records(topics, field):
    records = Random(0).randbytes(guard._LARGE_BYTES)
    return tuple(
        replace(topic, **{field: tuple(replace(part, records=records) for part in getattr(topic, field))})
        for topic in topics
    )


@pytest.mark.parametrize("version", range(3, 14))
def test_the_records_of_a_produce_request_are_views_of_its_frame(version):
    request = example(request_schema(0, version), 2)
    request = replace(request, topic_data=with_large_records(request.topic_data, "partition_data"))
    frame = frame_of(encode_request(request, correlation_id=1))
    _, decoded = decode_request(frame)
    assert decoded == request
    assert [part.records.obj is frame for topic in decoded.topic_data for part in topic.partition_data] == [True] * 4


@pytest.mark.parametrize("version", range(4, 18))
def test_the_records_of_a_fetch_response_are_views_of_its_frame(version):
    response = example(response_schema(1, version), 2)
    response = replace(response, responses=with_large_records(response.responses, "partitions"))
    frame = frame_of(encode_response(1, response))
    _, decoded = decode_response(1, version, frame)
    assert decoded == response
    assert [part.records.obj is frame for topic in decoded.responses for part in topic.partitions] == [True] * 4
