"""Serialises dataset rows into Kafka records, and produces them with ``TransactionWriter``.

Serialisation runs in Ray Data tasks, so the writer only has to forward bytes.

- A row *is a record* if its ``value`` column is binary, or is text beside only the columns that ``read_topic`` returns.
  Its value, ``headers`` and ``timestamp`` are then copied. Any other row becomes a JSON object, with the current time.
  The exception is a ``value`` of parsed JSON beside only those columns, which is written as with ``json_value``. The
  caller's ``value_format`` overrides this choice.
- The formats ``json_value``, ``json_fields`` and ``avro`` reverse the decoding of ``read_topic``. They encode only the
  value's columns, and copy the headers and the timestamp.
- If the caller names a key column, that column also stays in the JSON object. Otherwise a column called ``key``
  supplies the key and is omitted from the object.
"""

import json
import warnings
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final, Literal, get_args

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc
from confluent_kafka import TopicPartition

from raylog.client.cluster import Cluster
from raylog.client.topic_identity import TopicIdentity
from raylog.client.transactional_producer import STEP_S, TIMEOUT_MS_MAX, TransactionalProducer
from raylog.data.json_type import JsonType
from raylog.data.record_times import times_ms
from raylog.model.errors import InvalidError
from raylog.values.column_types import is_list
from raylog.values.schema_registry import VALUE_ID_HEADER

if TYPE_CHECKING:
    from raylog.data.avro_rows import AvroFormat

Records = Iterable[tuple[str, pa.Table]]
"""Pairs of a topic and a table of records to produce, with the columns of ``write_rows.SCHEMA``."""
_FormatName = Literal["json", "text", "json_value", "json_fields", "avro"]
ValueFormat = _FormatName | None
"""How a row becomes a record's value, as ``write_topic`` describes. With None, the columns decide."""

TOMBSTONE_COLUMN: Final = "_tombstone"
"""The column that marks tombstones in decoded rows, unless the read names another."""
EXACT_FLOAT_MAX: Final = 2**53
"""Beyond this, a float64 cannot hold every integer."""
_ROWS_PER_CHUNK: Final = 10_000
"""The number of rows converted to Python objects at a time."""
SCHEMA: Final = pa.schema(
    [
        ("key", pa.binary()),
        ("value", pa.binary()),
        ("headers", pa.list_(pa.struct([("key", pa.string()), ("value", pa.binary())]))),
        ("timestamp", pa.int64()),
    ]
)
"""The columns of serialised records. ``timestamp`` is in Unix milliseconds, or null for the time of the write."""
_RECORD_COLUMNS: Final = frozenset({*SCHEMA.names, "topic", "partition", "offset"})
"""The columns that ``read_topic`` returns. The last three locate the original record and are not copied."""
_WARNINGS: Final = {
    b"text": "Column 'value' is written as plain text, not as a field of a JSON object: pass value_format='text' to "
    "confirm this, or value_format='json'.",
    b"null": "Rows whose 'value' is null are written as JSON objects, not as tombstones: pass value_format='json' to "
    "confirm this, or value_format='text'.",
    b"keyless": "Some tombstones have no key, so they delete nothing: fill the column '{}' in those rows.",
    b"floats": "Column '{}' looks like integers that a NumPy batch turned into floats because of a null, which rounds "
    "large ones: pass batch_format='pyarrow' to map_batches.",
}
"""A task's own warnings would not reach the caller, so it puts their keys into the metadata of its table. The
metadata's values fill the placeholders."""
_Doubts = dict[bytes, bool | str]
"""For keys of ``_WARNINGS``, whether the warning applies, or the column to which it applies."""


class TransactionWriter(TransactionalProducer):
    def __init__(self, cluster: Cluster, transactional_id: str, *, timeout_ms: int = TIMEOUT_MS_MAX) -> None:
        """Create the transactional producer, which fences any earlier producer with this transactional id. Raises
        RetryError or InvalidError."""
        super().__init__(cluster, transactional_id, timeout_ms=timeout_ms, **{"client.id": "raylog-data"})

    def write(
        self,
        records: Callable[[], Records],
        offsets: Sequence[TopicPartition] = (),
        members: object = None,
        source: TopicIdentity | None = None,
    ) -> None:
        """Produce records and commit the consumer offsets ``offsets``, in one transaction.

        ``records`` is a function that returns (topic, Arrow table) pairs. It is called again if the transaction is
        retried. ``members`` is the consumer group's metadata, and ``source`` is the topic that the offsets refer to.
        """

        def send() -> None:
            for topic, table in records():
                self._send(topic, table)

        self.commit(send, offsets, members, source)

    def _send(self, topic: str, table: pa.Table) -> None:
        doubts = table.schema.metadata or {}
        for name in sorted(_WARNINGS.keys() & doubts):
            warnings.warn(_WARNINGS[name].format(doubts[name].decode()), stacklevel=1)
        produce, poll = self._producer.produce, self._producer.poll
        for batch in table.to_batches(_ROWS_PER_CHUNK):
            for key, value, headers, time_ms in zip(*(column.to_pylist() for column in batch.columns), strict=True):
                pairs = headers and [(each["key"], each["value"]) for each in headers]
                while True:
                    try:
                        produce(topic, value, key, headers=pairs, timestamp=time_ms or 0)  # 0 means now
                        break
                    except BufferError:
                        poll(STEP_S)
            poll(0)


def check_value_format(value_format: object) -> None:
    if value_format not in (None, *(names := get_args(_FormatName))):
        raise InvalidError(f"There is no value_format {value_format!r}: choose from {', '.join(map(repr, names))}.")


def check_tombstone_column(name: object) -> None:
    if not isinstance(name, str | None):
        raise InvalidError(f"Invalid tombstone_column={name!r}: pass the name of a column, such as 'deleted'.")


def records_of(
    table: pa.Table,
    key: str | None = None,
    value_format: "ValueFormat | AvroFormat" = None,
    tombstone_column: str | None = None,
    needs_tombstone_column: bool = False,
) -> pa.Table:
    """Serialise a dataset's rows into a table of Kafka records, with the columns of ``SCHEMA``.

    ``key`` names the column that supplies the record keys, and ``tombstone_column`` the one that marks tombstones.
    Raises InvalidError if the rows cannot be serialised.
    """
    if not len(table):  # an empty block may lack its columns
        return SCHEMA.empty_table()
    doubts: _Doubts = {}
    keys = _keys(table, key)
    is_named = tombstone_column is not None and (needs_tombstone_column or tombstone_column in table.column_names)
    is_decoded = TOMBSTONE_COLUMN in table.column_names
    names = {str(tombstone_column)} if is_named else set()
    is_tombstone: list[bool] | None = None
    if names := names | ({TOMBSTONE_COLUMN} if is_decoded else set()):
        is_tombstone = [any(marks) for marks in zip(*(_tombstone_marks(table, name) for name in names), strict=True)]
        table = table.drop_columns(list(names))
        is_keyless = any(mark and each is None for mark, each in zip(is_tombstone, keys, strict=True))
        doubts[b"keyless"] = is_keyless and (key or "key")
    rows = _Rows(table, key, keys, is_tombstone, doubts)
    if value_format is None and _has_json_values(rows.restored, is_decoded=is_decoded):
        values, copied = rows.as_json_values(keeps_nulls=is_tombstone is not None, keeps_text=True)
    elif value_format == "text" or (value_format is None and _has_records(rows.restored)):
        values, copied = rows.unchanged(is_chosen=value_format is not None)
    elif value_format is None or value_format == "json":
        values, copied = rows.as_objects(is_chosen=value_format is not None)
    elif value_format == "json_value":
        values, copied = rows.as_json_values(keeps_nulls=is_named, keeps_text=False)
    else:
        values, copied = rows.as_fields(None if isinstance(value_format, str) else value_format)
    headers = times = [None] * len(table)
    if "headers" in copied.column_names:
        headers = copied["headers"]
    if "timestamp" in copied.column_names:
        times = times_ms(copied["timestamp"])
    schema = SCHEMA.with_metadata({name: "" if about is True else about for name, about in doubts.items() if about})
    return pa.table({"key": keys, "value": values, "headers": headers, "timestamp": times}, schema=schema)


def _column(table: pa.Table, name: str, purpose: str) -> pa.ChunkedArray:
    if name not in table.column_names:
        raise InvalidError(f"There is no column '{name}' to {purpose}: choose from {', '.join(table.column_names)}.")
    return table[name]


def _keys(table: pa.Table, key: str | None) -> list[bytes | None]:
    if key is None and "key" not in table.column_names:
        return [None] * len(table)
    name = "key" if key is None else key
    column = _column(table, name, "use as the key")
    if pa.types.is_floating(column.type):
        if not pc.all(column.is_null(nan_is_null=True)).as_py():
            raise InvalidError(
                f"The key column '{name}' holds floats, and 7.0 is another key than 7: cast it to integers or text. To "
                "keep integers beside nulls, pass batch_format='pyarrow' to map_batches."
            )
        return [None] * len(table)  # NaN is NumPy's null
    return [to_bytes(each) for each in column.to_pylist()]


def _tombstone_marks(table: pa.Table, name: str) -> list[bool]:
    column = _column(table, name, "mark the tombstones")
    if not (pa.types.is_boolean(column.type) or pa.types.is_null(column.type)):
        raise InvalidError(f"The tombstone_column '{name}' has the type {column.type}: convert it to booleans.")
    return [bool(mark) for mark in column.to_pylist()]


class _Rows:
    """Encodes a block's rows as record values, and adds to ``doubts``.

    The public methods return the values, and a table with the ``headers`` and ``timestamp`` to copy, if any.
    """

    def __init__(
        self,
        table: pa.Table,
        key: str | None,
        keys: list[bytes | None],
        is_tombstone: list[bool] | None,
        doubts: _Doubts,
    ) -> None:
        self._table = table
        self._key = key
        self._keys = keys
        self._is_tombstone = is_tombstone
        self._doubts = doubts
        self.restored = _with_arrow_headers(table)

    def unchanged(self, *, is_chosen: bool) -> tuple[Any, pa.Table]:
        table = self.restored
        if "value" in table.column_names and _is_numpy_null(table["value"]):
            table = table.drop_columns("value").append_column("value", pa.nulls(len(table)))
        _check_record_columns(table, self._key or "key")
        values = table["value"]
        self._doubts[b"text"] = not is_chosen and _is_text(values.type)
        return (values if self._is_tombstone is None else self._encoded(values.to_pylist(), to_bytes)), table

    def as_objects(self, *, is_chosen: bool) -> tuple[Any, pa.Table]:
        table, names = self._table, self._table.column_names
        rows = (table.drop_columns("key") if self._key is None and "key" in names else table).to_pylist()
        if self._key not in (None, "key") and "key" in names:
            for row in rows:
                if isinstance(row["key"], bytes):  # the new key replaces it, and JSON has no bytes
                    del row["key"]
        if not is_chosen and "value" in names and _RECORD_COLUMNS.issuperset(names):
            value = table["value"]
            self._doubts[b"null"] = pa.types.is_null(value.type) or _is_numpy_null(value)
        fields = table.select([name for name in names if name not in _RECORD_COLUMNS - {"value"}])
        self._check_for_floats(fields)
        return self._encoded(rows, _json_object), pa.table({})

    def as_json_values(self, *, keeps_nulls: bool, keeps_text: bool) -> tuple[Any, pa.Table]:
        """With ``keeps_nulls``, an unmarked None is JSON's null instead of a tombstone. With ``keeps_text``, values
        that still have their original text are not serialised again."""
        column = _column(self._table, "value", "write with value_format='json_value'")
        if others := set(self._table.column_names) - _RECORD_COLUMNS - {self._key}:
            raise InvalidError(
                f"value_format='json_value' would lose the column '{min(others)}': drop it, or move it into 'value'."
            )
        if keeps_text and isinstance(column.type, JsonType):
            encoded = self._encoded(column.combine_chunks().storage.to_pylist(), to_bytes)
        else:
            values = [None] * len(column) if _is_numpy_null(column) else column.to_pylist()
            encoded = self._encoded(values, lambda value: _json(value) if keeps_nulls or value is not None else None)
        return encoded, _without_schema_ids(self.restored)

    def as_fields(self, avro: "AvroFormat | None") -> tuple[Any, pa.Table]:
        declared = avro.field_names if avro else ()
        of_record = [
            field.name
            for field in self.restored.schema
            if field.name not in (*declared, "value") and _is_record_column(field.name, field.type)
        ]
        is_only_key = avro is not None and self._key is not None and self._key not in (*declared, *of_record)
        fields = self._table.drop_columns([*of_record, *([self._key] if is_only_key else [])])
        self._check_for_floats(fields)
        rows = fields.to_pylist() if fields.num_columns else [{}] * len(self._keys)
        values = self._encoded(rows, avro.encoder() if avro else _json_object)
        return values, _without_schema_ids(self.restored.select(of_record))

    def _encoded(self, rows: list[Any], encode: Callable[[Any], bytes | None]) -> list[bytes | None]:
        marks = self._is_tombstone or [False] * len(rows)
        return [None if is_tombstone else encode(row) for row, is_tombstone in zip(rows, marks, strict=True)]

    def _check_for_floats(self, fields: pa.Table) -> None:
        self._doubts[b"floats"] = next((name for name in fields.column_names if _had_integers(fields[name])), False)


def _had_integers(column: pa.ChunkedArray) -> bool:
    """Return whether a column looks like integers after a NumPy batch: whole floats beside NaN, or rounded ones."""
    if not pa.types.is_float64(column.type):
        return False
    floats = column.drop_null().to_numpy()
    sizes = np.abs(floats[~np.isnan(floats)])
    if not len(sizes) or sizes.max() > 2.0**64 or (sizes != np.floor(sizes)).any():
        return False
    return bool(len(sizes) < len(floats) or sizes.max() > EXACT_FLOAT_MAX)


def _is_numpy_null(column: pa.ChunkedArray) -> bool:
    """Return whether a column may have had the null type, which a NumPy batch turns into float32 NaNs."""
    return bool(pa.types.is_float32(column.type) and pc.all(pc.is_nan(column)).as_py())


def _without_schema_ids(table: pa.Table) -> pa.Table:
    """Remove the header with the original value's schema id, with which consumers would decode the new value."""
    if "headers" not in table.column_names:
        return table
    kept = [each and [pair for pair in each if pair["key"] != VALUE_ID_HEADER] for each in table["headers"].to_pylist()]
    return table.drop_columns("headers").append_column("headers", pa.array(kept, SCHEMA.field("headers").type))


def _check_record_columns(table: pa.Table, key_name: str) -> None:
    """Raise InvalidError if writing the rows as records would lose a column."""
    types = {field.name: field.type for field in table.schema}
    if (value := types.get("value")) is None or not (_is_binary(value) or _is_text(value) or pa.types.is_null(value)):
        raise InvalidError("value_format='text' needs a text column 'value': add one, or pass value_format='json'.")
    if others := types.keys() - _RECORD_COLUMNS - {key_name}:
        kind = "text" if _is_text(value) else "binary"
        raise InvalidError(
            f"Column '{min(others)}' cannot be written together with a {kind} 'value' column: drop one of the two."
        )


def _with_arrow_headers(table: pa.Table) -> pa.Table:
    """Restore the Arrow type of a ``headers`` column. After a NumPy batch, Ray stores it as Python objects."""
    index = table.schema.get_field_index("headers")
    if index >= 0 and isinstance(table.field(index).type, pa.BaseExtensionType):
        with suppress(TypeError, ValueError):  # the column holds something else
            lists = [None if each is None else list(each) for each in table[index].to_pylist()]
            return table.set_column(index, "headers", pa.array(lists))
    return table


def _has_records(table: pa.Table) -> bool:
    """Return whether the rows are Kafka records, whose ``value`` column is produced unchanged instead of as JSON.

    If all rows are tombstones, Ray gives that column the null type, and the other columns decide.
    """
    types = {field.name: field.type for field in table.schema}
    if (value := types.pop("value", None)) is None:
        return False
    if _is_binary(value):
        return True
    if pa.types.is_null(value) and pa.types.is_integer(types.get("timestamp", value)):
        del types["timestamp"]  # binary values may have such timestamps
    return (_is_text(value) or pa.types.is_null(value)) and all(map(_is_record_column, types, types.values()))


def _has_json_values(table: pa.Table, *, is_decoded: bool) -> bool:
    """Return whether the rows are records whose ``value`` column holds parsed JSON.

    ``is_decoded`` says that they come from a read with ``"json"`` or a schema. Raises InvalidError if ``value``
    could also be a schema's field.
    """
    types = {field.name: field.type for field in table.schema}
    if (value := types.pop("value", None)) is None:
        return False
    if pa.types.is_integer(types.get("timestamp", pa.null())) and (is_decoded or isinstance(value, JsonType)):
        del types["timestamp"]  # a job may have converted the records' times to Unix milliseconds
    if not all(map(_is_record_column, types, types.values())):
        return False
    if _is_object(value) or (is_decoded and (pa.types.is_null(value) or _is_numpy_null(table["value"]))):
        return True
    if is_decoded and not (_is_binary(value) or _is_text(value)):
        raise InvalidError(
            f"Column 'value' has the type {value}, and could be a record's whole value or one of its fields: pass "
            "value_format='json_value' to write the column itself, or 'json_fields' to write an object."
        )
    return False


def _is_record_column(name: str, type_: pa.DataType) -> bool:
    """Return whether ``read_topic`` could have returned the column. Users' own columns can have the same names."""
    if pa.types.is_null(type_):
        return name in _RECORD_COLUMNS
    match name:
        case "topic":
            return _is_text(type_)
        case "partition" | "offset":
            return bool(pa.types.is_integer(type_))
        case "timestamp":
            return bool(pa.types.is_timestamp(type_))
        case "headers":
            return is_list(type_) and (pa.types.is_struct(type_.value_type) or pa.types.is_null(type_.value_type))
    return name == "key"


def _is_object(type_: pa.DataType) -> bool:
    """Return whether the type can be that of parsed JSON objects. Most of Ray's operations turn them into structs."""
    from ray.data.extensions import ArrowPythonObjectType  # Serve's replicas do not need Ray Data

    return isinstance(type_, JsonType | ArrowPythonObjectType) or pa.types.is_struct(type_)


def _is_binary(type_: pa.DataType) -> bool:
    return bool(pa.types.is_binary(type_) or pa.types.is_large_binary(type_))


def _is_text(type_: pa.DataType) -> bool:
    return bool(pa.types.is_string(type_) or pa.types.is_large_string(type_))


def to_bytes(value: Any) -> bytes | None:
    """Serialise a key or value: bytes unchanged, a string as UTF-8, and anything else as JSON."""
    if value is None or isinstance(value, bytes):
        return value
    return value.encode() if isinstance(value, str) else _json(value)


def _json(value: Any) -> bytes:
    try:
        return _dumps(value)
    except TypeError as error:
        raise InvalidError(
            f"A row cannot be written as JSON: {error}. Change that column, or give the record's bytes as 'value'."
        ) from None


def _json_object(row: Mapping[str, Any]) -> bytes:
    """Like ``_json``, but the error names the column."""
    with suppress(TypeError):
        return _dumps(row)
    for name, value in row.items():
        try:
            _dumps(value)
        except TypeError as error:
            remedy = (
                "pass value_format='json_fields' to copy the headers" if name == "headers" else "convert it to text"
            )
            raise InvalidError(f"Column '{name}' cannot be written as JSON: {error}. Drop it, or {remedy}.") from None
    return _json(row)


def _dumps(value: Any) -> bytes:
    try:
        return orjson.dumps(value, default=_plain, option=orjson.OPT_SERIALIZE_NUMPY)
    except TypeError as error:
        if "64-bit" in str(error):  # only the standard module writes larger integers
            with suppress(ValueError):
                text = json.dumps(value, default=_plain, allow_nan=False, ensure_ascii=False, separators=(",", ":"))
                return text.encode()
        raise


def _plain(value: Any) -> Any:
    """Convert a value that ``orjson`` does not support into one that it can serialise."""
    if isinstance(value, Decimal):
        return str(value)
    for name in ("isoformat", "tolist"):  # for pandas timestamps and non-contiguous arrays
        if hasattr(value, name):
            return getattr(value, name)()
    raise TypeError(f"it has a value of the type {type(value).__name__}")
