"""Encodes a handler's response for a client, with the error codes that the client's API version expects."""

import math
from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import fields, is_dataclass, replace
from typing import Any, Final

from kio.schema.errors import ErrorCode
from kio.static.protocol import Payload

from raylog.gateway.authentication.mechanisms import RAW_TOKEN, encode_raw_token
from raylog.gateway.clients.api_errors import API_ERRORS
from raylog.gateway.fetch.responses import FetchOutcome
from raylog.gateway.registry import Api, EncodedResponse, Response
from raylog.protocol.error_codes import error_codes
from raylog.protocol.fetch_codec import SHARE_FETCH_KEY
from raylog.protocol.gather import Part
from raylog.protocol.topic_produce import PRODUCE
from raylog.protocol.transport.frame_memory import SIZE_BYTES
from raylog.protocol.values import ms
from raylog.protocol.wire import RequestHead, encode_response, read_response, with_correlation_id, with_throttle_time


def translate_errors(api_key: int, api_version: int, response: Payload) -> tuple[Payload, set[ErrorCode]]:
    """Translate a response's error codes for the client's API version (``gateway.clients.api_errors``).

    Return the translated response and the set of its error codes other than NONE.
    """
    codes = error_codes(response)
    if not codes:
        return response, codes
    sent = {code: API_ERRORS[api_key].sent(code, api_version) for code in codes}
    if any(code is not sent[code] for code in codes):
        response = _with_codes(response, sent)
    return response, set(sent.values())


def _with_codes(entity: Any, sent: Mapping[ErrorCode, ErrorCode]) -> Any:
    values: dict[str, Any] = {}
    for field in fields(entity):
        value = getattr(entity, field.name)
        if field.metadata.get("kafka_type") == "error_code":
            values[field.name] = sent.get(value, value)
        elif isinstance(value, tuple) and any(map(is_dataclass, value)):
            values[field.name] = tuple([_with_codes(each, sent) if is_dataclass(each) else each for each in value])
    return replace(entity, **values) if values else entity


BUFFERS: Final = (bytes, memoryview, bytearray)
"""The types of a response that is already encoded, such as a frame from a leader."""
NO_ERRORS: Final[AbstractSet[ErrorCode]] = frozenset()
_OF_ANY_SIZE: Final = frozenset({PRODUCE, 3, SHARE_FETCH_KEY})
"""Produce, Metadata and ShareFetch, whose responses the request, the cluster's partitions and the fetch size bound."""


def encode_for_client(
    api: Api, head: RequestHead, response: Payload | EncodedResponse | FetchOutcome | None, bytes_max: int = 0
) -> tuple[Sequence[Part], AbstractSet[ErrorCode]]:
    """Encode a handler's response, and return the buffers and its error codes. A response of None has no buffers.

    If the request's version is too new, the response uses the oldest version, which the client understands (KIP-511).
    Raises TooLargeError if ``bytes_max`` is set, and the response exceeds it.
    """
    if isinstance(response, FetchOutcome):
        return _encode_fetch(head, response, 0)
    if response is None:
        return (), NO_ERRORS
    if isinstance(response, EncodedResponse):
        if not response.codes or _has_only_expected_codes(head, response):
            return with_correlation_id(response.frame, head.correlation_id, request=False), response.codes
        return encode_for_client(api, head, read_response(head.api_key, head.api_version, response.frame))
    sent, codes = translate_errors(head.api_key, head.api_version, response)
    if head is RAW_TOKEN:
        return encode_raw_token(sent), codes
    version = head.api_version if head.api_version <= api.max_version else api.min_version
    return encode_response(head.correlation_id, sent, version, 0 if api.key in _OF_ANY_SIZE else bytes_max), codes


def encode_throttled(api: Api, head: RequestHead, response: Response, throttle_s: float) -> Sequence[Part]:
    """Encode a response with its throttle time: how long the gateway will not read from the client (KIP-219).

    Some APIs and old versions have no field for it. Their clients only notice the delay.
    """
    throttle_ms = math.ceil(throttle_s * 1000)
    if isinstance(response, FetchOutcome):
        return _encode_fetch(head, response, throttle_ms)[0]
    entity: Any = response
    if isinstance(response, EncodedResponse) and _has_only_expected_codes(head, response):
        entity = response.frame
    elif isinstance(response, EncodedResponse):
        entity = read_response(head.api_key, head.api_version, response.frame)
    if isinstance(entity, BUFFERS):
        frame = with_throttle_time(head.api_key, head.api_version, entity, throttle_ms)
        if frame is not None:
            return with_correlation_id(frame, head.correlation_id, request=False)
        entity = read_response(head.api_key, head.api_version, entity)
    if hasattr(entity, "throttle_time"):
        entity = replace(entity, throttle_time=ms(throttle_ms))
    return encode_for_client(api, head, entity)[0]


def _has_only_expected_codes(head: RequestHead, response: EncodedResponse) -> bool:
    return all(API_ERRORS[head.api_key].sent(code, head.api_version) is code for code in response.codes)


def _encode_fetch(head: RequestHead, outcome: FetchOutcome, throttle_ms: int) -> tuple[list[Part], set[ErrorCode]]:
    return outcome.encode(lambda code: API_ERRORS[head.api_key].sent(code, head.api_version), throttle_ms)


def decode_for_change(head: RequestHead, buffers: Sequence[Any]) -> Any:
    """Decode a response that is ready to be sent, and has no file ranges."""
    return read_response(head.api_key, head.api_version, b"".join(buffers)[SIZE_BYTES:])
