"""Summarises an experiment's results as named figures, called facts, for reports and comparisons. Performs no I/O."""

import math
from collections.abc import Iterator
from enum import Enum
from typing import NamedTuple

from raylog.lab.outcome import ANOMALY_KINDS, MOVE, Outcome, percentile

_GIB = 1 << 30
_HOUR_S = 3600
_RECORDS = {
    "sent": "sent",
    "acknowledged": "acknowledged",
    "aborted": "in aborted transactions",
    "failed": "failed",
    "read": "read by groups",
}
_COPY = {
    "behind_records": ("copy behind its source, at most", "records"),
    "behind_s": ("the same in time", "s"),
    "exported_s": ("export complete after the clients' stop", "s"),
}
"""The display name and unit of each migration figure in ``Outcome.copy``."""


class Better(Enum):
    """Whether a lower or a higher value of a figure counts as an improvement when two runs are compared."""

    LESS = "less"
    MORE = "more"
    NEITHER = "neither"


class Fact(NamedTuple):
    group: str
    name: str
    value: float
    unit: str = ""
    better: Better = Better.LESS

    @property
    def text(self) -> str:
        return f"{number(self.value)}{f' {self.unit}' if self.unit else ''}"


def facts(outcome: Outcome) -> Iterator[Fact]:
    """Yield the run's summary figures, most important first, omitting unknown ones."""
    for kind in ANOMALY_KINDS:
        yield Fact("history", "other anomalies" if kind == "other" else kind, outcome.counts[kind])
    for kind, name in _RECORDS.items():
        if kind in outcome.counts:
            yield Fact("history", f"records {name}", outcome.counts[kind], better=Better.NEITHER)
    for name, unit in (("acknowledged", "records/s"), ("mib", "MiB/s")):
        known = [value for value in outcome.series[name] if value is not None]
        yield Fact("load", f"throughput, {unit}", sum(known) / max(len(known), 1), better=Better.MORE)
    for share, value in outcome.latency_ms.items():
        yield Fact("load", f"latency {share}", value, "ms")
    for topics, shares in outcome.latency_ms_of.items():
        for share, value in shares.items():
            yield Fact("load", f"{topics}: latency {share}", value, "ms")
    yield from _absences(outcome)
    for event, seconds in outcome.waits_s.items():
        yield Fact("waits", f"{event}: longest wait", 1000 * seconds, "ms")
    for key, value in outcome.copy.items():
        name, unit = _COPY[key]
        yield Fact("copy", name, value, unit)
    for kind, count in outcome.request_totals.items():
        yield Fact("bucket", f"{kind} requests", count)
    if outcome.request_totals:
        dollars = outcome.dollars
        yield Fact("bucket", "requests, dollars", dollars)
        yield Fact("bucket", "requests, dollars an hour", dollars / outcome.seconds * _HOUR_S)
        if outcome.bytes_acknowledged:
            yield Fact("bucket", "requests, dollars per GiB written", dollars / outcome.bytes_acknowledged * _GIB)


def _absences(outcome: Outcome) -> Iterator[Fact]:
    causes = dict.fromkeys(absence.cause for absence in outcome.absences)
    for cause in sorted(causes, key=lambda cause: cause == MOVE):
        ordered = sorted(1000 * absence.seconds for absence in outcome.absences if absence.cause == cause)
        name = "a move" if cause == MOVE else cause
        yield Fact("without a leader", f"{name}: partitions", len(ordered), better=Better.NEITHER)
        yield Fact("without a leader", f"{name}: p50", percentile(ordered, 0.5), "ms")
        yield Fact("without a leader", f"{name}: p99", percentile(ordered, 0.99), "ms")


def number(value: float) -> str:
    """Format a number with about three significant figures. A whole number keeps all of its digits."""
    if value == int(value):
        return f"{int(value):,}"
    if abs(value) >= 100:
        return f"{value:,.0f}"
    places = 2 - math.floor(math.log10(abs(value)))
    return f"{value:.{places}f}"
