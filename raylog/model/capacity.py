"""The capacity model, by which both the autoscaler and ``raylog cost estimate`` size a cluster.

A gateway or leader process can use one core. A cluster needs enough of them that none exceeds ``BUSY_MAX`` after the
loss of a zone. The autoscaler applies this rule to measured load, and the estimate to predicted load.
"""

from dataclasses import dataclass
from typing import Final, Self

BUSY_MAX: Final = 0.85
"""The maximum utilisation at peak load after the loss of a zone."""
GATEWAY_FIXED_CORES: Final = 0.052
"""About what a busy gateway uses whatever its throughput (``raylog.costs.measured``). No other gateway inherits it."""
_ONE_ZONE_USE: Final = 0.5
"""A cluster in one zone has no zone to spare, but still needs headroom for a lost node, and while new nodes boot."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Capacity:
    """How much load to plan for one process or node. All values are fractions of what it can handle."""

    use: float
    """The target utilisation while all zones are available."""
    use_after_loss: float
    fixed: float = 0.0
    """The part of the utilisation that does not depend on the load."""

    @classmethod
    def across(cls, zones: int, fixed: float = 0.0) -> Self:
        use = fixed + (BUSY_MAX - fixed) * (zones - 1) / zones if zones > 1 else _ONE_ZONE_USE
        return cls(use=use, use_after_loss=BUSY_MAX, fixed=fixed)

    def load(self, use: float, count: int) -> float:
        """Return the total load of ``count`` processes or nodes whose mean utilisation is ``use``."""
        return max(0.0, use - self.fixed) * count

    def needed(self, load: float) -> float:
        return load / (self.use - self.fixed)

    def needed_after_loss(self, load: float) -> float:
        return load / (self.use_after_loss - self.fixed)
