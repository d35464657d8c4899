"""Reads a trace from a CSV or Parquet file. Every assumption becomes a note, a warning or an error."""

import re
from copy import copy
from itertools import chain
from math import gcd
from pathlib import Path
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from raylog.lab.traces import cloudwatch, grid
from raylog.lab.traces.cells import Cells
from raylog.lab.traces.consumed import refuse_consumed, refuse_extremes
from raylog.lab.traces.copies import by_series
from raylog.lab.traces.files import Table, open_table
from raylog.lab.traces.grid import Samples
from raylog.lab.traces.keys import alternating, split_series
from raylog.lab.traces.layout import Layout, SeriesKey, is_counter, layout_of, series_of, series_unit, without_labels
from raylog.lab.traces.notes import Notes
from raylog.lab.traces.period import Period, period_of
from raylog.lab.traces.times import Times, parse_times
from raylog.lab.traces.totals import totals_in
from raylog.lab.traces.trace import VALUES_MAX, Trace, TraceError, TraceOptions, check_size, quoted
from raylog.lab.traces.units import PER_INTERVAL, Unit, unit_in, unit_of, with_period
from raylog.model.errors import InvalidError
from raylog.model.text.paths import expand_home

_VALUE_MAX: Final = 1e20
"""Above any 64-bit counter."""
_BYTES_PER_S_MAX: Final = 1e12
_LEADERS_METRIC: Final = re.compile(r"(bytes|messages).?in", re.IGNORECASE)
"""Kafka's BytesInPerSec and MessagesInPerSec, in which each broker counts only the partitions that it leads."""


def read_trace(path: Path | str, options: TraceOptions | None = None) -> Trace:
    """Read a trace. Raises InvalidError, with the line, the cause and the remedy."""
    table = None
    try:
        table = open_table(Path(expand_home(str(path))))
        return _Reader(table, options or TraceOptions()).read()
    except TraceError as error:
        where = "" if table is None or error.row is None else f", {table.position(error.row)}"
        raise InvalidError(f"The trace {path}{where}: {error}") from None
    except (OSError, pa.ArrowException) as error:
        if isinstance(error, OSError) and error.strerror:
            raise InvalidError(f"The trace {path} cannot be read: {error.strerror}.") from error
        raise InvalidError(
            f"The trace {path} is damaged or in another format ({quoted(str(error))}): save it as UTF-8 CSV or Parquet."
        ) from error
    finally:
        pa.default_memory_pool().release_unused()


class _Kind(NamedTuple):
    """The evidence on whether the values are rates, totals or counters."""

    units: set[Unit]
    may_be_counters: bool
    has_counter_names: bool


class _Reader:
    def __init__(self, table: Table, options: TraceOptions) -> None:
        self._table = table
        self._options = options
        self._notes = Notes()
        self._has_amounts = False
        """Whether the file states a unit without a period, such as bytes."""
        self._metrics = cloudwatch.columns_of(table.headings, table.full_labels, options.column, self._notes)
        self._unit = None if options.unit is None else unit_of(options.unit.replace("_", " "))
        if options.unit is not None and not (self._unit and self._unit.measure):
            raise TraceError(
                f"the unit {quoted(options.unit)} is unknown or ambiguous: set trace.unit to one such as B/s, MiB/s, "
                "Mbit/s or records/min."
            )

    def read(self) -> Trace:
        options, notes, headings = self._options, self._notes, self._table.headings
        layout, cells = self._load()
        samples, times = self._samples(cells, headings[layout.time[-1]])
        period = period_of(times, headings[layout.time[-1]], options)
        keys, sources = self._keys(samples, cells, layout)
        heading = "" if layout.is_wide else headings[layout.rates[0]]
        units = self._convert(samples, cells, self._default_units(layout, heading, keys))
        if sources and {unit.period_s for unit in units} != {PER_INTERVAL}:
            raise TraceError(
                f"the rows of each {quoted(*sources)} have their own times: to add them up, give them the same times. "
                "If they are one series, add --set trace.duplicates=mean."
            )

        samples.keep(np.lexsort((samples.ms, samples.series)))
        # A short period of rates may keep rising too.
        may_be_counters = period is None or grid.looks_cumulative(_without_blanks(samples))
        if period is not None:
            keys = _select(samples, keys, period, may_be_counters or options.values == "counters")
        grid.check_duration(samples)
        names = [key.name for key in keys]
        kind = _Kind(units, may_be_counters, is_counter(heading) or all(map(is_counter, names)))
        start_ms, step_ms, rates = self._rates(samples, names, kind, layout, times.lacks_seconds)
        if period is not None and options.to is not None:
            rates = rates[: max(1, -((start_ms - period.to_ms) // step_ms))]
        self._refuse_other_measures(layout, heading, names)
        series = series_of(keys, totals_in(names, rates, layout.lists_topics, options.totals, notes), notes)
        are_shares = bool(self._metrics) or any(map(_LEADERS_METRIC.search, (heading, layout.query, *names)))
        distinct, rates = by_series(series, rates, options.duplicates, are_shares, notes)
        return Trace(
            start_ms=start_ms,
            step_s=step_ms / 1000,
            series=distinct,
            rates=rates,
            record_bytes=options.record_bytes,
            notes=notes.texts,
            warnings=notes.warnings,
            zone=times.zone,
        )

    def _refuse_other_measures(self, layout: Layout, heading: str, names: list[str]) -> None:
        """Raise TraceError if a heading, a query or a series' name suggests something else than the produced rate."""
        is_chosen = self._options.column is not None
        if self._metrics:
            refuse_consumed([column.metric for column in self._metrics], is_chosen)
            return
        refuse_consumed([heading], is_chosen)
        refuse_consumed([layout.query], is_chosen)
        if not layout.lists_topics and self._options.totals != "keep":
            refuse_consumed(names, is_chosen)
            refuse_extremes(names)

    def _load(self) -> tuple[Layout, Cells]:
        table, headings = self._table, list(self._table.headings)
        if not table.rows:
            raise TraceError("it has no rows: export a period with traffic.")
        batches = table.batches()
        first = next(batches)
        layout = layout_of(headings, first, [one.number for one in self._metrics] or self._options.column, self._notes)
        if len(headings) > 2:
            for column, name in zip(self._metrics, cloudwatch.names_of(self._metrics), strict=True):
                headings[column.number] = name
        check_size(table.rows * len(layout.rates), VALUES_MAX, "values")
        cells = Cells(headings, layout, self._options.decimal)
        for columns in chain([first], batches):
            cells.add(columns)
        if cells.summary_rows:
            self._notes.add(f"Rows of totals or statistics were ignored ({cells.summary_rows:,}).")
        return layout, cells

    def _keys(self, samples: Samples, cells: Cells, layout: Layout) -> tuple[list[SeriesKey], list[str]]:
        """Return the series' keys, and the ignored columns that may name further sources of a series."""
        keys = cells.series()
        used: list[str] = []
        sources: list[str] = []
        if self._options.duplicates is None and not self._metrics:
            texts = cells.take_texts()
            keys, used = split_series(samples, keys, texts, layout.lists_topics, self._notes)
            sources = [] if used else alternating(samples, texts)
        # A wrong name explains later errors.
        series_of(keys, {at for at, key in enumerate(keys) if not key.name}, Notes())
        if ignored := [heading for at in layout.unused if (heading := self._table.headings[at]) not in used]:
            self._notes.add(f"These columns were ignored: {quoted(*ignored)}.")
        return keys, sources

    def _default_units(self, layout: Layout, heading: str, keys: list[SeriesKey]) -> list[Unit | None]:
        """Return each series' unit, for cells without one."""
        stated = self._unit or with_period(unit_in(heading), heading) or layout.query_unit
        units = [
            stated or (None if layout.lists_topics else with_period(series_unit(key.name), without_labels(key.name)))
            for key in keys
        ]
        for at, column in enumerate(self._metrics):
            units[at] = column.unit(self._unit) or units[at]
        return units

    def _rates(
        self, samples: Samples, names: list[str], kind: _Kind, layout: Layout, lacks_seconds: bool
    ) -> tuple[int, int, NDArray[np.float64]]:
        """Return the start, the step, and the rates by step and series."""
        notes, gaps, duplicates = self._notes, self._options.gaps, self._options.duplicates
        step_ms = grid.step_ms_of(samples, len(names))
        are_totals = {unit.period_s for unit in kind.units} == {PER_INTERVAL} and self._options.values != "counters"
        is_log = are_totals and not grid.has_one_total_per_step(samples, step_ms)
        if is_log and gaps == "interpolate" and (periodic_ms := grid.step_around_gaps_ms(samples)):
            is_log, step_ms = False, periodic_ms
        has_repeats = are_totals and grid.repeated_share(samples) > 0.1
        has_copies = has_repeats and duplicates is None and grid.repeats_are_copies(samples)
        if has_repeats and not is_log and not has_copies:
            if duplicates is None:
                raise TraceError(
                    "it has several totals for one time: add --set trace.duplicates=sum, or trace.duplicates=mean if "
                    "they are copies."
                )
            is_log = duplicates == "sum"
        blanks = copy(samples)
        blanks.keep(np.isnan(samples.values))
        samples.keep(~np.isnan(samples.values))
        if not samples.values.any():
            raise TraceError("all its rates are zero or empty: use a period with traffic.")
        if is_log:
            if duplicates is None and not has_copies and grid.repeated_share(samples):
                notes.warn("Totals with the same time were added up: if they are copies, set trace.duplicates=mean.")
            step_ms, duplicates = grid.log_step_ms(samples, step_ms), None if has_copies else duplicates or "sum"
        grid.merge_duplicates(samples, duplicates, lacks_seconds and not layout.unused, notes)
        if is_log:
            rates = grid.totals_on_grid(samples, len(names), step_ms, gaps, notes)
            _check_plausible(rates.max(), None)
        else:
            self._to_rates(samples, kind, step_ms)
            if any(column.is_total for column in self._metrics):
                gaps = gaps or "zero"  # CloudWatch has no sum for a period without traffic
                step_ms = self._hold_sums(samples, step_ms)
            rates = grid.on_grid(samples, blanks if layout.lists_topics else None, names, step_ms, gaps, notes)
        return int(samples.ms.min()), step_ms, rates

    def _hold_sums(self, samples: Samples, step_ms: int) -> int:
        """Let each of CloudWatch's sums last for its own period, whatever the rows' interval, and return the step."""
        if self._unit and self._unit.period_s is not None:
            return step_ms
        periods_ms = [1000 * column.period_s for column in self._metrics]
        step_ms = gcd(step_ms, *periods_ms)
        grid.hold(samples, np.array(periods_ms), step_ms)
        return step_ms

    def _samples(self, cells: Cells, time_heading: str) -> tuple[Samples, Times]:
        time_ids, series_ids, rows = cells.take_ids()
        times = parse_times(cells.times(), time_heading, self._options, self._notes)
        values = cells.numbers.take_values(self._table.has_decimal_points, self._notes)
        pa.default_memory_pool().release_unused()
        if (is_invalid := (values < 0) | (values > _VALUE_MAX)).any():
            at = is_invalid.argmax()
            raise TraceError(
                f"a rate cannot be {values[at]:g}: correct it, or leave it empty for a gap.", int(rows[at])
            )
        samples = Samples(series=series_ids, ms=times.ms[time_ids], values=values, rows=rows)
        if (times.ms != times.later_ms).any():
            _resolve_repeated_hour(samples, times.later_ms[time_ids])
            self._notes.add("The clocks went back, so the order of the rows decided the times of the repeated hour.")
        return samples, times

    def _convert(self, samples: Samples, cells: Cells, defaults: list[Unit | None]) -> set[Unit]:
        """Convert the values to bytes, per second if their unit has a period, and return the units.

        ``defaults`` has each series' unit, for cells without one.
        """
        own_units, own_ids = cells.numbers.units()
        has_units = any(unit.measure for unit in own_units)
        used = set()
        for default in dict.fromkeys(defaults):
            in_series = np.array([each == default for each in defaults])[samples.series] & (samples.values > 0)
            for number, unit in enumerate(own_units):
                if not (selected := in_series & (own_ids == number)).any():
                    continue
                row, multiple = int(samples.rows[selected.argmax()]), 1.0
                if unit.measure is None:
                    if default is None and has_units:
                        raise TraceError("a value has no unit, although others do: add it, or set trace.unit.", row)
                    multiple, unit = unit.factor, self._assume(default)
                elif unit.period_s is None and default is not None:
                    unit = unit._replace(period_s=default.period_s)
                elif self._unit is not None:
                    self._notes.add("trace.unit was not applied to values that have their own unit.")
                self._has_amounts |= unit.period_s is None and (default is not None or has_units)
                samples.values[selected] *= multiple * self._bytes_of(unit, row) / (unit.period_s or 1)
                used.add(unit)
        return used

    def _assume(self, unit: Unit | None) -> Unit:
        if unit is None:
            self._notes.warn("Values without a unit were read as bytes per second: for another unit, set trace.unit.")
        elif self._unit is None and (unit.factor != 1 or unit.is_guess):
            self._notes.add(
                f"The header's unit was read as {unit}: for another unit, set trace.unit.", is_warning=unit.is_guess
            )
        return unit or Unit(1, "bytes")

    def _bytes_of(self, unit: Unit, row: int) -> float:
        if unit.measure == "bytes":
            return unit.factor
        if (size := self._options.record_bytes) is None:
            raise TraceError("the values count records: give their mean size with --set trace.record_bytes=BYTES.", row)
        self._notes.add(f"Each record was counted as {size:,} bytes.")
        return unit.factor * size

    def _to_rates(self, samples: Samples, evidence: _Kind, step_ms: int) -> None:
        periods, has_counter_names = {unit.period_s for unit in evidence.units}, evidence.has_counter_names
        kind = self._options.values
        if kind is None and evidence.may_be_counters and grid.looks_cumulative(samples):
            if has_counter_names:
                kind = "counters"
            elif None in periods:
                raise TraceError(
                    "its values keep rising, as those of a counter do: add --set trace.values=counters or "
                    "trace.values=rates."
                )
            else:
                self._notes.add("The rates keep rising: if they are running totals, set trace.values=counters.")
        elif kind is None and has_counter_names:
            raise TraceError(
                "its values are named as counters, but do not keep rising: add --set trace.values=counters or "
                "trace.values=rates."
            )
        if kind == "counters":
            if periods - {None, 1}:
                raise TraceError("counters have no period: set trace.unit to one such as B or records.")
            grid.differentiate(samples, self._notes)
        elif PER_INTERVAL in periods:
            if len(periods) > 1:
                raise TraceError("it mixes rates with totals per interval: keep one kind.")
            samples.values *= 1000 / step_ms
        elif self._has_amounts:
            if self._unit is None and kind is None and step_ms != 1000:
                raise TraceError(
                    "its unit has no period, so a value may be a rate or the total of a time step: add --set "
                    "trace.unit with a period, such as B/s or B/interval."
                )
            self._notes.add("The values were read as rates per second (trace.unit).")
        _check_plausible(samples.values.max(), int(samples.rows[samples.values.argmax()]))


def _check_plausible(peak: float, row: int | None) -> None:
    if peak > _BYTES_PER_S_MAX:
        raise TraceError(f"a rate of {peak / 1e12:,.1f} TB/s is implausible: check trace.unit and trace.values.", row)


def _without_blanks(samples: Samples) -> Samples:
    samples = copy(samples)
    samples.keep(~np.isnan(samples.values))
    return samples


def _select(samples: Samples, keys: list[SeriesKey], period: Period, are_counters: bool) -> list[SeriesKey]:
    """Keep the period's samples, and return the keys of their series. A counter's last rate needs the closing value."""
    samples.keep((samples.ms >= period.from_ms) & (samples.ms < period.to_ms + are_counters))
    present, ids = np.unique(samples.series, return_inverse=True)
    samples.series = ids.astype(np.int32)
    return [keys[at] for at in present]


def _resolve_repeated_hour(samples: Samples, later_ms: NDArray[np.int64]) -> None:
    """Give an ambiguous local time its later meaning if the series has already reached that time."""
    ambiguous = np.flatnonzero(later_ms != samples.ms)
    first_series = samples.ms[samples.series == samples.series[ambiguous[0]]]
    is_newest_first = np.sign(np.diff(first_series)).sum() < 0
    reached: dict[int, int] = {}
    for at in ambiguous[::-1] if is_newest_first else ambiguous:
        if samples.ms[at] <= reached.get(samples.series[at], -1):
            samples.ms[at] = later_ms[at]
        else:
            reached[samples.series[at]] = samples.ms[at]
