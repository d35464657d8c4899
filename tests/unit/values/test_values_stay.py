"""What comes out equals what went in, or it is a misfit with a reason: for values of each type, in columns of each
type."""

import json
import pickle
from collections.abc import Iterator
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from itertools import product
from math import isnan
from typing import Any

import pyarrow as pa
import pytest

from raylog.values import avro_schema
from raylog.values.avro_schema import AvroSchema
from raylog.values.column_types import widened
from raylog.values.json_columns import struct_of
from raylog.values.json_schema import JsonSchema
from raylog.values.typed_columns import typed_struct_of
from tests.harness.schema_registry import avro, record_type

NOON = datetime(2026, 12, 21, 12, 0, 0, 123456)


def decimal(precision: int, scale: int) -> dict[str, Any]:
    return {"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale}


AVRO: dict[str, tuple[Any, list[Any]]] = {
    "boolean": ("boolean", [True, False]),
    "int": ("int", [0, 1, -1, 2**24 + 1, 2**31 - 1]),
    "long": ("long", [1, 2**24 + 1, 2**31, 2**53 + 1, -(2**63)]),
    "float": ("float", [0.0, 1.5, -0.5, 2.0**100, float("nan"), float("inf")]),
    "double": ("double", [1.0, 1.5, 0.1, 1e300, float("nan"), float("-inf")]),
    "long or float": (["long", "float"], [2**24 + 1, 1.5]),
    "string": ("string", ["", "1", "é", "true", "2026-12-21", "2026-12-21T12:00:00.123456789Z"]),
    "bytes": ("bytes", [b"", b"a", b"\xff"]),
    "date": ({"type": "int", "logicalType": "date"}, [date(1, 1, 1), date(9999, 12, 31)]),
    "timestamp": ({"type": "long", "logicalType": "timestamp-micros"}, [NOON.replace(tzinfo=UTC)]),
    "local timestamp": ({"type": "long", "logicalType": "local-timestamp-micros"}, [NOON]),
    "nanoseconds": ({"type": "long", "logicalType": "timestamp-nanos"}, [2**60 + 1]),
    "decimal(6,2)": (decimal(6, 2), [Decimal("1.25"), Decimal("-9999.99")]),
    "decimal(8,2)": (decimal(8, 2), [Decimal("1.25"), Decimal("999999.99")]),
    "decimal(8,3)": (decimal(8, 3), [Decimal("1.250"), Decimal("1.255")]),
    "decimal(64,2)": (decimal(64, 2), [Decimal("1.25"), Decimal(f"{10**35}.25"), Decimal(f"{10**40}.25")]),
    "enum": ({"type": "enum", "name": "Color", "symbols": ["red"]}, ["red"]),
    "fixed": ({"type": "fixed", "name": "Two", "size": 2}, [b"ab"]),
}
"""By name a type and values of it."""
PLACES: dict[str, tuple[Any, Any]] = {
    "field": (lambda type_: type_, lambda value: value),
    "list": (lambda type_: {"type": "array", "items": type_}, lambda value: [value]),
    "map": (lambda type_: {"type": "map", "values": record_type("In", b=type_)}, lambda value: {"x": {"b": value}}),
}


def same(value: Any, found: Any) -> bool:
    """Whether it is the same value. A column of text may have bytes as text, one of times the time that a text says."""
    if isinstance(value, dict):
        found = dict(found) if isinstance(found, list) else found
        return value.keys() == found.keys() and all(same(one, found[name]) for name, one in value.items())
    if isinstance(value, list):
        return len(value) == len(found) and all(map(same, value, found))
    if isinstance(value, str) and isinstance(found, date):
        return bool(type(found).fromisoformat(value) == found)
    if {type(value), type(found)} == {str, bytes}:
        return value == (found.encode() if isinstance(found, str) else found.decode())
    if isinstance(value, float) and isnan(value):
        return isinstance(found, float) and isnan(found)
    are_numbers = {type(value), type(found)} <= {int, float}
    return (are_numbers or type(value) is type(found)) and bool(value == found)


def in_columns_of(known: pa.StructType, type_: Any, values: list[Any]) -> Iterator[tuple[Any, Any]]:
    """The values that fit, with what they have become."""
    schema = record_type(a=type_)
    texts = pa.array([avro(schema, {"a": value}) for value in values], pa.binary())
    found, misfits = typed_struct_of(texts, known, AvroSchema(schema).of_all)
    found.validate(full=True)
    assert all(misfits.values())
    for position, (value, row) in enumerate(zip(values, found.to_pylist(), strict=True)):
        assert (row is None) == (position in misfits)
        if row is not None:
            yield value, row["a"]


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("is_widened", [True, False])
@pytest.mark.long
def test_no_value_in_avro_changes_in_any_column(place: str, is_widened: bool) -> None:
    around, within = PLACES[place]
    for (first, (known, _)), (name, (later, values)) in product(AVRO.items(), AVRO.items()):
        columns = AvroSchema(record_type(a=around(known))).fields
        if is_widened:
            columns = widened(columns, AvroSchema(record_type(a=around(later))).fields)
        kept = list(in_columns_of(columns, around(later), [within(value) for value in values]))
        for value, found in kept:
            assert same(value, found), (first, name)
        if first == name:
            assert len(kept) == len(values) - (name == "decimal(64,2)"), name


@pytest.mark.parametrize(
    ("first", "later", "values"),
    [
        ("int", "long", [2**40]),
        ("int", "double", [2.0]),
        ("long", "int", [1]),
        ("float", "double", [0.1]),
        ("double", "long", [2**40]),
        ("string", "bytes", [b"a"]),
        ("bytes", "string", ["a"]),
        ("string", {"type": "enum", "name": "Color", "symbols": ["red"]}, ["red"]),
        (decimal(10, 2), decimal(12, 2), [Decimal("1234567890.25")]),
        (decimal(10, 2), decimal(64, 2), [Decimal(f"{10**35}.25")]),
        (decimal(10, 2), decimal(10, 4), [Decimal("1.2500")]),
    ],
)
def test_what_a_schema_may_become_fits(first: Any, later: Any, values: list[Any]) -> None:
    columns = widened(*(AvroSchema(record_type(a=type_)).fields for type_ in (first, later)))
    kept = list(in_columns_of(columns, later, values))
    assert [value for value, found in kept if same(value, found)] == values


def test_whole_numbers_take_no_fractions_and_say_so() -> None:
    known = AvroSchema(record_type(a="int")).fields
    values = [avro(record_type(a="double"), {"a": value}) for value in (1.5, 2.0, -0.5)]
    found, misfits = typed_struct_of(pa.array(values), known, AvroSchema(record_type(a="double")).of_all)
    assert found.to_pylist() == [None, {"a": 2}, None]
    reason = "The field 'a' takes int32, and no such value: Float value 1.500000 was truncated converting to int32"
    assert misfits == {0: reason, 2: reason.replace("1.5", "-0.5")}


def test_columns_that_no_table_has_yet_take_the_values_of_all_schemas() -> None:
    whole, fractions = pa.struct({"a": pa.int32()}), pa.struct({"a": pa.float64()})
    assert widened(whole, fractions, is_new=True) == widened(fractions, whole, is_new=True) == fractions


def test_a_schema_reads_decimals_in_a_process_that_has_parsed_none(monkeypatch: pytest.MonkeyPatch) -> None:
    import fastavro

    schema = record_type(a=decimal(4, 2))
    sent = pickle.dumps(AvroSchema(schema))
    monkeypatch.setattr(fastavro.read, "LOGICAL_READERS", fastavro.read.LOGICAL_READERS)
    for name in [name for name in fastavro.read.LOGICAL_READERS if "raylog" in name]:
        del fastavro.read.LOGICAL_READERS[name]
    avro_schema._fastavro.cache_clear()
    assert pickle.loads(sent).read(avro(schema, {"a": Decimal("1.25")}), 0) == {"a": Decimal("1.25")}


@pytest.mark.parametrize(
    ("declared", "text", "expected"),
    [
        ({"type": "integer"}, "1.5", None),
        ({"type": "integer"}, "9223372036854775808", None),
        ({"type": "integer", "format": "int32"}, "2147483648", None),
        ({"type": "number"}, "9007199254740993", None),
        ({"type": "number", "format": "float"}, "0.25", 0.25),
        ({"type": "number", "format": "float"}, "1e300", None),
        ({"type": "string"}, '"\\ud800"', None),
        ({"type": "string"}, '"a\\u0000b"', "a\0b"),
        ({"type": "string", "format": "date"}, '"0000-01-01"', None),
        ({"type": "string", "format": "date"}, '"9999-12-31"', date(9999, 12, 31)),
    ],
)
def test_no_value_in_json_changes(declared: Any, text: str, expected: Any) -> None:
    known = JsonSchema({"properties": {"a": declared}}).fields
    for around, is_list in ((text, False), (f"[{text}]", True)):
        if is_list:
            known = JsonSchema({"properties": {"a": {"type": "array", "items": declared}}}).fields
        found, misfits = struct_of(pa.array([f'{{"a": {around}}}'.encode()]), known)
        kept = None if expected is None else {"a": [expected] if is_list else expected}
        assert found.to_pylist() == [kept]
        assert all(misfits.values())
        assert bool(misfits) == (expected is None)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("2026-12-21T12:00:00.123456789Z", NOON),
        ("2026-12-21T12:00:00.1234567Z", NOON),
        ("2026-12-21t13:00:00.123456+01:00", NOON),
        ("2026-12-21t12:00:00.123456z", NOON),
        ("2026-12-21T12:00:00.5Z", NOON.replace(microsecond=500_000)),
        ("1600-01-01T00:00:00.999999999Z", datetime(1600, 1, 1) + timedelta(microseconds=999_999)),
        ("0001-01-01T00:00:00Z", datetime(1, 1, 1)),
        ("0001-01-01T00:00:00+01:00", None),
        ("9999-12-31T23:59:59-01:00", None),
        ("0000-01-01T00:00:00Z", None),
        ("2026-12-21T12:00:00", None),
        ("2026-02-30T12:00:00Z", None),
    ],
)
def test_times_are_read_as_all_languages_write_them(text: str, expected: datetime | None) -> None:
    known = JsonSchema({"properties": {"a": {"type": "string", "format": "date-time"}}}).fields
    found, misfits = struct_of(pa.array([json.dumps({"a": text}).encode()]), known)
    assert found.to_pylist() == [None if expected is None else {"a": expected.replace(tzinfo=UTC)}]
    assert misfits.keys() == (set() if expected else {0})
