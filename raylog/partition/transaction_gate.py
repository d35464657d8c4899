"""Decides which transactional batches and markers a partition accepts (KIP-98, KIP-890), and what they change. Synchronous and
pure.

- A transaction begins here only after the producer's coordinator has said that the partition is part of it (``join``). So a
  batch that comes late, after the transaction's end, cannot begin another one. Nobody would end that, and readers would wait for
  ever.
- While a producer's transaction is open, all of its batches are part of it.
- A marker ends the open transaction, if there is one. Markers with an older epoch of the producer or of its coordinator are
  refused.
"""

from kio.schema.errors import ErrorCode

from raylog.partition.outcomes import Joined, Rejected, TransactionBegun, TransactionEnded
from raylog.partition.producer_state import ProducerBatch, ProducerStates
from raylog.partition.transactions import Transactions
from raylog.protocol.batch import TRANSACTIONAL, BatchHeader
from raylog.protocol.markers import EndMarker
from raylog.storage.slot_events import Marker


class TransactionGate:
    __slots__ = ("_joined", "_producers", "_transactions")

    def __init__(self, producers: ProducerStates, transactions: Transactions) -> None:
        self._producers = producers
        self._transactions = transactions
        self._joined: dict[int, Joined] = {}
        """Transactions that may begin here, by producer id. An entry stays until the first batch or the marker comes."""

    def join(self, joined: Joined) -> None:
        """The producer's coordinator has said that the partition is part of the transaction."""
        self._joined[joined.producer_id] = joined

    def leave(self, producer_id: int) -> None:
        """The transaction has ended, and has nothing here that a marker must end."""
        self._joined.pop(producer_id, None)

    def is_open(self, producer_id: int) -> bool:
        """Whether a transaction of the producer is open here."""
        return self._transactions.first_offset(producer_id) >= 0

    def may_judge(self, header: BatchHeader) -> bool:
        """Whether ``check`` can decide about a transactional batch. Otherwise the producer's coordinator must be asked first,
        and ``join`` called if it agrees."""
        known = self._producers.get(header.producer_id)
        if known is not None:
            is_open = known.transaction_first_offset >= 0 and header.producer_epoch == known.epoch
            if is_open or header.producer_epoch < known.epoch:
                return True
        return self._has_joined(header) or isinstance(self._producers.check(header), ProducerBatch)

    def check(self, header: BatchHeader) -> Rejected | None:
        """The error for a batch that comes next in its producer's sequence: INVALID_TXN_STATE or
        OUT_OF_ORDER_SEQUENCE_NUMBER."""
        first_offset = self._transactions.first_offset(header.producer_id)
        if not header.attributes & TRANSACTIONAL:
            if first_offset < 0:
                return None
            return Rejected(
                ErrorCode.invalid_txn_state, "The producer's transaction is open: the batch has to be part of it."
            )
        known = self._producers.get(header.producer_id)
        if first_offset >= 0 and known is not None and known.epoch == header.producer_epoch:
            return None
        if first_offset >= 0 or not self._has_joined(header):
            return Rejected(ErrorCode.invalid_txn_state, "The record was not part of an ongoing transaction.")
        if known is None and header.base_sequence and self._joined[header.producer_id].from_zero:
            return Rejected(
                ErrorCode.out_of_order_sequence_number,
                f"Producer {header.producer_id} began its transaction with sequence number {header.base_sequence}, not 0.",
            )
        return None

    def check_marker(self, marker: EndMarker) -> Rejected | None:
        """The error for a marker: INVALID_PRODUCER_EPOCH or TRANSACTION_COORDINATOR_FENCED."""
        known = self._producers.get(marker.producer_id)
        if known is None:
            return None
        is_open = known.transaction_first_offset >= 0
        if marker.producer_epoch < known.epoch or (is_open and not marker.ends(known.epoch)):
            return Rejected(
                ErrorCode.invalid_producer_epoch,
                f"Producer {marker.producer_id} is at epoch {known.epoch}: a marker of epoch {marker.producer_epoch} is late.",
            )
        if marker.coordinator_epoch < known.coordinator_epoch:
            return Rejected(
                ErrorCode.transaction_coordinator_fenced,
                f"Producer {marker.producer_id} has a coordinator of epoch {known.coordinator_epoch}, above"
                f" {marker.coordinator_epoch}.",
            )
        return None

    def changes_nothing(self, marker: EndMarker) -> bool:
        """Whether an acceptable marker is a repeated one. A transaction that has joined but not begun has ended."""
        self.leave(marker.producer_id)
        known = self._producers.get(marker.producer_id)
        return (
            known is not None
            and known.transaction_first_offset < 0
            and (known.epoch, known.coordinator_epoch) == (marker.producer_epoch, marker.coordinator_epoch)
        )

    def wrote(self, producer_id: int, producer_epoch: int, first_offset: int) -> TransactionBegun | None:
        """A transactional batch is in the log, and recorded."""
        if self._transactions.first_offset(producer_id) >= 0:
            return None
        self._joined.pop(producer_id, None)
        self._transactions.begin(producer_id, first_offset)
        self._producers.begin(producer_id, producer_epoch, first_offset)
        return TransactionBegun()

    def ended(self, marker: EndMarker, offset: int, now_ms: int) -> TransactionEnded:
        """The marker is in the log."""
        aborted = self._transactions.end(marker.producer_id, offset, committed=marker.is_commit)
        epochs = marker.producer_epoch, marker.coordinator_epoch
        self._producers.end(Marker(marker.producer_id, *epochs, offset, now_ms))
        return TransactionEnded(marker.coordinator_epoch, aborted)

    def cleaned_marker(self, header: BatchHeader) -> EndMarker | None:
        """The meaning of a control batch that Kafka's log cleaner has emptied. It does so once all records of the transaction are
        gone, so a transaction that is still open here has nothing that a reader should see."""
        known = self._producers.get(header.producer_id)
        if known is None or known.transaction_first_offset < 0:
            return None
        return EndMarker(header.producer_id, header.producer_epoch, known.coordinator_epoch, is_commit=False)

    def validate(self) -> None:
        assert self._producers.in_transaction() == dict(self._transactions.snapshot().open)

    def _has_joined(self, header: BatchHeader) -> bool:
        joined = self._joined.get(header.producer_id)
        return joined is not None and joined.producer_epoch == header.producer_epoch
