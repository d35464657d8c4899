"""Runs the guard that suspends the Global Control Service (GCS) of an isolated head. gcs_guard.py has its rules.

``raylog ray start --head`` runs the guard as a thread: of the node's process under a supervisor (ray_node.py), and of
Ray's log monitor otherwise (ray_log_monitor.py). Any other head can run it as a process, which ends on SIGTERM::

    python -m raylog.actors.startup.ray_guard 127.0.0.1:6379

That process waits for the GCS and for Raylog to start, and outlasts their restarts. It needs Ray's token and the
bucket's credentials, and must share the GCS's user, network and process namespace. Health checks of the GCS fail
during a suspension.

The GCS never stays suspended without its guard: a shell waits for the guard's exit, and then resumes it. ``ray stop``
and the supervisor end a suspended GCS with SIGKILL.

The guard starts with every kind of head, so it also restarts the roles that the previous GCS left on dead nodes.
"""

import asyncio
import logging
import pickle
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping
from contextlib import AsyncExitStack, ExitStack, contextmanager, suppress
from dataclasses import dataclass
from typing import Final, NoReturn

import psutil

from raylog.actors.ray_internals import GcsReader, restart_stranded_actors
from raylog.actors.release import require_own_state
from raylog.actors.settings import NAMESPACE, RELEASE_KEY, SETTINGS_KEY
from raylog.actors.startup.gcs_guard import GcsGuard, NoMarker, Reading, guarded_nodes
from raylog.actors.this_node import NODE_LABEL, zone_of
from raylog.model.config import ClusterConfig, HostPort
from raylog.model.errors import InvalidError, RaylogError
from raylog.model.runtime import system
from raylog.model.runtime.clock import Clock, SystemClock, block, system_random
from raylog.model.runtime.patience import PatientTimeout
from raylog.model.runtime.tasks import gather
from raylog.protocol.transport.knock import is_responsive
from raylog.storage.beacons import count_fresh_beacons
from raylog.storage.stores.object_store import ObjectStore
from raylog.storage.stores.store_url import local_folder, open_store
from raylog.storage.takeover_marker import read_marker

_PAUSE_S: Final = 1.0
_REFRESH_S: Final = 5.0
_RESPONSE_S_MAX: Final = 2.0
"""For a raylet or the GCS."""
_BUCKET_S_MAX: Final = 4.0
_ACTORS_S_MAX: Final = 30.0
"""For the list of a large cluster's actors."""
_RESTART_S: Final = 10.0
_RESUME_AT_EOF: Final = "trap '' HUP INT TERM; kill -STOP $0; echo; read _; kill -CONT $0"

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class GuardedCluster:
    """What the guard remembers, because it cannot ask a suspended GCS."""

    deployment_id: str
    config: ClusterConfig
    raylets: Mapping[str, HostPort]
    """The guarded nodes, by Ray node id."""
    names: frozenset[str]
    """The guarded nodes' names, under which they write their beacons."""
    worker_count: int
    """Includes the workers in the head's zone."""


def read_cluster(gcs: GcsReader) -> GuardedCluster | None:
    """Return None if Raylog is not running or needs no guard. Raises OSError if the GCS does not respond, and
    InvalidError if it holds another release's deployment."""
    release = gcs.kv_get(RELEASE_KEY, NAMESPACE)
    if (stored := gcs.kv_get(SETTINGS_KEY, NAMESPACE)) is None or release != gcs.kv_get(RELEASE_KEY, NAMESPACE):
        return None  # no deployment, or one that is just starting or stopping
    require_own_state(release)
    nodes = gcs.live_nodes()
    heads = [node for node in nodes if node.is_head_node]
    if len(nodes) == 1 or not heads:
        return None
    deployment_id, config = pickle.loads(stored)
    head = max(heads, key=lambda node: node.start_time_ms)  # a restarted GCS still lists its predecessor's node
    guarded = guarded_nodes({node.node_id.hex(): zone_of(node.labels, config) for node in nodes}, head.node_id.hex())
    if not (others := [node for node in nodes if node.node_id.hex() in guarded]):
        return None
    return GuardedCluster(
        deployment_id=deployment_id,
        config=config,
        raylets={
            node.node_id.hex(): HostPort(host=node.node_manager_address, port=node.node_manager_port) for node in others
        },
        names=frozenset(node.labels.get(NODE_LABEL) or node.node_name or node.node_manager_address for node in others),
        worker_count=len(nodes) - len(heads),
    )


@contextmanager
def suspended(pid: int) -> Iterator[None]:
    """Suspend a process until this context ends, or until this process exits in any way."""
    command = ["/bin/sh", "-c", _RESUME_AT_EOF, str(pid)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as shell:
        assert shell.stdout is not None
        shell.stdout.readline()
        yield


def _find_gcs(port: int) -> psutil.Process | None:
    for process in psutil.process_iter():
        with suppress(psutil.Error):
            if process.name() == "gcs_server" and any(
                each.status == psutil.CONN_LISTEN and each.laddr.port == port for each in process.net_connections()
            ):
                return process
    return None


class BucketReader:
    """Reads the marker and the beacons in a thread, because a folder on a lost file server blocks every call."""

    def __init__(self, clock: Clock, timeout_s: float = _BUCKET_S_MAX) -> None:
        self._clock, self._timeout_s = clock, timeout_s
        self._attempt: asyncio.Future[Reading] | None = None
        self._problem: type[Exception] | None = None

    async def read(self, cluster: GuardedCluster) -> Reading:
        if self._attempt is None or self._attempt.done():
            self._attempt = asyncio.get_running_loop().run_in_executor(None, asyncio.run, self._fetch(cluster))
        try:
            async with PatientTimeout(2 * self._timeout_s):
                reading = await asyncio.shield(self._attempt)
        except (RaylogError, OSError) as error:
            if type(error) is not self._problem:
                _log.warning("No other zone responds, and the bucket cannot be read: %s", str(error) or "timed out")
            self._problem = type(error)
            return NoMarker.UNREADABLE
        self._problem = None
        return reading

    async def _fetch(self, cluster: GuardedCluster) -> Reading:
        """Use a new connection, because an earlier one may still be recovering from the cut."""
        if folder := local_folder(cluster.config.store):
            folder.stat()  # opening the store would create a folder whose file system is not mounted
        async with AsyncExitStack() as stack:
            async with PatientTimeout(self._timeout_s):
                store = await open_store(cluster.config.store, clock=self._clock, rng=system_random())
                await stack.enter_async_context(store)
                marker = await read_marker(store.own)
            if marker and marker.deployment_id == cluster.deployment_id:
                return marker
            return NoMarker.BEACONS if await self._have_most_beacons(store.own, cluster) else NoMarker.ABSENT

    async def _have_most_beacons(self, store: ObjectStore, cluster: GuardedCluster) -> bool:
        """A failure must not make the bucket seem unreachable, which would suspend the only survivor."""
        try:
            async with PatientTimeout(self._timeout_s / 2):
                return 2 * await count_fresh_beacons(store, cluster.names, system_random()) > cluster.worker_count
        except RaylogError, OSError:
            return False


class _Watch:
    """Probes the nodes and the bucket for the state machine, and applies its decision."""

    def __init__(self, gcs_address: str, clock: Clock) -> None:
        self._gcs, self._port = GcsReader(gcs_address, _RESPONSE_S_MAX), HostPort.parse(gcs_address).port
        self._clock, self._suspension = clock, ExitStack()
        self._guard = GcsGuard(clock.monotonic())
        self._cluster: GuardedCluster | None = None
        self._refresh_at_s = clock.monotonic()
        self._responder = self._refusal = ""
        self._bucket = BucketReader(clock)
        self._suspended: psutil.Process | None = None

    async def run(self) -> NoReturn:
        with self._suspension:
            while True:
                if self._cluster is not None:
                    await self._poll(self._cluster)
                self._refresh()
                self._apply()
                await self._clock.sleep(_PAUSE_S)

    def _refresh(self) -> None:
        """Read the nodes regularly, and just before a suspension, because a zone may have left."""
        if self._suspended is None and (self._guard.is_suspended or self._clock.monotonic() >= self._refresh_at_s):
            try:
                with suppress(OSError):
                    self._cluster, self._refusal = read_cluster(self._gcs), ""
            except InvalidError as error:
                if str(error) != self._refusal:
                    _log.error("%s", error)
                self._cluster, self._refusal = None, str(error)
            self._refresh_at_s = self._clock.monotonic() + _REFRESH_S
        if self._cluster is None:
            self._guard = GcsGuard(self._clock.monotonic())

    async def _poll(self, cluster: GuardedCluster) -> None:
        if responding := await self._probe(cluster.raylets):
            self._guard.on_responses(responding, cluster.raylets.keys(), self._clock.monotonic())
        else:
            reading = await self._bucket.read(cluster)
            self._guard.on_silence(reading, self._clock.monotonic())

    async def _probe(self, raylets: Mapping[str, HostPort]) -> set[str]:
        """Return nodes that respond. In a healthy cluster of any size, this takes one connection."""
        usual = None if self._guard.is_suspended else raylets.get(self._responder)
        if usual and await is_responsive(usual, _RESPONSE_S_MAX):
            return {self._responder}
        results = await gather(*(is_responsive(raylet, _RESPONSE_S_MAX) for raylet in raylets.values()))
        responding = {node for node, responds in zip(raylets, results, strict=True) if responds}
        self._responder = min(responding, default="")
        return responding

    def _apply(self) -> None:
        if self._suspended and not (self._guard.is_suspended and self._suspended.is_running()):
            self._suspension.close()
            self._suspended = None
            _log.warning("Ray's GCS is no longer suspended")
        if self._guard.is_suspended and not self._suspended and (process := _find_gcs(self._port)):
            self._suspension.enter_context(suspended(process.pid))
            self._suspended = process
            _log.warning("This head is cut off from the other zones, so Ray's GCS is suspended until they respond")


def _restart_stranded_roles(gcs_address: str) -> None:
    """Once is enough, because a running GCS strands no actor."""
    while True:
        with suppress(OSError):
            for name in restart_stranded_actors(gcs_address, NAMESPACE, _ACTORS_S_MAX):
                _log.warning("Ray still listed %s on a dead node, so its process is now reported as failed", name)
            return
        block(_REFRESH_S)


def run_guard(gcs_address: str) -> NoReturn:
    """Guard the GCS that runs on this machine at ``host:port``."""
    threading.Thread(target=_restart_stranded_roles, args=(gcs_address,), name="stranded-roles", daemon=True).start()
    while True:
        try:
            asyncio.run(_Watch(gcs_address, SystemClock()).run())
        except Exception:  # noqa: BLE001 - a failed guard must not end the head
            _log.exception("The guard of Ray's GCS has failed, and restarts in %.0f s", _RESTART_S)
        block(_RESTART_S)


def start_guard(gcs_address: str) -> None:
    """Run the guard in a thread, until this process exits."""
    threading.Thread(target=run_guard, args=(gcs_address,), name="gcs-guard", daemon=True).start()


if __name__ == "__main__":
    logging.basicConfig(format="%(asctime)s raylog: %(message)s")
    system.raise_open_files_limit()  # it may probe all nodes concurrently
    if _gcs := _find_gcs(HostPort.parse(sys.argv[1]).port):
        _gcs.resume()  # a container's end also kills the shell that would have done this
    run_guard(sys.argv[1])
