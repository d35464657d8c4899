"""The only source of time and randomness. Other code takes a ``Clock`` and a ``random.Random`` as arguments.

This lets the simulation pass a virtual clock. Ruff's banned-api rule prohibits ``time``, ``random`` and
``asyncio.sleep`` in the rest of the cluster's code.
"""

import asyncio
import random
import time
from collections.abc import AsyncIterator, Iterable
from typing import Protocol

from raylog.model.runtime import system

Random = random.Random
"""The type of an injected generator, importable without the banned module."""

_STEP_S = 0.002


class Clock(Protocol):
    def wall_ms(self) -> int:
        """Return Unix time in milliseconds. Use it for timestamps, never to measure durations or the age of objects."""
        ...

    def monotonic(self) -> float:
        """Return monotonic time in seconds, for durations and deadlines."""
        ...

    def boottime(self) -> float:
        """Return monotonic time in seconds including system suspend, for measuring how long the process was paused."""
        ...

    def cpu_time(self) -> float:
        """Return the CPU time of the calling thread in seconds, for measuring work."""
        ...

    async def sleep(self, seconds: float) -> None: ...


class SystemClock:
    """The machine's clocks."""

    def wall_ms(self) -> int:
        return time.time_ns() // 1_000_000

    monotonic = staticmethod(time.monotonic)
    """Bound directly, without a wrapper, because it is called several times per request."""

    cpu_time = staticmethod(time.thread_time)

    def boottime(self) -> float:
        return time.clock_gettime(system.BOOT_CLOCK)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


def block(seconds: float) -> None:
    """Sleep in a thread that has no event loop."""
    time.sleep(seconds)


def system_random() -> random.Random:
    """Return a random number generator seeded by the operating system."""
    return random.Random(random.SystemRandom().getrandbits(128))


async def yielding[T](items: Iterable[T], clock: Clock) -> AsyncIterator[T]:
    """Iterate over the items, yielding to the event loop after every 2 ms of work. Shared state may therefore change
    between two items."""
    began_s = clock.monotonic()
    for item in items:
        yield item
        if clock.monotonic() - began_s > _STEP_S:
            await clock.sleep(0)
            began_s = clock.monotonic()
