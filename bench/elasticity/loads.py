"""The benchmark's scenarios, and their targets."""

import math
from collections.abc import Callable
from dataclasses import replace
from typing import Final, NamedTuple, TypeVar

import numpy as np

from bench.elasticity.scenario import ZONES, Preemption, Rates, Scenario
from raylog.costs.sizing import TLS_ALLOWANCE
from raylog.model.limits import MIB

T = TypeVar("T")

EVENT_S: Final = 400
"""When the load changes."""
_DAY_S: Final = 86_400


class Case(NamedTuple):
    title: str
    scenario: Scenario
    overloaded_s_max: float = math.inf
    billed_max: float = math.inf
    """For a step, one and a half times the nodes that its load needs."""
    serving_max: float = math.inf
    """At the end of the run."""
    seeds: int = 1
    from_s: int = EVENT_S
    """Figures count from then on."""


def even(mib_s: float, partitions: int = 1000) -> Rates:
    return np.full((len(ZONES), partitions), mib_s * MIB / len(ZONES) / partitions)


def step(before: T, after: T, seconds: float = math.inf) -> Callable[[float], T]:
    return lambda at_s: after if EVENT_S <= at_s < EVENT_S + seconds else before


def steady(mib_s: float, nodes: int, partitions: int = 1000) -> Scenario:
    """Return a constant load, with the CPU time that the cost estimate assumes."""
    return Scenario(load=lambda _: even(mib_s, partitions), nodes=nodes, seconds=1200, cpu_factor=TLS_ALLOWANCE)


def _hot(zones: slice, partitions: slice, mib_s: float) -> Scenario:
    before, after = even(1200, 500), even(1200, 500)
    after[zones, partitions] += mib_s * MIB / after[zones, partitions].size
    return Scenario(load=step(before, after), nodes=21, seconds=1000)


def _day(at_s: float) -> Rates:
    return even(540 - 360 * math.cos(2 * math.pi * at_s / _DAY_S), 150)


_STEP: Final = Scenario(load=step(even(300), even(3000)), nodes=6, seconds=1200)
_SPOT: Final = tuple(Preemption(EVENT_S + 1200 * n, 0.2, notice_s) for n, notice_s in enumerate((120, 0, 120, 0)))

CASES: Final = {
    "steady": Case("300 MiB/s with TLS, from three nodes", steady(300, 3), 240, serving_max=6, from_s=0),
    "surplus": Case("300 MiB/s with TLS, from twelve nodes", steady(300, 12), 0, serving_max=6, from_s=0),
    "step": Case("300 to 3,000 MiB/s", _STEP, 240, 69, seeds=5),
    "step-java": Case("the same, with Java's buffers of 32 MiB", replace(_STEP, buffer_bytes=32 * MIB), 240, 69),
    "step-blind": Case("the same, without usable timestamps", replace(_STEP, buffer_bytes=0)),
    "threefold": Case("300 to 900 MiB/s", replace(_STEP, load=step(even(300), even(900))), 240, 22, 15),
    "burst": Case("300 MiB/s, and 3,000 for 10 s", replace(_STEP, load=step(even(300), even(3000), 10)), 10, 9, 6),
    "catch-up": Case(
        "300 MiB/s, and consumers read four times as fast for 2 min",
        replace(_STEP, load=lambda _: even(300), read_factor=step(1.0, 4.0, 120)),
        120,
        18,
        6,
    ),
    "hot-partition": Case("1,200 MiB/s, and one partition gains 150", _hot(slice(None), slice(7, 8), 150), 120),
    "hot-client": Case("1,200 MiB/s, and one client adds 450", _hot(slice(1, 2), slice(6), 450), 240),
    "spot": Case(
        "1,200 MiB/s, and four losses of a fifth of the nodes",
        Scenario(load=lambda _: even(1200, 250), nodes=21, seconds=4800, preemptions=_SPOT),
        60,
    ),
    "day": Case("a day of 180 to 900 MiB/s", Scenario(load=_day, nodes=6, seconds=_DAY_S, tick_s=10), 0),
}
