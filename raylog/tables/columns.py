"""What records become in their topic's table, by the setting ``raylog.table.schema``.

Each row has the record's partition, offset, timestamp, key and headers. The value is a column, too, or each of its fields is one.
A field that is called like a column of the record or of an engine gets ``value_`` in front, and so does one that is called like
that already. A column keeps the type that it has, and records that do not fit are told apart.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from raylog.model.errors import InvalidError
from raylog.model.topic_config import is_avro, written_schema
from raylog.values.avro_columns import avro_struct_of
from raylog.values.avro_schema import AvroSchema
from raylog.values.column_types import widened
from raylog.values.json_columns import struct_of
from raylog.values.json_schema import JsonSchema
from raylog.values.schema_registry import SchemaRegistry, with_ids


def _record(text: pa.DataType) -> pa.Schema:
    """The columns of a record whose key and value are of this type."""
    headers = pa.list_(pa.struct([("key", pa.string()), ("value", pa.binary())]))
    timestamp = pa.timestamp("us", tz="UTC")
    columns = {"partition": pa.int32(), "offset": pa.int64(), "timestamp": timestamp, "key": text, "value": text}
    return pa.schema({**columns, "headers": headers})


_OWN: Final = _record(pa.binary())
REJECTED: Final = _OWN.append(pa.field("reason", pa.string()))
"""The table of the records that do not fit."""
_OF_TRINO: Final = r"\$(path|partition|file_modified_time)"
_OF_SPARK: Final = "_(file|pos|partition|spec_id|deleted|row_id|last_updated_sequence_number)"
_TAKEN: Final = re.compile(
    rf"(value_)*(({'|'.join(_OWN.names)})(\..*)?|timestamp_(hour|day|month|year)|{_OF_TRINO}|{_OF_SPARK})",
    re.IGNORECASE | re.DOTALL,
)
"""The names of the record's columns, of what is in them, of partitions, and of the columns that engines add to every table. An
engine refuses a table that has one of its own."""
_REASON_MAX: Final = 1_000
"""Letters of a reason."""
_YEAR_10000_MS: Final = 253_402_300_800_000
_StructOf = Callable[[pa.Array, pa.StructType], tuple[pa.StructArray, dict[int, str]]]
"""Makes the fields of values from the ones that there are. It says by position why others do not fit."""


class Columns:
    def __init__(self, schema: str, registry: SchemaRegistry | None = None) -> None:
        """``schema`` is the setting. Raises InvalidError if there is no registry for values that need one."""
        written = written_schema(schema)
        has_avro = schema == "avro" or is_avro(written)
        self._has_fields = schema not in ("bytes", "text")
        self._has_ids = schema == "avro"
        # Keys may be in Avro as well, whose bytes are text by chance.
        own = _record(pa.binary() if schema == "bytes" or has_avro else pa.string())
        self._own = pa.schema([field for field in own if field.name != "value" or not self._has_fields])
        self._declared, self._struct_of = _reader_of_avro(written, registry) if has_avro else _reader_of_json(written)

    @property
    def first(self) -> pa.Schema:
        """The columns of a new table."""
        return pa.schema([*self._own, *_columns(self._declared)])

    def rows(self, records: pa.Table, present: pa.Schema) -> tuple[pa.Table, pa.Table]:
        """The rows, and the records that are ``REJECTED``. ``records`` has the columns of a record, with key and value as bytes.
        ``present`` are the table's columns now."""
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
    """These records as ``REJECTED`` has them, each with its reason."""
    # A reason may quote half of a character, or a whole value.
    texts = [reason[:_REASON_MAX].encode(errors="replace").decode() for reason in reasons]
    return _with_times(records.select(_OWN.names)).append_column("reason", pa.array(texts, pa.string())).cast(REJECTED)


def _reader_of_json(declared: Mapping[str, Any]) -> tuple[pa.StructType, _StructOf]:
    """The fields that the schema names, and how all are read."""
    schema = JsonSchema(declared)
    return schema.fields, partial(struct_of, check=schema.check if schema.is_closed else None)


def _reader_of_avro(schema: Mapping[str, Any], registry: SchemaRegistry | None) -> tuple[pa.StructType, _StructOf]:
    if schema:
        one = AvroSchema(schema)
        return one.fields, partial(avro_struct_of, schema_of=one.of_all)
    if registry is None:
        raise InvalidError(
            "Name the schema registry as 'schema_registry' in the configuration file, or give the topic a schema."
        )
    return pa.struct([]), partial(avro_struct_of, schema_of=registry.schema_of)


def _with_times(records: pa.Table) -> pa.Table:
    """The records with null for what is no time that engines know. Producers may give any number."""
    times = records["timestamp"]
    known = pc.if_else(pc.less(times.cast(pa.int64()), _YEAR_10000_MS), times, pa.scalar(None, times.type))
    return records.set_column(records.column_names.index("timestamp"), "timestamp", known)


def _cast(name: str, column: pa.Array, wanted: pa.DataType, misfits: dict[int, str]) -> pa.Array:
    """Bytes as they are, or as text. What is no text becomes null and a misfit."""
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
    return [field.with_name(f"value_{field.name}") if _TAKEN.fullmatch(field.name) else field for field in fields]


def _fields_of(columns: pa.Schema) -> list[pa.Field]:
    """The fields that these columns are of."""
    return [
        column.with_name(column.name.removeprefix("value_")) if _TAKEN.fullmatch(column.name) else column
        for column in columns
        if column.name not in _OWN.names
    ]
