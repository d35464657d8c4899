"""``raylog lab``: runs scaling, failure and migration experiments, and writes reports. The implementation is in
``raylog/lab/``."""

import shlex
import shutil
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from raylog.cli.experiments.lab_record import record
from raylog.cli.experiments.lab_simulate import default_report, simulate, writable_report
from raylog.cli.experiments.lab_sweep import sweep
from raylog.cli.interrupts import Interrupts
from raylog.cli.options import Json
from raylog.cli.output import note, print_json, print_table, say
from raylog.model.errors import InvalidError, RaylogError
from raylog.model.runtime.clock import SystemClock
from raylog.model.runtime.extras import require_extra

if TYPE_CHECKING:
    from raylog.lab.experiment import Experiment
    from raylog.lab.outcome import Outcome

EXIT_UNSOUND = 1

lab = typer.Typer(
    name="lab", help="Run, simulate and compare scaling, failure and migration experiments.", no_args_is_help=True
)


class InterruptedRunError(RaylogError):
    """The command was asked to stop before the experiment had ended."""


@lab.command("list")
def list_experiments(json: Json = False) -> None:
    """List the built-in experiments, and the commands that accept each."""
    from raylog.lab.shipped import all_shipped

    shipped = all_shipped()
    if json:
        return print_json(
            [
                {
                    "name": one.name,
                    "title": one.title,
                    "about": one.about,
                    "seconds": one.seconds,
                    "commands": _commands(one),
                }
                for one in shipped
            ]
        )
    print_table(
        ("experiment", "seconds", "commands", "title"),
        [(one.name, round(one.seconds), ", ".join(_commands(one)), one.title) for one in shipped],
    )


def _commands(experiment: Experiment) -> list[str]:
    from raylog.lab.simulation.scenarios import not_modelled

    obstacles = {"run": experiment.only_simulated, "simulate": not_modelled(experiment)}
    return [command for command, obstacle in obstacles.items() if not obstacle]


@lab.command()
def show(
    experiment: Annotated[str, typer.Argument(metavar="NAME", help="An experiment from 'raylog lab list'.")],
) -> None:
    """Print an experiment's YAML file, to use as a template for your own."""
    from raylog.lab.shipped import find

    print(find(experiment).source, end="")


@lab.command()
def run(
    experiment: Annotated[
        str, typer.Argument(metavar="NAME|FILE.yaml", help="An experiment from 'raylog lab list', or your own file.")
    ],
    report: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE.html",
            help="Write the HTML report to this file.",
            show_default="./NAME.html, where NAME is the experiment's name",
        ),
    ] = None,
    keep: Annotated[
        Path | None,
        typer.Option(
            metavar="FOLDER",
            help="Keep the experiment's bucket, write-ahead log, process logs and journal of events in this folder, "
            "which must be empty or new. By default, they are deleted afterwards.",
        ),
    ] = None,
    store: Annotated[
        str | None,
        typer.Option(
            metavar="URL",
            help="Run the experiment on a temporary clone (a branch) of the cluster in this bucket. The clone starts "
            "with all of that cluster's data, and its writes do not affect that cluster.",
            show_default="an empty cluster",
        ),
    ] = None,
) -> int:
    """Run an experiment on a temporary cluster, verify the records that its clients saw, and write a report.

    Exits with status 1 if a record was lost, duplicated or reordered, or if one of the experiment's scheduled actions
    could not be carried out.
    """
    from raylog.lab.experiment import Kind
    from raylog.lab.facts import facts
    from raylog.lab.report.page import report as page_of
    from raylog.lab.report.page import verdict
    from raylog.lab.shipped import find
    from raylog.lab.simulated_keys import FULL_SIZE_RECORDS_HZ

    chosen = find(experiment)
    if chosen.only_simulated:
        raise InvalidError(
            f"The experiment '{chosen.name}' cannot run on real nodes, because {chosen.only_simulated}: use 'raylog "
            f"lab simulate {shlex.quote(experiment)}'."
        )
    if any(event.kind is Kind.DATA_JOB for event in chosen.events):
        require_extra("data", f"The event '{Kind.DATA_JOB.value}'")
    target = writable_report(report or default_report(chosen.name))
    if any(load.shape.most > FULL_SIZE_RECORDS_HZ for load in chosen.loads):
        note("The lab's producers share one process, and may not reach this rate. 'raylog lab simulate' can model it.")
    outcome = _run(chosen, keep, store)
    target.write_text(page_of(outcome), encoding="utf-8")
    print_table(("", outcome.name), [(fact.name, fact.text) for fact in facts(outcome)], title=outcome.title)
    note(f"{verdict(outcome)}\nReport: {target}")
    return 0 if outcome.is_sound else EXIT_UNSOUND


lab.command()(simulate)
lab.command()(record)
lab.command()(sweep)


@lab.command()
def compare(
    first: Annotated[
        Path,
        typer.Argument(
            metavar="A.html", help="The baseline: a report from 'raylog lab run' or 'raylog lab simulate', or its JSON."
        ),
    ],
    second: Annotated[Path, typer.Argument(metavar="B.html", help="A second report, to compare with the first.")],
    report: Annotated[
        Path | None, typer.Option(metavar="FILE.html", help="Also write the comparison, with charts, to this file.")
    ] = None,
    json: Json = False,
) -> None:
    """Compare the results of two experiment runs side by side.

    For two simulations of the same load, also say which is better by cost and overload.
    """
    from raylog.lab.report.compare import comparison, conclusion, differences, label, notice, simulated_sides, warnings
    from raylog.lab.simulation.result import read_run

    before, after = read_run(first), read_run(second)
    found = differences(before, after)
    simulated = [side.lower() for side in simulated_sides(before, after)]
    if json:
        print_json(
            [
                {
                    "group": one.group,
                    "name": one.name,
                    "a": None if one.first is None else one.first.value,
                    "b": None if one.second is None else one.second.value,
                    **({"simulated": simulated} if simulated else {}),
                }
                for one in found
            ]
        )
    else:
        if simulated:
            say(f"A: {label(before)}", f"B: {label(after)}", notice(before, after))
        print_table(
            ("", "A", "B", "A to B"),
            [
                (one.name, one.first.text if one.first else None, one.second.text if one.second else None, one.change)
                for one in found
            ],
            title="" if simulated else f"A: {before.title}   B: {after.title}",
        )
        for sentence in conclusion(before, after):
            say(sentence)
    for warning in warnings(before, after):
        note(warning)
    if report is not None:
        report.write_text(comparison(before, after), encoding="utf-8")
        note(f"Comparison: {report}")


def _run(experiment: Experiment, keep: Path | None, store: str | None) -> Outcome:
    from rich.console import Console

    from raylog.lab.branch import on_branch
    from raylog.lab.history.journal import Journal
    from raylog.lab.history.verdict import events_of
    from raylog.lab.live import Display
    from raylog.lab.local_cluster import bucket_in
    from raylog.lab.measure import describe_machine, measure, prices_of
    from raylog.lab.run import run as run_experiment

    clock = SystemClock()
    folder = keep or Path(tempfile.mkdtemp(prefix="raylog-lab-"))
    folder.mkdir(parents=True, exist_ok=True)
    if any(folder.iterdir()):
        raise InvalidError(f"The folder {folder} is not empty: choose another with --keep.")
    interrupts = Interrupts()
    interrupts.install()
    title = f"{experiment.name}: {experiment.title}"
    display = Display(title, Console(stderr=True), clock, _pause(interrupts), prices_of(experiment))
    try:
        with ExitStack() as stack:
            if store is not None:
                bucket = bucket_in(folder.resolve())
                experiment = stack.enter_context(on_branch(experiment, store, bucket, note, is_kept=keep is not None))
                display.pause(0)  # check for a signal received while branching
            stack.enter_context(display)
            journal = stack.enter_context(Journal(folder / "journal.jsonl", clock, display.acknowledged))
            run_experiment(experiment, folder.resolve(), journal, display)
        note("checking the history")
        return measure(list(events_of(journal.path)), experiment, describe_machine(clock))
    except RaylogError:
        display.pause(0)  # Ctrl-C also kills child processes, so report the interrupt instead of their failure
        raise
    finally:
        if keep is None:
            shutil.rmtree(folder, ignore_errors=True)


def _pause(interrupts: Interrupts) -> Callable[[float], None]:
    def pause(seconds: float) -> None:
        if interrupts.wait(seconds):
            raise InterruptedRunError("The experiment was interrupted, so no report was written.")

    return pause
