"""Consistent snapshots across leaders: the leaders and the requester share one bucket and run in virtual time."""

import asyncio
import itertools
from dataclasses import replace
from random import Random
from types import SimpleNamespace
from unittest.mock import Mock
from uuid import UUID

import pytest

from raylog.bucket.present import flushed_present
from raylog.leader.flush.flusher import Flusher
from raylog.leader.flush.write_buffer import WriteBuffer
from raylog.leader.moments import PAUSE_S_MAX, SnapshotParticipant
from raylog.model.errors import RetryError
from raylog.model.ids import TopicPartition
from raylog.partition.outcomes import PlacedBatch
from raylog.storage.common_moment import NOTICE_S, PATIENCE_S, REQUEST_POLL_S, request_snapshot
from raylog.storage.keys import METADATA_PREFIX, MOMENT_PREFIX, leader_prefix, slot_key
from raylog.storage.slot_events import LogStart
from raylog.storage.stores.memory_store import MemoryStore
from raylog.storage.wals.wal import FlushPolicy
from tests.harness.clocks import LoopClock, VirtualTimeLoop

PARTITION = TopicPartition(UUID(int=1), 0)
CLOCK = LoopClock()
"""The reference clock, which the controller uses."""


class Controller:
    def __init__(self, way_s=0.002):
        self.way_s = way_s
        self.slots = itertools.repeat(7)
        self._rng = Random(1)

    async def time_and_slot(self, leader_id, log_epoch):
        if self.way_s is None:
            raise RetryError("The controller is away.")
        await asyncio.sleep(self._rng.uniform(0.5, 1) * self.way_s)
        answer = CLOCK.wall_ms(), next(self.slots)
        await asyncio.sleep(self._rng.uniform(0.5, 1) * self.way_s)
        return answer


class Leader:
    """A write buffer and its flusher, with a WAL that persists entries immediately and a log that takes 0.3 s per
    slot."""

    epoch = 1

    def __init__(self, store, controller, leader_id, *, skew_ms=0, late_s=0.0, every_s=0.002):
        self._store, self._id, self._every_s = store, leader_id, every_s
        self.appended_ms, self.acknowledged_ms = [], []
        self.acknowledged_slot, self.lsn_of_slot = 0, {0: 0}
        self._numbers, self._limit = itertools.count(1), None
        clock = Late(late_s, wall_skew_ms=skew_ms, up_s=1000.0 * leader_id)
        self.buffer = WriteBuffer(1 << 20)
        self.flusher = Flusher(
            log=self,
            buffer=self.buffer,
            policy=FlushPolicy(interval_ms=10_000, max_bytes=1 << 30, immediate=False),
            gather_s=0.0,
            in_flight_max=8,
            clock=clock,
            content=None,
            on_cut=lambda _: None,
            on_fatal=pytest.fail,
        )
        self.flusher.start(self._flushed)
        environment = SimpleNamespace(store=store, clock=clock, leader_id=leader_id, logger=Mock())
        moments = SnapshotParticipant(environment, controller, self, self, self)
        self.looking, self._producing = asyncio.create_task(moments.run()), asyncio.create_task(self._produce())

    async def append(self, body, meta, *, by_s, priority):
        number = next(self._numbers)
        await asyncio.sleep(0.3)
        await self._store.put(slot_key(leader_prefix(self._id), number), [meta])
        return number

    def limit(self, lsn):
        self._limit = lsn
        self._acknowledge()

    def _acknowledge(self):
        end = len(self.appended_ms) if self._limit is None else self._limit
        self.acknowledged_ms += [CLOCK.wall_ms()] * (end - len(self.acknowledged_ms))

    def _flushed(self, slot, cut):
        self.buffer.settled(slot, cut)
        self.acknowledged_slot, self.lsn_of_slot[slot] = slot, cut.last_lsn

    async def _produce(self):
        for offset in itertools.count():
            self.buffer.add(offset + 1, PARTITION, (PlacedBatch(offset, offset, (b"x",), 1, 0, 1, 0, *[-1] * 4, 0, 0),))
            self.flusher.poke()
            self.appended_ms.append(CLOCK.wall_ms())
            self._acknowledge()
            await asyncio.sleep(self._every_s)

    @property
    def waited_ms(self):
        return max(then - before for before, then in zip(self.appended_ms, self.acknowledged_ms, strict=False))

    def is_cut_at(self, present):
        """Return whether the log has every record acknowledged before the snapshot time, and none appended after it."""
        count = self.lsn_of_slot[present.ends.slots[leader_prefix(self._id)]]
        return self.appended_ms[count - 1] < present.moment_ms <= self.acknowledged_ms[count]


class Late(LoopClock):
    """The clock of a busy event loop, whose timers fire late."""

    def __init__(self, late_s, **options):
        super().__init__(**options)
        self._late_s = late_s

    async def sleep(self, seconds):
        await asyncio.sleep(seconds + self._late_s)


class InSeconds(LoopClock):
    """A clock with a resolution of one second, like S3's timestamps."""

    def wall_ms(self):
        return super().wall_ms() // 1000 * 1000


class CoarseHeads(MemoryStore):
    """A store that reports milliseconds only in listings, like MinIO."""

    async def head(self, key):
        found = await super().head(key)
        return replace(found, modified_ms=found.modified_ms // 1000 * 1000)


async def present_of(store, *leaders):
    metadata = SimpleNamespace(
        leaders=dict.fromkeys(leaders, SimpleNamespace(wal_class="file")), topics={1: SimpleNamespace(leaders=leaders)}
    )
    source = SimpleNamespace(store=store, metadata=metadata, refresh_metadata=lambda: asyncio.sleep(0))
    return await flushed_present(source, CLOCK, lambda _: None)


def played(scene, kind=MemoryStore, clock=LoopClock):
    async def play():
        await asyncio.sleep(0.6)
        await scene(kind(clock()))

    with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        runner.run(play())


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "clock"), [(MemoryStore, LoopClock), (MemoryStore, InSeconds), (CoarseHeads, LoopClock)]
)
def test_logs_are_cut_at_the_same_time_despite_clock_skew_and_producers_barely_wait(kind, clock):
    async def scene(store):
        leaders = [Leader(store, Controller(), 1, skew_ms=-20_000), Leader(store, Controller(), 2, skew_ms=900)]
        present = await present_of(store, 1, 2)
        assert present.confirmed == {1, 2} and present.ends.slots[METADATA_PREFIX] == 7
        assert all(leader.is_cut_at(present) and leader.waited_ms <= 8 for leader in leaders)
        assert [found async for found in store.list(MOMENT_PREFIX)] == []

    played(scene, kind, clock)


def test_a_leader_whose_timers_are_late_cuts_in_time():
    async def scene(store):
        leader = Leader(store, Controller(), 1, late_s=0.03)
        assert leader.is_cut_at(await present_of(store, 1))

    played(scene)


def test_an_event_before_a_late_timer_forces_a_later_snapshot():
    async def scene(store):
        leader = Leader(store, Controller(), 1, late_s=0.03, every_s=0.7)
        first_ms = CLOCK.wall_ms() + 1000 * NOTICE_S
        asyncio.get_running_loop().call_later(
            NOTICE_S + 0.01, leader.flusher.write, LogStart(partition=PARTITION, offset=0)
        )
        present = await present_of(store, 1)
        await asyncio.sleep(1)
        assert present.moment_ms > first_ms + 1000 and leader.is_cut_at(present)

    played(scene)


@pytest.mark.long
def test_a_metadata_change_just_before_the_cut_is_included_in_the_snapshot():
    async def scene(store):
        controller = Controller()
        leader = Leader(store, controller, 1)
        asyncio.get_running_loop().call_later(NOTICE_S - 0.1, setattr, controller, "slots", itertools.repeat(8))
        present = await present_of(store, 1)
        assert present.ends.slots[METADATA_PREFIX] == 8 and leader.is_cut_at(present)

    played(scene)


@pytest.mark.parametrize("way_s", [None, 2 * PAUSE_S_MAX])
def test_leaders_flush_but_neither_pause_nor_confirm_if_the_controller_is_slow_or_down(way_s):
    async def scene(store):
        leader, began_ms = Leader(store, Controller(way_s), 1, every_s=0.02), CLOCK.wall_ms()
        present = await present_of(store, 1)
        assert present.ends is None and not present.confirmed and leader.waited_ms == 0
        assert began_ms < leader.appended_ms[leader.lsn_of_slot[leader.acknowledged_slot] - 1] <= present.moment_ms

    played(scene)


@pytest.mark.long
def test_a_stopped_leader_does_not_confirm_and_a_silent_writer_invalidates_the_snapshot():
    async def scene(store):
        leader = Leader(store, Controller(), 1, every_s=0.02)
        present = await present_of(store, 1, 2)
        assert present.confirmed == {1} and leader.is_cut_at(present)
        Leader(store, Controller(), 2, every_s=0.02).looking.cancel()
        assert (await present_of(store, 1, 2)).ends is None

    played(scene)


@pytest.mark.parametrize("skew_ms", [-300_000, 300_000])
def test_leaders_flush_and_respond_if_the_buckets_clock_is_wrong(skew_ms):
    async def scene(store):
        leader = Leader(store, Controller(), 1, every_s=0.02)
        await asyncio.sleep(REQUEST_POLL_S + 1)
        acknowledged = len(leader.acknowledged_ms)
        assert set((await request_snapshot(store, bool, CLOCK)).responses) == {1}
        assert leader.lsn_of_slot[leader.acknowledged_slot] >= acknowledged

    played(scene, clock=lambda: LoopClock(wall_skew_ms=skew_ms))


def test_leaders_without_snapshot_support_are_given_time_to_flush():
    async def scene(store):
        began_ms = CLOCK.wall_ms()
        assert (await present_of(store, 1)).moment_ms == began_ms + 1000 * PATIENCE_S

    played(scene)


@pytest.mark.parametrize("after_s", [0, 0.1, NOTICE_S - 1])
def test_a_concurrent_requester_gets_a_snapshot_later_than_its_request(after_s):
    async def scene(store):
        leader = Leader(store, Controller(), 1, every_s=0.02)
        first = asyncio.create_task(present_of(store, 1))
        await asyncio.sleep(after_s)
        asked_ms = CLOCK.wall_ms()
        second = await present_of(store, 1)
        assert second.moment_ms > asked_ms and leader.is_cut_at(second) and leader.is_cut_at(await first)

    played(scene)


async def test_records_after_the_cut_are_neither_acknowledged_nor_visible_during_the_pause(cluster, kit):
    producer = await cluster.lead(kit.assignment())
    looker, parts = await cluster.client(), cluster.parts
    await producer.ask(kit.produce_request({0: kit.batch(b"before")}))
    parts._moments._pause(is_on=True)
    slot = parts.log.acknowledged_slot
    sent = asyncio.ensure_future(producer.ask(kit.produce_request({0: kit.batch(b"after")})))
    while parts.flush.buffer.last_lsn < 2 or (cluster.wal_url.startswith("file") and parts._events._wal_lsn < 2):
        await looker.ask(kit.list_offsets_request(0, -1))
    parts.flush.flusher.cut_now()
    shown = await cluster.records_of(looker, await looker.ask(kit.fetch_request({0: 0})))
    assert kit.values_of(shown) == [b"before"] and not sent.done()
    assert parts.log.acknowledged_slot == slot and not parts.flush.flusher.in_flight_bytes
    parts._moments._pause(is_on=False)
    assert (await sent).responses[0].partition_responses[0].base_offset == 1
