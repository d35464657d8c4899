"""The responses of a transaction coordinator."""

from collections.abc import Iterable, Mapping
from types import MappingProxyType
from typing import Any, Final, Protocol

from kio.schema.errors import ErrorCode

from raylog.coordination.effects import Place, by_topic
from raylog.coordination.transactions.state import NO_EPOCH, NO_PRODUCER, Status, TimedOut, Transaction
from raylog.protocol.internal.coordination import begun_at
from raylog.protocol.kafka.transactions import (
    AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult,
    AddPartitionsToTxnTopicResult,
    AddPartitionsToTxnTransaction,
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
    EndTxnRequest,
    EndTxnResponse,
    InitProducerIdResponse,
    ListedTransaction,
    ListTransactionsRequest,
    ListTransactionsResponse,
    TopicData,
    TransactionState,
)
from raylog.protocol.refusals import refused
from raylog.protocol.values import NO_THROTTLE, i16, i32, ms, producer_id, topic_name, transactional_id

_KAFKA_STATES: Final = frozenset(("Dead", "PrepareEpochFence", *(status.text for status in Status)))


class Producer(Protocol):
    @property
    def producer_id(self) -> int: ...
    @property
    def producer_epoch(self) -> int: ...


def refusal(request: Any, error: ErrorCode) -> Any:
    """Build a response with the same error for every item in the request."""
    match request:
        case AddPartitionsToTxnRequest():
            return added(request.transactions[0], error)
        case DescribeTransactionsRequest():
            return described(request.transactional_ids[0], None, error)
        case _:
            return refused(request, error)


def fault(asked: Producer, transaction: Transaction) -> ErrorCode:
    """Return NONE if the request has the current producer id and epoch, or else the error to respond with."""
    if asked.producer_id != transaction.producer_id:
        return ErrorCode.invalid_producer_id_mapping
    is_present = asked.producer_epoch == transaction.producer_epoch and not transaction.has_reserved_epoch
    return ErrorCode.none if is_present else ErrorCode.producer_fenced


def initialised(transaction: Transaction | None = None, *, error: ErrorCode = ErrorCode.none) -> InitProducerIdResponse:
    """Build an InitProducerId response with the producer id and epoch to use from now on. For an error response, pass
    ``error`` and omit ``transaction``."""
    return InitProducerIdResponse(throttle_time=NO_THROTTLE, error_code=error, **_producer(transaction))


def ended(transaction: Transaction | None = None, *, error: ErrorCode = ErrorCode.none) -> EndTxnResponse:
    """Build an EndTxn response with the producer id and epoch to use from now on."""
    return EndTxnResponse(throttle_time=NO_THROTTLE, error_code=error, **_producer(transaction))


def _producer(transaction: Transaction | None) -> Any:
    if transaction is None:
        return {"producer_id": NO_PRODUCER, "producer_epoch": NO_EPOCH}
    return {"producer_id": transaction.producer_id, "producer_epoch": transaction.producer_epoch}


def ended_already(request: EndTxnRequest, transaction: Transaction) -> EndTxnResponse | None:
    """Build the response to an EndTxn that finds its transaction already ended, normally a retry after a lost response.

    The error is INVALID_TXN_STATE if the recorded outcome differs from the requested one. Otherwise the request
    succeeds, but must wait for the transaction markers. Return None while they are still being written.
    """
    status = transaction.status
    if status in (Status.EMPTY, Status.ONGOING) or status.is_commit != request.committed:
        return ended(error=ErrorCode.invalid_txn_state)
    return None if status.is_ending else ended(transaction)


def added(
    asked: AddPartitionsToTxnTransaction,
    others: ErrorCode = ErrorCode.none,
    faults: Mapping[Place, ErrorCode] = MappingProxyType({}),
) -> AddPartitionsToTxnResponse:
    """Build an AddPartitionsToTxn response for the partitions in ``asked``. ``faults`` gives the error codes of
    individual partitions, and all remaining partitions get the code ``others``."""
    topics = []
    for topic in asked.topics:
        partitions = [
            AddPartitionsToTxnPartitionResult(
                partition_index=number, partition_error_code=faults.get(Place(topic.name, number), others)
            )
            for number in topic.partitions
        ]
        topics.append(AddPartitionsToTxnTopicResult(name=topic.name, results_by_partition=tuple(partitions)))
    result = AddPartitionsToTxnResult(transactional_id=asked.transactional_id, topic_results=tuple(topics))
    return AddPartitionsToTxnResponse(
        throttle_time=NO_THROTTLE, error_code=ErrorCode.none, results_by_transaction=(result,)
    )


def described(name: str, found: Transaction | None, error: ErrorCode = ErrorCode.none) -> DescribeTransactionsResponse:
    state = TransactionState(
        error_code=error,
        transactional_id=transactional_id(name),
        transaction_state=found.status.text if found else "",
        transaction_timeout=ms(found.timeout_ms if found else 0),
        transaction_start_time=begun_at(found.started_ms if found else 0),
        producer_id=producer_id(found.producer_id if found else NO_PRODUCER),
        producer_epoch=i16(found.producer_epoch if found else NO_EPOCH),
        topics=tuple(
            TopicData(topic=topic_name(topic), partitions=tuple(map(i32, own)))
            for topic, own in by_topic(sorted(found.partitions) if found else ()).items()
        ),
    )
    return DescribeTransactionsResponse(throttle_time=NO_THROTTLE, transaction_states=(state,))


def listed(
    request: ListTransactionsRequest, known: Iterable[tuple[str, Transaction, TimedOut | None]], now_ms: int
) -> ListTransactionsResponse:
    """List the transactions that match the request's filters. An empty filter matches all. As in Kafka, the
    duration counts from a transaction's start even if it has ended."""
    within_ms, producers = max(0, request.timed_out_within_ms), set(request.producer_id_filters)
    states = set(request.state_filters)
    found = [
        ListedTransaction(
            transactional_id=transactional_id(name),
            producer_id=producer_id(one.producer_id),
            transaction_state=one.status.text,
            exceeded_timeout_ms=i32(timed_out.timeout_ms if within_ms and timed_out else 0),
            timed_out_ago_ms=i32(max(0, now_ms - timed_out.at_ms) if within_ms and timed_out else 0),
        )
        for name, one, timed_out in known
        if (not states or one.status.text in states)
        and (not producers or one.producer_id in producers)
        and (request.duration_filter < 0 or now_ms - one.started_ms > request.duration_filter)
        and (not within_ms or (timed_out and now_ms - timed_out.at_ms <= within_ms))
    ]
    return ListTransactionsResponse(
        throttle_time=NO_THROTTLE,
        error_code=ErrorCode.none,
        unknown_state_filters=tuple(sorted(states - _KAFKA_STATES)),
        transaction_states=tuple(found),
    )
