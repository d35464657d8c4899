"""Variable-length encodings: unsigned varints in messages, zigzag varints and length-prefixed bytes in records."""

from typing import Final

from raylog.model.errors import CorruptError, InvalidError
from raylog.model.runtime.buffers import Buffer

_ONE_BYTE: Final = [bytes([value]) for value in range(0x80)]


def wrapped(value: int) -> int:
    """Return a sum or difference as Java's 64-bit arithmetic gives it."""
    return value if value.bit_length() < 64 else (value + 2**63) % 2**64 - 2**63


def append_uvarint(small: bytearray, value: int) -> None:
    """Append Kafka's unsigned varint: 7 bits per byte, least significant first, with the top bit set if more follow."""
    while value > 0x7F:
        small.append((value & 0x7F) | 0x80)
        value >>= 7
    small.append(value)


def uvarint(value: int) -> bytes:
    """Encode an unsigned varint."""
    if value < 0x80:
        return _ONE_BYTE[value]
    encoded = bytearray()
    append_uvarint(encoded, value)
    return bytes(encoded)


def compact_string(text: str | None) -> bytes:
    """Encode a nullable string as flexible versions do (KIP-482)."""
    if not text:
        return b"\0" if text is None else b"\1"
    encoded = text.encode()
    return uvarint(len(encoded) + 1) + encoded


def read_uvarint(frame: Buffer, position: int) -> tuple[int, int]:
    """Read an unsigned varint, and return it with the position after it. Raises InvalidError or IndexError."""
    value = shift = 0
    while shift < 35:
        byte = frame[position]
        position += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value, position
        shift += 7
    raise InvalidError("A variable-length integer is longer than 5 bytes.")


def append_varint(content: bytearray, value: int) -> None:
    """Append a signed integer of up to 64 bits as a zigzag varint."""
    zigzag = (value << 1) ^ (value >> 63)
    while zigzag > 0x7F:
        content.append((zigzag & 0x7F) | 0x80)
        zigzag >>= 7
    content.append(zigzag)


def read_varint(data: Buffer, at: int) -> tuple[int, int]:
    """Read a zigzag varint, and return it with the position after it. Raises CorruptError or IndexError."""
    byte = data[at]
    at += 1
    if byte < 0x80:
        return (byte >> 1) ^ -(byte & 1), at
    value, shift = byte & 0x7F, 7
    while shift < 70:
        byte = data[at]
        at += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return (value >> 1) ^ -(value & 1), at
        shift += 7
    raise CorruptError("A variable-length integer in a record is too long.")


class FieldReader:
    """Reads the fields of a batch's uncompressed records in order. Raises CorruptError or IndexError if one is
    truncated."""

    __slots__ = ("_data", "_end", "_position")

    def __init__(self, data: Buffer) -> None:
        self._data = memoryview(data)
        self._position = 0
        self._end = len(self._data)

    @property
    def at_end(self) -> bool:
        return self._position == self._end

    @property
    def position(self) -> int:
        return self._position

    def varint(self) -> int:
        value, self._position = read_varint(self._data, self._position)
        return value

    def skip(self, size: int) -> None:
        self._position += size

    def nullable_bytes(self) -> bytes | None:
        size = self.varint()
        if size < 0:
            return None
        if size > self._end - self._position:
            raise CorruptError(f"A field of {size} bytes does not fit into its record.")
        start = self._position
        self._position += size
        return bytes(self._data[start : self._position])
