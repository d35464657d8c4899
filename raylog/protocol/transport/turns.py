"""Shares an event loop between connections, so that one with many pipelined frames cannot delay the others.

A connection handles its frames in *turns* of a few milliseconds, whatever their API.

- A connection that has no backlog starts a turn as soon as data arrives. Ordinary traffic fits into that turn.
- A connection that has frames left after its turn stops reading, and joins a round-robin queue. Each event loop
  iteration serves that queue for a limited time, so its length does not affect connections without a backlog.
- A frame that starts a task causes most of its work after the turn. It is charged the average time that the tasks of
  the connection's last queued turn ran before their first wait.
- A frame is never interrupted, so a turn lasts at least as long as one frame takes.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

from raylog.model.runtime.clock import Clock

CLIENT_TURN_S: Final = 0.002
SHARED_TURN_S: Final = 0.01
"""The turn of a connection between two roles, which carries the requests of many clients."""
_ROUND_S: Final = 0.01
"""How long one event loop iteration serves the queue."""
_TASKS_GROWTH: Final = 4
"""The most tasks in a first turn, and the factor by which each queued turn may start more than the one before."""
_TASK_S_MIN: Final = 0.000_05


class TurnQueue:
    """The connections that are waiting for a turn of ``turn_s`` seconds."""

    def __init__(self, clock: Clock, turn_s: float) -> None:
        self.clock = clock
        self.turn_s = turn_s
        self._waiting: deque[Turns] = deque()
        self._is_scheduled = False

    def add(self, turns: Turns) -> None:
        self._waiting.append(turns)
        self._schedule()

    def _schedule(self) -> None:
        if self._waiting and not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._serve)

    def _serve(self) -> None:
        spent_s = 0.0
        try:
            for _ in range(len(self._waiting)):
                spent_s += self._waiting.popleft().run()
                if spent_s >= _ROUND_S:
                    break
        finally:
            self._is_scheduled = False
            self._schedule()


class Turns:
    """Measures one connection's work, and decides when the connection must wait."""

    __slots__ = (
        "_holds",
        "_is_queued",
        "_now",
        "_queue",
        "_resume",
        "_since_s",
        "_spent_s",
        "_task_s",
        "_tasks",
        "_tasks_began_s",
        "_turn_s",
    )

    def __init__(self, queue: TurnQueue) -> None:
        self._queue = queue
        self._now: Callable[[], float] = queue.clock.monotonic
        self._turn_s = queue.turn_s
        self._spent_s = self._since_s = self._tasks_began_s = 0.0
        self._tasks = 0
        self._task_s = queue.turn_s / _TASKS_GROWTH
        self._holds = 0
        self._resume: Callable[[], None] | None = None
        self._is_queued = False

    @property
    def is_over(self) -> bool:
        """Whether the connection must ``wait`` before it handles another frame."""
        return self._spent_s >= self._turn_s or self._holds > 0

    def start_first(self) -> None:
        """Start a turn immediately, because the connection has no backlog."""
        self._spent_s = 0.0
        if self._task_s * _TASKS_GROWTH < self._turn_s:  # the next requests may be more expensive than the last ones
            self._task_s = self._turn_s / _TASKS_GROWTH

    def begin_frame(self) -> None:
        self._since_s = self._now()

    def end_frame(self) -> None:
        now_s = self._now()
        self._spent_s += now_s - self._since_s
        self._since_s = now_s  # a compressed frame ends after the frames inside it, which must not count twice

    def charge_task(self) -> None:
        """Count a task that the current frame has started or woken."""
        self._tasks += 1
        self._spent_s += self._task_s

    def hold(self) -> None:
        """End the turn, and postpone the next one until every call of this method is matched by a ``release``."""
        self._holds += 1

    def release(self) -> None:
        self._holds -= 1
        self._enqueue()

    def wait(self, resume: Callable[[], None]) -> None:
        """Call ``resume`` when the connection's next turn starts."""
        self._resume = resume
        self._enqueue()

    def run(self) -> float:
        """Give the waiting connection its turn, and return the seconds that it used."""
        resume, self._resume = self._resume, None
        assert resume is not None
        self._is_queued, self._spent_s, self._tasks = False, 0.0, 0
        # The event loop runs callbacks in order, so exactly this turn's tasks start between these two.
        loop = asyncio.get_running_loop()
        loop.call_soon(self._before_tasks)
        resume()
        if self._tasks:
            loop.call_soon(self._after_tasks, self._tasks)
        return self._spent_s

    def _enqueue(self) -> None:
        if self._resume is not None and not self._holds and not self._is_queued:
            self._is_queued = True
            self._queue.add(self)

    def _before_tasks(self) -> None:
        self._tasks_began_s = self._now()

    def _after_tasks(self, tasks: int) -> None:
        measured_s = (self._now() - self._tasks_began_s) / tasks
        self._task_s = max(measured_s, self._task_s / _TASKS_GROWTH, _TASK_S_MIN)
