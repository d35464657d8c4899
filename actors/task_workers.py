"""Keeps a Ray worker alive between batch tasks, so that the next task needs no new process.

Ray ends an idle worker immediately if its job has finished, as that of ``raylog start`` has, or if its node offers no
CPUs. It spares a worker that holds an object reference, so a task leaves one behind for a few minutes. The worker holds
no lease and no object meanwhile, so Ray's autoscaler still regards its node as idle.

Ray reuses a worker only for tasks of the same role, and spreads them over all such workers. A node therefore keeps no
more workers for a role than that role can use concurrently, and none for a leader that has stopped.
"""

import socket
import threading
import zlib
from collections.abc import Callable
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import BinaryIO, Final

from raylog.actors import ray_internals
from raylog.actors.role import RoleSetup
from raylog.model.ids import LeaderId
from raylog.model.runtime import system

_KEEP_S: Final = 300.0
"""How long a worker is kept after its latest task has started. By default, tables are written every minute."""
_POLL_INTERVAL_S: Final = 10.0
_POOL_SIZE_MAX: Final = 1024


class KeptWorker:
    """The reference that keeps this process alive, and its lock on one byte of its pool's range in a file."""

    def __init__(self, keep_s: float) -> None:
        self._keep_s = keep_s
        self._changing = threading.Lock()
        self._file: BinaryIO | None = None
        self._reference: object = None
        self._timer: threading.Timer | None = None
        self._first_s = inf

    def keep(
        self,
        folder: Path,
        pool: str,
        size: int,
        now_s: float,
        age_s_max: float = inf,
        has_role: Callable[[], bool] = lambda: True,
    ) -> bool:
        """Keep this process for ``keep_s`` from now, unless ``size`` others of the pool are kept. Return whether it is
        kept. It is released earlier once its first task is ``age_s_max`` old, or ``has_role`` returns False."""
        with self._changing:
            self._first_s = min(self._first_s, now_s)
            left_s = self._first_s + age_s_max - now_s
            if left_s <= 0:
                self._leave()
                return False
            self._file = self._file or _join(folder / "task-workers.lock", pool, size)
            if self._file is None:
                return False
            self._reference = self._reference or ray_internals.reference_to_nothing()
            if self._timer is not None:
                self._timer.cancel()
            self._start_timer(min(self._keep_s, left_s), has_role)
            return True

    def _start_timer(self, left_s: float, has_role: Callable[[], bool]) -> None:
        wait_s = min(left_s, _POLL_INTERVAL_S)
        self._timer = threading.Timer(wait_s, self._release_if_due, (left_s - wait_s, has_role))
        self._timer.daemon = True
        self._timer.start()

    def _release_if_due(self, left_s: float, has_role: Callable[[], bool]) -> None:
        with self._changing:
            if threading.current_thread() is not self._timer:  # just extended
                return
            if left_s > 0 and has_role():
                self._start_timer(left_s, has_role)
            else:
                self._leave()

    def _leave(self) -> None:
        if self._file is not None:
            self._file.close()
        self._file = self._reference = None


def _join(path: Path, pool: str, size: int) -> BinaryIO | None:
    """Return the file with a free byte of the pool locked, or None if the pool is full or the disk unusable."""
    first = zlib.crc32(pool.encode()) * _POOL_SIZE_MAX
    with suppress(OSError):
        file = path.open("ab")
        if any(system.try_lock_byte(file.fileno(), first + number) for number in range(min(size, _POOL_SIZE_MAX))):
            return file
        file.close()
    return None


_this_worker: Final = KeptWorker(_KEEP_S)


def keep_for_leader(setup: RoleSetup, leader_id: LeaderId) -> None:
    """Keep the calling task's worker for the leader's next task, while the leader listens on this node."""

    def is_running() -> bool:
        return any(map(_has_listener, setup.sockets_dir.glob(f"leader-{leader_id}.*.sock")))

    _keep(setup, f"leader-{leader_id}", setup.limits.compaction.jobs_max, is_running)


def _has_listener(path: Path) -> bool:
    """A socket's file outlives a killed process."""
    with suppress(OSError), socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        with suppress(BlockingIOError):  # its backlog is full
            probe.connect(str(path))
        return True
    return False


def keep_for_controller(setup: RoleSetup) -> None:
    """Keep the calling task's worker for the controller's next task. A table's committer uses one more for each CPU."""
    _keep(setup, "controller", 1 + system.usable_cpus())


def _keep(setup: RoleSetup, role: str, size: int, has_role: Callable[[], bool] = lambda: True) -> None:
    pool, age_s_max = f"{setup.node_id}/{role}", setup.limits.controller.task_worker_s_max
    _this_worker.keep(setup.run_dir, pool, size, setup.clock.monotonic(), age_s_max, has_role)
