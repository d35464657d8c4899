"""The delta between a partition's handover and its final state at release, during a partition move.

The old leader process writes the handover while it still serves the partition, so that the new leader can read it in
advance. The *changes* cover everything since then: the index rows, producers and aborted transactions past the
handover's end offset, and the final value of all other state, which is small. The changes must stay small, because they
pass from one log to the next with the partition. They are JSON, like the events and records that contain them.
"""

from typing import Any, Final

from raylog.model.ids import Changes
from raylog.partition.flushed_state import FlushedState, PartitionSnapshot
from raylog.partition.offset_index import IndexEntry, OffsetIndex
from raylog.partition.outcomes import AbortedTransaction
from raylog.partition.producer_state import ProducerBatch, ProducerSnapshot
from raylog.partition.transactions import TransactionsSnapshot
from raylog.storage.backfill_format import segments_from_json

BACKFILLS: Final = "backfills"
"""The field that only a partition with backfills has, in its changes and in a checkpoint."""
_ALL_ABORTED: Final = "aborted_transactions"
_NEW_ABORTED: Final = "new_aborted_transactions"


def changes_since(state: FlushedState, handed_log_start_offset: int, handed_end_offset: int) -> Changes | None:
    """Return what has changed in a moving partition since its handover was written, or None if nothing has.

    The two offsets are the log start and end offsets in that handover. Compaction must not have replaced any index rows
    since it was written.
    """
    if (state.log_start_offset, state.end_offset) == (handed_log_start_offset, handed_end_offset):
        return None
    transactions = state.transactions.snapshot()
    # The whole list is the older format, and suffices until rows are sealed.
    name, since = (_NEW_ABORTED, handed_end_offset) if state.index.sealed else (_ALL_ABORTED, 0)
    backfills = [list(segment) for segment in state.backfills.snapshot()]
    return {
        "log_start_offset": state.log_start_offset,
        "end_offset": state.end_offset,
        "leader_epochs": [list(entry) for entry in state.epochs.entries()],
        "rows": [list(state.index[row]) for row in range(state.index.row_of(handed_end_offset), len(state.index))],
        "producers": [
            [
                producer.producer_id,
                producer.producer_epoch,
                producer.coordinator_epoch,
                producer.transaction_first_offset,
                [batch.values() for batch in producer.batches],
            ]
            for producer in state.producers.appended_since(handed_end_offset)
        ],
        "open_transactions": [list(transaction) for transaction in transactions.open],
        name: [list(transaction) for transaction in transactions.aborted if transaction.last_offset >= since],
        **({BACKFILLS: backfills} if backfills else {}),
    }


def with_changes(handed: PartitionSnapshot, changes: Changes) -> PartitionSnapshot:
    """Apply changes to a handover's snapshot, and return the partition's state at release. Raises KeyError, TypeError
    or ValueError if the changes are malformed."""
    index = OffsetIndex(handed.index)
    for row in changes["rows"]:
        index.append(IndexEntry._make(row))
    index.trim(changes["log_start_offset"])
    producers = {producer.producer_id: producer for producer in handed.producers}
    for producer in map(_producer, changes["producers"]):
        producers.pop(producer.producer_id, None)
        producers[producer.producer_id] = producer
    return PartitionSnapshot(
        log_start_offset=changes["log_start_offset"],
        end_offset=changes["end_offset"],
        leader_epochs=tuple((epoch, start) for epoch, start in changes["leader_epochs"]),
        producers=tuple(producers.values()),
        transactions=TransactionsSnapshot(
            open=tuple((producer_id, first) for producer_id, first in changes["open_transactions"]),
            aborted=_aborted(handed, changes),
        ),
        index=index.snapshot(),
        backfills=segments_from_json(changes.get(BACKFILLS, ())),
    )


def _aborted(handed: PartitionSnapshot, changes: Changes) -> tuple[AbortedTransaction, ...]:
    if _ALL_ABORTED in changes:
        return tuple(map(AbortedTransaction._make, changes[_ALL_ABORTED]))
    aborted = (*handed.transactions.aborted, *map(AbortedTransaction._make, changes[_NEW_ABORTED]))
    return tuple(each for each in aborted if each.last_offset >= changes["log_start_offset"])


def _producer(values: list[Any]) -> ProducerSnapshot:
    producer_id, epoch, coordinator_epoch, first_offset, batches = values
    return ProducerSnapshot(
        producer_id=producer_id,
        producer_epoch=epoch,
        batches=tuple(ProducerBatch(*batch) for batch in batches),
        coordinator_epoch=coordinator_epoch,
        transaction_first_offset=first_offset,
    )
