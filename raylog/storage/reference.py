"""References, which a gateway sends to a leader process in place of a batch that it has uploaded to the bucket.

A reference gives the batch's location and everything that the leader needs to know about it. It travels only to
leaders' internal listeners, in the ``records`` field of a Produce request: ``[magic 4][version u8][upload u64][position
u64]``, big-endian, followed by the 61-byte batch header. Clients cannot send one, because gateways accept only batches
with base offset 0.

Version 2 adds ``[flags u8]`` before the batch header. It is used if any flag is set.

Version 3 adds ``[age u16]`` after the flags. It marks a gateway's last reference of a round
(``raylog.storage.pacing.upload_rounds``).
"""

import struct
from dataclasses import dataclass
from typing import Final

from raylog.model.errors import CorruptError
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.batches.batch import HEADER_BYTES, BatchHeader, read_bare_header

VERSION: Final = 3
_VERSION_WITHOUT_AGE: Final = 2
_VERSION_WITHOUT_FLAGS: Final = 1

MAY_BE_STAMPED: Final = 1
"""The leader may assign a LogAppendTime to the uploaded batch, because all processes can apply it on reading."""
KEYS_CHECKED: Final = 2
"""Every record has a key."""
OLDEST_CHECKED: Final = 4
"""No record is older than the topic's ``message.timestamp.before.max.ms`` allows."""
URGENT: Final = 8
"""A blocked producer is waiting for this batch or an earlier one, and this is the upload's last batch for this
leader."""

_MAGIC: Final = b"RLUR"
_HEAD: Final = struct.Struct(">4sBQQ")
_FLAGS_AND_AGE: Final = struct.Struct(">BH")
_AGE_MS_MAX: Final = 0xFFFF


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
    header = bytes(memoryview(batch)[:HEADER_BYTES])
    if not flags:
        return _HEAD.pack(_MAGIC, _VERSION_WITHOUT_FLAGS, upload, position) + header
    return _HEAD.pack(_MAGIC, _VERSION_WITHOUT_AGE, upload, position) + bytes((flags,)) + header


def as_urgent(reference: bytes) -> bytes:
    """Flag an encoded reference to an uploaded batch as urgent, and return the result. The flag tells the leader to
    flush early, because a producer is blocked.

    A version 1 reference is returned unchanged, because its leader may not support flags.
    """
    if reference[len(_MAGIC)] == _VERSION_WITHOUT_FLAGS:
        return reference
    return reference[: _HEAD.size] + bytes((reference[_HEAD.size] | URGENT,)) + reference[_HEAD.size + 1 :]


def as_last(reference: bytes, age_s: float) -> bytes:
    """Mark an encoded reference as a gateway's last of a round whose upload was cut ``age_s`` ago."""
    decoded = decode_reference(reference)
    mark = _FLAGS_AND_AGE.pack(decoded.flags, min(round(1000 * age_s), _AGE_MS_MAX))
    return _HEAD.pack(_MAGIC, VERSION, decoded.upload, decoded.position) + mark + reference[-HEADER_BYTES:]


def is_reference(records: Buffer | None) -> bool:
    """Return whether a Produce request's ``records`` field holds a reference to an upload instead of batches. A batch
    cannot be mistaken for one, because its base offset would have to exceed 5.9e18."""
    # Check the first byte alone first: that is cheap, and rules out nearly every batch.
    return bool(records) and records[0] == _MAGIC[0] and bytes(records[: len(_MAGIC)]) == _MAGIC  # type: ignore[index]


def decode_reference(data: Buffer) -> Reference:
    """Decode the location and header of an uploaded batch, which a gateway has sent in place of the batch. Raises
    CorruptError if they are malformed."""
    try:
        magic, version, upload, position = _HEAD.unpack_from(data)
    except struct.error as error:
        raise CorruptError(f"A reference of {len(data)} bytes is truncated.") from error
    if magic != _MAGIC:
        raise CorruptError(f"A reference has the wrong magic number {magic!r}.")
    if not _VERSION_WITHOUT_FLAGS <= version <= VERSION:
        raise CorruptError(f"A reference has the unknown version {version}.")
    has_flags = version != _VERSION_WITHOUT_FLAGS
    header_at = _HEAD.size + (_FLAGS_AND_AGE.size if version == VERSION else int(has_flags))
    if len(data) != header_at + HEADER_BYTES:
        raise CorruptError(f"A reference has {len(data)} bytes instead of {header_at + HEADER_BYTES}.")
    flags = data[_HEAD.size] if has_flags else 0
    age_ms = _FLAGS_AND_AGE.unpack_from(data, _HEAD.size)[1] if version == VERSION else None
    header = read_bare_header(data, header_at)
    return Reference(upload=upload, position=position, header=header, flags=flags, age_ms=age_ms)
