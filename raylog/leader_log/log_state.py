"""Rebuilds a leader's state by applying slots in order, starting from a checkpoint or an empty log. Does no I/O.

The leader keeps serving while it writes a checkpoint, so partitions in the checkpoint may be newer than its slot. Each
partition therefore records the slot that it reflects, and ignores slots up to that one. Rows for released partitions
are skipped.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from types import MappingProxyType

from raylog.leader_log.releases import Releases, ReleasesSnapshot
from raylog.model.ids import LeaderId, TopicPartition
from raylog.partition.config import config_of
from raylog.partition.flushed_state import PartitionSnapshot
from raylog.partition.partition import Partition
from raylog.storage.data_object import IndexRow, ProducerRow, SlotMeta
from raylog.storage.slot_events import (
    Adopt,
    Clean,
    Delete,
    HandOver,
    LogStart,
    Release,
    Seal,
    SegmentPut,
    SlotEvent,
    Swap,
    TakeOver,
    Unseal,
    WalPosition,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class LedSnapshot:
    """One partition's entry in a checkpoint."""

    partition: TopicPartition
    topic_name: str
    epoch_base: int
    configs: Mapping[str, str]
    as_of_slot: int
    """The last slot whose effects ``state`` includes."""
    state: PartitionSnapshot


@dataclass(frozen=True, slots=True, kw_only=True)
class LogSnapshot:
    """The content of a checkpoint."""

    partitions: tuple[LedSnapshot, ...] = ()
    releases: ReleasesSnapshot = field(default_factory=ReleasesSnapshot)


@dataclass(slots=True, kw_only=True)
class Led:
    """The state of one partition that the leader owns, as rebuilt by replaying the leader's log."""

    core: Partition
    epoch_base: int
    configs: dict[str, str]
    as_of_slot: int


class LogState:
    def __init__(self, leader_id: LeaderId, checkpoint: LogSnapshot | None = None) -> None:
        checkpoint = checkpoint or LogSnapshot()
        self._leader_id = leader_id
        self.partitions: dict[TopicPartition, Led] = {}
        self.announced: set[int] = set()
        """Segments announced since the checkpoint that the writer has not swapped into the index yet, but still may."""
        self.releases = Releases(checkpoint.releases)
        self.on_deleted: Callable[[Partition], None] = lambda _: None
        """Called with the final state of each partition whose topic is deleted."""
        for snapshot in checkpoint.partitions:
            self._add(snapshot, snapshot.state, snapshot.as_of_slot)

    def snapshots(self, slot: int) -> list[LedSnapshot]:
        """Return the partition snapshots for a checkpoint at ``slot``, which must be the last slot applied."""
        return [
            LedSnapshot(
                partition=partition,
                topic_name=led.core.topic_name,
                epoch_base=led.epoch_base,
                configs=led.configs,
                as_of_slot=slot,
                state=led.core.snapshot(),
            )
            for partition, led in self.partitions.items()
        ]

    def taken_over(self, meta: SlotMeta) -> list[TakeOver]:
        """Return a slot's takeover events, each of which records a partition's move to this leader. Partitions that are
        already in the replayed state are omitted.

        The caller must read the returned partitions' handovers from the bucket before it replays the slot.
        """
        return [e for e in meta.events if isinstance(e, TakeOver) and e.partition not in self.partitions]

    def apply(
        self, slot: int, meta: SlotMeta, handed: Mapping[TopicPartition, PartitionSnapshot] = MappingProxyType({})
    ) -> None:
        """Replay the next slot of the leader's log, updating the partitions from its metadata.

        ``handed`` holds the initial state of each partition that moves to this leader in the slot. Raises CorruptError
        if a partition's offsets in the slot do not continue from its earlier ones.
        """
        for event in meta.before_batches:
            self._apply_event(slot, event, handed)
        producers, transactions, backfills = _by_partition(meta.producers), meta.transactions, meta.backfills
        for partition, rows in _by_partition(meta.index).items():
            if (led := self._behind(partition, slot)) is not None:
                own = producers.get(partition, ()), transactions.get(partition), backfills.get(partition)
                led.core.replay_slot(self._leader_id, slot, rows, *own)
        for event in meta.handed_over:
            self._hand_over(slot, event)

    def _behind(self, partition: TopicPartition, slot: int) -> Led | None:
        """Return a partition's state if replay must apply ``slot`` to it.

        Returns None if the leader does not own the partition, or if its checkpointed state already includes that slot.
        """
        led = self.partitions.get(partition)
        return led if led is not None and slot > led.as_of_slot else None

    def _hand_over(self, slot: int, event: HandOver) -> None:
        led = self._behind(event.partition, slot)
        if led is None:
            # The partition was either adopted again later, or left while the checkpoint was being written. In the
            # second case the checkpoint already lists the release, unless the controller had confirmed it.
            self.releases.record_referenced_slot(event.first_slot)
        else:
            del self.partitions[event.partition]
            self.releases.handed_over(event, led.core)

    def _apply_event(self, slot: int, event: SlotEvent, handed: Mapping[TopicPartition, PartitionSnapshot]) -> None:
        match event:
            case Adopt() | TakeOver():
                self.releases.readopted(event.partition)
                if event.partition not in self.partitions:
                    state = handed[event.partition] if isinstance(event, TakeOver) else None
                    self._add(event, state, slot - 1)
            case Release() | Delete():
                # If the checkpoint's partition is newer than this slot, it was adopted again later.
                if self._behind(event.partition, slot) is not None:
                    self.on_deleted(self.partitions.pop(event.partition).core)
            case LogStart():
                if (led := self._behind(event.partition, slot)) is not None:
                    led.core.replay_log_start(event.offset)
            case WalPosition():
                self.releases.record_wal_position(event)
            case _:
                self._apply_maintenance(slot, event)

    def _apply_maintenance(self, slot: int, event: SlotEvent) -> None:
        match event:
            case SegmentPut():
                self.announced.add(event.segment)
            case Swap():
                self.announced.discard(event.segment)
                for part in event.parts:
                    if (led := self._behind(part.partition, slot)) is not None:
                        led.core.swap(event.segment, part.rows)
            case Clean():
                self.announced.difference_update(event.written)
                if (led := self._behind(event.partition, slot)) is not None:
                    led.core.clean(event)
            case Seal():
                self.announced.difference_update(event.segments)
                for sealed in event.parts:
                    if (led := self._behind(sealed.partition, slot)) is not None:
                        led.core.seal(sealed)
            case Unseal():
                if (led := self._behind(event.partition, slot)) is not None:
                    led.core.unseal(event)
            case _:
                raise AssertionError(f"{event} is applied after the slot's batches")

    def take_over(self, event: TakeOver, handed: PartitionSnapshot, *, as_of_slot: int) -> None:
        """During recovery, add a partition whose move to this leader is recorded in the WAL but not yet in a slot."""
        self._add(event, handed, as_of_slot)

    def _add(self, of: Adopt | TakeOver | LedSnapshot, state: PartitionSnapshot | None, as_of_slot: int) -> None:
        config = config_of(of.configs, {})
        core = Partition(partition=of.partition, topic_name=of.topic_name, config=config, snapshot=state)
        self.partitions[of.partition] = Led(
            core=core, epoch_base=of.epoch_base, configs=dict(of.configs), as_of_slot=as_of_slot
        )


def _by_partition[Row: (IndexRow, ProducerRow)](rows: Sequence[Row]) -> dict[TopicPartition, list[Row]]:
    found: defaultdict[TopicPartition, list[Row]] = defaultdict(list)
    for row in rows:
        found[TopicPartition(row[0], row[1])].append(row)
    return found
