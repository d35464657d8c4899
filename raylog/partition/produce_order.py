"""The order of a producer's batches, from its connection to the log. Every path of a batch consults this module.

Kafka handles one request per connection at a time. Raylog pipelines them, and a batch may wait for an upload, follow a
moving partition, or be resent to a restarted leader process. These rules keep one connection's batches for one
partition in order. The gateway applies the first three (``SendOrder``), and the leader the others (``AppendOrder``).

1. Batches leave the gateway in the order in which they arrived, including those that it sends again.
2. The batches in flight all belong to one *chain*: consecutive requests of one client on one connection to a leader.
   Any failure breaks the chain, and a batch for a new chain waits until the old one has drained.
3. When a batch fails with a retriable error, the unsent batches behind it fail too. So do batches that arrive before
   the client can have seen the error or, from an idempotent producer, before its sequence number has gone back.
4. When the leader rejects a batch with a retriable error, it also rejects the partition's later batches in that chain.
5. An unknown producer that does not start at sequence number 0 must send its batch twice. Either its state has
   expired, or an earlier batch is delayed on another connection. Clients retry their oldest unacknowledged batch
   first, so a retry proves that there is no earlier one. The gateway itself never repeats a batch on one connection.
6. Shortly after a leader change, a gap in a producer's sequence numbers needs the same proof before it is reported.

``tests/models/produce_order.py`` runs both classes in every interleaving. docs/internals/writes.md has the reasons.
"""

import math
from collections import OrderedDict
from collections.abc import Hashable
from heapq import heapify, heappop, heappush
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.partition.outcomes import Rejected

EARLIER_BATCH_FAILED: Final = Rejected(
    ErrorCode.not_leader_or_follower, "An earlier batch for this partition has failed: send both again, in order."
)
RETRY_EARLIER_BATCH: Final = Rejected(
    ErrorCode.not_leader_or_follower, "An earlier batch from this producer has not arrived: send both again, in order."
)
"""Both use the error that every client retries without changing its epoch or sequence numbers."""

NO_CHAIN: Final = 0
"""The chain number of requests whose sender keeps its own order, or runs a release without chains."""
PROVES_BY_RETRY_SINCE: Final = 8
"""The first Produce version to which rule 5 applies. kafkajs uses version 7, and does not retry the same batch."""
CROSSING_S: Final = 0.05
"""How long after an error's response a batch may have crossed it on the network. Clients back off for twice as long."""
AWAITS_RETRY_S: Final = 60.0
"""After this long, an idempotent producer's retry must have used another connection."""
_REMEMBERED_MAX: Final = 20_000
"""How many failures a connection remembers. The oldest is forgotten, long after the batches that were behind it."""
_SEQUENCE_MASK: Final = 0x7FFF_FFFF

Sequenced = tuple[int, int, int]
"""A batch's producer id, producer epoch and base sequence number. The id is negative without idempotence."""


def is_retried(code: ErrorCode) -> bool:
    """Return whether a producer may resend a batch after this error, and succeed."""
    return code.retriable and code is not ErrorCode.corrupt_message


class Chain:
    """Consecutive requests of one client on one connection to a leader, which receives them in order."""

    __slots__ = ("is_broken", "number")

    def __init__(self, number: int) -> None:
        self.number = number
        self.is_broken = False


class Turn[T]:
    """A batch's position in the order of its partition. ``batch`` is the caller's own description of it."""

    __slots__ = ("batch", "chain", "checksum", "follows_failure", "number", "partition", "request", "sequenced")

    def __init__(self, batch: T, partition: Hashable, sequenced: Sequenced, checksum: int, request: int) -> None:
        self.batch = batch
        self.partition = partition
        self.sequenced = sequenced
        self.checksum = checksum
        self.request = request
        """The number of the batch's request on its connection, counted from 1."""
        self.number = 0
        self.chain: Chain | None = None
        """The chain in which the batch is in flight, or None while it is in the gateway."""
        self.follows_failure = False
        """Whether an earlier batch failed while this one was in flight, so that it must not be sent again."""


class _Queue[T]:
    __slots__ = ("sent", "unsent")

    def __init__(self) -> None:
        self.unsent: list[tuple[int, Turn[T]]] = []
        """A heap, by arrival."""
        self.sent: list[Turn[T]] = []


class _Failure:
    """The failed batches of a partition, whose retry the gateway awaits."""

    __slots__ = ("checksum", "reported_s", "request", "sequenced")

    def __init__(self, checksum: int, request: int, sequenced: Sequenced) -> None:
        self.checksum = checksum
        """Identifies the batch that failed first."""
        self.request = request
        """The last request that failed."""
        self.reported_s = math.inf
        """When the response to that request was sent."""
        self.sequenced = sequenced
        """The last batch that failed or was turned away."""


class SendOrder[T]:
    """Decides when a gateway may send each batch of one client connection.

    A batch enters with ``admit``, and leaves with ``complete``, ``withdraw`` or ``fail``.
    """

    __slots__ = ("_admitted", "_failures", "_queues", "_unreported")

    def __init__(self) -> None:
        self._admitted = 0
        self._queues: dict[Hashable, _Queue[T]] = {}
        self._failures: OrderedDict[Hashable, _Failure] = OrderedDict()
        self._unreported: dict[int, list[_Failure]] = {}
        """By request number."""

    def admit(self, turn: Turn[T], now_s: float) -> bool:
        """Queue a batch that has just arrived. Return False if it would overtake the retry of a failed batch."""
        if self._failures and self._overtakes_retry(turn, now_s):
            return False
        queue = self._queues.get(turn.partition)
        if queue is None:
            queue = self._queues[turn.partition] = _Queue()
        self._admitted += 1
        turn.number = self._admitted
        heappush(queue.unsent, (turn.number, turn))
        return True

    def next(self, partition: Hashable) -> Turn[T] | None:
        """Return the partition's oldest batch that is not in flight. No other may be sent."""
        queue = self._queues.get(partition)
        return queue.unsent[0][1] if queue is not None and queue.unsent else None

    @property
    def is_empty(self) -> bool:
        return not self._queues

    def first_unsent_from(self, partition: Hashable, request: int) -> Turn[T] | None:
        queue = self._queues.get(partition)
        later = [] if queue is None else [entry for entry in queue.unsent if entry[1].request >= request]
        return min(later)[1] if later else None

    def first_sent(self, partition: Hashable) -> Turn[T] | None:
        queue = self._queues.get(partition)
        return queue.sent[0] if queue is not None and queue.sent else None

    def all_next(self) -> list[Turn[T]]:
        return [queue.unsent[0][1] for queue in self._queues.values() if queue.unsent]

    def unsent(self) -> list[Turn[T]]:
        return [turn for queue in self._queues.values() for _, turn in queue.unsent]

    def sent(self) -> list[Turn[T]]:
        return [turn for queue in self._queues.values() for turn in queue.sent]

    def send(self, turn: Turn[T], chain: Chain) -> bool:
        """Put the ``next`` batch in flight. Return False if it must wait for batches in another chain."""
        queue = self._queues[turn.partition]
        assert queue.unsent[0][1] is turn and not chain.is_broken
        if self._is_in_other_chain(queue, chain):
            return False
        heappop(queue.unsent)
        turn.chain = chain
        queue.sent.append(turn)
        return True

    def take_back(self, turn: Turn[T]) -> bool:
        """Queue a batch in flight to be sent again. Return False if it must ``fail``, because an earlier one has."""
        if turn.follows_failure:
            return False
        assert turn.chain is not None
        queue = self._queues[turn.partition]
        turn.chain.is_broken = True
        turn.chain = None
        queue.sent.remove(turn)
        heappush(queue.unsent, (turn.number, turn))
        return True

    def complete(self, turn: Turn[T]) -> None:
        """Remove a batch in flight that was written, or was rejected with an error that is not retried."""
        queue = self._queues[turn.partition]
        queue.sent.remove(turn)
        if not queue.sent and not queue.unsent:
            del self._queues[turn.partition]

    def withdraw(self, turn: Turn[T]) -> None:
        """Remove an unsent batch that the gateway rejects with an error that is not retried."""
        queue = self._queues[turn.partition]
        queue.unsent.remove((turn.number, turn))
        heapify(queue.unsent)
        if not queue.sent and not queue.unsent:
            del self._queues[turn.partition]

    def fail(self, turn: Turn[T]) -> list[Turn[T]]:
        """Remove a batch that gets a retriable error. Remove and return the unsent batches that must fail with it."""
        queue = self._queues[turn.partition]
        if turn.chain is not None:
            turn.chain.is_broken = True
            queue.sent.remove(turn)
        if not turn.follows_failure:
            for other in queue.sent:
                other.follows_failure |= other.number > turn.number
        behind = [other for number, other in sorted(queue.unsent) if number > turn.number]
        queue.unsent = [entry for entry in queue.unsent if entry[0] < turn.number]
        heapify(queue.unsent)
        if not queue.sent and not queue.unsent:
            del self._queues[turn.partition]
        last = behind[-1] if behind else turn
        known = self._failures.get(turn.partition)
        if known is None or known.request <= last.request:
            failure = _Failure(turn.checksum if known is None else known.checksum, last.request, last.sequenced)
            _remember(self._failures, turn.partition, failure)
            self._unreported.setdefault(last.request, []).append(failure)
        return behind

    def responded(self, request: int, now_s: float) -> None:
        """Note that the client has been sent the response to a request."""
        if self._unreported:
            for failure in self._unreported.pop(request, []):
                failure.reported_s = now_s

    def _is_in_other_chain(self, queue: _Queue[T], chain: Chain) -> bool:
        return bool(queue.sent) and queue.sent[-1].chain is not chain

    def _overtakes_retry(self, turn: Turn[T], now_s: float) -> bool:
        failure = self._failures.get(turn.partition)
        if failure is None:
            return False
        age_s = now_s - failure.reported_s
        if turn.sequenced[0] >= 0:
            is_later = age_s < AWAITS_RETRY_S and _is_after(turn.sequenced, failure.sequenced)
        else:
            is_later = age_s < CROSSING_S and turn.checksum != failure.checksum
        if age_s < 0 or is_later:
            # This does not count as a failure, or a producer that never pauses would be turned away for ever.
            failure.sequenced = turn.sequenced
            return True
        del self._failures[turn.partition]
        return False


class AppendOrder:
    """Decides which batches a leader must reject to keep the order, among those from one gateway connection.

    The leader's queues must not append a chain's batches for a partition out of order, but may reject one early.
    """

    __slots__ = ("_first_rejected", "_unproven")

    def __init__(self) -> None:
        self._first_rejected: OrderedDict[Hashable, int] = OrderedDict()
        """By chain and partition, the number of the first request whose batch got a retriable error."""
        self._unproven: OrderedDict[Hashable, None] = OrderedDict()
        """The batches whose retry will prove that no earlier one is on its way, each with its partition."""

    def follows_rejection(self, chain: int, request: int, partition: Hashable) -> bool:
        """Return whether a batch must be rejected because an earlier one in its chain was.

        ``request`` numbers the requests of the gateway connection in the order of their arrival.
        """
        return bool(self._first_rejected) and self._first_rejected.get((chain, partition), request + 1) <= request

    def record_rejection(self, chain: int, request: int, partition: Hashable, code: ErrorCode) -> None:
        if chain != NO_CHAIN and is_retried(code) and not self.follows_rejection(chain, request, partition):
            _remember(self._first_rejected, (chain, partition), request)

    def admit_unknown(self, partition: Hashable, sequenced: Sequenced, api_version: int) -> bool:
        """Return whether a producer for which the partition has no state may start with this batch.

        If it may not, remember the batch, so that its retry is admitted.
        """
        return sequenced[2] <= 0 or api_version < PROVES_BY_RETRY_SINCE or self.is_oldest(partition, sequenced)

    def is_oldest(self, partition: Hashable, sequenced: Sequenced) -> bool:
        """Return whether a retry has proved that this is its producer's oldest unacknowledged batch.

        If not, remember the batch. The caller must reject it with ``RETRY_EARLIER_BATCH``.
        """
        if (partition, sequenced) in self._unproven:
            return True
        _remember(self._unproven, (partition, sequenced), None)
        return False


def _is_after(batch: Sequenced, other: Sequenced) -> bool:
    """Return whether both batches are from one idempotent producer and epoch, and ``batch`` is the later one."""
    is_same_producer = batch[0] >= 0 and batch[0] == other[0] and batch[1] == other[1]
    return is_same_producer and 0 < (batch[2] - other[2]) & _SEQUENCE_MASK <= _SEQUENCE_MASK // 2


def _remember[T](known: OrderedDict[Hashable, T], key: Hashable, value: T) -> None:
    known[key] = value
    known.move_to_end(key)
    if len(known) > _REMEMBERED_MAX:
        known.popitem(last=False)
