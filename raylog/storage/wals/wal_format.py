"""The on-disk format of a file WAL: segment headers, entries and fence marks. Each is big-endian and has its own
CRC-32C.

- A *segment* is a fixed-length file with a header and then contiguous entries. Segment files are recycled, so the last
  entry is followed by either zeros or stale content. Each use of a file has a new *generation* number.
- An *entry* holds record batches or a take-over (``raylog.storage.wals.wal_take_over``), as the top bit of its length
  indicates. Its checksum covers its epoch, generation and LSN as well as its body, so an intact stale entry is never
  mistaken for a current one.
- A *cut* in a segment header is the last LSN that the segment's writer recovered from an earlier epoch. Entries that a
  fenced writer adds to its own segments afterwards lie beyond the cut, so no recovery returns them.
- A *claim* is a segment of generation 0. It has a header with cuts, and no entries.
- The *fence* is one page of *marks*, each of which records an epoch that opened the WAL. A mark's position depends on
  its epoch, so writers that open concurrently cannot overwrite each other's marks, and the highest mark never
  decreases.

The version in a segment's header also applies to its entries. docs/format.md specifies the format, and golden files
guard it against changes.
"""

import struct
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final
from uuid import UUID

from crc32c import crc32c

from raylog.model.errors import CorruptError, NewerFormatError
from raylog.model.ids import LeaderId, LogEpoch, Lsn, TopicId, TopicPartition
from raylog.model.runtime.buffers import Buffer
from raylog.storage.wals.wal_entry import WalEntry

VERSION: Final = 2
_VERSION_WITHOUT_TAKE_OVERS: Final = 1
HEADER_ALIGNMENT_BYTES: Final = 4096
"""The size of a page. Headers fill whole pages, so that writing the first entry never rewrites a header's page."""

HEADER_BYTES_MAX: Final = 16 * HEADER_ALIGNMENT_BYTES
"""A header of this size can list about 4,000 earlier epochs. To exceed that, the WAL would have to be reopened as many
times without a flush."""

_SEGMENT_MAGIC: Final = b"RAYLOGWS"
_CRC: Final = struct.Struct(">I")
_SEGMENT: Final = struct.Struct(">8sHIQQQI")  # magic, version, leader, epoch, generation, first LSN, cuts
_CUT: Final = struct.Struct(">QQ")  # epoch, last LSN
_ENTRY: Final = struct.Struct(">IQQQ16si")  # body length and kind, epoch, generation, LSN, topic id, partition
_ENTRY_AS_READ: Final = struct.Struct(">IQQQ20s")  # topic id and partition as one cache key: many entries share it
_PARTITION: Final = struct.Struct(">16si")
_TAKE_OVER: Final = 1 << 31

SEGMENT_FIXED_BYTES: Final = _CRC.size + _SEGMENT.size
ENTRY_HEADER_BYTES: Final = _CRC.size + _ENTRY.size

FENCE_VERSION: Final = 0
_FENCE_MARK: Final = struct.Struct(">8sHHIQI")  # magic, version, reserved, leader, epoch, CRC of the five
_FENCE_MAGIC: Final = b"RAYLOGWF"
_FENCE_STRIDE_BYTES: Final = 32
_FENCE_PLACES: Final = 128
FENCE_BYTES: Final = _FENCE_STRIDE_BYTES * _FENCE_PLACES


@dataclass(frozen=True, slots=True, kw_only=True)
class SegmentHeader:
    leader_id: LeaderId
    epoch: LogEpoch
    generation: int
    """The segment's sequence number within its epoch, starting at 1. A recycled file gets a new number, and a claim has
    0."""
    first_lsn: Lsn
    cuts: Mapping[LogEpoch, Lsn] = field(default_factory=dict)
    """The last LSN that the writer recovered from each earlier epoch. Nothing was recovered from epochs that are not
    listed."""

    def encode(self) -> bytes:
        """Return the header's bytes, padded to whole pages."""
        fixed = _SEGMENT.pack(
            _SEGMENT_MAGIC, VERSION, self.leader_id, self.epoch, self.generation, self.first_lsn, len(self.cuts)
        )
        content = fixed + b"".join([_CUT.pack(epoch, lsn) for epoch, lsn in sorted(self.cuts.items())])
        assert self.size_bytes <= HEADER_BYTES_MAX, f"{len(self.cuts)} earlier epochs have never been flushed"
        header = _CRC.pack(crc32c(content)) + content
        return header.ljust(segment_header_bytes(len(self.cuts)), b"\0")

    @property
    def size_bytes(self) -> int:
        return segment_header_bytes(len(self.cuts))


def segment_header_bytes(cut_count: int) -> int:
    used = SEGMENT_FIXED_BYTES + cut_count * _CUT.size
    return -(-used // HEADER_ALIGNMENT_BYTES) * HEADER_ALIGNMENT_BYTES


def decode_segment_header(data: Buffer) -> SegmentHeader | None:
    """Decode the header at the start of a WAL file. Return None if there is no valid header, as in an unused file or
    after a torn first write. Raises CorruptError for a newer format, because skipping the file would lose its
    entries."""
    if len(data) < SEGMENT_FIXED_BYTES:
        return None
    (crc,) = _CRC.unpack_from(data)
    magic, version, leader, epoch, generation, first_lsn, cut_count = _SEGMENT.unpack_from(data, _CRC.size)
    end = SEGMENT_FIXED_BYTES + cut_count * _CUT.size
    if magic != _SEGMENT_MAGIC or end > len(data) or crc32c(memoryview(data)[_CRC.size : end]) != crc:
        return None
    if not _VERSION_WITHOUT_TAKE_OVERS <= version <= VERSION:
        raise NewerFormatError(
            f"It has format version {version}, but this Raylog reads 1 to {VERSION}: use a newer Raylog."
        )
    cuts = {
        LogEpoch(cut_epoch): Lsn(lsn) for cut_epoch, lsn in _CUT.iter_unpack(memoryview(data)[SEGMENT_FIXED_BYTES:end])
    }
    return SegmentHeader(
        leader_id=LeaderId(leader), epoch=LogEpoch(epoch), generation=generation, first_lsn=Lsn(first_lsn), cuts=cuts
    )


def entry_bytes(entry: WalEntry) -> int:
    """Return the size of a WAL entry as stored, including its header."""
    return ENTRY_HEADER_BYTES + entry.size_bytes


def encode_entry_header(entry: WalEntry, epoch: LogEpoch, generation: int) -> bytes:
    """Encode a WAL entry's header, whose checksum also covers the payload. The caller writes the payload
    (``entry.parts``) after it, without copying."""
    topic_id, partition = entry.partition
    length = entry.size_bytes | _TAKE_OVER if entry.is_take_over else entry.size_bytes
    head = _ENTRY.pack(length, epoch, generation, entry.lsn, topic_id.int.to_bytes(16, "big"), partition)
    crc = crc32c(head)
    for part in entry.parts:
        crc = crc32c(part, crc)
    return _CRC.pack(crc) + head


def decode_entries(
    data: Buffer, header: SegmentHeader, first_lsn: Lsn, position: int, *, copy: bool = True
) -> Iterator[WalEntry]:
    """Yield consecutive entries from ``data``, a chunk of the WAL file that has this ``header``. The first starts at
    byte ``position`` of the chunk, and must have the sequence number ``first_lsn``. Stop at the first entry that is
    incomplete, corrupt, or left over from an earlier use of the file.

    If ``copy`` is false, the entries hold views, each of which keeps all of ``data`` in memory.
    """
    view = memoryview(data)
    lsn = first_lsn
    partitions: dict[bytes, TopicPartition] = {}
    while position + ENTRY_HEADER_BYTES <= len(view):
        (crc,) = _CRC.unpack_from(view, position)
        length, epoch, generation, entry_lsn, place = _ENTRY_AS_READ.unpack_from(view, position + _CRC.size)
        is_take_over, length = bool(length & _TAKE_OVER), length & ~_TAKE_OVER
        end = position + ENTRY_HEADER_BYTES + length
        if (epoch, generation, entry_lsn) != (header.epoch, header.generation, lsn) or end > len(view):
            return
        if crc32c(view[position + _CRC.size : end]) != crc:
            return
        content = view[position + ENTRY_HEADER_BYTES : end]
        partition = partitions.get(place)
        if partition is None:
            topic_id, number = _PARTITION.unpack(place)
            partition = partitions[place] = TopicPartition(TopicId(UUID(bytes=topic_id)), number)
        yield WalEntry(lsn, partition, (bytes(content) if copy else content,), length, is_take_over)
        position = end
        lsn = Lsn(lsn + 1)


def truncated_entry_bytes(data: Buffer, header: SegmentHeader, lsn: Lsn, position: int) -> int:
    """Return how many bytes to read for an entry that is cut off at the end of ``data``, a chunk of a WAL file. The
    entry starts at byte ``position`` of the chunk.

    The result is the entry's size, or the size of an entry header if even that is incomplete. It is 0 if reading more
    would not help, because the entry is complete or is not the expected one, with the sequence number ``lsn``.
    """
    if position + ENTRY_HEADER_BYTES > len(data):
        return ENTRY_HEADER_BYTES
    length, epoch, generation, entry_lsn, _, _ = _ENTRY.unpack_from(data, position + _CRC.size)
    size_bytes: int = ENTRY_HEADER_BYTES + (length & ~_TAKE_OVER)
    is_next = (epoch, generation, entry_lsn) == (header.epoch, header.generation, lsn)
    return size_bytes if is_next and position + size_bytes > len(data) else 0


def encode_fence_mark(leader_id: LeaderId, epoch: LogEpoch) -> tuple[int, bytes]:
    """Return the (position, bytes) to write to the fence file, to record that ``epoch`` has opened the WAL."""
    content = _FENCE_MARK.pack(_FENCE_MAGIC, FENCE_VERSION, 0, leader_id, epoch, 0)[: -_CRC.size]
    return epoch % _FENCE_PLACES * _FENCE_STRIDE_BYTES, content + _CRC.pack(crc32c(content))


def highest_fence_mark(data: Buffer, leader_id: LeaderId, *, below: LogEpoch | None = None) -> LogEpoch:
    """Return the highest log epoch that has opened this WAL, or 0 if none has. ``data`` is the content of the fence
    file, in which each writer records its epoch.

    Torn records are ignored. If ``below`` is given, only lower epochs count. Raises CorruptError if a record has a
    newer format or belongs to another leader.
    """
    highest = LogEpoch(0)
    view = memoryview(data)
    for place in range(0, len(view) - _FENCE_MARK.size + 1, _FENCE_STRIDE_BYTES):
        magic, version, _, leader, epoch, crc = _FENCE_MARK.unpack_from(view, place)
        if magic != _FENCE_MAGIC or crc32c(view[place : place + _FENCE_MARK.size - _CRC.size]) != crc:
            continue
        if version != FENCE_VERSION:
            raise NewerFormatError(
                f"The WAL's fence has a mark of version {version}, but this Raylog reads version {FENCE_VERSION}: use "
                "a newer Raylog."
            )
        if leader != leader_id:
            raise CorruptError(f"This WAL folder belongs to leader {leader}, not to leader {leader_id}.")
        if below is None or epoch < below:
            highest = max(highest, LogEpoch(epoch))
    return highest
