"""Index pages, which hold the old part of a partition's offset index in the bucket (docs/internals/reads.md).

The pages of a partition form a tree. A *leaf* has height 1, and holds consecutive index rows and the aborted
transactions that overlap them. A higher page holds references to its children. Pages are immutable, and name no topic,
so branches and restored topics share them. A page is little-endian:

    [CRC-32C u32][version u16][height u16][entries u32][aborted u32][entries: 9 x i64 each][aborted: 4 x i64 each]

The checksum covers the rest of the page. Pages are stored back to back in the body of an *index segment*.
"""

import struct
from array import array
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from crc32c import crc32c

from raylog.model.errors import CorruptError, NewerFormatError
from raylog.model.ids import LogEpoch
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Random
from raylog.storage.slot_format import SlotKind, encode_slot, record_of

VERSION: Final = 1
LEAF: Final = 1
ENTRY_FIELDS: Final = 9
ABORTED_FIELDS: Final = 4

_CRC: Final = struct.Struct("<I")
_HEAD: Final = struct.Struct("<HHII")
_HEADER_BYTES: Final = _CRC.size + _HEAD.size
_FIELD_BYTES: Final = 8
_NUMBER_BITS: Final = 59
"""The keys of index segments then begin with ``segments/00``, unlike all others. Lifecycle rules rely on that."""


class PageRef(NamedTuple):
    """The location of a page, and a summary of the rows below it. The summary's fields have the same positions as in
    an index row."""

    height: int
    number: int
    """The number of the index segment."""
    position: int
    size_bytes: int
    """The size of the batches that the rows locate."""
    first_offset: int
    last_offset: int
    max_timestamp_ms: int
    page_bytes: int
    record_count: int


@dataclass(frozen=True, slots=True)
class Page:
    height: int
    entries: array[int]
    """The fields of all entries, one entry after another."""
    aborted: array[int]
    """The same for the aborted transactions, which are ordered by the offset of their marker."""

    def column(self, name: str) -> array[int]:
        """Return one field of every entry, by its name in ``PageRef``."""
        return self.entries[PageRef._fields.index(name) :: ENTRY_FIELDS]

    def encode(self) -> bytes:
        head = _HEAD.pack(VERSION, self.height, len(self.entries) // ENTRY_FIELDS, len(self.aborted) // ABORTED_FIELDS)
        data = b"".join((head, self.entries, self.aborted))
        return _CRC.pack(crc32c(data)) + data

    def reference(self, number: int, position: int) -> PageRef:
        """Return the reference to this page at ``position`` in the index segment ``number``."""
        return PageRef(
            height=self.height,
            number=number,
            position=position,
            size_bytes=sum(self.column("size_bytes")),
            first_offset=self.column("first_offset")[0],
            last_offset=self.column("last_offset")[-1],
            max_timestamp_ms=max(self.column("max_timestamp_ms")),
            page_bytes=_HEADER_BYTES + _FIELD_BYTES * (len(self.entries) + len(self.aborted)),
            record_count=sum(self.column("record_count")),
        )


def decode_page(data: Buffer) -> tuple[Page, int]:
    """Return the page at the start of ``data``, and its size. Raises CorruptError."""
    view = memoryview(data)
    if len(view) < _HEADER_BYTES:
        raise CorruptError("An index page is shorter than its header.")
    version, height, entries, aborted = _HEAD.unpack_from(view, _CRC.size)
    entries_end = _HEADER_BYTES + entries * ENTRY_FIELDS * _FIELD_BYTES
    end = entries_end + aborted * ABORTED_FIELDS * _FIELD_BYTES
    if version > VERSION:
        raise NewerFormatError(
            f"An index page has version {version}, but this Raylog reads version {VERSION}: use a newer Raylog."
        )
    if not entries or end > len(view) or crc32c(view[_CRC.size : end]) != _CRC.unpack_from(view)[0]:
        raise CorruptError("An index page does not match its checksum.")
    page = Page(height, array("q"), array("q"))
    page.entries.frombytes(view[_HEADER_BYTES:entries_end])
    page.aborted.frombytes(view[entries_end:end])
    return page, end


def index_segment_number(rng: Random) -> int:
    """Return a random number for a new index segment. Its compaction level is 0, which no other segment has."""
    return rng.getrandbits(_NUMBER_BITS)


def encode_index_segment(*, number: int, epoch: LogEpoch, writer_id: bytes, pages: Sequence[bytes]) -> list[Buffer]:
    record = record_of(kind=SlotKind.INDEX, slot=number, epoch=epoch, writer_id=writer_id, body=pages, meta=b"")
    return encode_slot(record, pages, b"")


def verify_pages(body: Buffer) -> None:
    """Check the pages in the body of an index segment. Raises CorruptError."""
    view = memoryview(body)
    while view:
        view = view[decode_page(view)[1] :]
