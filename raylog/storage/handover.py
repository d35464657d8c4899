"""Handovers: objects that carry the state of moving partitions from one leader process to the next. Partitions that are
released together share one handover.

A handover is in the slot format, of kind HANDOVER. Its header identifies the writer and log epoch, and its meta is the
state, encoded as in a checkpoint. It is a separate object so that the next leader need not read the old leader's log.
Its number is random so that a fenced writer cannot overwrite its successor's handover.
"""

from dataclasses import dataclass

from raylog.model.ids import LeaderId, LogEpoch
from raylog.storage.keys import handover_key
from raylog.storage.slot_format import SlotKind
from raylog.storage.state_object import decode_state, encode_state
from raylog.storage.stores.object_store import ObjectStore, Priority

NUMBER_BITS = 63
"""The bits of a handover's number, which is random."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Handover:
    leader_id: LeaderId
    """The leader that releases the partitions."""
    number: int
    epoch: LogEpoch
    """The log epoch of the releasing leader. ``writer_id`` identifies the writer of that epoch."""
    writer_id: bytes
    state: bytes


async def write_handover(store: ObjectStore, handover: Handover, *, is_there: bool = False) -> None:
    """Write a handover to the bucket, with the same request priority as a flush. Set ``is_there`` if it was written
    before: it is then overwritten, to refresh its modification time. Raises the store's RetryError."""
    body = encode_state(
        SlotKind.HANDOVER,
        number=handover.number,
        epoch=handover.epoch,
        writer_id=handover.writer_id,
        state=handover.state,
    )
    key = handover_key(handover.leader_id, handover.number)
    if is_there:
        await store.put(key, body, priority=Priority.WAL)
    else:
        await store.put_if_absent(key, body, priority=Priority.WAL)


async def read_handover(store: ObjectStore, leader_id: LeaderId, number: int) -> bytes:
    """Return the state that a leader has handed over. Raises NotFoundError, CorruptError and the store's RetryError."""
    key = handover_key(leader_id, number)
    return decode_handover(await store.get(key, priority=Priority.WAL), key)


def decode_handover(data: bytes, key: str) -> bytes:
    """Return the state in the handover object ``key``. Raises CorruptError."""
    _, state = decode_state(SlotKind.HANDOVER, data, key)
    return state
