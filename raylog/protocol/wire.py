"""Converts Kafka messages between frames and kio entities. It also parses headers cheaply, and replaces correlation ids
without decoding the body.

A *frame* is everything after the 4-byte size prefix: the header and body of a request or response. Encoding functions
return buffers to send, including the size prefix. Decoding functions take a frame.

- Malformed bytes raise ``InvalidError``, and so does an API key or version without a schema.
- ``guard`` checks every frame before kio's native reader sees it, because a hostile array length would make the reader
  abort the process.
- ApiVersions responses always use header version 0 (KIP-511).
"""

import struct
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import cache
from typing import Any, NamedTuple, cast

from kio.index import KioIndexError
from kio.schema.index import api_key_map
from kio.serial import entity_reader
from kio.serial.errors import SerialError
from kio.static.protocol import Payload

from raylog.model.errors import InvalidError
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.gather import GatherBuffer, Part
from raylog.protocol.guard import MAX_ELEMENTS, MAX_RESPONSE_ELEMENTS, Guard, entity_guard, skip_tags
from raylog.protocol.kafka import request_class, response_class
from raylog.protocol.newest import put_records, reader_as
from raylog.protocol.schemas import load_request_schema, load_response_schema
from raylog.protocol.writer import entity_writer

_REQUEST = struct.Struct(">hhih")
_REQUEST_START = struct.Struct(">hhi")
_SIZE_AND_REQUEST_START = struct.Struct(">ihhi")
_I32 = struct.Struct(">i")
_SIZE_AND_I32 = struct.Struct(">ii")

_I32_INTO = _I32.pack_into
_SIZE_PLACE = bytes(_I32.size)
_PLAIN_SUCCESS = bytes(1 + 4 + 2)
"""No tagged fields in the header, no throttle time, and ErrorCode.none."""
_JOIN_BYTES = 16 * 1024
"""A frame up to this size is copied after its new header, which is cheaper than a second buffer in ``writev``."""

# The errors that kio's reader raises for bytes that pass the guard: invalid UTF-8, null in a non-nullable field, an
# unknown error code, a timestamp outside datetime's range, or an unknown tagged field (KeyError).
_DECODE_ERRORS = (SerialError, ValueError, OverflowError, TypeError, KeyError)


@dataclass(slots=True, init=False)
class RequestHead:
    """A request's header, and the position of its body in the frame. It has an explicit ``__init__``, because mypyc
    does not compile a generated one."""

    api_key: int
    api_version: int
    correlation_id: int
    client_id: str | None
    body_start: int
    """The body's position in the frame. For an API key or version without a schema it is the position after the client
    id."""

    def __init__(
        self, api_key: int, api_version: int, correlation_id: int, client_id: str | None, body_start: int
    ) -> None:
        self.api_key = api_key
        self.api_version = api_version
        self.correlation_id = correlation_id
        self.client_id = client_id
        self.body_start = body_start


class _Codec(NamedTuple):
    schema: type[Payload]
    is_flexible: bool
    """Whether the header has tagged fields."""
    guard: Guard
    read: Callable[[Buffer, int], tuple[Payload, int]]


class _Form(NamedTuple):
    """Decodes one API version of a Kafka message, and converts between that version and the class that Raylog uses for
    all versions (``raylog.protocol.kafka``)."""

    codec: _Codec
    to_newest: Callable[[Any], Any] | None
    to_old: Callable[[Any], Any] | None
    """``to_newest`` and ``to_old`` restructure the message. They are None if the version's fields map directly."""


def request_head(frame: Buffer) -> RequestHead:
    """Parse a request header, even for an unknown API key or version. Raises InvalidError if it is malformed."""
    try:
        api_key, api_version, correlation_id, id_length = _REQUEST.unpack_from(frame)
        position = _REQUEST.size
        client_id: str | None = None
        if id_length >= 0:
            position += id_length
            client_id = str(frame[_REQUEST.size : position], "utf-8")
        if position > len(frame):
            raise InvalidError("The request is truncated in its client id.")
        if _has_flexible_request_header(api_key, api_version):
            position = skip_tags(frame, position)
    except struct.error, IndexError:
        raise InvalidError(f"A frame of {len(frame)} bytes is too short for a request header.") from None
    except UnicodeDecodeError:
        raise InvalidError("The client id of the request is not UTF-8.") from None
    return RequestHead(api_key, api_version, correlation_id, client_id, position)


def decode_request(frame: Buffer, head: RequestHead | None = None) -> tuple[RequestHead, Payload]:
    """Decode a request, and return its header and body. The body's class is specific to the request's API version.

    ``frame`` must be read-only. Pass ``head`` to avoid parsing the header again. Raises InvalidError.
    """
    if head is None:
        head = request_head(frame)
    codec = _request_codec(head.api_key, head.api_version)
    return head, _decoded(codec, frame, head.body_start)


def decode_response(api_key: int, api_version: int, frame: Buffer) -> tuple[int, Payload]:
    """Decode a response, and return its correlation id and body. The body's class is specific to ``api_version``.
    ``frame`` must be read-only. Raises InvalidError."""
    codec = _response_codec(api_key, api_version)
    position = _response_body_start(codec, frame)
    return response_correlation_id(frame), _decoded(codec, frame, position)


def read_request(frame: Buffer, head: RequestHead) -> Any:
    """Decode a request's body into the class that Raylog uses for all versions of its API (``raylog.protocol.kafka``).
    ``head`` is the parsed header, and ``frame`` must be read-only. Raises InvalidError if the request is malformed or
    its version is unknown."""
    return _read(_request_form(head.api_key, head.api_version), frame, head.body_start)


def read_response(api_key: int, api_version: int, frame: Buffer) -> Any:
    """Decode a response's body into the class that Raylog uses for all versions of its API (``raylog.protocol.kafka``).
    ``frame`` must be read-only. Raises InvalidError if the response is malformed or its version is unknown."""
    form = _response_form(api_key, api_version)
    return _read(form, frame, _response_body_start(form.codec, frame))


def response_correlation_id(frame: Buffer) -> int:
    """Return a response's correlation id. Raises InvalidError if the frame is shorter than 4 bytes."""
    try:
        return cast(int, _I32.unpack_from(frame)[0])
    except struct.error:
        raise InvalidError(f"A frame of {len(frame)} bytes is too short for a response header.") from None


def encode_request(
    request: Payload, *, correlation_id: int, client_id: str | None = None, version: int | None = None
) -> list[Buffer]:
    """Encode a request as buffers to send, without copying its records. ``version`` is the API version to write, and
    defaults to that of the request's class."""
    api_key, own = request.__api_key__, request.__version__
    version = own if version is None else version
    name = b"" if client_id is None else client_id.encode()
    head = _REQUEST.pack(api_key, version, correlation_id, -1 if client_id is None else len(name))
    codec = _request_codec(api_key, version)
    if version != own:
        request = _in_form(_request_form(api_key, version), request)
    tags = b"\0" if codec.is_flexible else b""
    return cast(list[Buffer], _framed(head + name + tags, codec.schema, request))  # requests have no file ranges


def encode_response(
    correlation_id: int, response: Payload, version: int | None = None, bytes_max: int = 0
) -> list[Part]:
    """Encode a response as buffers and file ranges to send, without copying its records. ``version`` is the API version
    to write, and defaults to that of the response's class. Raises TooLargeError above ``bytes_max``, if it is set."""
    api_key, own = response.__api_key__, response.__version__
    version = own if version is None else version
    codec = _response_codec(api_key, version)
    if version != own:
        response = _in_form(_response_form(api_key, version), response)
    head = _I32.pack(correlation_id) + (b"\0" if codec.is_flexible else b"")
    return _framed(head, codec.schema, response, bytes_max)


def with_header(api_key: int, api_version: int, body: Buffer, client_id: str, correlation_id: int) -> list[Buffer]:
    """Return the encoded body of a flexible version's request as buffers to send."""
    name = client_id.encode()
    start = _REQUEST.pack(api_key, api_version, correlation_id, len(name)) + name + b"\0"
    return [b"".join((_I32.pack(len(start) + len(body)), start, body))]


def is_plain_success(frame: Buffer) -> bool:
    """Check, without decoding it, that a response has no top-level error, no throttle time and no tagged header fields.
    The response must have a flexible header, and its body must start with the throttle time and the error code."""
    return bytes(frame[_I32.size : _I32.size + len(_PLAIN_SUCCESS)]) == _PLAIN_SUCCESS


def with_correlation_id(frame: Buffer, correlation_id: int, *, request: bool) -> list[Buffer]:
    """Return a received frame as buffers to forward, with a new correlation id. A large frame is not copied."""
    if request:
        api_key, api_version, _ = _REQUEST_START.unpack_from(frame)
        head = _SIZE_AND_REQUEST_START.pack(len(frame), api_key, api_version, correlation_id)
    else:
        head = _SIZE_AND_I32.pack(len(frame), correlation_id)
    start = len(head) - _I32.size
    return [head + frame[start:]] if len(frame) <= _JOIN_BYTES else [head, memoryview(frame)[start:]]


def with_throttle_time(api_key: int, api_version: int, frame: Buffer, throttle_ms: int) -> Buffer | None:
    """Set a response's throttle time without decoding it, or return None if that field is not the first one. A version
    without the field is returned unchanged."""
    codec = _response_codec(api_key, api_version)
    names = list(cast(Any, codec.schema).__dataclass_fields__)
    if "throttle_time" not in names:
        return frame
    if next(name for name in names if not name.startswith("__")) != "throttle_time":
        return None
    start = _response_body_start(codec, frame)
    return b"".join((frame[:start], _I32.pack(throttle_ms), frame[start + _I32.size :]))


def request_schema(api_key: int, api_version: int) -> type[Payload]:
    """Return a version's request class. Raises InvalidError if there is no such version."""
    return _request_codec(api_key, api_version).schema


def response_schema(api_key: int, api_version: int) -> type[Payload]:
    """Return a version's response class. Raises InvalidError if there is no such version."""
    return _response_codec(api_key, api_version).schema


def prepare(api_key: int, versions: Iterable[int]) -> None:
    """Preload an API's schemas, readers and writers. Otherwise the first request of each version waits a few
    milliseconds for them."""
    for version in versions:
        entity_writer(_request_codec(api_key, version).schema)
        entity_writer(_response_codec(api_key, version).schema)


def api_name(api_key: int) -> str:
    """Return Kafka's name for an API, such as ``OffsetCommit``, or ``API 123`` for an unknown key."""
    name = api_key_map.get(api_key)
    return f"API {api_key}" if name is None else name.title().replace("_", "")


@cache
def _request_codec(api_key: int, api_version: int) -> _Codec:
    return _codec(load_request_schema, api_key, api_version, MAX_ELEMENTS)


@cache
def _response_codec(api_key: int, api_version: int) -> _Codec:
    return _codec(load_response_schema, api_key, api_version, MAX_RESPONSE_ELEMENTS)


@cache
def _request_form(api_key: int, api_version: int) -> _Form:
    return _form(_request_codec(api_key, api_version), request_class(api_key))


@cache
def _response_form(api_key: int, api_version: int) -> _Form:
    return _form(_response_codec(api_key, api_version), response_class(api_key))


def _form(codec: _Codec, message: Any) -> _Form:
    # Imported lazily, because only processes that convert between versions need all these schemas.
    from raylog.protocol.other_forms import FORMS

    other = FORMS.get(message.__name__)
    converting = codec._replace(read=reader_as(message, codec.schema))
    if other is None or codec.schema.__version__ > other.last_version:
        return _Form(converting, None, None)
    _, to_newest, to_old = other
    return _Form(converting, to_newest, to_old)


def _in_form(form: _Form, message: Any) -> Any:
    return message if form.to_old is None else form.to_old(message)


def _read(form: _Form, frame: Buffer, position: int) -> Any:
    message = _decoded(form.codec, frame, position)
    return message if form.to_newest is None else form.to_newest(message)


def _response_body_start(codec: _Codec, frame: Buffer) -> int:
    if not codec.is_flexible:
        return _I32.size
    try:
        return skip_tags(frame, _I32.size)
    except IndexError:
        raise InvalidError("The response is truncated in its header.") from None


def _codec(load: Callable[[int, int], Any], api_key: int, api_version: int, elements_max: int) -> _Codec:
    # Only existing schemas are cached, so that unknown keys in requests do not fill the cache.
    try:
        schema = load(api_key, api_version)
    except KioIndexError:
        raise InvalidError(f"{api_name(api_key)} has no version {api_version} that Raylog knows.") from None
    guard = entity_guard(schema, elements_max)
    return _Codec(schema, schema.__header_schema__.__flexible__, guard, entity_reader(schema))


def _has_flexible_request_header(api_key: int, api_version: int) -> bool:
    try:
        return _request_codec(api_key, api_version).is_flexible
    except InvalidError:
        return False


def _decoded(codec: _Codec, frame: Buffer, position: int) -> Payload:
    readable, records = codec.guard(frame, position)
    try:
        entity = codec.read(readable, position)[0]
    except _DECODE_ERRORS as error:
        raise InvalidError(f"The {codec.schema.__name__} cannot be read: {error}.") from error
    if records:
        put_records(entity, records)
    return entity


def _framed(head: bytes, schema: type[Payload], entity: Payload, bytes_max: int = 0) -> list[Part]:
    gathered = GatherBuffer(bytes_max)
    first = gathered.small
    first += _SIZE_PLACE
    first += head
    entity_writer(schema)(gathered, entity)
    _I32_INTO(first, 0, len(gathered) - _I32.size)
    return gathered.finish()
