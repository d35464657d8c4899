"""``raylog lab sweep``. The implementation is in ``raylog/lab/sweeps``."""

import signal
from pathlib import Path
from typing import Annotated

import typer

from raylog.cli.experiments.lab_simulate import (
    ExperimentName,
    TraceFile,
    TraceTimeZone,
    TraceUnit,
    default_report,
    trace_settings,
    writable_report,
)
from raylog.cli.options import Json
from raylog.cli.output import note, print_json, say
from raylog.model.errors import InvalidError

EXIT_INCOMPLETE = 1


def sweep(
    experiment: ExperimentName = None,
    changes: Annotated[
        list[str] | None,
        typer.Option(
            "--set",
            metavar="KEY=A,B",
            help="The values to try for a key of the experiment file, a limit or a broker setting, such as "
            "scaling.down_s=60,900. A single value applies to all runs. Can be repeated.",
        ),
    ] = None,
    policies: Annotated[
        list[str] | None,
        typer.Option(
            "--policy",
            metavar="NAME",
            help="A scaling policy to try: FILE.py, FILE.py:Class, module:Class, or 'default'. Can be repeated.",
            show_default="the experiment's",
        ),
    ] = None,
    seeds: Annotated[int, typer.Option(min=1, metavar="N", help="Run each combination with the seeds 1 to N.")] = 3,
    one_at_a_time: Annotated[
        bool, typer.Option("--one-at-a-time", help="Vary each setting alone, instead of in all combinations.")
    ] = False,
    trace: TraceFile = None,
    unit: TraceUnit = None,
    time_zone: TraceTimeZone = None,
    address: Annotated[
        str | None,
        typer.Option(
            "--address",
            metavar="ADDRESS",
            help="Run on the Ray cluster that this machine belongs to. Give its head node's host:port, or 'auto'.",
            show_default="a private Ray on this machine",
        ),
    ] = None,
    jobs: Annotated[
        int | None,
        typer.Option(min=1, metavar="N", help="The maximum number of concurrent runs.", show_default="one per CPU"),
    ] = None,
    reports: Annotated[
        list[Path] | None,
        typer.Option(
            "--report",
            metavar="FILE.html",
            help="Write the report to this file. With .json, .csv or .parquet, write its data instead. "
            "Can be repeated.",
            show_default="./NAME-sweep.html, where NAME is the experiment's name",
        ),
    ] = None,
    json: Json = False,
) -> int:
    """Simulate combinations of settings, policies and seeds as Ray tasks, and plot cost against overload.

    The default policy with the experiment's own settings is included for comparison. After a failed run or Ctrl-C, the
    command reports the finished runs, and exits with a non-zero status.
    """
    from raylog.lab.sweeps.api import run_grid
    from raylog.lab.sweeps.grid import grid_of, settings_of

    settings = {**settings_of(changes or ()), **trace_settings(unit, time_zone)}
    grid = grid_of(
        experiment, settings=settings, policies=policies or (), seeds=seeds, trace=trace, one_at_a_time=one_at_a_time
    )
    targets = [writable_report(path) for path in reports or [default_report(f"{grid.figures.name}-sweep")]]
    traces = {traced.file.resolve() for one in grid.simulations if (traced := one.experiment.trace) and traced.file}
    for target in targets:
        if target.resolve() in traces:
            raise InvalidError(f"The report would overwrite the trace {target}: choose another file with --report.")
    previous = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        result = run_grid(grid, address, jobs, note)
    finally:
        signal.signal(signal.SIGTERM, previous)
    try:
        if any(variant.finished for variant in result.variants):
            for target in targets:
                result.save(target)
                note(f"Report: {target}")
        else:
            note("No run finished, so no report was written.")
    finally:  # a full disk must not lose the results
        if json:
            print_json(result.to_json())
        else:
            say(str(result))
    if result.is_interrupted:
        raise KeyboardInterrupt
    return 0 if result.is_complete else EXIT_INCOMPLETE
