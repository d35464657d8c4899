"""Periodic work skips quiet partitions, but returns to them when their time comes."""

from unittest.mock import patch

import pytest

from raylog.leader.log import checkpoints
from raylog.leader.maintenance import sealer
from raylog.leader.maintenance.retention import RecordAges
from raylog.model.runtime.clock import SystemClock
from raylog.partition.partition import Partition
from raylog.partition.producer_limit import ProducerLimit
from raylog.protocol.batches.records import Record, encode_batch

DAY_MS = 86_400_000
COUNT = 10


@pytest.fixture
async def write(cluster, kit):
    """Start a leader with a record in each partition. Return a function that writes and flushes further records."""
    await cluster.controller.assign(*map(kit.assignment, range(COUNT)))
    await cluster.start(leader_limits={"producers_max": COUNT + 1})
    client = await cluster.client()

    async def write(producer_id, *numbers):
        records = [Record(value=b"v", timestamp_ms=SystemClock().wall_ms())]
        batch = encode_batch(records, producer_id=producer_id, producer_epoch=0, base_sequence=0)
        await client.ask(kit.produce_request(dict.fromkeys(numbers, batch)))
        await cluster.parts.flush.flusher.flush()

    await write(1, *range(COUNT))
    await maintain(cluster)
    return write


async def maintain(cluster):
    maintenance = cluster.parts.maintenance
    await maintenance.retention.enforce()
    await maintenance.producers.expire()
    await maintenance.producers.evict()
    await maintenance.compaction._sealer.unseal_due()
    await cluster.parts.checkpoints.write()


def days_later(days):
    now_ms = SystemClock().wall_ms()
    return patch.object(SystemClock, "wall_ms", lambda _: now_ms + days * DAY_MS)


@pytest.mark.parametrize(
    ("owner", "name"),
    [
        (RecordAges, "retention_start"),
        (Partition, "next_producer_expiry_ms"),
        (ProducerLimit, "update"),
        (sealer, "_needs_unsealing"),
        (checkpoints, "encode_partition"),
    ],
)
async def test_only_a_changed_partition_is_visited(cluster, write, owner, name):
    with patch.object(owner, name, autospec=True, side_effect=getattr(owner, name)) as visit:
        await maintain(cluster)
        assert visit.call_count == 0
        await write(2, 3)
        await maintain(cluster)
        assert 1 <= visit.call_count <= 2, "the leader's own round may come between the append and the flush"


@pytest.mark.parametrize(("days", "producers", "start"), [(-9, 1, 0), (2, 0, 0), (8, 0, 1)])
async def test_producers_and_records_expire_without_a_change(cluster, write, days, producers, start):
    with days_later(days):
        await maintain(cluster)
    await cluster.crash()
    await cluster.start()
    found = {(hosted.core.producer_count, hosted.core.log_start_offset) for hosted in cluster.parts.partitions}
    assert found == {(producers, start)}


async def test_a_checkpoint_with_reused_encodings_restores_every_partition(cluster, write):
    await write(2, 3, 5, 6)  # evicts the producers of two quiet partitions
    await maintain(cluster)
    before = {hosted.partition: hosted.core.snapshot() for hosted in cluster.parts.partitions}
    assert sum(len(state.producers) for state in before.values()) == COUNT + 1
    await cluster.crash()
    await cluster.start()
    assert {hosted.partition: hosted.core.snapshot() for hosted in cluster.parts.partitions} == before


@pytest.mark.parametrize(("expiration_s", "interval_s"), [(1, 1), (100, 10), (86_400, 60)])
async def test_producers_are_checked_about_as_soon_as_they_can_expire(cluster, write, expiration_s, interval_s):
    cluster.parts.configure({"producer.id.expiration.ms": str(1000 * expiration_s)})
    assert cluster.parts.maintenance.producers.check_interval_s == interval_s
