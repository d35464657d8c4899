"""A backfilled batch stays as long as Kafka would keep its segment, whatever happens to its leader process."""

from random import Random
from unittest.mock import patch

import pytest

from raylog.leader_log.checkpoint_format import encode_partition
from raylog.leader_log.log_state import LedSnapshot
from raylog.model.limits import Limits
from raylog.model.limits.leader import CompactionLimits, IndexLimits
from raylog.model.runtime.clock import SystemClock
from raylog.partition.changes import with_changes
from raylog.partition.compaction import CompactionPlan, Piece
from raylog.partition.partition import Partition
from raylog.partition.sealing import Settled
from raylog.protocol.batches.records import Record, encode_batch
from tests.unit.leader import kit

MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS
BATCH_BYTES = len(encode_batch([Record(key=b"00", value=b"v", timestamp_ms=1)]))


class Log:
    """One partition with the default retention of seven days, under a clock that the test sets."""

    def __init__(self, cluster):
        self.cluster, self.began_ms, self.now_ms = cluster, SystemClock().wall_ms(), 0
        compaction = CompactionLimits(interval_s=3600, sources_max=2, levels_max=1)
        cluster.limits = Limits(compaction=compaction, index=IndexLimits(partition_rows=1))

    @property
    def core(self):
        return self.cluster.parts.partitions[kit.assignment().partition].core

    async def lead(self, configs=None):
        self.assignment = kit.assignment(**{name: str(value) for name, value in (configs or {}).items()})
        self.client = await self.cluster.lead(self.assignment)

    async def restart(self, *, from_checkpoint=False):
        if from_checkpoint:
            await self.cluster.parts.checkpoints.write()
        await self.cluster.crash()
        self.client = await self.cluster.lead(self.assignment)

    async def write(self, *ages_days, flushes=True, key=None, value=b"v"):
        for age_days in ages_days:
            at_ms, unique = self.began_ms + self.now_ms - int(age_days * DAY_MS), b"%02d" % self.core.log_end_offset
            batch = encode_batch([Record(key=key or unique, value=value, timestamp_ms=at_ms)])
            await self.client.ask(kit.produce_request({0: batch}))
            if flushes:
                await self.cluster.parts.flush.flusher.flush()

    async def merge(self, count):
        piece = Piece(partition=self.core.partition, rows=tuple(self.core.index)[-count:])
        await self.cluster.parts.maintenance.compaction.run_jobs([CompactionPlan(level=1, pieces=(piece,))])
        assert self.core.index[len(self.core.index) - 1].record_count == count

    async def start_at(self, now_ms):
        self.now_ms, maintenance = now_ms, self.cluster.parts.maintenance
        await self.cluster.parts.flush.flusher.flush()
        while await maintenance.retention.enforce() + await maintenance.compaction.run_due_jobs():
            pass
        self.cluster.validate()
        return self.core.log_start_offset

    async def starts(self, *days):
        """Return the log start offsets on these days."""
        return [await self.start_at(int(day * DAY_MS)) for day in days]

    @property
    def checkpoint_version(self):
        own = {"partition": self.core.partition, "topic_name": kit.TOPIC, "epoch_base": 0, "configs": {}}
        return encode_partition(LedSnapshot(**own, as_of_slot=1, state=self.core.snapshot())).version


@pytest.fixture
def log(cluster):
    log = Log(cluster)
    with patch.object(SystemClock, "wall_ms", lambda _: log.began_ms + log.now_ms):
        yield log


async def test_a_backfills_expired_batches_stay_until_their_segment_expires(log):
    await log.lead()
    await log.write(10, 8, 6, 0, flushes=False)
    assert await log.starts(0, 1, 1.001) == [0, 0, 3]


@pytest.mark.long
@pytest.mark.parametrize("merges", [False, True])
@pytest.mark.parametrize(
    ("ages_days", "configs", "starts"),
    [
        pytest.param((10, 9, 8), {}, [3, 3, 3], id="wholly expired"),
        pytest.param((20, 14, 12, 8, 6, 0), {}, [2, 2, 5], id="two segments"),
        pytest.param((10, 3), {}, [0, 0, 0], id="exactly segment.ms"),
        pytest.param((10, 2.9), {}, [1, 1, 1], id="beyond segment.ms"),
        pytest.param((6.9, 5), {}, [0, 0, 0], id="unexpired at its append"),
        pytest.param((6, 8, 10), {}, [0, 0, 3], id="descending"),
        pytest.param((9, 30, 8, 5, 20), {}, [0, 0, 0], id="shuffled"),
        pytest.param((10, 7.5, 6.5), {"segment.ms": DAY_MS}, [1, 3, 3], id="segment.ms"),
        pytest.param((10, 9, 8, 6), {"retention.bytes": 3 * BATCH_BYTES}, [1, 1, 4], id="retention.bytes"),
    ],
)
async def test_only_the_segments_that_kafka_keeps_are_protected(log, ages_days, configs, starts, merges):
    await log.lead(configs)
    await log.write(*ages_days)
    if merges:
        await log.merge(len(ages_days))
    assert await log.starts(0, 0.9, 1.1) == starts


@pytest.mark.long
async def test_a_segment_ends_at_segment_bytes(log):
    await log.lead({"segment.bytes": 1 << 20})
    await log.write(10, 10, 10, 6, value=bytes(400_000))
    assert await log.starts(0, 0.9, 1.1) == [2, 2, 4]


@pytest.mark.long
async def test_current_records_leave_when_they_expire_and_need_no_newer_format(log):
    await log.lead({"retention.ms": 10 * MINUTE_MS})
    for minute in range(3):
        log.now_ms = minute * MINUTE_MS
        await log.write(0)
    assert log.checkpoint_version == 4
    assert [await log.start_at(minute * MINUTE_MS + 1) for minute in (9, 10, 11, 12)] == [0, 1, 2, 3]


@pytest.mark.long
@pytest.mark.parametrize("is_restarted", [False, True])
async def test_a_backfill_joins_the_segment_of_the_current_records_before_it(log, is_restarted):
    await log.lead()
    await log.write(0)
    if is_restarted:
        await log.restart(from_checkpoint=True)
    await log.write(30)
    for day in 5, 7.5:
        log.now_ms = int(day * DAY_MS)
        await log.write(0)
    assert await log.starts(7.5, 11.9) == [1, 1]
    assert log.checkpoint_version == 7
    assert await log.starts(12.1) == [3]
    assert log.checkpoint_version == 4


@pytest.mark.long
async def test_log_compaction_neither_ends_nor_extends_the_protection(log):
    await log.lead({"cleanup.policy": "compact,delete", "min.cleanable.dirty.ratio": 0})
    await log.write(10)
    await log.write(9, 8, key=b"replaced")
    await log.write(6)
    assert await log.starts(0.5) == [0]
    assert sum(row.record_count for row in log.core.index) == 3
    assert await log.starts(0.9, 1.1) == [0, 4]


@pytest.mark.long
async def test_object_compaction_merges_the_expired_batches_that_stay(log):
    await log.lead()
    await log.write(10, 10, 9, 9, 8, 6)
    await log.cluster.parts.checkpoints.write()
    assert await log.starts(0) == [0]
    assert log.core.index[0].record_count > 1


@pytest.mark.long
async def test_sealed_rows_are_protected(log):
    await log.lead({"segment.ms": 2 * DAY_MS})
    for ages_days in [(12, 12), (11, 11), (8, 8), (7.5, 6), (5, 5)]:
        await log.write(*ages_days)
        await log.merge(2)
    compaction = log.cluster.parts.maintenance.compaction
    await compaction._sealer.seal([Settled(log.core.partition, 2, 7, 3, 1)])
    assert log.core.index.sealed is not None
    assert await log.starts(0, 0.9, 1.1) == [4, 4, 8]


@pytest.mark.long
async def test_a_new_segment_begins_after_retention_has_emptied_the_log(log):
    await log.lead()
    await log.write(14)
    assert await log.start_at(0) == 1
    await log.write(9, 6)
    assert await log.starts(0, 0.9, 1.1) == [1, 1, 3]


@pytest.mark.long
async def test_delete_records_does_not_wait_and_leaves_the_segment_open(log):
    await log.lead()
    await log.write(10, 6)
    await log.client.ask(kit.delete_records_request(0, 2))
    assert log.core.log_start_offset == 2
    await log.restart(from_checkpoint=True)
    await log.write(20)
    assert await log.starts(0, 0.9, 1.1) == [2, 2, 3]


@pytest.mark.long
async def test_current_records_do_not_wait_for_a_deleted_backfill(log):
    await log.lead()
    await log.write(0.5, 0)
    log.now_ms = 2 * DAY_MS
    await log.write(0)
    await log.client.ask(kit.delete_records_request(0, 1))
    assert await log.starts(7.1) == [2]


@pytest.mark.long
@pytest.mark.parametrize("configs", [{}, {"segment.ms": "1"}])
async def test_a_lower_retention_applies_to_the_segments_of_a_finished_load(log, configs):
    await log.lead({"retention.ms": -1})
    await log.write(10, 6)
    await log.cluster.controller.assign(kit.assignment(**configs))
    assert await log.starts(0, 0.9, 1.1) == [0, 0, 2]


@pytest.mark.long
@pytest.mark.parametrize("source", ["wal", "slots", "checkpoint"])
async def test_a_restart_changes_nothing_although_only_the_controller_knows_the_settings(log, source):
    await log.lead()
    log.assignment = kit.assignment(**{"segment.ms": str(30 * DAY_MS)})
    await log.cluster.controller.assign(log.assignment)
    await log.write(30, 20, 6, flushes=source != "wal")
    log.now_ms = DAY_MS // 2
    await log.restart(from_checkpoint=source == "checkpoint")
    await log.write(5.5, 0)
    await log.restart()
    assert await log.starts(0.5, 1.9, 2.1) == [0, 0, 4]


@pytest.mark.long
async def test_a_handover_and_its_changes_have_the_segments(log):
    await log.lead()
    await log.write(20, 14)
    handed = log.core.snapshot()
    await log.write(10, 6)
    state = with_changes(handed, log.core.changes_since(handed.log_start_offset, handed.end_offset))
    moved = Partition(partition=log.core.partition, topic_name=kit.TOPIC, config=log.core.config, snapshot=state)
    assert [moved.retention_start(log.began_ms + days * DAY_MS) for days in (0, 1, 2)] == [2, 2, 4]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
async def test_random_loads_keep_what_kafka_keeps(log, seed):
    rng, segments, start, retention_ms = Random(seed), [], 0, 7 * DAY_MS + 12 * HOUR_MS
    await log.lead({"segment.ms": 5 * DAY_MS, "retention.ms": retention_ms})
    for offset in range(40):
        age_days = max(1, 14 - offset // 5 + rng.randint(-3, 3))
        await log.write(age_days, flushes=rng.random() < 0.5)
        at_ms = log.now_ms - age_days * DAY_MS
        if not segments or at_ms - segments[-1][0] > 5 * DAY_MS:
            segments.append([])
        segments[-1].append(at_ms)
        if rng.random() < 0.15:
            await log.restart(from_checkpoint=rng.random() < 0.5)
        if rng.random() < 0.3:
            now_ms = log.now_ms + rng.choice((0, 1, 3)) * DAY_MS
            while segments and now_ms - max(segments[0]) > retention_ms:
                start += len(segments.pop(0))
            assert await log.start_at(now_ms) == start
