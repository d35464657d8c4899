"""The controller sends a leader only what has changed since its version."""

import pytest

from raylog.controller.leaders import assignments
from raylog.model.admin import Adopted, ConfigAlteration, ConfigChange, Move, NewTopic, Released, TopicSelector


@pytest.fixture
async def world(cluster, leader_endpoint):
    """Return a controller, and leader 1's assignments, which include half of the topic 'big'."""
    controller = await cluster.start(())
    await controller.create_topics([NewTopic(name="big", partitions=40)], timeout_ms=0)
    for leader_id in (2, 1):
        full = await controller.register_leader(leader_endpoint(leader_id))
        await controller.report_adopted(leader_id, 1, [Adopted(each.partition, -1) for each in full.partitions])
    return controller, full


async def configure(controller, value):
    change = ConfigChange(key="retention.ms", op=0, value=str(value))
    await controller.alter_configs([ConfigAlteration(resource_type=2, name="big", changes=(change,))])


async def test_a_delta_names_only_new_and_deleted_partitions(world):
    controller, full = world
    await controller.create_topics([NewTopic(name="new", partitions=2)], timeout_ms=0)
    created = await controller.watch_assignment_changes(1, 1, full.version)
    assert [each.topic_name for each in created.partitions] == ["new"]
    assert await controller.watch_assignment_changes(1, 1, full.version) == created, "the response may have been lost"
    await controller.delete_topics([TopicSelector(name="new")], timeout_ms=0)
    deleted = await controller.watch_assignment_changes(1, 1, created.version)
    assert (deleted.partitions, deleted.removed) == ((), (created.partitions[0].partition,))


async def test_new_settings_are_sent_once_for_the_topic(world):
    controller, full = world
    await configure(controller, 5)
    delta = await controller.watch_assignment_changes(1, 1, full.version)
    assert (delta.partitions, list(delta.topic_configs.values())) == ((), [{"retention.ms": "5"}])


async def test_a_move_names_one_partition(world):
    controller, full = world
    moved = full.partitions[-1].partition
    await controller.move_partitions([Move(topic="big", partition=moved.partition, to_leader=2)])
    delta = await controller.watch_assignment_changes(1, 1, full.version)
    assert (delta.partitions, delta.handing_over, delta.removed) == ((), (moved,), ())
    await controller.report_released(1, 1, [Released(moved, -1, 7)])
    delta = await controller.watch_assignment_changes(1, 1, delta.version)
    assert (delta.partitions, delta.handing_over, delta.removed) == ((), (), (moved,))
    [taken] = (await controller.watch_assignment_changes(2, 1, full.version)).partitions
    assert (taken.partition, taken.taken_from.handover) == (moved, 7)


@pytest.mark.parametrize("reason", ["new controller", "long journal"])
async def test_the_full_list_replaces_a_delta(world, cluster, monkeypatch, reason):
    controller, full = world
    monkeypatch.setattr(assignments, "_SPARE_ITEMS", 0)
    await configure(controller, 1000)
    assert (await controller.watch_assignment_changes(1, 1, full.version)).is_delta
    if reason == "new controller":
        controller = await cluster.restart()
    for value in range(len(full.partitions) if reason == "long journal" else 0):
        await configure(controller, value)
    update = await controller.watch_assignment_changes(1, 1, full.version)
    assert not update.is_delta and len(update.partitions) == len(full.partitions)
