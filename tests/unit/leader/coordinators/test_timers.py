"""Timers fire once, in order, at the last deadline that was set."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest

from raylog.leader.coordinators.timers import Timers
from tests.harness.clocks import HeldClock


class Clock(HeldClock):
    def __init__(self) -> None:
        super().__init__()
        self.now_s = 0.0

    async def reach(self, now_s: float) -> None:
        await self.jump(now_s - self.now_s)


@pytest.fixture
async def world() -> AsyncIterator[tuple[Clock, Timers[str], list[str]]]:
    clock, fired = Clock(), list[str]()
    timers = Timers[str](clock, fired.append)
    running = asyncio.create_task(timers.run())
    await clock.reach(0.0)
    yield clock, timers, fired
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)


World = tuple[Clock, Any, list[str]]


async def test_in_the_order_of_deadlines(world: World) -> None:
    clock, timers, fired = world
    for key, delay_ms in (("c", 300), ("a", 100), ("b", 200)):
        timers.set(key, delay_ms)
    await clock.reach(0.2)
    assert fired == ["a", "b"]
    await clock.reach(0.3)
    assert fired == ["a", "b", "c"]
    assert len(timers) == 0


async def test_an_earlier_one_wakes_the_sleeper(world: World) -> None:
    clock, timers, fired = world
    timers.set("late", 10_000)
    await clock.reach(0.1)
    timers.set("early", 100)
    await clock.reach(0.2)
    assert fired == ["early"]


async def test_set_again_to_later(world: World) -> None:
    clock, timers, fired = world
    timers.set("a", 100)
    await clock.reach(0.05)
    timers.set("a", 100)
    await clock.reach(0.12)
    assert fired == []
    await clock.reach(0.16)
    assert fired == ["a"]


async def test_set_again_to_earlier(world: World) -> None:
    clock, timers, fired = world
    timers.set("a", 1_000)
    timers.set("a", 100)
    await clock.reach(0.1)
    await clock.reach(1.0)
    assert fired == ["a"]


async def test_cancelled(world: World) -> None:
    clock, timers, fired = world
    timers.set("a", 100)
    timers.set("b", 100)
    timers.cancel("a")
    timers.cancel("never set")
    await clock.reach(0.2)
    assert fired == ["b"]


async def test_cancelled_and_set_again(world: World) -> None:
    clock, timers, fired = world
    timers.set("a", 100)
    timers.cancel("a")
    timers.set("a", 300)
    await clock.reach(0.2)
    assert fired == []
    await clock.reach(0.3)
    assert fired == ["a"]
