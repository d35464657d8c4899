"""The bounds that gateways and leaders keep for the store's time, and the requests that these cost."""

import asyncio
from random import Random

import pytest

from raylog.model.errors import InvalidError, RetryError
from raylog.model.runtime.logs import role_logger
from raylog.storage.store_clock import StoreClock
from raylog.storage.stores.memory_store import MemoryStore
from tests.harness.clocks import ManualClock, everybody_runs

GRACE_S = 3600
DAY_S = 86_400


class ProbedStore(MemoryStore):
    """A store whose clock is years ahead of the machine's. It counts probes, and delays or fails them on request."""

    def __init__(self):
        self.time, self.machine = ManualClock(), ManualClock()
        self.time.now_s += 1000 * DAY_S
        super().__init__(self.time)
        self.probes = 0
        self.latencies_s = []
        self.errors = []

    def advance(self, seconds, *, rate=1.0):
        self.machine.now_s += seconds
        self.time.now_s += seconds * rate

    async def put(self, key, body, **options):
        self.probes += 1
        if self.errors:
            raise self.errors.pop()
        latency_s = self.latencies_s.pop() if self.latencies_s else 0
        self.advance(latency_s / 2)
        await super().put(key, body, **options)
        await asyncio.sleep(0)
        self.advance(latency_s / 2)


@pytest.fixture
def store():
    return ProbedStore()


def clock_of(store, *, seed=0, on_fatal=pytest.fail):
    log = role_logger("gateway")
    return StoreClock(store, grace_s=GRACE_S, clock=store.machine, rng=Random(seed), log=log, on_fatal=on_fatal)


@pytest.mark.parametrize("rate", [0.9991, 1.0, 1.0009])
async def test_the_stores_time_lies_between_the_bounds(store, rate):
    clock, store.latencies_s = clock_of(store), [8]
    await clock.wait()
    assert clock.latest_ms() - clock.earliest_ms() == pytest.approx(8_000, abs=10)
    for seconds in (0, 60, DAY_S):
        store.advance(seconds, rate=rate)
        assert clock.earliest_ms() <= store.time.wall_ms() <= clock.latest_ms()


@pytest.mark.long
async def test_steady_use_probes_eight_times_per_grace_period_and_never_waits(store):
    clock = clock_of(store)
    await clock.wait()
    for _ in range(GRACE_S // 10):
        store.advance(10)
        assert clock.poll()
        await everybody_runs()
    assert store.probes == 1 + 8
    assert [found async for found in store.list("")] == []


async def test_an_idle_process_does_not_probe_until_it_needs_the_time_again(store):
    clock = clock_of(store)
    await everybody_runs()
    assert store.probes == 0
    await clock.wait()
    store.advance(2 * DAY_S)
    await everybody_runs()
    assert store.probes == 1
    assert not clock.poll()
    await clock.wait()
    assert clock.earliest_ms() == clock.latest_ms() == store.time.wall_ms()


async def test_a_probe_that_was_too_slow_or_failed_is_repeated(store):
    clock, store.latencies_s, store.errors = clock_of(store), [GRACE_S / 4], [RetryError("503 SlowDown")]
    await clock.wait()
    assert store.probes == 3 and clock.earliest_ms() == clock.latest_ms()


async def test_concurrent_callers_share_a_probe_and_processes_do_not_disturb_each_other(store):
    first, second = clock_of(store, seed=1), clock_of(store, seed=2)
    await asyncio.gather(first.wait(), first.wait(), second.wait())
    assert store.probes == 2


async def test_an_error_that_a_retry_cannot_fix_is_reported_once(store):
    refusal, reported = InvalidError("Access denied."), []
    clock, store.errors = clock_of(store, on_fatal=reported.append), [refusal]
    for _ in range(2):
        assert not clock.poll()
        await everybody_runs()
    assert reported == [refusal] and store.probes == 1


async def test_a_stopped_clock_does_not_probe(store):
    clock = clock_of(store)
    clock.poll()
    clock.stop()
    clock.poll()
    await everybody_runs()
    assert store.probes == 0


async def test_a_forgotten_estimate_follows_a_jump_of_the_stores_clock(store):
    clock = clock_of(store)
    await clock.wait()
    store.time.now_s += DAY_S
    clock.forget()
    assert not clock.is_fresh
    await clock.wait()
    assert clock.earliest_ms() == store.time.wall_ms()
