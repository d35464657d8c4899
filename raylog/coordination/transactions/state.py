"""The state of a transactional id and its transitions (Kafka's TransactionMetadata). States are immutable, and each
transition returns a new one.

    Empty ──first partition──▶ Ongoing ──EndTxn, timeout, new producer──▶ PrepareCommit or PrepareAbort
                                  ▲                                                     │ all markers are written
                                  └──next transaction's first partition── CompleteCommit or CompleteAbort

A producer that initialises the transactional id gets a higher epoch than all its predecessors. For clients that support
KIP-890, the end of every transaction also bumps the epoch, so that a delayed batch cannot slip into the next
transaction. When a producer id runs out of epochs, the next transaction gets a new id.

A transaction may also involve a link's source cluster, where the producer has a different id and epoch (``InSource``).
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import Enum
from typing import Final, NamedTuple

from raylog.coordination.effects import Place, by_topic
from raylog.model.ids import PRODUCER_ID_MIN
from raylog.model.links import SourceProducer

NO_PRODUCER: Final = -1
NO_EPOCH: Final = -1
NO_TIME_MS: Final = -1

LAST_EPOCH: Final = 2**15 - 2
"""The highest epoch given to a client, after which the producer gets a new id. One higher epoch is reserved, so that
the client can always be fenced."""


class Status(Enum):
    """A transaction's state, with the number that Kafka stores in the log and the name that it uses in responses."""

    EMPTY = 0, "Empty"
    ONGOING = 1, "Ongoing"
    PREPARE_COMMIT = 2, "PrepareCommit"
    PREPARE_ABORT = 3, "PrepareAbort"
    COMPLETE_COMMIT = 4, "CompleteCommit"
    COMPLETE_ABORT = 5, "CompleteAbort"

    def __init__(self, number: int, text: str) -> None:
        self.number = number
        self.text = text

    @property
    def is_ending(self) -> bool:
        """Whether the outcome is decided but markers are still being written."""
        return self in (Status.PREPARE_COMMIT, Status.PREPARE_ABORT)

    @property
    def is_open(self) -> bool:
        """Whether the transaction is ongoing or its markers are still being written."""
        return self is Status.ONGOING or self.is_ending

    @property
    def is_commit(self) -> bool:
        return self in (Status.PREPARE_COMMIT, Status.COMPLETE_COMMIT)


class Ending(NamedTuple):
    """How to end a transaction: whether to commit or abort it, and whether the producer then gets a new epoch or id."""

    is_commit: bool
    raises_epoch: bool
    """Whether ending the transaction bumps the producer epoch (KIP-890)."""
    next_id: int = NO_PRODUCER
    """The producer's new id, if its current id has run out of epochs."""


class TimedOut(NamedTuple):
    """When a transaction timed out, and the timeout that its producer had requested."""

    at_ms: int
    timeout_ms: int


class InSource(NamedTuple):
    """Maps a local transactional producer to the producer id and epoch under which its writes are forwarded to a link's
    source cluster."""

    producer: SourceProducer
    own_id: int
    own_epoch: int
    """The local producer id and epoch that ``producer`` represents. A new local epoch needs a new epoch in the source
    cluster too, because sequence numbers restart."""
    takes_part: bool = False
    """Whether the current transaction has also started in the source cluster, which then decides its outcome."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Transaction:
    """The state of a transactional id, including its current or most recent transaction."""

    producer_id: int
    producer_epoch: int = NO_EPOCH
    last_epoch: int = NO_EPOCH
    """The previous producer epoch, which a client may still send if it has not learned the current one. It belongs to
    ``previous_id`` if the producer id has changed."""
    previous_id: int = NO_PRODUCER
    next_id: int = NO_PRODUCER
    """The new id that the producer gets when this transaction completes, if any."""
    timeout_ms: int
    status: Status = Status.EMPTY
    partitions: frozenset[Place] = frozenset()
    updated_ms: int
    started_ms: int = NO_TIME_MS
    waited_ms: int = 0
    """How long the ongoing transaction's producer has waited for responses. The timeout is extended by this time."""
    raises_epoch: bool = False
    """Whether ending the current transaction bumps, or has bumped, the producer epoch (KIP-890)."""
    source: InSource | None = None
    """The producer id and epoch under which this producer's writes are forwarded to a link's source cluster, if any."""

    @property
    def topics(self) -> Mapping[str, frozenset[int]] | None:
        """The transaction's partition numbers by topic name, for its ``__transaction_state`` record. None in the state
        Empty, for which Kafka writes null."""
        by_name = by_topic(self.partitions).items()
        return None if self.status is Status.EMPTY else {name: frozenset(numbers) for name, numbers in by_name}

    @property
    def is_decided_by_source(self) -> bool:
        return self.source is not None and self.source.takes_part

    @property
    def is_epoch_exhausted(self) -> bool:
        """Whether the producer id has no epochs left."""
        return self.producer_epoch >= LAST_EPOCH

    @property
    def has_reserved_epoch(self) -> bool:
        """Whether the producer epoch has reached its maximum value. That value is never given to a client: it is
        reserved for fencing the client that has the last usable epoch."""
        return self.producer_epoch > LAST_EPOCH

    @property
    def may_have_successor(self) -> bool:
        """Whether this commit's marker could also end a later transaction, which the coordinator has lost with its WAL.
        Only the repair after that loss replaces a producer id without bumping the epoch."""
        return self.status is Status.PREPARE_COMMIT and self.next_id != NO_PRODUCER and not self.raises_epoch

    def deadline_ms(self, timeout_ms_max: int) -> int:
        """Return when the ongoing transaction times out. Waits do not extend it beyond ``timeout_ms_max`` in total."""
        return self.started_ms + max(self.timeout_ms, min(self.timeout_ms + self.waited_ms, timeout_ms_max))

    def includes(self, producer_epoch: int, place: Place, written_ms: int) -> bool:
        """Return whether a write of this producer belongs to this transaction, whose outcome must be decided.

        With KIP-890, the epoch tells a producer's transactions apart. Without it, the write's time must also fall
        between the transaction's start and its last update.
        """
        if place not in self.partitions or self.producer_epoch != producer_epoch + self.raises_epoch:
            return False
        return self.raises_epoch or self.started_ms <= written_ms <= self.updated_ms

    def initialised(self, *, timeout_ms: int, is_same_producer: bool, fresh_id: int, now_ms: int) -> Transaction:
        """Return a copy in the state Empty with the next producer epoch, as the result of InitProducerId. If the
        producer id must be replaced, as when it has run out of epochs, the copy has ``fresh_id`` and epoch 0.

        ``is_same_producer`` means that the client is the current producer recovering from an error (KIP-360). Its old
        epoch is then remembered, so that it can retry after a lost response.
        """
        changed = replace(
            self.emptied(timeout_ms, now_ms),
            last_epoch=min(self.producer_epoch, LAST_EPOCH) if is_same_producer else NO_EPOCH,
            source=self._source_without_transaction() if is_same_producer else None,
        )
        # An id below the per-cluster id ranges may collide with another producer's in a link's source cluster.
        if self.is_epoch_exhausted or self.producer_id < PRODUCER_ID_MIN <= fresh_id:
            return replace(changed, producer_id=fresh_id, previous_id=self.producer_id, producer_epoch=0)
        return replace(changed, producer_epoch=self.producer_epoch + 1)

    def emptied(self, timeout_ms: int, now_ms: int) -> Transaction:
        """Return a copy in the state Empty, with the same producer id and epoch."""
        return replace(
            self,
            timeout_ms=timeout_ms,
            status=Status.EMPTY,
            partitions=frozenset(),
            started_ms=NO_TIME_MS,
            waited_ms=0,
            updated_ms=now_ms,
        )

    def with_partitions(self, added: frozenset[Place], *, raises_epoch: bool, now_ms: int) -> Transaction:
        """Return the state with partitions added, starting a transaction if none is ongoing."""
        return replace(
            self,
            status=Status.ONGOING,
            partitions=self.partitions | added,
            started_ms=self.started_ms if self.status is Status.ONGOING else now_ms,
            updated_ms=now_ms,
            raises_epoch=raises_epoch,
        )

    def with_source_producer(self, producer: SourceProducer, *, takes_part: bool) -> Transaction:
        """Return a copy that stores ``producer``, the id and epoch under which writes are forwarded to a link's source
        cluster. ``takes_part`` says whether the current transaction has also started there."""
        return replace(self, source=InSource(producer, self.producer_id, self.producer_epoch, takes_part))

    def producer_in(self, link: str) -> SourceProducer | None:
        """Return the producer id and epoch under which to forward writes to the link's source cluster. Return None if
        none have been obtained for the current local producer epoch yet."""
        source = self.source
        if source is None or source.producer.link != link:
            return None
        is_present = (source.own_id, source.own_epoch) == (self.producer_id, self.producer_epoch)
        return source.producer if is_present else None

    def ending(self, ending: Ending, now_ms: int) -> Transaction:
        """Return a copy in the state PrepareCommit or PrepareAbort. ``ending`` says which, and whether to bump the
        producer epoch. If a transaction was ongoing, its markers must be written next."""
        assert not self.status.is_ending, self
        is_commit, raises_epoch, next_id = ending
        raises_epoch = raises_epoch and not self.has_reserved_epoch  # earlier versions let a transaction have it
        return replace(
            self,
            status=Status.PREPARE_COMMIT if is_commit else Status.PREPARE_ABORT,
            producer_epoch=self.producer_epoch + raises_epoch,
            last_epoch=self.producer_epoch if raises_epoch else self.last_epoch,
            next_id=next_id,
            waited_ms=0,
            started_ms=self.started_ms if self.status is Status.ONGOING else now_ms,
            updated_ms=now_ms,
            raises_epoch=raises_epoch,
            source=self._source_without_transaction(),
        )

    def complete(self, now_ms: int) -> Transaction:
        """Return a copy in the state CompleteCommit or CompleteAbort, for when all transaction markers have been
        written. If a new producer id was reserved because the old one ran out of epochs, the copy uses it."""
        changed = replace(
            self,
            status=Status.COMPLETE_COMMIT if self.status.is_commit else Status.COMPLETE_ABORT,
            partitions=frozenset(),
            next_id=NO_PRODUCER,
            updated_ms=now_ms,
        )
        if self.next_id == NO_PRODUCER:
            return changed
        return replace(changed, producer_id=self.next_id, previous_id=self.producer_id, producer_epoch=0)

    def is_previous_producer(self, producer_id: int, producer_epoch: int) -> bool:
        """Return whether the given id and epoch are those that the producer had before its last epoch bump. A client
        still sends them when it retries a request whose response was lost."""
        if self.last_epoch == NO_EPOCH or producer_epoch != self.last_epoch:
            return False
        has_new_id = self.previous_id != NO_PRODUCER and self.producer_epoch == 0
        return producer_id == (self.previous_id if has_new_id else self.producer_id)

    def _source_without_transaction(self) -> InSource | None:
        return None if self.source is None else self.source._replace(takes_part=False)
