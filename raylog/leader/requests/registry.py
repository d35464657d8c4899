"""The table of Kafka APIs that a leader's internal listener serves. A handler is registered where it is defined::

    @handles(11, 0, 9)
    async def join_group(leader: LeaderContext, call: Call) -> JoinGroupResponse: ...

The contract for handlers:

- A connection's handlers are called in the order in which its requests arrive. A plain function runs synchronously,
  which is how Produce assigns offsets in arrival order. An ``async def`` runs as a task that the connection owns.
- Responses may be sent out of order, and are matched by correlation id.
- ``call.request`` is a typed request (``raylog.protocol.internal.requests``). Kafka's requests and responses use the
  classes in ``raylog.protocol.kafka``, whatever the version, except that ListOffsets arrives as ``OffsetQueries``.
- A handler returns None if no response is needed (acks=0), or if it keeps the call and responds later with
  ``call.respond``.
- A handler translates StaleRouteError, RetryError and InvalidError into Kafka error codes. It may raise FencedError,
  which drops the connection. An AssertionError stops the leader. Any other error fails only this request, and is
  logged with the correlation id.
"""

import inspect
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any

from kio.static.protocol import Payload

from raylog.leader.requests.call import Call

Response = Payload | None
Handler = Callable[[Any, Call], Response | Awaitable[Response]]


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderApi:
    """An API that leaders serve, with its supported versions and its handler."""

    key: int
    min_version: int
    max_version: int
    handler: Handler
    is_async: bool


_registered: dict[int, LeaderApi] = {}


def handles[H: Handler](api_key: int, min_version: int, max_version: int) -> Callable[[H], H]:
    """Register the decorated function as the handler of ``api_key`` for an inclusive range of versions."""

    def register(handler: H) -> H:
        known = _registered.get(api_key)
        if known is not None and known.handler.__module__ != handler.__module__:
            raise AssertionError(f"API key {api_key} has two handlers: {known.handler} and {handler}")
        _registered[api_key] = LeaderApi(
            key=api_key,
            min_version=min_version,
            max_version=max_version,
            handler=handler,
            is_async=inspect.iscoroutinefunction(handler),
        )
        return handler

    return register


def registered_apis() -> Mapping[int, LeaderApi]:
    """Return the APIs of all imported handlers, by API key."""
    return MappingProxyType(dict(sorted(_registered.items())))
