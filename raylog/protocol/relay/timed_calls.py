"""Gives up on file operations that are much slower than the recent ones."""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

from raylog.model.runtime.clock import Clock

_PATIENCE_S_MIN: Final = 0.01
_PATIENCE_S_MAX: Final = 0.2
_MARGIN: Final = 1.5
"""The patience, as a multiple of the recent 99th percentile."""
_SAMPLES: Final = 512
_UPDATE_SAMPLES: Final = 32
_DOUBLING_BYTES = 1 << 20  # not final, because a benchmark scales it
"""An operation of this size may take twice as long as a small one."""
_REPORTED_OVERDUE: Final = 4


class TimedCalls:
    def __init__(self, clock: Clock, on_error: Callable[[BaseException], None]) -> None:
        self.overdue = 0
        """The operations that have been given up, but still occupy a thread."""
        self._clock = clock
        self._on_error = on_error
        self._patience_s = _PATIENCE_S_MAX
        self._recent_s: deque[float] = deque(maxlen=_SAMPLES)
        self._count = 0

    def watch[T](
        self,
        call: asyncio.Future[T],
        size_bytes: int,
        on_result: Callable[[T], None],
        on_failure: Callable[[], None],
        on_end: Callable[[], None] = lambda: None,
    ) -> None:
        """Call ``on_failure`` if the operation fails or is overdue, and otherwise ``on_result``. ``on_end`` follows
        when the operation has really ended."""
        started_s, weight, is_overdue = self._clock.monotonic(), 1 + size_bytes / _DOUBLING_BYTES, False

        def give_up() -> None:
            nonlocal is_overdue
            if not call.done():
                is_overdue = True
                self.overdue += 1
                if self.overdue == _REPORTED_OVERDUE:
                    self._on_error(TimeoutError("the file server is slow, or does not respond"))
                on_failure()

        def end(_: object) -> None:
            timer.cancel()
            self._add_sample((self._clock.monotonic() - started_s) / weight)
            if (error := call.exception()) is not None:
                self._on_error(error)
            if is_overdue:
                self.overdue -= 1
            elif error is None:
                on_result(call.result())
            else:
                on_failure()
            on_end()

        timer = call.get_loop().call_later(self._patience_s * weight, give_up)
        call.add_done_callback(end)

    def _add_sample(self, seconds: float) -> None:
        self._recent_s.append(seconds)
        self._count += 1
        if self._count % _UPDATE_SAMPLES == 0 or seconds > self._patience_s:
            slow_s = sorted(self._recent_s)[len(self._recent_s) * 99 // 100]
            self._patience_s = min(max(_MARGIN * slow_s, _PATIENCE_S_MIN), _PATIENCE_S_MAX)
