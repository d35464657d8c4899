"""Runs the production file and zones WALs on models of an EBS gp3 volume, a file server and S3 Express One Zone."""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Final
from unittest.mock import patch

from bench.many_nodes.file_server import BLOCK_BYTES, FileServer
from bench.many_nodes.meter import ROUND_TRIP_MS, CountingStore, Meter, zone_of
from bench.many_nodes.setup import ZONES, Setup
from raylog.model.ids import LeaderId
from raylog.model.limits.units import MIB
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Clock
from raylog.protocol.relay import timed_calls, wal_places
from raylog.storage.stores.latency_model import S3_EXPRESS, OperationLatency
from raylog.storage.stores.memory_store import MemoryStore
from raylog.storage.stores.race import HedgeDelay
from raylog.storage.stores.retrying_store import RetryingStore
from raylog.storage.wals import zone_bucket, zone_wal
from raylog.storage.wals.file_wal import FileWal
from raylog.storage.wals.wal_class import ZONE_STORES
from tests.sim.disk import SimDisk
from tests.sim.loop import SimLoop
from tests.sim.trace import Trace

_VOLUME_BYTES_S: Final = 125 * MIB
_SYNC: Final = OperationLatency(p50_ms=2, p99_ms=9)
"""AWS's guide ("General Purpose SSD volumes") gives gp3 a baseline of 125 MiB/s and "single-digit millisecond" latency.
The percentiles are an assumption within that range."""
_ZEROS_BYTES_S: Final = 200e6
_OTHER_ZONE: Final = replace(
    S3_EXPRESS,
    put=replace(
        S3_EXPRESS.put, p50_ms=S3_EXPRESS.put.p50_ms + ROUND_TRIP_MS, p99_ms=S3_EXPRESS.put.p99_ms + ROUND_TRIP_MS
    ),
)


class Volume:
    """An ``Offload`` whose calls take as long as their writes. Bytes queue for the volume's throughput, and each sync
    then adds its latency."""

    is_remote = False

    def __init__(self, meter: Meter, clock: Clock, rng: Random) -> None:
        self.meter = meter
        self.files: dict[str, bytearray] = {}
        self._clock = clock
        self._rng = rng
        self._idle_at_s = 0.0
        self._call_ends_at_s = 0.0

    def sync(self, real_bytes: int) -> None:
        self.meter.count("WAL writes", real_bytes)
        self._idle_at_s = max(self._idle_at_s, self._call_ends_at_s) + real_bytes / _VOLUME_BYTES_S
        self._call_ends_at_s = self._idle_at_s + _SYNC.draw_s(self._rng, 0)

    def fill_with_zeros(self, real_bytes: int) -> None:
        self.sync(real_bytes)

    def read_fence(self) -> None:
        """Take no time, because the page is cached."""

    async def __call__[T](self, work: Callable[[], T], /) -> T:
        self._call_ends_at_s = now_s = self._clock.monotonic()
        result = work()
        await asyncio.sleep(self._call_ends_at_s - now_s)
        return result

    def close(self) -> None:
        """Do nothing, because there is no thread to stop."""


class SharedVolume(Volume):
    """A node's mount of the file server."""

    is_remote = True

    def __init__(self, meter: Meter, clock: Clock, rng: Random, server: FileServer, node: str) -> None:
        super().__init__(meter, clock, rng)
        self.files = server.files
        self._server = server
        self._node = node

    def sync(self, real_bytes: int) -> None:
        self.meter.count("WAL writes", real_bytes)
        self._wait(self._server.write_s(self._node, self._clock.monotonic(), real_bytes))

    def fill_with_zeros(self, real_bytes: int) -> None:
        """Zeros go out in small writes beside the commits, so they do not block the server's queue."""
        self._wait(real_bytes / _ZEROS_BYTES_S)

    def read_fence(self) -> None:
        self.meter.count("fence reads", BLOCK_BYTES)
        self._wait(self._server.read_s(self._node, BLOCK_BYTES))

    def _wait(self, seconds: float) -> None:
        self._call_ends_at_s = self._server.after_pause(self._call_ends_at_s + seconds)


class _Segment:
    """See ``SegmentFile``."""

    def __init__(self, volume: Volume, name: str, content: bytearray) -> None:
        self.name = name
        self.size_bytes = len(content)
        self._volume = volume
        self._content = content
        self._unsynced_bytes = 0

    def write(self, buffers: Sequence[Buffer], position: int) -> None:
        content = b"".join(buffers)
        self._content[position : position + len(content)] = content
        self._unsynced_bytes += self._volume.meter.real_bytes(content)

    def sync(self) -> None:
        self._volume.sync(self._unsynced_bytes)
        self._unsynced_bytes = 0

    def read(self, position: int, length: int) -> bytes:
        return bytes(self._content[position : position + length])

    def close(self) -> None:
        """Do nothing, because the segment holds no resources."""


class _Disk(SimDisk):
    """A folder whose segments cannot be reopened, because no leader restarts in this benchmark."""

    def __init__(self, loop: SimLoop, rng: Random, volume: Volume, folder: Path, scale: int) -> None:
        super().__init__(loop, rng, Trace(), is_shared=False)
        self.folder = folder
        self.is_remote = volume.is_remote
        self._volume = volume
        self._scale = scale

    def create(self, name: str, size_bytes: int) -> _Segment:
        self._volume.fill_with_zeros(size_bytes * self._scale)
        content = self._volume.files[f"{self.folder}/{name}"] = bytearray(size_bytes)
        return _Segment(self._volume, name, content)

    def remove(self, names: Sequence[str]) -> None:
        for name in names:
            self._volume.files.pop(f"{self.folder}/{name}", None)

    def read_fence(self) -> bytes:
        self._volume.read_fence()
        return super().read_fence()


def on_volume(
    setup: Setup, leader_id: LeaderId, volume: Volume, *, loop: SimLoop, clock: Clock, rng: Random
) -> FileWal:
    """Return a file WAL. No commit runs inline, because that would take no virtual time."""
    return FileWal(
        name=setup.wal,
        leader_id=leader_id,
        disk=_Disk(loop, rng, volume, Path(f"leader-{leader_id}"), setup.scale),
        limits=replace(setup.scaled(setup.wal_class.limits), inline_commit_ms_max=0.0),
        flush_policy=setup.scaled(setup.wal_class.flush_policy),
        clock=clock,
        offload=volume,
    )


class _WalBucket(CountingStore):
    def _count(self, name: str, content: bytes = b"") -> int:
        return super()._count("WAL writes" if name.startswith("PUT") else "WAL reads", content)


def in_zones(
    setup: Setup, leader_id: LeaderId, *, node: str, meter: Meter, clock: Clock, rng: Random
) -> zone_wal.ZoneWal:
    """Return a zones WAL with a bucket in each zone."""
    limits = ZONE_STORES.store

    def bucket(zone: str) -> RetryingStore:
        backend = _WalBucket(
            MemoryStore(clock), meter, "leader", rng, S3_EXPRESS if zone == zone_of(node) else _OTHER_ZONE
        )
        delay = HedgeDelay(min_s=limits.hedge_s_min, max_s=limits.hedge_s_max)
        return RetryingStore(backend, clock=clock, rng=rng, limits=setup.scaled(limits), hedge_delay=delay)

    async def open_stores() -> list[RetryingStore]:
        return [bucket(f"zone-{number}") for number in range(ZONES)]

    return zone_wal.ZoneWal(
        name=setup.wal,
        leader_id=leader_id,
        open_stores=open_stores,
        limits=setup.scaled(setup.wal_class.zone_limits),
        flush_policy=setup.scaled(setup.wal_class.flush_policy),
        clock=clock,
        rng=rng,
    )


@contextmanager
def scaled_constants(scale: int) -> Iterator[None]:
    """Scale the size up to which a zones WAL overlaps its PUTs, the size that doubles the relay's patience, and the
    share of headers in a response that points into the WAL."""
    size_bytes = zone_bucket.PIPELINED_BYTES_MAX // scale
    with (
        patch.object(zone_bucket, "PIPELINED_BYTES_MAX", size_bytes),
        patch.object(zone_wal, "PIPELINED_BYTES_MAX", size_bytes),
        patch.object(timed_calls, "_DOUBLING_BYTES", timed_calls._DOUBLING_BYTES // scale),
        patch.object(wal_places, "_INLINE_SHARE_MAX", wal_places._INLINE_SHARE_MAX * scale),
    ):
        yield
