"""The cluster of a soak: a head, a node that stays, and a node that Ray's autoscaler adds and removes.

Each node has its own temporary folder and shared memory, in a mount namespace. So the files of a removed node leave
with it, as they do in a cloud. The head uses the soak's own namespace.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil

from raylog.lab.command import raylog
from raylog.lab.ports import free_port
from raylog.lab.ray_cluster import _RUN_RAY, AutoscalingRay, RayNode, node_labels

HEAD, LASTING, PASSING = "head", "lasting", "passing"
METRICS = "127.0.0.1:9404"
"""The nodes share a network, so only the head's gateway, which starts first, serves its metrics."""
SETTINGS = Path("tests/soak/raylog.toml")

_ZONES = {HEAD: "a", LASTING: "b", PASSING: "a"}
"""Raylog drains a node of the largest zone, so it never chooses the lasting one."""
_IDLE_S = 15
_BOOT_S_MAX = 600
_OWN_DISK = 'mount --bind "$0" "$TMPDIR" && mount -t tmpfs tmpfs /dev/shm && exec "$@"'
_RAY_SETTINGS = {
    # These bounds would otherwise take weeks to reach.
    "RAY_maximum_gcs_dead_worker_cached_count": "5",
    "RAY_maximum_gcs_destroyed_actor_cached_count": "3",
    "RAY_maximum_gcs_dead_node_cached_count": "2",
    "RAY_LOG_MONITOR_MAX_OPEN_FILES": "4",
    "RAY_ROTATION_MAX_BYTES": "65536",
    "RAY_ROTATION_BACKUP_COUNT": "1",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Host:
    node: RayNode
    disk: Path
    """The node's temporary folder, as the soak sees it."""
    namespace: str

    @property
    def shared_memory(self) -> Path:
        return Path(f"/proc/{self.node.raylet.pid}/root/dev/shm")


def namespace_of(pid: int) -> str:
    return str(Path(f"/proc/{pid}/ns/mnt").readlink())


class SoakCluster(AutoscalingRay):
    def __init__(self, folder: Path, sources: Path) -> None:
        """Run the Raylog in the folder ``sources``. Call this in a mount namespace that the soak may change."""
        super().__init__(folder)
        self.bucket = folder / "bucket"
        self.hosts: dict[str, Host] = {}
        """The running nodes, by instance id. It is replaced rather than changed, because other threads read it."""
        # Ray's sockets need a short path.
        self._temporary = Path(os.environ["RAY_TMPDIR"], "t")
        self._instances = folder / "instances"
        self._booted: set[str] = set()
        self._settings = sources / SETTINGS
        self.run_version(sources)
        self._env["PYTHONPATH"] += os.pathsep + str(Path(__file__).with_name("site"))
        self._env |= {**_RAY_SETTINGS, "TMPDIR": str(self._temporary), "RAY_TMPDIR": str(self._temporary)}

    def host(self, name: str) -> Host | None:
        return next((host for host in self.hosts.values() if host.node.name.startswith(name)), None)

    def start_head(self) -> RayNode:
        disk = self._folder / "disks" / HEAD
        for folder in (self._instances, self._temporary, disk):
            folder.mkdir(parents=True)
        subprocess.run(["mount", "--bind", disk, self._temporary], check=True)
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/dev/shm"], check=True)
        node = self.start(HEAD, (LASTING, PASSING), version=2, idle_s=_IDLE_S)
        self.hosts = {HEAD: Host(node=node, disk=disk, namespace=namespace_of(node.raylet.pid))}
        return node

    def start_raylog(self) -> None:
        config = ("--config", str(self._settings))
        where = ("--store", str(self.bucket), "--listen", "127.0.0.1:9092", "--metrics", METRICS)
        raylog("start", "--address", self.address, *config, *where, env=self._env, timeout_s=_BOOT_S_MAX)

    def follow_autoscaler(self) -> tuple[int, int]:
        """Boot the instances that Ray has launched, and stop those that it has terminated. Return both numbers."""
        wanted = {file.stem: file for file in self._instances.glob("*.type")}
        removed = self.hosts.keys() - {HEAD, *wanted}
        for instance in removed:
            host = self.hosts[instance]
            self.hosts = {key: other for key, other in self.hosts.items() if other is not host}
            host.node.shut_down()
            for process in self.processes_on(host):
                process.kill()
            shutil.rmtree(host.disk, ignore_errors=True)
        before = len(self.hosts)
        for instance in wanted.keys() - self._booted:
            self._booted.add(instance)
            # On a slow machine, Ray may have terminated the instance already.
            with suppress(FileNotFoundError, LookupError):
                host = self._boot(instance, wanted[instance].read_text())
                self.hosts = {**self.hosts, instance: host}
        return len(self.hosts) - before, len(removed)

    def processes_on(self, host: Host) -> list[psutil.Process]:
        found = []
        for process in self.processes():
            with suppress(OSError):
                found += [process] * (namespace_of(process.pid) == host.namespace)
        return found

    def close(self) -> None:
        super().close()
        subprocess.run(["umount", "--lazy", "--quiet", self._temporary], check=False)

    def _boot(self, instance: str, kind: str) -> Host:
        # As in a cloud, no name or port comes back.
        name, port = f"{kind}-{int(instance[-5:])}", free_port()
        disk = self._folder / "disks" / name
        disk.mkdir()
        labels = ",".join(map("=".join, node_labels(name, port, zone=_ZONES[kind]).items()))
        identity = dict.fromkeys(("RAY_CLOUD_INSTANCE_ID", "RAY_OVERRIDE_NODE_ID_FOR_TESTING"), instance)
        command = (
            *("unshare", "--mount", "sh", "-c", _OWN_DISK, disk, sys.executable, "-P", "-E", "-c", _RUN_RAY, "start"),
            *(f"--address={self.address}", "--node-ip-address=127.0.0.1", "--num-cpus=1", "--disable-usage-stats"),
            *("--object-store-memory=80000000", f"--labels={labels}"),
        )
        with (self._folder / "ray.log").open("ab") as log:
            environment = self._env | identity | {"RAY_NODE_TYPE_NAME": kind}
            subprocess.run(command, env=environment, stdout=log, stderr=log, timeout=_BOOT_S_MAX, check=True)
        raylet = [each for each in self.processes(instance) if each.name() == "raylet"].pop()
        node = RayNode(name=name, port=port, ray_id=instance, raylet=raylet)
        return Host(node=node, disk=disk, namespace=namespace_of(node.raylet.pid))

    def _start_head(self, labels: Mapping[str, str], *options: str) -> None:
        zoned = {**labels, "raylog.io/zone": _ZONES[HEAD]}
        super()._start_head(zoned, *options)

    def _run_ray(self, *arguments: str) -> None:
        """Keep Ray's log monitor, which sees only its own node's logs here."""
        super()._run_ray(*(each for each in arguments if not each.startswith("--include-log-monitor")))

    def _config(self, nodes: Mapping[str, Mapping[str, str]], idle_s: float) -> dict[str, Any]:
        config: dict[str, Any] = super()._config({kind: {"raylog.io/zone": _ZONES[kind]} for kind in nodes}, idle_s)
        config["provider"] |= {"module": "tests.soak.provider.FolderProvider", "folder": str(self._instances)}
        config["available_node_types"][LASTING]["min_workers"] = 1
        return config
