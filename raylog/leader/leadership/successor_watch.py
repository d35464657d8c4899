"""Detects that this leader process has been replaced while it is cut off from the controller.

Suppose that process B replaces process A. A normally finds out from the controller, or when its next write is fenced.
But an isolated A may not write at all: it may only serve fetches, or reject transactional writes that it cannot verify.
A's clients would then wait for as long as the isolation lasts.

So while the controller is silent, A checks whether another process has taken over its log in the bucket. If so, A
exits, and the gateways on its node redirect its clients (``gateway.leaders.reach``).
"""

from contextlib import suppress
from typing import Final

from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import Clock
from raylog.storage.fenced_log import FencedLog

_CHECK_INTERVAL_S: Final = 1.0


class SuccessorWatch:
    def __init__(self, log: FencedLog, clock: Clock, *, poll_s_max: float) -> None:
        """``poll_s_max`` is how long the controller normally takes, at most, to respond to this leader's long poll."""
        self._log = log
        self._clock = clock
        self._poll_s_max = poll_s_max
        self._responded_s = clock.monotonic()

    def note_controller_response(self, *, timed_out: bool) -> None:
        """Record that the controller has responded to the long poll. If the poll ``timed_out`` without news, its
        duration becomes the expected one, because the controller lengthens its polls in large clusters."""
        now_s = self._clock.monotonic()
        if timed_out:
            self._poll_s_max = now_s - self._responded_s
        self._responded_s = now_s

    async def run(self) -> None:
        """Check the leader's log for a new writer whenever the controller's response is overdue, until cancelled.
        Raises FencedError if there is one."""
        while True:
            await self._clock.sleep(_CHECK_INTERVAL_S)
            if self._clock.monotonic() - self._responded_s >= self._poll_s_max + _CHECK_INTERVAL_S:
                with suppress(InvalidError):  # a rejected request says nothing about a new writer
                    await self._log.check_not_fenced()
