"""Simulates the regional file system, with the relay's rings and the shared file WALs.

Its faults affect only the relay's calls. A call takes effect even if its process has died in the meantime. Keys and
ring names are really random, so no event or decision may depend on a name or on a ring's bytes.
"""

import errno
import os
from asyncio import Future
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import StrEnum, auto
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

from raylog.model.ids import LeaderId
from tests.sim.disk import SimDisk
from tests.sim.loop import Process, SimLoop
from tests.sim.trace import Trace

_ONE_WAY_S = (0.0002, 0.003)
_SLOW_S_MAX = 0.15
"""Less than a new process's patience, so that calls succeed out of order."""
_BLOCK_BYTES = 64


class FileFault(StrEnum):
    DELETED = auto()
    """All rings are deleted, once."""
    STALE = auto()
    """Reads return what the file held when the fault began."""
    DAMAGED = auto()
    """Half of the reads are short, or have a flipped bit."""
    SLOW = auto()
    STALLED = auto()
    """All calls wait for the end of the fault."""
    LATE = auto()
    """Half of the writes land at the end of the fault. Some of those fail first, as on a soft mount."""
    FULL = auto()
    UNMOUNTED = auto()


@dataclass(slots=True)
class _Ring:
    content: bytearray
    used_s: float


Ambush = Callable[[Process, str], float]
"""Gets a call's process and method as the call starts, and returns its additional delay."""


class SimFileSystem:
    def __init__(self, loop: SimLoop, rng: Random, trace: Trace, disks: Mapping[LeaderId, SimDisk]) -> None:
        """The shared ones of the leaders' ``disks`` are part of this file system."""
        self.rings: dict[str, _Ring] = {}
        self.ambush: Ambush | None = None
        self._loop = loop
        self._rng = rng
        self._trace = trace
        self._disks = disks
        self._until_s: dict[tuple[FileFault, str | None], float] = {}
        self._stale: dict[str, bytes] = {}

    def mount(self, process: Process) -> SimRelayFiles:
        return SimRelayFiles(self, process)

    def inject(self, fault: FileFault, seconds: float, node: str | None = None) -> None:
        self._trace.event("file-fault", f"{fault} on {node or 'all nodes'} for {seconds:.3f} s")
        self._until_s[fault, node] = self._loop.time() + seconds
        if fault is FileFault.DELETED:
            self.rings.clear()
        elif fault is FileFault.STALE:
            self._stale = {name: bytes(content) for name, content in self._contents().items()}

    def heal(self) -> None:
        """End all faults. Delays that have begun continue."""
        self._until_s.clear()
        self.ambush = None

    def call(self, process: Process, method: str, *arguments: object) -> Future[Any]:
        rng, done = self._rng, self._loop.create_future()
        delay_s = rng.uniform(*_ONE_WAY_S) + self._suffers_s(FileFault.STALLED, process)
        if self.ambush is not None:
            delay_s += self.ambush(process, method)
        if self._suffers_s(FileFault.SLOW, process):
            delay_s += _SLOW_S_MAX * rng.random() ** 2
        if method == "write" and rng.random() < 0.5 and (late_s := self._suffers_s(FileFault.LATE, process)):
            delay_s += late_s
            if rng.random() < 0.5:
                self._respond(process, done, _error(errno.EIO))
        self._loop.later(delay_s, self._serve, process, done, partial(getattr(self, f"_{method}"), process, *arguments))
        return done

    def _serve(self, process: Process, done: Future[Any], work: Callable[[], object]) -> None:
        try:
            outcome = _error(errno.ENOENT) if self._suffers_s(FileFault.UNMOUNTED, process) else work()
        except OSError as error:
            outcome = error
        self._respond(process, done, outcome)

    def _respond(self, process: Process, done: Future[Any], outcome: object) -> None:
        self._loop.call_later(self._rng.uniform(*_ONE_WAY_S), _settle, done, outcome, context=process.context())

    def _suffers_s(self, fault: FileFault, process: Process) -> float:
        """Return the time for which a fault still lasts, and record that it has hit a call."""
        left_s = max(self._until_s.get((fault, node), 0.0) for node in (None, process.node)) - self._loop.time()
        if left_s > 0:
            self._trace.event(f"file-{fault}", process.name)
        return max(0.0, left_s)

    def _contents(self) -> dict[str, bytearray]:
        found = {name: ring.content for name, ring in self.rings.items()}
        for wal, disk in self._wals().items():
            found |= {f"{wal}/{name}": file.synced for name, file in disk._files.items()}
        return found

    def _wals(self) -> dict[str, SimDisk]:
        return {f"../leader-{leader_id}": disk for leader_id, disk in self._disks.items() if disk.is_shared}

    def _missing(self, process: Process) -> OSError:
        self._trace.event(f"file-{FileFault.DELETED}", process.name)
        return _error(errno.ENOENT)

    # The server's side of each call

    def _create(self, process: Process, name: str, size_bytes: int) -> None:
        if self._suffers_s(FileFault.FULL, process):
            raise _error(errno.ENOSPC)
        self.rings[name] = _Ring(bytearray(size_bytes), self._loop.time())

    def _write(self, process: Process, name: str, position: int, content: bytes) -> None:
        self._touch(process, name)
        if self._suffers_s(FileFault.FULL, process):
            raise _error(errno.ENOSPC)
        ring, blocks = self.rings[name].content, content + bytes(-len(content) % _BLOCK_BYTES)
        assert not position % _BLOCK_BYTES and position + len(blocks) <= len(ring), "a write is misplaced"
        ring[position : position + len(blocks)] = blocks

    def _read(self, process: Process, name: str, position: int, size_bytes: int) -> bytes:
        rng, content = self._rng, self._contents().get(name)
        if content is None:
            raise self._missing(process)
        self._trace.event("ring-read" if name in self.rings else "wal-read", f"{process.name} {position}+{size_bytes}")
        if self._suffers_s(FileFault.STALE, process):
            return self._stale.get(name, b"")[position : position + size_bytes]
        found = content[position : position + size_bytes]
        if rng.random() < 0.5 and self._suffers_s(FileFault.DAMAGED, process):
            if rng.random() < 0.2:
                del found[rng.randrange(len(found)) :]
            else:
                found[rng.randrange(len(found))] ^= 1 << rng.randrange(8)
        return bytes(found)

    def _touch(self, process: Process, name: str) -> None:
        if name not in self.rings:
            raise self._missing(process)
        self.rings[name].used_s = self._loop.time()

    def _remove(self, process: Process, name: str) -> None:
        self.rings.pop(name, None)

    def _remove_abandoned(self, process: Process, own_name: str, age_s: float) -> None:
        self._touch(process, own_name)
        self.rings = {name: ring for name, ring in self.rings.items() if ring.used_s >= self._loop.time() - age_s}

    def _name_of(self, process: Process, folder: Path) -> str | None:
        # All simulated disks have equal paths.
        return next((name for name, disk in self._wals().items() if disk.folder is folder), None)


class SimRelayFiles:
    """See ``RelayFiles``."""

    block_bytes = _BLOCK_BYTES

    def __init__(self, system: SimFileSystem, process: Process) -> None:
        self._call = partial(system.call, process)

    def create(self, name: str, size_bytes: int) -> Future[None]:
        return self._call("create", name, size_bytes)

    def write(self, name: str, position: int, content: bytes) -> Future[None]:
        return self._call("write", name, position, content)

    def read(self, name: str, position: int, size_bytes: int) -> Future[bytes]:
        return self._call("read", name, position, size_bytes)

    def touch(self, name: str) -> Future[None]:
        return self._call("touch", name)

    def remove(self, name: str) -> Future[None]:
        return self._call("remove", name)

    def remove_abandoned(self, own_name: str, age_s: float) -> Future[None]:
        return self._call("remove_abandoned", own_name, age_s)

    def name_of(self, folder: Path) -> Future[str | None]:
        return self._call("name_of", folder)

    def close(self) -> None:
        """Do nothing, because the view holds no resources."""


def _error(code: int) -> OSError:
    return OSError(code, os.strerror(code))


def _settle(done: Future[Any], outcome: object) -> None:
    if done.done():
        return
    if isinstance(outcome, OSError):
        done.set_exception(outcome)
    else:
        done.set_result(outcome)
