"""The relay's frames: ``[size i32][0x81][kind u8][way u8][number u64][body]``. No other frame starts with 0x81.

A *chunk* is a sequence of whole frames that one pointer replaces. Each direction of a connection has its own key, and
numbers its chunks from 1. The number is also the AES-GCM nonce, so stale bytes never pass for a chunk's.
"""

import struct
from enum import IntEnum
from typing import Final

from raylog.model.errors import InvalidError
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.transport.frame_memory import SIZE_BYTES

KEY_BYTES: Final = 16
TAG_BYTES: Final = 16
_MARK: Final = 0x81
_HEAD: Final = struct.Struct(">BBBQ")


class Way(IntEnum):
    SOCKET = 0
    RING = 1
    """The file has the encrypted chunk."""
    WAL = 2
    """The file has the chunk's batches. The pointer starts with a tag that authenticates the whole chunk."""


class Kind(IntEnum):
    KEY = 0
    """The body is the sender's key. It also says that the sender accepts pointers."""
    FILE = 1
    """The body names the file to which this way's following pointers refer, relative to the relay's folder."""
    POINTER = 2
    """The body is a reference (``raylog.protocol.transport.frame_references``)."""
    CONFIRM = 3
    """The receiver has all chunks up to this number."""
    MISSING = 4
    CONTENT = 5
    """The body is a chunk whose pointer has already been sent."""


_KINDS: Final = list(Kind)
_WAYS: Final = list(Way)


class Message:
    def __init__(self, kind: Kind, way: Way, number: int, body: memoryview) -> None:
        self.kind = kind
        self.way = way
        self.number = number
        self.body = body


def is_relay_frame(frame: Buffer) -> bool:
    return len(frame) > 0 and frame[0] == _MARK


def encode_head(kind: Kind, number: int, body_bytes: int, way: Way = Way.SOCKET) -> bytes:
    return (_HEAD.size + body_bytes).to_bytes(SIZE_BYTES, "big") + _HEAD.pack(_MARK, kind, way, number)


def encode(kind: Kind, number: int = 0, body: bytes = b"", way: Way = Way.SOCKET) -> bytes:
    return encode_head(kind, number, len(body), way) + body


def decode(frame: Buffer) -> Message:
    """Raises InvalidError."""
    try:
        _, kind, way, number = _HEAD.unpack_from(frame)
        return Message(_KINDS[kind], _WAYS[way], number, memoryview(frame)[_HEAD.size :])
    except (struct.error, IndexError) as error:
        raise InvalidError("A relay frame is malformed: it is truncated, or has an unknown kind or way.") from error


def nonce(number: int) -> bytes:
    return number.to_bytes(12, "big")
