"""Tracks the batches that are being forwarded to one linked partition's source cluster. See ``produce`` for the overall
rules.

Kafka appends the requests of one connection in order, so several batches may be in flight. The leader never retries a
batch: the producer does, just as if it were connected to the source. ``raylog.partition.produce_order`` decides what
may be forwarded. The source does not know its rules, so two more apply to idempotent producers:

- After a batch has failed, later batches from its producer are rejected until the failed one is resent.
- Kafka lets an unknown producer start at any sequence number, so a second batch could overtake a failed first one.
  Nothing more is therefore sent for a producer until its first batch has been accepted.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.leader.links.linked import LinkedPartition
from raylog.leader.partitions.hosted import HostedPartition
from raylog.leader.requests.batch_call import BatchCall
from raylog.leader.write.produce import SEQUENCE_CHANGED_BY_FAILBACK
from raylog.model.ids import TopicId
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Clock
from raylog.partition.outcomes import NO_TIMESTAMP_MS, AppendOutcome, Duplicate, RecordFault, Rejected
from raylog.partition.produce_order import RETRY_EARLIER_BATCH
from raylog.protocol.batches.batch import BatchHeader
from raylog.protocol.kafka.records import PartitionProduceResponse
from raylog.protocol.values import to_timestamp_ms
from raylog.source.cluster import NOT_LEADER_ERRORS

Place = tuple[str | TopicId, int]
"""A partition as identified in a request: the topic's name or id, and the partition number."""
OrderKey = tuple[Place, int]
"""A partition and a producer's id. Batches with the same key keep their order."""

_MISSING_MAX: Final = 10_000
"""The most producers for which a missing batch is remembered. The source detects most sequence gaps itself."""
_SEQUENCE_MASK: Final = 0x7FFF_FFFF
"""Sequence numbers wrap around to 0 after this value."""
_DOUBT_S: Final = 1.0
"""How long to treat the source's OUT_OF_ORDER_SEQUENCE_NUMBER as retriable. If the source already has the batch, it
should be copied here within this time."""
_LINK_AUTHORISATION_ERRORS: Final = frozenset(
    {
        ErrorCode.topic_authorization_failed,
        ErrorCode.cluster_authorization_failed,
        ErrorCode.transactional_id_authorization_failed,
    }
)
NOT_TAKEN: Final = Rejected(
    ErrorCode.not_leader_or_follower, "The topic's source cluster has not accepted the records: send them again."
)
UNKNOWN: Final = Rejected(
    ErrorCode.request_timed_out, "It is unknown whether the topic's source cluster has stored the records."
)


@dataclass(slots=True, eq=False)
class Batch:
    """A producer's batch for a linked partition, from its arrival until the producer gets a response."""

    call: BatchCall
    hosted: HostedPartition
    place: Place
    records: Buffer
    header: BatchHeader
    on_outcome: Callable[[Batch, AppendOutcome], None]
    deadline_s: float
    transactional_id: str | None
    """The transactional id, or None if the batch is not transactional."""
    key: OrderKey
    has_responded: bool = False
    is_sent: bool = False
    """Whether the batch has been sent, so that the source may have stored it."""
    offset: int = -1
    """The base offset that the source assigned, or -1 if there is none yet."""
    copied_to: int = 0
    """The local log end offset when the batch was sent to the source cluster."""

    @property
    def producer_id(self) -> int:
        return self.header.producer_id

    @property
    def is_idempotent(self) -> bool:
        """Whether the batch is safe to resend, because either cluster would deduplicate it."""
        return self.header.producer_id >= 0

    def respond(self, outcome: AppendOutcome) -> None:
        """Report the outcome to the producer. Repeated calls are ignored."""
        if not self.has_responded:
            self.has_responded = True
            self.on_outcome(self, outcome)


@dataclass(slots=True, eq=False)
class Hold:
    """A pause in writes to a linked partition while its topic is being promoted."""

    is_over: bool = False
    takes_transactions: bool = True
    """Whether transactions that are already open in the source may still add this partition."""


class OwnershipPause:
    """Holds back writes to a partition while it is uncertain whether this cluster or a link's source cluster owns it.

    That is the case during a failback, and after a leader starts, until the controller has sent it the links' current
    state.
    """

    def __init__(self, hosted: HostedPartition, retry_waiting: Callable[[], None]) -> None:
        """Pause writes to a partition until it is known whether this cluster or the link's source owns it.

        ``retry_waiting`` is called to retry the paused batches when open transactions are allowed to continue.
        """
        self.hosted = hosted
        self.is_over = False
        self.was_linked = hosted.is_linked
        """Whether the partition was linked according to the leader log."""
        self._retry_waiting = retry_waiting
        self._begun: frozenset[tuple[int, int]] | None = None
        """The producers whose open transactions may continue, or None if nothing may be appended at all."""

    def let_transactions_end(self, begun: frozenset[tuple[int, int]]) -> None:
        """Exempt open transactions from the write pause before a failback, so that they can finish in this cluster.

        ``begun`` holds the producer id and epoch of each transaction that is open in the topic.
        """
        self._begun = begun
        self._retry_waiting()

    def takes_marker(self, producer_id: int) -> bool:
        """Return whether a producer's transaction marker may be appended while writes are paused for a failback.

        The marker must end a transaction that is open in this partition. Any other marker could arrive after the last
        records were replicated to the source cluster, so the two logs would differ.
        """
        return self._begun is not None and self.hosted.core.gate.is_open(producer_id)

    def takes(self, header: BatchHeader) -> bool:
        """Return whether a batch may proceed while writes are paused for a failback. Only duplicates and batches of
        already open transactions may."""
        if self._begun is None:
            return False
        if not header.transactional:
            return self.hosted.core.offset_of(header) >= 0
        return self.takes_marker(header.producer_id) or (header.producer_id, header.producer_epoch) in self._begun


class PartitionWrites:
    def __init__(self, linked: LinkedPartition, clock: Clock) -> None:
        self.linked = linked
        self.hosted = linked.hosted
        self.place = linked.place
        self.is_leaving = False
        """Whether sending has stopped because the partition is about to leave this leader."""
        self.was_linked = True
        self.hold: Hold | None = None
        self.has_transactions = False
        """Whether any transaction has written to the partition since this leader started."""
        self.entering = 0
        """The number of batches waiting for the partition to be added to their transaction in the source."""
        self._core = self.hosted.core
        self._clock = clock
        self._waiting: deque[Batch] = deque()
        self._sent: dict[Batch, None] = {}
        """The batches that were sent and whose copies are not yet durable in this cluster."""
        self._missing: dict[int, tuple[int, int]] = {}
        """By producer, the epoch and sequence number of the first batch that must be resent."""
        self._doubted: dict[int, float] = {}
        """By producer, the time at which the source first reported it as out of sequence."""

    @property
    def is_quiet(self) -> bool:
        """Whether forwarding to the source cluster is idle for this partition.

        Every batch sent has either failed or been replicated durably to this cluster, and no more are about to be sent.
        """
        return not self._sent and (self.is_leaving or not (self._waiting or self.entering))

    def add(self, batch: Batch) -> None:
        self._waiting.append(batch)

    @property
    def has_batches(self) -> bool:
        """Whether any batch is waiting to be sent."""
        return any(not batch.has_responded for batch in self._waiting)

    def next(self) -> Batch | None:
        """Return the next queued batch to forward to the source cluster, or None if none can be sent now.

        Duplicates and out-of-order batches at the front of the queue are removed, and answered without being forwarded.
        """
        while self._waiting and not self.is_leaving and not self._could_overtake(self._waiting[0]):
            batch = self._waiting[0]
            if not batch.has_responded and (refusal := batch.call.refusal()) is not None:
                batch.respond(refusal)
            elif not batch.has_responded and self._lacks_earlier(batch):
                batch.respond(RETRY_EARLIER_BATCH)
            elif not batch.has_responded and (offset := self._core.offset_of(batch.header)) >= 0:
                self._record_accepted(batch, offset, NO_TIMESTAMP_MS)
            elif not batch.has_responded:
                return batch
            self._waiting.popleft()
        return None

    def send(self, batch: Batch) -> None:
        """Record that the first queued batch is being forwarded to the source cluster, and remove it from the queue.
        The caller does the actual sending."""
        self._waiting.popleft()
        batch.is_sent = True
        batch.copied_to = self._core.log_end_offset
        self._sent[batch] = None
        self.linked.direct.forwarding(batch, batch.producer_id, batch.copied_to)

    def remove_unsent(self) -> list[Batch]:
        """Remove and return the unsent batches when writes are paused for a promotion. Transactional batches stay
        queued, so that their transactions can end."""
        left = [batch for batch in self._waiting if batch.transactional_id is None and not batch.has_responded]
        self._waiting = deque(batch for batch in self._waiting if batch.transactional_id is not None)
        return left

    def expire(self, batch: Batch) -> None:
        """Fail a batch whose request has timed out. If an idempotent producer's batch was not yet forwarded to the
        source cluster, its later batches are rejected until it resends this one."""
        batch.respond(UNKNOWN if batch.is_sent else NOT_TAKEN)
        if not batch.is_sent:
            self._record_missing(batch)
        if batch.offset >= 0:  # the copy may never reach that offset
            self._sent.pop(batch, None)

    def handle_response(self, batch: Batch, part: PartitionProduceResponse) -> None:
        """Handle the source cluster's Produce response for a forwarded batch.

        An accepted batch is acknowledged to its producer once it has been replicated to this cluster. Otherwise the
        producer gets an error immediately.
        """
        code, offset = part.error_code, part.base_offset
        self.linked.direct.forwarded(batch, offset if code is ErrorCode.none else -1)
        if code in NOT_LEADER_ERRORS or (
            code is ErrorCode.out_of_order_sequence_number and self._may_be_duplicate(batch)
        ):
            self.lost(batch, was_sent=False)
        elif code is not ErrorCode.none:
            self._doubted.pop(batch.producer_id, None)
            self._end(batch, self._refusal(batch, part))
        elif offset < 0 or (offset < batch.copied_to and self._core.offset_of(batch.header) != offset):
            # The source reused an offset that was already copied, so it has lost records or its topic was recreated.
            # The copy will never receive this batch.
            self._end(batch, UNKNOWN)
        else:
            self._doubted.pop(batch.producer_id, None)
            self._record_accepted(batch, offset, to_timestamp_ms(part.log_append_time))

    def lost(self, batch: Batch, *, was_sent: bool) -> None:
        """Send the producer a retriable error for a batch that could not be forwarded to the source cluster.

        ``was_sent`` means that the source may nevertheless have stored the batch. If the producer is idempotent, its
        later batches are rejected until it resends this one.
        """
        self.linked.direct.forwarded(batch, -1)
        self._record_missing(batch)
        self._end(batch, UNKNOWN if was_sent and not batch.is_idempotent else NOT_TAKEN)

    def end(self) -> list[Batch]:
        """Stop forwarding writes to the source cluster, because the partition was promoted or has left this leader.
        Return the batches, sent or not, whose producers still need a response."""
        left = [batch for batch in (*self._sent, *self._waiting) if not batch.has_responded]
        self._sent.clear()
        self._waiting.clear()
        return left

    def _record_accepted(self, batch: Batch, offset: int, log_append_time_ms: int) -> None:
        """Record that the source has stored a batch, and acknowledge it once its copy is durable in this cluster."""
        batch.offset = offset
        if batch.has_responded:  # the request has already timed out
            self._sent.pop(batch, None)
            return
        self._sent[batch] = None
        last_offset = offset + batch.header.last_offset_delta
        outcome = Duplicate(offset, last_offset, log_append_time_ms)
        self.linked.when_copied(last_offset + 1, partial(self._end, batch, outcome))

    def _end(self, batch: Batch, outcome: AppendOutcome) -> None:
        if batch in self._sent:  # otherwise ``end`` has handed it to the caller
            del self._sent[batch]
            batch.respond(outcome)

    def _record_missing(self, batch: Batch) -> None:
        if batch.is_idempotent:
            if len(self._missing) >= _MISSING_MAX:
                self._missing.clear()
            self._missing.setdefault(batch.producer_id, (batch.header.producer_epoch, batch.header.base_sequence))

    def _lacks_earlier(self, batch: Batch) -> bool:
        """Return whether ``batch`` must be rejected because an earlier batch from its producer may not have reached the
        source cluster. The producer then resends both in order.

        If ``batch`` is the missing batch itself, or has a different producer epoch, this also forgets the gap.
        """
        header = batch.header
        missing = self._missing.get(header.producer_id)
        if missing is None:
            return self._may_have_lost_earlier(batch)
        epoch, sequence = missing
        behind = (header.base_sequence - sequence) & _SEQUENCE_MASK
        if header.producer_epoch == epoch and 0 < behind <= _SEQUENCE_MASK // 2:
            return True
        if header.producer_epoch != epoch or not behind:
            del self._missing[header.producer_id]
        return False

    def _may_have_lost_earlier(self, batch: Batch) -> bool:
        """Return whether this producer's earlier batches may have been lost on their way to this leader.

        If so, ``batch`` must not be forwarded yet. The source cluster accepts any sequence number from a producer that
        it does not know, so it would not notice the gap.
        """
        return (
            batch.header.base_sequence > 0
            and not self._core.knows(batch.producer_id)
            and not any(sent.producer_id == batch.producer_id for sent in self._sent)
            and not batch.call.admit_unknown(self.hosted.partition, batch.header)
        )

    def _could_overtake(self, batch: Batch) -> bool:
        """Return whether ``batch`` must wait until the source cluster has accepted its producer's first batch, which is
        in flight.

        Kafka lets an unknown producer start at any sequence number, so it would accept this batch even if the first one
        failed.
        """
        producer_id = batch.producer_id
        return (
            producer_id >= 0
            and not self._core.knows(producer_id)
            and any(sent.producer_id == producer_id and sent.offset < 0 for sent in self._sent)
        )

    def _may_be_duplicate(self, batch: Batch) -> bool:
        """Return whether the source cluster's OUT_OF_ORDER_SEQUENCE_NUMBER for this batch should be treated as
        retriable.

        The batch may really be a duplicate: after a crash, a Kafka broker remembers only each producer's last batch,
        and rejects retries of earlier ones. In that case the batch will soon be replicated here, where a retry is
        deduplicated.

        The producer's first such error starts a timer, and the result is True for ``_DOUBT_S`` seconds. It is also True
        while the producer has a lost batch to resend.
        """
        now_s = self._clock.monotonic()
        return (
            batch.producer_id in self._missing or now_s < self._doubted.setdefault(batch.producer_id, now_s) + _DOUBT_S
        )

    def _refusal(self, batch: Batch, part: PartitionProduceResponse) -> Rejected:
        code, message = part.error_code, part.error_message or "The topic's source cluster rejected the records."
        if code is ErrorCode.out_of_order_sequence_number and batch.transactional_id and self.hosted.was_returned:
            return SEQUENCE_CHANGED_BY_FAILBACK
        if code in _LINK_AUTHORISATION_ERRORS:
            message = f"The link's user is not authorised to write to the topic's source cluster: {code.name}."
        faults = [RecordFault(each.batch_index, each.batch_index_error_message or "") for each in part.record_errors]
        return Rejected(code, message, record_faults=tuple(faults))
