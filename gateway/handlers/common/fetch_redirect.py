"""Redirects a consumer to the zone in its ``client.rack`` if it fetches from a broker in another zone.

The fetch gets NOT_LEADER_OR_FOLLOWER, so the consumer refreshes its metadata, which then names brokers in its own zone.
``gateway.broker.connection_zone`` decides when to redirect.

The error has no leader hint (KIP-951), because clients ignore a hint unless the leader epoch has risen. A preferred
read replica (KIP-392) is no alternative: Java's consumer accepts only a listed replica, and returns to the leader when
its lease expires.

A load-balanced listener never redirects, because its clients see no other broker.
"""

from collections.abc import Awaitable
from dataclasses import replace
from functools import partial
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.gateway.broker.connection_zone import ConnectionZone
from raylog.gateway.context import RequestContext
from raylog.gateway.fetch.share_sessions import NEW
from raylog.gateway.fetch.subscription import Subscription
from raylog.gateway.registry import Api, Handler, Response
from raylog.protocol.fetch_codec import RawFetch
from raylog.protocol.kafka.share_groups import (
    SharedLeader,
    SharedPartition,
    ShareFetchableTopicResponse,
    ShareFetchRequest,
    ShareFetchResponse,
)
from raylog.protocol.refusals import response_with
from raylog.protocol.values import i16, i32, records

_MOVED: Final = ErrorCode.not_leader_or_follower


async def redirects_fetch(
    context: RequestContext, zone: ConnectionZone, request: RawFetch, subscription: Subscription
) -> bool:
    """Return whether to reject a Fetch. Also store the client's rack in ``zone``, and its topic if it has only one."""
    zone.note_rack(request.rack_id)
    zone.topic = next(iter(subscription.topics.values())).name if len(subscription.topics) == 1 else None
    return zone.take_redirect_turn() and not context.client.listener.is_load_balanced and await zone.is_routed_by_rack()


def with_share_redirect(api: Api, zone: ConnectionZone, request: ShareFetchRequest) -> Api:
    """Return the ``Api`` for a ShareFetch. Only a new session may be redirected, because it holds no records yet."""
    is_new = request.share_session_epoch == NEW
    return replace(api, handler=partial(_redirect_share, api.handler, zone)) if is_new else api


async def _redirect_share(
    fetch: Handler, zone: ConnectionZone, context: RequestContext, request: ShareFetchRequest
) -> Response:
    if context.client.listener.is_load_balanced or not await zone.take_share_redirect_turn():
        return await _served(fetch, context, request)
    topics = tuple(
        ShareFetchableTopicResponse(
            topic_id=topic.topic_id, partitions=tuple(_moved_partition(one.partition_index) for one in topic.partitions)
        )
        for topic in request.topics
    )
    return response_with(ShareFetchResponse, ErrorCode.none, responses=topics)


def _moved_partition(index: int) -> SharedPartition:
    return SharedPartition(
        partition_index=i32(index),
        error_code=_MOVED,
        acknowledge_error_code=i16(ErrorCode.none.value),
        current_leader=SharedLeader(leader_id=i32(-1), leader_epoch=i32(-1)),
        records=records(b""),
        acquired_records=(),
    )


async def _served(fetch: Handler, context: RequestContext, request: object) -> Response:
    response = fetch(context, request)
    return await response if isinstance(response, Awaitable) else response
