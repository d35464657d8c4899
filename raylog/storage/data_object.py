"""Encodes the metadata section (*meta*) of a leader's slot: the index of its batches, their producers, and events.

The envelope is ``[magic 4][version u16][reserved u16][index bytes u32][producers bytes u32][events bytes u32][reserved
u32]``. The three parts follow, each padded to 8 bytes: two Arrow IPC streams and JSON. An absent part is empty. With an
object WAL, acknowledgements wait for the encoding, which takes well under a millisecond for a dozen partitions.

New nullable columns and new events do not raise ``META_VERSION``, because readers ignore unknown columns and reject
unknown events. Any change that an old reader would misread must raise the version.
"""

import json
import struct
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import islice, starmap
from typing import Any, NamedTuple
from uuid import UUID

import pyarrow as pa

from raylog.model.errors import CorruptError, NewerFormatError
from raylog.model.ids import LeaderEpoch, ProducerId, TopicId, TopicPartition
from raylog.storage.arrow_batch import BatchEncoder
from raylog.storage.slot_events import (
    BackfillChanged,
    Clean,
    HandOver,
    Seal,
    SlotEvent,
    Swap,
    TakeOver,
    TransactionsChanged,
    Unseal,
    event_from_json,
    event_to_json,
)
from raylog.storage.slot_format import RECORD_BYTES

META_VERSION = 4
_VERSION_WITHOUT_STAMPS = 3
"""The format version of a slot in which no uploaded batch needs its LogAppendTime filled in."""
_VERSION_WITHOUT_MOVES = 2
"""The format version of a slot that has no partition moves, and needs no LogAppendTime filled in."""
_VERSION_WITHOUT_UPLOADS = 1
"""The format version of a slot that has no partition moves and refers to no uploads."""

_MAGIC = b"RLDX"
_ENVELOPE = struct.Struct(">4sHHIIII")
_ALIGNMENT = 8
_END_OF_STREAM = b"\xff\xff\xff\xff\x00\x00\x00\x00"

_TOPIC_ID = pa.binary(16)
_INDEX_SCHEMA = pa.schema(
    [
        pa.field("topic_id", _TOPIC_ID, nullable=False),
        pa.field("partition", pa.int32(), nullable=False),
        pa.field("first_offset", pa.int64(), nullable=False),
        pa.field("last_offset", pa.int64(), nullable=False),
        pa.field("position", pa.int64(), nullable=False),
        pa.field("size", pa.int64(), nullable=False),
        pa.field("max_timestamp", pa.int64(), nullable=False),
        pa.field("record_count", pa.int64(), nullable=False),
        pa.field("leader_epoch", pa.int32(), nullable=False),
    ]
)
_UPLOADS_SCHEMA = pa.schema([*_INDEX_SCHEMA, pa.field("upload", pa.int64(), nullable=False)])
_STAMPS_SCHEMA = _UPLOADS_SCHEMA.append(pa.field("stamped", pa.int16(), nullable=False))
_INDEX_SCHEMAS = {
    _VERSION_WITHOUT_UPLOADS: _INDEX_SCHEMA,
    _VERSION_WITHOUT_MOVES: _UPLOADS_SCHEMA,
    _VERSION_WITHOUT_STAMPS: _UPLOADS_SCHEMA,
    META_VERSION: _STAMPS_SCHEMA,
}
_MARKS = pa.field("marks", pa.binary())
_PRODUCERS_SCHEMA = pa.schema(
    [
        pa.field("topic_id", _TOPIC_ID, nullable=False),
        pa.field("partition", pa.int32(), nullable=False),
        pa.field("producer_id", pa.int64(), nullable=False),
        pa.field("producer_epoch", pa.int16(), nullable=False),
        pa.field("base_sequence", pa.int32(), nullable=False),
        pa.field("last_sequence", pa.int32(), nullable=False),
        pa.field("base_offset", pa.int64(), nullable=False),
        pa.field("last_offset", pa.int64(), nullable=False),
        pa.field("timestamp", pa.int64(), nullable=False),
    ]
)


class _TableEncoder:
    """Encodes a single-batch Arrow IPC stream as ``pa.ipc.new_stream`` would, but serialises the schema only once."""

    def __init__(self, schema: Any) -> None:
        self._batches = BatchEncoder(schema)
        self._column_count = len(schema)
        self._schema_bytes = schema.serialize().to_pybytes()

    def encode(self, rows: Sequence[tuple[Any, ...]], *last: Sequence[Any]) -> bytes:
        """Encode rows as an Arrow IPC stream, or return empty bytes if there are none.

        The table's first columns come from the rows' leading fields. ``last`` supplies any remaining columns, each as a
        sequence with one value per row.
        """
        if not rows:
            return b""
        topic_ids, *numbers = islice(zip(*rows, strict=True), self._column_count - len(last))
        batch = self._batches.batch(([topic_id.int.to_bytes(16) for topic_id in topic_ids], *numbers, *last))
        return b"".join((self._schema_bytes, batch.serialize(), _END_OF_STREAM))


_INDEXES = {version: _TableEncoder(schema) for version, schema in _INDEX_SCHEMAS.items()}
_MARKED_INDEXES = {version: _TableEncoder(schema.append(_MARKS)) for version, schema in _INDEX_SCHEMAS.items()}
_PRODUCERS = _TableEncoder(_PRODUCERS_SCHEMA)


class IndexRow(NamedTuple):
    """A run of contiguous batches of one partition inside a data object, at most about 1 MiB long. It is a tuple, as a
    recovery may read a million of them."""

    topic_id: TopicId
    partition: int
    first_offset: int
    last_offset: int
    position: int
    """The run's byte position in the object. It is at least 64, the size of the header."""
    size_bytes: int
    max_timestamp_ms: int
    record_count: int
    leader_epoch: LeaderEpoch
    upload: int = 0
    """The number of the upload that holds the batches, still without their offsets and leader epoch. 0 if the batches
    are in this object."""
    stamped: int = 0
    """1: the batches in the upload also lack their LogAppendTime, which is ``max_timestamp_ms`` for all of them."""


class ProducerRow(NamedTuple):
    """A batch from an idempotent producer. Replay needs these rows to restore duplicate detection."""

    topic_id: TopicId
    partition: int
    producer_id: ProducerId
    producer_epoch: int
    base_sequence: int
    last_sequence: int
    base_offset: int
    last_offset: int
    timestamp_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class SlotMeta:
    """The metadata section of a slot in a leader's log: the index of its batches, their producers, and events."""

    index: Sequence[IndexRow] = ()
    """The slot's runs. Each partition's rows are in offset order."""
    marks: Sequence[bytes] = ()
    """The append times of each index row's batches (``raylog.storage.append_times``). Empty if they are unknown."""
    producers: Sequence[ProducerRow] = ()
    """At least the last five batches of each producer and partition in this slot, in append order."""
    events: Sequence[SlotEvent] = ()
    """The events, in the order of the log. ``before_batches`` take effect before the slot's batches, ``transactions``
    and ``backfills`` with them, and ``handed_over`` after them."""

    @property
    def before_batches(self) -> list[SlotEvent]:
        return [each for each in self.events if not isinstance(each, HandOver | TransactionsChanged | BackfillChanged)]

    @property
    def transactions(self) -> dict[TopicPartition, TransactionsChanged]:
        return {event.partition: event for event in self.events if isinstance(event, TransactionsChanged)}

    @property
    def backfills(self) -> dict[TopicPartition, BackfillChanged]:
        return {event.partition: event for event in self.events if isinstance(event, BackfillChanged)}

    @property
    def handed_over(self) -> list[HandOver]:
        return [event for event in self.events if isinstance(event, HandOver)]

    @property
    def row_count(self) -> int:
        """The number of rows that replaying this slot must apply, as a measure of its cost: index rows, producer rows,
        and the entries in its events that change an index."""
        swapped = sum(len(event.new_rows) for event in self.events if isinstance(event, Swap | Clean))
        sealed = sum(len(event.parts) for event in self.events if isinstance(event, Seal))
        unsealed = sum(len(event.rows) for event in self.events if isinstance(event, Unseal))
        return len(self.index) + len(self.producers) + swapped + sealed + unsealed

    def validate(self, body_bytes: int) -> None:
        """Assert that all runs lie within the body and that each partition's offsets increase."""
        next_offset: dict[TopicPartition, int] = {}
        for row in self.index:
            is_inside = row.position >= RECORD_BYTES and row.position + row.size_bytes <= RECORD_BYTES + body_bytes
            assert is_inside or row.upload, row
            assert row.first_offset <= row.last_offset and row.size_bytes > 0, row
            partition = TopicPartition(row.topic_id, row.partition)
            assert next_offset.get(partition, 0) <= row.first_offset, row
            next_offset[partition] = row.last_offset + 1


def _lowest_version(meta: SlotMeta) -> int:
    """Return the oldest format version that can represent this slot's metadata, so that older releases can read as many
    slots as possible."""
    has_uploads = any(row.upload for row in meta.index)
    if has_uploads and any(row.stamped for row in meta.index):
        return META_VERSION
    if any(isinstance(event, HandOver | TakeOver) for event in meta.events):
        return _VERSION_WITHOUT_STAMPS
    return _VERSION_WITHOUT_MOVES if has_uploads else _VERSION_WITHOUT_UPLOADS


def encode_meta(meta: SlotMeta) -> bytes:
    version = _lowest_version(meta)
    marks = (meta.marks,) if meta.marks else ()
    index = (_MARKED_INDEXES if marks else _INDEXES)[version].encode(meta.index, *marks)
    producers = _PRODUCERS.encode(meta.producers)
    events = b""
    if meta.events:
        events = json.dumps([event_to_json(e) for e in meta.events], separators=(",", ":")).encode()
    parts = (index, producers, events)
    envelope = _ENVELOPE.pack(_MAGIC, version, 0, *map(len, parts), 0)
    return envelope + b"".join(part + b"\0" * (-len(part) % _ALIGNMENT) for part in parts)


def decode_meta(data: bytes) -> SlotMeta:
    """Decode the metadata section of a slot in a leader's log. Raises CorruptError if it is damaged, or has a version
    or event that this release does not know."""
    if len(data) < _ENVELOPE.size or data[:4] != _MAGIC:
        raise CorruptError("The meta of a leader log's slot does not begin with its magic.")
    _, version, _, *sizes, _ = _ENVELOPE.unpack_from(data)
    if not _VERSION_WITHOUT_UPLOADS <= version <= META_VERSION:
        raise NewerFormatError(
            f"A slot's index has version {version}, but this Raylog reads 1 to {META_VERSION}: use a newer Raylog."
        )
    parts, position = [], _ENVELOPE.size
    for size in sizes:
        parts.append(memoryview(data)[position : position + size])
        position += size + -size % _ALIGNMENT
    if position != len(data):
        raise CorruptError(f"A slot's meta has {len(data)} bytes, but its envelope declares {position}.")
    topic_ids: dict[bytes, TopicId] = {}
    schema = _INDEX_SCHEMAS[version]
    try:
        index, producers = (pa.ipc.open_stream(pa.py_buffer(part)).read_all() if part else None for part in parts[:2])
        return SlotMeta(
            index=list(starmap(IndexRow, _rows(schema, index, topic_ids))),
            marks=index[_MARKS.name].to_pylist() if index and _MARKS.name in index.schema.names else (),
            producers=list(map(ProducerRow._make, _rows(_PRODUCERS_SCHEMA, producers, topic_ids))),
            events=[event_from_json(e) for e in json.loads(bytes(parts[2]))] if parts[2] else (),
        )
    except (pa.ArrowException, ValueError, KeyError, TypeError, OSError) as error:
        raise CorruptError(f"A slot's meta cannot be decoded: {error}") from error


def _rows(schema: Any, table: Any, topic_ids: dict[bytes, TopicId]) -> Iterable[tuple[Any, ...]]:
    """Return the table's rows as tuples. Topic ids are interned, because they are compared and hashed often."""
    if table is None:
        return ()
    raw, *columns = (table.column(field.name).to_pylist() for field in schema)
    topic_ids.update((id_, TopicId(UUID(bytes=id_))) for id_ in set(raw) if id_ not in topic_ids)
    return zip([topic_ids[id_] for id_ in raw], *columns, strict=True)
