"""Values in Avro become columns with the types of their schema, and what does not fit says why."""

from datetime import UTC, date, datetime, time
from decimal import Decimal
from typing import Any
from uuid import UUID

import pyarrow as pa
import pytest

from raylog.model.errors import InvalidError
from raylog.values.avro_schema import AvroSchema
from raylog.values.typed_columns import typed_struct_of
from tests.harness.schema_registry import avro, record_type


def logical(type_: str, name: str, **more: int) -> dict[str, Any]:
    return {"type": type_, "logicalType": name, **more}


PLACE = record_type("Place", city="string")
EVERYTHING = record_type(
    "Everything",
    a="int",
    b=["null", "double"],
    c=logical("long", "timestamp-millis"),
    d=logical("int", "date"),
    e=logical("bytes", "decimal", precision=6, scale=2),
    f={"type": "array", "items": PLACE},
    g={"type": "map", "values": "long"},
    h={"type": "enum", "name": "Color", "symbols": ["red"]},
    i=["int", "long", "null"],
    j=logical("string", "uuid"),
    k=["null", "Place"],
    l=logical("long", "local-timestamp-micros"),
    m=logical("int", "time-millis"),
    n={"type": "fixed", "name": "Two", "size": 2},
    o="null",
    p=logical("bytes", "decimal", precision=200, scale=127),
    q={"type": "fixed", "name": "Twelve", "size": 12, "logicalType": "duration"},
    r=logical("long", "timestamp-nanos"),
)
RECORD = {
    "a": 1,
    "b": None,
    "c": datetime(2026, 12, 21, 8, tzinfo=UTC),
    "d": date(2026, 12, 21),
    "e": Decimal("12.50"),
    "f": [{"city": "Rome"}],
    "g": {"x": 2**40},
    "h": "red",
    "i": 2**40,
    "j": UUID(int=7),
    "k": {"city": "Oslo"},
    "l": datetime(2026, 12, 21, 8),
    "m": time(8, 30),
    "n": b"ab",
    "o": None,
    "p": b"ab",
    "q": b"a" * 12,
    "r": 2**60,
}


def read(schema: dict[str, Any], *values: bytes | None, known: pa.StructType | None = None) -> tuple[Any, Any, Any]:
    one = AvroSchema(schema)
    found, misfits = typed_struct_of(pa.array(values, pa.binary()), known or one.fields, one.of_all)
    return found.to_pylist(), misfits, found.type


def test_each_type_has_its_column() -> None:
    found, misfits, type_ = read(EVERYTHING, avro(EVERYTHING, RECORD), None)
    expected = {**RECORD, "g": [("x", 2**40)], "j": str(UUID(int=7)), "m": 30_600_000}
    del expected["o"]
    assert (found, misfits) == ([expected, None], {})
    assert type_.field("e").type == pa.decimal128(6, 2)
    assert type_.field("i").type == pa.int64()


def test_what_is_not_so_written_is_told_apart() -> None:
    schema = record_type(id="long", name="string")
    good = avro(schema, {"id": 1, "name": "a"})
    found, misfits, _ = read(schema, good, good[:-1], good + b"\0", b"", b"\x02\x02\xff", good)
    assert [row is None for row in found] == [False, True, True, True, True, False]
    assert misfits.keys() == {1, 2, 3, 4}
    assert misfits[2] == "The value does not have the Avro schema: it is longer."


def test_a_dataset_keeps_its_columns() -> None:
    known = pa.struct({"id": pa.int64(), "name": pa.large_string(), "old": pa.bool_()})
    schema = record_type(id="int", name="string", new="int")
    value = avro(schema, {"id": 2, "name": "a", "new": 1})
    assert read(schema, value, known=known) == ([{"id": 2, "name": "a", "old": None}], {}, known)
    other = record_type(name="int")
    reason = "The field 'name' takes string, and not int32."
    assert read(other, avro(other, {"name": 1}), known=known)[:2] == ([None], {0: reason})


@pytest.mark.parametrize(
    ("schema", "message"),
    [
        (record_type(a=["string", "int"]), "the field 'a' may be of several types"),
        (record_type("Tree", left=["null", "Tree"]), "the type Tree has itself in it"),
        ({"type": "string"}, "Only records"),
        (record_type(a="nothing"), "That is no Avro schema"),
        ('{"type": "record"', "That is no Avro schema"),
    ],
)
def test_a_schema_that_cannot_be_columns_is_refused_in_a_sentence(schema: Any, message: str) -> None:
    with pytest.raises(InvalidError, match=message):
        AvroSchema(schema)
