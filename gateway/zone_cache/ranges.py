"""Encodes READ requests, in which a gateway requests byte ranges from the gateway that caches them for the zone.

Objects are divided into aligned *pieces* of ``PIECE_BYTES``, each cached by one gateway. A range lies within one piece.

A request is a sequence of ``[key length u16][key] [position u64][size u32][flags u8]``, big-endian. Key length 0
repeats the previous key. The response has one byte per range, 1 if its data is included, followed by the data in order.
"""

import struct
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from raylog.model.errors import CorruptError, InvalidError
from raylog.model.runtime.buffers import Buffer
from raylog.storage.keys import ObjectKind, object_name
from raylog.storage.reads.block_cache import blocks_of
from raylog.storage.reads.extent_cache import unpinned

PIECE_BYTES: Final = 16 << 20
"""The size of the parts of an object that are each cached by one gateway. By default, a slot or an upload fits in one
part. All gateways must use the same value."""

_KEY_LENGTH: Final = struct.Struct(">H")
_RANGE: Final = struct.Struct(">QIB")
_BEHIND: Final = 1
_AHEAD: Final = 2


class WantedRange(NamedTuple):
    key: str
    position: int
    size_bytes: int
    is_behind: bool = False
    """Whether the reader lags far behind the end of its log."""
    is_ahead: bool = False
    """Whether this is read-ahead: the caching gateway loads the range but does not return it."""

    @property
    def end(self) -> int:
        return self.position + self.size_bytes

    @property
    def piece(self) -> str:
        """The name that is hashed to choose the gateway that caches this range.

        It is the object's key for the first ``PIECE_BYTES`` of the object, and ``key#N`` for each later part.
        """
        number = self.position // PIECE_BYTES
        return f"{self.key}#{number}" if number else self.key

    def split(self) -> Iterator[WantedRange]:
        """Split the range at multiples of ``PIECE_BYTES``, because a different gateway may cache each part."""
        for number in blocks_of(self.position, self.size_bytes, PIECE_BYTES):
            start, end = max(self.position, number * PIECE_BYTES), min(self.end, (number + 1) * PIECE_BYTES)
            yield WantedRange(self.key, start, end - start, self.is_behind, self.is_ahead)


def encode_request(ranges: Sequence[WantedRange]) -> bytes:
    parts: list[bytes] = []
    key = ""
    for wanted in ranges:
        name = b"" if wanted.key == key else wanted.key.encode()
        key = wanted.key
        flags = _BEHIND * wanted.is_behind | _AHEAD * wanted.is_ahead
        parts += _KEY_LENGTH.pack(len(name)), name, _RANGE.pack(wanted.position, wanted.size_bytes, flags)
    return b"".join(parts)


def decode_request(body: memoryview) -> list[WantedRange]:
    """Decode and validate another gateway's request for byte ranges of objects.

    Raises InvalidError if the body is malformed, names an object that holds no records, or has a range that is empty or
    crosses a multiple of ``PIECE_BYTES``.
    """
    try:
        ranges = list(_decoded(body))
    except (struct.error, UnicodeDecodeError) as error:
        raise InvalidError("The request for ranges is truncated or garbled.") from error
    for key in dict.fromkeys(wanted.key for wanted in ranges):
        name = object_name(key)
        is_leader_slot = name.kind is ObjectKind.SLOT and name.leader_id is not None
        if not is_leader_slot and name.kind not in (ObjectKind.SEGMENT, ObjectKind.UPLOAD):
            raise InvalidError(f"'{key}' is not a leader's slot, a segment or an upload.")
    for wanted in ranges:
        if not 0 < wanted.size_bytes <= PIECE_BYTES - wanted.position % PIECE_BYTES:
            raise InvalidError(f"A range of '{wanted.key}' is empty, or is not within one piece.")
    return ranges


def _decoded(body: memoryview) -> Iterator[WantedRange]:
    at, key = 0, ""
    while at < len(body):
        (key_length,) = _KEY_LENGTH.unpack_from(body, at)
        at += _KEY_LENGTH.size + key_length
        if key_length:
            key = str(body[at - key_length : at], "utf-8")
        position, size_bytes, flags = _RANGE.unpack_from(body, at)
        at += _RANGE.size
        yield WantedRange(key, position, size_bytes, bool(flags & _BEHIND), bool(flags & _AHEAD))


def encode_response(data: Sequence[Sequence[Buffer]]) -> list[Buffer]:
    """Encode the response to another gateway's request for byte ranges of objects.

    ``data`` has one list of buffers per requested range. An empty list means that the range is not returned.
    """
    return [bytes(bool(buffers) for buffers in data), *(buffer for buffers in data for buffer in buffers)]


def decode_response(body: memoryview, ranges: Sequence[WantedRange]) -> list[memoryview | None]:
    """Split another gateway's response into the data of each requested byte range, with None for an omitted range.

    Raises CorruptError if the response's size does not match ``ranges``.
    """
    data: list[memoryview | None] = []
    at = len(ranges)
    for wanted, is_included in zip(ranges, body[:at], strict=False):
        data.append(unpinned(body[at : at + wanted.size_bytes], len(body)) if is_included else None)
        at += wanted.size_bytes if is_included else 0
    if at != len(body):
        raise CorruptError(f"A gateway responded with {len(body)} bytes instead of {at}.")
    return data
