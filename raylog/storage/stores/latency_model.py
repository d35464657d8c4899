"""A random model of S3's latency, for benchmarks without S3 and for the simulation.

A request takes a log-normal time, given by its median and 99th percentile, plus a time per MiB. One in a thousand takes
several times as long, which is the tail that hedging is for. The figures are for a client in the bucket's region, on
warm connections.

Sources. S3 Standard: AWS's guide ("Performance design patterns for Amazon S3") gives 100-200 ms to the first byte as
what to design for, and 85-90 MB/s for one connection; PUTs of 60 KB measured from Lambda in the region take 60-130 ms
(kkc.github.io, "How I Analyze S3 Upload Latency Issues"); WarpStream sees a produce p99 of 400 ms with batches of up to
250 ms. S3 Express: AWS says single-digit milliseconds; WarpStream's Lightning topics see a produce p50 of 33 ms and a
p99 of 50 ms there, batching included. The figures below are estimates from these sources, not measurements. Say "under
the model" when a result depends on them.
"""

import contextlib
import math
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

from raylog.model.runtime.clock import Clock, Random
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore, Request, Send, StoreWrapper

_Z99 = 2.326
"""The 99th percentile of the standard normal distribution."""
_TAIL_PROBABILITY = 0.001
_TAIL_FACTORS = (3.0, 8.0)


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationLatency:
    p50_ms: float
    p99_ms: float
    per_mib_ms: float = 0.0

    def draw_s(self, rng: Random, size_bytes: int) -> float:
        """Sample the latency of one request, in seconds."""
        if self.p50_ms == 0:
            return 0.0
        sigma = math.log(self.p99_ms / self.p50_ms) / _Z99
        first_byte_ms = rng.lognormvariate(math.log(self.p50_ms), sigma)
        if rng.random() < _TAIL_PROBABILITY:
            first_byte_ms *= rng.uniform(*_TAIL_FACTORS)
        return (first_byte_ms + self.per_mib_ms * size_bytes / (1 << 20)) / 1000


@dataclass(frozen=True, slots=True, kw_only=True)
class LatencyModel:
    put: OperationLatency
    get: OperationLatency
    head: OperationLatency
    list: OperationLatency
    delete: OperationLatency


_INSTANT = OperationLatency(p50_ms=0, p99_ms=0)
NO_LATENCY = LatencyModel(put=_INSTANT, get=_INSTANT, head=_INSTANT, list=_INSTANT, delete=_INSTANT)
S3_STANDARD = LatencyModel(
    put=OperationLatency(p50_ms=60, p99_ms=200, per_mib_ms=12),
    get=OperationLatency(p50_ms=25, p99_ms=120, per_mib_ms=11),
    head=OperationLatency(p50_ms=15, p99_ms=80),
    list=OperationLatency(p50_ms=50, p99_ms=250),
    delete=OperationLatency(p50_ms=50, p99_ms=200),
)
S3_EXPRESS = LatencyModel(
    put=OperationLatency(p50_ms=7, p99_ms=18, per_mib_ms=6),
    get=OperationLatency(p50_ms=4, p99_ms=12, per_mib_ms=5),
    head=OperationLatency(p50_ms=3, p99_ms=10),
    list=OperationLatency(p50_ms=8, p99_ms=25),
    delete=OperationLatency(p50_ms=7, p99_ms=20),
)
LATENCY_MODELS = {"s3-standard": S3_STANDARD, "s3-express": S3_EXPRESS}


_POLL_INTERVAL_S = 0.2


class Brake:
    """Adds an adjustable delay to a bucket in use, for experiments.

    The URL option ``brake=FILE`` names a file, written by ``raylog lab``, that holds the extra milliseconds per
    request. The file is polled a few times a second. If it is missing or does not contain a number, there is no delay.
    """

    def __init__(self, path: Path, clock: Clock) -> None:
        self._path = path
        self._clock = clock
        self._next_poll_at_s = 0.0
        self._extra_s = 0.0

    def extra_s(self) -> float:
        """Return the artificial delay to add to each bucket request, in seconds. It comes from a control file, which is
        reread at most a few times a second. A missing or invalid file means no delay."""
        now = self._clock.monotonic()
        if now >= self._next_poll_at_s:
            self._next_poll_at_s = now + _POLL_INTERVAL_S
            self._extra_s = 0.0
            with contextlib.suppress(OSError, ValueError):
                self._extra_s = max(float(self._path.read_text(encoding="ascii")), 0.0) / 1000
        return self._extra_s


class SlowStore(StoreWrapper):
    """A store wrapper that simulates object store latency, for benchmarks and tests.

    Each request takes a random time from a ``LatencyModel``. Half of it passes before the real backend is called, and
    the backend's own time counts towards the other half. The same seed gives the same delays.
    """

    has_files = False

    def __init__(
        self, inner: ObjectStore, *, clock: Clock, rng: Random, latency: LatencyModel, brake: Brake | None = None
    ) -> None:
        super().__init__(inner)
        self._clock = clock
        self._rng = rng
        self._latency = latency
        self._brake = brake

    def file_range(self, key: str, start: int, length: int) -> None:
        """Return None, because direct file access would bypass the latency model."""

    def expect_read(self, key: str) -> bool:
        return True

    async def list(self, prefix: str, *, start_after: str = "") -> AsyncIterator[ObjectMeta]:
        async def snapshot(store: ObjectStore) -> list[ObjectMeta]:
            return [meta async for meta in store.list(prefix, start_after=start_after)]

        for meta in await self._request(Request("list", prefix), snapshot):
            yield meta

    async def _request[T](self, request: Request, send: Send[T]) -> T:
        latency = self._latency.put if request.kind == "put_if_absent" else getattr(self._latency, request.kind)
        extra_s = self._brake.extra_s() if self._brake else 0.0
        return await self._taking(latency.draw_s(self._rng, request.size_bytes) + extra_s, send)

    async def _taking[T](self, seconds: float, send: Send[T]) -> T:
        await self._clock.sleep(seconds / 2)
        acted_at_s = self._clock.monotonic()
        response = await send(self._inner)
        await self._clock.sleep(max(0.0, seconds / 2 - (self._clock.monotonic() - acted_at_s)))
        return response
