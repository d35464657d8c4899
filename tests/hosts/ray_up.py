"""The project's cluster.yaml for hosts that are there already: Ray's provider ``local``, and nothing fetched from
registries."""

import hashlib
import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import yaml

from tests.harness import offline_node
from tests.harness.s3_servers import S3Server
from tests.hosts import cluster, network
from tests.hosts.enclosure import folder
from tests.hosts.host import PROJECT, USER

_RAY = Path(sys.executable).with_name("ray")
_UP_S_MAX = 600
_OF_A_CLOUD = ("available_node_types", "head_node_type", "max_workers")


def home(name: str) -> Path:
    return folder() / name / "home" / USER


def prepare_hosts(names: Sequence[str] = network.NODES, *, real_pip: bool = False) -> None:
    """Let the cluster file's setup commands run. Without the real pip, the hosts use this environment's programs."""
    for name in names:
        # Ray's head reports even that usage statistics are disabled. Nothing listens on this port of the host.
        cluster.export(name, RAY_USAGE_STATS_REPORT_URL="http://127.0.0.1:1")
        offline_node.prepare(home(name), real_pip=real_pip)
        cluster.export(name, PATH="$HOME/bin:$PATH")
        if not real_pip:
            offline_node.provide_programs(home(name), "ray", "raylog")


def boot_command(name: str) -> str:
    """Return the command of the unit that a host's setup has installed, with this environment's Python."""
    unit = (home(name) / ".raylog-ray/raylog-ray-boot.service").read_text(encoding="utf-8")
    (command,) = (line for line in unit.splitlines() if line.startswith("ExecStart="))
    return command.replace(f"ExecStart=/home/{USER}/venv/bin/python", sys.executable)


def write_config(
    server: S3Server,
    head: str = cluster.HEAD,
    workers: Sequence[str] = cluster.OTHERS,
    prefix: str = "ray-up",
    checkout: Path = PROJECT,
) -> Path:
    """The file for ``ray up``, from that of a checkout. The cluster's data is under ``prefix`` in the bucket."""
    config: dict[str, Any] = yaml.safe_load((checkout / "cluster.yaml").read_text(encoding="utf-8"))
    for key in _OF_A_CLOUD:
        del config[key]
    config["cluster_name"] = folder().name  # Ray has connections of that name in /tmp
    config["provider"] = {
        "type": "local",
        "head_ip": network.ADDRESSES[head],
        "worker_ips": [network.ADDRESSES[name] for name in workers],
    }
    config["auth"]["ssh_private_key"] = str(folder() / "key")
    text = yaml.safe_dump(config, width=1000)
    path = folder() / "cluster.yaml"
    path.write_text(text.replace("s3://my-raylog-bucket/raylog", f"'{server.store_url(prefix)}'"), encoding="utf-8")
    return path


def run(command: str, config: Path, *options: str, checkout: Path | None = None, ray: Path = _RAY) -> None:
    """``ray up``, ``down`` or ``exec``, by default in this checkout. Its output goes to a file in the hosts' folder."""
    output = folder() / f"ray-{command}.log"
    environment = {**os.environ, "TMPDIR": str(folder()), "RAY_USAGE_STATS_ENABLED": "0"}
    with output.open("ab") as out:
        subprocess.run(
            [ray, command, config, *options, *([] if command == "exec" else ["--yes"])],
            cwd=checkout or folder() / "project",
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=out,
            timeout=_UP_S_MAX,
            check=True,
        )


def forget() -> None:
    """Remove Ray's record of the machines, and what it leaves in /tmp, whatever the environment says."""
    for path in folder().glob("ray/cluster-*.state"):
        path.unlink()
    name = hashlib.sha256(folder().name.encode()).hexdigest()
    for path in Path("/tmp").glob(f"ray_ssh_*/{name[:10]}"):
        shutil.rmtree(path)
