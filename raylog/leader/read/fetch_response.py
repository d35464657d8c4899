"""Encodes the partitions of a Fetch response.

Most partitions are *plain*: they have no error, aborted transactions, diverging epoch or read plan. A consumer that has
caught up gets many of them in every response, so they are packed directly into bytes, which takes a sixth of the time
that the general codec needs. All other partitions become ``PartitionData`` objects.
"""

import struct
from dataclasses import dataclass
from functools import cache
from typing import Final, cast

from kio.schema.errors import ErrorCode

from raylog.model.buffers import Buffer
from raylog.partition.partition_view import PartitionView
from raylog.protocol.gather import RecordsParts
from raylog.protocol.kafka.records import AbortedTransaction, DivergingEpoch, PartitionData
from raylog.protocol.values import broker_id, i32, i64, records
from raylog.protocol.varints import append_uvarint
from raylog.protocol.writer import Written

_FIRST_VERSION_WITH_LOG_START: Final = 5
_FIRST_VERSION_WITH_PREFERRED_REPLICA: Final = 11
_FIRST_FLEXIBLE_VERSION: Final = 12
_I32: Final = struct.Struct(">i")
_OFFSETS: Final = struct.Struct(">ihqqq")
_NO_REPLICA: Final = -1
_READ_PLAN_REPLICA: Final = -2
"""The value of ``preferred_read_replica`` that tells the gateway that the records field holds a read plan."""
_NOT_DIVERGING: Final = DivergingEpoch()


@dataclass(slots=True)
class PartitionResult:
    """The result of a fetch for one partition, which the fetcher fills in while it reads."""

    index: int
    high_watermark: int = -1
    last_stable_offset: int = -1
    log_start_offset: int = -1
    aborted_transactions: tuple[AbortedTransaction, ...] | None = None
    """None unless the consumer reads with ``read_committed``."""
    error_code: ErrorCode = ErrorCode.none
    records: Buffer | RecordsParts = b""
    is_read_plan: bool = False
    diverging_epoch: DivergingEpoch | None = None


class PartitionEncoder:
    """Encodes the per-partition entries of a Fetch response, for one API version.

    For speed, ordinary entries are returned as ready-made bytes, which the response encoder accepts in place of a
    ``PartitionData`` object.
    """

    __slots__ = ("_after_offsets", "_can_pack", "_is_flexible", "_no_records")

    def __init__(self, version: int) -> None:
        self._can_pack = version >= _FIRST_VERSION_WITH_LOG_START
        self._is_flexible = version >= _FIRST_FLEXIBLE_VERSION
        null, empty = (b"\0", b"\1") if self._is_flexible else (_I32.pack(-1), _I32.pack(0))
        no_replica = _I32.pack(_NO_REPLICA) if version >= _FIRST_VERSION_WITH_PREFERRED_REPLICA else b""
        self._after_offsets = {False: null + no_replica, True: empty + no_replica}
        """The fields between the offsets and the records, by whether the consumer reads with ``read_committed``."""
        self._no_records = b"\1\0" if self._is_flexible else _I32.pack(0)
        """The last bytes of a partition without records, including its tagged fields."""

    def pack_caught_up(self, index: int, log: PartitionView, *, read_committed: bool) -> PartitionData | None:
        """Encode the Fetch response entry for a partition that has no new records for the consumer.

        This is a fast path. It returns None for Fetch versions below 5, for which the caller must use ``encode``.
        """
        if not self._can_pack:
            return None
        offsets = _OFFSETS.pack(index, 0, log.high_watermark, log.last_stable_offset, log.log_start_offset)
        return cast(PartitionData, Written(offsets + self._after_offsets[read_committed], b"", self._no_records))

    def encode(self, result: PartitionResult) -> PartitionData:
        is_special = result.error_code or result.aborted_transactions or result.is_read_plan or result.diverging_epoch
        if self._can_pack and not is_special:
            return cast(PartitionData, self._pack_plain(result))
        return PartitionData(
            partition_index=i32(result.index),
            error_code=result.error_code,
            high_watermark=i64(result.high_watermark),
            last_stable_offset=i64(result.last_stable_offset),
            log_start_offset=i64(result.log_start_offset),
            diverging_epoch=result.diverging_epoch or _NOT_DIVERGING,
            aborted_transactions=result.aborted_transactions,
            preferred_read_replica=broker_id(_READ_PLAN_REPLICA if result.is_read_plan else _NO_REPLICA),
            records=records(result.records),
        )

    def _pack_plain(self, result: PartitionResult) -> Written:
        offsets = result.high_watermark, result.last_stable_offset, result.log_start_offset
        start = bytearray(_OFFSETS.pack(result.index, 0, *offsets))
        start += self._after_offsets[result.aborted_transactions is not None]
        if self._is_flexible:
            append_uvarint(start, len(result.records) + 1)
        else:
            start += _I32.pack(len(result.records))
        return Written(start, result.records, b"\0" if self._is_flexible else b"")


@cache
def partition_encoder(version: int) -> PartitionEncoder:
    return PartitionEncoder(version)
