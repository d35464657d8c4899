"""Back-pressure: a produce for which there is no room waits, and its connection is not read meanwhile. Nothing is dropped.

Requests are admitted in the order in which they came, so a small one does not overtake a large one for ever.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from raylog.leader.metrics import LeaderMetrics
from raylog.leader.requests.call import Call
from raylog.leader.write.append import Appender
from raylog.model.clock import Clock


class _Held(NamedTuple):
    size_bytes: int
    serve: Callable[[], None]
    since_s: float


class Admission:
    def __init__(self, appender: Appender, clock: Clock, metrics: LeaderMetrics) -> None:
        self._appender = appender
        self._clock = clock
        self._metrics = metrics
        self._held: deque[_Held] = deque()
        self._is_retrying = False

    @property
    def held(self) -> int:
        """Requests that wait."""
        return len(self._held)

    def run(self, call: Call, serve: Callable[[Call], None]) -> None:
        """Call ``serve`` now, or once there is room for the request."""
        if not self._held and self._appender.has_room(call.size_bytes):
            serve(call)
            return
        call.connection.hold_reading()

        def serve_late() -> None:
            serve(call)
            call.connection.release_reading()

        self._hold(call.size_bytes, serve_late)

    async def turn(self, size_bytes: int, append: Callable[[], None]) -> None:
        """Call ``append``, of the leader's own, in the same order and under the same condition. A caller that is cancelled before
        that has appended nothing."""
        if not self._held and self._appender.has_room(size_bytes):
            append()
            return
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def append_late() -> None:
            if not done.done():
                append()
                done.set_result(None)

        self._hold(size_bytes, append_late)
        await done

    def look(self) -> None:
        """To be called now and then: a full disk may have got room from elsewhere."""
        self.retry()
        if self._held:
            self._appender.make_room(self._held[0].size_bytes)

    def retry(self) -> None:
        """There may be room again."""
        if not self._held:
            return
        if self._is_retrying:
            return  # a connection that goes on reading hands over its next request from within
        self._is_retrying = True
        try:
            while self._held and self._appender.has_room(self._held[0].size_bytes):
                _, serve, since_s = self._held.popleft()
                self._metrics.queue_seconds.observe(self._clock.monotonic() - since_s)
                serve()
        finally:
            self._is_retrying = False

    def _hold(self, size_bytes: int, serve: Callable[[], None]) -> None:
        if not self._held:
            self._appender.make_room(size_bytes)
        self._held.append(_Held(size_bytes, serve, self._clock.monotonic()))

    def stop(self) -> None:
        """Requests that still wait are never served; their connections are dropped."""
        self._held.clear()
