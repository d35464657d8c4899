"""Time-outs and hedged calls that leave no task behind. They use the event loop's time."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from raylog.model.errors import RetryError
from raylog.model.runtime.tasks import discard_result, wait_and_discard

_WINDOW = 200
_REFRESH = 20
_PERCENTILE = 0.98


class HedgeDelay:
    """Tracks how long to wait before hedging a slow PUT, that is, sending it a second time.

    The delay is the 98th percentile of recent PUTs, so about one in fifty is hedged. It stays at the maximum until
    there are enough samples, so that the slow first requests after startup are not hedged.
    """

    def __init__(self, *, min_s: float, max_s: float) -> None:
        self._min_s = min_s
        self._max_s = max_s
        self._recent_s: deque[float] = deque(maxlen=_WINDOW)
        self._recorded = 0
        self.current_s = max_s

    def record(self, seconds: float) -> None:
        """Record how long a successful PUT took, counted from its first request. Recent durations determine how long to
        wait before sending a duplicate of a slow PUT."""
        self._recent_s.append(seconds)
        self._recorded += 1
        if self._recorded % _REFRESH == 0:
            ordered = sorted(self._recent_s)
            percentile_s = ordered[min(int((len(ordered) + 1) * _PERCENTILE), len(ordered) - 1)]
            self.current_s = min(self._max_s, max(self._min_s, percentile_s))


async def within[T](seconds: float, call: Awaitable[T]) -> T:
    """Await the call with a timeout. On expiry, cancel it and raise RetryError. The call may still have taken
    effect."""
    try:
        async with asyncio.timeout(seconds) as timeout:
            return await call
    except TimeoutError:
        if not timeout.expired():
            raise  # the call raised its own TimeoutError
        raise RetryError(f"no response within {seconds:.3g} s") from None


async def hedged[T](delay_s: float, call: Callable[[], Coroutine[Any, Any, T]], *, more: int = 1) -> T:
    """Run ``call``, and start ``more`` additional copies if it has not finished after ``delay_s``. The first success
    wins.

    A RetryError is raised only once all copies have failed. Any other error is raised immediately.
    """
    return await hedge_running(asyncio.ensure_future(call()), delay_s, call, more=more)


async def hedge_running[T](
    first: asyncio.Future[T], delay_s: float, call: Callable[[], Coroutine[Any, Any, T]], *, more: int = 1
) -> T:
    """Await ``first``, a request that is already in flight. If it takes another ``delay_s``, start ``more`` duplicates
    with ``call``, and return the first successful result.

    A RetryError is raised only once all started requests have failed. Any other error is raised immediately.
    """
    racers = {first}
    try:
        if not first.done():
            await asyncio.wait((first,), timeout=delay_s)
        if first.done():
            return first.result()
        racers |= {asyncio.ensure_future(call()) for _ in range(more)}
        running = set(racers)
        while True:
            done, running = await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
            for task in sorted(done, key=lambda task: task.exception() is not None):
                if not running or not isinstance(task.exception(), RetryError):
                    return task.result()
    finally:
        await _end(*racers)


async def _end(*tasks: asyncio.Future[Any]) -> None:
    running = [task for task in tasks if not task.done()]
    for task in running:
        task.cancel()
    if running:
        await wait_and_discard(running)
    for task in tasks:
        discard_result(task)  # the race was decided without it
