"""References, which a gateway sends to a leader process in place of a batch that it has uploaded to the bucket.

A reference gives the batch's location and everything that the leader needs to know about it. It travels only to
leaders' internal listeners, in the ``records`` field of a Produce request: ``[magic 4][upload u64][position u64][flags
u8][age u16]``, big-endian, followed by the 61-byte batch header. Clients cannot send one, because gateways accept only
batches with base offset 0. An age marks a gateway's last reference of a round (``storage.pacing.upload_rounds``).
"""

import struct
from dataclasses import dataclass
from typing import Final

from raylog.model.errors import CorruptError
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.batches.batch import HEADER_BYTES, BatchHeader, read_bare_header

KEYS_CHECKED: Final = 1
"""Every record has a key."""
OLDEST_CHECKED: Final = 2
"""No record is older than the topic's ``message.timestamp.before.max.ms`` allows."""
URGENT: Final = 4
"""A blocked producer is waiting for this batch or an earlier one, and this is the upload's last batch for this
leader."""

UNUSABLE_REFERENCE: Final = "The referenced upload is too old, or this WAL class does not accept references."
"""The message with which a leader rejects a reference."""

_MAGIC: Final = b"RLUR"
_HEAD: Final = struct.Struct(">4sQQBH")
_NO_AGE: Final = 0xFFFF


@dataclass(frozen=True, slots=True, kw_only=True)
class Reference:
    upload: int
    """The upload's number."""
    position: int
    """The first byte of the batch, counted from the object's start."""
    header: BatchHeader
    flags: int = 0
    age_ms: int | None = None
    """How long ago the upload was cut, if this is the gateway's last reference of a round for this leader."""


def encode_reference(upload: int, position: int, batch: Buffer, flags: int = 0) -> bytes:
    """Encode the location and header of an uploaded batch, which a gateway sends to the leader in place of the batch.
    ``batch`` must contain at least the batch header."""
    return _HEAD.pack(_MAGIC, upload, position, flags, _NO_AGE) + bytes(memoryview(batch)[:HEADER_BYTES])


def as_urgent(reference: bytes) -> bytes:
    """Flag an encoded reference to an uploaded batch as urgent, and return the result. The flag tells the leader to
    flush early, because a producer is blocked."""
    magic, upload, position, flags, age_ms = _HEAD.unpack_from(reference)
    return _HEAD.pack(magic, upload, position, flags | URGENT, age_ms) + reference[_HEAD.size :]


def as_last(reference: bytes, age_s: float) -> bytes:
    """Mark an encoded reference as a gateway's last of a round whose upload was cut ``age_s`` ago."""
    magic, upload, position, flags, _ = _HEAD.unpack_from(reference)
    return _HEAD.pack(magic, upload, position, flags, min(round(1000 * age_s), _NO_AGE - 1)) + reference[_HEAD.size :]


def is_reference(records: Buffer | None) -> bool:
    """Return whether a Produce request's ``records`` field holds a reference to an upload instead of batches. A batch
    cannot be mistaken for one, because its base offset would have to exceed 5.9e18."""
    # Check the first byte alone first: that is cheap, and rules out nearly every batch.
    return bool(records) and records[0] == _MAGIC[0] and bytes(records[: len(_MAGIC)]) == _MAGIC  # type: ignore[index]


def decode_reference(data: Buffer) -> Reference:
    """Decode the location and header of an uploaded batch, which a gateway has sent in place of the batch. Raises
    CorruptError if they are malformed."""
    if len(data) != _HEAD.size + HEADER_BYTES:
        raise CorruptError(f"A reference has {len(data)} bytes instead of {_HEAD.size + HEADER_BYTES}.")
    magic, upload, position, flags, age_ms = _HEAD.unpack_from(data)
    if magic != _MAGIC:
        raise CorruptError(f"A reference has the wrong magic number {magic!r}.")
    header, age_ms = read_bare_header(data, _HEAD.size), None if age_ms == _NO_AGE else age_ms
    return Reference(upload=upload, position=position, header=header, flags=flags, age_ms=age_ms)
