"""Encodes and decodes Fetch messages in versions 4 to 18, without a message object for each partition.

A Fetch may name a hundred thousand partitions, of which few differ from the previous request. A client's request is
therefore only split into its topics' bytes, which the gateway compares before it decodes any partition. Tests compare
this codec with the general one.
"""

import struct
from collections.abc import Iterable
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.model.errors import InvalidError
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.gather import BY_REFERENCE_BYTES, FrameBuffer, Part, RecordsParts
from raylog.protocol.guard import MAX_ELEMENTS
from raylog.protocol.kafka.records import AbortedTransaction, DivergingEpoch
from raylog.protocol.values import i32, i64, producer_id
from raylog.protocol.varints import append_uvarint, read_uvarint, uvarint

FETCH_KEY: Final = 1
SHARE_FETCH_KEY: Final = 78
TOPIC_IDS_SINCE: Final = 13
NO_SESSION: Final = 0
NEW_SESSION_EPOCH: Final = 0
FINAL_EPOCH: Final = -1
FIRST_EPOCH: Final = 1
EPOCH_MAX: Final = 2**31 - 1

_LOG_START_SINCE: Final = 5
_SESSIONS_SINCE: Final = 7
_LEADER_EPOCH_SINCE: Final = 9
_RACKS_SINCE: Final = 11
_FLEXIBLE_SINCE: Final = 12
_NO_REPLICA_ID_SINCE: Final = 15
_VERSION_MAX: Final = 18

_I16: Final = struct.Struct(">h")
_I32: Final = struct.Struct(">i")
_I64: Final = struct.Struct(">q")
_ERROR_AND_SESSION: Final = struct.Struct(">hi")
_REQUEST_HEAD: Final = struct.Struct(">hhih")
_LIMITS_AND_SESSION: Final = struct.Struct(">iiibii")
_FLEXIBLE_START: Final = struct.Struct(">ixihi")
"""A response in a flexible version, up to its topics."""
_TWO_BYTES: Final = struct.Struct("BB")
_WANTED: Final = struct.Struct(">iiqiqix")
"""A partition of a request in a flexible version."""
_OFFSETS: Final = struct.Struct(">ihqqq")
_OFFSETS_WITHOUT_START: Final = struct.Struct(">ihqq")
_ABORTED: Final = struct.Struct(">qq")
_EPOCH_END: Final = struct.Struct(">iq")
_ONE_BYTE_LENGTHS: Final = [bytes([count + 1]) for count in range(127)]
_FROM_BYTES: Final = int.from_bytes
_READ_COMMITTED: Final = 1
_MINUS_ONE: Final = _I32.pack(-1)
_ID_BYTES: Final = 16
_POLL_TAG: Final = 20_001
_POLL_TAGS_START: Final = b"\1" + uvarint(_POLL_TAG)
_SPARSE_TAG: Final = 20_000
_SPARSE_TAGS: Final = b"\1" + uvarint(_SPARSE_TAG) + b"\0"
_STRING_BYTES_MAX: Final = 32_767
_DIVERGING_TAG: Final = 0
_NO_ERROR: Final = ErrorCode.none
_READ_PLAN_REPLICA: Final = -2
"""The value of ``preferred_read_replica`` that accompanies a read plan in the records field."""

TopicKey = str | int | None
"""Identifies a topic as the request does: by name, or by topic id as an integer. An integer is used because hashing and
comparing a ``UUID`` runs Python code, which takes a microsecond. None is the all-zero id, which no topic has."""
PartitionKey = tuple[TopicKey, int]


class Position:
    """One partition's entry in a Fetch request. It is never changed."""

    __slots__ = (
        "current_leader_epoch",
        "fetch_offset",
        "last_fetched_epoch",
        "log_start_offset",
        "max_bytes",
        "partition",
        "topic",
    )

    def __init__(
        self,
        topic: TopicKey,
        partition: int,
        fetch_offset: int,
        max_bytes: int,
        current_leader_epoch: int = -1,
        last_fetched_epoch: int = -1,
        log_start_offset: int = -1,
    ) -> None:
        self.topic = topic
        self.partition = partition
        self.fetch_offset = fetch_offset
        self.max_bytes = max_bytes
        self.current_leader_epoch = current_leader_epoch
        self.last_fetched_epoch = last_fetched_epoch
        self.log_start_offset = log_start_offset
        """Only ``raylog.protocol.internal.reads`` uses this field. A client's value is not passed on."""

    @property
    def key(self) -> PartitionKey:
        return self.topic, self.partition


class RawFetch:
    """A Fetch request whose topics are encoded."""

    def __init__(self, max_wait_ms: int, min_bytes: int, max_bytes: int, *, read_committed: bool) -> None:
        self.max_wait_ms = max_wait_ms
        self.min_bytes = min_bytes
        self.max_bytes = max_bytes
        self.read_committed = read_committed
        self.session_id: int = NO_SESSION
        self.session_epoch: int = FINAL_EPOCH
        self.topics: list[bytes] = []
        """The elements of the request's list of topics, with all tagged fields removed. A topic may have several."""
        self.forgotten: list[PartitionKey] = []
        self.rack_id = ""
        self.poll = b""
        """A poll of a leader's feed (``raylog.protocol.internal.feed``)."""

    @property
    def is_full(self) -> bool:
        """Whether the request names all of its partitions, unlike an incremental one."""
        return self.session_epoch in (NEW_SESSION_EPOCH, FINAL_EPOCH)


class PartitionResult:
    """One partition's entry in a Fetch response."""

    __slots__ = (
        "aborted_transactions",
        "diverging_epoch",
        "error_code",
        "high_watermark",
        "index",
        "is_read_plan",
        "is_sparse",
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
        self.is_sparse = False
        """Set by a leader if some offsets of the batches may have no record. Clients are not told."""
        self.diverging_epoch: DivergingEpoch | None = None

    @property
    def has_error(self) -> bool:
        return self.error_code is not _NO_ERROR

    def end_offset(self, read_committed: bool) -> int:
        return self.last_stable_offset if read_committed else self.high_watermark

    def is_at_end(self, fetch_offset: int, read_committed: bool) -> bool:
        """Return whether a consumer at this offset has nothing to receive until the partition changes."""
        if self.has_error or self.diverging_epoch is not None:
            return False
        return self.end_offset(read_committed) <= fetch_offset <= self.high_watermark

    def with_records(self, parts: Buffer | RecordsParts) -> PartitionResult:
        """Return a copy that has other records."""
        copy = PartitionResult(
            self.index,
            self.high_watermark,
            self.last_stable_offset,
            self.log_start_offset,
            self.aborted_transactions,
            self.error_code,
        )
        copy.records, copy.diverging_epoch, copy.is_sparse = parts, self.diverging_epoch, self.is_sparse
        return copy


class FetchResults:
    """A Fetch response that a leader is about to send."""

    def __init__(self) -> None:
        self.topics: list[tuple[TopicKey, list[PartitionResult]]] = []
        self.has_records = False

    def add(self, topic: TopicKey, result: PartitionResult) -> None:
        if not self.topics or self.topics[-1][0] != topic:
            self.topics.append((topic, []))
        self.topics[-1][1].append(result)
        if not result.is_read_plan and len(result.records):
            self.has_records = True


class FetchCodec:
    """The encodings of one Fetch version."""

    def __init__(self, version: int) -> None:
        self._version = version
        self._is_flexible = version >= _FLEXIBLE_SINCE
        self._no_tags = b"\0" if self._is_flexible else b""
        no_replica = _MINUS_ONE if version >= _RACKS_SINCE else b""
        self._uncommitted = (b"\0" if self._is_flexible else _MINUS_ONE) + no_replica
        self._committed = self._length(0) + no_replica
        """This and ``_uncommitted`` are the usual fields between a partition's offsets and its records."""
        self.topic_end = self._no_tags
        self.position_bytes = _WANTED.size
        """The size of one partition in a request."""
        if not self._is_flexible:
            self.position_bytes = 16 + 8 * (version >= _LOG_START_SINCE) + 4 * (version >= _LEADER_EPOCH_SINCE)

    # Requests

    def decode_request(self, frame: Buffer, body_start: int) -> RawFetch:
        """Split a request into its topics. Raises InvalidError."""
        try:
            return self._split(frame if isinstance(frame, bytes) else bytes(frame), body_start)
        except (struct.error, IndexError, ValueError) as error:
            raise InvalidError(f"The FetchRequest cannot be read: {error}.") from error

    def decode_topic(self, topic: bytes) -> tuple[TopicKey, int]:
        """Return the name or id in one of ``RawFetch.topics``, and where its partitions start. Raises InvalidError."""
        reader = _Reader(topic, is_flexible=self._is_flexible)
        try:
            key = self._topic_key(reader)
        except UnicodeDecodeError as error:
            raise InvalidError("A topic name in the FetchRequest is not UTF-8.") from error
        reader.length()
        return key, reader.at

    def decode_position(self, topic: TopicKey, raw: bytes) -> Position:
        if self._is_flexible:
            values = _WANTED.unpack(raw)
            return Position(topic, values[0], values[2], values[5], values[1], values[3], values[4])
        has_epoch = self._version >= _LEADER_EPOCH_SINCE
        offset = _I64.unpack_from(raw, 8 if has_epoch else 4)[0]
        epoch = int32_at(raw, 4) if has_epoch else -1
        log_start = _I64.unpack_from(raw, len(raw) - 12)[0] if self._version >= _LOG_START_SINCE else -1
        return Position(topic, int32_at(raw, 0), offset, int32_at(raw, len(raw) - 4), epoch, -1, log_start)

    def decode_positions(self, request: RawFetch) -> list[Position]:
        """Decode all partitions of a request, in order. Raises InvalidError."""
        positions, size = [], self.position_bytes
        for raw in request.topics:
            topic, at = self.decode_topic(raw)
            while at + size <= len(raw):
                positions.append(self.decode_position(topic, raw[at : at + size]))
                at += size
        return positions

    def encode_topics(self, positions: Iterable[Position]) -> list[bytes]:
        """Encode partitions for ``RawFetch.topics`` in a flexible version."""
        return self._grouped([(each.topic, _packed(each)) for each in positions])

    def encode_request(self, request: RawFetch, client_id: str, correlation_id: int) -> list[Buffer]:
        """Encode a request in a flexible version, as buffers to send."""
        assert self._is_flexible, self._version
        name = client_id.encode()
        frame = b"".join(
            [
                _REQUEST_HEAD.pack(FETCH_KEY, self._version, correlation_id, len(name)) + name + self._no_tags,
                _MINUS_ONE if self._version < _NO_REPLICA_ID_SINCE else b"",
                _LIMITS_AND_SESSION.pack(
                    request.max_wait_ms,
                    request.min_bytes,
                    request.max_bytes,
                    request.read_committed,
                    request.session_id,
                    request.session_epoch,
                ),
                self._length(len(request.topics)),
                b"".join(request.topics),
                self._length(0),  # no forgotten topics
                self._string(request.rack_id)
                + (_POLL_TAGS_START + uvarint(len(request.poll)) + request.poll if request.poll else self._no_tags),
            ]
        )
        return [_I32.pack(len(frame)) + frame]

    def _grouped(self, partitions: list[tuple[TopicKey, bytes]]) -> list[bytes]:
        topics: list[bytes] = []
        own: list[bytes] = []
        for number, (topic, encoded) in enumerate(partitions):
            own.append(encoded)
            if number + 1 == len(partitions) or partitions[number + 1][0] != topic:
                topics.append(self.topic_start(topic, len(own)) + b"".join(own) + self._no_tags)
                own = []
        return topics

    def _split(self, frame: bytes, body_start: int) -> RawFetch:
        reader = _Reader(frame, is_flexible=self._is_flexible)
        reader.at = body_start + (4 if self._version < _NO_REPLICA_ID_SINCE else 0)
        at = reader.skip(13)
        max_wait_ms, min_bytes, max_bytes = int32_at(frame, at), int32_at(frame, at + 4), int32_at(frame, at + 8)
        request = RawFetch(max_wait_ms, min_bytes, max_bytes, read_committed=frame[at + 12] == _READ_COMMITTED)
        if self._version >= _SESSIONS_SINCE:
            at = reader.skip(8)
            request.session_id, request.session_epoch = int32_at(frame, at), int32_at(frame, at + 4)
        for _ in range(reader.count()):
            request.topics.append(self._raw_topic(frame, reader))
        for _ in range(reader.count() if self._version >= _SESSIONS_SINCE else 0):
            topic = self._topic_key(reader)
            request.forgotten += [(topic, int32_at(frame, reader.skip(4))) for _ in range(reader.count())]
            reader.skip_tags()
        if self._version >= _RACKS_SINCE:
            request.rack_id = reader.string()
        for _ in range(reader.tag_count()):
            tag, value = reader.tagged()
            if tag == _POLL_TAG:
                request.poll = bytes(value)
        return request

    def _raw_topic(self, frame: bytes, reader: _Reader) -> bytes:
        start, size = reader.at, self.position_bytes
        reader.skip(_ID_BYTES if self._version >= TOPIC_IDS_SINCE else reader.string_length())
        count = reader.count()
        first = reader.skip(count * size)
        end = reader.at
        if self._is_flexible and frame[first + size - 1 : end : size].strip(self._no_tags):
            reader.at = first
            parts = [frame[start:first]]
            for _ in range(count):
                parts.append(reader.field(size - 1) + self._no_tags)
                reader.skip_tags()
            reader.skip_tags()
            return b"".join(parts) + self._no_tags
        reader.skip_tags()
        return frame[start : reader.at] if reader.at <= end + 1 else frame[start:end] + self._no_tags

    # Responses

    def response_start(
        self, correlation_id: int, throttle_ms: int, error: ErrorCode, session_id: int, topics: int
    ) -> bytes:
        """Encode a response up to its first topic, without the size prefix. It ends like a topic."""
        if self._is_flexible:
            return _FLEXIBLE_START.pack(correlation_id, throttle_ms, error, session_id) + self._length(topics)
        session = _ERROR_AND_SESSION.pack(error, session_id) if self._version >= _SESSIONS_SINCE else b""
        return _I32.pack(correlation_id) + _I32.pack(throttle_ms) + session + self._length(topics)

    def topic_start(self, topic: TopicKey, partitions: int) -> bytes:
        name = self._string(topic) if isinstance(topic, str) else (topic or 0).to_bytes(_ID_BYTES, "big")
        return name + self._length(partitions)

    def before_records(self, result: PartitionResult, code: int = 0) -> bytes:
        """Encode a partition of a response up to its records, with the error ``code`` that the receiver expects."""
        if self._version >= _LOG_START_SINCE:
            start = _OFFSETS.pack(
                result.index, code, result.high_watermark, result.last_stable_offset, result.log_start_offset
            )
        else:
            start = _OFFSETS_WITHOUT_START.pack(result.index, code, result.high_watermark, result.last_stable_offset)
        return start + self._after_offsets(result) + self._length(len(result.records))

    def after_records(self, result: PartitionResult) -> bytes:
        diverging = result.diverging_epoch
        if diverging is None or not self._is_flexible:
            return self._no_tags
        value = _EPOCH_END.pack(diverging.epoch, diverging.end_offset) + self._no_tags
        return bytes([1, _DIVERGING_TAG, len(value)]) + value

    def encode_response(self, correlation_id: int, response: FetchResults) -> list[Part]:
        """Encode a leader's response as buffers to send, without copying large records."""
        buffer = FrameBuffer()
        buffer.write(self.response_start(correlation_id, 0, _NO_ERROR, NO_SESSION, len(response.topics)))
        for topic, results in response.topics:
            buffer.write(self.topic_start(topic, len(results)))
            for result in results:
                buffer.write(self.before_records(result, int(result.error_code) if result.has_error else 0))
                buffer.write(result.records)
                buffer.write(_SPARSE_TAGS if result.is_sparse and self._is_flexible else self.after_records(result))
            buffer.write(self._no_tags)
        buffer.write(self._no_tags)
        return buffer.finish()

    def decode_response(self, frame: Buffer) -> dict[PartitionKey, PartitionResult]:
        """Decode a leader's response without copying large records. Raises InvalidError."""
        try:
            return self._decoded(frame)
        except (struct.error, IndexError, ValueError) as error:
            raise InvalidError(f"A leader's Fetch response cannot be read: {error}.") from error

    def _length(self, count: int) -> bytes:
        """Encode the length of an array or of records."""
        if not self._is_flexible:
            return _I32.pack(count)
        if count < len(_ONE_BYTE_LENGTHS):
            return _ONE_BYTE_LENGTHS[count]
        if count < 0x3FFF:
            return _TWO_BYTES.pack((count + 1) & 0x7F | 0x80, (count + 1) >> 7)
        encoded = bytearray()
        append_uvarint(encoded, count + 1)
        return bytes(encoded)

    def _string(self, text: str) -> bytes:
        encoded = text.encode()
        return (self._length(len(encoded)) if self._is_flexible else _I16.pack(len(encoded))) + encoded

    def _topic_key(self, reader: _Reader) -> TopicKey:
        if self._version < TOPIC_IDS_SINCE:
            return reader.string()
        return _FROM_BYTES(reader.field(_ID_BYTES), "big") or None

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
        reader.skip(10 if self._version >= _SESSIONS_SINCE else 4)  # the throttle time, error code and session id
        results: dict[PartitionKey, PartitionResult] = {}
        for _ in range(reader.length()):
            key = self._topic_key(reader)
            for _ in range(reader.length()):
                result = self._partition(reader)
                results[key, result.index] = result
            reader.skip_tags()
        reader.skip_tags()
        return results

    def _partition(self, reader: _Reader) -> PartitionResult:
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
            result.records = reader.field(size_bytes) if size_bytes < BY_REFERENCE_BYTES else reader.take(size_bytes)
        for _ in range(reader.tag_count()):
            tag, value = reader.tagged()
            if tag == _DIVERGING_TAG:
                epoch, end_offset = _EPOCH_END.unpack_from(value)
                result.diverging_epoch = DivergingEpoch(epoch=i32(epoch), end_offset=i64(end_offset))
            elif tag == _SPARSE_TAG:
                result.is_sparse = True
        return result


class _Reader:
    """Reads the fields of a message in order. Raises IndexError, ValueError or struct.error if it is malformed."""

    def __init__(self, frame: Buffer, *, is_flexible: bool) -> None:
        self.frame = frame
        self.at = 0
        self._is_flexible = is_flexible
        self._size_bytes = len(frame)
        self._elements_left: int = MAX_ELEMENTS

    def length(self) -> int:
        """Read the length of an array or of records, which is -1 for null."""
        if self._is_flexible:
            return self._uvarint() - 1
        self.at += 4
        length: int = _I32.unpack_from(self.frame, self.at - 4)[0]
        return length

    def count(self) -> int:
        """Read the length of an array in a request."""
        return self._counted(self.length())

    def _counted(self, count: int) -> int:
        if not 0 <= count <= self._elements_left:
            raise ValueError(f"an array is null, or there are more than {MAX_ELEMENTS} array elements")
        self._elements_left -= count
        return count

    def skip(self, size_bytes: int) -> int:
        """Move past a field, and return its position."""
        start, self.at = self.at, self.at + size_bytes
        if not start <= self.at <= self._size_bytes:
            raise IndexError("a field is null, or extends beyond the frame")
        return start

    def field(self, size_bytes: int) -> bytes:
        """Read a short field, for which a copy is cheaper than a view."""
        start, frame = self.skip(size_bytes), self.frame
        return frame[start : self.at] if isinstance(frame, bytes) else bytes(frame[start : self.at])

    def take(self, size_bytes: int) -> memoryview:
        start = self.skip(size_bytes)
        return memoryview(self.frame)[start : self.at]

    def string_length(self) -> int:
        length: int = self.length() if self._is_flexible else _I16.unpack_from(self.frame, self.skip(2))[0]
        if length > _STRING_BYTES_MAX:
            raise ValueError(f"a name has {length} bytes, and at most {_STRING_BYTES_MAX} are allowed")
        return length

    def string(self) -> str:
        return self.field(self.string_length()).decode()

    def aborted(self) -> AbortedTransaction:
        producer, first_offset = _ABORTED.unpack(self.take(16))
        self.skip_tags()
        return AbortedTransaction(producer_id=producer_id(producer), first_offset=i64(first_offset))

    def tag_count(self) -> int:
        return self._counted(self._uvarint()) if self._is_flexible else 0

    def tagged(self) -> tuple[int, memoryview]:
        tag = self._uvarint()
        return tag, self.take(self._uvarint())

    def skip_tags(self) -> None:
        for _ in range(self.tag_count()):
            self.tagged()

    def _uvarint(self) -> int:
        frame = self.frame
        if isinstance(frame, bytes) and (value := frame[self.at]) < 0x80:
            self.at += 1
            return value
        value, self.at = read_uvarint(frame, self.at)
        return value


def int32_at(data: bytes, at: int) -> int:
    """Read a signed integer. When compiled, this is several times faster than ``struct``."""
    return ((data[at] ^ 0x80) - 0x80) * 0x1000000 + (data[at + 1] << 16 | data[at + 2] << 8 | data[at + 3])


def _packed(at: Position) -> bytes:
    return _WANTED.pack(at.partition, at.current_leader_epoch, at.fetch_offset, at.last_fetched_epoch, -1, at.max_bytes)


_CODECS: Final = [FetchCodec(version) for version in range(_VERSION_MAX + 1)]


def fetch_codec(version: int) -> FetchCodec:
    return _CODECS[version]
