"""A file WAL in a local folder that passes for an NFS mount: stalls, a full server and a replaced fence."""

import asyncio
import errno
import os
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from raylog.model.errors import FencedError
from raylog.model.runtime import system
from raylog.model.runtime.clock import SystemClock
from raylog.storage.wals import file_wal, wal_fence, wal_pool, wal_stall
from raylog.storage.wals.wal_disk import PosixDisk
from tests.unit.storage.wals.writer import Writer, entry, raises, turn_until


class Server:
    def __init__(self, mount: Path) -> None:
        self.mount = mount
        self.fence = mount / "leader" / "fence"
        self.is_up = threading.Event()
        self.is_up.set()
        self.calls: list[tuple[str, threading.Thread]] = []
        self.waits_s: list[float] = []
        """The waits for a replaced fence, which alone advance its clock."""

    def serve(self, call):
        def served(*args, **options):
            self.calls.append((call.__name__, threading.current_thread()))
            if threading.current_thread() is not threading.main_thread():
                self.is_up.wait()
            return call(*args, **options)

        return served

    async def open(self, epoch: int) -> Writer:
        return await Writer(PosixDisk(self.mount, "leader")).open(epoch, expected=epoch > 1)

    async def recovered(self, epoch: int) -> list[int]:
        successor = await self.open(epoch)
        await successor.wal.close()
        return [lsn for lsn, _ in successor.recovered]


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    server = Server(tmp_path)
    monkeypatch.setattr(system, "mount_table", lambda: [(str(tmp_path), "nfs4", "hard")])
    monkeypatch.setattr(system, "direct_io_flag", lambda: os.O_NOCTTY)  # a local disk would require alignment
    monkeypatch.setattr(wal_pool, "_STARTUP_SECONDS", 0.0)
    monkeypatch.setattr(wal_fence, "block", server.waits_s.append)
    monkeypatch.setattr(SystemClock, "boottime", lambda _: sum(server.waits_s))
    for name in ("open", "close", "pread", "pwritev", "unlink"):
        monkeypatch.setattr(os, name, server.serve(getattr(os, name)))
    yield server
    server.is_up.set()


async def write(writer: Writer, lsn: int, body: bytes = b"") -> None:
    writer.wal.append(entry(lsn, body))
    await writer.until_durable(lsn)


async def test_a_commit_is_one_write_and_one_read_and_no_call_runs_on_the_loop(server: Server) -> None:
    server.calls.clear()
    writer = await server.open(1)
    await write(writer, 1)
    await turn_until(lambda: writer.wal._pool._spares)
    before = len(server.calls)
    await write(writer, 2)
    assert [name for name, _ in server.calls[before:]] == ["pwritev", "pread"]
    await write(writer, 3, bytes(100_000))  # an oversized segment is closed instead of reused
    await write(writer, 4)
    writer.wal.flushed(4)
    await writer.wal.close()
    await writer.wal._shutdown
    names, threads = zip(*server.calls, strict=True)
    assert threading.current_thread() not in threads and names.count("open") == names.count("close")


@pytest.mark.parametrize("is_full", [False, True], ids=["silent", "full"])
async def test_flushes_acknowledge_during_a_stall_and_the_wal_resumes(server: Server, monkeypatch, is_full) -> None:
    monkeypatch.setattr(file_wal, "_FULL_RETRY_S", 0.001)
    monkeypatch.setattr(wal_stall, "STALL_S", 600.0)
    writer, changes = await server.open(1), asyncio.Queue()
    writer.wal.watch_stalls(changes.put_nowait)
    await write(writer, 1)
    writer.wal._stall.stop()
    with monkeypatch.context() as patch:
        patch.setattr(wal_stall, "STALL_S", 0.0)
        if is_full:
            patch.setattr(os, "pwritev", raises(errno.ENOSPC))
        else:
            server.is_up.clear()
        writer.wal.append(entry(2))
        assert await changes.get() is True
        for lsn in range(3, 200):  # more than the capacity
            assert writer.wal.has_room(50_000)
            writer.wal.append(entry(lsn, bytes(50_000)))
            writer.wal.flushed(lsn)
        assert writer.wal.durable_lsn == 199 and writer.wal.waiting_commits == 0
    server.is_up.set()
    await write(writer, 200)
    assert changes.get_nowait() is False
    assert await server.recovered(2) == [200]
    await writer.wal.close()


async def test_a_late_entry_is_ignored_although_the_successor_has_never_committed(server: Server) -> None:
    old = await server.open(1)
    await write(old, 1)
    assert await server.recovered(2) == [1]  # it may have given the next offsets to records in the bucket
    old.wal.append(entry(2))
    await old.until(lambda: bool(old.fatal))
    await old.wal.close()
    (server.fence.parent / ".nfs000000000002a1f300000001").write_bytes(b"a segment that a reader has open")
    assert await server.recovered(3) == [1] and not server.waits_s


async def test_a_leader_starts_on_a_full_server(server: Server, monkeypatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(os, "pwritev", raises(errno.EDQUOT))
        writer = await server.open(1)
    await write(writer, 1)
    assert writer.wal._handles_stalls
    await writer.wal.close()


async def test_closing_does_not_wait_for_a_silent_server(server: Server, monkeypatch) -> None:
    monkeypatch.setattr(file_wal, "_CLOSE_S_MAX", 0.001)
    writer = await server.open(1)
    await write(writer, 1)
    server.is_up.clear()
    writer.wal.append(entry(2))
    await writer.wal.close()
    server.is_up.set()
    await writer.wal._shutdown
    assert writer.durable == [1]


@pytest.mark.parametrize("replacement", ["copy", "empty file", "empty folder"])
async def test_a_writer_is_fenced_through_a_replaced_file(server: Server, replacement: str) -> None:
    old = await server.open(1)
    await write(old, 1)
    await turn_until(lambda: old.wal._pool._spares)
    content = server.fence.read_bytes()
    (server.fence.parent if replacement == "empty folder" else server.fence).rename(server.mount / "former")
    server.fence.parent.mkdir(exist_ok=True)
    server.fence.write_bytes(content if replacement == "copy" else b"")
    await server.recovered(2)
    old.wal.append(entry(2))
    await old.until(lambda: bool(old.fatal) or old.wal.durable_lsn == 2)
    assert old.durable == [1] and isinstance(old.fatal[0], FencedError)
    await old.wal.close()
    await server.recovered(3)
    assert len(server.waits_s) == 1


async def test_a_flush_frees_the_earlier_segments_that_fill_the_server(server: Server, monkeypatch) -> None:
    monkeypatch.setattr(file_wal, "_FULL_RETRY_S", 0.001)
    old = await server.open(1)
    await write(old, 1)
    await old.wal.close()
    writer, pwritev = await server.open(2), os.pwritev
    filler = server.fence.with_name(wal_pool.segment_name(1, 1))
    monkeypatch.setattr(os, "pwritev", lambda *args: raises(errno.EDQUOT)() if filler.exists() else pwritev(*args))
    writer.wal.append(entry(1))
    writer.wal.flushed(1)
    await write(writer, 2)
    await writer.wal.close()
    assert (await server.recovered(3))[-1] == 2
