"""Selects the produced batches whose records a gateway validates.

Kafka reads every record, which for small, compressed ones would add far more than a tenth to a cluster's CPU time
(``bench.validation``). A faulty client is usually faulty from the start, or often. So a gateway validates:

- every batch of a compacted topic, and every suspect one;
- a connection's first batches, and all that follow a rejected or repaired one;
- every small batch, and a sample of the larger ones.
"""

from typing import Final

from raylog.model.errors import CorruptError
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.batches.batch import HEADER_BYTES, LOG_APPEND_TIME, BatchHeader
from raylog.protocol.batches.compression import LZ4, has_kafkas_lz4_flags, may_be_compressed
from raylog.protocol.varints import read_varint

FIRST_BYTES: Final = 8 << 20
"""The size of a connection's first batches."""
SMALL_BYTES: Final = 2048
"""Validating this much costs little beside the other work for a batch. Of batches n times as large, one in n is
sampled, in addition to the configured share."""
TRUSTED_SKEW_MS: Final = 300_000
"""A max timestamp this close to the current time is trusted. If it is wrong, searches by time and retention are off by
at most this much. Producers time out older batches (librdkafka after 5 minutes, Java after 2), so an outage does not
cause full scans."""
_FIRST_RECORDS: Final = 2
"""The number of leading records to check, which is enough to detect a client that numbers its records incorrectly."""


class BatchSample:
    """The selection for one connection. With a ``share`` of 1, it includes every batch."""

    def __init__(self, share: float) -> None:
        self.has_found_fault = False
        self._share = share
        self._seen_bytes = 0

    def selects(self, batch: Buffer, header: BatchHeader, now_ms: int, *, compacted: bool, keeps_times: bool) -> bool:
        """Take note of the connection's next batch, and return whether to validate its records."""
        size_bytes, is_first = header.size_bytes, self._seen_bytes < FIRST_BYTES
        self._seen_bytes += size_bytes
        if is_first or compacted or self.has_found_fault:
            return True
        # The checksum serves as a random number, which no regular pattern of partitions or producers can evade.
        is_sampled = header.crc % size_bytes < SMALL_BYTES + self._share * size_bytes
        return is_sampled or _is_suspect(batch, header, now_ms, keeps_times=keeps_times)


def _is_suspect(batch: Buffer, header: BatchHeader, now_ms: int, *, keeps_times: bool) -> bool:
    """Return whether a produced batch needs a full scan, because its records may disagree with its header. This reads
    only the header and the start of the first records, whatever the batch's size.

    ``keeps_times`` means that the topic keeps the producer's timestamps (CreateTime). A batch then also needs a scan if
    its max timestamp is missing, far from the current time, or marked as LogAppendTime.
    """
    attributes, newest_ms = header.attributes, header.max_timestamp_ms
    if keeps_times and (attributes & LOG_APPEND_TIME or not -TRUSTED_SKEW_MS <= newest_ms - now_ms <= TRUSTED_SKEW_MS):
        return True
    at, end = header.position + HEADER_BYTES, header.end
    place = 0
    try:
        if header.codec:
            body = memoryview(batch)[at:end]
            if header.codec == LZ4 and not has_kafkas_lz4_flags(body):
                return True
            return header.record_count > end - at or not may_be_compressed(header.codec, body)
        while at < end and place < _FIRST_RECORDS:
            size, at = read_varint(batch, at)
            delta, number_at = read_varint(batch, at + 1)
            if delta and keeps_times and header.base_timestamp_ms + delta > newest_ms:
                return True
            if size < 0 or batch[number_at] != place << 1:
                return True
            at += size
            place += 1
    except IndexError, CorruptError:
        return True
    return at > end or (at == end) != (place == header.record_count)
