"""Puts a simulated run's figures into words, for both the report and the terminal."""

from collections.abc import Container, Iterable, Iterator
from itertools import groupby
from typing import Final, NamedTuple

from raylog.lab.facts import Better, Fact, duration, money, number, size
from raylog.lab.simulation.figures import SIMULATED, Figures, Summary

COLUMNS: Final = ("", "this run", "sized for the peak", "ideal")
GROUPS: Final = {"cost": "Nodes and cost", "provisioning": "Overload and provisioning"}
OVERRULED_ADVICE: Final = (
    "With model.overrule_policy=false, a simulation keeps only one node per zone against a policy."
)


class Answer(NamedTuple):
    question: str
    value: str
    detail: str
    is_bad: bool = False


def subtitle(run: Figures) -> str:
    parts = (run.name, f"{duration(run.seconds)} simulated", f"policy {run.policy}", f"seed {run.seed}")
    return " · ".join((*parts, *(f"{key}={value}" for key, value in run.settings.items())))


def answers(run: Figures) -> Iterator[Answer]:
    own = run.summary
    yield Answer(
        "Nodes",
        f"{own.nodes_min} to {own.nodes_max}" if own.nodes_min < own.nodes_max else str(own.nodes_max),
        f"{number(own.nodes_mean)} on average. The peak demand needs {number(max(run.series['nodes_needed']))}, "
        "including the reserve.",
    )
    yield Answer(
        f"Cost of {duration(run.seconds)}",
        money(own.dollars),
        f"That is {_relative(own.dollars, run.peak_sized.dollars)} a cluster sized for the peak, and "
        f"{_relative(own.dollars, run.ideal.dollars)} an ideal one.",
    )
    details = [f"{number(100 * own.overloaded_s / run.seconds)} % of the time."] if own.overloaded_s else []
    if own.unavailable_s:
        details.append(f"Some partitions were unavailable for {duration(own.unavailable_s)}.")
    if own.backlog_bytes_max:
        details.append(f"The backlog reached {size(own.backlog_bytes_max)}.")
    if own.dropped_bytes:
        details.append(f"Applications dropped {size(own.dropped_bytes)}.")
    yield Answer(
        "Overloaded",
        duration(own.overloaded_s) if own.overloaded_s else "never",
        " ".join(details) or "The cluster kept up with the demand throughout.",
        is_bad=bool(own.overloaded_s),
    )


def _relative(value: float, other: float) -> str:
    """Return a phrase such as "12 % less than"."""
    if not other:
        return "more than" if value else "the same as"
    percent = round(100 * (value - other) / other)
    return f"{abs(percent)} % {'more' if percent > 0 else 'less'} than" if percent else "about the same as"


def overloads(run: Figures) -> Iterator[tuple[float, float]]:
    """Yield the start and end of each sequence of windows with an overload."""
    begin = 0.0
    for is_overloaded, windows in groupby(run.series["overloaded_s"], key=bool):
        end = begin + len(list(windows)) * run.window_s
        if is_overloaded:
            yield begin, end
        begin = end


def warnings(run: Figures) -> Iterator[str]:
    """Yield what a reader must know before trusting the figures."""
    yield from run.trace_warnings
    if faults := run.policy_faults:
        more = f" The report lists {len(faults) - 1} more under 'Policy faults'." if len(faults) > 1 else ""
        yield f"The policy failed, so these figures are partly or wholly the default policy's. {faults[0]}{more}"
    if overruled_s := run.summary.policy_overruled_s:
        yield (
            f"The policy was overruled for {_part_of(run, overruled_s)}: the controller kept more nodes than it "
            f"proposed, as the reserve for a lost zone or because it could not drain them. {OVERRULED_ADVICE}"
        )
    if limited_s := run.summary.policy_limited_s:
        yield (
            f"The policy's proposal was outside the node limits for {_part_of(run, limited_s)}, so the nearest limit "
            "applied. The limits are raylog.scaling.nodes.min and raylog.scaling.nodes.max."
        )
    if run.limited_s:
        yield (
            f"The limit of {run.nodes_limit} nodes was too low for {duration(run.limited_s)}: the demand needed up to "
            f"{number(max(run.series['nodes_needed']))}. It also limits the ideal cluster and the one sized for the "
            "peak. Raise raylog.scaling.nodes.max to lift it."
        )
    if (left := run.series["backlog_bytes"][-1]) > run.mean("demand_bytes_s") * run.window_s:
        yield f"The run ended before the cluster had caught up, with a backlog of {size(left)}."


def labelled(notes: Iterable[str], warned: Container[str]) -> list[str]:
    """Return the notes as lines for a terminal, with the warnings among them marked."""
    return [f"Warning: {text}" if text in warned else text for text in notes]


def _part_of(run: Figures, seconds: float) -> str:
    return f"{duration(seconds)} ({number(100 * seconds / run.seconds)} % of the time)"


def summary_facts(summary: Summary, seconds: float) -> Iterator[Fact]:
    yield Fact("cost", "most nodes", summary.nodes_max, better=Better.NEITHER)
    yield Fact("cost", "mean nodes", summary.nodes_mean, better=Better.NEITHER)
    yield Fact("cost", "node-hours billed", summary.node_hours)
    for name, dollars in (
        ("cost of nodes", summary.node_dollars),
        ("cost of requests", summary.request_dollars),
        ("cost of storage", summary.storage_dollars),
        ("cost of cross-zone traffic", summary.traffic_dollars),
        ("total cost", summary.dollars),
    ):
        yield Fact("cost", name, dollars, formatted=money)
    yield Fact("provisioning", "overloaded", summary.overloaded_s, formatted=duration)
    for name, time_s, node_hours in (
        ("underprovisioned", summary.underprovisioned_s, summary.underprovisioned_node_hours),
        ("overprovisioned", summary.overprovisioned_s, summary.overprovisioned_node_hours),
    ):
        yield Fact("provisioning", f"{name}, time", 100 * time_s / seconds, "%")
        yield Fact("provisioning", f"{name}, node-hours", node_hours)
    if summary.unavailable_s is not None:
        yield Fact("provisioning", "partly unavailable", summary.unavailable_s, formatted=duration)
    if summary.dropped_bytes:
        yield Fact("provisioning", "dropped", summary.dropped_bytes, formatted=size)
    if summary.backlog_bytes_max is not None:
        yield Fact("provisioning", "largest backlog", summary.backlog_bytes_max, formatted=size)
    if summary.moves is not None:
        yield Fact("provisioning", "partition moves", summary.moves)
    for name, policy_s in (
        ("policy overruled", summary.policy_overruled_s),
        ("policy outside the limits", summary.policy_limited_s),
    ):
        if policy_s is not None:
            yield Fact("provisioning", name, policy_s, formatted=duration, better=Better.NEITHER)


def rows(run: Figures, group: str) -> list[tuple[str, ...]]:
    """Return a group of facts as rows for ``COLUMNS``."""
    columns = [
        {fact.name: fact.text for fact in summary_facts(summary, run.seconds) if fact.group == group}
        for summary in (run.summary, run.peak_sized, run.ideal)
    ]
    return [(name, *(column.get(name, "-") for column in columns)) for name in columns[0]]


def as_text(run: Figures) -> str:
    table = [COLUMNS, *(row for group in GROUPS for row in rows(run, group))]
    first, *others = (max(map(len, column)) for column in zip(*table, strict=True))
    paragraphs = (
        [run.title, subtitle(run), SIMULATED],
        [f"{one.question}: {one.value}. {one.detail}" for one in answers(run)],
        ["   ".join((name.ljust(first), *map(str.rjust, cells, others))) for name, *cells in table],
        [f"Warning: {text}" for text in warnings(run)],
    )
    return "\n\n".join("\n".join(lines) for lines in paragraphs if lines)
