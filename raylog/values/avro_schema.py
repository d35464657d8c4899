"""Maps Avro schemas to the Arrow columns of a dataset, and decodes single Avro records.

Logical types become dates, timestamps and decimals. Unsupported logical types keep their underlying type, as the Avro
specification requires. Recursive types and unions of incompatible types cannot become columns.
"""

import io
import json
from collections.abc import Mapping
from decimal import Context, Decimal
from functools import cache, cached_property
from typing import Any, Final

import pyarrow as pa

from raylog.model.errors import InvalidError
from raylog.model.runtime.extras import require_avro
from raylog.registry.formats.avro_text import without_comments
from raylog.values.avro_limits import check_limits, is_unbounded
from raylog.values.column_types import ExpansionBudget, MisfitError, is_empty
from raylog.values.native import NativeDecoder
from raylog.values.native.avro import avro_decoder

_PLAIN: Final[Mapping[str, pa.DataType]] = {
    "null": pa.null(),
    "boolean": pa.bool_(),
    "int": pa.int32(),
    "long": pa.int64(),
    "float": pa.float32(),
    "double": pa.float64(),
    "bytes": pa.binary(),
    "string": pa.string(),
}
_LOGICAL: Final[Mapping[tuple[str, str], pa.DataType]] = {
    ("int", "date"): pa.date32(),
    ("long", "timestamp-millis"): pa.timestamp("us", tz="UTC"),
    ("long", "timestamp-micros"): pa.timestamp("us", tz="UTC"),
    ("long", "local-timestamp-millis"): pa.timestamp("us"),
    ("long", "local-timestamp-micros"): pa.timestamp("us"),
}
"""Column types for Avro's logical types. Times of day are omitted, because Spark cannot read tables with them."""
_NUMBERS: Final = (pa.int32(), pa.int64(), pa.float32(), pa.float64())
"""Numeric types that may share a union. Later types can hold earlier ones, except that float32 cannot hold integers."""
DIGITS_MAX: Final = 38
"""Iceberg's maximum decimal precision. Kafka Connect declares 64 when the source database specifies none."""
DECIMAL: Final = "raylog-decimal"
"""A private logical type that bypasses fastavro's decimal reader, which would round to the declared precision."""
IGNORED_LOGICAL_TYPE: Final = "raylog-logical-type"
"""The attribute that replaces an unsupported ``logicalType``."""
_EXACT: Final = Context(prec=DIGITS_MAX)
_NAMED: Final = "__named_schemas"
"""The attribute in which fastavro keeps a parsed record's named types."""
_IS_PADDED: Final = "raylog.is_padded"
_IS_UNBOUNDED: Final = "raylog-is-unbounded"

Named = Mapping[str, Any]
"""Named Avro types, by fully qualified name."""


class AvroSchema:
    """A parsed Avro writer schema and its Arrow fields."""

    def __init__(self, schema: str | Mapping[str, Any], named: Named | None = None) -> None:
        """Parse a record schema. ``named`` holds the types that it references. Raises InvalidError if the schema is
        invalid or cannot be mapped to columns."""
        self._parsed, types = parse(schema, named)
        try:
            fields = _type(self._parsed, types, ExpansionBudget())
        except MisfitError as error:
            raise InvalidError(f"The Avro schema has no columns: {error}") from error
        if not pa.types.is_struct(fields):
            raise InvalidError("Only records in Avro have columns, and the schema is of something else.")
        self.fields: Final = fields

    def __getstate__(self) -> dict[str, Any]:
        """Leave out the native decoder, because a worker may run a version that has none."""
        return {name: value for name, value in vars(self).items() if name != "native"}

    @cached_property
    def native(self) -> NativeDecoder:
        return avro_decoder(self._parsed, self._parsed.get(_NAMED, {}), self.fields, has_any_year=False)

    def of_all(self, _: bytes) -> tuple[AvroSchema, int]:
        """Stand in for a schema registry lookup when all record values use this schema.

        Always returns (this schema, 0). The 0 is the byte position of the Avro data, as these values have no schema id
        prefix.
        """
        return self, 0

    def read(self, value: bytes, start: int) -> Any:
        """Decode the Avro record that begins at byte ``start`` of the value. Raises MisfitError if the bytes do not
        match the schema."""
        return read_datum(self._parsed, value, start)


def read_datum(parsed: Any, value: bytes, start: int) -> Any:
    """Decode the Avro record that begins at byte ``start`` of ``value``, with a schema that ``parse`` returned.

    Raises MisfitError if the bytes do not match the schema, or if any are left over.
    """
    rest = io.BytesIO(value)
    rest.seek(start)
    try:
        if _IS_UNBOUNDED in parsed:
            check_limits(parsed, parsed[_NAMED], value[start:], _fastavro().schemaless_reader)
        found = _fastavro().schemaless_reader(rest, parsed)
    except (EOFError, ValueError, LookupError, TypeError, ArithmeticError, MemoryError, RecursionError) as error:
        reason = str(error).partition(" from <_io.")[0] or type(error).__name__  # without the buffer's address
        raise MisfitError(f"The value does not have the Avro schema: {reason}.") from error
    if rest.tell() != len(value):
        raise MisfitError("The value does not have the Avro schema: it is longer.")
    return found


def parse(schema: str | Mapping[str, Any], named: Named | None = None) -> tuple[Any, Named]:
    """Parse an Avro schema of any type. ``named`` holds the named types that it may reference.

    Return fastavro's parsed schema, and a copy of ``named`` that includes the schema's own types. Raises InvalidError
    if the schema is invalid.
    """
    require_avro()
    types = dict(named or {})
    try:
        plain: Any = json.loads(without_comments(schema)) if isinstance(schema, str) else schema
        parsed = parse_with_fastavro(_with_known_logical_types(plain), types)
        if isinstance(parsed, dict) and _NAMED in parsed and is_unbounded(parsed, types):
            parsed[_IS_UNBOUNDED] = True
        return parsed, types
    except Exception as error:  # fastavro's errors have no common base class
        raise InvalidError(f"That is no Avro schema: {type(error).__name__} {error}.") from error


def parse_with_fastavro(schema: Any, named: dict[str, Any]) -> Any:
    """Parse a schema, and add its named types to ``named``. Unlike fastavro, Java and the registries accept a fixed
    type of size 0, so such a type has another size while it is parsed."""
    parsed = _fastavro().parse_schema(_with_empty_fixed_padded(schema), named_schemas=named)
    for each in (parsed, *named.values()):
        if isinstance(each, dict) and each.pop(_IS_PADDED, False):
            each["size"] = 0
    return parsed


def _with_empty_fixed_padded(schema: Any) -> Any:
    if isinstance(schema, list):
        return [_with_empty_fixed_padded(one) for one in schema]
    if not isinstance(schema, Mapping):
        return schema
    if schema.get("type") == "fixed" and schema.get("size") == 0:
        return {**schema, "size": 1, _IS_PADDED: True}
    return {name: one if name == "default" else _with_empty_fixed_padded(one) for name, one in schema.items()}


@cache
def _fastavro() -> Any:
    """Return the fastavro module, after registering Raylog's exact decimal decoder with it.

    Both schema parsing and record decoding call this, because they may run in different processes.
    """
    import fastavro

    fastavro.read.LOGICAL_READERS |= {f"{kind}-{DECIMAL}": _decimal for kind in ("bytes", "fixed")}
    return fastavro


def _with_known_logical_types(schema: Any) -> Any:
    """Return the schema without unsupported logical types, which the Avro specification tells readers to ignore.

    Decimals are given a private logical type, so that fastavro does not round them. Defaults are removed: decoding
    needs none, and registries hold schemas whose defaults fastavro would refuse.
    """
    if isinstance(schema, list):
        return [_with_known_logical_types(one) for one in schema]
    if not isinstance(schema, Mapping):
        return schema
    found = {name: _with_known_logical_types(one) for name, one in schema.items() if name != "default"}
    logical = found.pop("logicalType", None)
    if logical == "decimal" and _is_decimal(found):
        found["logicalType"] = DECIMAL
    elif (str(found.get("type")), str(logical)) in _LOGICAL:
        found["logicalType"] = logical
    elif logical is not None:
        found[IGNORED_LOGICAL_TYPE] = logical
    return found


def _is_decimal(schema: Mapping[str, Any]) -> bool:
    """Return whether a decimal schema is valid and can be represented as a column."""
    precision, scale = schema.get("precision"), schema.get("scale", 0)
    if schema.get("type") not in ("bytes", "fixed") or not isinstance(precision, int) or not isinstance(scale, int):
        return False
    return precision > 0 and 0 <= scale <= min(precision, DIGITS_MAX)


def _decimal(data: bytes, schema: Mapping[str, Any], _: object = None) -> Decimal:
    """Decode a decimal exactly. Raises ValueError if it exceeds Iceberg's maximum precision."""
    digits = int.from_bytes(data, "big", signed=True)
    if abs(digits) >= 10**DIGITS_MAX:
        raise ValueError(f"a decimal has more than {DIGITS_MAX} digits")
    return Decimal(digits).scaleb(-schema.get("scale", 0), _EXACT)


def _type(
    schema: Any, named: Named, budget: ExpansionBudget, path: str = "", within: tuple[str, ...] = ()
) -> pa.DataType:
    """Return the column type for a schema, or raise MisfitError. ``within`` names the enclosing record types."""
    budget.count_type()
    if isinstance(schema, list):
        return _type_of_union(schema, named, budget, path, within)
    kind = schema if isinstance(schema, str) else schema["type"]
    if kind in named:
        schema = named[kind]
        kind = schema["type"]
    if not isinstance(kind, str):
        return _type(kind, named, budget, path, within)
    if kind in ("record", "error"):
        if schema["name"] in within:
            raise MisfitError(f"the type {schema['name']} has itself in it.")
        inside = (*within, schema["name"])
        found = {
            one["name"]: _type(one["type"], named, budget, f"{path}.{one['name']}", inside) for one in schema["fields"]
        }
        return pa.struct({name: type_ for name, type_ in found.items() if not is_empty(type_)})
    if kind == "array":
        return pa.list_(pa.field("element", _type(schema["items"], named, budget, f"{path}[]", within)))
    if kind == "map":
        return pa.map_(pa.string(), _type(schema["values"], named, budget, f"{path}[]", within))
    return scalar_type(schema if isinstance(schema, dict) else {"type": kind})


def scalar_type(schema: Mapping[str, Any]) -> pa.DataType:
    """Return the column type for a parsed primitive, enum or fixed."""
    kind, logical = schema["type"], schema.get("logicalType", "")
    if logical == DECIMAL:
        return pa.decimal128(min(schema["precision"], DIGITS_MAX), schema.get("scale", 0))
    if kind == "fixed":
        return pa.binary(schema["size"])
    return pa.string() if kind == "enum" else _LOGICAL.get((kind, logical), _PLAIN[kind])


def _type_of_union(
    schemas: list[Any], named: Named, budget: ExpansionBudget, path: str, within: tuple[str, ...]
) -> pa.DataType:
    found = {_type(one, named, budget, path, within) for one in schemas} - {pa.null()}
    if len(found) > 1 and found.issubset(_NUMBERS):
        are_whole = all(pa.types.is_integer(one) for one in found)
        return pa.int64() if are_whole else pa.float64()
    if len(found) > 1:
        raise MisfitError(f"the field '{path.removeprefix('.')}' may be of several types.")
    return found.pop() if found else pa.null()
