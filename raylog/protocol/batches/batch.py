"""Reads the header of a v2 record batch (KIP-98) and rewrites the fields that brokers set. Decoding the records
themselves is left to ``records``.

A single unpack reads the header. Its layout is (big-endian): base_offset i64 @0, batch_length i32 @8,
partition_leader_epoch i32 @12, magic i8 @16, crc u32 @17, attributes i16 @21, last_offset_delta i32 @23, base_timestamp
i64 @27, max_timestamp i64 @35, producer_id i64 @43, producer_epoch i16 @51, base_sequence i32 @53, record_count i32
@57, records @61. The CRC-32C covers byte 21 to the end, so the base offset and leader epoch can be changed without
recomputing it.
"""

import struct
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final

from crc32c import crc32c

from raylog.model.errors import CorruptError
from raylog.model.runtime.buffers import Buffer

HEADER_BYTES: Final = 61
PREFIX_BYTES: Final = 16
"""The size of base_offset, batch_length and partition_leader_epoch, which the leader rewrites."""
LENGTH_END: Final = 12
"""The position from which batch_length counts."""
MAGIC_POSITION: Final = 16
CRC_POSITION: Final = 17
CRC_START: Final = 21
MAGIC: Final = 2

HEADER: Final = struct.Struct(">qiibIhiqqqhii")
PREFIX: Final = struct.Struct(">qii")
_CRC: Final = struct.Struct(">I")

CODEC_MASK: Final = 0x07
LOG_APPEND_TIME: Final = 0x08
TRANSACTIONAL: Final = 0x10
CONTROL: Final = 0x20
DELETE_HORIZON: Final = 0x40

_SEQUENCE_MASK: Final = 0x7FFF_FFFF


@dataclass(slots=True, init=False)
class BatchHeader:
    """The fields of a batch header, and the batch's position in its buffer."""

    position: int
    size_bytes: int
    """The size of the whole batch, with its prefix (12 + batch_length)."""
    base_offset: int
    leader_epoch: int
    magic: int
    crc: int
    attributes: int
    last_offset_delta: int
    base_timestamp_ms: int
    """The timestamp of the first record, or the delete horizon if bit 6 is set (KIP-534)."""
    max_timestamp_ms: int
    producer_id: int
    """-1 if the producer is not idempotent."""
    producer_epoch: int
    base_sequence: int
    record_count: int

    def __init__(
        self,
        position: int,
        size_bytes: int,
        base_offset: int,
        leader_epoch: int,
        magic: int,
        crc: int,
        attributes: int,
        last_offset_delta: int,
        base_timestamp_ms: int,
        max_timestamp_ms: int,
        producer_id: int,
        producer_epoch: int,
        base_sequence: int,
        record_count: int,
    ) -> None:
        self.position = position
        self.size_bytes = size_bytes
        self.base_offset = base_offset
        self.leader_epoch = leader_epoch
        self.magic = magic
        self.crc = crc
        self.attributes = attributes
        self.last_offset_delta = last_offset_delta
        self.base_timestamp_ms = base_timestamp_ms
        self.max_timestamp_ms = max_timestamp_ms
        self.producer_id = producer_id
        self.producer_epoch = producer_epoch
        self.base_sequence = base_sequence
        self.record_count = record_count

    @property
    def end(self) -> int:
        """The byte position just after the batch, in the buffer that contains it."""
        return self.position + self.size_bytes

    @property
    def last_offset(self) -> int:
        return self.base_offset + self.last_offset_delta

    @property
    def codec(self) -> int:
        """The batch's compression codec: 0 for none, 1 for gzip, 2 for snappy, 3 for lz4 or 4 for zstd."""
        return self.attributes & CODEC_MASK

    @property
    def log_append_time(self) -> bool:
        """Whether the broker set the max timestamp, which then overrides the timestamp of every record."""
        return bool(self.attributes & LOG_APPEND_TIME)

    @property
    def transactional(self) -> bool:
        return bool(self.attributes & TRANSACTIONAL)

    @property
    def control(self) -> bool:
        """Whether this is a commit or abort marker, which clients do not see."""
        return bool(self.attributes & CONTROL)

    @property
    def sequenced(self) -> tuple[int, int, int]:
        """The producer id, producer epoch and base sequence number, which identify an idempotent producer's batch."""
        return self.producer_id, self.producer_epoch, self.base_sequence

    @property
    def last_sequence(self) -> int:
        """The last record's sequence number, which wraps from 2**31 - 1 to 0. It is -1 if the producer is not
        idempotent."""
        if self.base_sequence < 0:
            return -1
        return (self.base_sequence + self.last_offset_delta) & _SEQUENCE_MASK


def _unpack(data: Buffer, at: int) -> BatchHeader:
    offset, length, leader_epoch, magic, crc, flags, delta, base_ms, max_ms, producer, epoch, sequence, count = (
        HEADER.unpack_from(data, at)
    )
    size = length + LENGTH_END
    return BatchHeader(
        at, size, offset, leader_epoch, magic, crc, flags, delta, base_ms, max_ms, producer, epoch, sequence, count
    )


def read_header(records: Buffer, position: int = 0) -> BatchHeader:
    """Read the batch header at ``position``. Raises CorruptError unless a complete v2 batch starts there."""
    try:
        header = _unpack(records, position)
    except struct.error:
        raise CorruptError(f"{len(records) - position} bytes are too few for a record batch.") from None
    size = header.size_bytes
    if size < HEADER_BYTES or position + size > len(records):
        raise CorruptError(f"A record batch of {size} bytes does not fit into {len(records) - position} bytes.")
    if header.magic != MAGIC:
        raise CorruptError(f"A record batch has magic {header.magic} instead of 2.")
    return header


def write_header(batch: bytearray | memoryview, header: BatchHeader) -> BatchHeader:
    """Write the header into the first ``HEADER_BYTES`` of an otherwise complete batch, with the batch's actual size
    and CRC. Returns the header as written."""
    HEADER.pack_into(
        batch,
        0,
        header.base_offset,
        len(batch) - LENGTH_END,
        header.leader_epoch,
        header.magic,
        0,
        header.attributes,
        header.last_offset_delta,
        header.base_timestamp_ms,
        header.max_timestamp_ms,
        header.producer_id,
        header.producer_epoch,
        header.base_sequence,
        header.record_count,
    )
    crc = crc32c(memoryview(batch)[CRC_START:])
    _CRC.pack_into(batch, CRC_POSITION, crc)
    return _unpack(batch, 0)


def with_records(header: BatchHeader, body: Buffer) -> tuple[bytes, BatchHeader]:
    """Build a batch from a header and encoded records, which must be compressed as the header says. Return the batch
    and its header, with the size and CRC recomputed."""
    batch = bytearray(HEADER_BYTES) + body
    fields = write_header(batch, header)
    return bytes(batch), fields


def read_bare_header(data: Buffer, position: int) -> BatchHeader:
    """Read the batch header at byte ``position`` of ``data``, which need not contain the batch's records. The result's
    ``position`` field is always 0. Raises CorruptError if the header is truncated or invalid."""
    try:
        header = _unpack(data, position)
    except struct.error:
        raise CorruptError(f"{len(data) - position} bytes are too few for a batch's header.") from None
    header.position = 0
    if header.magic != MAGIC or header.size_bytes < HEADER_BYTES:
        raise CorruptError(
            f"A batch header is invalid: it has magic {header.magic} and a size of {header.size_bytes} bytes."
        )
    return header


def list_headers(records: Buffer) -> list[BatchHeader]:
    """Return the headers of all batches in ``records``. For a single batch, as in a Produce request, this is twice as
    fast as ``list(headers(records))``."""
    header = read_header(records)
    return [header] if header.size_bytes == len(records) else list(headers(records))


def headers(records: Buffer) -> Iterator[BatchHeader]:
    """Yield the headers of consecutive batches, without verifying checksums. Raises CorruptError for a truncated or
    malformed batch."""
    position, end = 0, len(records)
    while position < end:
        header = read_header(records, position)
        yield header
        position += header.size_bytes


_JOIN_BYTES: Final = 4096
"""A batch up to this size is copied after its new prefix, which is cheaper than passing a second buffer around."""


def patched(records: Buffer, header: BatchHeader, base_offset: int, leader_epoch: int) -> tuple[Buffer, ...]:
    """Return the batch with a new base offset and leader epoch, as buffers to send or write. A small batch becomes one
    ``bytes``. A large one becomes a new 16-byte prefix and a zero-copy view of the rest."""
    position, size_bytes = header.position, header.size_bytes
    prefix = PREFIX.pack(base_offset, size_bytes - LENGTH_END, leader_epoch)
    start, end = position + PREFIX_BYTES, position + size_bytes
    if size_bytes <= _JOIN_BYTES:
        return (prefix + records[start:end],)
    return prefix, memoryview(records)[start:end]


def assigned(run: Buffer, first_offset: int, leader_epoch: int, append_time_ms: int = -1) -> bytes:
    """Return a copy of the record batches in ``run`` as their leader process would have stored them: with consecutive
    offsets from ``first_offset``, and with the leader epoch set.

    Unless ``append_time_ms`` is -1, it becomes their LogAppendTime timestamp. Raises CorruptError if a batch is
    malformed.
    """
    parts: list[Buffer] = []
    for header in headers(run):
        if append_time_ms < 0:
            parts += patched(run, header, first_offset, leader_epoch)
        elif has_valid_crc(run, header):  # the new CRC would hide any damage
            stamped, stamped_header = with_append_time(run, header, append_time_ms)
            parts += patched(stamped, stamped_header, first_offset, leader_epoch)
        else:
            raise CorruptError(f"The record batch for offset {first_offset} does not match its CRC-32C.")
        first_offset += header.last_offset_delta + 1
    return b"".join(parts)


def view_of(records: Buffer) -> memoryview:
    return records if isinstance(records, memoryview) else memoryview(records)


def body_of(records: Buffer, header: BatchHeader) -> memoryview:
    """Return the batch's encoded records, which follow its header."""
    return view_of(records)[header.position + HEADER_BYTES : header.end]


def has_valid_crc(records: Buffer, header: BatchHeader) -> bool:
    """Return whether the batch's bytes match its CRC-32C."""
    position = header.position
    return crc32c(view_of(records)[position + CRC_START : position + header.size_bytes]) == header.crc


def with_append_time(records: Buffer, header: BatchHeader, append_time_ms: int) -> tuple[bytes, BatchHeader]:
    """Copy the batch for a topic with ``message.timestamp.type=LogAppendTime``. Return the copy and its header.

    The copy has the LogAppendTime flag (attribute bit 3), ``append_time_ms`` as its max timestamp, and a new CRC.
    """
    body = memoryview(records)[header.position + HEADER_BYTES : header.end]
    return with_records(_stamped(header, append_time_ms), body)


def _stamped(header: BatchHeader, append_time_ms: int) -> BatchHeader:
    """Return a copy of the header with the timestamp type LogAppendTime, and ``append_time_ms`` as its max timestamp.
    As in Kafka's ``setMaxTimestamp``, the base timestamp is unchanged."""
    return replace(header, attributes=header.attributes | LOG_APPEND_TIME, max_timestamp_ms=append_time_ms)


def with_producer(
    records: Buffer, header: BatchHeader, producer_id: int, producer_epoch: int
) -> tuple[bytes, BatchHeader]:
    """Copy the batch with a different producer id and epoch. Return the copy and its header."""
    body = memoryview(records)[header.position + HEADER_BYTES : header.end]
    return with_records(replace(header, producer_id=producer_id, producer_epoch=producer_epoch), body)


def with_transactional(records: Buffer, header: BatchHeader, *, is_set: bool) -> tuple[bytes, BatchHeader]:
    """Copy the batch with the transactional flag set or cleared. Return the copy and its header."""
    attributes = header.attributes | TRANSACTIONAL if is_set else header.attributes & ~TRANSACTIONAL
    body = memoryview(records)[header.position + HEADER_BYTES : header.end]
    return with_records(replace(header, attributes=attributes), body)


def emptied(header: BatchHeader) -> bytes:
    """Return the batch without its records, keeping its offsets, producer fields and transactional flag."""
    attributes = header.attributes & ~(CODEC_MASK | DELETE_HORIZON)
    return with_records(replace(header, attributes=attributes, base_timestamp_ms=-1, record_count=0), b"")[0]
