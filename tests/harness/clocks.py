"""Clocks for tests (``raylog.model.clock.Clock``).

- ``ManualClock``: time passes only when told, or when somebody sleeps.
- ``HeldClock``: whoever sleeps waits until the test lets time pass.
- ``LoopClock``: the time of the running loop, which may be virtual.
- ``MachineClock``: the machine's time, and what a test adds to it.
"""

import asyncio
import heapq
import selectors
from collections.abc import Coroutine
from itertools import count

from raylog.model.clock import SystemClock

_TURNS = 30
"""So many turns of the loop let every task that can go on do so."""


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

    boottime = monotonic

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
        """Wake each sleeper at its time, the earliest first."""
        until_s = self.now_s + seconds
        await everybody_runs()
        while self._sleepers and self._sleepers[0][0] <= until_s:
            self.now_s = self._sleepers[0][0]
            self._wake()
            await everybody_runs()
        self.now_s = until_s
        await everybody_runs()

    async def jump(self, seconds: float) -> None:
        """Let time pass in one step, as for a process that was paused."""
        self.now_s += seconds
        while self._sleepers and self._sleepers[0][0] <= self.now_s:
            self._wake()
        await everybody_runs()

    async def run(self, work: Coroutine[object, object, None]) -> None:
        """Time jumps to the next sleeper when nobody can run."""
        task = asyncio.ensure_future(work)
        while not task.done():
            await everybody_runs()
            if self._sleepers and not task.done():
                self.now_s = self._sleepers[0][0]
                self._wake()
        await task

    def _wake(self) -> None:
        woken = heapq.heappop(self._sleepers)[2]
        if not woken.done():  # its sleeper may have been cancelled
            woken.set_result(None)


class LoopClock:
    def __init__(
        self, loop: asyncio.AbstractEventLoop | None = None, *, wall_skew_ms: int = 0, up_s: float = 0.0
    ) -> None:
        """Of a machine whose wall clock is wrong by a little, as each one's is, and which has been up for so long at the
        beginning. Outside of a running loop it needs the ``loop``."""
        self._loop = loop
        self._wall_skew_ms = wall_skew_ms
        self._up_s = up_s

    def wall_ms(self) -> int:
        return 1_800_000_000_000 + self._wall_skew_ms + int(self.monotonic() * 1000)

    def monotonic(self) -> float:
        return (self._loop or asyncio.get_running_loop()).time()

    def boottime(self) -> float:
        return self._up_s + self.monotonic()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


class _JumpingSelector(selectors.DefaultSelector):
    """Where the loop would wait for a timer, its time jumps there."""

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


class MachineClock(SystemClock):
    def __init__(self, *, sleeps: bool = True) -> None:
        """Without ``sleeps`` whoever sleeps only lets the others run."""
        self.added_s = 0.0
        self._sleeps = sleeps

    def monotonic(self) -> float:
        return SystemClock.monotonic() + self.added_s

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds if self._sleeps else 0)
