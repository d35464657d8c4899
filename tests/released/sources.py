"""Reads a release's files from the Git history, and installs it."""

import fcntl
import os
import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

from tests.interop.pip_packages import CACHE, installed, output

ROOT = Path(__file__).resolve().parents[2]


class NoCommitError(SystemExit):
    """This clone lacks the commit. If uncaught, it ends the program with its message."""


def extract(commit: str, folder: Path, *paths: str) -> None:
    """Write these paths of the commit, or all its files, into a folder."""
    command = ["git", "archive", "--end-of-options", commit, *paths]
    archive = subprocess.run(command, cwd=ROOT, capture_output=True, check=False)
    if archive.returncode != 0:
        reason = archive.stderr.decode().strip()
        raise NoCommitError(f"Cannot read commit {commit} ({reason}): check its name, or run 'git fetch --unshallow'.")
    folder.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-x"], input=archive.stdout, cwd=folder, check=True)


def extract_server(commit: str, folder: Path) -> None:
    """Write all files of the commit and its locked kio, so that it can serve clients from this virtual environment.

    kio's releases rename fields, and a server then misreads requests. The first call for a version downloads it.
    """
    extract(commit, folder)
    (kio,) = re.findall(r"^kio==(.+)", (folder / "constraints.txt").read_text(), re.MULTILINE)
    shutil.copytree(installed("kio", kio, sysconfig.get_python_version()), folder, dirs_exist_ok=True)


def released_python(commit: str) -> Path:
    """Return the Python of a virtual environment in which the commit is installed as its users have it: with the Python
    of its image, and its locked libraries, including Ray. The first call builds it under ``.cache``.

    The environment's ``source`` folder has the commit's files. uv downloads a Python only from a configured mirror.
    """
    folder = CACHE / "released" / commit
    python, source, ready = folder / "bin/python", folder / "source", folder / "ready"
    folder.parent.mkdir(parents=True, exist_ok=True)
    with folder.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (ready.exists() and python.exists()):
            shutil.rmtree(folder, ignore_errors=True)
            extract(commit, source)
            version = re.findall(r"python:(3\.\d+)", (source / "deploy/Dockerfile").read_text())[0]
            downloads = () if "UV_PYTHON_INSTALL_MIRROR" in os.environ else ("--no-python-downloads",)
            uv = [sys.executable, "-m", "uv", "--quiet"]
            output([*uv, "venv", "--no-project", "--allow-existing", "--python", version, *downloads, str(folder)])
            locked = ("--constraint", str(source / "constraints.txt"))
            output(
                [*uv, "pip", "install", "--compile-bytecode", "--python", str(python), *locked, f"{source}[cluster]"]
            )
            ready.touch()
    return python
