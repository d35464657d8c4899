"""The host process, which runs all the clusters of one test process. ``raylog.testing._host_client`` is the other side.

Requests and responses are lines of JSON on two pipes. The host stops its clusters and exits when the request pipe
closes, so it does not outlive a test process that crashes.
"""

import asyncio
import json
import os
import selectors
import signal
import socket
import sys
import tempfile
import traceback
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from prometheus_client import CollectorRegistry

from raylog.gateway.gateway import ClientAddress
from raylog.model.config import ClusterConfig, HostPort
from raylog.model.errors import InvalidError
from raylog.model.runtime.extras import require_extra
from raylog.model.runtime.tasks import start_background, wait_for_cancelled
from raylog.model.settings.listener_keys import LISTENERS
from raylog.model.settings.listener_settings import named_listeners
from raylog.model.settings.listeners import WILDCARDS
from raylog.testing._embedded import EmbeddedCluster
from raylog.testing._supervisor import Supervisor

_LOOPBACK: Final = "127.0.0.1"


class _FixtureSupervisor(Supervisor):
    """Also runs the schema registry, and binds the exact addresses of the ``listeners`` setting."""

    registry_url: str | None = None
    _registry: asyncio.Task[None] | None = None

    async def start(self) -> None:
        await super().start()
        if self._options.has_schema_registry:
            self._start_registry()

    async def stop(self) -> None:
        if self._registry is not None:
            self._registry.cancel()
            await wait_for_cancelled([self._registry])
        await super().stop()

    def _start_registry(self) -> None:
        from raylog.registry.metrics import RegistryMetrics
        from raylog.registry.server import RegistryServer

        options, metrics = self._options, RegistryMetrics(CollectorRegistry())
        folder = self.registry_sockets(0).folder
        server = RegistryServer(folder, options.security, options.clock, options.limits.registry, metrics)
        # The socket already listens, so early requests wait until the registry is ready.
        listening = socket.create_server((_LOOPBACK, 0))
        self.registry_url = f"http://{_LOOPBACK}:{listening.getsockname()[1]}"
        self._registry = start_background(server.run(listening))
        self._registry.add_done_callback(lambda _: listening.close())

    def _client_address(self, index: int, port: int) -> ClientAddress:
        address = super()._client_address(index, port)
        listen = address.listeners[0].bind if address.listeners else address.listen
        # If the port were shared, two clusters with the same listeners would receive each other's clients.
        return replace(address, listen=listen, is_shared=False)


class _FixtureCluster(EmbeddedCluster):
    _supervisor_class = _FixtureSupervisor
    _running: _FixtureSupervisor

    @property
    def registry_url(self) -> str | None:
        return self._running.registry_url


class _Host:
    """Handles the requests. Each public method is one kind of request, and raises InvalidError for a user's mistake."""

    def __init__(self) -> None:
        self._clusters: dict[str, _FixtureCluster] = {}
        self._cleanups: dict[str, ExitStack] = {}

    def start(self, cluster_id: str, settings: dict[str, str], registry: bool, directory: str) -> dict[str, str | None]:
        """Start a cluster, and return its addresses. Relative paths in the settings are based on ``directory``."""
        if registry:
            require_extra("registry", "The schema registry")
        os.chdir(directory)
        security = ClusterConfig(broker=settings).security
        listeners = named_listeners(settings, security)
        if listeners and security.tokens is None and all(listener.security.sasl for listener in listeners):
            raise InvalidError(
                f"No client could connect, because all {LISTENERS} use SASL and a new cluster has no users: add a "
                "PLAINTEXT listener through which to create them, and set super.users to User:ANONYMOUS."
            )
        with ExitStack() as cleanup:
            cluster = _FixtureCluster(
                Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="raylog-"))),
                store_url="memory://",
                wal={"object": "object:?interval_ms=1"},
                default_wal="object",
                leaders_per_class=1,
                broker_configs=settings,
                security=security,
                has_schema_registry=registry,
            )
            cleanup.callback(cluster.abort)
            try:
                cluster.start()
            except OSError as error:
                if not listeners:
                    raise
                raise InvalidError(
                    f"Cannot listen on {settings[LISTENERS]} ({error.strerror}): choose other addresses, or omit "
                    f"{LISTENERS} to get a free port."
                ) from None
            self._clusters[cluster_id], self._cleanups[cluster_id] = cluster, cleanup.pop_all()
        bind = listeners[0].bind if listeners else HostPort.parse(cluster.bootstrap)
        bootstrap = replace(bind, host=_LOOPBACK) if bind.host in WILDCARDS else bind
        return {"bootstrap_servers": str(bootstrap), "schema_registry_url": cluster.registry_url}

    def create_topic(self, cluster_id: str, name: str, partitions: int, settings: dict[str, str]) -> None:
        result = self._clusters[cluster_id].create_topic(name, partitions, settings)
        if result.error_code:
            raise InvalidError(f"Cannot create topic '{name}': {result.error_message}")

    def stop(self, cluster_id: str) -> None:
        """Stop a cluster if it is running, and raise the first error that crashed its leader."""
        if self._clusters.pop(cluster_id, None) is not None:
            self._cleanups.pop(cluster_id).close()

    def stop_all(self) -> None:
        with ExitStack() as stack:
            for cluster_id in self._clusters:
                stack.callback(self.stop, cluster_id)


def _respond(host: _Host, request: dict[str, Any]) -> dict[str, Any]:
    try:
        return {"result": getattr(host, request["method"])(**request["arguments"])}
    except InvalidError as error:
        return {"invalid": str(error)}
    except Exception:  # noqa: BLE001  (raised in the test process)
        return {"failure": traceback.format_exc()}


def _read_requests(fd: int) -> Iterator[dict[str, Any]]:
    """Yield requests until their pipe closes or a signal arrives.

    A signal does not interrupt a read if it arrives just before the call or in another thread, and Python would run its
    handler only after the next request. So this also waits on Python's wakeup pipe.
    """
    signals, wakeup = os.pipe()
    os.set_blocking(wakeup, False)
    signal.set_wakeup_fd(wakeup)
    # A buffer would hide requests from the selector.
    with open(fd, "rb", buffering=0) as requests, selectors.DefaultSelector() as selector:
        selector.register(requests, selectors.EVENT_READ)
        selector.register(signals, selectors.EVENT_READ)
        while all(key.fd != signals for key, _ in selector.select()) and (line := requests.readline()):
            yield json.loads(line)


def serve(requests_fd: int, responses_fd: int) -> None:
    """Handle requests until their pipe closes or SIGTERM arrives, and then stop all clusters."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    host = _Host()
    try:
        with suppress(BrokenPipeError), open(responses_fd, "w") as responses:
            for request in _read_requests(requests_fd):
                print(json.dumps({"id": request["id"], **_respond(host, request)}), file=responses, flush=True)
    finally:
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        host.stop_all()
