"""The results of partition operations, as plain values. Those created on every append have an explicit
``__init__``, because mypyc does not compile a generated one.

A Produce response may be sent only when all earlier appends are durable, even for errors and duplicates, so that it
reveals nothing that a crash could undo (invariant 2). ``raylog.leader.write.acks`` enforces this.
"""

from dataclasses import dataclass
from typing import Final, NamedTuple

from kio.schema.errors import ErrorCode

from raylog.model.runtime.buffers import Buffer
from raylog.storage.backfill_format import BackfillStep

NO_TIMESTAMP_MS: Final = -1
NO_OFFSET: Final = -1
NO_EPOCH: Final = -1


class AbortedTransaction(NamedTuple):
    """An aborted transaction, from ``first_offset`` to its marker at ``last_offset``. Fetches with read_committed skip
    its records."""

    producer_id: int
    first_offset: int
    last_offset: int
    last_stable_offset: int
    """The last stable offset when the marker was written (KIP-98). If it is at or above a fetch's end, later entries do
    not matter to the fetch."""


class Joined(NamedTuple):
    """The coordinator's confirmation that the partition belongs to a producer's transaction, which may now write to
    it."""

    producer_id: int
    producer_epoch: int
    from_zero: bool
    """Whether the first batch must have sequence number 0, because each transaction has its own epoch (KIP-890)."""


class TransactionBegun(NamedTuple):
    """Marks an appended batch as the first of its producer's transaction in this partition."""


class TransactionEnded(NamedTuple):
    """Marks an appended batch as the commit or abort marker that ends its producer's transaction."""

    coordinator_epoch: int
    aborted: AbortedTransaction | None
    """None if the transaction was committed or has no records in this partition."""


@dataclass(slots=True, init=False)
class PlacedBatch:
    """A batch that has been assigned its offsets. It goes to the WAL, the tail cache and the next slot."""

    base_offset: int
    last_offset: int
    parts: tuple[Buffer, ...]
    """The whole batch, with its offset and leader epoch. Empty if the batch is in an upload."""
    size_bytes: int
    max_timestamp_ms: int
    """The highest timestamp of the batch's records, or the append time if they have no timestamps."""
    record_count: int
    leader_epoch: int
    producer_id: int
    """-1 if the producer is not idempotent, in which case the epoch and base sequence are -1 too."""
    producer_epoch: int
    base_sequence: int
    last_sequence: int
    attributes: int
    append_time_ms: int
    """The broker's time at the append, or the time of recovery for a batch replayed from the WAL."""
    upload: int
    """The number of the upload that holds the batch, or 0 if the batch is in ``parts``."""
    position: int
    """The batch's byte position in the upload."""
    step: TransactionBegun | TransactionEnded | None
    """Set if the batch begins or ends a transaction in this partition."""
    needs_stamp: bool
    """The batch is in an upload, and its readers must write ``max_timestamp_ms`` into it as its LogAppendTime."""
    backfill: BackfillStep | None
    """Set if the batch is in a Kafka segment with backfilled batches, or is the first after one."""

    def __init__(
        self,
        base_offset: int,
        last_offset: int,
        parts: tuple[Buffer, ...],
        size_bytes: int,
        max_timestamp_ms: int,
        record_count: int,
        leader_epoch: int,
        producer_id: int,
        producer_epoch: int,
        base_sequence: int,
        last_sequence: int,
        attributes: int,
        append_time_ms: int,
        upload: int = 0,
        position: int = 0,
        step: TransactionBegun | TransactionEnded | None = None,
        needs_stamp: bool = False,
        backfill: BackfillStep | None = None,
    ) -> None:
        self.base_offset = base_offset
        self.last_offset = last_offset
        self.parts = parts
        self.size_bytes = size_bytes
        self.max_timestamp_ms = max_timestamp_ms
        self.record_count = record_count
        self.leader_epoch = leader_epoch
        self.producer_id = producer_id
        self.producer_epoch = producer_epoch
        self.base_sequence = base_sequence
        self.last_sequence = last_sequence
        self.attributes = attributes
        self.append_time_ms = append_time_ms
        self.upload = upload
        self.position = position
        self.step = step
        self.needs_stamp = needs_stamp
        self.backfill = backfill


@dataclass(slots=True, init=False)
class Appended:
    base_offset: int
    last_offset: int
    log_append_time_ms: int
    """-1 if the topic uses CreateTime."""
    batches: tuple[PlacedBatch, ...]
    size_bytes: int

    def __init__(
        self,
        base_offset: int,
        last_offset: int,
        log_append_time_ms: int,
        batches: tuple[PlacedBatch, ...],
        size_bytes: int,
    ) -> None:
        self.base_offset = base_offset
        self.last_offset = last_offset
        self.log_append_time_ms = log_append_time_ms
        self.batches = batches
        self.size_bytes = size_bytes


class Duplicate(NamedTuple):
    """A retry of one of the producer's last five batches. It gets the same response as the original."""

    base_offset: int
    last_offset: int
    log_append_time_ms: int


class RecordFault(NamedTuple):
    """A record that caused its batch to be rejected (KIP-467)."""

    batch_index: int
    """The record's index in its batch."""
    message: str


class Rejected(NamedTuple):
    error_code: ErrorCode
    message: str
    record_faults: tuple[RecordFault, ...] = ()


AppendOutcome = Appended | Duplicate | Rejected


class FetchBounds(NamedTuple):
    """The range that a fetch may read: from the batch that contains ``offset`` up to ``end_offset``, which is exclusive
    and always a batch boundary. If the two are equal, the fetch must wait for data."""

    offset: int
    end_offset: int
    high_watermark: int
    last_stable_offset: int
    log_start_offset: int


@dataclass(frozen=True, slots=True)
class FetchDiverging:
    """A fetch result that says that the client's log has diverged from the partition's (KIP-595). In the partition's
    log, the leader epoch ``epoch`` ends at ``end_offset``."""

    epoch: int
    end_offset: int


@dataclass(frozen=True, slots=True)
class OffsetRejected:
    """The error of a fetch, ListOffsets, OffsetForLeaderEpoch or DeleteRecords."""

    error_code: ErrorCode
    message: str


FetchStart = FetchBounds | FetchDiverging | OffsetRejected


class EpochEnd(NamedTuple):
    """The result of OffsetForLeaderEpoch. Both fields are -1 if the epoch is unknown."""

    leader_epoch: int
    end_offset: int


class ListedOffset(NamedTuple):
    """The result of ListOffsets. ``offset`` is -1 if no record matches."""

    timestamp_ms: int
    offset: int
    leader_epoch: int
