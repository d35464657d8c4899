"""Each message has one class, which reads and writes every version as kio does."""

from typing import Any

import pytest

from raylog.protocol.kafka import request_class, response_class
from raylog.protocol.wire import (
    encode_request,
    encode_response,
    read_request,
    read_response,
    request_head,
    request_schema,
    response_schema,
)
from tests.unit.protocol.test_wire import REQUESTS, RESPONSES, example, frame_of

pytestmark = pytest.mark.long


@pytest.mark.parametrize(("key", "version"), REQUESTS)
def test_a_request_of_any_version_decodes_to_its_message_class_and_round_trips(key: int, version: int) -> None:
    for elements in (0, 2):
        frame = frame_of(encode_request(example(request_schema(key, version), elements), correlation_id=7))
        request = read_request(frame, request_head(frame))
        assert isinstance(request, request_class(key))
        assert frame_of(encode_request(request, correlation_id=7, version=version)) == frame


@pytest.mark.parametrize(("key", "version"), RESPONSES)
def test_a_response_of_any_version_decodes_to_its_message_class_and_round_trips(key: int, version: int) -> None:
    for elements in (0, 2):
        frame: Any = frame_of(encode_response(7, example(response_schema(key, version), elements)))
        response = read_response(key, version, frame)
        assert isinstance(response, response_class(key))
        assert frame_of(encode_response(7, response, version)) == frame
