"""Looking up a leader's partitions by the topic names and ids that requests use."""

from uuid import UUID

import pytest

from raylog.leader.partitions.hosted import HostedPartitions
from raylog.leader.partitions.tail_cache import TailCache
from raylog.model.ids import TopicPartition
from raylog.model.runtime.clock import SystemClock
from raylog.partition.config import PartitionConfig
from raylog.partition.partition import Partition

OLD, NEW = UUID(int=1), UUID(int=2)


@pytest.fixture
def partitions():
    return HostedPartitions(SystemClock(), TailCache(0))


@pytest.fixture
def lead(partitions):
    def lead(topic_id, number, name="t"):
        core = Partition(partition=TopicPartition(topic_id, number), topic_name=name, config=PartitionConfig())
        return partitions.open(core, epoch_base=0, configs={})

    return lead


def test_partition_is_found_by_name_and_by_id_while_it_serves(partitions, lead):
    first, second = lead(OLD, 0), lead(OLD, 1)
    assert partitions.find("t", 0) is partitions.find(UUID(int=1), 0) is first
    assert partitions.of_topic("t") == partitions.of_topic(OLD) == {0: first, 1: second}
    partitions.stop_serving(first)
    partitions.stop_serving(first)
    assert partitions.find("t", 0) is partitions.find(OLD, 0) is None
    assert partitions.get_unreleased(first.partition) is first
    partitions.stop_serving(second)
    assert not partitions.of_topic("t") and not partitions.of_topic(OLD)


@pytest.mark.parametrize("last", [OLD, NEW])
def test_a_name_resolves_to_the_newest_topic(partitions, lead, last):
    """A topic may be recreated while its predecessor is still being released."""
    hosted = {OLD: lead(OLD, 0), NEW: lead(NEW, 0)}
    assert partitions.find("t", 0) is hosted[NEW]
    first = OLD if last is NEW else NEW
    partitions.stop_serving(hosted[first])
    assert partitions.find("t", 0) is (hosted[NEW] if last is NEW else None)
    assert partitions.find(last, 0) is hosted[last] and partitions.find(first, 0) is None
    partitions.stop_serving(hosted[last])
    assert partitions.find("t", 0) is None
