"""A value is in its field's column, or its record is rejected, or a warning names the column."""

import json
from itertools import permutations

import pyarrow as pa
import pytest

pytest.importorskip("pyiceberg")

from raylog.model.settings.topic_config import effective
from raylog.tables.lacking_columns import lacking_columns
from raylog.tables.rows.changes import UNAVAILABLE
from raylog.tables.rows.columns import Columns
from raylog.tables.rows.layout import Layout
from tests.harness.json_values import connect_struct, envelope
from tests.harness.keyed_records import keyed
from tests.harness.schema_registry import avro, record_type
from tests.harness.tables import duckdb_with_iceberg, offsets_in, open_tables, records
from tests.unit.tables.test_json_records import DAY, INTEGER, TIME, filled

NUMBER = {"type": "number"}
NANOS = "2024-01-01T00:00:00.000001002Z"
IDS = {f"sku{n}": n for n in range(200)}


def declared(**properties):
    return json.dumps({"properties": properties})


def event(**row):
    return {"op": "u", "before": None, "after": row, "source": {"lsn": 7}, "ts_ms": 5}


class Rows:
    """Converts records for a table with these settings."""

    def __init__(self, registry=None, **settings):
        self._registry = registry
        self.set(**settings)
        self.layout = Layout.of(self._columns.first)

    def set(self, **settings):
        configs = {f"raylog.table.{name}": value for name, value in {"schema": "json", **settings}.items()}
        self._columns = Columns.of(effective(configs), "orders", self._registry)

    def add(self, *values):
        """Return each value's filled columns, or the reason for its rejection."""
        self.rows, rejected, self.layout = self._columns.rows(records(values), self.layout)
        self.names = [name for name in self.layout.schema.names[5:] if not name.startswith("_raylog")]
        found = {row.pop("offset"): filled(row) for row in self.rows.select(["offset", *self.names]).to_pylist()}
        assert len(found) + len(rejected) == len(values)
        found |= {row["offset"]: row["reason"] for row in rejected.to_pylist()}
        return [found[offset] for offset in range(len(values))]


def write(catalog, *commits, **settings):
    for values in commits:
        tables = open_tables(catalog, partitioning="none", **settings)
        first = tables.offsets.get(0, 0)
        tables.add(records(values, first=first), {0: first + len(values)})


def evidence(catalog, **settings):
    main = open_tables(catalog, partitioning="none", **settings).main
    return " ".join(text for _, text, _ in lacking_columns(main))


def query(catalog, sql):
    with duckdb_with_iceberg() as duckdb:
        duckdb.sql(f"CREATE VIEW t AS FROM iceberg_scan('{catalog.load_table('shop.orders').metadata_location}')")
        return duckdb.sql(sql).fetchall()


@pytest.mark.long
class TestProgramsForVersion03:
    def test_declared_types_reject_other_values(self, catalog):
        write(catalog, [{"amount": 5.5}, {"amount": "unknown"}], schema=declared(amount=NUMBER))
        assert query(catalog, "SELECT COLUMNS('amount.*') FROM t") == [(5.5,)]
        assert offsets_in(catalog, "orders_rejected") == [(0, 1)]

    def test_a_sum_is_complete_unless_a_record_is_rejected(self, catalog):
        write(catalog, [{"amount": 10}], [{"amount": 99.5}], siblings="never")
        assert query(catalog, "SELECT COLUMNS('amount.*') FROM t") == [(10,)]
        assert offsets_in(catalog, "orders_rejected") == [(0, 1)]

    def test_a_sum_of_doubles_is_complete(self, catalog):
        write(catalog, [{"amount": 10}], [{"amount": 99.5}], json="double-numbers")
        assert query(catalog, "SELECT sum(amount) FROM t") == [(109.5,)]

    def test_json_has_a_column_per_field(self, catalog):
        write(catalog, [envelope(connect_struct(id="int32"), {"id": 7})], json="keep-envelope")
        assert query(catalog, "SELECT payload.id, schema.type FROM t") == [(7, "struct")]


@pytest.mark.parametrize(
    ("schema", "good", "bad"),
    [
        (NUMBER, 5.5, "unknown"),
        (NUMBER, 5.5, True),
        (NUMBER, 5.5, []),
        (NUMBER, 5.5, {"b": None}),
        (INTEGER, 2.0, 1.5),
        ({"type": "string"}, "x", 1),
        ({"anyOf": [NUMBER, {"type": "null"}]}, 5.5, "x"),
        ({"type": "array", "items": INTEGER}, [1], [1, "b"]),
        ({"type": "array", "items": INTEGER}, [1], [1.5]),
        ({"type": "array", "items": {"properties": {"b": INTEGER}}}, [{"b": 1}], [{"b": 1}, {"b": "x"}]),
        ({"type": "object", "properties": {"b": INTEGER}}, {"b": 1}, "x"),
    ],
)
def test_a_declared_type_rejects_other_values(schema, good, bad):
    table = Rows(schema=declared(a=schema))
    *rows, reason, broken = table.add(*[{"a": good}] * 520, {"a": bad, "more": 1}, b"{")
    assert rows == [{"a": good}] * 520
    assert reason.startswith("The field 'a")
    assert broken.startswith("The value is not JSON")
    assert table.add({"a": bad}) == [reason]
    assert table.names == ["a"]


@pytest.mark.parametrize(
    ("schema", "value", "column"),
    [
        (INTEGER, 2**64, "a_decimal"),
        (NUMBER, 2**53 + 1, "a_long"),
        (DAY, "2026-02-30", "a_string"),
        (TIME, NANOS, "a_string"),
        ({"anyOf": [INTEGER, {}]}, "x", "a_string"),
        ({"anyOf": [INTEGER, {"$ref": "#/properties/a"}]}, "x", "a_string"),
    ],
)
def test_a_value_of_the_declared_type_may_need_a_sibling(schema, value, column):
    (row,) = Rows(schema=declared(a=schema)).add({"a": value})
    assert row[column] == value


def test_a_declared_field_continues_to_fill_the_sibling_that_it_has():
    table = Rows(schema=declared(a=NUMBER), siblings="always")
    table.add({"a": "x"})
    table.set(schema=declared(a=NUMBER))
    reason = "The field 'a' is declared as number, but has the type boolean."
    assert table.add({"a": "y"}, {"a": True}) == [{"a_string": "y"}, reason]
    table.set(schema=declared(a=NUMBER), siblings="never")
    assert "'a' cannot hold" in table.add({"a": "y"})[0]


@pytest.mark.parametrize("settings", [{}, {"mode": "upsert"}, {"mode": "upsert", "transform": "debezium"}])
@pytest.mark.parametrize(
    ("good", "bad", "column"), [(10, 99.5, "a"), ([1], [2, 2.5], "a"), ([{"b": 1}], [{}, {"b": "x"}], "a[].b")]
)
def test_without_siblings_a_misfit_is_rejected(good, bad, column, settings):
    table, wrapped = Rows(siblings="never", **settings), event if "transform" in settings else dict
    table.add(wrapped(a=good))
    before = table.layout
    reason = f"The column '{column}' cannot hold the record's value, and raylog.table.siblings is never."
    assert table.add(wrapped(a=bad), wrapped(a=good)) == [reason, {"a": good}]
    assert table.add(wrapped(a=bad)) == [reason]
    assert table.layout == before


def test_without_siblings_an_avro_type_cannot_change():
    old, new, table = record_type(n="int"), record_type(n="double"), Rows(siblings="never")
    table.set(schema=json.dumps(old), siblings="never")
    table.add(avro(old, {"n": 1}))
    table.set(schema=json.dumps(new), siblings="never")
    reason, row = table.add(avro(new, {"n": 1.5}), avro(new, {"n": 2.0}))
    assert ("cannot hold" in reason, row, table.names) == (True, {"n": 2}, ["n"])


@pytest.mark.parametrize("numbers", list(permutations([10, 99.5])))
@pytest.mark.parametrize("settings", [{}, {"mode": "upsert", "transform": "debezium"}])
def test_doubles_share_a_column_at_any_depth(numbers, settings):
    table, wrapped = Rows(json="double-numbers", **settings), event if settings else dict
    for n in numbers:
        row = {"a": n, "b": {"c": [n, 1], "d": [[{"e": n}]]}}
        assert table.add(wrapped(**row)) == [row]
    if settings:
        assert table.rows["_raylog_log_position"].to_pylist() == [7]


def test_doubles_fill_maps():
    table = Rows(json="double-numbers")
    table.add(*({"a": {name: n}} for name, n in IDS.items()))
    assert table.add({"a": {"x": 0.5}}) == [{"a": [("x", 0.5)]}]


def test_doubles_round_no_integer_and_change_no_declared_or_existing_column():
    table, long = Rows(), 2**53 + 1
    table.add({"old": 1})
    table.set(json="double-numbers", schema=declared(id=INTEGER))
    assert table.add({"old": long, "id": long, "a": long, "b": [long, 1]}, {"old": 2, "id": 2, "a": 0.5}) == [
        {"old": long, "id": long, "a_long": long, "b": [long, 1]},
        {"old": 2, "id": 2, "a": 0.5},
    ]
    assert [table.layout.schema.field(name).type for name in ("old", "id")] == [pa.int64()] * 2


def test_doubles_leave_the_placeholder_of_an_array_recognisable():
    table = Rows(json="double-numbers", mode="upsert", transform="debezium")
    table.add(event(id=1, a=[1]))
    assert table.add(event(id=1, a=list(b"__debezium_unavailable_value"))) == [{"id": 1}]
    assert table.rows[UNAVAILABLE].to_pylist() == [["a"]]


@pytest.mark.parametrize("mode", ["append", "upsert"])
@pytest.mark.parametrize(("first", "later"), [(["red"], []), ([0.5], []), ({"b": 1}, {}), ({"b": [1]}, {"b": []})])
def test_a_mirrors_collection_can_become_empty(first, later, mode):
    table = Rows(mode=mode, transform="debezium")
    table.add(event(id=1, a=first))
    assert table.add(event(id=1, a=later)) == [{"id": 1, "a": later}]
    if mode == "append":
        assert table.add({"op": "d", "before": {"id": 1, "a": later}}) == [{"id": 1, "a": later}]


def test_a_mirrors_map_and_struct_keep_their_kinds():
    table = Rows(mode="upsert", transform="debezium")
    table.add(event(b={"x": 1}))
    table.add(*(event(a={name: n}) for name, n in IDS.items()))
    assert table.add(event(a={"x": 1})) == [{"a": [("x", 1)]}]
    table.add(*(event(b={name: n}) for name, n in IDS.items()))
    assert table.names == ["b", "a"]


def test_a_mirror_unwraps_envelopes_despite_the_option():
    schema = connect_struct(op="string", after=connect_struct(id="int32"))
    table = Rows(transform="debezium", json="keep-envelope")
    assert table.add(envelope(schema, {"op": "c", "after": {"id": 1}})) == [{"id": 1}]


@pytest.mark.long
@pytest.mark.parametrize(
    ("first", "later", "column", "holder"),
    [
        (10, 99.5, "a", "a_double"),
        ("x", {"b": 1}, "a", "a_struct"),
        ([1], [2, 2.5], "a", "a_double_list"),
        ([{"b": 1}], [{"b": 1}, {"b": "x"}], "a[].b", "a[].b_string"),
        ([], ["red"], "a", "_other"),
        ({"n": 1, "b": {}}, {"b": {"c": 1}}, "a.b", "a._other"),
    ],
)
def test_a_warning_names_the_column_that_lacks_values(catalog, first, later, column, holder):
    write(catalog, [{"a": first}])
    assert not evidence(catalog)
    write(catalog, [{"a": later}, {"a": first}, None], siblings="auto")
    assert evidence(catalog) == f"'{column}' lacks values that are in '{holder}'."


@pytest.mark.long
def test_a_warning_looks_into_maps(catalog):
    schema = declared(a={"additionalProperties": {"properties": {"b": DAY, "c": DAY}}})
    write(catalog, [{"a": {"x": {"b": "2026-01-01"}, "y": {"b": "soon"}}}], schema=schema)
    assert evidence(catalog) == "'a[].b' lacks values that are in 'a[].b_string'."


@pytest.mark.long
@pytest.mark.parametrize("reads", [0, 8])
def test_no_warning_while_the_first_column_has_every_value(catalog, reads, monkeypatch):
    monkeypatch.setattr("raylog.tables.lacking_columns._READS_MAX", reads)
    union = record_type(n=["null", "int", "double"])
    write(catalog, [avro(union, {"n": n}) for n in (1, 0.5, None)], schema=json.dumps(union))
    write(catalog, [{"at": NANOS}, {"tags": []}], schema=declared(at=TIME))
    assert {"n_union", "at_string", "_other"} <= set(open_tables(catalog).main.schema.names)
    assert not evidence(catalog)
    write(catalog, [{"at": "soon"}], schema=declared(at=TIME))
    assert evidence(catalog) == "'at' lacks values that are in 'at_string'."


@pytest.mark.long
def test_files_that_are_not_read_keep_the_warning(catalog, monkeypatch):
    monkeypatch.setattr("raylog.tables.lacking_columns._READS_MAX", 0)
    write(catalog, [{"a": 1, "b": []}], [{"a": 1, "b": [1]}, {"a": "x"}], siblings="auto")
    expected = "'a' may lack values that are in 'a_string'. 'b' may lack values that are in '_other'."
    assert evidence(catalog) == expected


@pytest.mark.long
def test_a_warning_ends_with_its_rows_or_column_or_when_accepted(catalog):
    def add(*entries):
        tables = open_tables(catalog, mode="upsert")
        first = tables.offsets.get(0, 0)
        tables.add(keyed(*entries, first=first), {0: first + len(entries)})

    add((b"k", {"a": 1, "b": 1, "c": 1}))
    add((b"k", {"a": "x"}), (b"l", {"b": "x", "c": "x"}))
    assert evidence(catalog, mode="upsert").count("lacks") == 3
    add((b"k", {"a": 2}))
    with catalog.load_table("shop.orders").update_schema() as change:
        change.delete_column("b_string")
    assert evidence(catalog, mode="upsert") == "'c' lacks values that are in 'c_string'."
    catalog.load_table("shop.orders").transaction().set_properties(
        {"raylog.incomplete-columns": "x, c"}
    ).commit_transaction()
    assert not evidence(catalog, mode="upsert")


@pytest.mark.long
def test_a_warning_is_short_and_printable(catalog):
    names = [f"\x1b[2J\n{n}".ljust(300, "x") for n in range(25)]
    write(catalog, [dict.fromkeys(names, 1), dict.fromkeys(names, "x")])
    text = evidence(catalog)
    assert text.isprintable()
    assert len(text) < 6_000
    assert text.endswith("There are 5 more such columns.")


@pytest.mark.long
def test_a_sibling_takes_over_from_its_dropped_column(catalog):
    write(catalog, [{"a": 10}], [{"a": 99.5}], siblings="auto")
    with catalog.load_table("shop.orders").update_schema() as change:
        change.delete_column("a")
    with catalog.load_table("shop.orders").update_schema() as change:
        change.rename_column("a_double", "a")
    write(catalog, [{"a": 1}])
    assert query(catalog, "SELECT sum(a) FROM t") == [(100.5,)]
    assert not evidence(catalog)
