"""Validates a produced batch before it is sent to a leader process, by the rules of Kafka's ``LogValidator``.

Every batch passes ``validate``, which checks the header and the CRC, and then ``validate_records`` or
``recompression``, which read the records.

Retention and searches by time depend on a batch's max timestamp, but some clients omit it (Sarama before 1.45.1) or
compute it from only some records (kafkajs). As in Kafka, the correct value is written into the header with a new CRC,
so that all later readers, including consumers, can rely on it.

Some compression libraries use a framing that Kafka rejects, because Java clients cannot read it. For example, lz4js
links its blocks. Such a batch is compressed again, which is too slow for an event loop.
"""

from dataclasses import dataclass, replace
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.model.errors import CorruptError, InvalidError
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.batches.batch import (
    CODEC_MASK,
    CONTROL,
    HEADER_BYTES,
    LOG_APPEND_TIME,
    MAGIC,
    MAGIC_POSITION,
    TRANSACTIONAL,
    BatchHeader,
    body_of,
    has_valid_crc,
    list_headers,
    read_header,
    with_records,
)
from raylog.protocol.batches.compression import ZSTD, ExpansionError, has_kafkas_framing
from raylog.protocol.batches.record_scan import (
    RECORD_BYTES_MIN,
    Scan,
    checked_newest_ms,
    numbered,
    plain_records,
    scan_batch,
    scan_records,
)

_FIRST_VERSION_WITH_ZSTD: Final = 7
"""The first version of Produce that allows zstd (KIP-110)."""
_LONG_MIN: Final = -(2**63)


class RecordsError(InvalidError):
    """A produced batch is invalid. ``error_code`` is the Kafka error to respond with."""

    def __init__(self, error_code: ErrorCode, message: str) -> None:
        super().__init__(message)
        self.error_code = error_code


class RecordsExpansionError(RecordsError):
    """A produced batch expands to more than the caller allows. It may be valid."""


@dataclass(slots=True, init=False)
class Validated:
    """A batch whose records have been read."""

    records: Buffer
    header: BatchHeader
    scan: Scan
    needs_framing: bool
    """Whether the batch must be compressed again before it is stored (``recompression``)."""

    def __init__(self, records: Buffer, header: BatchHeader, scan: Scan, needs_framing: bool = False) -> None:
        self.records = records
        self.header = header
        self.scan = scan
        self.needs_framing = needs_framing


def validate_records(batch: Buffer, header: BatchHeader, *, keeps_times: bool, plain_bytes_max: int) -> Validated:
    """Check every record of a batch that has passed ``validate``. Return the same batch, or a repaired copy.

    ``keeps_times`` is false if the leader process will override the timestamps with LogAppendTime. Raises
    ``RecordsError`` as ``read_records`` does, but never holds all the records of a compressed batch in memory.
    """
    try:
        scan = _checked(scan_batch(batch, header, plain_bytes_max))
    except CorruptError as error:
        raise _refusal(error, plain_bytes_max) from None
    if header.codec and not scan.is_numbered:
        raise RecordsError(ErrorCode.invalid_record, "The offset deltas of a compressed batch must count up from 0.")
    if header.codec and not has_kafkas_framing(header.codec, body_of(batch, header)):
        return Validated(batch, header, scan, needs_framing=True)
    made = header
    if keeps_times and (scan.newest_ms != header.max_timestamp_ms or header.log_append_time):
        made = replace(header, attributes=header.attributes & ~LOG_APPEND_TIME, max_timestamp_ms=scan.newest_ms)
    if not scan.is_numbered:  # Kafka accepts this too, but stores the wrong offsets
        batch, header = with_records(made, numbered(plain_records(batch, header), header))
    elif made is not header:
        batch, header = with_records(made, body_of(batch, header))
    return Validated(batch, header, scan)


def read_records(batch: Buffer, header: BatchHeader, plain_bytes_max: int) -> tuple[bytes, Scan]:
    """Decompress and scan a produced batch's records.

    Raises ``RecordsError`` with INVALID_RECORD if they are malformed, or ``RecordsExpansionError`` with
    MESSAGE_TOO_LARGE if they expand beyond ``plain_bytes_max``.
    """
    try:
        plain = plain_records(batch, header, plain_bytes_max)
        return plain, _checked(scan_records(plain, header))
    except CorruptError as error:
        raise _refusal(error, plain_bytes_max) from None


def _checked(scan: Scan) -> Scan:
    checked_newest_ms(scan)
    if scan.summary.oldest_ms < _LONG_MIN:
        raise CorruptError("A record's timestamp does not fit into 64 bits.")
    return scan


def _refusal(error: CorruptError, plain_bytes_max: int) -> RecordsError:
    if isinstance(error, ExpansionError):
        message = f"A record batch exceeds {plain_bytes_max} bytes once decompressed: send smaller batches."
        return RecordsExpansionError(ErrorCode.message_too_large, message)
    return RecordsError(ErrorCode.invalid_record, str(error))


def validate(records: Buffer | None, *, max_batch_bytes: int, api_version: int = 13) -> BatchHeader:
    """Check the header and CRC of one partition's batch in a Produce request, and return the header. The records
    themselves are not checked. ``api_version`` is the request's version.

    Raises ``RecordsError`` with Kafka's error code:

    - UNSUPPORTED_FOR_MESSAGE_FORMAT for message formats v0 and v1.
    - CORRUPT_MESSAGE for a wrong CRC or length.
    - MESSAGE_TOO_LARGE for a batch above ``max_batch_bytes``.
    - INVALID_RECORD for no batch or several, a control batch, or an invalid base offset, count or sequence number.
    - UNSUPPORTED_COMPRESSION_TYPE for an unknown codec, or zstd before Produce v7.
    """
    if not records:
        raise RecordsError(ErrorCode.invalid_record, "A Produce request must have a record batch per partition.")
    size_bytes = len(records)
    if size_bytes > MAGIC_POSITION and records[MAGIC_POSITION] < MAGIC:
        raise RecordsError(
            ErrorCode.unsupported_for_message_format,
            f"Message format v{records[MAGIC_POSITION]} is not accepted: send record batches of format v2.",
        )
    try:
        header = read_header(records)
        count = 1 if header.size_bytes == size_bytes else len(list_headers(records))
    except CorruptError as error:
        raise RecordsError(ErrorCode.corrupt_message, str(error)) from error
    # The checks are in Kafka's order, which decides the error of a batch with several faults.
    codec = header.attributes & CODEC_MASK
    if codec > ZSTD or (codec == ZSTD and api_version < _FIRST_VERSION_WITH_ZSTD):
        raise RecordsError(
            ErrorCode.unsupported_compression_type,
            f"Compression codec {codec} is not accepted with Produce version {api_version}.",
        )
    if count > 1:
        raise RecordsError(
            ErrorCode.invalid_record, f"A Produce request has {count} record batches for a partition, not one."
        )
    if header.base_offset != 0:
        raise RecordsError(ErrorCode.invalid_record, f"The base offset of a batch is {header.base_offset}, not 0.")
    if header.size_bytes > max_batch_bytes:
        raise RecordsError(
            ErrorCode.message_too_large,
            f"A record batch has {header.size_bytes} bytes, above the topic's max.message.bytes of {max_batch_bytes}.",
        )
    if not has_valid_crc(records, header):
        raise RecordsError(ErrorCode.corrupt_message, "The record batch does not match its CRC.")
    _validate_header(header)
    return header


def _validate_header(header: BatchHeader) -> None:
    if header.record_count <= 0 or header.record_count != header.last_offset_delta + 1:
        raise RecordsError(
            ErrorCode.invalid_record,
            f"A batch's last offset delta {header.last_offset_delta} and count {header.record_count} do not agree.",
        )
    if header.attributes & CONTROL:
        raise RecordsError(ErrorCode.invalid_record, "Clients may not write control batches.")
    if header.producer_id >= 0 and (header.base_sequence < 0 or header.producer_epoch < 0):
        raise RecordsError(ErrorCode.invalid_record, "A batch with a producer id has no epoch or sequence number.")
    if header.attributes & TRANSACTIONAL and header.producer_id < 0:
        raise RecordsError(ErrorCode.invalid_record, "A transactional batch has no producer id.")
    count, body_bytes = header.record_count, header.size_bytes - HEADER_BYTES
    if not header.codec and count * RECORD_BYTES_MIN > body_bytes:
        raise RecordsError(
            ErrorCode.invalid_record, f"A batch of {header.size_bytes} bytes cannot hold {count} records."
        )
