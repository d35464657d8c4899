"""Maps Protobuf messages to Arrow columns, and decodes values in Confluent's wire format.

An unset field is null if Protobuf tracks its presence, and otherwise has its default. Enums become strings,
``Timestamp`` a timestamp, and wrappers such as ``Int32Value`` their plain type. A recursive message or a ``Struct``
becomes JSON text.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import cached_property, partial
from typing import Any, Final

import pyarrow as pa
from google.protobuf import json_format
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError, Message
from google.protobuf.message_factory import GetMessageClass

from raylog.model.errors import CorruptError
from raylog.protocol.varints import read_varint
from raylog.registry.parser import SHARED_PARSER
from raylog.registry.schema import PROTOBUF, Resolved
from raylog.values import field_marks as marks
from raylog.values.column_types import FIELDS_MAX, NESTING_MAX, MisfitError, WriterSchema
from raylog.values.json_text import json_text
from raylog.values.native import NativeDecoder
from raylog.values.native.protobuf import protobuf_decoder
from raylog.values.protobuf_sizes import MessageSizes

Column = tuple[pa.DataType, Callable[[Any], Any]]
"""An Arrow type, and the function that converts a Protobuf value for it."""

_SCALARS: Final[dict[int, Column]] = {
    FieldDescriptor.CPPTYPE_INT32: (pa.int32(), int),
    FieldDescriptor.CPPTYPE_INT64: (pa.int64(), int),
    FieldDescriptor.CPPTYPE_UINT32: (pa.int64(), int),
    FieldDescriptor.CPPTYPE_UINT64: (pa.decimal128(20, 0), Decimal),  # Iceberg has no unsigned types
    FieldDescriptor.CPPTYPE_FLOAT: (pa.float32(), float),
    FieldDescriptor.CPPTYPE_DOUBLE: (pa.float64(), float),
    FieldDescriptor.CPPTYPE_BOOL: (pa.bool_(), bool),
    FieldDescriptor.CPPTYPE_STRING: (pa.string(), lambda text: text),
}
_NANOSECONDS: Final = pa.timestamp("ns", tz="UTC")
_EXTENSIONS: Final = "_extensions"
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_BAD_VALUE: Final = (DecodeError, json_format.Error, ValueError, TypeError, OverflowError, RecursionError)


class RegisteredProtobuf:
    """Decodes record values with a Protobuf schema from a registry.

    The schema may declare several message types. Each value selects one, by a list of indexes after its schema id.
    """

    type = PROTOBUF

    def __init__(self, schema: Resolved) -> None:
        self._pool = pool = DescriptorPool()
        files = [pool.AddSerializedFile(file) for file in SHARED_PARSER.call("descriptors", schema)]
        self._messages = list(files[-1].message_types_by_name.values())
        self._writers: dict[str, _MessageSchema] = {}
        self._table_writers: dict[str, _ExactMessage] = {}

    def writer(self, value: bytes, start: int) -> tuple[WriterSchema, int]:
        message, start = self._message_of(value, start)
        if message.full_name not in self._writers:
            self._writers[message.full_name] = _MessageSchema(message)
        return self._writers[message.full_name], start

    def table_writer(self, value: bytes, start: int) -> tuple[WriterSchema, int]:
        message, start = self._message_of(value, start)
        if message.full_name not in self._table_writers:
            self._table_writers[message.full_name] = _ExactMessage(message)
        return self._table_writers[message.full_name], start

    def fields_of(self, message: str) -> pa.StructType:
        try:
            return _MessageSchema(self._pool.FindMessageTypeByName(message)).fields
        except KeyError:
            return self.writer(b"\0", 0)[0].fields

    def table_fields_of(self, messages: Iterable[str]) -> Iterator[pa.StructType]:
        """Yield the fields of each of the named messages that the schema has."""
        for message in messages:
            with suppress(KeyError):
                yield _ExactMessage(self._pool.FindMessageTypeByName(message)).fields

    def to_json(self, value: bytes, start: int) -> str:
        message, start = self._message_of(value, start)
        return str(_decoded(GetMessageClass(message), value[start:], _json))

    def _message_of(self, value: bytes, start: int) -> tuple[Any, int]:
        try:
            count, start = read_varint(value, start)
            message, choices = self._messages[0], self._messages
            for _ in range(count):
                index, start = read_varint(value, start)
                message = choices[index if index >= 0 else len(choices)]
                if message.GetOptions().map_entry:  # some of Java's serialisers do not count the types of map entries
                    message = [each for each in choices if not each.GetOptions().map_entry][index]
                choices = message.nested_types
        except (IndexError, CorruptError) as error:
            raise MisfitError("The value does not name a message of its Protobuf schema.") from error
        return message, start


class _MessageSchema:
    def __init__(self, message: Any) -> None:
        self.name = message.full_name
        self._class = GetMessageClass(message)
        self._field_count = 0
        self.fields, self._convert = self._struct(message, ())

    @cached_property
    def native(self) -> NativeDecoder | None:
        return protobuf_decoder(self._class.DESCRIPTOR, self.fields, partial(_decoded, convert=_json))

    def read(self, value: bytes, start: int) -> Any:
        return _decoded(self._class, value[start:], self._convert)

    def _struct(self, message: Any, within: tuple[str, ...]) -> Column:
        self._field_count += len(message.fields)
        self._check_size(within)
        columns = [(f.name, f.has_presence, *self._field(f, (*within, message.full_name))) for f in message.fields]

        def convert(value: Any) -> dict[str, Any]:
            return {
                name: None if has_presence and not value.HasField(name) else read(getattr(value, name))
                for name, has_presence, _, read in columns
            }

        return pa.struct({name: type_ for name, _, type_, _ in columns}), convert

    def _check_size(self, within: tuple[str, ...]) -> None:
        if self._field_count > FIELDS_MAX or len(within) > NESTING_MAX:
            raise MisfitError("The Protobuf message has too many fields or levels to become columns.")

    def _field(self, field: Any, within: tuple[str, ...]) -> Column:
        if field.message_type is not None and field.message_type.GetOptions().map_entry:
            (key_type, read_key), (type_, read) = (self._single(each, within) for each in field.message_type.fields)
            return pa.map_(key_type, type_), lambda found: [(read_key(key), read(found[key])) for key in sorted(found)]
        type_, read = self._single(field, within)
        if field.is_repeated:
            return pa.list_(pa.field("element", type_)), lambda found: [read(each) for each in found]
        return type_, read

    def _single(self, field: Any, within: tuple[str, ...]) -> Column:
        if field.enum_type is not None:
            names = {each.number: each.name for each in reversed(field.enum_type.values)}
            return pa.string(), lambda number: names.get(number) or str(number)
        if (message := field.message_type) is None:
            return (pa.binary(), bytes) if field.type == field.TYPE_BYTES else _SCALARS[field.cpp_type]
        if message.full_name == "google.protobuf.Timestamp":
            return pa.timestamp("us", tz="UTC"), lambda at: _EPOCH + timedelta(0, at.seconds, at.nanos // 1000)
        if message.file.name == "google/protobuf/wrappers.proto":
            type_, read = self._single(message.fields[0], within)
            return type_, lambda wrapper: read(wrapper.value)
        if message.full_name in within or message.file.name == "google/protobuf/struct.proto" or not message.fields:
            return pa.string(), _json
        return self._struct(message, within)


class _ExactMessage(_MessageSchema):
    """Decodes any message for a table, so that different values stay different. Fields carry their numbers."""

    def __init__(self, message: Any, *, is_fallback: bool = False) -> None:
        self._is_fallback = is_fallback
        self._is_too_large = False
        super().__init__(message)

    @cached_property
    def native(self) -> NativeDecoder | None:
        if self._is_fallback or self._is_too_large:
            return None
        return protobuf_decoder(self._class.DESCRIPTOR, self.fields, partial(_decoded, convert=_any_json))

    @cached_property
    def sizes(self) -> MessageSizes:
        return MessageSizes(self._class.DESCRIPTOR, self.fields)

    @cached_property
    def fallback(self) -> _ExactMessage:
        """The decoder that also accepts timestamps beyond the range of 64-bit nanoseconds."""
        return _ExactMessage(self._class.DESCRIPTOR, is_fallback=True)

    def _check_size(self, within: tuple[str, ...]) -> None:
        """No message is too large, because ``_single`` turns the excess into JSON text."""

    def _struct(self, message: Any, within: tuple[str, ...]) -> Column:
        type_, convert = super()._struct(message, within)
        fields = [
            marks.marked(
                field,
                {
                    marks.MESSAGE: message.full_name,
                    marks.NUMBER: str(declared.number),
                    marks.DEFAULT: _default(declared),
                },
            )
            for field, declared in zip(type_, message.fields, strict=True)
        ]
        if not message.extension_ranges:
            return pa.struct(fields), convert
        fields.append(marks.marked(marks.JSON_TEXT.with_name(_EXTENSIONS), {marks.ROLE: _EXTENSIONS}))
        return pa.struct(fields), lambda value: convert(value) | {_EXTENSIONS: _extensions(value)}

    def _single(self, field: Any, within: tuple[str, ...]) -> Column:
        message = field.message_type
        if message is not None and message.full_name == "google.protobuf.Timestamp":
            if self._is_fallback:
                return marks.variants(_NANOSECONDS, pa.timestamp("us", tz="UTC"), pa.string()), _any_time
            return _NANOSECONDS, _nanoseconds
        if message is not None and (self._field_count > FIELDS_MAX or len(within) > NESTING_MAX):
            self._is_too_large = True
            return pa.string(), _any_json
        type_, read = super()._single(field, within)
        return type_, _any_json if read is _json else read


def _default(field: Any) -> str:
    if field.has_presence:
        return ""
    if field.is_repeated:
        return "[]"
    if field.enum_type is not None:
        return json_text(field.enum_type.values[0].name)
    return json_text("" if field.type == field.TYPE_BYTES else field.default_value)


def _nanoseconds(time: Any) -> int:
    count: int = time.seconds * 10**9 + time.nanos
    if abs(count) >= 2**63:
        raise MisfitError("A timestamp is out of range.")
    return count


def _any_time(time: Any) -> dict[str, Any]:
    count = time.seconds * 10**9 + time.nanos
    if abs(count) < 2**63:
        return {"0": count}
    micros = count // 1000 if abs(count // 1000) < 2**63 else None
    is_exact = micros is not None and not count % 1000
    return {"1": micros, "2": None if is_exact else json_text({"seconds": time.seconds, "nanos": time.nanos})}


def _extensions(message: Any) -> str | None:
    found = {field.full_name: _plain(value) for field, value in message.ListFields() if field.is_extension}
    return json_text(found) if found else None


def _any_json(message: Any) -> Any:
    """Return Protobuf's JSON, or the plain fields of a message that has none, such as an ``Any`` of an unknown type."""
    try:
        return _json(message)
    except _BAD_VALUE:
        return json_text(_plain(message))


def _plain(value: Any) -> Any:
    if isinstance(value, Message):
        return {field.name: _plain(each) for field, each in value.ListFields()}
    if isinstance(value, Mapping):
        return {key: _plain(value[key]) for key in sorted(value)}
    return value if isinstance(value, str | bytes | int | float) else [_plain(each) for each in value]


def _decoded(message_class: Any, data: bytes, convert: Callable[[Any], Any]) -> Any:
    try:
        return convert(message_class.FromString(data))
    except _BAD_VALUE as error:
        raise MisfitError(f"The value does not match its Protobuf schema: {error}.") from error


def _json(message: Any) -> Any:
    return json_format.MessageToJson(
        message,
        preserving_proto_field_name=True,
        always_print_fields_with_no_presence=True,
        descriptor_pool=message.DESCRIPTOR.file.pool,
        ensure_ascii=False,
        indent=None,
    )
