"""Metadata (key 3), versions 0-13: KIP-361 (opting out of auto-creation), KIP-430 (authorized operations), KIP-516
(topic ids), KIP-700 (cluster operations moved to DescribeCluster), KIP-899 (v13: rebootstrap code, never needed here).

- A missing topic is created if both the client and ``auto.create.topics.enable`` allow it. The response waits until the
  partitions have leaders, so that the producer's first request succeeds. Concurrent requests for the topic wait too:
  librdkafka sends two requests and trusts the last response, and if that has no leader, it retries only after two
  seconds.
- A request for all topics, or by topic id, creates nothing.
- As in Kafka, the response is built only when the connection's earlier responses have been sent. One that had waited
  behind a slow Produce could send its producer to a former broker, and gateways would misjudge its batches' order.
- Producers that opt in see virtual broker ids (``gateway.broker.producer_view``).
- Topics are encoded in steps and cached (``gateway.broker.metadata_cache``).
"""

from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any
from uuid import UUID

from kio.schema.errors import ErrorCode
from kio.schema.types import TopicName

from raylog.gateway.broker.balancer_view import with_spare_ids
from raylog.gateway.broker.metadata_cache import Audience, TopicEncoder
from raylog.gateway.broker.producer_view import broker_view, duplicates_at_omitted_brokers, ignores_partner_changes
from raylog.gateway.context import RequestContext
from raylog.gateway.handlers.common.topic_creation import create_topics, mutation_quota
from raylog.gateway.registry import handles
from raylog.model.acls import Operation, Resource
from raylog.model.ids import BrokerId
from raylog.model.routing import BrokerEndpoint, TopicRoute
from raylog.model.settings.topic_config import topic_name_fault
from raylog.protocol.gather import in_memory
from raylog.protocol.kafka.topics import (
    MetadataRequest,
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponseTopic,
)
from raylog.protocol.transport.frame_memory import SIZE_BYTES
from raylog.protocol.values import NO_THROTTLE, broker_id, i32, topic_name
from raylog.protocol.wire import encode_response


@handles(MetadataRequest, 0, 13)
async def metadata(context: RequestContext, request: MetadataRequest) -> MetadataResponse | bytes:
    # The id takes precedence over the name: with an id, Java's admin client sends an empty name, not null.
    # As in Kafka, a duplicate id or name appears only once in the response.
    ids = list(dict.fromkeys(topic.topic_id for topic in request.topics or () if topic.topic_id))
    names = list(dict.fromkeys(str(t.name) for t in request.topics or () if t.name is not None and not t.topic_id))
    errors = await _create_missing(context, names, may_create=request.allow_auto_topic_creation)
    await context.client.responses_sent(context.head.api_key, before=context.position)
    await context.client.redirector.await_leaders(may_create_topics=request.allow_auto_topic_creation)
    zone = await context.client_zone()
    context.client.redirector.note_metadata()
    found = _look_up(context, names, ids, errors)
    routes, broker = context.shown_routes, context.services.broker
    cache = broker.balancer_metadata_cache if context.client.listener.is_load_balanced else broker.metadata_cache
    version, configured = context.head.api_version, routes.config.raylog_producer_brokers
    view = broker_view(context.client, context.client_id, request, api_version=version, configured=configured)
    audience = Audience(version, zone, view, ignores_partner_changes(context.client), _pauses(context, request, found))
    encoder = cache.encoder(routes, audience, context.services.clock)
    operations = context.allowed(Resource.CLUSTER, is_asked=request.include_cluster_authorized_operations)
    response = MetadataResponse(
        throttle_time=NO_THROTTLE,
        brokers=_brokers(context, view.brokers(routes)),
        cluster_id=routes.table.cluster_id,
        controller_id=broker_id(_controller(context)),
        topics=(),
        cluster_authorized_operations=operations,
        error_code=ErrorCode.none,
    )
    if request.topics is not None:
        return replace(response, topics=await _entries(context, request, encoder, found))
    key = audience, _principal(context), response.brokers, operations, request.include_topic_authorized_operations
    if (frame := cache.listing(routes, key)) is not None:
        return frame
    topics = await _entries(context, request, encoder, routes.table.topics.values())
    response = replace(response, topics=topics)
    if any(topic.partitions for topic in topics):
        return response  # the connection would not see the error codes in a frame
    frame = cache.listing(routes, key) or b"".join(in_memory(encode_response(0, response, version)))[SIZE_BYTES:]
    cache.keep_listing(routes, key, frame)
    return frame


def _controller(context: RequestContext) -> BrokerId:
    """Return the broker for admin requests, which is this one if it is advertised. Another might just have failed, and
    librdkafka would wait for it until its next periodic refresh."""
    own, routes = context.shown_broker.broker_id, context.shown_routes
    return own if own in routes.broker_places else routes.table.controller_broker


def _pauses(context: RequestContext, request: MetadataRequest, topics: Iterable[object]) -> bool:
    """Return whether the response shows no leaders, and if so, tell the connection which topics it pauses."""
    redirector = context.client.redirector
    if not redirector.hides_leaders(may_create_topics=request.allow_auto_topic_creation):
        return False
    for topic in topics:
        if isinstance(topic, TopicRoute):
            redirector.closing.note_leaderless(topic.name)
    return True


def _principal(context: RequestContext) -> Hashable:
    """Return everything about the client that authorization depends on."""
    client = context.client
    return client.listener.is_registry, (client.user, client.host) if context.services.has_acls else None


async def _entries(
    context: RequestContext,
    request: MetadataRequest,
    encoder: TopicEncoder,
    topics: Iterable[TopicRoute | MetadataResponseTopic],
) -> tuple[Any, ...]:
    """Return the response's topics. A request for all topics gets only those that the client may describe."""
    is_filtered = request.topics is None and context.services.has_acls
    is_asked, resource = request.include_topic_authorized_operations, Resource.TOPIC
    entries: list[object] = []
    for topic in topics:
        if not isinstance(topic, TopicRoute):
            entries.append(topic)
        elif not is_filtered or context.may(Operation.DESCRIBE, resource, topic.name):
            entries.append(await encoder.topic(topic, context.allowed(resource, topic.name, is_asked=is_asked)))
        await encoder.count(1)
    return tuple(entries)


def _brokers(context: RequestContext, brokers: Sequence[BrokerEndpoint]) -> tuple[MetadataResponseBroker, ...]:
    if context.client.listener.is_load_balanced:
        brokers = with_spare_ids(brokers, context.client)
    elif _needs_own_broker(context):
        brokers = (*brokers, context.shown_broker)
    return tuple(
        MetadataResponseBroker(node_id=broker_id(one.broker_id), host=at.host, port=i32(at.port), rack=one.rack)
        for one in brokers
        for at in [context.address_of(one)]
    )


def _needs_own_broker(context: RequestContext) -> bool:
    """Return whether to list this gateway's broker although the routing table omits it, as it does after a pause.

    Otherwise librdkafka would drop this connection, and resend the batches that follow the request regardless of
    ``retries``. The broker leads no partition, so the producer still leaves.
    """
    return (
        context.shown_broker.broker_id not in context.shown_routes.broker_places
        and duplicates_at_omitted_brokers(context.client)
        and context.client.redirector.has_produced
    )


async def _create_missing(context: RequestContext, names: Sequence[str], *, may_create: bool) -> dict[str, ErrorCode]:
    """Auto-create the missing topics if that is allowed, and return the errors of those that cannot be created."""
    errors = {name: ErrorCode.invalid_topic_exception for name in names if topic_name_fault(name) is not None}
    for name in names:
        if (created := context.services.broker.topics_in_creation.get(name)) is not None:
            await created.wait()
    missing = [name for name in names if name not in context.table.topics and name not in errors]
    is_enabled = may_create and context.routes.index.config.auto_create_topics_enable
    if not is_enabled or len(missing) > context.services.broker.limits.request_changes_max:
        return errors
    # A topic that still existed when the request was authorized has not been checked for CREATE permission.
    if missing := [name for name in missing if context.may_create(name)]:
        errors |= await create_topics(context, missing, mutation_quota(context, is_strict=True))
    return errors


def _look_up(
    context: RequestContext, names: Sequence[str], ids: Sequence[UUID], errors: Mapping[str, ErrorCode]
) -> list[TopicRoute | MetadataResponseTopic]:
    """Return each topic's entry in the routing table, or an error entry for the response if the topic is missing."""
    unknown = ErrorCode.unknown_topic_or_partition
    return [
        *(context.router.topic(name) or _missing(errors.get(name, unknown), topic_name(name), None) for name in names),
        *(context.router.topic_by_id(each) or _missing(ErrorCode.unknown_topic_id, None, each) for each in ids),
    ]


def _missing(error: ErrorCode, name: TopicName | None, topic_id: UUID | None) -> MetadataResponseTopic:
    return MetadataResponseTopic(error_code=error, name=name, topic_id=topic_id, partitions=())
