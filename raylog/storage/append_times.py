"""Records the second, on the leader process's clock, in which each batch was appended. Record timestamps cannot serve,
because producers set them.

A file or zones WAL acknowledges batches long before they are flushed, so a slot's modification time does not show which
of its batches existed at a point in time (``raylog.backup.unflushed``). Instead, each index row has *marks*, one for
each second in which batches were added to the row. In the WAL, a *tick* entry precedes the first batch of each second,
so that a new leader reproduces the same marks after recovery.
"""

import struct
from typing import Final
from uuid import UUID

from raylog.model.ids import Lsn, TopicId, TopicPartition
from raylog.storage.wals.wal_entry import WalEntry

NO_PARTITION: Final = TopicPartition(TopicId(UUID(int=0)), 0)
"""The placeholder partition of a tick, a WAL entry that only records the time. No leader leads it, so earlier versions
skip the entry."""
AS_BEFORE: Final = 0
"""The append time of recovered batches whose time entry was already deleted from the WAL. It means "the same second as
the last batch in earlier slots"."""

_MARK: Final = struct.Struct(">II")
_TICK: Final = struct.Struct(">I")


def mark(second: int, position: int) -> bytes:
    """Encode one entry of a run's append times. It says that the batches from byte ``position`` of the run onwards were
    appended at the Unix time ``second``."""
    return _MARK.pack(second, position)


def first_since(marks: bytes, second: int) -> int | None:
    """Find the first batch of a run that was appended at or after the Unix time ``second``. Return its byte position in
    the run, or None if there is no such batch. ``marks`` holds the run's encoded append times."""
    return next((position for found, position in _MARK.iter_unpack(marks) if found >= second), None)


def tick(lsn: Lsn, second: int) -> WalEntry:
    return WalEntry(lsn, NO_PARTITION, (_TICK.pack(second),), _TICK.size)


def second_of(entry: WalEntry) -> int:
    """Return the time in seconds from a tick, the WAL entry that precedes the first batch of each second."""
    return int.from_bytes(b"".join(entry.parts))
