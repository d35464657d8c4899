"""FindCoordinator (key 10), versions 0-6: KIP-98 (key types), KIP-699 (batching, from v4).

- Coordinators run in leader processes, and every gateway forwards group and transaction requests to the right leader.
  The response names the broker on that leader's node, or its partner in the client's zone. A client may keep using a
  former partner, so a change of partners does not disturb groups or transactions.
- While the leader is unavailable, the response is COORDINATOR_NOT_AVAILABLE. If only this gateway cannot reach the
  leader, the response names another broker.
- ``__transaction_state`` is created when a client first looks up a transaction coordinator.
"""

from typing import Final
from zlib import crc32

from kio.schema.errors import ErrorCode

from raylog.gateway.broker.cluster_view import broker_for
from raylog.gateway.context import RequestContext
from raylog.gateway.handlers.common.topic_creation import create_topics
from raylog.gateway.registry import handles
from raylog.model.routing import GroupsTopic, TransactionsTopic
from raylog.model.runtime.clock import yielding
from raylog.protocol.kafka.groups import Coordinator, FindCoordinatorRequest, FindCoordinatorResponse
from raylog.protocol.refusals import refusal
from raylog.protocol.values import NO_THROTTLE, broker_id, i32

_GROUP: Final = 0
_TRANSACTION: Final = 1
_TOPICS: Final[dict[int, str]] = {_GROUP: GroupsTopic, _TRANSACTION: TransactionsTopic}


@handles(FindCoordinatorRequest, 0, 6, left_out="Lookups of share coordinators, which clients never request.")
async def find_coordinator(context: RequestContext, request: FindCoordinatorRequest) -> FindCoordinatorResponse:
    # librdkafka sends InitProducerId on a dedicated coordinator connection, but Metadata on this one.
    context.client.has_producer_id |= request.key_type == _TRANSACTION
    zone = await context.client_zone()
    if request.key_type == _TRANSACTION and request.coordinator_keys and TransactionsTopic not in context.table.topics:
        await create_topics(context, [TransactionsTopic])
    keys = yielding(request.coordinator_keys, context.services.clock)
    found = [await _find(context, request.key_type, key, zone) async for key in keys]
    return FindCoordinatorResponse(throttle_time=NO_THROTTLE, coordinators=tuple(found))


async def _find(context: RequestContext, key_type: int, key: str, zone: str | None) -> Coordinator:
    coordinators = _TOPICS.get(key_type)
    if coordinators is None:
        return refusal(
            Coordinator, key, ErrorCode.invalid_request, f"The coordinator key type {key_type} is not supported."
        )
    error, leader_id = context.router.coordinator_leader(key, coordinators)
    if error is ErrorCode.none and not context.shown_routes.redirects_clients(leader_id):
        is_there = await context.router.is_reachable(leader_id)
        error = ErrorCode.none if is_there else ErrorCode.coordinator_not_available
    if error is not ErrorCode.none:
        return refusal(Coordinator, key, error, "The coordinator is starting.")
    near = broker_for(context.shown_routes, leader_id, zone, crc32(key.encode()), is_pinned=True)
    broker = near or context.shown_broker
    address = context.address_of(broker)
    return Coordinator(
        key=key,
        node_id=broker_id(broker.broker_id),
        host=address.host,
        port=i32(address.port),
        error_code=ErrorCode.none,
        error_message=None,
    )
