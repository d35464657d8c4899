"""Renders a run's report, or a comparison of two runs, as one HTML file. A run's report embeds its data for other
tools."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Final

from raylog.lab.experiment import Kind
from raylog.lab.facts import Better, Fact, facts, number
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
_SAME_SHARE = 0.02
"""The relative difference up to which two values are reported as the same."""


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
    series, chart = outcome.series, partial(_chart, {"": outcome})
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


def _chart(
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


@dataclass(frozen=True, slots=True, kw_only=True)
class Difference:
    """One figure compared across two runs. A side is None if that run lacks the figure."""

    group: str
    name: str
    first: Fact | None
    second: Fact | None

    @property
    def change(self) -> str:
        """The change from the first run to the second, in words. Empty when there is nothing to compare."""
        if self.first is None or self.second is None:
            return ""
        before, after = self.first.value, self.second.value
        if before == after or abs(after - before) <= _SAME_SHARE * max(abs(before), abs(after)):
            return "same"
        text = f"{100 * (after - before) / before:+.0f} %" if before else f"+{number(after)}"
        if self.first.better is Better.NEITHER:
            return text
        is_better = (after < before) == (self.first.better is Better.LESS)
        return f"{text}, {'better' if is_better else 'worse'}"


def differences(first: Outcome, second: Outcome) -> list[Difference]:
    """Pair up the figures of two runs, by group. Figures that only the second run has come last in their group."""
    before = {(fact.group, fact.name): fact for fact in facts(first)}
    after = {(fact.group, fact.name): fact for fact in facts(second)}
    keys = dict.fromkeys((*before, *after))
    groups = list(dict.fromkeys(group for group, _ in keys))
    return [
        Difference(group=group, name=name, first=before.get((group, name)), second=after.get((group, name)))
        for group, name in sorted(keys, key=lambda key: groups.index(key[0]))
    ]


def comparison(first: Outcome, second: Outcome) -> str:
    """Return a comparison of two runs as an HTML document."""
    return html.page(f"{first.title} and {second.title} · raylog lab", _comparison(first, second))


def _comparison(first: Outcome, second: Outcome) -> Iterator[str]:
    yield html.heading("Two runs compared", 1)
    for letter, outcome in (("A", first), ("B", second)):
        machine = " · ".join((outcome.name, outcome.machine.get("date", ""), outcome.machine.get("machine", "")))
        yield html.paragraph(f"{letter}: {outcome.title} · {machine}", "soft")
        yield html.paragraph(f"{letter}: {verdict(outcome)}", "good" if outcome.is_sound else "bad")
    if first.source != second.source:
        yield html.paragraph("The two runs used different experiment files.")
    cards: defaultdict[str, list[tuple[str, ...]]] = defaultdict(list)
    for one in differences(first, second):
        cards[GROUPS[one.group]].append((one.name, _text(one.first), _text(one.second), one.change))
    yield html.grid("charts", (html.card(title, rows, ("", "A", "B", "A to B")) for title, rows in cards.items()))
    yield html.heading("Over time")
    yield html.grid("charts", (html.figure(chart) for chart in _charts(first, second)))
    for letter, outcome in (("A", first), ("B", second)):
        yield html.heading(f"Experiment {letter}")
        yield html.preformatted(outcome.source)


def _text(fact: Fact | None) -> str:
    return "-" if fact is None else fact.text


def _charts(first: Outcome, second: Outcome) -> Iterator[Chart]:
    chart = partial(_chart, {"A: ": first, "B: ": second})
    both = {name: {"A": first.series[name], "B": second.series[name]} for name in first.series.keys() & second.series}
    yield chart("Acknowledged, records/s", both["acknowledged"])
    yield chart("Latency p50, ms", both["p50_ms"], is_log=True)
    yield chart("Latency p99, ms", both["p99_ms"], is_log=True)
    yield chart("Partitions without a leader", both["without_leader"], is_whole=True)
    yield chart("Nodes", both["nodes"], is_whole=True)
    yield chart("Cumulative request cost, dollars", both["dollars"])
