"""The handlers of the transaction APIs.

Most forward the request to a transaction coordinator. DescribeProducers and WriteTxnMarkers go to the partitions'
leaders, which hold the producer state.
"""

from collections import Counter
from dataclasses import replace
from typing import Any, Final

from kio.schema.errors import ErrorCode
from kio.static.protocol import Payload

from raylog.coordination.effects import Place, by_topic
from raylog.coordination.internal import group_partition
from raylog.coordination.marker_requests import marker_codes, marker_of, markers_request
from raylog.coordination.transactions.responses import added
from raylog.coordination.transactions.state import LAST_EPOCH, NO_EPOCH, NO_PRODUCER
from raylog.gateway.context import RequestContext
from raylog.gateway.handlers.common.coordinator_requests import (
    UNANSWERED,
    ask,
    ask_all_coordinators,
    ask_each,
    ask_or_error,
    coordinator_code,
    is_own,
    partition_count,
)
from raylog.gateway.leaders.router import unanswered_code
from raylog.gateway.registry import handles
from raylog.model.acls import Operation, Resource
from raylog.model.audit import AUDIT_TOPIC
from raylog.model.errors import InvalidError, RetryError, StaleRouteError
from raylog.model.ids import LeaderId
from raylog.model.links import LINK
from raylog.model.routing import GroupsTopic, TopicRoute, TransactionsTopic
from raylog.model.runtime.tasks import gather
from raylog.model.text.patterns import client_pattern
from raylog.protocol.internal.coordination import start_time_for_client
from raylog.protocol.kafka.transactions import (
    AddOffsetsToTxnRequest,
    AddOffsetsToTxnResponse,
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction,
    DescribeProducersRequest,
    DescribeProducersResponse,
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
    EndTxnRequest,
    EndTxnResponse,
    InitProducerIdRequest,
    InitProducerIdResponse,
    ListedTransaction,
    ListTransactionsRequest,
    ListTransactionsResponse,
    PartitionResponse,
    TopicRequest,
    TopicResponse,
    TransactionState,
    WritableTxnMarker,
    WritableTxnMarkerPartitionResult,
    WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)
from raylog.protocol.refusals import refused, response_with
from raylog.protocol.values import NO_THROTTLE, i32, topic_name
from raylog.protocol.writer import written

_RESPONSE_S_MAX: Final = 30.0


@handles(InitProducerIdRequest, 0, 5, left_out="Two-phase commit (KIP-939).")
async def init_producer_id(context: RequestContext, request: InitProducerIdRequest) -> InitProducerIdResponse:
    """InitProducerId (key 22), versions 0-5: KIP-98, KIP-360 (an id and epoch may be given), KIP-890 (version 5).

    Without a transactional id, each call returns a new producer id with epoch 0, whatever id the client had, as in
    Kafka. With a transactional id, the transaction coordinator returns the producer id, but only after the previous
    producer's open transaction has ended.
    """
    context.client.has_producer_id = True
    name = request.transactional_id
    if (name is not None and not name) or (request.producer_id == NO_PRODUCER) != (request.producer_epoch == NO_EPOCH):
        return response_with(InitProducerIdResponse, ErrorCode.invalid_request)
    try:
        given = await context.services.broker.producer_ids.next_id()
    except RetryError:
        return response_with(InitProducerIdResponse, ErrorCode.coordinator_load_in_progress)
    if name is None:
        return response_with(InitProducerIdResponse, ErrorCode.none, producer_id=given, producer_epoch=0)
    response: InitProducerIdResponse = await ask_or_error(
        context, name, request, coordinators=TransactionsTopic, fresh_producer_id=given
    )
    return response


@handles(AddPartitionsToTxnRequest, 0, 3, left_out="Versions 4 and 5, which are used only between Kafka brokers.")
async def add_partitions_to_txn(
    context: RequestContext, request: AddPartitionsToTxnRequest
) -> AddPartitionsToTxnResponse:
    """AddPartitionsToTxn (key 24), versions 0-3: KIP-98. Clients that support KIP-890 do not need this API.

    If any partition does not exist or the client may not write to it, no partition is added. The valid partitions then
    get OPERATION_NOT_ATTEMPTED. They must not be omitted from the response, because clients before Kafka 4.0 would
    assume that they were added, and then fail to commit.
    """
    (transaction,) = request.transactions
    faults: dict[Place, ErrorCode] = {
        Place(topic.name, index): fault
        for topic in transaction.topics
        for index in topic.partitions
        if (fault := _fault(context, topic.name, index)) is not None
    }
    if faults:
        return added(transaction, ErrorCode.operation_not_attempted, faults)
    try:
        with context.services.transaction_waits.measure(transaction, context.client.presence):
            response: AddPartitionsToTxnResponse = await ask(
                context, transaction.transactional_id, request, coordinators=TransactionsTopic, may_repeat=True
            )
    except UNANSWERED as error:
        return added(transaction, coordinator_code(error))
    return response


def _fault(context: RequestContext, name: str, index: int) -> ErrorCode | None:
    topic = context.router.topic(name)
    if not context.may(Operation.WRITE, Resource.TOPIC, name) or (topic is not None and topic.internal):
        return ErrorCode.topic_authorization_failed
    return None if context.table.has_partition(name, index) else ErrorCode.unknown_topic_or_partition


@handles(AddOffsetsToTxnRequest, 0, 4)
async def add_offsets_to_txn(context: RequestContext, request: AddOffsetsToTxnRequest) -> AddOffsetsToTxnResponse:
    """AddOffsetsToTxn (key 25), versions 0-4: KIP-98. Announces that the transaction will commit offsets of a group.
    The ``__consumer_offsets`` partition that holds the group becomes part of the transaction. Clients that know KIP-890
    do not need this API."""
    try:
        number = group_partition(request.group_id, partition_count(context))
        transaction = AddPartitionsToTxnTransaction(
            transactional_id=request.transactional_id,
            producer_id=request.producer_id,
            producer_epoch=request.producer_epoch,
            topics=(AddPartitionsToTxnTopic(name=topic_name(GroupsTopic), partitions=(i32(number),)),),
        )
        asked = AddPartitionsToTxnRequest(transactions=(transaction,))
        with context.services.transaction_waits.measure(request, context.client.presence):
            response = await ask(
                context, request.transactional_id, asked, coordinators=TransactionsTopic, may_repeat=True
            )
        code = response.results_by_transaction[0].topic_results[0].results_by_partition[0].partition_error_code
    except UNANSWERED as error:
        code = coordinator_code(error)
    return AddOffsetsToTxnResponse(throttle_time=NO_THROTTLE, error_code=code)


@handles(EndTxnRequest, 0, 5)
async def end_txn(context: RequestContext, request: EndTxnRequest) -> EndTxnResponse:
    """EndTxn (key 26), versions 0-5: KIP-98, KIP-890 (v5: bumps the producer epoch and returns the new epoch).

    The response is sent once the transaction's outcome is durable. The markers are written to its partitions
    afterwards.
    """
    try:
        fresh_id = await context.services.broker.producer_ids.next_id() if request.producer_epoch >= LAST_EPOCH else -1
    except RetryError:
        refusal: EndTxnResponse = refused(request, ErrorCode.coordinator_not_available)
        return refusal
    response: EndTxnResponse = await ask_or_error(
        context,
        request.transactional_id,
        request,
        coordinators=TransactionsTopic,
        fresh_producer_id=fresh_id,
        may_repeat=True,
    )
    return response


@handles(DescribeTransactionsRequest, 0, 0)
async def describe_transactions(
    context: RequestContext, request: DescribeTransactionsRequest
) -> DescribeTransactionsResponse:
    """DescribeTransactions (key 65), version 0: KIP-664. Queries the coordinator of each transactional id."""
    asked = {name: DescribeTransactionsRequest(transactional_ids=(name,)) for name in request.transactional_ids}
    states: list[TransactionState] = [
        response.transaction_states[0] for response in await ask_each(context, asked, TransactionsTopic)
    ]
    return DescribeTransactionsResponse(
        throttle_time=NO_THROTTLE,
        transaction_states=tuple(
            [replace(one, transaction_start_time=start_time_for_client(one.transaction_start_time)) for one in states]
        ),
    )


@handles(ListTransactionsRequest, 0, 2)
async def list_transactions(context: RequestContext, request: ListTransactionsRequest) -> ListTransactionsResponse:
    """ListTransactions (key 66), versions 0-2: KIP-664, KIP-994 (duration filter), KIP-1152 (transactional id pattern).

    Clients query every broker and merge the responses. As in ListGroups, each broker therefore lists only its share of
    the ``__transaction_state`` partitions.

    As in Kafka, patterns use RE2 syntax and must match the whole id.
    """
    found: dict[str, ListedTransaction] = {}
    unknown: set[str] = set()
    code = ErrorCode.none
    try:
        is_wanted = client_pattern(request.transactional_id_pattern or ".*").fullmatch
    except InvalidError:
        return response_with(ListTransactionsResponse, ErrorCode.invalid_regular_expression)
    for response in await ask_all_coordinators(context, request, TransactionsTopic):
        code = response.error_code or code
        unknown.update(response.unknown_state_filters)
        count = partition_count(context, TransactionsTopic)
        for state in response.transaction_states:
            name = state.transactional_id
            if is_own(context, name, count) and is_wanted(name):
                found[name] = state
    return ListTransactionsResponse(
        throttle_time=NO_THROTTLE,
        error_code=code,
        unknown_state_filters=tuple(sorted(unknown)),
        transaction_states=tuple(found.values()),
    )


@handles(DescribeProducersRequest, 0, 0)
async def describe_producers(context: RequestContext, request: DescribeProducersRequest) -> DescribeProducersResponse:
    """DescribeProducers (key 61), version 0: KIP-664. Lists a partition's producers, and where their open transactions
    begin."""
    places = sorted({Place(topic.name, index) for topic in request.topics for index in topic.partition_indexes})
    by_leader = context.router.leaders_of(places)
    received = await gather(*(_producers(context, leader_id, own) for leader_id, own in by_leader))
    found: dict[tuple[str, int], Any] = {place: each for responses in received for place, each in responses.items()}
    asked = Counter((str(topic.name), int(index)) for topic in request.topics for index in topic.partition_indexes)
    for place, times in asked.items():
        if times > 1 and not found[place].error_code:  # it may have 100,000 producers, so encode it only once
            found[place] = written(PartitionResponse, found[place])
    return DescribeProducersResponse(
        throttle_time=NO_THROTTLE,
        topics=tuple(
            TopicResponse(
                name=topic.name, partitions=tuple(found[topic.name, index] for index in topic.partition_indexes)
            )
            for topic in request.topics
        ),
    )


async def _producers(
    context: RequestContext, leader_id: LeaderId | ErrorCode, places: list[Place]
) -> dict[tuple[str, int], PartitionResponse]:
    request = DescribeProducersRequest(
        topics=tuple(
            TopicRequest(name=topic_name(name), partition_indexes=tuple(map(i32, own)))
            for name, own in by_topic(places).items()
        )
    )
    response: DescribeProducersResponse = await _ask(context, leader_id, request)
    return {(topic.name, part.partition_index): part for topic in response.topics for part in topic.partitions}


async def _ask(context: RequestContext, leader_id: LeaderId | ErrorCode, request: Payload) -> Any:
    """Send a request to a leader and return its response, or an error response if the leader is unavailable."""
    if isinstance(leader_id, ErrorCode):
        return refused(request, leader_id)
    try:
        return await context.router.send(leader_id, request, timeout_s=_RESPONSE_S_MAX, late_check=context.late_check)
    except (StaleRouteError, RetryError) as error:
        return refused(request, unanswered_code(error))


@handles(WriteTxnMarkersRequest, 1, 2)
async def write_txn_markers(context: RequestContext, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse:
    """WriteTxnMarkers (key 27), versions 1-2: KIP-98, KIP-664, KIP-1228 (v2: whether the marker bumps the epoch).

    Admin clients use this handler to abort hanging transactions (``kafka-transactions.sh abort``). Coordinators do not
    use it. A marker for the audit log's topic is rejected with POLICY_VIOLATION. So is one for a linked topic, because
    only the source cluster ends that topic's transactions.
    """
    results = await gather(*(_write(context, writable) for writable in request.markers))
    return WriteTxnMarkersResponse(markers=tuple(results))


async def _write(context: RequestContext, writable: WritableTxnMarker) -> WritableTxnMarkerResult:
    marker = marker_of(writable)
    places = sorted(Place(topic.name, index) for topic in writable.topics for index in topic.partition_indexes)
    protected = {place for place in places if _rejects_markers(context.router.topic(place.topic))}
    by_leader = context.router.leaders_of(place for place in places if place not in protected)
    asked = (_ask(context, leader_id, markers_request(marker, own)) for leader_id, own in by_leader)
    codes = {place: code for response in await gather(*asked) for place, code in marker_codes(response)}
    codes |= dict.fromkeys(protected, ErrorCode.policy_violation)
    return WritableTxnMarkerResult(
        producer_id=writable.producer_id,
        topics=tuple(
            WritableTxnMarkerTopicResult(
                name=topic.name,
                partitions=tuple(
                    WritableTxnMarkerPartitionResult(partition_index=index, error_code=codes[Place(topic.name, index)])
                    for index in topic.partition_indexes
                ),
            )
            for topic in writable.topics
        ),
    )


def _rejects_markers(topic: TopicRoute | None) -> bool:
    return topic is not None and (LINK in topic.configs or topic.name == AUDIT_TOPIC)
