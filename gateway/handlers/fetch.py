"""Fetch (key 1), versions 4-18: KIP-74 (limits), KIP-98 (isolation levels), KIP-516 (topic ids, v13).

A fetch takes the first of four routes that applies:

1. ``_forward_repeated_fetch`` forwards a repeat of the connection's last fetch to the same leader process, without
   decoding it (``raylog.gateway.fetch.repeated_fetch``).
2. ``_serve_from_page_cache`` responds synchronously if cached read plans point only to records in the page cache.
3. ``_fetch_with_cached_plans`` uses the cached read plans if they reach ``min_bytes``, and queries leaders only for the
   remaining partitions.
4. ``_fetch_from_leaders`` queries the leaders. A request for a single leader in the gateway's zone is forwarded
   unchanged, and its response is relayed without decoding unless it contains read plans.

Routes 3 and 4 run in ``_serve_under_lock``, which then reads the records of any read plans. Rules:

- Every response has session id 0, which tells the client to send full fetches, as KIP-227 allows. Gateways keep no
  fetch sessions, and the next request may reach another gateway. An incremental fetch gets FETCH_SESSION_ID_NOT_FOUND.
- A connection runs one fetch at a time, and only while its client reads its responses. If other clients' unread
  responses have exhausted the memory budget, the fetch gets a small response (``answer_bytes_max``, or one batch). This
  bounds fetch memory without making any client wait for slow readers.
"""

import asyncio
from collections.abc import Coroutine
from dataclasses import replace
from typing import Any

from kio.schema.errors import ErrorCode

from raylog.gateway.context import Client, RequestContext
from raylog.gateway.fetch.answers import FetchParts, PartitionResponses, inline_bytes, request_order, response_bytes
from raylog.gateway.fetch.context import FetchContext
from raylog.gateway.fetch.fetching import (
    build_response,
    decode_partitions,
    error_responses,
    fetch_without_waiting,
    gather_responses,
    has_plans,
    pass_through,
    sort_by_leader,
)
from raylog.gateway.fetch.plan_cache import has_backlog
from raylog.gateway.fetch.planned_reads import fill_from_page_cache, fill_in
from raylog.gateway.fetch.repeated_fetch import RepeatedFetch
from raylog.gateway.registry import handles
from raylog.model.errors import RetryError, StaleRouteError
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.far_fetch import FAR_FETCH_IDS
from raylog.protocol.kafka.records import FetchRequest, FetchResponse
from raylog.protocol.values import i32, to_ms
from raylog.protocol.wire import read_request


def _error_response(context: RequestContext, error: RetryError | StaleRouteError) -> FetchResponse:
    """Build the error response for a fetch that was forwarded undecoded to a leader that did not respond."""
    request: FetchRequest = read_request(context.frame, context.head)
    return build_response(context.head.api_version, request, error_responses(request_order(request), error))


def _refetch_if_needed(context: RequestContext, frame: Buffer) -> Coroutine[Any, Any, FetchResponse | Buffer] | None:
    """Check a leader's response to a fetch that was forwarded undecoded. Return None if it can go to the client as is.

    Otherwise return a coroutine that redoes the fetch. This is needed if the response contains read plans, or is too
    large for the gateway's memory budget.
    """
    fetch_context = context.for_fetch()
    if not has_plans(frame) and _fits_in_memory(fetch_context, frame):
        return None
    context.client.last_fetch.forget()
    return _serve_under_lock(context.client, fetch_context, read_request(context.frame, context.head))


@handles(
    FetchRequest,
    4,
    18,
    failed=_error_response,
    retry=_refetch_if_needed,
    left_out="Incremental fetch sessions (KIP-227), so every response has session id 0. Fetches by follower replicas.",
)
def fetch(
    context: RequestContext, request: FetchRequest | RepeatedFetch
) -> FetchResponse | asyncio.Future[Buffer] | Coroutine[Any, Any, FetchResponse | Buffer]:
    client = context.client
    fetch_context = context.for_fetch()
    if isinstance(request, RepeatedFetch):
        passed = _forward_repeated_fetch(client, fetch_context, request)
        if passed is not None:
            return passed
    asked: FetchRequest = read_request(context.frame, context.head) if isinstance(request, RepeatedFetch) else request
    client.is_consumer = True  # a connection's first fetch is never a repeat, so it always gets here
    if asked.session_epoch > 0:
        return build_response(context.head.api_version, asked, {}, ErrorCode.fetch_session_id_not_found)
    return _serve_from_page_cache(client, fetch_context, asked) or _serve_under_lock(client, fetch_context, asked)


def _forward_repeated_fetch(
    client: Client, context: FetchContext, fetch: RepeatedFetch
) -> asyncio.Future[Buffer] | None:
    """Forward a repeated Fetch without decoding it. It asks for the same partitions as the connection's previous Fetch,
    so it goes to the same leader.

    Return a future of the response frame, or None if the fetch must take the normal path. That happens if another fetch
    is running on the connection, the client reads too slowly, memory is exhausted, or ``max_bytes`` must be reduced.
    """
    if fetch.max_bytes > context.bytes_max or not client.is_writable or context.is_memory_exhausted:
        return None
    lock = client.fetch_lock
    if not _try_acquire(lock):
        return None
    try:
        response = pass_through(context, fetch.leader_id, fetch.max_wait_ms)
    except BaseException:
        lock.release()
        raise
    response.add_done_callback(lambda _: lock.release())
    return response


def _try_acquire(lock: asyncio.Lock) -> bool:
    """Acquire the lock without waiting. Return False if another task holds it or is waiting for it."""
    taking = lock.acquire()
    try:
        taking.send(None)
    except StopIteration:
        return True
    taking.close()
    return False


def _serve_from_page_cache(client: Client, context: FetchContext, request: FetchRequest) -> FetchResponse | None:
    """Build the response synchronously from cached read plans and the page cache, or return None if that is impossible.

    This applies to nearly every fetch of a consumer that is catching up from local files, and shortens that consumer's
    wait. On success, this also arranges to build the response to the consumer's next fetch in advance.
    """
    services = context.services
    if not services.block_cache.has_files or client.fetch_lock.locked() or not client.is_writable:
        return None
    if context.is_memory_exhausted:
        return None
    ready = client.next_fetch.take(context, request)
    if ready is not None:
        return build_response(context.head.api_version, request, ready)
    if services.plan_cache.is_empty:
        return None
    known, others = services.plan_cache.find(context.reader, request, sort_by_leader(context, request))
    if others.by_leader or not _reaches_min_bytes(request, known):
        return None
    filled = fill_from_page_cache(context, request, {**known, **others.refused})
    if filled is None:
        return None
    client.next_fetch.follow(context, request, filled.ends)
    return build_response(context.head.api_version, request, filled.responses)


async def _serve_under_lock(client: Client, context: FetchContext, request: FetchRequest) -> FetchResponse | Buffer:
    """Serve a Fetch on the general path, which may wait for leaders and read records from the bucket.

    It starts only after the connection's earlier fetches have finished.
    """
    async with client.fetch_lock:
        request, responses = await _fetch_within_budget(client, context, request)
        if not isinstance(responses, dict):
            return responses
        filled = await fill_in(context, request, responses)
        client.next_fetch.follow(context, request, filled.ends)
        return build_response(context.head.api_version, request, filled.responses)


async def _fetch_within_budget(
    client: Client, context: FetchContext, request: FetchRequest
) -> tuple[FetchRequest, PartitionResponses | Buffer]:
    """Get a Fetch's records or read plans, within the gateway's memory budget for responses.

    First wait until the client has read enough of its earlier responses. If the budget is exhausted, reduce the
    request's ``max_bytes``. Return that request, and either per-partition responses or one leader's frame to relay
    unchanged.

    Slow clients may exhaust the budget while the fetch is in flight. A large response is then dropped and a small one
    requested. Otherwise any number of clients could request large responses and keep them in memory by never reading.
    """
    small_bytes = context.services.limits.answer_bytes_max
    while True:
        await client.ready_for_records()
        if context.is_memory_exhausted:
            request = replace(request, max_bytes=i32(min(request.max_bytes, small_bytes)))
            return request, await gather_responses(context, request, sort_by_leader(context, request))
        responses = await _fetch_with_cached_plans(context, request)
        if _fits_in_memory(context, responses):
            return request, responses
        del responses


async def _fetch_with_cached_plans(context: FetchContext, request: FetchRequest) -> PartitionResponses | Buffer:
    """Get the records or read plan for each partition of a Fetch, using the consumer's cached read plans if possible.

    If those cover ``min_bytes``, only the other partitions are fetched from their leaders, without waiting for new
    records. Otherwise the whole fetch goes to the leaders. Any new read plans are cached.
    """
    parts = sort_by_leader(context, request)
    plans = context.services.plan_cache
    known, others = plans.find(context.reader, request, parts)
    if not _reaches_min_bytes(request, known):
        responses = await _fetch_from_leaders(context, request, parts)
        if isinstance(responses, dict) and has_backlog(request, responses, context.bytes_max):
            plans.keep(context.reader, request, parts, responses)
        return responses
    if others.by_leader:
        received = await fetch_without_waiting(context, request, others)
        plans.keep(context.reader, request, others, received)
        known.update(received)
    return known | others.refused


async def _fetch_from_leaders(
    context: FetchContext, request: FetchRequest, parts: FetchParts
) -> PartitionResponses | Buffer:
    """Forward the fetch unchanged if one leader in this zone can serve it, or else split it among its leaders.

    If the fetch was forwarded and its response has no read plans, return the raw response frame. Also remember that
    fetch, so that repeats of it need not be decoded. In all other cases, return per-partition responses.
    """
    is_within_limit = request.max_bytes <= context.bytes_max
    if len(parts.by_leader) != 1 or parts.refused or not is_within_limit:
        return await gather_responses(context, request, parts)
    ((leader_id, pairs),) = parts.by_leader.items()
    if context.services.is_far(leader_id) or context.client_id in FAR_FETCH_IDS:
        return await gather_responses(context, request, parts)
    try:
        frame = await pass_through(context, leader_id, to_ms(request.max_wait))
    except (StaleRouteError, RetryError) as error:
        return dict(error_responses(pairs, error))
    if not has_plans(frame):
        context.client.last_fetch.remember(
            context.frame, context.head, request, leader_id=leader_id, routes=context.services.leaders.routes.index
        )
        return frame
    return decode_partitions(context, frame)


def _reaches_min_bytes(request: FetchRequest, known: PartitionResponses) -> bool:
    """Return whether a consumer's cached read plans (``known``) cover the Fetch's ``min_bytes``, and at least one
    byte."""
    return bool(sum(map(response_bytes, known.values())) >= max(1, request.min_bytes))


def _fits_in_memory(context: FetchContext, responses: PartitionResponses | Buffer) -> bool:
    """Return whether these responses may be buffered for the client: they are small, or memory is available."""
    size_bytes = inline_bytes(responses) if isinstance(responses, dict) else len(responses)
    return size_bytes <= context.services.limits.answer_bytes_max or not context.is_memory_exhausted
