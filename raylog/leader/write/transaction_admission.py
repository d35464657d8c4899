"""Holds transactional Produce requests until the coordinator confirms that their partitions are part of the
transaction.

- Only a transaction's first batch in each partition needs verification. One call to the coordinator covers the
  partitions of all of that producer's waiting requests.
- A producer's requests are served in arrival order, so none overtakes an earlier one that is waiting.
- If the coordinator rejects a partition, the batch is rejected. If the coordinator cannot decide yet, the client gets a
  retriable error.
"""

from collections import deque
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final, NamedTuple

from kio.schema.errors import ErrorCode

from raylog.coordination.effects import Place
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.leader.requests.call import Call
from raylog.leader.tasks import Tasks
from raylog.leader.write.produce_answers import partitions_of
from raylog.leader.write.transaction_verifier import RETRIABLE, TransactionVerifier, Writer
from raylog.model.errors import CorruptError
from raylog.model.runtime.buffers import Buffer
from raylog.partition.outcomes import Joined, Rejected
from raylog.protocol.batch import BatchHeader, read_header
from raylog.protocol.kafka.records import ProduceRequest, TopicKey, topic_key
from raylog.protocol.values import to_ms
from raylog.storage.reference import decode_reference, is_reference

_FIRST_VERSION_THAT_ADDS: Final = 12
"""The first Produce version that implicitly adds partitions to the transaction (KIP-890)."""
_FIRST_VERSION_WITH_ABORTABLE: Final = 11
"""The first Produce version that supports TRANSACTION_ABORTABLE."""
_TIMEOUT_S_MIN: Final = 1.0
_BUSY: Final = Rejected(ErrorCode.not_enough_replicas, "Too many records are waiting for transaction coordinators.")

Serve = Callable[[Call], None]


class _Write(NamedTuple):
    """A transactional batch of a request."""

    topic: TopicKey
    """The topic's name or id, whichever the request used."""
    hosted: HostedPartition
    header: BatchHeader

    @property
    def place(self) -> Place:
        return Place(self.hosted.topic_name, self.hosted.partition.partition)


class TransactionAdmission:
    def __init__(
        self,
        *,
        verifier: TransactionVerifier,
        partitions: HostedPartitions,
        bytes_max: int,
        fail: Callable[[Exception], None],
    ) -> None:
        """Create the queue in which transactional Produce requests wait for their coordinator to verify their
        partitions.

        Once the queue holds ``bytes_max`` bytes, further requests that would have to wait get a retriable error.
        ``fail`` is called to stop the leader after an unexpected error.
        """
        self._verifier = verifier
        self._partitions = partitions
        self._bytes_max = bytes_max
        self._queues: dict[str, deque[tuple[Call, Serve]]] = {}
        """The queues of waiting requests, by transactional id. Empty queues are removed."""
        self._held_bytes = 0
        self._tasks = Tasks(fail)

    def run(self, call: Call, serve: Serve) -> None:
        """Call ``serve`` once the coordinator has checked that a Produce request's partitions are in its transaction.

        ``call.refused`` then lists the partitions that must not be written.
        """
        name = call.request.transactional_id
        queue = self._queues.get(name)
        if queue is None and not self._unverified(call):
            serve(call)
            return
        if not self._has_room(call):
            call.refused = dict.fromkeys(partitions_of(call), _BUSY)
            serve(call)
            return
        if queue is None:
            queue = self._queues[name] = deque()
            self._tasks.begin(self._serve_queue(name, queue))
        queue.append((call, serve))
        self._held_bytes += call.size_bytes

    def stop(self) -> None:
        """Discard all waiting requests. The listener drops their connections."""
        self._tasks.cancel()
        self._queues.clear()

    def _has_room(self, call: Call) -> bool:
        return not self._held_bytes or self._held_bytes + call.size_bytes <= self._bytes_max

    async def _serve_queue(self, name: str, queue: deque[tuple[Call, Serve]]) -> None:
        while queue:
            call, serve = queue[0]
            if writes := self._unverified(call):
                await self._verify(call, writes, [later for later, _ in islice(queue, 1, None)])
            queue.popleft()
            self._held_bytes -= call.size_bytes
            serve(call)
        del self._queues[name]

    async def _verify(self, call: Call, writes: list[_Write], waiting: list[Call]) -> None:
        """Ask the transaction coordinator whether a Produce request's partitions are part of its transaction.

        Confirmed partitions start accepting the transaction's batches. Rejected partitions are recorded in
        ``call.refused``. To save round trips, the query also includes the partitions of the producer's later requests,
        ``waiting``. If one of those is rejected, it is checked again when its own request is served.
        """
        writer = _writer(call, writes[0])
        asked = writes + [w for later in waiting for w in self._unverified(later) if _writer(later, w) == writer]
        timeout_s = max(_TIMEOUT_S_MIN, to_ms(call.request.timeout) / 1000)
        codes = await self._verifier.verify(writer, {write.place for write in asked}, timeout_s=timeout_s)
        joined = Joined(writer.producer_id, writer.producer_epoch, from_zero=writer.adds_partitions)
        for write in asked:
            if codes.get(write.place) is ErrorCode.none:
                write.hosted.core.gate.join(joined)
        # A partition that has moved here in the meantime is unverified too.
        arrived = [write for write in self._unverified(call) if all(write.hosted is not w.hosted for w in writes)]
        call.refused = _refusals(call, arrived, {}) | _refusals(call, writes, codes)

    def _unverified(self, call: Call) -> list[_Write]:
        return [write for write in self._writes(call) if not write.hosted.core.gate.can_check_locally(write.header)]

    def _writes(self, call: Call) -> Iterator[_Write]:
        request: ProduceRequest = call.request
        for topic in request.topic_data:
            name = topic_key(topic.name, topic.topic_id)
            for part in topic.partition_data:
                hosted = self._partitions.find(name, part.index)
                header = _header(part.records)
                if hosted is not None and header is not None and header.transactional:
                    yield _Write(name, hosted, header)


def _writer(call: Call, write: _Write) -> Writer:
    adds = call.head.api_version >= _FIRST_VERSION_THAT_ADDS
    return Writer(call.request.transactional_id, write.header.producer_id, write.header.producer_epoch, adds)


def _header(records: Buffer | None) -> BatchHeader | None:
    """Return the batch's header, or None for an invalid batch, which the append will reject."""
    if not records:
        return None
    try:
        return decode_reference(records).header if is_reference(records) else read_header(records)
    except CorruptError:
        return None


def _refusals(call: Call, writes: list[_Write], codes: dict[Place, ErrorCode]) -> dict[tuple[TopicKey, int], Rejected]:
    """Return the Produce error for each batch whose partition the transaction coordinator did not confirm, keyed by
    (topic name or id, partition number). ``codes`` holds the coordinator's error codes."""
    refused = {}
    for write in writes:
        code = codes.get(write.place, ErrorCode.coordinator_not_available)
        if code is not ErrorCode.none:
            refused[write.topic, write.place.partition] = refusal(call.head.api_version, code)
    return refused


def refusal(version: int, code: ErrorCode) -> Rejected:
    """Translate a coordinator's error code into one that producers expect in a Produce response of this version."""
    if code is ErrorCode.concurrent_transactions and version >= _FIRST_VERSION_THAT_ADDS:
        return Rejected(code, "The producer's previous transaction is still completing.")
    if code in RETRIABLE:
        return Rejected(
            ErrorCode.not_enough_replicas,
            f"The transaction's coordinator cannot verify the partition yet: {code.name}.",
        )
    if code is ErrorCode.producer_fenced:
        return Rejected(ErrorCode.invalid_producer_epoch, "Another producer uses the transactional id.")
    if code is ErrorCode.transaction_abortable and version < _FIRST_VERSION_WITH_ABORTABLE:
        code = ErrorCode.invalid_txn_state
    return Rejected(code, f"The partition is not part of the producer's transaction: {code.name}.")
