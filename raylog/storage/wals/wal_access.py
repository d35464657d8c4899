"""Finds out whether a node can use a file WAL's volume, for the controller (``controller.nodes.wal_watch``).

A leader times its own operations, and another process of a node probes the volume on request. Any call on a lost mount
may hang for good, so neither makes one on an event loop or in a shared thread pool.
"""

import os
import secrets
import threading
from collections.abc import Callable
from concurrent.futures import Future
from pathlib import Path
from typing import Final, NamedTuple

from raylog.model.errors import RetryError
from raylog.model.runtime import system
from raylog.model.runtime.clock import Clock
from raylog.storage.disk_room import write_unless_full
from raylog.storage.mounts import wal_mount_problem
from raylog.storage.wals.wal_disk import PosixDisk
from raylog.storage.wals.wal_pool import Offload

PROBE_S_MAX: Final = 1.5
"""A volume that takes longer to pass a probe counts as unusable."""


class TimedOffload:
    """An ``Offload`` that notices when its work hangs."""

    def __init__(self, offload: Offload, clock: Clock) -> None:
        self._offload = offload
        self._clock = clock
        self._pending_count = 0
        self._silent_since_s = 0.0

    @property
    def silent_s(self) -> float:
        """How long work has been pending without any of it completing, or 0 if none is pending."""
        return self._clock.monotonic() - self._silent_since_s if self._pending_count else 0.0

    async def __call__[T](self, work: Callable[[], T], /) -> T:
        if not self._pending_count:
            self._silent_since_s = self._clock.monotonic()
        self._pending_count += 1
        try:
            return await self._offload(work)
        finally:
            self._pending_count -= 1
            self._silent_since_s = self._clock.monotonic()

    def close(self) -> None:
        self._offload.close()


def is_usable(mount: Path, folder: str) -> bool:
    """Return whether the volume is safely mounted, accepts a write, and has the WAL in ``folder``, if any. Blocking.

    The folder tells the volume from its empty mount point. A full volume counts as usable, because it is full for all
    nodes.
    """
    try:
        if folder:
            PosixDisk(mount, folder).read_fence()
        write_unless_full(lambda: _write_probe(mount / f".probe-{secrets.token_hex(8)}"))
    except OSError, RetryError:
        return False
    return not wal_mount_problem(mount)


def _write_probe(path: Path) -> None:
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o644)
    try:
        system.sync_file(fd)
    finally:
        os.close(fd)
        path.unlink()


class _Probe(NamedTuple):
    began_s: float
    result: Future[bool]


class MountProbes:
    """Probes one volume, each time in a thread of its own. No further thread starts while one hangs."""

    def __init__(self, check: Callable[[str], bool], clock: Clock) -> None:
        """``check`` is ``is_usable`` for that volume."""
        self._check = check
        self._clock = clock
        self._probes: dict[str, _Probe] = {}

    def poll(self, folder: str) -> bool | None:
        """Return the result of a recent probe. Otherwise start one if necessary, and return None. Never blocks."""
        now_s = self._clock.monotonic()
        for name, probe in list(self._probes.items()):
            if now_s - probe.began_s > PROBE_S_MAX:
                if not probe.result.done():
                    return False
                del self._probes[name]
        if folder not in self._probes:
            result: Future[bool] = Future()
            threading.Thread(target=lambda: result.set_result(self._check(folder)), daemon=True).start()
            self._probes[folder] = _Probe(now_s, result)
        found = self._probes[folder].result
        return found.result() if found.done() else None
