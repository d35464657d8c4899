"""Decodes JSON values for a table. Only text that is not JSON, or that a closed schema forbids, is rejected.

Types come from Kafka Connect's embedded schema, or else from the table's columns, a JSON Schema and the values.
"""

from collections.abc import Sequence
from itertools import takewhile
from typing import Any, Final, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from raylog.values.connect_envelopes import Payloads, payloads_of
from raylog.values.json_empties import with_empties_kept
from raylog.values.json_reader import WHOLE, JsonReader
from raylog.values.json_schema import JsonSchema
from raylog.values.logical_types import DECIMAL
from raylog.values.shaped_values import with_logical_types
from raylog.values.shapes import ANY, Shape, with_column
from raylog.values.variants import as_numpy, struct_of_variants
from raylog.values.writer_groups import Decoded

_NO_FIELDS: Final = pa.struct([])
_LONG_FRACTION: Final = r"[\s:,\[]-?(\d{15,}\.|" + "|".join(rf"\d{{{n}}}\.\d{{{16 - n}}}" for n in range(1, 15)) + ")"
"""Matches every number with a fraction and more than the 15 digits that a float preserves."""


class JsonGroup(NamedTuple):
    positions: Any
    values: pa.StructArray
    """A field's name repeats if its values have several types."""
    is_inferred: bool


def json_groups(
    values: pa.Array,
    known: pa.StructType = _NO_FIELDS,
    schema: JsonSchema | None = None,
    *,
    is_enforced: bool = False,
    keeps_envelopes: bool = False,
) -> tuple[list[JsonGroup], dict[int, str]]:
    """Decode binary values. Return them in groups of one type, and the reason for each failure by row index.

    ``known`` holds the table's fields. ``is_enforced`` rejects the fields that ``schema`` forbids. Null values and
    Connect's null payloads are in no group. A group without rows declares the schema's columns.
    """
    values = values.cast(pa.binary())
    declared = ANY if schema is None else schema.shape
    check = schema.misfits if schema is not None and schema.is_closed and is_enforced else None
    shape = with_column(declared, known)
    groups = []
    if declared.fields and (columns := shape.column_type) is not None:
        groups.append(JsonGroup(np.empty(0, np.int64), pa.nulls(0, columns), is_inferred=False))
    is_plain = as_numpy(values.is_valid()).copy()
    for payloads in () if declared.fields or check else payloads_of(values):
        is_kept = keeps_envelopes or _has_envelope_columns(known, payloads.envelope.shape)
        found, unread = _in_envelopes(payloads, shape) if is_kept else _unwrapped(payloads)
        groups += found
        is_plain[payloads.positions] = False
        is_plain[unread] = True
    reader = JsonReader(shape, check)
    parts = reader.read(values if is_plain.all() else values.filter(is_plain), np.flatnonzero(is_plain))
    groups += _typed(parts, reader.shredder.shape, is_inferred=True)
    types = [known, *(group.values.type for group in groups)]
    return [group._replace(values=with_empties_kept(group.values, types)) for group in groups], reader.misfits


def _typed(parts: Sequence[Decoded], shape: Shape, *, is_inferred: bool) -> list[JsonGroup]:
    return [JsonGroup(part.positions, with_logical_types(part.values, shape), is_inferred) for part in parts]


def _has_envelope_columns(known: pa.StructType, payload: Shape) -> bool:
    """Return whether the table stores whole envelopes, as earlier versions of Raylog did.

    It does not if it had most of the payload's fields before a stray record added ``schema`` and ``payload``.
    """
    schema = known.field("schema").type if {"schema", "payload"} <= set(known.names) else pa.null()
    earlier, names = set(takewhile(lambda name: name != "schema", known.names)), set(payload.fields or ())
    return pa.types.is_struct(schema) and "type" in schema.names and 2 * len(names & earlier) <= len(names)


def _unwrapped(payloads: Payloads) -> tuple[list[JsonGroup], list[int]]:
    """Decode payloads with their schema's types. Also return the positions of those that are not JSON."""
    shape, texts, positions = payloads.envelope.shape, payloads.texts, payloads.positions
    if not (is_set := ~as_numpy(pc.match_substring_regex(texts, r"^[ \t\r\n]*null[ \t\r\n]*$"))).all():
        texts, positions = texts.filter(is_set), positions[is_set]
    if shape.fields is None:
        shape, texts = Shape(fields={WHOLE.name: shape}), _as_field(WHOLE.name, texts)
    reader = JsonReader(shape)
    parts = reader.read(texts, positions)
    if any(_has_float_decimals(part.values.type, shape) for part in parts):
        is_long = as_numpy(pc.match_substring_regex(texts, _LONG_FRACTION))
        kept = [~np.isin(part.positions, positions[is_long]) for part in parts]
        parts = [Decoded(at[rows], found.filter(rows)) for (at, found), rows in zip(parts, kept, strict=True)]
        parts += JsonReader(shape, is_exact=True).read(texts.filter(is_long), positions[is_long])
    return _typed(parts, shape, is_inferred=False), list(reader.misfits)


def _has_float_decimals(found: pa.DataType, shape: Shape) -> bool:
    if pa.types.is_struct(found):
        return any(_has_float_decimals(field.type, shape.field(field.name)) for field in found)
    if pa.types.is_map(found):
        return _has_float_decimals(found.item_type, shape.values or ANY)
    if pa.types.is_list(found):
        return _has_float_decimals(found.value_type, shape.items or ANY)
    return shape.encoding == DECIMAL and pa.types.is_floating(found)


def _in_envelopes(payloads: Payloads, shape: Shape) -> tuple[list[JsonGroup], list[int]]:
    """Decode envelopes like any other JSON, but their common schema only once."""
    envelope = pa.array([payloads.envelope.head + b"null" + payloads.envelope.tail])
    reader = JsonReader(shape)
    (schema,) = JsonReader(shape).read(envelope, np.zeros(1, np.int64))
    parts = []
    for positions, found in reader.read(_as_field("payload", payloads.texts), payloads.positions):
        halves = (schema.values.take(np.zeros(len(found), np.int64)), found)
        fields = [(field, [one]) for half in halves for field, one in zip(half.type, half.flatten(), strict=True)]
        parts.append(Decoded(positions, struct_of_variants(fields, found.is_null())))
    return _typed(parts, reader.shredder.shape, is_inferred=True), list(reader.misfits)


def _as_field(name: str, texts: pa.Array) -> pa.Array:
    return pc.binary_join_element_wise(f'{{"{name}":'.encode(), texts, b"}", b"")
