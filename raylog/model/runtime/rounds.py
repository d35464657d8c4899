"""Lets a process that is short of CPU time work in *rounds*, so that many batches share each message and system call.

Two rules set a round's length. See docs/internals/writes.md.

- It grows in proportion to the process's average CPU load. Rounds lower that load, so a threshold would flap.
- It is bounded by the latency of the WAL's writes, so that it never multiplies that of a fast disk.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from math import inf
from typing import Final

from raylog.model.limits.rounds import RoundLimits
from raylog.model.runtime.clock import Clock

WRITE_SHARE: Final = 0.5
"""The length of a write round, as a share of a read round's."""
LARGE_BYTES: Final = 256 << 10
"""A write round of this size ends early, because the cost of its bytes outweighs that of its calls."""

_SPARE_CORES: Final = 0.3
_SHORT_CORES: Final = 0.5
"""Rounds grow between these two loads, so they have their full length at the autoscaler's target."""
_SAMPLE_S: Final = 0.1
_HALF_LIFE_S: Final = 0.5
_FAST_WRITE_S: Final = 0.001
_GAP_PER_LATENCY: Final = 10
"""Writes of up to 1 ms, as on a local SSD, allow no rounds. Those of 2 ms, as on a file server, allow 10 ms."""
_WRITE_SAMPLES: Final = 31


class Pace:
    """Decides the length of a process's rounds. It samples the CPU time when it is asked, and so needs no timer."""

    def __init__(self, limits: RoundLimits, clock: Clock, cpu_s: Callable[[], float]) -> None:
        """``cpu_s`` returns the CPU time that the process has used."""
        self.clock = clock
        self.write_s = inf
        """The median duration of the recent writes. Infinite until one has been noted."""
        self._gap_s_max = limits.length_ms_max / 1000
        self._cpu_s = cpu_s
        self._sampled_s = clock.monotonic()
        self._sampled_cpu_s = cpu_s()
        self._cores = 0.0
        self._wanted_gap_s = 0.0
        self._writes_s: deque[float] = deque(maxlen=_WRITE_SAMPLES)

    def gap_s(self) -> float:
        """Return the current length of a read round, which is 0 if work should not wait."""
        allowed_s = self.allowed_gap_s()
        return min(self.wanted_gap_s(), allowed_s) if allowed_s else 0.0

    def allowed_gap_s(self) -> float:
        """Return the longest read round that the latency of writes allows."""
        return max(0.0, _GAP_PER_LATENCY * (self.write_s - _FAST_WRITE_S))

    def wanted_gap_s(self) -> float:
        """Return the length that the CPU load alone calls for."""
        now_s = self.clock.monotonic()
        seconds = now_s - self._sampled_s
        if seconds >= _SAMPLE_S:
            cpu_s = self._cpu_s()
            weight: float = 1.0 - 0.5 ** (seconds / _HALF_LIFE_S)
            self._cores += weight * ((cpu_s - self._sampled_cpu_s) / seconds - self._cores)
            self._sampled_s, self._sampled_cpu_s = now_s, cpu_s
            shortage = (self._cores - _SPARE_CORES) / (_SHORT_CORES - _SPARE_CORES)
            self._wanted_gap_s = self._gap_s_max * min(max(shortage, 0.0), 1.0)
        return self._wanted_gap_s

    def note_write(self, seconds: float) -> None:
        """Take the time that a WAL has needed to make a write durable."""
        self._writes_s.append(seconds)
        self.write_s = sorted(self._writes_s)[len(self._writes_s) // 2]


class Round:
    """Runs ``work`` on request, but at most once in ``share`` of a read round."""

    def __init__(
        self, pace: Pace, work: Callable[[], None], share: float = 1.0, *, gap_s: Callable[[], float] | None = None
    ) -> None:
        """``gap_s`` replaces the pace's method of that name."""
        self._clock = pace.clock
        self._gap_s = gap_s or pace.gap_s
        self._work = work
        self._share = share
        self._ran_s = -inf
        self._due: asyncio.Handle | None = None

    def left_s(self) -> float:
        """Return the time until the current round ends, or 0 if it has."""
        return max(0.0, self._ran_s + self._share * self._gap_s() - self._clock.monotonic())

    def request(self) -> None:
        """Run the work when the current round ends, or in the next event loop iteration if it already has."""
        if self._due is None:
            loop = asyncio.get_running_loop()
            wait_s = self.left_s()
            self._due = loop.call_later(wait_s, self.run_now) if wait_s > 0 else loop.call_soon(self.run_now)

    def hurry(self) -> None:
        """Run the work in the next event loop iteration, even if the round has not ended."""
        self.cancel()
        self._due = asyncio.get_running_loop().call_soon(self.run_now)

    def run_now(self) -> None:
        """Run the work, which satisfies all requests so far and starts a new round."""
        self.cancel()
        self._ran_s = self._clock.monotonic()
        self._work()

    def cancel(self) -> None:
        """Withdraw the requests so far."""
        if self._due is not None:
            self._due.cancel()
            self._due = None
