"""Decides whether a file WAL on a local disk commits *inline*, on the event loop's thread, or in a worker thread.

- While syncs are fast, small commits run inline, which avoids milliseconds of thread switching. Requests that arrive in
  the meantime wait in their sockets and form the next group.
- While syncs are slow, commits run in a worker thread. An occasional commit still runs inline as a trial, because only
  there can disk latency be measured without including the wait for the GIL.
- Large commits always run in a worker thread, so that the loop can receive the next, equally large, requests.
"""

from typing import Final

_SMOOTHING: Final = 0.1
_TRIAL_GAP_S: Final = 0.25


class InlineCommits:
    def __init__(self, seconds_max: float, bytes_max: int) -> None:
        """With ``seconds_max`` 0, no commit runs inline."""
        self.mean_s = 0.0
        """The moving average of an inline commit's duration."""
        self._seconds_max = seconds_max
        self._bytes_max = bytes_max
        self._next_trial_s = 0.0

    def allows(self, now_s: float, size_bytes: int) -> bool:
        if size_bytes > self._bytes_max:
            return False
        return self.mean_s < self._seconds_max or (self._seconds_max > 0 and now_s >= self._next_trial_s)

    def note(self, started_s: float, ended_s: float) -> None:
        """Take the duration of an inline commit. A trial replaces the average, which is stale."""
        weight = 1.0 if self.mean_s >= self._seconds_max else _SMOOTHING
        self.mean_s += weight * (ended_s - started_s - self.mean_s)
        self._next_trial_s = ended_s + _TRIAL_GAP_S
