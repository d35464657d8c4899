"""The frame of the benchmarks: a function that measures and returns its table becomes a command.

The command takes the function's options. It shows the table, and keeps it (``bench.report``) after a run of the usual size, which
is one with all options as they come. A refusal ends it with one sentence and exit code 1.
"""

import inspect
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import wraps
from typing import Annotated, Any, Final

import typer
from rich.console import Console

from bench import report
from bench.measures import Figure
from raylog.client import topics
from raylog.client.cluster import Cluster
from raylog.lab.outcome import percentile
from raylog.model.errors import RaylogError

Table = list[list[str]]
Measure = Callable[..., Table | Mapping[str, Table]]
"""Returns the table, or several by their names."""

CONSOLE: Final = Console(stderr=True, highlight=False, soft_wrap=True)
"""For what is known before the table."""
_PATIENCE_S: Final = 120.0


def run(measure: Measure, *, is_kept: bool = True) -> None:
    """Be the command of the module that is called like the function."""
    typer.run(command(measure, is_kept=is_kept))


def command(measure: Measure, *, is_kept: bool = True) -> Callable[..., None]:
    options = inspect.signature(measure).parameters

    @wraps(measure)
    def measured(*, page: bool = False, **given: Any) -> None:
        try:
            made = measure(**given)
        except (RaylogError, AssertionError) as error:
            CONSOLE.print(str(error) or repr(error), markup=False)
            raise typer.Exit(1) from None
        # Typer gives an empty list for a repeatable option that nobody has given.
        is_usual = all((given[name] or None) == (option.default or None) for name, option in options.items())
        line = " ".join((f"python -m bench.{measure.__name__}", *sys.argv[1:]))
        tables = made if isinstance(made, Mapping) else {measure.__name__.replace("_", "-"): made}
        for name, table in tables.items():
            report.finish(name, table, line, is_kept=page and is_usual)

    if is_kept:
        kept = Annotated[bool, typer.Option(help="Keep the table after a run of the usual size.")]
        page = inspect.Parameter("page", inspect.Parameter.KEYWORD_ONLY, default=True, annotation=kept)
        signature = inspect.signature(measure).replace(parameters=[*options.values(), page])
        measured.__signature__ = signature  # type: ignore[attr-defined]
        measured.__annotations__ = {**measure.__annotations__, "page": kept}
    return measured


def told(title: str, figures: Iterable[Figure]) -> Table:
    """Print each figure as soon as it is known. Returns the table of all."""
    table = [[title, ""]]
    for figure in figures:
        CONSOLE.print(f"{figure.name:60} {report.number(figure.value):>8} {figure.unit}")
        table.append([f"{figure.name}, {figure.unit}", report.number(figure.value)])
    return table


def least(name: str, value: float, unit: str = "s") -> Figure:
    """A figure that should be small."""
    return Figure(name=name, value=value, unit=unit, better="lower")


def percentiles(values: Iterable[float]) -> list[str]:
    """The 50th and the 99th."""
    ordered = sorted(values)
    return [report.number(percentile(ordered, share)) for share in (0.5, 0.99)]


def create_topics(bootstrap: str, names: Sequence[str], partitions: int, **settings: str) -> None:
    """``settings`` have _ for their dots."""
    cluster = Cluster(bootstrap=bootstrap, timeout_s=_PATIENCE_S)
    own = {name.replace("_", "."): value for name, value in settings.items()}
    topics.create_topics(cluster, names, partitions=partitions, settings=own)
