"""Keeps the work on a backlog from counting as lasting demand.

Producers with a backlog saturate any number of nodes, and an application that was blocked sends it with new timestamps.
No single sample can therefore tell a backlog from a higher load. But the nodes cannot have done more work than was
offered since the overload began, so a backlog does not raise the mean demand since then above the offered load. The
mean covers a limited period, so that a load that has kept rising is followed too, although more slowly.
"""

from collections import deque
from itertools import pairwise
from typing import Final

from raylog.model.load import SATURATED

_OVERLOADED: Final = 1.02
"""Saturation alone gives a utilisation of 1. Above this, the producers' timestamps show that they fall behind."""
_PERIOD_S: Final = 480.0
_AFTERMATH_S: Final = 90.0
"""For how long the roles' moving averages still show a saturation that has ended."""


class CatchingUp:
    def __init__(self) -> None:
        self._demands: deque[tuple[float, float]] = deque()
        """The time and the demand of the samples since an overload began. Empty once its backlog has been sent."""
        self._shown = 0.0
        """The highest demand that timestamps have shown during that overload."""
        self._overloaded_s = self._saturated_s = 0.0

    def lasting_share(self, now_s: float, demand: float, *, use: float, busiest: float) -> float:
        """Record the cluster's ``demand``, in nodes, and return the share of it that lasts.

        ``use`` is the mean utilisation of the busiest resource, and ``busiest`` that of the busiest node's gateways.
        """
        if use > _OVERLOADED:
            self._overloaded_s, self._shown = now_s, max(demand, self._shown if self._demands else 0.0)
        elif not self._demands:
            return 1.0
        if max(use, busiest) >= SATURATED:
            self._saturated_s = now_s
        self._demands.append((now_s, demand))
        while self._demands[0][0] < now_s - _PERIOD_S:
            self._demands.popleft()
        lasting = max(self._mean(), self._shown)
        has_settled = demand <= lasting and now_s - self._overloaded_s > _PERIOD_S  # a hot gateway may stay saturated
        if has_settled or now_s - self._saturated_s > _AFTERMATH_S:
            self._demands.clear()
        return 1.0 if demand <= lasting else lasting / demand

    def _mean(self) -> float:
        """Weight the samples by time, because they are more frequent while drained nodes return."""
        (first_s, _), (last_s, last) = self._demands[0], self._demands[-1]
        if first_s == last_s:
            return last
        total = sum(demand * (end_s - start_s) for (start_s, demand), (end_s, _) in pairwise(self._demands))
        return total / (last_s - first_s)
