"""Renders a real run's report as one HTML file, which embeds its data for other tools."""

from collections.abc import Iterator, Mapping
from functools import partial
from typing import Final

from raylog.lab.experiment import Kind
from raylog.lab.facts import facts
from raylog.lab.outcome import ANOMALY_KINDS, Outcome
from raylog.lab.report import html
from raylog.lab.report.chart import Chart, Event, Values

GROUPS: Final = {
    "history": "Records",
    "load": "Throughput and latency",
    "without a leader": "Time without a leader",
    "waits": "Longest time without an acknowledgement, by event",
    "copy": "Migration",
    "bucket": "Bucket",
}
"""The titles of the groups of facts."""


def report(outcome: Outcome) -> str:
    """Return a run's report as an HTML document."""
    return html.page(f"{outcome.title} · raylog lab", _body(outcome), outcome.to_json())


def _body(outcome: Outcome) -> Iterator[str]:
    yield html.heading(outcome.title, 1)
    yield html.paragraph(
        f"{outcome.name} · {outcome.seconds:g} s · {outcome.machine.get('date', '')} · "
        f"{outcome.machine.get('machine', '')}",
        "soft",
    )
    yield html.paragraph(outcome.about)
    yield html.paragraph(verdict(outcome), "verdict good" if outcome.is_sound else "verdict bad")
    known = list(facts(outcome))
    cards = {title: [(one.name, one.text) for one in known if one.group == group] for group, title in GROUPS.items()}
    yield html.grid("cards", (html.card(title, rows) for title, rows in cards.items() if rows))
    yield html.heading("Over time")
    yield html.grid("charts", (html.figure(chart) for chart in charts(outcome)))
    if outcome.marks:
        yield html.heading("Events")
        ends = [mark.failure or f"done after {mark.ended - mark.at:.1f} s" for mark in outcome.marks]
        rows = [(f"{mark.at:.1f} s", mark.label, end) for mark, end in zip(outcome.marks, ends, strict=True)]
        yield html.table(rows, kind="wide")
    if outcome.anomalies:
        yield html.heading("Anomalies")
        yield html.preformatted("\n".join(outcome.anomalies))
    yield html.heading("How to read this report")
    for text in _EXPLANATIONS:
        yield html.paragraph(text.format(prices=outcome.prices))
    yield html.heading("Experiment")
    yield html.preformatted(outcome.source)
    yield html.heading("Machine and versions")
    yield html.table(outcome.machine.items(), kind="wide")


_EXPLANATIONS = (
    "Each record sent is acknowledged, aborted or failed. Transactional producers deliberately abort every fifth "
    "transaction, to check that consumers never see its records. A failed record got an error or no response, and may "
    "have been written.",
    "Latency runs from a record's scheduled send time to its acknowledgement, including any outage, and is plotted "
    "at the scheduled time. It excludes the warm-up. The checks for lost, duplicated and reordered records include "
    "the warm-up.",
    "Time without a leader is measured by producers, per partition and leader change. It runs from the last "
    "acknowledgement before the change (or the next record's scheduled time, if later) to the first one after it, so "
    "it includes normal produce latency. Moves are leader changes caused by a drain, a new node or the balancer, "
    "rather than by a kill, preemption or pause. A change is seen only in a partition with records before and after "
    "it, and is attributed to such a fault if one happened between those records.",
    "The longest time without an acknowledgement is the longest stall of any partition with waiting records around "
    "the event. Events may overlap. Topics with transactions are excluded.",
    "Costs are estimated from list prices for requests ({prices}), regardless of which bucket the run used.",
)


def verdict(outcome: Outcome) -> str:
    """Return one sentence that says whether the run had anomalies, such as lost records, or failed events."""
    wrong = [f"{outcome.counts[kind]} {kind}" for kind in ANOMALY_KINDS if outcome.counts[kind]]
    failed = [mark.label for mark in outcome.marks if mark.failure]
    if wrong:
        return f"Anomalies found: {', '.join(wrong)}."
    kept = f"{outcome.counts['acknowledged']:,} acknowledged records: none lost, none duplicated, none reordered"
    return f"{kept}; but these events failed: {', '.join(failed)}." if failed else f"{kept}."


def charts(outcome: Outcome) -> Iterator[Chart]:
    """Yield the charts of an experiment's report, in page order.

    Those for latency by workload, replication lag, and bucket requests and their cost are omitted if they have no data.
    """
    series, chart = outcome.series, partial(chart_of, {"": outcome})
    rates = {"scheduled": series["offered"], "acknowledged": series["acknowledged"], "read by groups": series["read"]}
    yield chart("Throughput, records/s", rates)
    latencies = {"p50": series["p50_ms"], "p99": series["p99_ms"], "p99.9": series["p999_ms"]}
    yield chart("Latency, ms", latencies, is_log=True)
    if outcome.p99_ms_of:
        yield chart("Latency p99 of each load, ms", outcome.p99_ms_of, is_log=True)
    yield chart("Partitions without a leader", {"partitions": series["without_leader"]}, is_whole=True)
    nodes = {"nodes": series["nodes"], "leaders": series["leaders"]}
    yield chart("Nodes, and leader processes with partitions", nodes, is_whole=True)
    yield chart("Partitions led per node, including internal topics", outcome.led, is_whole=True)
    yield chart("Partition moves in progress", {"partitions": series["moving"]}, is_whole=True)
    if outcome.behind:
        yield chart("Replication lag, records", {"records": outcome.behind}, is_whole=True)
    if outcome.requests:
        yield chart("Bucket requests per second", outcome.requests)
        yield chart("Cumulative request cost, dollars", {outcome.prices: series["dollars"]})


def chart_of(
    runs: Mapping[str, Outcome],
    title: str,
    lines: Mapping[str, Values],
    *,
    is_log: bool = False,
    is_whole: bool = False,
) -> Chart:
    """Build a chart of the time series ``lines``, annotated with the events of one or more experiment runs.

    Each key of ``runs``, such as "A: ", is a prefix for that run's event labels. Events with a duration are drawn as
    bands. A kill is instantaneous, so it is drawn as a line.
    """
    events = [
        Event(at=mark.at, ended=mark.at if mark.kind == Kind.KILL.value else mark.ended, label=f"{prefix}{mark.label}")
        for prefix, outcome in runs.items()
        for mark in outcome.marks
    ]
    return Chart(
        title=title,
        lines=lines,
        seconds=max(outcome.seconds for outcome in runs.values()),
        window_s=next(iter(runs.values())).window_s,
        events=events,
        is_log=is_log,
        is_whole=is_whole,
    )
