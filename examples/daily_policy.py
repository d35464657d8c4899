"""A scaling policy that starts nodes before the daily rush, so that they have booted when it arrives.

    raylog lab simulate office-hours --policy examples/daily_policy.py
    raylog start --scaling-policy examples/daily_policy.py

It expects today to repeat yesterday. Until it has seen a day, it extrapolates a rising load instead. A rush that you
know of can also go into the configuration file:

    [scaling_policy_options]
    time_zone = "Europe/Berlin"
    schedule = { "08:30" = 20, "18:00" = 0 }    # the minimum number of nodes from each time of day
"""

from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime, time
from math import ceil
from zoneinfo import ZoneInfo

from raylog.scaling import DefaultPolicy, Observation

DAY_MINUTES = 24 * 60
GROWTH_MIN = 1.15
"""Slower growth within two minutes may be noise, and the default policy keeps up with it."""
GROWTH_MAX = 2
"""Extrapolation multiplies the demand by at most this factor."""


class DailyPolicy(DefaultPolicy):
    def __init__(self, lead_minutes: int = 10, schedule: Mapping[str, int] | None = None, time_zone: str = "") -> None:
        """``lead_minutes`` should cover a node's boot, and the moves of partitions and clients to it."""
        self.ahead = range(lead_minutes + 1)
        self.schedule = sorted((time.fromisoformat(start), int(nodes)) for start, nodes in (schedule or {}).items())
        self.zone = ZoneInfo(time_zone) if time_zone else UTC
        self.history: dict[int, float] = {}
        """The lowest demand in each minute of the last day, which leaves out short bursts."""

    def decide(self, cluster: Observation) -> float:
        now = int(cluster.time_s // 60)
        if now not in self.history:
            self.history = {minute: demand for minute, demand in self.history.items() if minute >= now - DAY_MINUTES}
        if cluster.is_measured:
            self.history[now] = min(cluster.demand, self.history.get(now, cluster.demand))
        expected = max(self.forecast(now, cluster.demand), *(self.scheduled(now + step) for step in self.ahead))
        # The default policy adds its delays, and still reacts to any load that was not expected.
        return super().decide(replace(cluster, needed=max(cluster.needed, ceil(expected))))

    def forecast(self, now: int, demand: float) -> float:
        yesterday = [
            self.history[minute] for step in self.ahead if (minute := now + step - DAY_MINUTES) in self.history
        ]
        if yesterday:
            return max(yesterday)
        # Demand dips while clients change nodes. Comparing with the recent peak avoids taking its recovery for a rush.
        recent = [self.history[minute] for minute in range(now - 30, now - 1) if minute in self.history]
        earlier = max(recent, default=demand)
        if demand < GROWTH_MIN * earlier:
            return 0
        return min(demand + (demand - earlier) / 2 * self.ahead[-1], GROWTH_MAX * demand)

    def scheduled(self, minute: int) -> int:
        if not self.schedule:
            return 0
        time_of_day = datetime.fromtimestamp(60 * minute, self.zone).time()
        begun = [entry for entry in self.schedule if entry[0] <= time_of_day]
        return (begun or self.schedule)[-1][1]  # before today's first entry, yesterday's last one applies
