"""Gives decoded values the types of their shape, one column at a time."""

from collections.abc import Sequence

import pyarrow as pa
import pyarrow.compute as pc

from raylog.values.column_types import is_list
from raylog.values.logical_types import scalar_variants
from raylog.values.shapes import ANY, Shape
from raylog.values.variants import as_numpy, collections_of, only, struct_of_variants


def with_logical_types(values: pa.StructArray, shape: Shape) -> pa.StructArray:
    """Convert a struct's fields to the types that ``shape`` expects, and add the declared fields that it lacks.

    This never fails. A value that does not match stays in a further field of the same name (see ``variants``).
    """
    found: dict[str, tuple[pa.Field, list[pa.Array]]] = {}
    for field, column in zip(values.type, values.flatten(), strict=True):
        found.setdefault(field.name, (field, []))[1].append(column)
    fields = []
    for name in {**(shape.fields or {}), **found}:
        field, columns = found.get(name) or (pa.field(name, pa.null()), [])
        fields.append((field, _field_variants(columns, shape.field(name), len(values))))
    return struct_of_variants(fields, values.is_null())


def _field_variants(columns: Sequence[pa.Array], shape: Shape, length: int) -> list[pa.Array]:
    """Return one variant per type. The declared type comes first, so that its column gets the field's name."""
    made: dict[pa.DataType, pa.Array] = {}
    for column in columns:
        for one in () if pa.types.is_null(column.type) else _variants(column, shape):
            made[one.type] = pc.coalesce(made[one.type], one) if one.type in made else one
    if shape.scalar is None and any(map(pa.types.is_nested, made)):
        return list(made.values())
    declared = shape.column_type
    return list((made if declared is None else {declared: pa.nulls(length, declared), **made}).values())


def _variants(values: pa.Array, shape: Shape) -> list[pa.Array]:
    if pa.types.is_struct(values.type) and not shape.encoding:
        return [with_logical_types(values, shape)]
    if pa.types.is_map(values.type):
        keys, items, inner = values.keys, values.items, shape.values
    elif is_list(values.type):
        keys, items, inner = None, values.values, shape.items
    else:
        return scalar_variants(values, shape)
    typed = _field_variants([items], inner or ANY, len(items)) or [items]
    if len(typed) == 1 and typed[0] is items:
        return [values]
    made, is_mixed = collections_of(values.offsets.to_numpy(), as_numpy(values.is_valid()), typed, keys)
    return [*made, only(values, is_mixed)] if is_mixed.any() else made
