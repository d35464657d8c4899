import asyncio
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raylog.deletion.collector import collect_garbage, collectable
from raylog.deletion.history import Past, forget_deletions, keep_history, kept_since, oldest_moment
from raylog.model.errors import RetryError
from raylog.model.limits import Limits
from raylog.model.runtime.logs import role_logger
from raylog.storage.key_set import KeySet
from raylog.storage.keys import METADATA_PREFIX, begun_branch_key, checkpoint_key, segment_key
from raylog.storage.marker_store import announce_deletion, history_windows, put_marker
from raylog.storage.markers import Pin
from raylog.storage.store_clock import CLOCK_SKEW_MS
from raylog.storage.stores.memory_store import MemoryStore
from tests.harness.clocks import ManualClock

DAY_S = 86_400


async def test_history_covers_the_window_but_not_the_time_before_it_was_set():
    clock, rng = ManualClock(), Random(1)
    store = MemoryStore(clock)

    async def oldest():
        return oldest_moment(await history_windows(store), clock.wall_ms())

    assert await oldest() is None
    began_ms = clock.wall_ms() + CLOCK_SKEW_MS
    await keep_history(store, 7 * DAY_S, rng)
    assert await oldest() == began_ms
    clock.now_s += 30 * DAY_S
    assert await oldest() == clock.wall_ms() - 7 * DAY_S * 1000

    week_ms = await oldest()
    await keep_history(store, 14 * DAY_S, rng)
    assert await oldest() == week_ms  # the history grows only as time passes
    clock.now_s += 10 * DAY_S
    assert await oldest() == clock.wall_ms() - 10 * DAY_S * 1000 + CLOCK_SKEW_MS

    await keep_history(store, DAY_S, rng)
    assert await oldest() == clock.wall_ms() - DAY_S * 1000
    await keep_history(store, 0, rng)
    assert await oldest() is None


async def test_returning_to_an_earlier_shorter_window_keeps_its_history():
    clock, rng = ManualClock(), Random(1)
    store = MemoryStore(clock)
    await keep_history(store, DAY_S, rng)
    await keep_history(store, 7 * DAY_S, rng)
    clock.now_s += 30 * DAY_S
    await keep_history(store, DAY_S, rng)
    assert await kept_since(store, clock.wall_ms()) == clock.wall_ms() - DAY_S * 1000


@given(st.lists(st.tuples(st.sampled_from([0, 1, 2, 7]), st.sampled_from([0.1, 1.5, 9])), min_size=1, max_size=8))
@pytest.mark.long
def test_a_change_of_the_window_keeps_the_wanted_history_and_claims_none_that_is_gone(changes):
    async def check():
        clock, rng = ManualClock(), Random(1)
        store = MemoryStore(clock)
        for days, passing in changes:
            before_ms = await kept_since(store, clock.wall_ms()) or clock.wall_ms()
            await keep_history(store, days * DAY_S, rng)
            wanted_ms = pytest.approx(max(before_ms, clock.wall_ms() - days * DAY_S * 1000), abs=10_000)
            assert await kept_since(store, clock.wall_ms()) == (wanted_ms if days else None)
            clock.now_s += passing * DAY_S
            if days and passing > days:
                wanted_ms = pytest.approx(clock.wall_ms() - days * DAY_S * 1000, abs=10_000)
                assert await kept_since(store, clock.wall_ms()) == wanted_ms

    asyncio.run(check())


async def test_a_deletion_keeps_its_point_in_time_until_it_is_forgotten():
    clock, rng = ManualClock(), Random(1)
    store = MemoryStore(clock)
    first_ms = clock.wall_ms()
    await announce_deletion(store, rng)
    clock.now_s += 60
    await announce_deletion(store, rng)
    await keep_history(store, DAY_S, rng)
    assert await kept_since(store, clock.wall_ms()) == first_ms - CLOCK_SKEW_MS - 1
    second_ms = await kept_since(store, clock.wall_ms(), aged_before_ms=first_ms)
    assert second_ms == clock.wall_ms() - CLOCK_SKEW_MS - 1
    await store.put(begun_branch_key(1), [b""])
    await forget_deletions(store, aged_before_ms=first_ms)
    assert await kept_since(store, clock.wall_ms()) < first_ms, "a restore may be under way"
    await store.delete([begun_branch_key(1)])
    await forget_deletions(store, aged_before_ms=first_ms)
    assert await kept_since(store, clock.wall_ms()) == second_ms
    await forget_deletions(store, aged_before_ms=clock.wall_ms())
    assert await kept_since(store, clock.wall_ms()) == clock.wall_ms() + CLOCK_SKEW_MS


@pytest.mark.parametrize("put_intent", [announce_deletion, lambda store, rng: keep_history(store, DAY_S, rng)])
async def test_a_collection_that_is_unaware_of_extended_history_deletes_nothing(put_intent):
    clock = ManualClock()
    store = MemoryStore(clock)
    await store.put(segment_key(1), [b"nothing needs it"])
    clock.now_s += DAY_S
    await put_intent(store, Random(1))
    tools = {"led": (), "clock": clock, "rng": Random(1), "limits": Limits(), "logger": role_logger("test")}
    kept_ms = await kept_since(store, clock.wall_ms())
    for past in (Past(), Past(oldest_ms=kept_ms + 1)):
        with pytest.raises(RetryError, match="history has just been extended"):
            await collect_garbage(store, past=past, **tools)
    assert (await collect_garbage(store, past=Past(oldest_ms=kept_ms), **tools)).deleted == 1


async def test_a_deletion_holds_the_floors_only_for_the_grace_period():
    """On a disk, a collection round starts when the floors rise."""
    clock, limits = ManualClock(), Limits()
    store = MemoryStore(clock)
    await store.put(checkpoint_key(METADATA_PREFIX, 7), [b"state"])
    clock.now_s += limits.garbage.grace_s - 10
    await announce_deletion(store, Random(1))
    clock.now_s += limits.garbage.grace_s - 1
    assert await collectable(store, limits=limits) == {}
    clock.now_s += 1
    assert await collectable(store, limits=limits) == {METADATA_PREFIX: 7}


async def test_a_restored_topics_pin_triggers_collections_until_its_objects_are_deleted():
    clock, limits, rng = ManualClock(), Limits(), Random(1)
    store = MemoryStore(clock)
    await store.put(segment_key(1), [b"its topic was deleted again"])
    await put_marker(store, Pin(number=5, url="", keys=KeySet.of([segment_key(1)])), rng)
    known = await collectable(store, limits=limits)
    clock.now_s += limits.garbage.grace_s
    deleted = []
    while known != (known := await collectable(store, limits=limits)):
        collected = await collect_garbage(
            store, led=(), clock=clock, rng=rng, limits=limits, logger=role_logger("test")
        )
        deleted.append(collected.deleted)
    assert deleted == [0, 1]
