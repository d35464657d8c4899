"""Reads a release's files from the Git history."""

import re
import shutil
import subprocess
import sysconfig
from pathlib import Path

from tests.interop.pip_packages import installed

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
