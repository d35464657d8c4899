"""Ends the waits of fetches at their deadlines. Deadlines are rounded up, so that many fetches share one timer."""

import asyncio
from typing import Final

_LONG_WAIT_S: Final = 0.25
_LONG_TICK_MS: Final = 10
"""A long wait ends at a multiple of this time, and any other at the next millisecond."""


class Alarm:
    def __init__(self, at_ms: int, timer: asyncio.TimerHandle) -> None:
        self.at_ms = at_ms
        self.timer = timer
        self.waiters: dict[asyncio.Future[bool], None] = {}


class Alarms:
    def __init__(self) -> None:
        self._by_time: dict[int, Alarm] = {}

    def add(self, waiter: asyncio.Future[bool], deadline_s: float, now_s: float) -> Alarm:
        """Give ``waiter`` the result False at the deadline. Call ``remove`` afterwards, however the wait has ended."""
        tick_ms = _LONG_TICK_MS if deadline_s - now_s >= _LONG_WAIT_S else 1
        at_ms = (int(deadline_s * 1000) // tick_ms + 1) * tick_ms
        alarm = self._by_time.get(at_ms)
        if alarm is None:
            timer = waiter.get_loop().call_later(at_ms / 1000 - now_s, self._ring, at_ms)
            alarm = self._by_time[at_ms] = Alarm(at_ms, timer)
        alarm.waiters[waiter] = None
        return alarm

    def remove(self, waiter: asyncio.Future[bool], alarm: Alarm) -> None:
        del alarm.waiters[waiter]
        if not alarm.waiters and self._by_time.get(alarm.at_ms) is alarm:
            del self._by_time[alarm.at_ms]
            alarm.timer.cancel()

    def _ring(self, at_ms: int) -> None:
        for waiter in self._by_time.pop(at_ms).waiters:
            if not waiter.done():
                waiter.set_result(False)
