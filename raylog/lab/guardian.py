"""Kills the processes of a lab's Ray cluster. They are detached, so a marker environment variable identifies them.

The guardian process, ``python -m raylog.lab.guardian MARK``, cleans up even if the lab is killed. It waits for EOF on
its standard input, a pipe that only the lab's process holds open.
"""

import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator, Mapping
from typing import Final

import psutil

from raylog.model.runtime import system

MARK_VARIABLE: Final = "RAYLOG_LAB_RAY"


def marked(mark: str) -> Iterator[psutil.Process]:
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error):
            is_marked = system.has_environment_variable(process.pid, MARK_VARIABLE, mark)
            if is_marked and process.status() != psutil.STATUS_ZOMBIE:
                yield process


def kill_marked(mark: str) -> None:
    """Send SIGKILL to all processes whose environment sets ``MARK_VARIABLE`` to ``mark``, until none is left."""
    while left := list(marked(mark)):
        for process in left:
            with contextlib.suppress(psutil.Error):
                process.kill()
        psutil.wait_procs(left, timeout=10)


def start_guardian(mark: str) -> subprocess.Popen[bytes]:
    """Start a watchdog process that cleans up after the caller.

    The watchdog waits until the caller dies or closes the watchdog's standard input. It then kills every process whose
    environment sets ``MARK_VARIABLE`` to ``mark``, and exits.
    """
    # A separate session keeps Ctrl-C from killing the guardian before it has cleaned up.
    return subprocess.Popen(
        [sys.executable, "-m", "raylog.lab.guardian", mark], stdin=subprocess.PIPE, start_new_session=True
    )


@contextlib.contextmanager
def guarded(name: str) -> Iterator[Mapping[str, str]]:
    """Ensure that child processes are killed when the context exits or this process dies.

    Yields environment variables to pass to the children, by which a watchdog process finds them. ``name`` must be
    unique per context.
    """
    mark = f"{os.getpid()}-{name}"
    guardian = start_guardian(mark)
    try:
        yield {MARK_VARIABLE: mark}
    finally:
        guardian.communicate()


if __name__ == "__main__":
    sys.stdin.buffer.read()
    kill_marked(sys.argv[1])
