"""Placement of leader processes on nodes, as nodes join and leave."""

from collections import Counter
from dataclasses import replace
from uuid import UUID

import pytest

from raylog.controller.admin.topics import create_topic
from raylog.controller.metadata.records import LeaderAdded, LeaderPlaced, LeaderRegistered
from raylog.controller.metadata.state import MetadataState
from raylog.controller.placement.node import Node, waits_for_a_node
from raylog.controller.placement.node_leaders import register_broker, settle, surplus
from raylog.controller.placement.rules import ClusterRules
from raylog.model.admin import NewTopic

RULES = ClusterRules(wal_classes=("file", "object"), default_wal="file", leaders_per_class=2, topic_partitions_max=100)


def node(name, *, disk="", leaders=1, draining=False):
    """Return a node with both WAL classes, where the file class is mounted on ``disk``."""
    return Node(name=name, mounts={"file": disk, "object": ""}, leaders=leaders, is_draining=draining)


class World:
    """The metadata state and the nodes that are currently reported."""

    def __init__(self, *nodes):
        self.state = MetadataState()
        self.nodes = nodes
        self.topics = 0

    def create(self, partitions, **configs):
        """Create a topic and return its partition count by node."""
        self.topics += 1
        topic = NewTopic(name=f"t{self.topics}", partitions=partitions, configs=configs)
        rules = replace(RULES, nodes=self.nodes)
        decided = create_topic(self.state, rules, topic, UUID(int=self.topics))
        self.apply(decided.records)
        led = self.state.topics[decided.result.topic_id].partitions
        return Counter(self.state.leaders[partition.leader_id].node for partition in led)

    def see(self, *nodes):
        self.nodes = nodes
        records = settle(self.state, nodes)
        self.apply(records)
        return [record for record in records if isinstance(record, LeaderAdded | LeaderPlaced)]

    def apply(self, records):
        for record in records:
            self.state.apply(record)
            self.state.validate()

    def register(self, leader_id, node_id):
        self.apply([LeaderRegistered(leader_id=leader_id, log_epoch=1, node_id=node_id, unix_path="", host="", port=1)])


def test_partitions_are_spread_over_the_leaders_of_all_nodes():
    world = World(node("a", leaders=2), node("b"))
    assert world.create(6) == {"a": 4, "b": 2}
    assert [leader.node for leader in world.state.leaders.values()] == ["a", "a", "b"]


def test_a_new_node_gets_leaders_of_the_classes_in_use_and_later_topics_use_them():
    world = World(node("a"))
    world.create(2)
    added = world.see(node("a"), node("b"))
    assert [(record.wal_class, record.node) for record in added] == [("file", "b")]
    assert world.create(2) == {"a": 1, "b": 1}
    assert world.see(node("a"), node("b")) == []


def test_a_returning_node_gets_new_partitions_once_its_broker_is_back_or_as_a_last_resort():
    world = World(node("a"), node("b"))

    def register(name):
        world.apply(register_broker(world.state, node_id=name, host=name, port=9092, rack=None)[1])

    register("a"), register("b")
    world.see(node("a"))
    world.see(node("a"), node("b"))
    assert world.create(2) == {"a": 2}
    world.see(node("b"))
    assert world.create(2) == {"b": 2}
    world.see(node("a"), node("b"))
    register("a"), register("b")
    assert world.create(2) == {"a": 1, "b": 1}


def test_leaders_of_different_classes_get_distinct_ids():
    world = World(node("a"))
    world.create(1)
    world.create(1, **{"raylog.wal": "object"})
    added = world.see(node("a"), node("b"), node("c"))
    assert [record.leader_id for record in added] == [3, 4, 5, 6]
    assert world.see(node("a"), node("b"), node("c")) == []


def test_a_leader_that_starts_on_another_node_is_reassigned_to_that_node():
    world = World(node("a"), node("b"))
    world.create(2)
    world.register(2, "a")
    assert world.state.leaders[2].node == "a"
    assert world.create(2) == {"a": 1, "b": 1}, "the node has a leader of its own again"


def test_a_leader_displaced_from_a_dead_node_is_surplus_and_gets_no_new_partitions():
    world = World(node("a"), node("b"))
    world.create(4)
    assert surplus(world.state, world.nodes) == set()
    world.register(2, "a")
    world.see(node("a"))
    assert surplus(world.state, world.nodes) == {2}, "of equals the younger"
    assert world.create(2) == {"a": 2}
    assert world.state.partition_count(1) == 4
    world.see(node("a", leaders=2))
    assert surplus(world.state, world.nodes) == set()


def test_the_leaders_with_the_fewest_partitions_are_surplus():
    world = World(node("a"), node("b"), node("c"))
    world.create(3)
    world.create(1, **{"raylog.leader": "dedicated"})
    world.create(1)
    for leader_id in world.state.leaders:
        world.register(leader_id, "a")
    assert surplus(world.state, world.nodes) == {2, 3}, "the first leads two, and dedicated ones do not count"


def test_a_stopped_surplus_leader_is_reused_for_the_next_node():
    world = World(node("a"))
    world.create(1)
    world.see(node("a"), node("b"))
    world.register(2, "a")
    world.apply([LeaderPlaced(leader_id=2, node="")])
    assert surplus(world.state, world.nodes) == set()
    assert world.see(node("a"), node("c")) == [LeaderPlaced(leader_id=2, node="c")]


def test_leaders_do_not_accumulate_when_nodes_are_replaced_under_new_names():
    world = World(node("a"))
    world.create(2)
    for number in range(5):
        world.see(node("a"), node(f"spot-{number}"))
    assert [leader.node for leader in world.state.leaders.values()] == ["a", "spot-4"]


def test_an_idle_leader_is_only_placed_on_a_node_with_its_wal():
    world = World(node("a", disk="da"), node("b", disk="db"))
    world.create(1)
    assert [(leader.node, leader.mount) for leader in world.state.leaders.values()] == [("a", "da"), ("b", "db")]
    [added] = world.see(node("a", disk="da"), node("c", disk="dc"))
    assert isinstance(added, LeaderAdded)
    [placed] = world.see(node("a", disk="da"), node("c", disk="dc"), node("d", disk="db"))
    assert placed == LeaderPlaced(leader_id=2, node="d", mount="db")


def test_a_leader_waits_for_its_mount_and_accepts_any_node_that_has_it():
    world = World(node("a", disk="da"), node("b", disk="db"))
    world.create(2)
    leader = world.state.leaders[2]
    assert not waits_for_a_node(leader, world.nodes)
    assert waits_for_a_node(leader, [node("a", disk="da")])
    assert waits_for_a_node(leader, [Node(name="none", mounts={"object": ""})])
    assert not waits_for_a_node(leader, [node("a", disk="da"), node("c", disk="db")])
    assert not waits_for_a_node(leader, [node("anywhere")]), "the class is declared to be everywhere by now"
    assert not waits_for_a_node(leader, []), "nobody tells of nodes"


def test_a_draining_node_gets_no_new_partitions():
    world = World(node("a"), node("b", draining=True))
    assert world.create(4) == {"a": 4}
    assert world.create(2, **{"raylog.leader": "dedicated"}) == {"a": 2}


def test_leaders_of_a_class_that_no_node_has_are_created_and_wait_for_a_node():
    world = World(Node(name="a", mounts={"object": ""}))
    assert world.create(2) == {"": 2}
    assert all(waits_for_a_node(leader, world.nodes) for leader in world.state.leaders.values())


def test_dedicated_leaders_are_spread_over_nodes():
    world = World(node("a"), node("b"), node("c"))
    assert world.create(7, **{"raylog.leader": "dedicated"}) == {"a": 3, "b": 2, "c": 2}


@pytest.mark.parametrize("leaders", [1, 3])
def test_brokers_of_nodes_that_are_gone_are_retired(leaders):
    from raylog.controller.placement.node_leaders import register_broker

    world = World(node("a"), node("b"))
    for number, name in enumerate("ab"):
        world.apply(register_broker(world.state, node_id=name, host="h", port=number, rack=None)[1])
    world.see(node("b", leaders=leaders))
    assert [name for name, broker in world.state.brokers.items() if not broker.retired] == ["b"]
