"""Guards of the hold that Iceberg tables have on retention and log compaction."""

from collections.abc import Iterator
from unittest.mock import patch

from raylog.controller.table_offsets import TableOffsets
from raylog.leader.maintenance import retention
from raylog.leader.maintenance.table_holds import TableHolds
from raylog.partition.partition_view import PartitionView
from tests.sim.detection.mutation import mutation

_LAGGING = "lagging_tables"


def _without_hold(*, compacted: bool):
    right = PartitionView.held_from

    def held_from(core):
        return core.log_end_offset if core.config.compacted == compacted else right(core)

    return patch.object(PartitionView, "held_from", held_from)


@mutation(anomaly="^the table of (timed|sized)", directed=_LAGGING)
def retention_waits_for_a_table() -> Iterator[None]:
    with _without_hold(compacted=False):
        yield


@mutation(anomaly="^the table of keyed", directed=_LAGGING)
def cleaning_waits_for_a_table() -> Iterator[None]:
    with _without_hold(compacted=True):
        yield


@mutation(anomaly="^the table of (timed|sized)", directed=_LAGGING)
def sealed_rows_wait_for_a_table() -> Iterator[None]:
    with patch.object(retention, "_is_held", lambda *_: False):
        yield


@mutation(anomaly="^the table of", directed=_LAGGING)
def a_new_leader_holds_everything_for_a_table() -> Iterator[None]:
    def partition_opened(holds, hosted):
        holds.configure([hosted])
        hosted.core.table_offset = hosted.core.log_end_offset

    with patch.object(TableHolds, "partition_opened", partition_opened):
        yield


@mutation(anomaly="^records are still held", directed=_LAGGING)
def table_offsets_reach_the_leaders() -> Iterator[None]:
    with patch.object(TableOffsets, "_offset", lambda *_: None):
        yield
