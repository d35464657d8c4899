"""The signs by which deleters and branches of the past meet."""

from random import Random

import pytest

from raylog.backup.check import State, check_bucket
from raylog.backup.objects import copy_bucket
from raylog.backup.target import Target
from raylog.deletion.collector import collect_garbage
from raylog.deletion.history import Past
from raylog.deletion.intents import are_retained, forget_intents, put_intent
from raylog.model.errors import NotFoundError, RetryError
from raylog.model.limits import Limits
from raylog.model.runtime.logs import role_logger
from raylog.storage.disk_room import Room
from raylog.storage.key_set import KeySet
from raylog.storage.keys import (
    DOOMED_PREFIX,
    METADATA_PREFIX,
    checkpoint_key,
    segment_key,
    slot_key,
)
from raylog.storage.log_replay import slot_of_log
from raylog.storage.marker_store import put_marker
from raylog.storage.markers import Pin
from raylog.storage.stores.memory_store import MemoryStore
from tests.harness.clocks import ManualClock

LOG = "leaders/000001/"
ONE, OTHER = segment_key(1), segment_key(2)
DAY_S = 86_400


class Hurried(ManualClock):
    """Something else may happen while it sleeps."""

    meanwhile = None

    async def sleep(self, seconds):
        self.now_s += seconds
        if self.meanwhile:
            await self.meanwhile()


class Disk(MemoryStore):
    is_full = False
    heads = 0

    def room(self):
        return Room(free_bytes=0 if self.is_full else 1 << 30, size_bytes=1 << 30)

    async def put_if_absent(self, key, body, **options):
        if self.is_full:
            raise RetryError("The disk is full.")
        await super().put_if_absent(key, body, **options)

    async def put(self, key, body, **options):
        assert not (self.is_full and body)
        await super().put(key, body, **options)

    async def head(self, key):
        self.heads += 1
        return await super().head(key)


@pytest.fixture
def clock():
    return Hurried()


@pytest.fixture
async def store(clock):
    made = Disk(clock)
    for key in (ONE, OTHER):
        await made.put(key, [b"records"])
    return made


async def keys_in(store, prefix=""):
    return [found.key async for found in store.list(prefix)]


async def stay(store, clock, *keys):
    return await are_retained(store, KeySet.of(keys), clock.wall_ms(), clock)


async def collect(store, clock, **options):
    tools = {"clock": clock, "rng": Random(2), "limits": Limits(), "logger": role_logger("test")}
    return (await collect_garbage(store, led=(), **tools, **options)).deleted


async def test_a_sign_stands_in_the_way_of_what_it_names_until_it_is_taken_back(store, clock):
    sign = await put_intent(store, [ONE], Random(1))
    assert await stay(store, clock, OTHER)
    assert not await stay(store, clock, ONE, OTHER)
    clock.meanwhile = lambda: store.delete(sign)
    assert await stay(store, clock, ONE, OTHER)


async def test_an_object_that_goes_with_the_sign_is_missed(store, clock):
    sign = await put_intent(store, [ONE], Random(1))
    clock.meanwhile = lambda: store.delete([ONE, *sign])
    assert not await stay(store, clock, ONE)


async def test_what_no_branch_can_need_gets_no_sign(store):
    keys = [slot_key(METADATA_PREFIX, 1), checkpoint_key(LOG, 1), "self-test/a", segment_key(10**20 - 1)]
    assert await put_intent(store, keys, Random(1)) == await keys_in(store, DOOMED_PREFIX) == []


async def test_many_objects_are_found_by_a_listing(store, clock):
    keys = [slot_key(LOG, number) for number in range(1, 600)]
    for key in keys:
        await store.put(key, [b"records"])
    assert await stay(store, clock, ONE, *keys)
    assert store.heads == 1
    await store.delete([keys[300]])
    assert not await stay(store, clock, ONE, *keys)


async def test_a_fenced_writers_slot_in_a_hole_is_not_the_one_that_was_there(store, clock):
    moment_ms = clock.wall_ms()
    clock.now_s += 10
    await store.put(slot_key(LOG, 4), [b"the first one after the moment"])
    await store.put(checkpoint_key(LOG, 9), [b"state"])
    clock.now_s += DAY_S
    await store.put(slot_key(LOG, 3), [b"late"])
    assert not await are_retained(store, KeySet.of([slot_key(LOG, 3)]), moment_ms, clock)
    for gone in (3, 5):
        with pytest.raises(NotFoundError):
            await slot_of_log(store, LOG, gone)
    assert await slot_of_log(store, LOG, 4) == await store.head(slot_key(LOG, 4))
    assert await slot_of_log(store, LOG, 10) is None


async def test_an_old_sign_stays_while_a_sleeping_deleter_could_still_take_something(store, clock):
    sign = await put_intent(store, [ONE], Random(1))
    clock.now_s += DAY_S
    await forget_intents(store, aged_before_ms=clock.wall_ms())
    assert await keys_in(store, DOOMED_PREFIX) == sign
    assert await collect(store, clock) == 2
    assert await keys_in(store) == []


async def test_a_disk_without_any_room_is_collected(store, clock):
    store.is_full = True
    await put_intent(store, [ONE], Random(1))
    assert not await stay(store, clock, OTHER), "an empty sign stands for all objects"
    clock.now_s += DAY_S
    assert await collect(store, clock) == 2
    assert await keys_in(store) == []


@pytest.mark.parametrize("is_full", [False, True])
async def test_a_sign_is_sound_for_a_check_and_is_not_copied(store, clock, is_full):
    await store.delete([ONE, OTHER])
    store.is_full = is_full
    await put_intent(store, [ONE], Random(1))
    report = await check_bucket(
        store, verify=True, clock=clock, rng=Random(1), step=lambda *_: None, lists_objects=True
    )
    assert (report.problems, [found.state for found in report.objects]) == ([], [State.BRANCH])
    target = await Target.open(MemoryStore(clock), store, "")
    assert not (await copy_bucket(store, target, cut_ms=clock.wall_ms(), step=lambda *_: None)).objects


async def test_what_a_restored_topic_needed_stays_for_the_kept_moments_that_have_it(store, clock):
    before = Past(oldest_ms=clock.wall_ms() + DAY_S * 1000)
    clock.now_s += 2 * DAY_S
    await put_marker(store, Pin(number=5, url="", keys=KeySet.of([ONE])), Random(1))
    clock.now_s += DAY_S
    assert [await collect(store, clock, past=before) for _ in range(2)] == [1, 0]
    assert [await collect(store, clock) for _ in range(2)] == [0, 1]
