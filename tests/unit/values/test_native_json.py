"""Arrow's parser and orjson read JSON exactly as the standard library does, and odd values slow down few others."""

import json
from contextlib import suppress
from itertools import product
from random import Random

import pyarrow as pa
import pytest

from raylog.values import json_columns, json_reader
from raylog.values.field_marks import REST, ROLE, mark
from raylog.values.json_columns import struct_of
from raylog.values.json_groups import json_groups
from raylog.values.json_objects import _check_in_parts
from raylog.values.native import python_only
from raylog.values.native.json import objects_of

ODD_FIELDS = [
    *(
        b"NaN",
        b"-NaN",
        b"Infinity",
        b"-Infinity",
        b"Inf",
        b"1e999",
        b"-0",
        b"-0.0",
        b"2.0",
        b"1E2",
        b"01",
        b"1.",
        b"+1",
    ),
    *(b"%d" % one for one in (2**31, 2**53 + 1, 2**63, 2**64 + 1, -(2**63) - 1, 10**40, 10**400)),
    *(b'"\xff"', b'"\xed\xa0\x80"', rb'"\ud800"', rb'"\udc00"', rb'"\ud83d\ude00"', rb'"\u0000"', b'"\n"', b'"1"'),
    *(b"true", b"null", b"{}", b"[]", b"[null]", b"[null,null,1]", b'[1,"a"]', b"[1.5,true]", b"[null,{}]", b"\r\n1\n"),
    b"[" * 300 + b"1" + b"]" * 300,
]
ODD_VALUES = [
    *(b"", b" ", b"null", b"1", b'"a"', b"[{}]", b"{}{}", b"{}\n{}", b'{"n":', b"1}", b'{"n":1,}', b"{}//", b"{}\0"),
    *(b'{}}\n{"v":{}', b"{}}\0", b'{},"v":{}', b'null,"v":{}', b'{},"w":1', b'{}} null {"v":{}', b'{"\xff":1}'),
    *(b'{"n":1,"n":2}', b'{"n":1,"n":null}', b'{"n":null,"n":2}', rb'{"\u006e":3}', rb'{"n\u0000":3}'),
    *(b'\xef\xbb\xbf{"n":1}', '{"n":1}'.encode("utf-16")),
]
KNOWN = pa.struct(
    {"n": pa.int32(), "x": pa.float64(), "day": pa.date32(), "items": pa.list_(pa.struct({"s": pa.string()}))}
)


def usual(rng):
    items = [{"s": rng.choice(["é", "\n}", ""]), "never": None} for _ in range(rng.randrange(3))]
    number = rng.choice([rng.random() * 10 ** rng.randint(-320, 12), 3])
    fields = {"n": rng.randrange(99), "x": number, "day": "2026-01-01", "items": items, "none": None, "empty": []}
    return json.dumps(dict(rng.sample(list(fields.items()), 5)), indent=rng.choice([None, 1])).encode()


def mixture(rng):
    names = [b"n", b"x", b"day", b"items", b"none", b"empty", b"new"]
    odd = [*ODD_VALUES, *(b'{"%b":%b}' % (name, one) for one in ODD_FIELDS for name in (b"x", rng.choice(names)))]
    for _ in range(30):
        text = bytearray(usual(rng))
        text[rng.randrange(len(text))] = rng.choice(b'{}[]",:\\\0\n1e-\xc3')
        odd.append(bytes(text))
    rng.shuffle(odd)
    return [text for one in odd for text in (*(usual(rng) for _ in range(7)), one)]


def restored(value):
    """Return the JSON value that an Arrow scalar stands for."""
    if not value.is_valid:
        return None
    if pa.types.is_struct(value.type):
        found = {}
        for at, field in enumerate(value.type):
            one, role = restored(value[at]), mark(field, ROLE)
            if role and role != REST:
                return one
            found |= {} if one is None else one if role else {field.name: one}
        return found
    if pa.types.is_list(value.type):
        return list(map(restored, value.values))
    return json.loads(value.as_py()) if value.type == pa.json_() else value.as_py()


def comparable(value):
    if isinstance(value, dict):
        return {name: comparable(one) for name, one in value.items() if one is not None}
    if isinstance(value, list):
        return list(map(comparable, value))
    return (repr(value),) if isinstance(value, bool) or value != value else value


def decoded(texts):
    groups, misfits = json_groups(pa.array(texts, pa.binary()))
    found = [(at, comparable(restored(one))) for each in groups for at, one in zip(*each[:2], strict=True)]
    assert sorted([*misfits, *(at for at, _ in found)]) == list(range(len(texts)))
    return dict(found)


@pytest.fixture
def parsed_in_python(monkeypatch):
    texts, real = [], json_reader.parsed
    monkeypatch.setattr(
        json_reader, "parsed", lambda each, is_exact: texts.extend(each) or real(each, is_exact=is_exact)
    )
    return texts


@pytest.mark.long
@pytest.mark.parametrize("seed", [0])
def test_tables_get_what_the_standard_library_reads(seed, monkeypatch, parsed_in_python):
    texts, expected = mixture(Random(seed)), {}
    for at, text in enumerate(texts):
        with suppress(ValueError):
            expected[at] = comparable(json.loads(text))
    with python_only():
        assert decoded(texts) == expected
    parsed_in_python.clear()
    monkeypatch.setattr(json_reader, "PIECE_SIZE", 4)
    assert decoded(texts) == expected
    assert len(parsed_in_python) < 0.6 * len(texts)


@pytest.mark.long
@pytest.mark.parametrize("seed", [0])
def test_datasets_get_the_same_rows_from_both_decoders(seed, monkeypatch):
    values = pa.array(mixture(Random(seed)))
    with python_only():
        expected, reasons = struct_of(values, KNOWN)
    monkeypatch.setattr(json_reader, "PIECE_SIZE", 4)
    found, misfits = struct_of(values, KNOWN)
    assert (list(map(repr, found.to_pylist())), misfits) == (list(map(repr, expected.to_pylist())), reasons)


@pytest.mark.long
@pytest.mark.parametrize("seed", [0])
def test_maps_are_read_exactly_or_declined(seed):
    rng, texts = Random(seed), pa.map_(pa.string(), pa.string())
    fields = pa.struct({"m": texts, "in": pa.list_(pa.struct({"m": pa.map_(pa.string(), texts)}))})

    def some(make=lambda: rng.choice(['"m":{', "\\", "]", None])):
        return {key: make() for key in rng.sample(["m", "", "é", "},", ":"], rng.randrange(3))}

    def valid():
        value = {"in": [{"m": some(some)}, {}, None][: rng.randrange(4)], "m": rng.choice([some(), None])}
        return json.dumps(value, ensure_ascii=False, indent=rng.choice([None, 1])).encode()

    def is_read(*values):
        if (found := objects_of(pa.array(values), fields)) is not None:
            assert found[1].equals(pa.array([json.loads(values[at]) for at in found[0]], fields)), values
        return found is not None and len(found[0]) == len(values)

    assert is_read(*(valid() for _ in range(50)))
    assert is_read(b"{}")
    odd = [b"[]", b'{"a":}', b'{"a"}', b'{"a":"b":"c","d"}', b'{"b" "a":}', b'{"a":"b","a":"c"}', b'{"a":"b"]']
    assert not any(is_read(b'{"m":%b}' % one, b'{"m":%b}' % other) for one, other in product(odd, repeat=2))
    assert not is_read(rb'{"\u006d":[]}')
    for _ in range(200):
        text = bytearray(valid())
        text[rng.randrange(len(text))] = rng.choice(b'{}[]",:\\\0\n m\xc3')
        is_read(valid(), bytes(text), valid())


def test_malformed_neighbours_cannot_make_up_for_each_other():
    broken = [b'{}}\n{"v":{}', b"{}}\0", b'{"n":', b"1}", b"{", b"{}{}", b""]
    assert [
        pair for pair in product(broken, repeat=2) if objects_of(pa.array(pair), pa.struct({"n": pa.int64()}))
    ] == []


@pytest.mark.parametrize("depth", [900, 1_020, 100_000])
def test_no_nesting_overflows_the_stack(depth):
    deep = b'{"a":' * depth + b"7" + b"}" * depth
    groups, misfits = json_groups(pa.array([*[b'{"a":{"a":1}}'] * 512, deep, deep[:-1], deep + b',"w":1']))
    assert misfits.keys() == {513, 514}
    assert groups[-1].positions.tolist() == [512]


@pytest.mark.parametrize("depth", [99, 100, 250])
@pytest.mark.parametrize("inner", ['"]\\"["', "1,{}", "", "1,", "{]", "{1}", '"open', "]", "] [", "1][2", "\0"])
def test_a_check_in_parts_agrees_with_the_parser(depth, inner):
    def is_valid(check):
        with suppress(ValueError):
            check("[" * depth + inner + "]" * depth)
            return True
        return False

    assert is_valid(_check_in_parts) == is_valid(json.loads)


@pytest.mark.long
def test_a_few_odd_values_leave_the_rest_to_arrow(parsed_in_python, monkeypatch):
    texts = [b'{"n":1,"day":"2026-01-01","items":[{"s":"a","never":null},{}],"empty":[]}'] * 20_000
    texts[3], texts[5_000], texts[9_000], texts[15_000] = b'{"n":"1"}', b"<xml/>", b'{"new":1}', b'{"day":"soon"}'
    assert json_groups(pa.array(texts))[1].keys() == {5_000}
    assert len(parsed_in_python) == 3 * json_reader.PIECE_SIZE  # Arrow names no row for bad syntax or a new field
    slow, real = [], json_columns._parse
    monkeypatch.setattr(json_columns, "_parse", lambda *given: slow.append(1) or real(*given))
    assert struct_of(pa.array(texts), KNOWN)[1].keys() == {3, 5_000, 15_000}
    assert len(slow) <= 3 * json_reader.PIECE_SIZE
