"""Lets ``ray up`` install Raylog on the hosts for real, with pip and uv. Only sudo is a stand-in.

The hosts' network reaches no registry, so the wheels are downloaded before the run.
"""

import os
import subprocess
import sys
from collections.abc import Sequence
from functools import cache
from pathlib import Path

from tests.ci.steps import RELEASES
from tests.harness.s3_servers import S3Server
from tests.hosts import cluster, host, network, ray_up
from tests.hosts.enclosure import folder
from tests.interop.pip_packages import CACHE
from tests.package.python_mirror import write_mirror
from tests.released.sources import released_python

_WHEELS = CACHE / "node-wheels"
_PACKAGES = (".[cluster,registry,tables]", "hatchling", "mypy[mypyc]", "uv")
_SETTINGS = {
    "PIP_NO_INDEX": "1",
    "PIP_FIND_LINKS": str(_WHEELS),
    "PIP_DISABLE_PIP_VERSION_CHECK": "1",
    "PIP_COMPILE": "false",
    "UV_MANAGED_PYTHON": "1",  # the hosts also see this machine's Pythons
    "RAYLOG_COMPILED": "0",
    "CC": "no-compiler",  # the last release ignores RAYLOG_COMPILED=0 in its build
}


def last_python() -> Path:
    """Return the Python of an environment with the last release and its locked libraries."""
    return released_python(RELEASES[-1])


def download_wheels() -> None:
    """Download what the last release and this one install on a node."""
    for checkout, python in ((last_python().parents[1] / "source", last_python()), (host.PROJECT, sys.executable)):
        pip = [sys.executable, "-m", "pip", "--python", python, "download", "--quiet", "--dest", _WHEELS]
        command = [*pip, "--constraint=constraints.txt", *_PACKAGES]
        subprocess.run(command, cwd=checkout, env=os.environ | {"RAYLOG_COMPILED": "0"}, check=True)


def boot(server: S3Server, names: Sequence[str]) -> None:
    """Start hosts without Raylog, whose system Python is the last release's. uv fetches this one from a mirror."""
    system, downloads = last_python().resolve(), _python_mirror()
    variables = _SETTINGS | server.environment | {"UV_PYTHON_DOWNLOADS_JSON_URL": str(downloads)}
    for name in names:
        host.start(name, [_WHEELS, system.parents[1], downloads.parent])
        ray_up.prepare_hosts([name], real_pip=True)
        (ray_up.home(name) / "bin/python3").symlink_to(system)
        cluster.export(name, RAY_NODE_ZONE=network.ZONES[name], **variables)


@cache
def _python_mirror() -> Path:
    (folder() / "pythons").mkdir()
    return write_mirror(folder() / "pythons")
