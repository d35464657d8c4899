"""Sweeps remove flushed entries from a file WAL, and never unflushed ones."""

import asyncio
from collections.abc import Callable

import pytest

from raylog.model.errors import FencedError
from raylog.model.ids import Lsn
from raylog.storage.wals import wal_residue
from raylog.storage.wals.wal_residue import Residue
from tests.unit.storage.wals.test_crashes import CrashDisk, Leader, check


def holds(disk: CrashDisk, text: str) -> bool:
    return any(text.encode() in file.read(0, len(file.durable)) for file in disk.files.values())


async def started(disk: CrashDisk, epoch: int) -> Leader:
    leader = Leader(disk, epoch, rests=True)
    await leader.open()
    await leader.settle()
    return leader


async def sweep(leader: Leader, times: int = 1) -> None:
    for _ in range(times):
        leader.wal.sweep()
        await leader.settle()


async def test_a_quiet_wal_ends_without_flushed_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wal_residue, "CHUNK_BYTES", 5000)
    disk = CrashDisk()
    leader = await started(disk, 1)
    for _ in range(3):
        await leader.append([9000])
    await sweep(leader, 4)
    assert all(holds(disk, f"1/{lsn} ") for lsn in (1, 2, 3)), "they are not flushed"
    await leader.flush()
    await sweep(leader, 3)
    assert not any(holds(disk, f"1/{lsn} ") for lsn in (1, 2, 3))
    await leader.append([100])
    await leader.wal.close()
    successor = await started(disk, 2)
    assert successor.recovered == leader.appended[3:]
    await successor.wal.close()


async def test_a_trickle_does_not_keep_a_burst_behind_it() -> None:
    """The WAL is never fully flushed at a sweep, and its reused files are never filled again."""
    disk = CrashDisk()
    leader = await started(disk, 1)
    for _ in range(3):
        await leader.append([9000])
    for _ in range(4):
        await leader.flush()
        await leader.append([10])
        await sweep(leader)
    assert not any(holds(disk, f"1/{lsn} ") for lsn in (1, 2, 3))
    await leader.wal.close()


def test_a_file_that_is_filled_between_sweeps_is_not_zeroed() -> None:
    residue = Residue()
    for used_bytes in (1000, 1000, 990, 980):
        residue.age()
        residue.add(used_bytes)
    assert residue.due == range(980, 1000)
    residue.zeroed(residue.due)
    assert not residue.due


@pytest.mark.parametrize("is_last", [False, True])
async def test_a_writer_without_entries_removes_its_predecessors_files(is_last: bool) -> None:
    disk = CrashDisk()
    first = await started(disk, 1)
    await first.append([100])
    await first.wal.close()
    second = await started(disk, 2)
    second.wal.sweep(is_last=is_last)
    await second.wal.close()
    assert not holds(disk, "1/1 ")


async def test_the_last_sweep_leaves_only_the_claim() -> None:
    disk = CrashDisk()
    leader = await started(disk, 1)
    await leader.append([9000, 9000, 100])
    leader.wal.flushed(Lsn(3))
    leader.wal.sweep(is_last=True)
    await leader.wal.close()
    assert disk.names() == ["0000000001-00000000.wal"]


async def test_a_fenced_writer_leaves_the_entries_that_its_successor_has_recovered() -> None:
    disk = CrashDisk()
    first = await started(disk, 1)
    await first.append([100])
    await first.wal.close()
    second, errors = await started(disk, 2), []
    second.wal._on_fatal = errors.append
    third = await started(disk, 3)
    await sweep(second)
    assert [type(error) for error in errors] == [FencedError] and holds(disk, "1/1 ")
    await asyncio.gather(second.wal.close(), third.wal.close())


async def swept_run(crash_at: int | None, survives: Callable[[], bool]) -> int:
    disk = CrashDisk()
    disk.crash_at = crash_at
    leader = await started(disk, 1)
    for round_ in range(8):
        await leader.append([[9000, 9000], [100], [], [40, 3000]][round_ % 4])
        if round_ % 3:
            await leader.flush()
        await sweep(leader)
    await leader.append([10])
    leader.wal.sweep(is_last=True)
    await leader.wal.close()
    steps = disk.steps
    disk.power_off(survives)
    successor = await started(disk, 2)
    check([leader], successor)
    await successor.wal.close()
    return steps


@pytest.mark.long
@pytest.mark.parametrize("survives", [True, False])
async def test_power_loss_at_every_step_of_the_sweeps(survives: bool) -> None:
    for crash_at in range(1, await swept_run(None, lambda: survives) + 1):
        await swept_run(crash_at, lambda: survives)
