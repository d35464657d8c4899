"""The batches that producers of this cluster send to one linked partition, on their way to the source. ``produce`` has the rules.

Kafka's brokers append what comes by one connection in its order, so several batches may be under way. What the source has not
taken, its producer has to send again, as it would to the source itself. These rules keep the order of idempotent producers:

- After a batch that was not taken, later ones of its producer are refused until it comes again.
- Kafka lets a producer that it does not know begin at any sequence number. So nothing follows a producer's first batch until that
  has been taken: it could pass it.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.leader.links.linked import LinkedPartition
from raylog.leader.partitions.hosted import HostedPartition
from raylog.leader.write.produce import EARLIER_ONES_FIRST, OTHER_NUMBERS, ProduceRequests
from raylog.model.buffers import Buffer
from raylog.model.clock import Clock
from raylog.model.ids import TopicId
from raylog.partition.outcomes import NO_TIMESTAMP_MS, AppendOutcome, Duplicate, RecordFault, Rejected
from raylog.protocol.batch import BatchHeader
from raylog.protocol.kafka.records import PartitionProduceResponse
from raylog.protocol.values import to_timestamp_ms
from raylog.source.cluster import LED_ELSEWHERE

Place = tuple[str | TopicId, int]
"""A partition as requests name it: by the topic's name or id, and the number."""
OrderKey = tuple[Place, int]
"""A partition and a producer's id. Batches with the same key keep their order."""

_MISSING_MAX: Final = 10_000
"""Producers whose missing batches are remembered. The source notices most of the gaps as well."""
_SEQUENCE_MASK: Final = 0x7FFF_FFFF
"""0 follows the highest sequence number."""
_DOUBT_S: Final = 1.0
"""The copy shows within this time whether the source has a batch that it finds out of sequence."""
_ABOUT_THE_LINK: Final = frozenset(
    {
        ErrorCode.topic_authorization_failed,
        ErrorCode.cluster_authorization_failed,
        ErrorCode.transactional_id_authorization_failed,
    }
)
NOT_TAKEN: Final = Rejected(
    ErrorCode.not_leader_or_follower, "The source of the topic's link has not taken the records: send them again."
)
UNKNOWN: Final = Rejected(
    ErrorCode.request_timed_out, "Nobody knows whether the source of the topic's link has the records."
)


@dataclass(slots=True, eq=False)
class Batch:
    """A producer's batch, until it is answered."""

    hosted: HostedPartition
    place: Place
    records: Buffer
    header: BatchHeader
    on_answer: "Callable[[Batch, AppendOutcome], None]"
    deadline_s: float
    transactional_id: str | None
    """Of a transactional batch."""
    key: OrderKey
    is_answered: bool = False
    is_sent: bool = False
    """The source may have it."""
    offset: int = -1
    """The offset that the source has given it. -1: none yet."""
    copied_to: int = 0
    """The end of the copy when the batch was sent."""

    @property
    def producer_id(self) -> int:
        return self.header.producer_id

    @property
    def is_idempotent(self) -> bool:
        """It may come twice, as every log recognises it."""
        return self.header.producer_id >= 0

    def answer(self, outcome: AppendOutcome) -> None:
        """Tell its producer. Only the first outcome counts."""
        if not self.is_answered:
            self.is_answered = True
            self.on_answer(self, outcome)


@dataclass(slots=True, eq=False)
class Hold:
    """The topic of a linked partition is being promoted."""

    is_over: bool = False
    takes_transactions: bool = True
    """Transactions that have begun in the source may still come to the partition."""


class Undecided:
    """A partition that may be this cluster's own or the source's: the controller has not told yet, or the topic is being returned
    to the source."""

    def __init__(self, hosted: HostedPartition, look: Callable[[], None]) -> None:
        """``look`` serves the batches that wait, as far as ``takes`` lets them."""
        self.hosted = hosted
        self.is_over = False
        self.was_linked = hosted.is_linked
        """By the leader's log."""
        self._look = look
        self._begun: frozenset[tuple[int, int]] | None = None
        """None: nothing may be appended here."""

    def let_end(self, begun: frozenset[tuple[int, int]]) -> None:
        """This cluster still decides. Open transactions of the topic go on here until they end: ``begun`` has their producers, by
        id and epoch."""
        self._begun = begun
        self._look()

    def takes_marker(self, producer_id: int) -> bool:
        """Whether a marker of the producer may be appended now. One that ends nothing here waits, as the source may have all that
        it will ever get from this cluster."""
        return self._begun is not None and self.hosted.core.gate.is_open(producer_id)

    def takes(self, header: BatchHeader) -> bool:
        """Whether a batch is to be appended here though the source may decide soon: it is here already and comes again, or an
        open transaction needs it."""
        if self._begun is None:
            return False
        if not header.transactional:
            return self.hosted.core.offset_of(header) >= 0
        return self.takes_marker(header.producer_id) or (header.producer_id, header.producer_epoch) in self._begun


class PartitionWrites:
    def __init__(self, linked: LinkedPartition, produce: ProduceRequests, clock: Clock) -> None:
        self.linked = linked
        self.hosted = linked.hosted
        self.place = linked.place
        self.is_leaving = False
        """The partition is about to leave this leader: nothing more is sent."""
        self.was_linked = True
        self.hold: Hold | None = None
        self.has_transactions = False
        """Transactions have written to it since this leader began."""
        self.entering = 0
        """Batches for which the partition is about to become part of a transaction in the source."""
        self._core = self.hosted.core
        self._produce = produce
        self._clock = clock
        self._waiting: deque[Batch] = deque()
        self._sent: dict[Batch, None] = {}
        """Until their copies are durable here."""
        self._missing: dict[int, tuple[int, int]] = {}
        """By producer, the epoch and sequence number of the first batch that must come again."""
        self._doubted: dict[int, float] = {}
        """Producers that are out of sequence in the source, and since when."""

    @property
    def is_quiet(self) -> bool:
        """The source has nothing from here that is not durable here, and nothing is about to be sent."""
        return not self._sent and (self.is_leaving or not (self._waiting or self.entering))

    def add(self, batch: Batch) -> None:
        self._waiting.append(batch)

    @property
    def has_batches(self) -> bool:
        """Whether any wait to be sent."""
        return any(not batch.is_answered for batch in self._waiting)

    def next(self) -> Batch | None:
        """The batch that may leave now."""
        while self._waiting and not self.is_leaving and not self._could_pass(self._waiting[0]):
            batch = self._waiting[0]
            if not batch.is_answered and self._lacks_earlier(batch):
                batch.answer(EARLIER_ONES_FIRST)
            elif not batch.is_answered and (offset := self._core.offset_of(batch.header)) >= 0:
                self._taken(batch, offset, NO_TIMESTAMP_MS)
            elif not batch.is_answered:
                return batch
            self._waiting.popleft()
        return None

    def send(self, batch: Batch) -> None:
        """The next batch leaves."""
        self._waiting.popleft()
        batch.is_sent = True
        batch.copied_to = self._core.log_end_offset
        self._sent[batch] = None
        self.linked.direct.passing_on(batch, batch.producer_id, batch.copied_to)

    def take_back(self) -> list[Batch]:
        """The topic is held: the batches that were to be sent, but for those of transactions, which have to end."""
        left = [batch for batch in self._waiting if batch.transactional_id is None and not batch.is_answered]
        self._waiting = deque(batch for batch in self._waiting if batch.transactional_id is not None)
        return left

    def expire(self, batch: Batch) -> None:
        """Its producer has waited for too long."""
        batch.answer(UNKNOWN if batch.is_sent else NOT_TAKEN)
        if not batch.is_sent:
            self._miss(batch)
        if batch.offset >= 0:  # the copy may never come there
            self._sent.pop(batch, None)

    def answered(self, batch: Batch, part: PartitionProduceResponse) -> None:
        """The source has answered."""
        code, offset = part.error_code, part.base_offset
        self.linked.direct.passed_on(batch, offset if code is ErrorCode.none else -1)
        if code in LED_ELSEWHERE or (code is ErrorCode.out_of_order_sequence_number and self._is_in_doubt(batch)):
            self.lost(batch, was_sent=False)
        elif code is not ErrorCode.none:
            self._doubted.pop(batch.producer_id, None)
            self._end(batch, self._refusal(batch, part))
        elif offset < 0 or (offset < batch.copied_to and self._core.offset_of(batch.header) != offset):
            # The source gives an offset again that was copied before: it has lost records, or its topic is another one. The copy
            # does not get the batch then.
            self._end(batch, UNKNOWN)
        else:
            self._doubted.pop(batch.producer_id, None)
            self._taken(batch, offset, to_timestamp_ms(part.log_append_time))

    def lost(self, batch: Batch, *, was_sent: bool) -> None:
        """The source has not taken the batch, or nobody knows whether it has (``was_sent``)."""
        self.linked.direct.passed_on(batch, -1)
        self._miss(batch)
        self._end(batch, UNKNOWN if was_sent and not batch.is_idempotent else NOT_TAKEN)

    def end(self) -> list[Batch]:
        """The partition leaves this leader, or is promoted: all batches without an answer."""
        left = [batch for batch in (*self._sent, *self._waiting) if not batch.is_answered]
        self._sent.clear()
        self._waiting.clear()
        return left

    def _taken(self, batch: Batch, offset: int, log_append_time_ms: int) -> None:
        """The source has the batch. Its producer is answered once the copy is durable here."""
        batch.offset = offset
        if batch.is_answered:  # nobody waits for its copy
            self._sent.pop(batch, None)
            return
        self._sent[batch] = None
        last_offset = offset + batch.header.last_offset_delta
        outcome = Duplicate(offset, last_offset, log_append_time_ms)
        self.linked.when_copied(last_offset + 1, partial(self._end, batch, outcome))

    def _end(self, batch: Batch, outcome: AppendOutcome) -> None:
        if batch in self._sent:  # otherwise ``end`` has given it away
            del self._sent[batch]
            batch.answer(outcome)

    def _miss(self, batch: Batch) -> None:
        if batch.is_idempotent:
            if len(self._missing) >= _MISSING_MAX:
                self._missing.clear()
            self._missing.setdefault(batch.producer_id, (batch.header.producer_epoch, batch.header.base_sequence))

    def _lacks_earlier(self, batch: Batch) -> bool:
        """Whether an earlier batch of the producer must come first."""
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
        """Whether what the producer sent before may have got lost with the leader before this one. The source would not notice
        if it does not know the producer."""
        return (
            batch.header.base_sequence > 0
            and batch.transactional_id is None
            and not self._core.knows(batch.producer_id)
            and self._produce.is_new(self.hosted)
            and not any(sent.producer_id == batch.producer_id for sent in self._sent)
        )

    def _could_pass(self, batch: Batch) -> bool:
        """Whether the batch could be taken before an earlier one of its producer that is under way."""
        producer_id = batch.producer_id
        return (
            producer_id >= 0
            and not self._core.knows(producer_id)
            and any(sent.producer_id == producer_id and sent.offset < 0 for sent in self._sent)
        )

    def _is_in_doubt(self, batch: Batch) -> bool:
        """Whether a batch that the source finds out of sequence may be there. A broker of Kafka that was killed only remembers
        the last batch of each producer, and finds earlier ones out of sequence when they come again. The copy has them soon."""
        now_s = self._clock.monotonic()
        return (
            batch.producer_id in self._missing or now_s < self._doubted.setdefault(batch.producer_id, now_s) + _DOUBT_S
        )

    def _refusal(self, batch: Batch, part: PartitionProduceResponse) -> Rejected:
        code, message = part.error_code, part.error_message or "The source of the topic's link has refused the records."
        if code is ErrorCode.out_of_order_sequence_number and batch.transactional_id and self.hosted.was_returned:
            return OTHER_NUMBERS
        if code in _ABOUT_THE_LINK:
            message = f"The source of the topic's link does not let the link's user write: {code.name}."
        faults = [RecordFault(each.batch_index, each.batch_index_error_message or "") for each in part.record_errors]
        return Rejected(code, message, record_faults=tuple(faults))
