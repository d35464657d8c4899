"""Takes a client's Fetch through the steps that ``raylog.gateway.fetch`` lists.

A connection runs one fetch at a time (``gateway.clients.offset_order``), and only while its client reads its responses.
If other clients' unread responses have exhausted the memory budget, the fetch gets a small response
(``answer_bytes_max``, or one batch). This bounds fetch memory without making any client wait for slow readers.
"""

from collections.abc import Hashable, Iterator

from kio.schema.errors import ErrorCode

from raylog.gateway.context import RequestContext
from raylog.gateway.fetch.answers import PartitionResponse, failed_partition, inline_bytes
from raylog.gateway.fetch.context import FetchContext
from raylog.gateway.fetch.planned_reads import fill_in
from raylog.gateway.fetch.responses import FetchOutcome
from raylog.gateway.fetch.sessions import FetchSession
from raylog.gateway.fetch.sparse_records import close_gaps, may_be_link
from raylog.gateway.fetch.subscribed import Subscribed
from raylog.gateway.fetch.subscription import Subscription
from raylog.gateway.handlers.common.fetch_redirect import redirects_fetch
from raylog.gateway.outages import CLUSTER_ERRORS
from raylog.gateway.redirects.consumers import expects_one_broker
from raylog.model.acls import Operation, Resource
from raylog.protocol.fetch_codec import NO_SESSION, PartitionResult, RawFetch


async def serve_fetch(context: RequestContext, request: RawFetch) -> FetchOutcome:
    client = context.client
    client.is_consumer = True
    if not client.is_writable:
        await client.ready_for_records()
    fetch_context = context.for_fetch(request.max_bytes, read_committed=request.read_committed)
    session = client.fetch_sessions.begin(fetch_context, request)
    if not isinstance(session, FetchSession):
        return FetchOutcome(context.head, NO_SESSION, session)
    try:
        return await _serve(context, fetch_context, request, session)
    finally:
        if not session.subscription.is_kept:
            client.fetch_sessions.end(session)


async def _serve(
    context: RequestContext, fetch_context: FetchContext, request: RawFetch, session: FetchSession
) -> FetchOutcome:
    subscription = session.subscription
    await subscription.update(fetch_context, request, lambda name: context.may(Operation.READ, Resource.TOPIC, name))
    if not request.is_full and not subscription.is_kept:
        return FetchOutcome(context.head, NO_SESSION, ErrorCode.fetch_session_id_not_found)
    if not request.is_full and not subscription.topics:
        subscription.is_kept = False
    if not context.client.admit_fetch(context.position):
        return _throttled(context, request, session)
    if context.client.zone is not None and await redirects_fetch(context, context.client.zone, request, subscription):
        responses = subscription.refuse_all(ErrorCode.not_leader_or_follower)
        redirected = set(responses)
    else:
        responses = await _collect_within_budget(fetch_context, request, subscription)
        redirected = set()
        if context.client.redirector.must_check_fetch:
            for stray in await context.client.redirector.check_fetch(context.client_id, subscription):
                redirected.add(stray)
                responses[stray] = failed_partition(stray.position.partition, ErrorCode.not_leader_or_follower)
    filled = await fill_in(fetch_context, responses) if responses else {}
    results = {entry: filled[entry.position.key] for entry in responses}
    is_sparse = any(result.is_sparse for result in results.values())
    if is_sparse and not may_be_link(context.client.api_versions_version, fetch_context.version):
        await close_gaps(fetch_context, results)
    if results and not context.client.admit_records(context.position, _record_bytes(results)):
        return _throttled(context, request, session)
    # This follows the reads, because a partition's broker may change during them.
    if results and expects_one_broker(context.head, request, context.client.software[0]):
        for stray in context.client.redirector.check_records(results, request.max_wait_ms):
            redirected.add(stray)
            subscription.end_turns({stray: results[stray]})  # its records have used up a part of max_bytes
            if not request.is_full:
                subscription.rotate(stray)
            results[stray] = failed_partition(stray.position.partition, ErrorCode.not_leader_or_follower)
    _report_outcomes(fetch_context, subscription, results, redirected)
    if results and not context.client.listener.is_load_balanced:
        for entry, result in results.items():
            if size_bytes := len(result.records):
                context.services.leaders.work.add(entry.topic.name, result.index, size_bytes)
    for topic in {entry.topic: None for entry in results if entry.topic.is_denied}:
        context.services.audit.denied(context, Resource.TOPIC, topic.name)
    outcome = FetchOutcome(context.head, session.session_id if subscription.is_kept else NO_SESSION)
    if request.is_full:
        await outcome.add_all(subscription, results, context.services.clock)
    else:
        outcome.add_changes(subscription, results)
    return outcome


def _throttled(context: RequestContext, request: RawFetch, session: FetchSession) -> FetchOutcome:
    """Return a response without partitions. As in Kafka, it continues a session, but begins none."""
    subscription = session.subscription
    if request.is_full:
        subscription.is_kept = False
    return FetchOutcome(context.head, session.session_id if subscription.is_kept else NO_SESSION)


def _record_bytes(results: dict[Subscribed, PartitionResult]) -> Iterator[int]:
    return (len(result.records) for result in results.values())


def _report_outcomes(
    context: FetchContext,
    subscription: Subscription,
    results: dict[Subscribed, PartitionResult],
    redirected: set[Subscribed],
) -> None:
    """Tell ``gateway.outages`` which positions could be read. A quiet partition has no result."""
    outages = context.services.outages
    for entry, result in results.items():
        if result.has_error and result.error_code in CLUSTER_ERRORS and entry not in redirected:
            outages.failed(_subject(entry), context.services.clock.monotonic())
        elif outages.failing and len(result.records):
            outages.succeeded(_subject(entry))
    if outages.failing:
        for entry in subscription.changed:
            if entry not in results:
                outages.succeeded(_subject(entry))


def _subject(entry: Subscribed) -> Hashable:
    """Include the offset, because a partition's newest records may be readable while those in the bucket are not."""
    return entry.position.key, entry.position.fetch_offset


async def _collect_within_budget(
    context: FetchContext, request: RawFetch, subscription: Subscription
) -> dict[Subscribed, PartitionResponse]:
    """Get a fetch's records or read plans, within the gateway's memory budget for responses.

    Slow clients may exhaust the budget while the fetch is in flight. A large response is then dropped and a small one
    requested. Otherwise any number of clients could request large responses and keep them in memory by never reading.
    """
    small_bytes = context.services.limits.answer_bytes_max
    was_exhausted = context.is_memory_exhausted
    if not was_exhausted:
        responses = await subscription.collect(request)
        if not context.is_memory_exhausted or sum(map(inline_bytes, responses.values())) <= small_bytes:
            return responses
        responses.clear()
    context.bytes_max = min(context.bytes_max, small_bytes)
    return await subscription.collect(request)
