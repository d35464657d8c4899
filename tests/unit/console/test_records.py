"""Pages of records: every record is shown once, whatever the partitions, times and sizes are."""

import json
from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as some

from raylog.console.record_reader import (
    Bounds,
    Found,
    Looked,
    Wanted,
    content,
    decode_cursor,
    encode_cursor,
    pages,
    records_in,
    row_of,
)
from raylog.model.errors import InvalidError
from raylog.protocol.batches.records import Record, encode_batch

Topic = dict[int, list[int]]
"""The times of each partition's records, by offset."""
TOPICS = some.dictionaries(some.integers(0, 5), some.lists(some.integers(0, 50), max_size=30), max_size=5)


def value(partition: int, offset: int) -> bytes:
    return f"{'needle' if offset % 7 == 3 else 'hay'} {partition}:{offset}".encode()


def reader(topic: Topic, wanted: Wanted) -> Any:
    def read(bounds: Bounds) -> Iterator[Looked]:
        for partition, (begin, end) in bounds.items():
            records = [
                Record(value=value(partition, offset), timestamp_ms=topic[partition][offset], offset=offset)
                for offset in range(begin, end)
            ]
            yield wanted.select_matches(len(records), [Found(partition, record) for record in records])

    return read


def all_pages(topic: Topic, wanted: Wanted) -> list[list[dict[str, Any]]]:
    """As a reader sees them who goes on until there are no more."""
    at = encode_cursor({partition: (0, len(times)) for partition, times in topic.items()})
    found = []
    while at:
        parts = list(pages(reader(topic, wanted), decode_cursor(at), wanted))
        found.append([row for part in parts for row in part["records"]])
        at = parts[-1]["next"] or ""
    return found


@given(topic=TOPICS, count=some.integers(1, 20), is_newest_first=some.booleans())
def test_every_record_is_on_one_page_and_partitions_stay_in_order(
    topic: Topic, count: int, is_newest_first: bool
) -> None:
    shown = all_pages(topic, Wanted(count=count, is_newest_first=is_newest_first))
    rows = [(row["partition"], row["offset"]) for page in shown for row in page]
    assert sorted(rows) == [
        (partition, offset) for partition in sorted(topic) for offset in range(len(topic[partition]))
    ]
    assert all(len(page) <= count for page in shown)
    for partition in topic:
        own = [offset for number, offset in rows if number == partition]
        assert own == sorted(own, reverse=is_newest_first)


def test_the_newest_of_all_partitions_come_first() -> None:
    topic = {0: [1, 5, 9], 1: [2, 6], 2: []}
    ((*first,), *_) = all_pages(topic, Wanted(count=3))
    assert [row["time"] for row in first] == [9, 6, 5]
    assert [row["time"] for page in all_pages(topic, Wanted(count=3, is_newest_first=False)) for row in page] == [
        1,
        2,
        5,
        6,
        9,
    ]


@given(topic=TOPICS, text=some.sampled_from(["needle", "NEEDLE", "1:", "nothing"]))
def test_a_search_finds_what_is_there(topic: Topic, text: str) -> None:
    found = [row["value"]["text"] for page in all_pages(topic, Wanted(text=text, count=4)) for row in page]
    everything = [value(partition, offset).decode() for partition in topic for offset in range(len(topic[partition]))]
    assert sorted(found) == sorted(each for each in everything if text.lower() in each)


def test_a_place_that_nobody_has_given_is_refused() -> None:
    with pytest.raises(InvalidError):
        decode_cursor("0:1-x")


def test_records_are_taken_from_whole_batches_within_the_bounds() -> None:
    batches = b"".join(
        encode_batch(
            [Record(value=b"%d" % offset, offset=offset) for offset in range(begin, begin + 3)], base_offset=begin
        )
        for begin in (0, 3, 6)
    )
    found, following = records_in(0, batches, 1, 5)
    assert ([each.record.offset for each in found], following) == ([1, 2, 3, 4], 9)
    found, following = records_in(0, batches[:-1], 1, 9)
    assert ([each.record.offset for each in found], following) == ([1, 2, 3, 4, 5], 6)
    found, following = records_in(0, batches, 0, 9, lambda plain: b"4" in plain)
    assert ([each.record.offset for each in found], following) == ([3, 4, 5], 9)


@pytest.mark.parametrize(
    ("data", "shown"),
    [
        (None, None),
        (b"", {"text": "", "size": 0, "is_cut": False}),
        ("Grüße\n".encode(), {"text": "Grüße\n", "size": 8, "is_cut": False}),
        ("ééééé".encode(), {"text": "éééé", "size": 10, "is_cut": True}),
        (b'"\x7f"', {"text": '"\x7f"', "size": 3, "is_cut": False}),
        (b"\x00\x01", {"hex": "0001", "size": 2, "is_cut": False}),
        (b"\xff" * 20, {"hex": "ff" * 9, "size": 20, "is_cut": True}),
        (b"a\x1b[31m", {"hex": "611b5b33316d", "size": 6, "is_cut": False}),
    ],
)
def test_bytes_are_text_only_if_people_can_read_them(data: bytes | None, shown: object) -> None:
    assert content(data, 9) == shown


def test_a_row_can_be_json() -> None:
    record = Record(key=b"\xff", value=None, timestamp_ms=5, offset=7, headers=(("<b>", b"x"), ("none", None)))
    row = json.loads(json.dumps(row_of(Found(3, record))))
    assert (row["partition"], row["offset"], row["key"]["hex"], row["value"]) == (3, 7, "ff", None)
    assert [name for name, _ in row["headers"]] == ["<b>", "none"]


def is_found(text: str, data: bytes) -> bool:
    wanted = Wanted(text=text)
    found, _ = records_in(0, encode_batch([Record(value=data)]), 0, 1, wanted.batch_filter(None))
    return bool(wanted.select_matches(1, found).rows)


@pytest.mark.parametrize(
    ("text", "data"),
    [
        ("東京", rb'{"city": "\u6771\u4eac"}'),
        ("東京 tower", rb'"\u6771\u4EAC Tower"'),
        ("😀", rb'"\ud800 \ud83d\ude00"'),
        ("<b>", rb'"\u003cb\u003e"'),
        ("a/b", rb'"a\/b"'),
        ('say "hi"', rb'"say \"hi\""'),
        ("C:\\new", rb'"C:\\new"'),
        (r"\u6771", rb'"\u6771"'),
        ("東", rb"\u6771".ljust(46)),  # its length is encoded as a backslash
    ],
)
def test_a_search_sees_through_the_escapes_of_json(text: str, data: bytes) -> None:
    assert is_found(text, data)
    assert not is_found(f"{text}!", data)


def test_an_escaped_backslash_begins_no_escape() -> None:
    assert not is_found("東", rb'"\\u6771"')


def test_a_time_range_omits_old_records_between_newer_ones() -> None:
    shown = all_pages({0: [20, 1, 10, 9, 30]}, Wanted(since_ms=10, count=2))
    assert [row["time"] for page in shown for row in page] == [30, 10, 20]
