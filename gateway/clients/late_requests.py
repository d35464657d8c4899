"""Keeps handlers from acting on late requests (``gateway.presence``), so that they need no checks of their own.

A late request gets no response. Its connection is still read to the end, because requests with acks=0 may follow.
"""

import asyncio
from collections.abc import Coroutine, Generator
from types import CoroutineType
from typing import Any, Final

from raylog.gateway.access.authorization import authorize
from raylog.gateway.access.rules import HandlerResult
from raylog.gateway.context import RequestContext
from raylog.gateway.presence import NEVER_LATE, Presence
from raylog.gateway.registry import Api, Response
from raylog.protocol.topic_produce import PRODUCE, TopicProduce

_METADATA: Final = 3


def serve_unless_late(api: Api, context: RequestContext, request: Any) -> HandlerResult:
    """Authorize and handle a request, and stop its handler if the request becomes late."""
    key = api.key
    if key in NEVER_LATE or _undoes_nothing(key, request):
        return authorize(api, context, request)
    presence = context.client.presence
    if presence.is_late(key):
        return None
    response = authorize(api, context, request)
    return _UntilLate(response, presence, key) if isinstance(response, CoroutineType) else response


def _undoes_nothing(key: int, request: Any) -> bool:
    """Return whether a request is harmless at any time, although others of its API are not."""
    if key == PRODUCE:  # a producer with acks=0 never repeats a request that it has sent
        return type(request) is not TopicProduce and request.acks == 0
    return key == _METADATA and not (request.topics and request.allow_auto_topic_creation)


class _UntilLate(Coroutine[Any, Any, Response]):
    """Runs a handler as a task, and checks its request before every step. A late request's handler is cancelled.

    This covers all of a handler's waits and retries, such as those for the audit log or a restarting controller.
    """

    def __init__(self, handler: Coroutine[Any, Any, Response], presence: Presence, api_key: int) -> None:
        self._handler = handler
        self._presence = presence
        self._api_key = api_key
        self._is_cancelled = False

    def send(self, value: None) -> Any:
        return self._step(None)

    def throw(self, error: Any, *_: Any) -> Any:
        return self._step(error)

    def close(self) -> None:
        self._handler.close()

    def __await__(self) -> Generator[Any, None, Response]:
        raise TypeError("A request's handler must run as its own task.")

    def _step(self, error: BaseException | None) -> Any:
        if not self._is_cancelled and self._presence.is_late(self._api_key):
            self._is_cancelled, error = True, asyncio.CancelledError()
        try:
            return self._handler.send(None) if error is None else self._handler.throw(error)
        except asyncio.CancelledError:
            if self._is_cancelled:
                raise StopIteration from None  # the task's result is None: no response
            raise
