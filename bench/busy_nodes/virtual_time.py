"""Builds and calls virtual_time.c, whose first comment explains the method."""

import ctypes
import os
import shlex
import shutil
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from bench.busy_nodes.plan import Counts
from raylog.model.errors import InvalidError

_PRELOADED: Final = ctypes.CDLL(None)


def build(folder: Path) -> Path:
    """Compile the library, and return the path for ``LD_PRELOAD``."""
    compiler, library = shlex.split(os.environ.get("CC") or "cc"), folder / "virtual_time.so"
    if shutil.which(compiler[0]) is None:
        raise InvalidError(f"The C compiler '{compiler[0]}' was not found: install gcc or clang, or set CC.")
    source = Path(__file__).with_suffix(".c")
    subprocess.run([*compiler, "-O2", "-Wall", "-shared", "-fPIC", source, "-o", library, "-lm"], check=True)
    return library


def attach_clients(folder: Path, *, cpu: int, is_virtual: bool, clock_factor: float) -> None:
    """Create a cluster's clock and file systems, and bind this process and its future children to one CPU.

    Call it in the event loop's thread. This process's monotonic clock then runs ``clock_factor`` times as fast.
    """
    for name in ("nfs", "volume"):
        (folder / name).mkdir()
    (folder / "mounts").write_text(f"server:/ {folder / 'nfs'} nfs4 rw,hard,vers=4.1 0 0\n")
    os.sched_setaffinity(0, {cpu})
    if is_virtual:  # a woken process must not interrupt its sender, which on its own core would continue
        os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))
    _PRELOADED.attach_clients(bytes(folder), is_virtual, ctypes.c_double(clock_factor))


def attach_role(folder: Path, index: int, *, client_port: int = 0, round_trip_s: float = 0.0) -> None:
    """Start charging this process for its CPU time. Call it in the event loop's thread.

    ``round_trip_s`` is added to each operation on the file server.
    """
    _PRELOADED.attach_role(bytes(folder), index, client_port, ctypes.c_double(round_trip_s))


@contextmanager
def running_clock() -> Iterator[None]:
    """Let virtual time pass during a block. At other times, the cluster is paused, and uses no CPU time."""
    _PRELOADED.set_running(True)
    keeper = threading.Thread(target=_PRELOADED.keep_time, name="clock")
    keeper.start()
    try:
        yield
    finally:
        _PRELOADED.set_running(False)
        keeper.join()


def read_counts(index: int, pid: int) -> Counts:
    """Return a role's totals since its start."""
    _PRELOADED.read_count.restype = ctypes.c_double
    overhead_s, *others = (_PRELOADED.read_count(index, counter) for counter in range(len(Counts._fields)))
    return Counts(time.clock_gettime(~pid << 3 | 2) - overhead_s, *others)  # Linux's id of a process's CPU clock
