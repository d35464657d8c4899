"""Encodes a connection's responses with error codes that the client expects, and keeps them in request order.

Handlers may finish in any order. Each request has an entry in a queue, and completed entries are sent from the front of
the queue. A request without a response (acks=0) also keeps its entry until it completes, so that its bytes count as in
flight and later responses stay in order.
"""

import asyncio
import math
from collections import deque
from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, fields, is_dataclass, replace
from typing import Any, Final

from kio.schema.errors import ErrorCode
from kio.static.protocol import Payload

from raylog.gateway.authentication.mechanisms import RAW_TOKEN, encode_raw_token
from raylog.gateway.clients.api_errors import API_ERRORS
from raylog.gateway.registry import Api, Response
from raylog.protocol.error_codes import error_codes
from raylog.protocol.gather import Part
from raylog.protocol.values import ms
from raylog.protocol.wire import RequestHead, encode_response, read_response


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
        elif isinstance(value, tuple) and value and is_dataclass(value[0]):
            values[field.name] = tuple([_with_codes(element, sent) for element in value])
    return replace(entity, **values) if values else entity


BUFFERS: Final = (bytes, memoryview, bytearray)
"""The types of a response that is already encoded, such as a frame from a leader."""
_NO_ERRORS: Final[AbstractSet[ErrorCode]] = frozenset()


def encode_for_client(
    api: Api, head: RequestHead, response: Payload | None
) -> tuple[Sequence[Part], AbstractSet[ErrorCode]]:
    """Encode a handler's response, and return the buffers and its error codes. A response of None has no buffers.

    If the request's version is too new, the response uses the oldest version, which the client understands (KIP-511).
    """
    if response is None:
        return (), _NO_ERRORS
    sent, codes = translate_errors(head.api_key, head.api_version, response)
    if head is RAW_TOKEN:
        return encode_raw_token(sent), codes
    version = head.api_version if head.api_version <= api.max_version else api.min_version
    return encode_response(head.correlation_id, sent, version), codes


def encode_throttled(head: RequestHead, response: Response, throttle_s: float) -> Sequence[Part]:
    """Encode a response with its throttle time: how long the gateway will not read from the client (KIP-219)."""
    entity: Any = response
    if isinstance(response, BUFFERS):
        entity = read_response(head.api_key, head.api_version, response)
    else:
        entity = translate_errors(head.api_key, head.api_version, entity)[0]
    throttled = replace(entity, throttle_time=ms(math.ceil(throttle_s * 1000)))
    return encode_response(head.correlation_id, throttled, head.api_version)


@dataclass(slots=True, eq=False)
class PendingResponse:
    """The queue entry of a request whose response has not been sent yet."""

    api: Api
    head: RequestHead
    size_bytes: int
    """The size of the request."""
    received_s: float
    batches: int = 0
    """The number of record batches in the request."""
    buffers: Sequence[Part] | None = None
    """The encoded response. None until it is ready, and empty if the request gets no response."""
    response: asyncio.Future[Any] | None = None
    """The future of the leader's response, if the request was forwarded to a leader."""
    throttled_until_s: float = 0.0
    """If the request exceeded the client's quota, the time until which the connection is not read."""


class ResponseQueue(deque[PendingResponse]):
    """The pending responses of one connection, in request order. Modify it only through the methods defined here."""

    __slots__ = ("size_bytes",)

    def __init__(self) -> None:
        self.size_bytes = 0
        """The total size of the requests in the queue."""

    def add(self, pending: PendingResponse) -> None:
        self.append(pending)
        self.size_bytes += pending.size_bytes

    def take_ready(self) -> list[PendingResponse]:
        """Remove the responses that can be sent now, and return them in order."""
        ready = []
        while self and self[0].buffers is not None:
            first = self.popleft()
            self.size_bytes -= first.size_bytes
            ready.append(first)
        return ready

    def blocking(self, api_key: int, since_s: float) -> list[PendingResponse]:
        """Return the overdue requests of one API that cause head-of-line blocking on this connection.

        A request is overdue if it arrived by ``since_s`` and is still unfinished. It blocks if a later request of the
        same API has a response ready to send.
        """
        if not self or self[0].received_s > since_s:
            return []
        own = [pending for pending in self if pending.api.key == api_key]
        last = max((place for place, pending in enumerate(own) if pending.buffers is not None), default=0)
        return [pending for pending in own[:last] if pending.buffers is None and pending.received_s <= since_s]

    def clear(self) -> None:
        super().clear()
        self.size_bytes = 0
