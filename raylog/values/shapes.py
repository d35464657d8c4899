"""Describes the types that self-describing values are expected to have.

JSON has no dates, decimals or maps, so a JSON Schema, a Kafka Connect schema or a table's columns must say where they
are. A shape never rejects a value: one that does not match keeps its own type (see ``variants``).
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Final

import pyarrow as pa

from raylog.values.column_types import is_list, widened

DEPTH_MAX: Final = 32
"""The deepest nesting that becomes columns. Anything deeper is stored as JSON text."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Shape:
    """The expected type at one position of a value. A union may describe a scalar, an object and an array at once."""

    scalar: pa.DataType | None = None
    encoding: str = ""
    """Kafka Connect's name for the scalar's logical or primitive type, which says how it is encoded."""
    scale: int = 0
    """The scale of an encoded decimal."""
    fields: Mapping[str, Shape] | None = None
    values: Shape | None = None
    """The shape of a map's values. Only objects without ``fields`` are maps."""
    items: Shape | None = None
    is_pair: bool = False
    """Whether this is a map entry, which JSON holds as the array ``[key, value]``."""
    is_declared: bool = True
    """Whether the column should exist even if no value fills it."""

    def field(self, name: str) -> Shape:
        return (self.fields or {}).get(name, ANY)

    @property
    def column_type(self) -> pa.DataType | None:
        """The type of the declared column, or None if it depends on the values."""
        if not self.is_declared or self.scalar is not None:
            return self.scalar if self.is_declared else None
        if self.fields is not None:
            types = [(name, type_) for name, one in self.fields.items() if (type_ := one.column_type) is not None]
            return pa.struct(types) if types else None
        inner = (self.values or self.items or ANY).column_type
        if inner is None:
            return None
        return pa.map_(pa.string(), inner) if self.values else pa.list_(inner)


ANY: Final = Shape(is_declared=False)


def with_column(shape: Shape, column: pa.DataType) -> Shape:
    """Return a declared shape, adjusted so that values continue to fill an existing column of type ``column``."""
    if pa.types.is_struct(column):
        known = {field.name: with_column(shape.field(field.name), field.type) for field in column}
        return replace(shape, fields={**(shape.fields or {}), **known}, values=None)
    if pa.types.is_map(column):
        return shape if shape.fields else replace(shape, values=with_column(shape.values or ANY, column.item_type))
    if is_list(column):
        return replace(shape, items=with_column(shape.items or ANY, column.value_type))
    if shape.scalar is None:
        return replace(shape, scalar=column, is_declared=False)
    is_text = pa.types.is_string(column) and pa.types.is_temporal(shape.scalar)
    return replace(shape, scalar=column if is_text else widened(shape.scalar, column))
