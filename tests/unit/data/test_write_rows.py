"""Rows become the records that a reader would expect, or an error that names the remedy."""

import json
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

from raylog.data.write_rows import SCHEMA, records_of
from raylog.model.errors import InvalidError


def written(rows: list[dict[str, Any]], key: str | None = None, schema: pa.Schema | None = None) -> list[tuple]:
    table = records_of(pa.Table.from_pylist(rows, schema), key)
    assert table.schema == SCHEMA
    return [(row["key"], row["value"]) for row in table.to_pylist()]


def test_a_row_becomes_a_json_object_with_its_key_in_it() -> None:
    rows = [{"user": "ä", "n": 1}, {"user": None, "n": 2}]
    assert written(rows, "user") == [("ä".encode(), '{"user":"ä","n":1}'.encode()), (None, b'{"user":null,"n":2}')]
    assert written([{"n": 7}], "n") == [(b"7", b'{"n":7}')]
    assert written([{"n": 7}]) == [(None, b'{"n":7}')]


def test_a_column_named_key_is_the_key_and_no_part_of_the_value() -> None:
    assert written([{"key": b"\xff", "n": 1}]) == [(b"\xff", b'{"n":1}')]


def test_json_has_what_comes_nearest() -> None:
    row = {"at": datetime(2026, 12, 1, tzinfo=UTC), "price": Decimal("1.10"), "nan": float("nan"), "list": [1.5, None]}
    assert written([row]) == [(None, b'{"at":"2026-12-01T00:00:00+00:00","price":"1.10","nan":null,"list":[1.5,null]}')]


@pytest.mark.filterwarnings("ignore::DeprecationWarning")  # of Ray, about its own settings
def test_tensors_become_lists() -> None:
    from ray.data.extensions import ArrowTensorArray

    table = pa.table({"v": ArrowTensorArray.from_numpy(np.arange(4, dtype=np.float32).reshape(2, 2))})
    assert records_of(table)["value"].to_pylist() == [b'{"v":[0.0,1.0]}', b'{"v":[2.0,3.0]}']


def test_records_are_copied_as_they_are() -> None:
    header = [{"key": "trace", "value": b"1"}]
    record = {"key": None, "value": b"\xff", "headers": header, "timestamp": 1_700_000_000_007}
    read = {"topic": "a", "partition": 1, "offset": 5, **record}
    assert records_of(pa.Table.from_pylist([read])).to_pylist() == [record]
    assert written(
        [{"value": None, "user": "a"}], "user", pa.schema([("value", pa.binary()), ("user", pa.string())])
    ) == [(b"a", None)]


@pytest.mark.parametrize(
    ("timestamp", "expected_ms"),
    [
        (datetime(1970, 1, 2, microsecond=1999, tzinfo=UTC), 86_400_001),
        (datetime(1970, 1, 2, 1, tzinfo=timezone(timedelta(hours=1))), 86_400_000),
        (datetime(1970, 1, 2), 86_400_000),
        (date(1970, 1, 2), 86_400_000),
        (None, None),
    ],
)
def test_a_timestamp_column_supplies_the_records_timestamp(timestamp: Any, expected_ms: int | None) -> None:
    assert records_of(pa.table({"value": [b""], "timestamp": [timestamp]}))["timestamp"].to_pylist() == [expected_ms]


@pytest.mark.parametrize(
    "timestamp",
    [1_700_000_000, 1_700_000_000.5, 17 * 10**14, 17 * 10**17, 202612010800, -1, "2026-12-01", True, date(1969, 1, 1)],
)
def test_a_value_that_is_not_clearly_a_time_is_refused(timestamp: Any) -> None:
    with pytest.raises(InvalidError, match="cast the column to a timestamp type"):
        records_of(pa.table({"value": [b""], "timestamp": [timestamp]}))


@pytest.mark.parametrize(
    ("row", "value_format", "value", "warnings"),
    [
        ({"value": "on"}, None, b"on", [b"text"]),
        ({"value": "on"}, "text", b"on", []),
        ({"value": "on"}, "json", b'{"value":"on"}', []),
        ({"value": b"on", "timestamp": 0}, None, b"on", []),
        ({"value": None}, "json", b'{"value":null}', []),
        ({"value": None, "timestamp": 0.5}, None, b'{"value":null,"timestamp":0.5}', [b"null"]),
        ({"value": None, "timestamp": float("nan")}, "text", None, []),
    ],
)
def test_an_ambiguous_value_warns_unless_its_format_is_given(row, value_format, value, warnings) -> None:
    records = records_of(pa.Table.from_pylist([{"key": "k", **row}]), None, value_format)
    assert (records["value"].to_pylist(), list(records.schema.metadata or ())) == ([value], warnings)


@pytest.mark.parametrize("row", [{"state": "on"}, {"value": 1}, {"value": "on", "sensor": "a"}])
def test_the_text_format_drops_no_column(row) -> None:
    with pytest.raises(InvalidError, match="text"):
        records_of(pa.Table.from_pylist([row]), None, "text")


def test_text_beside_record_columns_is_written_as_text() -> None:
    place = {"topic": "a", "partition": 1, "offset": 5, "timestamp": datetime(1970, 1, 2, tzinfo=UTC)}
    record = {"key": b"k", "value": "ä", "headers": [{"key": "trace", "value": b"1"}]}
    expected = {**record, "value": "ä".encode(), "timestamp": 86_400_000}
    assert records_of(pa.Table.from_pylist([place | record])).to_pylist() == [expected]
    assert written([{"value": "a"}, {"value": None}]) == [(None, b"a"), (None, None)]


@pytest.mark.filterwarnings("ignore::DeprecationWarning")  # of Ray, about its own settings
@pytest.mark.parametrize("value", [b"a", "a", None])
@pytest.mark.parametrize("headers", [[], [{"key": "trace", "value": b"1"}]])
def test_records_that_a_model_passes_through_are_copied(value: bytes | str | None, headers: list) -> None:
    from raylog.data.model_stream import ModelActor

    class Identity:
        def __call__(self, batch: Any) -> Any:
            return batch

    record = {"key": b"k", "value": value, "headers": headers, "timestamp": datetime(1970, 1, 2, tzinfo=UTC)}
    rows = pa.Table.from_pylist([record]).set_column(1, "value", pa.array([value], None if value else pa.binary()))
    actor = ModelActor(Identity, {}, "numpy", None)
    with actor._runner:
        (output,) = actor.apply(rows)
    assert output.to_pylist() == [{**record, "value": value and b"a", "timestamp": 86_400_000}]


@pytest.mark.parametrize(
    "row",
    [
        {"value": "on", "sensor": "a"},
        {"value": "on", "timestamp": 1_700_000_000},
        {"value": "on", "timestamp": "2026-12-01"},
        {"value": None, "timestamp": "2026-12-01"},
        {"value": "on", "offset": 0.5},
        {"value": "on", "headers": ["Accept"]},
        {"value": 1.5, "timestamp": datetime(2026, 12, 1)},
    ],
)
def test_a_users_own_columns_stay_json_with_the_time_of_the_write(row: dict[str, Any]) -> None:
    (record,) = records_of(pa.Table.from_pylist([row])).to_pylist()
    assert (json.loads(record["value"]).keys(), record["timestamp"]) == (row.keys(), None)


def test_a_block_without_any_value_has_deleted_keys_only_if_it_looks_like_records() -> None:
    assert written([{"key": b"a", "value": None, "offset": 7, "timestamp": 1_700_000_000_007}]) == [(b"a", None)]
    assert written([{"user": "a", "value": None}], "user") == [(b"a", b'{"user":"a","value":null}')]


@pytest.mark.parametrize(
    ("row", "key", "expected"),
    [
        ({"user": 1}, "usr", "There is no column 'usr' to use as the key: choose from user."),
        ({"value": b"", "score": 1}, None, "'score' cannot be written together with a binary 'value'"),
        ({"image": b"\xff"}, None, "cannot be written as JSON: .*bytes"),
    ],
)
def test_what_would_be_lost_is_refused(row: dict[str, Any], key: str | None, expected: str) -> None:
    with pytest.raises(InvalidError, match=expected):
        written([row], key)
