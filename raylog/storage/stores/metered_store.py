"""Records metrics for bucket requests: counts by kind and outcome, bytes and latency. This wrapper sits below the
retries, so every attempt is counted.

A listing counts once per thousand objects, as S3 bills it. A multipart upload counts once. A file range counts as the
one GET that another store would need.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing

from prometheus_client import CollectorRegistry, Counter, Histogram

from raylog.model.errors import AlreadyExistsError, NotFoundError, RetryError
from raylog.model.runtime.buffered_metrics import BufferedCounter
from raylog.model.runtime.clock import Clock
from raylog.protocol.gather import FileRange
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore, Request, Send, StoreWrapper

_BUCKETS_S = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0)
_FAILURES = ((AlreadyExistsError, "exists"), (NotFoundError, "not_found"), (RetryError, "retry"), (Exception, "error"))
_LIST_PAGE = 1000
PUBLISH_S = 1.0
"""File range counters are published at this interval. There may be thousands of ranges per second, and updating the
metrics for each would add half to its cost."""


class StoreMetrics:
    """The store's metrics. There is one set for each registry."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self.requests = Counter(
            "raylog_store_requests",
            "Requests to the bucket, including retries; outcome: ok, exists, not_found, retry, error, cancelled.",
            ("kind", "outcome"),
            registry=registry,
        )
        self.bytes = Counter(
            "raylog_store_bytes", "Bytes of objects sent to and read from the bucket.", ("kind",), registry=registry
        )
        self.seconds = Histogram(
            "raylog_store_request_seconds",
            "Latency of successful requests to the bucket.",
            ("kind",),
            buckets=_BUCKETS_S,
            registry=registry,
        )


class MeteredStore(StoreWrapper):
    def __init__(self, inner: ObjectStore, *, clock: Clock, metrics: StoreMetrics) -> None:
        super().__init__(inner)
        self._clock = clock
        self._metrics = metrics
        self._file_ranges = BufferedCounter(lambda: metrics.requests.labels("get", "ok"))
        self._file_bytes = BufferedCounter(lambda: metrics.bytes.labels("get"))
        self._publishing: asyncio.TimerHandle | None = None
        """The timer that will soon publish these two counters."""

    def file_range(self, key: str, start: int, length: int) -> FileRange | None:
        found = self._inner.file_range(key, start, length)
        if found is not None:
            self._file_ranges.add(1)
            self._file_bytes.add(length)
            if self._publishing is None:
                self._publishing = asyncio.get_running_loop().call_later(PUBLISH_S, self._publish)
        return found

    async def list(self, prefix: str, *, start_after: str = "") -> AsyncIterator[ObjectMeta]:
        found = 0
        outcome = "ok"
        try:
            async with aclosing(self._inner.list(prefix, start_after=start_after)) as objects:  # type: ignore[type-var]
                async for meta in objects:
                    found += 1
                    yield meta
        except RetryError:
            outcome = "retry"
            raise
        finally:
            # The full pages, and the one that ended the listing.
            if pages := found // _LIST_PAGE:
                self._metrics.requests.labels("list", "ok").inc(pages)
            self._metrics.requests.labels("list", outcome).inc()

    async def close(self) -> None:
        if self._publishing is not None:
            self._publishing.cancel()
            self._publish()
        await self._inner.close()

    def _publish(self) -> None:
        self._publishing = None
        self._file_ranges.publish()
        self._file_bytes.publish()

    async def _request[T](self, request: Request, send: Send[T]) -> T:
        kind, started = request.kind, self._clock.monotonic()
        outcome = "cancelled"
        try:
            response = await send(self._inner)
            outcome = "ok"
        except Exception as error:
            outcome = next(name for failure, name in _FAILURES if isinstance(error, failure))
            raise
        finally:
            self._metrics.requests.labels(kind, outcome).inc()
            if kind in ("put", "put_if_absent"):
                self._metrics.bytes.labels(kind).inc(request.size_bytes)
        self._metrics.seconds.labels(kind).observe(self._clock.monotonic() - started)
        if isinstance(response, bytes):
            self._metrics.bytes.labels(kind).inc(len(response))
        return response
