"""Measures the free space on the disks of local buckets and WALs, and defines how much of it is reserved.

Produced records never use the reserve. It is kept for the operations that recover from a full disk: deleting topics and
records, copying live records out of their objects, restarting leader processes, and committing offsets.
"""

import errno
import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raylog.model.limits.units import MIB

NO_SPACE: Final = (errno.ENOSPC, errno.EDQUOT)
"""The error numbers for a full disk and an exhausted quota."""
_RESERVED_SHARE: Final = 0.05
_RESERVED_BYTES_MIN: Final = 32 * MIB
_RESERVED_BYTES_MAX: Final = 1024 * MIB
_SMALL_DISK_SHARE: Final = 0.25
"""The largest fraction of a very small disk that is reserved."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Room:
    free_bytes: int
    size_bytes: int
    writers: int = 1
    """The number of processes that write to the disk."""

    @property
    def reserved_bytes(self) -> int:
        share = min(max(int(_RESERVED_SHARE * self.size_bytes), _RESERVED_BYTES_MIN), _RESERVED_BYTES_MAX)
        return min(share, int(_SMALL_DISK_SHARE * self.size_bytes))

    @property
    def left_bytes(self) -> int:
        """The disk's free bytes, less the reserve that is kept for recovering from a full disk. Produced records may
        use only this much. It is negative if part of the reserve is in use."""
        return self.free_bytes - self.reserved_bytes

    @property
    def is_nearly_full(self) -> bool:
        """Whether producers may be waiting. They stop before the reserve, when their leader's share is too small."""
        return self.left_bytes < self.reserved_bytes

    @property
    def urgent_bytes(self) -> int:
        """How much may be copied in order to free a nearly full disk: what is free of the first half of the reserve."""
        return min(self.free_bytes, self.reserved_bytes) - self.reserved_bytes // 2


def room_on(folder: Path, *, writers: int = 1) -> Room | None:
    """Return the free space on the folder's disk, or None if it cannot be determined."""
    try:
        found = os.statvfs(folder)
    except OSError:
        return None
    return Room(free_bytes=found.f_bavail * found.f_frsize, size_bytes=found.f_blocks * found.f_frsize, writers=writers)


def write_unless_full(write: Callable[[], None]) -> bool:
    """Run a blocking write, and return False if it failed because the volume is full."""
    try:
        write()
    except OSError as error:
        if error.errno not in NO_SPACE:
            raise
        return False
    return True
