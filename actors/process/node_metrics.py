"""Serves a node's ``/metrics`` endpoint.

Each role writes its metrics to files, which the endpoint merges. It adds the node's clock, its Raylog version, its
missing Ray settings, whether Ray's head responds, and the free space of its run directory and its file WALs' volumes.
"""

import asyncio
import os
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import psutil
from prometheus_client import CollectorRegistry, make_wsgi_app
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from raylog import __version__
from raylog.actors.nice_task import begin_in_thread
from raylog.actors.role import delete_stale_gauges
from raylog.model.config import HostPort
from raylog.model.runtime.buffered_metrics import GaugeFiles
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger, fields
from raylog.model.runtime.metric_files import merged_metrics
from raylog.model.runtime.metric_totals import merge_exited
from raylog.model.runtime.unexpected import CLASSES_MAX, COUNT_METRIC, OTHER, TIME_METRIC, exception_counts
from raylog.storage.wals.wal_class import parse_wal_class

if TYPE_CHECKING:
    from raylog.gateway.readiness import ReadyState

_VOLUME_S_MAX: Final = 1.0
"""The timeout for reading disk usage, so that a hung network volume does not block the other metrics."""
VolumeUsage = Mapping[str, tuple[int, int]]
"""The free and total bytes of each WAL class's volume."""
_PAUSE_S = 5.0
_MERGE_INTERVAL_S: Final = 10.0


class NodeMetrics:
    """A Prometheus collector for the node's clock, its Raylog version and the space on its volumes, which it samples
    on every scrape."""

    def __init__(
        self,
        clock: Clock,
        *,
        broker: str = "",
        wals: Callable[[], Mapping[str, str]] = dict,
        missing_ray_settings: Sequence[str] = (),
        run_dir: Path | None = None,
        gcs_responds: Callable[[], bool | None] | None = None,
    ) -> None:
        """``broker`` is the node's advertised address. ``wals`` returns the URLs of the current WAL classes, by
        name."""
        self._clock = clock
        self._broker = broker
        self._wals = wals
        self._run_dir = run_dir
        self._gcs_responds = gcs_responds
        self._missing_ray_settings = missing_ray_settings
        self._thread = ThreadPoolExecutor(1, "wal-volumes")
        self._pending_usage: Future[VolumeUsage] | None = None

    def collect(self) -> Iterable[GaugeMetricFamily]:
        return list(self._families())

    def _families(self) -> Iterator[GaugeMetricFamily]:
        info = GaugeMetricFamily(
            "raylog_node_info",
            "Always 1. The labels give the node's broker address and Raylog version.",
            labels=["broker", "version"],
        )
        info.add_metric([self._broker, __version__], 1)
        yield info
        missing = GaugeMetricFamily(
            "raylog_node_missing_ray_setting",
            "1 for each setting that Raylog needs and that Ray was started without on this node.",
            labels=["setting"],
        )
        for name in self._missing_ray_settings:
            missing.add_metric([name], 1)
        yield missing
        yield GaugeMetricFamily(
            "raylog_node_time_seconds", "The node's clock, in seconds since 1970.", value=self._clock.wall_ms() / 1000
        )
        free = GaugeMetricFamily(
            "raylog_node_wal_free_bytes", "Free bytes on the volume of a file WAL class.", labels=["wal"]
        )
        size = GaugeMetricFamily(
            "raylog_node_wal_size_bytes", "Total bytes on the volume of a file WAL class.", labels=["wal"]
        )
        for name, (free_bytes, size_bytes) in self._volume_usage().items():
            free.add_metric([name], free_bytes)
            size.add_metric([name], size_bytes)
        yield free
        yield size
        yield from self._run_dir_space()
        responds = None if self._gcs_responds is None else self._gcs_responds()
        yield GaugeMetricFamily(
            "raylog_node_gcs_up",
            "1 if the Global Control Service on Ray's head responded to this node's last probe, otherwise 0.",
            value=None if responds is None else int(responds),
        )

    def _run_dir_space(self) -> list[GaugeMetricFamily]:
        free, size, inodes = families = [
            GaugeMetricFamily(f"raylog_node_run_dir_{name}", f"{what} on the volume of the node's logs and metrics.")
            for name, what in (
                ("free_bytes", "Free bytes"),
                ("size_bytes", "Total bytes"),
                ("free_inodes", "Free inodes"),
            )
        ]
        if self._run_dir is not None:
            with suppress(OSError):
                volume = os.statvfs(self._run_dir)
                free.add_metric([], volume.f_bavail * volume.f_frsize)
                size.add_metric([], volume.f_blocks * volume.f_frsize)
                if volume.f_files:  # some file systems have no limit
                    inodes.add_metric([], volume.f_favail)
        return families

    def _volume_usage(self) -> VolumeUsage:
        """Return the disk usage of the WAL volumes, or an empty mapping while any volume is unresponsive."""
        classes = [parse_wal_class(name, url) for name, url in self._wals().items()]
        folders = {each.name: each.mount for each in classes if each.mount is not None}
        if not folders:
            return {}
        if self._pending_usage is None:
            self._pending_usage = self._thread.submit(_disk_usage, folders)
        try:
            room = self._pending_usage.result(_VOLUME_S_MAX)
        except TimeoutError:
            return {}
        self._pending_usage = None
        return room


def _disk_usage(folders: Mapping[str, Path]) -> VolumeUsage:
    found = {}
    for name, folder in folders.items():
        with suppress(OSError):  # not every node mounts every WAL class
            usage = shutil.disk_usage(folder)
            found[name] = (usage.free, usage.total)
    return found


class ExceptionMetrics:
    """A Prometheus collector that reports how often, and when, the node's roles have hit unexpected exceptions. It
    reads the counts that they write to the node's metrics directory."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def collect(self) -> Iterable[Metric]:
        labels = ["role", "exception", "log"]
        counts = CounterMetricFamily(
            COUNT_METRIC,
            f"Unexpected exceptions, by role, class and log file. Beyond {CLASSES_MAX} classes in a log, "
            f"the class is '{OTHER}'.",
            labels=labels,
        )
        times = GaugeMetricFamily(
            TIME_METRIC, "When an unexpected exception last occurred, in seconds since 1970.", labels=labels
        )
        for each in exception_counts(self._folder):
            counts.add_metric([each.role, each.exception, each.log], each.count)
            times.add_metric([each.role, each.exception, each.log], each.last_ms / 1000)
        return [counts, times]


class RoleMetrics:
    """A Prometheus collector that merges the files in a node's metrics directory, omitting the gauges of processes that
    have exited."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._files = CollectorRegistry()
        self._files.register(GaugeFiles(folder))
        self._files.register(ExceptionMetrics(folder))

    def collect(self) -> Iterable[Metric]:
        with suppress(OSError):  # a read-only or missing directory must not fail the scrape
            delete_stale_gauges(self._folder)
        return [*merged_metrics(self._folder), *self._files.collect()]


async def keep_merging(folder: Path, clock: Clock) -> None:
    """Merge the metrics files of exited processes, until cancelled. A thread does the work, because a backlog can take
    many seconds."""
    while True:
        with suppress(OSError):  # a full or read-only disk only postpones the merge
            await asyncio.wrap_future(begin_in_thread(lambda: merge_exited(folder, psutil.pid_exists), "metrics-merge"))
        await clock.sleep(_MERGE_INTERVAL_S)


async def serve_metrics(
    address: HostPort, folder: Path, node: NodeMetrics, clock: Clock, log: RoleLogger, state: "Callable[[], ReadyState]"
) -> None:
    """Start the node's HTTP server for the metrics and ``/ready``, and return once it listens on ``address``. The
    server runs until the process exits. ``state`` returns the gateway's readiness.

    If the address is in use, keep retrying rather than fail, so that Kafka clients are not affected.
    """
    from raylog.actors.process.node_http import start_server

    registry = CollectorRegistry()
    registry.register(RoleMetrics(folder))
    registry.register(node)
    has_warned = False
    while True:
        try:
            start_server(address, make_wsgi_app(registry), state)
        except OSError as error:
            if not has_warned:
                log.warning(
                    "cannot listen on the --metrics address, retrying", extra=fields(address=address, error=error)
                )
            has_warned = True
        else:
            return
        await clock.sleep(_PAUSE_S)
