"""Serialises dataset rows into Kafka records, and produces them with ``TransactionWriter``.

Serialisation runs in Ray Data tasks, so the writer only has to forward bytes.

- A row *is a record* if its ``value`` column is binary, or is text beside only the columns that ``read_topic`` returns.
  Its value, ``headers`` and ``timestamp`` are then copied. Any other row becomes a JSON object, with the current time.
  The caller's ``value_format`` overrides this choice.
- If the caller names a key column, that column also stays in the JSON object. Otherwise a column called ``key``
  supplies the key and is omitted from the object.
"""

import warnings
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from decimal import Decimal
from typing import Any, Final, Literal

import orjson
import pyarrow as pa
from confluent_kafka import TopicPartition

from raylog.client.cluster import Cluster
from raylog.client.topic_identity import TopicIdentity
from raylog.client.transactional_producer import STEP_S, TIMEOUT_MS_MAX, TransactionalProducer
from raylog.data.record_times import TopicTimes, times_ms
from raylog.model.errors import InvalidError
from raylog.values.column_types import is_list

Records = Iterable[tuple[str, pa.Table]]
"""Pairs of a topic and a table of records to produce, with the columns of ``write_rows.SCHEMA``."""
ValueFormat = Literal["json", "text"] | None
"""Whether a record's value is the row as a JSON object, or its ``value`` column. With None, the columns decide."""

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
    b"time": "Column 'timestamp' has values that are neither times since 1970 nor plausible Unix milliseconds, so "
    "those records get the time of the write: convert the column to a timestamp type, or drop it.",
}
"""A task's own warnings would not reach the caller, so it puts their keys into the metadata of its table."""


class TransactionWriter(TransactionalProducer):
    def __init__(self, cluster: Cluster, transactional_id: str, *, timeout_ms: int = TIMEOUT_MS_MAX) -> None:
        """Create the transactional producer, which fences any earlier producer with this transactional id. Raises
        RetryError or InvalidError."""
        super().__init__(cluster, transactional_id, timeout_ms=timeout_ms, **{"client.id": "raylog-data"})
        self._times = TopicTimes(cluster)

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
        for name in sorted(_WARNINGS.keys() & (table.schema.metadata or {})):
            warnings.warn(_WARNINGS[name], stacklevel=1)
        times = self._times.accepted(topic, table["timestamp"])
        table = table.set_column(SCHEMA.get_field_index("timestamp"), "timestamp", times)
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
    if value_format not in (None, "json", "text"):
        raise InvalidError(f"There is no value_format {value_format!r}: choose 'json' or 'text'.")


def records_of(table: pa.Table, key: str | None = None, value_format: ValueFormat = None) -> pa.Table:
    """Serialise a dataset's rows into a table of Kafka records, with the columns of ``SCHEMA``.

    ``key`` names the column that supplies the record keys. Raises InvalidError if the rows cannot be serialised.
    """
    names = table.column_names
    if key is not None and key not in names:
        raise InvalidError(f"There is no column '{key}' to use as the key: choose from {', '.join(names)}.")
    key_name = key or "key"
    nothing = [None] * len(table)
    keys = [to_bytes(each) for each in table[key_name].to_pylist()] if key_name in names else nothing
    records = _with_arrow_headers(table)
    value_type = table["value"].type if "value" in names else None
    headers, times, doubts = nothing, nothing, {}
    if value_format == "text" or (value_format is None and _has_records(records)):
        _check_record_columns(records, key_name)
        values, headers = table["value"], records["headers"] if "headers" in names else nothing
        doubts[b"text"] = value_format is None and _is_text(value_type)
        if "timestamp" in names:
            times, doubts[b"time"] = times_ms(table["timestamp"])
    else:
        fields = table.drop_columns("key") if key is None and "key" in names else table
        values = [_json(row) for row in fields.to_pylist()]
        doubts[b"null"] = value_format is None and value_type == pa.null() and _RECORD_COLUMNS.issuperset(names)
    schema = SCHEMA.with_metadata({name: b"" for name, applies in doubts.items() if applies})
    return pa.table({"key": keys, "value": values, "headers": headers, "timestamp": times}, schema=schema)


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
        text: bytes = orjson.dumps(value, default=_plain, option=orjson.OPT_SERIALIZE_NUMPY)
    except TypeError as error:
        raise InvalidError(
            f"A row cannot be written as JSON: {error}. Change that column, or give the record's bytes as 'value'."
        ) from None
    return text


def _plain(value: Any) -> Any:
    """Convert a value that ``orjson`` does not support into one that it can serialise."""
    if isinstance(value, Decimal):
        return str(value)
    for name in ("isoformat", "tolist"):  # for pandas timestamps and non-contiguous arrays
        if hasattr(value, name):
            return getattr(value, name)()
    raise TypeError(f"it has a value of the type {type(value).__name__}")
