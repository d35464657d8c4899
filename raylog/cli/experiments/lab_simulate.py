"""``raylog lab simulate``. The implementation is in ``raylog/lab/simulation``."""

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, redirect_stdout, suppress
from pathlib import Path
from typing import Annotated, Final

import typer

from raylog.cli.options import Json
from raylog.cli.output import note, print_json, say
from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import Clock, SystemClock

_LINE_INTERVAL_S: Final = 10

ExperimentName = Annotated[
    str | None,
    typer.Argument(
        metavar="[NAME|FILE.yaml]",
        help="An experiment from 'raylog lab list', such as flash-sale, or your own file. Optional with --trace.",
    ),
]
TraceFile = Annotated[
    Path | None,
    typer.Option(
        "--trace",
        metavar="FILE",
        help="Take the load from this CSV or Parquet file, instead of from the experiment. To select a period, add "
        "--set trace.from=TIME and --set trace.to=TIME.",
    ),
]
TraceUnit = Annotated[
    str | None,
    typer.Option(
        "--unit", metavar="UNIT", help="The unit of the trace's rates if it names none, such as MB/s or records/s."
    ),
]
TraceTimeZone = Annotated[
    str | None,
    typer.Option(
        "--time-zone", metavar="ZONE", help="The zone of the trace's times if it names none, such as Europe/Berlin."
    ),
]


def trace_settings(unit: str | None, time_zone: str | None) -> dict[str, object]:
    return {key: value for key, value in (("trace.unit", unit), ("trace.time_zone", time_zone)) if value is not None}


def simulate(
    experiment: ExperimentName = None,
    trace: TraceFile = None,
    unit: TraceUnit = None,
    time_zone: TraceTimeZone = None,
    policy: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            help="The scaling policy: FILE.py, FILE.py:Class, module:Class, or 'default'.",
            show_default="the experiment's",
        ),
    ] = None,
    seed: Annotated[
        int | None,
        typer.Option(
            min=0,
            metavar="N",
            help="The seed for boot times, spot losses and noise. The same seed gives the same result.",
            show_default="the experiment's",
        ),
    ] = None,
    changes: Annotated[
        list[str] | None,
        typer.Option(
            "--set",
            metavar="KEY=VALUE",
            help="Override a key of the experiment file, a limit or a broker setting, such as load.0.peak=2GiB/s, "
            "scaling.down_s=600 or raylog.scaling.nodes.max=50. Can be repeated.",
        ),
    ] = None,
    report: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE.html",
            help="Write the report to this file. With .json, .csv or .parquet, write its data instead.",
            show_default="./NAME-simulated.html, where NAME is the experiment's name",
        ),
    ] = None,
    json: Json = False,
) -> None:
    """Simulate an experiment or a traffic trace, and report the cluster's size, cost and overload.

    Runs Raylog's real controller, balancer and autoscaler in virtual time, against modelled nodes and clients. It needs
    no Ray cluster.
    """
    from raylog.lab.facts import duration
    from raylog.lab.overrides import setting_of
    from raylog.lab.report.answers import labelled
    from raylog.lab.simulation.api import prepare

    settings = dict(map(setting_of, changes or ())) | trace_settings(unit, time_zone)
    with redirect_stdout(sys.stderr):  # a policy may print
        simulation = prepare(experiment, seed=seed, policy=policy, trace=trace, settings=settings)
        name, seconds = simulation.experiment.name, simulation.scenario.seconds
        target = writable_report(report or default_report(f"{name}-simulated"))
        if (traced := simulation.experiment.trace) and traced.file and target.resolve() == traced.file.resolve():
            raise InvalidError(f"The report would overwrite the trace {target}: choose another file with --report.")
        for assumption in labelled(simulation.notes, simulation.trace_warnings):
            note(assumption)
        note(f"Simulating {duration(seconds)} of {name}.")
        try:
            with _progress(seconds) as progress:
                result = simulation.run(progress)
        except KeyboardInterrupt:
            note("The simulation was interrupted, so no report was written.")
            raise
    for assumption in result.notes:
        if assumption not in simulation.notes:
            note(assumption)
    result.save(target)
    if json:
        print_json(result.to_json())
    else:
        say(str(result).replace(" · ", ", "))  # not every locale can encode the dot
    note(f"Report: {target}")


def default_report(stem: str) -> Path:
    """Return the path of a report that the user has not named. It may replace only an earlier report."""
    from raylog.lab.report.html import DATA_BEGIN

    target = Path(f"{stem}.html")
    with suppress(OSError):  # writable_report explains it
        if DATA_BEGIN.encode() not in target.read_bytes():
            raise InvalidError(f"{target} exists, and is not a report of the lab: choose a file with --report.")
    return target


def writable_report(target: Path) -> Path:
    """Return the path of a report, after checking that a long run will be able to write it."""
    if not target.parent.is_dir():
        raise InvalidError(
            f"There is no folder {target.parent} for the report: create it, or choose another with --report."
        )
    if target.is_dir() or not os.access(target if target.exists() else target.parent, os.W_OK):
        raise InvalidError(f"The report cannot be written to {target}: name a writable file with --report.")
    return target


@contextmanager
def _progress(seconds: float) -> Iterator[Callable[[float], None]]:
    """Yield a function that takes the seconds simulated so far. A terminal gets a bar, and a pipe gets lines."""
    from rich.console import Console
    from rich.progress import Progress

    console = Console(stderr=True)
    if not console.is_interactive:
        yield ProgressLines(seconds, SystemClock())
        return
    with Progress(console=console, transient=True, refresh_per_second=4) as bar:
        task = bar.add_task("", total=seconds)
        yield lambda done_s: bar.update(task, completed=done_s)


class ProgressLines:
    """Prints a line for each quarter of a simulation, and more often if it is slow."""

    def __init__(self, seconds: float, clock: Clock) -> None:
        self._seconds = seconds
        self._clock = clock
        self._began_s = self._printed_s = clock.monotonic()
        self._quarters = 0

    def __call__(self, done_s: float) -> None:
        from raylog.lab.facts import duration

        share, now_s = done_s / self._seconds, self._clock.monotonic()
        if 0 < share < 1 and (int(4 * share) > self._quarters or now_s - self._printed_s >= _LINE_INTERVAL_S):
            self._quarters, self._printed_s = int(4 * share), now_s
            left_s = (now_s - self._began_s) * (1 - share) / share
            note(f"{int(100 * share)} % simulated, about {duration(max(1, round(left_s)))} left")
