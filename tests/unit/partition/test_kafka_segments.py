"""The state that keeps a partition's backfills is bounded, and is stored only where there is a backfill."""

import sys
from random import Random

import pytest

from raylog.partition.backfills import Backfills, truncated
from raylog.partition.config import CleaningConfig, PartitionConfig
from raylog.partition.kafka_segments import KafkaSegments
from raylog.partition.offset_index import IndexSnapshot, OffsetIndex
from raylog.partition.tail import Tail
from raylog.storage.backfill_format import KafkaSegment
from raylog.storage.slot_events import BackfillChanged
from tests.unit.leader import kit

HOUR_MS = 3_600_000
NOW_MS = 100_000 * HOUR_MS


def load(ages_ms, config):
    """Append one batch for each age, and return the segments with backfills and the offsets of the decisions."""
    segments = KafkaSegments(Backfills(), OffsetIndex(IndexSnapshot()), Tail())
    steps = [segments.append(at, at, NOW_MS - age_ms, 100, config, 0, NOW_MS) for at, age_ms in enumerate(ages_ms)]
    return segments.backfills, [at for at, step in enumerate(steps) if step and step.is_decision]


def hourly(hours, *, retention_hours, segment_ms):
    config = PartitionConfig(retention_ms=retention_hours * HOUR_MS, cleaning=CleaningConfig(segment_ms=segment_ms))
    return load(range(hours * HOUR_MS, HOUR_MS, -HOUR_MS), config)[0]


@pytest.mark.parametrize(
    ("retention_ms", "age_ms", "is_backfilled"),
    [(-1, HOUR_MS, False), (-1, HOUR_MS + 1, True), (60_000, 30_000, False), (60_000, 30_001, True)],
)
def test_a_batch_is_backfilled_after_an_hour_or_half_of_its_retention(retention_ms, age_ms, is_backfilled):
    backfills, _ = load([age_ms], PartitionConfig(retention_ms=retention_ms))
    assert bool(backfills.snapshot()) == is_backfilled


def test_a_steady_load_needs_few_decisions():
    _, decisions = load([0] * 10 + [2 * HOUR_MS] * 10 + [0] * 10, PartitionConfig())
    assert decisions == [10, 20]


def test_segments_of_one_batch_delay_nothing():
    backfills = hourly(1000, retention_hours=2000, segment_ms=1)
    assert len(backfills.snapshot()) <= 128
    assert backfills.protected_from(0, NOW_MS - 500 * HOUR_MS) >= 500


def test_the_expired_segments_of_a_long_load_make_room_for_the_others():
    backfills = hourly(5000, retention_hours=398, segment_ms=4 * HOUR_MS)
    assert [backfills.protected_from(0, NOW_MS - hours * HOUR_MS) for hours in (398, 203, 3)] == [4600, 4795, 4995]


def test_too_many_segments_are_merged_so_that_none_leaves_early():
    backfills = hourly(2000, retention_hours=3000, segment_ms=4 * HOUR_MS)
    assert len(backfills.snapshot()) <= 128
    for offset in range(0, 1995, 5):
        assert offset - 40 <= backfills.protected_from(0, NOW_MS - (1996 - offset) * HOUR_MS) <= offset
    assert backfills.protected_from(0, NOW_MS) == sys.maxsize


@pytest.mark.parametrize("round_batches", [1, 7, 60])
def test_a_standby_that_copies_much_later_has_the_segments_of_its_primary(round_batches):
    config, rng = PartitionConfig(cleaning=CleaningConfig(segment_bytes=1000)), Random(round_batches)
    ages_ms = [0] * 15 + [rng.choice((0, 0, 0, 2, 3)) * HOUR_MS for _ in range(30)] + [0] * 15
    standby, later_ms = KafkaSegments(Backfills(), OffsetIndex(IndexSnapshot()), Tail()), NOW_MS + 24 * HOUR_MS
    for at, age_ms in enumerate(ages_ms):
        if at % round_batches == 0:
            standby.primary = load(ages_ms[: at + round_batches], config)[0].snapshot()
        standby.append(at, at, NOW_MS - age_ms, 100, config, 0, later_ms)
    assert standby.backfills.snapshot() == standby.primary != ()


def test_a_part_of_a_slot_has_only_its_own_segments():
    segments = (KafkaSegment(0, 5, 9, 1, 2, 100), KafkaSegment(10, 19, 19, 3, 4, 100))
    event = BackfillChanged(partition=kit.assignment().partition, segments=segments, expired_before_ms=0)
    assert truncated(event, 3).segments == (KafkaSegment(0, 3, 3, 1, 2, 100),)
