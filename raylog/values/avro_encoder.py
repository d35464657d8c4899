"""Encodes JSON as Avro, for the records that users produce in the console or write from a dataset.

The JSON has the form in which the console displays Avro: bytes in base64, dates and times in ISO 8601, decimals as
strings, and unions without a wrapper. This module checks and converts it, and fastavro writes the result.
"""

import base64
import io
import json
import math
import struct
from collections.abc import Mapping
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Any, Final

import fastavro

from raylog.model.errors import InvalidError
from raylog.registry.formats.avro_text import without_comments
from raylog.registry.schema import Resolved
from raylog.values.avro_schema import parse_with_fastavro

_NAMED: Final = ("record", "error", "enum", "fixed")
_BITS: Final = {"int": 32, "long": 64}
_EXPECTED: Final = {
    "null": "null",
    "boolean": "true or false",
    "int": "a 32-bit integer",
    "long": "a 64-bit integer",
    "float": "a 32-bit floating-point number",
    "double": "a number",
    "string": "a string",
    "bytes": "a base64 string",
    "array": "an array",
    "map": "an object",
    "record": "an object",
    "error": "an object",
}
_TIMESTAMP_UNITS: Final = {
    f"{prefix}timestamp-{name}": unit
    for prefix in ("", "local-")
    for name, unit in (("millis", timedelta(milliseconds=1)), ("micros", timedelta(microseconds=1)))
}
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_LAST_RESORT: Final = {"double": 1, "float": 2, "bytes": 1, "fixed": 1}
"""A union prefers other branches to these, which round numbers or interpret strings."""

Schema = Mapping[str, Any]


class _MismatchError(Exception):
    def __init__(self, path: str, problem: str) -> None:
        super().__init__(f"the field '{path.removeprefix('.')}' {problem}" if path else f"it {problem}")
        self.path = path


def encode_avro(schema: Resolved, value: object) -> bytes:
    """Encode parsed JSON whose fractions are decimals. Raises InvalidError with a clause that names the invalid
    field."""
    return AvroEncoder(schema).encode(value)


class AvroEncoder:
    """Encodes many values with one schema. The methods raise InvalidError with a clause that gives the reason."""

    def __init__(self, schema: Resolved, converter: type[JsonConverter] | None = None) -> None:
        self._converter = converter or JsonConverter
        self._named: dict[str, Any] = {}
        try:
            for _, text in schema.imports:
                parse_with_fastavro(json.loads(without_comments(text)), self._named)
            # Only a record keeps its named types in fastavro. A record with one field is encoded like that field.
            fields = [{"name": "value", "type": json.loads(without_comments(schema.text))}]
            wrapper = {"type": "record", "name": "RaylogValue", "fields": fields}
            self._wrapper: Any = parse_with_fastavro(wrapper, self._named)
        except Exception as error:  # fastavro's errors have no common base class
            raise InvalidError(f"the schema cannot be used ({error})") from error
        self._root = self._wrapper["fields"][0]["type"]

    @property
    def field_names(self) -> list[str] | None:
        """The names of the schema's fields, or None if the schema is not a record."""
        root = {} if isinstance(self._root, list) else JsonConverter(self._named).schema_of(self._root)
        return [field["name"] for field in root["fields"]] if "fields" in root else None

    def encode(self, value: object) -> bytes:
        try:
            datum = self._converter(self._named).datum(self._root, value, "")
        except _MismatchError as error:
            raise InvalidError(str(error)) from None
        if self._root == "bytes":  # Confluent's serialisers write a value of this schema without its length
            return bytes(datum)
        output = io.BytesIO()
        fastavro.schemaless_writer(output, self._wrapper, {"value": datum})
        return output.getvalue()


class JsonConverter:
    """Converts JSON values to the data that fastavro writes. The methods raise _MismatchError."""

    def __init__(self, named: Mapping[str, Schema], *, reads_defaults: bool = False) -> None:
        self._named = named
        self._reads_defaults = reads_defaults
        """Whether the values are the schema's defaults, in which each character stands for one byte."""
        self._unions: dict[tuple[int, int, str], Any] = {}
        """The result or error of each union. Without it, nested unions of records would take exponential time."""

    def datum(self, type_: Any, value: Any, path: str) -> Any:
        if isinstance(type_, list):
            key = (id(type_), id(value), path)
            if key not in self._unions:
                try:
                    self._unions[key] = self._union([self.schema_of(each) for each in type_], value, path)
                except _MismatchError as error:
                    self._unions[key] = error
            if isinstance(self._unions[key], _MismatchError):
                raise self._unions[key]
            return self._unions[key]
        schema = self.schema_of(type_)
        match schema["type"], value:
            case "record" | "error", dict():
                return self._record(schema, value, path)
            case "array", list():
                return [self.datum(schema["items"], each, f"{path}[{index}]") for index, each in enumerate(value)]
            case "map", dict():
                return {name: self.datum(schema["values"], each, f"{path}.{name}") for name, each in value.items()}
        try:
            if self._reads_defaults and schema["type"] in ("bytes", "fixed") and isinstance(value, str):
                return _checked(schema, value.encode("latin-1"))
            return _checked(schema, _underlying(schema, value))
        except ValueError, ArithmeticError:
            raise _MismatchError(path, f"must be {_expected(schema)}") from None

    def schema_of(self, type_: Any) -> Schema:
        schema: Schema = {"type": type_} if isinstance(type_, str) else type_
        return self._named.get(schema["type"], schema)

    def _record(self, schema: Schema, value: Mapping[str, Any], path: str) -> dict[str, Any]:
        fields = {field["name"]: field for field in schema["fields"]}
        if unknown := [name for name in value if name not in fields]:
            raise _MismatchError(f"{path}.{unknown[0]}", "is not in the schema")
        datum = {}
        for name, field in fields.items():
            if name in value:
                datum[name] = self.datum(field["type"], value[name], f"{path}.{name}")
            elif "default" in field:
                defaults = JsonConverter(self._named, reads_defaults=True)
                datum[name] = defaults.datum(field["type"], field["default"], f"{path}.{name}")
            else:
                raise _MismatchError(f"{path}.{name}", "is missing")
        return datum

    def _union(self, branches: list[Schema], value: Any, path: str) -> tuple[str, Any]:
        """Return the name of the branch that ``value`` matches, and its datum. If no branch matches, the value may name
        one as in Avro's JSON encoding: ``{"long": 1}``."""
        if not self._reads_defaults:
            branches = sorted(branches, key=lambda each: _LAST_RESORT.get(each["type"], 0))
        matches, errors = [], []
        for branch in branches:
            try:
                matches.append((_name(branch), self.datum(branch, value, path)))
            except _MismatchError as error:
                errors.append(error)
        if len(matches) > 1 and isinstance(value, dict) and not self._reads_defaults:
            names = [name for name, _ in matches]
            raise _MismatchError(path, f'fits {" and ".join(names)}, so select a type with {{"{names[0]}": ...}}')
        if matches:
            return matches[0]
        for branch in branches:
            if isinstance(value, dict) and list(value) == [name := _name(branch)]:
                return name, self.datum(branch, value[name], path)
        if inner := [error for error in errors if error.path != path]:
            raise max(inner, key=lambda error: error.path.count(".") + error.path.count("["))
        raise _MismatchError(path, f"must be {' or '.join(dict.fromkeys(map(_expected, branches)))}")


def _name(schema: Schema) -> str:
    return str(schema["name"] if schema["type"] in _NAMED else schema["type"])


def _underlying(schema: Schema, value: Any) -> Any:
    """Convert a JSON scalar to the Python type of the schema's underlying Avro type, where that is possible. Raises
    ValueError or ArithmeticError."""
    kind, logical = schema["type"], str(schema.get("logicalType"))
    if kind in ("bytes", "fixed") and logical == "decimal":
        return _decimal_bytes(schema, Decimal(str(value)))
    if kind in ("float", "double") and (type(value) in (int, float, Decimal) or value in ("nan", "inf", "-inf")):
        number = float(value)
        if math.isinf(number) and not isinstance(value, str):
            raise OverflowError
        struct.pack("<f" if kind == "float" else "<d", number)  # raises OverflowError
        return number
    if not isinstance(value, str):
        return value
    if kind in ("bytes", "fixed"):
        return base64.b64decode(value, validate=True)
    if (kind, logical) == ("int", "date"):
        return (date.fromisoformat(value) - _EPOCH.date()).days
    if kind == "long" and logical in _TIMESTAMP_UNITS:
        at = datetime.fromisoformat(value)
        count, rest = divmod(at.replace(tzinfo=at.tzinfo or UTC) - _EPOCH, _TIMESTAMP_UNITS[logical])
        if rest or (at.tzinfo is None) != logical.startswith("local-"):
            raise ValueError
        return count
    return value


def _decimal_bytes(schema: Schema, number: Decimal) -> bytes:
    scale = schema.get("scale", 0)
    if not number.is_finite() or (number and not -scale <= number.adjusted() < schema["precision"] - scale):
        raise ValueError
    numerator, denominator = number.as_integer_ratio()
    unscaled, rest = divmod(numerator * 10**scale, denominator)
    if rest:
        raise ValueError
    size = schema["size"] if schema["type"] == "fixed" else unscaled.bit_length() // 8 + 1
    return int(unscaled).to_bytes(size, "big", signed=True)


def _checked(schema: Schema, datum: Any) -> Any:
    """Return a scalar if it is valid for the schema. Raises ValueError or ArithmeticError."""
    match schema["type"], datum:
        case (
            ("null", None)
            | ("boolean", bool())
            | ("float" | "double", float())
            | ("bytes", bytes())
            | ("string", str())
        ):
            pass
        case ("int" | "long") as kind, int() if not isinstance(datum, bool):
            datum.to_bytes(_BITS[kind] // 8, signed=True)  # raises OverflowError
        case "fixed", bytes() if len(datum) == schema["size"]:
            pass
        case "enum", str() if datum in schema["symbols"]:
            pass
        case _:
            raise ValueError
    if read := fastavro.read.LOGICAL_READERS.get(f"{schema['type']}-{schema.get('logicalType')}"):
        read(datum, schema, None)  # consumers would fail on a malformed UUID or a time that is out of range
    return datum


def _expected(schema: Schema) -> str:
    kind, logical = schema["type"], str(schema.get("logicalType"))
    if kind in ("bytes", "fixed") and logical == "decimal":
        return f"a decimal of at most {schema['precision']} digits, {schema.get('scale', 0)} of them after the point"
    if kind == "long" and logical in _TIMESTAMP_UNITS:
        return f'a {logical} such as "2030-01-31T12:00:00{"" if logical.startswith("local-") else "Z"}"'
    if (kind, logical) == ("int", "date"):
        return 'a date such as "2030-01-31"'
    if kind == "enum":
        return f"one of {', '.join(schema['symbols'])}"
    expected = f"{schema['size']} bytes in base64" if kind == "fixed" else _EXPECTED[kind]
    return f"{expected} ({logical})" if "logicalType" in schema else expected
