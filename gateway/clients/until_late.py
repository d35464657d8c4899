"""Stops a running handler once its request is late. mypyc cannot compile a subclass of ``Coroutine``."""

import asyncio
from collections.abc import Coroutine, Generator
from typing import Any

from raylog.gateway.presence import Presence
from raylog.gateway.registry import Response


class UntilLate(Coroutine[Any, Any, Response]):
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
