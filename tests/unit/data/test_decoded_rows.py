"""Decoded records can be written back with their keys, headers and tombstones."""

from datetime import UTC, datetime
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

from raylog.data.values import Values
from raylog.data.write_rows import records_of
from raylog.model.errors import InvalidError

NUMPY_NULLS = pa.array(np.full(1, np.nan, np.float32))
"""What a NumPy batch makes of a column of the null type."""
TIME = pa.timestamp("ms", "UTC")


def decoded(form: Any, values: list[bytes | None], **options: Any) -> pa.Table:
    return Values(form, "drop", (), **options).decode(pa.table({"value": pa.array(values, pa.binary())}))[0]


def test_an_empty_block_needs_no_columns() -> None:
    assert len(records_of(pa.table({}), "user")) == 0


@pytest.mark.parametrize(
    ("form", "value_format", "value"),
    [("json", "json_value", b"null"), (pa.schema([("a", pa.int64())]), "json_fields", b'{"a":null}')],
)
def test_a_tombstone_differs_from_a_null(form: Any, value_format: Any, value: bytes) -> None:
    rows = decoded(form, [value, b"misfit", None], tombstone_column="deleted")
    assert records_of(rows, None, value_format, "deleted")["value"].to_pylist() == [value, None]


@pytest.mark.parametrize(("form", "value"), [("json", b"null"), (pa.schema([("a", pa.int64())]), b'{"a":null}')])
def test_a_write_needs_no_option_to_keep_values_and_tombstones(form: Any, value: bytes) -> None:
    values = [b'{"a":1}', value, None]
    assert records_of(decoded(form, values, tombstone_column="_tombstone"))["value"].to_pylist() == values


def test_a_new_value_loses_the_header_with_the_old_schema_id() -> None:
    headers = [{"key": "__value_schema_id", "value": b"\1"}, {"key": "trace", "value": b"1"}]
    records = records_of(pa.table({"a": [1], "headers": [headers]}), None, "json_fields")
    assert records.to_pylist() == [{"key": None, "value": b'{"a":1}', "headers": headers[1:], "timestamp": None}]


def test_a_new_key_replaces_only_a_binary_one() -> None:
    def values(keys: list) -> list[bytes]:
        return records_of(pa.table({"key": keys, "n": [1, 2]}), "n")["value"].to_pylist()

    assert values([b"\xff", None]) == [b'{"n":1}', b'{"key":null,"n":2}']
    assert values(["a", None]) == [b'{"key":"a","n":1}', b'{"key":null,"n":2}']


def test_nulls_that_became_nan_are_null() -> None:
    (record,) = records_of(pa.table({"key": NUMPY_NULLS, "value": NUMPY_NULLS}), None, "text").to_pylist()
    assert (record["key"], record["value"]) == (None, None)


@pytest.mark.parametrize(
    ("columns", "options", "warnings"),
    [
        ({"key": ["a"], "n": [None]}, {}, []),
        ({"key": ["a"], "n": [None]}, {"value_format": "json"}, []),
        ({"key": ["a"], "n": [None], "m": [1]}, {}, []),
        ({"key": ["a"], "n": [None], "gone": [True]}, {}, []),
        ({"key": ["a"], "n": [None], "gone": [False]}, {}, []),
        ({"key": [None], "n": [None]}, {}, []),
        ({"n": [None], "gone": [True]}, {"key": "n", "tombstone_column": "gone"}, [b"keyless"]),
        ({"n": [7.0, float("nan")]}, {}, [b"floats"]),
        ({"n": [2.0**60]}, {}, [b"floats"]),
        ({"n": [7.0, None]}, {}, []),
        ({"n": [7.5, float("nan")]}, {}, []),
    ],
)
def test_a_doubtful_result_warns(columns: dict, options: dict, warnings: list[bytes]) -> None:
    assert list(records_of(pa.table(columns), **options).schema.metadata or ()) == warnings


@pytest.mark.parametrize(
    ("columns", "options", "message"),
    [
        ({"n": [1], "image": [b"\xff"]}, {}, "Column 'image' cannot be written as JSON"),
        ({"n": [1], "headers": [[{"key": "a", "value": b""}]]}, {}, "value_format='json_fields'"),
        ({"value": [1], "n": [1]}, {"value_format": "json_value"}, "would lose the column 'n'"),
        ({"key": [7.0], "n": [1]}, {}, "key column 'key' holds floats"),
        ({"value": [1], "_tombstone": [False]}, {}, "whole value or one of its fields"),
        ({"gone": ["no"]}, {"tombstone_column": "gone"}, "convert it to booleans"),
    ],
)
def test_an_error_names_the_column(columns: dict, options: dict, message: str) -> None:
    with pytest.raises(InvalidError, match=message):
        records_of(pa.table(columns), **options)


def test_a_time_in_milliseconds_may_be_a_number_or_text() -> None:
    fields = pa.schema([("a", TIME), ("b", pa.list_(pa.struct([("c", TIME)])))])
    number, text = b"1700000000123", b'"2023-11-14T22:13:20.123Z"'
    pairs = [(number, text), (text, number), (number, number), (number + b"000", text), (b"1.5", text)]
    time = datetime(2023, 11, 14, 22, 13, 20, 123_000, UTC)
    rows = decoded(fields, [b'{"a":%s,"b":[{"c":%s}]}' % pair for pair in pairs])
    assert rows.to_pylist() == [{"a": time, "b": [{"c": time}]}] * 3
    assert len(decoded(pa.schema([("a", pa.timestamp("us"))]), [b'{"a":%s}' % number])) == 0
