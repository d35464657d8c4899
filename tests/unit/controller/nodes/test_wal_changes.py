"""Changing a topic's WAL class: its partitions move to leaders of the new class, despite concurrent changes."""

from collections import Counter
from dataclasses import replace

import pytest
from kio.schema.errors import ErrorCode

from raylog.controller.admin.moves import move_partitions
from raylog.controller.admin.topics import Refused, add_partitions
from raylog.controller.nodes.drains import left_on
from raylog.controller.placement.node import Node
from raylog.controller.placement.rules import missing_wal_class_error
from raylog.model.admin import Move
from tests.unit.controller.nodes.world import A_LEAVES, A, B, World


@pytest.fixture(params=["nodes", "nobody reports nodes"])
def world(request):
    """A cluster with one topic, t1, whose four partitions have leaders of the class 'file'."""
    made = World(*((A, B) if request.param == "nodes" else ()))
    made.create(4)
    made.adopt()
    return made


def settle(world):
    """Run rounds, with the leaders completing every move, until nothing changes."""
    before = None
    while before != world.state.topics:
        before = dict(world.state.topics)
        world.run_round()
        assert not world.run_round(), "once is enough"
        world.release()
        world.adopt()


def test_partitions_are_spread_evenly_over_leaders_of_the_new_class(world):
    world.change_wal("t1", "object")
    assert world.classes() == {"file": 4}, "they are led until their next leaders are there"
    settle(world)
    assert world.classes() == {"object": 4}
    if world.nodes:
        assert world.led() == {"a": 2, "b": 2}
    assert not world.state.topic("t1").next_wal


def test_single_partition_topics_that_change_together_are_spread_evenly():
    world = World(A, B)
    for _ in range(6):
        world.create(1)
    world.adopt()
    for number in range(1, 7):
        world.change_wal(f"t{number}", "object")
    settle(world)
    assert (world.classes(), world.led()) == ({"object": 6}, {"a": 3, "b": 3})


def test_removing_the_setting_restores_the_default_class(world):
    world.change_wal("t1", "object")
    settle(world)
    world.change_wal("t1", None)
    settle(world)
    assert world.classes() == {"file": 4}
    assert world.state.topic("t1").configs == {}


def test_a_change_reverted_before_any_move_completes_leaves_partitions_in_place(world):
    before = world.state.topic("t1").partitions
    world.change_wal("t1", "object")
    world.run_round()
    assert all(partition.moving_to for partition in world.state.topic("t1").partitions)
    world.change_wal("t1", "file")
    world.run_round()
    assert world.state.topic("t1").partitions == before
    assert not world.state.topic("t1").next_wal


def test_a_change_reverted_halfway_moves_partitions_back(world):
    world.change_wal("t1", "object")
    world.run_round()
    world.release(1)
    world.change_wal("t1", "file")
    settle(world)
    assert world.classes() == {"file": 4}


def test_partitions_that_are_not_yet_adopted_move_later():
    world = World(A, B)
    world.create(2)
    world.change_wal("t1", "object")
    assert not world.run_round()
    world.adopt()
    settle(world)
    assert world.classes() == {"object": 2}


def test_added_partitions_use_the_new_class_immediately(world):
    world.change_wal("t1", "object")
    world.apply(add_partitions(world.state, world.rules, "t1", 6).records)
    assert world.classes() == {"file": 4, "object": 2}
    settle(world)
    assert world.classes() == {"object": 6}


def test_dedicated_leaders_are_started_a_few_at_a_time(world):
    world.create(5, **{"raylog.leader": "dedicated"})
    world.adopt()
    world.change_wal("t2", "object")
    steps = []
    while world.run_round(dedicated_max=2):
        steps.append(sum(partition.moving_to is not None for partition in world.state.topic("t2").partitions))
        world.release()
        assert not world.run_round(dedicated_max=2), "those are still being taken over"
        world.adopt()
    assert steps == [2, 2, 1]
    leaders = [world.state.leaders[partition.leader_id] for partition in world.state.topic("t2").partitions]
    assert len({leader.leader_id for leader in leaders}) == 5
    assert all(leader.dedicated and leader.wal_class == "object" for leader in leaders)


def test_a_draining_nodes_partitions_move_to_the_new_class_on_another_node():
    world = World(A, B)
    world.create(4)
    world.adopt()
    world.change_wal("t1", "object")
    world.run_round()
    world.starting = set(world.state.leaders)  # no leader is running yet, so moves could be redirected repeatedly
    world.drain(A_LEAVES, B)
    settle(world)
    assert (world.classes(), world.led()) == ({"object": 4}, {"b": 4})


def test_changing_the_class_frees_partitions_that_blocked_a_drain():
    only_object = Node(name="b", start_id="start-b", mounts={"object": ""})
    world = World(A, only_object)
    world.create(2)
    world.adopt()
    world.drain(A_LEAVES, only_object)
    assert left_on(world.state, world.nodes, "a").staying == {"file": 2}
    world.change_wal("t1", "object")
    assert left_on(world.state, world.nodes, "a").staying == {}
    settle(world)
    assert world.led() == {"b": 2}


def test_a_change_waits_while_no_node_accepts_the_new_class():
    with_object, without = A, replace(B, mounts={"file": ""})
    world = World(with_object, without)
    world.create(4)
    world.adopt()
    world.change_wal("t1", "object")
    world.drain(A_LEAVES, without)
    settle(world)
    assert (world.classes(), world.led()) == ({"file": 4}, {"b": 4}), "the former class serves meanwhile"
    world.drain(replace(A, start_id="again"), without)
    settle(world)
    assert (world.classes(), world.led()) == ({"object": 4}, {"a": 4})


def test_a_manual_move_to_the_previous_class_is_refused(world):
    world.change_wal("t1", "object")
    world.run_round()
    present = world.state.topic("t1").partitions[0].leader_id
    _, [refused] = move_partitions(world.state, [Move(topic="t1", partition=0, to_leader=present)])
    assert "has the WAL class 'file', but topic 't1' uses 'object'" in refused.error_message


def test_both_classes_are_needed_until_the_change_is_complete(world):
    world.change_wal("t1", "object")
    world.run_round()
    assert "is in the WAL class 'file'" in missing_wal_class_error(world.state, ["object"])
    assert "is in the WAL class 'object'" in missing_wal_class_error(world.state, ["file"])
    settle(world)
    assert missing_wal_class_error(world.state, ["object"]) is None


def test_a_class_that_is_unknown_or_on_no_node_is_refused():
    world = World(replace(A, mounts={"file": ""}))
    world.create(1)
    for wal, reason in (("tape", "there is no WAL class 'tape'"), ("object", "no node has the WAL class 'object'")):
        with pytest.raises(Refused, match=reason) as refusal:
            world.change_wal("t1", wal)
        assert refusal.value.code is ErrorCode.invalid_config
    assert world.classes() == Counter(file=1)
