"""Expands a sweep's arguments into validated simulations."""

import json
import math
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from itertools import islice, product
from numbers import Integral
from pathlib import Path
from typing import Any, Final

from raylog.lab.experiment_file import DEFAULT_POLICY
from raylog.lab.overrides import value_of
from raylog.lab.simulation.api import Simulation, prepare
from raylog.lab.sweeps.figures import Run, SweepFigures, Variant, label_of
from raylog.lab.traces.read import read_trace
from raylog.lab.traces.trace import Trace
from raylog.model.errors import InvalidError
from raylog.scaling.process import check_policy

RUNS_MAX: Final = 1000
_TOKENS: Final = re.compile(r""""[^"]*"|'[^']*'|.""", re.DOTALL)
_OTHER_LOADS: Final = "The variants differ in their load or duration, so the front compares unequal work."

Settings = dict[str, object]


@dataclass(frozen=True, slots=True)
class Grid:
    figures: SweepFigures
    """The sweep before any run has finished."""
    simulations: Sequence[Simulation]
    """One for each run of each variant, in their order."""


def settings_of(texts: Iterable[str]) -> dict[str, list[object]]:
    """Parse a command line's ``KEY=A,B`` options. Commas in brackets or quotes belong to a value."""
    settings: dict[str, list[object]] = {}
    for text in texts:
        key, _, listed = text.partition("=")
        values, depth = [""], 0
        for token in _TOKENS.findall(listed):
            depth += (token in "[{") - (token in "]}")
            if token == "," and not depth:
                values.append("")
            else:
                values[-1] += token
        if not all(map(str.strip, (key, *values))):
            raise InvalidError(f"'{text}' lacks a key or a value: write KEY=A,B, such as scaling.down_s=60,900.")
        settings.setdefault(key.strip(), []).extend(map(value_of, values))
    return settings


def grid_of(
    experiment: str | Path | None,
    *,
    settings: Mapping[str, object],
    policies: Iterable[str | Path] | str | Path = (),
    seeds: int | Iterable[int] = 1,
    trace: Trace | str | Path | None = None,
    one_at_a_time: bool = False,
) -> Grid:
    """Read and validate every run's inputs, as ``sweep`` describes them. Raises InvalidError."""
    values = {key: _values(key, given) for key, given in settings.items()}
    fixed = {key: each[0] for key, each in values.items() if len(each) == 1}
    varied = {key: each for key, each in values.items() if len(each) > 1}
    names, numbers = _distinct(_listed(policies)) or [None], _seeds(seeds)
    sizes = [len(each) for each in varied.values()]
    if len(names) * len(numbers) * (sum(sizes) + 1 if one_at_a_time else math.prod(sizes)) > RUNS_MAX:
        raise _too_large()
    builder = _Builder(partial(prepare, experiment, trace=trace, read=cache(read_trace)), fixed, numbers)
    for policy, changes in product(names, _combinations(varied, one_at_a_time)):
        builder.add(policy, changes)
    if values != _without_options(values) and not builder.checked_policies:
        raise InvalidError("The default policy has no options: name a policy, or leave out 'policy_options'.")
    return builder.finish()


def _combinations(varied: Mapping[str, Sequence[object]], one_at_a_time: bool) -> list[Settings]:
    if one_at_a_time:
        return [{}, *({key: value} for key, values in varied.items() for value in values)]
    return [dict(zip(varied, values, strict=True)) for values in product(*varied.values())]


class _Builder:
    """Collects the variants, each with its simulations."""

    def __init__(self, prepare: Callable[..., Simulation], fixed: Settings, seeds: Sequence[int]) -> None:
        self._prepare = prepare
        self._fixed = fixed
        self._seeds = seeds
        self._rows: dict[str, tuple[Variant, list[Simulation]]] = {}
        self.checked_policies: list[object] = []

    def add(self, policy: str | Path | None, changes: Settings) -> None:
        try:
            row = self._row(policy, changes)
        except InvalidError as error:
            if not changes:
                raise
            raise InvalidError(f"With {label_of(str(policy or DEFAULT_POLICY), changes)}: {error}") from None
        self._rows.setdefault(row[0].label, row)

    def finish(self) -> Grid:
        """Put the default first. It needs no runs of its own if one of the variants amounts to it."""
        rows, notes = list(self._rows.values()), []
        try:
            default = self._row(DEFAULT_POLICY, {})
        except InvalidError as error:
            notes.append(f"The default is left out, because it is invalid without the varied settings: {error}")
        else:
            default = next((row for row in rows if _is_same(row[1][0], default[1][0])), default)
            rows = [(replace(default[0], is_default=True), default[1]), *(row for row in rows if row is not default)]
        simulations = [simulation for _, each in rows for simulation in each]
        first = simulations[0]
        if any(_load(simulation) != _load(first) for simulation in simulations):
            notes.append(_OTHER_LOADS)
        figures = SweepFigures(
            name=first.experiment.name,
            title=first.experiment.title,
            settings=self._fixed,
            variants=[replace(variant, number=number) for number, (variant, _) in enumerate(rows, 1)],
            notes=[*notes, *dict.fromkeys(note for simulation in simulations for note in simulation.notes)],
            trace_warnings=list(dict.fromkeys(text for one in simulations for text in one.trace_warnings)),
        )
        return Grid(figures, simulations)

    def _row(self, policy: str | Path | None, changes: Settings) -> tuple[Variant, list[Simulation]]:
        settings = self._fixed | changes
        if policy == DEFAULT_POLICY:
            settings, changes = _without_options(settings), _without_options(changes)
        simulations = [self._prepare(seed=seed, policy=policy, settings=settings) for seed in self._seeds]
        spec = simulations[0].scenario.policy
        if spec and spec not in self.checked_policies:
            check_policy(spec)
            self.checked_policies.append(spec)
        name = str(policy or spec.label) if spec else DEFAULT_POLICY
        runs = [Run(seed=seed) for seed in self._seeds]
        return Variant(number=0, policy=name, settings=changes, runs=runs), simulations


def _load(simulation: Simulation) -> object:
    return simulation.experiment.loads, simulation.experiment.trace, simulation.scenario.seconds


def _is_same(one: Simulation, other: Simulation) -> bool:
    """A scenario's loads hold functions and arrays, so their descriptions are compared instead."""
    return _load(one) == _load(other) and replace(one.scenario, loads=()) == replace(other.scenario, loads=())


def _without_options(settings: Mapping[str, object]) -> Settings:
    return {key: value for key, value in settings.items() if key.partition(".")[0] != "policy_options"}


def _values(key: str, given: object) -> list[object]:
    """Return a setting's values as JSON would carry them, which converts paths and NumPy's numbers."""
    if option := {"seed": "--seeds (seeds= in Python)", "policy": "--policy (policies= in Python)"}.get(key):
        raise InvalidError(f"A sweep does not take '{key}' as a setting: use {option}.")
    if not (values := _listed(given)):
        raise InvalidError(f"The setting '{key}' has no values: give at least one.")
    text = json.dumps(values, default=lambda value: value.tolist() if hasattr(value, "tolist") else str(value))
    return _distinct(json.loads(text))


def _seeds(given: int | Iterable[int]) -> list[int]:
    seeds = _listed(range(1, int(given) + 1) if isinstance(given, Integral) else given)
    if not seeds or not all(isinstance(seed, Integral) for seed in seeds):
        raise InvalidError("The seeds must be a count of at least 1, or a list of whole numbers.")
    return _distinct([int(seed) for seed in seeds])


def _listed(given: object) -> list[Any]:
    if isinstance(given, str | Mapping) or not isinstance(given, Iterable):
        return [given]
    values = list(islice(given, RUNS_MAX + 1))
    if len(values) > RUNS_MAX:
        raise _too_large()
    return values


def _distinct(values: list[Any]) -> list[Any]:
    return [value for at, value in enumerate(values) if value not in values[:at]]


def _too_large() -> InvalidError:
    return InvalidError(
        f"The sweep has more than {RUNS_MAX:,} runs: use fewer values, policies or seeds, or vary the settings one at "
        "a time."
    )
