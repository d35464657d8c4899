"""Models a regional file system, which holds the file WALs and the relay's rings.

The medians follow AWS's published figures. The tails are assumptions.
"""

import asyncio
from collections.abc import Callable
from math import inf
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from bench.many_nodes.cores import Core
from bench.many_nodes.meter import ROUND_TRIP_MS, Meter, zone_of
from bench.many_nodes.setup import Setup
from raylog.protocol.relay.files import RING_SUFFIX
from raylog.storage.stores.latency_model import OperationLatency
from tests.sim.loop import SimLoop

BLOCK_BYTES: Final = 4096
_WRITTEN_BYTES_S: Final = 1280e6


class _Model(NamedTuple):
    write: OperationLatency
    read: OperationLatency
    zone: str | None
    """The server's zone, if other zones add a round trip."""


_MODELS: Final = {
    "fsx": _Model(
        write=OperationLatency(p50_ms=1.5, p99_ms=6, per_mib_ms=1.7),
        read=OperationLatency(p50_ms=0.4, p99_ms=2, per_mib_ms=1.7),
        zone="zone-0",  # the head's, which has the fewest leaders
    ),
    "efs": _Model(
        write=OperationLatency(p50_ms=4, p99_ms=15, per_mib_ms=10),
        read=OperationLatency(p50_ms=1, p99_ms=5, per_mib_ms=5),
        zone=None,
    ),
}


class FileServer:
    """Decides how long each operation takes. All writers queue for one server's throughput. Sizes are the real ones."""

    def __init__(self, file_system: str, rng: Random) -> None:
        self.files: dict[str, bytearray] = {}
        self.pause_s = (inf, inf)
        """No operation ends between these times."""
        self._model = _MODELS[file_system]
        self._rng = rng
        self._idle_at_s = 0.0

    def write_s(self, node: str, now_s: float, size_bytes: int) -> float:
        start_s = max(now_s, self._idle_at_s)
        self._idle_at_s = start_s + size_bytes / _WRITTEN_BYTES_S
        return start_s - now_s + self._model.write.draw_s(self._rng, size_bytes) + self._trip_s(node)

    def read_s(self, node: str, size_bytes: int) -> float:
        return self._model.read.draw_s(self._rng, size_bytes) + self._trip_s(node)

    def after_pause(self, at_s: float) -> float:
        return self.pause_s[1] if self.pause_s[0] <= at_s < self.pause_s[1] else at_s

    def _trip_s(self, node: str) -> float:
        return 0.0 if self._model.zone in (None, zone_of(node)) else ROUND_TRIP_MS / 1000


class ServerFiles:
    """One process's ``RelayFiles``. An operation takes effect when it ends."""

    def __init__(self, setup: Setup, server: FileServer, loop: SimLoop, meter: Meter, core: Core) -> None:
        self.block_bytes = BLOCK_BYTES // setup.scale
        self._server = server
        self._files = server.files
        self._loop = loop
        self._meter = meter
        self._core = core
        self._node = core.process.node

    def create(self, name: str, size_bytes: int) -> asyncio.Future[None]:
        return self._after_round_trip(lambda: self._files.update({name: bytearray()}))

    def write(self, name: str, position: int, content: bytes) -> asyncio.Future[None]:
        def store() -> None:
            file = self._files[name]
            file += bytes(max(0, position - len(file)))
            file[position : position + len(content)] = content

        real_bytes = self._charge("ring writes", len(content))
        return self._after(self._server.write_s(self._node, self._loop.time(), real_bytes), store)

    def read(self, name: str, position: int, size_bytes: int) -> asyncio.Future[bytes]:
        real_bytes = self._charge("ring reads" if name.endswith(RING_SUFFIX) else "WAL reads", size_bytes)
        seconds = self._server.read_s(self._node, real_bytes)
        return self._after(seconds, lambda: bytes(self._files.get(name, b"")[position : position + size_bytes]))

    def touch(self, name: str) -> asyncio.Future[None]:
        return self._after_round_trip(lambda: None)

    def remove(self, name: str) -> asyncio.Future[None]:
        return self._after_round_trip(self._files[name].clear)

    def remove_abandoned(self, own_name: str, age_s: float) -> asyncio.Future[None]:
        return self._after_round_trip(lambda: None)

    def name_of(self, folder: Path) -> asyncio.Future[str | None]:
        return self._after_round_trip(lambda: folder.name)

    def close(self) -> None:
        """Do nothing, because no file is open."""

    def _charge(self, name: str, size_bytes: int) -> int:
        """Count an operation and its CPU time, and return its real size in whole blocks."""
        real_bytes = self._meter.real_chunk_bytes(size_bytes)
        real_bytes += -real_bytes % BLOCK_BYTES
        self._meter.count(name, real_bytes)
        self._core.charge_relay_operation()
        return real_bytes

    def _after_round_trip[T](self, work: Callable[[], T]) -> asyncio.Future[T]:
        return self._after(self._server.read_s(self._node, 0), work)

    def _after[T](self, seconds: float, work: Callable[[], T]) -> asyncio.Future[T]:
        future: asyncio.Future[T] = self._loop.create_future()
        at_s = self._server.after_pause(self._loop.time() + seconds)
        self._loop.call_at(at_s, lambda: future.cancelled() or future.set_result(work()), context=self._loop.world())
        return future
