"""Implements ``RelayFiles`` in a mounted folder.

Files stay open with O_DIRECT. On NFS, an operation then takes one round trip, bypasses the client's cache and earns no
delegation. Every call runs in a thread, even ``close``, because it hangs for as long as the server is silent.
"""

import asyncio
import errno
import mmap
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from raylog.model.runtime import system
from raylog.model.runtime.threads import Threads
from raylog.protocol.gather import OpenFile
from raylog.protocol.relay.files import RING_SUFFIX

_THREADS_MAX: Final = 24
_BLOCK_BYTES: Final = 4096
_KEPT_BUFFER_BYTES: Final = 2 << 20
_RINGS: Final = f"*{'[0-9a-f]' * 16}{RING_SUFFIX}"
"""Matches the random part of a name too, because other programs may share the folder."""


class FolderFiles:
    """The folder is never created, because its absence means that the file system is not mounted."""

    block_bytes = _BLOCK_BYTES

    def __init__(self, folder: Path) -> None:
        self._folder = Path(os.path.normpath(folder))  # as when a file is opened, so that all calls agree on `..`
        self._run = Threads("relay", _THREADS_MAX, keeps_tracebacks=False)  # a traceback could hold an open file
        self._local = threading.local()
        self._open: dict[tuple[str, int], OpenFile] = {}
        self._unused: dict[tuple[str, int], OpenFile] = {}

    def create(self, name: str, size_bytes: int) -> asyncio.Future[None]:
        return self._run(self._create, name, size_bytes)

    def write(self, name: str, position: int, content: bytes) -> asyncio.Future[None]:
        return self._run(self._write, name, position, content)

    def read(self, name: str, position: int, size_bytes: int) -> asyncio.Future[bytes]:
        return self._run(self._read, name, position, size_bytes)

    def touch(self, name: str) -> asyncio.Future[None]:
        return self._run(self._touch, name)

    def remove(self, name: str) -> asyncio.Future[None]:
        return self._run(self._remove, name)

    def remove_abandoned(self, own_name: str, age_s: float) -> asyncio.Future[None]:
        return self._run(self._remove_abandoned, own_name, age_s)

    def name_of(self, folder: Path) -> asyncio.Future[str | None]:
        return self._run(self._name_of, folder)

    def close(self) -> None:
        self._run(self._close_files)
        self._run.close()

    def _create(self, name: str, size_bytes: int) -> None:
        file = self._open_direct(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL)
        try:
            os.ftruncate(file.fd, size_bytes)
        except OSError:
            (self._folder / name).unlink()
            raise
        self._open[name, os.O_WRONLY] = file

    def _write(self, name: str, position: int, content: bytes) -> None:
        blocks = self._blocks(len(content))
        blocks[: len(content)] = content
        blocks[len(content) :] = bytes(len(blocks) - len(content))  # the buffer may hold records from a read
        if self._transfer(os.pwritev, (name, os.O_WRONLY), blocks, position) < len(content):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def _read(self, name: str, position: int, size_bytes: int) -> bytes:
        start = position % _BLOCK_BYTES
        blocks = self._blocks(start + size_bytes)
        read_bytes = self._transfer(os.preadv, (name, os.O_RDONLY), blocks, position - start)
        return bytes(blocks[start : min(read_bytes, start + size_bytes)])

    def _transfer(self, call: Callable[..., int], key: tuple[str, int], blocks: memoryview, position: int) -> int:
        file = self._open[key] = self._open.get(key) or self._unused.pop(key, None) or self._open_direct(*key)
        try:
            return call(file.fd, [blocks], position)
        except OSError:
            self._open.pop(key, None)  # its handle may be stale
            raise

    def _blocks(self, size_bytes: int) -> memoryview:
        """Return an aligned buffer of whole blocks, which O_DIRECT needs on a local disk."""
        size_bytes += -size_bytes % _BLOCK_BYTES
        if size_bytes > _KEPT_BUFFER_BYTES:
            return memoryview(mmap.mmap(-1, size_bytes))
        if not hasattr(self._local, "buffer"):
            self._local.buffer = mmap.mmap(-1, _KEPT_BUFFER_BYTES)
        return memoryview(self._local.buffer)[:size_bytes]

    def _open_direct(self, name: str, flags: int) -> OpenFile:
        path = os.path.normpath(self._folder / name)
        try:
            return OpenFile(os.open(path, flags | system.direct_io_flag(), 0o644))
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
        return OpenFile(os.open(path, flags & ~os.O_EXCL, 0o644))

    def _touch(self, name: str) -> None:
        self._unused, self._open = self._open, {}
        os.utime(self._folder / name)

    def _remove(self, name: str) -> None:
        self._close_files()  # NFS would keep an open file under another name
        (self._folder / name).unlink(missing_ok=True)

    def _remove_abandoned(self, own_name: str, age_s: float) -> None:
        before_s = (self._folder / own_name).stat().st_mtime - age_s
        for path in self._folder.glob(_RINGS):
            with suppress(OSError):  # another process may be removing it
                if path.stat().st_mtime < before_s:
                    path.unlink()

    def _name_of(self, folder: Path) -> str | None:
        return os.path.relpath(folder, self._folder) if folder.stat().st_dev == self._folder.stat().st_dev else None

    def _close_files(self) -> None:
        self._open, self._unused = {}, {}
