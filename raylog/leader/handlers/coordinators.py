"""Handlers for the group and transaction APIs. Each passes the request unchanged to its coordinator and returns the
reply.

A handler submits the request to all of its coordinators before its first ``await``, which preserves the order of a
connection's requests. For the same reason, handlers must not create tasks: these would start after the next request.
"""

import asyncio
import struct
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from functools import partial
from itertools import chain
from typing import Any, Final, NamedTuple

from kio.schema.errors import ErrorCode
from kio.static.protocol import Payload

from raylog.coordination.internal import ClientRequest
from raylog.coordination.messages import JOINING
from raylog.coordination.refusals import refusal
from raylog.coordination.transactions import responses as transactions
from raylog.leader.context import LeaderContext
from raylog.leader.requests.call import Call
from raylog.leader.requests.registry import Handler, handles
from raylog.model.errors import RetryError, StaleRouteError
from raylog.protocol.error_codes import error_codes
from raylog.protocol.internal.versions import INTERNAL_VERSIONS, Api
from raylog.protocol.kafka.groups import ListGroupsResponse
from raylog.protocol.kafka.streams_groups import StreamsGroupHeartbeatResponse
from raylog.protocol.kafka.transactions import ListTransactionsResponse
from raylog.protocol.refusals import refused
from raylog.protocol.values import NO_THROTTLE, i64


class _Lists(NamedTuple):
    """The names of two list fields in an API that covers several groups or transactional ids at once.

    ``asked`` names the list in the request, and ``answered`` the matching list in the response.
    """

    asked: str
    answered: str


_BATCHED_APIS: Final[Mapping[int, _Lists]] = {
    Api.ADD_PARTITIONS_TO_TXN: _Lists("transactions", "results_by_transaction"),
    Api.CONSUMER_GROUP_DESCRIBE: _Lists("group_ids", "groups"),
    Api.DELETE_GROUPS: _Lists("groups_names", "results"),
    Api.DESCRIBE_GROUPS: _Lists("groups", "groups"),
    Api.DESCRIBE_SHARE_GROUP_OFFSETS: _Lists("groups", "groups"),
    Api.DESCRIBE_TRANSACTIONS: _Lists("transactional_ids", "transaction_states"),
    Api.OFFSET_FETCH: _Lists("groups", "groups"),
    Api.SHARE_GROUP_DESCRIBE: _Lists("group_ids", "groups"),
    Api.STREAMS_GROUP_DESCRIBE: _Lists("group_ids", "groups"),
}
_TRANSACTION_APIS: Final = frozenset(
    {Api.ADD_PARTITIONS_TO_TXN, Api.DESCRIBE_TRANSACTIONS, Api.END_TXN, Api.INIT_PRODUCER_ID}
)
_WITH_NEW_MEMBERS: Final = frozenset({Api.CONSUMER_GROUP_HEARTBEAT, Api.JOIN_GROUP})
"""The APIs through which a member without an id can join a group."""
_NEVER_LINKED: Final = frozenset(api for api in Api if "SHARE" in api.name or "STREAMS" in api.name)
"""The APIs of share groups and streams groups, which are always coordinated locally, even for linked topics."""
_WHILE_LOADING: Final[Mapping[int, ErrorCode]] = {
    # No session can expire during loading, so accept the heartbeat, as Kafka does.
    Api.HEARTBEAT: ErrorCode.none,
    # Clients do not expect this error from SyncGroup. The rebalance in progress is lost, so make them rejoin.
    Api.SYNC_GROUP: ErrorCode.rebalance_in_progress,
}
"""The codes that clients get in place of COORDINATOR_LOAD_IN_PROGRESS."""
_HEARTBEAT_SUCCESS: Final = bytes(1 + 4 + 2 + 1)
"""The header's tagged fields, the throttle time, the error code and the body's tagged fields."""
_SIZE_AND_CORRELATION_ID: Final = struct.Struct(">ii")


def handles_internal[H: Handler](*api_keys: int) -> Callable[[H], H]:
    """Register the decorated function for these APIs, in the version that gateways send to leaders."""

    def register(handler: H) -> H:
        for key in api_keys:
            version = INTERNAL_VERSIONS[key]
            handles(key, version, version)(handler)
        return handler

    return register


def code_of(error: StaleRouteError | RetryError) -> ErrorCode:
    """Return Kafka's error code for a coordinator that is elsewhere or still loading."""
    is_stale = isinstance(error, StaleRouteError)
    return ErrorCode.not_coordinator if is_stale else ErrorCode.coordinator_load_in_progress


@handles_internal(
    Api.ALTER_SHARE_GROUP_OFFSETS,
    Api.CONSUMER_GROUP_HEARTBEAT,
    Api.DELETE_SHARE_GROUP_OFFSETS,
    Api.END_TXN,
    Api.JOIN_GROUP,
    Api.LEAVE_GROUP,
    Api.OFFSET_DELETE,
    Api.SHARE_FETCH,
    Api.SHARE_GROUP_HEARTBEAT,
    Api.STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE,
    Api.SYNC_GROUP,
)
async def ask_coordinator(leader: LeaderContext, call: Call) -> Payload:
    return count_errors(leader, call, await coordinator_response(leader, call))


def coordinator_response(leader: LeaderContext, call: Call) -> Awaitable[Any]:
    """Submit a request about one group or transactional id. The caller counts the errors in its response."""
    request = call.request.body
    return _response(call, request, _ask(leader, call, _name_of(call, request), request))


def respond_encoded(call: Call, rest: bytes) -> None:
    """Send a response, given the bytes that follow its correlation id."""
    call.respond(_SIZE_AND_CORRELATION_ID.pack(4 + len(rest), call.head.correlation_id) + rest)


@handles_internal(Api.HEARTBEAT)
async def heartbeat(leader: LeaderContext, call: Call) -> Payload | None:
    response = await coordinator_response(leader, call)
    if response.error_code:
        return count_errors(leader, call, response)
    respond_encoded(call, _HEARTBEAT_SUCCESS)
    return None


@handles_internal(Api.STREAMS_GROUP_HEARTBEAT)
async def ask_for_tasks(leader: LeaderContext, call: Call) -> Payload:
    response = await ask_coordinator(leader, call)
    assert isinstance(response, StreamsGroupHeartbeatResponse)
    # Version 0 has no value to indicate that the coordinator assigns no warm-up tasks.
    return replace(response, acceptable_recovery_lag=i64(0)) if call.request.client.api_version < 1 else response


@handles_internal(*_BATCHED_APIS.keys() - {Api.OFFSET_FETCH, Api.ADD_PARTITIONS_TO_TXN, Api.DESCRIBE_TRANSACTIONS})
async def ask_coordinators(leader: LeaderContext, call: Call) -> Payload:
    """Split a request by group or transactional id, send each part to its coordinator, and merge the responses."""
    request, lists = call.request.body, _BATCHED_APIS[call.head.api_key]
    parts = [(each, replace(request, **{lists.asked: (each,)})) for each in getattr(request, lists.asked)]
    asked = [_ask(leader, call, _name_of(call, each), part) for each, part in parts]
    responses = [
        count_errors(leader, call, await _response(call, part, one))
        for (_, part), one in zip(parts, asked, strict=True)
    ]
    if not responses:
        return refused(request, ErrorCode.none)  # type: ignore[no-any-return]
    entries = chain.from_iterable(getattr(response, lists.answered) for response in responses)
    return replace(responses[0], **{lists.answered: tuple(entries)})


def _name_of(call: Call, asked: Any) -> str:
    """Return the group id or transactional id of a request, or of one of its entries."""
    if isinstance(asked, str):
        return asked
    name: str | None = asked.transactional_id if call.head.api_key in _TRANSACTION_APIS else asked.group_id
    return name or ""


@handles_internal(Api.LIST_GROUPS)
async def list_groups(leader: LeaderContext, call: Call) -> ListGroupsResponse:
    """List the groups of all coordinators in this leader, including the groups whose requests it forwards to a link's
    source cluster."""
    request, client = call.request.body, call.request.client
    try:
        asked = leader.coordinators.groups.ask_all(
            lambda token: ClientRequest(token, client, "", request), client.expected_partitions
        )
        groups = [group for one in asked for group in (await one).groups]
    except (StaleRouteError, RetryError) as error:
        code = code_of(error)
        leader.environment.metrics.error(call.head.api_key, code.name)
        return ListGroupsResponse(throttle_time=NO_THROTTLE, error_code=code, groups=())
    groups += await leader.links.groups.listed(request.states_filter, request.types_filter)
    return ListGroupsResponse(throttle_time=NO_THROTTLE, error_code=ErrorCode.none, groups=tuple(groups))


@handles_internal(Api.LIST_TRANSACTIONS)
async def list_transactions(leader: LeaderContext, call: Call) -> ListTransactionsResponse:
    """List the transactional ids of all coordinators in this leader."""
    request, client = call.request.body, call.request.client
    try:
        asked = leader.coordinators.transactions.ask_all(
            lambda token: ClientRequest(token, client, "", request), client.expected_partitions
        )
        responses: list[ListTransactionsResponse] = [await one for one in asked]
        code = ErrorCode.none
    except (StaleRouteError, RetryError) as error:
        responses, code = [], code_of(error)
        leader.environment.metrics.error(call.head.api_key, code.name)
    return ListTransactionsResponse(
        throttle_time=NO_THROTTLE,
        error_code=code,
        unknown_state_filters=tuple(
            sorted({name for response in responses for name in response.unknown_state_filters})
        ),
        transaction_states=tuple([state for response in responses for state in response.transaction_states]),
    )


def _ask(leader: LeaderContext, call: Call, name: str, request: Any) -> Awaitable[Any]:
    """Submit a request to the coordinator of group or transactional id ``name``, and return an awaitable response.

    If the coordinator is elsewhere or loading, StaleRouteError or RetryError is raised when the result is awaited, not
    by this call.
    """
    key, client, groups = call.head.api_key, call.request.client, leader.coordinators.groups
    uuid = groups.new_uuid() if key in _WITH_NEW_MEMBERS and not request.member_id else ""
    ask: Callable[..., Awaitable[Any]] = leader.links.groups.ask
    if key in _TRANSACTION_APIS:
        ask = leader.coordinators.transactions.ask
    elif key == Api.SHARE_GROUP_HEARTBEAT and request.member_epoch == JOINING and leader.links.sources.links():
        ask = partial(leader.links.groups.shares.join, request.subscribed_topic_names or ())
    elif key in _NEVER_LINKED:
        ask = groups.ask
    try:
        return ask(client, name, lambda token: ClientRequest(token, client, name, request, uuid))
    except (StaleRouteError, RetryError) as error:
        failed = asyncio.get_running_loop().create_future()
        failed.set_exception(error)
        return failed


async def _response(call: Call, request: Any, asked: Awaitable[Any]) -> Any:
    """Await the coordinator's response, or build an error response if the coordinator is elsewhere or loading."""
    try:
        return await asked
    except (StaleRouteError, RetryError) as error:
        key, code = call.head.api_key, code_of(error)
        if code is ErrorCode.coordinator_load_in_progress:
            code = _WHILE_LOADING.get(key, code)
        return transactions.refusal(request, code) if key in _TRANSACTION_APIS else refusal(request, code)


def count_errors(leader: LeaderContext, call: Call, response: Payload) -> Payload:
    """Count a response's errors in the metrics, and return it."""
    for code in error_codes(response):
        leader.environment.metrics.error(call.head.api_key, code.name)
    return response
