"""Simulates an experiment under several settings, policies and seeds, as Ray tasks."""

import warnings
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing
from dataclasses import replace
from functools import partial
from itertools import islice
from pathlib import Path

from raylog.lab.facts import duration, money
from raylog.lab.report.answers import labelled
from raylog.lab.simulation.api import Simulation
from raylog.lab.sweeps.figures import Run
from raylog.lab.sweeps.grid import Grid, grid_of
from raylog.lab.sweeps.result import Sweep
from raylog.lab.sweeps.tasks import run_tasks
from raylog.lab.traces.trace import Trace
from raylog.model.errors import InvalidError, RaylogError, RetryError


def sweep(
    experiment: str | Path | None = None,
    *,
    settings: Mapping[str, object] | None = None,
    policies: Iterable[str | Path] | str | Path = (),
    seeds: int | Iterable[int] = 3,
    trace: Trace | str | Path | None = None,
    one_at_a_time: bool = False,
    address: str | None = None,
    jobs: int | None = None,
    progress: Callable[[str], None] | None = None,
) -> Sweep:
    """Run ``simulate`` for every combination of settings, policies and seeds, and for the default.

    ``settings`` lists each key's values, as in ``{"scaling.down_s": [60, 900]}``. A single value applies to all runs.
    ``one_at_a_time`` varies each key alone. ``seeds`` is a list, or a count from 1. The tasks run on the Ray cluster at
    ``address``, or else on a private one, at most ``jobs`` at a time. ``progress``, such as ``print``, gets a line for
    each run.

    Warns as ``simulate`` does. Raises InvalidError before any run starts if an input is invalid. After a failed run or
    Ctrl-C, it returns the finished runs, and ``is_complete`` is false.
    """
    grid = grid_of(
        experiment, settings=settings or {}, policies=policies, seeds=seeds, trace=trace, one_at_a_time=one_at_a_time
    )
    for text in grid.figures.trace_warnings:
        warnings.warn(text, stacklevel=2)
    return run_grid(grid, address, jobs, progress or (lambda _: None))


def run_grid(grid: Grid, address: str | None, jobs: int | None, note: Callable[[str], None]) -> Sweep:
    if jobs is not None and (not isinstance(jobs, int) or jobs < 1):
        raise InvalidError(f"The number of jobs must be a whole number of at least 1, not {jobs!r}.")
    figures = grid.figures
    planned = [(variant, run) for variant in figures.variants for run in variant.runs]
    calls = [partial(_run, simulation) for simulation in grid.simulations]
    ended: dict[int, Run] = {}
    reason, is_interrupted = "", False
    for assumption in labelled(figures.notes, figures.trace_warnings):
        note(assumption)
    note(f"Simulating {len(calls)} {'run' if len(calls) == 1 else 'runs'} of {figures.name}.")
    try:
        with closing(run_tasks(calls, address, jobs, note)) as outcomes:
            for at, value, error in outcomes:
                variant, run = planned[at]
                ended[at] = value or replace(run, error=error)
                note(f"[{len(ended)}/{len(calls)}] {variant.label}, seed {run.seed}: {_describe(ended[at])}")
    except KeyboardInterrupt:
        reason, is_interrupted = "The sweep was interrupted.", True
    except RetryError as failure:
        reason = str(failure)
    runs = (ended.get(at) or replace(run, error=reason) for at, (_, run) in enumerate(planned))
    return Sweep(
        name=figures.name,
        title=figures.title,
        settings=figures.settings,
        variants=[replace(variant, runs=list(islice(runs, len(variant.runs)))) for variant in figures.variants],
        notes=figures.notes,
        trace_warnings=figures.trace_warnings,
        is_interrupted=is_interrupted,
    )


def _run(simulation: Simulation) -> Run:
    try:
        result = simulation.run()
    except RaylogError as error:
        return Run(seed=simulation.scenario.seed, error=str(error))
    return Run(seed=result.seed, summary=result.summary, policy_fault=next(iter(result.policy_faults), ""))


def _describe(run: Run) -> str:
    if run.summary is None:
        return f"failed. {run.error}"
    fallback = " (the policy fell back)" if run.policy_fault else ""
    overruled_s = run.summary.policy_overruled_s
    overruled = f", policy overruled for {duration(overruled_s)}" if overruled_s else ""
    return f"{money(run.summary.dollars)}, overloaded for {duration(run.summary.overloaded_s)}{overruled}{fallback}"
