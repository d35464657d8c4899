"""Cleaning, pure: when a log is due, and that each key's last record stays whatever else goes."""

from dataclasses import replace
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raylog.model.ids import LeaderId, TopicId, TopicPartition
from raylog.model.limits.leader import CompactionLimits
from raylog.partition.cleaning import CleaningPlan, plan_cleaning
from raylog.partition.config import CleaningConfig
from raylog.partition.offset_index import SEGMENT, IndexEntry, OffsetIndex
from raylog.partition.outcomes import AbortedTransaction
from raylog.partition.row_slices import RowStart
from raylog.protocol.batches.batch import (
    DELETE_HORIZON,
    HEADER_BYTES,
    TRANSACTIONAL,
    assigned,
    emptied,
    read_header,
    with_records,
)
from raylog.protocol.batches.markers import EndMarker, decode_marker, encode_marker
from raylog.protocol.batches.records import Record, decode_records, encode_batch
from raylog.storage.segment import CLEANED_LEVEL
from tests.harness.cleaned_logs import clean_batches

LEADER = LeaderId(1)
PARTITION = TopicPartition(TopicId(UUID(int=5)), 0)
LIMITS = CompactionLimits(cleaning_bytes=1000)
NOW_MS = 1_000_000
CLEANED = CLEANED_LEVEL << 60 | 5
MERGED = 1 << 60 | 5


def index(*rows: tuple[int, int, int, int]) -> OffsetIndex:
    """Rows of (source, number, size, timestamp), ten records each."""
    made = OffsetIndex()
    for n, (source, number, size_bytes, timestamp_ms) in enumerate(rows):
        made.append(IndexEntry(source, number, 64, size_bytes, 10 * n, 10 * n + 9, timestamp_ms, 0, 10))
    return made


def plan(rows: OffsetIndex, avoid=(), dirty_start=None, now_ms=NOW_MS, **config: float) -> CleaningPlan | None:
    return plan_cleaning(
        PARTITION,
        rows.snapshot(),
        CleaningConfig(**config),  # type: ignore[arg-type]
        now_ms=now_ms,
        dirty_start=dirty_start,
        limits=LIMITS,
        avoid=avoid,
    )


def planned(found: CleaningPlan | None) -> tuple[int, int] | None:
    """How many clean and dirty rows a job takes."""
    return None if found is None else (found.clean_rows, len(found.rows) - found.clean_rows)


CLEAN_ROW, MERGED_ROW, SLOT_ROW = (
    (SEGMENT, CLEANED, 900, NOW_MS),
    (SEGMENT, MERGED, 600, NOW_MS),
    (LEADER, 7, 500, NOW_MS),
)


@pytest.mark.parametrize(
    ("rows", "config", "expected"),
    [
        ([], {}, None),
        ([CLEAN_ROW], {}, None),
        ([SLOT_ROW], {}, None),
        ([SLOT_ROW], {"segment_bytes": 500}, (0, 1)),
        ([SLOT_ROW], {"segment_ms": 0}, (0, 1)),
        ([SLOT_ROW], {"segment_ms": 1}, None),
        ([MERGED_ROW, SLOT_ROW], {}, (0, 2)),
        ([CLEAN_ROW, MERGED_ROW, SLOT_ROW], {}, (1, 2)),
        ([CLEAN_ROW, CLEAN_ROW, MERGED_ROW, SLOT_ROW], {}, None),
        ([CLEAN_ROW, CLEAN_ROW, MERGED_ROW, SLOT_ROW], {"dirty_ratio_min": 0.3}, (2, 2)),
        ([CLEAN_ROW, CLEAN_ROW, (LEADER, 7, 1, NOW_MS - 11)], {"max_lag_ms": 10}, (2, 1)),
        ([CLEAN_ROW, CLEAN_ROW, (LEADER, 7, 1, NOW_MS - 10)], {"max_lag_ms": 10}, None),
        ([(LEADER, 6, 1000, NOW_MS - 60), (LEADER, 7, 1000, NOW_MS - 40)], {"min_lag_ms": 50}, (0, 1)),
    ],
)
def test_when_a_log_is_due(rows, config, expected):
    assert planned(plan(index(*rows), **config)) == expected


def aged(*ages_ms: int) -> list[tuple[int, int, int, int]]:
    return [(LEADER, 7, 1000, NOW_MS - age_ms) for age_ms in ages_ms]


@pytest.mark.parametrize(
    ("rows", "lag_ms", "expected"),
    [
        (aged(10, 10, 99), 50, None),
        (aged(99, 50, 49, 99, 10, 99), 50, (0, 2)),
        (aged(99, -10, 99), 1, (0, 1)),
        (aged(99, -10, 99), 0, (0, 3)),
        (aged(10, NOW_MS), 50, None),
        ([CLEAN_ROW, *aged(99, 10, 99)], 50, (1, 1)),
        (aged(NOW_MS), 2**63 - 1, None),
    ],
)
def test_cleaning_stops_at_the_first_dirty_run_within_the_minimum_lag(rows, lag_ms, expected):
    assert planned(plan(index(*rows), min_lag_ms=lag_ms)) == expected


@pytest.mark.parametrize(
    ("ages_ms", "expected"),
    [((-99, 51), (0, 2)), ((10, 51, 10), (0, 3)), ((10, 50), None), ((NOW_MS, 10), None), ((10, NOW_MS + 1), None)],
)
def test_the_maximum_lag_counts_from_the_oldest_dirty_run_with_a_timestamp(ages_ms, expected):
    assert planned(plan(index(*aged(*ages_ms)), max_lag_ms=50, dirty_ratio_min=1.0)) == expected


def test_merging_runs_does_not_postpone_the_maximum_lag():
    settings = {"dirty_start": RowStart(0, NOW_MS - 50), "max_lag_ms": 50, "dirty_ratio_min": 1.0}
    assert plan(index(*aged(50, 0)), **settings) is None
    assert planned(plan(index(MERGED_ROW), now_ms=NOW_MS + 1, **settings)) == (0, 1)
    assert plan(index(CLEAN_ROW, SLOT_ROW), now_ms=NOW_MS + 2, **settings) is None


def test_runs_that_are_too_young_do_not_count_towards_the_dirty_ratio():
    rows = index(CLEAN_ROW, CLEAN_ROW, *aged(99, 10, 10))
    assert plan(rows, min_lag_ms=50) is None
    assert planned(plan(rows, min_lag_ms=50, dirty_ratio_min=0.35)) == (2, 1)


def test_objects_that_cannot_be_read_are_left_alone():
    assert plan(index(MERGED_ROW, SLOT_ROW), avoid={(LEADER, 7)}) is None
    assert plan(index(MERGED_ROW, SLOT_ROW), avoid={(LEADER, 8)}) is not None


Entry = tuple[int, bool]
"""A key, and whether it has a value."""


def clean(batches: list[bytes], dirty: int, now_ms: int = NOW_MS, **plan) -> list[bytes]:
    """The whole log, of which the batches from ``dirty`` on are new."""
    return clean_batches(batches, dirty, now_ms=now_ms, delete_retention_ms=100, **plan)


def contents(batches: list[bytes]) -> list[Record]:
    return [record for batch in batches for record in decode_records(batch)]


def table(records: list[Record]) -> dict[bytes | None, bytes]:
    """What a consumer that reads all of it knows in the end."""
    known: dict[bytes | None, bytes] = {}
    for record in records:
        if record.value is None:
            known.pop(record.key, None)
        else:
            known[record.key] = record.value
    return known


@given(
    st.lists(
        st.lists(st.lists(st.tuples(st.integers(0, 6), st.booleans()), min_size=1, max_size=5), min_size=1, max_size=5),
        max_size=5,
    ),
    st.integers(0, 150),
)
def test_consumers_of_a_cleaned_log_know_the_same(rounds: list[list[list[Entry]]], step_ms: int):
    log: list[bytes] = []
    everything: list[Record] = []
    now_ms, offset = NOW_MS, 0
    for written in rounds:
        dirty = len(log)
        for entries in written:
            records = [
                Record(
                    key=b"%d" % key * (1 + 20 * (key % 2)),
                    value=b"%d" % (offset + n) if has_value else None,
                    timestamp_ms=7,
                )
                for n, (key, has_value) in enumerate(entries)
            ]
            log.append(encode_batch(records, base_offset=offset))
            offset += len(records)
        everything += contents(log[dirty:])
        log = clean(log, dirty, now_ms)
        now_ms += step_ms
        left = contents(log)
        assert table(left) == table(everything)
        assert left[-1] == everything[-1] and read_header(log[-1]).last_offset == offset - 1
        assert all(record in everything for record in left)
        keys = [record.key for record in left]
        assert len(keys) == len(set(keys)), "each key once"


def test_tombstones_stay_for_as_long_as_the_topic_says():
    def put(offset: int, key: bytes, value: bytes | None) -> bytes:
        return encode_batch([Record(key=key, value=value, timestamp_ms=9)], base_offset=offset)

    log = clean([put(0, b"a", b"1"), put(1, b"a", None), put(2, b"b", b"1")], 0)
    assert [(record.key, record.value, record.timestamp_ms) for record in contents(log)] == [
        (b"a", None, 9),
        (b"b", b"1", 9),
    ]
    again = clean([*log, put(3, b"c", b"1")], 2, NOW_MS + 99)
    assert [record.key for record in contents(again)] == [b"a", b"b", b"c"]
    later = clean([*again, put(4, b"d", b"1")], 3, NOW_MS + 100)
    assert [record.key for record in contents(later)] == [b"b", b"c", b"d"]


def test_a_log_that_was_copied_may_end_without_a_record():
    """The source's cleaner had taken the last ones of its batch, or all."""

    def cut(offset: int, key: bytes, count: int) -> bytes:
        batch = encode_batch([Record(key=key, value=b"%d" % offset, timestamp_ms=9)], base_offset=offset)
        header = read_header(batch)
        return with_records(replace(header, last_offset_delta=2, record_count=count), batch[HEADER_BYTES:] * count)[0]

    for last in (cut(6, b"a", 1), cut(6, b"a", 0)):
        log = clean([cut(0, b"a", 1), cut(3, b"b", 0), last], 0)
        assert read_header(log[-1]).last_offset == 8
        assert [record.value for record in contents(log)] == ([b"6"] if contents([last]) else [b"0"])
        longer = clean([*log, encode_batch([Record(key=b"a", value=b"new", timestamp_ms=9)], base_offset=9)], len(log))
        assert [record.value for record in contents(longer)] == [b"new"]
    only_replaced = clean([encode_batch([Record(key=b"a", value=b"v")]), cut(1, b"a", 1)], 0)
    assert read_header(only_replaced[-1]).last_offset == 3


def test_records_without_a_key_go():
    batch = encode_batch([Record(value=b"from before"), Record(key=b"k", value=b"v")])
    assert [record.value for record in contents(clean([batch], 0))] == [b"v"]


def test_batches_of_which_all_stays_are_the_bytes_that_they_were():
    batches = [encode_batch([Record(key=b"%d" % n, value=b"v")], base_offset=n) for n in range(3)]
    assert clean(batches, 0) == batches


def test_what_lies_behind_an_open_transaction_stays_out():
    rows = index(*[SLOT_ROW] * 4)
    for stable_offset, count in ((None, 4), (40, 4), (39, 3), (20, 2)):
        found = plan_cleaning(
            PARTITION, rows.snapshot(), CleaningConfig(), now_ms=NOW_MS, limits=LIMITS, stable_offset=stable_offset
        )
        assert planned(found) == (0, count)


def written(offset: int, key: bytes = b"k") -> bytes:
    """A transactional batch of producer 7."""
    record = Record(key=key, value=b"%d" % offset, timestamp_ms=NOW_MS)
    producer = {"producer_id": 7, "producer_epoch": 0, "base_sequence": offset}
    return encode_batch([record], base_offset=offset, attributes=TRANSACTIONAL, **producer)


def marker(offset: int, *, is_commit: bool, epoch: int = 0) -> bytes:
    return assigned(encode_marker(EndMarker(7, epoch, 0, is_commit), NOW_MS), offset, 0)


def plain(offset: int, key: bytes = b"other") -> bytes:
    return encode_batch([Record(key=key, value=b"v", timestamp_ms=NOW_MS)], base_offset=offset)


def offsets(batches: list[bytes]) -> list[int]:
    return [read_header(batch).base_offset for batch in batches]


def test_aborted_records_go_and_replace_nothing():
    log = [written(0), marker(1, is_commit=True), written(2), marker(3, is_commit=False)]
    aborted = (AbortedTransaction(7, 2, 3, 4),)
    assert clean(log, 0, aborted=aborted) == [log[0], log[1], log[3]]
    *kept, last = clean(log[:3], 0, aborted=aborted)
    assert kept == log[:2]
    header = read_header(last)
    assert (header.base_offset, header.record_count, header.transactional) == (2, 0, True), "it ends the range"


def test_a_marker_outlives_its_records_by_the_delete_retention():
    log = [written(0), marker(1, is_commit=True), plain(2)]
    log = clean([*clean(log, 0), plain(3)], 3, NOW_MS + 1000)
    assert log[:2] == [written(0), marker(1, is_commit=True)]
    log = clean([*log, plain(4, b"k")], len(log), NOW_MS + 2000)
    assert log[0] == marker(1, is_commit=True), "the cleaning that removes the last record sets no horizon"
    log = clean([*log, plain(5)], len(log), NOW_MS + 3000)
    header = read_header(log[0])
    assert header.attributes & DELETE_HORIZON and header.base_timestamp_ms == NOW_MS + 3100
    assert decode_marker(log[0], header).is_commit and contents(log[:1])[0].timestamp_ms == NOW_MS
    assert offsets(clean([*log, plain(6)], len(log), NOW_MS + 3099)) == [1, 4, 6]
    assert offsets(clean([*log, plain(6)], len(log), NOW_MS + 3100)) == [4, 6]


@pytest.mark.parametrize(
    ("producers", "expected"),
    [
        pytest.param((), [], id="expired"),
        pytest.param(((7, 0, 0),), [0, 1], id="its last batch, and so the marker"),
        pytest.param(((7, 1, -1),), [1], id="the marker that has raised its epoch"),
    ],
)
def test_the_state_of_an_active_producer_stays(producers, expected):
    log = [written(0), marker(1, is_commit=True, epoch=1)]
    for offset in range(2, 6):
        log = clean([*log, plain(offset, b"k")], len(log), NOW_MS + 1000 * offset, producers=producers)
    assert offsets(log) == [*expected, 5]
    if 0 in expected:
        header = read_header(log[0])
        assert (header.record_count, header.producer_id, header.base_sequence, header.transactional) == (0, 7, 0, True)


@pytest.mark.parametrize(
    ("dirty", "aborted", "is_transactional"),
    [
        pytest.param([plain(3)], (), False, id="no marker follows"),
        pytest.param([marker(3, is_commit=False)], (), False, id="an abort marker follows"),
        pytest.param([written(3, b"x"), plain(4)], (AbortedTransaction(7, 3, 9, 10),), False, id="an abort will"),
        pytest.param([marker(3, is_commit=True)], (), True, id="a commit marker follows"),
    ],
)
def test_a_batch_whose_marker_an_earlier_version_dropped_loses_its_flag(dirty, aborted, is_transactional):
    first, *_ = clean([written(0), plain(2), *dirty], 2, aborted=aborted)
    assert contents([first]) == contents([written(0)])
    assert read_header(first).transactional is is_transactional


@pytest.mark.parametrize("retention_ms", [2**63 - 1, 2**63 - NOW_MS])
def test_a_horizon_beyond_64_bits_keeps_tombstones_and_markers_until_the_setting_is_lowered(retention_ms):
    log = [encode_batch([Record(key=b"k", timestamp_ms=9)]), marker(1, is_commit=True), plain(2)]
    assert clean_batches(log, 0, now_ms=NOW_MS, delete_retention_ms=retention_ms) == log
    assert offsets(clean(clean(log, 2), 2, NOW_MS + 100)) == [2]


@pytest.mark.parametrize("retention_ms", [0, 2**62, 2**63 - 1 - NOW_MS])
@pytest.mark.parametrize("timestamp_ms", [-(2**63), -2, -1, 0, 2**63 - 1])
def test_a_horizon_changes_no_timestamp(retention_ms, timestamp_ms):
    log = [encode_batch([Record(key=b"k", timestamp_ms=timestamp_ms)]), plain(1)]
    assert contents(clean_batches(log, 0, now_ms=NOW_MS, delete_retention_ms=retention_ms)) == contents(log)


def test_a_timestamp_whose_delta_overflows_wraps_around_as_in_kafka():
    batch = encode_batch([Record(key=b"k", timestamp_ms=0), Record(key=b"k", timestamp_ms=2**63 - 1)])
    batch, _ = with_records(replace(read_header(batch), base_timestamp_ms=2**63 - 1), batch[HEADER_BYTES:])
    (cleaned,) = clean([batch], 0)
    assert [record.timestamp_ms for record in contents([cleaned])] == [-2]
    assert read_header(cleaned).max_timestamp_ms == -1


def test_the_higher_offset_wins_whatever_the_timestamps_are():
    future = encode_batch([Record(key=b"k", value=b"v", timestamp_ms=2 * NOW_MS)])
    tombstone = encode_batch([Record(key=b"k", timestamp_ms=1)], base_offset=1)
    assert offsets(clean(clean([future, tombstone, plain(2)], 0), 1, NOW_MS + 99)) == [1, 2]


def test_a_record_and_a_marker_with_the_same_key_do_not_replace_each_other():
    key = contents([marker(1, is_commit=True)])[0].key
    log = [written(0), marker(1, is_commit=True), written(2, key), marker(3, is_commit=True), plain(4)]
    assert clean(log, 0) == log


def test_an_aborted_last_batch_stays_empty_with_its_marker_until_the_producer_writes_again():
    log = [written(0), marker(1, is_commit=False), plain(2)]
    log = clean(log, 0, aborted=(AbortedTransaction(7, 0, 1, 2),), producers=((7, 0, 0),))
    assert offsets(log) == [0, 1, 2] and contents(log[:1]) == []
    assert clean(log, 2, NOW_MS + 1000, producers=((7, 0, 0),)) == log
    log += [written(3), marker(4, is_commit=True)]
    for later_ms, first in (2000, 1), (3000, 1), (3099, 1), (3100, 2):
        log = clean(log, len(log) - 2, NOW_MS + later_ms, producers=((7, 0, 3),))
        assert offsets(log) == list(range(first, 5))


def test_a_marker_that_kafka_has_emptied_stays_only_for_its_producers_epoch():
    log = [emptied(read_header(marker(0, is_commit=True))), plain(1)]
    assert clean(log, 0, producers=((7, 0, -1),)) == log
    assert clean(log, 0) == log[1:]


def test_a_last_batch_is_known_by_its_offset_even_if_sequence_numbers_repeat():
    log = [written(0), assigned(written(0), 1, 0), marker(2, is_commit=True), plain(3, b"k")]
    assert offsets(clean(log, 0, producers=((7, 0, 1),))) == [1, 2, 3]


def test_offsets_may_be_further_apart_than_32_bits():
    assert offsets(clean([plain(0), plain(1, b"k"), plain(2**33), plain(2**62, b"x")], 0)) == [1, 2**33, 2**62]
