"""Mutations of the code that maintains the metadata's indexes (see ``tests.sim.mutations``)."""

from collections.abc import Iterator
from unittest.mock import patch

from raylog.controller.metadata.indexes import Indexes
from tests.sim.detection.mutation import mutation


@mutation(anomaly="the metadata's index for")
def a_moved_partition_is_counted_once() -> Iterator[None]:
    """A leader stays among a topic's leaders after it has released a partition. Only the first few releases are
    affected, because a run in which every controller fails takes long."""
    faults = iter([True] * 20)
    count = Indexes._count_leadership

    def keep(self, partition, leader_id, step):
        count(self, partition, leader_id, step)
        if step < 0 and next(faults, False):
            self.topic_leaders.count(partition.topic_id, leader_id, 1)

    with patch.object(Indexes, "_count_leadership", keep):
        yield
