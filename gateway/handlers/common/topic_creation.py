"""Auto-creates topics, and waits for the controller's changes to appear in this gateway's routing table.

After creating a topic, a client typically requests it from the same gateway, which must not report it as unknown or
leaderless. If the leaders stay unavailable beyond the wait, the creation is still reported as successful.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.gateway.context import RequestContext
from raylog.model.admin import LEADER_WAIT_MS_MAX, NewTopic
from raylog.model.client_quotas import MUTATIONS, MutationQuota
from raylog.model.errors import RetryError
from raylog.model.routing import RoutingTable

ROUTES_WAIT_S_MAX: Final = 5.0
"""The maximum wait for a change to reach the routing table. This normally takes milliseconds, but a gateway that cannot
reach the controller must still respond."""


async def wait_for_routes(
    context: RequestContext, is_shown: Callable[[RoutingTable], bool], timeout_s: float = ROUTES_WAIT_S_MAX
) -> bool:
    """Wait up to ``timeout_s`` for the routing table to satisfy ``is_shown``, and return whether it does."""
    routes, clock = context.routes, context.services.clock
    deadline_s = clock.monotonic() + timeout_s
    while not is_shown(routes.table):
        left_s = deadline_s - clock.monotonic()
        if left_s <= 0:
            return False
        await routes.newer_than(routes.table.version, left_s)
    return True


async def wait_for_leaders(context: RequestContext, counts: Mapping[str, int], until_s: float) -> None:
    """Wait until newly created partitions appear in this gateway's routing table, and then until they have leaders.

    ``counts`` has each topic's expected partition count. The first wait lasts at most ``ROUTES_WAIT_S_MAX``, and the
    second ends by the monotonic time ``until_s``. A timeout raises no error.
    """

    def is_there(table: RoutingTable, name: str) -> bool:
        return name in table.topics and len(table.topics[name].partitions) >= counts[name]

    def is_led(table: RoutingTable, name: str) -> bool:
        return name not in table.topics or all(map(context.routes.index.is_led, table.topics[name].partitions))

    if await wait_for_routes(context, _for_all(counts, is_there)):
        await wait_for_routes(context, _for_all(counts, is_led), until_s - context.services.clock.monotonic())


def _for_all(names: Iterable[str], holds: Callable[[RoutingTable, str], bool]) -> Callable[[RoutingTable], bool]:
    """Return a check that passes once ``holds`` has been true of each topic. It skips topics that have passed."""
    waiting = list(names)

    def check(table: RoutingTable) -> bool:
        while waiting and holds(table, waiting[-1]):
            waiting.pop()
        return not waiting

    return check


def mutation_quota(context: RequestContext, *, is_strict: bool) -> MutationQuota | None:
    """Return the client's quota of partition changes, for the controller to enforce, or None if it has none."""
    table = context.routes.index.quotas.get(MUTATIONS)
    quota = None if table is None else table.find(context.client.user, context.client_id)
    return None if quota is None else MutationQuota(subject=quota.subject, rate=quota.rate, is_strict=is_strict)


_BEING_CREATED: Final = ErrorCode.leader_not_available
_CLIENT_CODES: Final[Mapping[int, ErrorCode]] = {
    ErrorCode.none: _BEING_CREATED,
    ErrorCode.topic_already_exists: _BEING_CREATED,
    ErrorCode.invalid_topic_exception: ErrorCode.invalid_topic_exception,
}


async def create_topics(
    context: RequestContext, names: Sequence[str], quota: MutationQuota | None = None
) -> dict[str, ErrorCode]:
    """Auto-create topics, and wait a few seconds at most for their partitions to have leaders.

    Return an error code for every topic, which the caller should send only if the topic is still not in the routing
    table. It is LEADER_NOT_AVAILABLE if the topic may yet appear, and INVALID_TOPIC_EXCEPTION for an invalid name. As
    in Kafka, other failures give UNKNOWN_TOPIC_OR_PARTITION, which does not reveal the reason.
    """
    creating, ended = context.services.broker.topics_in_creation, asyncio.Event()
    creating.update(dict.fromkeys(names, ended))
    until_s = context.services.clock.monotonic() + LEADER_WAIT_MS_MAX / 1000
    try:
        new = [NewTopic(name=name) for name in names]
        create = partial(context.services.controller.create_topics, new, timeout_ms=LEADER_WAIT_MS_MAX, quota=quota)
        results = await context.services.audit.auto_create(context, names, create)
        codes = {one.name: _CLIENT_CODES.get(one.error_code, ErrorCode.unknown_topic_or_partition) for one in results}
        await wait_for_leaders(context, {name: 1 for name, code in codes.items() if code is _BEING_CREATED}, until_s)
        return codes
    except RetryError:
        return dict.fromkeys(names, _BEING_CREATED)
    finally:
        for name in names:
            if creating.get(name) is ended:
                del creating[name]
        ended.set()
