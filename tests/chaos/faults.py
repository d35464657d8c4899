"""The faults of a run: killed processes, processes that are suspended for some seconds, and unavailable buckets."""

import signal
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random

import psutil

from raylog.client.cluster import Cluster
from raylog.client.controller import balance_of
from raylog.lab.faults import cut_power, paused, send
from raylog.lab.history.journal import Journal
from raylog.lab.ray_cluster import RayNode
from tests.chaos.machine import Machine
from tests.chaos.workload import Workload, topics_of
from tests.chaos.zones import ThreeZones
from tests.harness.standby_controller import report_of

_LEADER, _GATEWAY, _CONTROLLER = "LeaderActor", "GatewayActor", "ControllerActor"
_ROLES = {"leader": _LEADER, "gateway": _GATEWAY, "controller": _CONTROLLER}
_RAY = {"raylet": "raylet/raylet", "gcs": "gcs/gcs_server"}
_PAUSE_S = (0.5, 8.0)
_OUTAGE_S = (2.0, 15.0)
_NEVER_MS = 1e9
_RESTART_PAUSE_S = (0.0, 4.0)
_REQUEST_S_MAX = 60.0
_UPLOADED_TOPIC, _ = topics_of("object")


class UnknownFaultError(Exception):
    """A requested fault does not exist, or does not apply to this cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Fault:
    name: str
    inject: Callable[[], str]
    """Injects the fault and describes its target. Returns an empty string if no target was running."""
    is_heavy: bool = False
    """Whether recovery takes so long that the fault is injected only once in a phase."""
    is_final: bool = False
    """Whether the damage is permanent, so that the fault comes at the end of the run."""


class Faults:
    """Injects the faults that apply to a cluster, and ends the temporary ones."""

    def __init__(
        self,
        cluster: Machine | ThreeZones,
        workload: Workload,
        journal: Journal,
        *,
        bucket: psutil.Process | None,
        brakes: Sequence[Path],
        rng: Random,
    ) -> None:
        """``bucket`` is the object store's server. Each of ``brakes`` sets the delay of a bucket of the zones WAL."""
        self._cluster = cluster
        self._workload = workload
        self._journal = journal
        self._bucket = bucket
        self._brakes = brakes
        self._rng = rng
        self._timers: list[threading.Timer] = []
        self._hit_at = 0.0

    def named(self, names: Sequence[str]) -> list[Fault]:
        """Return these faults, or all faults for no names or ``all``. Raises UnknownFaultError."""
        known = {fault.name: fault for fault in (*self._of_roles(), *self._of_buckets(), *self._of_hosts())}
        if unknown := sorted(set(names) - {"all", *known}):
            raise UnknownFaultError(f"This cluster has no fault '{unknown[0]}': choose from {', '.join(known)}.")
        return [fault for name, fault in known.items() if not names or "all" in names or name in names]

    def inject(self, fault: Fault) -> str:
        """Inject and journal the fault. Return its target, or an empty string if none was running."""
        self._hit_at = self._journal.now()
        hit = fault.inject()
        if hit:
            self._journal.write("fault", kind=fault.name, at=self._hit_at, hit=hit)
        return hit

    def heal(self) -> None:
        """Wait until all temporary faults have ended, and the cluster has recovered."""
        for timer in self._timers:
            timer.join()
        self._timers.clear()
        self._workload.wait_until_healthy()

    def _of_roles(self) -> Iterator[Fault]:
        for title, name in _ROLES.items():
            yield Fault(name=f"kill-{title}", inject=partial(self._kill_one, name))
            yield Fault(name=f"stop-{title}", inject=partial(self._stop_one, name))
            yield Fault(name=f"hang-{title}", inject=partial(self._hang_one, name), is_heavy=True)
        yield Fault(name="kill-all-leaders", inject=partial(self._kill_all, _LEADER), is_heavy=True)
        yield Fault(name="kill-all-gateways", inject=partial(self._kill_all, _GATEWAY), is_heavy=True)
        both = partial(self._kill_all, _LEADER, _CONTROLLER)
        yield Fault(name="kill-leaders-and-controller", inject=both, is_heavy=True)
        yield Fault(name="zombie-leaders", inject=self._make_zombies, is_heavy=True)

    def _of_buckets(self) -> Iterator[Fault]:
        if self._brakes:
            yield Fault(name="lose-wal-bucket", inject=partial(self._lose_wal_buckets, 1))
            yield Fault(name="lose-two-wal-buckets", inject=partial(self._lose_wal_buckets, 2))
            yield Fault(name="lose-wal-bucket-and-leaders", inject=self._lose_wal_bucket_and_leaders)
        if self._bucket is not None:
            yield Fault(name="stop-bucket", inject=partial(self._stop, [self._bucket]))

    def _of_hosts(self) -> Iterator[Fault]:
        if isinstance(self._cluster, ThreeZones):
            yield from self._of_zones(self._cluster)
            return
        yield Fault(name="kill-everything", inject=partial(self._kill_everything, self._cluster), is_heavy=True)
        for title, name in _RAY.items():
            yield Fault(name=f"kill-{title}", inject=partial(self._kill_one, name), is_heavy=True)
            yield Fault(name=f"stop-{title}", inject=partial(self._stop_one, name), is_heavy=True)

    def _of_zones(self, cluster: ThreeZones) -> Iterator[Fault]:
        """With uploads, the faults outside the head's zone wait for a target that is writing some."""
        yield Fault(name="kill-head-zone", inject=partial(self._kill_head_zone, cluster), is_heavy=True)
        final = partial(Fault, is_heavy=True, is_final=True)
        if not cluster.has_uploads:
            yield final(
                name="kill-node", inject=lambda: self._kill_nodes(cluster, [self._rng.choice(cluster.nodes[1:])])
            )
            return
        yield Fault(name="kill-uploader", inject=lambda: _kill(self._pick(cluster.uploaders())))
        yield Fault(name="stop-uploader", inject=lambda: self._stop(self._pick(cluster.uploaders())))
        yield Fault(name="stop-partner", inject=lambda: self._stop(_processes_of(self._partner(cluster))))
        yield Fault(name="stop-zone", inject=lambda: self._stop(_processes_of(self._zone(cluster))), is_heavy=True)
        yield final(name="kill-partner", inject=partial(self._kill_partner, cluster))
        yield final(name="kill-zone", inject=lambda: self._kill_nodes(cluster, self._zone(cluster)))

    def _partner(self, cluster: ThreeZones) -> list[RayNode]:
        """Choose a node to which its zone's clients are sent, and which uploads for leaders in other zones."""
        zone, uploading = cluster.shared_zone, cluster.uploading_nodes()
        advertised = cluster.advertised(zone, _UPLOADED_TOPIC)
        return self._pick([node for node in cluster.nodes_in(zone) if node in uploading and node in advertised])

    def _zone(self, cluster: ThreeZones) -> list[RayNode]:
        """Choose an uploading zone other than the head's, and return its nodes."""
        uploading = cluster.uploading_nodes()
        zones = [nodes for nodes in map(cluster.nodes_in, cluster.zones[1:]) if any(one in uploading for one in nodes)]
        return [node for nodes in self._pick(zones) for node in nodes]

    def _kill_partner(self, cluster: ThreeZones) -> str:
        """Cut a partner's power, and check that its zone's clients are sent to the zone's other node."""
        zone = cluster.shared_zone
        if hit := self._kill_nodes(cluster, self._partner(cluster)):
            left = cluster.nodes_in(zone)
            self._workload.wait_for(
                "partners", lambda: [] if cluster.advertised(zone, _UPLOADED_TOPIC) == left else [f"zone {zone}"]
            )
        return hit

    def _kill_head_zone(self, cluster: ThreeZones) -> str:
        """Cut the head's power until the cluster is healthy without it. Then restart it, and wait for the hand-back."""
        self._wait_for_standby(cluster, "ready")
        self._hit_at = self._journal.now()
        cluster.kill_head()
        self._wait_for_standby(cluster, "active")
        self._workload.wait_until_healthy()
        cluster.restart_head()
        self._wait_for_standby(cluster, "ready")
        return cluster.nodes[0].name

    def _wait_for_standby(self, cluster: ThreeZones, state: str) -> None:
        """Wait for a state of the standby controller. It is ready only if the head serves, and no guest is left."""
        asked = cluster.nodes[0 if state == "ready" else -1]

        def pending() -> list[str]:
            standby = report_of(asked.bootstrap).get("standby_controller")
            is_reached = standby and standby["state"] == state and not (state == "ready" and standby["guests"])
            return [] if is_reached else [f"{standby}, which should be {state}"]

        self._workload.wait_for("the standby controller", pending)

    def _kill_everything(self, machine: Machine) -> str:
        machine.kill_everything(self._rng.uniform(*_RESTART_PAUSE_S))
        return "all"

    def _kill_nodes(self, cluster: ThreeZones, nodes: Sequence[RayNode]) -> str:
        """Cut the power of these nodes, and check that none of their leaders gets two successors."""
        if not nodes:
            return ""
        leaders = len(balance_of(Cluster(bootstrap=cluster.nodes[0].bootstrap, timeout_s=_REQUEST_S_MAX))["leaders"])
        cut_power(_processes_of(nodes))
        self._workload.wait_until_writable()
        if (running := len(cluster.processes(_LEADER))) > leaders:
            self._journal.oddity(f"surplus leaders: {running} processes run for {leaders} leaders after a node's loss")
        return ", ".join(node.name for node in nodes)

    def _make_zombies(self) -> str:
        """Suspend all leader processes, and resume them only when their successors have acknowledged records."""
        self.heal()
        leaders = self._find(_LEADER)
        with paused(leaders):
            self._workload.wait_until_writable()
        return _pids(leaders)

    def _hang_one(self, name: str) -> str:
        """Suspend a role until the cluster has healed without it."""
        self.heal()
        hung = self._one_of(name)
        with paused(hung):
            self._workload.wait_until_healthy()
            self._workload.wait_for("the watch", lambda: [one.pid for one in hung if _is_hung(one)])
        return _pids(hung)

    def _lose_wal_buckets(self, count: int) -> str:
        seconds = self._rng.uniform(*_OUTAGE_S)
        chosen = self._rng.sample(self._brakes, count)
        for brake in chosen:
            brake.write_text(f"{_NEVER_MS}")
            self._later(seconds, partial(brake.unlink, missing_ok=True))
        return f"{', '.join(brake.stem for brake in chosen)} for {seconds:.1f} s"

    def _lose_wal_bucket_and_leaders(self) -> str:
        return f"{self._lose_wal_buckets(1)}, {self._kill_all(_LEADER) or 'no leader'}"

    def _kill_one(self, name: str) -> str:
        return _kill(self._one_of(name))

    def _kill_all(self, *names: str) -> str:
        roles = [self._find(name) for name in names]
        return _kill([process for role in roles for process in role]) if all(roles) else ""

    def _stop_one(self, name: str) -> str:
        return self._stop(self._one_of(name))

    def _find(self, name: str) -> list[psutil.Process]:
        """Return the targets. The search can take a second, so the fault is timed from its end."""
        found = self._cluster.processes(name)
        self._hit_at = self._journal.now()
        return found

    def _one_of(self, name: str) -> list[psutil.Process]:
        return self._pick(self._cluster.processes(name))

    def _pick[T](self, found: Sequence[T]) -> list[T]:
        """Return one of the targets, if there are any, and time the fault from now."""
        self._hit_at = self._journal.now()
        return [self._rng.choice(found)] if found else []

    def _stop(self, processes: Sequence[psutil.Process]) -> str:
        if not processes:
            return ""
        seconds = self._rng.uniform(*_PAUSE_S)
        send(signal.SIGSTOP, processes)
        self._later(seconds, partial(send, signal.SIGCONT, processes))
        return f"{_pids(processes)} for {seconds:.1f} s"

    def _later(self, seconds: float, end_fault: Callable[[], None]) -> None:
        timer = threading.Timer(seconds, end_fault)
        timer.start()
        self._timers.append(timer)


def _kill(processes: Sequence[psutil.Process]) -> str:
    send(signal.SIGKILL, processes)
    return _pids(processes)


def _is_hung(process: psutil.Process) -> bool:
    with suppress(psutil.NoSuchProcess):
        return process.status() == psutil.STATUS_STOPPED
    return False


def _processes_of(nodes: Sequence[RayNode]) -> list[psutil.Process]:
    return [process for node in nodes for process in node.family()]


def _pids(processes: Sequence[psutil.Process]) -> str:
    return ", ".join(str(process.pid) for process in processes)
