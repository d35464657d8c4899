"""Marker objects: small objects in the bucket by which branches, restores and the garbage collector coordinate.

There is one type for each meaning. docs/internals/deletion.md describes the protocol, and ``marker_store`` has the
requests.

All markers share one encoding: a slot of kind BRANCH whose meta is
``[magic "RLBR"][version u16][0 u16][head bytes u32][head][numbers]``. The head is JSON. It has a number, a URL and the
folders of a set of keys, each with the count of its numbers, which follow as u64. A marker's key determines its
meaning.
"""

import json
import struct
import sys
from array import array
from dataclasses import dataclass
from typing import Final, NamedTuple, Self

from raylog.model.errors import CorruptError, NewerFormatError
from raylog.model.ids import LogEpoch
from raylog.model.runtime.buffers import Buffer
from raylog.storage.key_set import KeySet
from raylog.storage.keys import (
    DELETIONS_PREFIX,
    DOOMED_PREFIX,
    FORCED_PROMOTION_KEY,
    HISTORY_PREFIX,
    INHERITED_SLOTS_KEY,
    PARENT_KEY,
    PROMOTION_KEY,
    begun_branch_key,
    needed_by_branch_key,
    number_of,
    numbered,
)
from raylog.storage.slot_format import SlotKind
from raylog.storage.state_object import decode_state, encode_state

VERSION: Final = 1
NUMBER_BITS: Final = 63
"""The size of a marker's number where that is random."""
_MAGIC: Final = b"RLBR"
_ENVELOPE: Final = struct.Struct(">4sHHI")
_NO_KEYS: Final = KeySet({})


class Content(NamedTuple):
    """The fields that every marker stores."""

    number: int
    url: str = ""
    keys: KeySet = _NO_KEYS
    cluster_id: str = ""
    """Stored only if it is not empty."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CreationHold:
    """A marker object that pauses garbage collection while a branch is being created or a topic restored."""

    number: int
    url: str
    """The branch's bucket. Empty for a restore."""

    @property
    def key(self) -> str:
        return begun_branch_key(self.number)

    @property
    def content(self) -> Content:
        return Content(self.number, self.url)


@dataclass(frozen=True, slots=True, kw_only=True)
class Pin:
    """A marker object that protects the listed objects from garbage collection. A branch keeps one in its parent's
    bucket. A topic restore uses one temporarily, until the leaders' logs refer to the restored objects."""

    number: int
    url: str
    """The branch's bucket. Empty for a restore."""
    keys: KeySet = _NO_KEYS

    @classmethod
    def decode(cls, data: bytes, key: str) -> Self:
        number, url, keys, _ = decode_marker(data, key)
        return cls(number=number, url=url, keys=keys)

    @property
    def key(self) -> str:
        return needed_by_branch_key(self.number)

    @property
    def content(self) -> Content:
        return Content(self.number, self.url, self.keys)


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryWindow:
    """A marker object that keeps the last ``seconds`` of history available for branches and restores. It does not cover
    the time before it was written."""

    seconds: int

    @property
    def key(self) -> str:
        return numbered(HISTORY_PREFIX, self.seconds)

    @property
    def content(self) -> Content:
        return Content(self.seconds)


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicDeletionNotice:
    """A marker object that is written just before topics are deleted, so that they can be restored. While it exists,
    the garbage collector retains the bucket's history from that time on."""

    number: int

    @property
    def key(self) -> str:
        return numbered(DELETIONS_PREFIX, self.number)

    @property
    def content(self) -> Content:
        return Content(self.number)


@dataclass(frozen=True, slots=True, kw_only=True)
class DeletionIntent:
    """A marker object in which the garbage collector lists the objects that it is about to delete, so that no new
    branch or topic restore relies on them."""

    number: int
    keys: KeySet

    @classmethod
    def decode(cls, data: bytes, key: str) -> Self:
        number, _, keys, _ = decode_marker(data, key)
        return cls(number=number, keys=keys)

    @property
    def key(self) -> str:
        return numbered(DOOMED_PREFIX, self.number)

    @property
    def content(self) -> Content:
        return Content(self.number, keys=self.keys)


@dataclass(frozen=True, slots=True, kw_only=True)
class ParentLink:
    """A marker object in a branch, which names its parent and the objects that the branch reads from there."""

    number: int
    """The number of the branch's ``Pin`` in the parent."""
    url: str
    """The parent's bucket."""
    keys: KeySet = _NO_KEYS
    cluster_id: str = ""
    """The parent's cluster id. Empty in links that earlier versions wrote."""

    @classmethod
    def decode(cls, data: bytes, key: str) -> Self:
        number, url, keys, cluster_id = decode_marker(data, key)
        return cls(number=number, url=url, keys=keys, cluster_id=cluster_id)

    @property
    def key(self) -> str:
        return PARENT_KEY

    @property
    def content(self) -> Content:
        return Content(self.number, self.url, self.keys, self.cluster_id)


@dataclass(frozen=True, slots=True, kw_only=True)
class InheritedSlots:
    """A marker object in a detached branch, which lists the slots that may have been copied from its parent."""

    keys: KeySet

    @property
    def key(self) -> str:
        return INHERITED_SLOTS_KEY

    @property
    def content(self) -> Content:
        return Content(0, keys=self.keys)


@dataclass(frozen=True, slots=True, kw_only=True)
class PromotionOrder:
    """A marker object in a standby cluster's bucket, which orders its promotion."""

    url: str
    """The primary's bucket."""
    is_forced: bool
    """Whether the standby is promoted without catching up first."""

    @classmethod
    def decode(cls, data: bytes, key: str) -> Self:
        return cls(url=decode_marker(data, key).url, is_forced=key == FORCED_PROMOTION_KEY)

    @property
    def key(self) -> str:
        return FORCED_PROMOTION_KEY if self.is_forced else PROMOTION_KEY

    @property
    def content(self) -> Content:
        return Content(0, self.url)


Marker = (
    CreationHold
    | Pin
    | HistoryWindow
    | TopicDeletionNotice
    | DeletionIntent
    | ParentLink
    | InheritedSlots
    | PromotionOrder
)


def encode_marker(marker: Marker, writer_id: bytes) -> list[Buffer]:
    """Return the buffers of the marker's object."""
    state = encode_content(marker.content)
    return encode_state(
        SlotKind.BRANCH, number=number_of(marker.key), epoch=LogEpoch(0), writer_id=writer_id, state=state
    )


def decode_marker(data: bytes, key: str) -> Content:
    """Return the content of any marker's object. Raises CorruptError."""
    return decode_content(decode_state(SlotKind.BRANCH, data, key)[1])


def encode_content(content: Content) -> bytes:
    folders = content.keys.folders
    counts = [[folder, len(numbers)] for folder, numbers in folders.items()]
    fields = {"number": content.number, "url": content.url, "folders": counts}
    if content.cluster_id:
        fields["cluster_id"] = content.cluster_id
    head = json.dumps(fields, separators=(",", ":")).encode()
    numbers = [_big_endian(one).tobytes() for one in folders.values()]
    return b"".join((_ENVELOPE.pack(_MAGIC, VERSION, 0, len(head)), head, *numbers))


def decode_content(data: bytes) -> Content:
    """Decode a marker object's fields from its metadata section. Raises CorruptError if that is damaged or has a newer
    version."""
    if len(data) < _ENVELOPE.size or data[: len(_MAGIC)] != _MAGIC:
        raise CorruptError("A marker object does not begin with its magic number.")
    _, version, _, head_bytes = _ENVELOPE.unpack_from(data)
    if version != VERSION:
        raise NewerFormatError(
            f"A marker object has version {version}, but this Raylog reads version {VERSION}: use a newer Raylog."
        )
    position = _ENVELOPE.size + head_bytes
    try:
        head = json.loads(data[_ENVELOPE.size : position])
        folders: dict[str, array[int]] = {}
        for folder, count in head["folders"]:
            numbers = array("Q")
            numbers.frombytes(data[position : position + count * numbers.itemsize])
            position += count * numbers.itemsize
            folders[folder] = _big_endian(numbers)
        if position != len(data):
            raise CorruptError(f"A marker object has {len(data)} bytes, but its head describes {position}.")
        return Content(head["number"], head["url"], KeySet(folders), head.get("cluster_id", ""))
    except (ValueError, KeyError, TypeError) as error:
        raise CorruptError(f"A marker object cannot be decoded: {error}") from error


def _big_endian(numbers: array[int]) -> array[int]:
    """Convert from the machine's byte order to that of the format, or back."""
    if sys.byteorder == "big":
        return numbers
    swapped = numbers[:]
    swapped.byteswap()
    return swapped
