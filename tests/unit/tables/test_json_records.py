"""Every JSON value becomes a row that keeps its meaning."""

import json
from datetime import UTC, date, datetime
from decimal import Decimal
from unittest.mock import patch

import pyarrow as pa
import pytest

pytest.importorskip("pyiceberg")

from raylog.tables.rows.column_names import STANDARD
from raylog.tables.rows.columns import Columns
from raylog.tables.rows.layout import Layout
from raylog.values import connect_envelopes
from raylog.values.logical_types import DECIMAL
from tests.harness.json_values import connect_struct, envelope
from tests.harness.tables import duckdb_with_iceberg, offsets_in, open_tables, records

INTEGER, DAY = {"type": "integer"}, {"type": "string", "format": "date"}
TIME = {"type": "string", "format": "date-time"}
ORDER = connect_struct(
    id={"type": "int32", "default": 0},
    status={"type": "string", "default": "new"},
    total={"type": "bytes", "name": DECIMAL, "parameters": {"scale": "2"}},
    day={"type": "int32", "name": "io.debezium.time.Date"},
)


def filled(value):
    if isinstance(value, dict):
        return {name: filled(one) for name, one in value.items() if one is not None}
    return list(map(filled, value)) if isinstance(value, list) else value


class Table:
    def __init__(self, declared=None, **existing):
        self._columns = Columns("json" if declared is None else json.dumps({"properties": declared}), siblings="always")
        self.layout = Layout.of(pa.schema([*Columns("json").first, *existing.items()]))

    def add(self, *values):
        """Return the values' rows, without nulls and the standard columns."""
        rows, rejected, self.layout = self._columns.rows(records(values), self.layout)
        assert rejected["reason"].to_pylist() == []
        assert self._columns.rows(records(values), self.layout).layout == self.layout
        return filled(rows.select([name for name in rows.column_names if name not in STANDARD]).to_pylist())


@pytest.mark.parametrize(
    ("first", "later", "row"),
    [
        (10, 10.5, {"a_double": 10.5}),
        (10, 11.0, {"a": 11}),
        (1.5, 2**53 + 1, {"a_long": 2**53 + 1}),
        (1, 2**64 + 1, {"a_decimal": Decimal(2**64 + 1)}),
        (1, 10**38, {"a_json": str(10**38)}),
        (1, "1", {"a_string": "1"}),
        (1, True, {"a_boolean": True}),
        ("x", {"b": 1}, {"a_struct": {"b": 1}}),
        ([1], [1, "b"], {"a_json": '[1,"b"]'}),
        ([1], [], {"a": []}),
        ([], [1], {"a": [1]}),
        ({"b": 1}, {}, {"a": {}}),
        (None, {}, {"_other": '{"a":{}}'}),
    ],
)
def test_a_field_may_change_its_type(first, later, row):
    table = Table()
    table.add({"a": first})
    assert table.add({"a": later}) == [row]


def test_a_new_column_takes_a_late_fraction():
    assert Table().add(*[{"a": 1}] * 600, {"a": 1.5})[-1] == {"a": 1.5}


def test_values_without_fields_differ_from_tombstones():
    texts = [{"_value": text} for text in ("null", "1", '"1"', "[1]")]
    assert Table().add(None, {}, b"null", 1, "1", [1]) == [{}, {"_other": "{}"}, *texts]


@pytest.mark.parametrize(
    ("declared", "value", "row"),
    [
        ({"type": "object", "additionalProperties": INTEGER}, {"x": 1, "X": None}, {"a": [("x", 1), ("X", None)]}),
        ({"patternProperties": {"^x": DAY}}, {"x": "2026-01-01"}, {"a": [("x", date(2026, 1, 1))]}),
        ({"additionalProperties": INTEGER}, {"x": 1, "y": "b"}, {"a_json": '{"x":1,"y":"b"}'}),
        (
            {"allOf": [{"properties": {"b": DAY}}, {"required": []}]},
            {"b": "2026-01-01"},
            {"a": {"b": date(2026, 1, 1)}},
        ),
        ({"oneOf": [INTEGER, {"type": "array", "items": DAY}]}, ["2026-01-01"], {"a_date_list": [date(2026, 1, 1)]}),
        ({"$ref": "#"}, {"a": {"b": 1}}, {"a": {"a": {"b": 1}}}),
        (DAY, "2026-02-30", {"a_string": "2026-02-30"}),
        (INTEGER, 1.5, {"a_double": 1.5}),
    ],
)
def test_a_json_schema_gives_types_and_may_allow_any_sibling(declared, value, row):
    assert Table({"a": declared}).add({"a": value}) == [row]


def test_a_map_continues_to_fill_an_existing_struct():
    table = Table({"a": {"additionalProperties": INTEGER}}, a=pa.struct({"x": pa.int64()}))
    assert table.add({"a": {"x": 1, "y": 2}}) == [{"a": {"x": 1, "y": 2}}]


def test_a_closed_schema_also_holds_for_values_that_arrow_reads():
    columns = Columns(json.dumps({"properties": {"a": INTEGER}, "additionalProperties": False}))
    values = [{"b": 1}, *[{"a": 1, "b": None}] * 600, {"b": 1}]
    assert columns.rows(records(values), Layout.of(columns.first)).rejected["offset"].to_pylist() == [0, 601]


def test_ids_do_not_become_columns():
    table = Table()
    rows = table.add(*({"n": n, f"user{n}": 1, "stock": {f"sku{n}": 2}} for n in range(600)))
    assert rows == [{"n": n, "_other": f'{{"user{n}":1}}', "stock": [(f"sku{n}", 2)]} for n in range(600)]
    assert table.add({"stock": {"x": 1}, "new": 1}) == [{"stock": [("x", 1)], "new": 1}]


@pytest.mark.long
def test_ids_that_arrive_slowly_leave_columns_for_other_fields():
    table = Table()
    for first in range(0, 200, 40):
        rows = table.add(*({f"user{n}": 1} for n in range(first, first + 40)))
    assert rows[-1] == {"_other": '{"user199":1}'}
    assert table.add({"new": 1}) == [{"new": 1}]


def test_connects_schema_gives_the_types_however_the_envelope_is_written():
    payload = {"id": 1, "status": None, "total": "BOI=", "day": 1}
    pretty = json.dumps({"schema": ORDER, "payload": payload}, indent=2, sort_keys=True).encode()
    row, table = {"id": 1, "total": Decimal("12.50"), "day": date(1970, 1, 2)}, Table()
    assert table.add(envelope(ORDER, payload), pretty, envelope(ORDER, None), None) == [row, row, {}, {}]
    assert [field.type for field in table.layout.fields] == [pa.int32(), pa.string(), pa.decimal128(38, 2), pa.date32()]


def test_numeric_decimals_keep_every_digit():
    numbers = ["12.50", "3", "1E+3", "99999999999999.99", "123456789012345678901234567890123456.78"] * 120
    values = [envelope(ORDER, {"total": "?"}).replace(b'"?"', number.encode()) for number in numbers]
    assert Table().add(*values) == [{"total": Decimal(number)} for number in numbers]


@pytest.mark.parametrize(
    ("keys", "value", "cell"),
    [("string", {"k": "/w=="}, ("k", b"\xff")), ("int8", [[1, "/w=="]], {"key": 1, "value": b"\xff"})],
)
def test_connects_maps(keys, value, cell):
    schema = {"type": "map", "keys": {"type": keys}, "values": {"type": "bytes"}}
    assert Table().add(envelope(connect_struct(a=schema), {"a": value})) == [{"a": [cell]}]
    assert Table().add(envelope(schema, value)) == [{"_value": [cell]}]


def test_each_embedded_schema_is_parsed_once():
    connect_envelopes._envelope.cache_clear()
    Table().add(*(envelope(connect_struct(**{f"a{n % 3}": "int32"}), {f"a{n % 3}": n}) for n in range(60)))
    assert connect_envelopes._envelope.cache_info().misses == 3


def test_a_value_with_more_fields_is_no_envelope_and_does_not_affect_later_ones():
    table, value = Table(), envelope(ORDER, {"id": 1})
    _, stray = table.add(value, value[:-1] + b',"more":2}')
    assert (stray["payload"], stray["more"]) == ({"id": 1}, 2)
    assert table.add(value) == [{"id": 1}]


def test_a_table_with_whole_envelopes_continues_to_get_them():
    table = Table(schema=pa.struct({"type": pa.string()}), payload=pa.struct({"total": pa.string(), "day": pa.int64()}))
    payload = {"id": 1, "total": "BOI=", "day": 1}
    (row,) = table.add(envelope(ORDER, payload))
    assert row == {"schema": row["schema"], "payload": payload}
    number, text, *_ = row["schema"]["fields"]
    assert (number["default"], text["default_string"]) == (0, "new")


@pytest.mark.long
@pytest.mark.parametrize(("start", "end"), [(b'{"a":', b"}"), (b"[", b"]")])
def test_engines_read_deeply_nested_values(catalog, start, end):
    open_tables(catalog).add(records([b'{"a":%b"core"%b}' % (start * 200, end * 200)]), {0: 1})
    assert offsets_in(catalog, "orders") == [(0, 0)]
    with duckdb_with_iceberg() as duckdb:
        location = catalog.load_table(("shop", "orders")).metadata_location
        assert "core" in str(duckdb.execute("SELECT a FROM iceberg_scan(?)", [location]).fetchall())


def test_a_time_keeps_its_nanoseconds():
    table = Table({"at": TIME, "all": {"type": "array", "items": TIME}})
    text, time = "2024-01-01T00:00:00.000001002Z", datetime(2024, 1, 1, microsecond=1, tzinfo=UTC)
    assert table.add({"at": "2024-01-01T00:00:00.000001000Z"}) == [{"at": time}]
    assert table.add({"at": text, "all": [text]}) == [
        {"at": time, "at_string": text, "all": [time], "all_string_list": [text]}
    ]


def test_times_without_a_zone_are_not_parsed_one_by_one():
    text = "2024-01-01T12:00:00"
    with patch("pyarrow.compute.cast", wraps=pa.compute.cast) as cast:
        assert Table({"at": TIME}).add(*[{"at": text}] * 500) == [{"at_string": text}] * 500
    assert 0 < cast.call_count < 500
