"""The read-only side of a partition: its offsets, and the bounds for fetches, offset listings and deletions. It is
synchronous and does no I/O."""

from collections.abc import Iterator, Sequence
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.model.ids import LeaderEpoch, TopicPartition
from raylog.partition.backfills import Backfills
from raylog.partition.config import PartitionConfig
from raylog.partition.flushed_state import FlushedState, PartitionSnapshot
from raylog.partition.kafka_segments import KafkaSegments
from raylog.partition.leader_epochs import LeaderEpochs
from raylog.partition.offset_index import OffsetIndex
from raylog.partition.outcomes import (
    NO_EPOCH,
    NO_TIMESTAMP_MS,
    AbortedTransaction,
    EpochEnd,
    FetchBounds,
    FetchDiverging,
    FetchStart,
    OffsetRejected,
)
from raylog.partition.producer_state import ProducerBatch, ProducerSnapshot, ProducerStates
from raylog.partition.retention import retained_from
from raylog.partition.table_hold import held_from
from raylog.partition.tail import Tail
from raylog.partition.transaction_gate import TransactionGate
from raylog.partition.transactions import Transactions
from raylog.protocol.batches.batch import BatchHeader
from raylog.storage.backfill_format import KafkaSegment

_HIGH_WATERMARK: Final = -1
"""The offset in a DeleteRecords request that stands for the high watermark."""


class PartitionView:
    __slots__ = (
        "_epochs",
        "_flushed",
        "_high_watermark",
        "_leader_epoch",
        "_log_end_offset",
        "_producers",
        "_segments",
        "_tail",
        "_transactions",
        "config",
        "gate",
        "partition",
        "sparse_end_offset",
        "table_offset",
        "topic_name",
    )

    def __init__(
        self,
        *,
        partition: TopicPartition,
        topic_name: str,
        config: PartitionConfig,
        snapshot: PartitionSnapshot | None = None,
    ) -> None:
        """Load a partition's state from a checkpoint's ``snapshot``, or start empty if that is None. The caller may
        replace the ``config`` attribute at any time."""
        snapshot = snapshot or PartitionSnapshot()
        self.partition = partition
        self.topic_name = topic_name
        self.config = config
        self.table_offset = 0
        """The offset below which the topic's Iceberg table is known to have all records."""
        self.sparse_end_offset = 0
        """The end of the last batch that was appended here with fewer records than offsets, as only copies are."""
        self._flushed = FlushedState(snapshot, producers_max=config.producers_max)
        self._epochs = LeaderEpochs(snapshot.leader_epochs)
        self._producers = ProducerStates(config.producers_max, snapshot.producers)
        self._transactions = Transactions(snapshot.transactions)
        self._tail = Tail()
        self._segments = KafkaSegments(Backfills(snapshot.backfills), self._flushed.index, self._tail)
        self.gate = TransactionGate(self._producers, self._transactions)
        self._leader_epoch = NO_EPOCH
        self._log_end_offset = snapshot.end_offset
        self._high_watermark = snapshot.end_offset

    # Offsets

    @property
    def leader_epoch(self) -> LeaderEpoch:
        """The current leader epoch, or -1 before ``become_leader``."""
        return LeaderEpoch(self._leader_epoch)

    @property
    def log_start_offset(self) -> int:
        """The first offset that can be read. It only changes once the change is durable."""
        return self._flushed.log_start_offset

    @property
    def log_end_offset(self) -> int:
        """The offset that the next record gets."""
        return self._log_end_offset

    @property
    def high_watermark(self) -> int:
        """The offset below which all records are durable."""
        return self._high_watermark

    @property
    def last_stable_offset(self) -> int:
        """The limit for fetches with read_committed. No open transaction begins below it."""
        unstable = self._transactions.first_unstable_offset()
        if unstable is None or unstable > self._high_watermark:
            return self._high_watermark
        return max(unstable, self.log_start_offset)

    @property
    def flushed_end_offset(self) -> int:
        """Everything below this offset is in durable slots, and in the index."""
        return self._flushed.end_offset

    @property
    def flushed_stable_offset(self) -> int:
        """Every transaction with a batch below this offset has a flushed marker."""
        unstable = self._flushed.transactions.first_unstable_offset()
        return self._flushed.end_offset if unstable is None else unstable

    @property
    def producer_count(self) -> int:
        return len(self._producers)

    @property
    def index(self) -> OffsetIndex:
        """The locations of flushed batches. Callers must not modify the index."""
        return self._flushed.index

    @property
    def newest_ms(self) -> int:
        """The highest timestamp in the log's last run of batches, or -1 if the log is empty."""
        runs = self._tail.runs()
        if runs:
            return runs[-1].max_timestamp_ms
        return self.index[len(self.index) - 1].max_timestamp_ms if len(self.index) else NO_TIMESTAMP_MS

    @property
    def tail(self) -> Tail:
        """The unflushed batches, which are not in the index yet. Callers must not modify the tail."""
        return self._tail

    @property
    def epochs(self) -> LeaderEpochs:
        """The start offsets of the leader epochs. Callers must not modify them."""
        return self._epochs

    def snapshot(self) -> PartitionSnapshot:
        """Return the state as of the last flushed slot, for a checkpoint at that slot. It excludes unflushed
        records."""
        return self._flushed.snapshot()

    def producers(self) -> tuple[ProducerSnapshot, ...]:
        """Return the known producers for DescribeProducers, from least to most recently active."""
        return self._producers.snapshot()

    def open_transactions(self) -> list[ProducerSnapshot]:
        """Return the producers that have an open transaction."""
        return [self._producers.snapshot_of(producer_id) for producer_id in self._transactions.open_producers()]

    def knows(self, producer_id: int) -> bool:
        """Return whether the partition has state for the producer. The state of idle producers expires."""
        return self._producers.get(producer_id) is not None

    def has_appended_since(self, producer_id: int, offset: int) -> bool:
        """Return whether the producer has a batch or a transaction marker at or after ``offset``."""
        known = self._producers.get(producer_id)
        return known is not None and known.last_offset >= offset

    def idle_producers(self) -> Iterator[tuple[int, int]]:
        """Yield the last append time and the id of each producer that may be evicted, longest-idle first."""
        return self._producers.idle(min(self._flushed.end_offset, self._high_watermark))

    def offset_of(self, header: BatchHeader) -> int:
        """If this batch is a retry of one of its idempotent producer's last five batches, return the original's base
        offset. Otherwise return -1."""
        known = self._producers.check(header)
        return known.base_offset if isinstance(known, ProducerBatch) else -1

    # Reads

    def fetch_start(
        self,
        offset: int,
        *,
        current_leader_epoch: int = NO_EPOCH,
        last_fetched_epoch: int = NO_EPOCH,
        read_committed: bool = False,
    ) -> FetchStart:
        """Return the offset range that a fetch from ``offset`` may read, or an error. Return ``FetchDiverging`` if the
        client has read records that this log does not have.

        The client's two leader epochs (KIP-320, KIP-595) are checked unless they are -1.

        An offset beyond the high watermark is out of range, or diverging, even if records have been appended there,
        because no client can know about them yet.
        """
        fenced = self.check_leader_epoch(max(NO_EPOCH, current_leader_epoch))
        if fenced is not None:
            return fenced
        start, high_watermark, stable = self.log_start_offset, self._high_watermark, self.last_stable_offset
        if last_fetched_epoch != NO_EPOCH and offset >= start:
            end = self._epochs.end_of(last_fetched_epoch, high_watermark)
            if end.leader_epoch < 0:
                return OffsetRejected(ErrorCode.offset_out_of_range, f"Leader epoch {last_fetched_epoch} is unknown.")
            if end.leader_epoch < last_fetched_epoch or end.end_offset < offset:
                return FetchDiverging(end.leader_epoch, end.end_offset)
        if not start <= offset <= high_watermark:
            return OffsetRejected(
                ErrorCode.offset_out_of_range, f"Offset {offset} is outside the range {start} to {high_watermark}."
            )
        end_offset = max(offset, stable) if read_committed else high_watermark
        return FetchBounds(offset, end_offset, high_watermark, stable, start)

    def is_at_end(self, offset: int, current_leader_epoch: int, last_fetched_epoch: int) -> bool:
        """Return whether a fetch from ``offset`` has nothing to read and no error to report: the offset is the high
        watermark, and the client's leader epochs are current or unset. This is cheaper than ``fetch_start``."""
        return (
            offset == self._high_watermark
            and current_leader_epoch in (NO_EPOCH, self._leader_epoch)
            and last_fetched_epoch in (NO_EPOCH, self._epochs.latest)
        )

    def aborted_transactions(self, from_offset: int, end_offset: int) -> tuple[AbortedTransaction, ...]:
        """Return the aborted transactions for a read_committed fetch from ``from_offset`` to ``end_offset``
        (exclusive). The range must have no sealed index rows."""
        assert end_offset <= max(from_offset, self.index.open_end(from_offset)), (from_offset, end_offset)
        return self._transactions.aborted(from_offset, end_offset)

    def offset_for_leader_epoch(
        self, leader_epoch: int, *, current_leader_epoch: int = NO_EPOCH
    ) -> EpochEnd | OffsetRejected:
        """Return the end offset of ``leader_epoch`` (KIP-320). The current epoch ends at the high watermark."""
        return self.check_leader_epoch(current_leader_epoch) or self._epochs.end_of(leader_epoch, self._high_watermark)

    def earliest(self) -> tuple[int, int]:
        """Return the offset and leader epoch that ListOffsets reports as the earliest."""
        return self.log_start_offset, self.epochs.epoch_at(self.log_start_offset)

    def latest(self, *, read_committed: bool) -> tuple[int, int]:
        """Return the offset and leader epoch that ListOffsets reports as the latest."""
        return self.last_stable_offset if read_committed else self.high_watermark, self._leader_epoch

    def check_leader_epoch(self, current_leader_epoch: int) -> OffsetRejected | None:
        """Return FENCED_LEADER_EPOCH or UNKNOWN_LEADER_EPOCH if the client's leader epoch is not the current one
        (KIP-320)."""
        if current_leader_epoch == NO_EPOCH or current_leader_epoch == self._leader_epoch:
            return None
        if current_leader_epoch < self._leader_epoch:
            return OffsetRejected(
                ErrorCode.fenced_leader_epoch, f"The leader epoch is {self._leader_epoch}, not {current_leader_epoch}."
            )
        return OffsetRejected(ErrorCode.unknown_leader_epoch, f"Leader epoch {current_leader_epoch} is not known yet.")

    def delete_records(self, offset: int) -> int | OffsetRejected:
        """Validate a DeleteRecords request, and return the resulting log start offset or an error. An ``offset`` of -1
        means the high watermark.

        This changes nothing. If the result is above the current log start offset, the leader process writes a LogStart
        event and then calls ``log_start_durable``.
        """
        if self.config.compacted and not self.config.deletable:
            return OffsetRejected(
                ErrorCode.policy_violation, f"The cleanup.policy of topic '{self.topic_name}' does not include delete."
            )
        if offset == _HIGH_WATERMARK:
            offset = self._high_watermark
        if not 0 <= offset <= self._high_watermark:
            return OffsetRejected(
                ErrorCode.offset_out_of_range, f"Offset {offset} is outside the range 0 to {self._high_watermark}."
            )
        return max(offset, self.log_start_offset)

    def held_from(self) -> int:
        """Return the first offset that retention and log compaction must keep for the topic's Iceberg table. Without a
        table, that is the log end offset."""
        if not self.config.has_table:
            return self._log_end_offset
        return held_from(self.index, self.table_offset, self.config.table_hold_bytes)

    def backfills(self) -> tuple[KafkaSegment, ...]:
        """Return the Kafka segments with backfilled batches, as of the last flushed slot."""
        return self._flushed.backfills.snapshot()

    def follow_backfills(self, primary: Sequence[KafkaSegment] | None) -> None:
        """Make the next appends repeat the primary cluster's ``backfills``, or decide for themselves if None."""
        self._segments.primary = primary

    def protected_from(self, now_ms: int) -> int:
        """Return the first offset that time retention must keep, because Kafka would keep this backfilled batch."""
        return self._segments.backfills.protected_from(self.log_start_offset, self.config.expired_before_ms(now_ms))

    def retention_start(self, now_ms: int) -> int:
        """Return the offset to which the topic's retention settings would advance the log start offset, without
        changing it. The result never passes the last stable offset, an unflushed or held record, or a sealed row."""
        config = self.config
        if not config.deletable:
            return self.log_start_offset
        return retained_from(
            self.index.open_rows(),
            log_start_offset=self.log_start_offset,
            end_offset=min(self.last_stable_offset, self.held_from(), self.index.open_end(self.log_start_offset)),
            size_bytes=self.index.size_bytes,
            now_ms=now_ms,
            retention_ms=config.retention_ms,
            retention_bytes=config.retention_bytes,
            protected_offset=self.protected_from(now_ms),
        )
