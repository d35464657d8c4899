"""Tells apart the series of a long table by further columns, such as a host, if it has several values for a time."""

import re
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from raylog.lab.traces.copies import COPIES_REMEDY
from raylog.lab.traces.grid import Samples
from raylog.lab.traces.layout import SeriesKey, labels_in
from raylog.lab.traces.notes import Notes
from raylog.lab.traces.trace import SERIES_MAX, TraceError, check_size, quoted

_MEASURE_HEADING: Final = re.compile(r"query|_*(metric|measure(ment)?|field|stat(istic)?)(.?name)?|direction", re.I)
_MEASURE_CELL: Final = re.compile(
    r"(.*(bytes|messages|records).?)?(in|out)(.?per.?sec)?|min(imum)?|max(imum)?|avg|average|p\d\d", re.IGNORECASE
)
_SOURCE_HEADING: Final = re.compile(
    r"(.*[\W_])?(broker|node|host|server|pod|instance|client|producer|source|cluster|region|zone|group)(.?(id|name))?",
    re.I,
)
_REPLICA_HEADING: Final = re.compile(r"replica(.?id)?|role|is.?leader", re.IGNORECASE)


class TextColumn(NamedTuple):
    heading: str
    texts: list[str]
    ids: NDArray[np.int32]
    """Each sample's index in ``texts``."""


def split_series(
    samples: Samples, keys: list[SeriesKey], columns: list[TextColumn], has_topics: bool, notes: Notes
) -> tuple[list[SeriesKey], list[str]]:
    """Renumber the samples' series, and return their keys and the headings of the columns that were used.

    Uses the fewest columns that resolve the repeated times, because a remark may vary too.
    """
    columns = [column for column in columns if len(column.texts) > 1]
    if not columns or not _has_parallel_series(samples):
        return keys, []

    def repeats_with(some: list[TextColumn]) -> int:
        return int(_repeats(_combined(samples, some), samples.ms)[1].sum())

    if 2 * (fewest := repeats_with(columns)) > repeats_with([]):
        return keys, []
    for column in sorted(columns, key=lambda column: len(column.texts))[::-1]:
        if repeats_with(rest := [other for other in columns if other is not column]) == fewest:
            columns = rest
    _, firsts, ids = np.unique(_combined(samples, columns), return_index=True, return_inverse=True)
    if 2 * len(firsts) > len(ids):  # such as the ids of requests
        return keys, []
    check_size(len(firsts), SERIES_MAX, "series")
    for column in columns:
        if _MEASURE_HEADING.fullmatch(column.heading) or all(map(_MEASURE_CELL.fullmatch, column.texts)):
            raise TraceError(
                f"the column {quoted(column.heading)} mixes {quoted(*column.texts)}: export only the produced traffic, "
                "or add them up with --set trace.duplicates=sum."
            )
    headings = [column.heading for column in columns]
    notes.add(f"These columns tell the series apart: {quoted(*headings)}.")
    has_names = has_topics or len({key.name for key in keys}) > 1 or "topic" in labels_in(keys[0].name)
    if any(map(_REPLICA_HEADING.fullmatch, headings)) or not (has_names or _differ_at_one_time(samples)):
        raise TraceError(f"the rows that differ in {quoted(*headings)} may be copies: {COPIES_REMEDY}")
    has_names |= bool(keys[0].partition) and all(map(_SOURCE_HEADING.fullmatch, headings))
    found = []
    for at in firsts:
        key = keys[samples.series[at]]
        name = key.name if has_names else " ".join(column.texts[column.ids[at]] for column in columns)
        found.append(SeriesKey(name, key.partition, int(samples.rows[at])))
    samples.series = ids.astype(np.int32)
    return found, headings


def alternating(samples: Samples, columns: list[TextColumn]) -> list[str]:
    """Return the headings of the columns whose few sources, such as hosts, take turns within a series.

    ``split_series`` cannot detect them, because their times never coincide.
    """
    columns = [column for column in columns if _SOURCE_HEADING.fullmatch(column.heading)]
    columns = [column for column in columns if 1 < len(column.texts) <= len(column.ids) / 3]
    if not columns:
        return []
    order = np.lexsort((samples.ms, samples.series))
    advances = (np.diff(samples.series[order]) == 0) & (np.diff(samples.ms[order]) > 0)
    return [
        column.heading
        for column in columns
        if 2 * np.count_nonzero(np.diff(column.ids[order])[advances]) > advances.sum()
    ]


def _has_parallel_series(samples: Samples) -> bool:
    """Return whether times repeat, other than in a few rows that were exported twice."""
    return bool(_repeats(samples.series.astype(np.int64), samples.ms)[1].mean() > 1 / 3) or _differ_at_one_time(samples)


def _differ_at_one_time(samples: Samples) -> bool:
    order, repeats = _repeats(samples.series.astype(np.int64), samples.ms)
    return bool((abs(np.diff(samples.values[order]))[repeats] > 0).any())


def _repeats(series: NDArray[np.int64], ms: NDArray[np.int64]) -> tuple[NDArray[np.intp], NDArray[np.bool_]]:
    order = np.lexsort((ms, series))
    return order, (np.diff(series[order]) == 0) & (np.diff(ms[order]) == 0)


def _combined(samples: Samples, columns: list[TextColumn]) -> NDArray[np.int64]:
    ids = samples.series.astype(np.int64)
    for column in columns:
        ids = np.unique(ids * len(column.texts) + column.ids, return_inverse=True)[1]
    return ids
