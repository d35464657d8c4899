"""A node's surplus leaders are stopped only once they lead no partitions."""

from dataclasses import dataclass, field
from uuid import UUID

import pytest

from raylog.controller.admin.topics import create_topic, delete_topic
from raylog.controller.context import Context
from raylog.controller.leaders.leader_keeper import LeaderKeeper
from raylog.controller.metadata.records import LeaderPlaced, LeaderRegistered
from raylog.controller.metadata.state import MetadataState
from raylog.controller.placement.node import Node
from raylog.controller.placement.rules import ClusterRules
from raylog.controller.ports import Ports
from raylog.model.admin import NewTopic, TopicSelector
from raylog.model.errors import RetryError
from raylog.model.limits import Limits
from raylog.model.runtime.clock import SystemClock

NODES = tuple(Node(name=name, mounts={"file": ""}) for name in "ab")
RULES = ClusterRules(
    wal_classes=("file",), default_wal="file", leaders_per_class=1, topic_partitions_max=100, nodes=NODES
)


@dataclass
class World:
    """Fakes the metadata log and the port that stops leaders, and runs a ``LeaderKeeper`` against them."""

    durable: MetadataState = field(default_factory=MetadataState)
    ended: list[int] = field(default_factory=list)
    forgotten: list[int] = field(default_factory=list)
    fails: bool = False
    topics: int = 0
    slot: int = 0

    @property
    def planned(self):
        return self.durable

    def submit(self, records):
        for record in records:
            self.durable.apply(record)

    def create(self, partitions, **configs):
        self.topics += 1
        topic = NewTopic(name=f"t{self.topics}", partitions=partitions, configs=configs)
        self.submit(create_topic(self.durable, RULES, topic, UUID(int=self.topics)).records)

    def delete_all(self):
        self.submit(delete_topic(self.durable, RULES, TopicSelector(name="t1")).records)

    async def end_leader(self, leader_id):
        if self.fails:
            raise RetryError("Ray is away.")
        self.ended.append(leader_id)

    async def run_round(self):
        context = Context(
            rules=RULES,
            ports=Ports(launcher=None, leader_ender=self),
            store=None,
            clock=SystemClock(),
            rng=None,
            limits=Limits(),
            metrics=None,
        )
        context.metadata = self
        keeper = LeaderKeeper(context)
        keeper.watch.forget = self.forgotten.append
        await keeper.end_surplus()


@pytest.fixture
def world():
    """Return a cluster in which node b's leader 2 was started on node a, which should have only one leader."""
    made = World()
    made.create(2)
    made.submit(
        [LeaderRegistered(leader_id=2, log_epoch=1, node_id="a", unix_path="", host="", port=1)],
    )
    return made


async def test_a_surplus_leader_with_partitions_keeps_running(world):
    await world.run_round()
    assert world.ended == world.forgotten == []


async def test_a_surplus_leader_without_partitions_is_stopped_and_unassigned_from_its_node(world):
    world.delete_all()
    await world.run_round()
    assert world.ended == world.forgotten == [2]
    assert world.durable.leaders[2].node == ""
    await world.run_round()
    assert world.ended == [2]


async def test_a_dedicated_leader_is_stopped_once_its_partition_is_deleted_and_is_reused_later():
    world = World()
    world.create(1, **{"raylog.leader": "dedicated"})
    await world.run_round()
    assert world.ended == []
    world.delete_all()
    await world.run_round()
    await world.run_round()
    assert world.ended == [1]
    world.create(1, **{"raylog.leader": "dedicated"})
    assert list(world.durable.leaders) == [1]
    assert world.durable.is_needed(1)


async def test_a_failed_stop_is_retried(world):
    world.delete_all()
    world.fails = True
    await world.run_round()
    assert (world.ended, world.forgotten, world.durable.leaders[2].node) == ([], [2], "a")
    world.fails = False
    await world.run_round()
    assert world.ended == [2]


async def test_a_leader_that_is_needed_again_while_stopping_stays_assigned_to_its_node(world):
    world.delete_all()
    end = world.end_leader

    async def end_leader(leader_id):
        await end(leader_id)
        world.submit([LeaderPlaced(leader_id=1, node="b")])  # leader 2 is now the only leader on node a
        world.create(2)

    world.end_leader = end_leader
    await world.run_round()
    assert (world.forgotten, world.durable.leaders[2].node) == ([2], "a")
    assert world.durable.is_needed(2)
