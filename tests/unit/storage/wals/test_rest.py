"""While a file WAL is bypassed, entries become durable through their slots only."""

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest

from raylog.model.ids import LeaderId, LogEpoch, Lsn
from raylog.storage.wals.wal_disk import PosixDisk
from raylog.storage.wals.wal_format import SegmentHeader, encode_entry_header
from raylog.storage.wals.wal_pool import segment_name
from tests.unit.storage.wals.writer import SEGMENT_BYTES, Writer, entry, turn_until


@pytest.fixture
def disk(tmp_path: Path) -> PosixDisk:
    return PosixDisk(tmp_path, "leader-000001")


async def rest(writer: Writer) -> None:
    writer.wal.set_bypass(is_on=True)
    await turn_until(lambda: writer.wal._is_bypassed)


async def resting(disk: PosixDisk) -> Writer:
    """Return a writer with entries 1 and 2 in the WAL and a slot, 3 only in the WAL, and 4 to 9 not yet written."""
    writer = await Writer(disk).open(1)
    assert not writer.wal.can_bypass, "it has nothing that would replace what earlier writers left"
    writer.wal.append(entry(1))
    writer.wal.append(entry(2))
    await writer.until_durable(2)
    writer.wal.flushed(Lsn(2))
    assert writer.wal.can_bypass
    writer.wal.append(entry(3))
    await writer.until_durable(3)
    await rest(writer)
    for lsn in range(4, 10):
        writer.wal.append(entry(lsn))
    await asyncio.sleep(0)
    assert writer.wal.durable_lsn == 3
    return writer


async def goes_on_with(writer: Writer, disk: PosixDisk, lsn: int) -> None:
    """End the bypass, append an entry, and check that a successor recovers only that entry."""
    writer.wal.set_bypass(is_on=False)
    writer.wal.append(entry(lsn))
    await writer.until_durable(lsn)
    await writer.wal.close()
    successor = await Writer(disk).open(2)
    assert successor.recovered == [(lsn, f"batch {lsn}".encode())]
    await successor.wal.close()


async def test_entries_become_durable_with_their_slots_and_the_wal_resumes_after_them(disk: PosixDisk) -> None:
    writer = await resting(disk)
    writer.wal.flushed(Lsn(6))
    assert writer.wal.durable_lsn == 6
    writer.wal.flushed(Lsn(9))
    assert writer.wal.durable_lsn == 9 and writer.wal.waiting_commits == 0
    await goes_on_with(writer, disk, 10)


async def test_entries_can_be_read_back_wherever_they_are(disk: PosixDisk) -> None:
    writer = await resting(disk)
    found = await writer.wal.read_back(Lsn(3), Lsn(8))
    assert [(each.lsn, b"".join(each.parts)) for each in found] == [(n, f"batch {n}".encode()) for n in range(3, 9)]
    writer.wal.flushed(Lsn(5))
    assert [each.lsn for each in await writer.wal.read_back(Lsn(6), Lsn(6))] == [6]
    await writer.wal.close()


async def test_a_waiting_read_back_completes_when_a_bypass_begins(disk: PosixDisk) -> None:
    writer = await resting(disk)
    writer.wal.set_bypass(is_on=False)
    reading = asyncio.create_task(writer.wal.read_back(Lsn(10), Lsn(10)))
    await writer.until_durable(9)
    await rest(writer)
    writer.wal.append(entry(10))
    writer.wal.set_bypass(is_on=False)
    assert [each.lsn for each in await reading] == [10]
    await writer.wal.close()


async def test_closing_writes_the_queued_entries(disk: PosixDisk) -> None:
    writer = await resting(disk)
    writer.wal.flushed(Lsn(5))
    await writer.wal.close()
    successor = await Writer(disk).open(2)
    assert [lsn for lsn, _ in successor.recovered] == [6, 7, 8, 9]
    await successor.wal.close()


async def test_the_queue_in_memory_is_bounded(disk: PosixDisk) -> None:
    writer = await resting(disk)
    writer.wal._limits = replace(writer.wal._limits, resting_bytes_max=writer.wal._queued_bytes)
    assert not writer.wal.has_room(1) and writer.wal.has_room(0, beyond_bytes=1)
    writer.wal.flushed(Lsn(4))
    assert writer.wal.has_room(1 << 30), "a request may be larger than the limit"
    await writer.wal.close()


async def test_entries_flushed_before_a_bypass_begins_leave_the_queue(disk: PosixDisk) -> None:
    """Otherwise they could fill the queue and block new entries, so that no later flush would free the space."""
    writer = await resting(disk)
    writer.wal.flushed(Lsn(9))
    writer.wal.set_bypass(is_on=False)
    writer.wal.append(entry(10))
    await writer.until_durable(10)
    writer.wal.append(entry(11))
    writer.wal.append(entry(12))
    writer.wal.flushed(Lsn(11))
    assert writer.wal.durable_lsn == 11 and writer.wal._queue[0].lsn == 11, "the bucket was faster than the WAL"
    await rest(writer)
    assert [waiting.lsn for waiting in writer.wal._queue] == [12]
    writer.wal.flushed(Lsn(12))
    assert writer.wal.waiting_commits == 0
    await goes_on_with(writer, disk, 13)


async def test_entries_that_an_earlier_writer_adds_after_a_bypass_are_ignored(disk: PosixDisk) -> None:
    writer = await resting(disk)
    writer.wal.flushed(Lsn(9))
    await writer.wal.close()
    late = entry(1, b"nobody has acknowledged this")
    header = SegmentHeader(leader_id=LeaderId(1), epoch=LogEpoch(0), generation=1, first_lsn=Lsn(1))
    segment = disk.create(segment_name(LogEpoch(0), 1), SEGMENT_BYTES)
    segment.write([header.encode(), encode_entry_header(late, LogEpoch(0), 1), *late.parts], 0)
    segment.close()
    successor = await Writer(disk).open(2)
    assert successor.recovered == []
    await successor.wal.close()
