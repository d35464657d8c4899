"""File operations on one leader process's WAL folder. The interface is small, so that tests can simulate a disk that
loses unsynced writes.

Every implementation follows these rules:

- When ``create``, ``write_fence`` or ``write_owner`` returns, the file, its length and its name are durable.
- Until ``sync`` has returned, writes may be lost, partially and in any order.
- ``read_fence``, ``names`` and ``open`` show everything that other machines have made durable. On NFS, they bypass the
  client's caches, whatever the mount's options. Other file systems must show such changes when a file is opened.
- Calls block, may run in a worker thread, and raise ``OSError``. An unsafe mount is refused with ``RetryError``.
"""

import contextlib
import errno
import mmap
import os
import secrets
from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

from raylog.model.errors import RetryError
from raylog.model.runtime import system
from raylog.model.runtime.buffers import Buffer
from raylog.storage.gathered_write import write_at, write_piece
from raylog.storage.mounts import is_deleted_file, network_mount, refresh_folder, refresh_listing
from raylog.storage.stores.local_files import read_at, read_range, sync_folder
from raylog.storage.wals.wal_fence import OpenFence
from raylog.storage.wals.wal_format import FENCE_BYTES

FENCE_NAME = "fence"
_OWNER_NAME = "owner"
_NO_HARD_LINKS = (errno.EPERM, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOSYS)
_ASIDE = ".aside"
_ZERO_CHUNK = bytes(1 << 20)
_BLOCK_BYTES = 4096
"""Reads that bypass the page cache begin and end at multiples of this."""


class SegmentFile(Protocol):
    """One of a file WAL's fixed-length files, open for reading and writing."""

    name: str
    size_bytes: int

    def write(self, buffers: Sequence[Buffer], position: int) -> None: ...

    def sync(self) -> None: ...

    def read(self, position: int, length: int) -> bytes:
        """Read ``length`` bytes at ``position``. The result is shorter only at the end of the file."""
        ...

    def close(self) -> None: ...


class WalDisk(Protocol):
    url: str
    """The URL of the mount."""
    folder: Path
    is_remote: bool
    """Whether the folder may be on a network mount, where any call can hang. It is exact after ``exists``."""

    def exists(self) -> bool:
        """Return whether a WAL has ever been opened in this folder."""
        ...

    def names(self) -> list[str]:
        """Return the sorted names of the WAL's segment files, including those that were renamed so that recovery
        ignores them."""
        ...

    def create(self, name: str, size_bytes: int) -> SegmentFile:
        """Durably create a zero-filled WAL file of this size, and return it open."""
        ...

    def open(self, name: str) -> SegmentFile:
        """Open an existing WAL file, and sync any data that a crashed writer left in the page cache. Reads then return
        what is on the disk, not what is cached."""
        ...

    def set_aside(self, names: Sequence[str]) -> None:
        """Add the suffix ``.aside`` to these WAL files, so that later recoveries ignore them. Writers that have them
        open are unaffected. The rename is not synced, so a power loss may undo it."""
        ...

    def remove(self, names: Sequence[str]) -> None: ...

    def read_fence(self) -> bytes: ...

    def write_fence(self, position: int, mark: bytes) -> None:
        """Write a writer's encoded epoch, ``mark``, to the file that fences earlier writers. Create the folder and the
        file if necessary."""
        ...

    def read_owner(self) -> bytes | None:
        """Return the record of which cluster owns this WAL folder, or None if there is none."""
        ...

    def write_owner(self, record: bytes, *, replace: bool) -> bool:
        """Atomically record which cluster owns this WAL folder, creating the folder if necessary. Return False if a
        record exists and ``replace`` is false."""
        ...

    def close(self) -> None:
        """Close the fence file, if ``write_fence`` has left it open."""
        ...


def aside(name: str) -> str:
    """Return the name to which a WAL segment file is renamed so that recovery ignores it."""
    return name + _ASIDE


def is_set_aside(name: str) -> bool:
    return name.endswith(_ASIDE)


class PosixSegment:
    __slots__ = ("_fd", "name", "size_bytes")

    def __init__(self, fd: int, name: str) -> None:
        self._fd = fd
        self.name = name
        self.size_bytes = os.fstat(fd).st_size

    def write(self, buffers: Sequence[Buffer], position: int) -> None:
        write_at(self._fd, buffers, position)

    def sync(self) -> None:
        system.sync_data(self._fd)

    def read(self, position: int, length: int) -> bytes:
        return read_at(self._fd, position, length)

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1


class _SegmentOnDisk(PosixSegment):
    """A WAL file whose reads bypass the page cache (O_DIRECT)."""

    __slots__ = ()

    def read(self, position: int, length: int) -> bytes:
        skipped_bytes = position % _BLOCK_BYTES
        start = position - skipped_bytes
        wanted_bytes = skipped_bytes + length
        blocks_bytes = -(-wanted_bytes // _BLOCK_BYTES) * _BLOCK_BYTES
        with mmap.mmap(-1, blocks_bytes) as blocks:  # O_DIRECT also needs an aligned buffer
            done = 0
            with memoryview(blocks) as view:
                while done < len(view):
                    read_bytes = os.preadv(self._fd, [view[done:]], start + done)
                    done += read_bytes
                    if not read_bytes or read_bytes % _BLOCK_BYTES:
                        break  # the file's end
            return blocks[skipped_bytes : min(done, wanted_bytes)]


class _SegmentOnNfs(PosixSegment):
    """A WAL file on NFS, opened with O_DIRECT."""

    __slots__ = ()

    def write(self, buffers: Sequence[Buffer], position: int) -> None:
        # The client would send a WRITE for each buffer, and then a COMMIT. A single WRITE is synced by the server.
        write_piece(self._fd, [memoryview(b"".join(buffers))], position)


class PosixDisk:
    """Implements ``WalDisk`` in the folder ``{mount}/{name}``. The mount is never created, because its absence means
    that the volume is missing."""

    def __init__(self, mount: Path, name: str) -> None:
        self.mount = mount
        self.folder = mount / name
        self._fence = self.folder / FENCE_NAME
        self._owner = self.folder / _OWNER_NAME
        self.url = mount.absolute().as_uri()
        self.is_remote = True
        self._direct_flag: int | None = None
        self._open_fence: OpenFence | None = None

    def _inspect_mount(self) -> int:
        """Determine the kind of mount, and return ``_nfs_flag``. Each attempt to open the WAL repeats this, because the
        volume may be mounted late. Raises RetryError on an unsafe mount, so that the leader waits or moves."""
        found = network_mount(self.folder)
        if found is not None and found.wal_problem:
            raise RetryError(found.wal_problem)
        self.is_remote = found is not None
        self._direct_flag = 0 if found is None else found.direct_flag
        if self._direct_flag:
            refresh_folder(self.mount)
            refresh_folder(self.folder)
        return self._direct_flag

    @property
    def _nfs_flag(self) -> int:
        """O_DIRECT on NFS, and otherwise 0."""
        return self._inspect_mount() if self._direct_flag is None else self._direct_flag

    def exists(self) -> bool:
        self._inspect_mount()
        if not self.mount.is_dir():
            raise FileNotFoundError(errno.ENOENT, "the WAL's mount does not exist", str(self.mount))
        return self._fence.exists()

    def names(self) -> list[str]:
        if self._nfs_flag:
            refresh_listing(self.folder)
        names = sorted(os.listdir(self.folder))
        return [name for name in names if not (name.startswith((FENCE_NAME, _OWNER_NAME)) or is_deleted_file(name))]

    def create(self, name: str, size_bytes: int) -> PosixSegment:
        path = self.folder / name
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC | self._nfs_flag, 0o644)
        try:
            if self._nfs_flag:
                # Zeros would use the server's throughput, and reserve nothing if it compresses or copies on write.
                system.try_to_allocate(fd, size_bytes)
                os.ftruncate(fd, size_bytes)
            else:
                system.allocate(fd, size_bytes)
                _fill_with_zeros(fd, size_bytes)
            system.sync_file(fd)
            sync_folder(self.folder)
        except OSError:
            os.close(fd)
            path.unlink()
            raise
        return _SegmentOnNfs(fd, name) if self._nfs_flag else PosixSegment(fd, name)

    def open(self, name: str) -> PosixSegment:
        # Data that a crashed process left in the page cache must be synced before recovery relies on it. After a failed
        # sync the cache may differ from the disk, so reads bypass the cache. Without O_DIRECT, the whole file is
        # evicted from the cache instead, which takes milliseconds.
        path, flags = self.folder / name, os.O_RDWR | os.O_CLOEXEC
        kind: type[PosixSegment] = _SegmentOnDisk
        if self._nfs_flag:
            system.refresh_attributes(path)  # the cached length may be from the file's creation
        try:
            fd = os.open(path, flags | system.direct_io_flag())
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
            fd, kind = os.open(path, flags), PosixSegment
        try:
            system.sync_data(fd)
            if kind is PosixSegment:
                system.drop_from_cache(fd)
        except OSError:
            os.close(fd)
            raise
        return kind(fd, name)

    def set_aside(self, names: Sequence[str]) -> None:
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                (self.folder / name).rename(self.folder / aside(name))

    def remove(self, names: Sequence[str]) -> None:
        for name in names:
            (self.folder / name).unlink(missing_ok=True)
        sync_folder(self.folder)

    def read_fence(self) -> bytes:
        if self._open_fence is not None:
            return self._open_fence.read()
        fd = os.open(self._fence, os.O_RDONLY | os.O_CLOEXEC | self._nfs_flag)
        try:
            return os.pread(fd, FENCE_BYTES, 0)
        finally:
            os.close(fd)

    def write_fence(self, position: int, mark: bytes) -> None:
        # A retry rewrites the mark, because repeating only a failed sync would prove nothing. The folder and the file
        # are not recreated, because another new writer may be using them. That is safe: their names go through the file
        # system's journal, which stops working after a failure.
        self.folder.mkdir(exist_ok=True)
        self.close()
        is_new = not self._fence.exists()
        # O_DSYNC also keeps an NFS client from extending the write to the whole page, which would overwrite another
        # machine's mark.
        fd = os.open(self._fence, os.O_WRONLY | os.O_CREAT | os.O_DSYNC | os.O_CLOEXEC | self._nfs_flag, 0o644)
        try:
            if self._nfs_flag:
                self._open_fence = OpenFence(self._fence, self._nfs_flag)
                self._open_fence.register(is_new=is_new)
            os.pwrite(fd, mark, position)
            system.sync_file(fd)
        finally:
            os.close(fd)
        sync_folder(self.folder)
        sync_folder(self.mount)

    def read_owner(self) -> bytes | None:
        try:
            return read_range(self._owner, 0, None, self._inspect_mount())
        except FileNotFoundError:
            return None

    def write_owner(self, record: bytes, *, replace: bool) -> bool:
        self.folder.mkdir(exist_ok=True)
        draft = self._owner.with_suffix(f".{secrets.token_hex(8)}")
        try:
            with draft.open("xb") as file:
                file.write(record)
                file.flush()
                system.sync_file(file.fileno())
            if replace:
                draft.replace(self._owner)
            elif not _link_if_absent(draft, self._owner):
                return False
        finally:
            draft.unlink(missing_ok=True)
        sync_folder(self.folder)
        sync_folder(self.mount)
        return True

    def close(self) -> None:
        fence, self._open_fence = self._open_fence, None
        if fence is not None:
            fence.close()


def _link_if_absent(draft: Path, path: Path) -> bool:
    """Hard-link ``draft`` to ``path``, or return False if ``path`` exists. Without hard links, as on SMB, fall back to
    a check and a rename, which is not atomic."""
    try:
        os.link(draft, path)
    except FileExistsError:
        return False
    except OSError as error:
        if error.errno not in _NO_HARD_LINKS:
            raise
        if path.exists():
            return False
        draft.rename(path)
    return True


def _fill_with_zeros(fd: int, size_bytes: int) -> None:
    """Fill a preallocated file with zeros, so that the file system marks its blocks as written. Each chunk is synced
    separately, so that other files' syncs do not wait behind one large write.

    Otherwise each WAL commit would pay for marking its blocks. On ext4, committing 1 MiB would take 0.9 ms instead of
    0.55 ms, and 8 ms instead of 1 ms at the 99th percentile.
    """
    for position in range(0, size_bytes, len(_ZERO_CHUNK)):
        os.pwrite(fd, memoryview(_ZERO_CHUNK)[: size_bytes - position], position)
        system.sync_data(fd)
