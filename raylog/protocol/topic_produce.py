"""A fast path for decoding single-topic Produce requests, which recognises them by their leading bytes.

A producer's requests for a topic all start with the same bytes, apart from the correlation id: the version, client id,
acks, timeout and topic. A message is parsed front to back, so this prefix determines everything except the partitions
and their batches. The first such request is decoded with its schema, and its prefix is cached as a *shape*. Later
requests with that prefix are found in a dictionary, and only their partitions are parsed. This takes a sixth of the
time, and copies no records.

All other requests (several topics, tagged fields, acks=0, transactions) go through the general codec, which copies the
records unless the request is large.
"""

import struct
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from raylog.model.errors import InvalidError
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.kafka.records import topic_key
from raylog.protocol.values import to_ms
from raylog.protocol.varints import read_uvarint
from raylog.protocol.wire import RequestHead

PRODUCE: Final = 0
FIRST_VERSION_WITH_TOPIC_IDS: Final = 13
"""The first Produce version that identifies topics by id (KIP-516)."""
_FIRST_FLEXIBLE_VERSION: Final = 9
_KEY_AND_VERSION: Final = 4
_AFTER_CORRELATION_ID: Final = 8
_NO_TAGS: Final = bytes(2)
"""The last bytes in a flexible version: the empty tagged fields of the topic and the request."""
_COMPACT_START_BYTES: Final = 1 + 2 + 4 + 1
"""The size of a null transactional id, acks, the timeout and the topic count in a flexible version."""
_TOPIC_ID_BYTES: Final = 16
_LEGACY_START_BYTES: Final = 2 + 2 + 4 + 4 + 2
"""The size of a null transactional id, acks, the timeout, the topic count and the topic name's length field in a
non-flexible version."""
_I32: Final = struct.Struct(">i")
_INDEX_AND_SIZE: Final = struct.Struct(">ii")
_SHAPES_MAX: Final = 20_000
_LENGTHS_MAX: Final = 4
"""The maximum number of prefix lengths tried per connection. The length varies with the topic name."""
_PARTS_MAX: Final = 1000
"""The maximum number of partitions on the fast path. Each becomes an object that takes more memory than its bytes."""


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class ProduceShape:
    """The decoded fields that precede the partition data in a single-topic Produce request. A producer repeats them in
    every request, so they are decoded once and cached."""

    api_version: int
    client_id: str | None
    body_start: int
    acks: int
    timeout_s: float
    topic: Any
    """The topic's name as a str or, from version 13 on, its id as a UUID."""
    has_topic_id: bool
    is_flexible: bool


class ProducePart:
    """One partition's data in a Produce request that was decoded on the fast path. Its fields match those of Kafka's
    ``PartitionProduceData``."""

    __slots__ = ("index", "records")

    def __init__(self, index: int, records: memoryview) -> None:
        self.index = index
        self.records = records


class TopicProduce:
    """A single-topic Produce request with acks=1 or all, decoded on the fast path. It is a lightweight substitute for
    ``ProduceRequest``."""

    __slots__ = ("head", "parts", "shape")

    def __init__(self, shape: ProduceShape, head: RequestHead, parts: Sequence[ProducePart]) -> None:
        self.shape = shape
        self.head = head
        self.parts = parts
        """The request's partitions. There is at least one, and each has records."""

    @property
    def topics(self) -> tuple[ProduceShape]:
        """The request's topics. There is always exactly one, whose ``topic`` attribute holds its name or id."""
        return (self.shape,)


class ProduceShapes:
    """A bounded cache of decoded Produce request prefixes (everything before the partitions), shared by all connections
    of a process. It is emptied when full."""

    __slots__ = ("_shapes_max", "known")

    def __init__(self, shapes_max: int = _SHAPES_MAX) -> None:
        self.known: dict[bytes, ProduceShape] = {}
        self._shapes_max = shapes_max

    def add(self, start: bytes, shape: ProduceShape) -> None:
        if len(self.known) >= self._shapes_max:
            self.known.clear()
        self.known[start] = shape


class ProduceRecogniser:
    """Decodes one connection's Produce requests quickly, by matching their leading bytes against those of earlier
    requests. It remembers which prefix lengths to try for this connection."""

    __slots__ = ("_lengths", "_shapes")

    def __init__(self, shapes: ProduceShapes) -> None:
        self._shapes = shapes
        self._lengths: tuple[int, ...] = ()

    def recognise(self, frame: Buffer) -> TopicProduce | None:
        """Decode a Produce request on the fast path if its leading bytes match a cached prefix. Otherwise return None,
        so that the caller uses the general codec. This never raises."""
        start = frame if type(frame) is bytes else bytes(frame[: max(self._lengths, default=0)])
        for length in self._lengths:
            shape = self._shapes.known.get(start[:_KEY_AND_VERSION] + start[_AFTER_CORRELATION_ID:length])
            if shape is not None:
                break
        else:
            return None
        try:
            parts = _compact_parts(frame, length) if shape.is_flexible else _legacy_parts(frame, length)
        except IndexError, struct.error, InvalidError:
            return None
        if parts is None:
            return None
        correlation_id = _I32.unpack_from(frame, _KEY_AND_VERSION)[0]
        head = RequestHead(PRODUCE, shape.api_version, correlation_id, shape.client_id, shape.body_start)
        return TopicProduce(shape, head, parts)

    def learn(self, frame: Buffer, head: RequestHead, request: Any) -> None:
        """Cache the prefix of a fully decoded Produce request, so that later requests with the same prefix take the
        fast path. Ignore requests that do not qualify for that path."""
        if head.api_key != PRODUCE or not _qualifies_for_fast_path(request):
            return
        topic = request.topic_data[0]
        is_flexible = head.api_version >= _FIRST_FLEXIBLE_VERSION
        has_topic_id = head.api_version >= FIRST_VERSION_WITH_TOPIC_IDS
        length = head.body_start + _bytes_before_parts(topic, is_flexible, has_topic_id)
        if length + _parts_bytes(topic.partition_data, is_flexible) != len(frame):
            return  # the request has tagged fields or overlong varints
        shape = ProduceShape(
            api_version=head.api_version,
            client_id=head.client_id,
            body_start=head.body_start,
            acks=request.acks,
            timeout_s=to_ms(request.timeout) / 1000,
            topic=topic_key(None, topic.topic_id) if has_topic_id else topic.name,
            has_topic_id=has_topic_id,
            is_flexible=is_flexible,
        )
        self._shapes.add(bytes(frame[:_KEY_AND_VERSION]) + bytes(frame[_AFTER_CORRELATION_ID:length]), shape)
        if length not in self._lengths:
            self._lengths = (length, *self._lengths[: _LENGTHS_MAX - 1])


def _qualifies_for_fast_path(request: Any) -> bool:
    if request.transactional_id is not None or request.acks not in (-1, 1) or len(request.topic_data) != 1:
        return False
    parts = request.topic_data[0].partition_data
    return 0 < len(parts) <= _PARTS_MAX and all(part.records for part in parts)


def _compact_parts(frame: Buffer, position: int) -> list[ProducePart] | None:
    """Parse the partition array at ``position`` in a single-topic Produce request of version 9 or later. Return each
    partition's index and a view of its records.

    Return None if the request needs the general decoder: it has no partitions or too many, a partition without records,
    tagged fields, or trailing data.
    """
    count, position = read_uvarint(frame, position)
    if not 1 < count <= _PARTS_MAX + 1:
        return None
    view, parts = memoryview(frame), []
    for _ in range(count - 1):
        index = _I32.unpack_from(frame, position)[0]
        size, start = read_uvarint(frame, position + _I32.size)
        end = start + size - 1
        if start >= end or frame[end]:  # the partition has no records, or has tagged fields
            return None
        parts.append(ProducePart(index, view[start:end]))
        position = end + 1
    return parts if frame[position:] == _NO_TAGS else None


def _legacy_parts(frame: Buffer, position: int) -> list[ProducePart] | None:
    """Parse the partition array at ``position`` in a single-topic Produce request before version 9. Return each
    partition's index and a view of its records.

    Return None if the request needs the general decoder: it has no partitions or too many, empty or truncated records,
    or trailing data.
    """
    count = _I32.unpack_from(frame, position)[0]
    position += _I32.size
    if not 0 < count <= _PARTS_MAX:
        return None
    view, parts = memoryview(frame), []
    for _ in range(count):
        index, size = _INDEX_AND_SIZE.unpack_from(frame, position)
        start = position + _INDEX_AND_SIZE.size
        position = start + size
        if start >= position or position > len(frame):
            return None
        parts.append(ProducePart(index, view[start:position]))
    return parts if position == len(frame) else None


def _bytes_before_parts(topic: Any, is_flexible: bool, has_topic_id: bool) -> int:
    """Return the number of bytes before the partition array in the body of a single-topic Produce request. This assumes
    a null transactional id, and varints in their shortest form."""
    if has_topic_id:
        return _COMPACT_START_BYTES + _TOPIC_ID_BYTES
    name_bytes = len(topic.name.encode())
    if is_flexible:
        return _COMPACT_START_BYTES + _uvarint_bytes(name_bytes + 1) + name_bytes
    return _LEGACY_START_BYTES + name_bytes


def _parts_bytes(parts: Sequence[Any], is_flexible: bool) -> int:
    """Return the number of bytes from the start of the partition array to the end of a single-topic Produce request.
    This assumes no tagged fields, and varints in their shortest form."""
    sizes = [len(part.records) for part in parts]
    if not is_flexible:
        return _I32.size + sum(sizes) + len(sizes) * _INDEX_AND_SIZE.size
    own_bytes = sum([_I32.size + _uvarint_bytes(size + 1) + size + 1 for size in sizes])
    return _uvarint_bytes(len(sizes) + 1) + own_bytes + len(_NO_TAGS)


def _uvarint_bytes(value: int) -> int:
    return max(1, -(-value.bit_length() // 7))
