"""Fills columns with decoded values. A value goes to every column of its field that can hold it."""

from collections.abc import Sequence

import numpy as np
import pyarrow as pa

from raylog.tables.rows.identities import recognised
from raylog.tables.rows.layout import LIST, MAP, SCALAR, STRUCT, UNION, Column
from raylog.tables.rows.sources import OTHER, VARIANTS, Source, python_objects
from raylog.values import field_marks as marks
from raylog.values.allowance import null_bytes, spend
from raylog.values.column_types import normalised, widened
from raylog.values.exact_casts import exact_cast, is_convertible
from raylog.values.json_text import json_text


def suits(column: Column, source: Source) -> bool:
    """Return whether a column is of the right sort for the values, regardless of their fields and items."""
    if column.kind != source.kind:
        return False
    if column.kind == MAP:
        keys = normalised(source.values.type.key_type)
        return bool(widened(keys, column.scalar) == column.scalar)
    if column.kind == SCALAR and not is_convertible(source.values.type, column.scalar):
        return False
    meanings = {column.meaning, source.meaning}
    return len(meanings) == 1 or ("" in meanings and not meanings.isdisjoint(marks.UNITS))


def filled(column: Column, source: Source) -> pa.Array | None:
    """Return the values in the column's type, with null for those that it cannot hold. None stands for all nulls."""
    if column.meaning == UNION and source.meaning != UNION and not source.is_void:
        source = source.as_union()
    if source.kind == VARIANTS:
        return coalesced([filled(column, variant) for variant in source.children])
    if pa.types.is_null(source.values.type):
        return pa.nulls(len(source.values), column.type)
    if source.meaning == UNION and column.meaning != UNION:
        return coalesced([filled(column, branch) for branch in source.children if resembles(column, branch)])
    if not suits(column, source):
        return None
    values = source.values
    if column.kind == SCALAR:
        return exact_cast(values, column.scalar, is_json=source.is_inferred)[0]
    mask = values.is_null() if values.null_count else None
    if column.kind == STRUCT:
        found = filled_fields(column, source)
        arrays = [found[one.name] if one.name in found else pa.nulls(len(values), one.type) for one in column.children]
        return pa.StructArray.from_arrays(arrays, [one.name for one in column.children], mask=mask)
    spend(len(source.children[0].values) * null_bytes(column.children[0].type))
    if (items := filled(column.children[0], source.children[0])) is None:
        return None
    offsets, type_ = values.offsets.cast(pa.int32()), column.around(items.type)
    if column.kind == LIST:
        return pa.ListArray.from_arrays(offsets, items, type_, mask=mask)
    return pa.MapArray.from_arrays(offsets, values.keys.cast(column.scalar), items, type_, mask=mask)


def filled_fields(struct: Column, source: Source) -> dict[str, pa.Array]:
    """Return the values for a struct's columns by name, without the columns that get none."""
    families = struct.families()
    fields = [field for field in source.children if field.identity != OTHER]
    places = recognised([*(field.identity for field in fields), OTHER], [family[0].identities for family in families])
    found = {}
    if (other := places.pop(len(fields), None)) is not None:
        placed = {fields[at].identity for at in places}
        found[families[other][0].name] = _as_json([one for one in source.children if one.identity not in placed])
    for at, place in places.items():
        found |= {column.name: filled(column, fields[at]) for column in families[place]}
    return {name: values for name, values in found.items() if values is not None}


def resembles(column: Column, branch: Source) -> bool:
    """Return whether a union's branch may continue a column from before the union. For a record, the fields of one must
    include those of the other."""
    if column.kind != STRUCT or branch.kind != STRUCT:
        return True
    old = {first.identities[-1].name if first.identities else first.name for first, *_ in column.families()}
    new = {field.identity.name for field in branch.children}
    return old <= new or new <= old


def coalesced(choices: Sequence[pa.Array | None]) -> pa.Array | None:
    """Return each row's first value that is not null. Unlike Arrow's ``coalesce``, this supports every nested type."""
    arrays = [one for one in choices if one is not None]
    if len(arrays) <= 1:
        return arrays[0] if arrays else None
    first = np.argmax([one.is_valid().to_numpy(zero_copy_only=False) for one in arrays], axis=0)
    return pa.concat_arrays(arrays).take(first * len(first) + np.arange(len(first)))


def _as_json(fields: Sequence[Source]) -> pa.Array | None:
    if len(fields) == 1 and fields[0].identity == OTHER:
        return fields[0].values
    return (
        pa.array([json_text(one) if one else None for one in python_objects(fields)], pa.string()) if fields else None
    )
