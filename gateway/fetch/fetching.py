"""Serves a Fetch that spans several leader processes: queries them concurrently and merges their responses.

No single leader can tell when ``min_bytes`` is reached, so the gateway first queries every leader without waiting. If
the total is too small, it divides the missing bytes equally and asks each leader to respond once it has its share. Such
a wait request has ``max_bytes`` 0, a Raylog convention, and its response has no records. The first response wakes the
fetch, which gets that leader's records and reuses the earlier responses of the other leaders. Whenever the leaders
together have the missing bytes, at least one has its share, so the fetch never misses a wake-up.

Leaders in other zones are asked for read plans instead of records (``raylog.protocol.far_fetch``). If a fetch has
such leaders and ``min_bytes`` 1, the usual case, it uses one long poll to each of its leaders instead
(``raylog.gateway.fetch.standing_polls``).
"""

import asyncio
from collections import deque
from collections.abc import Collection, Coroutine, Iterable, Mapping
from functools import partial
from typing import Any, Final
from uuid import UUID

from kio.schema.errors import ErrorCode

from raylog.gateway.fetch.answers import (
    FetchParts,
    Pair,
    Pairs,
    PartitionResponse,
    PartitionResponses,
    PartitionResults,
    PlannedResponse,
    end_offset,
    has_records_or_error,
    inline_bytes,
    request_order,
    response_bytes,
    topic_key,
)
from raylog.gateway.fetch.context import FetchContext
from raylog.gateway.fetch.standing_polls import WAIT_MS_MIN, Asked, Poll
from raylog.gateway.leaders.leader_channel import Lane
from raylog.gateway.leaders.router import ask_together, unanswered_code
from raylog.model.crossings import Cause
from raylog.model.errors import CorruptError, RetryError, StaleRouteError
from raylog.model.features import ZONE_PATHS_SINCE
from raylog.model.ids import LeaderId
from raylog.model.routing import TopicRoute
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.logs import fields
from raylog.model.runtime.tasks import discard_result
from raylog.protocol.batch import headers
from raylog.protocol.far_fetch import FAR_FETCH_IDS, FarFetch
from raylog.protocol.fetch_codec import PartitionKey, PartitionResult, TopicKey, fetch_codec
from raylog.protocol.gather import RecordsParts
from raylog.protocol.internal import PLAN_BIT
from raylog.protocol.kafka.records import (
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    PartitionData,
)
from raylog.protocol.values import NO_THROTTLE, to_ms
from raylog.protocol.wire import response_correlation_id, with_correlation_id
from raylog.storage.read_plan import ReadPlan, decode_read_plan, is_read_plan

_NO_ERROR: Final = ErrorCode.none
_RESPONSE_GRACE_S: Final = 30.0
"""How long a leader may take to respond, in addition to the request's ``max_wait``."""


def sort_by_leader(context: FetchContext, request: FetchRequest) -> FetchParts:
    parts = FetchParts()
    for topic in request.topics:
        route = context.router.find(topic.topic, topic.topic_id)
        for partition in topic.partitions:
            error, leader_id = leader_of(context, topic, route, partition)
            if error is _NO_ERROR:
                parts.by_leader.setdefault(leader_id, []).append((topic, partition))
            else:
                parts.refused[topic_key(topic), partition.partition] = failed_partition(partition.partition, error)
    return parts


def leader_of(
    context: FetchContext, topic: FetchTopic, route: TopicRoute | None, partition: FetchPartition
) -> tuple[ErrorCode, LeaderId]:
    """Return ``ErrorCode.none`` and the partition's leader, or the error for the client if there is no leader."""
    if route is not None:
        return context.services.leaders.routes.index.leader_of(route, partition.partition)
    code = ErrorCode.unknown_topic_id if topic.topic is None else ErrorCode.unknown_topic_or_partition
    return code, LeaderId(-1)


def pass_through(context: FetchContext, leader_id: LeaderId, max_wait_ms: int) -> asyncio.Future[Buffer]:
    """Forward the client's Fetch to a leader unchanged.

    The future resolves to the leader's response frame, or fails with StaleRouteError or RetryError.
    """
    timeout_s = max_wait_ms / 1000 + _RESPONSE_GRACE_S
    encode = partial(with_correlation_id, context.frame, request=True)
    return context.router.send_fetch(leader_id, encode, timeout_s=timeout_s)


def has_plans(response: Buffer) -> bool:
    return bool(response_correlation_id(response) & PLAN_BIT)


async def gather_responses(context: FetchContext, request: FetchRequest, parts: FetchParts) -> PartitionResponses:
    """Send a Fetch to the leaders of its partitions, and return each partition's records, read plan or error.

    Wait until the data totals ``min_bytes`` or ``max_wait`` expires. An error ends the wait immediately, and so does a
    read plan that shows a larger backlog than one fetch can return.
    """
    clock = context.services.clock
    deadline = clock.monotonic() + to_ms(request.max_wait) / 1000
    # As in Kafka, cap min_bytes at the response limit, or the fetch would wait for bytes that it can never return.
    wanted = min(request.min_bytes, request.max_bytes, context.bytes_max)
    if not parts.refused and any(context.services.is_far(leader_id) for leader_id in parts.by_leader):
        if len(parts.by_leader) == 1:
            return await _ask_only_leader(context, request, parts)
        if wanted == 1 and to_ms(request.max_wait) >= WAIT_MS_MIN:
            return await _PolledFetch(context, request, parts).gather(deadline)
    before: dict[LeaderId, int] = {}
    by_leader: dict[LeaderId, PartitionResponses] = {}
    asked: Collection[LeaderId] = parts.by_leader
    is_last = False
    while True:
        by_leader |= await _ask_each(context, request, parts, asked)
        responses: PartitionResponses = dict(parts.refused)
        for received in by_leader.values():
            responses.update(received)
        left_s = deadline - clock.monotonic()
        if is_last or left_s <= 0 or not responses or sum(map(response_bytes, responses.values())) >= wanted:
            return responses
        if _must_respond_now(request, responses):
            return responses
        available = {
            leader_id: _available_bytes(request, parts.by_leader[leader_id], received)
            for leader_id, received in by_leader.items()
        }
        lacking = wanted - sum(available.values())
        if lacking <= 0 or available == before:
            return responses  # enough bytes exist, or a wake-up brought nothing new: waiting again would not help
        before = available
        woken_by = await _wait_for_more(context, request, parts, available, lacking, left_s)
        is_last = not woken_by
        asked = woken_by or parts.by_leader


def _must_respond_now(request: FetchRequest, responses: PartitionResponses) -> bool:
    """Return whether the fetch should stop waiting for ``min_bytes``.

    It should if a partition has an error, or if a read plan shows a larger backlog than one fetch can return.
    """
    for topic, partition in request_order(request):
        response = responses.get((topic_key(topic), partition.partition))
        if isinstance(response, PlannedResponse):
            plan = response.plan
            if plan.end_offset < end_offset(response.response, request) or len(plan) > partition.partition_max_bytes:
                return True
        elif response is not None and response.has_error:
            return True
    return False


async def _ask_only_leader(context: FetchContext, request: FetchRequest, parts: FetchParts) -> PartitionResponses:
    """Send the fetch to the one leader of all its partitions, and let that leader wait for ``min_bytes``."""
    ((leader_id, pairs),) = parts.by_leader.items()
    return await ask(
        context,
        request,
        leader_id,
        pairs,
        max_wait_ms=to_ms(request.max_wait),
        min_bytes=request.min_bytes,
        max_bytes=_share_bytes(context, request, parts),
    )


class _PolledFetch:
    """Serves a fetch with ``min_bytes`` 1 that spans several leaders, through long polls that stay open for the
    consumer's next fetch."""

    def __init__(self, context: FetchContext, request: FetchRequest, parts: FetchParts) -> None:
        self._context = context
        self._request = request
        self._parts = parts
        self._share_bytes = _share_bytes(context, request, parts)
        self._polls = context.services.polls
        self._states = {leader_id: self._polls.state(context.reader, leader_id) for leader_id in parts.by_leader}
        self._asked = {
            leader_id: Asked(pairs, request, max_bytes=self._share_bytes)
            for leader_id, pairs in parts.by_leader.items()
        }
        self._responses: PartitionResponses = {}
        self._has_news = False

    async def gather(self, deadline: float) -> PartitionResponses:
        """Wait until any leader has records or an error, renewing the polls as they expire.

        To avoid a busy loop, also stop if a leader returns an empty response early. It does so when, for example, it
        has too many waiting fetches.
        """
        await self._ask_first()
        while not self._has_news and (left_s := deadline - self._context.services.clock.monotonic()) > 0:
            polls = {leader_id: self._start(leader_id) for leader_id in self._states}
            responses = [poll.response for poll in polls.values()]
            await asyncio.wait(responses, timeout=left_s, return_when=asyncio.FIRST_COMPLETED)
            finished = self._take_finished(polls)
            if not finished or not all(self._polls.has_waited(poll) for poll in finished):
                break
        return self._responses

    async def _ask_first(self) -> None:
        """Collect a Fetch response from every leader, without waiting for new records.

        Use a leader's cached response if that is still valid. If it has no records, also start a long poll, so that
        later fetches learn about new ones.
        """
        polls: dict[LeaderId, Poll] = {}
        unknown: list[LeaderId] = []
        for leader_id, state in self._states.items():
            known = self._polls.known(state, self._asked[leader_id])
            if known is None:
                unknown.append(leader_id)
            elif not self._add(known):
                polls[leader_id] = self._start(leader_id)
        if unknown:
            has_others = len(unknown) < len(self._states)
            received = await _ask_each(self._context, self._request, self._parts, unknown, has_others=has_others)
            for leader_id, responses in received.items():
                self._polls.note(self._states[leader_id], self._asked[leader_id], responses)
                self._add(responses)
        self._take_finished(polls)

    def _add(self, responses: PartitionResponses) -> bool:
        """Store a leader's responses, and return whether they have records or an error."""
        self._responses.update(responses)
        has_news = any(has_records_or_error(response) for response in responses.values())
        self._has_news = self._has_news or has_news
        return has_news

    def _start(self, leader_id: LeaderId) -> Poll:
        return self._polls.start(self._states[leader_id], self._asked[leader_id], partial(self._poll, leader_id))

    def _poll(self, leader_id: LeaderId, wait_ms: int) -> Coroutine[Any, Any, PartitionResponses]:
        pairs = self._parts.by_leader[leader_id]
        return ask(
            self._context,
            self._request,
            leader_id,
            pairs,
            max_wait_ms=wait_ms,
            min_bytes=1,
            max_bytes=self._share_bytes,
        )

    def _take_finished(self, polls: dict[LeaderId, Poll]) -> list[Poll]:
        finished = {leader_id: poll for leader_id, poll in polls.items() if poll.response.done()}
        for leader_id, poll in finished.items():
            self._add(self._polls.take(self._states[leader_id], poll))
        return list(finished.values())


def decode_partitions(context: FetchContext, frame: Buffer) -> PartitionResponses:
    """Decode a leader's Fetch response, including its read plans, into per-partition responses."""
    results = fetch_codec(context.head.api_version).decode_response(frame)
    return {key: _with_plan(context, key, result) for key, result in results.items()}


def _with_plan(context: FetchContext, key: PartitionKey, result: PartitionResult) -> PartitionResponse:
    records = result.records
    if isinstance(records, RecordsParts) or not is_read_plan(records):
        return result
    try:
        return PlannedResponse(result.with_records(b""), ReadPlan(decode_read_plan(records)))
    except CorruptError as error:
        return unreadable(context, key, error)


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


async def ask(
    context: FetchContext,
    request: FetchRequest,
    leader_id: LeaderId,
    pairs: Pairs,
    *,
    max_wait_ms: int,
    min_bytes: int,
    max_bytes: int,
    grace_s: float = _RESPONSE_GRACE_S,
) -> PartitionResponses:
    """Fetch partitions from one leader. StaleRouteError and RetryError become an error code for every partition."""
    is_far = context.services.is_far(leader_id)
    encode = partial(
        fetch_codec(context.head.api_version).encode_request,
        pairs,
        client_id=_client_id_for_leader(context, is_far=is_far),
        max_wait_ms=max_wait_ms,
        min_bytes=min_bytes,
        max_bytes=max_bytes,
        isolation_level=request.isolation_level,
    )
    try:
        frame = await context.router.send_fetch(leader_id, encode, timeout_s=max_wait_ms / 1000 + grace_s)
    except (StaleRouteError, RetryError) as error:
        return dict(error_responses(pairs, error))
    responses = decode_partitions(context, frame)
    if is_far and inline_bytes(responses):
        for topic, partition in pairs:
            response = responses.get((topic_key(topic), partition.partition))
            if isinstance(response, PartitionResult) and len(response.records):
                _note_crossing(context, topic, len(response.records))
    return responses


def _client_id_for_leader(context: FetchContext, *, is_far: bool) -> str:
    if not is_far:
        return "" if context.client_id in FAR_FETCH_IDS else context.client_id
    shares_tails = context.services.leaders.routes.table.metadata_version >= ZONE_PATHS_SINCE
    return FarFetch.BOUNDS if shares_tails else FarFetch.PLANS


def _note_crossing(context: FetchContext, topic: FetchTopic, size_bytes: int) -> None:
    """Count records received from a leader in another zone as cross-zone traffic, for ``raylog doctor``."""
    route = context.router.find(topic.topic, topic.topic_id)
    if route is not None:
        cause = Cause.FETCH_OTHER if context.router.is_on_bucket(route) else Cause.FETCH_WAL
        context.services.leaders.crossings.add(cause, context.client_id, route.name, size_bytes)


def error_responses(pairs: Iterable[Pair], error: StaleRouteError | RetryError) -> PartitionResults:
    code = unanswered_code(error)
    return {
        (topic_key(topic), partition.partition): failed_partition(partition.partition, code)
        for topic, partition in pairs
    }


def failed_partition(partition: int, code: ErrorCode) -> PartitionResult:
    return PartitionResult(partition, aborted_transactions=(), error_code=code)


def build_response(
    version: int, request: FetchRequest, results: PartitionResults, error: ErrorCode = _NO_ERROR
) -> FetchResponse:
    """Build the Fetch response for an API version, with the partitions in request order."""
    codec = fetch_codec(version)
    topics: dict[TopicKey, tuple[FetchTopic, list[PartitionData]]] = {}
    for topic in request.topics:
        key = topic_key(topic)
        found = [results.get((key, partition.partition)) for partition in topic.partitions]
        if entries := [codec.encode_partition(result) for result in found if result is not None]:
            topics.setdefault(key, (topic, []))[1].extend(entries)
    return FetchResponse(
        throttle_time=NO_THROTTLE,
        error_code=error,
        responses=tuple(
            [
                FetchableTopicResponse(topic=topic.topic, topic_id=topic.topic_id, partitions=tuple(partitions))
                for topic, partitions in topics.values()
            ]
        ),
    )


def _available_bytes(request: FetchRequest, pairs: Pairs, responses: PartitionResponses) -> int:
    """Return how many bytes one leader's responses contribute towards a Fetch request's ``min_bytes``.

    A read plan counts as the size of all the records that it points to. If a partition has further records beyond its
    response, it counts as a full ``partition_max_bytes``. The leader counts in the same way.
    """
    total = 0
    for topic, partition in pairs:
        response = responses[topic_key(topic), partition.partition]
        if isinstance(response, PlannedResponse):
            total += len(response.plan)
            continue
        assert not isinstance(response.records, RecordsParts), "a leader's records are one buffer"
        last = deque(headers(response.records), maxlen=1)
        next_offset = last[0].last_offset + 1 if last else partition.fetch_offset
        has_more = next_offset < end_offset(response, request)
        limit = partition.partition_max_bytes
        total += limit if has_more else min(limit, response_bytes(response))
    return total


async def fetch_without_waiting(context: FetchContext, request: FetchRequest, parts: FetchParts) -> PartitionResponses:
    """Fetch the records that the leaders have now, without waiting for more."""
    responses: PartitionResponses = {}
    for received in (await _ask_each(context, request, parts, parts.by_leader)).values():
        responses.update(received)
    return responses


def _share_bytes(context: FetchContext, request: FetchRequest, parts: FetchParts) -> int:
    """Return the ``max_bytes`` to request from each leader: the Fetch response's size limit, divided equally."""
    return max(1, min(request.max_bytes, context.bytes_max) // max(1, len(parts.by_leader)))


async def _ask_each(
    context: FetchContext,
    request: FetchRequest,
    parts: FetchParts,
    leaders: Collection[LeaderId],
    *,
    has_others: bool = False,
) -> dict[LeaderId, PartitionResponses]:
    """Fetch concurrently from ``leaders`` without waiting for new records, and return the responses by leader.

    ``leaders`` may be only some of the fetch's leaders, but the response size limit is still divided among all of them.
    ``has_others`` says that the fetch has other leaders' responses, which these must not delay for long.
    """
    share = _share_bytes(context, request, parts)
    asked = {
        leader_id: ask(
            context, request, leader_id, parts.by_leader[leader_id], max_wait_ms=0, min_bytes=0, max_bytes=share
        )
        for leader_id in leaders
    }
    responses: dict[LeaderId, PartitionResponses] = {}
    for leader_id, outcome in (await ask_together(context.router, asked, Lane.FETCH, has_others=has_others)).items():
        if isinstance(outcome, RetryError):
            responses[leader_id] = dict(error_responses(parts.by_leader[leader_id], outcome))
        elif isinstance(outcome, BaseException):
            raise outcome
        else:
            responses[leader_id] = outcome
    return responses


async def _wait_for_more(
    context: FetchContext,
    request: FetchRequest,
    parts: FetchParts,
    available: Mapping[LeaderId, int],
    lacking: int,
    left_s: float,
) -> list[LeaderId]:
    """Long-poll several leaders until one has more records. The fetch needs another ``lacking`` bytes to reach its
    ``min_bytes``.

    ``available`` gives the bytes that each leader already has. The shortfall is divided equally among the leaders, and
    the wait ends as soon as one has received its part.

    Return the leaders that responded. The list is empty on timeout.
    """
    share = -(-lacking // max(1, len(available)))
    left_ms = max(1, int(left_s * 1000))
    loop = asyncio.get_running_loop()
    waits = {
        loop.create_task(
            ask(
                context,
                request,
                leader_id,
                parts.by_leader[leader_id],
                max_wait_ms=left_ms,
                min_bytes=available_bytes + share,
                max_bytes=0,
            )
        ): leader_id
        for leader_id, available_bytes in available.items()
    }
    try:
        await asyncio.wait(waits, timeout=left_s, return_when=asyncio.FIRST_COMPLETED)
        return [leader_id for wait, leader_id in waits.items() if wait.done()]
    finally:
        for wait in waits:
            wait.cancel()
            wait.add_done_callback(discard_result)
