"""Batches that arrive before their partitions wait for them, in order and for a limited time."""

import asyncio
from typing import Any
from uuid import UUID

import pytest

from raylog.leader.write.takeover_queue import TakeoverQueue
from raylog.model.ids import TopicId, TopicPartition
from tests.harness.clocks import ManualClock

TOPIC = TopicId(UUID(int=1))
FIRST, SECOND = TopicPartition(TOPIC, 0), TopicPartition(TOPIC, 1)


class Call:
    size_bytes = 10

    def __init__(self, name: str, place: tuple[Any, int]) -> None:
        self.name, self.place = name, place


class Kit:
    def __init__(self, *, s_max: float = 60.0, bytes_max: int = 100, is_served: bool = False) -> None:
        self.early = TakeoverQueue(ManualClock(), lambda *_: is_served, bytes_max=bytes_max, s_max=s_max)
        self.served: list[str] = []
        self.has_served = asyncio.Event()

    def hold(self, name: str, place: tuple[Any, int]) -> bool:
        call: Any = Call(name, place)
        return self.early.hold(call, self._serve)

    def _serve(self, call: Any) -> None:
        self.served.append(call.name)
        self.has_served.set()


async def test_only_requests_for_an_incoming_partition_wait() -> None:
    kit = Kit()
    assert not kit.early.is_active
    kit.early.expect(FIRST, "t")
    assert kit.early.is_active
    assert not kit.hold("another partition", ("t", 1))
    assert not kit.hold("another topic", ("u", 0))
    assert kit.hold("by name", ("t", 0))
    assert kit.hold("by id", (TOPIC, 0))
    kit.early.forget(FIRST)
    assert kit.served == []
    kit.early.serve_ready()
    assert kit.served == ["by name", "by id"] and not kit.early.is_active
    kit.early.stop()


async def test_requests_for_a_partition_keep_their_order_and_others_do_not_wait_for_them() -> None:
    kit = Kit()
    for partition in (FIRST, SECOND):
        kit.early.expect(partition, "t")
    for name, number in (("second", 1), ("first", 0), ("second again", 1), ("first again", 0)):
        assert kit.hold(name, ("t", number))
    kit.early.forget(FIRST)
    assert kit.hold("behind those", ("t", 0))
    kit.early.serve_ready()
    assert kit.served == ["first", "first again", "behind those"]
    kit.early.forget(SECOND)
    kit.early.serve_ready()
    assert kit.served[3:] == ["second", "second again"]
    kit.early.stop()


async def test_a_full_queue_is_not_overtaken_on_a_partition_that_arrived_before_its_prefetch() -> None:
    kit = Kit(bytes_max=15, is_served=True)
    kit.early.expect(FIRST, "t")
    for name in ("earlier", "later"):
        if not kit.hold(name, ("t", 0)):
            kit.served.append(name)
    assert kit.served == ["earlier", "later"]
    kit.early.stop()


async def test_the_size_of_the_queue_is_limited() -> None:
    kit = Kit(bytes_max=25)
    kit.early.expect(FIRST, "t")
    assert [kit.hold(str(n), ("t", 0)) for n in range(3)] == [True, True, False]
    kit.early.forget(FIRST)
    kit.early.serve_ready()
    kit.early.expect(FIRST, "t")
    assert kit.hold("again", ("t", 0))
    kit.early.stop()


async def test_a_partition_that_does_not_arrive_is_not_waited_for_again() -> None:
    kit = Kit(s_max=0.0)
    kit.early.expect(FIRST, "t")
    assert kit.hold("early", ("t", 0))
    async with asyncio.timeout(10):
        await kit.has_served.wait()
    assert not kit.hold("late", ("t", 0))
    kit.early.expect(FIRST, "t")
    assert kit.hold("offered anew", ("t", 0))
    kit.early.stop()


@pytest.mark.parametrize("is_held", [False, True])
async def test_nothing_is_served_after_the_queue_is_stopped(is_held: bool) -> None:
    kit = Kit()
    kit.early.expect(FIRST, "t")
    if is_held:
        kit.hold("early", ("t", 0))
    kit.early.stop()
    kit.early.forget(FIRST)
    kit.early.serve_ready()
    assert kit.served == []


async def test_a_recreated_topic_is_still_expected_after_its_predecessor_is_forgotten() -> None:
    kit, recreated = Kit(), TopicPartition(TopicId(UUID(int=2)), 0)
    kit.early.expect(FIRST, "t")
    kit.early.expect(recreated, "t")
    kit.early.forget(FIRST)
    assert kit.hold("by name", ("t", 0))
    kit.early.forget(recreated)
    kit.early.serve_ready()
    assert kit.served == ["by name"]
