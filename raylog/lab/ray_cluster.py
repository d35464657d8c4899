"""Runs a real multi-node Ray cluster on this machine, with one raylet per node. Nodes are added and removed explicitly
or by Ray's autoscaler.

The GCS persists its state, so it can be killed and restarted as on a fault-tolerant head node.

``ray.cluster_utils.AutoscalingCluster`` is unsuitable: its template is missing from Ray's wheel, and it runs ``ray stop
--force``, which stops every Ray cluster on the machine.
"""

import contextlib
import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import psutil

from raylog.actors.settings import prepare_environment, require_token
from raylog.lab.command import last_line, raylog
from raylog.lab.faults import cut_power, send
from raylog.lab.guardian import MARK_VARIABLE, kill_marked, marked, start_guardian
from raylog.lab.ports import free_port
from raylog.model.errors import RetryError

GCS_FOLDER = "gcs"
"""The subfolder in which the GCS keeps its state by default."""
_START_S = 180
_COMMAND_S = 150
_SHUTDOWN_S_MAX = 10
_PATH_VARIABLES = ("PYTHONPATH", "PYTHONSAFEPATH")

StartRaylog = Callable[..., None]
"""A function that starts Raylog, given additional ``raylog start`` options."""
_HEAD_ID = "f" * 51 + "00000"
_RUN_RAY = "import sys; from raylog.actors.startup.ray_start import run_ray_here; run_ray_here(sys.argv[1:])"
_HEAD_TYPE = "ray.head.default"
_PROVIDER = "ray.autoscaler._private.fake_multi_node.node_provider.FakeMultiNodeProvider"
_NODE = {"CPU": 1, "object_store_memory": 80_000_000}
_EMPTY_LISTS = (
    "rsync_exclude",
    "rsync_filter",
    "initialization_commands",
    "setup_commands",
    "head_setup_commands",
    "worker_setup_commands",
    "head_start_ray_commands",
    "worker_start_ray_commands",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class GcsStore:
    """The store in which Ray's GCS keeps its state."""

    environment: Mapping[str, str]
    head_options: tuple[str, ...] = ()
    """Options of ``ray start --head``."""


def folder_store(folder: Path) -> GcsStore:
    """Return settings that make Ray's GCS persist its state in an embedded RocksDB database in ``folder``."""
    return GcsStore(environment={"RAY_gcs_storage": "rocksdb", "RAY_gcs_storage_path": str(folder)})


class RayCluster:
    """A multi-node Ray cluster on this machine.

    ``close`` kills all of the cluster's processes, even if programs are still using it, but keeps the GCS's stored
    state.
    """

    def __init__(self, folder: Path, store: GcsStore | None = None) -> None:
        """Keep the cluster's files in ``folder``, including the state of Ray's GCS unless ``store`` is given."""
        self.gcs_port = free_port()
        self._folder = folder
        self._python = sys.executable
        self._mark = f"{os.getpid()}-{self.gcs_port}"
        self._restarted: list[subprocess.Popen[bytes]] = []
        self._guardian: subprocess.Popen[bytes] | None = None
        self._env = {**os.environ, MARK_VARIABLE: self._mark}
        prepare_environment(self._env)
        require_token(self._env)
        self._store = store or folder_store(folder / GCS_FOLDER)
        self._env |= self._store.environment

    def run_version(self, sources: Path | None) -> None:
        """Run subsequent nodes and commands from the Raylog source folder ``sources``, or from this version if None."""
        self._python = sys.executable
        for name in _PATH_VARIABLES:
            self._env.pop(name, None)
        if sources is None:
            self._env |= {name: os.environ[name] for name in _PATH_VARIABLES if name in os.environ}
        else:
            # Keep the working directory off sys.path, since it may contain the current version.
            self._env |= {"PYTHONPATH": str(sources), "PYTHONSAFEPATH": "1"}

    def run_installed(self, python: Path) -> None:
        """Run subsequent nodes and commands with the Raylog and Ray of another virtual environment."""
        self._python = str(python)
        self._env.pop("PYTHONPATH", None)
        self._env["PYTHONSAFEPATH"] = "1"

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.gcs_port}"

    @property
    def environment(self) -> Mapping[str, str]:
        """The environment needed to connect to this Ray cluster, including its authentication token."""
        return self._env

    def add_node(self, name: str, *, is_head: bool = False, port: int | None = None, **labels: str) -> RayNode:
        """Start a node with one CPU, and return it.

        ``port`` is the node's Kafka port, by default a free one. Each of ``labels`` becomes a Ray label with the prefix
        ``raylog.io/``.
        """
        port = port or free_port()
        said = node_labels(name, port, **labels)
        if is_head:
            self._start_head(said)
        else:
            self._start_node(said, f"--address={self.address}")
        return self._newest_node(name, port)

    def give_notice(self, node: RayNode) -> None:
        """Tell Ray that the node will be taken away, as a provider's preemption notice does."""
        self._run_ray(
            *("drain-node", f"--address={self.address}", f"--node-id={node.ray_id}"),
            *("--reason=DRAIN_NODE_REASON_PREEMPTION", "--reason-message=test", "--deadline-remaining-seconds=600"),
        )

    def kill_gcs(self) -> Callable[[], None]:
        """Kill Ray's GCS. The returned function starts it again at the same address, with the state that it had
        stored."""
        [gcs] = [process for process in self.processes("gcs/gcs_server") if process.name() == "gcs_server"]
        command, environment = gcs.cmdline(), gcs.environ()
        gcs.kill()
        psutil.wait_procs([gcs], timeout=30)

        def start_again() -> None:
            with (self._folder / "gcs.log").open("ab") as out:
                self._restarted.append(
                    subprocess.Popen(command, env=environment, stdout=out, stderr=out, stdin=subprocess.DEVNULL)
                )

        return start_again

    def raylog(self, *arguments: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run a ``raylog`` command line in the cluster's environment. Raises RetryError if it fails, unless ``check``
        is false."""
        return raylog(*arguments, env=self._env, timeout_s=_COMMAND_S, check=check, python=self._python)

    def processes(self, name: str = "") -> list[psutil.Process]:
        """Return all processes of the cluster whose command line contains ``name``."""
        return [process for process in marked(self._mark) if name in _command_line(process)]

    def close(self) -> None:
        """Send SIGKILL to every process of this Ray cluster, until none is left."""
        kill_marked(self._mark)
        for process in self._restarted:
            process.wait()
        if self._guardian is not None:
            self._guardian.communicate()
            self._guardian = None

    def _forget_earlier_head(self) -> None:
        """Delete Ray's ``ray_current_cluster`` file if it holds this cluster's address, so that the head can be
        restarted.

        Ray refuses to start a head at the address in that file while any local process refers to the address, and this
        cluster's other nodes do.
        """
        folder = self._env.get("RAY_TMPDIR") or self._env.get("TMPDIR") or "/tmp"
        noted = Path(folder, "ray", "ray_current_cluster")
        with contextlib.suppress(FileNotFoundError):
            if noted.read_text().strip().endswith(f":{self.gcs_port}"):
                noted.unlink()

    def _start_head(self, labels: Mapping[str, str], *options: str) -> None:
        self._forget_earlier_head()
        own = (f"--port={self.gcs_port}", "--include-dashboard=false", *self._store.head_options)
        self._start_node(labels, "--head", *own, *options)

    def _start_node(self, labels: Mapping[str, str], *options: str) -> None:
        if self._guardian is None:
            self._guardian = start_guardian(self._mark)
        text = ",".join(f"{key}={value}" for key, value in labels.items())
        self._run_ray(
            *("start", *options, "--node-ip-address=127.0.0.1", "--num-cpus=1", "--disable-usage-stats"),
            # The log monitor would not be the raylet's child. It would outlive its node, and read the logs of all other
            # nodes.
            *("--include-log-monitor=false", "--object-store-memory=80000000", f"--labels={text}"),
        )

    def _run_ray(self, *arguments: str) -> None:
        """Run Ray's command line as ``raylog ray`` does, which tolerates slow starts and contacts no
        cloud's metadata service. Unlike that command, it leaves no supervisor, even for an autoscaler."""
        # With -E, only the node's processes import the sources given to run_version.
        flags = ("-P", "-E") if "PYTHONSAFEPATH" in self._env else ("-P",)
        # Log to a file: the daemons that this command starts would hold a pipe open.
        output = self._folder / "ray.log"
        with output.open("ab") as out:
            done = subprocess.run(
                [self._python, *flags, "-c", _RUN_RAY, *arguments],
                env=self._env,
                stdout=out,
                stderr=out,
                stdin=subprocess.DEVNULL,
                timeout=_START_S,
                check=False,
            )
        if done.returncode != 0:
            said = output.read_text(errors="replace")
            raise RetryError(f"'ray {arguments[0]}' failed (see {output}): {last_line(said)}")

    def _newest_node(self, name: str, port: int) -> RayNode:
        raylet = max(self.processes("raylet/raylet"), key=lambda process: process.create_time())
        [option] = [text for text in raylet.cmdline() if text.startswith(("--node_id=", "--node-id="))]
        return RayNode(name=name, port=port, ray_id=option.partition("=")[2], raylet=raylet)


@dataclass(frozen=True, slots=True, kw_only=True)
class RayNode:
    """One node of the cluster."""

    name: str
    port: int
    ray_id: str
    raylet: psutil.Process

    @property
    def bootstrap(self) -> str:
        return f"127.0.0.1:{self.port}"

    def roles(self, title: str = "Actor") -> list[int]:
        """Return the process ids of the node's actors whose command line contains ``title``."""
        with contextlib.suppress(psutil.NoSuchProcess):
            return [child.pid for child in self.raylet.children() if title in _command_line(child)]
        return []

    def family(self) -> list[psutil.Process]:
        """Return the raylet and all of its workers. Empty when they have ended."""
        with contextlib.suppress(psutil.NoSuchProcess):
            return [self.raylet, *self.raylet.children(recursive=True)]
        return []

    def kill(self) -> None:
        """Kill the raylet and all of its workers at once, as if the machine lost its power."""
        cut_power(self.family())

    def shut_down(self) -> None:
        """Shut the node down gracefully. The raylet notifies Ray, which would otherwise take 40 s to detect the
        loss."""
        family = self.family()
        send(signal.SIGTERM, [self.raylet])
        psutil.wait_procs([self.raylet], timeout=_SHUTDOWN_S_MAX)
        cut_power(family)


def node_labels(name: str, port: int, **others: str) -> dict[str, str]:
    """Return the Ray labels that describe a node to Raylog."""
    return {f"raylog.io/{key}": value for key, value in {"node": name, "port": str(port), **others}.items()}


def _command_line(process: psutil.Process) -> str:
    with contextlib.suppress(psutil.Error):
        return " ".join(process.cmdline())
    return ""


class AutoscalingRay(RayCluster):
    """A Ray cluster whose autoscaler starts and stops the worker nodes."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.ports: dict[str, int] = {}
        """Kafka's port on each node, whether the node is up or not."""

    def start(
        self, head: str, names: Sequence[str], *, version: int, idle_s: float, own_disks: bool = False
    ) -> RayNode:
        """Start the head node with Ray's autoscaler, and return that node.

        The autoscaler may add one node for each of ``names``, and removes nodes that are idle for ``idle_s``.
        ``version`` selects autoscaler version 1 or 2. With ``own_disks``, each node's ``raylog.io/disk`` label is set
        to the node's name.
        """
        self.ports = {name: self.ports.get(name) or free_port() for name in (head, *names)}
        labels = {
            name: node_labels(name, port, **({"disk": name} if own_disks else {})) for name, port in self.ports.items()
        }
        self._env.update(RAY_FAKE_CLUSTER="1", AUTOSCALER_UPDATE_INTERVAL_S="1")
        if version == 2:
            self._env.update(
                RAY_enable_autoscaler_v2="1", RAY_CLOUD_INSTANCE_ID=_HEAD_ID, RAY_OVERRIDE_NODE_ID_FOR_TESTING=_HEAD_ID
            )
            # Otherwise the autoscaler fails for ever if the head registers before its first round.
            self._env["RAY_NODE_TYPE_NAME"] = _HEAD_TYPE
        config = self._folder / "autoscaling.json"
        config.write_text(json.dumps(self._config({name: labels[name] for name in names}, idle_s)))
        self._start_head(labels[head], f"--autoscaling-config={config}")
        return self._newest_node(head, self.ports[head])

    def _config(self, nodes: Mapping[str, Mapping[str, str]], idle_s: float) -> dict[str, object]:
        """Return the autoscaler's configuration. ``nodes`` has the labels of each node that it may add."""
        types: dict[str, object] = {
            name: {"resources": _NODE, "labels": labels, "node_config": {}, "max_workers": 1}
            for name, labels in nodes.items()
        }
        types[_HEAD_TYPE] = {"resources": {"CPU": 1}, "node_config": {}, "max_workers": 0}
        return {
            "cluster_name": "fake",
            "max_workers": len(nodes),
            "idle_timeout_minutes": idle_s / 60,
            "head_node_type": _HEAD_TYPE,
            "available_node_types": types,
            "provider": {
                # Load the provider by module, because its built-in type needs the template that Ray's wheel lacks.
                "type": "external",
                "module": _PROVIDER,
                "use_node_id_as_ip": True,
                "disable_node_updaters": True,
                "disable_launch_config_check": True,
                "launch_multiple": True,
                "head_node_id": _HEAD_ID,
                "gcs_address": self.address,
            },
            "auth": {},
            "file_mounts": {},
            "cluster_synced_files": [],
            "file_mounts_sync_continuously": False,
            **{name: [] for name in _EMPTY_LISTS},
        }
