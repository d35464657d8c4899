"""Extracts the wire format of Kafka messages from the classes of kio, a Kafka protocol library.

A field's type and metadata determine its encoding. The ``guard`` module uses this information to validate messages, and
``writer`` to encode them.
"""

from collections.abc import Mapping, Sequence
from dataclasses import MISSING, Field, dataclass, fields, is_dataclass
from datetime import UTC, datetime, timedelta
from functools import cache
from itertools import chain
from operator import attrgetter
from types import NoneType, UnionType
from typing import Any, Final, Union, get_args, get_origin

from kio.schema.errors import ErrorCode
from kio.static.protocol import Entity

ABSENT: Final = object()
"""The value of ``FieldShape.default`` for a field that has no default."""
_EMPTY: Final[Mapping[str, Any]] = {
    **dict.fromkeys(("int8", "int16", "int32", "int64", "uint8", "uint16", "uint32", "uint64"), 0),
    "float64": 0.0,
    "bool": False,
    "string": "",
    "bytes": b"",
    "records": b"",
    "error_code": ErrorCode.none,
    "timedelta_i32": timedelta(0),
    "timedelta_i64": timedelta(0),
    "datetime_i64": datetime(1970, 1, 1, tzinfo=UTC),
    "uuid": None,
}
"""The default of each of Kafka's types."""

NUMBERS: Final = {
    "bool": "?",
    "int8": "b",
    "uint8": "B",
    "int16": "h",
    "uint16": "H",
    "error_code": "h",
    "int32": "i",
    "uint32": "I",
    "int64": "q",
    "uint64": "Q",
    "float64": "d",
}
"""Kafka's numeric types, with their ``struct`` format codes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FieldShape:
    name: str
    kind: str
    """Kafka's type (``int32``, ``string``, ``records``, …), or ``entity`` for a structure."""
    entity: Any = None
    """The structure's class."""
    is_array: bool
    is_nullable: bool
    """Whether the field itself may be null. An array's elements are never null."""
    tag: int | None
    default: Any
    """A tagged field with this value is not written."""

    @property
    def empty(self) -> Any:
        """The value of an unset field: the field's default, or else its type's default."""
        if self.default is not ABSENT:
            return self.default
        return () if self.is_array else _EMPTY.get(self.kind)


def shapes(schema: type[Entity]) -> tuple[FieldShape, ...]:
    """Describe each field of a Kafka message class or nested structure, in wire order: its name, type, nullability, tag
    and default."""
    return tuple(_shape(field) for field in fields(schema))


_FieldPaths = tuple[tuple[str, "_FieldPaths"], ...]
"""The paths to all fields of one Kafka type within a message, as a tree of field names. Leaves are the matching fields,
and inner nodes are the arrays that lead to them."""


def fields_of_kind(message: Any, kind: str) -> list[tuple[Any, str]]:
    """Return (containing structure, field name) for every field of Kafka type ``kind`` in a message, including those in
    nested arrays."""
    return _collect_fields(_field_paths(message.__class__, kind), message, [])


def values_of_kind(message: Any, kind: str) -> set[Any]:
    """Return the distinct values of the fields that ``fields_of_kind`` finds, without a Python call per structure."""
    found: set[Any] = set()
    for name, further in _field_paths(message.__class__, kind):
        value = getattr(message, name)
        if not further:
            found.add(value)
        elif value:
            _collect_values(further, value, found)
    return found


def _collect_values(ways: _FieldPaths, entities: Sequence[Any], found: set[Any]) -> None:
    for name, further in ways:
        values = map(attrgetter(name), entities)
        if further:
            _collect_values(further, [*chain.from_iterable(filter(None, values))], found)
        else:
            found.update(values)


def _collect_fields(ways: _FieldPaths, entity: Any, found: list[tuple[Any, str]]) -> list[tuple[Any, str]]:
    for name, further in ways:
        if not further:
            found.append((entity, name))
            continue
        for inner in getattr(entity, name) or ():  # kio accepts null even for non-nullable arrays
            _collect_fields(further, inner, found)
    return found


@cache
def _field_paths(schema: type[Entity], kind: str) -> _FieldPaths:
    ways = [
        (shape, _field_paths(shape.entity, kind) if shape.is_array and shape.entity else ()) for shape in shapes(schema)
    ]
    return tuple((shape.name, further) for shape, further in ways if further or shape.kind == kind)


def _shape(field: Field[Any]) -> FieldShape:
    kind, is_nullable = _without_none(field.type)
    is_array = get_origin(kind) is tuple
    if is_array:
        kind, _ = _without_none(get_args(kind)[0])
    is_entity = is_dataclass(kind)
    return FieldShape(
        name=field.name,
        kind="entity" if is_entity else field.metadata["kafka_type"],
        entity=kind if is_entity else None,
        is_array=is_array,
        is_nullable=is_nullable,
        tag=field.metadata.get("tag"),
        default=ABSENT if field.default is MISSING else field.default,
    )


def _without_none(kind: Any) -> tuple[Any, bool]:
    if get_origin(kind) not in (UnionType, Union):
        return kind, False
    inner = [option for option in get_args(kind) if option is not NoneType]
    return inner[0], len(inner) < len(get_args(kind))
