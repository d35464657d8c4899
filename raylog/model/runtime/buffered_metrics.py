"""Metric types that prometheus-client lacks: counters and histograms for hot paths, and gauges with removable series.

Metrics are stored in files, which ``/metrics`` merges (``metric_files``). Each update costs about as much as decoding a
request, and creating a metric costs more. These counters and histograms therefore accumulate in plain numbers, which
their owner publishes once a second. The underlying metric is created on the first publish, to keep that cost out of
leader startup.

A series also cannot be removed from those files. ``ChangingGauges`` therefore uses a separate file per process
and replaces it as a whole.
"""

import json
import os
from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from prometheus_client import CollectorRegistry, Counter, Histogram
from prometheus_client.core import GaugeMetricFamily

_FOLDER: Final = "PROMETHEUS_MULTIPROC_DIR"
"""The environment variable that also enables prometheus-client's multiprocess mode."""

Series = Mapping[tuple[str, ...], Sequence[float]]
"""Maps label values to one value per gauge."""


class BufferedCounter:
    """A cheap counter for hot paths, whose increments reach Prometheus only when ``publish`` is called. It is published
    even at 0, so that its series exists."""

    __slots__ = ("_counter", "_make", "_pending")

    def __init__(self, make: Callable[[], Counter]) -> None:
        self._make = make
        self._counter: Counter | None = None
        self._pending = 0

    def add(self, amount: int) -> None:
        self._pending += amount

    def publish(self) -> None:
        """Add the increments since the last call to the Prometheus counter."""
        if self._counter is None:
            self._counter = self._make()
        if self._pending:
            self._counter.inc(self._pending)
            self._pending = 0


class BufferedHistogram:
    """A cheap histogram for hot paths, whose observations reach Prometheus only when ``publish`` is called. It is
    published even when empty, so that its series exist."""

    __slots__ = ("_buckets", "_counts", "_histogram", "_make", "_sum")

    def __init__(self, buckets: Sequence[float], make: Callable[[], Histogram]) -> None:
        """Create an empty buffer for a Prometheus histogram's observations.

        The first ``publish`` calls ``make`` to create that histogram. ``buckets`` must be the upper bounds of its
        buckets.
        """
        self._buckets = buckets
        self._make = make
        self._histogram: Histogram | None = None
        self._counts = [0] * (len(buckets) + 1)
        self._sum = 0.0

    def observe(self, value: float) -> None:
        self._counts[bisect_left(self._buckets, value)] += 1
        self._sum += value

    def publish(self) -> None:
        """Add the observations since the last call to the Prometheus histogram."""
        if self._histogram is None:
            self._histogram = self._make()
        if not any(self._counts):
            return
        # The library has no bulk API. A test checks that this is equivalent to observing each value.
        for place, count in enumerate(self._counts):
            if count:
                self._histogram._buckets[place].inc(count)
                self._counts[place] = 0
        self._histogram._sum.inc(self._sum)
        self._sum = 0.0


class ChangingGauges:
    """Prometheus gauges whose series can be removed. All the gauges have the same labels, and ``replace`` replaces all
    of their series together."""

    def __init__(
        self,
        texts: Mapping[str, str],
        labels: Sequence[str],
        registry: CollectorRegistry,
        file_tag: str = "",
        owner: int = 0,
    ) -> None:
        """Register a set of Prometheus gauges that share ``labels``. ``texts`` maps each gauge's name to its
        description. Each set in a process needs its own ``file_tag``, in lower-case letters. ``owner``
        distinguishes the roles of one process."""
        self._texts = texts
        self._labelnames = tuple(labels)  # named as in prometheus-client's metrics
        self._series: Series = {}
        self._written: Series = {}
        folder = os.environ.get(_FOLDER)
        self._path = Path(folder) / f"gauge_live{file_tag}_{os.getpid()}-{owner}.json" if folder else None
        registry.register(self)

    def replace(self, series: Series) -> None:
        self._series = series
        if self._path is None or series == self._written:
            return
        rows = [[*labels, *values] for labels, values in series.items()]
        new = self._path.with_suffix(".new")
        with suppress(OSError):  # on a full disk, keep the previous values and continue
            new.write_text(json.dumps([self._texts, self._labelnames, rows]), encoding="utf-8")
            new.replace(self._path)
            self._written = dict(series)

    def describe(self) -> Iterator[GaugeMetricFamily]:
        return _families(self._texts, self._labelnames, {})

    def collect(self) -> Iterator[GaugeMetricFamily]:
        return _families(self._texts, self._labelnames, self._series)


class GaugeFiles:
    """A Prometheus collector that merges the gauge values that several processes have written to files in one folder.
    ``ChangingGauges`` writes those files."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def collect(self) -> Iterator[GaugeMetricFamily]:
        for prefix in sorted({path.name.rpartition("_")[0] for path in self._folder.glob("gauge_live*.json")}):
            yield from self._merged(prefix)

    def _merged(self, prefix: str) -> Iterator[GaugeMetricFamily]:
        texts: dict[str, str] = {}
        labels: list[str] = []
        series: dict[tuple[str, ...], Sequence[float]] = {}
        # Read the newest file last, so that it wins if two processes have the same series.
        for path in sorted(self._folder.glob(f"{prefix}_*.json"), key=_changed_ns):
            try:
                texts, labels, rows = json.loads(path.read_text(encoding="utf-8"))
            except OSError, ValueError:  # the process has exited, or the file is truncated
                continue
            series |= {tuple(row[: len(labels)]): row[len(labels) :] for row in rows}
        return _families(texts, labels, series)


def _families(texts: Mapping[str, str], labels: Sequence[str], series: Series) -> Iterator[GaugeMetricFamily]:
    for place, (name, text) in enumerate(texts.items()):
        family = GaugeMetricFamily(name, text, labels=labels)
        for values, numbers in series.items():
            family.add_metric(values, numbers[place])
        yield family


def _changed_ns(path: Path) -> int:
    try:
        return path.stat().st_mtime_ns
    except OSError:
        return 0
