"""Records go on time although their index row spans weeks, and finding them takes few requests."""

from unittest.mock import patch

import pytest

from raylog.leader.maintenance import row_times
from raylog.model.errors import CorruptError, RetryError
from raylog.model.limits import Limits
from raylog.model.limits.leader import CompactionLimits, IndexLimits
from raylog.model.runtime.clock import SystemClock
from raylog.partition.compaction import CompactionPlan, Piece
from raylog.partition.sealing import Settled
from raylog.protocol.batches.batch import HEADER_BYTES, headers
from raylog.protocol.batches.records import Record, encode_batch
from tests.unit.leader import kit

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS
BATCH_BYTES = len(encode_batch([Record(key=b"k", value=b"v", timestamp_ms=1)]))
COMPACTED = {"cleanup.policy": "compact"}


@pytest.fixture
def wal_url():
    return "object:?interval_ms=1"


class Log:
    """Partitions with the same records, all of one key. Times count from the first record."""

    def __init__(self, cluster):
        self.cluster, self.began_ms, self.now_ms, self.partitions = cluster, SystemClock().wall_ms(), 0, 1
        compaction = CompactionLimits(interval_s=3600, sources_max=2, levels_max=1)
        cluster.limits = Limits(compaction=compaction, index=IndexLimits(partition_rows=1))

    @property
    def hosted(self):
        return self.cluster.parts.partitions[kit.assignment().partition]

    async def write(self, *rows, unit_ms=DAY_MS):
        """Write one merged index row for each series of times."""
        client = await self.cluster.lead(*self._assignments({"retention.ms": -1}))
        for times in rows:
            for time in times:
                self.now_ms = max(self.now_ms, (time or 0) * unit_ms)
                at_ms = -1 if time is None else self.began_ms + time * unit_ms
                batch = encode_batch([Record(key=b"k", value=b"v", timestamp_ms=at_ms)])
                await client.ask(kit.produce_request(dict.fromkeys(range(self.partitions), batch)))
            await self._merge(len(times))
        assert [row.record_count for row in self.hosted.core.index] == list(map(len, rows))

    async def _merge(self, count):
        pieces = (
            Piece(partition=hosted.partition, rows=tuple(hosted.core.index)[-count:])
            for hosted in self.cluster.parts.partitions
        )
        await self.cluster.parts.maintenance.compaction.run_jobs([CompactionPlan(level=1, pieces=tuple(pieces))])

    def _assignments(self, configs):
        return [
            kit.assignment(n, **{key: str(value) for key, value in configs.items()}) for n in range(self.partitions)
        ]

    async def restart(self, configs):
        await self.cluster.crash()
        await self.cluster.lead(*self._assignments(configs))

    async def maintain(self, at_ms):
        """Return the lengths of the GETs in segments."""
        self.now_ms, store, maintenance = at_ms, self.cluster.store, self.cluster.parts.maintenance
        with patch.object(store, "get", wraps=store.get) as get:
            while await maintenance.retention.enforce() + await maintenance.compaction.run_due_jobs():
                pass
        self.cluster.validate()
        return [call.kwargs["length"] for call in get.mock_calls if call.args[0].startswith("segments/")]

    async def first_offset(self, at_ms):
        await self.maintain(at_ms)
        core = self.hosted.core
        batches = await self.cluster.parts.read.batches.read(self.hosted, core.log_start_offset, core.log_end_offset, 1)
        return next(iter(headers(batches))).base_offset


@pytest.fixture
def log(cluster):
    log = Log(cluster)
    with patch.object(SystemClock, "wall_ms", lambda _: log.began_ms + log.now_ms):
        yield log


async def test_each_batch_of_a_merged_row_expires_on_time(log):
    await log.write(range(5), range(5, 10))
    await log.restart({"retention.ms": 30 * DAY_MS})
    for day in range(9):
        assert [await log.first_offset((30 + day) * DAY_MS + late_ms) for late_ms in (0, 1)] == [day, day + 1]


@pytest.mark.parametrize(("segment_ms", "offset"), [(1, 4), (3000, 3), (DAY_MS, 0)])
async def test_an_expired_batch_waits_for_less_than_segment_ms(log, segment_ms, offset):
    await log.write(range(8), unit_ms=1000)
    await log.restart({"retention.ms": 10_000, "segment.ms": segment_ms})
    assert await log.first_offset(13_001) == offset


@pytest.mark.long
@pytest.mark.parametrize("days", [(0, 9, 1, 2), (0, None, 1, 9)])
async def test_a_new_or_undated_batch_protects_the_later_ones(log, days):
    await log.write(days)
    await log.restart({"retention.ms": 5 * DAY_MS})
    assert await log.first_offset(10 * DAY_MS) == 1


@pytest.mark.long
@pytest.mark.parametrize(("extra_bytes", "offset"), [(0, 7), (1, 6)])
async def test_size_retention_keeps_just_enough_of_a_merged_row(log, extra_bytes, offset):
    await log.write(range(4), range(4, 8), range(8, 10))
    await log.restart({"retention.ms": -1, "retention.bytes": 3 * BATCH_BYTES + extra_bytes})
    assert await log.first_offset(10 * DAY_MS) == offset


@pytest.mark.long
async def test_a_table_holds_its_part_of_a_merged_row(log):
    await log.write(range(8))
    await log.restart({"retention.ms": DAY_MS})
    with patch.object(type(log.hosted.core), "held_from", return_value=3):
        assert await log.first_offset(8 * DAY_MS) == 3


@pytest.mark.long
async def test_a_sealed_row_expires_on_time_and_the_later_ones_stay_sealed(log):
    await log.write(*(range(first, first + 3) for first in range(0, 15, 3)))
    compaction = log.cluster.parts.maintenance.compaction
    await compaction._sealer.seal([Settled(log.hosted.partition, 3, 11, 3, 1)])
    await log.restart({"retention.ms": 30 * DAY_MS})
    assert await log.first_offset(36 * DAY_MS + 1) == 7
    assert (len(log.hosted.core.index), log.hosted.core.index.sealed.first_offset) == (2, 9)


@pytest.mark.long
@pytest.mark.parametrize(("retention_ms", "reads"), [(-1, []), (2000 * DAY_MS, [HEADER_BYTES])])
async def test_long_retention_reads_at_most_one_header_and_adds_no_rows(log, retention_ms, reads):
    await log.write(range(0, 100, 20), range(100, 200, 20))
    await log.restart({"retention.ms": retention_ms, "segment.ms": 1})
    assert await log.maintain(200 * DAY_MS) == reads
    for day in range(300, 2001, 100):
        log.hosted.mark_changed()
        assert await log.maintain(day * DAY_MS) == []
    assert len(log.hosted.core.index) == 2


@pytest.mark.long
async def test_partitions_share_the_request_for_their_headers(log):
    log.partitions = row_times.CONCURRENT_ROWS
    await log.write(range(2))
    await log.restart({})
    assert len(await log.maintain(2 * DAY_MS)) == 1


@pytest.mark.long
async def test_a_busy_partitions_rows_expire_unread(log):
    await log.write(*((minute, minute + 10) for minute in range(0, 160, 20)), unit_ms=60_000)
    await log.restart({"retention.ms": DAY_MS})
    reads = [each for minute in range(0, 160, 5) for each in await log.maintain(DAY_MS + minute * 60_000)]
    assert (reads, log.hosted.core.log_start_offset) == ([HEADER_BYTES], 16)


@pytest.mark.long
async def test_one_read_of_a_row_serves_two_days_of_expiry(log):
    await log.write(range(60), unit_ms=HOUR_MS)
    await log.restart({"retention.ms": 30 * DAY_MS})
    reads = []
    for hour in range(60):
        reads += await log.maintain(30 * DAY_MS + hour * HOUR_MS + 1)
        assert log.hosted.core.log_start_offset == hour + 1
    assert reads == [HEADER_BYTES, 60 * BATCH_BYTES, 60 * BATCH_BYTES]


@pytest.mark.parametrize("error", [CorruptError, RetryError])
async def test_an_unreadable_row_delays_only_its_own_records(log, error):
    await log.write(range(3), range(3, 6))
    await log.restart({"retention.ms": 30 * DAY_MS})
    with patch.object(row_times, "read_rows", side_effect=error("unreadable")):
        assert await log.first_offset(34 * DAY_MS + 1) == 3
    assert await log.first_offset(34 * DAY_MS + 1) == 5


@pytest.mark.long
@pytest.mark.parametrize(
    "configs", [{"max.compaction.lag.ms": 30 * DAY_MS, "min.cleanable.dirty.ratio": 1}, {"segment.ms": 30 * DAY_MS}]
)
async def test_cleaning_counts_from_the_first_batch_of_a_merged_row(log, configs):
    await log.write(range(0, 25, 5))
    await log.restart(COMPACTED | configs)
    assert await log.maintain(29 * DAY_MS) == [HEADER_BYTES]
    assert await log.first_offset(30 * DAY_MS + 1) == 4


@pytest.mark.long
@pytest.mark.parametrize("rows", [[range(10)], [range(2), range(2, 10)]])
async def test_the_minimum_lag_protects_only_the_new_part_of_a_merged_row(log, rows):
    await log.write(*rows)
    configs = {"min.compaction.lag.ms": 5 * DAY_MS, "segment.ms": 2 * DAY_MS, "min.cleanable.dirty.ratio": 0.3}
    await log.restart(COMPACTED | configs)
    assert await log.first_offset(10 * DAY_MS) == 5
    assert [row.record_count for row in log.hosted.core.index] == [1, 2, 2]
    log.hosted.mark_changed()
    assert await log.maintain(10 * DAY_MS) == []
