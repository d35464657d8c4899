"""Samples the cluster's counters for the charts: every few seconds while the console is in use, otherwise once a
minute.

Readings come from a local cluster's metrics files, from the nodes' ``/metrics`` endpoints, or failing those, from the
load that leader processes report.
"""

import asyncio
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from raylog.client.cluster import Cluster
from raylog.client.controller import balance_of
from raylog.client.node_metrics import STORE_REQUESTS, folder_samples, read_samples, sums
from raylog.console.history import History, Reading
from raylog.model.errors import RaylogError
from raylog.model.runtime.clock import Clock
from raylog.model.text.urls import redact

if TYPE_CHECKING:
    from prometheus_client.samples import Sample


_ACTIVE_INTERVAL_S: Final = 5.0
IDLE_INTERVAL_S: Final = 60.0
_IDLE_AFTER_S: Final = 30.0
"""The console counts as in use for this long after a request."""
Source = Callable[[], Reading]
"""A function that takes one reading. It may block, and raises RaylogError on failure."""


class Sampler:
    def __init__(self, sources: Sequence[Source], history: History, clock: Clock) -> None:
        """``sources`` are alternative ways to read the cluster's counters. Each sample uses the first one that
        succeeds."""
        self.failure = ""
        """Why the preferred source failed in the latest sample. Empty if it succeeded."""
        self._sources = sources
        self._history = history
        self._clock = clock
        self._last_request_s = clock.monotonic()
        self._activity = asyncio.Event()
        self._thread = ThreadPoolExecutor(1, "takes-readings")

    def record_activity(self) -> None:
        self._last_request_s = self._clock.monotonic()
        self._activity.set()

    async def wait_until_idle(self, seconds: float) -> None:
        """Wait until the console has received no API request for ``seconds``."""
        while (left := self._last_request_s + seconds - self._clock.monotonic()) > 0:
            await self._clock.sleep(left)

    async def run(self) -> None:
        """Sample the cluster's counters for the charts until cancelled, more often while the console is in use."""
        while True:
            await self._read()
            if self._clock.monotonic() - self._last_request_s < _IDLE_AFTER_S:
                await self._clock.sleep(_ACTIVE_INTERVAL_S)
                continue
            self._activity.clear()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._activity.wait(), IDLE_INTERVAL_S)

    async def _read(self) -> None:
        failure = ""
        for source in self._sources:
            try:
                self._history.add(await asyncio.get_running_loop().run_in_executor(self._thread, source))
                break
            except RaylogError as error:
                failure = failure or redact(str(error))
        self.failure = failure


def of_folder(folder: Path, clock: Clock) -> Source:
    return lambda: reading_of(folder_samples(folder), clock.wall_ms())


def of_pages(urls: Sequence[str], clock: Clock) -> Source:
    """Return a function that scrapes several nodes and sums their counters. It fails if any node does not respond,
    because the totals would otherwise decrease."""
    return lambda: reading_of([sample for url in urls for sample in read_samples(url)], clock.wall_ms())


def of_leaders(cluster: Cluster, clock: Clock) -> Source:
    """Return a function that estimates the traffic counters by accumulating the rates that leaders report. The estimate
    includes neither latencies nor the bytes that gateways serve from the bucket, or again from their tails."""

    totals = {"bytes_in": 0.0, "bytes_out": 0.0, "requests": 0.0}
    last_s = clock.monotonic()

    def read() -> Reading:
        nonlocal last_s
        leaders = balance_of(cluster)["leaders"]
        now_s = clock.monotonic()
        for name in totals:
            totals[name] += (now_s - last_s) * sum(leader[name] or 0 for leader in leaders)
        last_s = now_s
        return Reading(
            at_ms=clock.wall_ms(),
            written_bytes=totals["bytes_in"],
            read_bytes=totals["bytes_out"],
            requests=totals["requests"],
        )

    return read


def reading_of(samples: Sequence[Sample], at_ms: int) -> Reading:
    """Sum the Prometheus samples of all processes into the cluster-wide counters that the console uses."""
    return Reading(
        at_ms=at_ms,
        written_bytes=sums(samples, "raylog_gateway_request_bytes_total", "api").get("Produce", 0.0),
        read_bytes=sums(samples, "raylog_gateway_answer_bytes_total", "api").get("Fetch", 0.0),
        requests=sum(sums(samples, "raylog_gateway_request_seconds_count", "api").values(), 0.0),
        acknowledged=sums(samples, "raylog_gateway_request_seconds_bucket", "le", api="Produce"),
        store_requests=sums(samples, STORE_REQUESTS, "kind"),
        store_written_bytes=sums(samples, "raylog_store_bytes_total", "kind").get("put_if_absent", 0.0),
        crossed_bytes=sums(samples, "raylog_gateway_zone_bytes_total", "link", crosses="yes"),
    )
