"""Turns samples into rates at regular times: resolves duplicates, differentiates counters and fills gaps."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import pairwise
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from raylog.lab.traces.trace import DAYS_MAX, VALUES_MAX, TraceError, check_size, quoted

_GAP_MS_MAX: Final = 2 * 3_600_000
_GAP_STEPS_MAX: Final = 5
"""A gap that exceeds both is filled only on request."""


@dataclass(slots=True, kw_only=True)
class Samples:
    """Parallel arrays with an entry for each cell. This module's functions need them sorted by series and time."""

    series: NDArray[np.int32]
    ms: NDArray[np.int64]
    values: NDArray[np.float64]
    """NaN for an empty cell."""
    rows: NDArray[np.int32]

    def keep(self, selection: NDArray[Any]) -> None:
        self.series = self.series[selection]
        self.ms = self.ms[selection]
        self.values = self.values[selection]
        self.rows = self.rows[selection]

    @property
    def continues(self) -> NDArray[np.bool_]:
        """For each sample but the last, whether the next one is of the same series."""
        return self.series[1:] == self.series[:-1]


def check_duration(samples: Samples) -> None:
    first_ms, last_ms = samples.ms.min(), samples.ms.max()
    if last_ms - first_ms > (DAYS_MAX * 24 + 1) * 3_600_000:  # a month may gain an hour when the clocks go back
        raise TraceError(
            f"it lasts from {_text(first_ms)} to {_text(last_ms)}, and the limit is {DAYS_MAX} days: use a shorter "
            "period."
        )


def merge_duplicates(samples: Samples, how: str | None, lacks_seconds: bool, notes: list[str]) -> None:
    """Leave one sample for each series and time. ``how`` is ``trace.duplicates``."""
    repeats = samples.continues & (np.diff(samples.ms) == 0)
    if not repeats.any():
        return
    starts = np.flatnonzero(np.r_[True, ~repeats])
    counts = np.diff(starts, append=len(samples.ms))
    conflicts = repeats & (np.diff(samples.values) != 0)
    if how is None and not conflicts.any():
        notes.append(f"Repeated values were counted once ({repeats.sum():,}): to add them, set trace.duplicates=sum.")
    elif how is None and lacks_seconds and np.median(counts) > 1 and (np.diff(samples.ms) == 60_000).any():
        notes.append("The times have no seconds, so each minute's values were averaged (trace.duplicates=mean).")
    elif how is None:
        raise TraceError(
            "the series already has another value at this time: add --set trace.duplicates=sum or "
            "trace.duplicates=mean, or set trace.time_zone if the clocks went back.",
            int(samples.rows[1:][conflicts].min()),
        )
    sums = np.add.reduceat(samples.values, starts)
    samples.keep(starts)
    samples.values = sums if how == "sum" else sums / counts


def looks_cumulative(samples: Samples) -> bool:
    """Return whether the values keep rising, apart from rare resets."""
    changes = np.diff(samples.values) * samples.continues
    falls, rises = changes < 0, np.bincount(samples.series[1:][changes > 0], minlength=1)
    if falls.sum() * 10 > rises.sum() or (samples.values[1:][falls] > samples.values[:-1][falls] / 2).any():
        return False
    return bool(rises.max() >= max(4, (samples.series == rises.argmax()).sum() / 2))


def differentiate(samples: Samples, notes: list[str]) -> None:
    """Replace counters with their increase per second. A reset leaves a gap."""
    increases, elapsed_ms = np.diff(samples.values), np.diff(samples.ms)
    resets = (samples.continues & (increases < 0)).sum()
    notes.append(f"The values were read as counters, and converted to rates (resets: {resets:,}).")
    kept = np.flatnonzero(samples.continues & (increases >= 0))
    if not len(kept):
        raise TraceError("its values only fall, so they are not counters: add --set trace.values=rates.")
    samples.keep(kept)
    samples.values = increases[kept] * 1000 / elapsed_ms[kept]


def step_ms_of(samples: Samples, series_count: int) -> int:
    """Return the usual interval between samples, or for irregular ones a step that divides all intervals."""
    intervals = np.diff(samples.ms)[samples.continues]
    intervals = intervals[intervals > 0]
    if not len(intervals):
        raise TraceError("no series has values at two different times: use a longer period.")
    usual = int(np.quantile(intervals, 0.5, method="lower"))
    common = int(np.gcd.reduce(intervals))
    is_regular = np.mean(abs(intervals - usual) <= usual / 10) >= 0.9
    if common == usual or (
        not is_regular and common > 1000 and np.ptp(samples.ms) / common * series_count < VALUES_MAX
    ):
        return common
    return round(usual, -3) if usual > 5000 else usual


def on_grid(
    samples: Samples, blanks: Samples | None, names: Sequence[str], step_ms: int, gaps: str | None, notes: list[str]
) -> NDArray[np.float64]:
    """Return the rates by step and series. A series is zero before its first and after its last sample or blank."""
    start_ms = samples.ms.min()

    def steps_of(ms: NDArray[np.int64]) -> NDArray[np.int64]:
        return (ms - start_ms + step_ms // 2) // step_ms

    count = int(steps_of(samples.ms.max())) + 1
    check_size(count * len(names), VALUES_MAX, f"values ({len(names):,} series at steps of {step_ms / 1000:g} s)")
    if ((samples.ms - start_ms) % step_ms).any():
        notes.append(f"The times are irregular, so the values were averaged over steps of {step_ms / 1000:g} s.")
    firsts, lasts = np.full(len(names), count), np.full(len(names), -1)
    if blanks is not None:
        np.minimum.at(firsts, blanks.series, steps_of(blanks.ms).clip(0))
        np.maximum.at(lasts, blanks.series, steps_of(blanks.ms).clip(max=count - 1))
    rates = np.zeros((count, len(names)))
    filled = longest = 0
    partial = []
    bounds = [0, *np.bincount(samples.series, minlength=len(names)).cumsum()]
    for number, (begin, end) in enumerate(pairwise(bounds)):
        if begin == end:
            partial.append(names[number])
            continue
        steps = steps_of(samples.ms[begin:end])
        first, last = min(steps[0], firsts[number]), max(steps[-1], lasts[number])
        if last - first + 1 < count:
            partial.append(names[number])
        counts = np.bincount(steps)
        known = np.flatnonzero(counts)
        rates[known, number] = np.bincount(steps, samples.values[begin:end])[known] / counts[known]
        if missing := last - first + 1 - len(known):
            lengths = np.diff(steps, prepend=first - 1, append=last + 1) - 1
            filled, longest = filled + missing, max(longest, lengths.max())
            if gaps is None and longest > max(_GAP_STEPS_MAX, _GAP_MS_MAX / step_ms):
                raise TraceError(
                    f"{quoted(names[number])} has a gap of {longest * step_ms / 3_600_000:.1f} hours here: add --set "
                    "trace.gaps=interpolate or trace.gaps=zero.",
                    int(samples.rows[min(begin + lengths.argmax(), end - 1)]),
                )
            if gaps != "zero":
                rates[first : last + 1, number] = np.interp(np.arange(first, last + 1), known, rates[known, number])
    if filled:
        how = "read as zero." if gaps == "zero" else "interpolated: if they mean no traffic, set trace.gaps=zero."
        notes.append(
            f"Gaps of up to {longest * step_ms / 1000:,.10g} s ({filled:,} of {rates.size:,} values) were {how}"
        )
    if partial:
        notes.append(
            f"These series cover only part of the trace, and are zero for the rest: {quoted(*dict.fromkeys(partial))}."
        )
    return rates


def _text(ms: int) -> str:
    return f"{datetime.fromtimestamp(ms / 1000, UTC):%Y-%m-%d}"
