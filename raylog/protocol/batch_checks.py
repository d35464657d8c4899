"""Validates a produced batch before it is sent to a leader process. It applies the rules of Kafka's ``LogValidator`` at
a lower cost.

Kafka reads every record of every batch. Raylog checks only the header, the CRC and the first records, and scans the
whole batch only if it is suspect: its first records disagree with the header, or its max timestamp is missing or far
from the current time. Retention and searches by time depend on that timestamp, but some clients omit it (Sarama before
1.45.1) or compute it from only some records (kafkajs). As in Kafka, the correct value is written into the header with a
new CRC, so that all later readers, including consumers, can rely on it.

With correct clients, batches are therefore copied and scanned only when old records are loaded, as by MirrorMaker.
Faults after the first records of an unsuspicious batch go undetected, but they affect only that topic's consumers. A
batch with more than ``READ_RECORDS_MAX`` records is not scanned even if it is suspect.
"""

from typing import Final

from kio.schema.errors import ErrorCode

from raylog.model.errors import CorruptError, InvalidError
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.batch import (
    CODEC_MASK,
    CONTROL,
    HEADER_BYTES,
    MAGIC,
    MAGIC_POSITION,
    TRANSACTIONAL,
    BatchHeader,
    has_valid_crc,
    list_headers,
    read_header,
)
from raylog.protocol.compression import ZSTD
from raylog.protocol.record_spans import corrected, is_suspect

_FIRST_VERSION_WITH_ZSTD: Final = 7
"""The first version of Produce that allows zstd (KIP-110)."""
READ_RECORDS_MAX: Final = 1_000_000
"""The header of a batch with more records than this is trusted, because a scan would stall other clients."""
_RECORD_BYTES_MIN: Final = 7
_RECORDS_PER_BYTE_MAX: Final = 8
"""Each record has a different offset delta, which no compressor stores in less than a bit."""


class RecordsError(InvalidError):
    """A produced batch is invalid. ``error_code`` is the Kafka error to respond with."""

    def __init__(self, error_code: ErrorCode, message: str) -> None:
        super().__init__(message)
        self.error_code = error_code


def accept(
    records: Buffer | None,
    *,
    max_batch_bytes: int,
    api_version: int,
    now_ms: int,
    keeps_times: bool,
    codec: int | None = None,
) -> tuple[Buffer, BatchHeader]:
    """Validate one partition's batch of a Produce request, and return the batch and header to append.

    If the max timestamp or the records' offset deltas are found to be wrong, the result is a repaired copy. Otherwise
    the batch is not copied. ``keeps_times`` is false if the leader process will override the timestamps with
    LogAppendTime. Raises ``RecordsError``, with Kafka's error code, if the batch is invalid.

    ``codec`` is the topic's, if it has one. The records of a batch in another codec are left to ``recompression``.
    """
    header = validate(records, max_batch_bytes=max_batch_bytes, api_version=api_version)
    assert records is not None
    if codec is not None and codec != header.codec:
        return records, header
    try:
        if not is_suspect(records, header, now_ms, keeps_times=keeps_times) or header.record_count > READ_RECORDS_MAX:
            return records, header
        return corrected(records, header) or (records, header)
    except CorruptError as error:
        raise RecordsError(ErrorCode.invalid_record, str(error)) from error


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
    if header.attributes & CODEC_MASK:  # a smaller count that is implausible makes the batch suspect
        is_possible = count <= READ_RECORDS_MAX or count <= body_bytes * _RECORDS_PER_BYTE_MAX
    else:
        is_possible = count * _RECORD_BYTES_MIN <= body_bytes
    if not is_possible:
        raise RecordsError(
            ErrorCode.invalid_record, f"A batch of {header.size_bytes} bytes cannot hold {count} records."
        )
