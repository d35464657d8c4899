"""Load shapes: the record rate over time, and its distribution across partitions. The caller supplies the randomness.

Arrivals follow a Poisson process and do not wait for responses, which models many independent clients.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import NamedTuple

from raylog.model.runtime.clock import Random


class Arrival(NamedTuple):
    """One record that is to be sent."""

    at_s: float
    """Seconds from the load's start."""
    place: int
    """The number of the partition within the load, from 0."""
    size_bytes: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Steady:
    """A constant rate."""

    per_second: float

    @property
    def most(self) -> float:
        return self.per_second

    def rate(self, at_s: float) -> float:
        return self.per_second


@dataclass(frozen=True, slots=True, kw_only=True)
class Spike:
    """A constant rate, with a period of a higher rate."""

    per_second: float
    peak: float
    from_s: float
    for_s: float
    ramp_s: float = 0.0
    """How long the rate takes to rise from ``from_s``, and to fall once ``for_s`` has passed."""
    period_s: float = 0.0
    """How often the spike repeats, or 0 if it does not."""

    @property
    def most(self) -> float:
        return max(self.per_second, self.peak)

    def rate(self, at_s: float) -> float:
        since_s = (at_s - self.from_s) % self.period_s if self.period_s else at_s - self.from_s
        if not 0 <= since_s < self.for_s + self.ramp_s:
            return self.per_second
        edge_s = min(since_s, self.for_s + self.ramp_s - since_s)
        if edge_s >= self.ramp_s:
            return self.peak
        return self.per_second + (self.peak - self.per_second) * edge_s / self.ramp_s


@dataclass(frozen=True, slots=True, kw_only=True)
class Diurnal:
    """A load that imitates a day-night cycle. Its rate rises smoothly from ``per_second`` to ``peak`` and falls back,
    once every ``period_s`` seconds."""

    per_second: float
    peak: float
    period_s: float

    @property
    def most(self) -> float:
        return max(self.per_second, self.peak)

    def rate(self, at_s: float) -> float:
        share = (1 - math.cos(2 * math.pi * at_s / self.period_s)) / 2
        return self.per_second + (self.peak - self.per_second) * share


Shape = Steady | Spike | Diurnal
"""How a load varies over time. ``rate(at_s)`` gives the records per second at a given time, and ``most`` is its
maximum."""


def zipf(count: int, exponent: float) -> tuple[float, ...]:
    """Return the fraction of the load for each of ``count`` partitions, largest first, following Zipf's law.

    An exponent of 0 gives equal fractions.
    """
    weights = [rank**-exponent for rank in range(1, count + 1)]
    total = sum(weights)
    return tuple(weight / total for weight in weights)


def arrivals(
    shape: Shape, shares: Sequence[float], size_bytes: int, rng: Random, *, producers: int = 1, warm_up_s: float = 0.0
) -> Iterator[Arrival]:
    """Yield an endless random schedule for one producer: each record's send time, partition and size.

    ``shape`` gives the total rate over time, which is divided equally among ``producers``. Its initial rate also
    applies during the warm-up. ``shares`` gives each partition's fraction of the records. Yields nothing if the rate is
    always 0.

    Candidates are generated at the peak rate, and kept with probability current rate / peak rate (Poisson thinning).
    """
    most = shape.most / producers
    if most <= 0:
        return
    places, bounds = range(len(shares)), list(accumulate(shares))
    at_s = 0.0
    while True:
        at_s += rng.expovariate(most)
        if rng.random() * most < shape.rate(max(at_s - warm_up_s, 0.0)) / producers:
            [place] = rng.choices(places, cum_weights=bounds)
            yield Arrival(at_s, place, size_bytes)
