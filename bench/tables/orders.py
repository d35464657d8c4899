"""Seeded orders with 17 leaf fields, including a struct and a list, in each value format."""

import io
import json
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from random import Random
from typing import Any, Final, NamedTuple
from uuid import UUID

import fastavro
from confluent_kafka import Producer
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass

from raylog.registry.parser import SHARED_PARSER
from raylog.registry.schema import JSON, PROTOBUF, Resolved
from tests.harness.schema_registry import record_type, schema_registry

Order = dict[str, Any]

_STATUSES: Final = ["NEW", "PAID", "SHIPPED", "RETURNED"]
_WORDS: Final = ("please", "leave", "the", "parcel", "with", "a", "neighbour", "ring", "twice", "before", "noon")
_AVRO_SCHEMA: Final = record_type(
    order_id="string",
    customer_id="long",
    email="string",
    created_at={"type": "long", "logicalType": "timestamp-millis"},
    status={"type": "enum", "name": "Status", "symbols": _STATUSES},
    amount="double",
    currency="string",
    is_gift="boolean",
    coupon=["null", "string"],
    note="string",
    address=record_type("Address", street="string", city="string", postcode="string", country="string"),
    items={"type": "array", "items": record_type("Item", sku="string", quantity="int", price="double")},
)
_AVRO: Final = fastavro.parse_schema(_AVRO_SCHEMA)
_PROTO: Final = """
syntax = "proto3";
import "google/protobuf/timestamp.proto";
message Order {
  enum Status { NEW = 0; PAID = 1; SHIPPED = 2; RETURNED = 3; }
  message Address { string street = 1; string city = 2; string postcode = 3; string country = 4; }
  message Item { string sku = 1; int32 quantity = 2; double price = 3; }
  string order_id = 1;
  int64 customer_id = 2;
  string email = 3;
  google.protobuf.Timestamp created_at = 4;
  Status status = 5;
  double amount = 6;
  string currency = 7;
  bool is_gift = 8;
  optional string coupon = 9;
  string note = 10;
  Address address = 11;
  repeated Item items = 12;
}
"""
_FLUSH_RECORDS: Final = 50_000
_TIMEOUT_S: Final = 120


def orders(count: int) -> Iterator[Order]:
    rng = Random(1)
    for number in range(count):
        customer = rng.randrange(10**6)
        items = [
            {"sku": f"SKU-{rng.randrange(10**5)}", "quantity": rng.randint(1, 5), "price": rng.randrange(10**4) / 100}
            for _ in range(rng.randint(1, 5))
        ]
        yield {
            "order_id": str(UUID(int=rng.getrandbits(128))),
            "customer_id": customer,
            "email": f"customer{customer}@example.com",
            "created_at": 1_800_000_000_000 + 7 * number,
            "status": rng.choice(_STATUSES),
            "amount": round(sum(item["quantity"] * item["price"] for item in items), 2),
            "currency": rng.choice(("EUR", "USD", "GBP")),
            "is_gift": rng.random() < 0.1,
            "coupon": f"SAVE{rng.randrange(50)}" if rng.random() < 0.3 else None,
            "note": " ".join(rng.choices(_WORDS, k=10)),
            "address": {
                "street": f"{rng.randrange(1000)} Harbour Road",
                "city": f"City {rng.randrange(500)}",
                "postcode": f"{rng.randrange(10**5):05}",
                "country": rng.choice(("DE", "US", "GB")),
            },
            "items": items,
        }


def _json(order: Order) -> bytes:
    return json.dumps(order, separators=(",", ":")).encode()


def _with_map(order: Order) -> bytes:
    """Key the items by their SKU, as a JSON Schema's ``additionalProperties`` describes."""
    items = {item["sku"]: {"quantity": item["quantity"], "price": item["price"]} for item in order["items"]}
    return b"\0\0\0\0\4" + _json({**order, "items": items})


def _json_schema(value: Any) -> dict[str, Any]:
    if isinstance(value, dict):
        properties = {name: _json_schema(one) for name, one in value.items()}
        return {"type": "object", "properties": properties, "additionalProperties": False}
    if isinstance(value, list):
        return {"type": "array", "items": _json_schema(value[0])}
    return {"type": {int: "integer", float: "number", bool: "boolean"}.get(type(value), ["string", "null"])}


def _connect_schema(value: Any, name: str = "") -> dict[str, Any]:
    if isinstance(value, dict):
        fields = [{**_connect_schema(one, name), "optional": True, "field": name} for name, one in value.items()]
        return {"type": "struct", "fields": fields}
    if isinstance(value, list):
        return {"type": "array", "items": _connect_schema(value[0])}
    if name == "amount":
        return {"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}}
    if name == "created_at":
        return {"type": "int64", "name": "io.debezium.time.Timestamp"}
    return {"type": {int: "int64", float: "double", bool: "boolean"}.get(type(value), "string")}


_JSON_SCHEMA: Final = _json_schema(next(orders(1)))
_ITEM_MAP: Final = {"type": "object", "additionalProperties": _json_schema({"quantity": 1, "price": 1.0})}
_CONNECT_SCHEMA: Final = _json(_connect_schema(next(orders(1))))


def _connect(order: Order) -> bytes:
    amount = b64encode(round(order["amount"] * 100).to_bytes(3)).decode()
    return b'{"schema":%b,"payload":%b}' % (_CONNECT_SCHEMA, _json({**order, "amount": amount}))


def _avro(order: Order) -> bytes:
    fastavro.schemaless_writer(written := io.BytesIO(), _AVRO, order)
    return b"\0\0\0\0\1" + written.getvalue()


def _protobuf(order: Order) -> bytes:
    seconds, ms = divmod(order["created_at"], 1000)
    message = _message_class()(**{**order, "created_at": {"seconds": seconds, "nanos": ms * 10**6}})
    return b"\0\0\0\0\2\0" + message.SerializeToString()


@cache
def _message_class() -> Any:
    pool = DescriptorPool()
    for file in SHARED_PARSER.call("descriptors", Resolved(PROTOBUF, _PROTO)):
        pool.AddSerializedFile(file)
    return GetMessageClass(pool.FindMessageTypeByName("Order"))


class Format(NamedTuple):
    table_schema: str
    """The value of ``raylog.table.schema``."""
    encode: Callable[[Order], bytes]


FORMATS: Final[Mapping[str, Format]] = {
    "bytes": Format("bytes", _json),
    "JSON": Format("json", _json),
    "JSON_schema": Format(json.dumps(_JSON_SCHEMA), _json),
    "JSON_registry": Format("registry", lambda order: b"\0\0\0\0\3" + _json(order)),
    "JSON_map": Format("registry", _with_map),
    "JSON_Connect": Format("json", _connect),
    "Avro": Format("registry", _avro),
    "Protobuf": Format("registry", _protobuf),
}


@contextmanager
def registry_url() -> Iterator[str]:
    """Serve the orders' schemas on a loopback port."""
    with schema_registry() as registry:
        registry.add(1, _AVRO_SCHEMA)
        registry.answers["/schemas/ids/2"] = {"schema": _PROTO, "schemaType": PROTOBUF}
        with_map = {**_JSON_SCHEMA, "properties": {**_JSON_SCHEMA["properties"], "items": _ITEM_MAP}}
        for number, schema in ((3, _JSON_SCHEMA), (4, with_map)):
            registry.answers[f"/schemas/ids/{number}"] = {"schema": json.dumps(schema), "schemaType": JSON}
        yield registry.url


def produce(bootstrap: str, topic: str, values: Iterable[bytes]) -> int:
    """Produce the values with unique keys, and return their total size in bytes."""
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "linger.ms": 100})
    size_bytes = 0
    for number, value in enumerate(values, 1):
        producer.produce(topic, value, b"order-%d" % number)
        size_bytes += len(value)
        if number % _FLUSH_RECORDS == 0:
            producer.flush(_TIMEOUT_S)
    assert not producer.flush(_TIMEOUT_S), f"The records of '{topic}' were not acknowledged."
    return size_bytes
