"""Scans and rewrites the records of a batch without fully decoding them.

- For log compaction, ``find_records`` locates each record, and ``batch_of`` builds a new batch from a subset by copying
  their bytes. Records keep their offsets, and the new batch covers the same offset range as the old one. Timestamps are
  re-encoded only when a delete horizon (KIP-534) replaces the base timestamp.
- Not every produced batch is validated, so a stored one may be malformed. ``renumbered`` repairs its offsets.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from raylog.model.errors import CorruptError
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.batches.batch import DELETE_HORIZON, BatchHeader, with_records
from raylog.protocol.batches.compression import compress
from raylog.protocol.batches.record_scan import checked_newest_ms, numbered, plain_records, scan_batch, scan_records
from raylog.protocol.varints import append_varint, read_varint, wrapped

_ATTRIBUTES_BYTES: Final = 1
_INT64_LIMIT: Final = 2**63
_NO_TIMESTAMP_MS: Final = -1


class RecordSpan(NamedTuple):
    """The byte range of one record within its batch's uncompressed data, with the fields that log compaction needs,
    such as its offset and key."""

    start: int
    """The position of the record's attributes, just after its length prefix."""
    end: int
    offset: int
    timestamp_delta: int
    after_timestamp: int
    """The position after the timestamp."""
    key: bytes | None
    has_value: bool
    """False for a tombstone."""


def find_records(batch: Buffer, header: BatchHeader) -> tuple[bytes, list[RecordSpan]]:
    """Decompress a batch and locate its records, without verifying the CRC. Return the uncompressed bytes, and a list
    with each record's byte range, offset and key. Raises CorruptError if the records are malformed or wrongly
    numbered."""
    plain = plain_records(batch, header)
    if not scan_records(plain, header).is_numbered:
        raise CorruptError("The offsets of a batch's records are out of order, or outside the batch.")
    spans: list[RecordSpan] = []
    at = 0
    for _ in range(header.record_count):
        size, start = read_varint(plain, at)
        timestamp_delta, after_timestamp = read_varint(plain, start + _ATTRIBUTES_BYTES)
        offset_delta, at = read_varint(plain, after_timestamp)
        key_bytes, key_start = read_varint(plain, at)
        value_start = key_start + max(key_bytes, 0)
        value_bytes, _ = read_varint(plain, value_start)
        key = None if key_bytes < 0 else plain[key_start:value_start]
        at, offset = start + size, header.base_offset + offset_delta
        spans.append(RecordSpan(start, at, offset, timestamp_delta, after_timestamp, key, value_bytes >= 0))
    return plain, spans


def can_store_horizon(header: BatchHeader, spans: Sequence[RecordSpan], horizon_ms: int) -> bool:
    """Return whether a delete horizon fits into 64 bits, as does its distance from each record's timestamp."""
    oldest_ms = min(_timestamp_ms(header, span) for span in spans)
    return horizon_ms < _INT64_LIMIT and horizon_ms - oldest_ms <= _INT64_LIMIT


def _timestamp_ms(header: BatchHeader, span: RecordSpan) -> int:
    """Return a record's CreateTime as Kafka computes it, with a sum that wraps around at 64 bits."""
    return wrapped(header.base_timestamp_ms + span.timestamp_delta)


def batch_of(
    header: BatchHeader, plain: Buffer, spans: Sequence[RecordSpan], *, delete_horizon_ms: int | None = None
) -> bytes:
    """Rebuild a batch with only the records that log compaction keeps, using the same compression and offset range.

    ``header`` and ``plain`` are the original batch's header and uncompressed records. ``spans`` locates the records to
    keep, of which there must be at least one.

    ``delete_horizon_ms`` is the wall-clock time until which tombstones are kept, and is written into the batch. It
    must pass ``can_store_horizon``. If it is None, the batch keeps any horizon that it has.
    """
    base_ms, attributes = header.base_timestamp_ms, header.attributes
    if delete_horizon_ms is not None:
        base_ms, attributes = delete_horizon_ms, attributes | DELETE_HORIZON
    view = memoryview(plain)
    records = bytearray()
    for span in spans:
        if delete_horizon_ms is not None:
            timestamp = bytearray()
            append_varint(timestamp, _timestamp_ms(header, span) - base_ms)
            append_varint(records, _ATTRIBUTES_BYTES + len(timestamp) + span.end - span.after_timestamp)
            records += view[span.start : span.start + _ATTRIBUTES_BYTES]
            records += timestamp
            records += view[span.after_timestamp : span.end]
        else:
            append_varint(records, span.end - span.start)
            records += view[span.start : span.end]
    body = compress(header.codec, records)
    newest_ms = header.max_timestamp_ms
    if not header.log_append_time:
        newest_ms = max(_NO_TIMESTAMP_MS, *[_timestamp_ms(header, span) for span in spans])
    made = replace(
        header, attributes=attributes, base_timestamp_ms=base_ms, max_timestamp_ms=newest_ms, record_count=len(spans)
    )
    return with_records(made, body)[0]


def renumbered(batch: Buffer, header: BatchHeader) -> tuple[Buffer, BatchHeader]:
    """Return a stored batch, or a repaired copy if its records are wrongly numbered. Raises CorruptError if they are
    malformed."""
    if not header.record_count:
        return batch, header
    plain = plain_records(batch, header)
    if scan_records(plain, header).is_numbered:
        return batch, header
    return with_records(header, compress(header.codec, numbered(plain, header)))


def newest_timestamp_ms(batch: Buffer, header: BatchHeader) -> int:
    """Return the highest timestamp of the batch's records, or -1 if none has one. With LogAppendTime, this is the
    header's max timestamp. With CreateTime, the records are scanned instead of trusting the header. Raises CorruptError
    if they are malformed."""
    if header.log_append_time:
        return header.max_timestamp_ms
    return checked_newest_ms(scan_batch(batch, header))
