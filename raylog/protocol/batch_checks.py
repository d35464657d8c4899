"""Checks a producer's batch before it goes to a leader. The rules are those of Kafka's ``LogValidator``, but this costs less.

Kafka's leader reads every record of every batch. Here only a batch's header, its CRC and its first records are checked. A batch
is read through only if it is in doubt: if it does not begin as its header says, or if its largest timestamp is missing or far
from now. Retention and searches by time depend on that timestamp, but some clients leave it out (Sarama before 1.45.1) or ignore
some records for it (kafkajs). As in Kafka, the right value is written into the header, with a new CRC, so all later readers can
rely on it, consumers included. So if clients are correct, batches are copied and read through only when old records are loaded
(MirrorMaker). This does not find faults behind the first records of a batch that is not in doubt. They only harm the readers of
its topic.
"""

from typing import Final

from kio.schema.errors import ErrorCode

from raylog.model.buffers import Buffer
from raylog.model.errors import CorruptError, InvalidError
from raylog.protocol.batch import (
    CODEC_MASK,
    CONTROL,
    MAGIC,
    MAGIC_POSITION,
    TRANSACTIONAL,
    BatchHeader,
    has_valid_crc,
    list_headers,
    read_header,
)
from raylog.protocol.compression import ZSTD
from raylog.protocol.record_spans import corrected, is_in_doubt

_FIRST_VERSION_WITH_ZSTD: Final = 7
"""The first version of Produce that allows zstd (KIP-110)."""
_READ_RECORDS_MAX: Final = 1_000_000
"""A batch with more records than this is believed, as reading it would hold up everybody else."""


class RecordsError(InvalidError):
    """A producer's records are not acceptable. ``error_code`` is Kafka's code for the reason."""

    def __init__(self, error_code: ErrorCode, message: str) -> None:
        super().__init__(message)
        self.error_code = error_code


def accept(
    records: Buffer | None, *, max_batch_bytes: int, api_version: int, now_ms: int, keeps_times: bool
) -> tuple[Buffer, BatchHeader]:
    """The batch of one partition in a Produce request, as it must go into the log. If ``records`` are right, they are returned
    themselves. Without ``keeps_times`` the leader stamps the records, whatever they say. Raises ``RecordsError`` like
    ``validate``.
    """
    header = validate(records, max_batch_bytes=max_batch_bytes, api_version=api_version)
    assert records is not None
    if not is_in_doubt(records, header, now_ms, keeps_times=keeps_times) or header.record_count > _READ_RECORDS_MAX:
        return records, header
    try:
        return corrected(records, header) or (records, header)
    except CorruptError as error:
        raise RecordsError(ErrorCode.invalid_record, str(error)) from error


def validate(records: Buffer | None, *, max_batch_bytes: int, api_version: int = 13) -> BatchHeader:
    """Check the batch of one partition in a Produce request, and return its header. ``api_version`` is that of Produce. The
    records themselves are not checked. Raises ``RecordsError`` with Kafka's code: UNSUPPORTED_FOR_MESSAGE_FORMAT (format v0,
    v1), CORRUPT_MESSAGE (CRC, lengths), MESSAGE_TOO_LARGE, INVALID_RECORD (no batch or several, base offset, counts, control
    batches, sequence), UNSUPPORTED_COMPRESSION_TYPE (zstd before Produce v7, unknown codecs).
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
    if count > 1:
        raise RecordsError(
            ErrorCode.invalid_record, f"A Produce request has {count} record batches for a partition, not one."
        )
    _validate_header(header, max_batch_bytes, api_version)
    if not has_valid_crc(records, header):
        raise RecordsError(ErrorCode.corrupt_message, "The CRC of a record batch is not that of its bytes.")
    return header


def _validate_header(header: BatchHeader, max_batch_bytes: int, api_version: int) -> None:
    if header.size_bytes > max_batch_bytes:
        raise RecordsError(
            ErrorCode.message_too_large,
            f"A record batch has {header.size_bytes} bytes, above the topic's max.message.bytes of {max_batch_bytes}.",
        )
    if header.base_offset != 0:
        raise RecordsError(ErrorCode.invalid_record, f"The base offset of a batch is {header.base_offset}, not 0.")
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
    codec = header.attributes & CODEC_MASK
    if codec > ZSTD or (codec == ZSTD and api_version < _FIRST_VERSION_WITH_ZSTD):
        raise RecordsError(
            ErrorCode.unsupported_compression_type,
            f"Compression codec {codec} is not accepted with Produce version {api_version}.",
        )
