"""Keeps a file WAL's fence open on NFS, so that the check after each commit is a single READ from the server.

Raylog never replaces a fence file, but an operator or a restore may. A writer that kept reading the former file would
not see its successor's epoch. Two rules prevent that:

- A writer looks the name up again before a check, unless it has done so within ``TRUST_S``.
- A writer records which file it holds, as an empty file named ``fence.<inode>``. A successor that finds the fence
  replaced waits for ``TRUST_S`` before it reads the segments.
"""

import errno
import math
import os
from pathlib import Path
from typing import Final

from raylog.model.runtime.clock import SystemClock, block
from raylog.storage.mounts import refresh_folder, refresh_listing
from raylog.storage.wals.wal_format import FENCE_BYTES

TRUST_S: Final = 2.0


class OpenFence:
    """One writer's view of the fence file. Calls block, and must not overlap."""

    def __init__(self, path: Path, direct_flag: int) -> None:
        self._path = path
        self._flags = os.O_RDONLY | os.O_CLOEXEC | direct_flag
        self._clock = SystemClock()
        self._fd = -1
        self._inode = -1
        self._trusted_until_s = -math.inf

    def register(self, *, is_new: bool) -> None:
        """Wait until no earlier writer relies on a replaced file, and record the current one. Call this before writing
        to the fence. ``is_new`` means that the caller has created it."""
        is_emptied = not self.read() and not is_new
        own = self._path.with_suffix(f".{self._inode}")
        refresh_listing(own.parent)
        recorded = [each for each in own.parent.glob(f"{self._path.name}.*") if each.suffix[1:].isdecimal()]
        if recorded == [own]:
            return
        if recorded or is_emptied:
            block(1.1 * TRUST_S)  # with a margin for the clocks' rates
        os.close(os.open(own, self._flags | os.O_CREAT, 0o644))
        for other in set(recorded) - {own}:
            other.unlink(missing_ok=True)

    def read(self) -> bytes:
        try:
            return self._read()
        except OSError as error:
            if error.errno != errno.ESTALE:
                raise
        self.close()
        return self._read()

    def close(self) -> None:
        fd, self._fd, self._inode, self._trusted_until_s = self._fd, -1, -1, -math.inf
        if fd >= 0:
            os.close(fd)

    def _read(self) -> bytes:
        if (now_s := self._clock.boottime()) >= self._trusted_until_s:
            refresh_folder(self._path.parent.parent)
            refresh_folder(self._path.parent)
            if self._path.stat().st_ino != self._inode:
                self.close()
                self._fd = os.open(self._path, self._flags)
                self._inode = os.fstat(self._fd).st_ino
            self._trusted_until_s = now_s + TRUST_S
        return os.pread(self._fd, FENCE_BYTES, 0)
