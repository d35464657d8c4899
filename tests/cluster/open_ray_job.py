"""Uses Ray without any setting for its authentication. test_plain_ray.py runs it with its own home and network."""

import os
import subprocess
import sys
from pathlib import Path

from raylog import cluster
from raylog.lab.command import raylog
from tests.harness.offline import ADDRESS

SMALL = ("--num-cpus=1", "--object-store-memory=80000000")


def start_node(*options):
    log = Path.home() / "ray.log"  # Ray's daemons would hold a pipe open
    with log.open("w") as out:
        command = [Path(sys.executable).with_name("raylog"), "ray", "start", *SMALL, *options]
        done = subprocess.run(command, stdout=out, stderr=out, check=False)
    assert done.returncode == 0, log.read_text()
    return log.read_text()


def without_token():
    output = start_node("--head", "--include-dashboard=false")
    assert "authentication is disabled" in output, output
    start_node(f"--address={ADDRESS}:6379")
    assert "not running" in raylog("status", f"--address={ADDRESS}:6379", check=False).stderr
    for _ in range(2):
        assert cluster.find() is None
        assert "RAY_AUTH_MODE" not in os.environ


def with_token():
    raylog("ray", "get-auth-token", "--generate")
    start_node("--head", "--include-dashboard=false")
    assert "not running" in raylog("status", "--address=auto", check=False).stderr
    (Path.home() / ".ray/auth_token").unlink()
    assert "is missing or wrong" in raylog("status", "--address=auto", check=False).stderr


if __name__ == "__main__":
    {"without": without_token, "with": with_token}[sys.argv[1]]()
