"""Checking and copying a bucket without holding its listing as Python objects."""

import random
import tracemalloc
from array import array
from typing import Any

import pytest

from raylog.backup import check
from raylog.backup.check import Report, check_bucket
from raylog.backup.listing import Listing
from raylog.branches import manage
from raylog.deletion.rules import LogMark
from raylog.storage.key_set import KeySet
from raylog.storage.keys import METADATA_PREFIX, PARENT_KEY, SEGMENTS_PREFIX, segment_key, slot_key
from raylog.storage.stores.memory_store import MemoryStore
from raylog.storage.stores.object_store import ObjectMeta
from tests.harness.clocks import ManualClock
from tests.unit.deletion.test_batches import Watched, busy_bucket, old_segments
from tests.unit.deletion.test_collector import LOG


async def checked(store: MemoryStore, clock: ManualClock, **options: Any) -> Report:
    options = {"verify": False, "step": lambda *_: None, **options}
    return await check_bucket(store, clock=clock, rng=random.Random(1), **options)


def refer_to(monkeypatch: pytest.MonkeyPatch, references: Any) -> None:
    async def read_log(*_: Any) -> Any:
        return check._Log(mark=LogMark(checkpoint_slot=0, references=references()), next_slot=2)

    monkeypatch.setattr(check, "_read_log", read_log)


async def test_a_streamed_check_has_the_same_totals_and_problems(monkeypatch):
    store, clock = await busy_bucket(1, can_list_after=True)
    lost = next(one.key for one in (await checked(store, clock, lists_objects=True)).objects if one.state == "data")
    await store.delete([lost])
    held = await checked(store, clock)
    monkeypatch.setattr(check, "_HELD_MAX", 2)
    streamed = await checked(store, clock)
    assert [problem.key for problem in held.problems] == [lost] and held.pinned_bytes
    assert (streamed.totals, streamed.problems, streamed.pinned_bytes) == (
        held.totals,
        held.problems,
        held.pinned_bytes,
    )
    assert streamed.loose == held.loose[:2] and streamed.has_more_loose
    assert len((await checked(store, clock, lists_objects=True)).objects) == held.object_count == len(store._keys)


async def test_objects_written_or_collected_during_a_streamed_check_are_ignored(monkeypatch):
    clock = ManualClock()
    store = MemoryStore(clock)
    live = await old_segments(store, clock, 10)
    monkeypatch.setattr(check, "_HELD_MAX", 2)
    refer_to(monkeypatch, lambda: KeySet.of(live))

    async def meanwhile(_store: Any) -> list:
        await store.delete([live.pop()])
        await store.put(segment_key(99), [b"x"])
        return []

    monkeypatch.setattr(check, "list_branches", meanwhile)
    report = await checked(store, clock)
    assert (report.problems, report.loose, report.object_count) == ([], [], 10)


@pytest.mark.long
async def test_the_memory_of_a_check_grows_only_by_the_compact_references(monkeypatch):
    monkeypatch.setattr(check, "_HELD_MAX", 10)

    async def peak_bytes(live: int) -> int:
        refer_to(monkeypatch, lambda: KeySet({SEGMENTS_PREFIX: array("Q", range(live))}))
        clock = ManualClock()
        store = MemoryStore(clock)
        await old_segments(store, clock, 2 * live)
        tracemalloc.start()
        try:
            assert (await checked(store, clock)).object_count == 2 * live + 1
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    small, large = await peak_bytes(500), await peak_bytes(20_500)
    assert large - small < 20 * 20_000


def test_a_listing_behaves_like_a_dictionary():
    rng, listing, expected = random.Random(1), Listing(), {}
    keys = [*map(segment_key, (*range(20), 10**20 - 1)), *(slot_key(LOG, slot) for slot in range(20))]
    for size in range(60):
        found = ObjectMeta(key=rng.choice(keys) if size else keys[20], size=size, modified_ms=-size)
        listing.add(found)
        expected[found.key] = found
    assert (list(listing), list(listing.all_keys()), len(listing)) == ([*expected.values()], [*expected], len(expected))
    assert [(key in listing, listing.get(key)) for key in keys] == [
        (key in expected, expected.get(key)) for key in keys
    ]


@pytest.mark.parametrize("held_max", [2, 100])
async def test_a_branch_is_cleared_with_its_metadata_first(monkeypatch, held_max: int):
    monkeypatch.setattr(manage, "_HELD_MAX", held_max)
    clock = ManualClock()
    store = Watched(clock)
    await old_segments(store, clock, 6)
    for key in (slot_key(METADATA_PREFIX, 1), PARENT_KEY, "other"):
        await store.put(key, [b"x"])
    await manage.clear(store)
    assert (store.deleted[0], store._keys) == (slot_key(METADATA_PREFIX, 1), ["other", PARENT_KEY])
