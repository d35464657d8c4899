"""Converts a produced batch to the codec that its topic's ``compression.type`` names, or to Kafka's framing of its own
codec.

The records are decompressed anyway, so they are also checked against the header, which is corrected as in
``batch_checks``. The producer's id, epoch and sequence number stay, so the leader process recognises a retry whichever
codec it arrives in.
"""

from dataclasses import dataclass, replace
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.model.runtime.buffers import Buffer
from raylog.protocol.batches.batch import (
    CODEC_MASK,
    DELETE_HORIZON,
    HEADER_BYTES,
    LOG_APPEND_TIME,
    BatchHeader,
    with_records,
)
from raylog.protocol.batches.batch_checks import RecordsError, Validated, read_records
from raylog.protocol.batches.compression import CODEC_NAMES, LZ4, NONE, compress, compress_lz4_tightly
from raylog.protocol.batches.record_scan import numbered

CODECS: Final = {"uncompressed" if codec == NONE else name: codec for codec, name in CODEC_NAMES.items()}
"""The codec for each value of ``compression.type`` except ``producer``."""
_LEVEL_BYTES_MAX: Final = 8 << 20
"""Larger batches get the codec's default level. At zstd's highest, they would take minutes and most of a gigabyte."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """How a topic stores its batches."""

    codec: int
    level: int | None
    batch_bytes_max: int
    plain_bytes_max: int
    """The size to which a batch's records may expand."""
    keeps_times: bool
    """False if the leader process overrides the timestamps with LogAppendTime."""


def recompress(batch: Buffer, header: BatchHeader, target: Target) -> Validated:
    """Return a copy of a batch in the target's codec. The batch must have passed ``batch_checks.validate``.

    Raises RecordsError with INVALID_RECORD if the records are malformed, or with MESSAGE_TOO_LARGE.
    """
    plain_bytes_max = target.plain_bytes_max
    if target.codec == NONE:
        plain_bytes_max = min(plain_bytes_max, target.batch_bytes_max)
    plain, scan = read_records(batch, header, plain_bytes_max)
    if not scan.is_numbered:
        plain = numbered(plain, header)
    packed = compress(target.codec, plain, target.level if len(plain) <= _LEVEL_BYTES_MAX else None)
    if HEADER_BYTES + len(packed) > target.batch_bytes_max and header.codec == target.codec == LZ4:
        packed = compress_lz4_tightly(plain)
    if HEADER_BYTES + len(packed) > target.batch_bytes_max:
        raise RecordsError(
            ErrorCode.message_too_large,
            f"A record batch exceeds {target.batch_bytes_max} bytes once converted for the topic's compression.type, "
            "or for Java consumers: send smaller batches.",
        )
    # On a LogAppendTime topic, the producer's timestamp type stays for the leader process to check.
    dropped = CODEC_MASK | DELETE_HORIZON | (LOG_APPEND_TIME if target.keeps_times else 0)
    made = replace(header, attributes=header.attributes & ~dropped | target.codec, max_timestamp_ms=scan.newest_ms)
    return Validated(*with_records(made, packed), scan)
