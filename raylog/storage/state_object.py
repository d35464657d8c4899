"""Encodes state, such as a checkpoint or a handover, as an object in the slot format.

The meta holds the state and the body is empty. The header has the object's kind and number, which must match the number
in its key.
"""

from raylog.model.errors import CorruptError
from raylog.model.ids import LogEpoch
from raylog.model.runtime.buffers import Buffer
from raylog.storage.keys import number_of
from raylog.storage.slot_format import (
    OVERHEAD_BYTES,
    SlotKind,
    SlotRecord,
    decode_footer,
    encode_slot,
    meta_from_tail,
    record_of,
)


def encode_state(kind: SlotKind, *, number: int, epoch: LogEpoch, writer_id: bytes, state: bytes) -> list[Buffer]:
    """Encode ``state``, such as a checkpoint or a handover, as an object in the slot format. Return the buffers to
    write."""
    record = record_of(kind=kind, slot=number, epoch=epoch, writer_id=writer_id, body=(), meta=state)
    return encode_slot(record, (), state)


def decode_state(kind: SlotKind, data: bytes, key: str) -> tuple[SlotRecord, bytes]:
    """Decode an object that stores state, such as a checkpoint or a handover, and return its header fields and the
    state. Raises CorruptError if it is damaged, is not of this ``kind``, or has a different number than ``key``."""
    what = f"{kind.name.capitalize()} '{key}'"
    if len(data) < OVERHEAD_BYTES:
        raise CorruptError(f"{what} is shorter than its header and footer.")
    record = decode_footer(data, key)
    if record.kind is not kind or record.slot != number_of(key) or record.size_bytes != len(data):
        raise CorruptError(f"{what} has a footer that does not match its key and size.")
    return record, meta_from_tail(data, record, key)
