"""Closes a producer's connection when the producer has read all its responses, and is not about to send a request.

A client that has not read a response sends its batch twice, and a request that crosses the close uses up a retry.

- A library that obeys throttle times is throttled until its connection has been idle for a moment.
- Any other is no longer read until it has its responses. Its further batches are then rejected, which costs it no
  retry and makes it request metadata. That shows no leaders, so it sends nothing until it has reconnected.
"""

import asyncio
from math import inf
from typing import Final, Protocol

from raylog.model.runtime.clock import Clock

_QUIET_S: Final = 0.2
"""Longer than a response and a request that crosses it take on the network."""
_THROTTLE_S_MIN: Final = 0.6
_THROTTLE_S_MAX: Final = 5.0
_THROTTLED_S_MAX: Final = 20.0
"""A connection that has not become idle after this long stays open."""
_REJECTING_S_MAX: Final = 3.0
"""A client that is still sending after this long has got its metadata over another connection."""
_POLL_S: Final = 0.05


class Closable(Protocol):
    is_closed: bool
    last_active_s: float

    @property
    def is_idle(self) -> bool: ...

    @property
    def has_unread(self) -> bool: ...

    def pause_requests(self) -> None: ...

    def resume_requests(self) -> None: ...

    def finish(self) -> None: ...


class QuietClose:
    def __init__(self, connection: Closable, clock: Clock) -> None:
        self.is_started = False
        self.is_throttling = False
        self.is_rejecting = False
        self._connection = connection
        self._clock = clock
        self._throttled_until_s = -inf
        self._deadline_s = inf
        self._is_leaderless: dict[str, bool] = {}
        """The topics with a rejected batch, and whether the client has since seen them without leaders."""
        self._stopped_s = inf
        """When a batch was last rejected, or one of those topics was first shown without leaders."""

    def start(self, *, obeys_throttle: bool) -> None:
        self.is_started, self.is_throttling = True, obeys_throttle
        self._deadline_s = self._clock.monotonic() + _THROTTLED_S_MAX
        if not obeys_throttle:
            self._connection.pause_requests()
        asyncio.get_running_loop().call_later(_POLL_S, self._poll)

    def throttle(self, received_s: float) -> float:
        """Return until when a Produce response throttles the client. Requests in flight need as long as this one."""
        now_s = self._clock.monotonic()
        until_s = now_s + min(_THROTTLE_S_MIN + now_s - received_s, _THROTTLE_S_MAX)
        self._throttled_until_s = max(self._throttled_until_s, until_s)
        return until_s

    def note_rejected(self, topic: str) -> None:
        self._is_leaderless.setdefault(topic, False)
        self._stopped_s = self._clock.monotonic()
        self._deadline_s = min(self._deadline_s, self._stopped_s + _REJECTING_S_MAX)

    def note_leaderless(self, topic: str) -> None:
        if not self._is_leaderless.get(topic):
            self._is_leaderless[topic], self._stopped_s = True, self._clock.monotonic()

    def _poll(self) -> None:
        connection, now_s = self._connection, self._clock.monotonic()
        if connection.is_closed:
            return
        idle_s = now_s - connection.last_active_s if connection.is_idle else 0.0
        if self.is_throttling:
            if idle_s >= _QUIET_S and now_s + _QUIET_S <= self._throttled_until_s and not connection.has_unread:
                connection.finish()
            elif now_s >= self._deadline_s:
                self.is_started = self.is_throttling = False
                return
        elif self.is_rejecting:
            has_stopped = now_s - self._stopped_s >= _QUIET_S and all(self._is_leaderless.values())
            if (has_stopped and not connection.has_unread) or now_s >= self._deadline_s:
                connection.finish()
        elif idle_s >= _QUIET_S:
            self.is_rejecting, self._deadline_s = True, now_s + _THROTTLED_S_MAX
            connection.resume_requests()
        asyncio.get_running_loop().call_later(_POLL_S, self._poll)
