"""Sends Fetch requests to leader processes, and decodes the read plans in their responses.

Leaders in other zones are asked for read plans instead of records (``raylog.protocol.internal.reads``).
"""

import asyncio
from functools import partial
from typing import Final
from uuid import UUID

from kio.schema.errors import ErrorCode

from raylog.gateway.fetch.answers import PartitionResponse, PlannedResponse, failed_partition
from raylog.gateway.fetch.context import FetchContext
from raylog.gateway.fetch.feed_sources import RESPONSE_GRACE_S
from raylog.gateway.fetch.subscribed import Subscribed
from raylog.gateway.leaders.router import unanswered_code
from raylog.model.errors import CorruptError, RetryError, StaleRouteError
from raylog.model.ids import LeaderId
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.logs import fields
from raylog.protocol.fetch_codec import (
    TOPIC_IDS_SINCE,
    FetchCodec,
    PartitionKey,
    PartitionResult,
    RawFetch,
    fetch_codec,
)
from raylog.protocol.gather import RecordsParts
from raylog.protocol.internal.reads import FAR_FETCH_IDS, FarFetch
from raylog.protocol.internal.versions import FETCH_BY_ID, FETCH_BY_NAME
from raylog.storage.reads.read_plan import ReadPlan, decode_read_plan, is_read_plan

_BY_NAME: Final = fetch_codec(FETCH_BY_NAME)
_BY_ID: Final = fetch_codec(FETCH_BY_ID)


def leader_codec(context: FetchContext) -> FetchCodec:
    """Return the codec for requests to leaders, which identifies topics as the client does."""
    return _BY_ID if context.version >= TOPIC_IDS_SINCE else _BY_NAME


def send(
    context: FetchContext, leader_id: LeaderId, request: RawFetch, timeout_s: float = RESPONSE_GRACE_S
) -> asyncio.Future[Buffer]:
    """Send a request that does not wait. Raises StaleRouteError, and the future may also fail with RetryError."""
    client_id = "" if context.client_id in FAR_FETCH_IDS else context.client_id
    if context.services.feeds.sources.is_far(leader_id):
        client_id = FarFetch.PLANS
    encode = partial(leader_codec(context).encode_request, request, client_id)
    return context.router.send_fetch(leader_id, encode, timeout_s=timeout_s, may_repeat=True)


def with_plan(context: FetchContext, entry: Subscribed, result: PartitionResult) -> PartitionResponse:
    """Decode and cache the read plan in a leader's result. A result without one is returned unchanged."""
    plans, records = context.services.plan_cache, result.records
    if isinstance(records, RecordsParts) or not is_read_plan(records):
        if len(records) or result.has_error:
            plans.forget(context.reader, entry)
        sources, route = context.services.feeds.sources, entry.topic.route
        if len(records) and route is not None and sources.is_far(entry.leader_id):
            sources.count_crossing(route, context.client_id, len(records))
        return result
    try:
        planned = PlannedResponse(result.with_records(b""), ReadPlan(decode_read_plan(records)))
    except CorruptError as error:
        return unreadable(context, entry.position.key, error)
    plans.keep(context.reader, entry, planned, context.read_committed, context.bytes_max)
    return planned


async def fetch_again(context: FetchContext, entry: Subscribed) -> PartitionResponse:
    """Fetch one partition outside its subscription, for example because data in its read plan no longer exists.

    The timeout is short, because the fetch's other partitions are waiting.
    """
    codec, position = leader_codec(context), entry.position
    request = RawFetch(0, 0, max(1, context.bytes_max), read_committed=context.read_committed)
    request.topics = codec.encode_topics([position])
    try:
        frame = await send(context, entry.leader_id, request, context.router.straggler_s_max)
    except (StaleRouteError, RetryError) as error:
        return failed_partition(position.partition, unanswered_code(error))
    result = codec.decode_response(frame).get(position.key)
    if result is None:
        return failed_partition(position.partition, ErrorCode.not_leader_or_follower)
    entry.note(result, context.services.clock.monotonic())
    return with_plan(context, entry, result)


def unreadable(context: FetchContext, key: PartitionKey, error: Exception) -> PartitionResult:
    """Log why a partition's records cannot be read, and return KAFKA_STORAGE_ERROR for the partition."""
    topic, partition = key
    context.services.log.warning(
        "records could not be read from the bucket",
        extra=fields(
            topic=UUID(int=topic) if isinstance(topic, int) else topic,
            partition=partition,
            client_id=context.client_id,
            correlation_id=context.head.correlation_id,
            error=error,
        ),
    )
    return failed_partition(partition, ErrorCode.kafka_storage_error)
