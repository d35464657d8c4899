"""Topics that come back: what is decided about them. ``tests/wire/test_branches.py`` has them come back."""

import re
from dataclasses import replace
from random import Random
from types import SimpleNamespace
from uuid import UUID

import pytest

from raylog.controller.admin.past_topics import PastTopics, restore_records
from raylog.controller.admin.topics import Refused
from raylog.controller.metadata.records import LeaderAdded, TopicCreated
from raylog.controller.metadata.state import MetadataState
from raylog.controller.placement.node import Node
from raylog.controller.placement.rules import ClusterRules
from raylog.controller.ports import PastPartition, PastTopic
from raylog.controller.standby.guests import ports_without_ray
from raylog.model.admin import TakenFrom
from raylog.model.errors import InvalidError

RULES = ClusterRules(wal_classes=("file", "object"), default_wal="file", leaders_per_class=3, topic_partitions_max=1000)
OTHER, NEW = UUID(int=1), UUID(int=2)
PAST = PastTopic(
    configs={"retention.ms": "5"},
    replication_factor=3,
    next_wal="",
    partitions=(PastPartition(1, 77, 4), PastPartition(2, 78, -1), PastPartition(1, 77, 9)),
)


@pytest.fixture
def state():
    state = MetadataState()
    state.apply(LeaderAdded(leader_id=1, wal_class="file", mount="volume-1"))
    state.apply(LeaderAdded(leader_id=2, wal_class="file"))
    state.apply(LeaderAdded(leader_id=3, wal_class="object"))
    state.apply(TopicCreated(topic_id=OTHER, name="other", configs={}, leaders=(1, 2)))
    return state


@pytest.mark.parametrize("changing", [False, True])
def test_each_partition_goes_on_by_the_handover_of_its_leader_of_then(state, changing):
    past = (
        replace(PAST, next_wal="object", partitions=(*PAST.partitions, PastPartition(3, 79, 0))) if changing else PAST
    )
    for record in restore_records(state, RULES, past, "back", NEW):
        state.apply(record)
    state.validate()
    topic = state.topic("back")
    assert (topic.configs, topic.replication_factor, topic.next_wal) == (past.configs, 3, past.next_wal)
    for partition, (leader_id, handover, leader_epoch) in zip(topic.partitions, past.partitions, strict=True):
        assert partition.leader_id == leader_id
        assert partition.taken_from == TakenFrom(leader_id, handover, leader_epoch, partition.taken_from.epoch_base)


@pytest.mark.parametrize(
    ("name", "rules", "reason"),
    [
        ("other", RULES, "already exists"),
        ("back", replace(RULES, cluster_partitions_max=4), "cluster_partitions_max"),
        ("back", replace(RULES, wal_classes=("object",)), "add it with --wal file=URL"),
        (
            "back",
            replace(RULES, nodes=(Node(name="a", start_id="1", leaders=1, mounts={"file": "volume-2"}),)),
            "No node has the 'file' WAL",
        ),
    ],
)
def test_it_does_not_come_back_where_it_could_not_be_led(state, name, rules, reason):
    with pytest.raises(Refused, match=re.escape(reason)):
        restore_records(state, rules, PAST, name, NEW)


async def test_the_standby_controller_refuses_a_restore_with_the_remedy():
    context = SimpleNamespace(metadata=None, rng=Random(1), ports=ports_without_ray(None, None))
    with pytest.raises(InvalidError, match="try again when it is back"):
        await PastTopics(context, None).restore_topic("orders", 0)
