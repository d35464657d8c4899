"""Finds series that are the total of others, such as the rate that Kafka publishes for a whole broker."""

import re
from collections.abc import Iterator, Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from raylog.lab.traces.layout import bare_name, labels_in
from raylog.lab.traces.notes import Notes
from raylog.lab.traces.trace import TraceError, quoted

_TOTAL: Final = re.compile(r"(grand )?total|sum|all topics", re.IGNORECASE)
_SUBTOTAL: Final = re.compile(r"(.+) (?:sub-?)?total", re.IGNORECASE)
"""A pivot table's label for the total of a topic's partitions."""
_UNNAMED: Final = re.compile(r"|\*|value|sum|[_(<]*(all|total)[_)>]*( .*)?|.* total|.*\bn/a|.*\w[({].*", re.IGNORECASE)
"""What a chart calls a series without a topic, including its query."""
_QUERY_BY_TOPIC: Final = re.compile(r"\bby ?\([^)]*\btopic\b")
_ROUNDING: Final = 0.011
"""Formatted data has three significant digits, so a total and the sum of its parts may each be 0.5 % off."""
_COARSE_ROUNDING: Final = 0.06
"""For a series whose name already suggests a total."""
_STEPS_MAX: Final = 2000
_CANDIDATES_MAX: Final = 20
_FITTED_SERIES_MAX: Final = 100

type Rates = NDArray[np.float64]


def totals_in(names: Sequence[str], rates: Rates, is_literal: bool, how: str | None, notes: Notes) -> set[int]:
    """Return the columns of ``rates`` to leave out.

    ``is_literal`` says that the names come from a column of topics, and ``how`` is ``trace.totals``. Raises
    TraceError for a sum that may be a total or a topic.
    """
    if how == "keep":
        return set()
    totals = _by_name(names, is_literal)
    rates = rates[:: -(-len(rates) // _STEPS_MAX)]
    sums = rates.sum(axis=0)
    largest_first = [int(at) for at in np.argsort(-sums, kind="stable") if sums[at] and at not in totals]
    odd = _odd_names(names, largest_first)
    for place, at in enumerate(largest_first[:_CANDIDATES_MAX]):
        if at in odd:
            others = [other for other in largest_first if other not in odd]
            if _parts_of(rates[:, at], rates[:, others], _COARSE_ROUNDING) is not None:
                totals.add(at)
            continue
        smaller = rates[:, [other for other in largest_first[place + 1 :] if other not in totals]]
        parts = _parts_of(rates[:, at], smaller, _ROUNDING)
        if parts is None or parts.sum(axis=0).max() > (1 - 2 * _ROUNDING) * parts.sum():
            continue  # two topics may well have the same traffic
        if how == "ignore":
            totals.add(at)
        elif is_literal or "topic" in labels_in(names[at]):
            notes.add(f"The topic {quoted(names[at])} equals the sum of others, and was kept (trace.totals).")
        else:
            raise TraceError(
                f"{quoted(names[at])} equals the sum of other series: add --set trace.totals=ignore if it is their "
                "total, or trace.totals=keep if it is a topic."
            )
    if totals:
        shown = quoted(*sorted({names[at] for at in totals}))
        notes.add(f"These series were ignored as totals of the others: {shown} (trace.totals).")
    return totals


def _by_name(names: Sequence[str], is_literal: bool) -> set[int]:
    has_topic = ["topic" in labels_in(name) for name in names]
    metrics = {name.partition("{")[0] for name, has in zip(names, has_topic, strict=True) if has and "{" in name}
    known = set(names)
    totals = {at for at, name in enumerate(names) if (found := _SUBTOTAL.fullmatch(name)) and found[1] in known}
    totals |= {
        at
        for at, name in enumerate(names)
        if not has_topic[at]
        and not (is_literal and name.islower())
        and (
            name.partition("{")[0] in metrics
            or (metrics and name == "Value")
            or _TOTAL.fullmatch(bare_name(name))
            or _QUERY_BY_TOPIC.search(name)
        )
    }
    return totals if len(totals) < len(names) else set()


def _odd_names(names: Sequence[str], among: list[int]) -> set[int]:
    """Return the series that lack a topic's name, if the others have one."""
    unlabelled = {at for at in among if "topic" not in labels_in(names[at])}
    if len(unlabelled) == 1 and len(among) > 2:
        return unlabelled
    unnamed = {at for at in unlabelled if _UNNAMED.fullmatch(bare_name(names[at]))}
    return unnamed if len(unnamed) < len(among) else set()


def _parts_of(total: Rates, others: Rates, tolerance: float) -> Rates | None:
    """Return the columns of ``others`` that add up to ``total``, at the steps where they do.

    A few steps may differ, for example around a gap. They are left out, because they are no evidence of a total.
    """
    for parts in _selections(total, others):
        added = parts.sum(axis=1)
        larger = np.maximum(total, added)
        matches = abs(total - added) <= tolerance * larger
        if np.mean(matches[larger > 0]) >= 0.9 and (parts is others or _vary_independently(parts[matches])):
            return parts[matches]
    return None


def _selections(total: Rates, others: Rates) -> Iterator[Rates]:
    yield others
    steps, count = others.shape
    if 2 < count <= min(_FITTED_SERIES_MAX, steps / 2):
        # A total of only some series, such as one cluster's, has a weight of 1 for each of them in a linear fit.
        parts = others[:, np.linalg.lstsq(others, total, rcond=None)[0] > 0.5]
        if parts.shape[1] > 1:
            yield parts


def _vary_independently(parts: Rates) -> bool:
    """Return whether the parts' shares change. With fixed shares, such as 50, 30 and 20 %, a match proves nothing."""
    busy = parts[parts.sum(axis=1) > 0]
    shares = busy / busy.sum(axis=1, keepdims=True)
    return len(busy) > 3 and bool(shares.std(axis=0).sum() > _ROUNDING / 2)
