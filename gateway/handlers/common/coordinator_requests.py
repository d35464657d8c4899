"""Sends requests to group and transaction coordinators.

Coordinators use one fixed version of each API (``raylog.protocol.internal.versions``), whatever the client's version.

Rules:

- ``ask`` sends the request before it returns, not when its result is awaited, so a connection's requests reach a
  coordinator in order. A handler that contacts several coordinators must not use tasks, which would start only after
  the connection's next request.
- The client gets NOT_COORDINATOR if the leader process is gone, and COORDINATOR_NOT_AVAILABLE if it times out. Clients
  then rediscover the coordinator and retry. OffsetFetch is an exception (``gateway.handlers.offsets``).
"""

import asyncio
from collections.abc import Awaitable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import batched
from typing import Any, Final, Protocol

from kio.schema.errors import ErrorCode
from kio.static.protocol import Payload

from raylog.coordination.internal import group_partition
from raylog.gateway.context import RequestContext
from raylog.gateway.leaders.router import ask_together
from raylog.gateway.registry import Response
from raylog.model.errors import RetryError, StaleRouteError
from raylog.model.ids import LeaderId
from raylog.model.routing import GroupsTopic
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.tasks import discard_result
from raylog.protocol.internal.connection import RequestFailedError
from raylog.protocol.internal.coordination import pack_client
from raylog.protocol.internal.versions import INTERNAL_VERSIONS, Api
from raylog.protocol.refusals import refused
from raylog.protocol.wire import is_plain_success, read_response, with_header

RESPONSE_S_MAX: Final = 30.0
"""The timeout for requests that wait only until the coordinator's records are durable."""
REBALANCE_S_MAX: Final = 330.0
"""The timeout of SyncGroup, which waits for another client. It is longer than the default of max.poll.interval.ms."""
UNANSWERED: Final = (StaleRouteError, RetryError)
"""The errors raised when a coordinator does not respond."""
_UNAVAILABLE: Final = ErrorCode.coordinator_not_available
_STEP_NAMES: Final = 1_000
"""The number of one request's groups or transactional ids that are in flight at a time."""
_OLD_SUCCESSES: Final[Mapping[tuple[int, int], bytes]] = {
    (Api.HEARTBEAT, version): bytes(4 + (4 if version else 0) + 2) for version in range(Api.HEARTBEAT.version)
}
"""The frames of successful Heartbeat responses in older versions, such as librdkafka's. They have a correlation id, a
throttle time (from version 1) and an error code."""


class OfGroup(Payload, Protocol):
    """A request about one group."""

    @property
    def group_id(self) -> str: ...


def coordinator_code(error: StaleRouteError | RetryError) -> ErrorCode:
    """Return the error code for a client whose coordinator did not respond."""
    if isinstance(error, RequestFailedError):
        return ErrorCode.unknown_server_error
    return ErrorCode.not_coordinator if isinstance(error, StaleRouteError) else ErrorCode.coordinator_not_available


def ask(
    context: RequestContext,
    name: str,
    request: Payload,
    *,
    coordinators: str = GroupsTopic,
    timeout_s: float = RESPONSE_S_MAX,
    fresh_producer_id: int = -1,
    user: str | None = None,
    may_repeat: bool = False,
) -> Awaitable[Any]:
    """Send a request immediately to the coordinator of ``name``, and return an awaitable of the decoded response.

    ``name`` is a group id, or a transactional id if ``coordinators`` is ``TransactionsTopic``. The awaitable raises
    StaleRouteError or RetryError if the coordinator does not respond. ``may_repeat`` marks the request as idempotent,
    so that it is resent if the coordinator restarts quickly.
    """
    frame = _send(
        context,
        name,
        request,
        coordinators=coordinators,
        timeout_s=timeout_s,
        fresh_producer_id=fresh_producer_id,
        user=user,
        may_repeat=may_repeat,
    )
    return _decode_when_ready(request.__api_key__, frame)


def _send(
    context: RequestContext,
    name: str,
    request: Payload,
    *,
    coordinators: str = GroupsTopic,
    timeout_s: float = RESPONSE_S_MAX,
    retention_ms: int = -1,
    fresh_producer_id: int = -1,
    user: str | None = None,
    may_repeat: bool = False,
) -> asyncio.Future[Buffer]:
    try:
        frame = context.router.send_entity(
            _coordinator_leader(context, name, coordinators),
            request,
            client_id=_packed_client_id(context, coordinators, retention_ms, fresh_producer_id, user),
            timeout_s=timeout_s,
            may_repeat=may_repeat,
            late_check=context.late_check,
            version=INTERNAL_VERSIONS[request.__api_key__],
        )
    except UNANSWERED as error:
        frame = asyncio.get_running_loop().create_future()
        frame.set_exception(error)
    return frame


async def _decode_when_ready(api_key: int, frame: Awaitable[Buffer]) -> Any:
    return read_response(api_key, INTERNAL_VERSIONS[api_key], await frame)


def notify_coordinator(context: RequestContext, name: str, request: Payload) -> None:
    """Send an idempotent request to a group coordinator on a best-effort basis, without waiting for the response."""
    with suppress(*UNANSWERED):
        leader_id, client_id = _coordinator_leader(context, name, GroupsTopic), _packed_client_id(context, GroupsTopic)
        version = INTERNAL_VERSIONS[request.__api_key__]
        context.router.send_entity(
            leader_id, request, client_id=client_id, timeout_s=RESPONSE_S_MAX, may_repeat=True, version=version
        ).add_done_callback(discard_result)


async def forward_to_coordinator(
    context: RequestContext,
    request: OfGroup,
    *,
    timeout_s: float = RESPONSE_S_MAX,
    user: str | None = None,
    has_parts: bool = False,
    **otherwise: object,
) -> Response:
    """Forward a client's request to its group coordinator, and return the response.

    If the coordinator does not respond, return an error response with the field values in ``otherwise``.

    Most requests are routine heartbeats, so both directions are relayed as raw bytes if the client uses the same API
    version as the coordinator. A response with an error is still decoded, for the error metrics. Set ``has_parts`` if
    the response can have per-member or per-topic errors, so that it is always decoded.
    """
    key, version = context.head.api_key, context.head.api_version
    own_version = INTERNAL_VERSIONS[key]
    is_relayed = version == own_version and not has_parts
    try:
        if is_relayed:
            body = context.frame[context.head.body_start :]
            frame = await send_body(context, request.group_id, body, timeout_s=timeout_s, user=user)
        else:
            frame = await _send(context, request.group_id, request, timeout_s=timeout_s, user=user)
    except UNANSWERED as error:
        response: Payload = refused(request, coordinator_code(error), None, **otherwise)
        return response
    success = frame if is_relayed else _OLD_SUCCESSES.get((key, version))
    return success if success is not None and is_plain_success(frame) else read_response(key, own_version, frame)


def send_body(
    context: RequestContext,
    group_id: str,
    body: Buffer,
    *,
    timeout_s: float = RESPONSE_S_MAX,
    retention_ms: int = -1,
    user: str | None = None,
) -> asyncio.Future[Buffer]:
    """Send a request of the client's API to a group coordinator, and return a future of the response frame.

    ``body`` is already encoded in the coordinator's version. The call or the future raises one of ``UNANSWERED``.
    """
    key, leader_id = context.head.api_key, _coordinator_leader(context, group_id, GroupsTopic)
    client_id = _packed_client_id(context, GroupsTopic, retention_ms, user=user)
    encode = partial(with_header, key, INTERNAL_VERSIONS[key], body, client_id)
    return context.router.send_encoded(leader_id, encode, timeout_s=timeout_s, late_check=context.late_check)


def _coordinator_leader(context: RequestContext, name: str, coordinators: str) -> LeaderId:
    """Return the leader process that hosts the coordinator of the group or transactional id ``name``.

    Raises RetryError if the coordinator is unavailable.
    """
    error, leader_id = context.router.coordinator_leader(name, coordinators)
    if error is not ErrorCode.none:
        raise RetryError("The coordinator is unavailable.")
    return leader_id


async def ask_or_error(context: RequestContext, name: str, request: Payload, **how: Any) -> Any:
    """Send a request to the coordinator of the group or transactional id ``name``, and return its response.

    If the coordinator does not respond, return a response with NOT_COORDINATOR or COORDINATOR_NOT_AVAILABLE.
    """
    return await _or_refusal(request, ask(context, name, request, **how))


async def ask_each[Name: str](
    context: RequestContext, requests: Mapping[Name, Payload], coordinators: str = GroupsTopic
) -> list[Any]:
    """Send each request to the coordinator of its group or transactional id, and return the responses in order.

    A request whose coordinator does not respond gets an error response. Requests are sent in steps, because all clients
    share the connections to the leaders. A leader that has timed out is not asked in later steps.
    """
    responses: list[Any] = []
    silent: set[LeaderId] = set()
    for step in batched(requests.items(), _STEP_NAMES, strict=False):
        leaders = [context.router.coordinator_leader(name, coordinators)[1] for name, _ in step]
        asked = [
            None if leader_id in silent else ask(context, name, request, coordinators=coordinators)
            for leader_id, (name, request) in zip(leaders, step, strict=True)
        ]
        for leader_id, (_, request), response in zip(leaders, step, asked, strict=True):
            try:
                responses.append(_refusal(request, _UNAVAILABLE) if response is None else await response)
            except UNANSWERED as error:
                if coordinator_code(error) is _UNAVAILABLE:
                    silent.add(leader_id)
                responses.append(_refusal(request, coordinator_code(error)))
        if len(responses) < len(requests):
            await context.services.clock.sleep(0)
    return responses


async def ask_in_order(context: RequestContext, name: str, requests: Sequence[Payload], retention_ms: int) -> list[Any]:
    """Send several requests together to the coordinator of group ``name``, and return the responses in order.

    A request to which the coordinator does not respond gets an error response.
    """
    frames = [_send(context, name, request, retention_ms=retention_ms) for request in requests]
    responses: list[Any] = []
    try:
        for request, frame in zip(requests, frames, strict=True):
            if responses:  # many responses can arrive together
                await context.services.clock.sleep(0)
            responses.append(await _or_refusal(request, _decode_when_ready(request.__api_key__, frame)))
    finally:
        for frame in frames[len(responses) :]:
            frame.cancel()
            frame.add_done_callback(discard_result)
    return responses


async def _or_refusal(request: Payload, response: Awaitable[Any]) -> Any:
    try:
        return await response
    except UNANSWERED as error:
        return _refusal(request, coordinator_code(error))


def _refusal(request: Payload, code: ErrorCode) -> Any:
    return refused(request, code, f"The coordinator did not respond: {code.name}.")


async def ask_all_coordinators(context: RequestContext, request: Payload, coordinators: str = GroupsTopic) -> list[Any]:
    """Send a ListGroups or ListTransactions request to every leader that hosts coordinators, and return the responses.

    ``coordinators`` names their internal topic, and the result is empty if it does not exist yet. Each leader is told
    which of that topic's partitions it should have, so that a partition move causes a retriable error instead of an
    incomplete list. For a leader that does not respond, the response has COORDINATOR_NOT_AVAILABLE.
    """
    topic = context.table.topics.get(coordinators)
    if topic is None:
        return []
    version = INTERNAL_VERSIONS[request.__api_key__]
    leaders = [partition.leader_id for partition in topic.partitions]

    async def ask_leader(leader_id: LeaderId) -> Any:
        expected = tuple(number for number, leader in enumerate(leaders) if leader == leader_id)
        client_id = _packed_client_id(context, coordinators, expected_partitions=expected)
        return await context.router.send(
            leader_id, request, client_id=client_id, timeout_s=RESPONSE_S_MAX, version=version
        )

    def or_refusal(response: Any) -> Any:
        if isinstance(response, RequestFailedError):
            return refused(request, coordinator_code(response))
        if isinstance(response, UNANSWERED):
            return refused(request, ErrorCode.coordinator_not_available)
        if isinstance(response, BaseException):
            raise response
        return response

    responses = await ask_together(context.router, {each: ask_leader(each) for each in sorted(set(leaders))})
    return list(map(or_refusal, responses.values()))


def partition_count(context: RequestContext, coordinators: str = GroupsTopic) -> int:
    """Return the partition count of the topic ``coordinators``: ``__consumer_offsets`` or ``__transaction_state``.

    Raises RetryError if the topic does not exist yet.
    """
    topic = context.table.topics.get(coordinators)
    if topic is None:
        raise RetryError(f"The topic {coordinators} does not exist yet.")
    return len(topic.partitions)


def is_own(context: RequestContext, name: str, count: int) -> bool:
    """Return whether this broker includes ``name`` in its ListGroups or ListTransactions response.

    Clients merge the lists of all brokers, so each name is assigned to one broker. ``count`` is the partition count of
    the coordinators' internal topic.
    """
    routes, own = context.shown_routes, context.shown_broker.broker_id
    place = routes.broker_places.get(own)
    return place is None or group_partition(name, count) % len(routes.brokers) == place


def _packed_client_id(
    context: RequestContext,
    coordinators: str,
    retention_ms: int = -1,
    fresh_producer_id: int = -1,
    user: str | None = None,
    *,
    expected_partitions: tuple[int, ...] = (),
) -> str:
    """Build the client id for a request that the gateway forwards to a coordinator.

    The string carries facts for which the request has no fields, such as the original client's id, host and API
    version.
    """
    return pack_client(
        context.client_id,
        context.client.host,
        context.head.api_version,
        partition_count(context, coordinators),
        -1 if retention_ms < 0 else retention_ms,
        fresh_producer_id,
        user,
        expected_partitions,
    )
