"""Summarises an experiment's results as named figures, called facts, for reports and comparisons. Performs no I/O."""

import math
from collections.abc import Callable, Iterator
from enum import Enum
from typing import NamedTuple

from raylog.lab.outcome import ANOMALY_KINDS, MOVE, Outcome, percentile

_GIB = 1 << 30
_HOUR_S = 3600
_TIME_UNITS = (("min", "s", 1, 60, 60), ("h", "min", 60, 60, 48), ("d", "h", _HOUR_S, 24, math.inf))
"""A large and a small unit, the small one's seconds, their ratio, and the number from which the next pair applies."""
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


def number(value: float) -> str:
    """Format a number with about three significant figures. A whole number keeps all of its digits."""
    if value == int(value):
        return f"{int(value):,}"
    if abs(value) >= 99.95:
        return f"{value:,.0f}"
    places = 2 - math.floor(math.log10(abs(value)))
    return f"{value:.{places}f}"


class Fact(NamedTuple):
    group: str
    name: str
    value: float
    unit: str = ""
    better: Better = Better.LESS
    formatted: Callable[[float], str] = number

    @property
    def text(self) -> str:
        return f"{self.formatted(self.value)}{f' {self.unit}' if self.unit else ''}"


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


def duration(seconds: float) -> str:
    """Format a time in its two largest units, such as "3 min 4 s" or "24 h"."""
    for large, small, small_s, ratio, large_max in _TIME_UNITS:
        whole, rest = divmod(round(seconds / small_s), ratio)
        if whole and whole < large_max:
            return f"{whole} {large} {rest} {small}" if rest else f"{whole} {large}"
    return f"{seconds:.2g} s"


def money(dollars: float) -> str:
    if 0 < dollars < 0.01:
        return f"${dollars:.4f}"
    return f"${dollars:,.2f}" if dollars < 1000 else f"${dollars:,.0f}"


def byte_unit(size_bytes: float) -> tuple[str, int]:
    """Return the name and size of the unit in which a number of bytes has at most four digits."""
    units = [(name, 1024**power) for power, name in enumerate(("B", "KiB", "MiB", "GiB", "TiB"))]
    return next((unit for unit in units if size_bytes < 10_000 * unit[1]), units[-1])


def size(size_bytes: float) -> str:
    name, unit_bytes = byte_unit(size_bytes)
    return f"{number(size_bytes / unit_bytes)} {name}"
