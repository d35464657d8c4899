"""Requests and responses as dictionaries, in the structure of each API version.

A request may have the fields of several versions, and lacks those that keep their defaults. Responses are decoded here,
because kio rejects valid values such as a time of -1.
"""

import struct
from collections.abc import Callable, Iterator, Mapping
from enum import IntEnum
from functools import cache
from io import BytesIO
from typing import Any
from uuid import UUID

from kio.schema.errors import ErrorCode

from raylog.protocol.schema import NUMBERS, FieldShape, shapes
from raylog.protocol.values import ms
from raylog.protocol.varints import read_uvarint
from raylog.protocol.wire import encode_request, request_schema, response_schema

Message = dict[str, Any]

_shapes = cache(shapes)
_FORMATS = NUMBERS | {"timedelta_i32": "i", "timedelta_i64": "q", "datetime_i64": "q"}


class Api(IntEnum):
    """An API's key, with the versions that clients send."""

    versions: range

    def __new__(cls, key: int, first: int, last: int) -> Api:
        api = int.__new__(cls, key)
        api._value_, api.versions = key, range(first, last + 1)
        return api

    PRODUCE = 0, 3, 13
    FETCH = 1, 4, 18
    LIST_OFFSETS = 2, 1, 11
    METADATA = 3, 0, 13
    OFFSET_COMMIT = 8, 2, 10
    OFFSET_FETCH = 9, 1, 10
    FIND_COORDINATOR = 10, 0, 6
    JOIN_GROUP = 11, 0, 9
    LEAVE_GROUP = 13, 0, 5
    SYNC_GROUP = 14, 0, 5
    CREATE_TOPICS = 19, 2, 7
    DELETE_TOPICS = 20, 1, 6
    DELETE_RECORDS = 21, 0, 2
    INIT_PRODUCER_ID = 22, 0, 5
    ADD_PARTITIONS_TO_TXN = 24, 0, 3
    ADD_OFFSETS_TO_TXN = 25, 0, 4
    END_TXN = 26, 0, 5
    WRITE_TXN_MARKERS = 27, 1, 2
    TXN_OFFSET_COMMIT = 28, 0, 6
    DESCRIBE_CONFIGS = 32, 1, 4
    ALTER_CONFIGS = 33, 0, 2
    CREATE_PARTITIONS = 37, 0, 3
    DELETE_GROUPS = 42, 0, 3
    INCREMENTAL_ALTER_CONFIGS = 44, 0, 1
    OFFSET_DELETE = 47, 0, 0
    DESCRIBE_PRODUCERS = 61, 0, 0
    DESCRIBE_TRANSACTIONS = 65, 0, 0


def encode(api: Api, version: int, request: Message) -> bytes:
    entity = _entity(request_schema(api.value, version), request)
    return b"".join(encode_request(entity, correlation_id=1, client_id="differential"))


def decode(api: Api, version: int, frame: bytes) -> Message:
    """Decode a response. Error codes become their names, and tagged fields, which are optional, are dropped."""
    schema, reader = response_schema(api.value, version), _Reader(frame[4:])
    if schema.__flexible__:
        reader.skip_tags()
    response = reader.entity(schema)
    assert not reader.read(), f"The response to {api.name} v{version} has surplus bytes."
    return response


def leaves(value: Any, name: str = "") -> Iterator[tuple[str, Any]]:
    """Yield each plain value in a message, with the name of its field."""
    if isinstance(value, dict):
        for field, inner in value.items():
            yield from leaves(inner, field)
    elif isinstance(value, list):
        for inner in value:
            yield from leaves(inner, name)
    else:
        yield name, value


def mapped(value: Any, change: Callable[[str, Any], Any], name: str = "") -> Any:
    """Return a copy of a message with each plain value replaced by ``change(field, value)``."""
    if isinstance(value, dict):
        return {field: mapped(inner, change, field) for field, inner in value.items()}
    return [mapped(inner, change, name) for inner in value] if isinstance(value, list) else change(name, value)


def first(message: Message, field: str, default: Any = None) -> Any:
    return next((value for name, value in leaves(message) if name == field), default)


def errors(response: Message) -> set[str]:
    return {value for name, value in leaves(response) if name.endswith("error_code")} - {"NONE"}


def _entity(schema: Any, values: Mapping[str, Any]) -> Any:
    return schema(**{s.name: _field(s, values[s.name]) if s.name in values else s.empty for s in _shapes(schema)})


def _field(shape: FieldShape, value: Any) -> Any:
    if isinstance(value, list):
        return tuple(_field(shape, each) for each in value)
    if isinstance(value, dict):
        return _entity(shape.entity, value)
    return ms(value) if shape.kind.startswith("timedelta") else value


class _Reader(BytesIO):
    def entity(self, schema: Any) -> Message:
        is_flexible = schema.__flexible__
        message = {shape.name: self._field(shape, is_flexible) for shape in _shapes(schema) if shape.tag is None}
        if is_flexible:
            self.skip_tags()
        return message

    def skip_tags(self) -> None:
        for _ in range(self._uvarint()):
            self._uvarint()
            self.read(self._uvarint())

    def _field(self, shape: FieldShape, is_flexible: bool) -> Any:
        if not shape.is_array:
            return self._value(shape, is_flexible)
        count = self._uvarint() - 1 if is_flexible else self._number("i")
        return None if count < 0 else [self._value(shape, is_flexible) for _ in range(count)]

    def _value(self, shape: FieldShape, is_flexible: bool) -> Any:
        match shape.kind:
            case "entity":
                return self.entity(shape.entity)
            case "error_code":
                return ErrorCode(self._number("h")).name.upper()
            case "uuid":
                return UUID(bytes=self.read(16))
            case "string":
                size = self._uvarint() - 1 if is_flexible else self._number("h")
                return None if size < 0 else self.read(size).decode()
            case "bytes" | "records":
                size = self._uvarint() - 1 if is_flexible else self._number("i")
                return None if size < 0 else self.read(size)
            case kind:
                return self._number(_FORMATS[kind])

    def _number(self, code: str) -> Any:
        return struct.unpack(f">{code}", self.read(struct.calcsize(f">{code}")))[0]

    def _uvarint(self) -> int:
        value, position = read_uvarint(self.getvalue(), self.tell())
        self.seek(position)
        return value
