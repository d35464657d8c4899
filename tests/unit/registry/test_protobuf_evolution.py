"""Protobuf verdicts. If the registry calls two schemas compatible, Google's library must read the writer's values with
the reader.

The deliberate exceptions follow Confluent's registry. ``test_a_deliberate_exception_is_accepted`` lists them, and the
generated values avoid them.
"""

import copy
from collections import Counter
from dataclasses import dataclass
from random import Random

import pytest
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message_factory import GetMessageClass

from raylog.registry.formats import protobuf_format, protobuf_rules
from raylog.registry.formats.worker import incompatibilities
from raylog.registry.schema import PROTOBUF, Resolved

PROTO2, PROTO3, EDITION = 'syntax = "proto2";', 'syntax = "proto3";', 'edition = "2023";'
DELIMITED = "features.message_encoding = DELIMITED"
NUMBERS = (
    "int32",
    "int64",
    "uint64",
    "bool",
    "Kind",
    "sint32",
    "sint64",
    "fixed32",
    "sfixed32",
    "fixed64",
    "float",
    "double",
)
MESSAGES = ("Root", "Part", "Weight")
TYPES = (*NUMBERS, "string", "bytes", "string", *MESSAGES, *MESSAGES)
PLACES = ("optional", "optional", "repeated", "required", "map", "first", "first", "second", "second")


@dataclass
class Field:
    type: str
    place: str
    """A label, ``map``, or the name of a oneof."""
    is_delimited: bool = False
    is_packed: bool = True


class Model:
    """A random schema, in which ``Weight`` is imported from another package."""

    def __init__(self, rng):
        self.header, self.package, self.is_delimited = rng.choice([PROTO2, PROTO3, EDITION]), "units.v1", False
        self.messages = {name: {} for name in MESSAGES}
        self.messages["Root"][9] = Field("Weight", "optional")
        for name in MESSAGES:
            self.messages[name] |= {number: self._field(rng, name) for number in rng.sample(range(1, 6), 4)}

    def mutate(self, rng):
        name = rng.choice(MESSAGES)
        fields = self.messages[name]
        number = rng.choice(list(fields))
        match rng.randrange(12):
            case 0:
                self.header = rng.choice([PROTO2, PROTO3, EDITION])
            case 1:
                self.package = "units.v2"
            case 2:
                self.is_delimited = not self.is_delimited
            case 3:
                for each in fields.values():
                    each.is_delimited, each.is_packed = rng.random() < 0.5, rng.random() < 0.5
            case 4:
                fields[rng.randint(1, 8)] = self._field(rng, name)
            case 5:
                del fields[number]
            case 6 | 7:
                fields[number].type = self._field(rng, name).type
            case 8:
                renamed = {"first": rng.choice(["second", "third"])}
                for each in fields.values():
                    each.place = renamed.get(each.place, each.place)
            case _:
                fields[number].place = rng.choice(PLACES)

    def resolved(self):
        start = self.header + (f"option {DELIMITED};" if self.is_delimited and self.header == EDITION else "")
        units = f"{start} package {self.package}; enum Kind {{ A = 0; B = 1; }} {self._message('Weight')}"
        text = f'{start} import "units.proto"; {self._message("Root")} {self._message("Part")}'
        return Resolved(PROTOBUF, text, (("units.proto", units),))

    def _field(self, rng, message):
        types = [each for each in TYPES if message != "Weight" or each not in ("Root", "Part")]
        return Field(rng.choice(types), rng.choice(PLACES))

    def _message(self, name):
        plain, oneofs = [], {}
        for number, field in self.messages[name].items():
            type_ = f".{self.package}.{field.type}" if field.type in ("Kind", "Weight") else field.type
            place, options = field.place, []
            if place == "required" and (self.header == PROTO3 or field.type in MESSAGES):
                place = "optional"
            if self.header == EDITION:
                options += [DELIMITED] * (field.is_delimited and field.type in MESSAGES and place != "map")
                options += ["features.field_presence = LEGACY_REQUIRED"] * (place == "required")
            elif place == "repeated" and field.type in NUMBERS:
                options.append(f"packed = {str(field.is_packed).lower()}")
            rest = f"f{number} = {number}{f' [{options[0]}]' if options else ''};"
            if place == "map":
                plain.append(f"map<string, {type_}> {rest}")
            elif place in ("optional", "required", "repeated"):
                plain.append(f"{place if place == 'repeated' or self.header != EDITION else ''} {type_} {rest}")
            else:
                oneofs.setdefault(place, []).append(f"{type_} {rest}")
        plain += [f"oneof {oneof} {{ {' '.join(members)} }}" for oneof, members in oneofs.items()]
        return f"message {name} {{ {' '.join(plain)} }}"


def is_map(field):
    return field.message_type is not None and field.message_type.GetOptions().map_entry


def scalar(field, rng):
    """Return a value that fits every type into which the field's may change."""
    values = {field.TYPE_STRING: "é", field.TYPE_BYTES: b"abc", field.TYPE_BOOL: True}
    return values.get(field.type, 1 if field.cpp_type != FieldDescriptor.CPPTYPE_DOUBLE else rng.random())


def fill(message, rng, depth):
    message.SetInParent()
    for field in rng.sample(list(message.DESCRIPTOR.fields), len(message.DESCRIPTOR.fields)):
        inner = field.message_type.fields_by_name["value"] if is_map(field) else field
        if not field.is_required and (rng.random() < 0.25 or (inner.message_type and not depth)):
            continue
        held = getattr(message, field.name)
        if inner.message_type:
            fill(held["key"] if is_map(field) else held.add() if field.is_repeated else held, rng, depth - 1)
        elif is_map(field):
            held["key"] = scalar(inner, rng)
        elif field.is_repeated:
            # A string that is no longer repeated keeps only its last value, so it gets no more than one.
            held.extend([scalar(field, rng)] * (1 if field.type in (field.TYPE_STRING, field.TYPE_BYTES) else 2))
        else:
            setattr(message, field.name, scalar(field, rng))
    return message


def values_of(message, number):
    field = message.DESCRIPTOR.fields_by_number[number]
    held = getattr(message, field.name)
    if field.is_repeated:
        found = list(held.values() if is_map(field) else held)
    else:
        found = [held] if message.HasField(field.name) else []
    return [each.encode() if isinstance(each, str) else each for each in found]


def assert_same(read, written):
    for number in set(read.DESCRIPTOR.fields_by_number) & set(written.DESCRIPTOR.fields_by_number):
        for got, sent in zip(values_of(read, number), values_of(written, number), strict=True):
            if hasattr(sent, "DESCRIPTOR"):
                assert_same(got, sent)
            else:
                assert got == sent


def verdicts(seed):
    """Generate a pair of schemas, check the registry's verdicts for both directions, and yield them."""
    rng = Random(seed)
    old = Model(rng)
    new = copy.deepcopy(old)
    for _ in range(rng.randint(1, 3)):
        new.mutate(rng)
    schemas = old.resolved(), new.resolved()
    files = [protobuf_format.descriptor(each) for each in schemas]
    for reader, writer in (files, files[::-1]):
        if protobuf_rules.incompatibilities(reader, writer):
            yield "incompatible"
            continue
        for name in ("Root", "Part") * 4:
            written = fill(GetMessageClass(writer.message_types_by_name[name])(), rng, 2)
            try:
                read = GetMessageClass(reader.message_types_by_name[name]).FromString(written.SerializeToString())
                assert read.IsInitialized()
                assert_same(read, written)
            except Exception as error:
                raise AssertionError(f"seed {seed}: {schemas}, {written}") from error
        yield "compatible"


@pytest.mark.parametrize("count", [10, pytest.param(400, marks=pytest.mark.long)])
def test_a_compatible_reader_gets_the_writers_values(count):
    found = Counter(verdict for seed in range(count) for verdict in verdicts(seed))
    assert min(found["compatible"], found["incompatible"]) > found.total() / 5, found


def message(fields, header=PROTO3):
    return Resolved(PROTOBUF, f"{header} message M {{ {fields} }}")


@pytest.mark.parametrize(
    ("old", "new"),
    [
        pytest.param("optional int64 a = 1;", "optional uint32 a = 1;", id="an integer may be truncated"),
        pytest.param("optional bytes a = 1;", "optional string a = 1;", id="bytes may not be UTF-8"),
        pytest.param("repeated string a = 1;", "optional string a = 1;", id="only the last string is kept"),
        pytest.param("repeated M a = 1;", "optional M a = 1;", id="repeated messages are merged"),
        pytest.param("optional int32 a = 1;", "optional E a = 1; enum E { X = 0; }", id="an enum may lack a value"),
        pytest.param("optional int32 a = 1;", "optional int32 a = 1 [default = 5];", id="a default may change"),
    ],
)
def test_a_deliberate_exception_is_accepted(old, new):
    assert incompatibilities(message(new, PROTO2), message(old, PROTO2)) == []


A, B, C = "string a = 1;", "string b = 2;", "string c = 3;"


@pytest.mark.parametrize(
    ("old", "new", "is_compatible"),
    [
        (f"oneof x {{ {A} {B} }}", f"oneof y {{ {A} {B} {C} }}", True),
        (f"oneof x {{ {A} {B} }}", f"oneof x {{ {A} }} {B}", True),
        (f"oneof x {{ {A} {B} }}", f"oneof x {{ {A} }} oneof y {{ {B} }}", True),
        (f"oneof x {{ {A} {B} }}", "", True),
        (f"optional {A}", "optional string a = 2;", True),
        (f"oneof x {{ {A} }} oneof y {{ {B} }}", f"oneof x {{ {A} {B} }}", False),
        (f"optional {A} optional {B}", f"oneof x {{ {A} {B} }}", False),
        (f"oneof x {{ {A} {B} }}", f"oneof y {{ {A} }}", False),
        (f"oneof x {{ {A} {B} }}", A, False),
        (f"oneof x {{ {A} }}", f"oneof x {{ {B} }}", False),
    ],
)
def test_oneofs_are_matched_by_their_field_numbers(old, new, is_compatible):
    assert (not incompatibilities(message(new), message(old))) == is_compatible


def test_a_message_keeps_its_encoding_however_that_is_declared():
    prefixed, on_field = message("M a = 1;", EDITION), message(f"M a = 1 [{DELIMITED}];", EDITION)
    on_file = message("M a = 1;", f"{EDITION} option {DELIMITED};")
    assert "the delimited message M in the reader" in incompatibilities(on_field, prefixed)[0]
    assert incompatibilities(prefixed, on_file)
    assert incompatibilities(on_field, on_file) == []
    group = message("optional group G = 1 {}", PROTO2)
    assert incompatibilities(message("G g = 1; message G {}", EDITION), group)
    assert incompatibilities(message(f"G g = 1 [{DELIMITED}]; message G {{}}", EDITION), group) == []


@pytest.mark.parametrize("how", ["", "public"])
def test_an_imported_message_may_move_to_another_package(how):
    def parcel(net, gross, v2_type="int32"):
        types = {"v1": "int32", "v2": v2_type}
        imports = [(v, f"{PROTO3} package {v}; message W {{ {types[v]} a = 1; }}") for v in sorted({net, gross})]
        header = PROTO3 + "".join(f'import {how} "{name}";' for name, _ in imports)
        return message(f"{net}.W net = 1; {gross}.W gross = 2;", header)._replace(imports=tuple(imports))

    assert incompatibilities(parcel("v2", "v2"), parcel("v1", "v1")) == []
    assert incompatibilities(parcel("v1", "v2", "string"), parcel("v1", "v1")) == [
        "The field v2.W.a is string in the reader, but int32 in the writer."
    ]


def test_no_field_may_become_required():
    assert incompatibilities(message(f"required {A}", PROTO2), message(f"optional {A}", PROTO2))


def test_extensions_are_compared_like_fields():
    old = message("extensions 5; extend M { optional int32 a = 5; }", PROTO2)
    assert incompatibilities(message("optional string a = 5;", PROTO2), old)
    assert incompatibilities(message("optional int64 a = 5;", PROTO2), old) == []
