"""Runs a cluster file's file synchronisation and setup commands as Ray does, with a folder as each node's home."""

import os
import subprocess
from pathlib import Path

from ray.autoscaler._private.util import prepare_config
from ray.autoscaler.v2.instance_manager.config import AutoscalingConfig

from tests.harness import offline_node

_HOME = "/home/ubuntu"


class Node:
    def __init__(self, cluster, home, *, real_pip=False):
        self.config, self.home = prepare_config(cluster), home
        offline_node.prepare(home, real_pip=real_pip)
        (home / ".bashrc").write_text("return\n")

    def upload(self, checkout):
        (target,) = (target for target, source in self.config["file_mounts"].items() if source == ".")
        self._copy(checkout, target)

    def upload_token(self, file):
        (target,) = (target for target, source in self.config["file_mounts"].items() if source == "~/.ray/auth_token")
        self._copy(file, target)
        self._copy(file, f"{_HOME}/.ray/auth_token")  # Ray's own upload

    def set_up_as_head(self, checkout):
        self.upload(checkout)
        for command in self.config["head_setup_commands"]:
            self.run(command)

    def set_up_as_worker(self, head):
        for path in (*head.config["file_mounts"], *head.config["cluster_synced_files"]):
            if (source := head.home / Path(path).relative_to(_HOME)).exists():
                self._copy(source, path)
        *_, node_type = self.config["available_node_types"]
        for command in AutoscalingConfig(self.config, skip_content_hash=True).get_worker_setup_commands(node_type):
            self.run(command)

    def run(self, command):
        inherited = {name: value for name, value in os.environ.items() if name not in ("PYTHONPATH", "RAYLOG_COMPILED")}
        own = {"HOME": str(self.home), "PATH": f"{self.home}/bin:{os.environ['PATH']}"}
        pip = {"XDG_CONFIG_HOME": str(Path.home() / ".config"), "XDG_CACHE_HOME": str(Path.home() / ".cache")}
        shell = ["bash", "-c", f"source ~/.bashrc; {command}"]
        return subprocess.check_output(shell, cwd=self.home, env=pip | inherited | own, text=True)

    def _copy(self, source, target):
        excluded = [f"--exclude={pattern}" for pattern in self.config["rsync_exclude"]]
        target = self.home / Path(target).relative_to(_HOME)
        target.parent.mkdir(exist_ok=True)
        subprocess.run(["rsync", "-aI", *excluded, f"{source}/" if source.is_dir() else source, target], check=True)
