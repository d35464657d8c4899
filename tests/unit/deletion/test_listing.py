"""The garbage collector's listing includes every deletable object, and few others."""

import random
from collections.abc import AsyncIterator
from typing import Any

import pytest

from raylog.deletion.listing import list_candidates
from raylog.deletion.rules import LogMark, plan_sweep
from raylog.model.ids import LeaderId
from raylog.storage.keys import (
    METADATA_PREFIX,
    checkpoint_key,
    handover_key,
    leader_prefix,
    segment_key,
    slot_key,
    upload_key,
)
from raylog.storage.stores.memory_store import MemoryStore
from raylog.storage.stores.object_store import ObjectMeta
from raylog.storage.upload import upload_number
from tests.harness.clocks import ManualClock
from tests.harness.upload_numbers import stored_upload_number

GRACE_S = 3600


class Counted(MemoryStore):
    """A store that counts the keys that it lists."""

    def __init__(self, clock: ManualClock) -> None:
        super().__init__(clock)
        self.listed = 0

    async def list(self, prefix: str, *, start_after: str = "") -> AsyncIterator[ObjectMeta]:
        async for found in super().list(prefix, start_after=start_after):
            self.listed += 1
            yield found


class FromTheStart(Counted):
    can_list_after = False


async def fill(store: MemoryStore, clock: ManualClock, rng: random.Random, count: int) -> None:
    """Write objects of every kind, some older and some younger than the grace period."""
    logs = [METADATA_PREFIX, *(leader_prefix(LeaderId(leader)) for leader in (1, 2, 17, 1_000_000))]
    for at in range(count):
        clock.now_s += 2 * GRACE_S / count
        number = at + 1
        keys = [
            slot_key(rng.choice(logs), number),
            segment_key(rng.getrandbits(63)),
            upload_key(stored_upload_number(clock.wall_ms(), rng, is_spread=rng.random() < 0.5)),
            handover_key(LeaderId(rng.randint(1, 2)), rng.getrandbits(63)),
        ]
        if at % 20 == 0:
            keys += [checkpoint_key(log, number) for log in logs[:-1]]
            keys += [f"self-test/{at}/alone", f"tables/{at}", f"leaders/0000001/log/{number:020d}"]
        for key in keys:
            await store.put(key, [b"x"])


@pytest.mark.long
@pytest.mark.parametrize("count", [0, 40, 2500])
@pytest.mark.parametrize("make", [Counted, FromTheStart])
async def test_every_deletable_object_is_listed(make: Any, count: int) -> None:
    clock = ManualClock()
    store = make(clock)
    await fill(store, clock, random.Random(count), count)
    times = {"now_ms": clock.wall_ms(), "grace_ms": GRACE_S * 1000}
    everything = [found async for found in store.list("")]
    found = await list_candidates(store, aged_before_ms=times["now_ms"] - times["grace_ms"])
    leaders = [1, 2, 17, 1_000_000] if count else []
    assert list(found.leaders) == leaders
    logs = [METADATA_PREFIX, *(leader_prefix(LeaderId(leader)) for leader in leaders)]
    marks = {log: LogMark(checkpoint_slot=count) for log in logs}
    due = {doomed.key for doomed in plan_sweep(everything, marks, **times)}
    assert {doomed.key for doomed in plan_sweep(found.objects, marks, **times)} == due
    assert bool(due) == bool(count)


async def test_young_objects_of_a_large_bucket_are_skipped() -> None:
    clock = ManualClock()
    store, rng = Counted(clock), random.Random(1)
    for number in range(1, 6001):
        await store.put(slot_key(leader_prefix(LeaderId(1)), number), [b"x"])
        await store.put(upload_key(upload_number(clock.wall_ms(), rng)), [b"x"])
    found = await list_candidates(store, aged_before_ms=clock.wall_ms() - GRACE_S * 1000)
    assert not found.objects
    assert store.listed < 1200
