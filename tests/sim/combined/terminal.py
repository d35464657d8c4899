"""Runs each of the operator's commands as a process, which may be interrupted at a random point and started again,
or abandoned."""

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Coroutine
from random import Random
from typing import Any

from tests.sim.combined.places import Places
from tests.sim.loop import Process, SimLoop
from tests.sim.trace import Trace

Recovery = Callable[[], Awaitable[None]]
"""What the operator does after an interruption, before repeating the command."""

_INTERRUPTIONS_MAX = 2
_STALL_S = 6.0


class Terminal:
    def __init__(self, loop: SimLoop, rng: Random, trace: Trace, places: Places, *, interrupts: bool) -> None:
        self._loop = loop
        self._rng = rng
        self._trace = trace
        self._places = places
        self._chance = 0.6 if interrupts else 0.0
        self._numbers = itertools.count(1)

    async def run[T](
        self, command: Callable[[], Coroutine[Any, Any, T]], recover: Recovery | None = None, *, stalls: bool = False
    ) -> T:
        """Run ``command`` until one attempt is not interrupted, and return its result or raise its error.

        With ``stalls``, the first attempt hangs for some seconds, as a command does that has much to copy.
        """
        for attempt in itertools.count():
            process = Process(self._loop, f"command.{next(self._numbers)}", "clients")
            task = process.run(command())
            if stalls and not attempt:
                self._loop.later(stalls_s := self._rng.uniform(0.2, 1.2), process.pause)
                self._loop.later(stalls_s + _STALL_S, process.resume)
            if attempt == _INTERRUPTIONS_MAX or self._rng.random() >= self._chance:
                break
            await self._reach_a_random_point(process, task)
            if task.done():
                break
            await self._interrupt(process, task)
            if recover is not None:
                await recover()
        return await task

    async def abandon[T](self, command: Callable[[], Coroutine[Any, Any, T]], writes_max: int) -> None:
        """Interrupt ``command`` at one of its first writes, and do not repeat it. It may finish or fail before that."""
        process = Process(self._loop, f"command.{next(self._numbers)}", "clients")
        task = process.run(command())
        await self._reach_write(process, task, self._rng.randint(1, writes_max))
        if task.done():
            task.result()
        else:
            await self._interrupt(process, task)
            self._trace.event("abandoned", process.name)

    async def _reach_a_random_point[T](self, process: Process, task: asyncio.Task[T]) -> None:
        """Wait for a random time, or for a random write: writes come in bursts, which a random time seldom hits."""
        if self._rng.random() < 0.4:
            await asyncio.wait((task,), timeout=10 ** self._rng.uniform(-2.0, 0.8))
            return
        await self._reach_write(process, task, int(2 ** self._rng.uniform(0.0, 4.5)))

    async def _reach_write[T](self, process: Process, task: asyncio.Task[T], last_write: int) -> None:
        reached, writes = self._loop.create_future(), itertools.count(1)

        def count_write() -> None:
            if next(writes) == last_write:
                reached.set_result(None)

        self._places.write_watchers[process] = count_write
        await asyncio.wait((task, reached), return_when=asyncio.FIRST_COMPLETED)
        del self._places.write_watchers[process]

    async def _interrupt[T](self, process: Process, task: asyncio.Task[T]) -> None:
        """Ctrl-C lets the command clean up, and ``kill -9`` does not. Requests in flight still take effect."""
        is_ctrl_c = self._rng.random() < 0.4
        self._trace.event("interrupted", f"{process.name} by {'Ctrl-C' if is_ctrl_c else 'kill -9'}")
        if is_ctrl_c:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        process.kill()
        await asyncio.sleep(self._rng.uniform(0.3, 2.0))
