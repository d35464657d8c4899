"""Reads JSON's integers as doubles, so that a field's whole and fractional numbers share one column."""

from collections.abc import Sequence

import pyarrow as pa

from raylog.values.column_types import is_list
from raylog.values.shaped_values import with_logical_types
from raylog.values.shapes import ANY, Shape


def with_doubles(values: pa.StructArray, expected: Sequence[Shape]) -> pa.StructArray:
    """Convert integers at any depth, except where one of the ``expected`` shapes has a type for whole numbers.

    An integer beyond 2^53 is never rounded: it stays in a further variant of its field.
    """
    return with_logical_types(values, _shape([values.type], expected))


def _shape(variants: Sequence[pa.DataType], expected: Sequence[Shape]) -> Shape:
    fields: dict[str, list[pa.DataType]] = {}
    for field in (field for one in variants if pa.types.is_struct(one) for field in one):
        fields.setdefault(field.name, []).append(field.type)
    items = [one.value_type for one in variants if is_list(one)]
    values = [one.item_type for one in variants if pa.types.is_map(one)]
    scalars = [one.scalar for one in expected if one.scalar is not None]
    is_whole = any(pa.types.is_integer(one) or pa.types.is_decimal(one) for one in scalars)
    return Shape(
        scalar=pa.float64() if pa.int64() in variants and not is_whole else None,
        fields={name: _shape(each, [one.field(name) for one in expected]) for name, each in fields.items()},
        items=_shape(items, [one.items or ANY for one in expected]) if items else None,
        values=_shape(values, [one.values or ANY for one in expected]) if values else None,
        is_declared=False,
    )
