"""Decodes record values with schema ids into a dataset's columns. A topic may mix Avro, Protobuf and JSON Schema."""

from collections.abc import Callable

import pyarrow as pa

from raylog.values.column_types import SchemaOf, WriterSchema
from raylog.values.json_columns import struct_of
from raylog.values.registered import RegisteredJson
from raylog.values.typed_columns import typed_parts
from raylog.values.writer_groups import Decoded, Encoded, by_writer, in_rows


def registered_struct_of(
    values: pa.Array,
    known: pa.StructType,
    schema_of: SchemaOf,
    *,
    complete: Callable[[WriterSchema, pa.Array], pa.Array] = lambda _, decoded: decoded,
) -> tuple[pa.StructArray, dict[int, str]]:
    """Like ``typed_struct_of``, but also for values that carry the id of a JSON Schema.

    ``complete`` may fill in the fields that an Avro or Protobuf writer lacks.
    """
    groups, misfits = by_writer(values, schema_of)
    parts = [_json_part(group, known, misfits) for group in groups if isinstance(group.writer, RegisteredJson)]
    parts += (
        Decoded(positions, complete(group.writer, decoded))
        for group in groups
        if not isinstance(group.writer, RegisteredJson)
        for positions, decoded in typed_parts([group], known, misfits)
    )
    return in_rows(parts, known, len(values)), misfits


def _json_part(group: Encoded, known: pa.StructType, misfits: dict[int, str]) -> Decoded:
    values, reasons = struct_of(group.payloads, known)
    misfits |= {int(group.positions[row]): reason for row, reason in reasons.items()}
    return Decoded(group.positions, values)
