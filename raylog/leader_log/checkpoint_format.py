"""Encodes and decodes leader log checkpoints: the state of every hosted partition as of one slot, plus the log's
releases.

Handover objects use the same encoding. The envelope is:

    [magic 4][version u16][reserved u16][head bytes u32][index bytes u64][producers bytes u64]

Three parts follow, each padded to 8 bytes: a JSON head that lists the partitions, and Arrow tables for the index and
the producers. Each table's ``row`` column identifies a partition by its position in the head.

In version 1, the head is only the list of partitions. Versions 2 and 3 (whose rows can point into uploads) lack the
changes of released partitions and the WAL position. The oldest sufficient version from 4 on is written, because an
older Raylog would misread the additions. Version 5 has index entries that supply the LogAppendTime for batches in an
upload. Version 6 has the roots of index pages, and version 7 has backfills.
"""

import json
import struct
from array import array
from collections.abc import Iterable, Sequence
from functools import lru_cache
from itertools import accumulate, groupby, islice, pairwise
from operator import itemgetter
from typing import Any, Final, NamedTuple
from uuid import UUID

import pyarrow as pa

from raylog.leader_log.log_state import LedSnapshot, LogSnapshot, LogState
from raylog.leader_log.releases import Release, ReleasesSnapshot
from raylog.model.errors import CorruptError, NewerFormatError, reading
from raylog.model.ids import LeaderId, TopicId, TopicPartition
from raylog.partition.changes import BACKFILLS
from raylog.partition.flushed_state import PartitionSnapshot
from raylog.partition.offset_index import COLUMN_TYPES, STAMPED_UPLOAD, IndexEntry, IndexSnapshot
from raylog.partition.outcomes import AbortedTransaction
from raylog.partition.producer_state import ProducerBatch, ProducerSnapshot
from raylog.partition.transactions import TransactionsSnapshot
from raylog.storage.arrow_batch import BatchEncoder
from raylog.storage.backfill_format import segments_from_json
from raylog.storage.checkpoint import Checkpoint
from raylog.storage.keys import checkpoint_key, leader_prefix
from raylog.storage.slot_events import WalPosition, root_from_json

VERSION: Final = 7
_VERSION_WITHOUT_BACKFILLS: Final = 6
_VERSION_WITHOUT_PAGES: Final = 5
_VERSION_WITHOUT_STAMPS: Final = 4
_VERSION_WITHOUT_RELEASES: Final = 1

_MAGIC: Final = b"RLCP"
_ENVELOPE: Final = struct.Struct(">4sHHIQQ")
_ALIGNMENT: Final = 8
_JSON: Final = json.JSONEncoder(separators=(",", ":"))

_INDEX_TYPES: Final = (pa.int32(), pa.int64(), pa.int64(), *[pa.int64()] * 4, pa.int32(), pa.int64())
_INDEX_SCHEMA: Final = pa.schema(
    [
        pa.field("row", pa.int32(), nullable=False),
        *(pa.field(name, type_, nullable=False) for name, type_ in zip(IndexEntry._fields, _INDEX_TYPES, strict=True)),
    ]
)
_PRODUCER_COLUMNS: Final = ("row", "producer_id", "producer_epoch", "coordinator_epoch", "transaction_first_offset")
_BATCH_COLUMNS: Final = ("base_sequence", "last_sequence", "base_offset", "last_offset", "timestamp_ms")
_PRODUCERS_SCHEMA: Final = pa.schema(
    [pa.field(name, pa.int64(), nullable=False) for name in (*_PRODUCER_COLUMNS, *_BATCH_COLUMNS)]
)
ROW_BYTES: Final = sum(field.type.byte_width for field in _INDEX_SCHEMA)
"""The size of an open index row in a checkpoint."""
_STORED_TYPES: Final = ["i" if type_ == pa.int32() else "q" for type_ in _INDEX_TYPES]
_INDEX: Final = BatchEncoder(_INDEX_SCHEMA)
_PRODUCERS: Final = BatchEncoder(_PRODUCERS_SCHEMA)
_NO_BATCH: Final = ProducerBatch(-1, -1, -1, -1, -1)
"""The placeholder for a producer that has no batches because its epoch was bumped."""


_NOTHING_RELEASED: Final = ReleasesSnapshot()
_END_OF_STREAM: Final = b"\xff\xff\xff\xff\0\0\0\0"
_BATCHES_DECODED_TOGETHER: Final = 1024


class EncodedPartition(NamedTuple):
    """A partition's part of a checkpoint. It lacks the ``row`` columns, so that it fits any position."""

    version: int
    """The oldest format version that can hold the partition."""
    head: bytes
    index_rows: int
    index_body: bytes
    """The index rows, as the body of an Arrow message: one padded column after another."""
    producers: bytes
    """The producers' rows, one after another."""

    @property
    def size_bytes(self) -> int:
        return len(self.head) + len(self.index_body) + len(self.producers)


def encode_partition(led: LedSnapshot) -> EncodedPartition:
    index = led.state.index
    return EncodedPartition(
        _lowest_version(led.state),
        _JSON.encode(_head(led)).encode(),
        len(index.sources),
        _encode_index(index),
        _encode_producers(led.state.producers),
    )


def encode_checkpoint(partitions: Sequence[LedSnapshot], releases: ReleasesSnapshot = _NOTHING_RELEASED) -> bytes:
    """Encode a leader's partition states and releases as the body of a checkpoint or handover. The arguments are copies
    of the live state, so this is safe to run in a thread."""
    return join_checkpoint([encode_partition(led) for led in partitions], releases)


def join_checkpoint(partitions: Sequence[EncodedPartition], releases: ReleasesSnapshot) -> bytes:
    """Build the body of a checkpoint from encoded partitions. ``bytes.join`` releases the GIL for the large copies."""
    rest = {
        "first_slot_handed_over": releases.first_slot,
        "wal_position": [releases.wal_position.epoch, releases.wal_position.lsn],
        "untold_releases": [
            (str(partition.topic_id), partition.partition, release.epoch_base, release.handover, release.changes)
            for partition, release in releases.unconfirmed
        ],
    }
    head = [b'{"partitions":[', b",".join([each.head for each in partitions]), b"],", _JSON.encode(rest)[1:].encode()]
    parts = (head, _index_stream(partitions), _producers_stream(partitions))
    sizes = [sum(map(len, part)) for part in parts]
    version = max((each.version for each in partitions), default=_VERSION_WITHOUT_STAMPS)
    if any(BACKFILLS in (release.changes or ()) for _, release in releases.unconfirmed):
        version = VERSION
    pieces = [_ENVELOPE.pack(_MAGIC, version, 0, *sizes)]
    for part, size in zip(parts, sizes, strict=True):
        pieces += [*part, bytes(-size % _ALIGNMENT)]
    return b"".join(pieces)


def _lowest_version(state: PartitionSnapshot) -> int:
    if state.backfills:
        return VERSION
    if state.index.sealed:
        return _VERSION_WITHOUT_BACKFILLS
    return _VERSION_WITHOUT_PAGES if STAMPED_UPLOAD in state.index.sources else _VERSION_WITHOUT_STAMPS


def decode_checkpoint_state(data: bytes) -> LogSnapshot:
    """Decode a checkpoint. Raises CorruptError if it is damaged, or its subclass NewerFormatError for an unknown
    version."""
    if len(data) < _ENVELOPE.size or data[:4] != _MAGIC:
        raise CorruptError("A leader log's checkpoint does not begin with the expected magic bytes.")
    _, version, _, *sizes = _ENVELOPE.unpack_from(data)
    if not _VERSION_WITHOUT_RELEASES <= version <= VERSION:
        raise NewerFormatError(
            f"A leader log's checkpoint has version {version}, but this Raylog reads 1 to {VERSION}: "
            "use a newer Raylog."
        )
    parts, position = [], _ENVELOPE.size
    for size in sizes:
        parts.append(memoryview(data)[position : position + size])
        position += size + -size % _ALIGNMENT
    if position != len(data):
        raise CorruptError(f"A checkpoint has {len(data)} bytes, but its envelope specifies {position}.")
    try:
        head = json.loads(bytes(parts[0]))
        if version == _VERSION_WITHOUT_RELEASES:
            head = {"partitions": head, "first_slot_handed_over": 0, "untold_releases": []}
        epoch, lsn = head.get("wal_position", (0, 0))
        indexes = _decode_index(parts[1])
        producers = _decode_producers(parts[2])
        topic_ids = {text: TopicId(UUID(text)) for text in {led["topic_id"] for led in head["partitions"]}}
        return LogSnapshot(
            partitions=tuple(
                _led(led, topic_ids[led["topic_id"]], indexes.get(row) or IndexSnapshot(), producers.get(row, ()))
                for row, led in enumerate(head["partitions"])
            ),
            releases=ReleasesSnapshot(
                first_slot=head["first_slot_handed_over"],
                wal_position=WalPosition(epoch=epoch, lsn=lsn),
                unconfirmed=tuple(
                    (
                        TopicPartition(TopicId(UUID(topic_id)), number),
                        Release(epoch_base=epoch_base, handover=handover, changes=changes[0] if changes else None),
                    )
                    for topic_id, number, epoch_base, handover, *changes in head["untold_releases"]
                ),
            ),
        )
    except (pa.ArrowException, ValueError, KeyError, TypeError, OSError) as error:
        raise CorruptError(f"A checkpoint cannot be decoded: {error}") from error


def state_at(leader_id: LeaderId, checkpoint: Checkpoint | None) -> LogState:
    """Return a leader log's state at a checkpoint, or an empty state if ``checkpoint`` is None. Raises CorruptError if
    the checkpoint cannot be decoded."""
    if checkpoint is None:
        return LogState(leader_id)
    with reading(f"'{checkpoint_key(leader_prefix(leader_id), checkpoint.slot)}'"):
        return LogState(leader_id, decode_checkpoint_state(checkpoint.state))


def _head(led: LedSnapshot) -> dict[str, object]:
    state = led.state
    return {
        "topic_id": str(led.partition.topic_id),
        "partition": led.partition.partition,
        "topic_name": led.topic_name,
        "epoch_base": led.epoch_base,
        "configs": dict(led.configs),
        "as_of_slot": led.as_of_slot,
        "log_start_offset": state.log_start_offset,
        "end_offset": state.end_offset,
        "leader_epochs": state.leader_epochs,
        "open_transactions": state.transactions.open,
        "aborted_transactions": state.transactions.aborted,
        **({"sealed": state.index.sealed} if state.index.sealed else {}),
        **({BACKFILLS: state.backfills} if state.backfills else {}),
    }


def _led(
    head: dict[str, Any], topic_id: TopicId, index: IndexSnapshot, producers: tuple[ProducerSnapshot, ...]
) -> LedSnapshot:
    return LedSnapshot(
        partition=TopicPartition(topic_id, head["partition"]),
        topic_name=head["topic_name"],
        epoch_base=head["epoch_base"],
        configs=head["configs"],
        as_of_slot=head["as_of_slot"],
        state=PartitionSnapshot(
            log_start_offset=head["log_start_offset"],
            end_offset=head["end_offset"],
            leader_epochs=tuple((epoch, start) for epoch, start in head["leader_epochs"]),
            producers=producers,
            transactions=TransactionsSnapshot(
                open=tuple((producer_id, first) for producer_id, first in head["open_transactions"]),
                aborted=tuple(AbortedTransaction(*found) for found in head["aborted_transactions"]),
            ),
            index=IndexSnapshot(columns=index.columns, sealed=root_from_json(head.get("sealed"))),
            backfills=segments_from_json(head.get(BACKFILLS, ())),
        ),
    )


def _encode_index(index: IndexSnapshot) -> bytes:
    return b"".join([_padded(array(code, column)) for code, column in zip(_STORED_TYPES, index.columns, strict=True)])


def _padded(column: array[int]) -> bytes:
    return column.tobytes() + bytes(-len(column) * column.itemsize % _ALIGNMENT)


@lru_cache(maxsize=4096)
def _index_header(rows: int) -> bytes:
    """Return the part of an Arrow message that precedes its body. It depends only on the number of rows."""
    columns = [array(code, [0]) * rows for code in ("i", *_STORED_TYPES)]
    message = _INDEX.batch(columns).serialize()
    body_bytes = pa.ipc.read_message(message).body.size
    assert body_bytes == sum(len(_padded(column)) for column in columns), (rows, body_bytes)
    return bytes(memoryview(message)[:-body_bytes])


def _index_stream(partitions: Sequence[EncodedPartition]) -> list[bytes]:
    pieces: list[bytes] = []
    for row, each in enumerate(partitions):
        if each.index_rows:
            pieces += (_index_header(each.index_rows), _padded(array("i", [row]) * each.index_rows), each.index_body)
    return _stream(_INDEX_SCHEMA, pieces)


def _decode_index(data: memoryview) -> dict[int, IndexSnapshot]:
    """Decode one batch per partition. Many are joined first, because pyarrow is slow to return a batch's columns."""
    found: dict[int, IndexSnapshot] = {}
    batches = iter(_batches(data))
    while some := list(islice(batches, _BATCHES_DECODED_TOGETHER)):
        bounds = list(pairwise(accumulate(map(len, some), initial=0)))
        columns = []
        for code, chunks in zip("i" + COLUMN_TYPES, pa.Table.from_batches(some).columns, strict=True):
            values = _column(code, chunks.combine_chunks())
            columns.append([values[start:end] for start, end in bounds])
        for own in zip(*columns, strict=True):
            found[own[0][0]] = IndexSnapshot(columns=own[1:])
    return found


def _column(code: str, column: Any) -> array[int]:
    """Copy an Arrow column into an array of this type code, without creating a Python object for each value."""
    values = array("i" if column.type == pa.int32() else "q")
    values.frombytes(memoryview(column.buffers()[1])[: len(column) * values.itemsize].cast("B"))
    return values if values.typecode == code else array(code, values)


def _encode_producers(producers: Sequence[ProducerSnapshot]) -> bytes:
    values = array("q")
    for p in producers:
        head = [p.producer_id, p.producer_epoch, p.coordinator_epoch, p.transaction_first_offset]
        for batch in p.batches or (_NO_BATCH,):
            values.fromlist(head + batch.values())
    return values.tobytes()


def _producers_stream(partitions: Sequence[EncodedPartition]) -> list[bytes]:
    rows, values, width = array("q"), array("q"), len(_PRODUCERS_SCHEMA) - 1
    for row, each in enumerate(partitions):
        if each.producers:
            values.frombytes(each.producers)
            rows += array("q", [row]) * (len(values) // width - len(rows))
    if not rows:
        return []
    batch = _PRODUCERS.batch([rows, *(values[column::width] for column in range(width))])
    return _stream(_PRODUCERS_SCHEMA, [batch.serialize().to_pybytes()])


def _decode_producers(data: memoryview) -> dict[int, tuple[ProducerSnapshot, ...]]:
    columns = [_column("q", column) for batch in _batches(data) for column in batch.columns]
    rows = zip(*columns, strict=True)
    head = itemgetter(*range(len(_PRODUCER_COLUMNS)))
    found: dict[int, list[ProducerSnapshot]] = {}
    for (row, producer_id, epoch, coordinator_epoch, first_offset), group in groupby(rows, key=head):
        batches = tuple(ProducerBatch(*values[len(_PRODUCER_COLUMNS) :]) for values in group)
        found.setdefault(row, []).append(
            ProducerSnapshot(
                producer_id=producer_id,
                producer_epoch=epoch,
                batches=() if batches == (_NO_BATCH,) else batches,
                coordinator_epoch=coordinator_epoch,
                transaction_first_offset=first_offset,
            )
        )
    return {row: tuple(producers) for row, producers in found.items()}


def _stream(schema: Any, messages: Sequence[bytes]) -> list[bytes]:
    return [schema.serialize().to_pybytes(), *messages, _END_OF_STREAM] if messages else []


def _batches(data: memoryview) -> Iterable[Any]:
    return pa.ipc.open_stream(pa.py_buffer(data)) if data else ()
