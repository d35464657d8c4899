"""The flags and frames that concern a whole connection to a leader process.

- Gateways number their requests up to ``CORRELATION_ID_MASK``. The higher bits of a correlation id are flags.
- A gateway offers compression (``raylog.protocol.transport.frame_compression``) by setting ``OFFER_BIT`` in a request's
  correlation id. A leader accepts by compressing the response.
- An *origin frame* precedes a connection's first batch of a client. It is a Produce request with acks=0 and no topics.
  Its client id names the sender, and its timeout is the connection's number. A leader accepts no more requests from
  that sender's earlier connections, because they could be written after their own retries.
- A *failure frame* replaces the response to a request that the leader cannot decode, serve or respond to. It has only
  the correlation id, with ``ERROR_BIT``, and an error code.
- A *ping* is an OffsetForLeaderEpoch request without topics.

Frames that are not Kafka's start with a byte with which no request or response does.

- 0x80: compressed frames (``raylog.protocol.transport.frame_compression``).
- 0x81: the frames of the relay between zones (``raylog.protocol.relay``).
- 0x82 and 0x83: tables of batches and of their results (``writes``).
- 0xff: the offer of shared memory and references to it (``raylog.protocol.transport.frame_memory``).
"""

import struct
from typing import Final, NamedTuple

from kio.schema.errors import ErrorCode

from raylog.model.errors import RetryError
from raylog.model.runtime.buffers import Buffer

ERROR_BIT: Final = 1 << 29
"""Set in a response's correlation id if the request has failed as a whole."""

OFFER_BIT: Final = 1 << 30
"""Set in a request's correlation id if the gateway accepts compressed frames. Clients cannot set it, as gateways
replace their correlation ids."""

CORRELATION_ID_MASK: Final = ERROR_BIT - 1

FRAME_BYTES_MAX: Final = 2**31 - 2**20
"""The largest frame on any internal connection. Only a damaged stream announces more, so the receiver then disconnects.
The configured limits fail single requests instead, and need not agree between processes."""


_PING_START: Final = struct.pack(">ihh", 17, 23, 4)
"""The size prefix, and OffsetForLeaderEpoch version 4."""
_PING_END: Final = struct.pack(">hbibb", 0, 0, -2, 1, 0)
"""An empty client id, the default replica id, and no topics or tagged fields."""

_FAILURE: Final = struct.Struct(">ih")
FAILURE_FRAME_BYTES: Final = _FAILURE.size

_PRODUCE_KEY: Final = 0
CHAIN_MAX: Final = 2**31 - 1
_ORIGIN_START: Final = struct.Struct(">hhih")
"""The API key, the version, correlation id 0, and the length of the client id."""
_ORIGIN_END: Final = struct.Struct(">hhii")
"""No transactional id, acks=0, the connection's number, and no topics."""


class RequestFailedError(RetryError):
    """One request to a leader has failed, while the leader and the connection keep working.

    Background work retries as after a timeout. A producer gets ``error_code``, and any other client gets
    UNKNOWN_SERVER_ERROR.
    """

    def __init__(self, error_code: ErrorCode) -> None:
        super().__init__(f"The request to the leader process failed with {error_code.name.upper()}: see the logs.")
        self.error_code = error_code


def encode_ping(correlation_id: int) -> list[Buffer]:
    """Encode an empty request, to which every leader responds immediately."""
    return [_PING_START + correlation_id.to_bytes(4, "big") + _PING_END]


def encode_failure(correlation_id: int, error_code: ErrorCode) -> bytes:
    """Return a failure frame, including its size prefix."""
    return FAILURE_FRAME_BYTES.to_bytes(4, "big") + _FAILURE.pack(correlation_id | ERROR_BIT, error_code)


def decode_failure(frame: Buffer) -> RequestFailedError | None:
    """Return the error in a frame of ``FAILURE_FRAME_BYTES``, or None if the frame is an ordinary response."""
    correlation_id, code = _FAILURE.unpack(frame)
    return RequestFailedError(ErrorCode(code)) if correlation_id & ERROR_BIT else None


class Origin(NamedTuple):
    """Identifies one of the successive Produce connections from a gateway process to a leader."""

    sender: bytes
    number: int


def encode_origin(origin: Origin) -> bytes:
    """Return an origin frame, including its size prefix."""
    start = _ORIGIN_START.pack(_PRODUCE_KEY, 3, 0, len(origin.sender))
    frame = start + origin.sender + _ORIGIN_END.pack(-1, 0, origin.number, 0)
    return len(frame).to_bytes(4, "big") + frame


def decode_origin(frame: Buffer) -> Origin | None:
    """Return the content of an origin frame, or None for any other frame."""
    start, end = _ORIGIN_START.size, len(frame) - _ORIGIN_END.size
    if end <= start or _ORIGIN_START.unpack_from(frame) != (_PRODUCE_KEY, 3, 0, end - start):
        return None
    return Origin(bytes(frame[start:end]), _ORIGIN_END.unpack_from(frame, end)[2])
