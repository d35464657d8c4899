"""Encodes kio's messages to the same bytes as kio's own writer, in a fifth of the time and without copying records.

Every response is encoded, so this is on the hot path of Produce and Fetch. Adjacent numeric fields are packed in one
call. Every other field has a small function, built from the schema when the message type is first written. Tests
compare the output with kio's for every version of every message.
"""

import struct
from collections.abc import Callable
from dataclasses import is_dataclass
from datetime import UTC, datetime, timedelta
from functools import cache
from operator import attrgetter
from typing import Any, Final

from kio.static.protocol import Entity

from raylog.model.errors import InvalidError
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.gather import GatherBuffer, RecordsParts, in_memory
from raylog.protocol.schema import NUMBERS, FieldShape, shapes
from raylog.protocol.varints import append_uvarint


class TooLargeError(InvalidError):
    """Raised as soon as a message that is being built exceeds its size limit."""


class Written:
    """An already encoded element of a response array, such as one partition's result. The encoder outputs its bytes as
    they are. It is used only for successful results, so its ``error_code`` is always 0."""

    __slots__ = ("end", "records", "start")
    error_code: Final = 0

    def __init__(self, start: Buffer, records: Buffer | RecordsParts, end: bytes) -> None:
        self.start = start
        self.records = records
        self.end = end


class WrittenTopic(Written):
    """An already encoded topic of a Metadata response. ``partitions`` is not written. It holds only samples of the
    partitions with errors, so that the gateway can count and log their error codes."""

    __slots__ = ("name", "partitions")

    def __init__(
        self, start: Buffer, records: Buffer | RecordsParts, end: bytes, name: str, partitions: tuple[Any, ...]
    ) -> None:
        super().__init__(start, records, end)
        self.name = name
        self.partitions = partitions


Write = Callable[[GatherBuffer, Any], None]
"""``write(buffer, entity)``, or ``write(buffer, value)`` for a field's value."""

_I8, _I16, _I32, _I64 = (struct.Struct(f">{code}").pack for code in "bhiq")
_MILLISECOND: Final = timedelta(milliseconds=1)
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_NO_UUID: Final = bytes(16)
_NULL: Final = -1
_NOT_NULL: Final = 1
"""KIP-893: the byte before a nullable structure."""


@cache
def entity_writer(schema: type[Entity]) -> Write:
    """Return a function ``write(buffer, entity)`` that encodes a Kafka message body or nested structure in the format
    of ``schema``. That function raises struct.error, TypeError or AttributeError for invalid field values."""
    steps: list[Write] = []
    run: list[FieldShape] = []
    for shape in shapes(schema):
        if shape.tag is not None:
            continue
        if shape.kind in NUMBERS and not shape.is_array:
            run.append(shape)
            continue
        _flush_run(run, steps)
        steps.append(_field(shape, is_flexible=schema.__flexible__))
    _flush_run(run, steps)
    if schema.__flexible__:
        steps.append(_tags(schema))
    if len(steps) == 1:
        return steps[0]

    def write(buffer: GatherBuffer, entity: Any) -> None:
        for step in steps:
            step(buffer, entity)

    return write


def encoded(schema: Any, entity: object) -> bytes:
    """Encode one structure in the format of ``schema``."""
    buffer = GatherBuffer()
    entity_writer(schema)(buffer, entity)
    return b"".join(in_memory(buffer.finish()))


def written(schema: Any, entity: object) -> Any:
    """Encode an array element without errors in advance. A large one is not copied, however often it appears."""
    return Written(b"", encoded(schema, entity), b"")


def _flush_run(run: list[FieldShape], steps: list[Write]) -> None:
    """Append a function to ``steps`` that encodes all the adjacent numeric fields in ``run`` with a single
    ``struct.pack`` call. Then empty ``run``."""
    if not run:
        return
    pack = struct.Struct(">" + "".join(NUMBERS[shape.kind] for shape in run)).pack
    values: Callable[[Any], Any] = attrgetter(*(shape.name for shape in run))

    def write_many(buffer: GatherBuffer, entity: Any) -> None:
        buffer.small += pack(*values(entity))

    def write_one(buffer: GatherBuffer, entity: Any) -> None:
        buffer.small += pack(values(entity))

    steps.append(write_many if len(run) > 1 else write_one)
    run.clear()


def _field(shape: FieldShape, *, is_flexible: bool) -> Write:
    value_of = attrgetter(shape.name)
    write_value = _value(shape, is_flexible=is_flexible)

    def write(buffer: GatherBuffer, entity: Any) -> None:
        write_value(buffer, value_of(entity))

    return write


def _value(shape: FieldShape, *, is_flexible: bool) -> Write:
    if shape.is_array:
        element = _element(shape, is_flexible=is_flexible)
        return _compact_array(element) if is_flexible else _legacy_array(element)
    write_element = _element(shape, is_flexible=is_flexible)
    return _nullable(write_element) if shape.entity and shape.is_nullable and shape.tag is None else write_element


def _element(shape: FieldShape, *, is_flexible: bool) -> Write:
    if shape.entity:
        return _entity_or_written(entity_writer(shape.entity)) if shape.is_array else entity_writer(shape.entity)
    if shape.kind in NUMBERS:
        pack = struct.Struct(">" + NUMBERS[shape.kind]).pack

        def write_number(buffer: GatherBuffer, value: Any) -> None:
            buffer.small += pack(value)

        return write_number
    if shape.kind in _SPECIAL:
        return _SPECIAL[shape.kind]
    write: Write
    if shape.name == "error_message" and not is_flexible:
        write = _legacy_error_message
    elif shape.kind == "string":
        write = _compact_string if is_flexible else _legacy_string
    else:
        write = _compact_bytes if is_flexible else _legacy_bytes
    return write if shape.is_nullable else _not_null(write)


def _entity_or_written(write: Write) -> Write:
    def write_either(buffer: GatherBuffer, value: Any) -> None:
        if isinstance(value, Written):
            buffer.small += value.start
            if value.records:
                buffer.write(value.records)
            buffer.small += value.end
        else:
            write(buffer, value)
        if buffer.bytes_max and len(buffer) > buffer.bytes_max:
            raise TooLargeError(f"The message has more than {buffer.bytes_max} bytes.")

    return write_either


def _not_null(write: Write) -> Write:
    def write_not_null(buffer: GatherBuffer, value: Any) -> None:
        if value is None:
            raise TypeError("a field that cannot be null is None")
        write(buffer, value)

    return write_not_null


def _nullable(write: Write) -> Write:
    def write_nullable(buffer: GatherBuffer, value: Any) -> None:
        if value is None:
            buffer.small += _I8(_NULL)
        else:
            buffer.small += _I8(_NOT_NULL)
            write(buffer, value)

    return write_nullable


def _compact_array(element: Write) -> Write:
    def write(buffer: GatherBuffer, values: Any) -> None:
        if values is None:
            buffer.small.append(0)
            return
        append_uvarint(buffer.small, len(values) + 1)
        for value in values:
            element(buffer, value)

    return write


def _legacy_array(element: Write) -> Write:
    def write(buffer: GatherBuffer, values: Any) -> None:
        if values is None:
            buffer.small += _I32(_NULL)
            return
        buffer.small += _I32(len(values))
        for value in values:
            element(buffer, value)

    return write


def _compact_string(buffer: GatherBuffer, value: str | None) -> None:
    small = buffer.small
    if value is None:
        small.append(0)
        return
    encoded = value.encode()
    append_uvarint(small, len(encoded) + 1)
    small += encoded


def _legacy_string(buffer: GatherBuffer, value: str | None) -> None:
    if value is None:
        buffer.small += _I16(_NULL)
        return
    encoded = value.encode()
    buffer.small += _I16(len(encoded))
    buffer.small += encoded


def _legacy_error_message(buffer: GatherBuffer, value: str | None) -> None:
    """Write as much of a message as a 16-bit length allows. It may quote a name that takes all of that."""
    _legacy_string(buffer, value and value.encode()[: 2**15 - 1].decode(errors="ignore"))


def _compact_bytes(buffer: GatherBuffer, value: Any) -> None:
    if value is None:
        buffer.small.append(0)
        return
    append_uvarint(buffer.small, len(value) + 1)
    buffer.write(value)


def _legacy_bytes(buffer: GatherBuffer, value: Any) -> None:
    if value is None:
        buffer.small += _I32(_NULL)
        return
    buffer.small += _I32(len(value))
    buffer.write(value)


def _uuid(buffer: GatherBuffer, value: Any) -> None:
    buffer.small += _NO_UUID if value is None else value.bytes


def _duration_i32(buffer: GatherBuffer, value: timedelta) -> None:
    buffer.small += _I32(value // _MILLISECOND)


def _duration_i64(buffer: GatherBuffer, value: timedelta) -> None:
    buffer.small += _I64(value // _MILLISECOND)


def _timestamp(buffer: GatherBuffer, value: datetime | None) -> None:
    buffer.small += _I64(_NULL if value is None else (value - _EPOCH) // _MILLISECOND)


_SPECIAL: Final[dict[str, Write]] = {
    "uuid": _uuid,
    "timedelta_i32": _duration_i32,
    "timedelta_i64": _duration_i64,
    "datetime_i64": _timestamp,
}


def _tags(schema: type[Entity]) -> Write:
    """Return the writer for tagged fields (KIP-482), which writes those with non-default values in tag order."""
    tagged = sorted((shape.tag, shape) for shape in shapes(schema) if shape.tag is not None)
    fields = [
        (tag, attrgetter(shape.name), shape.default, _is_default(shape), _value(shape, is_flexible=True))
        for tag, shape in tagged
    ]
    if not fields:
        return _no_tags

    def write(buffer: GatherBuffer, entity: Any) -> None:
        present = [
            (tag, value, write_value)
            for tag, value_of, default, is_default, write_value in fields
            if (value := value_of(entity)) is not default and not is_default(value)
        ]
        append_uvarint(buffer.small, len(present))
        for tag, value, write_value in present:
            content = GatherBuffer()
            write_value(content, value)
            append_uvarint(buffer.small, tag)
            append_uvarint(buffer.small, len(content))
            buffer.small += b"".join(in_memory(content.finish()))

    return write


def _is_default(shape: FieldShape) -> Callable[[Any], bool]:
    """Return a function that tests whether a tagged field has its default value, and so can be omitted. Structures are
    compared field by field, because their classes may belong to different API versions."""
    default = shape.default
    if not is_dataclass(default):
        return lambda value: bool(value == default)
    schema: Any = type(default)
    values: Callable[[Any], Any] = attrgetter(*(inner.name for inner in shapes(schema)))
    default_values, last = values(default), default

    def is_default(value: Any) -> bool:
        nonlocal last
        if value is last:  # nearly always the default of the version that was read
            return True
        if value is None or values(value) != default_values:
            return False
        last = value
        return True

    return is_default


def _no_tags(buffer: GatherBuffer, _entity: Any) -> None:
    buffer.small.append(0)
