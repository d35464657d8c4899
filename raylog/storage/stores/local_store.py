"""The object store backend for a local folder or NFS. Objects are files and keys are paths. Several processes may share
one folder.

A put writes and syncs a temporary file, gives it its final name, and syncs the folder. Put-if-absent names the file
with ``link``, which fails if the name exists, and put uses ``rename``. So readers see a whole object or none, and an
object survives power loss once its put has returned. On ext4 on a virtual disk, the two syncs take 0.3 ms for a 4 KiB
file and 0.2 ms for its folder. A whole put takes 0.8 ms, or 0.5 ms each when many run concurrently.

Put-if-absent makes an existing object durable before it reports a conflict. The object may come from the caller's own
earlier attempt, which stopped before syncing the folder. The caller would then treat the conflict as a success. If the
earlier attempt tried to sync the folder and failed, the object is rewritten. A second sync would prove nothing, because
the kernel may have forgotten the failed write.

Blocking calls run in a small thread pool. A cancelled call may still take effect, so its buffers must not change
afterwards. Small ranges in the page cache are read on the event loop, because switching threads would double their
cost.

On a network mount, no call runs on the event loop. An NFS client caches names, even missing ones, so each lookup and
listing first asks the server whether the folder has changed.

No key may be the folder of another (``a`` and ``a/b``), because a file cannot also be a folder.
"""

import asyncio
import contextlib
import errno
import os
import stat
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from itertools import islice
from pathlib import Path
from typing import Final
from weakref import WeakValueDictionary

from raylog.model.errors import AlreadyExistsError, InvalidError, NotFoundError, RetryError
from raylog.model.runtime import system
from raylog.model.runtime.buffers import Buffer, total_bytes
from raylog.protocol.gather import FileRange, OpenFile
from raylog.storage.disk_room import NO_SPACE, Room, room_on
from raylog.storage.mounts import NetworkMount, is_deleted_file, network_mount, refresh_folder, refresh_listing
from raylog.storage.stores.durable_writer import DurableWriter
from raylog.storage.stores.local_files import (
    TempFolder,
    make_durable_folder,
    read_in_memory,
    read_range,
    sync_folder,
)
from raylog.storage.stores.object_store import ObjectMeta, Priority, check_key, is_key

BYPASS_BYTES_MIN: Final = 8 << 20
"""Smaller objects always go through the page cache, because they cost little and some consumers read them later."""
THROUGH_CACHE: Final = 8
"""After a read of a recent object, this many large objects go through the page cache. An active consumer renews the
count before it runs out, because its read plan ends sooner."""
_NEWEST: Final = 64


class CacheBypass:
    """Decides which objects of a local bucket bypass the page cache: large ones that are unlikely to be read soon.

    Consumers that keep up with the producers are served from the leader's memory, so cached pages would be wasted. A
    lagging consumer reads one object after another. So while recent objects are being read, new ones go through the
    page cache, where that consumer will find them.

    An instance tracks the objects that one process writes, and must be used from a single event loop.
    """

    def __init__(self) -> None:
        self._newest: dict[str, bool] = {}
        """The most recent large objects, and whether each bypassed the page cache."""
        self._through_left = 0

    def should_bypass(self, key: str, size_bytes: int) -> bool:
        """Decide whether to write this object without the OS page cache, and remember the decision. Large objects
        bypass the cache unless consumers have just been reading recently written ones."""
        if size_bytes < BYPASS_BYTES_MIN:
            return False
        goes_past = self._through_left == 0
        if not goes_past:
            self._through_left -= 1
        self._newest[key] = goes_past
        if len(self._newest) > _NEWEST:
            del self._newest[next(iter(self._newest))]
        return goes_past

    def expect_read(self, key: str) -> bool:
        """Record that a consumer is about to read the object. If it is a recent large one, the next few large objects
        are written through the page cache, because the consumer will probably read them too.

        Return False if this object was recently written without the page cache, and True otherwise.
        """
        went_past = self._newest.get(key)
        if went_past is not None:
            self._through_left = THROUGH_CACHE
        return not went_past


_STEP_BYTES: Final = 512 * 1024
_FILES_MAX: Final = 256
"""The maximum number of open files. Beyond it, readers fall back to ordinary reads."""
_UNUSED_S: Final = 1.0
"""An unreferenced file is closed between one and two of these intervals after its last use."""


class FileRanges:
    """Provides ranges of the bucket's files for sending directly to a socket (``raylog.protocol.gather``), if they are
    in the page cache.

    Residency is sampled with non-blocking one-byte reads (RWF_NOWAIT), which works because the kernel loads and evicts
    neighbouring pages together. If a page between two samples is missing, the send blocks on the disk, as in Kafka.

    Files stay open briefly, because a consumer returns within milliseconds and opening is the most expensive step. A
    deleted file occupies disk space until it is closed.

    An instance must be used from a single event loop.
    """

    def __init__(self) -> None:
        self._open: WeakValueDictionary[str, OpenFile] = WeakValueDictionary()
        self._used: dict[str, OpenFile] = {}
        """The files used since the timer last fired. ``_used_before`` has those of the interval before that."""
        self._used_before: dict[str, OpenFile] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._byte = bytearray(1)

    def range_in_memory(self, key: str, path: Callable[[], Path], start: int, length: int) -> FileRange | None:
        """Return a ``FileRange`` for sending part of the object ``key`` directly from the OS page cache. ``path`` is a
        function that returns the object's file path.

        Return None if the bytes are not cached, the file is too short, or too many files are open. Raises OSError if
        the file cannot be accessed.
        """
        file = self._open.get(key)
        if file is None:
            if not self._may_open():
                return None
            file = OpenFile(os.open(path(), os.O_RDONLY | os.O_CLOEXEC))
            self._open[key] = file
        self._keep_open(key, file)
        end = start + length
        if end > file.size_bytes or not self._is_in_memory(file.fd, start, end):
            return None
        return FileRange(file, start, length)

    def close_unused(self) -> None:
        """Close the files that were kept open for reuse. A file stays open while a ``FileRange`` still refers to it."""
        self._used_before.clear()
        self._used.clear()

    def _may_open(self) -> bool:
        if len(self._open) >= _FILES_MAX:
            self.close_unused()
        return len(self._open) < _FILES_MAX

    def _keep_open(self, key: str, file: OpenFile) -> None:
        self._used[key] = file
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(_UNUSED_S, self._expire_files)

    def _expire_files(self) -> None:
        self._timer = None
        self._used_before, self._used = self._used, {}
        if self._used_before:
            self._timer = asyncio.get_running_loop().call_later(_UNUSED_S, self._expire_files)

    def _is_in_memory(self, fd: int, start: int, end: int) -> bool:
        try:
            for position in range(start, end, _STEP_BYTES):
                system.read_cached(fd, self._byte, position)
            system.read_cached(fd, self._byte, end - 1)
        except BlockingIOError:
            return False
        return True


TEMP_FOLDER = ".raylog-tmp"
WAL_FOLDER = ".raylog-wal"
"""Holds the default WAL of a bucket that is a mount point (``raylog.storage.wals.default_wal``)."""
_HIDDEN: Final = (f"{TEMP_FOLDER}/", f"{WAL_FOLDER}/", f"{WAL_FOLDER}.draft/", "lost+found/")
"""The folders that hold no objects. Only root may read the last, which a volume's file system creates."""
_LIST_CHUNK = 1000
_INLINE_READ_BYTES_MAX = 1 << 20
"""The largest range that is read on the event loop. It takes 0.2 ms."""
_FOLDERS_KNOWN_MAX = 10_000
_WRONG_SETUP = frozenset(
    (
        errno.EACCES,
        errno.EPERM,
        errno.EROFS,
        errno.EEXIST,
        errno.ENOTDIR,
        errno.EISDIR,
        errno.ENAMETOOLONG,
        errno.EXDEV,
        errno.EOPNOTSUPP,
    )
)


class LocalStore:
    can_list_after = True

    def __init__(self, root: Path, *, threads: int = 8, is_direct: bool = False) -> None:
        """With ``is_direct``, large objects bypass the page cache unless they are likely to be read soon
        (``CacheBypass``)."""
        self._root = root.absolute()
        self.url = self._root.as_uri()
        self._is_direct = is_direct
        self._temp = TempFolder(self._root / TEMP_FOLDER)
        self._writer = DurableWriter()
        self._bypass = CacheBypass()
        self._threads = ThreadPoolExecutor(max_workers=threads, thread_name_prefix="local-store")
        self._scratch = memoryview(b"")
        """The buffer for reads on the event loop. Empty if the file system does not support them."""
        self._files: FileRanges | None = None
        # Folders that this process has made durable. This only saves work: a missing folder is made again.
        self._folders: set[Path] = set()
        self._unsynced: set[Path] = set()
        """Objects whose directory entries this process created but failed to sync."""
        self._mount: NetworkMount | None = None
        self._direct_flag = 0
        self._room: Room | None = None
        self._measuring: Future[None] | None = None

    @classmethod
    async def open(cls, root: Path, *, threads: int = 8, is_direct: bool = False) -> LocalStore:
        """Open the folder ``root`` as an object store. Create it if it is missing, and remove the temporary files that
        crashed processes have left. Raises InvalidError if the folder cannot be used as a bucket."""
        store = cls(root, threads=threads, is_direct=is_direct)
        try:
            await store._run(store._open)
        except BaseException:
            await store.close()  # after a cancellation, the thread may still be creating the folder
            raise
        return store

    async def put(self, key: str, body: Sequence[Buffer], *, priority: Priority = Priority.TAIL) -> None:
        await self._put(key, body, overwrite=True)

    async def put_if_absent(self, key: str, body: Sequence[Buffer], *, priority: Priority = Priority.WAL) -> None:
        await self._put(key, body, overwrite=False)

    async def get(
        self, key: str, *, start: int = 0, length: int | None = None, priority: Priority = Priority.TAIL
    ) -> bytes:
        return await self._read(key, start, length)

    @property
    def has_files(self) -> bool:
        return self._files is not None

    def file_range(self, key: str, start: int, length: int) -> FileRange | None:
        if self._files is None:
            return None
        try:
            return self._files.range_in_memory(key, lambda: self._path(key), start, length)
        except OSError:
            return None

    def expect_read(self, key: str) -> bool:
        return self._bypass.expect_read(key)

    async def head(self, key: str) -> ObjectMeta:
        return await self._run(lambda: self._head(key))

    async def list(self, prefix: str, *, start_after: str = "") -> AsyncIterator[ObjectMeta]:
        folder, _, _ = prefix.rpartition("/")
        if folder and (not is_key(folder) or prefix.startswith(_HIDDEN)):
            return
        walk = _walk(self._root / folder, f"{folder}/" if folder else "", prefix, start_after, is_nfs=self._is_nfs)
        while chunk := await self._run(lambda: list(islice(walk, _LIST_CHUNK))):
            for meta in chunk:
                yield meta

    async def delete(self, keys: Sequence[str]) -> None:
        await self._run(lambda: self._delete(keys))

    def room(self) -> Room | None:
        """Return the free space. On a network mount, return the last measurement, and start the next in a thread."""
        if self._mount is None:
            return room_on(self._root, writers=self._temp.writers())
        if self._measuring is None or self._measuring.done():
            with contextlib.suppress(RuntimeError):  # the store is closed
                self._measuring = self._threads.submit(self._measure_room)
        return self._room

    def _measure_room(self) -> None:
        self._room = room_on(self._root, writers=self._temp.writers()) or self._room

    @property
    def _is_nfs(self) -> bool:
        return self._mount is not None and self._mount.is_nfs

    def _refreshed(self, path: Path) -> Path:
        """Return ``path``, after discarding what an NFS client has cached about it if that is outdated."""
        if self._is_nfs:
            refresh_folder(path.parent)
        return path

    async def close(self) -> None:
        if self._files is not None:
            self._files.close_unused()
        await asyncio.to_thread(self._close)

    def _close(self) -> None:
        self._threads.shutdown()
        self._temp.close()

    async def _put(self, key: str, body: Sequence[Buffer], *, overwrite: bool) -> None:
        past_cache = self._is_direct and self.has_files and self._bypass.should_bypass(key, total_bytes(body))
        await self._run(lambda: self._put_now(key, body, overwrite=overwrite, past_cache=past_cache))

    async def _run[T](self, call: Callable[[], T]) -> T:
        try:
            return await asyncio.get_running_loop().run_in_executor(self._threads, call)
        except OSError as error:
            raise self._as_own_error(error) from error

    def _as_own_error(self, error: OSError) -> Exception:
        what = f"{error.strerror or error} ({error.filename})" if error.filename else str(error)
        if error.errno in _WRONG_SETUP:
            return InvalidError(
                f"The folder {self._root} cannot be used as a bucket: {what}; check its path, its permissions and "
                "that its file system has hard links."
            )
        if error.errno in NO_SPACE:
            return RetryError(f"The disk of the bucket {self._root} is full: enlarge it, or delete files there.")
        return RetryError(f"The folder {self._root} is unavailable: {what}.")

    def _open(self) -> None:
        if not self._root.exists():
            # Sync from the deepest existing ancestor, so that the new bucket's own directory entry is durable too.
            existing = next(parent for parent in self._root.parents if parent.exists())
            make_durable_folder(existing, self._root)
        self._mount = network_mount(self._root)
        self._direct_flag = 0 if self._mount is None else self._mount.direct_flag
        self._temp.open(self._direct_flag)
        if self._mount is not None:
            self._measure_room()
        elif self._temp.supports_cached_reads():
            self._scratch = memoryview(bytearray(_INLINE_READ_BYTES_MAX))
            self._files = FileRanges()

    def _path(self, key: str) -> Path:
        check_key(key)
        if (top := f"{key.partition('/')[0]}/") in _HIDDEN:
            raise InvalidError(f"The object key {key!r} is inside the store's own folder {top[:-1]}.")
        return self._root / key

    def _put_now(self, key: str, body: Sequence[Buffer], *, overwrite: bool, past_cache: bool) -> None:
        path = self._path(key)
        if overwrite or not self._refreshed(path).exists():
            with contextlib.suppress(FileExistsError):  # created since the check
                self._write(path, body, overwrite=overwrite, past_cache=past_cache)
                return
        self._ensure_durable(path)
        raise AlreadyExistsError(f"The object {key} already exists.")

    def _write(self, path: Path, body: Sequence[Buffer], *, overwrite: bool, past_cache: bool = False) -> None:
        temp = self._temp.new_path()
        fd = os.open(temp, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o644)
        try:
            try:
                self._writer.write(fd, body, past_cache=past_cache)
            finally:
                os.close(fd)
            try:
                self._name(temp, path, overwrite=overwrite)
            except FileNotFoundError:
                self._folders.discard(path.parent)
                self._name(temp, path, overwrite=overwrite)
        finally:
            temp.unlink(missing_ok=True)
        try:
            sync_folder(path.parent)
        except OSError:
            self._unsynced.add(path)
            raise
        self._unsynced.discard(path)

    def _ensure_durable(self, path: Path) -> None:
        """Ensure that an existing object survives power loss, regardless of which process wrote it."""
        try:
            if path in self._unsynced:
                self._write(path, [read_range(path, 0, None)], overwrite=True)
            else:
                sync_folder(path.parent)
        except FileNotFoundError:
            self._unsynced.discard(path)  # The object has since been deleted, so nothing relies on it.

    def _name(self, temp: Path, path: Path, *, overwrite: bool) -> None:
        if path.parent not in self._folders:
            try:
                make_durable_folder(self._root, path.parent)
            except FileExistsError as error:
                raise NotADirectoryError(errno.ENOTDIR, "an object has the name of this folder", str(path)) from error
            if len(self._folders) >= _FOLDERS_KNOWN_MAX:
                self._folders.clear()
            self._folders.add(path.parent)
        if overwrite:
            os.rename(temp, path)
        else:
            os.link(temp, path)

    async def _read(self, key: str, start: int, length: int | None) -> bytes:
        """Read a byte range of an object. A small range in the OS page cache is read on the event loop. Any other
        range, or one whose read fails there, is read in a thread. Raises NotFoundError."""
        path = self._path(key)
        if length and 0 < length <= len(self._scratch):
            with contextlib.suppress(OSError):
                if (found := read_in_memory(path, start, self._scratch[:length])) is not None:
                    return found

        def read() -> bytes:
            try:
                return read_range(self._refreshed(path), start, length, self._direct_flag)
            except (FileNotFoundError, IsADirectoryError, NotADirectoryError) as error:
                raise NotFoundError(f"There is no object {key}.") from error

        return await self._run(read)

    def _head(self, key: str) -> ObjectMeta:
        try:
            status = self._refreshed(self._path(key)).stat()
        except (FileNotFoundError, NotADirectoryError) as error:
            raise NotFoundError(f"There is no object {key}.") from error
        if not stat.S_ISREG(status.st_mode):
            raise NotFoundError(f"There is no object {key}.")
        return ObjectMeta(key=key, size=status.st_size, modified_ms=status.st_mtime_ns // 1_000_000)

    def _delete(self, keys: Sequence[str]) -> None:
        folders = set()
        for key in keys:
            path = self._path(key)
            if path.parent not in folders:
                self._refreshed(path)
            with contextlib.suppress(FileNotFoundError, NotADirectoryError):
                path.unlink()
            folders.add(path.parent)  # even if it was gone: an earlier attempt may not have synced that
        for folder in folders:
            with contextlib.suppress(FileNotFoundError, NotADirectoryError):
                sync_folder(folder)


def _walk(folder: Path, folder_key: str, prefix: str, start_after: str, *, is_nfs: bool) -> Iterator[ObjectMeta]:
    """Yield the objects under ``folder`` in key order. A subfolder sorts with a trailing slash, as its objects' keys
    do."""
    try:
        if is_nfs:
            refresh_listing(folder)
        with os.scandir(folder) as entries:
            children = sorted(
                (f"{folder_key}{entry.name}/" if entry.is_dir() else f"{folder_key}{entry.name}", entry)
                for entry in entries
                if not is_deleted_file(entry.name)
            )
    except FileNotFoundError, NotADirectoryError:
        return
    for key, entry in children:
        if key.endswith("/"):
            skipped = key < start_after and not start_after.startswith(key)
            if not skipped and key not in _HIDDEN and (key.startswith(prefix) or prefix.startswith(key)):
                yield from _walk(Path(entry.path), key, prefix, start_after, is_nfs=is_nfs)
        elif key.startswith(prefix) and key > start_after:
            try:
                status = entry.stat()
            except FileNotFoundError:
                continue  # It has been deleted since the folder was read.
            yield ObjectMeta(key=key, size=status.st_size, modified_ms=status.st_mtime_ns // 1_000_000)
