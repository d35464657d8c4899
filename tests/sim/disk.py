"""Simulates the volume with a leader's WAL folder. Writes stay in the page cache until they are synced.

- The page cache survives a process crash (kill -9), but not a power loss. After a power loss, any unsynced write may be
  missing or torn.
- On a shared mount (NFS), other machines do not see writes before the sync, and a dead process's writes may arrive
  later.
- A process's blocking work runs in one step after a delay. Power may fail between any two of its calls, and another
  process's work on the same folder may run between them. For example, a new writer may take over between a sync and the
  fence check.
- A file server may stall, which delays both calls and their results. It may also be full, which tears writes.
- One node may lose its mount. Its calls and their results then wait until the mount is restored, as on a hard mount.
"""

import asyncio
import errno
from collections.abc import Callable, Sequence
from pathlib import Path
from random import Random
from typing import Any

from raylog.storage.wals.wal_access import PROBE_S_MAX
from raylog.storage.wals.wal_disk import aside
from raylog.storage.wals.wal_format import FENCE_BYTES
from tests.sim.loop import Process, SimLoop, this_process
from tests.sim.trace import Trace

_SECTOR_BYTES = 512
_WORK_S = (0.0002, 0.004)
_WORK_S_SELDOM = 0.5


class PowerLoss(BaseException):
    """The machine lost power during a call."""


class LostMounts:
    """The nodes that cannot reach the file server, and the steps of their processes that wait for it."""

    def __init__(self, loop: SimLoop) -> None:
        self._loop = loop
        self._waiting: dict[str, list[tuple[Callable[[], None], Process]]] = {}

    def __contains__(self, node: str) -> bool:
        return node in self._waiting

    def lose(self, node: str) -> None:
        self._waiting.setdefault(node, [])

    def restore(self, node: str) -> None:
        for step, process in self._waiting.pop(node, ()):
            self._loop.call_soon(step, context=process.context())

    def holds(self, step: Callable[[], None], process: Process) -> bool:
        """If the process's node has lost its mount, keep the step until it is restored, and return True."""
        if process.node in self._waiting:
            self._waiting[process.node].append((step, process))
        return process.node in self._waiting


class _File:
    def __init__(self, size_bytes: int) -> None:
        self.synced = bytearray(size_bytes)
        self.cached = bytearray(size_bytes)
        self.unsynced: list[tuple[int, bytes]] = []
        """Positions and contents, in order."""

    def sync(self) -> None:
        for position, content in self.unsynced:
            self.cached[position : position + len(content)] = content
        self.unsynced.clear()
        self.synced[:] = self.cached

    def lose(self, rng: Random) -> None:
        """Each unsynced write survives whole, in part, or not at all."""
        for position, content in self.unsynced:
            for start in range(0, len(content), _SECTOR_BYTES):
                if rng.random() < 0.5:
                    part = content[start : start + _SECTOR_BYTES]
                    self.synced[position + start : position + start + len(part)] = part
        self.unsynced.clear()
        self.cached[:] = self.synced


class SimSegment:
    """See ``SegmentFile``."""

    def __init__(self, disk: SimDisk, file: _File, name: str) -> None:
        self._disk = disk
        self._file = file
        self.name = name
        self.size_bytes = len(file.cached)

    def write(self, buffers: Sequence[Any], position: int) -> None:
        self._disk.call()
        content = b"".join(buffers)
        assert position + len(content) <= self.size_bytes
        if self._disk.is_full:
            self._file.unsynced.append((position, content[: len(content) // 2]))
            raise OSError(errno.ENOSPC, "the file server is full")
        if not self._disk.is_shared:
            self._file.cached[position : position + len(content)] = content
        self._file.unsynced.append((position, content))
        self._disk.call_between()

    def sync(self) -> None:
        self._disk.call()
        self._file.sync()
        self._disk.call_between()

    def read(self, position: int, length: int) -> bytes:
        self._disk.call()
        return bytes(self._file.cached[position : position + length])

    def close(self) -> None:
        """Do nothing, because the segment holds no resources."""


class SimDisk:
    """One leader's folder, shared by all incarnations of that leader. See ``WalDisk``."""

    url = "file:///simulated"
    is_remote = False

    def __init__(self, loop: SimLoop, rng: Random, trace: Trace, *, is_shared: bool) -> None:
        self.loop = loop
        self.rng = rng
        self.is_shared = is_shared
        self.folder = Path("/simulated")
        self._trace = trace
        self._files: dict[str, _File] = {}
        self._aside: list[str] = []
        """The original names of the files that were renamed since the folder was last synced."""
        self._fence: bytearray | None = None
        self._owner: bytes | None = None
        self._calls_left: int | None = None
        self._works: list[_Work] = []
        self._depth = 0
        self.ambush: Callable[[Process], None] | None = None
        """Called with each process that takes over the WAL, just before it inspects the folder."""
        self.latency_s = 0.0
        """Added to the duration of all work."""
        self._slow_until = 0.0
        self._stalled_until = 0.0
        self.is_full = False
        self.lost_mounts = LostMounts(loop)

    # The interface for a process's storage code

    def exists(self) -> bool:
        self.call()
        return self._fence is not None

    def names(self) -> list[str]:
        self.call()
        if self.ambush is not None and (taker := this_process()) is not None:
            self.ambush(taker)
        return sorted(self._files)

    def create(self, name: str, size_bytes: int) -> SimSegment:
        self.call()
        if name in self._files:
            raise FileExistsError(name)
        self._files[name] = _File(size_bytes)
        return SimSegment(self, self._files[name], name)

    def open(self, name: str) -> SimSegment:
        self.call()
        if name not in self._files:
            raise FileNotFoundError(name)
        if not self.is_shared:
            self._files[name].sync()
        return SimSegment(self, self._files[name], name)

    def set_aside(self, names: Sequence[str]) -> None:
        for name in names:
            self.call()
            if name in self._files:
                self._files[aside(name)] = self._files.pop(name)
                self._aside.append(name)

    def remove(self, names: Sequence[str]) -> None:
        for name in names:
            self.call()
            self._files.pop(name, None)
        self._aside.clear()

    def read_fence(self) -> bytes:
        self.call()
        if self._fence is None:
            raise FileNotFoundError("fence")
        seen = bytes(self._fence)
        self.call_between()
        return seen

    def write_fence(self, position: int, mark: bytes) -> None:
        self.call()
        fence = self._fence = self._fence or bytearray(FENCE_BYTES)
        fence[position : position + len(mark)] = mark
        self.call_between()

    def read_owner(self) -> bytes | None:
        self.call()
        seen = self._owner
        self.call_between()
        return seen

    def write_owner(self, record: bytes, *, replace: bool) -> bool:
        self.call()
        if self._owner is not None and not replace:
            return False
        self._owner = record
        self.call_between()
        return True

    def close(self) -> None:
        """Do nothing, because the folder holds no resources."""

    # The interface for the simulation

    def offload(self) -> SimOffload:
        """Return an ``Offload`` for the calling process."""
        process = this_process()
        assert process is not None
        return SimOffload(self, process)

    async def probe(self, process: Process) -> bool:
        """Return whether the volume responds to a process in time."""
        deadline_s = self.loop.time() + PROBE_S_MAX
        while self.is_postponed(lambda: None, process):
            if self.loop.time() >= deadline_s:
                return False
            await asyncio.sleep(PROBE_S_MAX / 2)
        return True

    def stir(self, seconds: float) -> None:
        """Slow down calls for a while, so that calls from different processes overlap."""
        self._slow_until = self.loop.time() + seconds

    def stall(self, seconds: float) -> None:
        self._stalled_until = self.loop.time() + seconds

    def is_postponed(self, step: Callable[[], None], process: Process) -> bool:
        """During a stall, or while the node has no mount, schedule the step for afterwards, and return True."""
        if self.lost_mounts.holds(step, process):
            return True
        left_s = self._stalled_until - self.loop.time()
        if left_s > 0:
            self.loop.call_later(left_s + self.delay_s(), step, context=process.context())
        return left_s > 0

    def delay_s(self) -> float:
        """How long a process's work waits for the disk."""
        rng = self.rng
        if self.loop.time() < self._slow_until:
            return rng.uniform(0, 0.03)
        return rng.uniform(*_WORK_S) + (rng.uniform(0, _WORK_S_SELDOM) if rng.random() < 0.01 else 0.0)

    def cut_off(self, process: Process, *, power_lost: bool) -> None:
        """Simulate the death of a process, possibly during its work on this disk, with or without a power loss."""
        for work in [work for work in self._works if work.process is process]:
            self._works.remove(work)
            if process.node not in self.lost_mounts and self.rng.random() < 0.5:
                self._calls_left = self.rng.randrange(6)
                try:
                    work.call()
                except (PowerLoss, Exception) as error:  # noqa: BLE001  (the caller is dead)
                    self._trace.event("cut-off", f"{process.name} {type(error).__name__}")
                self._calls_left = None
        if not power_lost:
            if self.is_shared:
                self.loop.later(self.rng.uniform(0, 2.0), self._arrive_late, list(self._files.values()))
            return
        for name in self._aside:
            if aside(name) in self._files and self.rng.random() < 0.5:
                self._files[name] = self._files.pop(aside(name))
        self._aside.clear()
        for file in self._files.values():
            file.lose(self.rng)

    def _arrive_late(self, files: list[_File]) -> None:
        """Write back data that the dead process left in its machine's page cache."""
        for file in files:
            if file.unsynced and self.rng.random() < 0.7:
                file.sync()

    def call(self) -> None:
        """Count a disk call, and raise PowerLoss if the work is to be interrupted here."""
        if self._calls_left is not None:
            if not self._calls_left:
                raise PowerLoss
            self._calls_left -= 1

    def call_between(self) -> None:
        """Let another process's work run at this point, at random."""
        if self._depth or self._calls_left is not None or not self._works or self.rng.random() < 0.5:
            return
        here = this_process()
        others = [work for work in self._works if work.process is not here and not work.process.is_paused]
        if others:
            self._depth += 1
            try:
                self.rng.choice(others).run()
            finally:
                self._depth -= 1

    def enter(self, work: _Work) -> None:
        self._works.append(work)

    def leave(self, work: _Work) -> bool:
        """Remove pending work. Return False if it has already run or been interrupted."""
        if work not in self._works:
            return False
        self._works.remove(work)
        return True


class _Work:
    def __init__(self, disk: SimDisk, process: Process, call: Callable[[], Any], done: asyncio.Future[Any]) -> None:
        self._disk = disk
        self.process = process
        self.call = call
        self._done = done

    def run(self) -> None:
        if self.process.is_dead or self._disk.is_postponed(self.run, self.process) or not self._disk.leave(self):
            return
        result, error = None, None
        try:
            result = self.call()
        except Exception as caught:  # noqa: BLE001  (passed to the caller, as a thread would do)
            error = caught
        delay_s = self._disk.latency_s + self._disk.rng.uniform(*_WORK_S)
        self._disk.loop.call_later(delay_s, self._answer, result, error, context=self.process.context())

    def _answer(self, result: Any, error: Exception | None) -> None:
        if self._done.done() or self._disk.is_postponed(lambda: self._answer(result, error), self.process):
            return
        if error is not None:
            self._done.set_exception(error)
        else:
            self._done.set_result(result)


class SimOffload:
    """See ``Offload``."""

    def __init__(self, disk: SimDisk, process: Process) -> None:
        self._disk = disk
        self._process = process

    def __call__(self, work: Callable[[], Any], /) -> asyncio.Future[Any]:
        loop = self._disk.loop
        done: asyncio.Future[Any] = loop.create_future()
        item = _Work(self._disk, self._process, work, done)
        self._disk.enter(item)
        loop.call_later(self._disk.delay_s(), item.run)
        return done

    def close(self) -> None:
        """Do nothing, because there is no thread to stop."""
