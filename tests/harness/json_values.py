"""Generates JSON values, JSON Schemas and Kafka Connect envelopes."""

import json
from functools import partial

from raylog.registry.schema import JSON
from tests.harness.schema_histories import NAMES, similar_samples

_NAMES = [*NAMES, "", "a.b", "_value", "schema", "payload", "é", "a\0"]
_INTEGERS = [0, 1, -1, 2**31, 2**53, 2**53 + 1, 2**63 - 1, 2**63, -(2**63) - 1, 2**64, 2**64 + 1, 10**38, 10**38 + 1]
_SCALARS = [
    ({"type": "integer"}, _INTEGERS),
    ({"type": "integer", "format": "int32"}, [0, 1, 2**31]),
    ({"type": "number"}, [1, 1.5, 0.1, 2**53 + 1, 1e300]),
    ({"type": "boolean"}, [False, True]),
    ({"type": "string"}, ["", "1", "{}", "true", "\ud800", "\ud801"]),
    ({"type": "string", "format": "date"}, ["2024-02-29", "2026-02-29", "0000-01-01", "soon"]),
    (
        {"type": "string", "format": "date-time"},
        ["2026-01-01T10:00:00Z", "2026-01-01T10:00:00", "2016-12-31T23:59:60Z"],
    ),
    ({}, [1, "1", True, {}, [], [[]], [{}], [None], [1, "1"], [1, None], {"a": {}}, {"\ud800": 1}]),
    ({"$ref": "#"}, [{}, {"a": {"a": 1}}, {"b": [2]}]),
]


def envelope(schema, payload):
    return json.dumps({"schema": schema, "payload": payload}, separators=(",", ":")).encode()


def connect_struct(**fields):
    """Return a Connect schema. A field is a schema, or the name of a primitive type."""
    types = {name: {"type": one} if isinstance(one, str) else one for name, one in fields.items()}
    return {"type": "struct", "fields": [{**one, "optional": True, "field": name} for name, one in types.items()]}


def json_history(rng, schemas):
    """Yield samples of several unrelated JSON Schemas. Some declare nothing, so that their values are plain JSON."""
    for _ in range(rng.randint(1, 4)):
        schema, make = _object(rng, 3) if rng.random() < 0.8 else _type(rng, 2)
        prefix = schemas.add(schema if rng.random() < 0.6 and "properties" in schema else {}, JSON)
        yield from similar_samples(rng, prefix, partial(_encoded, make))


def _encoded(make, choices):
    return json.dumps(make(choices), sort_keys=True).encode()


def _object(rng, depth):
    fields = {name: _type(rng, depth - 1) for name in rng.sample(_NAMES, rng.randint(1, 4))}
    properties = {name: schema for name, (schema, _) in fields.items()}
    parts = [{"properties": {name: schema}} for name, schema in properties.items()]
    schema = {"type": "object", **rng.choice([{"properties": properties}, {"properties": {}, "allOf": parts}])}
    return schema, lambda choices: {name: make(choices) for name, (_, make) in fields.items() if choices.pick(range(4))}


def _type(rng, depth):
    """Return a JSON Schema, and a function that makes a value for it from ``Choices``."""
    kind = rng.choice(["scalar", "scalar", "text", "object", "array", "map", "union"][: 7 if depth > 0 else 3])
    if kind == "scalar":
        schema, values = rng.choice(_SCALARS)
        return schema, lambda choices: choices.pick(values)
    if kind == "text":
        return {"type": "string"}, lambda choices: choices.text()
    if kind == "object":
        return _object(rng, depth)
    schema, make = _type(rng, depth - 1)
    if kind == "array":
        return {"type": "array", "items": schema}, lambda choices: [
            make(choices) for _ in range(choices.pick(range(3)))
        ]
    if kind == "map":
        schema = rng.choice([{"additionalProperties": schema}, {"patternProperties": {"^.": schema}}])
        return {"type": "object", **schema}, lambda choices: {
            key: make(choices) for key in choices.pick(["", "a", "Aa"])
        }
    other, make_other = _type(rng, depth - 1)
    return {rng.choice(["anyOf", "oneOf"]): [schema, other]}, lambda choices: choices.pick([make, make_other])(choices)
