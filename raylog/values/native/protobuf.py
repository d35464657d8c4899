"""Decodes Protobuf with two native libraries: Google's parses the values, and ptars builds the columns.

ptars trusts its input: nested groups overflow its stack, a huge length can make it loop, and it keeps every member of a
``oneof``. So it gets only what Google's library has parsed and written again. It also gets a simplified schema, in
which enums are numbers and maps and well-known types are plain messages, because its own conversions clamp values.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from google.protobuf.descriptor_pb2 import FieldDescriptorProto as Field
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError
from google.protobuf.message_factory import GetMessageClass

from raylog.values.column_types import MisfitError
from raylog.values.native import NativeDecoder, Positions
from raylog.values.native.arrays import SECONDS_PER_DAY, bytes_of, owners, python_years

Convert = Callable[[pa.Array], pa.Array]
"""Converts an array from ptars to a column type. Raises ValueError or MisfitError to decline the whole array."""
ToText = Callable[[Any, bytes], str]
"""Returns the JSON text for a message class and an encoded message. Raises MisfitError."""

_BATCH_TAG: Final = 0x0A
"""The tag of field 1 with a length."""
_LENGTH_BYTES: Final = 5
_NUMBERS_MAX: Final = 1 << 20
"""ptars allocates a table up to each message's highest field number. This limits the sum."""
_NANOS: Final = 10**9
_SECONDS: Final = {"us": python_years(SECONDS_PER_DAY), "ns": (-(2**63 // _NANOS), 2**63 // _NANOS - 1)}
_PARTS: Final = 8
_DECLINED_MAX: Final = 32
"""A declined array of this size is not divided, because further attempts would cost more than decoding it in Python."""


class _UnsupportedError(Exception):
    pass


def protobuf_decoder(message: Any, fields: pa.StructType, to_text: ToText) -> NativeDecoder | None:
    """Return a decoder into ``fields`` for a message descriptor, or None if it is unsupported or ptars is missing."""
    plain = _PlainSchema(to_text)
    try:
        from ptars import HandlerPool

        name, convert = plain.add_struct(message, fields)
        batch_class = GetMessageClass(_batch_of(message))
    except ImportError, _UnsupportedError:
        return None
    batch = _batch_of(DescriptorPool().AddSerializedFile(plain.file.SerializeToString()).message_types_by_name[name])
    return partial(_decode, batch_class, HandlerPool([batch.file]).get_for_message(batch), convert)


def _batch_of(message: Any) -> Any:
    """Add a type with one repeated field of ``message`` to its pool, so that a single call parses many values."""
    package = f"raylog_batch.{message.full_name}"
    file = FileDescriptorProto(name=package, package=package, dependency=[message.file.name])
    file.message_type.add(name="raylog_batch").field.add(
        name="values", number=1, label=Field.LABEL_REPEATED, type=Field.TYPE_MESSAGE, type_name=f".{message.full_name}"
    )
    try:
        return message.file.pool.AddSerializedFile(file.SerializeToString()).message_types_by_name["raylog_batch"]
    except TypeError as error:  # the schema has taken the name
        raise _UnsupportedError from error


def _decode(
    batch_class: Any, handler: Any, convert: Convert, payloads: pa.Array
) -> Iterator[tuple[Positions, pa.StructArray]]:
    positions, framed = np.arange(len(payloads)), _framed(payloads)
    if (batch := _parsed(batch_class, _joined(framed))) is None:
        positions = np.flatnonzero([_parsed(batch_class, one) is not None for one in framed.to_pylist()])
        batch = batch_class.FromString(_joined(framed.take(positions)))
    batch.DiscardUnknownFields()
    values = handler.list_to_record_batch([batch.SerializePartialToString()]).column(0).values
    assert len(values) == len(positions)
    # Without a copy, any one column would keep all of ptars' oversized buffers, which its size does not reveal.
    return _accepted(convert, positions, pa.concat_arrays([values]))


def _framed(payloads: pa.Array) -> pa.Array:
    """Make each value a field of a batch. The lengths are padded to one size, which Protobuf allows."""
    sizes = np.diff(bytes_of(payloads)[1])
    heads: Any = np.full((len(sizes), 1 + _LENGTH_BYTES), _BATCH_TAG, np.uint8)
    for place in range(_LENGTH_BYTES):
        heads[:, 1 + place] = sizes >> 7 * place & 0x7F | 0x80
    heads[:, -1] &= 0x7F
    prefixes = pa.Array.from_buffers(pa.binary(1 + _LENGTH_BYTES), len(sizes), [None, pa.py_buffer(heads)])
    return pc.binary_join_element_wise(prefixes.cast(pa.binary()), payloads, b"")


def _joined(values: pa.Array) -> bytes:
    data, bounds = bytes_of(values)
    return bytes(data[bounds[0] : bounds[-1]])


def _parsed(message_class: Any, data: bytes) -> Any:
    try:
        return message_class.FromString(data)
    except DecodeError, ValueError:
        return None


def _accepted(convert: Convert, positions: Positions, values: pa.Array) -> Iterator[tuple[Positions, pa.Array]]:
    """Convert the values, and leave out small groups around those that fail."""
    try:
        found = convert(values)
    except ValueError, MisfitError:
        size = max(_DECLINED_MAX, -(-len(values) // _PARTS))
        for first in range(0, len(values), size) if len(values) > size else ():
            part = np.arange(first, min(first + size, len(values)))
            yield from _accepted(convert, positions[part], values.take(part))  # a slice would keep all list items
    else:
        yield positions, found


class _PlainSchema:
    """Builds the schema for ptars, and the conversions of its output. It is proto2, so every absent field is null."""

    def __init__(self, to_text: ToText) -> None:
        self.file = FileDescriptorProto(name="plain")
        self._to_text = to_text
        self._numbers = 0

    def add_struct(self, message: Any, wanted: pa.StructType) -> tuple[str, Convert]:
        """Add a message type, and return its name and its conversion to ``wanted``, whose fields are in the same order.
        A further field in ``wanted`` is for extensions."""
        self._numbers += max((field.number for field in message.fields), default=0)
        has_extensions = message.extension_ranges and message.file.pool.FindAllExtensions(message)
        if not message.fields or has_extensions or self._numbers > _NUMBERS_MAX:
            raise _UnsupportedError
        plain = self.file.message_type.add(name=f"m{len(self.file.message_type)}")
        columns = []
        for field, column in zip(message.fields, wanted, strict=False):
            label = Field.LABEL_REPEATED if field.is_repeated else Field.LABEL_OPTIONAL
            added = plain.field.add(name=f"f{field.number}", number=field.number, label=label, type=field.type)
            columns.append((added.name, self._field(field, added, column.type)))
        return plain.name, partial(_structs, wanted, columns)

    def _field(self, field: Any, plain: Any, wanted: pa.DataType) -> Convert:
        if pa.types.is_map(wanted):
            return partial(_maps, wanted, self._single(field, plain, pa.struct([wanted.key_field, wanted.item_field])))
        if field.is_repeated:
            return partial(_lists, wanted, self._single(field, plain, wanted.value_type))
        convert = self._single(field, plain, wanted)
        return convert if field.has_presence else partial(_with_default, field.default_value, convert)

    def _single(self, field: Any, plain: Any, wanted: pa.DataType) -> Convert:
        if field.type == Field.TYPE_GROUP:
            raise _UnsupportedError
        if field.enum_type is not None:
            plain.type = Field.TYPE_INT32
            return partial(_names, {each.number: each.name for each in reversed(field.enum_type.values)})
        if (message := field.message_type) is None:
            plain.type = Field.TYPE_BYTES if field.type == Field.TYPE_STRING else field.type
            return partial(pc.cast, target_type=wanted)
        if pa.types.is_struct(wanted):
            plain.type_name, convert = self.add_struct(message, wanted)
            return convert
        if pa.types.is_timestamp(wanted):
            plain.type_name, convert = self.add_struct(message, pa.struct({"seconds": pa.int64(), "nanos": pa.int64()}))
            return partial(_timestamps, wanted, convert)
        if message.file.name == "google/protobuf/wrappers.proto":
            plain.type_name, convert = self.add_struct(message, pa.struct({"value": wanted}))
            return partial(_unwrapped, convert)
        plain.type = Field.TYPE_BYTES
        return partial(_texts, wanted, partial(self._to_text, GetMessageClass(message)))


def _with_default(default: Any, convert: Convert, values: pa.Array) -> pa.Array:
    return convert(values.fill_null(default) if values.null_count else values)


def _structs(wanted: pa.StructType, columns: Sequence[tuple[str, Convert]], values: pa.Array) -> pa.Array:
    made = [convert(values.field(name)) for name, convert in columns]
    made += [pa.nulls(len(values), field.type) for field in list(wanted)[len(made) :]]
    return pa.StructArray.from_arrays(made, fields=list(wanted), mask=values.is_null() if values.null_count else None)


def _lists(wanted: pa.ListType, convert: Convert, values: pa.Array) -> pa.Array:
    return pa.ListArray.from_arrays(values.offsets, convert(values.values), type=wanted)


def _maps(wanted: pa.MapType, convert: Convert, values: pa.Array) -> pa.Array:
    keys, items = convert(values.values).flatten()
    order = pc.sort_indices(
        pa.table({"row": owners(values), "key": keys}), [("row", "ascending"), ("key", "ascending")]
    )
    return pa.MapArray.from_arrays(values.offsets, keys.take(order), items.take(order), type=wanted)


def _names(names: Mapping[int, str], numbers: pa.Array) -> pa.Array:
    found = numbers.dictionary_encode()
    texts = [names.get(number) or str(number) for number in found.dictionary.to_pylist()]
    return pa.array(texts, pa.string()).take(found.indices)


def _timestamps(wanted: pa.TimestampType, convert: Convert, values: pa.Array) -> pa.Array:
    seconds, nanos = convert(values).flatten()
    for numbers, (low, high) in (seconds, _SECONDS[wanted.unit]), (nanos, (0, _NANOS - 1)):
        if pc.any(pc.or_(pc.less(numbers, low), pc.greater(numbers, high))).as_py():
            raise ValueError("A timestamp is out of range.")
    unit_nanos = 1 if wanted.unit == "ns" else 1000
    return pc.add(pc.multiply(seconds, _NANOS // unit_nanos), pc.divide(nanos, unit_nanos)).view(wanted)


def _unwrapped(convert: Convert, values: pa.Array) -> pa.Array:
    return convert(values).flatten()[0]


def _texts(wanted: pa.DataType, to_text: Callable[[bytes], str], values: pa.Array) -> pa.Array:
    found = values.dictionary_encode()
    return pa.array([to_text(one) for one in found.dictionary.to_pylist()], wanted).take(found.indices)
