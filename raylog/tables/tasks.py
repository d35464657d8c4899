"""The port through which a table's committer runs work in parallel. ``actors/table_tasks.py`` implements it with Ray.

Work is a picklable callable, such as a ``partial`` of a module's function. It may write new files, but never commits,
so it is safe to repeat or abandon.
"""

from collections import deque
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import Future
from itertools import islice
from typing import Final, Protocol

from raylog.model.errors import RetryError


class CrashedError(RetryError):
    """A task's process died or hung."""


class Tasks(Protocol):
    @property
    def width(self) -> int:
        """The number of tasks that the caller may run at a time."""
        ...

    def start[T](self, work: Callable[[], T]) -> Future[T]:
        """Start a task. The future has its result, its error or a CrashedError. Cancelling it ends the task."""
        ...


class _InProcess:
    width = 1

    def start[T](self, work: Callable[[], T]) -> Future[T]:
        done: Future[T] = Future()
        try:
            done.set_result(work())
        except Exception as error:  # noqa: BLE001  (passed to the caller through the future)
            done.set_exception(error)
        return done


IN_PROCESS: Final[Tasks] = _InProcess()
"""Runs work in the calling thread. For small amounts, this costs less than starting a task."""


def results[T](tasks: Tasks, works: Iterable[Callable[[], T]]) -> Generator[T]:
    """Run ``works``, at most ``tasks.width`` at a time, and yield their results in order. A task that crashes is
    repeated once. An error, or closing the generator, cancels the remaining tasks."""
    waiting = iter(works)
    running: deque[tuple[Callable[[], T], Future[T]]] = deque()
    try:
        while True:
            running.extend((work, tasks.start(work)) for work in islice(waiting, max(0, tasks.width - len(running))))
            if not running:
                return
            work, future = running.popleft()
            yield (tasks.start(work) if isinstance(future.exception(), CrashedError) else future).result()
    finally:
        for _, future in running:
            future.cancel()
