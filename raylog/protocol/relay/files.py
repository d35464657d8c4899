"""The relay's interface to its file system, which the simulation and the benchmarks also implement."""

from asyncio import Future
from pathlib import Path
from typing import Final, Protocol

RING_SUFFIX: Final = ".ring"


class RelayFiles(Protocol):
    """Names are relative to the relay's folder. No call blocks, but its future may fail with OSError, or stay pending
    for any time. Reads see other nodes' completed writes."""

    block_bytes: int
    """A write starts at a multiple of this, and may overwrite the rest of its last block."""

    def create(self, name: str, size_bytes: int) -> Future[None]: ...

    def write(self, name: str, position: int, content: bytes) -> Future[None]: ...

    def read(self, name: str, position: int, size_bytes: int) -> Future[bytes]:
        """The result is shorter only at the end of the file."""
        ...

    def touch(self, name: str) -> Future[None]:
        """Mark a ring as in use, and close the files that have not been used since the previous call. Fails with
        FileNotFoundError if the ring has been deleted."""
        ...

    def remove(self, name: str) -> Future[None]: ...

    def remove_abandoned(self, own_name: str, age_s: float) -> Future[None]:
        """Remove the rings that were last in use ``age_s`` before this one, by the file server's clock."""
        ...

    def name_of(self, folder: Path) -> Future[str | None]:
        """Return the name of another folder, or None if it is on another file system."""
        ...

    def close(self) -> None: ...
