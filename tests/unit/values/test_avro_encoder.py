"""Encoding JSON as Avro: what the console displays can be produced again, and errors name their field."""

import json
from decimal import Decimal

import pytest

from raylog.model.errors import InvalidError
from raylog.registry.schema import AVRO, Resolved
from raylog.values.avro_encoder import encode_avro
from raylog.values.registered import registered_schema


def record(name, **fields):
    return {"type": "record", "name": name, "fields": [{"name": key, "type": type_} for key, type_ in fields.items()]}


def logical(type_, name, /, **more):
    return {"type": type_, "logicalType": name, **more}


PRICE = logical("bytes", "decimal", precision=4, scale=2)
COLOUR = {"type": "enum", "name": "shop.Colour", "symbols": ["RED", "BLUE"]}
EVENTS = [record("Opened", id="int"), record("Closed", id="int")]


def encode(type_, text, *imports):
    schema = Resolved(AVRO, json.dumps(type_), tuple(("", json.dumps(each)) for each in imports))
    return schema, encode_avro(schema, json.loads(text, parse_float=Decimal))


@pytest.mark.parametrize(
    ("type_", "text"),
    [
        ("long", "-9223372036854775808"),
        ("bytes", '"AP8="'),
        (["null", "double", "long"], "4611686018427387914"),
        (["float", "double"], "0.1"),
        (["bytes", "string"], '"é"'),
        ("double", '"-inf"'),
        (["null", PRICE], '"-12.80"'),
        (logical("fixed", "decimal", name="F", size=16, precision=38, scale=0), f'"{"9" * 38}"'),
        (logical("int", "date"), '"1969-12-31"'),
        (["null", logical("long", "timestamp-micros")], '"2030-01-31T12:00:00.000001+00:00"'),
        (logical("long", "local-timestamp-millis"), '"2030-01-31T12:00:00"'),
        ({"type": "map", "values": {"type": "array", "items": ["null", COLOUR]}}, '{"a": ["BLUE", null]}'),
        (record("shop.Node", next=["null", "Node"]), '{"next": {"next": null}}'),
        ([record("A", x="int"), record("B", y="int")], '{"y": 1}'),
    ],
)
def test_displayed_json_is_encoded_unchanged(type_, text):
    schema, data = encode(type_, text)
    assert registered_schema(schema).to_json(data, 0) == text


def test_references_defaults_and_named_branches():
    assert encode(["null", "shop.Colour"], '"BLUE"', COLOUR)[1] == b"\2\2"
    assert encode(EVENTS, '{"Closed": {"id": 1}}')[1] == b"\2\2"
    fields = [
        {"name": "a", "type": PRICE, "default": "\xff"},
        {"name": "b", "type": ["double", "long"], "default": 0},
    ]
    assert encode(record("R") | {"fields": fields}, "{}")[1] == b"\2\xff\0" + bytes(8)


@pytest.mark.parametrize(
    ("type_", "text", "complaint"),
    [
        ("long", str(1 << 63), "'f' must be a 64-bit integer"),
        ("int", "true", "'f' must be a 32-bit integer"),
        ("long", "1.5", "'f' must be a 64-bit integer"),
        ("float", "1e39", "'f' must be a 32-bit floating-point number"),
        ("double", "1e999", "'f' must be a number"),
        ("bytes", '"é"', "'f' must be a base64 string"),
        (PRICE, "1.005", "'f' must be a decimal of at most 4 digits"),
        (PRICE, '"1e999999999"', "'f' must be a decimal"),
        (PRICE, "[]", "'f' must be a decimal"),
        (logical("string", "uuid"), '"x"', "'f' must be a string (uuid)"),
        (logical("long", "timestamp-millis"), '"2030-01-31T12:00:00"', "'f' must be a timestamp-millis such as"),
        (["null", COLOUR], '"GREEN"', "'f' must be null or one of RED, BLUE"),
        ({"type": "array", "items": ["null", record("I", n="int")]}, "[null, {}]", "'f[1].n' is missing"),
        (record("I", n="int"), '{"n": 1, "m": 2}', "'f.m' is not in the schema"),
        (EVENTS, '{"id": 1}', "'f' fits Opened and Closed"),
        (record("A", n=["int", "A", record("B", n=["int", "A", "B"])]), '{"n":' * 60 + '""' + "}" * 60, "n.n' must be"),
    ],
)
def test_an_invalid_field_is_named(type_, text, complaint):
    with pytest.raises(InvalidError) as raised:
        encode(record("Outer", f=type_), f'{{"f": {text}}}')
    assert complaint in str(raised.value)
