"""Waits for tasks without losing cancellations or hiding bugs (``raylog.model.runtime.unexpected``).

asyncio logs a task's exception only if no code has retrieved it, and only when the task is destroyed. So it says
nothing after ``gather(return_exceptions=True)``, or about a task that is stored in a variable for the life of the
process.
"""

import asyncio
from collections.abc import Awaitable, Coroutine, Iterable
from typing import Any, overload

from raylog.model.runtime.unexpected import is_expected, report

_CANCEL_AGAIN_S = 5.0
"""How long a cancelled task may take to clean up."""


def start_background[T](work: Coroutine[Any, Any, T], name: str | None = None) -> asyncio.Task[T]:
    """Start a background task whose failure is logged immediately, even though no code awaits it. The caller must keep
    a reference to the task, so that Python does not garbage-collect it."""
    task = asyncio.get_running_loop().create_task(work, name=name)
    task.add_done_callback(_report_failure)
    return task


def _report_failure(task: asyncio.Task[Any]) -> None:
    if not task.cancelled() and (error := task.exception()) is not None:
        report("a background task failed", error)


def resolve_with[T](future: asyncio.Future[T], work: Coroutine[Any, Any, T]) -> None:
    """Run ``work`` in a task, and pass its outcome to ``future``. Cancelling either cancels the other."""

    def pass_on(task: asyncio.Task[T]) -> None:
        if task.cancelled():
            future.cancel()
        elif future.done():
            discard_result(task)
        elif (error := task.exception()) is not None:
            future.set_exception(error)
        else:
            future.set_result(task.result())

    task = asyncio.get_running_loop().create_task(work)
    task.add_done_callback(pass_on)
    future.add_done_callback(lambda _: task.cancel())


def discard_result(done: asyncio.Future[Any]) -> None:
    """Discard a finished future's result, but log its exception if that indicates a bug. This function can be passed to
    ``add_done_callback``."""
    if not done.cancelled():
        discard_error(done.exception())


def discard_error(outcome: object) -> None:
    """Log ``outcome``, the result of a task that is no longer needed, if it is an exception that indicates a bug."""
    if isinstance(outcome, BaseException) and not is_expected(outcome):
        report("a task whose result was not needed failed", outcome)


async def wait_and_discard(tasks: Iterable[asyncio.Future[Any]]) -> None:
    """Wait until all tasks have finished, and discard their results and exceptions. Exceptions that indicate a bug are
    logged. This does not cancel the tasks, though the caller usually has."""
    for outcome in await asyncio.gather(*tasks, return_exceptions=True):
        discard_error(outcome)


async def wait_for_cancelled(tasks: Iterable[asyncio.Future[Any]]) -> None:
    """Wait until tasks that were already cancelled have finished, and log any unexpected exceptions.

    Tasks that keep running are cancelled again periodically. A task can miss a cancellation if its cleanup (in a
    ``TaskGroup``, for example) raises another error, which a retry loop then catches.
    """
    loop, cancelled = asyncio.get_running_loop(), list(tasks)
    timer: asyncio.TimerHandle

    def cancel_again() -> None:
        nonlocal timer
        for task in cancelled:
            task.cancel()
        timer = loop.call_later(_CANCEL_AGAIN_S, cancel_again)

    timer = loop.call_later(_CANCEL_AGAIN_S, cancel_again)
    try:
        await wait_and_discard(cancelled)
    finally:
        timer.cancel()


@overload
async def gather[T, U](first: Awaitable[T], second: Awaitable[U], /) -> tuple[T, U]: ...
@overload
async def gather[T](*calls: Awaitable[T]) -> list[T]: ...
async def gather(*calls: Awaitable[Any]) -> Any:
    """Run the calls as ``asyncio.gather`` does, but never lose the caller's cancellation or timeout.

    If a call fails just as the caller is cancelled, ``asyncio.gather`` raises that error instead of CancelledError.
    """
    caller = asyncio.current_task()
    assert caller is not None
    cancellations = caller.cancelling()
    try:
        return await asyncio.gather(*calls)
    except Exception as error:
        if caller.cancelling() <= cancellations:
            raise
        discard_error(error)
        raise asyncio.CancelledError from error
