"""Decides which flushed bytes of a recycled WAL segment to overwrite with zeros.

Zeroing every retired segment would double the WAL's writes, although a busy WAL soon overwrites them anyway. So only
bytes that have outlived two sweeps (``FileWal.sweep``) are zeroed.
"""

from dataclasses import dataclass
from typing import Final

CHUNK_BYTES: Final = 1 << 20
"""How much is zeroed and synced at a time, which bounds the delay for a commit."""
_SWEEPS_MAX: Final = 2


@dataclass(slots=True)
class Residue:
    """The flushed content of one file. Each use of the file writes from its start."""

    end: int = 0
    """The file has only zeros from this position."""
    recent_end: int = 0
    """The bytes before this position were retired after the last sweep."""
    sweeps: int = 0
    """The number of sweeps that the oldest bytes have outlived."""

    def add(self, used_bytes: int) -> None:
        """Note that the file was retired with this much new content."""
        self.recent_end = used_bytes
        if used_bytes >= self.end:
            self.end, self.sweeps = used_bytes, 0

    def age(self) -> None:
        self.sweeps, self.recent_end = self.sweeps + 1, 0

    @property
    def due(self) -> range:
        """The positions to zero next, which may be none."""
        start = max(self.recent_end, self.end - CHUNK_BYTES) if self.sweeps >= _SWEEPS_MAX else self.end
        return range(start, self.end)

    def zeroed(self, chunk: range) -> None:
        self.end = chunk.start
        if self.end <= self.recent_end:
            self.sweeps = 0
