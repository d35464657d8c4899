"""An event loop without I/O, whose time advances only when no callback is ready, by jumping to the next timer."""

import asyncio
import contextvars
import heapq
from collections import deque
from collections.abc import Callable
from typing import Any, Final

_STARTS_AT_S: Final = 1_000.0


class Handle:
    """A scheduled callback. It is cheaper than asyncio's handles, of which a run would create millions."""

    __slots__ = ("_when", "args", "callback", "context", "is_cancelled")
    _source_traceback = None

    def __init__(self, callback: Any, args: tuple[Any, ...], context: contextvars.Context | None, when: float) -> None:
        self.callback = callback
        self.args = args
        self.context = contextvars.copy_context() if context is None else context
        self.is_cancelled = False
        self._when = when

    def when(self) -> float:
        return self._when

    def cancel(self) -> None:
        """Release the callback's references. The loop skips it when it is due."""
        self.is_cancelled = True
        self.callback, self.args = None, ()

    def cancelled(self) -> bool:
        return self.is_cancelled


class VirtualLoop(asyncio.BaseEventLoop):
    """Timers that are due together run in the order in which they were set. A callback's exception ends the run."""

    _ready: deque[Handle]
    _stopping: bool

    def __init__(self) -> None:
        super().__init__()
        self._now = _STARTS_AT_S
        self._timers: list[tuple[float, int, Handle]] = []
        self._timers_set = 0

    def time(self) -> float:
        return self._now

    def call_soon(self, callback: Any, *args: Any, context: Any = None) -> Handle:  # type: ignore[override]
        handle = Handle(callback, args, context, self._now)
        self._ready.append(handle)
        return handle

    call_soon_threadsafe = call_soon  # type: ignore[assignment]

    def call_later(self, delay: float, callback: Any, *args: Any, context: Any = None) -> Handle:  # type: ignore[override]
        return self.call_at(self._now + delay, callback, *args, context=context)

    def call_at(self, when: float, callback: Any, *args: Any, context: Any = None) -> Handle:  # type: ignore[override]
        timer = Handle(callback, args, context, when)
        self._timers_set += 1
        heapq.heappush(self._timers, (when, self._timers_set, timer))
        return timer

    def run_in_executor(self, executor: object, func: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:  # type: ignore[override]
        """Run blocking work in this thread, so that it takes no virtual time."""

        async def work() -> Any:
            return func(*args)

        return self.create_task(work())

    def _run_once(self) -> None:
        timers, ready = self._timers, self._ready
        while not self._stopping:
            if not ready:
                assert timers, "nothing is left to happen"
                self._now = max(self._now, timers[0][0])
            while timers and timers[0][0] <= self._now:
                ready.append(heapq.heappop(timers)[2])
            for _ in range(len(ready)):
                handle = ready.popleft()
                if not handle.is_cancelled:
                    handle.context.run(handle.callback, *handle.args)

    def _write_to_self(self) -> None:
        """Do nothing, because the loop never blocks."""


class VirtualClock:
    """The ``Clock`` of the running loop, whose wall clock now shows ``wall_ms``."""

    def __init__(self, wall_ms: int) -> None:
        self.monotonic = self.boottime = self.cpu_time = asyncio.get_running_loop().time
        self._offset_ms = wall_ms - round(self.monotonic() * 1000)

    def wall_ms(self) -> int:
        return self._offset_ms + round(self.monotonic() * 1000)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)  # noqa: TID251  (this is a clock)
