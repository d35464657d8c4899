"""Runs a whole cluster on a background thread of the calling process, so that the caller can use blocking clients."""

import asyncio
import threading
from collections.abc import Coroutine, Mapping
from typing import Any, Self

import uvloop

from raylog.model.admin import NewTopic, TopicResult
from raylog.testing._options import ClusterOptions
from raylog.testing._supervisor import Supervisor

CLUSTER_THREAD = "cluster"
PATIENCE_S = 30.0
"""A timeout that is longer than any successful operation takes."""


class EmbeddedCluster(ClusterOptions):
    """A cluster that runs on a background thread of this process. After ``start``, Kafka clients can connect to the
    address in ``bootstrap``."""

    _supervisor_class = Supervisor
    _loop: asyncio.AbstractEventLoop | None = None
    _thread: threading.Thread
    _running: Supervisor

    @property
    def bootstrap(self) -> str:
        """The address of the first gateway; clients learn the others."""
        return self.addresses[0]

    @property
    def addresses(self) -> list[str]:
        return [f"127.0.0.1:{port}" for port in self._running.ports]

    def start(self) -> Self:
        """Start the cluster, and wait until clients can connect."""
        self._running = self._supervisor_class(self)
        self._loop = uvloop.new_event_loop()
        self._thread = threading.Thread(target=_run_loop, args=(self._loop,), name=CLUSTER_THREAD, daemon=True)
        self._thread.start()
        self.run(self._running.start())
        return self

    def stop(self) -> None:
        """Close the gateways, then the leaders, then the controller. Raise the first error that crashed a leader."""
        if self._loop is None:
            return
        try:
            self.run(self._running.stop())
        finally:
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join(PATIENCE_S)
            self._loop = None

    def abort(self) -> None:
        """Stop without waiting for clients' requests in flight, such as long polls."""
        if self._loop is None:
            return
        try:
            for gateway in self._running.gateways:
                self.run(gateway.abort())
        finally:
            self.stop()

    def create_topic(self, name: str, partitions: int, configs: Mapping[str, str]) -> TopicResult:
        """Create a topic, and wait until its partitions have leaders. An invalid or existing topic is reported by the
        result's error code."""
        topic = NewTopic(name=name, partitions=partitions, configs=dict(configs))
        results: list[TopicResult] = self.run(self._running.controller.create_topics([topic]))
        return results[0]

    def run[T](self, work: Coroutine[Any, Any, T], timeout_s: float = PATIENCE_S) -> T:
        """Run a coroutine on the cluster's event loop and return its result. Call this from another thread."""
        if self._loop is None:
            work.close()
            raise RuntimeError("The cluster is not running: use it only inside its 'with' block or fixture.")
        return asyncio.run_coroutine_threadsafe(work, self._loop).result(timeout_s)


def _run_loop(loop: asyncio.AbstractEventLoop) -> None:
    asyncio.set_event_loop(loop)
    loop.run_forever()
    loop.close()
