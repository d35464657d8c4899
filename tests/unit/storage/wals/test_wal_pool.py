"""Which segments a file WAL makes, uses again and removes."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from raylog.model.ids import LogEpoch
from raylog.model.runtime.clock import SystemClock
from raylog.model.runtime.logs import role_logger
from raylog.storage.wals import wal_pool
from raylog.storage.wals.wal_disk import PosixDisk, SegmentFile
from raylog.storage.wals.wal_pool import SegmentPool, ThreadOffload

SEGMENT_BYTES = 1 << 16
BURST = 6


class Pool:
    """A pool on a disk, as a WAL uses it."""

    def __init__(self, disk: PosixDisk, spares_max: int) -> None:
        self.disk = disk
        self.room_bytes = 1 << 30
        """Beside what is kept back."""
        self.changed = asyncio.Event()
        self.pool = SegmentPool(
            disk=disk,
            epoch=LogEpoch(1),
            segment_bytes=SEGMENT_BYTES,
            capacity_bytes=100 * SEGMENT_BYTES,
            spares_max=spares_max,
            offload=ThreadOffload("wal-test"),
            clock=SystemClock(),
            log=role_logger("wal"),
            on_change=self.changed.set,
            has_room=lambda size_bytes: size_bytes <= self.room_bytes,
        )

    async def acquire(self) -> SegmentFile:
        while (segment := self.pool.acquire(1)) is None:
            await self.change()
        return segment

    async def change(self) -> None:
        self.changed.clear()
        await asyncio.wait_for(self.changed.wait(), 20)

    async def burst(self, size: int = BURST) -> None:
        """Fill some segments, and have all of them in the bucket."""
        for segment in [await self.acquire() for _ in range(size)]:
            self.pool.retire(segment, SEGMENT_BYTES)

    async def until(self, reached: Callable[[], bool]) -> None:
        while not reached():
            await self.change()


@asynccontextmanager
async def running(folder: Path, *, spares_max: int = 8) -> AsyncIterator[Pool]:
    disk = PosixDisk(folder, "leader-000001")
    disk.folder.mkdir()
    pool = Pool(disk, spares_max)
    run = asyncio.create_task(pool.pool.run())
    yield pool
    pool.pool.close()
    await run
    pool.pool.close_files()


async def test_what_a_burst_needed_is_there_for_the_next(tmp_path: Path) -> None:
    async with running(tmp_path) as pool:
        await pool.burst()
        await pool.until(lambda: len(pool.pool._spares) >= BURST)
        names = pool.disk.names()
        for _ in range(3):
            await pool.burst(BURST - 1)
            await pool.until(lambda: len(pool.pool._spares) >= BURST)
        assert pool.disk.names() == names
        await pool.until(lambda: pool.pool.free_bytes == 100 * SEGMENT_BYTES)


async def test_what_nobody_needs_any_more_is_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wal_pool, "_UNUSED_SECONDS", 0.001)
    async with running(tmp_path) as pool:
        await pool.burst()
        await pool.until(lambda: len(pool.disk.names()) == 2 and pool.pool.free_bytes == 100 * SEGMENT_BYTES)
        await pool.burst()
        await pool.until(lambda: len(pool.disk.names()) == 2)


async def test_only_a_few_small_segments_take_what_is_kept_back_of_the_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Coordinators go on in these, and a leader can start there."""
    monkeypatch.setattr(wal_pool, "_FIRST_BYTES_MAX", 4096)
    monkeypatch.setattr(wal_pool, "_FULL_RETRY_SECONDS", 0.0)
    async with running(tmp_path) as pool:
        pool.room_bytes = -1
        live = [await pool.acquire() for _ in range(3)]
        assert [segment.size_bytes for segment in live] == [4096] * 3
        assert pool.pool.acquire(1) is None
        await pool.change()
        assert pool.pool.free_bytes == 0 and len(pool.disk.names()) == 3
        pool.pool.retire(live.pop(0), SEGMENT_BYTES)
        live.append(await pool.acquire())
        assert live[-1].size_bytes == 4096 and len(pool.disk.names()) == 3
        pool.room_bytes = 1 << 30
        assert pool.pool.acquire(1) is None and pool.pool.free_bytes >= 0  # which tries the disk again
        assert (await pool.acquire()).size_bytes == SEGMENT_BYTES


async def test_a_full_disk_gets_spares_back(tmp_path: Path) -> None:
    async with running(tmp_path) as pool:
        await pool.burst()
        await pool.until(lambda: len(pool.pool._spares) >= BURST)
        pool.room_bytes = -1
        await pool.burst()
        await pool.until(lambda: len(pool.disk.names()) == 1)


@pytest.mark.parametrize("busy_with", ["deleting", "wiping"])
async def test_earlier_writers_files_are_deleted_before_the_last_header_is_wiped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, busy_with: str
) -> None:
    """Only this writer's headers keep recovery from accepting a fenced writer's late entries."""
    async with running(tmp_path) as pool:
        first, last = await pool.acquire(), await pool.acquire()
        last.write([b"header"], 0)
        earlier = pool.disk.folder / wal_pool.segment_name(LogEpoch(0), 1)
        earlier.touch()
        unflushed = [last]

        async def flush_during(work: Callable[[], Any]) -> Any:
            if unflushed:
                pool.pool.schedule_removal([earlier.name])
                pool.pool.retire(unflushed.pop(), SEGMENT_BYTES)
            result = work()
            assert not earlier.exists() or bytes(last.read(0, 6)) == b"header"
            return result

        monkeypatch.setattr(pool.pool, "_offload", flush_during)
        if busy_with == "deleting":
            pool.pool.schedule_removal(["set-aside"])
            first.close()
        else:
            pool.pool.retire(first, SEGMENT_BYTES)
    assert not earlier.exists()


async def test_spares_are_bounded(tmp_path: Path) -> None:
    async with running(tmp_path, spares_max=3) as pool:
        await pool.burst()
        await pool.until(lambda: len(pool.disk.names()) == 3 and pool.pool.free_bytes == 100 * SEGMENT_BYTES)
