"""Converts records to Iceberg table rows according to the topic setting ``raylog.table.schema``.

Each row has the record's partition, offset, timestamp, key and headers. The value becomes either one column or one
column per field. Existing columns keep their types, and records that do not match them are rejected.

If a field's name collides with one of the standard columns or a query engine's reserved column, it gets a prefix:
``offset`` becomes ``value_offset``. To keep names unique, ``value_offset`` in turn becomes ``value_value_offset``.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from raylog.model.errors import InvalidError
from raylog.model.settings.topic_config import FROM_REGISTRY, is_avro, written_schema
from raylog.values.avro_schema import AvroSchema
from raylog.values.column_types import widened
from raylog.values.json_columns import struct_of
from raylog.values.json_schema import JsonSchema
from raylog.values.registered_columns import registered_struct_of
from raylog.values.schema_registry import SchemaRegistry, with_ids
from raylog.values.typed_columns import typed_struct_of


def _record(text: pa.DataType) -> pa.Schema:
    """Return the Arrow schema for Kafka records, with ``text`` (string or binary) as the type of the key and value."""
    headers = pa.list_(pa.struct([("key", pa.string()), ("value", pa.binary())]))
    timestamp = pa.timestamp("us", tz="UTC")
    columns = {"partition": pa.int32(), "offset": pa.int64(), "timestamp": timestamp, "key": text, "value": text}
    return pa.schema({**columns, "headers": headers})


_RECORD_SCHEMA: Final = _record(pa.binary())
REJECTED: Final = _RECORD_SCHEMA.append(pa.field("reason", pa.string()))
"""The schema of rejected records: the raw record and the reason for its rejection."""
_TRINO_COLUMNS: Final = r"\$(path|partition|file_modified_time)"
_SPARK_COLUMNS: Final = "_(file|pos|partition|spec_id|deleted|row_id|last_updated_sequence_number)"
_RESERVED_NAME: Final = re.compile(
    rf"(value_)*(({'|'.join(_RECORD_SCHEMA.names)})(\..*)?|timestamp_(hour|day|month|year)|{_TRINO_COLUMNS}|{_SPARK_COLUMNS})",
    re.IGNORECASE | re.DOTALL,
)
"""Matches reserved names: record columns and their nested fields, Iceberg partition fields, and the metadata columns
that query engines add to every table. An engine rejects a table that defines one of its metadata columns."""
_REASON_MAX: Final = 1_000
"""The maximum length of a rejection reason, in characters."""
_YEAR_10000_MS: Final = 253_402_300_800_000
_StructOf = Callable[[pa.Array, pa.StructType], tuple[pa.StructArray, dict[int, str]]]
"""Decodes values, given the existing fields. Returns a struct array and the reason for each failure by row index."""


class Columns:
    def __init__(self, schema: str, registry: SchemaRegistry | None = None) -> None:
        """Parse ``schema``, the value of ``raylog.table.schema``. Raises InvalidError if a required registry is
        missing, or if the schema cannot become columns."""
        written = written_schema(schema)
        is_binary = schema in FROM_REGISTRY or is_avro(written)
        self._has_fields = schema not in ("bytes", "text")
        self._has_ids = schema in FROM_REGISTRY
        # With binary values, keys stay binary: they may have the same encoding, which is valid UTF-8 only by chance.
        own = _record(pa.binary() if schema == "bytes" or is_binary else pa.string())
        self._own = pa.schema([field for field in own if field.name != "value" or not self._has_fields])
        self._declared, self._struct_of = (
            _reader_of_binary(written, registry) if is_binary else _reader_of_json(written)
        )

    @property
    def first(self) -> pa.Schema:
        """The columns with which the topic's Iceberg table is created: the standard ones, such as ``offset``, and any
        that the configured schema declares."""
        return pa.schema([*self._own, *_columns(self._declared)])

    def rows(self, records: pa.Table, present: pa.Schema) -> tuple[pa.Table, pa.Table]:
        """Convert Kafka records to rows for an Iceberg table whose current schema is ``present``. The keys and values
        in ``records`` are bytes.

        Return two Arrow tables: the rows, and the records that could not be converted, each with the reason.
        """
        records = _with_times(records)
        misfits: dict[int, str] = {}
        made = {}
        for name in self._own.names:
            wanted = (present if name in present.names else self._own).field(name).type
            made[name] = _cast(name, records[name].combine_chunks(), wanted, misfits)
        rows = pa.table(made)
        if self._has_fields:
            known = widened(pa.struct(_fields_of(present)), self._declared)
            values = records["value"].combine_chunks()
            values = with_ids(values, records["headers"].combine_chunks()) if self._has_ids else values
            fields, reasons = self._struct_of(values, known)
            misfits = reasons | misfits
            for field, column in zip(_columns(fields.type), fields.flatten(), strict=True):
                rows = rows.append_column(field, column)
        if not misfits:
            return rows, REJECTED.empty_table()
        fitting = pa.array([position for position in range(len(records)) if position not in misfits], pa.int64())
        return rows.take(fitting), rejected(records.take(pa.array(misfits, pa.int64())), misfits.values())


def rejected(records: pa.Table, reasons: Iterable[str]) -> pa.Table:
    """Return rows for a topic's Iceberg table of rejected records: each raw record, with the reason for rejecting
    it."""
    # A reason may quote a lone surrogate or an entire value, so sanitise and truncate it.
    texts = [reason[:_REASON_MAX].encode(errors="replace").decode() for reason in reasons]
    return (
        _with_times(records.select(_RECORD_SCHEMA.names))
        .append_column("reason", pa.array(texts, pa.string()))
        .cast(REJECTED)
    )


def _reader_of_json(declared: Mapping[str, Any]) -> tuple[pa.StructType, _StructOf]:
    """Return the Arrow fields that a JSON Schema declares, and a function that decodes JSON record values into an Arrow
    struct array."""
    schema = JsonSchema(declared)
    return schema.fields, partial(struct_of, check=schema.check if schema.is_closed else None)


def _reader_of_binary(schema: Mapping[str, Any], registry: SchemaRegistry | None) -> tuple[pa.StructType, _StructOf]:
    if schema:
        one = AvroSchema(schema)
        return one.fields, partial(typed_struct_of, schema_of=one.of_all)
    if registry is None:
        raise InvalidError(
            "The table needs a schema registry: register a schema in the built-in one (--registry), or set "
            "'schema_registry' in the configuration file."
        )
    return pa.struct([]), partial(registered_struct_of, schema_of=registry.schema_of)


def _with_times(records: pa.Table) -> pa.Table:
    """Replace timestamps after the year 9999 with null. Producers may send them, but query engines cannot read them."""
    times = records["timestamp"]
    known = pc.if_else(pc.less(times.cast(pa.int64()), _YEAR_10000_MS), times, pa.scalar(None, times.type))
    return records.set_column(records.column_names.index("timestamp"), "timestamp", known)


def _cast(name: str, column: pa.Array, wanted: pa.DataType, misfits: dict[int, str]) -> pa.Array:
    """Cast an Arrow column, such as the records' keys, to the type ``wanted``. In a cast to string, a value that is not
    valid UTF-8 becomes null, and ``misfits`` gets a rejection reason under its row index."""
    try:
        return column.cast(wanted)
    except pa.ArrowInvalid:
        texts: list[str | None] = []
        for position, value in enumerate(column.to_pylist()):
            try:
                texts.append(None if value is None else value.decode())
            except UnicodeDecodeError:
                texts.append(None)
                misfits.setdefault(position, f"The {name} is not text in UTF-8.")
        return pa.array(texts, wanted)


def _columns(fields: Iterable[pa.Field]) -> list[pa.Field]:
    return [
        field.with_name(f"value_{field.name}") if _RESERVED_NAME.fullmatch(field.name) else field for field in fields
    ]


def _fields_of(columns: pa.Schema) -> list[pa.Field]:
    """Return the columns that hold fields of the record value, under the fields' original names.

    Standard columns such as ``offset`` are omitted. Any ``value_`` prefix that Raylog added to avoid a name collision
    is removed.
    """
    return [
        column.with_name(column.name.removeprefix("value_")) if _RESERVED_NAME.fullmatch(column.name) else column
        for column in columns
        if column.name not in _RECORD_SCHEMA.names
    ]
