"""Erasure groups the rows that it copies so that later deletions rarely copy them again."""

from uuid import UUID

from raylog.model.ids import TopicPartition
from raylog.partition.config import config_of
from raylog.partition.evacuation import Evacuee, plan_evacuation
from raylog.partition.offset_index import SEGMENT, IndexEntry
from raylog.storage.segment import CLEANED_LEVEL, LEVEL_MAX


def evacuee(offsets, *, topic=1, start=0, retention_ms=-1, level=1, sealed=range(0)):
    """Each row has one record of 100 bytes, whose timestamp is its offset."""
    return Evacuee(
        partition=TopicPartition(UUID(int=topic), 0),
        config=config_of({"retention.ms": str(retention_ms)}, {}),
        log_start_offset=start,
        sealed=sealed,
        rows=[IndexEntry(SEGMENT, level << 60, 100 * at, 100, at, at, at, 0, 1) for at in offsets],
    )


def plans(*evacuees):
    return plan_evacuation(evacuees, segment_bytes=128_000, spread_ms=10)


def offsets_of(plan):
    return [row.first_offset for piece in plan.pieces for row in piece.rows]


def test_the_rows_of_a_segment_expire_together():
    found = plans(evacuee(range(30), retention_ms=1000))
    assert list(map(offsets_of, found)) == [list(range(at, at + 10)) for at in (0, 10, 20)]


def test_a_large_topic_has_its_own_segment_and_small_ones_share():
    found = plans(evacuee(range(10), topic=0), *(evacuee([0], topic=topic) for topic in range(1, 161)))
    assert [len(plan.pieces) for plan in found] == [1, 80, 80]


def test_only_consecutive_open_rows_are_merged():
    (plan,) = plans(evacuee([0, 1, 2, 3, 4, 5, 7], sealed=range(2, 4)))
    assert [len(piece.rows) for piece in plan.pieces] == [2, 1, 1, 2, 1]


def test_cleaned_rows_stay_cleaned():
    found = plans(evacuee([0], level=CLEANED_LEVEL), evacuee([0], topic=2))
    assert [plan.level for plan in found] == [CLEANED_LEVEL, LEVEL_MAX]


def test_a_segment_that_is_deleted_row_by_row_is_copied_a_few_times():
    """Copying the whole remainder after each deletion would copy each row 64 times."""
    segments, copied = [list(range(128))], 0
    for start in range(1, 128):
        rest = segments[0][1:]
        segments[:1] = map(offsets_of, plans(evacuee(rest, start=start)))
        copied += len(rest)
    assert copied <= 4 * 128


def test_only_large_cleaned_partitions_get_their_own_segments():
    small = (evacuee([0], level=CLEANED_LEVEL, topic=topic) for topic in range(1, 21))
    assert [len(plan.pieces) for plan in plans(evacuee(range(10), level=CLEANED_LEVEL, topic=0), *small)] == [1, 20]
