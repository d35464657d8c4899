"""Decides when a leader process flushes its next slot, or a gateway its next upload. Pure: callers pass in the
monotonic time.

With a file WAL, acknowledgements do not wait for the flush, so it starts ``interval_ms`` after the slot's first entry.

With an object WAL, producers wait for the slot's PUT, and every PUT costs money. The budget is one PUT per
``interval_ms`` on average, as ``raylog cost estimate`` assumes. Budget that goes unused while the leader is idle is
saved, and spent on *early* flushes when both of these hold:

- At most one other slot is in flight.
- Throughput is low. Above 2 MiB/s each slot collects a full interval, so the number of PUTs per GiB does not rise.
  Batches that a slot only references count too. They arrive in bursts, so the previous slot's size also counts.

Early flushes are a sixth of the interval apart, except for a producer that sends one full batch at a time. It has a
backlog, and waiting would gather nothing more.

Once the savings are spent, there is one flush per interval until the load pauses.

Evenly spaced flushes give the lowest latency for a given number of PUTs, so the median is at least half an interval
plus one PUT. More concurrency or more hedging would gain little: under the S3 Standard latency model, 5,000 records/s
would wait 91 to 93 ms instead of 95, for a fifth more PUTs.

A slot that already holds everything that producers can send without a response is flushed immediately, and spends no
savings (``SendWindow``).

When records travel through the bucket, a producer waits first for an upload and then for a slot, and neither writer
sees all its requests. So the gateway reports a blocked producer, which makes both objects *urgent*. An urgent object is
flushed immediately, but at most twice per interval.
"""

import math
from typing import Final

from raylog.storage.wals.wal import FlushPolicy

_MIN_GAP: Final = 1 / 6
"""The minimum gap between flushes, as a fraction of the interval."""
_URGENT_GAP: Final = 1 / 2
"""The minimum gap between urgent flushes, as a fraction of the interval. Urgency therefore at most doubles the PUT
rate."""
_LOW_THROUGHPUT_BYTES_S: Final = 2 << 20
_IN_FLIGHT_MAX: Final = 1
_FULL_BATCH_BYTES_MIN: Final = 8 * 1024
"""Half the default batch size of kafka-python and aiokafka."""
_SAVED_S_MAX: Final = 86_400.0
"""Unused PUT budget accumulates for up to 24 hours."""
SAVED_S_FIRST: Final = 3_600.0
"""The unused PUT budget with which a writer starts: one hour's worth of PUTs, to spend on early flushes."""


class FlushPace:
    """Schedules the flushes of one leader process, or the uploads of one gateway. It aims for one PUT per flush
    interval on average, so a writer that has been idle may flush early."""

    def __init__(self, policy: FlushPolicy) -> None:
        self._interval_s = policy.interval_ms / 1000
        self._is_immediate = policy.immediate
        self._saved_s = SAVED_S_FIRST if policy.has_starting_credit else 0.0
        self._window = SendWindow(self._interval_s, policy.early_bytes)
        self._is_complete = False
        self._is_urgent = False
        self._has_overlapped = False
        """Whether any buffered entry arrived while a slot was in flight."""
        self._last_urgent_s = -math.inf
        self._last_bytes = 0
        self.last_cut_s = -math.inf
        self.recheck_at_bytes = math.inf
        """Call ``due_at_s`` again when this many bytes are buffered, because the flush may then be due earlier."""

    def urge(self) -> None:
        """Mark the next flush as urgent, because a blocked producer is waiting for it."""
        self._is_urgent = True

    def due_at_s(
        self,
        now_s: float,
        *,
        first_entry_s: float,
        waiting_bytes: int,
        in_flight: int,
        in_flight_bytes: int,
        spends_savings: bool = True,
    ) -> float:
        """Return the monotonic time at which the write buffer should be flushed, unless it fills up first.

        ``first_entry_s`` is when the oldest buffered entry arrived, and ``in_flight`` is the number of slots being
        written. A writer that has made fewer PUTs than its budget allows may flush early, unless ``spends_savings`` is
        false.

        If producers wait for the flush, the call also records whether they seem to be blocked, and updates
        ``recheck_at_bytes``: the buffer size at which to call again.
        """
        if not self._is_immediate:
            return first_entry_s + self._interval_s
        self._has_overlapped |= in_flight > 0
        complete_at_s = self._window.complete_at_s(
            now_s, first_entry_s=first_entry_s, waiting_bytes=waiting_bytes, in_flight_bytes=in_flight_bytes
        )
        complete_bytes_min = self._window.complete_bytes_min
        self.recheck_at_bytes = complete_bytes_min if waiting_bytes < complete_bytes_min else math.inf
        self._is_complete = complete_at_s is not None
        if complete_at_s is not None:
            due_at_s = max(self.last_cut_s + self._interval_s * _MIN_GAP, complete_at_s)
        elif (
            not spends_savings
            or in_flight > _IN_FLIGHT_MAX
            or self._saved_s < self._interval_s
            or self._window.should_keep_filling(now_s, waiting_bytes)
        ):
            due_at_s = self.last_cut_s + self._interval_s
        else:
            is_one_at_a_time = waiting_bytes >= _FULL_BATCH_BYTES_MIN and not self._has_overlapped
            gap_s = 0.0 if is_one_at_a_time else self._interval_s * _MIN_GAP
            early_s = max(gap_s, max(waiting_bytes, self._last_bytes) / _LOW_THROUGHPUT_BYTES_S)
            due_at_s = self.last_cut_s + min(self._interval_s, early_s)
        return min(due_at_s, self._last_urgent_s + self._interval_s * _URGENT_GAP) if self._is_urgent else due_at_s

    def cut(self, now_s: float, *, first_entry_s: float, size_bytes: int, referenced_bytes: int = 0) -> None:
        """Record that a flush starts now, and update the unused PUT budget that pays for early flushes.
        ``referenced_bytes`` is the size of the slot's batches in uploads."""
        self._last_bytes = size_bytes + referenced_bytes
        self._window.cut(now_s, first_entry_s=first_entry_s, size_bytes=size_bytes, is_complete=self._is_complete)
        if self.last_cut_s > -math.inf:
            spent_s = 0.0 if self._is_complete else self._interval_s
            self._saved_s = min(max(self._saved_s + now_s - self.last_cut_s - spent_s, 0.0), _SAVED_S_MAX)
        if self._is_urgent:
            self._last_urgent_s = now_s
        self._is_complete = self._is_urgent = self._has_overlapped = False
        self.last_cut_s = now_s


_COMPLETE_FRACTION: Final = 3 / 4
"""Producers count as blocked only once this fraction of their estimated in-flight limit is buffered."""
_FULL_FRACTION: Final = 0.97
"""A slot with this fraction of the send window is flushed without waiting for more."""
_FILL_TIME_FRACTION: Final = 1 / 2
"""A complete slot must fill within this fraction of the interval from its first entry. A steady load fills more
slowly."""
_QUIET_TIME_FRACTION: Final = 1 / 25
"""Producers count as blocked once nothing has arrived for this fraction of the interval."""
_WINDOW_VALID_S: Final = 10.0
"""How long a measured send window stays valid. During that time the estimate can only grow."""
_MISSES_MAX: Final = 3
"""A trial ends after this many slots have waited without becoming complete. Two consecutive complete slots reset the
count. A new trial ends at its first miss."""
_PAUSE_S: Final = (1.0, 40.0)
"""The minimum and maximum pause between trials. The pause doubles after each unsuccessful trial."""


class SendWindow:
    """Estimates the *send window*: how many bytes producers send before they block waiting for responses.

    Producers limit their requests in flight, to five in the Java client. Once all those requests are buffered, waiting
    for the rest of the interval gains nothing. A *trial* detects this situation:

    - One slot waits for its full interval, and its size is taken as the window.
    - A later slot is *complete* if it reaches most of the window sooner than a steady load would, no other slot is in
      flight, and nothing more arrives for a short time. It is then nearly as large as a slot that waits, so flushing it
      early does not raise the PUTs per GiB.
    - The trial continues while slots keep completing. The window is remeasured periodically, because more producers may
      join.
    - Otherwise producers have little to send or are not blocked, and the next trial follows after a pause.
    """

    __slots__ = (
        "_bytes_min",
        "_complete_in_row",
        "_interval_s",
        "_known_until_s",
        "_misses",
        "_next_trial_s",
        "_pause_s",
        "_seen_bytes",
        "_seen_s",
        "_window_bytes",
    )

    def __init__(self, interval_s: float, bytes_min: int) -> None:
        """``interval_s`` is the flush interval. While fewer than ``bytes_min`` bytes are buffered, producers are never
        assumed to be blocked waiting for responses."""
        self._interval_s = interval_s
        self._bytes_min = bytes_min
        self._window_bytes = 0
        """The estimated send window, or 0 between trials."""
        self._known_until_s = 0.0
        self._complete_in_row = 0
        self._misses = 0
        self._next_trial_s = -math.inf
        self._pause_s = _PAUSE_S[0]
        self._seen_bytes = 0
        self._seen_s = 0.0

    @property
    def complete_bytes_min(self) -> float:
        """The number of bytes that must be buffered before producers are assumed to have reached their limit of
        requests in flight. It is infinite while there is no estimate of that limit."""
        return max(self._bytes_min, self._window_bytes * _COMPLETE_FRACTION) if self._window_bytes else math.inf

    def complete_at_s(
        self, now_s: float, *, first_entry_s: float, waiting_bytes: int, in_flight_bytes: int
    ) -> float | None:
        """Return the time for an early flush if producers seem to be blocked, and otherwise None.

        Producers block when they reach their limit of requests in flight, so waiting would gather no more data. The
        returned time holds only if nothing more arrives.

        The call may also raise the estimate of that limit, and record when the buffer last grew.
        """
        is_late = now_s - first_entry_s > self._interval_s * _FILL_TIME_FRACTION
        if waiting_bytes < self.complete_bytes_min or is_late or now_s >= self._known_until_s:
            return None
        self._window_bytes = max(self._window_bytes, waiting_bytes + in_flight_bytes)
        if in_flight_bytes or waiting_bytes < self.complete_bytes_min:
            return None
        if waiting_bytes != self._seen_bytes:
            self._seen_bytes, self._seen_s = waiting_bytes, now_s
        if waiting_bytes >= self._window_bytes * _FULL_FRACTION:
            return now_s
        return self._seen_s + self._interval_s * _QUIET_TIME_FRACTION

    def should_keep_filling(self, now_s: float, waiting_bytes: int) -> bool:
        """Return whether the write buffer should keep filling instead of being flushed early.

        It should while the leader is measuring how much producers send before they block, or is waiting for that amount
        to arrive.
        """
        return self._has_window(now_s) or (waiting_bytes >= self._bytes_min and now_s >= self._next_trial_s)

    def cut(self, now_s: float, *, first_entry_s: float, size_bytes: int, is_complete: bool) -> None:
        """Record that a flush of ``size_bytes`` starts now, to refine the estimate of how much producers send before
        they block. ``is_complete`` says that the flush starts early because they seem to be blocked."""
        self._seen_bytes = 0
        if is_complete:
            self._complete_in_row += 1
            if self._complete_in_row > 1:
                self._misses = 0
                self._pause_s = _PAUSE_S[0]
            return
        self._complete_in_row = 0
        if now_s - first_entry_s >= self._interval_s / 2 and now_s >= self._next_trial_s:
            self._update_window(now_s, size_bytes)
        if not self._has_window(now_s):
            self._window_bytes = 0

    def _has_window(self, now_s: float) -> bool:
        return self._window_bytes > 0 and now_s < self._known_until_s

    def _update_window(self, now_s: float, size_bytes: int) -> None:
        """Update the estimate of the producers' in-flight limit from the size of a slot that was not flushed early.
        After too many such slots, discard the estimate and pause before measuring again."""
        if self._has_window(now_s):
            self._misses += 1
            self._window_bytes = max(self._window_bytes, size_bytes)
        elif size_bytes >= self._bytes_min:
            if not self._window_bytes:
                self._misses = _MISSES_MAX - 1
            self._window_bytes = size_bytes
            self._known_until_s = now_s + _WINDOW_VALID_S
        if self._misses >= _MISSES_MAX:
            self._end_trial(now_s)

    def _end_trial(self, now_s: float) -> None:
        self._window_bytes = 0
        self._next_trial_s = now_s + self._pause_s
        self._pause_s = min(2 * self._pause_s, _PAUSE_S[1])
