"""Scheduling of garbage collection rounds. A failed round is logged and does not stop later rounds."""

import asyncio
import logging

import pytest

from raylog.controller.rounds import collect_in_rounds
from raylog.model.admin import NewTopic
from raylog.model.errors import CorruptError, RetryError
from raylog.model.runtime.logs import role_logger
from raylog.storage.store_clock import CLOCK_SKEW_MS, store_now_ms
from tests.harness.logs import logged_by


async def no_floors() -> dict[str, int]:
    raise AssertionError("there is none without an interval of looks")


class StopAfter:
    """A clock that records each sleep, and cancels the caller after the given number of sleeps."""

    def __init__(self, sleeps: int) -> None:
        self.left = sleeps
        self.slept: list[float] = []

    def wall_ms(self) -> int:
        return 0

    def monotonic(self) -> float:
        return sum(self.slept)

    def boottime(self) -> float:
        return sum(self.slept)

    async def sleep(self, seconds: float) -> None:
        if not self.left:
            raise asyncio.CancelledError
        self.left -= 1
        self.slept.append(seconds)


async def test_rounds_continue_after_errors(caplog):
    errors = iter([RetryError("The bucket is away."), CorruptError("A slot is broken."), None])

    async def collect():
        if error := next(errors):
            raise error

    clock = StopAfter(3)
    with caplog.at_level(logging.INFO, "raylog"), pytest.raises(asyncio.CancelledError):
        await collect_in_rounds(
            collect,
            clock=clock,
            interval_s=100,
            log=role_logger("controller"),
            floors=no_floors,
            look_s=None,
        )
    assert not list(errors)
    assert clock.slept == [10, 100, 100]
    assert [record.levelname for record in logged_by(caplog, "rounds")] == ["INFO", "ERROR"]


async def test_on_a_disk_a_round_begins_as_soon_as_there_may_be_something_to_collect():
    clock = StopAfter(40)
    collected: list[float] = []
    news = {12: {"metadata/": 5}, 30: {"metadata/": 5, "leaders/000001/": 9}}

    async def collect() -> None:
        collected.append(clock.monotonic())
        await clock.sleep(1)

    async def floors() -> dict[str, int]:
        if clock.monotonic() > 45:
            raise RetryError("The bucket is away.")
        return max((found for since, found in news.items() if since <= clock.monotonic()), key=len, default={})

    with pytest.raises(asyncio.CancelledError):
        await collect_in_rounds(
            collect, clock=clock, interval_s=200, log=role_logger("controller"), floors=floors, look_s=3
        )
    # Two rounds start because the floors changed, and the poll after a round waits ten times the round's duration. The
    # third starts after the interval, without a change.
    assert collected[:4] == [12, 33, 234]


async def test_on_a_disk_a_deferred_round_is_retried_without_further_changes():
    clock = StopAfter(20)
    collected: list[float] = []

    async def collect() -> None:
        collected.append(clock.monotonic())
        if len(collected) == 1:
            raise RetryError("A topic has just been deleted.")

    async def floors() -> dict[str, int]:
        return {"metadata/": 5}

    with pytest.raises(asyncio.CancelledError):
        await collect_in_rounds(
            collect, clock=clock, interval_s=200, log=role_logger("controller"), floors=floors, look_s=3
        )
    assert collected == [3, 6]


@pytest.mark.parametrize(
    ("took_s", "is_interrupted", "pause_s"), [(1500, False, 2100), (5000, False, 360), (600, True, 360)]
)
async def test_a_long_round_does_not_delay_the_next(took_s, is_interrupted, pause_s):
    async def collect():
        await clock.sleep(took_s)
        if is_interrupted:
            raise RetryError("A branch is being created.")

    clock, log = StopAfter(3), role_logger("controller")
    with pytest.raises(asyncio.CancelledError):
        await collect_in_rounds(collect, clock=clock, interval_s=3600, log=log, floors=no_floors, look_s=None)
    assert clock.slept == [360, took_s, pause_s]


@pytest.mark.parametrize(("leaders", "is_held"), [((1, 2, 1, 2), False), ((1, 1), True), ((1, 2, 1), True)])
async def test_uploads_do_not_age_while_a_leader_that_takes_them_is_down(cluster, leader_endpoint, leaders, is_held):
    """A single heartbeat may be from a leader that was suspended just before sending it."""
    controller = await cluster.start((), default_wal="object", wal_urls={"file": "file:///wal", "object": "object:"})
    topics = [NewTopic(name="t", partitions=2), NewTopic(name="f", partitions=2, configs={"raylog.wal": "file"})]
    assert not any(result.error_code for result in await controller.create_topics(topics, timeout_ms=0))
    before_ms, told = await store_now_ms(cluster.store), []
    for leader_id in leaders:  # those of the file WAL stay down
        await controller.register_leader(leader_endpoint(leader_id))

    async def collect(led, served_ms):
        told.append(served_ms)

    await controller.collect_garbage(collect)
    assert told == [0] if is_held else told[0] >= before_ms - CLOCK_SKEW_MS


async def test_a_round_is_told_the_adopted_partitions(cluster):
    controller, told = await cluster.start(), []
    await controller.create_topics([NewTopic(name="t", partitions=2)], timeout_ms=60_000)

    async def collect(led, served_ms):
        told.append(led)

    await controller.collect_garbage(collect)
    topic_id = (await controller.watch_routes(0)).topics["t"].topic_id
    assert told == [controller.led_partitions()]
    assert {each.partition for each in told[0] if each.topic_id == topic_id} == {0, 1}


async def test_a_controller_that_is_not_serving_skips_the_round(cluster):
    async def collect(led, served_ms):
        raise AssertionError("it is not known what is led")

    with pytest.raises(RetryError):
        await cluster.make().collect_garbage(collect)
