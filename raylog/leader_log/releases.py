"""Tracks the partitions that this leader has handed over. It is deterministic, so a replay reaches the same state.

It records:

- The releases that the controller may not know of yet (``unconfirmed``). Until it does, the partition has no leader,
  and only this log knows the handover and later changes from which the partition must resume. A release is forgotten
  once the controller has confirmed it, or this leader has adopted the partition again.
- The position up to which the WAL is known to be flushed. Recovery ignores adoptions in the WAL up to that position, so
  that it does not bring back a partition that has since been released.
- The lowest slot of this log that handed-over partitions reference. It is part of the checkpoint format.
"""

from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

from raylog.model.ids import Changes, LogEpoch, Lsn, TopicPartition
from raylog.partition.partition import Partition
from raylog.storage.slot_events import HandOver, WalPosition

_NO_POSITION: Final = WalPosition(epoch=0, lsn=0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Release:
    """The release of one partition to another leader."""

    epoch_base: int
    """The partition's leader epoch minus the log epoch, which identifies the adoption that this release ends."""
    handover: int
    """The number of the handover that holds the partition's state."""
    changes: Changes | None = None
    """The changes made after the handover was written, or None if there were none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReleasesSnapshot:
    """What a checkpoint stores about the partitions that this leader has handed over to other leaders."""

    first_slot: int = 0
    """The lowest slot that handed-over partitions reference, or 0 if they reference none."""
    unconfirmed: tuple[tuple[TopicPartition, Release], ...] = ()
    wal_position: WalPosition = _NO_POSITION


class Releases:
    def __init__(self, snapshot: ReleasesSnapshot | None = None) -> None:
        snapshot = snapshot or ReleasesSnapshot()
        self.first_slot = snapshot.first_slot
        self.unconfirmed: dict[TopicPartition, Release] = dict(snapshot.unconfirmed)
        self._wal_position = snapshot.wal_position

    def handed_over(self, event: HandOver, partition: Partition) -> None:
        """Remember a partition's durable release until the controller confirms it.

        ``partition`` is the state at the time of release. This leader must not have adopted the partition again since.
        """
        self.record_referenced_slot(event.first_slot)
        self.unconfirmed[event.partition] = Release(
            epoch_base=event.epoch_base,
            handover=event.handover,
            changes=partition.changes_since(event.handed_log_start_offset, event.handed_end_offset)
            if event.handed_end_offset >= 0
            else None,
        )

    def record_wal_position(self, position: WalPosition) -> None:
        """Record the position up to which the WAL has been flushed to the leader log. Positions never decrease."""
        self._wal_position = position

    def is_known_flushed(self, epoch: LogEpoch, lsn: Lsn) -> bool:
        """Return whether the WAL entry with this log epoch and sequence number is certain to have reached the bucket.

        The flushed position is recorded only occasionally, such as when partitions are released, so the result can be
        False for a flushed entry.
        """
        return (epoch, lsn) <= (self._wal_position.epoch, self._wal_position.lsn)

    def record_referenced_slot(self, slot: int) -> None:
        """Record that a partition which moved to another leader still has records in this leader's log, from ``slot``
        on.

        Only the lowest such slot is kept. A value of 0 means that there are no such records, and is ignored.
        """
        if slot:
            self.first_slot = min(slot, self.first_slot or slot)

    def readopted(self, partition: TopicPartition) -> None:
        """Stop tracking a partition's earlier release, because the partition has come back to this leader.

        The controller could only have reassigned it after recording the release, so no further report is needed.
        """
        self.unconfirmed.pop(partition, None)

    def confirm(self, partitions: Collection[TopicPartition]) -> None:
        """Stop tracking the releases of these partitions, because the controller has recorded them.

        This change is only in memory. After a restart, replaying the log may list them as unconfirmed again.
        """
        for partition in partitions:
            self.unconfirmed.pop(partition, None)

    def snapshot(self) -> ReleasesSnapshot:
        return ReleasesSnapshot(
            first_slot=self.first_slot, unconfirmed=tuple(self.unconfirmed.items()), wal_position=self._wal_position
        )
