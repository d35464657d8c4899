"""Runs functions as Ray tasks, through a driver in a child process (actors/sweep_driver.py).

The caller cannot be the driver. Ray reads its access settings on import, which a notebook may have done already, and it
ends a driver whose cluster has failed, which would lose the finished runs.
"""

import os
import pickle
import signal
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import contextmanager, suppress
from multiprocessing.connection import Connection, Pipe
from typing import IO

from raylog.lab.command import last_line
from raylog.lab.guardian import guarded
from raylog.model.errors import InvalidError, RetryError


def run_tasks[T](
    calls: Sequence[Callable[[], T]], address: str | None, jobs: int | None, note: Callable[[str], None]
) -> Generator[tuple[int, T | None, str]]:
    """Yield each call's index with its value or its error, as the calls finish. Closing the generator ends all tasks.

    The calls are pickled together, so what they share travels once. Without ``address``, they run on a private Ray.
    Raises InvalidError if Ray cannot be started or joined, and RetryError if it fails later.
    """
    request = (address, jobs, len(calls), pickle.dumps(list(calls)))
    with tempfile.TemporaryFile() as log, _driver(log) as driver:
        try:
            driver.send(request)
            match driver.recv():
                case "refused", reason:
                    raise InvalidError(reason)
                case "ready", 0:
                    note("The Ray cluster has no CPUs, so the runs wait until it gets some.")
                case "ready", cpus:
                    note(f"Ray is ready, and runs up to {min(cpus, jobs or cpus)} at a time.")
            for _ in calls:
                yield driver.recv()[1:]
        except EOFError, ConnectionError:
            log.seek(0)
            reason = last_line(log.read().decode(errors="replace")).removeprefix("raylog: ")
            raise RetryError(f"Ray stopped during the sweep ({reason}): see its logs under /tmp/ray.") from None


@contextmanager
def _driver(log: IO[bytes]) -> Iterator[Connection]:
    ours, theirs = Pipe()
    with ours, theirs, guarded(f"sweep-{uuid.uuid4().hex}") as mark:
        process = subprocess.Popen(
            [sys.executable, "-P", "-m", "raylog.actors.sweep_driver", str(theirs.fileno())],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            pass_fds=[theirs.fileno()],
            env={**os.environ, **mark, "PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path))},
            start_new_session=True,  # Ctrl-C must not make runs look as if they had failed
        )
        try:
            theirs.close()
            yield ours
        finally:
            with suppress(OSError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
