"""Codecs for the Kafka formats that are not requests or responses: coordinator records and the embedded consumer
protocol.

A ``Layout`` writes and reads values of one type. It supports both of Kafka's encodings, plain and *flexible* (KIP-482),
and fields that exist only in some versions. Reading raises CorruptError if the bytes are truncated or malformed.
"""

import struct
from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache
from operator import attrgetter
from typing import Any, Final, NamedTuple
from uuid import UUID

from raylog.model.errors import CorruptError, InvalidError, NewerFormatError
from raylog.protocol.varints import append_uvarint, read_uvarint

_I32: Final = struct.Struct(">i")
_I16_MAX: Final = (1 << 15) - 1


def is_writable(*texts: str | None) -> bool:
    """Return whether all the strings fit the 16-bit length fields of coordinator records. Requests can carry longer
    ones."""
    return all(text is None or len(text) * 4 <= _I16_MAX or len(text.encode()) <= _I16_MAX for text in texts)


class Output:
    """The buffer into which a coordinator record or consumer protocol payload is encoded. It also holds the format
    version, and whether Kafka's flexible encoding (KIP-482) is used."""

    __slots__ = ("data", "is_flexible", "version")

    def __init__(self, version: int = 0, *, is_flexible: bool = False) -> None:
        self.data = bytearray()
        self.version = version
        self.is_flexible = is_flexible

    def count(self, count: int) -> None:
        """Write the number of elements that follow. -1 stands for null."""
        if self.is_flexible:
            append_uvarint(self.data, count + 1)
        else:
            self.data += _I32.pack(count)

    def no_tags(self) -> None:
        if self.is_flexible:
            self.data.append(0)


class Input:
    """The bytes of a coordinator record or consumer protocol payload that is being decoded. It also holds the read
    position, the format version, and whether Kafka's flexible encoding (KIP-482) is used."""

    __slots__ = ("data", "is_flexible", "position", "version")

    def __init__(self, data: bytes, version: int = 0, *, is_flexible: bool = False) -> None:
        self.data = data
        self.position = 0
        self.version = version
        self.is_flexible = is_flexible

    def take(self, size: int) -> bytes:
        start = self.position
        end = start + size
        if size < 0 or end > len(self.data):
            raise CorruptError(f"A coordinator record is truncated in a field of {size} bytes.")
        self.position = end
        return self.data[start:end]

    def text(self, size: int) -> str:
        try:
            return self.take(size).decode()
        except UnicodeDecodeError as error:
            raise CorruptError(f"A string in a coordinator record is not UTF-8: {error}.") from error

    def count(self, *, is_nullable: bool = False) -> int:
        """Read an array's length prefix. With ``is_nullable``, a null array gives 0. Raises CorruptError if the length
        is otherwise negative, or exceeds the remaining bytes."""
        count = self.uvarint() - 1 if self.is_flexible else INT32.read(self)
        if is_nullable and count == -1:
            return 0
        if not 0 <= count <= len(self.data) - self.position:
            raise CorruptError(f"A coordinator record has an invalid array length of {count} elements.")
        return count

    def tags(self) -> Mapping[int, bytes]:
        """Read a structure's tagged fields (KIP-482), and return their raw bytes by tag. In a non-flexible version,
        read nothing and return an empty mapping."""
        if not self.is_flexible or not (count := self.uvarint()):
            return _NO_TAGS
        return {self.uvarint(): self.take(self.uvarint()) for _ in range(count)}

    def uvarint(self) -> int:
        position = self.position
        if position < len(self.data) and self.data[position] < 0x80:  # Most varints take one byte.
            self.position = position + 1
            return self.data[position]
        try:
            value, self.position = read_uvarint(self.data, position)
        except IndexError:
            raise CorruptError("A coordinator record is truncated in a number.") from None
        except InvalidError as error:
            raise CorruptError(f"A coordinator record is malformed: {error}") from None
        return value


_NO_TAGS: Final[Mapping[int, bytes]] = {}


class Layout[T](NamedTuple):
    write: Callable[[Output, T], object]
    read: Callable[[Input], T]


def _number(code: str) -> Layout[int]:
    form = struct.Struct(f">{code}")
    pack, unpack_from, size = form.pack, form.unpack_from, form.size

    def write(out: Output, value: int) -> None:
        out.data += pack(value)

    def read(source: Input) -> int:
        try:
            value: int = unpack_from(source.data, source.position)[0]
        except struct.error:
            raise CorruptError("A coordinator record is truncated in a number.") from None
        source.position += size
        return value

    return Layout(write, read)


INT8, INT16, UINT16, INT32, INT64, FLOAT64 = map(_number, "bhHiqd")


def _sized(plain_size: Layout[int], *, is_text: bool, is_nullable: bool = False) -> Layout[Any]:
    """Return a codec for length-prefixed bytes or strings. ``plain_size`` encodes the length in non-flexible versions,
    whereas flexible versions use a varint."""
    write_size, read_size = plain_size

    def write(out: Output, value: str | bytes | None) -> None:
        data = value.encode() if isinstance(value, str) else value
        size = -1 if data is None else len(data)
        if out.is_flexible:
            append_uvarint(out.data, size + 1)
        else:
            write_size(out, size)
        out.data += data or b""

    def read(source: Input) -> str | bytes | None:
        size = source.uvarint() - 1 if source.is_flexible else read_size(source)
        if size == -1 and is_nullable:
            return None
        return source.text(size) if is_text else source.take(size)

    return Layout(write, read)


TEXT: Final[Layout[str]] = _sized(INT16, is_text=True)
NULLABLE_TEXT: Final[Layout[str | None]] = _sized(INT16, is_text=True, is_nullable=True)
DATA: Final[Layout[bytes]] = _sized(INT32, is_text=False)
NULLABLE_DATA: Final[Layout[bytes | None]] = _sized(INT32, is_text=False, is_nullable=True)


def _write_id(out: Output, value: UUID) -> None:
    out.data += value.bytes


@lru_cache(maxsize=1024)
def _id(data: bytes) -> UUID:
    """Decode a UUID, such as a topic id. Results are cached, so that group members with the same topics share one
    object per topic id."""
    return UUID(bytes=data)


ID: Final[Layout[Any]] = Layout(_write_id, lambda source: _id(source.take(16)))


def array[T](element: Layout[T], *, is_nullable: bool = False) -> Layout[tuple[T, ...]]:
    """Return a codec for an array whose items use the codec ``element``. With ``is_nullable``, null is read as an empty
    array."""
    write_element, read_element = element

    def write(out: Output, value: tuple[T, ...]) -> None:
        out.count(len(value))
        for each in value:
            write_element(out, each)

    def read(source: Input) -> tuple[T, ...]:
        return tuple([read_element(source) for _ in range(source.count(is_nullable=is_nullable))])

    return Layout(write, read)


def numbers[K](key: Layout[K], *, is_nullable: bool = False) -> Layout[Any]:
    """Return a codec for a mapping from keys to sets of integers, such as partition numbers by topic. ``key`` is the
    codec for the keys. Keys with empty sets are dropped when reading."""

    def write(out: Output, value: Mapping[K, frozenset[int]] | None) -> None:
        out.count(-1 if value is None else len(value))
        for name, own in sorted((value or {}).items()):
            key.write(out, name)
            out.count(len(own))
            out.data += struct.pack(f">{len(own)}i", *sorted(own))
            out.no_tags()

    def read(source: Input) -> Mapping[K, frozenset[int]]:
        found: dict[K, frozenset[int]] = {}
        for _ in range(source.count(is_nullable=is_nullable)):
            name, count = key.read(source), source.count()
            own = frozenset(struct.unpack(f">{count}i", source.take(4 * count)))
            source.tags()
            if own:
                found[name] = found[name] | own if name in found else own
        return found

    return Layout(write, read)


def row(*parts: Layout[Any]) -> Layout[tuple[Any, ...]]:
    """Return a codec for a Kafka structure that is held as a Python tuple. ``parts`` are the codecs of its fields, in
    order."""

    def write(out: Output, value: tuple[Any, ...]) -> None:
        for part, each in zip(parts, value, strict=True):
            part.write(out, each)
        out.no_tags()

    def read(source: Input) -> tuple[Any, ...]:
        value = tuple([part.read(source) for part in parts])
        source.tags()
        return value

    return Layout(write, read)


def nullable[T](layout: Layout[T], null: int = -1) -> Layout[T | None]:
    """Return a codec for a structure that may be None. A structure is written after a byte with the value 1. None is
    written as a single byte, whose value is the ``null`` argument."""

    def write(out: Output, value: T | None) -> None:
        INT8.write(out, null if value is None else 1)
        if value is not None:
            layout.write(out, value)

    return Layout(write, lambda source: layout.read(source) if INT8.read(source) > 0 else None)


def converted[W, T](layout: Layout[W], written: Callable[[T], W], read: Callable[[W], T]) -> Layout[T]:
    """Adapt the codec ``layout`` to another Python type. The function ``written`` converts each value before it is
    encoded, and ``read`` converts it back after it is decoded."""
    return Layout(lambda out, value: layout.write(out, written(value)), lambda source: read(layout.read(source)))


class Field(NamedTuple):
    """An optional field of a structure: one that is tagged, or exists only in later versions."""

    layout: Layout[Any]
    default: Any = None
    since: int = 0
    """The first version that has the field."""
    tag: int | None = None
    """The tag of a tagged field, which is normally omitted when it has its default value."""
    is_always_there: bool = False


def structure[T](make: Callable[..., T], /, **fields: Layout[Any] | Field) -> Layout[T]:
    """Return a codec for a Kafka structure, given the name and codec of each field in wire order. Writing takes the
    values from an object's attributes of those names. Reading passes them to ``make`` as keyword arguments, and returns
    its result."""
    named = [(name, each if isinstance(each, Field) else Field(each)) for name, each in fields.items()]
    plain = [(name, field) for name, field in named if field.tag is None]
    tagged = sorted((field.tag, name, field) for name, field in named if field.tag is not None)
    writes = [(attrgetter(name), field.layout.write, field.since) for name, field in plain]
    reads = [(name, field.layout.read, field.since, field.default) for name, field in plain]

    def write(out: Output, value: T) -> None:
        version = out.version
        for value_of, write_field, first_version in writes:
            if version >= first_version:
                write_field(out, value_of(value))
        if out.is_flexible:
            _write_tags(out, value, tagged)

    def read(source: Input) -> T:
        version = source.version
        values = {
            name: read_field(source) if version >= first_version else default
            for name, read_field, first_version, default in reads
        }
        tags = source.tags()
        for tag, name, field in tagged:
            is_there = tag in tags
            values[name] = field.layout.read(Input(tags[tag], version, is_flexible=True)) if is_there else field.default
        return make(**values)

    return Layout(write, read)


def _write_tags(out: Output, value: Any, tagged: Iterable[tuple[int, str, Field]]) -> None:
    present = [
        (tag, field.layout, field_value)
        for tag, name, field in tagged
        if (field_value := getattr(value, name)) != field.default or field.is_always_there
    ]
    append_uvarint(out.data, len(present))
    for tag, layout, field_value in present:
        content = Output(out.version, is_flexible=True)
        layout.write(content, field_value)
        append_uvarint(out.data, tag)
        append_uvarint(out.data, len(content.data))
        out.data += content.data


class Record[T]:
    """The format of a coordinator record's value: a version number followed by a structure."""

    def __init__(
        self,
        name: str,
        layout: Layout[T],
        *,
        newest: int = 0,
        written: int = 0,
        flexible_from: int = 0,
        others: Mapping[int, Layout[T]] | None = None,
        topic: str = "__consumer_offsets",
    ) -> None:
        """Define a record format that reads versions up to ``newest``, and writes version ``written`` by default. All
        versions use ``layout``, except those that have their own layout in ``others``."""
        self._name, self._layout, self._newest, self._written = name, layout, newest, written
        self._flexible_from, self._others, self._topic = flexible_from, others or {}, topic

    def encode(self, value: T, version: int | None = None) -> bytes:
        version = self._written if version is None else version
        out = Output(version, is_flexible=version >= self._flexible_from)
        INT16.write(out, version)
        self._others.get(version, self._layout).write(out, value)
        return bytes(out.data)

    def decode(self, data: bytes) -> T:
        """Decode the value of a coordinator record, in the format version that it starts with. Raises CorruptError if
        it is malformed, or NewerFormatError if this release cannot read that version."""
        source = Input(data)
        version = source.version = INT16.read(source)
        if version < 0:
            raise CorruptError(f"A record of {self._topic} has version {version} of {self._name}.")
        if version > self._newest:
            known = f"0 to {self._newest}" if self._newest else "0"
            raise NewerFormatError(
                f"A record of {self._topic} has version {version} of {self._name}, but this Raylog reads {known}: use "
                "a newer Raylog."
            )
        source.is_flexible = version >= self._flexible_from
        return self._others.get(version, self._layout).read(source)
