"""Combines the series of one topic or partition, which are either shares of its traffic or copies of it."""

from collections.abc import Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from raylog.lab.traces.notes import Notes
from raylog.lab.traces.trace import Series, TraceError, quoted

COPIES_REMEDY: Final = (
    "add --set trace.duplicates=mean for replicas, or trace.duplicates=sum for shares of the traffic."
)

type Rates = NDArray[np.float64]


def by_series(
    series: Sequence[Series | None], rates: Rates, how: str | None, are_shares: bool, notes: Notes
) -> tuple[tuple[Series, ...], Rates]:
    """Sort the columns of ``rates``, and combine those of the same series. Raises TraceError if they may be copies.

    ``how`` is ``trace.duplicates``, and ``are_shares`` says that the metric leaves out replication.
    """
    columns: dict[Series, list[int]] = {each: [] for each in sorted(set(filter(None, series)))}
    for at, each in enumerate(series):
        if each is not None:
            columns[each].append(at)
    combined = np.zeros((len(rates), len(columns)))
    for number, (each, own) in enumerate(columns.items()):
        parts = rates[:, own]
        combined[:, number] = parts.sum(axis=1)
        if len(own) == 1:
            continue
        if how == "sum" or not _may_be_copies(each, parts, are_shares):
            notes.add("Series of the same topic and partition, such as one for each broker, were added up.")
        elif how == "mean":
            combined[:, number] /= np.count_nonzero(parts, axis=1).clip(1)
            notes.add("Copies of the same topic and partition, such as one for each replica, were averaged.")
        else:
            partition = "" if each.partition is None else f"partition {each.partition} of "
            raise TraceError(
                f"{partition}{quoted(each.topic)} has {len(own)} series that may be copies: {COPIES_REMEDY}"
            )
    return tuple(columns), combined


def _may_be_copies(series: Series, parts: Rates, are_shares: bool) -> bool:
    """A partition has one leader at a time. A topic has several, whose shares are rarely equal."""
    shared = parts[np.count_nonzero(parts, axis=1) > 1]
    if 2 * len(shared) <= np.count_nonzero(parts.any(axis=1)):
        return False
    if series.partition is not None:
        return True
    return not are_shares and bool(((shared == 0) | (shared == shared.max(axis=1, keepdims=True))).all())
