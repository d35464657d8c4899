"""Validates a message against its schema, without building objects, before kio's native reader decodes it.

- kio allocates memory for an array's declared length before it reads any element, so a length of 2**32 - 1 aborts the
  process. The guard checks each length against the remaining bytes.
- The guard limits a message's total number of array elements, because a few bytes on the wire become an object of
  several hundred bytes in memory.
- kio rejects unknown tagged fields, but KIP-482 lets newer clients add them to any flexible version. The guard removes
  them.
- kio rejects a 64-bit duration that a ``timedelta`` cannot hold, such as Java's maximum. The guard shortens it.
- kio rejects the start time -1 of a transaction that has not begun. The guard changes it to 0.
- kio accepts null for any array, and strings of any length. Like Kafka, the guard rejects a request with null in a
  required array, or with a name or id that older versions and Java clients could not read.
- kio copies every field that it reads. The guard removes the records from a large message, and they are put back after
  decoding as views of the frame.

A guard costs about as much as the native reader itself.
"""

import struct
from collections.abc import Callable, Sequence
from functools import cache
from typing import Final, NamedTuple

from kio.static.protocol import Entity

from raylog.model.errors import InvalidError
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.schema import NUMBERS, FieldShape, shapes
from raylog.protocol.values import DURATION_MS_MAX
from raylog.protocol.varints import append_uvarint, read_uvarint

MAX_ELEMENTS: Final = 1 << 18
"""The maximum number of array elements in a request, at all nesting levels. It allows for 100,000 partitions."""

MAX_RESPONSE_ELEMENTS: Final = 1 << 22
"""The maximum number of array elements in a response. Metadata needs seven per partition with three replicas, so this
allows for 600,000 partitions."""

_NAME_BYTES_MAX: Final = 32_767
_NAME_SUFFIXES: Final = ("_id", "name", "_type")

_LARGE_BYTES: Final = 256 * 1024
"""The message size from which records are removed before decoding. Below it, copying them is cheaper."""

Guard = Callable[[Buffer, int], tuple[Buffer, Sequence[memoryview]]]
"""``guard(frame, position)`` checks the message at ``position``. It returns the frame for kio, which is usually the
same one, and the records that were removed from it, in order. Raises InvalidError."""


class _Walk:
    """The state kept while one encoded Kafka message is validated: how many more array elements are allowed, and which
    byte ranges to remove before decoding."""

    __slots__ = ("cuts", "elements_left", "elements_max", "is_large", "is_request", "records", "tag_depth")

    def __init__(self, *, is_large: bool = False, is_request: bool = False, elements_max: int = MAX_ELEMENTS) -> None:
        self.is_large = is_large
        self.is_request = is_request
        self.elements_max = self.elements_left = elements_max
        self.tag_depth = 0
        """The nesting depth of tagged fields. Each is preceded by its size, so nothing inside it can be removed."""
        self.cuts: list[tuple[int, int, bytes]] = []
        """The removed parts: start, end, and the bytes that replace them."""
        self.records: list[memoryview] = []
        """The records that were removed from a large message."""


_Skip = Callable[[Buffer, int, _Walk], int]
"""``skip(frame, position, walk) -> position after the field``."""


class _Element(NamedTuple):
    """Describes how to validate and skip one encoded field or array element of a Kafka message, without decoding it."""

    skip: _Skip
    size_bytes: int
    """The minimum encoded size."""
    is_fixed: bool
    """Whether the size is always ``size_bytes``, unless tagged fields are present."""
    has_tags: bool = False
    """Whether the element can have tagged fields. Without any, its last byte is their count, 0."""

    @property
    def has_one_size(self) -> bool:
        return self.is_fixed and not self.has_tags


_I16 = struct.Struct(">h")
_I32 = struct.Struct(">i")
_I64 = struct.Struct(">q")

_NO_COMPACT_RECORDS: Final = b"\x01"
_NO_LEGACY_RECORDS: Final = bytes(4)
"""The encodings of a records field that is empty but not null."""

_FIXED_BYTES: Final = {
    **{kind: struct.calcsize(f">{code}") for kind, code in NUMBERS.items()},
    "timedelta_i32": 4,
    "datetime_i64": 8,
    "uuid": 16,
}


def entity_guard(schema: type[Entity], elements_max: int = MAX_ELEMENTS) -> Guard:
    """Return a function that makes an encoded message of type ``schema`` safe for kio, the protocol library, to decode.

    The function raises InvalidError if a length is out of bounds, or if there are more than ``elements_max`` array
    elements. It removes unknown tagged fields and, from a large message, the record batches. It returns the remaining
    frame and the removed batches. The checks for each schema are built only once.
    """
    skip = _entity(schema).skip
    is_request = schema.__name__.endswith("Request")

    def guard(frame: Buffer, position: int) -> tuple[Buffer, Sequence[memoryview]]:
        walk = _Walk(is_large=len(frame) >= _LARGE_BYTES, is_request=is_request, elements_max=elements_max)
        try:
            end = skip(frame, position, walk)
        except IndexError, struct.error:
            end = len(frame) + 1
        if end > len(frame):
            raise InvalidError(f"The {schema.__name__} ends before its last field.")
        return (_without_cuts(frame, walk.cuts) if walk.cuts else frame), walk.records

    return guard


def skip_tags(frame: Buffer, position: int) -> int:
    """Return the position after a section of tagged fields (KIP-482). Raises InvalidError or IndexError if it is
    truncated."""
    return _only_unknown_tags(frame, position, _Walk()) if frame[position] else position + 1


def _without_cuts(frame: Buffer, cuts: list[tuple[int, int, bytes]]) -> bytes:
    view = memoryview(frame)
    pieces: list[Buffer] = []
    position = 0
    for start, end, instead in cuts:
        pieces += (view[position:start], instead)
        position = end
    pieces.append(view[position:])
    return b"".join(pieces)


def _fixed(size: int) -> _Skip:
    return lambda _frame, position, _walk: position + size


def _clamped_ms(least_ms: int) -> _Element:
    def skip(frame: Buffer, position: int, walk: _Walk) -> int:
        (value_ms,) = _I64.unpack_from(frame, position)
        if (clamped_ms := max(least_ms, min(value_ms, DURATION_MS_MAX))) != value_ms:
            walk.cuts.append((position, position + _I64.size, _I64.pack(clamped_ms)))
        return position + _I64.size

    return _Element(skip, _I64.size, is_fixed=False)


def _compact_bytes(frame: Buffer, position: int, _walk: _Walk) -> int:
    length = frame[position]
    if length < 0x80:
        return position + length if length else position + 1
    length, position = read_uvarint(frame, position)
    return position + length - 1


def _compact_name(frame: Buffer, position: int, walk: _Walk) -> int:
    length = frame[position]
    if length < 0x80:
        return position + length if length else position + 1
    length, position = read_uvarint(frame, position)
    if length - 1 > _NAME_BYTES_MAX and walk.is_request:
        raise InvalidError(f"A name or id has {length - 1} bytes; at most {_NAME_BYTES_MAX} are allowed.")
    return position + length - 1


def _legacy_string(frame: Buffer, position: int, _walk: _Walk) -> int:
    return position + 2 + _length(_I16.unpack_from(frame, position)[0])


def _legacy_bytes(frame: Buffer, position: int, _walk: _Walk) -> int:
    return position + 4 + _length(_I32.unpack_from(frame, position)[0])


def _compact_records(frame: Buffer, position: int, walk: _Walk) -> int:
    if not walk.is_large or not frame[position]:
        return _compact_bytes(frame, position, walk)
    length, start = read_uvarint(frame, position)
    return _leave_out(frame, position, start, start + length - 1, _NO_COMPACT_RECORDS, walk)


def _legacy_records(frame: Buffer, position: int, walk: _Walk) -> int:
    end = _legacy_bytes(frame, position, walk)
    if not walk.is_large or frame[position] >= 0x80:  # its length is -1, which is null
        return end
    return _leave_out(frame, position, position + 4, end, _NO_LEGACY_RECORDS, walk)


def _leave_out(frame: Buffer, position: int, start: int, end: int, instead: bytes, walk: _Walk) -> int:
    walk.records.append(memoryview(frame)[start:end])
    walk.cuts.append((position, end, instead))
    return end


def _length(length: int) -> int:
    if length < -1:
        raise InvalidError(f"A length of {length} is negative.")
    return max(length, 0)


def _take(count: int, element_bytes: int, frame: Buffer, position: int, walk: _Walk) -> None:
    if count * element_bytes > len(frame) - position:
        raise InvalidError(f"An array of {count} elements does not fit into the {len(frame)} bytes of its message.")
    walk.elements_left -= count
    if walk.elements_left < 0:
        raise InvalidError(f"A message has more than {walk.elements_max} array elements.")


def _check_null(shape: FieldShape, walk: _Walk) -> None:
    if walk.is_request and not shape.is_nullable:
        raise InvalidError(f"The array {shape.name} must not be null.")


def _compact_array(shape: FieldShape, element: _Element) -> _Skip:
    def skip(frame: Buffer, position: int, walk: _Walk) -> int:
        count = frame[position]
        if count < 0x80:
            position += 1
        else:
            count, position = read_uvarint(frame, position)
        if count <= 1:
            if not count:
                _check_null(shape, walk)
            return position
        count -= 1
        _take(count, element.size_bytes, frame, position, walk)
        if element.is_fixed:
            end = position + count * element.size_bytes
            if not element.has_tags or are_without_tags(frame, position, end, element.size_bytes):
                return end
        for _ in range(count):
            position = element.skip(frame, position, walk)
        return position

    return skip


def are_without_tags(frame: Buffer, position: int, end: int, element_bytes: int) -> bool:
    """Return whether no element of an encoded array has tagged fields, so that the whole array can be skipped in one
    step.

    An element without tagged fields is exactly ``element_bytes`` long, and its last byte (the tag count) is 0.
    """
    return not any(frame[position + element_bytes - 1 : end : element_bytes])


def _legacy_array(shape: FieldShape, element: _Element) -> _Skip:
    def skip(frame: Buffer, position: int, walk: _Walk) -> int:
        count = _length(_I32.unpack_from(frame, position)[0])
        if not count and frame[position]:
            _check_null(shape, walk)
        position += 4
        _take(count, element.size_bytes, frame, position, walk)
        if element.is_fixed:
            return position + count * element.size_bytes
        for _ in range(count):
            position = element.skip(frame, position, walk)
        return position

    return skip


def _nullable(entity: _Skip) -> _Skip:
    # KIP-893: a marker of -1 stands for null, 1 for a structure that follows.
    def skip(frame: Buffer, position: int, walk: _Walk) -> int:
        return position + 1 if frame[position] >= 0x80 else entity(frame, position + 1, walk)

    return skip


def _tags(known: dict[int, _Skip]) -> _Skip:
    def skip(frame: Buffer, position: int, walk: _Walk) -> int:
        if not frame[position]:
            return position + 1
        start = position
        count, position = read_uvarint(frame, position)
        _take(count, 2, frame, position, walk)
        kept: list[tuple[int, int]] = []
        for _ in range(count):
            field_start = position
            tag, position = read_uvarint(frame, position)
            size, position = read_uvarint(frame, position)
            if tag in known:
                _walk_tagged(known[tag], tag, frame, position, size, walk)
                kept.append((field_start, position + size))
            position += size
        if len(kept) < count and position <= len(frame):
            _cut(frame, start, position, kept, walk)
        return position

    return skip


def _walk_tagged(field: _Skip, tag: int, frame: Buffer, position: int, size: int, walk: _Walk) -> None:
    walk.tag_depth += 1
    if field(frame, position, walk) != position + size:
        raise InvalidError(f"Tagged field {tag} does not match its declared size.")
    walk.tag_depth -= 1


def _cut(frame: Buffer, start: int, end: int, kept: list[tuple[int, int]], walk: _Walk) -> None:
    if walk.tag_depth:
        raise InvalidError("A tagged field contains unknown tagged fields.")
    section = bytearray()
    append_uvarint(section, len(kept))
    for kept_start, kept_end in kept:
        section += frame[kept_start:kept_end]
    walk.cuts.append((start, end, bytes(section)))


_only_unknown_tags = _tags({})


@cache
def _entity(schema: type[Entity]) -> _Element:
    """Build the function that validates and skips one encoded Kafka structure, and return it with the structure's
    minimum size."""
    plain: list[_Element] = []
    tagged: dict[int, _Skip] = {}
    for shape in shapes(schema):
        field = _field(shape, is_flexible=schema.__flexible__)
        if shape.tag is not None:
            tagged[shape.tag] = field.skip
        else:
            plain.append(field)
    is_fixed = all(field.has_one_size for field in plain)
    if schema.__flexible__:
        plain.append(_Element(_tags(tagged), 1, is_fixed=False))
    return _Element(
        _sequence(_merged(plain)), sum(field.size_bytes for field in plain), is_fixed, has_tags=schema.__flexible__
    )


def _merged(plain: list[_Element]) -> list[_Skip]:
    """Return the functions that advance past a structure's encoded fields, in order. For speed, adjacent fixed-size
    fields share one function."""
    steps: list[_Skip] = []
    run_bytes = 0
    for field in plain:
        if field.has_one_size:
            run_bytes += field.size_bytes
            continue
        if run_bytes:
            steps.append(_fixed(run_bytes))
            run_bytes = 0
        steps.append(field.skip)
    if run_bytes:
        steps.append(_fixed(run_bytes))
    return steps


def _sequence(steps: list[_Skip]) -> _Skip:
    if len(steps) == 1:
        return steps[0]

    def skip(frame: Buffer, position: int, walk: _Walk) -> int:
        for step in steps:
            position = step(frame, position, walk)
        return position

    return skip


def _field(shape: FieldShape, *, is_flexible: bool) -> _Element:
    element = _element(shape, is_flexible=is_flexible)
    if shape.is_array:
        if is_flexible:
            return _Element(_compact_array(shape, element), 1, is_fixed=False)
        return _Element(_legacy_array(shape, element), 4, is_fixed=False)
    if shape.entity and shape.is_nullable and shape.tag is None:
        return _Element(_nullable(element.skip), 1, is_fixed=False)
    return element


def _element(shape: FieldShape, *, is_flexible: bool) -> _Element:
    if shape.entity:
        return _entity(shape.entity)
    if shape.kind == "timedelta_i64" or (shape.kind == "datetime_i64" and not shape.is_nullable):
        return _clamped_ms(-DURATION_MS_MAX if shape.kind == "timedelta_i64" else 0)
    if shape.kind in _FIXED_BYTES:
        return _Element(_fixed(_FIXED_BYTES[shape.kind]), _FIXED_BYTES[shape.kind], is_fixed=True)
    if shape.kind == "records":
        if is_flexible:
            return _Element(_compact_records, 1, is_fixed=False)
        return _Element(_legacy_records, 4, is_fixed=False)
    if is_flexible:
        is_name = shape.kind == "string" and shape.name.endswith(_NAME_SUFFIXES)
        return _Element(_compact_name if is_name else _compact_bytes, 1, is_fixed=False)
    if shape.kind == "string":
        return _Element(_legacy_string, 2, is_fixed=False)
    return _Element(_legacy_bytes, 4, is_fixed=False)
