"""Simulates an experiment, with the changes that a command line or a notebook makes to its file."""

import warnings
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from raylog.lab.experiment import Experiment
from raylog.lab.experiment_file import parse, policy_in, read_source
from raylog.lab.model import cluster
from raylog.lab.model.scenario import Scenario
from raylog.lab.overrides import overridden
from raylog.lab.shipped import path_of
from raylog.lab.simulation.evaluate import evaluate
from raylog.lab.simulation.result import Result
from raylog.lab.simulation.scenarios import scenario_of
from raylog.lab.traces.read import read_trace
from raylog.lab.traces.trace import Trace, TraceOptions
from raylog.lab.yaml_table import Table
from raylog.lab.yaml_text import read_yaml, yaml_of
from raylog.model.errors import InvalidError
from raylog.model.text.paths import expand_home
from raylog.scaling.process import check_policy

_TRACE_SUFFIXES: Final = (".csv", ".tsv", ".parquet")


@dataclass(frozen=True, slots=True, kw_only=True)
class Simulation:
    """A validated run. It can be pickled, and reads no file."""

    experiment: Experiment
    scenario: Scenario
    notes: tuple[str, ...]
    """Sentences on what was assumed or ignored."""
    trace_warnings: tuple[str, ...]
    """Those of the notes that report a guess on which the trace's total depends."""
    settings: Mapping[str, object]

    def run(self, progress: Callable[[float], None] | None = None) -> Result:
        if self.scenario.policy:
            check_policy(self.scenario.policy)
        return evaluate(
            self.scenario,
            cluster.simulate(self.scenario, progress),
            name=self.experiment.name,
            title=self.experiment.title,
            about=self.experiment.about,
            source=self.experiment.source,
            notes=self.notes,
            trace_warnings=self.trace_warnings,
            settings=self.settings,
        )


def simulate(
    experiment: str | Path | None = None,
    *,
    seed: int | None = None,
    policy: str | Path | None = None,
    trace: Trace | str | Path | None = None,
    settings: Mapping[str, object] | None = None,
    progress: Callable[[float], None] | None = None,
) -> Result:
    """Simulate a built-in experiment, an experiment file, or only a trace. The same arguments give the same result.

    ``policy`` is ``FILE.py[:Class]``, ``module:Class`` or ``default``. ``trace`` replaces the experiment's load.
    ``settings`` overrides keys of the file, limits and broker settings, as in ``{"load.0.peak": "2GiB/s",
    "scaling.down_s": 600}``. ``progress`` is called with the seconds simulated so far.

    Warns of each guess on which the trace's total depends. Raises InvalidError if an input is invalid, or needs
    something that is not modelled.
    """
    simulation = prepare(experiment, seed=seed, policy=policy, trace=trace, settings=settings)
    for text in simulation.trace_warnings:
        warnings.warn(text, stacklevel=2)
    return simulation.run(progress)


def prepare(
    experiment: str | Path | None = None,
    *,
    seed: int | None = None,
    policy: str | Path | None = None,
    trace: Trace | str | Path | None = None,
    settings: Mapping[str, object] | None = None,
    read: Callable[[Path, TraceOptions], Trace] = read_trace,
) -> Simulation:
    """Read and validate the inputs of ``simulate``. A cached ``read`` lets several runs share a trace."""
    if trace is None and str(experiment).lower().endswith(_TRACE_SUFFIXES):
        experiment, trace = None, experiment
    if not isinstance(policy, str | Path | None):
        raise InvalidError("A policy runs in its own process: save the class in a file, and pass policy='FILE.py'.")
    given = {key: value for key, value in (("seed", seed), ("policy", policy)) if value is not None}
    chosen = _experiment(experiment, trace, {**(settings or {}), **given})
    rates = trace if isinstance(trace, Trace) else None
    if chosen.trace and rates is None:
        if chosen.trace.file is None:
            raise InvalidError("There are options for a trace, but no trace: name it with --trace or 'trace.file'.")
        rates = read(chosen.trace.file, chosen.trace.options)
    scenario, notes = scenario_of(chosen, rates)
    return Simulation(
        experiment=chosen,
        scenario=scenario,
        notes=notes,
        trace_warnings=rates.warnings if rates else (),
        settings=dict(settings or {}),
    )


def _experiment(name: str | Path | None, trace: Trace | str | Path | None, settings: dict[str, object]) -> Experiment:
    if name is not None:
        path = path_of(name) if isinstance(name, str) else name
        text = read_source(path, is_simulated=True)
    elif trace is not None:
        path, text = Path("trace" if isinstance(trace, Trace) else trace), "{}"
    else:
        raise InvalidError("There is nothing to simulate: name an experiment, such as flash-sale, or add --trace FILE.")
    if trace is None and not settings:
        return parse(text, path.stem, str(path), is_simulated=True)
    document = read_yaml(text, str(path))
    Table(document, str(path))  # refuses any document but a table
    if isinstance(document.get("trace"), str):
        document["trace"] = {"file": document["trace"]}
    if trace is not None:
        document = _with_trace(document, trace)
    document = _with_settings(document, settings, path.parent)
    return parse(yaml_of(document), path.stem, str(path), is_simulated=True)


def _with_trace(document: dict[str, Any], trace: Trace | str | Path) -> Any:
    """Replace the experiment's trace, or else its load and the keys that describe that load."""
    if "trace" not in document and "load" in document:
        replaced = ("title", "about", "load", "seconds", "start")
        document = {key: value for key, value in document.items() if key not in replaced}
    if isinstance(trace, Trace):
        return overridden(document, {"trace.file": None})
    return overridden({"title": f"The traffic of {Path(trace).name}", **document}, {"trace.file": _absolute(trace)})


def _with_settings(document: dict[str, Any], settings: dict[str, object], folder: Path) -> Any:
    """Apply settings, whose paths are relative to the working directory instead of the experiment's ``folder``."""
    for key in ("trace", "trace.file", "cloud.prices"):
        if isinstance(path := settings.get(key), str | Path):
            del settings[key]
            settings["trace.file" if key == "trace" else key] = _absolute(path)
    if isinstance(policy := settings.get("policy"), str | Path):
        settings["policy"] = policy_in(Path(), str(policy))
        if isinstance(own := document.get("policy"), str) and policy_in(folder, own) != settings["policy"]:
            document.pop("policy_options", None)
    return overridden(document, settings)


def _absolute(path: str | Path) -> str:
    return str(Path(expand_home(str(path))).absolute())
