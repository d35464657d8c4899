"""The slot format, ``[header 64 B][body][meta][footer 64 B]``, which all fenced logs and their checkpoints share.

The header and the footer hold the same record with different magic numbers. The header lets a writer recognise its own
PUT with one small read. The footer lets replay read the meta from the end of the object without fetching the body. This
module treats body and meta as opaque bytes. docs/format.md specifies the format, and a golden file guards it against
changes.
"""

import struct
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum

from crc32c import crc32c

from raylog.model.errors import CorruptError, NewerFormatError
from raylog.model.ids import LogEpoch
from raylog.model.runtime.buffers import Buffer, total_bytes

RECORD_BYTES = 64
"""Size of the header, and of the footer."""

OVERHEAD_BYTES = 2 * RECORD_BYTES

WRITER_ID_BYTES = 16

FORMAT_VERSION = 1

MAX_META_BYTES = 2**32 - 1

_HEADER_MAGIC = b"RAYLOG\r\n"
_FOOTER_MAGIC = b"\r\nGOLYAR"
# magic, version, kind, reserved, meta crc, epoch, slot, writer id, body bytes, meta bytes; the record's own crc follows
_FIELDS = struct.Struct(">8sHBBIQQ16sQI")
_CRC = struct.Struct(">I")


class SlotKind(IntEnum):
    OPEN = 1
    """The first slot of an epoch: it raises the epoch and fences every earlier writer."""
    APPEND = 2
    CHECKPOINT = 3
    """A log's state after one slot. This kind and the following ones reuse the format, but are not slots of a log."""
    SEGMENT = 4
    """Batches rewritten from many slots (``segment``)."""
    HANDOVER = 5
    """The state of released partitions, for their next leader (``handover``)."""
    UPLOAD = 6
    """Batches that a gateway has written, to which leaders assign offsets (``upload``)."""
    BRANCH = 7
    """A marker object (``markers``)."""
    WAL = 8
    """An object of a zones WAL (``raylog.storage.wals.zone_format``)."""
    STANDBY = 9
    """State that a standby cluster keeps for its promotion (``standby_objects``)."""
    INDEX = 10
    """A segment that holds index pages instead of batches (``index_page``)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SlotRecord:
    """The fields that a slot stores in both its header and its footer."""

    kind: SlotKind
    slot: int
    epoch: LogEpoch
    writer_id: bytes
    """The writer: 16 random bytes, new for each opening of a log."""
    body_bytes: int
    meta_bytes: int
    meta_crc: int
    """The CRC-32C of the meta. The record batches in the body have checksums of their own."""

    @property
    def size_bytes(self) -> int:
        """The size of the whole object."""
        return OVERHEAD_BYTES + self.body_bytes + self.meta_bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class Slot:
    """A replayed slot. Its body is not loaded, and starts at byte 64 of the object ``key``."""

    number: int
    epoch: LogEpoch
    kind: SlotKind
    key: str
    size_bytes: int
    body_bytes: int
    meta: bytes


def record_of(
    *, kind: SlotKind, slot: int, epoch: LogEpoch, writer_id: bytes, body: Sequence[Buffer], meta: bytes
) -> SlotRecord:
    """Build a slot's header fields, including the sizes of its body and metadata section and the metadata's
    checksum."""
    if len(writer_id) != WRITER_ID_BYTES:
        raise ValueError(f"a writer id has {WRITER_ID_BYTES} bytes, not {len(writer_id)}")
    if len(meta) > MAX_META_BYTES:
        raise ValueError(f"a slot's meta has at most {MAX_META_BYTES} bytes, not {len(meta)}")
    return SlotRecord(
        kind=kind,
        slot=slot,
        epoch=epoch,
        writer_id=writer_id,
        body_bytes=total_bytes(body),
        meta_bytes=len(meta),
        meta_crc=crc32c(meta),
    )


def encode_slot(record: SlotRecord, body: Sequence[Buffer], meta: bytes) -> list[Buffer]:
    """Encode a slot as a list of buffers: header, body, metadata section and footer. The body is not copied."""
    return [_encode_record(_HEADER_MAGIC, record), *body, meta, _encode_record(_FOOTER_MAGIC, record)]


def decode_header(data: Buffer, key: str) -> SlotRecord:
    """Decode the slot header at the start of an object. ``key`` is used only in errors."""
    return _decode_record(_HEADER_MAGIC, memoryview(data)[:RECORD_BYTES], key)


def decode_footer(tail: Buffer, key: str) -> SlotRecord:
    """Decode a slot's footer, given at least the last 64 bytes of its object."""
    return _decode_record(_FOOTER_MAGIC, memoryview(tail)[-RECORD_BYTES:], key)


def meta_from_tail(tail: Buffer, record: SlotRecord, key: str) -> bytes:
    """Extract a slot's metadata section from ``tail``, the last bytes of its object, and verify the checksum. ``tail``
    must include the whole section and the 64-byte footer."""
    end = len(tail) - RECORD_BYTES
    meta = bytes(memoryview(tail)[end - record.meta_bytes : end])
    if len(meta) != record.meta_bytes or crc32c(meta) != record.meta_crc:
        raise CorruptError(f"The meta of slot '{key}' does not match its checksum.")
    return meta


def _encode_record(magic: bytes, record: SlotRecord) -> bytes:
    data = _FIELDS.pack(
        magic,
        FORMAT_VERSION,
        record.kind,
        0,
        record.meta_crc,
        record.epoch,
        record.slot,
        record.writer_id,
        record.body_bytes,
        record.meta_bytes,
    )
    return data + _CRC.pack(crc32c(data))


def _decode_record(magic: bytes, data: memoryview, key: str) -> SlotRecord:
    if len(data) != RECORD_BYTES or data[:8] != magic:
        raise CorruptError(f"'{key}' is not a slot of a Raylog log: its magic is wrong.")
    fields = data[: _FIELDS.size]
    if crc32c(fields) != _CRC.unpack(data[_FIELDS.size :])[0]:
        raise CorruptError(f"The header or footer of slot '{key}' does not match its checksum.")
    _, version, kind, _, meta_crc, epoch, slot, writer_id, body_bytes, meta_bytes = _FIELDS.unpack(fields)
    if version != FORMAT_VERSION:
        raise NewerFormatError(
            f"Slot '{key}' has format version {version}, but this Raylog reads version {FORMAT_VERSION}: use a newer "
            "Raylog."
        )
    if kind not in SlotKind.__members__.values():
        raise NewerFormatError(f"Slot '{key}' is of kind {kind}, which this Raylog does not know: use a newer Raylog.")
    return SlotRecord(
        kind=SlotKind(kind),
        slot=slot,
        epoch=LogEpoch(epoch),
        writer_id=writer_id,
        body_bytes=body_bytes,
        meta_bytes=meta_bytes,
        meta_crc=meta_crc,
    )
