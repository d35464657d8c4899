"""Handles InitProducerId, AddPartitionsToTxn and DescribeTransactions.

One version of InitProducerId is reserved for requests between leaders. It asks the transaction coordinator to add a
partition or group to the producer's transaction in a link's source cluster.
"""

from kio.schema.errors import ErrorCode
from kio.static.protocol import Payload

from raylog.coordination.transactions.coordinator import ProducerWaited
from raylog.coordination.transactions.responses import initialised, refusal
from raylog.coordination.transactions.state import NO_PRODUCER
from raylog.leader.context import LeaderContext
from raylog.leader.handlers.coordinators import ask_coordinator, ask_coordinators, code_of, handles_internal
from raylog.leader.requests.call import Call
from raylog.leader.requests.registry import handles
from raylog.model.errors import InvalidError, RetryError, StaleRouteError
from raylog.protocol.internal.requests import SourceJoin, Verification, WaitReport
from raylog.protocol.internal.versions import JOIN_IN_SOURCE, Api
from raylog.protocol.kafka.transactions import (
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
    InitProducerIdResponse,
)
from raylog.protocol.values import NO_THROTTLE, i16, producer_id
from raylog.source.transactions import SourceRefusal


@handles_internal(Api.ADD_PARTITIONS_TO_TXN)
async def add_partitions_to_txn(leader: LeaderContext, call: Call) -> Payload:
    asked, verifier = call.request, leader.write.transaction_verifier
    if isinstance(asked, Verification) and await verifier.knows_other_topic(asked.body, asked.topic_ids):
        response: Payload = refusal(asked.body, ErrorCode.coordinator_load_in_progress)
        return response
    return await ask_coordinators(leader, call)


@handles_internal(Api.DESCRIBE_TRANSACTIONS)
async def describe_transactions(leader: LeaderContext, call: Call) -> Payload:
    """Describe transactions, or accept a gateway's report that a producer is waiting."""
    if not isinstance(call.request, WaitReport):
        return await ask_coordinators(leader, call)
    request: DescribeTransactionsRequest = call.request.body
    for name in request.transactional_ids:
        waited = ProducerWaited(
            transactional_id=name,
            producer_id=request.producer_id,
            producer_epoch=request.producer_epoch,
            waited_ms=request.waited_ms,
            window_ms=request.window_ms,
        )
        leader.coordinators.transactions.note_wait(call.request.client, waited)
    return DescribeTransactionsResponse(throttle_time=NO_THROTTLE, transaction_states=())


@handles(Api.INIT_PRODUCER_ID, JOIN_IN_SOURCE, 5)
async def init_producer_id(leader: LeaderContext, call: Call) -> Payload:
    if isinstance(call.request, SourceJoin):
        return await _join_in_source(leader, call.request)
    request, response = call.request.body, await ask_coordinator(leader, call)
    assert isinstance(response, InitProducerIdResponse)
    if response.error_code is ErrorCode.none and request.producer_id == NO_PRODUCER:
        await leader.links.coordinated.introduce(
            call.request.client, request.transactional_id, response.producer_id, response.producer_epoch
        )
    return response


async def _join_in_source(leader: LeaderContext, join: SourceJoin) -> InitProducerIdResponse:
    """Add a partition or group to a producer's transaction in a link's source cluster.

    The response carries the producer id and epoch to use in that cluster.
    """
    request = join.body
    try:
        producer = await leader.links.coordinated.join(
            join.client, request.transactional_id, request.producer_id, request.producer_epoch, join.asked
        )
    except SourceRefusal as refused:
        code = refused.code
    except (StaleRouteError, RetryError) as error:
        code = code_of(error)
    except InvalidError:
        code = ErrorCode.coordinator_not_available  # the link's status tells the operator what to fix
    else:
        return InitProducerIdResponse(
            throttle_time=NO_THROTTLE,
            error_code=ErrorCode.none,
            producer_id=producer_id(producer.producer_id),
            producer_epoch=i16(producer.producer_epoch),
        )
    leader.environment.metrics.error(Api.INIT_PRODUCER_ID, code.name)
    return initialised(error=code)
