"""Interprets the row ``Full label`` of CloudWatch's downloads, which has each column's metric, statistic and period."""

import re
from collections import Counter
from typing import Final, NamedTuple

from raylog.lab.traces.notes import Notes
from raylog.lab.traces.trace import TraceError, quoted
from raylog.lab.traces.units import Unit, unit_in, with_period

_FULL_LABEL: Final = re.compile(
    r"(?P<source>.*) (?P<metric>\S+) (?P<statistic>Average|Sum|Minimum|Maximum|SampleCount|IQM|[a-z]{1,2}[\d.]+) "
    r"(?P<period>[1-9]\d{0,7})"
)
_PRODUCED_BYTES: Final = re.compile(r"BytesInPerSec|IncomingBytes|NetworkIn")
_MSK_SAMPLE_S: Final = 60
"""Amazon MSK publishes each rate once a minute."""


class Column(NamedTuple):
    number: int
    label: str
    source: str
    """The region, the namespace and the dimensions."""
    metric: str
    statistic: str
    period_s: int

    @property
    def is_rate(self) -> bool:
        return bool((unit_in(self.metric) or Unit()).period_s or re.search("Throughput|Rate|PerSec", self.metric))

    @property
    def is_total(self) -> bool:
        return self.statistic == "Sum" and not self.is_rate

    @property
    def topic(self) -> str | None:
        return found[1] if (found := re.search(r"\bTopic:(\S+)", self.source)) else None

    def unit(self, given: Unit | None) -> Unit | None:
        """Return the unit of the values, or None if the label says nothing about it. ``given`` is ``trace.unit``."""
        if given and given.period_s is not None:
            return given
        named = given or unit_in(self.metric)
        unit = named or Unit(1, "records" if self.metric.endswith(("Count", "Requests")) else "bytes")
        if self.is_total:
            return unit._replace(period_s=self.period_s)
        if self.statistic == "Sum" and "AWS/Kafka" in self.source:
            return unit._replace(period_s=max(1, self.period_s // _MSK_SAMPLE_S))
        if self.statistic in ("Sum", "SampleCount") or (not self.is_rate and "AWS/" in self.source):
            raise TraceError(
                f"the {self.statistic} of {quoted(self.metric)} is not a rate: download its "
                f"{'Average' if self.is_rate else 'Sum'}, or set trace.unit to one such as B/s or B/min."
            )
        return with_period(named, self.metric)


def columns_of(labels: list[str], full_labels: list[str], chosen: str | None, notes: Notes) -> list[Column]:
    """Return one statistic of one metric for each source, or nothing if the labels have no statistics.

    ``chosen`` is ``trace.column``, which may be a label, a metric or a statistic.
    """
    found = [
        Column(number, label, parts["source"], parts["metric"], parts["statistic"], int(parts["period"]))
        for number, (label, full) in enumerate(zip(labels, full_labels, strict=False))
        if (parts := _FULL_LABEL.fullmatch(full))
    ]
    if chosen is not None:
        found = [one for one in found if chosen.lower() in map(str.lower, (one.label, one.metric, one.statistic))]
    if not found:
        return []
    found = [one for one in found if _PRODUCED_BYTES.fullmatch(one.metric)] or found
    if len(metrics := sorted({one.metric for one in found})) > 1:
        raise TraceError(f"it mixes the metrics {quoted(*metrics)}: choose one with --set trace.column=NAME.")
    by_source: dict[str, list[Column]] = {}
    for one in found:
        by_source.setdefault(one.source, []).append(one)
    columns = [_best_statistic(own) for own in by_source.values()]
    # The same metric without a topic is that of a whole broker.
    columns = [one for one in columns if one.topic] or columns
    read = dict.fromkeys(f"{one.statistic} over {one.period_s} s" for one in columns)
    notes.add(f"CloudWatch's {metrics[0]} was read from its {' and '.join(read)}.")
    if chosen is None and (others := sorted({one.statistic for one in columns} - {"Average", "Sum"})):
        raise TraceError(
            f"the statistic {quoted(*others)} is not the mean rate: download the Average, or simulate this statistic "
            f"with --set trace.column={others[0]}."
        )
    return columns


def _best_statistic(columns: list[Column]) -> Column:
    for statistic in ("Average", "Sum") if columns[0].is_rate else ("Sum", "Average"):
        if matching := [one for one in columns if one.statistic == statistic]:
            return min(matching, key=lambda one: one.period_s)
    if len(columns) > 1:
        raise TraceError(
            f"it has the statistics {quoted(*(one.statistic for one in columns))}, but no average or sum: choose one "
            "with --set trace.column=NAME."
        )
    return columns[0]


def names_of(columns: list[Column]) -> list[str]:
    """Name each series. Labels show only what differs between a chart's lines, so they may repeat or lack the topic."""
    uses = Counter(one.label for one in columns)
    return [
        f"topic={one.topic} #{one.number}" if one.topic else one.label if uses[one.label] == 1 else one.source
        for one in columns
    ]
