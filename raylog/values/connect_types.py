"""Reads Kafka Connect's schemas, as its JSON converter embeds them and as Avro converters annotate them."""

from collections.abc import Mapping
from typing import Any, Final

import pyarrow as pa

from raylog.values.logical_types import DECIMAL, DIGITS_MAX, LOGICAL_TYPES
from raylog.values.shapes import ANY, DEPTH_MAX, Shape

_PRIMITIVES: Final = {
    "boolean": pa.bool_(),
    "int8": pa.int32(),
    "int16": pa.int32(),
    "int32": pa.int32(),
    "int64": pa.int64(),
    "float": pa.float32(),
    "double": pa.float64(),
    "string": pa.string(),
    "bytes": pa.binary(),
}


def of_json_schema(schema: Any, depth: int = 0) -> Shape:
    """Return the shape of an embedded schema's payloads. Raises ValueError if it is not a Connect schema."""
    if schema is None or depth >= DEPTH_MAX:
        return ANY
    if not isinstance(schema, dict):
        raise ValueError("A Connect schema is an object.")
    if logical := _logical(schema.get("name"), schema.get("parameters")):
        return logical
    match schema:
        case {"type": "struct", "fields": list(fields)} if all(map(_is_field, fields)):
            return Shape(fields={field["field"]: of_json_schema(field, depth + 1) for field in fields})
        case {"type": "array", "items": items}:
            return Shape(items=of_json_schema(items, depth + 1))
        case {"type": "map", "keys": {"type": "string"}, "values": values}:
            return Shape(values=of_json_schema(values, depth + 1))
        case {"type": "map", "keys": keys, "values": values}:
            entry = {"key": of_json_schema(keys, depth + 2), "value": of_json_schema(values, depth + 2)}
            return Shape(items=Shape(fields=entry, is_pair=True))
        case {"type": str(kind)} if kind in _PRIMITIVES:
            return Shape(scalar=_PRIMITIVES[kind], encoding=kind)
    raise ValueError("The schema has no Connect type.")


def _is_field(field: object) -> bool:
    return isinstance(field, dict) and isinstance(field.get("field"), str)


def of_avro_schema(schema: Any, named: Mapping[str, Any] | None = None) -> Shape:
    """Return the logical types that ``connect.name`` declares in a valid Avro schema.

    ``named`` holds the types that the schema imports, by full name.
    """
    shapes: dict[str, Shape] = {}

    def shape_of(part: Any, namespace: str) -> Shape:
        if isinstance(part, list):
            branches = [shape_of(one, namespace) for one in part if one not in ("null", {"type": "null"})]
            return branches[0] if len(branches) == 1 else ANY
        if isinstance(part, str):
            name = _full_name(part, namespace)
            return shape_of(named[name], "") if named and name in named.keys() - shapes else shapes.get(name, ANY)
        logical = _logical(part.get("connect.name"), part.get("connect.parameters"))
        if part["type"] == "record":
            name = _full_name(part["name"], part.get("namespace", namespace))
            shapes[name] = ANY  # for recursive uses
            fields = {field["name"]: shape_of(field["type"], name.rpartition(".")[0]) for field in part["fields"]}
            shapes[name] = logical or Shape(fields=fields)
            return shapes[name]
        if part["type"] == "array":
            return Shape(items=shape_of(part["items"], namespace))
        if part["type"] == "map":
            return Shape(values=shape_of(part["values"], namespace))
        return ANY if logical is None or "logicalType" in part else logical

    return shape_of(schema, "")


def _full_name(name: str, namespace: str | None) -> str:
    return f"{namespace}.{name}" if namespace and "." not in name else name


def _logical(name: object, parameters: Any) -> Shape | None:
    if name != DECIMAL:
        found = LOGICAL_TYPES.get(name) if isinstance(name, str) else None
        return None if found is None else Shape(scalar=found.column, encoding=str(name))
    try:
        scale, precision = int(parameters["scale"]), int(parameters.get("connect.decimal.precision", DIGITS_MAX))
    except TypeError, KeyError, ValueError, OverflowError:
        return None
    digits = min(max(precision - min(scale, 0), scale, 1), DIGITS_MAX)
    column = pa.decimal128(digits, max(scale, 0)) if abs(scale) <= DIGITS_MAX else pa.string()
    return Shape(scalar=column, encoding=DECIMAL, scale=scale)
