"""Renders a simulated run's report: the answers first, then the charts, and then what they rest on."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final

from raylog.lab.facts import byte_unit, duration
from raylog.lab.report import html
from raylog.lab.report.answers import COLUMNS, GROUPS, answers, overloads, rows, subtitle, warnings
from raylog.lab.report.chart import Chart
from raylog.lab.simulation.figures import SIMULATED, ZONE_PREFIX, Figures

TERMS: Final = {
    "Capacity": "What the serving nodes could accept if the load were spread evenly over them.",
    "Overloaded": "The demand is too much for some process or node. An uneven load can cause this below the cluster's "
    "capacity. The time to work off the backlog afterwards does not count.",
    "Partly unavailable": "Some of the load has no running leader or gateway, as during a failover.",
    "Backlog": "Bytes that producers have offered, but that the cluster has not yet accepted.",
    "Needed nodes": "The nodes that carry the demand at the default target utilisation, which keeps a reserve for the "
    "loss of a zone. They do not depend on the policy.",
    "Proposed nodes": "What an experiment's own policy returned, before the node limits and the reserve applied. "
    "Charts cut it off at twice the upper limit.",
    "Policy overruled": "The controller wants more nodes than the policy for the reserve, or can drain none because "
    "their zones or WAL classes need them. The time for boots and drains does not count, nor do the node limits.",
    "Underprovisioned": "Fewer nodes serve than are needed, even if within the autoscaler's tolerance. The reserve is "
    "then incomplete, but clients notice nothing until the cluster is overloaded.",
    "Overprovisioned": "More nodes serve than are needed. Booting and drained nodes are billed, but do not serve.",
    "Time and node-hours": "The share of the run spent in that state, and the missing or surplus nodes summed over "
    "time. They follow timeshare and accuracy in SPEC's elasticity metrics (Herbst et al.), but the sum is not "
    "normalised.",
    "Ideal": "A calculated cluster that always has the needed nodes, within the node limits. It boots instantly, is "
    "evenly loaded and loses no node. A run can cost less by giving up some of the reserve.",
    "Sized for the peak": "The same, but fixed at the ideal cluster's largest size.",
    "Cost": "From the formulas and list prices of 'raylog cost estimate'. Every offered byte is charged, with its "
    "storage for the whole retention period, so a backlog saves nothing.",
}
_CLOCK_AXIS_S_MIN: Final = 6 * 3600
"""From this duration, the time of day says more than the elapsed time."""
_LABELLED_EVENTS_MAX: Final = 4
_UNFOLDED_EVENTS_MAX: Final = 12
_MOVE_PERIODS_S: Final = (1, 10, 60, 600, 3600, 6 * 3600)
_MOVE_PERIODS_MAX: Final = 450


def report(run: Figures, data: Mapping[str, Any]) -> str:
    return html.page(f"{run.title} (simulated) · raylog lab", _body(run), data)


def _body(run: Figures) -> Iterator[str]:
    yield html.heading(run.title, 1)
    yield html.paragraph(subtitle(run), "soft")
    yield html.notice(SIMULATED)
    yield from (html.notice(text, is_bad=True) for text in warnings(run))
    cards = (html.answer(one.question, one.value, one.detail, "bad" if one.is_bad else "") for one in answers(run))
    yield html.grid("cards", cards)
    yield html.grid("charts", map(html.figure, charts(run)))
    if _has_clock_axis(run):
        yield html.paragraph("Times are in UTC.", "soft")
    yield html.heading("Beside a cluster sized for the peak, and an ideal one")
    yield html.grid("charts", (html.card(title, rows(run, group), COLUMNS) for group, title in GROUPS.items()))
    if len(run.policy_faults) > 1:
        yield html.heading("Policy faults")
        yield html.folded(f"{len(run.policy_faults):,} faults", html.bullets(run.policy_faults))
    if run.notes:
        yield html.heading("Notes on the input")
        yield html.bullets(run.notes)
    if run.events:
        yield html.heading("Events")
        events = [(_time(run, one.at), one.label) for one in run.events]
        table = html.table(events, kind="terms")
        yield table if len(events) <= _UNFOLDED_EVENTS_MAX else html.folded(f"{len(events):,} events", table)
    yield html.heading("How to read this report")
    yield html.table(TERMS.items(), kind="terms")
    yield html.heading("Assumptions")
    yield html.table(run.assumptions.items(), kind="terms")
    yield html.heading("Not modelled")
    yield html.bullets(run.not_modelled)
    yield html.heading("Experiment")
    yield html.paragraph(run.about)
    yield html.preformatted(run.source)


def _has_clock_axis(run: Figures) -> bool:
    return run.seconds >= _CLOCK_AXIS_S_MIN


def _time(run: Figures, at_s: float) -> str:
    if _has_clock_axis(run):
        return f"{datetime.fromtimestamp(run.start_s + at_s, UTC):%Y-%m-%d %H:%M:%S}"
    return duration(at_s)


def empty_chart(run: Figures) -> Chart:
    """Return a chart with the run's time axis and events."""
    return Chart(
        title="",
        lines={},
        seconds=run.seconds,
        window_s=run.window_s,
        events=run.events,
        start_s=run.start_s if _has_clock_axis(run) else None,
        labelled_events_max=_LABELLED_EVENTS_MAX,
    )


def byte_chart(empty: Chart, title: str, lines: Mapping[str, Sequence[float]]) -> Chart:
    """Return a chart of byte counts in a suitable unit, whose name replaces the braces in ``title``."""
    unit, unit_bytes = byte_unit(max(max(line, default=0) for line in lines.values()) or 1 << 20)
    scaled = {name: [value / unit_bytes for value in line] for name, line in lines.items()}
    return replace(empty, title=title.format(unit), lines=scaled)


def charts(run: Figures) -> Iterator[Chart]:
    series, empty = run.series, empty_chart(run)
    shaded = replace(empty, overloads=list(overloads(run)))
    rates = {
        "capacity": series["capacity_bytes_s"],
        "accepted": series["served_bytes_s"],
        "demand": series["demand_bytes_s"],
    }
    styles = {"capacity": "c2", "accepted": "c1 thin", "demand": "c0"}
    yield byte_chart(replace(shaded, styles=styles), "Demand and capacity, {}/s", rates)
    zones = {f"zone {key.removeprefix(ZONE_PREFIX)}": series[key] for key in series if key.startswith(ZONE_PREFIX)}
    styles = {"billed": "ink thin", "needed": "c1 thin", "serving": "c0", "limit": "limit thin dashed"}
    styles["proposed"] = "c3 dashed"
    counts = replace(empty, styles=styles, is_whole=True)
    yield replace(counts, title="Nodes by zone", areas=zones, lines={"billed": series["nodes_billed"]})
    lag = {"accepted but not yet read": series["lag_bytes"]} if any(series["lag_bytes"]) else {}
    yield byte_chart(shaded, "Backlog, {}", {"offered but not yet accepted": series["backlog_bytes"], **lag})
    nodes = {"needed": series["nodes_needed"], "serving": series["nodes"]}
    if proposed := proposed_line(run):
        nodes["proposed"] = proposed
    if run.limited_s and run.nodes_limit:
        nodes["limit"] = [run.nodes_limit] * len(series["nodes"])
    yield replace(counts, title="Needed and serving nodes", lines=nodes)
    yield _moves(run, counts)
    dollars = {
        "this run": series["dollars"],
        "sized for the peak": series["dollars_peak_sized"],
        "ideal": series["dollars_ideal"],
    }
    styles = {"sized for the peak": "faint thin dashed", "ideal": "c1 thin"}
    yield replace(empty, title="Cumulative cost, dollars", lines=dollars, styles=styles)


def proposed_line(run: Figures) -> Sequence[float]:
    """Return the policy's proposals, if any. They are cut off, because a huge one would flatten all other lines."""
    return [min(nodes, 2 * (run.nodes_limit or nodes)) for nodes in run.series.get("nodes_proposed", ())]


def _moves(run: Figures, empty: Chart) -> Chart:
    period_s = next((one for one in _MOVE_PERIODS_S if run.seconds / one <= _MOVE_PERIODS_MAX), _MOVE_PERIODS_S[-1])
    moves, count = run.series["moves"], math.ceil(period_s / run.window_s)
    sums = [sum(moves[first : first + count]) for first in range(0, len(moves), count)]
    window_s = count * run.window_s
    return replace(empty, title="Partition moves", lines={f"moves per {duration(window_s)}": sums}, window_s=window_s)
