"""A ``Pace`` whose CPU load the test need not arrange."""

from raylog.model.limits.rounds import RoundLimits
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.rounds import Pace


class FixedPace(Pace):
    def __init__(self, length_s: float, clock: Clock) -> None:
        super().__init__(RoundLimits(), clock, lambda: 0.0)
        self.length_s = length_s

    def wanted_gap_s(self) -> float:
        return self.length_s
