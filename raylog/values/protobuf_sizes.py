"""Estimates the memory that Protobuf values need beyond their rows, before they are parsed.

Two bytes encode an empty message, which takes space for all of its fields in Google's parser, in a list's columns and
in JSON text. The libraries allocate that memory in one call, so the messages are counted in the encoded bytes.
"""

from contextlib import suppress
from typing import Any, Final, NamedTuple

import numpy as np
import pyarrow as pa

from raylog.model.errors import CorruptError
from raylog.values.allowance import FIELD_BYTES, left_bytes, null_bytes, spend
from raylog.values.native.arrays import bytes_of

_VARINT, _FIXED_64, _SIZED, _GROUP, _GROUP_END, _FIXED_32 = range(6)
_MORE: Final = 0x80
_VARINT_BITS_MAX: Final = 70
_FREE_GROWTH: Final = 8
"""This multiple of the encoded size is not counted, because the bytes of any text resemble tags that often."""
_ORDINARY_GROWTH: Final = 32
"""An upper bound of up to this multiple of the encoded size is used as it is, because an exact count is slow."""
_BLOCK_BYTES: Final = 1 << 18


class _Field(NamedTuple):
    size_bytes: int
    """The memory for one occurrence."""
    inner: dict[int, _Field] | None
    """The fields of a message, by number."""
    packed_bytes: int
    """The least encoded size of an item of a packed field, or 0 if the field cannot be packed."""


class MessageSizes:
    def __init__(self, message: Any, fields: pa.StructType) -> None:
        """``fields`` has the columns of the message descriptor ``message``."""
        self._as_text: dict[str, dict[int, _Field]] = {}
        self._waiting: list[Any] = []
        self._by_tag: Any = np.zeros(256, np.int64)
        """The most memory that a field can need whose tag begins with a byte."""
        self._by_packed_byte = 0
        self._fields = self._of_columns(message, fields)
        self._default_bytes = _default_bytes(message)
        while self._waiting:  # a chain of types can be longer than Python's stack
            one = self._waiting.pop()
            self._as_text[one.full_name] |= {field.number: self._field(field, None) for field in _fields_of(one)}

    def spend(self, payloads: pa.Array) -> None:
        """Account for the memory of binary values. Raises TooLargeError."""
        if (left := left_bytes()) is None:
            return
        spend(len(payloads) * self._default_bytes)
        data, bounds = bytes_of(payloads)
        data = data[bounds[0] : bounds[-1]]
        bound = max(0, self._bound_by_tags(data) - _FREE_GROWTH * len(data)) + len(data) * self._by_packed_byte
        if bound <= _ORDINARY_GROWTH * len(data) and (len(payloads) > 1 or bound <= left // _ORDINARY_GROWTH):
            spend(bound)
            return
        for payload in payloads.to_pylist():
            with suppress(IndexError, CorruptError, RecursionError):  # the parser stops there too
                _count(self._fields, payload, 0, len(payload))

    def _bound_by_tags(self, data: Any) -> int:
        """Return the memory that the fields would need if every byte that can begin one of their tags did so."""
        tags = np.flatnonzero(self._by_tag).tolist()
        blocks = (data[at : at + _BLOCK_BYTES] for at in range(0, len(data), _BLOCK_BYTES))
        return sum(int(self._by_tag[tag] * np.count_nonzero(block == tag)) for block in blocks for tag in tags)

    def _of_columns(self, message: Any, columns: pa.StructType) -> dict[int, _Field]:
        types = {field.number: column.type for field, column in zip(message.fields, columns, strict=False)}
        return {field.number: self._field(field, types.get(field.number)) for field in _fields_of(message)}

    def _field(self, field: Any, type_: pa.DataType | None) -> _Field:
        """``type_`` is None within a message that becomes JSON text."""
        size_bytes, inner, message = _name_bytes(field), None, field.message_type
        if field.is_repeated and type_ is not None:
            type_ = type_.field(0).type  # for a map, the struct of its entries
            size_bytes += null_bytes(type_)
        elif field.is_repeated:
            size_bytes += FIELD_BYTES
        if message is not None:
            size_bytes += FIELD_BYTES * len(message.fields) + _default_bytes(message)
            if type_ is not None and pa.types.is_struct(type_):
                inner = self._of_columns(message, type_)
            else:
                size_bytes += sum(len(one.name) for one in message.fields)
                inner = self._of_text(message)
        packed_bytes = _packed_bytes(field)
        if packed_bytes:
            self._by_packed_byte = max(self._by_packed_byte, -(-size_bytes // packed_bytes))
        else:
            for wire_type in (_VARINT,) if field.enum_type is not None else (_SIZED, _GROUP):
                tag = field.number << 3 | wire_type
                for first in {min(tag, tag & 0x7F | _MORE), tag & 0x7F | _MORE}:  # a short tag may be padded
                    self._by_tag[first] = max(self._by_tag[first], size_bytes)
        return _Field(size_bytes, inner, packed_bytes)

    def _of_text(self, message: Any) -> dict[int, _Field]:
        if message.full_name not in self._as_text:
            self._as_text[message.full_name] = {}
            self._waiting.append(message)
        return self._as_text[message.full_name]


def _fields_of(message: Any) -> list[Any]:
    return [*message.fields, *(message.file.pool.FindAllExtensions(message) if message.extension_ranges else ())]


def _name_bytes(field: Any) -> int:
    return 0 if field.enum_type is None else max(len(one.name) for one in field.enum_type.values)


def _default_bytes(message: Any) -> int:
    """Return the size of the names that absent enums have."""
    enums = (field for field in message.fields if field.enum_type is not None)
    return sum(len(field.enum_type.values[0].name) for field in enums if not field.has_presence)


def _packed_bytes(field: Any) -> int:
    if not field.is_repeated or field.cpp_type in (field.CPPTYPE_MESSAGE, field.CPPTYPE_STRING):
        return 0
    if field.type in (field.TYPE_DOUBLE, field.TYPE_FIXED64, field.TYPE_SFIXED64):
        return 8
    return 4 if field.type in (field.TYPE_FLOAT, field.TYPE_FIXED32, field.TYPE_SFIXED32) else 1


def _count(fields: dict[int, _Field], data: bytes, at: int, end: int) -> int:
    """Spend the memory for one message or group, and return the position after it."""
    while at < end:
        tag, at = (data[at], at + 1) if data[at] < _MORE else _varint(data, at)
        field, wire_type, count = fields.get(tag >> 3), tag & 7, 1
        if wire_type == _SIZED:
            size, at = (data[at], at + 1) if data[at] < _MORE else _varint(data, at)
            if at + size > end:
                raise CorruptError("A field is longer than its message.")
            if field is not None and field.inner:
                _count(field.inner, data, at, at + size)
            elif field is not None and field.packed_bytes:
                count = size // field.packed_bytes
            at += size
        elif wire_type == _VARINT:
            at = at + 1 if data[at] < _MORE else _varint(data, at)[1]
        elif wire_type == _GROUP:
            at = _count((field and field.inner) or {}, data, at, end)
        elif wire_type == _GROUP_END:
            break
        else:
            at += 8 if wire_type == _FIXED_64 else 4
        if field is not None and field.size_bytes:
            spend(count * field.size_bytes)
    return at


def _varint(data: bytes, at: int) -> tuple[int, int]:
    number = 0
    for shift in range(0, _VARINT_BITS_MAX, 7):
        number |= (data[at] & 0x7F) << shift
        at += 1
        if data[at - 1] < _MORE:
            return number, at
    raise CorruptError("A number is too long.")
