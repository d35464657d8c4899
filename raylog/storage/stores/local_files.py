"""The local store's blocking file operations: reading files, making folders durable, and cleaning up after crashes.

A process names its temporary files after a lock file, which it holds (flock) for as long as it runs. A process that
opens the store deletes all temporary files whose lock it can acquire, because their owner is dead. Unlike process ids,
locks also work across containers that share a folder.
"""

import contextlib
import errno
import fcntl
import os
import secrets
import stat
from itertools import count
from pathlib import Path

from raylog.model.runtime import system
from raylog.storage.mounts import is_deleted_file

_LOCK_SUFFIX = ".lock"


def read_range(path: Path, start: int, length: int | None, flags: int = 0) -> bytes:
    """Read ``length`` bytes from ``start``, or to the end of the file if ``length`` is None."""
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC | flags)
    try:
        status = os.fstat(fd)
        if not stat.S_ISREG(status.st_mode):
            raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), str(path))
        size = status.st_size
        wanted = max(0, size - start) if length is None else min(length, max(0, size - start))
        return read_at(fd, start, wanted)
    finally:
        os.close(fd)


def read_at(fd: int, position: int, length: int) -> bytes:
    """Read ``length`` bytes, or fewer at the end of the file. This takes one pread, except above Linux's limit of 2
    GiB."""
    parts: list[bytes] = []
    while length > 0 and (part := os.pread(fd, length, position)):
        parts.append(part)
        position += len(part)
        length -= len(part)
    return parts[0] if len(parts) == 1 else b"".join(parts)


def read_in_memory(path: Path, start: int, scratch: memoryview) -> bytes | None:
    """Read up to ``len(scratch)`` bytes from the page cache without blocking. Return None if any of them is not
    cached."""
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        try:
            count = system.read_cached(fd, scratch, start)
        except BlockingIOError:
            return None
        if count < len(scratch) and start + count < os.fstat(fd).st_size:
            return None  # the rest is on the disk
        return bytes(scratch[:count])
    finally:
        os.close(fd)


def sync_folder(path: Path) -> None:
    """Make the entries of the folder durable."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        system.sync_file(fd)
    finally:
        os.close(fd)


def make_durable_folder(root: Path, folder: Path) -> None:
    """Create ``folder`` and its ancestors below ``root``, and make their directory entries durable.

    Existing folders are synced too, because another process may have created one without syncing it yet. If a sync
    fails, the empty folders are removed so that a retry recreates them, because repeating a failed sync proves nothing.
    """
    folder.mkdir(parents=True, exist_ok=True)
    made = (folder, *folder.parents)[: len(folder.parts) - len(root.parts)]
    try:
        for each in made:
            sync_folder(each.parent)
    except OSError:
        with contextlib.suppress(OSError):  # stop at the first folder that is not empty
            for each in made:
                each.rmdir()
        raise


class TempFolder:
    """This process's temporary files in a folder that several processes share. ``open`` removes those that dead
    processes have left."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._owner = ""
        self._lock_fd = -1
        self._flags = os.O_RDWR | os.O_CLOEXEC
        self._numbers = count(1)

    def open(self, flags: int = 0) -> None:
        """Take this process's lock. ``flags`` are added whenever a lock file is opened."""
        self._flags |= flags
        self._path.mkdir(parents=True, exist_ok=True)
        self._owner = secrets.token_hex(8)
        lock = self._lock_path(self._owner)
        while not self._try_take(lock):
            # A sweeper saw the new file before we had locked it, and is removing it.
            pass
        self._sweep()

    def close(self) -> None:
        if self._lock_fd >= 0:
            self._lock_path(self._owner).unlink(missing_ok=True)
            os.close(self._lock_fd)
            self._lock_fd = -1

    def writers(self) -> int:
        """Return the number of processes that have the store open, including this one."""
        try:
            return max(1, sum(name.endswith(_LOCK_SUFFIX) for name in os.listdir(self._path)))
        except OSError:
            return 1

    def supports_cached_reads(self) -> bool:
        """Return whether the file system supports non-blocking reads from the page cache. NFS and macOS do not."""
        assert self._lock_fd >= 0, "the store is closed"
        try:
            system.read_cached(self._lock_fd, bytearray(1), 0)
        except BlockingIOError:
            return True
        except OSError:
            return False
        return True

    def new_path(self) -> Path:
        """Return a unique temporary path. This is thread-safe, because ``next`` on a count is atomic."""
        assert self._lock_fd >= 0, "the store is closed"
        return self._path / f"{self._owner}.{next(self._numbers)}"

    def _lock_path(self, owner: str) -> Path:
        return self._path / f"{owner}{_LOCK_SUFFIX}"

    def _try_take(self, lock: Path) -> bool:
        fd = os.open(lock, self._flags | os.O_CREAT, 0o644)
        fcntl.flock(fd, fcntl.LOCK_EX)
        if _is_file_at(fd, lock):
            self._lock_fd = fd
            return True
        os.close(fd)
        return False

    def _sweep(self) -> None:
        names = [name for name in os.listdir(self._path) if not is_deleted_file(name)]
        for owner in {name.partition(".")[0] for name in names} - {self._owner}:
            lock = self._lock_path(owner)
            try:
                fd = os.open(lock, self._flags)
            except FileNotFoundError:
                fd = -1  # The owner has closed the store, or another sweeper died halfway.
            try:
                if fd >= 0:
                    fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
                for name in names:
                    if name.startswith(f"{owner}.") and not name.endswith(_LOCK_SUFFIX):
                        (self._path / name).unlink(missing_ok=True)
                if fd >= 0 and _is_file_at(fd, lock):
                    lock.unlink(missing_ok=True)
            except BlockingIOError:
                continue  # The owner is still running.
            finally:
                if fd >= 0:
                    os.close(fd)


def _is_file_at(fd: int, path: Path) -> bool:
    """Return whether ``path`` still names the open file."""
    try:
        there = os.stat(path)
    except FileNotFoundError:
        return False
    here = os.fstat(fd)
    return (here.st_dev, here.st_ino) == (there.st_dev, there.st_ino)
