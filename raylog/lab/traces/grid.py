"""Turns samples into rates at regular times: resolves duplicates, differentiates counters and fills gaps."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import pairwise
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from raylog.lab.traces.notes import Notes
from raylog.lab.traces.trace import DAYS_MAX, VALUES_MAX, TraceError, check_size, quoted

_GAP_MS_MAX: Final = 2 * 3_600_000
_GAP_STEPS_MAX: Final = 5
"""A gap that exceeds both is filled only on request."""
_LOG_STEP_MS: Final = 10_000
"""The shortest step for single requests. The simulation samples the load, and would miss bytes in shorter ones."""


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
            f"it lasts from {_text(first_ms)} to {_text(last_ms)}, and the limit is {DAYS_MAX} days: select a period "
            "with trace.from and trace.to."
        )


def merge_duplicates(samples: Samples, how: str | None, lacks_seconds: bool, notes: Notes) -> None:
    """Leave one sample for each series and time. ``how`` is ``trace.duplicates``."""
    repeats = samples.continues & (np.diff(samples.ms) == 0)
    if not repeats.any():
        return
    starts = np.flatnonzero(np.r_[True, ~repeats])
    counts = np.diff(starts, append=len(samples.ms))
    conflicts = repeats & (np.diff(samples.values) != 0)
    if how is None and not conflicts.any():
        notes.warn(f"Repeated values were counted once ({repeats.sum():,}): to add them, set trace.duplicates=sum.")
    elif how is None and lacks_seconds and np.median(counts) > 1 and (np.diff(samples.ms) == 60_000).any():
        notes.warn("The times have no seconds, so each minute's values were averaged (trace.duplicates=mean).")
    elif how is None:
        raise TraceError(
            "the series already has another value at this time: add --set trace.duplicates=sum or "
            "trace.duplicates=mean. If the clocks went back, set trace.time_zone instead, and if each row is a "
            "request, trace.unit=B/interval.",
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


def differentiate(samples: Samples, notes: Notes) -> None:
    """Replace counters with their increase per second. A reset leaves a gap."""
    increases, elapsed_ms = np.diff(samples.values), np.diff(samples.ms)
    resets = (samples.continues & (increases < 0)).sum()
    notes.add(f"The values were read as counters, and converted to rates (resets: {resets:,}).")
    kept = np.flatnonzero(samples.continues & (increases >= 0))
    if not len(kept):
        raise TraceError("its values only fall, so they are not counters: add --set trace.values=rates.")
    samples.keep(kept)
    samples.values = increases[kept] * 1000 / elapsed_ms[kept]


def step_ms_of(samples: Samples, series_count: int) -> int:
    """Return the usual interval between samples, or for irregular ones a step that divides all intervals."""
    intervals = _intervals_ms(samples)
    if not len(intervals):
        raise TraceError("no series has values at two different times: use a longer period.")
    usual = int(np.quantile(intervals, 0.5, method="lower"))
    common = int(np.gcd.reduce(intervals))
    is_regular = np.mean(abs(intervals - usual) <= usual / 10) >= 0.9
    if common == usual or (
        not is_regular and common > 1000 and np.ptp(samples.ms) / common * series_count < VALUES_MAX
    ):
        return common
    return _rounded_ms(usual)


def _intervals_ms(samples: Samples) -> NDArray[np.int64]:
    """Return the intervals between each series' distinct times."""
    intervals = np.diff(samples.ms)[samples.continues]
    return intervals[intervals > 0]


def _rounded_ms(step_ms: int) -> int:
    return round(step_ms, -3) if step_ms > 5000 else step_ms


def has_one_total_per_step(samples: Samples, step_ms: int) -> bool:
    """Return whether totals come at regular times, so that each covers one step and a rare missing one is a gap."""
    elapsed_ms = samples.ms - samples.ms.min()
    are_distinct = samples.continues & (np.diff(samples.ms) > 0)
    advances = np.diff((elapsed_ms + step_ms // 2) // step_ms)[are_distinct]
    return bool(np.mean(advances == 1) >= (1 if (elapsed_ms % step_ms).any() else 0.9))


def step_around_gaps_ms(samples: Samples) -> int | None:
    """Return the step of periodic totals with gaps, even if rows are late, or None for other totals."""
    if repeated_share(samples) and not repeats_are_copies(samples):
        return None
    intervals = _intervals_ms(samples)
    steps = np.rint(intervals / np.median(intervals))
    if steps.min() < 1 or not 0.9 <= np.mean(steps == 1) < 1:
        return None
    return _rounded_ms(round(intervals[steps == 1].mean()))  # unlike the median, the mean cancels out the delays


def log_step_ms(samples: Samples, step_ms: int) -> int:
    """Return the step for totals at irregular times, which is the usual interval if they lie on its multiples."""
    is_aligned = step_ms >= 1000 and not ((samples.ms - samples.ms.min()) % step_ms).any()
    return step_ms if is_aligned and not repeated_share(samples) else max(_LOG_STEP_MS, round(step_ms, -3))


def repeated_share(samples: Samples) -> float:
    return float(np.mean(samples.continues & (np.diff(samples.ms) == 0)))


def repeats_are_copies(samples: Samples) -> bool:
    """Return whether values usually change between times but never at one time, as when two exports overlap."""
    changes, is_repeat = samples.continues & (abs(np.diff(samples.values)) > 0), np.diff(samples.ms) == 0
    return bool(changes[samples.continues & ~is_repeat].mean() > 0.5 and not changes[is_repeat].any())


def hold(samples: Samples, periods_ms: NDArray[np.int64], step_ms: int) -> None:
    """Repeat each sample at every step of its series' period, but not beyond the next sample or the last time."""
    end_ms = samples.ms.max() + step_ms
    next_ms = np.r_[np.where(samples.continues, samples.ms[1:], end_ms), end_ms]
    counts = (np.minimum(periods_ms[samples.series], next_ms - samples.ms) // step_ms).clip(1)
    check_size(int(counts.sum()), VALUES_MAX, "values")
    samples.keep(np.repeat(np.arange(len(counts)), counts))
    samples.ms += (np.arange(len(samples.ms)) - np.repeat(counts.cumsum() - counts, counts)) * step_ms


def totals_on_grid(
    samples: Samples, series_count: int, step_ms: int, gaps: str | None, notes: Notes
) -> NDArray[np.float64]:
    """Return the rates by step and series for totals at irregular times. Every byte is counted once."""
    elapsed_ms = samples.ms - samples.ms.min()
    count = int(elapsed_ms.max() // step_ms) + 1
    check_size(count * series_count, VALUES_MAX, f"values ({series_count:,} series at steps of {step_ms / 1000:g} s)")
    edges_ms: NDArray[np.int64] = np.arange(count + 1) * step_ms
    totals = np.zeros((count, series_count))
    bounds = [0, *np.bincount(samples.series, minlength=series_count).cumsum()]
    for number, (begin, end) in enumerate(pairwise(bounds)):
        ms, values = elapsed_ms[begin:end], samples.values[begin:end]
        if gaps == "zero" or begin == end:
            totals[:, number] = np.bincount(ms // step_ms, values, minlength=count)
        else:
            ends_ms = np.r_[ms, min(ms[-1] + step_ms, edges_ms[-1])]
            totals[:, number] = np.diff(np.interp(edges_ms, ends_ms, np.r_[0, values.cumsum()])).clip(0)
    how = "" if gaps == "zero" else " Each was spread until the next: to keep it in its step, set trace.gaps=zero."
    notes.add(f"The totals have irregular times, and were added up in steps of {step_ms / 1000:g} s.{how}")
    intervals = _intervals_ms(samples)
    if gaps != "zero" and len(intervals) and intervals.max() >= 2 * max(step_ms, np.median(intervals)):
        notes.warn(
            f"Pauses of up to {intervals.max() / 1000:,.10g} s between the totals were not filled in: if no rows are "
            "missing, set trace.gaps=zero. To fill in totals that come at a fixed interval, set trace.gaps=interpolate."
        )
    return totals * (1000 / step_ms)


def on_grid(
    samples: Samples, blanks: Samples | None, names: Sequence[str], step_ms: int, gaps: str | None, notes: Notes
) -> NDArray[np.float64]:
    """Return the rates by step and series. A series is zero before its first and after its last sample or blank."""
    start_ms = samples.ms.min()

    def steps_of(ms: NDArray[np.int64]) -> NDArray[np.int64]:
        return (ms - start_ms + step_ms // 2) // step_ms

    count = int(steps_of(samples.ms.max())) + 1
    check_size(count * len(names), VALUES_MAX, f"values ({len(names):,} series at steps of {step_ms / 1000:g} s)")
    if ((samples.ms - start_ms) % step_ms).any():
        notes.add(f"The times are irregular, so the values were averaged over steps of {step_ms / 1000:g} s.")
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
        notes.add(
            f"Gaps of up to {longest * step_ms / 1000:,.10g} s ({filled:,} of {rates.size:,} values) were {how}",
            is_warning=gaps is None,
        )
    if partial:
        remedy = "" if gaps else " If they had traffic then, select a period that they cover. Otherwise set trace.gaps."
        notes.add(
            "These series cover only part of the trace, and are zero for the rest: "
            f"{quoted(*dict.fromkeys(partial))}.{remedy}",
            is_warning=gaps is None,
        )
    return rates


def _text(ms: int) -> str:
    return f"{datetime.fromtimestamp(ms / 1000, UTC):%Y-%m-%d}"
