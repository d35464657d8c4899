"""Makes records of rows. This runs in the tasks of Ray Data, so that the writer has only bytes to pass on.

- A column ``value`` of bytes is the record's value as it stands. Without one, the value is the row as a JSON object.
- The key comes from the column that the caller names, which stays in the value, or else from a column ``key``, which does not.
- ``headers`` are taken over beside a ``value`` of bytes. They are as a reader gives them.

``TransactionWriter`` writes such tables.
"""

from collections.abc import Callable, Iterable, Sequence
from decimal import Decimal
from typing import Any, Final

import orjson
import pyarrow as pa
from confluent_kafka import TopicPartition

from raylog.client.cluster import Cluster
from raylog.client.transactional_producer import STEP_S, TIMEOUT_MS_MAX, TransactionalProducer
from raylog.model.errors import InvalidError

Records = Iterable[tuple[str, pa.Table]]
"""Topics with records for them, which have the columns of ``write_rows.SCHEMA``."""

_ROWS_AT_ONCE: Final = 10_000
"""So many are Python objects at a time."""
SCHEMA: Final = pa.schema(
    [
        ("key", pa.binary()),
        ("value", pa.binary()),
        ("headers", pa.list_(pa.struct([("key", pa.string()), ("value", pa.binary())]))),
    ]
)
_OF_RECORDS: Final = frozenset({*SCHEMA.names, "topic", "partition", "offset", "timestamp"})
"""The columns of a reader. The last four say where a record was, and a copy is elsewhere."""


class TransactionWriter(TransactionalProducer):
    def __init__(self, cluster: Cluster, transactional_id: str, *, timeout_ms: int = TIMEOUT_MS_MAX) -> None:
        """Raises RetryError, InvalidError."""
        super().__init__(cluster, transactional_id, timeout_ms=timeout_ms, **{"client.id": "raylog-data"})

    def write(
        self, records: Callable[[], Records], offsets: Sequence[TopicPartition] = (), members: object = None
    ) -> None:
        """Commit the records together with offsets of a group, as ``commit`` says."""

        def send() -> None:
            for topic, table in records():
                self._send(topic, table)

        self.commit(send, offsets, members)

    def _send(self, topic: str, table: pa.Table) -> None:
        produce, poll = self._producer.produce, self._producer.poll
        for batch in table.to_batches(_ROWS_AT_ONCE):
            for key, value, headers in zip(*(column.to_pylist() for column in batch.columns), strict=True):
                pairs = headers and [(each["key"], each["value"]) for each in headers]
                while True:
                    try:
                        produce(topic, value, key, headers=pairs)
                        break
                    except BufferError:
                        poll(STEP_S)
            poll(0)


def records_of(table: pa.Table, key: str | None = None) -> pa.Table:
    """The rows as records, with the columns of ``SCHEMA``. Raises InvalidError."""
    names = table.column_names
    if key is not None and key not in names:
        raise InvalidError(f"There is no column '{key}' to take keys from. There are: {', '.join(names)}.")
    key_name = key or "key"
    nothing = [None] * len(table)
    keys = [_key(each) for each in table[key_name].to_pylist()] if key_name in names else nothing
    if _has_bytes(table):
        if others := set(names) - _OF_RECORDS - {key_name}:
            raise InvalidError(
                f"A record has no place for '{min(others)}' beside the bytes in 'value': drop one of the two columns."
            )
        values, headers = table["value"], table["headers"] if "headers" in names else nothing
    else:
        fields = table.drop_columns("key") if key is None and "key" in names else table
        values, headers = [_json(row) for row in fields.to_pylist()], nothing
    return pa.table({"key": keys, "value": values, "headers": headers}, schema=SCHEMA)


def _has_bytes(table: pa.Table) -> bool:
    """Whether ``value`` is a record's. If a block has none but null, as of deleted keys, Ray does not know the column's type."""
    if "value" not in table.column_names:
        return False
    type_ = table.schema.field("value").type
    is_unknown = pa.types.is_null(type_) and _OF_RECORDS.issuperset(table.column_names)
    return bool(pa.types.is_binary(type_) or pa.types.is_large_binary(type_) or is_unknown)


def _key(value: Any) -> bytes | None:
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
    """What JSON has for values that ``orjson`` does not know."""
    if isinstance(value, Decimal):
        return str(value)
    for name in ("isoformat", "tolist"):  # of pandas' times, and of arrays that are not in one piece
        if hasattr(value, name):
            return getattr(value, name)()
    raise TypeError(f"it has a value of the type {type(value).__name__}")
