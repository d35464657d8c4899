"""Runs batch work inside a Ray task at a lower CPU priority than the brokers. Threads that the work starts inherit that
priority."""

import asyncio
import threading
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator
from concurrent.futures import Future
from contextlib import aclosing
from queue import SimpleQueue
from typing import Any

from raylog.actors.calls import Outcome
from raylog.model.errors import RaylogError
from raylog.model.runtime import system
from raylog.model.runtime.unexpected import reporting

_NICENESS = 10
"""Higher than the roles' niceness. On Linux, niceness is per thread, so the worker's next task is not affected."""

_ITEMS_AHEAD = 1

Work = Callable[[], Coroutine[Any, Any, Any]]


def run_nicely(work: Work, name: str) -> Outcome:
    """Run ``work`` on its own event loop at low priority. A RaylogError is returned in the ``Outcome``; other errors
    propagate."""
    return begin_in_thread(lambda: _run(work), name).result()


def call_nicely[T](work: Callable[[], T], name: str) -> T:
    """Call a blocking function at low priority."""

    def call() -> T:
        system.lower_thread_priority(_NICENESS)
        return work()

    return begin_in_thread(call, name).result()


def iterate_nicely[T](work: Callable[[], AsyncGenerator[T]], name: str) -> Iterator[T]:
    """Run an async generator at low priority, yielding its items and propagating its errors.

    The generator runs slightly ahead of the caller, and stops soon after the iterator is closed.
    """
    found: SimpleQueue[T | _End] = SimpleQueue()
    room = threading.Semaphore(_ITEMS_AHEAD)
    is_closed = threading.Event()

    async def feed() -> None:
        async with aclosing(work()) as items:
            async for item in items:
                await asyncio.to_thread(room.acquire)
                if is_closed.is_set():
                    return
                found.put(item)

    done = begin_in_thread(lambda: _run(feed), name)
    done.add_done_callback(lambda _: found.put(_End()))
    try:
        while not isinstance(item := found.get(), _End):
            room.release()
            yield item
        done.result().unwrap()
    finally:
        is_closed.set()
        room.release()


class _End:
    """A sentinel that tells ``iterate_nicely`` that the generator has no more items."""


def _run(work: Work) -> Outcome:
    system.lower_thread_priority(_NICENESS)
    return outcome_of(work)


def outcome_of(work: Work) -> Outcome:
    """Run the async function ``work`` on a new event loop in the calling thread. Its result, or a RaylogError that it
    raises, is returned in the ``Outcome``; other errors propagate."""
    try:
        with reporting("a Ray task failed"):
            return Outcome(value=asyncio.run(work()))
    except RaylogError as error:
        return Outcome.of_error(error)


def begin_in_thread[T](work: Callable[[], T], name: str) -> "Future[T]":
    """Start ``work`` in a daemon thread, and return a future for its result."""
    done: Future[T] = Future()
    done.set_running_or_notify_cancel()  # the thread cannot be cancelled

    def run() -> None:
        try:
            done.set_result(work())
        except BaseException as error:  # noqa: BLE001  (passed to the caller through the future)
            done.set_exception(error)

    threading.Thread(target=run, name=name, daemon=True).start()
    return done
