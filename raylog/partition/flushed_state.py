"""A partition's state as of its last durable slot. Checkpoints store this state, and recovery starts from it.

It is kept apart from the state that appends use, which runs ahead of durability. A checkpoint of that state could
include a producer's batch that a crash then loses, and the producer's retry would be mistaken for a duplicate. Here a
slot's rows are applied only once the slot is durable, by the same code during a flush and during replay.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from raylog.model.errors import CorruptError
from raylog.partition.backfills import Backfills
from raylog.partition.leader_epochs import LeaderEpochs
from raylog.partition.offset_index import SEGMENT, STAMPED_UPLOAD, UPLOAD, IndexEntry, IndexSnapshot, OffsetIndex
from raylog.partition.outcomes import AbortedTransaction
from raylog.partition.producer_state import ProducerSnapshot, ProducerStates
from raylog.partition.transactions import Transactions, TransactionsSnapshot
from raylog.storage.backfill_format import KafkaSegment
from raylog.storage.data_object import IndexRow, ProducerRow
from raylog.storage.slot_events import BackfillChanged, Clean, SealPart, SwapRow, TransactionsChanged, Unseal


@dataclass(frozen=True, slots=True, kw_only=True)
class PartitionSnapshot:
    """A partition in a checkpoint: its state after the checkpoint's slot, in plain values."""

    log_start_offset: int = 0
    end_offset: int = 0
    """The offset after the last flushed record."""
    leader_epochs: tuple[tuple[int, int], ...] = ()
    """Pairs of (epoch, start offset), both increasing."""
    producers: tuple[ProducerSnapshot, ...] = ()
    """The producers, ordered from least to most recently active."""
    transactions: TransactionsSnapshot = field(default_factory=TransactionsSnapshot)
    index: IndexSnapshot = field(default_factory=IndexSnapshot)
    backfills: tuple[KafkaSegment, ...] = ()
    """The Kafka segments that hold backfilled batches, in offset order."""


class FlushedState:
    __slots__ = ("backfills", "end_offset", "epochs", "index", "log_start_offset", "producers", "transactions")

    def __init__(self, snapshot: PartitionSnapshot, *, producers_max: int) -> None:
        self.log_start_offset = snapshot.log_start_offset
        self.end_offset = snapshot.end_offset
        self.epochs = LeaderEpochs(snapshot.leader_epochs)
        self.producers = ProducerStates(producers_max, snapshot.producers)
        self.transactions = Transactions(snapshot.transactions)
        self.index = OffsetIndex(snapshot.index)
        self.backfills = Backfills(snapshot.backfills)

    def apply(
        self,
        leader_id: int,
        slot: int,
        rows: Iterable[IndexRow],
        producers: Iterable[ProducerRow],
        transactions: TransactionsChanged | None = None,
        backfill: BackfillChanged | None = None,
    ) -> None:
        """Add a durable slot's batches to this partition's index, producers, transactions and backfills. Raises
        CorruptError if their offsets do not continue from the previous slot."""
        begins_at = self.end_offset
        for row in rows:
            _, _, first_offset, last_offset, position, size_bytes, newest_ms, count, epoch, upload, stamped = row
            if first_offset != self.end_offset and not self.end_offset < first_offset == self.log_start_offset:
                raise CorruptError(
                    f"Slot {slot} of leader {leader_id} continues partition {row.partition} of topic {row.topic_id} "
                    f"at offset {first_offset}, but offset {self.end_offset} was expected."
                )
            self.end_offset = last_offset + 1
            self.epochs.assign(epoch, first_offset)
            source = (STAMPED_UPLOAD if stamped else UPLOAD) if upload else leader_id
            self.index.append(
                (source, upload or slot, position, size_bytes, first_offset, last_offset, newest_ms, epoch, count)
            )
            if backfill is None:
                self.backfills.extend(first_offset, last_offset, newest_ms, size_bytes)
        if backfill is not None:
            for segment in backfill.segments:
                self.backfills.record(segment, backfill.expired_before_ms)
            self.backfills.trim(self.log_start_offset, self.end_offset)
        self.producers.record_rows(producers)
        if transactions is not None:
            self.producers.apply(transactions)
            self.transactions.apply(transactions)
        if begins_at <= self.log_start_offset:
            self._trim()  # otherwise everything new lies above the log's start, and nothing else has changed

    def swap(self, segment: int, rows: Sequence[SwapRow]) -> bool:
        """Apply a durable result of object compaction: point the index for a contiguous offset range at a new segment.

        Return False and change nothing if the range does not match whole index rows with the same batches, which
        happens when the log start offset has moved.
        """
        first_offset, last_offset = rows[0].first_offset, rows[-1].last_offset
        size_bytes = sum(row.size_bytes for row in rows)
        if not self.index.holds(first_offset, last_offset, size_bytes, sum(row.record_count for row in rows)):
            return False
        self.index.replace(first_offset, last_offset, list(_entries(segment, rows)))
        return True

    def clean(self, event: Clean) -> bool:
        """Replace the index rows of an offset range with the output of log compaction, and drop the aborted
        transactions that end in or before that range. Return False and change nothing if the range does not match the
        index, as when the log start offset has moved."""
        if not self.index.holds(event.first_offset, event.last_offset, event.size_bytes, event.record_count):
            return False
        entries = [entry for cleaned in event.segments for entry in _entries(*cleaned)]
        self.index.replace(event.first_offset, event.last_offset, entries)
        self.transactions.trim(event.last_offset + 1)
        return True

    def seal(self, part: SealPart) -> bool:
        """Replace index rows with the pages that hold them. Return False and change nothing if the rows or the earlier
        pages have changed since the new pages were planned."""
        if not self._can_seal(part):
            return False
        self.index.seal(part.first_offset, part.root)
        self.transactions.seal(part.root.first_offset, part.root.last_offset)
        return True

    def _can_seal(self, part: SealPart) -> bool:
        rows = self.index.between(part.first_offset, part.root.last_offset)
        return self.index.sealed == part.previous and rows.digest() == part.digest

    def unseal(self, event: Unseal) -> bool:
        """Bring the oldest sealed rows back into the index. Return False and change nothing if the root has changed."""
        if self.index.sealed != event.previous:
            return False
        self.index.unseal([IndexEntry._make(row) for row in event.rows], event.root)
        self.transactions.unseal([AbortedTransaction._make(each) for each in event.aborted])
        self._trim()
        return True

    def set_log_start(self, offset: int) -> None:
        """Advance the log start offset, and drop the index entries, leader epochs and aborted transactions below it. If
        a later slot flushes records below this offset, they are dropped too."""
        assert self.log_start_offset <= offset, (self.log_start_offset, offset)
        self.log_start_offset = offset
        self._trim()

    def snapshot(self) -> PartitionSnapshot:
        return PartitionSnapshot(
            log_start_offset=self.log_start_offset,
            end_offset=self.end_offset,
            leader_epochs=self.epochs.entries(),
            producers=self.producers.snapshot(),
            transactions=self.transactions.snapshot(),
            index=self.index.snapshot(),
            backfills=self.backfills.snapshot(),
        )

    def validate(self) -> None:
        assert self.log_start_offset >= 0
        self.epochs.validate()
        self.producers.validate(self.end_offset)
        self.transactions.validate(self.end_offset)
        self.index.validate()
        if len(self.index):
            assert self.index.last_offset == self.end_offset - 1
            assert self.index.last_offset >= self.log_start_offset
            # Compacting a row that straddles the log start can leave rows below it. They stay until the start moves
            # again, because later events in stored logs match the index only with them.
            assert all(self.index[row].source == SEGMENT for row in range(self.index.row_of(self.log_start_offset)))

    def _trim(self) -> None:
        self.epochs.trim(min(self.log_start_offset, self.end_offset))
        self.transactions.trim(self.log_start_offset)
        self.index.trim(self.log_start_offset)
        self.backfills.trim(self.log_start_offset, self.end_offset)


def _entries(segment: int, rows: Sequence[SwapRow]) -> Iterator[IndexEntry]:
    for first_offset, last_offset, position, size_bytes, max_timestamp_ms, record_count, epoch in rows:
        yield IndexEntry(
            SEGMENT, segment, position, size_bytes, first_offset, last_offset, max_timestamp_ms, epoch, record_count
        )
