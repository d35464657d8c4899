"""Supervises the background tasks of a leader's components."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from raylog.model.runtime.tasks import wait_for_cancelled


class Tasks:
    """The background tasks of one component. An unhandled error in any of them stops the leader."""

    def __init__(self, fail: Callable[[Exception], None]) -> None:
        """Create an empty set of background tasks. If a task raises, ``fail`` is called with the error and must stop
        the leader."""
        self._fail = fail
        self._running: set[asyncio.Task[None]] = set()
        self._has_ended = False

    def begin(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(work)
        self._running.add(task)
        task.add_done_callback(self._ended)
        if self._has_ended:
            task.cancel()
        return task

    def cancel(self) -> None:
        """Cancel all tasks without waiting for them. Idempotent."""
        for task in self._running:
            task.cancel()

    async def end(self) -> None:
        """Cancel all tasks and wait for them to finish. Tasks that are added after this call never run."""
        self._has_ended = True
        self.cancel()
        await wait_for_cancelled(self._running)

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._running.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._fail(error if isinstance(error, Exception) else RuntimeError(repr(error)))
