"""Authorization rules for the APIs that the common rule types do not cover."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from typing import Any, Final

from kio.schema.errors import ErrorCode

from raylog.gateway.access.rules import (
    CLUSTER,
    HandlerResult,
    NamedResource,
    PerItemRule,
    Rule,
    group_of,
    split,
    topic_of,
    transaction_of,
    transform_response,
    with_refusals,
)
from raylog.gateway.context import RequestContext
from raylog.gateway.handlers.common.reports import REPORTS
from raylog.gateway.handlers.offsets import with_errors
from raylog.gateway.registry import Api
from raylog.model.acls import Operation, Resource
from raylog.model.settings.config_key import ResourceType
from raylog.protocol.kafka import response_class
from raylog.protocol.kafka.groups import FindCoordinatorRequest
from raylog.protocol.kafka.offsets import (
    OffsetFetchRequest,
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponseTopics,
)
from raylog.protocol.kafka.topics import (
    CreatableTopicResult,
    CreateTopicsRequest,
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse,
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponseTopic,
)
from raylog.protocol.kafka.transactions import (
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
    InitProducerIdRequest,
    InitProducerIdResponse,
)
from raylog.protocol.refusals import item_type, refusal, response_with
from raylog.protocol.values import i16, i32

_TOPIC_DENIED: Final = ErrorCode.topic_authorization_failed
_TOPICS: Final = PerItemRule(
    operation=Operation.DESCRIBE, request_field="topics", response_field="topics", need=topic_of
)
DESCRIBED_GROUPS: Final[PerItemRule] = PerItemRule(
    operation=Operation.DESCRIBE, request_field="groups", response_field="groups", need=group_of
)


def _may_describe(context: RequestContext, topics: Iterable[str]) -> bool:
    return all(context.may(Operation.DESCRIBE, Resource.TOPIC, name) for name in topics)


def metadata(api: Api, context: RequestContext, request: MetadataRequest) -> HandlerResult:
    """Authorize Metadata. Each topic requires DESCRIBE permission, and also CREATE if it would be auto-created.

    Every client gets the list of brokers, even if it has no permission for any topic.
    """
    if request.topics is None:
        return api.handler(context, request)  # it lists only the topics that the client may describe
    creates = request.allow_auto_topic_creation and context.routes.index.config.auto_create_topics_enable

    def may_ask(topic: MetadataRequestTopic) -> bool:
        need = topic_of(context, topic)
        if need is None or not context.may(Operation.DESCRIBE, *need):
            return False
        return not creates or need[1] in context.table.topics or context.may_create(need[1])

    allowed, refused = split(request.topics, may_ask)
    if not refused:
        return api.handler(context, request)
    refusals = [_metadata_refusal(context, topic) for topic in refused]
    return with_refusals(api, context, replace(request, topics=allowed), "topics", refusals)


def _metadata_refusal(context: RequestContext, topic: MetadataRequestTopic) -> Any:
    # With a topic id, Java's admin client sends an empty name, but the response has none.
    return _TOPICS.refusal(context, MetadataResponseTopic, replace(topic, name=None) if topic.topic_id else topic)


def describe_topic_partitions(
    api: Api, context: RequestContext, request: DescribeTopicPartitionsRequest
) -> HandlerResult:
    """Authorize DescribeTopicPartitions. A request for all topics becomes one for those that the client may describe.

    Filtering the response would not be enough, because its cursor names the first topic of the next page.
    """
    if request.topics:
        return _TOPICS(api, context, request)
    kind = item_type(DescribeTopicPartitionsRequest, "topics")
    topics = tuple(kind(name=name) for name in context.table.topics if _TOPICS.may(context, name))
    if not topics:
        return response_with(DescribeTopicPartitionsResponse, ErrorCode.none, next_cursor=None)
    return api.handler(context, replace(request, topics=topics))


_CREATED_TOPICS: Final = replace(_TOPICS, operation=Operation.CREATE, or_cluster=True)


def create_topics(api: Api, context: RequestContext, request: CreateTopicsRequest) -> HandlerResult:
    """Authorize CreateTopics. The response describes a new topic only with DESCRIBE_CONFIGS permission (KIP-525)."""

    def authorized(topic: CreatableTopicResult) -> CreatableTopicResult:
        if topic.error_code or context.may(Operation.DESCRIBE_CONFIGS, Resource.TOPIC, topic.name):
            return topic
        return replace(
            topic,
            topic_config_error_code=i16(_TOPIC_DENIED),
            num_partitions=i32(-1),
            replication_factor=i16(-1),
            configs=(),
        )

    return transform_response(
        context,
        _CREATED_TOPICS(api, context, request),
        lambda _, response: replace(response, topics=tuple(map(authorized, response.topics))),
    )


class _DeletionRule(PerItemRule):
    """Authorizes DeleteTopics. A client that may only describe a topic learns whether it exists, and its name."""

    def refusal(self, context: RequestContext, kind: Any, item: Any) -> Any:
        need = self.need(context, item)
        if need is None or context.is_reserved(self.operation, *need) or not context.may(Operation.DESCRIBE, *need):
            return super().refusal(context, kind, item)
        if need[1] not in context.table.topics:
            return refusal(kind, item, ErrorCode.unknown_topic_or_partition)
        return replace(super().refusal(context, kind, item), name=need[1])


DELETED_TOPICS: Final[PerItemRule] = _DeletionRule(
    operation=Operation.DELETE, request_field="topics", response_field="responses", need=topic_of, or_cluster=True
)


class _ConfigRule(PerItemRule):
    """Authorizes a config API. Raylog's admin resources, such as links, require ALTER permission on the cluster."""

    def may(self, context: RequestContext, item: Any) -> bool:
        return context.may(Operation.ALTER, *CLUSTER) if _admin_feature(item) else super().may(context, item)

    def refusal(self, context: RequestContext, kind: Any, item: Any) -> Any:
        if feature := _admin_feature(item):
            message = f"{feature} require permission to alter the cluster."
            return refusal(kind, item, ErrorCode.cluster_authorization_failed, message)
        return super().refusal(context, kind, item)


def _admin_feature(item: Any) -> str:
    return REPORTS[item.resource_type].what if item.resource_type in REPORTS else ""


def _config_resource(context: RequestContext, item: Any) -> NamedResource:
    """Return the resource whose ACLs govern one entry of a config request."""
    match item.resource_type:
        case ResourceType.TOPIC:
            return Resource.TOPIC, item.resource_name
        case ResourceType.GROUP:
            return Resource.GROUP, item.resource_name
        case _:
            return CLUSTER


DESCRIBED_CONFIGS: Final[PerItemRule] = _ConfigRule(
    operation=Operation.DESCRIBE_CONFIGS, request_field="resources", response_field="results", need=_config_resource
)
ALTERED_CONFIGS: Final[PerItemRule] = replace(
    DESCRIBED_CONFIGS, operation=Operation.ALTER_CONFIGS, response_field="responses"
)

_COORDINATED: Final[dict[int, Resource]] = {0: Resource.GROUP, 1: Resource.TRANSACTIONAL_ID}
"""The resource type for each FindCoordinator key type. The handler rejects all other key types."""


def find_coordinator(api: Api, context: RequestContext, request: FindCoordinatorRequest) -> HandlerResult:
    resource = _COORDINATED.get(request.key_type)
    if resource is None:
        return api.handler(context, request)
    keys = PerItemRule(
        operation=Operation.DESCRIBE,
        request_field="coordinator_keys",
        response_field="coordinators",
        need=lambda _, key: (resource, key),
    )
    return keys(api, context, request)


def offset_fetch(api: Api, context: RequestContext, request: OffsetFetchRequest) -> HandlerResult:
    """Authorize OffsetFetch. A topic that the client may not describe gets errors if the request names it, and is
    otherwise omitted."""
    names_topics = {group.group_id: group.topics is not None for group in request.groups}

    def topics(group: OffsetFetchResponseGroup) -> Iterator[OffsetFetchResponseTopics]:
        for found in group.topics:
            # Offsets outlive their topic, so check the name. Only the error entry for an unknown id has none.
            if found.name is None or _TOPICS.may(context, found.name):
                yield found
            elif names_topics[group.group_id]:
                yield refusal(OffsetFetchResponseTopics, found, _TOPIC_DENIED)

    def authorized(context: RequestContext, response: OffsetFetchResponse) -> OffsetFetchResponse:
        groups = tuple(replace(group, topics=tuple(topics(group))) for group in response.groups)
        return with_errors(context, request, replace(response, groups=groups))

    return transform_response(context, DESCRIBED_GROUPS(api, context, request), authorized)


def _subscribing(topics_of: Callable[[Any], Iterable[str]]) -> Rule:
    """Build an ACL check that rejects a group heartbeat unless the client has DESCRIBE permission on all its topics.

    ``topics_of`` extracts the topic names from the request.
    """

    def rule(api: Api, context: RequestContext, request: object) -> HandlerResult:
        is_allowed = _may_describe(context, topics_of(request))
        return api.handler(context, request) if is_allowed else response_with(response_class(api.key), _TOPIC_DENIED)

    return rule


def _describing(topics_of: Callable[[Any], Iterable[str]]) -> Rule:
    """Build the ACL check for an API that describes groups.

    The client needs DESCRIBE permission on a group and on all its topics, or gets an error for that group.
    ``topics_of`` extracts the topic names from a group's description.
    """
    groups = replace(DESCRIBED_GROUPS, request_field="group_ids")
    message = "The group has described topic(s) that the client is not authorized to describe."

    def authorized(context: RequestContext, response: Any) -> Any:
        found = (
            one if _may_describe(context, topics_of(one)) else refusal(type(one), one.group_id, _TOPIC_DENIED, message)
            for one in response.groups
        )
        return replace(response, groups=tuple(found))

    return lambda api, context, request: transform_response(context, groups(api, context, request), authorized)


def _assigned_topics(group: Any) -> set[str]:
    assignments = [member.assignment for member in group.members]
    assignments += [member.target_assignment for member in group.members if hasattr(member, "target_assignment")]
    return {str(part.topic_name) for assignment in assignments for part in assignment.topic_partitions}


def _topics_of(topology: Any) -> set[str]:
    """Return the topics of a Kafka Streams topology in a request or a response."""
    names: set[str] = set()
    for part in () if topology is None else topology.subtopologies or ():
        names |= {*part.source_topics, *part.repartition_sink_topics}
        names |= {topic.name for topic in (*part.repartition_source_topics, *part.state_changelog_topics)}
    return names


def _described_topics(description: Any) -> set[str]:
    """Return the source and sink topics in a Kafka Streams topology description (KIP-1331).

    Unlike the topology in a heartbeat, the description includes topics that the application only writes to.
    """
    parts = () if description is None else description.subtopologies
    nodes = [node for part in parts for node in part.nodes]
    for store in () if description is None else description.global_stores:
        nodes += store.source, store.processor
    return {name for node in nodes for name in (*node.source_topics, node.sink_topic) if name is not None}


subscribed_topics: Final[Rule] = _subscribing(lambda request: request.subscribed_topic_names or ())
topology_topics: Final[Rule] = _subscribing(lambda request: _topics_of(request.topology))
describe_consumer_groups: Final[Rule] = _describing(_assigned_topics)
describe_streams_groups: Final[Rule] = _describing(
    lambda group: _topics_of(group.topology) | _described_topics(getattr(group, "topology_description", None))
)


def init_producer_id(api: Api, context: RequestContext, request: InitProducerIdRequest) -> HandlerResult:
    """Authorize InitProducerId for an idempotent producer. The client needs IDEMPOTENT_WRITE permission on the cluster,
    or WRITE permission on at least one topic (KIP-679)."""
    client, authorizer = context.client, context.routes.index.authorizer
    if context.may(Operation.IDEMPOTENT_WRITE, *CLUSTER) or authorizer.allows_any(
        client.user, client.host, Operation.WRITE, Resource.TOPIC
    ):
        return api.handler(context, request)
    return response_with(InitProducerIdResponse, ErrorCode.cluster_authorization_failed)


_TRANSACTIONS: Final = PerItemRule(
    operation=Operation.DESCRIBE,
    request_field="transactional_ids",
    response_field="transaction_states",
    need=transaction_of,
)


def describe_transactions(api: Api, context: RequestContext, request: DescribeTransactionsRequest) -> HandlerResult:
    """Authorize DescribeTransactions. The response omits partitions of topics that the client may not describe."""

    def authorized(context: RequestContext, response: DescribeTransactionsResponse) -> DescribeTransactionsResponse:
        states = (
            replace(state, topics=tuple(one for one in state.topics if _may_describe(context, [one.topic])))
            for state in response.transaction_states
        )
        return replace(response, transaction_states=tuple(states))

    return transform_response(context, _TRANSACTIONS(api, context, request), authorized)
