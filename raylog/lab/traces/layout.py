"""Decides what a file's columns mean, and which topics its series belong to."""

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import pyarrow as pa

from raylog.lab.traces.notes import Notes
from raylog.lab.traces.numbers import MISSING
from raylog.lab.traces.times import is_time_heading, looks_like_time
from raylog.lab.traces.trace import SERIES_MAX, Series, TraceError, quoted
from raylog.lab.traces.units import PER_INTERVAL, Unit, unit_in, unit_of, with_period, without_unit

ONLY_TOPIC: Final = "traffic"
"""The topic of a file that names none."""

SUMMARY: Final = r"(?i)^(((grand |sub-?)?totals?|sum|average|avg|mean|min(imum)?|max(imum)?)\b\D*|summe|gesamt.*)$"
"""The label of a row that sums up the others, and therefore has no time."""

_SAMPLE_ROWS: Final = 50
_TOPIC: Final = r"(kafka.?)?topics?(.?name)?"
_SERIES: Final = r"series|metric|name|field"
_PARTITION: Final = r"partition(.?(id|number|index))?"
_NOT_A_RATE: Final = r"|#|unnamed: \d+|index|row|id|partitions|(broker|node)(.?id)?|notes?|remarks?"
_RATE: Final = (
    r"(?:[\W_]|value|rate|throughput|traffic|produced?|consumed?|write|read|ingress|egress|in|out|total|avg|mean)*"
)
_SOURCE: Final = r"(broker|node)(.?id)?"
_LABEL: Final = re.compile(r"""\b(?:kafka_)?(topic|partition)\s*[=:]\s*["']?(?!N/A)([\w.-]+)""")
_BRACKETS: Final = re.compile(r"(.*)[(\[\uff08]([^(\[\uff08]*)[)\]\uff09]")


class SeriesKey(NamedTuple):
    """A series as the file names it."""

    name: str
    partition: str
    row: int | None
    """Its first row, or None for a heading."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Layout:
    """The numbers of the columns that are read."""

    time: list[int]
    """One column, or a date and a time of day."""
    topic: int | None
    partition: int | None
    unit: int | None
    rates: list[int]
    texts: list[int]
    """Further columns that may tell series apart."""
    query: str
    """The first cell of a column with the query, if there is one."""
    query_unit: Unit | None
    """The unit that a column with the query implies."""
    is_wide: bool
    """Whether each rate's heading names a series."""
    unused: list[int]
    lists_topics: bool
    """Whether a row shows that its topic existed, even without a rate. Charts pad their series with empty values."""


def layout_of(headings: list[str], columns: list[pa.Array], chosen: str | list[int] | None, notes: Notes) -> Layout:
    """Assign the columns by their headings and first cells. Raises TraceError.

    ``chosen`` is ``trace.column``, or the columns that are known to hold one series each.
    """
    rows = [list(map(str, row)) for row in zip(*(column[:_SAMPLE_ROWS].to_pylist() for column in columns), strict=True)]
    rows = [row for row in rows if not re.match(SUMMARY, next(filter(None, row), ""))] or rows
    cells = [[cell for cell in column if cell.lower() not in MISSING] for column in zip(*rows, strict=True)]
    time = _time_columns(headings, cells)
    left = [number for number, heading in enumerate(headings) if number not in time and (heading or cells[number])]

    def named(pattern: str) -> list[int]:
        return [number for number in left if _is(pattern, headings[number])]

    if (unit := next((number for number in named("units?") if any(map(unit_of, cells[number]))), None)) is not None:
        left.remove(unit)
    texts = [number for number in left if cells[number] and not any(map(_is_numeric, cells[number]))]
    partition = next(iter(named(_PARTITION)), None)
    others = {*texts, partition, *named(_TOPIC), *named(_NOT_A_RATE)}
    rates = [number for number in left if number not in others and not is_time_heading(headings[number])]
    queries = [number for number in named("query") if number in texts]
    tagged = [number for number in texts if any("topic" in labels_in(cell) for cell in cells[number])]
    tagged.sort(key=queries.__contains__)
    topic = next(iter(named(_TOPIC) or tagged or [number for number in named(_SERIES) if number in texts]), None)
    if topic is None and len(texts) == len(rates) == 1 and len(cells[texts[0]]) == len(cells[time[0]]):
        topic = texts[0]
        notes.add(f"The column {quoted(headings[topic])} was read as the topic.")
    if isinstance(chosen, list):
        rates, topic, partition = chosen, None, None
    elif chosen is not None and not (rates := named(re.escape(chosen)) or named(rf"{re.escape(chosen)} \(.*\)")):
        raise TraceError(f"it has no column {quoted(chosen)}: set trace.column to one of {quoted(*headings)}.")
    if not rates:
        raise TraceError(f"none of the columns {quoted(*headings)} has rates: add one such as bytes_per_s.")
    is_wide = topic is None and partition is None and not _are_measures([headings[number] for number in rates])
    is_wide |= isinstance(chosen, list) and len(headings) > 2
    if not is_wide:
        rates = [_rate_column(headings, rates, notes)]
    query = cells[queries[0]][0] if queries else ""
    unused = [number for number in left if number not in {*rates, topic, partition}]
    return Layout(
        time=time,
        topic=topic,
        partition=partition,
        unit=unit,
        rates=rates,
        texts=[number for number in unused if number in texts or number in named(_SOURCE)],
        query=query,
        query_unit=_query_unit(query),
        is_wide=is_wide,
        unused=unused,
        lists_topics=bool(named(_TOPIC)),
    )


def _query_unit(query: str) -> Unit | None:
    """Find the unit in one of Datadog's queries, such as ``sum:kafka.messages_in{*}.as_count()``."""
    unit = unit_in(query.partition("{")[0].rpartition(":")[2])
    if ".as_count()" in query:
        return (unit or Unit(1, "bytes"))._replace(period_s=PER_INTERVAL)
    return with_period(unit, query)


def _is(pattern: str, heading: str) -> bool:
    return re.fullmatch(pattern, heading, re.IGNORECASE) is not None


def _is_numeric(cell: str) -> bool:
    return re.match(r"'?[-+]?[.,]?\d[^:]*$", cell) is not None


def _time_columns(headings: list[str], cells: list[list[str]]) -> list[int]:
    named = [number for number, heading in enumerate(headings) if is_time_heading(heading)]
    alike = [number for number, own in enumerate(cells) if own and looks_like_time(own[0])]
    dates = [number for number in alike if ":" not in cells[number][0] and not cells[number][0].isdecimal()]
    clocks = [number for number in alike if re.match(r"\d\d?:", cells[number][0])]
    if dates and clocks:
        return [dates[0], clocks[0]]
    if not named and not alike:
        raise TraceError(f"none of the columns {quoted(*headings)} has times: name that column 'time'.")
    best = min(named or alike, key=lambda number: (number not in alike, number in dates))
    if any(headings[number] == headings[best] and cells[number] != cells[best] for number in named):
        raise TraceError("it has several columns of times: export the series joined by time.")
    return [best]


def _are_measures(headings: list[str]) -> bool:
    """Return whether headings name measures of the same traffic, such as bytes and records, rather than topics."""
    if not all(_is(_RATE, without_unit(heading)) for heading in headings):
        return False
    return len(headings) == 1 or any(_measure(heading) == "bytes" and len(heading) > 2 for heading in headings)


def _measure(heading: str) -> str | None:
    return (unit_in(heading) or Unit()).measure


def _rate_column(headings: list[str], candidates: list[int], notes: Notes) -> int:
    plain = [number for number in candidates if _is(_RATE, without_unit(headings[number]))]
    in_bytes = [number for number in plain if _measure(headings[number]) == "bytes"]
    per_time = [number for number in in_bytes if re.search(r"(?i)/|per|ps|_s", headings[number])]
    sized = [number for number in candidates if _measure(headings[number]) == "bytes"]
    for found in (candidates, per_time, plain if {*sized} <= {*plain} else []):
        if len(found) == 1:
            if found not in (candidates, sized):
                others = quoted(*(headings[number] for number in candidates if number not in found))
                notes.add(
                    f"The produced rate was read from {quoted(headings[found[0]])} rather than {others} (trace.column)."
                )
            return found[0]
    raise TraceError(
        f"the produced rate may be in any of {quoted(*(headings[number] for number in candidates))}: choose one with "
        "--set trace.column=NAME."
    )


def series_unit(name: str) -> Unit | None:
    """Return the unit that a series' name states. A topic that is merely called ``messages`` states none."""
    if (found := _BRACKETS.fullmatch(name)) and (unit := unit_of(found[2])) and unit.measure:
        return unit
    metric = name.partition("{")[0]
    unit = unit_in(metric)
    if _is(r".*(bytes|bits|(byte|bit).?rate)", metric) and not labels_in(metric):
        return unit
    return unit if unit and (unit.period_s is not None or "{" in name or "(" in name or is_counter(name)) else None


def is_counter(name: str) -> bool:
    """Return whether a name is that of a Prometheus or JMX counter."""
    return _is(r"[\w:]+(_total|persec_count|_offset)", name.partition("{")[0])


def labels_in(name: str) -> dict[str, str]:
    """Return the topic and partition in a name such as ``{topic="a"}`` or ``host:b,topic:a``."""
    return dict(_LABEL.findall(name))


def without_labels(name: str) -> str:
    """Remove the topic, the partition and any other labels in braces."""
    return _LABEL.sub("", name.partition("{")[0])


def series_of(keys: Sequence[SeriesKey], totals: Collection[int], notes: Notes) -> list[Series | None]:
    """Return the series for each key, or None if its index is in ``totals``. Raises TraceError."""
    labels = {key.name: labels_in(key.name) for at, key in enumerate(keys) if at not in totals}
    metrics = {name.partition("{")[0] for name, own in labels.items() if "topic" in own and "{" in name}
    if len(metrics) > 1:
        raise TraceError(f"it mixes the metrics {quoted(*sorted(metrics))}: export only the produced traffic.")
    names = {name: own.get("topic") or bare_name(name) for name, own in labels.items()}
    topics = _valid_topics(sorted(set(names.values())), notes)
    found: list[Series | None] = []
    is_whole: dict[str, bool] = {}
    for at, (name, partition, row) in enumerate(keys):
        if at in totals:
            found.append(None)
            continue
        if not name:
            raise TraceError("the topic is empty: fill it in, or remove the row if it is a total.", row)
        series = Series(topics[names[name]], _partition(partition or labels[name].get("partition", ""), row))
        if is_whole.setdefault(series.topic, series.partition is None) != (series.partition is None):
            raise TraceError(f"{quoted(series.topic)} has rates with and without a partition: keep one kind.", row)
        found.append(series)
    return found


def bare_name(name: str) -> str:
    return found[1].strip() if (found := _BRACKETS.fullmatch(name)) and unit_of(found[2]) else name


def _partition(text: str, row: int | None) -> int | None:
    if text.lower() in MISSING:
        return None
    if (found := re.fullmatch(r"(\d{1,9})([.,]0{1,2})?", text)) is None or int(found[1]) >= SERIES_MAX:
        raise TraceError(f"{quoted(text)} is not a partition: use a number from 0 to {SERIES_MAX - 1}.", row)
    return int(found[1])


def _valid_topics(names: list[str], notes: Notes) -> dict[str, str]:
    """Give each name a distinct topic name that Kafka accepts."""
    topics = {name: name for name in names if re.fullmatch(r"[\w.-]{1,249}", name, re.ASCII) and name.strip(".")}
    taken = set(topics)
    invalid = [name for name in names if name not in topics]
    for number, name in enumerate(invalid, 1):
        topic = re.sub(r"[^\w-]+", "-", name, flags=re.ASCII)[:200].strip("-") or ONLY_TOPIC
        while topic in taken:
            topic += f"-{number}"
        taken.add(topic)
        topics[name] = topic
    if invalid:
        notes.add(f"These series were renamed, and each was read as a topic's produced traffic: {quoted(*invalid)}.")
    return topics
