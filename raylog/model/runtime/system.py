"""Every call that differs between operating systems or between builds of Python. The rest of Raylog uses only portable
calls.

- Linux has all optimisations, with any build of Python. Builds for old C libraries, such as conda-forge's, lack
  ``os.memfd_create``, the file seals and ``os.RWF_NOWAIT``, so those go through ``ctypes``.
- On macOS an optimisation does nothing, or raises OSError so that the caller takes its slower path. Durability and the
  detection of pauses use macOS's own equivalents.

psutil is imported where it is used, because every command imports this module.
"""

import asyncio
import ctypes
import errno
import fcntl
import os
import platform
import re
import resource
import select
import socket
import struct
import sys
import termios
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

_IS_LINUX: Final = sys.platform.startswith("linux")
_os: Any = os
_select: Any = select
"""Untyped aliases of ``os`` and ``select``, so that the type checker accepts calls that exist on only some systems."""

# Linux's constants. They are the same on x86-64 and Arm.
_AT_FDCWD, _AT_STATX_FORCE_SYNC = -100, 0x2000
_CLOCK_BOOTTIME: Final = 7
_F_ADD_SEALS: Final = 1033
_F_SEAL_SEAL, _F_SEAL_SHRINK, _F_SEAL_GROW = 1, 2, 4
_MFD_CLOEXEC, _MFD_ALLOW_SEALING = 1, 2
_PR_SET_NAME: Final = 15
_RWF_NOWAIT: Final = 8
_STATX_BASIC_STATS, _STATX_BYTES = 0x7FF, 256
_SYNC_FILE_RANGE_WRITE: Final = 2

_MACOS_OPEN_MAX: Final = 10240
_UNSUPPORTED: Final = frozenset({errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL})


# Linux's C library

_LIBRARY: Final = ctypes.CDLL(None, use_errno=True) if _IS_LINUX else None


def _linux_function(name: str, *argument_types: Any, result_type: Any = ctypes.c_int) -> Callable[..., int]:
    """Return a Python wrapper for a function of Linux's C library. The wrapper raises OSError if the call fails, with
    ENOSYS if this system lacks the function."""
    function = getattr(_LIBRARY, name, None)
    if function is not None:
        function.argtypes, function.restype = argument_types, result_type

    def call(*arguments: object) -> int:
        if function is None:
            raise OSError(errno.ENOSYS, f"This system has no {name}")
        while (result := int(function(*arguments))) < 0:
            if (code := ctypes.get_errno()) != errno.EINTR:
                raise OSError(code, os.strerror(code))
        return result

    return call


_int, _offset, _IoVector = ctypes.c_int, ctypes.c_int64, ctypes.c_size_t * 2
_fallocate: Final = _linux_function("fallocate", _int, _int, _offset, _offset)
_malloc_trim: Final = _linux_function("malloc_trim", ctypes.c_size_t)
_memfd_create: Final = _linux_function("memfd_create", ctypes.c_char_p, ctypes.c_uint)
_prctl: Final = _linux_function("prctl", _int, ctypes.c_char_p)
_preadv2: Final = _linux_function("preadv2", _int, _IoVector, _int, _offset, _int, result_type=ctypes.c_ssize_t)
_statx: Final = _linux_function("statx", _int, ctypes.c_char_p, _int, ctypes.c_uint, ctypes.c_char_p)
_sync_file_range: Final = _linux_function("sync_file_range", _int, _offset, _offset, ctypes.c_uint)


# Time

BOOT_CLOCK: Final[int] = _CLOCK_BOOTTIME if _IS_LINUX else time.CLOCK_MONOTONIC_RAW
"""The clock that keeps counting while the machine is suspended. On macOS this is ``mach_continuous_time``."""


# Durability


def sync_file(fd: int) -> None:
    """Make a file or a folder durable, with all its metadata.

    On macOS this uses F_FULLFSYNC, because ``fsync`` leaves the data in the drive's cache. It falls back to ``fsync``
    only if the file system lacks F_FULLFSYNC. Other errors are raised, since a second sync after an I/O error could
    succeed although the data is lost.
    """
    if (full_sync := getattr(fcntl, "F_FULLFSYNC", None)) is not None:
        try:
            fcntl.fcntl(fd, full_sync)
            return
        except OSError as error:
            if error.errno not in _UNSUPPORTED:
                raise
    os.fsync(fd)


def sync_data(fd: int) -> None:
    """Make a file's content and length durable."""
    if _IS_LINUX:
        _os.fdatasync(fd)
    else:
        sync_file(fd)


def sync_tree(folder: Path) -> None:
    """Make a folder and everything in it durable. On Linux, one ``sync`` call does this. Elsewhere ``sync`` does not
    wait for the writes, so each file is synced separately."""
    if _IS_LINUX:
        os.sync()
        return
    for path in (*folder.rglob("*"), folder):
        fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            sync_file(fd)
        finally:
            os.close(fd)


# Files


def allocate(fd: int, size_bytes: int) -> None:
    """Preallocate disk space for a new file, where the system can. Raises OSError if the disk is full. The caller must
    still write the whole file."""
    if hasattr(os, "posix_fallocate"):
        _os.posix_fallocate(fd, 0, size_bytes)


def try_to_allocate(fd: int, size_bytes: int) -> None:
    """Preallocate a new file's blocks if the file system supports it, ignoring errors. Unlike ``allocate``, this never
    falls back to writing every block."""
    with suppress(OSError):
        _fallocate(fd, 0, 0, size_bytes)


def begin_write_back(fd: int, start: int, size_bytes: int) -> None:
    """Start writing a part of the file to the disk, without waiting. The next sync has less to do, and reports any
    error."""
    with suppress(OSError):
        _sync_file_range(fd, start, size_bytes, _SYNC_FILE_RANGE_WRITE)


def direct_io_flag() -> int:
    """Return the open flag that bypasses the page cache. If the system has none, raise EINVAL, like a file system that
    rejects the flag."""
    if not hasattr(os, "O_DIRECT"):
        raise OSError(errno.EINVAL, "This system has no direct I/O")
    return int(_os.O_DIRECT)


def drop_from_cache(fd: int) -> None:
    """Remove a synced file from the page cache, where the system can."""
    if hasattr(os, "posix_fadvise"):
        _os.posix_fadvise(fd, 0, 0, _os.POSIX_FADV_DONTNEED)


def read_cached(fd: int, into: memoryview | bytearray, position: int) -> int:
    """Read from the page cache only, and return the number of bytes read. Raises BlockingIOError if the first byte is
    not cached, and another OSError if the system or the file system does not support such reads."""
    if hasattr(os, "RWF_NOWAIT"):
        return os.preadv(fd, [into], position, _RWF_NOWAIT)
    target = (ctypes.c_char * len(into)).from_buffer(into)
    return _preadv2(fd, _IoVector(ctypes.addressof(target), len(into)), 1, position, _RWF_NOWAIT)


def try_lock_byte(fd: int, position: int) -> bool:
    """Lock one byte of a file unless another process has, until this process closes the file or exits."""
    with suppress(BlockingIOError, PermissionError):
        fcntl.lockf(fd, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, position)
        return True
    return False


def mount_table() -> list[tuple[str, str, str]]:
    """Return each mount's path, type and comma-separated options. Of several at one path, the last is visible."""
    if _IS_LINUX:  # some versions of psutil access every mount, and so hang on any unavailable server
        rows = [line.split(" ") for line in os.fsdecode(Path("/proc/self/mounts").read_bytes()).split("\n") if line]
        return [(re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), row[1]), row[2], row[3]) for row in rows]
    import psutil

    return [(each.mountpoint, each.fstype, each.opts) for each in psutil.disk_partitions(all=True)]


def refresh_attributes(path: Path) -> None:
    """Make a network file system fetch the attributes of a file or folder from its server. Without ``statx``, this
    opens the path, which has the same effect unless the mount has the option ``nocto``."""
    try:
        result = ctypes.create_string_buffer(_STATX_BYTES)
        _statx(_AT_FDCWD, os.fsencode(path), _AT_STATX_FORCE_SYNC, _STATX_BASIC_STATS, result)
    except OSError as error:
        if error.errno not in (errno.ENOSYS, errno.EPERM, errno.EINVAL):
            raise
        os.close(os.open(path, os.O_RDONLY | os.O_CLOEXEC))


def create_shared_memory(name: str, size_bytes: int) -> int:
    """Create an in-memory file (memfd) to share with other processes, and return its descriptor. The file cannot be
    resized, so a process that maps it can always read all of it. Raises OSError if the system has no memfd."""
    fd = _memfd_create(name.encode(), _MFD_CLOEXEC | _MFD_ALLOW_SEALING)
    try:
        os.ftruncate(fd, size_bytes)
        fcntl.fcntl(fd, _F_ADD_SEALS, _F_SEAL_SHRINK | _F_SEAL_GROW | _F_SEAL_SEAL)
    except OSError:
        os.close(fd)
        raise
    return fd


def shared_memory_path(fd: int) -> str:
    """Return the path at which this user's other processes can open the result of ``create_shared_memory``."""
    return f"/proc/{os.getpid()}/fd/{fd}"


def raise_open_files_limit(wanted: int | None = None) -> int:
    """Raise the soft limit of open files to ``wanted`` or to the hard limit, whichever is lower. Returns the new soft
    limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    target = hard if wanted is None or 0 <= hard < wanted else wanted
    # macOS reports an infinite hard limit, but may reject a soft limit above OPEN_MAX.
    for limit in (target, _MACOS_OPEN_MAX):
        if soft == resource.RLIM_INFINITY or 0 <= limit <= soft:
            break
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
            return limit
    return soft


# Sockets

SPREADS_CONNECTIONS: Final = _IS_LINUX
"""Whether the listeners that share a port (SO_REUSEPORT) each get a part of its connections. On macOS one gets them
all."""
PEER_SHUT_DOWN: Final[int] = getattr(select, "POLLRDHUP", select.POLLHUP)
"""The ``poll`` event of a socket whose peer has shut it down."""
_LAST_DATA_RECEIVED: Final = slice(52, 56)
"""The position of ``tcpi_last_data_recv`` in Linux's ``struct tcp_info``."""


def keep_alive(connection: socket.socket, idle_s: int) -> None:
    """Send TCP keepalive probes after ``idle_s`` without traffic."""
    _set_option(connection, socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option in ("TCP_KEEPIDLE", "TCP_KEEPALIVE"):  # the names on Linux and macOS
        if hasattr(socket, option):
            _set_option(connection, socket.IPPROTO_TCP, getattr(socket, option), idle_s)


def reset_on_close(connection: socket.socket) -> None:
    """Make closing the socket discard its undelivered data, which TCP would otherwise retransmit for minutes."""
    _set_option(connection, socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def _set_option(connection: socket.socket, level: int, option: int, value: int | bytes) -> None:
    """Do nothing if the connection has just ended. macOS rejects options once the peer has reset it."""
    if connection.fileno() >= 0:
        with suppress(OSError):
            connection.setsockopt(level, option, value)


def has_peer_closed(connection: socket.socket) -> bool:
    """Return whether the peer has closed or reset the connection, even if data is still unread. Only Linux detects
    a close reliably."""
    if (fd := connection.fileno()) < 0:  # a TLS transport learns later that its socket is closed
        return True
    watch = select.poll()
    watch.register(fd, PEER_SHUT_DOWN)
    return bool(watch.poll(0))


def is_readable(connection: socket.socket) -> bool:
    """Return whether the open socket has unread data, or has reached its end."""
    if connection.fileno() < 0:
        return False
    watch = select.poll()
    watch.register(connection.fileno(), select.POLLIN)
    return bool(watch.poll(0))


def unread_bytes(connection: socket.socket) -> int:
    """Return the number of bytes in the open socket's receive buffer."""
    if connection.fileno() < 0:
        return 0
    return int.from_bytes(fcntl.ioctl(connection.fileno(), termios.FIONREAD, bytes(4)), sys.byteorder)


def is_reset(connection: socket.socket) -> bool:
    """Return whether a write to the open socket would fail, because the peer no longer reads."""
    if connection.fileno() < 0:
        return False
    watch = select.poll()
    watch.register(connection.fileno(), select.POLLHUP)
    return bool(watch.poll(0))


def silent_s(connection: socket.socket) -> float:
    """Return the time since the socket last received data, even if that data is still unread. The result is 0 unless
    it is a TCP socket on Linux."""
    if _IS_LINUX:
        with suppress(OSError):
            info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _LAST_DATA_RECEIVED.stop)
            return int.from_bytes(info[_LAST_DATA_RECEIVED], sys.byteorder) / 1000
    return 0.0


class WritableWatch:
    """Calls ``on_writable`` on the running event loop whenever a socket can take more data. ``switch`` turns these
    notifications on and off.

    On Linux, the socket is added to a private epoll object that the event loop watches permanently. Switching on and
    off then takes two system calls, instead of eight through the event loop.
    """

    def __init__(self, fd: int, on_writable: Callable[[], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._fd = fd
        self._on_writable = on_writable
        self._epoll = _select.epoll() if hasattr(select, "epoll") else None
        self.is_on = False
        if self._epoll is not None:
            self._loop.add_reader(self._epoll.fileno(), on_writable)

    def switch(self, is_on: bool) -> None:
        if is_on == self.is_on:
            return
        if self._epoll is None:
            if is_on:
                self._loop.add_writer(self._fd, self._on_writable)
            else:
                self._loop.remove_writer(self._fd)
        elif is_on:
            self._epoll.register(self._fd, _select.EPOLLOUT)
        else:
            self._epoll.unregister(self._fd)
        self.is_on = is_on

    def close(self) -> None:
        """Stop watching. Call this before the socket is closed."""
        self.switch(False)
        if self._epoll is not None:
            self._loop.remove_reader(self._epoll.fileno())
            self._epoll.close()


# Processes


def stack_limit_lifter() -> Callable[[], object] | None:
    """Return a function that moves the calling thread's stack limit below all stacks, or None before Python 3.14.2."""
    try:
        set_stack = ctypes.pythonapi["PyUnstable_ThreadState_SetStackProtection"]
    except AttributeError:
        return None
    this_thread = ctypes.pythonapi["PyThreadState_Get"]
    this_thread.restype, set_stack.argtypes = ctypes.c_void_p, [ctypes.c_void_p, ctypes.c_void_p, ctypes.c_size_t]
    return lambda: set_stack(this_thread(), 0, sys.maxsize)


def usable_cpus() -> int:
    """Return the number of CPUs that this process may run on."""
    return os.process_cpu_count() or 1


def cpu_model() -> str:
    """Return the CPU's product name, or else its architecture."""
    lines = Path("/proc/cpuinfo").read_text().splitlines() if _IS_LINUX else []
    return next((line.partition(":")[2].strip() for line in lines if line.startswith("model name")), platform.machine())


def resident_bytes() -> int:
    """Return the physical memory that this process uses."""
    if _IS_LINUX:
        with open("/proc/self/statm", "rb") as statm:
            return int(statm.read().split()[1]) * resource.getpagesize()
    import psutil

    return int(psutil.Process().memory_info().rss)


def cpu_wait_s() -> float:
    """Return how long this thread has been runnable without running, because of other threads or a cgroup's CPU limit.
    Returns 0 if the system does not report it."""
    try:
        with open("/proc/thread-self/schedstat", "rb") as schedstat:
            return int(schedstat.read().split()[1]) / 1e9
    except OSError:
        return 0.0


def available_memory_bytes(cgroup: Path = Path("/sys/fs/cgroup")) -> int:
    """Return the memory available to processes without swapping, within the container's limit under cgroup v2."""
    import psutil

    available = int(psutil.virtual_memory().available)
    try:
        unused = int((cgroup / "memory.max").read_text()) - int((cgroup / "memory.current").read_text())
        sizes = dict(line.split() for line in (cgroup / "memory.stat").read_text().splitlines())
        return min(available, unused + int(sizes["active_file"]) + int(sizes["inactive_file"]))
    except OSError, KeyError, ValueError:  # there is no container, or its limit is "max"
        return available


def lower_thread_priority(niceness: int) -> None:
    """Lower the CPU priority of this thread, and of threads that it starts later, by ``niceness``. This does nothing
    outside Linux, the only system with a nice value per thread."""
    if _IS_LINUX:
        os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), os.getpriority(os.PRIO_PROCESS, 0) + niceness)


def set_process_name(name: bytes) -> None:
    """Set the name that ``ps`` shows, where the system can. Call it from the main thread."""
    with suppress(OSError):
        _prctl(_PR_SET_NAME, name)


def boot_id() -> str:
    """Return a value that changes whenever this machine or container boots."""
    if not _IS_LINUX:
        import psutil

        return str(psutil.boot_time())
    kernel = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    with suppress(OSError):  # other users' processes may be hidden
        return f"{kernel} {Path('/proc/1/stat').read_text().rpartition(')')[2].split()[19]}"  # init's start time
    return kernel


def child_pids(parent: int) -> list[int]:
    """Return the ids of a process's children. Raises OSError if they cannot be listed."""
    if _IS_LINUX:  # psutil would read the status of every process of the machine
        threads = Path(f"/proc/{parent}/task").iterdir()
        return [int(pid) for thread in threads for pid in (thread / "children").read_text().split()]
    import psutil

    try:
        return [child.pid for child in psutil.Process(parent).children()]
    except psutil.Error as error:
        raise OSError(f"The children of process {parent} cannot be listed: {error}") from error


def process_title(pid: int) -> str | None:
    """Return the first word of a process's command line, or None if the process has exited."""
    if _IS_LINUX:
        with suppress(FileNotFoundError, ProcessLookupError):
            return Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0", 1)[0].decode(errors="replace")
        return None
    import psutil

    with suppress(psutil.Error):
        return str(next(iter(psutil.Process(pid).cmdline()), ""))
    return None


def has_environment_variable(pid: int, name: str, value: str) -> bool:
    """Return whether a process was started with the variable ``name`` set to ``value``. False if it has exited or
    belongs to another user."""
    if _IS_LINUX:  # psutil stops reading where the process's title has overwritten its environment
        with suppress(OSError):
            return f"{name}={value}".encode() in Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
        return False
    import psutil

    with suppress(psutil.Error, OSError):
        return bool(psutil.Process(pid).environ().get(name) == value)
    return False


def release_free_memory() -> None:
    """Return malloc's free pages to the system. Does nothing without glibc."""
    with suppress(OSError):
        _malloc_trim(0)


def prefer_for_oom_kill() -> None:
    """Ask Linux to kill this process before any other if memory runs out. Does nothing on other systems."""
    with suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000")
