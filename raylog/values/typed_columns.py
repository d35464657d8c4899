"""Decodes Avro and Protobuf values into an Arrow struct array, with a dataset's fields and types.

Such values are not self-describing. Either the user supplies one schema for all values, or each value carries the id of
its schema in a registry.
"""

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Any

import numpy as np
import pyarrow as pa

from raylog.values.casts import cast, converted
from raylog.values.column_types import MisfitError, SchemaOf, as_found, check_types, is_list
from raylog.values.writer_groups import Decoded, Encoded, by_writer, decoded_in_python, decoded_natively, in_rows


def typed_struct_of(
    values: pa.Array, known: pa.StructType, schema_of: SchemaOf
) -> tuple[pa.StructArray, dict[int, str]]:
    """Decode Avro or Protobuf values into the columns ``known``, each with the writer schema that ``schema_of`` returns
    for it. Other fields are ignored.

    Return a struct array with null for each failure, and the failure reasons by row index.
    """
    groups, misfits = by_writer(values, schema_of)
    return in_rows(list(typed_parts(groups, known, misfits)), known, len(values)), misfits


def typed_parts(groups: Iterable[Encoded], known: pa.StructType, misfits: dict[int, str]) -> Iterator[Decoded]:
    """Decode groups into the columns ``known``, and add failures to ``misfits``.

    Values first get the writer's own scalar types and are then cast, because a direct conversion would silently
    truncate floats to integers.
    """
    for group in groups:
        written = as_found(known, group.writer.fields)
        try:
            check_types(known, written)
        except MisfitError as error:
            misfits.update(dict.fromkeys(group.positions.tolist(), str(error)))
            continue
        parts, declined = decoded_natively(group)
        try:
            parts = [Decoded(positions, _selected(values, written)) for positions, values in parts]
        except TypeError:
            parts, declined = [], group
        yield from (_cast_part(part, known, misfits) for part in parts)
        yield from decoded_in_python(declined, partial(_cast_objects, written, known), misfits)


def _selected(values: pa.Array, wanted: pa.DataType) -> pa.Array:
    """Select the fields of ``wanted`` at any depth, with nulls for missing ones. Raises TypeError if a type differs."""
    if values.type == wanted:
        return values
    mask = values.is_null()
    if pa.types.is_struct(wanted) and pa.types.is_struct(values.type) and len(wanted):
        found = dict(zip(values.type.names, values.flatten(), strict=True))
        columns = [
            _selected(found[field.name], field.type) if field.name in found else pa.nulls(len(values), field.type)
            for field in wanted
        ]
        return pa.StructArray.from_arrays(columns, fields=list(wanted), mask=mask)
    if is_list(wanted) and is_list(values.type):
        items = _selected(values.values, wanted.value_type)
        return pa.ListArray.from_arrays(values.offsets, items, type=wanted, mask=mask)
    if pa.types.is_map(wanted) and pa.types.is_map(values.type):
        keys, items = _selected(values.keys, wanted.key_type), _selected(values.items, wanted.item_type)
        return pa.MapArray.from_arrays(values.offsets, keys, items, type=wanted, mask=mask)
    raise TypeError(f"{values.type} is not {wanted}.")


def _cast_part(part: Decoded, known: pa.StructType, misfits: dict[int, str]) -> Decoded:
    if part.values.type == known:
        return part
    reasons: dict[int, str] = {}
    rows = pa.array(np.arange(len(part.values)))
    made = list(converted(rows, lambda some: cast(part.values.take(some), known), pa.nulls(1, rows.type), reasons))
    misfits.update({int(part.positions[row]): reason for row, reason in reasons.items()})
    return Decoded(part.positions, pa.concat_arrays(made))


def _cast_objects(written: pa.StructType, known: pa.StructType, objects: Sequence[Any]) -> pa.Array:
    return cast(pa.array(objects, written), known)
