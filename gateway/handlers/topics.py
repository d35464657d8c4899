"""CreateTopics, CreatePartitions and DeleteTopics, which the controller carries out.

Each response waits until this gateway's routing table reflects the change, so that the client's next request sees it.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import cache, partial
from typing import Any, Final

from kio.schema.errors import ErrorCode

from raylog.gateway.broker.balancer_view import real_replicas
from raylog.gateway.context import RequestContext
from raylog.gateway.handlers.common.topic_creation import mutation_quota, wait_for_leaders, wait_for_routes
from raylog.gateway.registry import handles
from raylog.model.admin import LEADER_WAIT_MS_MAX, NewTopic, TopicResult, TopicSelector
from raylog.model.errors import RetryError
from raylog.model.ids import TopicId
from raylog.model.runtime.clock import yielding
from raylog.model.settings import broker_config, topic_config
from raylog.protocol.kafka.topics import (
    CreatableTopic,
    CreatableTopicConfigs,
    CreatableTopicResult,
    CreatePartitionsRequest,
    CreatePartitionsResponse,
    CreatePartitionsTopicResult,
    CreateTopicsRequest,
    CreateTopicsResponse,
    DeletableTopicResult,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
)
from raylog.protocol.values import NO_THROTTLE, i8, i16, i32, to_ms, topic_name
from raylog.protocol.writer import written

_Overrides = frozenset[tuple[str, str]]
_REPEATED: Final = "The topic appears more than once in the request."
_STRICT_SINCE: Final = {19: 6, 20: 5, 37: 3}
"""The first version of each API whose clients know THROTTLING_QUOTA_EXCEEDED (KIP-599)."""


@handles(
    CreateTopicsRequest,
    2,
    7,
    left_out="Placement by replica assignment. The controller chooses each partition's leader.",
)
async def create_topics(context: RequestContext, request: CreateTopicsRequest) -> CreateTopicsResponse:
    """CreateTopics (key 19), versions 2-7: KIP-464 (defaults), KIP-525 (settings in the response), KIP-516 (topic ids).

    This handler checks the structure of the request, and the controller validates names, counts and settings. The
    response waits until this gateway's routing table has the topics and their leaders, so that the client's next
    request finds them.

    Replicas exist only in the metadata that clients see. The replication factor may therefore exceed the number of
    brokers. The controller chooses the broker that serves a partition.
    """
    repeated = _repeated(topic.name for topic in request.topics)
    results = [_refused(name, ErrorCode.invalid_request, _REPEATED) for name in repeated]
    new = [_new_topic(context, topic) for topic in request.topics if topic.name not in repeated]
    create = partial(context.services.controller.create_topics, new)
    results += await _create_and_wait(context, request, create, {topic.name: None for topic in new})
    order = {topic.name: place for place, topic in enumerate(request.topics)}
    results.sort(key=lambda result: order.get(topic_name(result.name), len(order)))
    configs_of = cache(partial(_configs, context))  # most topics of a request have the same settings
    topics = [_result(result, configs_of) async for result in yielding(results, context.services.clock)]
    return CreateTopicsResponse(throttle_time=NO_THROTTLE, topics=tuple(topics))


def _new_topic(context: RequestContext, topic: CreatableTopic) -> NewTopic:
    return NewTopic(
        name=topic.name,
        partitions=topic.num_partitions,
        replication_factor=topic.replication_factor,
        assignments={
            each.partition_index: real_replicas(context.routes.index, each.broker_ids) for each in topic.assignments
        },
        configs={config.name: config.value for config in topic.configs},  # as in Kafka, the last value wins
    )


def _repeated[T](items: Iterable[T]) -> set[T]:
    return {item for item, count in Counter(items).items() if count > 1}


async def _create_and_wait(
    context: RequestContext,
    request: CreateTopicsRequest | CreatePartitionsRequest,
    call: Callable[..., Awaitable[list[TopicResult]]],
    counts: Mapping[str, int | None],
) -> list[TopicResult]:
    """Create topics or partitions, wait a few seconds at most for them to have leaders, and return each topic's result.

    ``call`` sends the request to the controller, and waits for a restarting one until the request's timeout. ``counts``
    has each topic's expected partition count, or None to use the count in the controller's result.
    """
    if not counts:
        return []
    timeout_ms = max(0, to_ms(request.timeout))
    until_s = context.services.clock.monotonic() + min(timeout_ms, LEADER_WAIT_MS_MAX) / 1000
    try:
        results = await _within_quota(
            context, partial(call, validate_only=request.validate_only, timeout_ms=timeout_ms)
        )
    except RetryError as error:
        return [_refused(name, ErrorCode.request_timed_out, str(error)) for name in counts]
    if not request.validate_only:
        await wait_for_leaders(
            context, {one.name: counts[one.name] or one.partitions for one in results if not one.error_code}, until_s
        )
    return results


async def _within_quota(
    context: RequestContext, call: Callable[..., Awaitable[list[TopicResult]]]
) -> list[TopicResult]:
    """Call the controller with the client's mutation quota, and throttle the client if it has exceeded that."""
    clock, head = context.services.clock, context.head
    began_s = clock.monotonic()
    results = await call(quota=mutation_quota(context, is_strict=head.api_version >= _STRICT_SINCE[head.api_key]))
    if throttle_s := max((result.throttle_s for result in results), default=0.0):
        context.client.throttle(context.position, began_s + throttle_s - clock.monotonic())
    return results


def _refused(name: str, code: ErrorCode, message: str, topic_id: TopicId | None = None) -> TopicResult:
    return TopicResult(name=name, topic_id=topic_id, error_code=code, error_message=message)


def _result(result: TopicResult, configs_of: Callable[[_Overrides], tuple[Any, ...]]) -> CreatableTopicResult:
    is_made = result.error_code == ErrorCode.none
    return CreatableTopicResult(
        name=topic_name(result.name),
        topic_id=result.topic_id,
        error_code=ErrorCode(result.error_code),
        error_message=result.error_message,
        num_partitions=i32(result.partitions if is_made else -1),
        replication_factor=i16(result.replication_factor if is_made else -1),
        configs=configs_of(frozenset(result.configs.items())) if is_made else (),
    )


def _configs(context: RequestContext, overrides: _Overrides) -> tuple[Any, ...]:
    """Encode a new topic's settings, whose format is the same in all versions that have them."""
    own, table = dict(overrides), context.table
    configs = (
        CreatableTopicConfigs(
            name=entry.name,
            value=own.get(entry.name, entry.value),  # Kafka echoes overrides unparsed
            read_only=entry.read_only,
            config_source=i8(entry.source),
            is_sensitive=False,
        )
        for entry in topic_config.describe(own, table.dynamic_broker_configs, table.static_broker_configs)
    )
    return tuple(written(CreatableTopicConfigs, config) for config in configs)


@handles(
    CreatePartitionsRequest,
    0,
    3,
    left_out="Placement by replica assignment. The controller chooses each partition's leader.",
)
async def create_partitions(context: RequestContext, request: CreatePartitionsRequest) -> CreatePartitionsResponse:
    """CreatePartitions (key 37), versions 0-3: KIP-195. Increases the partition counts of topics.

    Assignments determine only which replicas Metadata shows. The controller chooses the broker that serves a partition.
    The response waits until this gateway's routing table has the new partitions and their leaders, so that the next
    Metadata request finds them.
    """
    repeated = _repeated(topic.name for topic in request.topics)
    asked = {str(topic.name): topic for topic in request.topics}
    results = [_refused(name, ErrorCode.invalid_request, _REPEATED) for name in asked if name in repeated]
    counts = {name: int(topic.count) for name, topic in asked.items() if name not in repeated}
    assignments = {
        name: tuple(real_replicas(context.routes.index, each.broker_ids) for each in topic.assignments)
        for name, topic in asked.items()
        if name in counts and topic.assignments is not None
    }
    grow = partial(context.services.controller.create_partitions, counts, assignments=assignments)
    results += await _create_and_wait(context, request, grow, counts)
    return CreatePartitionsResponse(
        throttle_time=NO_THROTTLE,
        results=tuple(
            CreatePartitionsTopicResult(
                name=topic_name(result.name),
                error_code=ErrorCode(result.error_code),
                error_message=result.error_message,
            )
            for result in results
        ),
    )


@handles(DeleteTopicsRequest, 1, 6)
async def delete_topics(context: RequestContext, request: DeleteTopicsRequest) -> DeleteTopicsResponse:
    """DeleteTopics (key 20), versions 1-6: KIP-516 (by topic id, from v6).

    The response waits until the topics have disappeared from this gateway's routing table.
    """
    selectors = [
        TopicSelector(name=topic.name, topic_id=None if topic.topic_id is None else TopicId(topic.topic_id))
        for topic in request.topics
    ]
    repeated = _repeated(selectors)
    faults = {selector: _fault(context, selector, is_repeated=selector in repeated) for selector in selectors}
    good = [selector for selector in selectors if faults[selector] is None]
    results = [fault for fault in faults.values() if fault is not None]
    delete = partial(context.services.controller.delete_topics, good, timeout_ms=max(0, to_ms(request.timeout)))
    try:
        results += await _within_quota(context, delete) if good else []
    except RetryError as error:
        results += [_refused(each.name or "", ErrorCode.request_timed_out, str(error), each.topic_id) for each in good]
    gone = {result.topic_id for result in results if result.error_code == ErrorCode.none}
    await wait_for_routes(context, lambda _: not any(map(context.router.topic_by_id, gone)))
    responses = tuple(
        DeletableTopicResult(
            name=topic_name(result.name) if result.name else None,
            topic_id=result.topic_id,
            error_code=ErrorCode(result.error_code),
            error_message=result.error_message,
        )
        for result in results
    )
    return DeleteTopicsResponse(throttle_time=NO_THROTTLE, responses=responses)


def _fault(context: RequestContext, selector: TopicSelector, *, is_repeated: bool) -> TopicResult | None:
    """Return the error for an invalid or disabled topic deletion, or None if the deletion can proceed."""
    code = ErrorCode.invalid_request
    if (selector.name is None) == (selector.topic_id is None):
        message = "Specify either the name or the id of the topic to delete, but not both."
    elif is_repeated:
        message = _REPEATED
    elif not broker_config.effective(context.table.broker_configs).delete_topic_enable:
        code, message = ErrorCode.topic_deletion_disabled, "The broker setting delete.topic.enable is false."
    else:
        return None
    return _refused(selector.name or "", code, message, selector.topic_id)
