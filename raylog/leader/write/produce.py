"""Serves Produce requests. The gateway has already validated the batches, so only checks that need the log remain.

- Offsets are assigned in request order, before ``serve`` returns, unless the request has to wait.
- The response is sent once everything appended before it is durable in the WAL, even for errors and duplicates. acks=1
  and acks=-1 are equivalent.
- A request waits first for capacity (``admission``), then for partitions that are moving to this leader
  (``takeover_queue``). A transactional request also waits until its coordinator has confirmed the partitions
  (``transaction_admission``).
- No batch overtakes the retry of a rejected one (``raylog.partition.produce_order``).
- Producers never append directly to a linked partition. The ``divert`` hook takes over requests that include one.
- Instead of a batch, a gateway may send a reference to a batch that it has uploaded (``raylog.storage.reference``).
"""

from collections.abc import Callable, Iterable
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.leader.environment import Environment
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.leader.requests.call import Call
from raylog.leader.write.acks import Acks
from raylog.leader.write.admission import Admission
from raylog.leader.write.append import Appender
from raylog.leader.write.produce_answers import (
    ProduceResponses,
    partition_response,
    partitions_of,
    produce_response,
    timed_out,
)
from raylog.leader.write.takeover_queue import TakeoverQueue
from raylog.leader.write.transaction_admission import TransactionAdmission
from raylog.model.errors import CorruptError
from raylog.model.runtime.buffers import Buffer
from raylog.partition.outcomes import AppendOutcome, Rejected
from raylog.partition.produce_order import RETRY_EARLIER_BATCH
from raylog.protocol.batch import BatchHeader, list_headers
from raylog.protocol.kafka.records import PartitionProduceData, ProduceRequest, ProduceResponse, TopicKey, topic_key
from raylog.protocol.topic_produce import PRODUCE, ProducePart, TopicProduce
from raylog.protocol.values import to_ms
from raylog.storage.reference import decode_reference, is_reference

SEQUENCE_CHANGED_BY_FAILBACK: Final = Rejected(
    ErrorCode.unknown_producer_id,
    "The topic has failed back to its source cluster, so the producer's sequence numbers do not match: abort the "
    "transaction.",
)
"""Makes clients start their next transaction with a new epoch. librdkafka would treat a sequence gap as fatal."""
_NOT_LED: Final = Rejected(ErrorCode.not_leader_or_follower, "This leader does not lead the partition.")


class ProduceRequests:
    def __init__(
        self,
        environment: Environment,
        partitions: HostedPartitions,
        *,
        admission: Admission,
        takeover_queue: TakeoverQueue,
        transaction_admission: TransactionAdmission,
        appender: Appender,
        acks: Acks,
    ) -> None:
        self._clock = environment.clock
        self._metrics = environment.metrics
        self._sequence_grace_s = environment.limits.leader.sequence_grace_s
        self._partitions = partitions
        self._admission = admission
        self._takeover_queue = takeover_queue
        self._transaction_admission = transaction_admission
        self._appender = appender
        self._acks = acks
        self._responses = ProduceResponses()
        self.divert: Callable[[Call], bool] | None = None
        """A hook that handles requests for linked partitions, and returns whether it took the request. None while there
        are no such partitions."""

    def serve(self, call: Call) -> None:
        """Handle a Produce request: append its batches, and respond once they are durable. The request may first have
        to wait for buffer space, a partition move or its transaction coordinator."""
        self._admission.run(call, self._admitted)

    def _resume(self, call: Call) -> None:
        self._admission.run_again(call, self._verify_and_append)

    def _admitted(self, call: Call) -> None:
        """Append the batches of a Produce request for which there is now buffer space. The request first waits for any
        of its partitions that are moving to this leader and, if it is transactional, for its coordinator."""
        if self._takeover_queue.is_active and self._takeover_queue.hold(call, self._resume, partitions_of(call)):
            return
        self._verify_and_append(call)

    def _verify_and_append(self, call: Call) -> None:
        """Append a Produce request's batches. A transactional request first waits until its coordinator has confirmed
        that the partitions are part of the transaction."""
        request: ProduceRequest | TopicProduce = call.request
        if not isinstance(request, TopicProduce) and request.transactional_id is not None:
            self._transaction_admission.run(call, self.append_all)
            return
        self.append_all(call)

    def append_all(self, call: Call) -> None:
        """Append all batches of a Produce request now, and schedule its response for when they are durable (unless
        acks=0).

        A request that includes a linked partition is instead passed to the code that forwards writes to the source
        cluster.
        """
        if self.divert is not None and self.divert(call):
            return
        request: ProduceRequest | TopicProduce = call.request
        if isinstance(request, TopicProduce):
            shape = request.shape
            response = self._append_parts(call, shape.topic, request.parts)
            self._acks.respond_when_durable(self._appender.last_lsn, call, response, shape.timeout_s, timed_out)
            return
        topics = request.topic_data
        if len(topics) == 1:
            response = self._append_parts(call, topic_key(topics[0].name, topics[0].topic_id), topics[0].partition_data)
        else:
            response = self._append_each(call, request)
        if request.acks != 0:
            timeout_s = to_ms(request.timeout) / 1000
            self._acks.respond_when_durable(self._appender.last_lsn, call, response, timeout_s, timed_out)

    def _append_parts(
        self, call: Call, topic: TopicKey, parts: Iterable[ProducePart | PartitionProduceData]
    ) -> ProduceResponse | bytes:
        """Append the batches of a single-topic request, and return the response."""
        outcomes = []
        for part in parts:
            hosted, outcome = self.append_part(call, topic, part.index, part.records)
            outcomes.append((part.index, hosted, outcome))
        return self._responses.of_topic(call, topic, outcomes)

    def _append_each(self, call: Call, request: ProduceRequest) -> ProduceResponse:
        topics = []
        for topic in request.topic_data:
            key = topic_key(topic.name, topic.topic_id)
            responses = []
            for part in topic.partition_data:
                hosted, outcome = self.append_part(call, key, part.index, part.records)
                responses.append(partition_response(part.index, hosted, outcome))
            topics.append((key, responses))
        return produce_response(topics)

    def append_part(
        self, call: Call, name: TopicKey, index: int, records: Buffer | None
    ) -> tuple[HostedPartition | None, AppendOutcome]:
        """Append one partition's records from a request. Return the partition (None if it is not hosted here) and the
        outcome."""
        hosted = self._partitions.of_topic(name).get(index)
        place = name, index
        outcome = _NOT_LED if hosted is None else call.refusal(place) or self.append(call, hosted, records)
        return hosted, self.finalise_rejection(call, place, outcome) if type(outcome) is Rejected else outcome

    def append(self, call: Call, hosted: HostedPartition, records: Buffer | None) -> AppendOutcome:
        """Append a batch, or a reference to an uploaded batch, to a partition that is being served."""
        if not records:
            return Rejected(ErrorCode.invalid_record, "There is no record batch.")
        try:
            reference = decode_reference(records) if is_reference(records) else None
            found = list_headers(records) if reference is None else [reference.header]
        except CorruptError as error:
            return Rejected(ErrorCode.corrupt_message, str(error))
        header = found[0]
        is_unknown = header.producer_id >= 0 and not hosted.core.knows(header.producer_id)
        if is_unknown and not call.admit_unknown(hosted.partition, header):
            return RETRY_EARLIER_BATCH
        if reference is None:
            outcome = self._appender.append(hosted, records, found)
        else:
            outcome = self._appender.append_uploaded(hosted, reference, id(call.connection))
        if not isinstance(outcome, Rejected) or outcome.error_code is not ErrorCode.out_of_order_sequence_number:
            return outcome
        if hosted.was_returned and header.transactional:
            return SEQUENCE_CHANGED_BY_FAILBACK
        has_arrived = hosted.core.has_appended_since(header.producer_id, hosted.found_end_offset)
        return RETRY_EARLIER_BATCH if not has_arrived and self.doubts_gap(call, hosted, header) else outcome

    def doubts_gap(self, call: Call, hosted: HostedPartition, header: BatchHeader) -> bool:
        """Return whether a batch that is out of sequence gets a retriable error, because its predecessor may have been
        lost with the partition's previous leader.

        The retriable error makes librdkafka resend both batches in order. OUT_OF_ORDER_SEQUENCE_NUMBER would make it
        bump its epoch and rewrite every batch with an unknown outcome, on all partitions. If the batch comes again
        without its predecessor, the producer has given that one up, and the gap is real.
        """
        is_new = self._clock.monotonic() - hosted.since_s < self._sequence_grace_s
        return is_new and not call.connection.order.is_oldest(hosted.partition, header.sequenced)

    def finalise_rejection(self, call: Call, place: tuple[TopicKey, int], rejected: Rejected) -> Rejected:
        """Record a rejected batch in its chain and in the metrics, and return the producer's error."""
        call.record_rejection(place, rejected)
        self._metrics.error(PRODUCE, rejected.error_code.name)
        return rejected
