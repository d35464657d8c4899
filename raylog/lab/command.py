"""Runs ``raylog`` command lines, as an operator would."""

import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from raylog.model.errors import RetryError

_MAIN: Final = ("-m", "raylog.cli.main")
RAYLOG: Final = (sys.executable, *_MAIN)
"""The command prefix that runs the CLI."""


def raylog(
    *arguments: str,
    env: Mapping[str, str] | None = None,
    timeout_s: float | None = None,
    check: bool = True,
    python: str = sys.executable,
) -> subprocess.CompletedProcess[str]:
    """Run a ``raylog`` command in ``env`` (default: this process's environment). If it fails and ``check`` is true,
    raise RetryError with its last line of output."""
    done = subprocess.run(
        [python, *_MAIN, *arguments],
        env=env,
        capture_output=True,
        text=True,
        timeout=timeout_s,
        check=False,
    )
    if check and done.returncode != 0:
        raise RetryError(f"'raylog {arguments[0]}' failed: {last_line(done.stderr or done.stdout)}")
    return done


def start_raylog(*arguments: str, output: Path, env: Mapping[str, str]) -> subprocess.Popen[bytes]:
    """Start a ``raylog`` command in the background, logging to ``output``. ``env`` extends this process's
    environment."""
    with output.open("ab") as out:
        return subprocess.Popen(
            [*RAYLOG, *arguments],
            env={**os.environ, **env},
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=out,
        )


def last_line(text: str) -> str:
    return (text.strip().splitlines() or ["no output"])[-1]
