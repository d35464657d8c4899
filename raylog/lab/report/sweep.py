"""Presents a sweep as text, or as a page with a plot of cost against overload."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from raylog.lab.experiment_file import DEFAULT_POLICY
from raylog.lab.facts import duration, money
from raylog.lab.report import html, scatter
from raylog.lab.report.answers import OVERRULED_ADVICE, labelled
from raylog.lab.simulation.figures import SIMULATED
from raylog.lab.sweeps.figures import Spread, SweepFigures, Variant, label_of

_HEAD: Final = ("", "variant", "cost", "overloaded", "underprovisioned", "node-hours", "moves", "")
_LISTED_MAX: Final = 8
_FRONT: Final = (
    "A variant is on the Pareto front if every cheaper one is overloaded for longer, and none is less overloaded at "
    "the same cost. Where ranges overlap, use more seeds before you choose. The front ignores the reserve for a lost "
    "zone, which a cluster lacks while it is underprovisioned."
)
_SHEET: Final = """
.variants { margin-top: 14px; font-size: 13.5px; } .variants :is(td, th) { white-space: nowrap; }
.variants tbody tr { border-top: 1px solid var(--edge); }
.variants :is(td, th):nth-child(2) { text-align: left; white-space: normal; min-width: 24ch; overflow-wrap: anywhere; }
"""


def as_text(sweep: SweepFigures) -> str:
    rows = [_HEAD, *(_row(variant, sweep) for variant in sweep.variants)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    table = ["  ".join(map(str.ljust, row, widths)).rstrip() for row in rows]
    remarks = [*_verdict(sweep), *_problems(sweep), *(f"Warning: {text}" for text in _overrulings(sweep))]
    notes = labelled(sweep.notes, sweep.trace_warnings)
    return "\n".join([sweep.title, _scope(sweep), "", *table, "", *remarks, *notes, SIMULATED])


def page(sweep: SweepFigures, data: Mapping[str, Any]) -> str:
    title = f"Sweep: {sweep.title}"
    body = [
        html.heading(title, 1),
        html.paragraph(_scope(sweep), "soft"),
        html.notice(SIMULATED),
        *(html.notice(text, is_bad=True) for text in sweep.trace_warnings),
        *(html.notice(problem, is_bad=True) for problem in (*_problems(sweep), *_overrulings(sweep))),
        *(html.paragraph(verdict, "verdict") for verdict in _verdict(sweep)),
        scatter.figure(sweep),
        html.grid("scroll", [html.table((_row(variant, sweep) for variant in sweep.variants), _HEAD, "variants")]),
        html.heading("Notes"),
        html.bullets([_FRONT, *sweep.notes]),
    ]
    return html.page(f"{title} (simulated)", body, data, sheet=_SHEET + scatter.SHEET)


def _scope(sweep: SweepFigures) -> str:
    seeds = [run.seed for run in sweep.variants[0].runs]
    shared = f" All runs have {label_of(DEFAULT_POLICY, sweep.settings)}." if sweep.settings else ""
    return f"{'Means and ranges over' if seeds[1:] else 'Results of'} {_numbered('seed', seeds)}.{shared}"


def _row(variant: Variant, sweep: SweepFigures) -> tuple[str, ...]:
    marks = {
        "front": variant.number in sweep.front,
        "policy fell back": variant.fell_back,
        "policy overruled": variant.was_overruled,
        "policy outside the limits": variant.was_limited,
        f"{variant.finished} of {len(variant.runs)} finished": variant.finished < len(variant.runs),
    }
    figures = ["-"] * 5
    if variant.finished:
        figures = [
            _with_range(variant.spread("dollars"), money),
            _with_range(variant.spread("overloaded_s"), "{:,.0f}".format, " s"),
            duration(variant.spread("underprovisioned_s").mean),
            f"{variant.spread('node_hours').mean:,.1f}",
            f"{variant.spread('moves').mean:,.0f}",
        ]
    return str(variant.number), variant.label, *figures, ", ".join(mark for mark, holds in marks.items() if holds)


def _with_range(spread: Spread, text: Callable[[float], str], unit: str = "") -> str:
    mean, lowest, highest = map(text, spread)
    return mean + unit if lowest == highest else f"{mean}{unit} ({lowest} to {highest})"


def _verdict(sweep: SweepFigures) -> list[str]:
    """Return a sentence on the default's place, if there is anything to compare it with."""
    default, *others = sweep.variants
    if not (default.is_default and default.is_comparable and any(other.is_comparable for other in others)):
        return []
    if default.number in sweep.front:
        return ["The default is on the Pareto front."]
    overloaded_s, dollars = default.point
    best = [variant for variant in sweep.front.values() if variant.point[0] <= overloaded_s][-1]
    saved_s, saved = overloaded_s - best.point[0], dollars - best.point[1]
    cost = f"{money(saved)} less ({100 * saved / dollars:.1f} %)" if saved else "the same"
    overload = f"{duration(saved_s)} less" if saved_s else "the same"
    return [f"On average, variant {best.number} beats the default: it costs {cost}, with {overload} overload."]


def _problems(sweep: SweepFigures) -> list[str]:
    problems = [
        f"{len(numbers)} {'runs' if numbers[1:] else 'run'} of {_numbered('variant', sorted(set(numbers)))}: {problem}"
        for problem, numbers in sweep.problems.items()
    ]
    if len(problems) > _LISTED_MAX:
        problems[_LISTED_MAX:] = ["The JSON data has the errors and policy faults of the other runs."]
    return problems


def _overrulings(sweep: SweepFigures) -> list[str]:
    if not (overruled := [variant for variant in sweep.variants if variant.was_overruled]):
        return []
    means_s = [variant.spread("policy_overruled_s").mean for variant in overruled]
    times = " to ".join(dict.fromkeys(map(duration, (min(means_s), max(means_s)))))
    return [
        f"In {_numbered('variant', [variant.number for variant in overruled])}, the reserve for a lost zone overruled "
        f"the policy for {times} per run. {OVERRULED_ADVICE}"
    ]


def _numbered(noun: str, numbers: Sequence[int]) -> str:
    if len(numbers) > _LISTED_MAX:
        return f"{len(numbers)} {noun}s"
    *others, last = map(str, numbers)
    return f"{noun}s {', '.join(others)} and {last}" if others else f"{noun} {last}"
