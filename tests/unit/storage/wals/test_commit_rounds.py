"""A busy leader's file WAL commits once per round."""

import asyncio

import pytest

from raylog.model.runtime.clock import SystemClock
from raylog.model.runtime.rounds import LARGE_BYTES
from raylog.storage.wals.commit_rounds import CommitRounds
from raylog.storage.wals.wal_disk import PosixDisk
from tests.harness.clocks import LoopClock, everybody_runs, in_virtual_time
from tests.harness.paces import FixedPace
from tests.unit.storage.wals.writer import Writer, entry


@pytest.fixture
async def writer(tmp_path):
    """A WAL that has just committed entry 1, in a round that never ends by itself."""
    writer = await Writer(PosixDisk(tmp_path, "wal"), segment_bytes=1 << 20).open(1)
    writer.pace = FixedPace(3600, SystemClock())
    writer.pace.gap_s = writer.pace.wanted_gap_s
    writer.wal.follow(writer.pace)
    writer.wal.append(entry(1))
    await writer.until_durable(1)
    yield writer
    await writer.wal.close()


@pytest.mark.parametrize("end", ["large", "closed"])
async def test_entries_share_a_commit_until_the_round_ends_early(writer, end):
    for lsn in (2, 3):
        writer.wal.append(entry(lsn))
        await everybody_runs()
    assert writer.durable == [1]
    writer.wal.append(entry(4, bytes(LARGE_BYTES if end == "large" else 9)))
    await (writer.until_durable(4) if end == "large" else writer.wal.close())
    assert writer.durable == [1, 4]


async def test_no_commit_waits_once_cpu_time_is_spare(writer):
    writer.pace.length_s = 0
    writer.wal.append(entry(2))
    await writer.until_durable(2)


async def test_the_pace_learns_the_latency_of_commits(writer):
    noted = []
    writer.pace.length_s, writer.pace.note_write = 0, noted.append
    writer.wal.append(entry(2))
    await writer.until_durable(2)
    assert len(noted) == 1


@pytest.mark.parametrize(("write_s", "times"), [(0.003, [0, 5, 10]), (0.0005, [0, 1, 2])])
@in_virtual_time
async def test_only_a_slow_disks_commits_are_spaced(write_s, times):
    pace, ended, began = FixedPace(0.01, LoopClock()), asyncio.Event(), []
    pace.note_write(write_s)
    rounds = CommitRounds(pace, ended.set)
    for _ in times:
        while rounds.must_wait(100):
            ended.clear()
            await ended.wait()
        rounds.begin(pace.clock.monotonic())
        began.append(1000 * pace.clock.monotonic())
        await asyncio.sleep(0.001)
    assert began == pytest.approx(times)
