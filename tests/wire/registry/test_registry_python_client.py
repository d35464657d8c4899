"""confluent-kafka-python's registry client and serializers, and ``raylog consume`` on the records that they write."""

import json
from contextlib import closing
from importlib.resources import files
from typing import Any, NamedTuple

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    SchemaRegistryError,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import json_format, message_factory
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from grpc_tools import protoc

from tests.harness.command import run_command
from tests.harness.schema_registry import record_type

pytestmark = pytest.mark.long

ORDER = {"count": 3, "customer": {"name": "Zoë"}, "stock": {"nails": 5}}
LOOK_UP = {"auto.register.schemas": False}
LATEST = {**LOOK_UP, "use.latest.version": True}
IN_HEADER = {"schema.id.serializer": header_schema_id_serializer}
CUSTOMER_PROTO = 'syntax = "proto3"; package people; message Customer { string name = 1; }'
ORDER_PROTO = """syntax = "proto3"; package shop;
    import "people/customer.proto"; import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";
    message First {}
    message Order {
      %s count = 1; people.Customer customer = 2;
      map<string, int32> stock = 3;  // its entry type shifts the index of Gift
      message Gift {
        google.protobuf.Timestamp at = 1; oneof kind { google.protobuf.StringValue card = 2; Wrap wrap = 3; }
      }
      enum Wrap { NONE = 0; PAPER = 1; } %s
    }"""


class Version(NamedTuple):
    """One version of the schema of orders, as an application has it."""

    serializer: Any
    """Creates a serializer from its settings."""
    deserializer: Any
    to_value: Any = dict


@pytest.fixture
def client(registry):
    """Returns a client with empty caches, so that its calls reach the registry."""
    with SchemaRegistryClient({"url": registry.url, "timeout": 90}) as connected:

        def without_caches():
            connected.clear_caches()
            return connected

        yield without_caches


@pytest.fixture
def avro_version(client):
    def version(*, has_note=False, is_incompatible=False):
        client().register_schema("customer.avsc", Schema(json.dumps(record_type("people.Customer", name="string"))))
        count = "string" if is_incompatible else "int"
        order = record_type(
            "shop.Order", count=count, customer="people.Customer", stock={"type": "map", "values": "int"}
        )
        order["fields"] += [{"name": "note", "type": "string", "default": ""}] if has_note else []
        schema = Schema(json.dumps(order), "AVRO", [SchemaReference("people.Customer", "customer.avsc", 1)])
        return Version(lambda conf: AvroSerializer(client(), schema, conf=conf), AvroDeserializer(client(), schema))

    return version


@pytest.fixture
def json_version(client):
    def closed(title, properties):
        return json.dumps({"title": title, "type": "object", "properties": properties, "additionalProperties": False})

    def version(*, has_note=False, is_incompatible=False):
        client().register_schema("customer.json", Schema(closed("Customer", {"name": {"type": "string"}}), "JSON"))
        properties = {
            "count": {"type": "string" if is_incompatible else "integer"},
            "customer": {"$ref": "customer.json"},
            "stock": {"type": "object", "additionalProperties": {"type": "integer"}},
            **({"note": {"type": "string"}} if has_note else {}),
        }
        schema = Schema(closed("Order", properties), "JSON", [SchemaReference("customer.json", "customer.json", 1)])
        deserializer = JSONDeserializer(schema, schema_registry_client=client())
        return Version(lambda conf: JSONSerializer(schema, client(), conf=conf), deserializer)

    return version


@pytest.fixture
def protobuf_version(client, tmp_path):
    (tmp_path / "people").mkdir()
    (tmp_path / "people/customer.proto").write_text(CUSTOMER_PROTO)

    def version(*, has_note=False, is_incompatible=False, message="shop.Order"):
        text = ORDER_PROTO % ("string" if is_incompatible else "int32", "optional string note = 7;" if has_note else "")
        (tmp_path / "order.proto").write_text(text)
        options = (f"-I{tmp_path}", f"-I{files('grpc_tools') / '_proto'}", f"-o{tmp_path / 'set'}", "--include_imports")
        assert protoc.main(["protoc", *options, "order.proto"]) == 0
        classes = message_factory.GetMessages(FileDescriptorSet.FromString((tmp_path / "set").read_bytes()).file)
        order = message_factory.GetMessageClass(
            classes["shop.Order"].DESCRIPTOR.file.pool.FindMessageTypeByName(message)
        )
        return Version(
            lambda conf: ProtobufSerializer(order, client(), conf),
            ProtobufDeserializer(order, schema_registry_client=client()),
            lambda fields: json_format.ParseDict(fields, order()),
        )

    return version


@pytest.fixture(params=["avro", "json", "protobuf"])
def version(request):
    return request.getfixturevalue(f"{request.param}_version")


@pytest.fixture
def produce(registry, name):
    """Produces a record that has the fields as both its key and its value."""
    producer = Producer({"bootstrap.servers": registry.cluster.bootstrap, "log_level": 0})
    producer.list_topics(name, 60)

    def send(version, fields, settings=None):
        headers, errors = [], []
        key, value = (
            version.serializer(settings)(version.to_value(fields), SerializationContext(name, part, headers))
            for part in (MessageField.KEY, MessageField.VALUE)
        )
        producer.produce(name, value, key, partition=0, headers=headers, on_delivery=lambda e, _: errors.append(e))
        producer.flush(60)
        assert errors == [None]

    return send


@pytest.fixture
def consume(registry, name, client):
    def read(count):
        client()
        settings = {"bootstrap.servers": registry.cluster.bootstrap, "group.id": name, "enable.auto.commit": False}
        with closing(Consumer({**settings, "log_level": 0})) as consumer:
            consumer.assign([TopicPartition(name, 0, OFFSET_BEGINNING)])
            return consumer.consume(count, 60)

    return read


@pytest.fixture
def raylog_consume(registry, name, capfdbinary, monkeypatch):
    monkeypatch.setenv("RAYLOG_BOOTSTRAP_SERVER", registry.cluster.bootstrap)
    return lambda count, *options: run_command(
        capfdbinary, "consume", name, "--from-beginning", "--max", str(count), *options
    )


def deserialized(version, record):
    return version.deserializer(
        record.value(), SerializationContext(record.topic(), MessageField.VALUE, record.headers())
    )


def test_the_client_and_the_command_decode_records_with_references(version, produce, consume, raylog_consume):
    first = version()
    for settings in ({}, LOOK_UP, LATEST, IN_HEADER):
        produce(first, ORDER, settings)
    records = consume(4)
    assert [deserialized(first, record) for record in records] == [first.to_value(ORDER)] * 4
    assert records[0].value() == records[1].value() == records[2].value()
    assert dict(records[3].headers()).keys() == {"__key_schema_id", "__value_schema_id"}

    assert raylog_consume(4) == b"".join(record.value() + b"\n" for record in records)
    lines = raylog_consume(4, "--decode", "--format", r"%k\n%s\n").splitlines()
    assert [json.loads(line) for line in lines] == [ORDER] * 8
    printed = [json.loads(line) for line in raylog_consume(4, "--json").splitlines()]
    assert [(each["key_decoded"], each["value_decoded"]) for each in printed] == [(ORDER, ORDER)] * 4
    assert printed[0]["value_schema_id"] == int.from_bytes(records[0].value()[1:5])


def test_a_schema_evolves_and_an_incompatible_one_is_refused(version, produce, consume, client, name):
    first, second, with_note = version(), version(has_note=True), {**ORDER, "note": "urgent"}
    produce(first, ORDER)
    produce(second, with_note)
    with pytest.raises(SchemaRegistryError) as refusal:
        produce(version(has_note=True, is_incompatible=True), {**with_note, "count": "three"})
    assert (refusal.value.http_status_code, refusal.value.error_code) == (409, 40901)
    produce(first, ORDER, LATEST)

    records = consume(3)
    old = {**ORDER, "note": ""} if isinstance(second.deserializer, AvroDeserializer) else ORDER
    assert [deserialized(second, each) for each in records] == [second.to_value(each) for each in (old, with_note, old)]
    assert client().get_versions(f"{name}-value") == [1, 2]
    ids = [client().get_version(f"{name}-value", number).schema_id for number in (1, 2, 2)]
    assert [int.from_bytes(record.value()[1:5]) for record in records] == ids


def test_a_serializer_and_a_deserializer_share_a_clients_cache(version, name):
    first, context = version(), SerializationContext(name, MessageField.VALUE)
    for settings in ({}, LOOK_UP, LATEST):
        data = first.serializer(settings)(first.to_value(ORDER), context)
        assert first.deserializer(data, context) == first.to_value(ORDER), settings


def test_a_nested_message_with_well_known_types_is_decoded(protobuf_version, produce, consume, raylog_consume):
    first, gift = protobuf_version(message="shop.Order.Gift"), {"at": "2026-01-02T03:04:05Z", "card": "For you"}
    produce(first, gift)
    assert deserialized(first, *consume(1)) == first.to_value(gift)
    assert json.loads(raylog_consume(1, "--decode")) == gift


def test_a_protobuf_descriptor_and_its_source_text_have_one_id(protobuf_version, produce, client, name):
    produce(protobuf_version(), ORDER)
    registered = client().get_latest_version(f"{name}-value")
    source = Schema(ORDER_PROTO % ("int32", ""), "PROTOBUF", registered.schema.references)
    assert client().register_schema(name, source) == registered.schema_id


def test_the_client_manages_versions_and_settings(client, name):
    wide, narrow = (Schema(json.dumps(record_type(name, a=kind))) for kind in ("long", "int"))
    first = client().register_schema_full_response(name, wide, normalize_schemas=True)
    assert client().lookup_schema(name, wide).schema_id == first.schema_id
    assert client().get_schema(first.schema_id) == client().get_schema_by_guid(first.guid)
    assert client().get_subjects_by_schema_id(first.schema_id) == client().get_subjects(subject_prefix=name) == [name]
    assert not client().test_compatibility(name, narrow)
    client().set_compatibility(name, "FORWARD")
    assert (client().get_compatibility(name), client().get_compatibility()) == ("FORWARD", "BACKWARD")
    assert client().test_compatibility_all_versions(name, narrow)
    client().register_schema(name, narrow)
    assert client().update_mode(name, "READONLY") == client().get_mode(name) == "READONLY"
    client().delete_mode(name)
    assert client().delete_version(name, 2) == 2
    assert client().delete_subject(name) == [1]
    assert client().delete_subject(name, permanent=True) == [1, 2]
    assert name not in client().get_subjects(deleted=True)
