"""A dataset reads older records as fastavro and protobuf read them with the latest schema."""

import io
import json
import pickle
from datetime import UTC, date, datetime
from decimal import Decimal
from itertools import count
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

import fastavro
import pyarrow as pa
import pytest
from google.protobuf import json_format
from google.protobuf.message_factory import GetMessageClass

from raylog.data.registered import Registered
from raylog.data.values import Values
from raylog.model.errors import InvalidError
from raylog.registry.formats.protobuf_format import descriptor
from raylog.registry.schema import AVRO, PROTOBUF, Resolved, Schema
from tests.harness.schema_registry import avro

MANY = 40
"""Enough records of one schema for the native decoders."""


class Source:
    """A registry whose ids count from 1. ``latest`` has each topic's latest id."""

    def __init__(self, schemas, latest):
        self.latest = latest
        self.schemas = [
            Schema(type=PROTOBUF, text=one) if isinstance(one, str) else Schema(type=AVRO, text=json.dumps(one))
            for one in schemas
        ]

    def by_id(self, id_):
        return "", self.schemas[id_ - 1]

    def version(self, subject, _):
        return self.schemas[self.latest[subject.removesuffix("-value")] - 1]

    def ids_of(self, _):
        return set(range(1, len(self.schemas) + 1))


def decoder(schemas, follow=True, latest=None, recent=()):
    source = Source(schemas, latest or {"orders": len(schemas)})
    records = [SimpleNamespace(value=one, headers=[]) for one in recent]
    with (
        patch("raylog.data.registered.HttpRegistry", return_value=source),
        patch("raylog.data.registered.recent_records", return_value=records),
    ):
        return Values(Registered.of(list(source.latest), "url", None, follow_renames=follow), "raise", [])


def decode(values, encoded, **more):
    headers = pa.array([[]] * len(encoded), pa.list_(pa.struct({"key": pa.string(), "value": pa.binary()})))
    table = pa.table({"value": pa.array(encoded, pa.binary()), "headers": headers, **more})
    return values.decode(table)[0].to_pylist(maps_as_pydicts="strict")


def read(schemas, value, follow=True):
    """Read a value of the first schema with the last one, both in Python and natively."""
    encoded = message(schemas[0], value, 1) if isinstance(schemas[0], str) else avro(schemas[0], value, 1)
    values = pickle.loads(pickle.dumps(decoder(schemas, follow, recent=[encoded])))
    (found,) = decode(values, [encoded])
    assert decode(values, [encoded] * MANY) == [found] * MANY
    return found


def record(called="Order", /, **fields):
    """Return an Avro record schema. A field is a type, or (type, further attributes)."""
    pairs = {name: one if isinstance(one, tuple) else (one, {}) for name, one in fields.items()}
    return {"type": "record", "name": called, "fields": [{"name": n, "type": t, **m} for n, (t, m) in pairs.items()]}


def was(*names, type_="int"):
    return type_, {"aliases": list(names)}


def default(type_, value):
    return type_, {"default": value}


def listed(items):
    return {"type": "array", "items": items}


def mapped(values):
    return {"type": "map", "values": values}


def enum(*symbols, **more):
    return {"type": "enum", "name": "Kind", "symbols": list(symbols), **more}


def proto(fields, before=""):
    return f'syntax = "proto3"; {before} message Order {{ {fields} }}'


def message_class(text):
    return GetMessageClass(list(descriptor(Resolved(PROTOBUF, text)).message_types_by_name.values())[-1])


def message(text, value, id_):
    """Encode the last message of a schema."""
    made = json_format.ParseDict(value, message_class(text)())
    index = len(made.DESCRIPTOR.file.message_types_by_name) - 1
    return b"\0" + id_.to_bytes(4) + bytes((2, 2 * index)) + made.SerializeToString()


OLD, NEW = record("Item", a="int"), record("Item", b=was("a"), c=default("int", 7))
ITEM, FOLLOWED = {"a": 1}, {"b": 1, "c": 7}
CHANGES = {
    "alias": ([record(amount="int"), record(total=was("amount"))], {"amount": 5}, {"total": 5}),
    "default": ([record(a="int"), record(a="int", b=default("string", "EUR"))], ITEM, {"a": 1, "b": "EUR"}),
    "nested": ([record(x=OLD), record(y=was("x", type_=NEW))], {"x": ITEM}, {"y": FOLLOWED}),
    "list": ([record(x=listed(OLD)), record(x=listed(NEW))], {"x": [ITEM]}, {"x": [FOLLOWED]}),
    "map": ([record(x=mapped(OLD)), record(x=mapped(NEW))], {"x": {"k": ITEM}}, {"x": {"k": FOLLOWED}}),
    "union": (
        [record(x=["null", OLD], y=["null", "Item"]), record(x=[NEW, "null"], y=["null", "Item"])],
        {"x": ITEM, "y": None},
        {"x": FOLLOWED, "y": None},
    ),
    "empty record": (
        [record(a="int", x=["null", record("Item")]), record(a="int", x=["null", record("Item", c=default("int", 7))])],
        {"a": 1, "x": {}},
        {"a": 1, "x": {"c": 7}},
    ),
    "swap": ([record(a="int", b="int"), record(a=was("b"), b=was("a"))], {"a": 1, "b": 2}, {"a": 2, "b": 1}),
    "reused name": ([record(a="int"), record(a=default("int", 0), b=was("a"))], ITEM, {"a": 0, "b": 1}),
    "all aliases": ([record(a="int"), record(c=was("a", "b"))], ITEM, {"c": 1}),
    "chain": ([record(a="int"), record(b=was("a")), record(c=was("b")), record(d=was("c"))], ITEM, {"d": 1}),
    "number": ([proto("int32 amount = 1;"), proto("int32 total = 1;")], {"amount": 5}, {"total": 5}),
    "swapped numbers": (
        [proto("int32 a = 1; int32 b = 2;"), proto("int32 b = 1; int32 a = 2;")],
        {"a": 1, "b": 2},
        {"a": 2, "b": 1},
    ),
    "other number": ([proto("int32 a = 1;"), proto("int32 a = 2;")], ITEM, {"a": 0}),
    "map of messages": (
        [proto(f"message {one} {{ int32 {one.lower()} = 1; }} map<string, {one}> x = 1;") for one in "AB"],
        {"x": {"k": ITEM}},
        {"x": {"k": {"b": 1}}},
    ),
    "renamed message": (
        [
            proto("int32 a = 1;", "message Other { bool x = 1; }"),
            proto("int32 b = 1;", "message Other { bool x = 1; }").replace("Order", "Purchase"),
        ],
        ITEM,
        {"b": 1},
    ),
}


@pytest.mark.parametrize("change", CHANGES)
def test_a_change_is_followed_unless_fields_are_matched_by_name(change):
    schemas, value, expected = CHANGES[change]
    assert read(schemas, value) == expected
    assert read(schemas, value, follow=False) != expected


@pytest.mark.parametrize(
    "schemas",
    [
        [record(a="int"), record(a="long", b=default(["null", "int"], None), c="int")],
        [record(a="int", gone=default("int", 1)), record(a=was("earlier"))],
        [proto("int32 a = 1; int32 gone = 2;"), proto("int64 a = 1; string b = 3;")],
    ],
)
def test_an_unchanged_field_keeps_its_value(schemas):
    assert read(schemas, ITEM)["a"] == 1


def test_an_alias_counts_after_a_later_version_has_dropped_it():
    assert read([record(a="int"), record(b=was("a")), record(b="int")], ITEM) == {"b": 1}


def test_a_read_by_name_does_not_need_access_to_the_subjects_versions():
    schemas = [record(a="int", x="int"), record(b=was("a"), z=was("y"))]
    with patch.object(Source, "ids_of", side_effect=InvalidError("Denied.")):
        assert read(schemas, {"a": 1, "x": 2}, follow=False) == {"b": None, "z": None}
        with pytest.raises(InvalidError, match="Denied"):
            read(schemas, {"a": 1, "x": 2})


@pytest.mark.parametrize(
    ("type_", "given", "expected"),
    [
        ("bytes", "\u00ff\0", b"\xff\0"),
        ({"type": "fixed", "name": "Two", "size": 2}, "ab", b"ab"),
        ("double", "-Infinity", float("-inf")),
        ("boolean", False, False),
        (["long", "double"], 3, 3.0),
        (["null", "string"], "a", "a"),
        ({"type": "int", "logicalType": "date"}, 1, date(1970, 1, 2)),
        ({"type": "long", "logicalType": "timestamp-millis"}, 1000, datetime(1970, 1, 1, 0, 0, 1, tzinfo=UTC)),
        ({"type": "bytes", "logicalType": "decimal", "precision": 5, "scale": 2}, "\u00ff", Decimal("-0.01")),
        (mapped("int"), {"default": 1}, {"default": 1}),
        (listed(NEW), [{"b": 1}], [FOLLOWED]),
        (enum("A", "B"), "B", "B"),
        ("int", "invalid", None),
    ],
)
def test_a_default_has_its_columns_type(type_, given, expected):
    assert read([record(a="int"), record(a="int", b=default(type_, given))], ITEM) == {"a": 1, "b": expected}


def test_renaming_keeps_logical_and_named_types():
    price = {"type": "fixed", "name": "Price", "size": 4, "logicalType": "decimal", "precision": 5, "scale": 2}
    schemas = [record(a=price, x="Price"), record(b=was("a", type_=price), x="Price")]
    assert read(schemas, {"a": Decimal("1.25"), "x": Decimal(2)}) == {"b": Decimal("1.25"), "x": Decimal(2)}


def test_an_enums_default_replaces_removed_symbols():
    schemas = [record(x=listed(["null", one])) for one in (enum("A", "B", "C"), enum("A", "B", default="A"))]
    assert read(schemas, {"x": ["B", "C", None]}) == {"x": ["B", "A", None]}


def test_branches_that_share_a_column_need_the_same_defaults():
    def latest(*values):
        return record(x=[record(f"R{at}", a="int", b=default("int", one)) for at, one in enumerate(values)])

    old = record(x=[record("R0", a="int"), record("R1", a="int")])
    assert read([old, latest(2, 2)], {"x": ITEM}) == {"x": {"a": 1, "b": 2}}
    with pytest.raises(InvalidError, match="union 'x' have different defaults"):
        read([old, latest(2, 3)], {"x": ITEM})


def test_each_topic_follows_its_own_latest_schema():
    schemas = [proto(f"int32 {name} = 1;") for name in "abc"]
    values, old = decoder(schemas, latest={"orders": 2, "refunds": 3}), message(schemas[0], ITEM, 1)
    assert "topic" in values.required_columns
    found = decode(values, [old, old, None, old], topic=["refunds", "orders", "orders", "refunds"])
    assert [(row["b"], row["c"]) for row in found] == [(None, 1), (1, None), (None, None), (None, 1)]


@pytest.mark.parametrize("follow", [False, True])
def test_a_decoder_that_has_been_used_can_be_sent_to_a_worker(follow):
    values = decoder([OLD, NEW], follow)
    expected = decode(values, [])
    assert decode(pickle.loads(pickle.dumps(values)), []) == expected


class History:
    """Draws versions of a record, whose fields are renamed, added, removed and reordered at any depth."""

    def __init__(self, seed):
        self.rng, self.numbers = Random(seed), count(1)
        self.fields = self._fields(0)

    def _fields(self, depth):
        return [self._field(depth) for _ in range(self.rng.randint(2, 4))]

    def _field(self, depth):
        number, shape = next(self.numbers), self.rng.choice(["plain", "list", "map", "optional"])
        type_ = self._fields(depth + 1) if depth < 2 and self.rng.random() < 0.4 else self.rng.choice(["int", "string"])
        return SimpleNamespace(number=number, names=[f"f{number}"], shape=shape, type=type_)

    def evolve(self, fields, depth=0, *, may_swap):
        if len(fields) > 1 and self.rng.random() < 0.3:
            fields.pop()
        for field in fields:
            if self.rng.random() < 0.3:
                field.names.append(f"f{next(self.numbers)}")
            if isinstance(field.type, list):
                self.evolve(field.type, depth + 1, may_swap=may_swap)
        fields += [self._field(depth) for _ in range(self.rng.randrange(2))]
        self.rng.shuffle(fields)
        if may_swap and self.rng.random() < 0.5:
            fields[0].names, fields[-1].names = fields[-1].names, fields[0].names

    def value(self, fields, *, is_default=False):
        return {field.names[-1]: self._shaped(field, is_default) for field in fields}

    def _shaped(self, field, is_default):
        def one():
            number = self.rng.randrange(100)
            return (
                self.value(field.type, is_default=is_default)
                if isinstance(field.type, list)
                else {"int": number}.get(field.type, f"s{number}")
            )

        size = self.rng.randrange(3)
        if field.shape == "list":
            return [one() for _ in range(size)]
        if field.shape == "map":
            return {f"k{at}": one() for at in range(size)}
        is_set = field.number % 2 if is_default else size  # a union's default has the type of its first branch
        return one() if is_set or field.shape == "plain" else None

    def avro(self, fields, name="Order"):
        found = {}
        for field in fields:
            type_ = self.avro(field.type, f"R{field.number}") if isinstance(field.type, list) else field.type
            type_ = {"list": listed(type_), "map": mapped(type_), "optional": [type_, "null"]}.get(field.shape, type_)
            given = self._shaped(field, is_default=True)
            if given is None:
                type_.reverse()
            found[field.names[-1]] = type_, {"aliases": field.names[:-1], "default": given}
        return record(name, **found)

    def proto(self, fields):
        lines = []
        for field in fields:
            if isinstance(field.type, list):
                type_ = f"M{next(self.numbers)}"  # the names of message types do not matter
                lines.append(f"message {type_} {{ {self.proto(field.type)} }}")
            else:
                type_ = {"int": "int32"}.get(field.type, field.type)
            shapes = {"list": f"repeated {type_}", "map": f"map<string, {type_}>", "optional": f"optional {type_}"}
            lines.append(f"{shapes.get(field.shape, type_)} {field.names[-1]} = {field.number};")
        return " ".join(lines)


def without_nulls(value):
    if isinstance(value, dict):
        return {name: without_nulls(one) for name, one in value.items() if one is not None}
    return [without_nulls(one) for one in value] if isinstance(value, list) else value


SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 30))]


@pytest.mark.parametrize("seed", SEEDS)
def test_avro_records_equal_what_fastavro_reads_with_the_latest_schema(seed):
    history, schemas, encoded = History(seed), [], []
    for id_ in range(1, 5):
        history.evolve(history.fields, may_swap=False)  # fastavro prefers a name to an alias
        schemas.append(history.avro(history.fields))
        encoded += [avro(schemas[-1], history.value(history.fields), id_) for _ in range(history.rng.choice([3, MANY]))]
    history.rng.shuffle(encoded)
    parsed = [fastavro.parse_schema(one) for one in schemas]
    expected = [fastavro.schemaless_reader(io.BytesIO(one[5:]), parsed[one[4] - 1], parsed[-1]) for one in encoded]
    assert decode(decoder(schemas), encoded) == expected


@pytest.mark.parametrize("seed", SEEDS)
def test_protobuf_records_equal_what_protobuf_reads_with_the_latest_schema(seed):
    history, schemas, encoded = History(seed), [], []
    for id_ in range(1, 5):
        history.evolve(history.fields, may_swap=True)
        schemas.append(proto(history.proto(history.fields)))
        written = message_class(schemas[-1])
        for _ in range(history.rng.choice([3, MANY])):
            made = json_format.ParseDict(history.value(history.fields), written())
            encoded.append(b"\0" + id_.to_bytes(4) + b"\0" + made.SerializeToString())
    history.rng.shuffle(encoded)
    options = {"preserving_proto_field_name": True, "always_print_fields_with_no_presence": True}
    latest = message_class(schemas[-1])
    expected = [json_format.MessageToDict(latest.FromString(one[6:]), **options) for one in encoded]
    assert without_nulls(decode(decoder(schemas), encoded)) == expected
