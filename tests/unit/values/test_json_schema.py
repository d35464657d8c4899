"""A JSON Schema gives columns to what it allows, however it is written, and refuses fields only where it says so."""

import json
from datetime import UTC, datetime
from decimal import Decimal
from enum import Enum
from typing import Any, Literal

import pyarrow as pa
import pytest

pytest.importorskip("pyiceberg")

from raylog.tables.rows.columns import Columns
from raylog.tables.rows.layout import Layout
from raylog.values.json_schema import JsonSchema
from tests.harness.tables import records

pydantic = pytest.importorskip("pydantic")


def read(schema: dict[str, Any], *texts: str) -> tuple[pa.Table, dict[int, str]]:
    columns = Columns(json.dumps(schema))
    rows, rejected, _ = columns.rows(records([text.encode() for text in texts]), Layout.of(columns.first))
    return rows, dict(zip(rejected["offset"].to_pylist(), rejected["reason"].to_pylist(), strict=True))


class Color(Enum):
    RED = "red"


class Place(pydantic.BaseModel, extra="forbid"):
    city: str
    zip_code: int | None = None


class Order(pydantic.BaseModel, extra="forbid"):
    number: int
    note: str | None = None
    paid: datetime | None = None
    color: Color = Color.RED
    kind: Literal["a", "b"] | None = None
    place: Place | None = None
    places: list[Place] = []
    price: Decimal | None = None
    rest: dict[str, Any] = {}
    parent: Order | None = None


def test_what_pydantic_writes_fits_its_own_schema() -> None:
    paid = datetime(2026, 12, 21, 8, tzinfo=UTC)
    place = Place(city="Rome")
    order = Order(number=1, note="x", paid=paid, place=place, places=[place], rest={"a": 1}, parent=Order(number=0))
    found, misfits = read(
        Order.model_json_schema(), order.model_dump_json(), Order(number=2, kind="b").model_dump_json()
    )
    assert misfits == {}
    first, second = found.to_pylist()
    assert first["paid"] == paid
    assert first["place"]["city"] == first["places"][0]["city"] == "Rome"
    assert (first["color"], first["parent"]["number"], second["kind"]) == ("red", 0, "b")


def test_what_a_schema_closes_stays_closed_and_nothing_else() -> None:
    schema = Order.model_json_schema()
    _, misfits = read(schema, '{"number": 1, "more": 2}', '{"place": {"town": "x"}}', '{"places": [{"x": 1}]}', "{}")
    assert misfits == {
        0: "There is no field 'more'.",
        1: "There is no field 'place.town'.",
        2: "There is no field 'places[].x'.",
    }
    open_within = {"properties": {"a": {"type": "object", "properties": {}}}, "additionalProperties": False}
    assert read(open_within, '{"a": {"b": 1}}')[0]["a"].to_pylist() == [{"b": 1}]


@pytest.mark.parametrize(
    ("declared", "expected"),
    [
        ({"anyOf": [{"type": "string"}, {"type": "null"}]}, pa.string()),
        ({"oneOf": [{"type": "null"}, {"$ref": "#/$defs/a~1b%20c"}]}, pa.int32()),
        ({"allOf": [{"$ref": "#/$defs/a~1b%20c"}], "description": "x"}, pa.int32()),
        ({"type": ["integer", "number", "null"]}, pa.float64()),
        ({"enum": ["x", None]}, pa.string()),
        ({"const": 7}, pa.int64()),
        ({"enum": ["x", 1]}, None),
        ({"type": ["string", "integer"]}, None),
        ({"$ref": "#/$defs/circle"}, None),
        ({"$ref": "https://example.com/schema"}, None),
        ({"$ref": "#/nowhere/0"}, None),
        (True, None),
    ],
)
def test_a_type_is_found_behind_references_and_null(declared: Any, expected: pa.DataType | None) -> None:
    types = {"a/b c": {"type": "integer", "format": "int32"}, "circle": {"$ref": "#/$defs/circle"}}
    schema = {"$defs": types, "properties": {"a": declared}, "additionalProperties": False}
    assert JsonSchema(schema).fields == pa.struct({} if expected is None else {"a": expected})
    assert read(schema, json.dumps({"a": 7 if expected != pa.string() else "7"}))[1] == {}
