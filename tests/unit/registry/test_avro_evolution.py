"""Avro verdicts. If the registry calls two schemas compatible, fastavro must read the writer's values with the reader.

The deliberate exceptions follow Confluent's registry. ``test_a_deliberate_exception_is_accepted`` lists them,
and the generated schemas and values avoid them.
"""

import copy
import cProfile
import io
import itertools
import json
from collections import Counter
from random import Random

import fastavro
import pytest

from raylog.model.errors import InvalidError
from raylog.registry.formats.worker import canonical, check_new, incompatibilities
from raylog.registry.schema import AVRO, Resolved
from raylog.values.registered import registered_schema
from tests.harness.schema_registry import record_type

VALUES = {
    "null": [None],
    "boolean": [True, False],
    "int": [0, -7, 2**20],
    "long": [1, -(2**40)],
    "float": [0.5, -2.25],
    "double": [0.1, 1e300],
    "bytes": [b"", b"abc"],
    "string": ["", "é"],
}
FIELD_NAMES, SYMBOLS = "abcde", "WXYZ"
NO_DEFAULT = object()


def resolved(schema):
    return Resolved(AVRO, json.dumps(schema))


def record(name, *fields, **more):
    return {"type": "record", "name": name, "fields": list(fields), **more}


def field(name, type_="int", **more):
    return {"name": name, "type": type_, **more}


def enum(name, symbols="XY", **more):
    return {"type": "enum", "name": name, "symbols": list(symbols), **more}


def kind_of(schema):
    return "union" if isinstance(schema, list) else schema if isinstance(schema, str) else schema["type"]


def parts(schema):
    """Yield the container and key of each type inside a schema."""
    if isinstance(schema, list):
        places = [(schema, at) for at in range(len(schema))]
    elif isinstance(schema, dict):
        places = [(each, "type") for each in schema.get("fields", ())]
        places += [(schema, key) for key in ("items", "values") if key in schema]
    else:
        places = []
    for container, key in places:
        yield container, key
        yield from parts(container[key])


def definitions(schema):
    types = (schema, *(container[key] for container, key in parts(schema)))
    return {each["name"]: each for each in types if isinstance(each, dict) and "name" in each}


class Generator:
    """Generates a schema, a mutation of it, and values. Names come from small sets, so that they collide."""

    def __init__(self, seed):
        self.rng = Random(seed)
        self._names = (f"n.T{number}" for number in itertools.count())

    def pair(self):
        """Return a reader and a writer, which may be invalid."""
        old = self._record(2)
        for _ in range(self.rng.randint(0, 2)):
            self._mutate(old)
        new = copy.deepcopy(old)
        for _ in range(self.rng.randint(1, 2)):
            self._mutate(new)
        return (new, old) if self.rng.random() < 0.8 else (old, new)

    def value(self, schema, named, depth=0):
        """Return a value in which each union's value is a tuple with the name of its branch."""
        rng = self.rng
        schema = named.get(schema, schema) if isinstance(schema, str) else schema
        match kind_of(schema):
            case "union":
                branch = "null" if depth > 4 and "null" in schema else rng.choice(schema)
                name = branch.get("name", branch["type"]) if isinstance(branch, dict) else branch
                return name, self.value(branch, named, depth + 1)
            case "record":
                return {each["name"]: self.value(each["type"], named, depth + 1) for each in schema["fields"]}
            case "array":
                return [self.value(schema["items"], named, depth + 1) for _ in range(depth < 6)]
            case "map":
                return {"key": self.value(schema["values"], named, depth + 1)} if depth < 6 else {}
            case "enum":
                return rng.choice(schema["symbols"])
            case "fixed":
                return b"x" * schema["size"]
        return rng.choice(VALUES[schema])

    def _type(self, depth):
        rng = self.rng
        match rng.choice(["primitive"] * 3 + ["enum", "fixed"] + ["record", "union", "union", "array", "map"] * depth):
            case "record":
                return self._record(depth - 1)
            case "union":
                branches = [self._type(depth - 1) for _ in range(3)]
                distinct = {
                    each.get("name", each["type"]) if isinstance(each, dict) else str(each): each for each in branches
                }
                return [each for each in distinct.values() if not isinstance(each, list)] or ["null"]
            case "array":
                return {"type": "array", "items": self._type(depth - 1)}
            case "map":
                return {"type": "map", "values": self._type(depth - 1)}
            case "enum":
                return enum(next(self._names), rng.sample(SYMBOLS, 2))
            case "fixed":
                return {"type": "fixed", "name": next(self._names), "size": rng.randint(1, 2)}
        return rng.choice(list(VALUES))

    def _record(self, depth):
        names = self.rng.sample(FIELD_NAMES, self.rng.randint(1, 3))
        return record(next(self._names), *(self._field(name, depth) for name in names))

    def _field(self, name, depth):
        type_ = self._type(depth)
        default = {"null": None, "int": 41, "long": 42, "string": "unset"}.get(str(type_), NO_DEFAULT)
        return field(name, type_) if default is NO_DEFAULT else field(name, type_, default=default)

    def _mutate(self, root):
        rng, named = self.rng, definitions(root)
        if rng.random() < 0.6:
            self._mutate_definition(rng.choice(list(named.values())), list(named))
            return
        container, key = rng.choice([place for place in parts(root) if isinstance(place[0], dict)])
        old = container[key]
        container.pop("default", None)
        if isinstance(old, list):
            options = [[self._type(1), *old], [*old, self._type(0)], old[::-1], old[1:] or old, old[0]]
        else:
            options = [rng.choice(list(VALUES)), ["null", old], [self._type(0), old], ["null", rng.choice(list(named))]]
        container[key] = rng.choice(options)

    def _mutate_definition(self, node, type_names):
        rng = self.rng
        free = sorted(set(FIELD_NAMES) - {each["name"] for each in node.get("fields", ())}) or ["z"]
        match node["type"], rng.randrange(10):
            case _, 0:
                node["aliases"], node["name"] = [node["name"]][: rng.randrange(4)], next(self._names)
            case _, 1:
                node["aliases"] = [rng.choice(type_names)]
            case "fixed", _:
                node["size"] = rng.randint(1, 2)
            case "enum", choice:
                node["symbols"] = rng.sample(SYMBOLS, rng.randint(2, 4))
                node.pop("default", None)
                node.update({"default": node["symbols"][0]} if choice % 2 else {})
            case "record", 2 | 3:
                node["fields"].insert(0, self._field(rng.choice(free), 0))
            case "record", 4 if len(node["fields"]) > 1:
                node["fields"].remove(rng.choice(node["fields"]))
            case "record", 5 | 6:
                renamed = rng.choice(node["fields"])
                renamed["aliases"], renamed["name"] = [renamed["name"]][: rng.randrange(4)], rng.choice(free)
            case "record", 7 | 8:
                rng.choice(node["fields"])["aliases"] = rng.sample(FIELD_NAMES, 2)
            case _:
                rng.shuffle(node["fields"])


def transferred(reader, writer, value):
    data = io.BytesIO()
    fastavro.schemaless_writer(data, fastavro.parse_schema(writer), value)
    data.seek(0)
    return fastavro.schemaless_reader(data, fastavro.parse_schema(writer), fastavro.parse_schema(reader))


def is_same(read, written, schema, named):
    """Return whether ``read`` is a value of the reader's ``schema`` that preserves ``written``.

    A field must have the value of every written field that its name or an alias selects, or else its default.
    """
    if isinstance(written, tuple):
        written = written[1]
    schema = named.get(schema, schema) if isinstance(schema, str) else schema
    match kind_of(schema), read, written:
        case "union", _, _:
            return any(is_same(read, written, branch, named) for branch in schema)
        case "record", dict(), dict():
            return all(each["name"] in read and is_same_field(read, written, each, named) for each in schema["fields"])
        case "array", list(), list():
            return all(is_same(*pair, schema["items"], named) for pair in zip(read, written, strict=True))
        case "map", dict(), dict() if read.keys() == written.keys():
            return all(is_same(read[key], written[key], schema["values"], named) for key in read)
        case "enum", str(), str():
            return read == (written if written in schema["symbols"] else schema.get("default"))
        case "string" | "bytes", str() | bytes(), str() | bytes():
            return len({each.encode() if isinstance(each, str) else each for each in (read, written)}) == 1
    return read == written


def is_same_field(read, written, reader_field, named):
    value = read[reader_field["name"]]
    sources = [written[name] for name in (reader_field["name"], *reader_field.get("aliases", ())) if name in written]
    if not sources:
        return value == reader_field.get("default", NO_DEFAULT)
    return all(is_same(value, source, reader_field["type"], named) for source in sources)


def verdict(seed):
    """Generate a pair of schemas, check the registry's verdict against fastavro, and return it."""
    generator = Generator(seed)
    reader, writer = generator.pair()
    if reader == writer:
        return "unchanged"
    try:
        # The stored text is what clients get, and it defines each type before its first use.
        stored = [json.loads(canonical(resolved(each))) for each in (reader, writer)]
        check_new(resolved(reader)), check_new(resolved(writer))
        values = [generator.value(writer, definitions(writer)) for _ in range(8)]
    except InvalidError, RecursionError:  # a record that always contains itself has no values
        return "invalid"
    if incompatibilities(resolved(reader), resolved(writer)):
        return "incompatible"
    for value in values:
        context = f"seed {seed}: {reader=}, {writer=}, {value=}"
        try:
            read = transferred(*stored, value)
        except Exception as error:
            raise AssertionError(context) from error
        assert is_same(read, value, reader, definitions(reader)), f"{context}, {read=}"
    return "compatible"


@pytest.mark.parametrize("count", [150, pytest.param(3000, marks=pytest.mark.long)])
def test_a_compatible_reader_gets_the_writers_values(count):
    verdicts = Counter(map(verdict, range(count)))
    assert min(verdicts["compatible"], verdicts["incompatible"]) > count / 5, verdicts


def decimal(scale):
    return {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": scale}


@pytest.mark.parametrize(
    ("reader", "writer"),
    [
        pytest.param(decimal(2), decimal(3), id="logical types are ignored, so Java misplaces the decimal point"),
        pytest.param("float", "long", id="a large integer is rounded"),
        pytest.param("string", "bytes", id="bytes may not be UTF-8"),
        pytest.param(["null", enum("b.E")], enum("a.E"), id="Java needs an alias to find an enum in a new namespace"),
    ],
)
def test_a_deliberate_exception_is_accepted(reader, writer):
    assert incompatibilities(resolved(reader), resolved(writer)) == []


@pytest.mark.parametrize(
    ("reader", "writer", "reason"),
    [
        (record("R", field("b", aliases=["a"])), record("R", field("a"), field("b")), "AMBIGUOUS_NAME at R.b"),
        (record("R", field("c", aliases=["a", "b"])), record("R", field("a"), field("b")), "AMBIGUOUS_NAME at R.c"),
        (record("R", field("a"), field("b", aliases=["a"])), record("R", field("a")), "field a matches both a and b"),
        (record("R", field("b", aliases=["a"]), field("c", aliases=["a"])), record("R", field("a")), "both b and c"),
        (record("R", field("b", aliases=["a"]), field("c", aliases=["b"])), record("R", field("a")), "both b and c"),
        ([record("A"), record("B", aliases=["A"])], record("A"), "record A matches both A and B"),
        (record_type(a=enum("E"), b=enum("F", aliases=["E"])), record_type(a=enum("E"), b="E"), "both E and F"),
        ([record("b.A"), record("c.A")], record("a.A"), "record a.A matches both b.A and c.A"),
        ([record("b.A"), record("a.A", field("x"))], record("a.A"), "MISSING_DEFAULT_VALUE at a.A.x"),
        (record("b.R", field("b", aliases=["a"], default=0)), record("a.R", field("a")), "Add the alias a.R"),
        (record("R", field("b", aliases=["a", "b"])), record("R", field("b")), None),
        (record("b.R", field("b", aliases=["a"]), aliases=["a.R"]), record("a.R", field("a")), None),
        ([record("b.A", field("x")), record("a.A")], record("a.A"), None),
        (["null", record("b.A")], record("a.A"), None),
        (enum("E", "X", default="X"), enum("E"), None),
    ],
)
def test_each_name_must_select_one_type_or_field(reader, writer, reason):
    reasons = incompatibilities(resolved(reader), resolved(writer))
    assert reason in reasons[0] if reason else reasons == []


def test_a_schema_with_an_ambiguous_alias_reads_its_own_data():
    schema = resolved(record("R", field("a"), field("b", aliases=["a"])))
    assert incompatibilities(schema, schema) == []


@pytest.mark.long
@pytest.mark.parametrize("shape", ["union", "record"])
def test_the_work_of_a_comparison_grows_linearly(shape):
    def calls(count):
        def schema(size):
            events = [record_type(f"Event{number}", a="int") for number in range(size)]
            fields = {f"field{number}": "int" for number in range(size)}
            return resolved(events if shape == "union" else record_type(**fields))

        with cProfile.Profile() as profile:
            reasons = incompatibilities(schema(count + 1), schema(count))
        assert len(reasons) == (shape == "record")
        return sum(entry.callcount for entry in profile.getstats())

    assert calls(200) < 2.2 * calls(100)


COMMENTED = """// licence, with a " and /*
{"type": "record", /* a // comment
  on two lines */ "name": "R", "doc": "http://a/*b*/ \\" // \\\\", // ends with a carriage return\r"fields": [
  {"name": "a", "type": /**/ "Id"}]} // the end"""
COMMENTED_IMPORT = ("Id", '/* an id */ {"type": "fixed", "name": "Id", "size": 1}')


def test_comments_are_ignored_outside_strings():
    schema = Resolved(AVRO, COMMENTED, (COMMENTED_IMPORT,))
    assert json.loads(canonical(schema)) == record("R", field("a", "Id"), doc='http://a/*b*/ " // \\')
    decoder = registered_schema(schema)
    assert (decoder.to_json(b"x", 0), decoder.fields_of("").names) == ('{"a": "eA=="}', ["a"])


@pytest.mark.parametrize(
    ("text", "reason"),
    [('/* a\nb */ "int" /* c', "line 2 column 12"), ('"in/**/t"', "undefined"), ("// a", "not valid")],
)
def test_an_error_beside_a_comment_is_reported(text, reason):
    with pytest.raises(InvalidError, match=reason):
        canonical(Resolved(AVRO, text))
