"""Every range that a topic removed before its table had it is reported once, and nothing else is."""

from types import SimpleNamespace

import pytest

pytest.importorskip("pyiceberg")

from raylog.model.errors import RetryError
from raylog.model.ids import TopicPartition
from raylog.model.tables import TableOutcome
from raylog.partition.offset_index import SEGMENT, IndexEntry, OffsetIndex
from raylog.storage.segment import CLEANED_LEVEL
from raylog.tables.gaps import Gaps, missing_since

MOVING = None


def log(start=0, cleaned=0, records=1):
    """A log whose offsets from ``start`` to ``cleaned`` have been compacted to this many records."""
    index = OffsetIndex()
    if cleaned:
        index.append(IndexEntry(SEGMENT, CLEANED_LEVEL << 60, 0, 100, start, cleaned - 1, 0, 0, records))
    return {"log_start_offset": start, "index": index}


class Table:
    def __init__(self):
        self.properties = {}

    def check(self, *logs, offsets=(), reported=()):
        partitions = [
            (number, each and SimpleNamespace(partition=TopicPartition(None, number), **each))
            for number, each in enumerate(logs)
        ]
        gaps, found = Gaps.of(self.properties).check(dict(enumerate(offsets)), partitions, dict(reported), 7)
        self.properties = gaps.properties
        assert Gaps.of(self.properties) == gaps
        return [gap[:4] for gap in found]


@pytest.fixture
def table():
    return Table()


def test_only_records_removed_after_the_table_was_enabled_are_gaps(table):
    assert table.check(log(5), log(0, 50), MOVING) == []
    assert table.check(log(5), log(0, 50), log(9), offsets=[0, 20]) == []
    later = log(8), log(30, 60), log(9), log(2)
    assert table.check(*later, offsets=[0, 20]) == [
        (0, 5, 7, "deleted"),
        (1, 20, 29, "deleted"),
        (1, 30, 59, "compacted"),
        (3, 0, 1, "deleted"),
    ]
    assert table.check(*later, offsets=[0, 20]) == []
    assert table.check(*later, offsets=[8, 60, 9, 2]) == []
    assert Gaps.of(table.properties).baselines == {}


def test_a_deletion_before_the_first_round_is_found_through_the_leaders_baseline(table):
    assert table.check(log(9), MOVING, reported={0: (4, 0), 1: (0, 0)}) == [(0, 4, 8, "deleted")]
    assert table.check(log(9), log(3)) == [(1, 0, 2, "deleted")]


def test_a_table_of_an_earlier_version_has_gaps_only_where_it_has_offsets(table):
    assert table.check(log(9), log(9), log(9), offsets=[6, 9]) == [(0, 6, 8, "deleted")]


def test_cleaning_that_removes_no_record_is_no_gap(table):
    table.check(log())
    assert table.check(log(0, 50, records=50), offsets=[10]) == []


def test_the_list_of_gaps_is_bounded_and_the_total_is_not(table):
    table.check(log())
    assert len(table.check(*[log(2)] * 500)) == 500
    gaps = Gaps.of(table.properties)
    assert (len(gaps.latest), gaps.missed_offsets) == (100, 1000)
    outcome = gaps.added_to(TableOutcome())
    assert (outcome.last_gap, outcome.last_gap_ms) == ("Partition 499 lacks the offsets 0 to 1.", 7)


def test_a_rollback_needs_only_the_records_that_the_table_once_had():
    def missing(state, start=0, cleaned=0, records=1):
        partition = SimpleNamespace(partition=TopicPartition(None, 0), **log(start, cleaned, records))
        return missing_since([(0, partition), (1, MOVING)], state, {0: 20})

    at_10, new = {"raylog.offsets": '{"0":10}'}, {"raylog.offsets": "{}", "raylog.baselines": '{"0":[5,0]}'}
    assert missing(at_10, 10) == missing(at_10, 0, 50, 50) == missing(new, 5) == ""
    assert missing(at_10, 30) == missing(at_10, 0, 50) == "all records from offset 10 to 19 of partition 0"
    assert missing(new, 6) == "all records from offset 5 to 5 of partition 0"
    with pytest.raises(RetryError, match="partition 1 is moving"):
        missing_since([(1, MOVING)], at_10, {1: 1})
