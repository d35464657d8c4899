"""Finds or builds the object storage servers that tests run.

A program that is not on the PATH is built on first use, through Go's module proxy or npm, and kept in ``.cache/``.
``python -m tests.harness.programs NAME...`` builds programs in advance. They are test tools only: Raylog does not link,
ship or depend on them.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

_CACHE = Path(__file__).parents[2] / ".cache"
_GCS_SOURCE = Path(__file__).parent / "gcs_server" / "main.go"


class NoProgramError(Exception):
    """The program cannot be built on this machine. The message names the missing prerequisite."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Program:
    title: str
    version: str
    path: str
    """The executable's path, relative to the build folder."""
    commands: Sequence[Sequence[str]]
    needs: str
    """The build's prerequisites, for error messages."""
    source: Path | None = None


_MINIO = "v0.0.0-20260212201848-7aac2a2c5b7c"
_FAKE_GCS = "v1.56.1"
_AZURITE = "3.38.0"
_PROGRAMS = {
    "minio": Program(
        title="MinIO",
        version=_MINIO,
        path="minio",
        commands=[["go", "install", f"github.com/minio/minio@{_MINIO}"]],
        needs="Go 1.27 or newer, and Go's module proxy",
    ),
    "gcs": Program(
        title="fake-gcs-server",
        version=_FAKE_GCS,
        path="gcs_server",
        commands=[
            ["go", "mod", "init", "gcs_server"],
            ["go", "get", f"github.com/fsouza/fake-gcs-server@{_FAKE_GCS}"],
            ["go", "install", "."],
        ],
        needs="Go 1.27 or newer, and Go's module proxy",
        source=_GCS_SOURCE,
    ),
    "azurite": Program(
        title="Azurite",
        version=_AZURITE,
        path="node_modules/.bin/azurite-blob",
        commands=[["npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", f"azurite@{_AZURITE}"]],
        needs="Node 26 or newer, and npm's registry",
    ),
}


def program(name: str) -> Path:
    """Return the path of ``minio``, ``gcs`` or ``azurite``.

    A missing program is built first, which takes minutes. Raise NoProgramError if the build fails.
    """
    wanted = _PROGRAMS[name]
    if installed := shutil.which(Path(wanted.path).name):
        return Path(installed)
    folder = _CACHE / name / wanted.version
    if not (folder / wanted.path).exists():
        _build(wanted, folder)
    return folder / wanted.path


def title(name: str) -> str:
    return _PROGRAMS[name].title


def is_there(name: str) -> bool:
    """Return whether the program is installed or already built."""
    wanted = _PROGRAMS[name]
    return shutil.which(Path(wanted.path).name) is not None or (_CACHE / name / wanted.version / wanted.path).exists()


def _build(wanted: Program, folder: Path) -> None:
    tool = wanted.commands[0][0]
    if shutil.which(tool) is None:
        raise NoProgramError(
            f"{wanted.title} is not here, and without '{tool}' it cannot be built: install {wanted.needs}."
        )
    print(f"building {wanted.title} {wanted.version}, which takes some minutes", file=sys.stderr, flush=True)
    unfinished = folder.with_name(f"{folder.name}.unfinished")
    shutil.rmtree(unfinished, ignore_errors=True)
    unfinished.mkdir(parents=True)
    if wanted.source:
        shutil.copy(wanted.source, unfinished)
    for command in wanted.commands:
        done = subprocess.run(
            command,
            cwd=unfinished,
            env={**os.environ, "GOBIN": str(unfinished), "CGO_ENABLED": "0"},
            stdout=sys.stderr,
            check=False,
        )
        if done.returncode:
            raise NoProgramError(
                f"{wanted.title} could not be built ('{' '.join(command[:2])}' ended with {done.returncode}): it needs "
                f"{wanted.needs}."
            )
    unfinished.rename(folder)  # atomic, so an interrupted build never appears complete


def main(names: Sequence[str]) -> int:
    try:
        for name in names:
            print(program(name))
    except NoProgramError as error:
        print(error, file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
