"""Python's garbage collector scans few objects in a leader with many partitions."""

import asyncio
import gc
import weakref

import pytest

from raylog.actors import large_heap
from tests.harness.clocks import HeldClock


class Cycle:
    def __init__(self):
        self.own = self


async def test_a_large_recovered_state_is_never_scanned():
    try:
        with large_heap.recovering(lambda: 10_000):
            before = gc.get_stats()
            state = [[] for _ in range(30_000)]
            assert gc.get_stats() == before
        assert gc.isenabled() and len(gc.get_objects()) < len(state)
    finally:
        gc.unfreeze()


@pytest.mark.long
async def test_survivors_are_frozen_and_frozen_cycles_are_collected_eventually(monkeypatch):
    monkeypatch.setattr(large_heap, "_THAW_FREEZES", 2)
    clock, partitions, kept, cycle = HeldClock(), 12, [], Cycle()
    reference = weakref.ref(cycle)

    async def grow(seconds):
        kept.extend([] for _ in range(30_000))
        await clock.jump(seconds)
        return len(gc.get_objects())

    task = asyncio.create_task(large_heap.keep_collections_short(lambda: partitions, clock))
    try:
        await clock.advance(2)
        del cycle
        assert await grow(1) > 30_000
        partitions = 10_000
        for _ in range(3):
            assert await grow(1) < 10_000
        assert reference() is not None
        assert await grow(3600) < 10_000
        assert reference() is None
    finally:
        task.cancel()
        gc.unfreeze()
