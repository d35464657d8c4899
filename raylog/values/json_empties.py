"""Keeps the empty objects and arrays that no column can hold yet, so that they differ from a missing field.

``[]`` does not reveal its column's type, and Parquet has no struct without fields. Until another value creates the
column, such a field goes into the JSON text field ``_other``.
"""

from collections.abc import Sequence
from typing import Any

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from raylog.values.column_types import is_empty
from raylog.values.field_marks import OTHER
from raylog.values.variants import JSON_TEXT, as_numpy, collections_of, only, struct_of_variants


def with_empties_kept(values: pa.StructArray, columns: Sequence[pa.DataType]) -> pa.StructArray:
    """``columns`` are the struct types whose fields the table has, or is about to get.

    An object with only nulls also gets the text ``{}``, because its row would otherwise equal a tombstone's.
    """
    is_blank: Any = np.ones(len(values), bool)
    for column in values.flatten():
        is_blank &= as_numpy(column.is_null())
    return _struct(values, columns, [only(pa.repeat("{}", len(values)), is_blank)] if is_blank.any() else [])


def _struct(values: pa.StructArray, columns: Sequence[pa.DataType], others: list[pa.Array]) -> pa.StructArray:
    fields = []
    for field, child in zip(values.type, values.flatten(), strict=True):
        if field.equals(OTHER, check_metadata=True):
            others.append(child.storage)
        elif not _has_empty(field.type):
            fields.append((field, [child]))
        else:
            structs = filter(pa.types.is_struct, columns)
            types = [one.field(at).type for one in structs for at in one.get_all_field_indices(field.name)]
            if not is_empty(field.type) or any(_holds(one, field.type) and not is_empty(one) for one in types):
                fields.append((field, [_kept(child, types)]))
            elif child.null_count < len(child):
                others.append(_texts(field.name, child))
    if others:
        fields.append((OTHER, [JSON_TEXT.wrap_array(_merged(others))]))
    return struct_of_variants(fields, values.is_null())


def _kept(values: pa.Array, columns: Sequence[pa.DataType]) -> pa.Array:
    if pa.types.is_struct(values.type):
        return _struct(values, columns, [])
    if not pa.types.is_nested(values.type):
        return values
    keys, items = (values.keys, values.items) if pa.types.is_map(values.type) else (None, values.values)
    items = _kept(items, [_item_type(one) for one in columns if one.id == values.type.id])
    return collections_of(values.offsets.to_numpy(), as_numpy(values.is_valid()), [items], keys)[0][0]


def _item_type(type_: pa.DataType) -> pa.DataType:
    return type_.item_type if pa.types.is_map(type_) else type_.value_type


def _has_empty(type_: pa.DataType) -> bool:
    return is_empty(type_) or any(_has_empty(type_.field(at).type) for at in range(type_.num_fields))


def _holds(column: pa.DataType, empty: pa.DataType) -> bool:
    if column.id != empty.id or pa.types.is_null(empty):
        return bool(pa.types.is_null(empty))
    return pa.types.is_struct(empty) or _holds(_item_type(column), _item_type(empty))


def _texts(name: str, values: pa.Array) -> pa.Array:
    """Return ``{name: value}`` as JSON text for each value that is not null."""
    return _joined(f"{{{orjson.dumps(name).decode()}:", _written(values), "}")


def _written(values: pa.Array) -> pa.Array:
    if pa.types.is_null(values.type):
        return values.cast(pa.string())
    is_valid = as_numpy(values.is_valid())
    if pa.types.is_struct(values.type):
        members = [_texts(*one) for one in zip(values.type.names, values.flatten(), strict=True)]
        return only(_merged(members).fill_null("{}") if members else pa.repeat("{}", len(values)), is_valid)
    if pa.types.is_map(values.type):
        keys = pa.array(list(map(orjson.dumps, values.keys.to_pylist())), pa.string())
        start, items, end = "{", _joined(keys, ":", _written(values.items).fill_null("null")), "}"
    else:
        start, items, end = "[", _written(values.values).fill_null("null"), "]"
    return only(_joined(start, pc.binary_join(pa.ListArray.from_arrays(values.offsets, items), ","), end), is_valid)


def _merged(objects: Sequence[pa.Array]) -> pa.Array:
    """Merge each row's JSON objects, which have different keys."""
    merged = objects[0]
    for one in objects[1:]:
        both = _joined(pc.utf8_slice_codeunits(merged, 0, -1), ",", pc.utf8_slice_codeunits(one, 1))
        merged = pc.coalesce(both, merged, one)
    return merged


def _joined(*texts: pa.Array | str) -> pa.Array:
    return pc.binary_join_element_wise(*texts, "")
