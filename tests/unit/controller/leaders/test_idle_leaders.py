"""The controller stops idle leaders, and restarts them on demand."""

import asyncio
from dataclasses import dataclass, field

import pytest

from raylog.model.admin import ConfigAlteration, ConfigChange, Move, NewTopic
from raylog.model.errors import RetryError
from raylog.model.ids import LeaderId, LogEpoch
from raylog.model.load import LoadReport

CONFIGS = {
    "offsets.topic.num.partitions": "2",
    "auto.leader.rebalance.enable": "false",
    "raylog.leader.idle.ms": "60000",
}
EPOCH = LogEpoch(1)


@dataclass
class Ender:
    """Stops leaders once ``may_end`` is set."""

    ended: list[int] = field(default_factory=list)
    refusals: int = 0
    is_busy: bool = False
    may_end: asyncio.Event = field(default_factory=asyncio.Event)

    async def end_idle_leader(self, leader_id: LeaderId, version: int) -> bool:
        await self.may_end.wait()
        if self.is_busy:
            return False
        if self.refusals:
            self.refusals -= 1
            raise RetryError("Ray is away.")
        self.ended.append(leader_id)
        return True


@pytest.fixture
async def world(cluster):
    """Start leaders 1 and 2, which lead the partitions of ``__consumer_offsets``."""
    made = World(cluster)
    await made.start()
    return made


class World:
    def __init__(self, cluster):
        self.cluster = cluster
        self.ender = Ender()
        self.ender.may_end.set()

    async def start(self):
        self.controller = await self.cluster.start(broker_configs=CONFIGS, leader_ender=self.ender)
        await self.cluster.launcher.wait_for(2)
        while (await self.controller.status())["unadopted_partitions"]:  # noqa: ASYNC110  (no event to await)
            await asyncio.sleep(0)
        for leader in self.cluster.leaders:  # from here on, the test acts as the leaders
            leader.cancel()
        await asyncio.gather(*self.cluster.leaders, return_exceptions=True)
        self.cluster.leaders.clear()

    async def report(self, leader_id, idle_s):
        load = LoadReport(idle_s=idle_s)
        await self.controller.watch_assignment_changes(LeaderId(leader_id), EPOCH, 0, load)

    async def run_round(self):
        """Yield to the controller, which checks continuously because its clock never sleeps."""
        for _ in range(100):
            await asyncio.sleep(0)

    async def suspend(self, *leaders):
        for leader_id in leaders:
            await self.report(leader_id, 60.0)
        await self.run_round()

    async def resting(self):
        return [row["leader_id"] for row in (await self.controller.status())["leaders"] if row["rests"]]

    def started(self):
        """Return the ids of the leaders that were started after the initial two."""
        return [leader_id for leader_id, _ in self.cluster.launcher.started[2:]]

    async def starts(self, leader_id):
        while leader_id not in self.started():  # noqa: ASYNC110  (no event to await)
            await asyncio.sleep(0)


async def test_a_leader_is_stopped_after_the_idle_timeout(world):
    await world.report(1, 60.0)
    await world.report(2, 59.0)
    await world.run_round()
    assert (world.ender.ended, await world.resting()) == ([1], [1])
    await world.run_round()
    assert world.ender.ended == [1], "once is enough"


async def test_all_leaders_can_be_stopped_and_only_the_needed_one_restarts(world):
    await world.suspend(1, 2)
    assert (world.ender.ended, world.started()) == ([1, 2], [])
    await world.controller.wake_leader(LeaderId(2))
    await world.starts(2)
    assert (await world.resting(), world.started()) == ([1], [2])


async def test_waking_a_running_or_unknown_leader_starts_nothing(world):
    await world.controller.wake_leader(LeaderId(1))
    await world.controller.wake_leader(LeaderId(77))
    await world.run_round()
    assert world.started() == []


async def test_a_leader_that_is_woken_while_stopping_restarts_after_it_has_stopped(world):
    world.ender.may_end.clear()
    await world.report(1, 60.0)
    await world.run_round()
    assert await world.resting() == [1]
    await world.controller.wake_leader(LeaderId(1))
    await world.run_round()
    assert world.started() == [], "it would be found, and then end"
    world.ender.may_end.set()
    await world.starts(1)
    assert await world.resting() == []


async def test_a_leader_that_cannot_be_stopped_resumes_and_can_be_stopped_later(world):
    world.ender.refusals = 1
    await world.suspend(1)
    await world.starts(1)
    assert (world.ender.ended, await world.resting()) == ([], [])
    await world.suspend(1)
    assert world.ender.ended == [1]


async def test_a_new_assignment_wakes_a_leader(world):
    await world.suspend(1, 2)
    await world.controller.create_topics([NewTopic(name="t", partitions=2)], timeout_ms=0)
    await world.starts(1)
    await world.starts(2)
    assert await world.resting() == []


async def test_the_source_and_target_of_a_move_are_woken_and_the_target_keeps_running(world):
    table = await world.controller.watch_routes(0)
    [mine] = [n for n, p in enumerate(table.topics["__consumer_offsets"].partitions) if p.leader_id == 1]
    await world.suspend(1, 2)
    await world.controller.move_partitions([Move(topic="__consumer_offsets", partition=mine, to_leader=LeaderId(2))])
    await world.starts(1)
    await world.starts(2)
    await world.suspend(2)
    assert await world.resting() == []


@pytest.mark.long
async def test_a_leader_that_refuses_stays_live_and_is_asked_again(world):
    world.ender.is_busy = True
    await world.suspend(1)
    await world.report(1, 0.0)
    await world.run_round()
    assert (world.ender.ended, await world.resting(), world.started()) == ([], [], [])
    world.ender.is_busy = False
    await world.suspend(1)
    assert world.ender.ended == [1]


async def test_a_process_that_registers_during_the_stop_is_started_again(world, leader_endpoint):
    world.ender.may_end.clear()
    await world.suspend(1)
    await world.controller.register_leader(leader_endpoint(1, log_epoch=2))
    world.ender.may_end.set()
    await world.starts(1)


async def test_a_new_controller_starts_all_stopped_leaders(world):
    await world.suspend(1, 2)
    await world.controller.close()
    world.controller = await world.cluster.start((), broker_configs=CONFIGS, leader_ender=world.ender)
    await world.starts(1)
    await world.starts(2)


async def test_disabling_the_idle_timeout_restarts_leaders_and_stops_no_more(world):
    await world.suspend(1)
    change = ConfigChange(key="raylog.leader.idle.ms", op=0, value="0")
    await world.controller.alter_configs([ConfigAlteration(resource_type=4, name="", changes=(change,))])
    await world.starts(1)
    await world.suspend(2)
    assert await world.resting() == []
