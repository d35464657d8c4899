"""Creates topics that a client asks for, and waits until this gateway's own routing table shows a change that the controller has
just made.

A client that has created a topic then asks the same gateway for it. The answer must not be that the topic does not exist, or has
no leader. If leaders are away for longer, the client is still told that the topic has been created.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.gateway.context import RequestContext
from raylog.model.admin import NewTopic
from raylog.model.errors import RetryError
from raylog.model.routing import RoutingTable

SHOWN_S_MAX: Final = 5.0
"""The longest wait for a change. The table follows the controller within milliseconds, but a gateway that has lost the controller
must still answer."""
LED_MS_MAX: Final = 5_000
"""The longest wait for a leader to take over a new partition. This takes milliseconds if the leader is up."""


async def shown(
    context: RequestContext, is_shown: Callable[[RoutingTable], bool], timeout_s: float = SHOWN_S_MAX
) -> bool:
    """Waits until ``is_shown`` holds for the routing table, for ``timeout_s`` at most. Returns whether it does."""
    routes, clock = context.routes, context.services.clock
    deadline_s = clock.monotonic() + timeout_s
    while not is_shown(routes.table):
        left_s = deadline_s - clock.monotonic()
        if left_s <= 0:
            return False
        await routes.newer_than(routes.table.version, left_s)
    return True


async def led(context: RequestContext, counts: Mapping[str, int], until_s: float) -> None:
    """Waits until the table has these topics with at least these numbers of partitions, and then until all partitions have
    leaders.

    The second wait ends at ``until_s`` on the clock at the latest.
    """

    def are_there(table: RoutingTable) -> bool:
        return all(name in table.topics and len(table.topics[name].partitions) >= counts[name] for name in counts)

    def are_led(table: RoutingTable) -> bool:
        topics = (table.topics.get(name) for name in counts)
        return all(
            context.routes.index.is_led(part) for topic in topics if topic is not None for part in topic.partitions
        )

    if await shown(context, are_there):
        await shown(context, are_led, until_s - context.services.clock.monotonic())


_COMING: Final = ErrorCode.leader_not_available
_TOLD: Final[Mapping[int, ErrorCode]] = {
    ErrorCode.none: _COMING,
    ErrorCode.topic_already_exists: _COMING,
    ErrorCode.invalid_topic_exception: ErrorCode.invalid_topic_exception,
}


async def create_topics(context: RequestContext, names: Sequence[str]) -> dict[str, ErrorCode]:
    """Creates topics. Returns, for each name, the error code to answer if the topic is still missing afterwards. As in
    Kafka, it does not say why a topic could not be created."""
    creating, ended = context.services.broker.topics_in_creation, asyncio.Event()
    creating.update(dict.fromkeys(names, ended))
    until_s = context.services.clock.monotonic() + LED_MS_MAX / 1000
    try:
        new = [NewTopic(name=name) for name in names]
        results = await context.services.controller.create_topics(new, timeout_ms=LED_MS_MAX)
        codes = {one.name: _TOLD.get(one.error_code, ErrorCode.unknown_topic_or_partition) for one in results}
        await led(context, {name: 1 for name, code in codes.items() if code is _COMING}, until_s)
        return codes
    except RetryError:
        return dict.fromkeys(names, _COMING)
    finally:
        for name in names:
            if creating.get(name) is ended:
                del creating[name]
        ended.set()
