"""The wire format between the gateways of a zone: ``[size u32][correlation id u32][code u8][body]``, big-endian.

The code is the request type (``Kind``) in a request, and the ``Status`` in a response. Responses arrive in any order. A
gateway rejects a request type that it does not know. Frames have no version, so changing the format of a body requires
a new request type.
"""

import struct
from collections.abc import Sequence
from enum import IntEnum
from typing import Final, NamedTuple

from raylog.model.runtime.buffers import Buffer, total_bytes
from raylog.protocol.transport.frame_memory import SIZE_BYTES

_HEAD: Final = struct.Struct(">IB")
CORRELATION_IDS: Final = 1 << 32


class Kind(IntEnum):
    PING = 0
    """A liveness check, which immediately gets an empty response."""
    READ = 1
    """Ranges of objects in the bucket."""
    FEED = 2
    """A poll of the feed of a leader in another zone."""
    JOIN = 16
    """This and the following kinds let a node's gateways share uploads (``gateway.uploads.messages``)."""
    LEAVE = 17
    PART = 18
    TRAFFIC = 19


class Status(IntEnum):
    OK = 0
    REFUSED = 1
    """The body is the reason, in UTF-8."""


class Frame(NamedTuple):
    correlation_id: int
    code: int
    body: memoryview


def encode_frame(correlation_id: int, code: Kind | Status, body: Sequence[Buffer]) -> list[Buffer]:
    size_bytes = _HEAD.size + total_bytes(body)
    return [size_bytes.to_bytes(SIZE_BYTES, "big") + _HEAD.pack(correlation_id, code), *body]


def decode_frame(frame: Buffer) -> Frame | None:
    """Decode a frame without its size prefix. Return None if the frame is too short."""
    if len(frame) < _HEAD.size:
        return None
    correlation_id, code = _HEAD.unpack_from(frame)
    return Frame(correlation_id, code, memoryview(frame)[_HEAD.size :])
