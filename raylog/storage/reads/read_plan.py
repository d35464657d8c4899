"""Read plans, which a leader process sends to a gateway in place of records. A plan says where the batches are in the
bucket.

The plan travels in the ``records`` field of an internal Fetch response, in big-endian encoding:

    [magic 4][ranges u16], then for each range:
    [key length u16][key][position u64][size u32][first offset i64][last offset i64][leader epoch i32][append time i64]

A key length of 0 repeats the previous range's key. Ranges hold whole batches of one partition, are in offset order, and
do not overlap.

The last two fields are for *uploads*, the objects that gateways write before a leader has assigned offsets to their
batches. The gateway that reads an upload completes the batches' headers (``ObjectRange.placed``).
"""

import struct
from collections.abc import Sequence
from typing import Final, NamedTuple

from raylog.model.errors import CorruptError
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.batches.batch import MAGIC, MAGIC_POSITION, assigned

RANGES_MAX: Final = 0xFFFF

_MAGIC: Final = b"RLRP"
_HEAD: Final = struct.Struct(">4sH")
_KEY_LENGTH: Final = struct.Struct(">H")
_RANGE: Final = struct.Struct(">QIqqiq")


class ObjectRange(NamedTuple):
    """Contiguous whole batches of one partition inside an object of the bucket."""

    key: str
    position: int
    """The first byte, counted from the object's start."""
    size_bytes: int
    first_offset: int
    last_offset: int
    """The last offset, inclusive."""
    missing_epoch: int = -1
    """The leader epoch to write into the batches along with their offsets, or -1 if they already have both."""
    append_time_ms: int = -1
    """The LogAppendTime to write into the batches, or -1 to leave their timestamps unchanged."""

    def placed(self, run: Buffer) -> Buffer:
        """Return this range's batches as consumers must see them, given their stored bytes ``run``.

        Batches from an upload get their offsets, their leader epoch and any log append time. Raises CorruptError if
        they are malformed. Other batches are returned unchanged.
        """
        if self.missing_epoch < 0:
            return run
        return assigned(run, self.first_offset, self.missing_epoch, self.append_time_ms)

    def joined(self, after: ObjectRange) -> ObjectRange | None:
        """Return one range that covers this one and ``after``, if ``after`` directly follows it in the same object.
        Otherwise return None. Ranges in uploads are never merged, because each needs its own offsets filled in."""
        is_next = after.key == self.key and after.position == self.position + self.size_bytes
        if not is_next or self.missing_epoch >= 0 or after.missing_epoch >= 0:
            return None
        size_bytes = self.size_bytes + after.size_bytes
        return ObjectRange(self.key, self.position, size_bytes, self.first_offset, after.last_offset)


class ReadPlan:
    """The byte ranges in the bucket that a gateway must read to serve a fetch from one partition. The leader sends them
    in place of the records."""

    __slots__ = ("ranges", "size_bytes")

    def __init__(self, ranges: tuple[ObjectRange, ...], size_bytes: int | None = None) -> None:
        """Create a plan to read ``ranges``. ``size_bytes`` is their total size, which is computed if omitted."""
        self.ranges = ranges
        self.size_bytes = sum(at.size_bytes for at in ranges) if size_bytes is None else size_bytes

    def __len__(self) -> int:
        """Return the size of the batches in the plan."""
        return self.size_bytes

    @property
    def end_offset(self) -> int:
        """The offset after the plan's last record, or -1 if the plan is empty."""
        return self.ranges[-1].last_offset + 1 if self.ranges else -1

    def onward(self, offset: int) -> ReadPlan | None:
        """Return the rest of the plan, starting with the range that contains or follows ``offset``. Return None if the
        offset is outside the plan."""
        ranges = self.ranges
        if not ranges or not ranges[0].first_offset <= offset <= ranges[-1].last_offset:
            return None
        passed, left_bytes = 0, self.size_bytes
        while ranges[passed].last_offset < offset:
            left_bytes -= ranges[passed].size_bytes
            passed += 1
        return ReadPlan(ranges[passed:], left_bytes) if passed else self


def encode_read_plan(ranges: Sequence[ObjectRange]) -> bytes:
    assert len(ranges) <= RANGES_MAX, f"{len(ranges)} ranges in one read plan"
    parts = [_HEAD.pack(_MAGIC, len(ranges))]
    key = ""
    for found in ranges:
        name = b"" if found.key == key else found.key.encode()
        key = found.key
        parts += _KEY_LENGTH.pack(len(name)), name, _RANGE.pack(*found[1:])
    return b"".join(parts)


def is_read_plan(data: Buffer | None) -> bool:
    """Return whether the ``records`` field of a leader's Fetch response holds a read plan instead of batches.

    A batch whose base offset is near 5.9e18 also starts with the plan's magic number. Where it has its own magic byte,
    a plan has a character of its first key.
    """
    if data is None or len(data) == 0 or data[: len(_MAGIC)] != _MAGIC:
        return False
    return len(data) <= MAGIC_POSITION or data[MAGIC_POSITION] != MAGIC


def decode_read_plan(data: Buffer) -> tuple[ObjectRange, ...]:
    """Decode a read plan. Raises CorruptError if it is malformed."""
    try:
        return _decoded(memoryview(data))
    except (struct.error, UnicodeDecodeError) as error:
        raise CorruptError(f"A read plan of {len(data)} bytes is truncated or garbled.") from error


def _decoded(view: memoryview) -> tuple[ObjectRange, ...]:
    magic, count = _HEAD.unpack_from(view)
    if magic != _MAGIC:
        raise CorruptError(f"A read plan has the wrong magic number {magic!r}.")
    at = _HEAD.size
    ranges: list[ObjectRange] = []
    key = ""
    end_offset = 0
    for _ in range(count):
        (key_length,) = _KEY_LENGTH.unpack_from(view, at)
        at += _KEY_LENGTH.size
        if key_length:
            key = str(view[at : at + key_length], "utf-8")
            at += key_length
        found = ObjectRange(key, *_RANGE.unpack_from(view, at))
        at += _RANGE.size
        if not key or found.size_bytes == 0 or not end_offset <= found.first_offset <= found.last_offset:
            raise CorruptError(f"A read plan has an impossible range: {found}.")
        end_offset = found.last_offset + 1
        ranges.append(found)
    if at != len(view):
        raise CorruptError(f"A read plan of {count} ranges has {len(view) - at} bytes too many.")
    return tuple(ranges)
