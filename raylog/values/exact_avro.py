"""Decodes Avro values of any schema for a table, so that different values stay different.

A union of several types becomes a struct with a field per branch. Types without a column type, such as recursive or
empty records, become JSON text. A value that is no record becomes the single field ``value``.
"""

import json
from collections.abc import Callable
from decimal import Decimal
from functools import cached_property, partial
from typing import Any, Final, NamedTuple

import pyarrow as pa

from raylog.values import field_marks as marks
from raylog.values.allowance import FIELD_BYTES, null_bytes, spend
from raylog.values.avro_schema import DECIMAL, DIGITS_MAX, IGNORED_LOGICAL_TYPE, Named, parse, read_datum, scalar_type
from raylog.values.column_types import FIELDS_MAX, NESTING_MAX, MisfitError
from raylog.values.json_text import json_text
from raylog.values.native import NativeDecoder
from raylog.values.native.avro import avro_decoder

_RECORDS: Final = ("record", "error")
_EXPANDED_MAX: Final = 2 * FIELDS_MAX
"""The number of fields and branches after which records become JSON text. A shared type is expanded at every use."""
_DECIMAL_BYTES_MAX: Final = 1 << 16
"""Longer decimals are written in hexadecimal, because finding their digits takes quadratic time."""
_Convert = Callable[[Any], Any]


class _Column(NamedTuple):
    field: pa.Field
    convert: _Convert | None = None
    """Turns what fastavro returns, except for None, into what Arrow expects. None if they are the same."""


class ExactAvro:
    def __init__(self, schema: Any, named: Named, *, is_fallback: bool = False) -> None:
        """Take a schema and its named types as ``parse`` returns them."""
        self.named = named
        self._declared = schema = _resolved(schema, named)
        self._is_fallback = is_fallback
        self._field_count = 0
        self.name = _name(schema)
        self.schema = schema if schema["type"] in _RECORDS else _record("", {"value": schema})
        """A record schema with the values' encoding."""
        self._raw = parse(_RawSchema(named).of(self.schema))[0]
        field, self._convert = self._struct(self.schema, ())
        self.fields = field.type

    @cached_property
    def fallback(self) -> ExactAvro:
        """The decoder that also accepts decimals with more digits than their column type."""
        return ExactAvro(self._declared, self.named, is_fallback=True)

    @cached_property
    def native(self) -> NativeDecoder | None:
        return None if self._is_fallback else avro_decoder(self.schema, self.named, self.fields, has_any_year=True)

    def read(self, value: bytes, start: int) -> Any:
        found = read_datum(self._raw, value, start)
        try:
            return found if self._convert is None else self._convert(found)
        except RecursionError as error:
            raise MisfitError("The value is nested too deeply.") from error

    def _column(self, schema: Any, within: tuple[str, ...]) -> _Column:
        """``within`` has the names of the enclosing types."""
        schema = _resolved(schema, self.named)
        if schema["type"] == "union" and len(branches := _branches(schema, self.named)) <= 1:
            return self._column(next(iter(branches.values()), "null"), within)
        field, convert = self._typed(schema, within) or _Column(marks.JSON_TEXT, partial(self._text, schema))
        return _Column(marks.marked(field, {marks.TYPE_NAME: _name(schema)}), convert)

    def _typed(self, schema: Any, within: tuple[str, ...]) -> _Column | None:
        """Return None if the values must become JSON text."""
        kind = schema["type"]
        if kind not in (*_RECORDS, "union", "array", "map"):
            return self._scalar(schema)
        if len(within) > NESTING_MAX or self._field_count > _EXPANDED_MAX or schema.get("name") in within:
            return None
        if kind in _RECORDS:
            column = self._struct(schema, within)
            return column if len(column.field.type) else None
        if kind == "union":
            return self._union(schema, (*within, ""))
        items, convert = self._column(schema["items" if kind == "array" else "values"], (*within, ""))
        if pa.types.is_null(items.type):
            return None
        item_bytes = null_bytes(items.type) + FIELD_BYTES * items.type.num_fields
        if kind == "array":
            type_ = pa.list_(items.with_name("element"))
            return _Column(pa.field("", type_), partial(_items, item_bytes, convert))
        type_ = pa.map_(pa.string(), items.with_name("value"))
        return _Column(pa.field("", type_), partial(_values, item_bytes, convert))

    def _struct(self, schema: Any, within: tuple[str, ...]) -> _Column:
        columns = {}
        for one in schema["fields"]:
            self._field_count += 1
            field, convert = self._column(one["type"], (*within, schema["name"]))
            # A record without fields has only one value. Without a column now, it can get a struct when it gains some.
            if not pa.types.is_null(field.type) and _resolved(one["type"], self.named).get("fields") != []:
                columns[one["name"]] = _Column(marks.marked(field, {marks.ALIASES: _aliases(one)}), convert)
        return _struct_of(columns)

    def _union(self, schema: Any, within: tuple[str, ...]) -> _Column:
        columns = {}
        for name, branch in _branches(schema, self.named).items():
            self._field_count += 1
            field, convert = self._column(branch, within)
            aliases = _aliases(branch, name.rpartition(".")[0])
            columns[name] = _Column(marks.marked(field, {marks.ROLE: marks.BRANCH, marks.ALIASES: aliases}), convert)
        return _struct_of(columns)

    def _scalar(self, schema: Any) -> _Column:
        type_ = scalar_type(schema)
        if pa.types.is_decimal(type_):
            if not self._is_fallback:
                return _Column(pa.field("", type_), partial(_declared_decimal, type_))
            wider = marks.variants(type_, pa.decimal128(DIGITS_MAX, type_.scale), pa.string())
            return _Column(pa.field("", wider), partial(_any_decimal, type_))
        if pa.types.is_timestamp(type_) and schema["logicalType"].endswith("millis"):
            type_ = pa.timestamp("ms", type_.tz)
        unit = schema.get(IGNORED_LOGICAL_TYPE)
        field = pa.field("", pa.binary() if type_ == pa.binary(0) else type_)
        field = marks.marked(field, {marks.MEANING: unit if unit in marks.UNITS else ""})
        return _Column(field, _symbol if schema["type"] == "enum" else None)

    def _text(self, schema: Any, value: Any) -> str:
        text = json_text(self._with_decimals(schema, value))
        spend(len(text))
        return text

    def _with_decimals(self, schema: Any, value: Any) -> Any:
        if not isinstance(value, dict | list | bytes):
            return value
        schema = _resolved(schema, self.named)
        if schema["type"] == "union":
            types = _branches(schema, self.named)
            if len(types) == 1:
                return self._with_decimals(types.popitem()[1], value)
        if isinstance(value, bytes):
            return _decimal_text(value, schema.get("scale", 0)) if schema.get("logicalType") == DECIMAL else value
        if isinstance(value, list):
            return [self._with_decimals(schema["items"], one) for one in value]
        if schema["type"] == "map":
            types = dict.fromkeys(value, schema["values"])
        elif schema["type"] in _RECORDS:
            types = {field["name"]: field["type"] for field in schema["fields"]}
        return {name: self._with_decimals(types[name], one) for name, one in value.items()}


class RawBytes:
    """Decodes values of the schema "bytes", which Confluent's serialisers write without their length."""

    name = "bytes"
    fields = pa.struct({"value": pa.binary()})

    def read(self, value: bytes, start: int) -> Any:
        return {"value": value[start:]}


class _RawSchema:
    """Rewrites a schema so that fastavro interprets no logical type, and reveals which branch of a union it read.

    A record with one field is encoded like that field, so each branch is wrapped in one.
    """

    def __init__(self, named: Named) -> None:
        self._named = named
        self._names: dict[object, str] = {}

    def of(self, schema: Any) -> Any:
        schema = _resolved(schema, self._named)
        kind = schema["type"]
        if kind == "union":
            return self._union(schema)
        if kind in ("array", "map"):
            inner = "items" if kind == "array" else "values"
            return {"type": kind, inner: self.of(schema[inner])}
        if kind not in (*_RECORDS, "enum", "fixed"):
            return kind
        if schema["name"] in self._names:
            return self._names[schema["name"]]
        name = self._new_name(schema["name"])
        if kind in _RECORDS:
            return _record(name, {field["name"]: self.of(field["type"]) for field in schema["fields"]})
        return {"name": name, **{key: schema[key] for key in ("type", "symbols", "size") if key in schema}}

    def _union(self, schema: Any) -> list[Any]:
        names = list(_branches(schema, self._named))
        branches = [self.of(one) for one in schema["branches"]]
        if len(names) <= 1:
            return branches
        return [one if one == "null" else _record(self._new_name(object()), {names.pop(0): one}) for one in branches]

    def _new_name(self, key: object) -> str:
        return self._names.setdefault(key, f"t{len(self._names)}")


def _record(name: str, fields: dict[str, Any]) -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": [{"name": key, "type": one} for key, one in fields.items()]}


def _resolved(schema: Any, named: Named) -> Any:
    """Return a type's definition as a dictionary. That of a union has the type ``union`` and ``branches``."""
    if isinstance(schema, list):
        return {"type": "union", "branches": schema}
    return named.get(schema, {"type": schema}) if isinstance(schema, str) else schema


def _name(schema: Any) -> str:
    return str(schema["name" if schema["type"] in (*_RECORDS, "enum", "fixed") else "type"])


def _branches(union: Any, named: Named) -> dict[str, Any]:
    """Return a union's branches other than null, by name."""
    found: dict[str, Any] = {}
    for branch in (_resolved(one, named) for one in union["branches"]):
        if branch["type"] != "null":
            name = _name(branch)
            found[f"{name}-{len(found)}" if name in found else name] = branch
    return found


def _aliases(schema: Any, namespace: str = "") -> str:
    aliases = schema.get("aliases")
    names = map(str, aliases) if isinstance(aliases, list) else ()
    full = sorted(f"{namespace}.{name}" if namespace and "." not in name else name for name in names)
    return json.dumps(full) if full else ""


def _struct_of(columns: dict[str, _Column]) -> _Column:
    type_ = pa.struct([column.field.with_name(name) for name, column in columns.items()])
    converters = {name: column.convert for name, column in columns.items() if column.convert}
    return _Column(pa.field("", type_), partial(_fields, converters) if converters else None)


def _fields(converters: dict[str, _Convert], record: dict[str, Any]) -> dict[str, Any]:
    return record | {name: each(record[name]) for name, each in converters.items() if record.get(name) is not None}


def _items(item_bytes: int, convert: _Convert | None, items: Any) -> Any:
    spend(len(items) * item_bytes)
    return items if convert is None else [None if one is None else convert(one) for one in items]


def _values(item_bytes: int, convert: _Convert | None, found: dict[str, Any]) -> dict[str, Any]:
    return dict(zip(found, _items(item_bytes, convert, found.values()), strict=True))


def _symbol(name: str) -> str:
    spend(len(name))
    return name


def _declared_decimal(type_: pa.DataType, data: bytes) -> Decimal:
    digits = int.from_bytes(data, "big", signed=True)
    if abs(digits) >= 10**type_.precision:
        raise MisfitError(f"A decimal has more than {type_.precision} digits.")
    return Decimal(f"{digits}e-{type_.scale}")


def _any_decimal(type_: pa.DataType, data: bytes) -> dict[str, Any]:
    digits = int.from_bytes(data, "big", signed=True)
    if abs(digits) >= 10**DIGITS_MAX:
        return {"2": _decimal_text(data, type_.scale)}
    return {"0" if abs(digits) < 10**type_.precision else "1": Decimal(f"{digits}e-{type_.scale}")}


def _decimal_text(data: bytes, scale: int) -> str:
    digits = int.from_bytes(data, "big", signed=True)
    if len(data) > _DECIMAL_BYTES_MAX:
        return f"{digits:#x} / 1e{scale}"
    unscaled = Decimal(digits).as_tuple()
    return format(Decimal((unscaled.sign, unscaled.digits, -scale)), "f")
