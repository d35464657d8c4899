"""Relayed frames arrive once and in order, whatever happens to the files. Time is virtual."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from random import Random
from unittest.mock import Mock, patch

import pytest

from raylog.model.limits.relay import RelayLimits
from raylog.protocol.relay.connection import RelayingProtocol
from raylog.protocol.relay.messages import Kind, Way, encode, is_relay_frame
from raylog.protocol.relay.reader import OVERDUE_READS_MAX
from raylog.protocol.relay.relay import TOUCH_S, Relay
from raylog.protocol.relay.ring import WRITES_MAX
from raylog.protocol.transport.frame_compression import is_compressed
from raylog.protocol.transport.frame_references import Span
from tests.harness.clocks import LoopClock, in_virtual_time
from tests.unit.protocol.test_framing import Recorder, Wire, framed

LIMITS = RelayLimits(ring_bytes=1 << 20, write_bytes_max=100_000, read_ahead_bytes_max=50_000)
BATCH = b"\0" * 10_000


class Files:
    """A file server in memory. An operation takes effect when it ends."""

    block_bytes = 1

    def __init__(self):
        self.content, self.calls = {}, []
        self.delay_s = lambda kind: 0.002
        self.damage = bytes

    def _call(self, kind, work):
        def end():
            try:
                future.set_result(work())
            except KeyError:
                future.set_exception(FileNotFoundError())

        self.calls.append(kind)
        future = asyncio.get_running_loop().create_future()
        future.get_loop().call_later(self.delay_s(kind), lambda: future.done() or end())
        return future

    def create(self, name, size_bytes):
        return self._call("create", lambda: self.content.update({name: bytearray(size_bytes)}))

    def write(self, name, position, content):
        return self._call(
            "write", lambda: self.content[name].__setitem__(slice(position, position + len(content)), content)
        )

    def read(self, name, position, size_bytes):
        return self._call("read", lambda: self.damage(self.content[name][position : position + size_bytes]))

    def touch(self, name):
        return self._call("touch", lambda: self.content[name])

    def remove(self, name):
        return self._call("remove", lambda: self.content.pop(name))

    def remove_abandoned(self, own_name, age_s):
        return self._call("list", lambda: None)

    def name_of(self, folder):
        return self._call("stat", lambda: folder.name)

    def close(self):
        pass


class Socket(Wire):
    unread = b""

    def is_closing(self):
        return self.is_gone

    def write(self, data):
        super().write(data)
        self.peer.unread += data
        asyncio.get_running_loop().call_later(0.0005, self.peer.read)

    def resume_reading(self):
        super().resume_reading()
        asyncio.get_running_loop().call_soon(self.read)

    def read(self):
        self.unread = self.unread[self.feed(self.unread) :]


class End(Recorder, RelayingProtocol):
    def __init__(self, files, limits):
        super().__init__(max_frame_bytes=1 << 30)
        self.relay, self.socket = Relay(files, "test", limits, LoopClock(), Mock()), Socket(self)
        self.accept_compressed()
        self.start_compressing()

    def frame_received(self, frame):
        if is_compressed(frame):
            self.decompress(frame)
        elif is_relay_frame(frame):
            self.relay_offered(self.relay, frame)
        else:
            assert self.is_reading
            super().frame_received(bytes(frame))

    async def send(self, count, gap_s=0.01):
        for _ in range(count):
            self.write([framed(BATCH)])
            await asyncio.sleep(gap_s)


@asynccontextmanager
async def connected(*, leader_has_relay=True, limits=LIMITS):
    files = Files()
    gateway, leader = End(files, limits), End(files, limits)
    gateway.socket.peer, leader.socket.peer = leader.socket, gateway.socket
    tasks = [asyncio.create_task(end.relay.run(Path("wal"))) for end in (gateway, leader)]
    if not leader_has_relay:
        leader.relay = None
    gateway.use_relay(gateway.relay)
    await asyncio.sleep(1)
    try:
        yield gateway, leader, files
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


@pytest.mark.parametrize("seed", range(8))
@in_virtual_time
async def test_frames_keep_their_order_through_faults_and_pauses(seed):
    rng = Random(seed)
    async with connected() as (gateway, leader, files):
        files.delay_s = lambda _: rng.choice((0.001, 0.003, 0.008) * 9 + (0.3, 2))
        files.damage = lambda found: bytes(rng.choice((found,) * 20 + (found[:-1], found[::-1], b"")))
        sent = {gateway: [], leader: []}
        for end in sent:
            end.on_frame = lambda end=end: rng.random() < 0.1 and end.pause_reading()
        for _ in range(300):
            end, body = rng.choice((gateway, leader)), b"\0" + rng.randbytes(rng.choice((9, 9, 3000, 9000, 70_000)))
            sent[end].append(body)
            (end.write_compressed if len(body) < 5000 and rng.random() < 0.5 else end.write)([framed(body)])
            if rng.random() < 0.2:
                end.resume_reading()
            if rng.random() < 0.7:
                await asyncio.sleep(rng.choice((0, 0.001, 0.1)))
        for end in sent:
            end.on_frame = lambda: None
            end.resume_reading()
        await asyncio.sleep(10)
        assert (leader.frames, gateway.frames) == (sent[gateway], sent[leader])
        for end in sent:
            assert set(end.relay.sent_bytes) == {Way.RING, Way.SOCKET} and not end._relay_sender._kept_bytes


@in_virtual_time
async def test_without_an_agreement_the_socket_carries_everything():
    async with connected(leader_has_relay=False) as (gateway, leader, files):
        await gateway.send(3)
        assert leader.frames == [BATCH] * 3 and "write" not in files.calls
        assert gateway.relay.sent_bytes == {Way.SOCKET: 3 * len(framed(BATCH))}


@in_virtual_time
async def test_waiting_frames_share_a_write_and_a_read():
    async with connected() as (gateway, leader, files):
        await gateway.send(WRITES_MAX + 9, gap_s=0.0001)
        await asyncio.sleep(1)
        assert len(leader.frames) == WRITES_MAX + 9
        assert files.calls.count("write") == files.calls.count("read") == WRITES_MAX + 1


@pytest.mark.long
@pytest.mark.parametrize(("kind", "hung_max"), [("write", WRITES_MAX), ("read", OVERDUE_READS_MAX)])
@in_virtual_time
async def test_a_silent_server_costs_few_threads_and_little_time(kind, hung_max):
    async with connected() as (gateway, leader, files):
        await gateway.send(40)
        files.calls, files.delay_s = [], lambda own: 300 if own == kind else 0.002
        for count in range(41, 70):
            await gateway.send(1, gap_s=0.015)
            assert len(leader.frames) == count
            await asyncio.sleep(9)
        assert files.calls.count(kind) == hung_max
        files.delay_s = lambda _: 0.002
        await asyncio.sleep(300)
        leader.relay.received_bytes.clear()
        await gateway.send(5)
        assert set(leader.relay.received_bytes) == {Way.RING}


@pytest.mark.long
@in_virtual_time
async def test_a_server_that_is_always_slow_is_still_used():
    async with connected() as (gateway, leader, files):
        await gateway.send(40)
        files.delay_s = lambda _: 0.03
        await gateway.send(200, gap_s=0.1)
        leader.relay.received_bytes.clear()
        await gateway.send(20, gap_s=0.1)
        assert set(leader.relay.received_bytes) == {Way.RING}


@in_virtual_time
async def test_a_server_that_lacks_throughput_builds_no_backlog():
    async with connected() as (gateway, leader, files):
        files.delay_s = lambda kind: 0.15 if kind == "write" else 0.002
        gateway._relay_sender._limits = replace(LIMITS, write_bytes_max=1)
        gateway.relay.ring._write_bytes_max = 1
        await gateway.send(40, gap_s=0.001)
        await asyncio.sleep(0.5)
        assert len(leader.frames) == 40


@pytest.mark.long
@in_virtual_time
async def test_the_range_of_an_overdue_write_is_not_reused():
    async with connected() as (gateway, leader, files):
        files.delay_s = lambda _: 100
        await gateway.send(1, gap_s=1)
        files.delay_s = lambda _: 0.002
        await gateway.send(150, gap_s=0.03)
        assert leader.relay.received_bytes[Way.RING] > LIMITS.ring_bytes
        assert files.content[gateway.relay.ring.name].startswith(bytes(len(BATCH)))


@in_virtual_time
async def test_an_intact_but_stale_chunk_is_rejected():
    async with connected() as (gateway, leader, files):
        cache = {}
        files.damage = lambda found: cache.setdefault(len(found), bytes(found))
        await gateway.send(1)
        gateway.write([framed(newer := b"\1" * len(BATCH))])
        await asyncio.sleep(1)
        assert leader.frames == [BATCH, newer]


@in_virtual_time
async def test_a_deleted_ring_is_replaced():
    async with connected() as (gateway, leader, files):
        await gateway.send(1)
        files.content.clear()
        await gateway.send(2, gap_s=TOUCH_S)
        assert gateway.relay.sent_bytes == {Way.RING: 2 * len(framed(BATCH)), Way.SOCKET: len(framed(BATCH))}
        assert len(leader.frames) == 3


@in_virtual_time
async def test_confirmations_and_resends_pass_a_paused_connection():
    async with connected() as (gateway, leader, files):
        leader.pause_reading()
        await gateway.send(1)
        await leader.send(1)
        files.damage = lambda _: b""
        await leader.send(1, gap_s=2)
        assert gateway.frames == [BATCH] * 2 and not leader.frames and not leader._relay_sender._kept_bytes


@pytest.mark.long
@in_virtual_time
async def test_a_paused_receiver_bounds_the_memory_of_both_sides():
    async with connected() as (gateway, leader, files):
        leader.pause_reading()
        await gateway.send(200)
        assert leader.socket.is_paused and files.calls.count("read") < 7
        assert gateway._relay_sender._kept_bytes <= LIMITS.ring_bytes // 2
        leader.resume_reading()
        await asyncio.sleep(1)
        assert leader.frames == [BATCH] * 200


@in_virtual_time
async def test_a_close_sends_all_frames_without_the_files():
    async with connected() as (gateway, leader, files):
        files.delay_s = lambda kind: 100 if kind == "read" else 0.002
        await leader.send(20, gap_s=0.001)
        leader.close()
        await asyncio.sleep(1)
        assert gateway.frames == [BATCH] * 20


@pytest.mark.parametrize(
    "frame",
    [
        framed(b"\x81"),
        framed(b"\x81\x09" + bytes(9)),
        encode(Kind.KEY, body=bytes(16)),
        encode(Kind.POINTER, 9, Span(0, 9).encode(), Way.WAL),
        encode(Kind.POINTER, 9, Span(0, -9).encode(), Way.RING),
        encode(Kind.POINTER, 9, Span(-1, 9).encode(), Way.RING),
    ],
    ids=range(6),
)
@in_virtual_time
async def test_a_malformed_message_closes_the_connection(frame):
    async with connected() as (gateway, leader, _):
        await gateway.send(1)
        leader.socket.feed(frame)
        assert leader.is_closed and leader.refused


@in_virtual_time
async def test_the_wire_format_is_stable():
    with patch("secrets.token_bytes", bytes):
        async with connected() as (gateway, leader, files):
            await gateway.send(1)
            leader.relay.wal.add("1", 7, [BATCH])
            leader.write([framed(BATCH)[:4], BATCH])
            await asyncio.sleep(2)
            ring = files.content[gateway.relay.ring.name]
    found = gateway.socket.sent, leader.socket.sent.removesuffix(BATCH), ring[:16] + ring[10_004:10_020]
    golden = Path(__file__).with_name("wire_format.hex")
    assert [one.hex() for one in found] == golden.read_text().split()


@pytest.mark.parametrize(("size_bytes", "is_held", "writes"), [(1500, True, 1), (1500, False, 0), (900, True, 0)])
@in_virtual_time
async def test_the_chunks_of_a_round_share_a_write_and_may_be_small(size_bytes, is_held, writes):
    async with connected() as (gateway, leader, files):
        if is_held:
            gateway.relay.ring.hold()
        for _ in range(3):
            gateway.write([framed(bytes(size_bytes))])
            await asyncio.sleep(0.001)
        assert "write" not in files.calls
        gateway.relay.ring.release()
        await asyncio.sleep(2)
        assert leader.frames == [bytes(size_bytes)] * 3 and files.calls.count("write") == writes
        assert gateway.relay.sent_bytes[Way.RING] == leader.relay.received_bytes[Way.RING]


@pytest.mark.parametrize(
    ("batch_bytes", "count", "step", "head_bytes", "way", "reads"),
    [
        pytest.param(4096, 15, 3, 60, Way.WAL, 1, id="a third of small batches"),
        pytest.param(16 << 10, 8, 3, 60, Way.WAL, 1, id="a third of Java's batches"),
        pytest.param(64 << 10, 4, 3, 60, Way.WAL, 4, id="a third of large batches"),
        pytest.param(4096, 8, 11, 60, Way.RING, 1, id="mostly gaps"),
        pytest.param(4096, 6, 20, 60, Way.RING, 1, id="a read for each small batch"),
        pytest.param(4096, 15, 1, 700, Way.RING, 1, id="too many headers"),
    ],
)
@in_virtual_time
async def test_scattered_batches_are_read_from_the_wal_if_cheaper(batch_bytes, count, step, head_bytes, way, reads):
    rng = Random(0)
    written = [rng.randbytes(size) for _ in range(count * step) for size in (48, batch_bytes)]
    async with connected(limits=RelayLimits(ring_bytes=16 << 20)) as (gateway, leader, files):
        files.content["wal/1"] = bytes(7) + b"".join(written)
        leader.relay.wal.add("1", 7, written)
        header = bytes(head_bytes)
        parts = [part for batch in reversed(written[1 :: 2 * step]) for part in (header[:20], header[20:], batch)]
        leader.write([framed(body := b"".join([*parts, b"end"]))[:4], *parts, b"end"])
        await asyncio.sleep(1)
        assert gateway.frames == [body] and files.calls.count("read") == reads
        assert list(gateway.relay.received_bytes) == [way]


@in_virtual_time
async def test_batches_from_two_segments_use_the_ring():
    async with connected() as (gateway, leader, _):
        leader.relay.wal.add("1", 7, [BATCH])
        leader.relay.wal.add("2", 7, [other := bytes(9000)])
        leader.write([framed(BATCH + other)[:4], BATCH, other])
        await asyncio.sleep(1)
        assert gateway.frames == [BATCH + other] and list(gateway.relay.received_bytes) == [Way.RING]
