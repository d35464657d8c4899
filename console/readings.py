"""Takes readings for the charts, often while somebody looks, and once a minute otherwise. They come from the files in which a
local cluster's roles count, from nodes' ``/metrics``, or else from the leaders' loads.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from raylog.client.cluster import Cluster
from raylog.client.controller import balance_of
from raylog.client.node_metrics import read_samples
from raylog.console.history import History, Reading
from raylog.model.clock import Clock
from raylog.model.errors import RaylogError, RetryError

if TYPE_CHECKING:
    from prometheus_client.samples import Sample


_SEEN_S: Final = 5.0
UNSEEN_S: Final = 60.0
_LOOK_S: Final = 30.0
"""Whoever has asked for anything within this time still looks."""
Source = Callable[[], Reading]
"""Takes a reading. It may block. Raises RaylogError."""


class Sampler:
    def __init__(self, sources: Sequence[Source], history: History, clock: Clock) -> None:
        """The first source that works is used."""
        self._sources = sources
        self._history = history
        self._clock = clock
        self._looked_s = clock.monotonic()
        self._is_looked_at = asyncio.Event()
        self._thread = ThreadPoolExecutor(1, "takes-readings")

    def somebody_looks(self) -> None:
        self._looked_s = self._clock.monotonic()
        self._is_looked_at.set()

    async def unseen_for(self, seconds: float) -> None:
        """Return once nobody has looked for so long."""
        while (left := self._looked_s + seconds - self._clock.monotonic()) > 0:
            await self._clock.sleep(left)

    async def run(self) -> None:
        """Returns never."""
        while True:
            await self._read()
            if self._clock.monotonic() - self._looked_s < _LOOK_S:
                await self._clock.sleep(_SEEN_S)
                continue
            self._is_looked_at.clear()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._is_looked_at.wait(), UNSEEN_S)

    async def _read(self) -> None:
        for source in self._sources:
            with suppress(RaylogError):
                self._history.add(await asyncio.get_running_loop().run_in_executor(self._thread, source))
                return


def of_folder(folder: Path, clock: Clock) -> Source:
    """Add up all roles that have ever counted in the folder. That costs the roles nothing."""

    def read() -> Reading:
        from prometheus_client import CollectorRegistry
        from prometheus_client.multiprocess import MultiProcessCollector

        try:
            families = MultiProcessCollector(CollectorRegistry(), path=str(folder)).collect()
        except (OSError, ValueError) as error:
            raise RetryError(f"{folder} has no metrics that can be read: {error}.") from error
        return reading_of((sample for family in families for sample in family.samples), clock.wall_ms())

    return read


def of_pages(urls: Sequence[str], clock: Clock) -> Source:
    """Add up several nodes. A node that does not answer fails the reading, as the sums would go down without it."""
    return lambda: reading_of([sample for url in urls for sample in read_samples(url)], clock.wall_ms())


def of_leaders(cluster: Cluster, clock: Clock) -> Source:
    """Add up the rates that leaders report, for as long as each was the newest. There are no latencies, and nothing that gateways
    read from the bucket."""

    sums = {"bytes_in": 0.0, "bytes_out": 0.0, "requests": 0.0}
    last_s = clock.monotonic()

    def read() -> Reading:
        nonlocal last_s
        leaders = balance_of(cluster)["leaders"]
        now_s = clock.monotonic()
        for name in sums:
            sums[name] += (now_s - last_s) * sum(leader[name] or 0 for leader in leaders)
        last_s = now_s
        return Reading(
            at_ms=clock.wall_ms(),
            written_bytes=sums["bytes_in"],
            read_bytes=sums["bytes_out"],
            requests=sums["requests"],
        )

    return read


def reading_of(samples: "Iterable[Sample]", at_ms: int) -> Reading:
    """Return what the metrics of all roles say together."""
    sums: defaultdict[str, float] = defaultdict(float)
    acknowledged: defaultdict[str, float] = defaultdict(float)
    store: defaultdict[str, float] = defaultdict(float)
    crossed: defaultdict[str, float] = defaultdict(float)
    for sample in samples:
        labels = sample.labels
        match sample.name:
            case "raylog_gateway_request_bytes_total" if labels["api"] == "Produce":
                sums["written"] += sample.value
            case "raylog_gateway_answer_bytes_total" if labels["api"] == "Fetch":
                sums["read"] += sample.value
            case "raylog_gateway_request_seconds_count":
                sums["requests"] += sample.value
            case "raylog_gateway_request_seconds_bucket" if labels["api"] == "Produce":
                acknowledged[labels["le"]] += sample.value
            case "raylog_store_requests_total":
                store[labels["kind"]] += sample.value
            case "raylog_store_bytes_total" if labels["kind"] == "put_if_absent":
                sums["stored"] += sample.value
            case "raylog_gateway_zone_bytes_total" if labels["crosses"] == "yes":
                crossed[labels["link"]] += sample.value
    return Reading(
        at_ms=at_ms,
        written_bytes=sums["written"],
        read_bytes=sums["read"],
        requests=sums["requests"],
        acknowledged=dict(acknowledged),
        store_requests=dict(store),
        store_written_bytes=sums["stored"],
        crossed_bytes=dict(crossed),
    )
