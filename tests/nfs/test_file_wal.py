"""A file WAL keeps its acknowledged entries when its writers are different NFS clients."""

import asyncio
import itertools
from random import Random
from uuid import UUID

import pytest

from raylog.model.errors import FencedError
from raylog.model.ids import TopicPartition
from raylog.model.runtime.clock import SystemClock
from raylog.storage.wals.wal_class import open_wal, parse_wal_class
from raylog.storage.wals.wal_entry import WalEntry
from tests.harness.load import until

PARTITION = TopicPartition(UUID(int=1), 0)
PATIENCE_S = 60
"""Less than the server's lease of 90 s, after which it would revoke a lost client's delegations."""
MIB = 1 << 20


def variant(*values):
    return pytest.param(*values, marks=pytest.mark.variant)


class Writer:
    """One epoch of a leader's WAL, which writes entries with random bodies, one at a time."""

    def __init__(self, mount, epoch):
        self.wal = open_wal(parse_wal_class("file", f"file://{mount.path}?segment=1MiB"), 1, clock=SystemClock())
        self.acknowledged, self.recovered, self.error = [], [], None
        self._epoch = epoch
        self._rng = Random(epoch)
        self._changed = asyncio.Event()

    async def open(self):
        await self.wal.open(self._epoch, expected=self._epoch > 1)
        self.recovered = [b"".join(entry.parts) async for entry in self.wal.recover()]
        self.wal.start(lambda _: self._changed.set(), self._fail)

    async def write(self, size_bytes=1000):
        """Append an entry, and return whether it was acknowledged."""
        lsn, body = len(self.acknowledged) + 1, self._rng.randbytes(size_bytes)
        self.wal.append(WalEntry(lsn, PARTITION, (body,), size_bytes))
        while self.wal.durable_lsn < lsn:
            if self.error:
                return False
            self._changed.clear()
            await self._changed.wait()
        self.acknowledged.append(body)
        return True

    async def write_until(self, stop):
        """Write until the WAL fails or the task ``stop`` is done, and then once more."""
        for size_bytes in itertools.cycle((100, 1000, 30_000)):
            is_last = stop.done()
            if not await self.write(size_bytes) or is_last:
                return

    def assert_recovered(self, bodies):
        """Check that recovery returned these entries once and in order."""
        numbers = {body: number for number, body in enumerate(bodies)}
        assert [numbers[body] for body in self.recovered if body in numbers] == list(range(len(bodies)))

    def _fail(self, error):
        self.error = error
        self._changed.set()


@pytest.fixture
async def open_writer(nfs):
    """Yield a function that takes the WAL over on a mount, with the next epoch."""
    writers = []

    async def open_next(mount):
        writers.append(writer := Writer(mount, len(writers) + 1))
        await asyncio.wait_for(writer.open(), PATIENCE_S)
        return writer

    yield open_next
    for writer in writers:
        await writer.wal.close()


@pytest.mark.parametrize(
    ("options", "delegates"),
    [("vers=4.1", True), ("vers=3,nocto", False), variant("vers=4.1,nocto", False), variant("vers=4.2", True)],
)
async def test_a_takeover_fences_a_running_writer_and_recovers_its_entries(nfs, open_writer, options, delegates):
    mounts = itertools.cycle(nfs.mount(f"{options},actimeo=600", delegates=delegates))
    old = await open_writer(next(mounts))
    for size_bytes in (100, 400_000, 100, 400_000):  # the large entries span segments
        assert await old.write()
        old.wal.flushed(1)  # removes the earlier epochs' segments, which the other client has listed
        for _ in range(3):
            assert await old.write(size_bytes)
        takeover = asyncio.create_task(open_writer(next(mounts)))
        await old.write_until(takeover)
        new = await takeover
        new.assert_recovered(old.acknowledged[1:])
        assert isinstance(old.error, FencedError)
        old = new


async def test_a_takeover_does_not_wait_for_a_lost_nodes_delegations(nfs, open_writer):
    lost, other = nfs.mount()
    (ordinary := lost.path / "ordinary").write_text("text")
    until(lambda: ordinary.read_text() and nfs.has_delegated(ordinary), "the server grants delegations")
    first = await open_writer(lost)
    assert await first.write()
    await first.wal.close()
    old = await open_writer(lost)  # recovery reads files, which could earn delegations too
    for _ in range(10):
        assert await old.write()

    with nfs.unreachable_from(lost):
        new = await open_writer(other)
        new.assert_recovered(first.acknowledged + old.acknowledged)
        async with asyncio.timeout(PATIENCE_S):
            for lsn in range(1, 13):  # enough to remove the lost node's segments, and to need new ones
                assert await new.write(400_000)
                new.wal.flushed(lsn)
    assert not await old.write()


@pytest.mark.parametrize("options", ["vers=4.1", variant("vers=3")])
async def test_an_acknowledgement_takes_two_round_trips(nfs, open_writer, options):
    (mount,) = nfs.mount(options, clients=1, delegates=False)
    writer = await open_writer(mount)
    calls = []
    for _ in range(50):
        before = mount.calls()
        assert await writer.write()
        calls.append(mount.calls() - before)
    # Spare segments are created during the first commits.
    assert calls.count({"WRITE": 1, "READ": 1}) > len(calls) / 2, calls
    assert mount.written_bytes() < MIB, "new segments must not be sent as zeros"


@pytest.mark.parametrize("options", [variant("vers=4.1"), variant("vers=3")])
async def test_a_writer_continues_through_a_crash_of_the_server(nfs, open_writer, options):
    one, other = nfs.mount(options)
    old = await open_writer(one)
    assert await old.write()
    crash = asyncio.create_task(asyncio.to_thread(nfs.crash_and_restart))
    await old.write_until(crash)
    await crash
    assert old.error is None
    (await open_writer(other)).assert_recovered(old.acknowledged)
    assert not await old.write()
