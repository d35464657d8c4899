"""Spaces the commits of a file WAL while its leader is short of CPU time, so that each takes more entries."""

import asyncio
from collections.abc import Callable
from math import inf

from raylog.model.runtime.rounds import LARGE_BYTES, WRITE_SHARE, Pace


class CommitRounds:
    def __init__(self, pace: Pace, on_end: Callable[[], None]) -> None:
        """``on_end`` is called at the end of a round for which a commit waits."""
        self.pace = pace
        self._on_end = on_end
        self._began_s = -inf
        self._timer: asyncio.TimerHandle | None = None

    def holds(self, size_bytes: int) -> bool:
        """Return whether a commit of this size is known to wait."""
        return self._timer is not None and size_bytes < LARGE_BYTES

    def must_wait(self, size_bytes: int) -> bool:
        """Return whether a commit of this size must wait for ``on_end``."""
        if self.holds(size_bytes):
            return True
        self.cancel()
        wait_s = self._began_s + WRITE_SHARE * self.pace.gap_s() - self.pace.clock.monotonic()
        if wait_s > 0 and size_bytes < LARGE_BYTES:
            self._timer = asyncio.get_running_loop().call_later(wait_s, self._end)
        return self._timer is not None

    def begin(self, now_s: float) -> None:
        """Start a round, together with a commit."""
        self._began_s = now_s

    def cancel(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _end(self) -> None:
        self._timer, self._began_s = None, -inf  # a timer may fire slightly early
        self._on_end()
