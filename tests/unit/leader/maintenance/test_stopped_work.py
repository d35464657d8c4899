"""An unexpected error in background work stops that work for one partition. The leader and other partitions go on."""

from dataclasses import replace

import pytest

from raylog.leader.maintenance import cleaning, compaction_planner, eraser, log_cleaner, sealer, segment_writer
from raylog.leader.maintenance.retention import RecordAges
from raylog.leader.maintenance.stopped_work import culprits
from raylog.leader_log.row_location import object_key
from raylog.model.limits import Limits
from raylog.model.limits.leader import CompactionLimits, IndexLimits
from raylog.model.runtime.clock import SystemClock
from raylog.partition.offset_index import SEGMENT
from raylog.partition.partition import Partition
from raylog.protocol.batches.records import Record, encode_batch
from raylog.storage.erasure_objects import ErasureOrder, ErasureStatus
from raylog.storage.key_set import KeySet
from raylog.storage.keys import ERASURE_ORDER_KEY, ERASURE_STATUS_KEY

MERGING = CompactionLimits(interval_s=3600, sources_max=4)
NO_MERGING = CompactionLimits(interval_s=3600, run_bytes_min=1, cleaning_bytes=1)


@pytest.fixture
def wal_url():
    return "object:?interval_ms=1"


@pytest.fixture
def break_partition_1(monkeypatch):
    def patch(owner, name, partitions_of):
        right, failures = getattr(owner, name), []

        def broken(*args, **options):
            if any(each.partition == 1 for each in partitions_of(*args)):
                failures.append(name)
                raise OverflowError
            return right(*args, **options)

        monkeypatch.setattr(owner, name, broken)
        return failures

    return patch


async def filled(cluster, kit, limits, configs=()):
    cluster.limits = Limits(compaction=limits, index=IndexLimits(seal_rows=1, partition_rows=1))
    client = await cluster.lead(*(kit.assignment(number, **dict(configs)) for number in range(3)))
    batch = encode_batch([Record(key=b"k", value=b"v", timestamp_ms=SystemClock().wall_ms())])
    for _ in range(4):
        await client.ask(kit.produce_request(dict.fromkeys(range(3), batch)))
    await cluster.parts.checkpoints.write()
    return [cluster.parts.partitions[kit.assignment(number).partition].core for number in range(3)]


def stopped(cluster):
    cluster.parts.maintenance.publish()
    (family,) = cluster.parts.environment.metrics.stopped_work.collect()
    return [(each.labels["partition"], each.labels["work"], each.labels["exception"]) for each in family.samples]


@pytest.mark.parametrize(
    ("work", "target"),
    [
        ("object compaction", (compaction_planner, "Candidates", lambda indexes, *_: indexes)),
        ("object compaction", (segment_writer, "arrange", lambda pieces, *_: [one.partition for one in pieces])),
        ("log compaction", (cleaning, "plan_cleaning", lambda partition, *_: [partition])),
        ("log compaction", (log_cleaner, "BatchFilter", lambda plan, *_: [plan.partition])),
        ("log compaction", (log_cleaner._Segment, "put", lambda segment: segment.parts)),
    ],
)
async def test_compaction_stops_for_the_failing_partition_only(cluster, kit, break_partition_1, work, target):
    setup = (NO_MERGING, {"cleanup.policy": "compact"}) if work == "log compaction" else (MERGING,)
    cores = await filled(cluster, kit, *setup)
    failures = break_partition_1(*target)
    await cluster.parts.maintenance.compaction.run_due_jobs()
    assert [core.index[0].source == SEGMENT for core in cores] == [True, False, True]
    assert stopped(cluster) == [("1", work, "OverflowError")]
    failures.clear()
    await cluster.parts.checkpoints.write()
    await cluster.parts.maintenance.compaction.run_due_jobs()
    assert not failures


@pytest.mark.parametrize("target", [(sealer, "_input_of"), (sealer._Input, "written_by")])
async def test_sealing_stops_for_the_failing_partition_only(cluster, kit, break_partition_1, target):
    cores = await filled(cluster, kit, NO_MERGING)
    break_partition_1(*target, lambda first, *_: [first.partition])
    await cluster.parts.maintenance.compaction.run_due_jobs()
    assert [core.index.sealed is not None for core in cores] == [True, False, True]
    assert stopped(cluster) == [("1", "index paging", "OverflowError")]


@pytest.mark.parametrize("target", [(eraser, "plan_evacuation"), (segment_writer, "arrange")])
async def test_erasure_stops_for_the_failing_partition_only(cluster, kit, break_partition_1, target):
    cores = await filled(cluster, kit, NO_MERGING)
    objects = KeySet.of(object_key(row) for core in cores for row in core.index)
    order = ErasureOrder(objects=objects, ranges={core.partition: (0, 3) for core in cores})
    await cluster.store.put(ERASURE_ORDER_KEY, [order.encode()])
    await cluster.store.put(ERASURE_STATUS_KEY, [ErasureStatus(surveyed_ms=1, oldest_ms=1, leaders=(1,)).encode()])
    break_partition_1(*target, lambda parts, *_: [one.partition for one in parts])
    for _ in range(2):
        await cluster.parts.maintenance.eraser.follow_order()
    assert [core.index[0].source == SEGMENT for core in cores] == [True, False, True]
    assert stopped(cluster) == [("1", "erasure", "OverflowError")]


async def test_retention_stays_stopped_until_the_settings_change(cluster, kit, break_partition_1, monkeypatch):
    cores = await filled(cluster, kit, NO_MERGING, {"retention.bytes": "0"})
    break_partition_1(RecordAges, "retention_start", lambda _, hosted, *__: [hosted.partition])
    await cluster.parts.maintenance.retention.enforce()
    monkeypatch.undo()
    assert stopped(cluster) == [("1", "retention", "OverflowError")]
    await cluster.parts.maintenance.retention.enforce()
    assert [core.log_start_offset for core in cores] == [4, 0, 4]
    cores[1].config = replace(cores[1].config, retention_ms=1)
    assert stopped(cluster) == []
    await cluster.parts.maintenance.retention.enforce()
    assert cores[1].log_start_offset == 4


async def test_an_error_while_a_durable_event_is_applied_ends_the_leader(cluster, kit, break_partition_1):
    await filled(cluster, kit, MERGING)
    break_partition_1(Partition, "swap", lambda core, *_: [core.partition])
    cluster.leaders[-1]._tasks.begin(cluster.parts.maintenance.compaction.run_due_jobs())
    with pytest.raises(OverflowError):
        await cluster.leaders[-1].closed


def test_items_that_fail_only_together_are_all_culprits():
    found = culprits(lambda items: 1 / (not {2, 3} <= set(items)), range(8))
    assert [item for item, _ in found] == [2, 3]
