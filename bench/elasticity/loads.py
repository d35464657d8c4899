"""The benchmark's scenarios, and their targets."""

import math
from collections.abc import Callable
from typing import Final, NamedTuple

import numpy as np

from bench.elasticity.scenario import ZONES, Preemption, Rates, Scenario
from raylog.model.limits import MIB

EVENT_S: Final = 400
"""When the load changes. Figures count from then on."""
_DAY_S: Final = 86_400


class Case(NamedTuple):
    title: str
    scenario: Scenario
    overloaded_s_max: float = math.inf
    billed_max: float = math.inf


def even(mib_s: float, partitions: int = 1000) -> Rates:
    return np.full((len(ZONES), partitions), mib_s * MIB / len(ZONES) / partitions)


def step(before: Rates, after: Rates, seconds: float = math.inf) -> Callable[[float], Rates]:
    return lambda at_s: after if EVENT_S <= at_s < EVENT_S + seconds else before


def _hot(zones: slice, partitions: slice, mib_s: float) -> Scenario:
    before, after = even(1200, 500), even(1200, 500)
    after[zones, partitions] += mib_s * MIB / after[zones, partitions].size
    return Scenario(load=step(before, after), nodes=21, seconds=1000)


def _day(at_s: float) -> Rates:
    return even(540 - 360 * math.cos(2 * math.pi * at_s / _DAY_S), 150)


_SPOT: Final = tuple(Preemption(EVENT_S + 1200 * n, 0.2, notice_s) for n, notice_s in enumerate((120, 0, 120, 0)))

CASES: Final = {
    "steady": Case("300 MiB/s", Scenario(load=lambda _: even(300), nodes=6, seconds=1600), 0, 6),
    "step": Case("300 to 3,000 MiB/s", Scenario(load=step(even(300), even(3000)), nodes=6, seconds=1300), 240),
    "hot-partition": Case("1,200 MiB/s, and one partition gains 150", _hot(slice(None), slice(7, 8), 150), 120),
    "hot-client": Case("1,200 MiB/s, and one client adds 450", _hot(slice(1, 2), slice(6), 450), 240),
    "spot": Case(
        "1,200 MiB/s, and four losses of a fifth of the nodes",
        Scenario(load=lambda _: even(1200, 250), nodes=21, seconds=4800, preemptions=_SPOT),
        60,
    ),
    "day": Case("a day of 180 to 900 MiB/s", Scenario(load=_day, nodes=6, seconds=_DAY_S, tick_s=10), 0),
}
