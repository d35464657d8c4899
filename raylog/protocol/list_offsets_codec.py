"""Encodes and decodes ListOffsets, versions 1 to 11, without an object for each partition.

A lag exporter names every partition in every request. A partition's *entry* has a fixed size, so a topic keeps its
entries encoded, and the gateway splits requests and merges responses by copying bytes. Requests that are malformed or
have tagged fields are left to the general codec. Tests compare the two.
"""

import struct
from collections.abc import Iterator
from functools import cache
from typing import Any, Final

from kio.schema.errors import ErrorCode

from raylog.model.errors import InvalidError
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.fetch_codec import FETCH_KEY, fetch_codec
from raylog.protocol.guard import MAX_ELEMENTS, MAX_RESPONSE_ELEMENTS
from raylog.protocol.kafka.records import ListOffsetsRequest, ListOffsetsResponse
from raylog.protocol.timeouts import DEFAULT_TIMEOUT_MS, leader_timeout_ms
from raylog.protocol.values import NO_THROTTLE, to_ms
from raylog.protocol.varints import append_uvarint, read_uvarint
from raylog.protocol.wire import RequestHead, read_request
from raylog.protocol.writer import Written

LIST_OFFSETS_KEY: Final = 2
STEP_PARTITIONS: Final = 2048
"""The number of partitions that a process handles before it lets other requests run."""

_ISOLATION_SINCE: Final = 2
_THROTTLE_SINCE: Final = 2
_EPOCHS_SINCE: Final = 4
_FLEXIBLE_SINCE: Final = 6
_TIMEOUT_SINCE: Final = 10
_READ_COMMITTED: Final = 1
_NAME_BYTES_MAX: Final = 32_767

_I16: Final = struct.Struct(">h")
_I32: Final = struct.Struct(">i")
_REQUEST_HEAD: Final = struct.Struct(">hhih")
_NO_REPLICA: Final = _I32.pack(-1)
_SHORT_LENGTHS: Final = [bytes([count + 1]) for count in range(0x7F)]
"""The lengths that take one byte in flexible versions."""


class TopicEntries:
    """Encoded entries of one topic's partitions, from a request or a response."""

    __slots__ = ("entries", "name")

    def __init__(self, name: str, entries: bytes) -> None:
        self.name = name
        self.entries = entries


class OffsetQueries:
    """A ListOffsets request. A topic with more than ``STEP_PARTITIONS`` entries is listed in several parts."""

    __slots__ = ("codec", "read_committed", "timeout_ms", "topics")

    def __init__(
        self, codec: ListOffsetsCodec, topics: list[TopicEntries], *, read_committed: bool, timeout_ms: int
    ) -> None:
        self.codec = codec
        self.topics = topics
        self.read_committed = read_committed
        self.timeout_ms = min(DEFAULT_TIMEOUT_MS, leader_timeout_ms(timeout_ms))
        """How long the gateway waits for a leader."""


class ListOffsetsCodec:
    """The encodings of one ListOffsets version."""

    def __init__(self, version: int) -> None:
        self.version = version
        self._has_epochs = version >= _EPOCHS_SINCE
        self._is_flexible = version >= _FLEXIBLE_SINCE
        self._no_tags = b"\0" if self._is_flexible else b""
        epoch, tags = "i" if self._has_epochs else "", "x" if self._is_flexible else ""
        self._query = struct.Struct(f">i{epoch}q{tags}")
        self._result = struct.Struct(f">ihqq{epoch}{tags}")
        self.query_bytes = self._query.size
        self.result_bytes = self._result.size

    def encode_query(self, partition: int, leader_epoch: int, timestamp: int) -> bytes:
        if self._has_epochs:
            return self._query.pack(partition, leader_epoch, timestamp)
        return self._query.pack(partition, timestamp)

    def decode_queries(self, topic: TopicEntries) -> list[tuple[int, int, int]]:
        """Return the partition, current leader epoch and timestamp of each entry of a request."""
        if self._has_epochs:
            return list(self._query.iter_unpack(topic.entries))
        return [(entry[0], -1, entry[1]) for entry in self._query.iter_unpack(topic.entries)]

    def encode_result(self, partition: int, timestamp_ms: int, offset: int, leader_epoch: int, code: int = 0) -> bytes:
        if self._has_epochs:
            return self._result.pack(partition, code, timestamp_ms, offset, leader_epoch)
        return self._result.pack(partition, code, timestamp_ms, offset)

    def encode_error(self, partition: int, code: ErrorCode) -> bytes:
        return self.encode_result(partition, -1, -1, -1, int(code))

    def decode_offsets(self, topic: TopicEntries) -> dict[int, int]:
        """Return the offsets in a response by partition, without the partitions that have an error."""
        return {entry[0]: entry[3] for entry in self._result.iter_unpack(topic.entries) if not entry[1]}

    def error_codes(self, topic: TopicEntries) -> list[ErrorCode]:
        """Return the distinct error codes of a topic in a response, except NONE."""
        entries, at = topic.entries, 4
        while at < len(entries):
            if entries[at] or entries[at + 1]:
                codes = {entry[1] for entry in self._result.iter_unpack(entries)}
                return [ErrorCode(code) for code in codes if code]
            at += self.result_bytes
        return []

    def queries_of(self, request: ListOffsetsRequest) -> OffsetQueries:
        """Convert a request that the general codec has decoded."""
        topics: list[TopicEntries] = []
        for topic in request.topics:
            entries = [
                self.encode_query(int(part.partition_index), int(part.current_leader_epoch), int(part.timestamp))
                for part in topic.partitions
            ]
            add_topic(topics, str(topic.name), b"".join(entries), self.query_bytes)
        read_committed = request.isolation_level == _READ_COMMITTED
        return OffsetQueries(self, topics, read_committed=read_committed, timeout_ms=to_ms(request.timeout))

    def decode_request(self, frame: Buffer, head: RequestHead) -> OffsetQueries:
        """Decode a client's or a gateway's request. Raises InvalidError."""
        reader = _Reader(bytes(frame), head.body_start + len(_NO_REPLICA), self._is_flexible)
        try:
            read_committed = self.version >= _ISOLATION_SINCE and reader.take(1)[0] == _READ_COMMITTED
            topics = reader.topics(self.query_bytes, MAX_ELEMENTS)
            timeout_ms: int = _I32.unpack(reader.take(4))[0] if self.version >= _TIMEOUT_SINCE else 0
            reader.expect_no_tags()
        except IndexError, ValueError:
            return self.queries_of(read_request(frame, head))
        return OffsetQueries(self, topics, read_committed=read_committed, timeout_ms=timeout_ms)

    def encode_request(
        self, queries: OffsetQueries, topics: list[TopicEntries], client_id: str, correlation_id: int
    ) -> list[Buffer]:
        """Encode a request for ``topics`` with the other fields of ``queries``, as buffers to send."""
        name = client_id.encode()
        head = _REQUEST_HEAD.pack(LIST_OFFSETS_KEY, self.version, correlation_id, len(name))
        parts = [head, name, self._no_tags, _NO_REPLICA]
        if self.version >= _ISOLATION_SINCE:
            parts.append(b"\1" if queries.read_committed else b"\0")
        parts.append(self._length(len(topics)))
        parts += [self._topic(topic, self.query_bytes) for topic in topics]
        if self.version >= _TIMEOUT_SINCE:
            parts.append(_I32.pack(queries.timeout_ms))
        parts.append(self._no_tags)
        frame = b"".join(parts)
        return [_I32.pack(len(frame)) + frame]

    def response(self, topics: list[TopicEntries]) -> ListOffsetsResponse:
        """Return a response whose topics the general codec accepts as ready-made bytes."""
        written: Any = tuple([Written(self._topic(topic, self.result_bytes), b"", b"") for topic in topics])
        return ListOffsetsResponse(throttle_time=NO_THROTTLE, topics=written)

    def decode_response(self, frame: Buffer) -> list[TopicEntries]:
        """Decode a leader's response. Raises InvalidError."""
        reader = _Reader(bytes(frame), _I32.size, self._is_flexible)
        try:
            reader.expect_no_tags()
            if self.version >= _THROTTLE_SINCE:
                reader.take(4)
            return reader.topics(self.result_bytes, MAX_RESPONSE_ELEMENTS)
        except (IndexError, ValueError) as error:
            raise InvalidError(f"A leader's ListOffsets response cannot be read: {error}.") from error

    def _topic(self, topic: TopicEntries, entry_bytes: int) -> bytes:
        name = topic.name.encode()
        name_length = self._length(len(name)) if self._is_flexible else _I16.pack(len(name))
        count = self._length(len(topic.entries) // entry_bytes)
        return b"".join([name_length, name, count, topic.entries, self._no_tags])

    def _length(self, count: int) -> bytes:
        if not self._is_flexible:
            return _I32.pack(count)
        if count < len(_SHORT_LENGTHS):
            return _SHORT_LENGTHS[count]
        encoded = bytearray()
        append_uvarint(encoded, count + 1)
        return bytes(encoded)


class _Reader:
    """Reads a message's fields in order. Raises IndexError or ValueError if it is malformed or has tagged fields."""

    def __init__(self, frame: bytes, at: int, is_flexible: bool) -> None:
        self._frame = frame
        self._at = at
        self._is_flexible = is_flexible

    def topics(self, entry_bytes: int, elements_max: int) -> list[TopicEntries]:
        topics: list[TopicEntries] = []
        topic_count = self._length(_I32, elements_max)
        elements_left = elements_max - topic_count
        for _ in range(topic_count):
            name = self.take(self._length(_I16, _NAME_BYTES_MAX)).decode()
            count = self._length(_I32, elements_left)
            elements_left -= count
            entries = self.take(count * entry_bytes)
            if self._is_flexible and entries[entry_bytes - 1 :: entry_bytes].count(0) != count:
                raise ValueError("a partition has tagged fields")
            self.expect_no_tags()
            add_topic(topics, name, entries, entry_bytes)
        return topics

    def take(self, size_bytes: int) -> bytes:
        start = self._at
        self._at += size_bytes
        if self._at > len(self._frame):
            raise IndexError("a field extends beyond the frame")
        return self._frame[start : self._at]

    def expect_no_tags(self) -> None:
        if self._is_flexible:
            if self._frame[self._at]:
                raise ValueError("it has tagged fields")
            self._at += 1

    def _length(self, plain: struct.Struct, length_max: int) -> int:
        if self._is_flexible:
            length, self._at = read_uvarint(self._frame, self._at)
            length -= 1
        else:
            length = plain.unpack(self.take(plain.size))[0]
        if not 0 <= length <= length_max:
            raise ValueError(f"the length {length} is out of range")
        return length


def add_topic(topics: list[TopicEntries], name: str, entries: bytes, entry_bytes: int) -> None:
    """Append a topic, in parts of at most ``STEP_PARTITIONS`` entries."""
    step_bytes = STEP_PARTITIONS * entry_bytes
    if len(entries) <= step_bytes:
        topics.append(TopicEntries(name, entries))
    else:
        topics.extend([TopicEntries(name, entries[at : at + step_bytes]) for at in range(0, len(entries), step_bytes)])


def in_steps(topics: list[TopicEntries], entry_bytes: int) -> Iterator[list[TopicEntries]]:
    """Group the topics into steps of about ``STEP_PARTITIONS`` entries, between which the caller can yield."""
    step: list[TopicEntries] = []
    count = 0
    for topic in topics:
        step.append(topic)
        count += 1 + len(topic.entries) // entry_bytes
        if count >= STEP_PARTITIONS:
            yield step
            step, count = [], 0
    if step:
        yield step


def read_any_request(frame: Buffer, head: RequestHead) -> Any:
    """Decode a request of a supported version as ``read_request`` does, but Fetch as ``RawFetch`` and ListOffsets
    as ``OffsetQueries``."""
    if head.api_key == FETCH_KEY:
        return fetch_codec(head.api_version).decode_request(frame, head.body_start)
    if head.api_key == LIST_OFFSETS_KEY:
        return list_offsets_codec(head.api_version).decode_request(frame, head)
    return read_request(frame, head)


@cache
def list_offsets_codec(version: int) -> ListOffsetsCodec:
    return ListOffsetsCodec(version)
