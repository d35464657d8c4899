"""Checks each request against the ACLs before calling its handler, so that handlers need no authorization code.

As in Kafka, each API has a rule that lists the permissions it requires. If a request names several resources, the
handler receives only the authorized ones, and the response gets an error for each of the others
(``raylog.protocol.refusals``). A request for all resources returns those that the client may describe.

``authorize`` is the only way from a connection to a handler, also for requests that are not decoded.
It denies whatever it cannot check: an API without a rule is not served, and an unknown topic id gets an error.

After the rule has checked the group or the transactional id, some handlers check topics with ``RequestContext.may``:
AddPartitionsToTxn, which adds either all partitions or none, and ShareFetch, ShareAcknowledge and
DescribeShareGroupOffsets, whose topics come from a session or from the coordinator.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final
from uuid import UUID

from raylog.gateway.access import special_rules as special
from raylog.gateway.access.rules import (
    HandlerResult,
    PerItemRule,
    Rule,
    WholeRequestRule,
    group_of,
    identified_topic_of,
    topic_of,
    transaction_of,
)
from raylog.gateway.context import RequestContext
from raylog.gateway.registry import Api
from raylog.model.acls import Operation, Resource
from raylog.protocol.topic_produce import TopicProduce

_WRITE: Final[int] = Operation.WRITE.value
_TOPIC: Final[int] = Resource.TOPIC.value


def authorize(api: Api, context: RequestContext, request: Any) -> HandlerResult:
    """Call ``api.handler`` for the authorized parts of the request, and respond to the other parts with errors."""
    services = context.services
    # ACLs can be switched on while a connection is open, so this is decided for each request.
    if not (services.has_acls or services.has_registry) or api.key in _OPEN_TO_ALL:
        return api.handler(context, request)
    if isinstance(request, TopicProduce) and _may_write(context, request.shape.topic):
        return api.handler(context, request)
    return _RULES[api.key](api, context, request)


def _may_write(context: RequestContext, topic: str | UUID) -> bool:
    """Return whether the client may write to a topic, which is all that a Produce without a transaction requires."""
    if isinstance(topic, str):
        return context.may(_WRITE, _TOPIC, topic)
    route = context.router.topic_by_id(topic)
    return route is not None and context.may(_WRITE, _TOPIC, route.name)


def _topics(
    operation: Operation, request_field: str = "topics", response_field: str = "topics", *, or_cluster: bool = False
) -> PerItemRule:
    return PerItemRule(
        operation=operation,
        request_field=request_field,
        response_field=response_field,
        need=topic_of,
        or_cluster=or_cluster,
    )


def _cluster(operation: Operation, **items: str) -> WholeRequestRule:
    return WholeRequestRule(operation=operation, items=items)


def _of_group(operation: Operation, then: Rule | None = None, **items: str) -> WholeRequestRule:
    return WholeRequestRule(
        operation=operation, resource=Resource.GROUP, field="group_id", items=items or None, then=then
    )


def _of_transaction(then: Rule | None = None, unnamed: Rule | None = None, **items: str) -> WholeRequestRule:
    """Build the rule for a transactional request, which requires WRITE permission on its transactional id."""
    return WholeRequestRule(
        operation=Operation.WRITE,
        resource=Resource.TRANSACTIONAL_ID,
        field="transactional_id",
        items=items or None,
        then=then,
        unnamed=unnamed,
    )


def _checked_by_subscription(api: Api, context: RequestContext, request: Any) -> HandlerResult:
    """Leave a Fetch to ``gateway.fetch.subscription``, which also checks the topics that a session's request omits."""
    return api.handler(context, request)


_PRODUCE: Final = replace(
    _topics(Operation.WRITE, "topic_data", "responses"), need=identified_topic_of, handler_rejects_unknown_ids=True
)
"""Producers retry after UNKNOWN_TOPIC_ID, so the handler must see that failure to keep later batches in order."""


_RULES: Final[Mapping[int, Rule]] = {
    0: _of_transaction(_PRODUCE, _PRODUCE, topic_data="responses"),
    1: _checked_by_subscription,
    2: _topics(Operation.DESCRIBE),
    3: special.metadata,
    8: _of_group(Operation.READ, replace(_topics(Operation.READ), need=identified_topic_of), topics="topics"),
    9: special.offset_fetch,
    10: special.find_coordinator,
    11: _of_group(Operation.READ),
    12: _of_group(Operation.READ),
    13: _of_group(Operation.READ),
    14: _of_group(Operation.READ),
    15: special.DESCRIBED_GROUPS,
    16: PerItemRule(
        operation=Operation.DESCRIBE,
        request_field="",
        response_field="groups",
        need=group_of,
        or_cluster=True,
    ),
    19: special.create_topics,
    20: special.DELETED_TOPICS,
    21: _topics(Operation.DELETE),
    22: _of_transaction(unnamed=special.init_producer_id),
    23: _topics(Operation.DESCRIBE),
    24: PerItemRule(
        operation=Operation.WRITE,
        request_field="transactions",
        response_field="results_by_transaction",
        need=transaction_of,
    ),
    25: _of_transaction(_of_group(Operation.READ)),
    26: _of_transaction(),
    27: WholeRequestRule(
        operation=Operation.ALTER, or_operation=Operation.CLUSTER_ACTION, items={"markers": "markers"}
    ),
    28: _of_transaction(_of_group(Operation.READ, _topics(Operation.READ), topics="topics"), topics="topics"),
    29: _cluster(Operation.DESCRIBE),
    30: _cluster(Operation.ALTER, creations="results"),
    31: _cluster(Operation.ALTER, filters="filter_results"),
    32: special.DESCRIBED_CONFIGS,
    33: special.ALTERED_CONFIGS,
    34: WholeRequestRule(operation=Operation.ALTER, items={"dirs.topics": "results"}),
    35: _cluster(Operation.DESCRIBE),
    37: _topics(Operation.ALTER, "topics", "results"),
    42: PerItemRule(operation=Operation.DELETE, request_field="groups_names", response_field="results", need=group_of),
    43: _cluster(Operation.ALTER, topic_partitions="replica_election_results"),
    44: special.ALTERED_CONFIGS,
    45: _cluster(Operation.ALTER, topics="responses"),
    46: _cluster(Operation.DESCRIBE, topics="topics"),
    47: _of_group(Operation.DELETE, _topics(Operation.READ)),
    48: _cluster(Operation.DESCRIBE_CONFIGS),
    49: _cluster(Operation.ALTER_CONFIGS, entries="entries"),
    50: _cluster(Operation.DESCRIBE),
    51: _cluster(Operation.ALTER, deletions="results", upsertions="results"),
    55: _cluster(Operation.DESCRIBE),
    61: _topics(Operation.READ),
    65: special.describe_transactions,
    66: PerItemRule(
        operation=Operation.DESCRIBE,
        request_field="",
        response_field="transaction_states",
        need=transaction_of,
    ),
    68: _of_group(Operation.READ, special.subscribed_topics),
    69: special.describe_consumer_groups,
    74: _cluster(Operation.DESCRIBE_CONFIGS),
    75: special.describe_topic_partitions,
    76: _of_group(Operation.READ, special.subscribed_topics),
    77: special.describe_consumer_groups,
    78: _of_group(Operation.READ),
    79: _of_group(Operation.READ),
    88: _of_group(Operation.READ, special.topology_topics),
    89: special.describe_streams_groups,
    90: special.DESCRIBED_GROUPS,
    91: _of_group(Operation.READ, _topics(Operation.READ, "topics", "responses")),
    92: _of_group(Operation.DELETE, _topics(Operation.READ, "topics", "responses")),
    93: _of_group(Operation.READ),
}
"""The authorization rules by API key."""

_OPEN_TO_ALL: Final = frozenset({17, 18, 36, 60, 71, 72})
"""The APIs that need no permission: ApiVersions, the SASL and telemetry APIs, and DescribeCluster, which reveals no
more than Metadata."""
