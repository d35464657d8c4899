"""The table of Kafka APIs that the gateway serves. ApiVersions, decoding and docs/compatibility.md all use it.

A handler is registered where it is defined, so the advertised APIs always match the served ones::

    @handles(MetadataRequest, 0, 13, left_out="…")
    async def metadata(context: RequestContext, request: MetadataRequest) -> MetadataResponse: ...

A handler uses one class per message, from ``raylog.protocol.kafka``, for all versions. Its response is encoded in the
client's version.

The contract of a handler ``handler(context, request) -> Response``:

- Handlers are called in the order in which requests arrive on their connection, but those that read end offsets only
  after the earlier responses (``gateway.clients.offset_order``). An ``async def`` handler then runs as its own task,
  concurrently with the connection's other tasks.
- A plain function may return the response immediately, or return a coroutine, which also runs as a task.
- A handler whose effects must follow request order (Produce) is a plain function. It queues the request's batches
  before it returns, and returns a future of the response.
- The connection sends responses in request order, so handlers need not order them.
- A handler's result is a response object, an ``EncodedResponse``, a ``FetchOutcome``, a leader's response frame, or
  None if Kafka sends no response (Produce with acks=0). A frame is sent without copying, under the client's correlation
  id.
- A handler converts RetryError and StaleRouteError into Kafka error codes.
- CloseConnection closes the client's connection, as Kafka does when it cannot respond. Any other exception also closes
  the connection, and is logged with the request's correlation id.
"""

from collections.abc import Awaitable, Callable, Mapping, Set
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any

from kio.schema.errors import ErrorCode
from kio.static.protocol import Payload

from raylog.gateway.context import RequestContext
from raylog.gateway.fetch.responses import FetchOutcome
from raylog.model.errors import RaylogError
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.wire import api_name


class CloseConnection(RaylogError):
    """Raised when a request cannot get a response. The connection closes, so the client tries another broker or
    route."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EncodedResponse:
    """A response that its handler has encoded. It is decoded only if it must be changed."""

    frame: bytes
    codes: Set[ErrorCode]
    """The error codes in the frame, except NONE."""


Response = Payload | Buffer | EncodedResponse | FetchOutcome | None

Handler = Callable[[RequestContext, Any], Response | Awaitable[Response]]

Unsupported = Callable[[RequestContext], Payload]
"""Builds the response to an unsupported version, for APIs where Kafka responds instead of closing the connection
(ApiVersions, KIP-511)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Api:
    """A supported API, with its versions and its handler."""

    key: int
    name: str
    """The API's name in Kafka's documentation: ``Produce``, ``ListOffsets``."""
    min_version: int
    max_version: int
    handler: Handler
    unsupported: Unsupported | None
    left_out: str
    """The parts of the API that are not served and why, for docs/compatibility.md; empty if all of it is served."""


ApiTable = Mapping[int, Api]

_registered: dict[int, Api] = {}


def handles[H: Handler](
    request: type[Payload],
    min_version: int,
    max_version: int,
    *,
    unsupported: Unsupported | None = None,
    left_out: str = "",
) -> Callable[[H], H]:
    """Register the decorated function as the handler of a request type, for an inclusive range of versions."""
    api_key = request.__api_key__

    def register(handler: H) -> H:
        known = _registered.get(api_key)
        if known is not None and known.handler.__module__ != handler.__module__:
            raise AssertionError(f"API key {api_key} has two handlers: {known.handler} and {handler}")
        _registered[api_key] = Api(
            key=api_key,
            name=api_name(api_key),
            min_version=min_version,
            max_version=max_version,
            handler=handler,
            unsupported=unsupported,
            left_out=left_out,
        )
        return handler

    return register


def registered_apis() -> ApiTable:
    """Return the APIs whose handler modules have been imported so far, by API key.

    Use ``gateway.handlers.served_apis`` to import all of them first.
    """
    return MappingProxyType(dict(sorted(_registered.items())))
