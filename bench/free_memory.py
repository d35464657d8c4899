"""Free memory made alike for all that is measured.

A virtual machine's host may take back memory that is free there (free page reporting, in the Linux documentation's
``mm/free_page_reporting.rst``), a part of it every two seconds. Whoever needs it next waits for the host: 2.5 s of processor time
a GB here, ten times what the copying into it takes. The first server of a round got what had just been given up and its
neighbour what had been free for long: one of three rounds had half the rate, whichever server's it was.

While the host takes memory back, the disk may stand still for 0.1 s every two seconds. Then it is that which shows in a p99.
"""

import mmap
import os
import time
from pathlib import Path

import psutil

_SHARE_MAX = 0.5
"""Of the memory that is free: what others have in the page cache stays."""
_PIECE_BYTES = 64 << 20
_QUIET_S = 5.0
_STALL_S = 0.02
_SYNCS_PAUSE_S = 0.005
_LOOK_S = 1.0
_BUSY_CORES = 0.5


def touch(size_bytes: int) -> None:
    """Take so much memory from the system, write to each page of it, and give it back."""
    size_bytes = min(size_bytes, int(psutil.virtual_memory().free * _SHARE_MAX))
    flags = mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | mmap.MAP_POPULATE
    pieces = [mmap.mmap(-1, _PIECE_BYTES, flags=flags) for _ in range(size_bytes // _PIECE_BYTES)]
    for piece in pieces:
        piece.close()


def wait_until_quiet(folder: Path, seconds_max: float) -> None:
    """Return when the folder's disk has not stood still and no core was busy for five seconds, or after ``seconds_max``. A server
    starts its spare processes some seconds after it is ready."""
    quiet_since = looked = started = time.perf_counter()
    psutil.cpu_percent(percpu=True)
    path = folder / "quiet"
    with path.open("wb", buffering=0) as file:
        while (began := time.perf_counter()) - quiet_since < _QUIET_S and began - started < seconds_max:
            file.write(b"x")
            os.fdatasync(file.fileno())
            ended = time.perf_counter()
            if ended - began > _STALL_S:
                quiet_since = ended
            if ended - looked > _LOOK_S:
                looked = ended
                if sum(psutil.cpu_percent(percpu=True)) > 100 * _BUSY_CORES:
                    quiet_since = ended
            time.sleep(_SYNCS_PAUSE_S)
    path.unlink()
