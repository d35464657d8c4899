"""Raylog's version. Each commit builds a different one, because pip does not replace a package by the same version.

The build loads this file before anything is installed, so it imports only the standard library.
"""

import hashlib
import subprocess
from pathlib import Path
from typing import Final

RELEASE: Final = "0.7.0"
_ROOT: Final = Path(__file__).resolve().parents[1]
_PACKAGES: Final = ("raylog", "actors", "gateway", "controller")


def is_checkout() -> bool:
    """Return whether the running code is in a source folder, rather than installed from a wheel."""
    return (_ROOT / "hatch_build.py").exists()


def installed_version() -> str:
    """Return the version of the running code, such as ``0.7.0+1798591592.gb1ef75c4``."""
    from importlib.metadata import version

    # A checkout's metadata is as old as its virtual environment.
    return source_version() if is_checkout() else version("raylog")


def source_version(root: Path = _ROOT) -> str:
    """Return the release number, followed by the Unix time and hash of the commit.

    A hash of the source files follows if they differ from the commit, and replaces it if the commit is unknown. An
    unmodified commit with the release's tag has the number alone, as PyPI requires. A wheel that is built from a source
    archive takes the archive's version instead.
    """
    commit = _git(root, "log", "-1", "--no-show-signature", "--abbrev=8", "--format=%ct.g%h")
    if commit and not _git(root, "status", "--porcelain", "--", *_PACKAGES):
        is_tagged = _git(root, "tag", "--points-at=HEAD", "--list", f"v{RELEASE}")
        is_release = is_tagged and not _git(root, "status", "--porcelain", "--untracked-files=no")
        return RELEASE if is_release else f"{RELEASE}+{commit}"
    digest = hashlib.sha256()
    for file in sorted(file for package in _PACKAGES for file in (root / package).rglob("*")):
        if file.is_file() and "__pycache__" not in file.parts:
            digest.update(file.relative_to(root).as_posix().encode() + b"\0" + file.read_bytes())
    return f"{RELEASE}+{commit}{'.' if commit else ''}src{digest.hexdigest()[:8]}"


def _git(root: Path, *arguments: str) -> str:
    """Return Git's output, or an empty string if Git is missing or ``root`` is not the top of a repository."""
    command = ["git", f"--git-dir={root / '.git'}", *arguments]
    try:
        return subprocess.check_output(command, cwd=root, text=True, stderr=subprocess.DEVNULL).strip()
    except (OSError, subprocess.CalledProcessError):
        return ""
