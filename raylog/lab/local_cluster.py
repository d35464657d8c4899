"""Controls the Raylog cluster that an experiment runs against.

``LocalLab`` starts a temporary cluster on several local Ray nodes, with all its files in one folder. ``RunningLab``
uses an existing cluster through its Kafka port and ``raylog drain``.
"""

import contextlib
import json
import shutil
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final, Self

import psutil

from raylog.lab import faults
from raylog.lab.command import last_line, raylog
from raylog.lab.experiment import HEAD, Event, Kind, LocalCluster, RunningCluster
from raylog.lab.ray_cluster import GCS_FOLDER, AutoscalingRay, RayCluster, RayNode
from raylog.lab.watch import Counts, from_folder, from_pages
from raylog.model.errors import RetryError
from raylog.scaling.process import check_policy
from raylog.scaling.spec import read_policy

_ROLES: Final = {"leader": "LeaderActor", "gateway": "GatewayActor", "controller": "ControllerActor"}
_DRAIN_S_MAX: Final = 120
_JOB_EXIT_S_MAX: Final = 30
_AUTOSCALER: Final = 2
"""The autoscaler's version."""
_IDLE_S: Final = 6.0
"""The idle time after which the autoscaler removes a node."""
_PAUSE_S: Final = 0.2
_FIND_ATTEMPTS: Final = 100
"""The number of attempts to find an event's target process."""

Say = Callable[[str], None]
_REAL_DRAIN_S_MAX = 600


class LocalLab:
    """A local cluster that runs for the duration of the context."""

    def __init__(self, spec: LocalCluster, folder: Path, say: Say) -> None:
        self._spec = spec
        self._folder = folder
        self._say = say
        self._ray = AutoscalingRay(folder) if spec.autoscaled else RayCluster(folder)
        self._nodes: dict[str, RayNode] = {}
        self._adding = threading.Lock()
        self._upgrading = threading.Lock()
        self._ended = threading.Event()
        self._brake = folder / "brake"
        self._config = folder / "raylog.toml"

    @property
    def bootstrap(self) -> str:
        """The addresses of the initial nodes, head first."""
        return ",".join(self._nodes[name].bootstrap for name in self._spec.nodes)

    def __enter__(self) -> Self:
        try:
            if self._spec.policy:
                check_policy(read_policy(self._spec.policy, self._spec.policy_options))
            self._config.write_text(config_text(self._spec, self._folder, self._brake), encoding="utf-8")
            (self._folder / "wal").mkdir()
            if self._spec.earlier:
                self._ray.run_version(Path(self._spec.earlier))
            self._start(self._spec.nodes, {})
        except BaseException:
            self._ray.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.cut_short()
        self._ray.close()

    def cut_short(self) -> None:
        """End any injected faults that are still active, such as a pause, because the experiment is stopping."""
        self._ended.set()

    def counts(self) -> Counts:
        return from_folder(self._folder / "run" / "metrics")

    def execute(self, event: Event, on_disruption: Callable[[], None]) -> None:
        """Carry out an experiment's event, such as killing a node, and wait until it is over and any temporary fault
        has ended.

        Calls ``on_disruption`` just before a kill, pause, preemption or upgrade stops processes. Raises RaylogError
        on failure.
        """
        with self._upgrading:  # the other events need a running cluster
            pass
        match event.kind:
            case Kind.ADD:
                self._add(event.node)
            case Kind.DRAIN:
                self._drain(event.node)
            case Kind.UPGRADE:
                with self._upgrading:
                    on_disruption()
                    self._upgrade()
            case Kind.PREEMPT:
                self._ray.give_notice(self._nodes[event.node])
                if not self._ended.wait(event.notice_s):
                    on_disruption()
                    self._nodes[event.node].kill()
            case Kind.KILL:
                processes = self._processes(event)
                on_disruption()
                if event.role:
                    processes[0].kill()
                else:
                    self._nodes[event.node].kill()
            case Kind.PAUSE:
                processes = self._processes(event)
                on_disruption()
                faults.pause(processes, event.for_s, self._ended)
            case Kind.SLOW_NODE:
                faults.slow_down(self._nodes[event.node].family, event.factor, event.for_s, self._ended)
            case Kind.SLOW_BUCKET:
                self._brake.write_text(f"{event.extra_ms:g}", encoding="ascii")
                self._ended.wait(event.for_s)
                self._brake.unlink()
            case Kind.GCS_AWAY:
                start_again = self._ray.kill_gcs()
                self._ended.wait(event.for_s)
                start_again()
            case Kind.DATA_JOB:
                self._run_data_job(event.for_s)

    def _run_data_job(self, for_s: float) -> None:
        output = self._folder / "data-job.log"
        command = (sys.executable, "-m", "raylog.data.lab_job", self._ray.address)
        with output.open("ab") as out:
            job = subprocess.Popen(command, env=self._ray.environment, stdin=subprocess.PIPE, stdout=out, stderr=out)
        self._ended.wait(for_s)
        if job.poll() is not None:
            raise RetryError(f"The Ray Data job failed: {last_line(output.read_text(errors='replace'))}")
        with contextlib.suppress(subprocess.TimeoutExpired):
            job.communicate(timeout=_JOB_EXIT_S_MAX)
        job.kill()

    def _drain(self, node: str) -> None:
        self._ray.raylog("drain", node, "--address", self._ray.address, "--timeout", str(_DRAIN_S_MAX))

    def _upgrade(self) -> None:
        """Stop Raylog, restart Ray on the running nodes with this version, and start Raylog again."""
        running = [name for name, node in self._nodes.items() if node.family()]
        self._ray.raylog("stop", "--address", self._ray.address, check=False)  # the next start recovers the WALs
        self._ray.close()
        shutil.rmtree(self._folder / GCS_FOLDER)  # otherwise Ray would wait for the killed nodes
        self._ray.run_version(None)
        self._start(running, {name: node.port for name, node in self._nodes.items()})

    def _start(self, names: Sequence[str], ports: Mapping[str, int]) -> None:
        for name in names:
            self._say(f"starting node {name}")
            if isinstance(self._ray, AutoscalingRay):
                further = self._spec.autoscaled
                self._nodes[name] = self._ray.start(name, further, version=_AUTOSCALER, idle_s=_IDLE_S)
            else:
                self._add(name, ports.get(name))
        self._say("starting Raylog")
        self._ray.raylog("start", "--address", self._ray.address, "--config", str(self._config))

    def _add(self, name: str, port: int | None = None) -> None:
        with self._adding:  # the newest raylet is the one that was just started
            self._nodes[name] = self._ray.add_node(name, is_head=name == HEAD, port=port)

    def _processes(self, event: Event) -> list[psutil.Process]:
        """Return the event's target processes, waiting for them to start if necessary. Raises RetryError if none
        appear."""
        for _ in range(_FIND_ATTEMPTS):
            if found := self._running(event):
                return found
            if self._ended.wait(_PAUSE_S):
                break
        raise RetryError(f"No target process was found for '{event.label}'.")

    def _running(self, event: Event) -> list[psutil.Process]:
        """Return the running processes that a fault event targets.

        If the event names a role, such as leader, return at most one process of that role. Otherwise return all
        processes of the event's node.
        """
        nodes = [self._nodes[event.node]] if event.node else list(self._nodes.values())
        if not event.role:
            return nodes[0].family()
        return [psutil.Process(pid) for node in nodes for pid in node.roles(_ROLES[event.role])][:1]


def bucket_in(folder: Path) -> Path:
    """Return the bucket of the local cluster whose files are in the folder."""
    return folder / "bucket"


def config_text(spec: LocalCluster, folder: Path, brake: Path) -> str:
    """Return Raylog's configuration file (TOML) for a cluster whose bucket, WAL and logs are in a folder."""
    latency = f"&latency={spec.latency}" if spec.latency else ""
    top: dict[str, object] = {
        "store": f"{bucket_in(folder).as_uri()}?brake={brake}{latency}",
        "listen": "127.0.0.1:9092",
        "metrics": "",
        "run_dir": str(folder / "run"),
        **spec.options,
    }
    tables: dict[str, Mapping[str, object]] = {
        "wal": {"file": (folder / "wal").as_uri(), **dict.fromkeys(("object", *spec.further_wals), "object:")},
        "broker": spec.broker,
        **{f"limits.{group}": values for group, values in spec.limits.items()},
    }
    if spec.policy:
        top |= {"scaling_policy": spec.policy, "scaling_policy_options": spec.policy_options}
    lines = [f"{key} = {_toml(value)}" for key, value in top.items()]
    for name, values in tables.items():
        lines += [f"[{name}]", *(f'"{key}" = {_toml(value)}' for key, value in values.items())]
    return "\n".join((*lines, ""))


def _toml(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(", ", " = "))  # with "=", JSON objects are inline tables


class RunningLab:
    """Lets an experiment use an existing cluster, which it neither starts nor stops. It can only drain nodes and read
    metrics."""

    def __init__(self, spec: RunningCluster) -> None:
        self._spec = spec
        self.bootstrap = spec.bootstrap

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        return

    def cut_short(self) -> None:
        """Do nothing when the experiment is interrupted. The only event on an existing cluster is a drain, which is
        left to finish."""

    def counts(self) -> Counts:
        """Return bucket request counts. Raises RetryError if a node's metrics endpoint is unavailable."""
        return from_pages(self._spec.metrics)

    def execute(self, event: Event, _on_disruption: Callable[[], None]) -> None:
        """Drain the event's node, and wait until the drain has finished. A drain is graceful, so no disruption is
        reported. Raises RaylogError if the drain fails."""
        assert event.kind is Kind.DRAIN, "the experiment parser rejects other events"
        raylog("drain", event.node, "--address", self._spec.address, "--timeout", str(_REAL_DRAIN_S_MAX))
