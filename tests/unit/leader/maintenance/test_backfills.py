"""An expired batch stays while Kafka would keep its segment, but for at most an hour after its append."""

from random import Random
from unittest.mock import patch

import pytest

from raylog.model.limits import Limits
from raylog.model.limits.leader import CompactionLimits, IndexLimits
from raylog.model.runtime.clock import SystemClock
from raylog.partition.compaction import CompactionPlan, Piece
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
        self.client = await self.cluster.lead(kit.assignment(**{k: str(v) for k, v in (configs or {}).items()}))

    async def write(self, *ages_days, flushes=True, key=None, value=b"v"):
        for age_days in ages_days:
            at_ms, unique = self.began_ms - int(age_days * DAY_MS), b"%02d" % self.core.log_end_offset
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

    async def starts(self):
        """Return the log start offsets now, and just before and after the first append's hour has passed."""
        return [await self.start_at(now_ms) for now_ms in (self.now_ms, HOUR_MS - 1, HOUR_MS)]


@pytest.fixture
def log(cluster):
    log = Log(cluster)
    with patch.object(SystemClock, "wall_ms", lambda _: log.began_ms + log.now_ms):
        yield log


async def test_a_backfills_expired_batches_stay_for_an_hour(log):
    await log.lead()
    await log.write(10, 8, 6, 0, flushes=False)
    assert await log.starts() == [0, 0, 2]


@pytest.mark.long
@pytest.mark.parametrize("merges", [False, True])
@pytest.mark.parametrize(
    ("ages_days", "configs", "starts"),
    [
        pytest.param((10, 9, 8), {}, [3, 3, 3], id="wholly expired"),
        pytest.param((20, 14, 12, 8, 6, 0), {}, [2, 2, 4], id="two segments"),
        pytest.param((10, 3), {}, [0, 0, 1], id="exactly segment.ms"),
        pytest.param((10, 2.9), {}, [1, 1, 1], id="beyond segment.ms"),
        pytest.param((6, 8, 10), {}, [0, 0, 0], id="descending"),
        pytest.param((9, 30, 8, 5, 20), {}, [0, 0, 3], id="shuffled"),
        pytest.param((10, 7.5, 6.5), {"segment.ms": DAY_MS}, [1, 1, 2], id="segment.ms"),
        pytest.param((10, 9, 8, 6), {"retention.bytes": 3 * BATCH_BYTES}, [1, 1, 3], id="retention.bytes"),
    ],
)
async def test_only_the_segments_that_kafka_keeps_are_protected(log, ages_days, configs, starts, merges):
    await log.lead(configs)
    await log.write(*ages_days)
    if merges:
        await log.merge(len(ages_days))
    assert await log.starts() == starts


@pytest.mark.long
async def test_a_segment_ends_at_segment_bytes(log):
    await log.lead({"segment.bytes": 1 << 20})
    await log.write(10, 10, 10, 6, value=bytes(400_000))
    assert await log.starts() == [2, 2, 3]


@pytest.mark.long
@pytest.mark.parametrize("ages_days", [(10, 10, 10, 6), (10, 9, 8, 6)])
@pytest.mark.parametrize("rows", [(), (3, 1), (4,)])
async def test_each_batch_of_a_merged_row_has_its_own_hour(log, ages_days, rows):
    await log.lead()
    for offset, age_days in enumerate(ages_days):
        log.now_ms = offset * 10 * MINUTE_MS
        await log.write(age_days)
        if rows and offset + 1 == rows[0]:
            await log.merge(rows[0])
    assert [await log.start_at(minute * MINUTE_MS) for minute in (59, 60, 69, 70, 79, 80)] == [0, 1, 1, 2, 2, 3]


@pytest.mark.long
async def test_log_compaction_neither_ends_nor_extends_the_hour(log):
    await log.lead({"cleanup.policy": "compact,delete", "min.cleanable.dirty.ratio": 0})
    await log.write(10)
    await log.write(9, 8, key=b"replaced")
    await log.write(6)
    assert await log.start_at(50 * MINUTE_MS) == 0
    assert sum(row.record_count for row in log.core.index) == 3
    assert await log.starts() == [0, 0, 3]


@pytest.mark.long
async def test_sealed_rows_are_protected(log):
    await log.lead()
    for minute, ages_days in [(0, (10, 10)), (10, (10, 10)), (20, (9, 9)), (20, (8, 6)), (20, (5, 5))]:
        log.now_ms = minute * MINUTE_MS
        await log.write(*ages_days)
        await log.merge(2)
    compaction = log.cluster.parts.maintenance.compaction
    await compaction._sealer.seal([Settled(log.core.partition, 2, 7, 3, 1)])
    assert log.core.index.sealed is not None
    assert [await log.start_at(minute * MINUTE_MS) for minute in (59, 60, 70, 80)] == [0, 2, 4, 7]


@pytest.mark.long
async def test_the_protection_ends_when_the_segment_expires(log):
    await log.lead({"retention.ms": MINUTE_MS})
    await log.write(1, 0)
    assert [await log.start_at(now_ms) for now_ms in (MINUTE_MS, MINUTE_MS + 1)] == [0, 2]


@pytest.mark.long
async def test_a_new_segment_begins_after_retention_has_emptied_the_log(log):
    await log.lead()
    await log.write(14)
    assert await log.start_at(0) == 1
    await log.write(9, 6)
    assert await log.starts() == [1, 1, 2]


@pytest.mark.long
async def test_delete_records_does_not_wait_and_leaves_the_segment_open(log):
    await log.lead()
    await log.write(10, 6)
    await log.client.ask(kit.delete_records_request(0, 2))
    assert log.core.log_start_offset == 2
    await log.write(20)
    assert await log.starts() == [2, 2, 3]


@pytest.mark.long
async def test_a_deleted_batch_at_the_start_of_a_merged_row_does_not_extend_the_hour(log):
    await log.lead()
    await log.write(0, 10, 0)
    await log.merge(3)
    await log.client.ask(kit.delete_records_request(0, 1))
    assert await log.starts() == [1, 1, 2]


@pytest.mark.long
@pytest.mark.parametrize(("configs", "starts"), [({}, [0, 0, 1]), ({"segment.ms": 1}, [1, 1, 1])])
async def test_lower_settings_apply_to_a_finished_load(log, configs, starts):
    await log.lead({"retention.ms": -1})
    await log.write(10, 6)
    await log.cluster.controller.assign(kit.assignment(**{name: str(value) for name, value in configs.items()}))
    assert await log.starts() == starts


@pytest.mark.long
async def test_a_restart_does_not_begin_another_hour(log):
    await log.lead()
    await log.write(10, 6, flushes=False)
    log.now_ms = 50 * MINUTE_MS
    await log.cluster.crash()
    await log.lead()
    assert await log.start_at(HOUR_MS) == 1


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
async def test_random_loads_keep_what_kafka_keeps_for_an_hour(log, seed):
    """Ages are whole days, so that no batch expires during the test."""
    rng, segments, written = Random(seed), [], []
    await log.lead({"segment.ms": 5 * DAY_MS, "retention.ms": 7 * DAY_MS + 12 * HOUR_MS})
    start = 0
    for offset in range(40):
        age_days = max(0, 14 - offset // 5 + rng.randint(-3, 3))
        await log.write(age_days, flushes=rng.random() < 0.5)
        if not segments or written[segments[-1][0]][0] - age_days > 5:
            segments.append([])
        segments[-1].append(offset)
        written.append((age_days, log.now_ms))
        if rng.random() < 0.7:
            continue
        now_ms = log.now_ms + rng.choice((1, 20, 45)) * MINUTE_MS
        while segments and all(written[each][0] > 7 for each in segments[0]):
            del segments[0]
        kept = [each for segment in segments for each in segment if each >= start]
        start = next(
            (each for each in kept if written[each][0] <= 7 or now_ms < written[each][1] + HOUR_MS), offset + 1
        )
        assert await log.start_at(now_ms) == start
