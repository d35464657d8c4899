"""Serves produced batches. The gateway has already validated them, so only checks that need the log remain.

- Offsets are assigned in arrival order, before ``serve`` returns, unless the batch has to wait.
- The result is sent once everything appended before it is durable in the WAL, even for errors and duplicates. acks=1
  and acks=-1 are equivalent.
- A batch waits first for capacity (``admission``), then for its partition if that is moving to this leader
  (``takeover_queue``). A transactional one also waits until its coordinator has confirmed the partition
  (``transaction_admission``).
- No batch overtakes the retry of a rejected one (``raylog.partition.produce_order``).
- Producers never append directly to a linked partition. The ``divert`` hook takes over their batches.
- Instead of a batch, a gateway may send a reference to a batch that it has uploaded (``raylog.storage.reference``).
"""

from collections.abc import Callable
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.leader.environment import Environment
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.leader.requests.batch_call import BatchCall, Serve
from raylog.leader.write.acks import Acks
from raylog.leader.write.admission import Admission
from raylog.leader.write.append import Appender
from raylog.leader.write.takeover_queue import TakeoverQueue
from raylog.leader.write.transaction_admission import TransactionAdmission
from raylog.model.errors import CorruptError
from raylog.model.runtime.buffers import Buffer
from raylog.partition.outcomes import AppendOutcome, Rejected
from raylog.partition.produce_order import RETRY_EARLIER_BATCH
from raylog.protocol.batches.batch import BatchHeader, list_headers
from raylog.protocol.produce_results import BatchResult, failure
from raylog.protocol.topic_produce import PRODUCE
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
        self._on_admitted: Serve = self._admitted
        self.divert: Callable[[BatchCall], bool] | None = None
        """A hook that handles batches for linked partitions, and returns whether it took the batch. None while there
        are no such partitions."""

    def serve(self, call: BatchCall) -> None:
        """Append a batch, and respond once it is durable."""
        self._admission.run(call, self._on_admitted)

    def _resume(self, call: BatchCall) -> None:
        self._admission.run_again(call, self._verify_and_append)

    def _admitted(self, call: BatchCall) -> None:
        if not (self._takeover_queue.is_active and self._takeover_queue.hold(call, self._resume)):
            self._verify_and_append(call)

    def _verify_and_append(self, call: BatchCall) -> None:
        if call.row.transactional_id is None:
            self._append_and_respond(call)
        else:
            self._transaction_admission.run(call, self._append_and_respond)

    def _append_and_respond(self, call: BatchCall) -> None:
        if self.divert is not None and self.divert(call):
            return
        row = call.row
        hosted = self._partitions.of_topic(row.topic if isinstance(row.topic, str) else row.topic.int).get(row.index)
        outcome = _NOT_LED if hosted is None else call.refusal() or self.append(call, hosted, row.records)
        if type(outcome) is Rejected:
            self.finalise_rejection(call, outcome)
        self._acks.respond_when_durable(self._appender.last_lsn, call, batch_result(hosted, outcome))

    def append(self, call: BatchCall, hosted: HostedPartition, records: Buffer) -> AppendOutcome:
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
            outcome = self._appender.append(hosted, records, found, summary=call.row.summary)
        else:
            outcome = self._appender.append_uploaded(hosted, reference, id(call.connection))
        if not isinstance(outcome, Rejected) or outcome.error_code is not ErrorCode.out_of_order_sequence_number:
            return outcome
        if hosted.was_returned and header.transactional:
            return SEQUENCE_CHANGED_BY_FAILBACK
        has_arrived = hosted.core.has_appended_since(header.producer_id, hosted.found_end_offset)
        return RETRY_EARLIER_BATCH if not has_arrived and self.doubts_gap(call, hosted, header) else outcome

    def doubts_gap(self, call: BatchCall, hosted: HostedPartition, header: BatchHeader) -> bool:
        """Return whether a batch that is out of sequence gets a retriable error, because its predecessor may have been
        lost with the partition's previous leader.

        The retriable error makes librdkafka resend both batches in order. OUT_OF_ORDER_SEQUENCE_NUMBER would make it
        bump its epoch and rewrite every batch with an unknown outcome, on all partitions. If the batch comes again
        without its predecessor, the producer has given that one up, and the gap is real.
        """
        is_new = self._clock.monotonic() - hosted.since_s < self._sequence_grace_s
        return is_new and not call.order.is_oldest(hosted.partition, header.sequenced)

    def finalise_rejection(self, call: BatchCall, rejected: Rejected) -> Rejected:
        """Record a rejected batch in its chain and in the metrics, and return the producer's error."""
        call.record_rejection(rejected)
        self._metrics.error(PRODUCE, rejected.error_code.name)
        return rejected


def batch_result(hosted: HostedPartition | None, outcome: AppendOutcome) -> BatchResult:
    """``hosted`` may be None only if the batch was rejected."""
    if not isinstance(outcome, Rejected):
        assert hosted is not None
        return BatchResult(outcome.base_offset, outcome.log_append_time_ms, hosted.core.log_start_offset)
    result = failure(outcome.error_code, outcome.message)
    result.faults = outcome.record_faults
    if outcome.error_code is ErrorCode.unknown_producer_id and hosted is not None:
        result.log_start_offset = hosted.core.log_start_offset  # clients check whether their records were deleted
    return result
