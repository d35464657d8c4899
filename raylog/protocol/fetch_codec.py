"""Encodes and decodes the Fetch messages between gateways and leader processes, for versions 4 to 18.

A Fetch names all of a consumer's partitions, and its response has an entry for each, although most have no new records.
The general codec would build a message object per partition at every hop. This one packs the entries directly, in a
tenth of the time. Tests compare the two.
"""

import struct
from collections.abc import Sequence
from functools import cache
from typing import Any, Final
from uuid import UUID

from kio.schema.errors import ErrorCode

from raylog.model.errors import InvalidError
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.gather import RecordsParts
from raylog.protocol.kafka.records import AbortedTransaction, DivergingEpoch, FetchPartition, FetchTopic, PartitionData
from raylog.protocol.values import broker_id, i32, i64, producer_id, records
from raylog.protocol.varints import append_uvarint, read_uvarint
from raylog.protocol.writer import Written

FETCH_KEY: Final = 1

_LOG_START_SINCE: Final = 5
_SESSIONS_SINCE: Final = 7
_LEADER_EPOCH_SINCE: Final = 9
_RACKS_SINCE: Final = 11
_FLEXIBLE_SINCE: Final = 12
_TOPIC_IDS_SINCE: Final = 13
_NO_REPLICA_ID_SINCE: Final = 15

_I16: Final = struct.Struct(">h")
_I32: Final = struct.Struct(">i")
_I64: Final = struct.Struct(">q")
_REQUEST_HEAD: Final = struct.Struct(">hhih")
_LIMITS: Final = struct.Struct(">iiib")
_WANTED: Final = struct.Struct(">iiqiqix")
"""A partition of a request in a flexible version."""
_OFFSETS: Final = struct.Struct(">ihqqq")
_OFFSETS_WITHOUT_START: Final = struct.Struct(">ihqq")
_ABORTED: Final = struct.Struct(">qq")
_EPOCH_END: Final = struct.Struct(">iq")
_NO_SESSION: Final = struct.pack(">ii", 0, -1)
_MINUS_ONE: Final = _I32.pack(-1)
_ID_BYTES: Final = 16
_DIVERGING_TAG: Final = 0
_NO_ERROR: Final = ErrorCode.none
_NO_REPLICA: Final = -1
_READ_PLAN_REPLICA: Final = -2
"""The value of ``preferred_read_replica`` that accompanies a read plan in the records field."""

TopicKey = str | int | None
"""Identifies a topic as the request does: by name, or by topic id as an integer. An integer is used because hashing and
comparing a ``UUID`` runs Python code, which takes a microsecond. None is the all-zero id, which no topic has."""
PartitionKey = tuple[TopicKey, int]


class PartitionResult:
    """One partition's entry in a Fetch response."""

    __slots__ = (
        "aborted_transactions",
        "diverging_epoch",
        "error_code",
        "high_watermark",
        "index",
        "is_read_plan",
        "last_stable_offset",
        "log_start_offset",
        "records",
    )

    def __init__(
        self,
        index: int,
        high_watermark: int = -1,
        last_stable_offset: int = -1,
        log_start_offset: int = -1,
        aborted_transactions: tuple[AbortedTransaction, ...] | None = None,
        error_code: ErrorCode = _NO_ERROR,
    ) -> None:
        self.index = index
        self.high_watermark = high_watermark
        self.last_stable_offset = last_stable_offset
        self.log_start_offset = log_start_offset
        self.aborted_transactions = aborted_transactions
        """None unless the consumer reads with ``read_committed``."""
        self.error_code = error_code
        self.records: Buffer | RecordsParts = b""
        self.is_read_plan = False
        """Set by a leader whose ``records`` are a read plan."""
        self.diverging_epoch: DivergingEpoch | None = None

    @property
    def has_error(self) -> bool:
        return self.error_code is not _NO_ERROR

    def with_records(self, parts: Buffer | RecordsParts) -> "PartitionResult":
        """Return a copy that has other records."""
        copy = PartitionResult(
            self.index,
            self.high_watermark,
            self.last_stable_offset,
            self.log_start_offset,
            self.aborted_transactions,
            self.error_code,
        )
        copy.records, copy.diverging_epoch = parts, self.diverging_epoch
        return copy


class FetchCodec:
    """The encodings of one Fetch version."""

    def __init__(self, version: int) -> None:
        self._version = version
        self._is_flexible = version >= _FLEXIBLE_SINCE
        self._no_tags = b"\0" if self._is_flexible else b""
        self._no_records = self._length(0) + self._no_tags
        """The last bytes of a partition without records."""
        no_replica = _MINUS_ONE if version >= _RACKS_SINCE else b""
        self._uncommitted = (b"\0" if self._is_flexible else _MINUS_ONE) + no_replica
        self._committed = self._length(0) + no_replica
        """This and ``_uncommitted`` are the usual fields between a partition's offsets and its records."""

    def encode_request(
        self,
        pairs: Sequence[tuple[FetchTopic, FetchPartition]],
        correlation_id: int,
        *,
        client_id: str,
        max_wait_ms: int,
        min_bytes: int,
        max_bytes: int,
        isolation_level: int,
    ) -> list[Buffer]:
        """Encode a consumer's request without a fetch session, as buffers to send."""
        version, name = self._version, client_id.encode()
        parts = [_REQUEST_HEAD.pack(FETCH_KEY, version, correlation_id, len(name)), name, self._no_tags]
        if version < _NO_REPLICA_ID_SINCE:
            parts.append(_MINUS_ONE)
        parts.append(_LIMITS.pack(max_wait_ms, min_bytes, max_bytes, isolation_level))
        if version >= _SESSIONS_SINCE:
            parts.append(_NO_SESSION)
        topics: list[tuple[FetchTopic, list[bytes]]] = []
        for topic, partition in pairs:
            if not topics or topics[-1][0] is not topic:
                topics.append((topic, []))
            topics[-1][1].append(self._wanted(partition))
        parts.append(self._length(len(topics)))
        for topic, wanted in topics:
            parts += [self._topic(topic), self._length(len(wanted)), b"".join(wanted), self._no_tags]
        if version >= _SESSIONS_SINCE:
            parts.append(self._length(0))  # no forgotten topics
        if version >= _RACKS_SINCE:
            parts.append(self._string(""))
        parts.append(self._no_tags)
        frame = b"".join(parts)
        return [_I32.pack(len(frame)) + frame]

    def encode_partition(self, result: PartitionResult) -> Any:
        """Return a partition's entry for a ``FetchResponse``. The general codec accepts the usual entry as ready-made
        bytes. One with an error stays a ``PartitionData``, so that the gateway can find and translate the code."""
        if result.has_error or result.diverging_epoch is not None or self._version < _LOG_START_SINCE:
            return _as_message(result)
        start = _OFFSETS.pack(
            result.index, 0, result.high_watermark, result.last_stable_offset, result.log_start_offset
        ) + self._after_offsets(result)
        size_bytes = len(result.records)
        if not size_bytes:
            return Written(start, b"", self._no_records)
        return Written(start + self._length(size_bytes), result.records, self._no_tags)

    def decode_response(self, frame: Buffer) -> dict[PartitionKey, PartitionResult]:
        """Decode a leader's response without copying its records. Raises InvalidError."""
        try:
            return self._decoded(frame)
        except (struct.error, IndexError, ValueError) as error:
            raise InvalidError(f"A leader's Fetch response cannot be read: {error}.") from error

    def _length(self, count: int) -> bytes:
        """Encode the length of an array or of records."""
        if not self._is_flexible:
            return _I32.pack(count)
        encoded = bytearray()
        append_uvarint(encoded, count + 1)
        return bytes(encoded)

    def _string(self, text: str) -> bytes:
        encoded = text.encode()
        return (self._length(len(encoded)) if self._is_flexible else _I16.pack(len(encoded))) + encoded

    def _topic(self, topic: FetchTopic) -> bytes:
        if self._version < _TOPIC_IDS_SINCE:
            return self._string(topic.topic or "")
        topic_id: UUID | None = topic.topic_id
        return bytes(_ID_BYTES) if topic_id is None else topic_id.bytes

    def _wanted(self, part: FetchPartition) -> bytes:
        if self._is_flexible:
            return _WANTED.pack(
                part.partition,
                part.current_leader_epoch,
                part.fetch_offset,
                part.last_fetched_epoch,
                part.log_start_offset,
                part.partition_max_bytes,
            )
        return b"".join(
            (
                _I32.pack(part.partition),
                _I32.pack(part.current_leader_epoch) if self._version >= _LEADER_EPOCH_SINCE else b"",
                _I64.pack(part.fetch_offset),
                _I64.pack(part.log_start_offset) if self._version >= _LOG_START_SINCE else b"",
                _I32.pack(part.partition_max_bytes),
            )
        )

    def _after_offsets(self, result: PartitionResult) -> bytes:
        aborted = result.aborted_transactions
        usual = self._uncommitted if aborted is None else self._committed
        if aborted:
            entries = [_ABORTED.pack(each.producer_id, each.first_offset) + self._no_tags for each in aborted]
            usual = self._length(len(entries)) + b"".join(entries) + usual[len(self._length(0)) :]
        if result.is_read_plan and self._version >= _RACKS_SINCE:
            return usual[: -_I32.size] + _I32.pack(_READ_PLAN_REPLICA)
        return usual

    def _decoded(self, frame: Buffer) -> dict[PartitionKey, PartitionResult]:
        reader = _Reader(frame, is_flexible=self._is_flexible)
        reader.at = 4  # after the correlation id
        reader.skip_tags()
        reader.at += 10 if self._version >= _SESSIONS_SINCE else 4  # the throttle time, error code and session id
        results: dict[PartitionKey, PartitionResult] = {}
        for _ in range(reader.length()):
            key: TopicKey
            if self._version >= _TOPIC_IDS_SINCE:
                key = int.from_bytes(reader.take(_ID_BYTES), "big") or None
            else:
                key = reader.string()
            for _ in range(reader.length()):
                result = self._partition(reader)
                results[key, result.index] = result
            reader.skip_tags()
        reader.skip_tags()
        return results

    def _partition(self, reader: "_Reader") -> PartitionResult:
        if self._version >= _LOG_START_SINCE:
            offsets = _OFFSETS.unpack_from(reader.frame, reader.at)
            result = PartitionResult(offsets[0], offsets[2], offsets[3], offsets[4])
            reader.at += 30
        else:
            offsets = _OFFSETS_WITHOUT_START.unpack_from(reader.frame, reader.at)
            result = PartitionResult(offsets[0], offsets[2], offsets[3])
            reader.at += 22
        if offsets[1]:
            result.error_code = ErrorCode(offsets[1])
        if (count := reader.length()) >= 0:
            result.aborted_transactions = tuple([reader.aborted() for _ in range(count)]) if count else ()
        if self._version >= _RACKS_SINCE:
            reader.at += 4  # the preferred read replica
        if (size_bytes := reader.length()) > 0:
            result.records = reader.take(size_bytes)
        for _ in range(reader.tag_count()):
            tag, value = reader.tagged()
            if tag == _DIVERGING_TAG:
                epoch, end_offset = _EPOCH_END.unpack_from(value)
                result.diverging_epoch = DivergingEpoch(epoch=i32(epoch), end_offset=i64(end_offset))
        return result


class _Reader:
    """Reads the fields of a response in order. Raises IndexError or struct.error if it is truncated."""

    def __init__(self, frame: Buffer, *, is_flexible: bool) -> None:
        self.frame = frame
        self.at = 0
        self._is_flexible = is_flexible

    def length(self) -> int:
        """Read the length of an array or of records, which is -1 for null."""
        if self._is_flexible:
            return self._uvarint() - 1
        self.at += 4
        length: int = _I32.unpack_from(self.frame, self.at - 4)[0]
        return length

    def take(self, size_bytes: int) -> memoryview:
        start, self.at = self.at, self.at + size_bytes
        if not start <= self.at <= len(self.frame):
            raise IndexError("a field extends beyond the frame")
        return memoryview(self.frame)[start : self.at]

    def string(self) -> str:
        return str(self.take(self.length() if self._is_flexible else _I16.unpack(self.take(2))[0]), "utf-8")

    def aborted(self) -> AbortedTransaction:
        producer, first_offset = _ABORTED.unpack(self.take(16))
        self.skip_tags()
        return AbortedTransaction(producer_id=producer_id(producer), first_offset=i64(first_offset))

    def tag_count(self) -> int:
        return self._uvarint() if self._is_flexible else 0

    def tagged(self) -> tuple[int, memoryview]:
        tag = self._uvarint()
        return tag, self.take(self._uvarint())

    def skip_tags(self) -> None:
        for _ in range(self.tag_count()):
            self.tagged()

    def _uvarint(self) -> int:
        value, self.at = read_uvarint(self.frame, self.at)
        return value


def _as_message(result: PartitionResult) -> PartitionData:
    return PartitionData(
        partition_index=i32(result.index),
        error_code=result.error_code,
        high_watermark=i64(result.high_watermark),
        last_stable_offset=i64(result.last_stable_offset),
        log_start_offset=i64(result.log_start_offset),
        diverging_epoch=result.diverging_epoch or DivergingEpoch(),
        aborted_transactions=result.aborted_transactions,
        preferred_read_replica=broker_id(_READ_PLAN_REPLICA if result.is_read_plan else _NO_REPLICA),
        records=records(result.records),
    )


@cache
def fetch_codec(version: int) -> FetchCodec:
    return FetchCodec(version)
