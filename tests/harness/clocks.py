"""Implementations of ``raylog.model.runtime.clock.Clock`` for tests.

- ``ManualClock``: time advances only when the test sets it, or when a task sleeps.
- ``HeldClock``: a sleeping task waits until the test advances the time.
- ``LoopClock``: the event loop's time, which may be virtual.
- ``MachineClock``: the system time, plus an offset that the test sets.
"""

import asyncio
import heapq
import selectors
from collections.abc import Coroutine
from functools import wraps
from itertools import count

from raylog.model.runtime.clock import SystemClock

_TURNS = 30
"""Enough event loop iterations for every runnable task to make progress."""


async def everybody_runs() -> None:
    for _ in range(_TURNS):
        await asyncio.sleep(0)


class ManualClock:
    def __init__(self) -> None:
        self.now_s = 1_000_000.0

    def wall_ms(self) -> int:
        return int(self.now_s * 1000)

    def monotonic(self) -> float:
        return self.now_s

    boottime = cpu_time = monotonic

    async def sleep(self, seconds: float) -> None:
        self.now_s += seconds
        await asyncio.sleep(0)


class HeldClock(ManualClock):
    def __init__(self) -> None:
        super().__init__()
        self._sleepers: list[tuple[float, int, asyncio.Future[None]]] = []
        self._order = count()

    async def sleep(self, seconds: float) -> None:
        if seconds <= 0:
            await asyncio.sleep(0)
            return
        woken = asyncio.get_running_loop().create_future()
        heapq.heappush(self._sleepers, (self.now_s + seconds, next(self._order), woken))
        await woken

    async def advance(self, seconds: float) -> None:
        """Advance the time, waking each sleeping task at its deadline, earliest first."""
        until_s = self.now_s + seconds
        await everybody_runs()
        while self._sleepers and self._sleepers[0][0] <= until_s:
            self.now_s = self._sleepers[0][0]
            self._wake()
            await everybody_runs()
        self.now_s = until_s
        await everybody_runs()

    async def jump(self, seconds: float) -> None:
        """Advance the time in one step, as if the process had been paused."""
        self.now_s += seconds
        while self._sleepers and self._sleepers[0][0] <= self.now_s:
            self._wake()
        await everybody_runs()

    async def run(self, work: Coroutine[object, object, None]) -> None:
        """Run ``work``, jumping to the next wake-up time whenever no task is runnable."""
        task = asyncio.ensure_future(work)
        while not task.done():
            await everybody_runs()
            if self._sleepers and not task.done():
                self.now_s = self._sleepers[0][0]
                self._wake()
        await task

    def _wake(self) -> None:
        woken = heapq.heappop(self._sleepers)[2]
        if not woken.done():  # the sleeping task may have been cancelled
            woken.set_result(None)


class LoopClock:
    def __init__(
        self, loop: asyncio.AbstractEventLoop | None = None, *, wall_skew_ms: int = 0, up_s: float = 0.0
    ) -> None:
        """Simulate a machine with a wall clock skew of ``wall_skew_ms`` and an initial uptime of ``up_s``.

        Pass ``loop`` to use the clock outside a running event loop.
        """
        self._loop = loop
        self._wall_skew_ms = wall_skew_ms
        self._up_s = up_s

    def wall_ms(self) -> int:
        skipped_ms = getattr(self._loop, "skipped_ms", 0)  # only the simulation's loop skips time
        return 1_800_000_000_000 + skipped_ms + self._wall_skew_ms + int(self.monotonic() * 1000)

    def monotonic(self) -> float:
        return (self._loop or asyncio.get_running_loop()).time()

    def boottime(self) -> float:
        return self._up_s + self.monotonic()

    cpu_time = monotonic

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


class _JumpingSelector(selectors.DefaultSelector):
    """A selector that advances virtual time to the next timer instead of waiting for it."""

    now = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        assert timeout is not None, "nothing is scheduled and nobody can wake this loop"
        self.now += max(0.0, timeout)
        return super().select(0)


class VirtualTimeLoop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self._jumping = _JumpingSelector()
        super().__init__(self._jumping)

    def time(self) -> float:
        return self._jumping.now


def stall(seconds: float) -> None:
    """Advance the running ``VirtualTimeLoop`` without running any callback, as if the process had been paused."""
    asyncio.get_running_loop()._jumping.now += seconds


def in_virtual_time(test):
    """Run an asynchronous test on a ``VirtualTimeLoop``."""

    @wraps(test)
    def run(**fixtures):
        with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
            runner.run(test(**fixtures))

    return run


class MachineClock(SystemClock):
    def __init__(self, *, sleeps: bool = True) -> None:
        """If ``sleeps`` is false, ``sleep`` only yields to other tasks."""
        self.added_s = 0.0
        self._sleeps = sleeps

    def monotonic(self) -> float:
        return SystemClock.monotonic() + self.added_s

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds if self._sleeps else 0)
