"""Validates a produced batch against its topic's settings. The gateway has already checked the records' structure.

The header's max timestamp is correct by now. If the topic requires keys, or limits how old timestamps may be, the
gateway also sends a summary of the records, so that the leader's event loop need not decompress them. Only the start of
a rejected batch is read, so that the response can identify the offending records (KIP-467).
"""

from typing import Final

from kio.schema.errors import ErrorCode

from raylog.model.errors import CorruptError
from raylog.model.runtime.buffers import Buffer
from raylog.model.settings.config_key import UNLIMITED
from raylog.partition.config import PartitionConfig
from raylog.partition.outcomes import NO_TIMESTAMP_MS, RecordFault, Rejected
from raylog.protocol.batches.batch import CONTROL, LOG_APPEND_TIME, BatchHeader
from raylog.protocol.batches.record_scan import RecordSummary, leading_records, scan_batch
from raylog.storage.reference import KEYS_CHECKED, OLDEST_CHECKED

_KEY_REQUIRED: Final = "A compacted topic cannot accept a record without a key."
_LOG_APPEND_TIME_FORBIDDEN: Final = "A producer may not set the timestamp type LogAppendTime."
_LISTED_BYTES_MAX: Final = 1 << 20
"""A response identifies the offending records among this many uncompressed bytes."""


def check_batch(
    records: Buffer, header: BatchHeader, config: PartitionConfig, now_ms: int, summary: RecordSummary | None = None
) -> Rejected | None:
    """Return the reason to reject a batch, if any: MESSAGE_TOO_LARGE, INVALID_RECORD (no key on a compacted topic) or
    INVALID_TIMESTAMP. The last two identify the offending records.

    Without a ``summary``, the records are scanned if necessary. That concerns the batches that roles write, and those
    of a gateway that does not know the topic's new settings yet.
    """
    rejected = check_header(header, config, now_ms)
    if rejected is None:
        if not config.reads_records:
            return None
    elif rejected.error_code is not ErrorCode.invalid_timestamp:
        return rejected
    try:
        rejected = rejected or _check_summary(summary or scan_batch(records, header).summary, config, now_ms)
        return None if rejected is None else _check_leading_records(records, header, config, now_ms) or rejected
    except CorruptError as error:
        return Rejected(ErrorCode.invalid_record, str(error))


def passes_checks(header: BatchHeader, config: PartitionConfig, now_ms: int, summary: RecordSummary | None) -> bool:
    """Return whether ``check_batch`` would accept a batch without reading its records."""
    if check_header(header, config, now_ms) is not None:
        return False
    return not config.reads_records or (summary is not None and _check_summary(summary, config, now_ms) is None)


def checks_of(config: PartitionConfig) -> int:
    """Return bit flags for the per-record checks that the topic requires: that keys are present, and that timestamps
    are not too old. A gateway makes these checks on the batches that it uploads, because the leader sees only their
    headers."""
    limits_past = not config.log_append_time and config.timestamp_before_max_ms != UNLIMITED
    return (KEYS_CHECKED if config.compacted else 0) | (OLDEST_CHECKED if limits_past else 0)


def check_header(header: BatchHeader, config: PartitionConfig, now_ms: int) -> Rejected | None:
    """Validate a produced batch's header. Return None, or the error: MESSAGE_TOO_LARGE, INVALID_TIMESTAMP or
    INVALID_RECORD.

    INVALID_RECORD is for values that would corrupt the log. Gateways reject those too.
    """
    if header.last_offset_delta < 0 or (
        header.producer_id >= 0 and (header.producer_epoch < 0 or header.base_sequence < 0)
    ):
        return Rejected(
            ErrorCode.invalid_record, "The batch has a negative offset delta, producer epoch or sequence number."
        )
    if header.attributes & CONTROL:
        return Rejected(ErrorCode.invalid_record, "Clients may not write control batches.")
    if header.size_bytes > config.max_message_bytes:
        return Rejected(
            ErrorCode.message_too_large,
            f"A batch of {header.size_bytes} bytes exceeds the topic's max.message.bytes of "
            f"{config.max_message_bytes}.",
        )
    if config.log_append_time:
        return (
            Rejected(ErrorCode.invalid_timestamp, _LOG_APPEND_TIME_FORBIDDEN)
            if header.attributes & LOG_APPEND_TIME
            else None
        )
    if header.max_timestamp_ms - now_ms > config.timestamp_after_max_ms:
        return Rejected(
            ErrorCode.invalid_timestamp,
            f"Timestamp {header.max_timestamp_ms} is more than {config.timestamp_after_max_ms} ms ahead of the "
            f"broker's time, {now_ms}.",
        )
    return None


def _check_summary(summary: RecordSummary, config: PartitionConfig, now_ms: int) -> Rejected | None:
    if not config.log_append_time and summary.oldest_ms < now_ms - config.timestamp_before_max_ms:
        return Rejected(ErrorCode.invalid_timestamp, _out_of_range(config, now_ms))
    return Rejected(ErrorCode.invalid_record, _KEY_REQUIRED) if config.compacted and not summary.has_all_keys else None


def _check_leading_records(
    records: Buffer, header: BatchHeader, config: PartitionConfig, now_ms: int
) -> Rejected | None:
    oldest, newest = now_ms - config.timestamp_before_max_ms, now_ms + config.timestamp_after_max_ms
    faults: list[RecordFault] = []
    of_time = ""
    for place, (timestamp_ms, has_key) in enumerate(leading_records(records, header, _LISTED_BYTES_MAX)):
        if config.compacted and not has_key:
            faults.append(RecordFault(place, _KEY_REQUIRED))
        elif config.log_append_time:
            if header.log_append_time:
                of_time = _LOG_APPEND_TIME_FORBIDDEN
                faults.append(RecordFault(place, of_time))
        elif timestamp_ms != NO_TIMESTAMP_MS and not oldest <= timestamp_ms <= newest:
            of_time = of_time or _out_of_range(config, now_ms)
            faults.append(RecordFault(place, of_time))
    if of_time:  # as in Kafka, this error takes precedence
        return Rejected(ErrorCode.invalid_timestamp, of_time, record_faults=tuple(faults))
    return Rejected(ErrorCode.invalid_record, _KEY_REQUIRED, record_faults=tuple(faults)) if faults else None


def _out_of_range(config: PartitionConfig, now_ms: int) -> str:
    oldest, newest = now_ms - config.timestamp_before_max_ms, now_ms + config.timestamp_after_max_ms
    return f"The timestamp is outside the allowed range {max(oldest, 0)} to {newest}."
