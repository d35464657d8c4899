"""Metadata (key 3), versions 0-13: KIP-361 (opting out of auto-creation), KIP-430 (authorized operations), KIP-516
(topic ids), KIP-700 (cluster operations moved to DescribeCluster), KIP-899 (v13: rebootstrap code, never needed here).

- A missing topic is created if both the client and ``auto.create.topics.enable`` allow it. The response waits until the
  partitions have leaders, so that the producer's first request succeeds. Concurrent requests for the topic wait too:
  librdkafka sends two requests and trusts the last response, and if that has no leader, it retries only after two
  seconds.
- A request for all topics, or by topic id, creates nothing.
- Producers that opt in see virtual broker ids (``gateway.broker.producer_view``).
- A response with thousands of partitions is built in steps, so that other requests are served in between.
"""

from collections.abc import Sequence
from typing import Final
from uuid import UUID

from kio.schema.errors import ErrorCode
from kio.schema.types import TopicName

from raylog.gateway.broker.balancer_view import with_spare_ids
from raylog.gateway.broker.cluster_view import partition_view
from raylog.gateway.broker.producer_view import broker_view, views_for_producers
from raylog.gateway.context import RequestContext
from raylog.gateway.handlers.common.topic_creation import create_topics
from raylog.gateway.leaders.routing import RouteIndex
from raylog.gateway.registry import handles
from raylog.model.acls import Resource
from raylog.model.routing import BrokerEndpoint, TopicRoute
from raylog.model.settings.topic_config import topic_name_fault
from raylog.protocol.kafka.topics import (
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from raylog.protocol.values import NO_THROTTLE, broker_id, i32, topic_name

_STEP_PARTITIONS: Final = 1_000


@handles(MetadataRequest, 0, 13)
async def metadata(context: RequestContext, request: MetadataRequest) -> MetadataResponse:
    zone = await context.client_zone()
    if request.topics is None:
        found: Sequence[TopicRoute | MetadataResponseTopic] = list(context.table.topics.values())
    else:
        found = await _asked_for(context, request.topics, may_create=request.allow_auto_topic_creation)
    routes, broker = context.shown_routes, context.services.broker
    cache = broker.balancer_metadata_cache if context.client.listener.is_load_balanced else broker.metadata_cache
    version, configured = context.head.api_version, routes.config.raylog_producer_brokers
    view = broker_view(context.client, context.client_id, request, api_version=version, configured=configured)
    topics, made = [], 0
    for topic in found:
        if isinstance(topic, TopicRoute):
            operations = context.allowed(
                Resource.TOPIC, topic.name, is_asked=request.include_topic_authorized_operations
            )
            topic = MetadataResponseTopic(
                error_code=ErrorCode.none,
                name=topic_name(topic.name),
                topic_id=topic.topic_id,
                is_internal=topic.internal,
                partitions=cache.partitions_of(routes, topic, zone, _partitions, ids=view.ids_for(routes, topic)),
                topic_authorized_operations=operations,
            )
        topics.append(topic)
        made += len(topic.partitions)
        if made >= _STEP_PARTITIONS:
            made = 0
            await context.services.clock.sleep(0)
    operations = context.allowed(Resource.CLUSTER, is_asked=request.include_cluster_authorized_operations)
    return MetadataResponse(
        throttle_time=NO_THROTTLE,
        brokers=_brokers(context, view.brokers(routes)),
        cluster_id=routes.table.cluster_id,
        controller_id=broker_id(routes.table.controller_broker),
        topics=tuple(topics),
        cluster_authorized_operations=operations,
        error_code=ErrorCode.none,
    )


def _brokers(context: RequestContext, brokers: Sequence[BrokerEndpoint]) -> tuple[MetadataResponseBroker, ...]:
    if context.client.listener.is_load_balanced:
        brokers = with_spare_ids(brokers, context.client)
    return tuple(
        MetadataResponseBroker(node_id=broker_id(one.broker_id), host=at.host, port=i32(at.port), rack=one.rack)
        for one in brokers
        for at in [context.address_of(one)]
    )


async def _asked_for(
    context: RequestContext, topics: Sequence[MetadataRequestTopic], *, may_create: bool
) -> list[TopicRoute | MetadataResponseTopic]:
    """Look up the topics of a Metadata request, and auto-create missing ones if that is allowed.

    Return each topic's entry in the routing table, or an error entry for the response if the topic is still missing.
    """
    # The id takes precedence over the name: with an id, Java's admin client sends an empty name, not null.
    by_id = [topic.topic_id for topic in topics if topic.topic_id]
    # As in Kafka, a duplicate name appears only once in the response.
    names = list(dict.fromkeys(str(t.name) for t in topics if t.name is not None and not t.topic_id))
    errors = {name: ErrorCode.invalid_topic_exception for name in names if topic_name_fault(name) is not None}
    for name in names:
        if (created := context.services.broker.topics_in_creation.get(name)) is not None:
            await created.wait()
    missing = [name for name in names if name not in context.table.topics and name not in errors]
    # A topic that still existed when the request was authorized has not been checked for CREATE permission.
    missing = [name for name in missing if context.may_create(name)]
    if missing and may_create and context.routes.index.config.auto_create_topics_enable:
        errors |= await create_topics(context, missing)
    unknown = ErrorCode.unknown_topic_or_partition
    return [
        *(context.router.topic(name) or _missing(errors.get(name, unknown), topic_name(name), None) for name in names),
        *(context.router.topic_by_id(each) or _missing(ErrorCode.unknown_topic_id, None, each) for each in by_id),
    ]


def _missing(error: ErrorCode, name: TopicName | None, topic_id: UUID | None) -> MetadataResponseTopic:
    return MetadataResponseTopic(error_code=error, name=name, topic_id=topic_id, partitions=())


def _partitions(
    routes: RouteIndex, topic: TopicRoute, zone: str | None, ids: int
) -> tuple[MetadataResponsePartition, ...]:
    views = (partition_view(routes, topic, index, zone) for index in range(len(topic.partitions)))
    return tuple(views_for_producers(routes, topic, views, ids) if ids > 1 else views)
