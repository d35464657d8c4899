"""Scans and rewrites the records of a batch without fully decoding them.

- For log compaction, ``find_records`` locates each record, and ``batch_of`` builds a new batch from a subset by copying
  their bytes. Records keep their offsets, and the new batch covers the same offset range as the old one. Timestamps are
  re-encoded only when a delete horizon (KIP-534) replaces the base timestamp.
- For Produce, ``is_suspect`` cheaply checks a batch against its header, and ``corrected`` repairs the few batches that
  are suspect.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from raylog.model.errors import CorruptError
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.batch import CODEC_MASK, DELETE_HORIZON, HEADER_BYTES, LOG_APPEND_TIME, BatchHeader, with_records
from raylog.protocol.compression import compress, decompress, may_be_compressed
from raylog.protocol.records import MAX_UNCOMPRESSED_BYTES
from raylog.protocol.varints import append_varint, read_varint, wrapped

_ATTRIBUTES_BYTES: Final = 1
_INT64_LIMIT: Final = 2**63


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
    with each record's byte range, offset and key. Raises CorruptError if the records are malformed."""
    body = memoryview(batch)[header.position + HEADER_BYTES : header.end]
    plain = bytes(decompress(header.codec, body, max_bytes=MAX_UNCOMPRESSED_BYTES))
    spans: list[RecordSpan] = []
    at = 0
    try:
        for _ in range(header.record_count):
            size, start = read_varint(plain, at)
            timestamp_delta, after_timestamp = read_varint(plain, start + _ATTRIBUTES_BYTES)
            offset_delta, at = read_varint(plain, after_timestamp)
            key_bytes, key_start = read_varint(plain, at)
            value_start = key_start + max(key_bytes, 0)
            value_bytes, at = read_varint(plain, value_start)
            key = None if key_bytes < 0 else plain[key_start:value_start]
            end = start + size
            if not at <= end <= len(plain):
                raise CorruptError(f"A record of {size} bytes overruns its batch, or its key overruns the record.")
            offset = header.base_offset + offset_delta
            spans.append(RecordSpan(start, end, offset, timestamp_delta, after_timestamp, key, value_bytes >= 0))
            at = end
    except IndexError:
        raise CorruptError("A batch ends before its records.") from None
    if at != len(plain):
        raise CorruptError(f"A batch has more bytes than its {header.record_count} records.")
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


TRUSTED_SKEW_MS: Final = 300_000
"""A max timestamp this close to the current time is trusted. If it is wrong, searches by time and retention are off by
at most this much. Producers time out older batches (librdkafka after 5 minutes, Java after 2), so an outage does not
cause full scans."""
_FIRST_RECORDS: Final = 2
"""The number of leading records to check, which is enough to detect a client that numbers its records incorrectly."""
_NO_TIMESTAMP_MS: Final = -1
_NO_DELTA: Final = -(2**63)


class _Scan(NamedTuple):
    newest_delta: int
    """The largest timestamp, relative to the header's base."""
    is_numbered: bool
    """Whether the records' offsets are 0, 1, 2 and so on."""


def is_suspect(batch: Buffer, header: BatchHeader, now_ms: int, *, keeps_times: bool) -> bool:
    """Return whether a produced batch needs a full scan, because its records may disagree with its header. This reads
    only the header and the start of the first records, whatever the batch's size.

    ``keeps_times`` means that the topic keeps the producer's timestamps (CreateTime). A batch then also needs a scan if
    its max timestamp is missing, far from the current time, or marked as LogAppendTime.

    Raises CorruptError if the uncompressed size of a snappy batch cannot be read.
    """
    attributes, newest_ms = header.attributes, header.max_timestamp_ms
    if keeps_times and (attributes & LOG_APPEND_TIME or not -TRUSTED_SKEW_MS <= newest_ms - now_ms <= TRUSTED_SKEW_MS):
        return True
    at, end = header.position + HEADER_BYTES, header.end
    if attributes & CODEC_MASK:
        return header.record_count > end - at or not may_be_compressed(
            attributes & CODEC_MASK, memoryview(batch)[at:end]
        )
    place = 0
    try:
        while at < end and place < _FIRST_RECORDS:
            size, at = read_varint(batch, at)
            delta, number_at = read_varint(batch, at + _ATTRIBUTES_BYTES)
            if delta and keeps_times and header.base_timestamp_ms + delta > newest_ms:
                return True
            if size < 0 or batch[number_at] != place << 1:
                return True
            at += size
            place += 1
    except (IndexError, CorruptError):
        return True
    return at > end or (at == end) != (place == header.record_count)


def corrected(batch: Buffer, header: BatchHeader) -> tuple[bytes, BatchHeader] | None:
    """Repair a produced batch as a Kafka broker would. Return the new batch and its header, or None if no repair is
    needed.

    In the result, the max timestamp matches the records, the timestamp type is CreateTime, and offsets count up from 0.
    Raises CorruptError if the records cannot be read or their number differs from the header's.
    """
    body: Buffer = memoryview(batch)[header.position + HEADER_BYTES : header.end]
    plain = bytes(decompress(header.codec, body, max_bytes=MAX_UNCOMPRESSED_BYTES))
    numbered, newest_ms = checked_records(plain, header)
    if numbered is not plain:
        body = compress(header.codec, numbered)
    elif newest_ms == header.max_timestamp_ms and not header.log_append_time:
        return None
    return with_records(
        replace(header, attributes=header.attributes & ~LOG_APPEND_TIME, max_timestamp_ms=newest_ms), body
    )


def checked_records(plain: bytes, header: BatchHeader) -> tuple[bytes, int]:
    """Check a produced batch's uncompressed records. Return them, renumbered if necessary, and their max timestamp.

    Raises CorruptError if they cannot be read or their number differs from the header's.
    """
    scan = _scan(plain, header.record_count)
    return plain if scan.is_numbered else _numbered(plain, header.record_count), _newest_ms(header, scan)


def newest_timestamp_ms(batch: Buffer, header: BatchHeader) -> int:
    """Return the highest timestamp of the batch's records, or -1 if none has one. With LogAppendTime, this is the
    header's max timestamp. With CreateTime, the records are scanned instead of trusting the header. Raises CorruptError
    if they are malformed."""
    if header.log_append_time:
        return header.max_timestamp_ms
    body = memoryview(batch)[header.position + HEADER_BYTES : header.end]
    plain = bytes(decompress(header.codec, body, max_bytes=MAX_UNCOMPRESSED_BYTES))
    return _newest_ms(header, _scan(plain, header.record_count))


def _newest_ms(header: BatchHeader, scan: _Scan) -> int:
    newest_ms = header.base_timestamp_ms + scan.newest_delta
    if newest_ms >= _INT64_LIMIT:
        raise CorruptError("A record's timestamp does not fit into 64 bits.")
    return max(newest_ms, _NO_TIMESTAMP_MS)


def _scan(plain: bytes, count: int) -> _Scan:
    """Scan a batch's uncompressed records. Return their largest timestamp delta, and whether their offset deltas count
    up from 0. Raises CorruptError unless ``plain`` holds exactly ``count`` records.

    One- and two-byte varints are decoded inline, which takes a third of the time for batches of small records.
    """
    at, newest_delta, is_numbered = 0, _NO_DELTA, True
    try:
        for place in range(count):
            size = plain[at]
            at += 1
            if size >= 0x80:
                size = size & 0x7F | plain[at] << 7
                at += 1
                if size >= 0x4000:
                    size, at = read_varint(plain, at - 2)
                    size <<= 1
            end = at + (size >> 1)
            delta = plain[at + 1]
            at += 2
            if delta >= 0x80:
                delta = delta & 0x7F | plain[at] << 7
                at += 1
            if delta >= 0x4000:
                delta, at = read_varint(plain, at - 2)
            else:
                delta = (delta >> 1) ^ -(delta & 1)
            if delta > newest_delta:
                newest_delta = delta
            number = plain[at]
            if number >= 0x80:
                number = number & 0x7F | plain[at + 1] << 7
            if number >= 0x4000:
                number = read_varint(plain, at)[0] << 1
            if number != place << 1:
                is_numbered = False
            if size & 1 or end <= at:
                raise CorruptError(f"Record {place} of a batch has an invalid length.")
            at = end
    except IndexError:
        raise CorruptError("A batch ends before its records.") from None
    if at != len(plain):
        raise CorruptError(f"The size of a batch does not match the {count} records that its header declares.")
    return _Scan(newest_delta, is_numbered)


def _numbered(plain: bytes, count: int) -> bytes:
    """Return the records renumbered with offset deltas that count up from 0."""
    records = bytearray()
    at = 0
    for place in range(count):
        size, start = read_varint(plain, at)
        _, after_timestamp = read_varint(plain, start + 1)
        _, after_offset = read_varint(plain, after_timestamp)
        at = start + size
        number = bytearray()
        append_varint(number, place)
        append_varint(records, after_timestamp - start + len(number) + at - after_offset)
        records += plain[start:after_timestamp]
        records += number
        records += plain[after_offset:at]
    return bytes(records)
