"""Tables, datasets and ``raylog schemas`` use the built-in registry, and an external one through its URL."""

import json
import pickle
from datetime import UTC, datetime
from decimal import Decimal

import pytest
from confluent_kafka import Producer
from google.protobuf import json_format
from google.protobuf.message_factory import GetMessageClass

from raylog.data.registered import Registered
from raylog.registry.formats.protobuf_format import descriptor
from raylog.registry.schema import PROTOBUF, Resolved
from raylog.tables.catalog import open_catalog
from raylog.values.schema_registry import kept_registry
from tests.harness.cluster import PATIENCE_S
from tests.harness.command import run_command
from tests.harness.schema_registry import avro, record_type
from tests.wire.test_data import Reads, rows
from tests.wire.test_tables import table, write_round

pytestmark = pytest.mark.long

AT = datetime(2026, 1, 2, tzinfo=UTC)
ORDER = {"amount": 5, "at": AT, "place": {"city": "Rome"}}
AS_JSON = {**ORDER, "at": "2026-01-02T00:00:00Z"}
PLACE_PROTO = 'syntax = "proto3"; message Place { string city = 1; }'
ORDER_PROTO = """syntax = "proto3"; import "place.proto"; import "google/protobuf/timestamp.proto";
import "google/protobuf/wrappers.proto";
message Unused { bool other = 1; }
message Order { int64 amount = 1; google.protobuf.Timestamp at = 2; Place place = 3; %s }"""


def register_with_place(registry, topic, kind, schema, place_name, place):
    registry.register(f"place-{kind}", place, schemaType=kind)
    references = [{"name": place_name, "subject": f"place-{kind}", "version": 1}]
    return b"\0" + registry.register(f"{topic}-value", schema, schemaType=kind, references=references).to_bytes(4)


def avro_value(registry, topic):
    place, at = record_type("Place", city="string"), {"type": "long", "logicalType": "timestamp-micros"}
    head = register_with_place(
        registry, topic, "AVRO", record_type(amount="long", at=at, place="Place"), "Place", place
    )
    return head + avro(record_type(amount="long", at=at, place=place), ORDER)


def protobuf_value(registry, topic, fields="", **more):
    head = register_with_place(registry, topic, PROTOBUF, ORDER_PROTO % fields, "place.proto", PLACE_PROTO)
    file = descriptor(Resolved(PROTOBUF, ORDER_PROTO % fields, (("place.proto", PLACE_PROTO),)))
    order = json_format.ParseDict(AS_JSON | more, GetMessageClass(file.message_types_by_name["Order"])())
    return head + b"\2\2" + order.SerializeToString()  # one index, that of the second message


def json_value(registry, topic, **more):
    fields = {"amount": {"type": "integer"}, "at": {"type": "string", "format": "date-time"}, "place": {"$ref": "p"}}
    place = {"type": "object", "properties": {"city": {"type": "string"}}}
    head = register_with_place(registry, topic, "JSON", {"type": "object", "properties": fields}, "p", place)
    return head + json.dumps(AS_JSON | more).encode()


def produce(registry, topic, *values):
    registry.cluster.create_topic(topic, 1, {"raylog.wal": "object", "raylog.table.schema": "registry"})
    producer = Producer({"bootstrap.servers": registry.cluster.bootstrap, "enable.idempotence": True})
    for value in values:
        producer.produce(topic, value)
    assert producer.flush(PATIENCE_S) == 0


def dataset_rows(registry, topic, url=None):
    reads = Reads(registry.cluster, topic)
    form = pickle.loads(pickle.dumps(Registered.of([topic], url, reads.cluster)))
    return rows(reads.source(values=form, misfits="drop", columns=["offset", "value"]))


@pytest.fixture
def catalog(tmp_path):
    with open_catalog(str(tmp_path), {})[0] as opened:
        yield opened


@pytest.mark.parametrize("is_external", [False, True])
@pytest.mark.parametrize("encode", [avro_value, protobuf_value, json_value])
def test_each_format_gives_the_same_columns(registry, name, catalog, encode, is_external):
    value, url = encode(registry, name), registry.url if is_external else None
    produce(registry, name, value, value[:-2], b"\0\0\0\x7f\0unknown id")
    assert dataset_rows(registry, name, url) == [{"offset": 0, **ORDER}]
    assert write_round(registry.cluster, catalog, name, registry=url and kept_registry(url)) == []
    assert [{field: row[field] for field in ORDER} for row in table(catalog, name)] == [ORDER]
    assert [row["offset"] for row in table(catalog, f"{name}_rejected")] == [1, 2]


def test_a_topic_may_mix_formats_and_gain_fields(registry, name, catalog):
    registry.put(f"/config/{name}-value", compatibility="NONE")
    produce(registry, name, avro_value(registry, name))
    write_round(registry.cluster, catalog, name)
    undeclared, fraction = json_value(registry, name, note="x"), json_value(registry, name, amount=1.5)
    fields = """uint64 big = 4; map<int32, string> names = 5; repeated Kind kinds = 6; enum Kind { A = 0; B = 1; }
        optional int32 unset = 7; int32 zero = 8; google.protobuf.BoolValue paid = 9; Order earlier = 10;"""
    more = {"big": str(2**64 - 1), "names": {"1": "a"}, "kinds": ["B", 7], "paid": False, "earlier": {"amount": 1}}
    produce(registry, name, protobuf_value(registry, name, fields, **more), fraction, None, undeclared)
    write_round(registry.cluster, catalog, name)
    expected = {
        "big": Decimal(2**64 - 1),
        "names": [(1, "a")],
        "kinds": ["B", "7"],
        "unset": None,
        "zero": 0,
        "paid": False,
    }
    in_table = table(catalog, name)
    assert in_table.pop(2)["amount_double"] == 1.5
    for found in (in_table, dataset_rows(registry, name)):
        assert [(row["offset"], row["amount"]) for row in found] == [(0, 5), (1, 5), (3, None), (4, 5)]
        assert {field: found[1][field] for field in expected} == expected
        assert json.loads(found[1]["earlier"])["amount"] == "1"
    assert table(catalog, name)[-1]["note"] == "x"


def test_the_command_registers_checks_shows_and_lists(registry, name, tmp_path, capfd, monkeypatch):
    def schemas(*arguments, fails=False):
        return run_command(capfd, "schemas", *arguments, fails=fails)

    monkeypatch.setenv("RAYLOG_REGISTRY", registry.url)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "place.proto").write_text(PLACE_PROTO, encoding="utf-8-sig")
    (tmp_path / "bad.proto").write_text(PLACE_PROTO.replace("string", "int32"))
    (tmp_path / "order.txt").write_text(ORDER_PROTO % "")
    number = json.loads(schemas("register", f"{name}/p", "place.proto", "--json"))["id"]
    deletion = ("topics", "delete", "_schemas", "--yes", "-b", registry.cluster.bootstrap)
    assert "The schema registry protects this topic" in run_command(capfd, *deletion, fails=True)
    assert "pass --type" in schemas("register", name, "order.txt", fails=True)
    assert "place.proto" in schemas("register", name, "order.txt", "--type", "protobuf", fails=True)
    schemas("register", name, "order.txt", "--type", "protobuf", "--reference", f"place.proto={name}/p:1")
    assert "is compatible" in schemas("check", f"{name}/p", "place.proto")
    assert schemas("check", f"{name}/p", "bad.proto", fails=True) == ""
    assert "Place.city is int32 in the reader" in schemas("register", f"{name}/p", "bad.proto", fails=True)
    assert "  string city = 1;\n" in schemas("show", f"{name}/p", "--version", "1")
    assert "raylog schemas list" in schemas("show", "none", fails=True)
    assert {"subject": f"{name}/p", "version": 1, "id": number, "type": PROTOBUF} in json.loads(
        schemas("list", "--json")
    )
