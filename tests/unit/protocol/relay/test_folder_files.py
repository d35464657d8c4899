"""The relay on real sockets and files."""

import asyncio
import os
import socket
import threading
from contextlib import asynccontextmanager, closing
from random import Random
from unittest.mock import Mock

import pytest

from raylog.model.limits.relay import RelayLimits
from raylog.model.runtime.clock import SystemClock
from raylog.protocol.relay import timed_calls
from raylog.protocol.relay.connection import RelayingProtocol
from raylog.protocol.relay.folder_files import FolderFiles
from raylog.protocol.relay.messages import Way
from raylog.protocol.relay.relay import Relay


class End(RelayingProtocol):
    def __init__(self, folder):
        super().__init__(max_frame_bytes=1 << 30)
        self.relay = Relay(FolderFiles(folder), "test", RelayLimits(), SystemClock(), Mock())
        self.frames = asyncio.Queue()

    def frame_received(self, frame):
        self.frames.put_nowait(bytes(frame))


@asynccontextmanager
async def connected(folder, other_folder):
    ends = End(folder), End(other_folder)
    tasks = [asyncio.create_task(end.relay.run(folder)) for end in ends]
    for end, own in zip(ends, socket.socketpair(), strict=True):
        await asyncio.get_running_loop().create_connection(lambda end=end: end, sock=own)
    for end in ends:
        end.use_relay(end.relay)
    while ends[0].relay.wal.folder is None or not ends[0]._relay_sender.is_accepted:  # noqa: ASYNC110
        await asyncio.sleep(0)
    try:
        yield ends
    finally:
        for end, task in zip(ends, tasks, strict=True):
            end.abort()
            task.cancel()
        await asyncio.wait(tasks)


async def transfer(sender, receiver, bodies):
    for body in bodies:
        sender.write([(1 + len(body)).to_bytes(4, "big") + b"\0", body])
    assert [(await receiver.frames.get())[1:] for _ in bodies] == bodies


@pytest.fixture(autouse=True)
def patience(monkeypatch):
    monkeypatch.setattr(timed_calls, "_PATIENCE_S_MAX", 60.0)
    monkeypatch.setattr("raylog.protocol.relay.relay._REMOVAL_S_MAX", 60.0)


async def test_the_socket_carries_only_pointers_and_the_ring_no_plain_text(tmp_path):
    async with connected(tmp_path, tmp_path) as (sender, receiver):
        await transfer(sender, receiver, [b"secret" * count for count in (1000, 1, 20_000, 600_000, 2, 700)])
        assert sender.traffic.sent_bytes < 500
        with (tmp_path / (name := sender.relay.ring.name)).open("rb") as ring:
            assert b"secret" not in ring.read(8 << 20)
    assert not (tmp_path / name).exists()


async def test_a_peer_without_the_mount_gets_all_frames(tmp_path):
    async with connected(tmp_path, tmp_path / "missing") as (sender, receiver):
        for seed in range(6):
            await transfer(sender, receiver, [Random(seed).randbytes(70_000), b"small"])
            await transfer(receiver, sender, [Random(seed).randbytes(70_000)])
        assert set(receiver.relay.received_bytes) == set(sender.relay.received_bytes) == {Way.SOCKET}


@pytest.mark.parametrize(("is_recycled", "way"), [(False, Way.WAL), (True, Way.SOCKET)])
async def test_batches_are_read_from_the_wal(tmp_path, is_recycled, way):
    batches = [Random(seed).randbytes(9000) for seed in range(4)]
    (tmp_path / "segment").write_bytes(b"head" + b"".join(batches[::-1] if is_recycled else batches))
    async with connected(tmp_path, tmp_path) as (sender, receiver):
        sender.relay.wal.add("segment", 4, batches)
        await transfer(sender, receiver, [batches[3], batches[1], batches[0]])
        assert set(receiver.relay.received_bytes) == {way}


async def test_only_abandoned_rings_are_removed(tmp_path):
    async with connected(tmp_path, tmp_path) as (end, _):
        old = end.relay.ring.name
    kept = {"own.ring": 2000, f"live-{old}": 1500, "other": 1000, "object.ring": 1000}
    for name, used_s in (kept | {old: 1000, f"probe-{'0a' * 16}.ring": 1000}).items():
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (used_s, used_s))
    before = set(os.listdir(tmp_path))
    with closing(FolderFiles(tmp_path)) as files:
        await files.remove_abandoned("own.ring", 900)
    assert before - set(os.listdir(tmp_path)) == {old, f"probe-{'0a' * 16}.ring"}


async def test_a_path_through_a_links_parent_leaks_no_ring(tmp_path):
    (tmp_path / "far" / "target").mkdir(parents=True)
    (tmp_path / "link").symlink_to(tmp_path / "far" / "target")
    with closing(FolderFiles(tmp_path / "link" / "..")) as files:
        await files.create("own.ring", 4096)
        await files.touch("own.ring")
        await files.remove("own.ring")
    assert list(tmp_path.rglob("*.ring")) == []


async def test_a_failed_file_is_not_closed_on_the_event_loop(tmp_path, monkeypatch):
    threads, close = [], os.close
    with closing(FolderFiles(tmp_path)) as files:
        await files.create("own.ring", 4096)
        monkeypatch.setattr(os, "close", lambda fd: threads.append(threading.current_thread().name) or close(fd))
        with pytest.raises(OSError, match="Invalid"):
            await files.write("own.ring", -4096, b"x")
    assert "relay" in threads
