"""The data of a sweep, and its Pareto front."""

import json
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from statistics import fmean
from typing import Final, NamedTuple

from raylog.lab.experiment_file import DEFAULT_POLICY
from raylog.lab.simulation.figures import Summary

_DIGITS: Final = 6
"""Rounding errors must not decide the front."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    seed: int
    summary: Summary | None = None
    """None if the run did not finish, for the reason in ``error``."""
    error: str = ""
    policy_fault: str = ""
    """The first fault after which the default policy decided instead."""


class Spread(NamedTuple):
    mean: float
    lowest: float
    highest: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Variant:
    """One combination of a policy and values of the varied settings, with a run for each seed."""

    number: int
    policy: str
    settings: Mapping[str, object]
    is_default: bool = False
    """Whether it has the default policy, and the experiment's own values of the varied settings."""
    runs: Sequence[Run] = ()

    @property
    def label(self) -> str:
        changes = label_of(self.policy, self.settings)
        return f"default ({changes})" if self.is_default and self.settings else changes

    @property
    def finished(self) -> int:
        return sum(run.summary is not None for run in self.runs)

    @property
    def fell_back(self) -> bool:
        return any(run.policy_fault for run in self.runs)

    @property
    def was_overruled(self) -> bool:
        return any(run.summary and run.summary.policy_overruled_s for run in self.runs)

    @property
    def was_limited(self) -> bool:
        return any(run.summary and run.summary.policy_limited_s for run in self.runs)

    @property
    def is_comparable(self) -> bool:
        return self.finished == len(self.runs) and not self.fell_back

    @property
    def point(self) -> tuple[float, float]:
        """The mean overload and cost."""
        return round(self.spread("overloaded_s").mean, _DIGITS), round(self.spread("dollars").mean, _DIGITS)

    def spread(self, figure: str) -> Spread:
        """Summarise a field of ``Summary`` over the finished runs, of which there must be one."""
        values = [getattr(run.summary, figure) for run in self.runs if run.summary]
        return Spread(fmean(values), min(values), max(values))


@dataclass(frozen=True, kw_only=True)
class SweepFigures:
    name: str
    title: str
    settings: Mapping[str, object]
    """The settings that all runs share."""
    variants: Sequence[Variant] = field(repr=False)
    notes: Sequence[str] = field(default=(), repr=False)
    trace_warnings: Sequence[str] = field(default=(), repr=False)
    """Those of the notes that report a guess on which the trace's total depends."""
    is_interrupted: bool = False

    @property
    def is_complete(self) -> bool:
        return all(variant.finished == len(variant.runs) for variant in self.variants)

    @cached_property
    def front(self) -> Mapping[int, Variant]:
        """The comparable variants that no other beats on mean cost or overload without losing on the other. They are
        keyed by number, and ordered by overload."""
        front: list[Variant] = []
        for variant in sorted((one for one in self.variants if one.is_comparable), key=lambda one: one.point):
            if not front or variant.point[1] < front[-1].point[1] or variant.point == front[-1].point:
                front.append(variant)
        return {variant.number: variant for variant in front}

    @property
    def problems(self) -> dict[str, list[int]]:
        """Each distinct error or policy fault, with the variant's number for every run that had it."""
        found = defaultdict(list)
        for variant in self.variants:
            for run in variant.runs:
                if problem := run.error or run.policy_fault:
                    found[problem].append(variant.number)
        return dict(found)


def label_of(policy: str, settings: Mapping[str, object]) -> str:
    parts = [] if policy == DEFAULT_POLICY else [policy]
    return ", ".join([*parts, *(f"{key}={value_text(value)}" for key, value in settings.items())]) or "default"


def value_text(value: object) -> str:
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
