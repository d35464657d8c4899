"""Runs blocking calls in threads, with less CPU time for each hand-off than an executor needs."""

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from typing import Any


class Threads:
    """A pool of daemon threads. Unlike an executor's, one that hangs does not keep the process from exiting."""

    def __init__(self, name: str, threads_max: int, *, keeps_tracebacks: bool = True) -> None:
        """An error's traceback keeps the call's objects alive, so that the event loop's thread finalises them."""
        self._name = name
        self._threads_max = threads_max
        self._keeps_tracebacks = keeps_tracebacks
        self._queue: SimpleQueue[tuple[Callable[[], Any], asyncio.Future[Any]] | None] = SimpleQueue()
        self._threads: list[threading.Thread] = []
        self._in_flight = 0

    def __call__[T](self, work: Callable[..., T], *arguments: object) -> asyncio.Future[T]:
        """Start a call. It is skipped if its future is cancelled while it waits for a thread."""
        future = asyncio.get_running_loop().create_future()
        self._in_flight += 1
        if len(self._threads) < min(self._in_flight, self._threads_max):
            thread = threading.Thread(target=self._serve, name=self._name, daemon=True)
            thread.start()
            self._threads.append(thread)
        self._queue.put((partial(work, *arguments), future))
        return future

    def close(self) -> None:
        """Let the threads exit after the calls so far."""
        for _ in self._threads:
            self._queue.put(None)

    def join(self) -> None:
        """Block until the threads of a closed pool have exited."""
        for thread in self._threads:
            thread.join()

    def _serve(self) -> None:
        for work, future in iter(self._queue.get, None):
            try:
                outcome = None if future.cancelled() else work()
            except Exception as error:  # noqa: BLE001 (the caller gets it)
                outcome = error if self._keeps_tracebacks else error.with_traceback(None)
            with suppress(RuntimeError):  # the event loop is closed
                future.get_loop().call_soon_threadsafe(self._finish, future, outcome)
            del work, future, outcome

    def _finish(self, future: asyncio.Future[Any], outcome: object) -> None:
        self._in_flight -= 1
        if future.cancelled():
            return
        if isinstance(outcome, Exception):
            future.set_exception(outcome)
        else:
            future.set_result(outcome)
