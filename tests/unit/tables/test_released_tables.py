"""A table that an earlier release wrote continues with each record once.

The archive ``released-tables`` has a catalog for each release that is named here. Its tables were written from this
file's records, so those cannot change.
"""

import json
from contextlib import contextmanager
from dataclasses import dataclass
from types import SimpleNamespace
from uuid import UUID

import pyarrow as pa
import pytest
from pyiceberg.schema import index_by_id

from raylog.model.settings.topic_config import effective
from raylog.registry.http_client import HttpRegistry
from raylog.tables.lacking_columns import lacking_columns
from raylog.tables.topic_table import Owner
from raylog.tables.topic_tables import TopicTables
from raylog.values.schema_registry import SchemaRegistry
from tests.frozen.archive import thaw
from tests.harness.schema_registry import avro, record_type, schema_registry
from tests.harness.tables import catch_up, offsets_in, records

pytestmark = pytest.mark.long

PLAIN = record_type(n="int", tags={"type": "map", "values": "long"}, either=["null", "int", "long"])
EVENTS = record_type(event=[record_type("Deposit", amount="long"), record_type("Withdrawal", amount="long")])
PAYMENT = record_type(payment=[record_type("Card", number="string"), record_type("Transfer", iban="string")])
ALIASED = {**record_type(), "fields": [{"name": "count", "type": "int", "aliases": ["n"]}]}
AVRO = dict(enumerate([PLAIN, EVENTS, PAYMENT, record_type(n="double"), record_type(id="long"), ALIASED], 1))
PROTOBUF = {11: "userID", 12: "userId", 13: "customer"}
STOCK = {"type": "object", "properties": {"stock": {"type": "object", "additionalProperties": {"type": "integer"}}}}
ORDER = {"n": 1, "tags": {"a": 2}, "either": 3}
INVALID = b"\xff\xff"


def registered(number, value):
    if number in AVRO:
        return avro(AVRO[number], value, number)
    return b"\0" + number.to_bytes(4) + (bytes((0, 8, value)) if number in PROTOBUF else json.dumps(value).encode())


def connect(name, /, **defaults):
    fields = [{"type": "int32", "field": "id"}, {"type": "string", "field": "name"}]
    fields = [field | ({"default": defaults[field["field"]]} if defaults else {}) for field in fields]
    return {"schema": {"type": "struct", "fields": fields, "optional": False}, "payload": {"id": 1, "name": name}}


@dataclass
class Case:
    schema: str
    accepted: list
    """Values that both versions accept."""
    formerly_rejected: list
    """Pairs of a valid value that ecb4b499 rejects, and text that its row must contain."""
    key: bytes = b"key"


CASES = {
    "bytes": Case("bytes", [b"a", None], []),
    "text": Case("text", [b"a", None], []),
    "json": Case(
        "json",
        [{"price": 10, "to": {"city": "Ulm"}, "items": [{"n": 1}], "offset": 1, "key_json": 2}],
        [({"price": 10.5}, "10.5"), ({"to": "Rome"}, "Rome")],
    ),
    "connect": Case(
        "json", [connect("Ada")], [(connect("Bob", id=0, name=""), "Bob")], json.dumps(connect("key")).encode()
    ),
    "inline_json": Case(json.dumps(STOCK), [{"stock": {"a": 1}}], [({"stock": {"A": 4711}}, "4711")]),
    "inline_avro": Case(json.dumps(PLAIN), [avro(PLAIN, ORDER)], []),
    "json_map": Case(
        "registry", [registered(20, {"stock": {"a": 1}})], [(registered(20, {"stock": {"A": 4711}}), "4711")]
    ),
    "avro": Case(
        "registry", [registered(1, ORDER), None], [(registered(4, {"n": 1.5}), "1.5")], registered(5, {"id": 7})
    ),
    "avro_renamed": Case("registry", [registered(1, ORDER), registered(6, {"count": 4})], []),
    "avro_unions": Case(
        "registry",
        [registered(2, {"event": (kind, {"amount": 5})}) for kind in ("Deposit", "Withdrawal")],
        [(registered(3, {"payment": {"iban": "DE02"}}), "DE02")],
    ),
    "protobuf": Case("registry", [registered(11, 101)], [(registered(12, 102), "102")]),
    "protobuf_renamed": Case("registry", [registered(11, 101), registered(13, 103)], []),
}


@contextmanager
def filled_registry():
    with schema_registry() as registry:
        for number, schema in AVRO.items():
            registry.add(number, schema)
        for number, name in PROTOBUF.items():
            text = f'syntax = "proto3"; message Order {{ int32 {name} = 1; }}'
            registry.answers[f"/schemas/ids/{number}"] = {"schema": text, "schemaType": "PROTOBUF"}
        registry.add(20, STOCK, schemaType="JSON")
        yield registry


@pytest.fixture
def lake(tmp_path, monkeypatch, open_catalog, request):
    thaw("released-tables", tmp_path, monkeypatch)
    catalog, _ = open_catalog(str(tmp_path / getattr(request, "param", "ecb4b499")), {})
    with filled_registry() as registry:
        yield SimpleNamespace(catalog=catalog, url=registry.url)


def opened(lake, topic, settings):
    owner = Owner(cluster_id="here", topic_id=UUID(int=1), others=frozenset())
    config = effective({f"raylog.table.{name}": value for name, value in settings.items()})
    return TopicTables(lake.catalog, ("shop",), topic, owner, config, SchemaRegistry(HttpRegistry(lake.url)))


def rows_of(lake, topic):
    return {row["offset"]: row for row in lake.catalog.load_table(("shop", topic)).scan().to_arrow().to_pylist()}


def columns_of(lake, topic):
    schema = lake.catalog.load_table(("shop", topic)).schema()
    return {
        (
            id_,
            schema.find_column_name(id_),
            str(field.field_type) if field.field_type.is_primitive else type(field.field_type),
        )
        for id_, field in index_by_id(schema).items()
    }


def cells(value, path=()):
    """Return the path and value of each non-null leaf of a row, except for its offset and timestamp."""
    if isinstance(value, dict | list):
        items = value.items() if isinstance(value, dict) else enumerate(value)
        return {cell for name, item in items for cell in cells(item, (*path, name))}
    return set() if value is None or path in (("offset",), ("timestamp",)) else {(path, value)}


@pytest.mark.parametrize("topic", CASES)
def test_a_released_table_continues(lake, topic):
    """The release wrote the accepted values, and then the mixed ones. It crashed while it wrote those again, after its
    commit to the table of rejected records."""
    case = CASES[topic]
    settings = {"schema": case.schema, "partitioning": "month"}
    mixed = [*case.accepted, *(value for value, _ in case.formerly_rejected), INVALID]
    values = [*case.accepted, *mixed, *mixed]

    def produce(more):
        values.extend(more)
        return records(values).set_column(3, "key", pa.array([case.key] * len(values)))

    def rejected_values():
        rejected = offsets_in(lake.catalog, f"{topic}_rejected")
        assert sorted(offsets_in(lake.catalog, topic) + rejected) == [(0, offset) for offset in range(len(values))]
        return [values[offset] for _, offset in rejected]

    def upgrade(request):
        tables = opened(lake, topic, {**settings, "retry": str(request)})
        catch_up(tables, produce(mixed))
        assert tables.retry.run(lambda: True)
        assert rejected_values() == ([] if topic == "bytes" else [INVALID] * values.count(INVALID))
        replaced = {name: type_ for _, name, type_ in columns - columns_of(lake, topic)}
        assert replaced == ({"price": "long"} if topic == "json" else {})
        assert not replaced or {row["price"] for row in rows_of(lake, topic).values()} == {10, 10.5, None}
        for offset, row in rows_of(lake, topic).items():
            if values[offset] in case.accepted:
                assert cells(first_rows[values.index(values[offset])]) <= cells(row), "queries find what they found"
            assert all(text in str(cells(row)) for value, text in case.formerly_rejected if value == values[offset])

    columns, first_rows = columns_of(lake, topic), rows_of(lake, topic)
    assert [values[offset] for offset in sorted(first_rows)] == case.accepted + (
        mixed if topic == "bytes" else case.accepted
    )
    upgrade(1)
    upgrade(2)


@pytest.mark.parametrize("lake", ["f05950d1"], indirect=True)
def test_the_siblings_of_a_released_table_continue_and_are_reported(lake):
    """The release wrote the first two records."""
    settings = {"schema": json.dumps({"properties": {"amount": {"type": "number"}}})}
    log = records([{"amount": amount} for amount in (5.5, "unknown", "later", True)])
    tables = opened(lake, "payments", settings)
    assert [text for _, text, _ in lacking_columns(tables.main)] == [
        "'amount' lacks values that are in 'amount_string'."
    ]
    catch_up(tables, log)
    assert rows_of(lake, "payments")[2]["amount_string"] == "later"
    assert offsets_in(lake.catalog, "payments_rejected") == [(0, 3)]


@pytest.mark.parametrize("lake", ["f05950d1"], indirect=True)
def test_the_empty_arrays_that_a_released_mirror_lost_are_reported(lake):
    """The release wrote the first two records, in a round each."""
    settings = {"schema": "json", "mode": "upsert", "transform": "debezium"}
    log = records([{"op": "u", "after": {"id": 1, "tags": tags}} for tags in (["red"], [], [])])
    tables = opened(lake, "tags", settings)
    assert [text for _, text, _ in lacking_columns(tables.main)] == ["'tags' lacks values that are in '_other'."]
    catch_up(tables, log)
    assert [row["tags"] for row in rows_of(lake, "tags").values()] == [[]]
    assert not lacking_columns(tables.main)


@pytest.mark.parametrize("lake", ["f05950d1", "87bd816f"], indirect=True)
@pytest.mark.parametrize("mode", ["append", "upsert"])
def test_lower_case_columns_continue_after_a_release_that_did_not_know_them(lake, mode):
    """ced7c9f3 wrote the first record, and the earlier release the second."""

    def order(number, **more):
        return {"orderId": number, "orderid": -number, "shipTo": {"zipCode": number}, **more}

    topic, settings = f"lower_{mode}", {"schema": "json", "mode": mode}
    log = records([order(1), order(2, giftNote="a"), order(3, giftNote="b", isPaid=True)])
    log = log.set_column(3, "key", pa.array([b"1", b"2", b"3"]))
    assert sorted(rows_of(lake, topic)) == [0, 1]
    catch_up(opened(lake, topic, {**settings, "column.names": "lower"}), log)
    names = "orderid", "orderid_2", "shipto", "giftNote", "ispaid"
    assert [[row[name] for name in names] for _, row in sorted(rows_of(lake, topic).items())] == [
        [1, -1, {"zipcode": 1}, None, None],
        [2, -2, {"zipcode": 2}, "a", None],
        [3, -3, {"zipcode": 3}, "b", True],
    ]
