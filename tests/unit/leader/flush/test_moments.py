"""Leaders and whoever asks them for a common moment, on one bucket and in virtual time."""

import asyncio
from types import SimpleNamespace

import pytest

from raylog.leader.flush.moments import Moments
from raylog.storage.common_moment import HOLD_S, NOTICE_S, PATIENCE_S, common_moment
from raylog.storage.stores.memory_store import MemoryStore
from tests.harness.clocks import LoopClock, VirtualTimeLoop


class Leader:
    """Its WAL has an entry every 10 ms. Slots take ``slot_s``, and leave only while it is hurried."""

    def __init__(self, store, leader_id, *, slot_s=0.05, skew_ms=0):
        self.slot_s = slot_s
        self.told = self.flushed = 0
        self.ahead_ms = []
        """The times at which more was acknowledged than flushed."""
        self.waited_s = 0.0
        self._lsn = 0
        self._is_hurried = False
        environment = SimpleNamespace(store=store, clock=LoopClock(wall_skew_ms=skew_ms), leader_id=leader_id)
        self._moments = Moments(environment, self)
        self._moments.start(lambda lsn: setattr(self, "told", lsn))
        self._tasks = [asyncio.create_task(work) for work in (self._moments.run(), self._append(), self._flush())]

    def hurry(self, *, is_on, reason):
        self._is_hurried = is_on

    async def drain(self):
        lsn = self._lsn
        await asyncio.sleep(self.slot_s)
        self.flushed = max(self.flushed, lsn)
        self._moments.flushed(self.flushed)

    async def _append(self):
        while True:
            self._lsn += 1
            self._moments.durable(self._lsn)
            self.waited_s = max(self.waited_s, (self._lsn - self.told) / 100)
            if self.told > self.flushed:
                self.ahead_ms.append(LoopClock().wall_ms())
            await asyncio.sleep(0.01)

    async def _flush(self):
        while True:
            await (self.drain() if self._is_hurried else asyncio.sleep(0.01))

    def vouches_rightly(self, moment_ms):
        return all(abs(time_ms - moment_ms) > 10 or time_ms > moment_ms for time_ms in self.ahead_ms)


class InSeconds(LoopClock):
    """As S3 tells times."""

    def wall_ms(self):
        return super().wall_ms() // 1000 * 1000


@pytest.mark.parametrize("clock", [LoopClock, InSeconds])
def test_producers_wait_for_slots_around_the_moment_and_no_longer(clock):
    async def scene(store):
        leaders = [Leader(store, 1), Leader(store, 2, skew_ms=900)]
        moment_ms, vouching = await common_moment(store, {1, 2}, LoopClock())
        await asyncio.sleep(30)
        assert vouching == {1, 2}
        for leader in leaders:
            assert leader.vouches_rightly(moment_ms)
            assert len(leader.ahead_ms) > 100 * (NOTICE_S + 30 - 2), "it holds once"
        assert [found async for found in store.list("")] == []

    played(scene, clock)


def test_a_leader_that_is_down_or_whose_clock_is_wrong_does_not_vouch():
    async def scene(store):
        early, _ = Leader(store, 1, skew_ms=5000), Leader(store, 2, skew_ms=-5000)
        moment_ms, vouching = await common_moment(store, {1, 2, 3}, LoopClock())
        assert early.vouches_rightly(moment_ms)
        assert vouching == {1}

    played(scene)


def test_a_leader_gives_up_when_the_bucket_is_slow():
    async def scene(store):
        leader = Leader(store, 1)
        asking = asyncio.create_task(common_moment(store, {1}, LoopClock()))
        asked_ms = LoopClock().wall_ms()
        await asyncio.sleep(NOTICE_S + 0.01)
        leader.slot_s = 1e6
        assert await asking == (asked_ms + 1000 * PATIENCE_S, frozenset())
        assert HOLD_S < leader.waited_s < 6

    played(scene)


def test_two_who_ask_one_after_the_other_both_get_a_moment():
    async def scene(store):
        leader = Leader(store, 1)
        first = asyncio.create_task(common_moment(store, {1}, LoopClock()))
        await asyncio.sleep(NOTICE_S + HOLD_S - 0.5)
        asked_ms = LoopClock().wall_ms()
        second = await common_moment(store, {1}, LoopClock())
        assert second[0] > asked_ms
        for moment_ms, vouching in (await first, second):
            assert vouching == {1} and leader.vouches_rightly(moment_ms)

    played(scene)


def played(scene, clock=LoopClock):
    async def play():
        await asyncio.sleep(0.6)
        await scene(MemoryStore(clock()))

    with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        runner.run(play())
