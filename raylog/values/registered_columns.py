"""Decodes record values with schema ids into a dataset's columns. A topic may mix Avro, Protobuf and JSON Schema."""

import json
from typing import Any, Literal

import numpy as np
import pyarrow as pa

from raylog.values.column_types import MisfitError, SchemaOf, is_list
from raylog.values.json_columns import struct_of
from raylog.values.registered import RegisteredJson
from raylog.values.typed_columns import typed_parts
from raylog.values.writer_groups import Decoded, Encoded, by_writer, in_rows


def registered_struct_of(
    values: pa.Array, known: pa.StructType, schema_of: SchemaOf, *, may_grow: Literal[False] = False
) -> tuple[pa.StructArray, dict[int, str]]:
    """Like ``typed_struct_of``, but also for values that carry the id of a JSON Schema."""
    groups, misfits = by_writer(values, schema_of)
    parts = [_json_part(group, known, misfits) for group in groups if isinstance(group.writer, RegisteredJson)]
    parts += typed_parts((group for group in groups if not isinstance(group.writer, RegisteredJson)), known, misfits)
    return in_rows(parts, known, len(values)), misfits


def _json_part(group: Encoded, known: pa.StructType, misfits: dict[int, str]) -> Decoded:
    texts: dict[int, bytes] = {}
    for position, payload in zip(group.positions.tolist(), group.payloads.to_pylist(), strict=True):
        try:
            texts[position] = _with_fields(group.writer.read(payload, 0), known)
        except MisfitError as error:
            misfits[position] = str(error)
    values, reasons = struct_of(pa.array(texts.values(), pa.binary()), known, may_grow=False)
    positions = np.fromiter(texts, np.int64)
    misfits.update({int(positions[row]): reason for row, reason in reasons.items()})
    return Decoded(positions, values)


def _with_fields(value: Any, fields: pa.StructType) -> bytes:
    """Encode a parsed value as JSON again, keeping only the fields, at any depth, that occur in ``fields``."""

    def kept(value: Any, type_: pa.DataType) -> Any:
        if isinstance(value, dict) and pa.types.is_struct(type_):
            return {field.name: kept(value.get(field.name), field.type) for field in type_}
        return [kept(each, type_.value_type) for each in value] if isinstance(value, list) and is_list(type_) else value

    return json.dumps(kept(value, fields)).encode()
