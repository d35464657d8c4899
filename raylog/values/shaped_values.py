"""Gives decoded values the types of their shape, one column at a time."""

from collections.abc import Sequence

import numpy as np
import pyarrow as pa

from raylog.values.column_types import is_list
from raylog.values.field_marks import ROLE, mark
from raylog.values.logical_types import scalar_variants
from raylog.values.shapes import ANY, Shape
from raylog.values.variants import as_numpy, collections_of, only, struct_of_variants


def with_logical_types(values: pa.StructArray, shape: Shape) -> pa.StructArray:
    """Convert a struct's fields to the types that ``shape`` expects, and add the declared fields that it lacks.

    This never fails. A value that does not match stays in a further field of the same name (see ``variants``).
    """
    found: dict[tuple[str, str], tuple[pa.Field, list[pa.Array]]] = {
        (name, ""): (pa.field(name, pa.null()), []) for name in shape.fields or ()
    }
    for field, column in zip(values.type, values.flatten(), strict=True):
        key = (field.name, mark(field, ROLE))
        found[key] = (field, [*found.get(key, (field, []))[1], column])
    fields = [
        (field, columns if role else _field_variants(columns, shape.field(name), len(values)))
        for (name, role), (field, columns) in found.items()
    ]
    return struct_of_variants(fields, values.is_null())


def _field_variants(columns: Sequence[pa.Array], shape: Shape, length: int) -> list[pa.Array]:
    """Return a field's variants. The declared type comes first, so that its column gets the field's name."""
    made: list[pa.Array] = []
    for one in (one for column in columns if column.type != pa.null() for one in _variants(column, shape)):
        types = [each.type for each in made]
        if one.type not in types or pa.types.is_nested(one.type):
            made.append(one)
        else:
            at = types.index(one.type)
            made[at] = pa.concat_arrays([made[at], one]).take(np.arange(length) + length * as_numpy(one.is_valid()))
    if (declared := shape.column_type) is None:
        return made
    made.sort(key=lambda one: not _is_like(one.type, declared))
    return made if made and _is_like(made[0].type, declared) else [pa.nulls(length, declared), *made]


def _is_like(found: pa.DataType, declared: pa.DataType) -> bool:
    """Return whether two types are equal, apart from the fields of structs."""
    if pa.types.is_map(found) and pa.types.is_map(declared):
        return _is_like(found.item_type, declared.item_type)
    if is_list(found) and is_list(declared):
        return _is_like(found.value_type, declared.value_type)
    return bool(found == declared or (pa.types.is_struct(found) and pa.types.is_struct(declared)))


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
