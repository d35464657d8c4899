"""With raylog.table.column.names=lower, each field keeps a column of its own, whose name has no capitals."""

import json

import pytest

pytest.importorskip("pyiceberg")

from pyiceberg.transforms import IdentityTransform

from raylog.tables.rows.columns import Columns
from raylog.tables.rows.layout import Layout
from tests.harness.keyed_records import keyed
from tests.harness.schema_registry import avro, record_type
from tests.harness.tables import open_tables, records

LOWER = {"column.names": "lower"}


def write(catalog, *entries, **settings):
    """Add (key, value) pairs, each in its own commit and with a newly opened table."""
    for entry in entries:
        tables = open_tables(catalog, **LOWER | settings)
        first = tables.offsets.get(0, 0)
        tables.add(keyed(entry, first=first), {0: first + 1})
    assert not catalog.table_exists("shop.orders_rejected")


def read(catalog, *names):
    rows = catalog.load_table("shop.orders").scan().to_arrow().sort_by("offset")
    return [tuple(row.values()) for row in rows.select(names).to_pylist()]


def test_names_are_lowered_at_any_depth_but_data_is_not():
    stock = {"additionalProperties": {"type": "object", "properties": {"onHand": {"type": "integer"}}}}
    columns = Columns(json.dumps({"properties": {"Stock": {"type": "object", **stock}}}), lowers_names=True)
    value = {"Stock": {"Ulm": {"onHand": 1}}, "lineItems": [{"SKU": "A"}], "Offset": 5, "ÄÖ": 1, "noTags": []}
    (row,) = columns.rows(records([value]), Layout.of(columns.first)).rows.to_pylist()
    assert dict(list(row.items())[5:]) == {
        "stock": [("Ulm", {"onhand": 1})],
        "lineitems": [{"sku": "A"}],
        "value_offset": 5,
        "äö": 1,
        "_other": '{"noTags":[]}',
    }


@pytest.mark.long
def test_fields_that_differ_in_case_keep_their_columns_when_types_change(catalog):
    values = (
        {"orderId": 1},
        {"orderid": 2},
        {"ORDERID": 3, "orderid": 4, "orderId": 5},
        {"orderId": "x", "orderid": "y"},
    )
    write(catalog, *((b"k", value) for value in values))
    assert read(catalog, "orderid", "orderid_2", "orderid_3", "orderid_string", "orderid_2_string") == [
        (1, None, None, None, None),
        (None, 2, None, None, None),
        (5, 4, 3, None, None),
        (None, None, None, "x", "y"),
    ]


@pytest.mark.long
@pytest.mark.parametrize("is_avro", [False, True])
def test_declared_fields_get_one_column_each(catalog, is_avro):
    value = {"orderId": 1, "orderid": 2}
    declared = {"properties": {name: {"type": "integer"} for name in value}}
    schema = record_type(orderId="int", orderid="int") if is_avro else declared
    write(catalog, *[(b"k", avro(schema, value) if is_avro else value)] * 2, schema=json.dumps(schema))
    assert catalog.load_table("shop.orders").schema().as_arrow().names[5:] == ["orderid", "orderid_2"]
    assert read(catalog, "orderid", "orderid_2") == [(1, 2)] * 2


@pytest.mark.long
def test_an_existing_table_keeps_its_columns_until_the_user_renames_them(catalog):
    write(catalog, (b"k", {"orderId": 1}), **{"column.names": "keep"})
    write(catalog, (b"k", {"orderId": 2, "shopId": 7}))
    assert read(catalog, "orderId", "shopid") == [(1, None), (2, 7)]
    with catalog.load_table("shop.orders").update_schema() as update:
        update.rename_column("orderId", "orderid")
    with catalog.load_table("shop.orders").update_spec() as update:
        update.add_field("shopid", IdentityTransform())
    write(catalog, (b"k", {"orderId": 3, "shopId": 8}))
    assert read(catalog, "orderid", "shopid") == [(1, None), (2, 7), (3, 8)]
    assert catalog.load_table("shop.orders").scan("shopid = 8").count() == 1


@pytest.mark.long
def test_upsert_keys_that_differ_in_case_stay_different(catalog):
    entries = ({"Id": 1}, {"N": 1}), ({"id": 1}, {"N": 2}), ({"Id": 1}, {"N": 3})
    write(catalog, *entries, mode="upsert")
    assert read(catalog, "n") == [(2,), (3,)]


@pytest.mark.long
def test_a_mirror_keeps_the_unchanged_values_of_columns_that_differ_in_case(catalog):
    def event(op, first, second):
        return {"OrderId": 1}, {"op": op, "after": {"OrderId": 1, "Note": first, "note": second}}

    gone = "__debezium_unavailable_value"
    events = event("c", "A", "a"), event("u", gone, "b"), event("u", "C", gone)
    write(catalog, *events[:2], mode="upsert", transform="debezium")
    assert read(catalog, "orderid", "note", "note_2") == [(1, "A", "b")]
    write(catalog, events[2], mode="upsert", transform="debezium")
    assert read(catalog, "orderid", "note", "note_2") == [(1, "C", "b")]
