"""Generates random histories of Avro and Protobuf schemas, with records of each version.

The histories are those that the registry accepts with the compatibility level NONE, which include all others.
"""

import json
import struct
from functools import partial
from itertools import count
from random import Random
from typing import NamedTuple

from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass

from raylog.registry.formats import worker
from raylog.registry.schema import AVRO, PROTOBUF, Resolved, Schema
from raylog.values.schema_registry import SchemaRegistry

NAMES = ["a", "A", "b", "a_2", "a_string", "a_union", "offset", "value", "value_value", "element", "_other", "_file"]


class Schemas:
    """A registry in memory, which validates schemas as the built-in one does."""

    def __init__(self):
        self._schemas = []
        self.registry = SchemaRegistry(self)

    def add(self, schema, kind=AVRO):
        """Register a schema, and return the prefix of its records, without Protobuf's message indexes."""
        given = Resolved(kind, schema if isinstance(schema, str) and kind != AVRO else json.dumps(schema))
        worker.check_new(given)
        self._schemas.append(Schema(kind, worker.canonical(given)))
        return b"\0" + len(self._schemas).to_bytes(4)

    def by_id(self, number):
        return "orders-value", self._schemas[number - 1]

    def ids_of(self, subject):
        return set(range(1, len(self._schemas) + 1)) if subject.endswith("-value") else set()

    def version(self, subject, number):
        return self._schemas[number - 1]


class Sample(NamedTuple):
    value: bytes
    version: bytes
    """Two samples of one version with different values must have different rows."""
    texts: tuple[str, ...] = ()
    """Strings and numbers of the record, which its row must contain."""
    tracer: str = ""
    """The value of a field that keeps its identity through all renamings, and so must stay in one column."""


class Choices:
    """Makes the random choices for one record. Those with the same seed differ only from the ``flip``-th choice."""

    def __init__(self, seed, flip):
        self._rng, self._flip = Random(seed), flip
        self.made = 0
        self.texts = []

    def pick(self, options):
        self.made += 1
        return options[(self._rng.getrandbits(16) + (self.made == self._flip)) % len(options)]

    def text(self):
        self.texts.append(self.pick(["", "{}", "1", f"text{self.made}", f"other{self.made}"]))
        return self.texts[-1]


def similar_samples(rng, prefix, encode, tracer=""):
    """Yield groups of records that differ in a single choice, because those are the hardest to tell apart."""
    for _ in range(3):
        seed, flip = rng.random(), 0
        for _ in range(5):
            choices = Choices(seed, flip)
            yield Sample(prefix + encode(choices), prefix, tuple(choices.texts), tracer)
            flip = rng.randint(0, choices.made)


def varint(number):
    rest, found = (number << 1) ^ (number >> 63), bytearray()
    while rest > 127:
        found.append(rest & 127 | 128)
        rest >>= 7
    return bytes([*found, rest])


def sized(data):
    return varint(len(data)) + data


INTS = [0, 1, -1, 2**24, 2**24 + 1, 2**31 - 1, -(2**31)]
LONGS = [*INTS, 2**53, 2**53 + 1, 2**63 - 2, 2**63 - 1, -(2**63)]
FLOATS = [0.0, 1.0, 1.5, 2.0**31, 2.0**63, float("inf"), float("nan")]
DOUBLES = [*FLOATS, 0.1, 0.1 + 2**-56, 1e300]
BYTES = [b"", b"a", b"\xfe", b"\xff"]
_DIGITS = [0, 1, -1, 100, 101, 10**9, 10**38 - 1, 10**38, 10**38 + 1, -(10**80)]
_TIMES = [f"{zone}timestamp-{unit}" for zone in ("", "local-") for unit in ("millis", "micros", "nanos")]
_AVRO_SCALARS = [
    *({"type": kind} for kind in ("null", "boolean", "int", "long", "float", "double", "bytes", "string") * 3),
    *({"type": "int", "logicalType": name} for name in ("date", "time-millis")),
    *({"type": "long", "logicalType": name} for name in ("time-micros", "unknown", *_TIMES)),
    {"type": "string", "logicalType": "uuid"},
    *(
        {"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale}
        for precision, scale in ((4, 2), (12, 2), (12, 4), (38, 38), (64, 0), (64, 50))
    ),
    {"type": "enum", "symbols": ["X", "Y"]},
    *({"type": "fixed", "size": size} for size in (0, 1, 2)),
    {"type": "fixed", "size": 12, "logicalType": "duration"},
    {"type": "fixed", "size": 16, "logicalType": "uuid"},
    {"type": "fixed", "size": 2, "logicalType": "decimal", "precision": 3, "scale": 2},
]


class _AvroTypes:
    def __init__(self, rng):
        self._rng = rng
        self._numbers = count()

    def new(self, depth):
        kind = self._rng.choice(["scalar"] * (2 + 3 * depth) + ["record", "array", "map", "union", "optional"])
        if kind == "record":
            return self.record(depth, self._rng.randrange(4))
        if kind in ("array", "map"):
            return {"type": kind, "items" if kind == "array" else "values": self.new(depth + 1)}
        if kind == "union":
            return _union(self.new(depth) for _ in range(3))
        if kind == "optional":
            return _union([{"type": "null"}, self.new(depth)])
        scalar = self._rng.choice(_AVRO_SCALARS)
        return {**scalar, "name": self._name()} if scalar["type"] in ("enum", "fixed") else scalar

    def record(self, depth, size):
        name = self._name()
        fields = [{"name": one, "type": self.new(depth + 1)} for one in self._rng.sample(NAMES, size)]
        if self._rng.random() < 0.15:
            fields.append({"name": "next", "type": [{"type": "null"}, name]})
        return {"type": "record", "name": name, "fields": fields}

    def _name(self):
        return f"space{next(self._numbers)}.{self._rng.choice('TtU')}"

    def changed(self, schema, depth):
        rng = self._rng
        if rng.random() < 0.3:
            return _union([schema, self.new(depth)]) if rng.random() < 0.4 else self.new(depth)
        if isinstance(schema, list):
            return rng.choice(schema) if rng.random() < 0.3 else _union(self.changed(one, depth) for one in schema)
        if schema["type"] == "record":
            return self.changed_record(schema, depth)
        return {key: self.changed(one, depth + 1) if key in ("items", "values") else one for key, one in schema.items()}

    def changed_record(self, schema, depth):
        rng = self._rng
        fields = [dict(one) for one in schema["fields"] if rng.random() < 0.9]
        for field in (free := [one for one in fields if one["name"] != "next"]):
            field["type"] = self.changed(field["type"], depth + 1)
            if rng.random() < 0.2:
                old, new = field["name"], rng.choice(NAMES)
                for other in free:
                    if other["name"] == new:
                        other.update(name=old, aliases=[new])
                field.update(name=new, aliases=[old])
            elif rng.random() < 0.2:
                field.pop("aliases", None)
        if (name := rng.choice(NAMES)) not in [one["name"] for one in fields]:
            fields.append({"name": name, "type": self.new(depth + 1)})
        return {**schema, "fields": rng.sample(fields, len(fields))}


def _union(types):
    branches = [one for type_ in types for one in (type_ if isinstance(type_, list) else [type_])]
    return list({one.get("name", one["type"]): one for one in branches}.values())


def _avro_value(schema, choices, parent=None):
    """Encode a value by hand, because libraries refuse values that are out of range, and choose a union's branch."""
    if isinstance(schema, list):
        branch = choices.pick(range(len(schema))) if choices.made < 200 else 0
        return varint(branch) + _avro_value(schema[branch], choices, parent)
    schema = parent if isinstance(schema, str) else schema
    if schema["type"] == "record":
        return b"".join(_avro_value(field["type"], choices, schema) for field in schema["fields"])
    if schema["type"] in ("array", "map"):
        keys = choices.pick([[], [b"k"], [b"K"], [b"k", b"l"]])
        inner = schema.get("items", schema.get("values"))
        items = [(sized(key) if "values" in schema else b"") + _avro_value(inner, choices) for key in keys]
        return (varint(len(items)) if items else b"") + b"".join(items) + b"\0"
    if schema["type"] == "bytes" and "precision" in schema:
        digits = choices.pick(_DIGITS)
        return sized(digits.to_bytes(digits.bit_length() // 8 + 1, signed=True))
    return {
        "null": lambda: b"",
        "boolean": lambda: choices.pick([b"\0", b"\1"]),
        "int": lambda: varint(choices.pick(INTS)),
        "long": lambda: varint(choices.pick(LONGS)),
        "float": lambda: struct.pack("<f", choices.pick(FLOATS)),
        "double": lambda: struct.pack("<d", choices.pick(DOUBLES)),
        "bytes": lambda: sized(choices.pick(BYTES)),
        "string": lambda: sized(choices.text().encode()),
        "enum": lambda: varint(choices.pick(range(len(schema["symbols"])))),
        "fixed": lambda: choices.pick(BYTES[1:]) * schema["size"],
    }[schema["type"]]()


def avro_history(rng, schemas):
    types = _AvroTypes(rng)
    record, names = types.record(0, rng.randint(1, 5)), []
    for version in range(rng.randint(2, 5)):
        type_ = {"type": "enum", "name": "Tracer", "symbols": ["avro_tracer"]}
        tracer = {"name": f"aliased{version}", "aliases": list(names), "type": type_}
        names.append(tracer["name"])
        schema = {**record, "fields": [tracer, *record["fields"]]}
        yield from similar_samples(rng, schemas.add(schema), partial(_avro_value, schema), "avro_tracer")
        record = types.changed_record(record, 0)
        if rng.random() < 0.3:
            other = types.new(0)
            yield from similar_samples(rng, schemas.add(other), partial(_avro_value, other))


_WELL_KNOWN = ("Timestamp", "Duration", "Any", "Empty", "Struct", "Value", "FieldMask", "UInt64Value", "StringValue")
_IMPORTS = ("timestamp", "duration", "any", "empty", "struct", "field_mask", "wrappers")
_MESSAGES = ("Order", "Line", "Note")
_PROTOBUF_TYPES = [
    *("int32", "sint64", "uint32", "uint64", "fixed64", "float", "double", "bool", "string", "bytes", "Kind"),
    *_MESSAGES * 2,
    *(f"google.protobuf.{name}" for name in _WELL_KNOWN),
]
_FORMS = ["%s", "%s", "optional %s", "repeated %s", "oneof", "map<string, %s>", "map<int32, %s>", "map<uint64, %s>"]
_PROTOBUF_NAMES = ["userID", "userId", "b", "b_2", "b_string", "offset", "value", "element", "_other"]


def _proto(messages, version):
    text = 'syntax = "proto3";' + "".join(f'import "google/protobuf/{name}.proto";' for name in _IMPORTS)
    for message, fields in messages.items():
        lines, choice = [f"string marker{version} = 99;"] if message == "Order" else [], []
        for number, (name, form, type_) in fields.items():
            if form == "oneof":
                choice.append(f"{type_} {name} = {number};")
            else:
                lines.append(f"{form % type_} {name} = {number};")
        lines += ["oneof choice {", *choice, "}"] if choice else []
        text += f"message {message} {{ {' '.join(lines)} }}"
    return text + "enum Kind { X = 0; Y = 1; }"


def message_class(text, name="Order"):
    pool = DescriptorPool()
    for file in worker.descriptors(Resolved(PROTOBUF, text)):
        pool.AddSerializedFile(file)
    return GetMessageClass(pool.FindMessageTypeByName(name))


def _scalar(field, choices):
    if field.type == field.TYPE_STRING:
        return choices.text()
    if field.name == "nanos":
        return choices.pick([0, 1, 2, 1000])
    if field.enum_type is not None:
        return choices.pick([0, 1, 7]) if field.enum_type.name == "Kind" else 0
    options = {
        field.CPPTYPE_INT32: INTS,
        field.CPPTYPE_INT64: [*LONGS, -62_135_596_800],
        field.CPPTYPE_UINT32: [0, 2**32 - 1],
        field.CPPTYPE_UINT64: [0, 2**64 - 2, 2**64 - 1],
        field.CPPTYPE_FLOAT: FLOATS,
        field.CPPTYPE_DOUBLE: DOUBLES,
        field.CPPTYPE_BOOL: [False, True],
    }
    return choices.pick(options.get(field.cpp_type, BYTES))


def _fill(message, choices, depth=0):
    message.SetInParent()
    chosen = {oneof: choices.pick(list(oneof.fields)) for oneof in message.DESCRIPTOR.oneofs}
    for field in message.DESCRIPTOR.fields:
        if chosen.get(field.containing_oneof, field) != field or field.number == 99:
            continue
        # A Value must have one of its fields.
        if message.DESCRIPTOR.name != "Value" and (depth > 2 or choices.pick([True, False, False])):
            continue
        target = getattr(message, field.name)
        if field.message_type is None and field.is_repeated:
            target.extend(_scalar(field, choices) for _ in range(choices.pick([1, 2])))
        elif field.message_type is None:
            setattr(message, field.name, _scalar(field, choices))
        elif field.message_type.GetOptions().map_entry:
            key, value = field.message_type.fields
            if value.message_type is None:
                target[_scalar(key, choices)] = _scalar(value, choices)
            else:
                _fill(target[_scalar(key, choices)], choices, depth + 1)
        else:
            _fill(target.add() if field.is_repeated else target, choices, depth + 1)


def _protobuf_value(new_message, index, choices):
    _fill(message := new_message(), choices)
    return (b"\2" + varint(index) if index else b"\0") + message.SerializeToString(deterministic=True)


def protobuf_history(rng, schemas):
    messages = {name: {} for name in _MESSAGES}
    for version in range(rng.randint(2, 4)):
        for fields in messages.values():
            for number in rng.sample(range(1, 6), rng.randrange(4)):
                fields[number] = ["", rng.choice(_FORMS), rng.choice(_PROTOBUF_TYPES)]
            fields.pop(rng.randrange(9), None)
            for field, name in zip(fields.values(), rng.sample(_PROTOBUF_NAMES, len(fields)), strict=True):
                field[0] = name
        text = _proto(messages, version)
        prefix = schemas.add(text, PROTOBUF)
        order = partial(message_class(text), **{f"marker{version}": "protobuf_tracer"})
        yield from similar_samples(rng, prefix, partial(_protobuf_value, order, 0), "protobuf_tracer")
        for index in (1, 2) if rng.random() < 0.2 else ():
            other = message_class(text, _MESSAGES[index])
            yield from similar_samples(rng, prefix, partial(_protobuf_value, other, index))
