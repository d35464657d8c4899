"""Records a cluster's produced traffic as a trace."""

import math
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import pyarrow as pa
import pyarrow.parquet as pq

from raylog.client.log_growth import Log
from raylog.client.offsets import Partition
from raylog.lab.traces.meter import Meter
from raylog.lab.traces.trace import BYTES_MAX, DAYS_MAX, SERIES_MAX, TIMES_MAX, VALUES_MAX, Series
from raylog.model.errors import InvalidError, RetryError
from raylog.model.runtime.clock import Clock

_DAY_S: Final = 86_400
_ROW_BYTES: Final = 44
"""The most that a row takes apart from its topic."""
_SCHEMA: Final = pa.schema(
    {"time": pa.timestamp("ms", "UTC"), "topic": pa.string(), "partition": pa.int32(), "bytes_per_s": pa.float64()}
)

Rates = dict[Series, float | None]


class TraceWriter:
    """Writes CSV, which is complete after each interval, or Parquet, which is complete once closed. Raises OSError."""

    def __init__(self, path: Path, *, overwrite: bool) -> None:
        is_parquet = path.suffix.lower() == ".parquet"
        self._file = path.open("wb" if overwrite else "xb", buffering=-1 if is_parquet else 0)
        self._parquet = pq.ParquetWriter(self._file, _SCHEMA) if is_parquet else None
        self._size_bytes = 0
        if not is_parquet:
            self._append(",".join(_SCHEMA.names) + "\n")

    def write(self, at_s: int, rates: Rates) -> None:
        if self._parquet is not None:
            columns = [[at_s * 1000] * len(rates), *zip(*rates, strict=True), list(rates.values())]
            self._parquet.write_table(pa.table(columns, schema=_SCHEMA))
            return
        time = f"{datetime.fromtimestamp(at_s, UTC):%Y-%m-%dT%H:%M:%SZ}"
        self._append(
            "".join(
                f"{time},{topic},{'' if partition is None else partition},{'' if rate is None else round(rate, 1)}\n"
                for (topic, partition), rate in rates.items()
            )
        )

    def close(self) -> None:
        with self._file:
            if self._parquet is not None:
                self._parquet.close()

    def _append(self, text: str) -> None:
        left = data = text.encode()
        try:
            while left:
                left = left[self._file.write(left) :]
        except OSError:
            with suppress(OSError):
                self._file.truncate(self._size_bytes)  # a full disk must not leave half a number
            raise
        self._size_bytes += len(data)


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    interval_s: int
    seconds: int | None = None
    by_partition: bool | None = None
    """By default, partitions are recorded if they fit into a trace for ``seconds``, or else for a day."""


class Recorder:
    """Polls once on creation, which raises RetryError or InvalidError if the recording cannot begin."""

    def __init__(self, poll: Callable[[], Mapping[Partition, Log | None]], plan: Plan, clock: Clock) -> None:
        self._poll = poll
        self._plan = plan
        self._clock = clock
        self.meter = Meter()
        self.intervals = 0
        """The number of intervals that were written with at least one rate."""
        self._partitions = list(self.meter.rates(poll()))
        self._start_s, self._start_unix_s = clock.monotonic(), clock.wall_ms() // 1000
        if not self._partitions:
            raise InvalidError("There are no topics to record: 'raylog topics list' shows those that you may see.")
        steps = (plan.seconds or _DAY_S) // plan.interval_s
        partitions = [Series(*each) for each in self._partitions]
        self.by_partition = self._fits(partitions, steps) if plan.by_partition is None else plan.by_partition
        self.series = list(dict.fromkeys(map(self._series_of, self._partitions)))
        if not self._fits(self.series, steps if plan.seconds else 2):
            raise InvalidError(
                f"The recording of {len(self.series):,} series would exceed a trace's limits ({VALUES_MAX:,} values, "
                f"{BYTES_MAX >> 20} MiB, {DAYS_MAX} days): shorten --duration, lengthen --interval, or select fewer "
                "series with --topics or --by-topic."
            )

    def run(self, writer: TraceWriter, wait: Callable[[float], bool], report: Callable[[str], None]) -> None:
        """Record until the plan ends, the trace is full, or ``wait``, which pauses for some seconds, returns True."""
        interval_s, step = self._plan.interval_s, 0
        while self._plan.seconds is None or step < self._plan.seconds // interval_s:
            elapsed_s = self._clock.monotonic() - self._start_s
            next_step = max(step + 1, math.ceil(elapsed_s / interval_s))  # a slow poll skips steps
            if wait(next_step * interval_s - elapsed_s):
                return
            rates = self._rates(report)
            if not self._fits(self.series, next_step):
                return report("The trace has reached its size limit, so the recording ends.")
            at_s = self._start_unix_s + step * interval_s
            writer.write(at_s, rates)
            known = [rate for rate in rates.values() if rate is not None]
            self.intervals += bool(known)
            gaps = (
                f"  (a gap in {len(rates) - len(known):,} of {len(rates):,} series)" if len(known) < len(rates) else ""
            )
            total = f"{sum(known) / 1e6:,.3f} MB/s" if known else "-"
            report(f"{datetime.fromtimestamp(at_s, UTC):%H:%M:%SZ}  {total}{gaps}")
            step = next_step

    def _rates(self, report: Callable[[str], None]) -> Rates:
        try:
            logs = self._poll()
        except (RetryError, InvalidError) as error:  # a restarting broker may also break off TLS or SASL
            report(str(error))
            logs = dict.fromkeys(self._partitions)
        self._partitions = list(logs)
        rates: Rates = dict.fromkeys(self.series, 0)  # a deleted topic has no traffic
        for partition, rate in self.meter.rates(logs).items():
            series = self._series_of(partition)
            so_far = rates.get(series, 0)
            rates[series] = None if rate is None or so_far is None else so_far + rate
        self.series = list(rates)
        return rates

    def _series_of(self, partition: Partition) -> Series:
        return Series(partition[0], partition[1] if self.by_partition else None)

    def _fits(self, series: list[Series], steps: int) -> bool:
        return (
            len(series) <= SERIES_MAX
            and steps <= min(TIMES_MAX, VALUES_MAX / len(series), DAYS_MAX * _DAY_S / self._plan.interval_s)
            and steps * sum(len(each.topic) + _ROW_BYTES for each in series) < BYTES_MAX
        )
