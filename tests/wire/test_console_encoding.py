"""Records that the console produces with a schema are read by confluent-kafka's deserialisers, and found again."""

import json
from datetime import UTC, datetime
from decimal import Decimal

import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass

from raylog.registry.formats import protobuf_format
from raylog.registry.schema import PROTOBUF, Resolved
from tests.harness.built_in_registry import running_registry
from tests.harness.console import Browser, running_console

pytestmark = pytest.mark.long

ID = 4611686018427387914
AVRO = {
    "type": "record",
    "name": "Order",
    "fields": [
        {"name": "id", "type": "long"},
        {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}},
        {"name": "at", "type": ["null", {"type": "long", "logicalType": "timestamp-millis"}], "default": None},
    ],
}
PROTO = """syntax = "proto2"; package shop;
message Order { required int64 id = 1; }
message Batch { map<string, int32> counts = 1; message Line { optional int64 id = 1; } }"""
USER = {"type": "object", "properties": {"name": {"type": "string", "pattern": "^[a-z]+$"}}, "required": ["name"]}
JSON = {"type": "object", "properties": {"id": {"type": "integer"}, "user": {"$ref": "user.json"}}}


@pytest.fixture(scope="module")
def console(tmp_path_factory):
    with (
        running_registry(tmp_path_factory.mktemp("cluster")) as registry,
        running_console(registry.cluster.bootstrap) as address,
        SchemaRegistryClient({"url": registry.url}) as client,
    ):
        registry.register("avro-key", '"string"')
        registry.register("avro-value", AVRO)
        registry.register("proto-value", PROTO, schemaType="PROTOBUF")
        registry.register("user", USER, schemaType="JSON")
        references = [{"name": "user.json", "subject": "user", "version": 1}]
        registry.register("json-value", JSON, schemaType="JSON", references=references)
        registry.register(":.other:number", '"long"')
        registry.register("secret", '"string"', ruleSet={"domainRules": [{"name": "hide", "type": "ENCRYPT"}]})
        browser = Browser(address)
        browser.session()
        for name in ("avro", "proto", "json", "empty"):
            browser.ask("POST", "/topics", {"name": name, "partitions": 1})
        yield browser, client


def produce(browser, topic, value, *, part="value", message=""):
    """Produce with the topic's subject, and return the stored bytes and the context for deserialising them."""
    body = {part: {"subject": f"{topic}-{part}", "json": json.dumps(value), "message": message}}
    offset = browser.ask("POST", f"/records/{topic}", body)["offset"]
    stored = browser.ask("GET", f"/records/{topic}/0/{offset}")[part]
    return bytes.fromhex(stored["hex"]), SerializationContext(topic, MessageField(part))


def assert_found_exactly(browser, topic, count):
    def found(**query):
        return sum(len(part["records"]) for part in browser.ask("GET", f"/records/{topic}", **query))

    assert found(text=ID) == found(where=f"id = {ID}") == count
    assert found(text=ID + 1) == found(where=f"id = {ID + 1}") == 0


def test_avro(console):
    browser, client = console
    read = AvroDeserializer(client)
    written = produce(browser, "avro", {"id": ID, "price": 12.5, "at": "2030-01-31T13:00:00+01:00"})
    assert read(*written) == {"id": ID, "price": Decimal("12.50"), "at": datetime(2030, 1, 31, 12, tzinfo=UTC)}
    assert read(*produce(browser, "avro", "ann", part="key")) == "ann"
    assert_found_exactly(browser, "avro", 1)


def test_protobuf(console):
    browser, client = console
    pool = DescriptorPool()
    for file in protobuf_format.compiled(Resolved(PROTOBUF, PROTO)):
        pool.Add(file)
    names = browser.ask("GET", "/records/proto/subject", subject="proto-value")["messages"]
    assert names == ["shop.Order", "shop.Batch", "shop.Batch.Line"]
    for name, indexes in (("", b"\0"), ("shop.Batch.Line", b"\4\2\2")):
        data, context = produce(browser, "proto", {"id": ID}, message=name)
        message_class = GetMessageClass(pool.FindMessageTypeByName(name or "shop.Order"))
        assert data[5:].startswith(indexes)
        assert ProtobufDeserializer(message_class, {}, client)(data, context).id == ID
    assert_found_exactly(browser, "proto", 2)


def test_json_schema(console):
    browser, client = console
    value = {"id": ID, "user": {"name": "ann"}}
    assert JSONDeserializer(None, schema_registry_client=client)(*produce(browser, "json", value)) == value
    assert_found_exactly(browser, "json", 1)


@pytest.mark.parametrize(
    ("subject", "text", "complaint"),
    [
        ("avro-value", '{"id": "x"}', "version 1 of 'avro-value': the field 'id' must be a 64-bit integer."),
        ("avro-value", '{"id": 1, "id": 2}', "the field 'id' appears twice."),
        ("avro-value", "{", "The value is not valid JSON: Expecting property name"),
        ("avro-value", '{"id": 1e9999999999999999999999}', "out of range"),
        ("avro-key", r'"\ud800"', "not valid JSON"),
        ("proto-value", "{}", "the field 'id' is missing."),
        ("proto-value", '{"id": 9223372036854775808}', "id field"),
        ("proto-value", '{"idd": 1}', 'no field named "idd"'),
        ("proto-value", "[]", "it must be an object."),
        ("json-value", '{"user": {"name": "A"}}', "in the field 'user.name', 'A' does not match"),
        ("json-value", '{"user": {}}', "in the field 'user', 'name' is a required property."),
        ("json-value", '{"id": NaN}', "NaN is not a JSON number."),
        pytest.param("json-value", "[" * 100_000, "nested too deeply", id="deep"),
        ("none", "1", "'none' not found"),
        (":.other:number", "1", "is in another context"),
        ("secret", '"a"', "has rules"),
        ("avro-value", None, "must be strings"),
    ],
)
def test_invalid_input_gets_one_sentence_and_produces_nothing(console, subject, text, complaint):
    browser, _ = console
    error = browser.ask("POST", "/records/empty", {"value": {"subject": subject, "json": text}}, fails=400)
    assert complaint in error
    assert "\n" not in error
    assert browser.ask("GET", "/records/empty")[0]["end"] == "0:0-0"
