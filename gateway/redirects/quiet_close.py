"""Closes a producer's connection when the producer has read all its responses, and is not about to send a request.

A client that has not read a response sends its batch twice, and a request that crosses the close uses up a retry.

- A library that obeys throttle times is throttled until its connection has been idle for a moment.
- Any other has its further batches rejected, which costs it no retry and makes it request metadata. That shows no
  leaders, so it sends nothing until it has reconnected. In a *cut*, all gateways show it none, and the connection stays
  open until they do.
"""

import asyncio
from collections.abc import Callable
from math import inf
from typing import Final, Protocol

from raylog.model.runtime.clock import Clock

_QUIET_S: Final = 0.2
"""Longer than a response and a request that crosses it take on the network."""
_UNCONFIRMED_QUIET_S: Final = 1.0
"""Applies instead if the client has requested its metadata over another connection, or not at all."""
_THROTTLE_S_MIN: Final = 0.6
_THROTTLE_S_MAX: Final = 5.0
_THROTTLED_S_MAX: Final = 20.0
"""A connection that has not become idle after this long stays open."""
_SHED_S_MAX: Final = 3.0
_CUT_S_MAX: Final = 20.0
"""How long a client may keep sending once its backlog has been rejected. By then, it sees leaders elsewhere."""
_BACKLOG_S_MAX: Final = 60.0
"""A socket that is not empty after this long is being filled with retries."""
_POLL_S: Final = 0.05


class Closable(Protocol):
    is_closed: bool
    is_writable: bool
    last_active_s: float

    @property
    def is_idle(self) -> bool: ...

    @property
    def has_unread(self) -> bool: ...

    def read_backlog(self) -> None: ...

    def finish(self) -> None: ...


class QuietClose:
    def __init__(self, connection: Closable, clock: Clock) -> None:
        self.is_started = False
        self.is_throttling = False
        self.is_slowed = False
        """Whether a drain needs the client throttled, without a close."""
        self.is_rejecting = False
        self._is_announced: Callable[[], bool] = lambda: True
        self._patience_s = _SHED_S_MAX
        self._connection = connection
        self._clock = clock
        self._throttled_until_s = -inf
        self._deadline_s = inf
        self._is_leaderless: dict[str, bool] = {}
        """The topics with a rejected batch, and whether the client has since seen them without leaders."""
        self._stopped_s = inf
        """Since when the client has had all its responses, and no reason to send another batch."""

    def start(self, *, obeys_throttle: bool) -> None:
        self.is_started, self.is_throttling, self.is_rejecting = True, obeys_throttle, not obeys_throttle
        self._deadline_s = self._clock.monotonic() + _THROTTLED_S_MAX
        asyncio.get_running_loop().call_later(_POLL_S, self._poll)

    def cut(self, is_announced: Callable[[], bool]) -> None:
        """Give the backlog back. ``is_announced`` returns whether all gateways show the client no leaders."""
        if not self.is_started:
            self.start(obeys_throttle=False)
        self._is_announced, self._patience_s, self._stopped_s = is_announced, _CUT_S_MAX, self._clock.monotonic()
        self._deadline_s = self._stopped_s + _BACKLOG_S_MAX

    def throttle(self, received_s: float) -> float:
        """Return until when a Produce response throttles the client. Requests in flight need as long as this one."""
        now_s = self._clock.monotonic()
        until_s = now_s + min(_THROTTLE_S_MIN + now_s - received_s, _THROTTLE_S_MAX)
        self._throttled_until_s = max(self._throttled_until_s, until_s)
        return until_s

    def note_rejected(self, topic: str) -> None:
        self._is_leaderless[topic], self._stopped_s = False, self._clock.monotonic()

    def note_leaderless(self, topic: str) -> None:
        if self.is_rejecting and not self._is_leaderless.get(topic):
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
        elif self._has_stopped(now_s) or now_s >= self._deadline_s:
            connection.finish()
        asyncio.get_running_loop().call_later(_POLL_S, self._poll)

    def _has_stopped(self, now_s: float) -> bool:
        connection = self._connection
        if self._stopped_s == inf:
            return False
        is_quiet = connection.is_idle and connection.is_writable and not connection.has_unread
        if is_quiet:
            self._deadline_s = min(self._deadline_s, now_s + self._patience_s)
        if not (is_quiet and self._is_announced()):
            self._stopped_s = now_s
        is_confirmed = self._is_leaderless and all(self._is_leaderless.values())
        return now_s - self._stopped_s >= (_QUIET_S if is_confirmed else _UNCONFIRMED_QUIET_S)
