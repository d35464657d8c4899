"""The config APIs: DescribeConfigs, AlterConfigs, IncrementalAlterConfigs and ListConfigResources.

The gateway validates the structure of a request. The controller validates the values and stores them.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final

from kio.schema.errors import ErrorCode

from raylog.gateway.context import RequestContext
from raylog.gateway.handlers.common.reports import COMMANDS, REPORTS, Fault, report, run_command
from raylog.gateway.handlers.common.topic_creation import wait_for_routes
from raylog.gateway.registry import handles
from raylog.model.admin import ConfigAlteration, ConfigChange
from raylog.model.errors import RetryError
from raylog.model.ids import BALANCER_BROKER_ID, broker_named
from raylog.model.links import LINK
from raylog.model.routing import BrokerEndpoint, RoutingTable
from raylog.model.runtime.clock import yielding
from raylog.model.settings import broker_config, client_metrics, group_config, topic_config
from raylog.model.settings.broker_config import of_broker
from raylog.model.settings.config_key import DELETE, SET, ConfigEntry, ConfigSource, ResourceType
from raylog.model.settings.topic_config import topic_name_fault
from raylog.model.text.urls import redact
from raylog.protocol.kafka.configs import (
    AlterConfigsRequest,
    AlterConfigsResourceResponse,
    AlterConfigsResponse,
    ConfigResource,
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
    DescribeConfigsResult,
    DescribeConfigsSynonym,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResourceResponse,
    IncrementalAlterConfigsResponse,
    ListConfigResourcesRequest,
    ListConfigResourcesResponse,
)
from raylog.protocol.messages import response_types
from raylog.protocol.values import NO_THROTTLE, i8
from raylog.protocol.varints import uvarint
from raylog.protocol.writer import TooLargeError, Written, encoded

Resource = tuple[int, str]
"""The resource's type and name, as the client gave them."""


_Changes = tuple[ConfigChange, ...]
_Outcome = tuple[ErrorCode, str | None]
_DONE: Final[_Outcome] = ErrorCode.none, None


def _resource_fault(context: RequestContext, kind: int, name: str) -> Fault | None:
    """Return the error for a resource that is unknown or has no settings, or None if the resource is valid."""
    match kind:
        case ResourceType.TOPIC:
            if name in context.table.topics:
                return None
            if (message := topic_name_fault(name)) is not None:
                return ErrorCode.invalid_topic_exception, message
            return ErrorCode.unknown_topic_or_partition, f"There is no topic '{name}'."
        case ResourceType.BROKER:
            is_known = not name or _broker(context, name) is not None
            return None if is_known else (ErrorCode.invalid_request, f"There is no broker '{name}'.")
        case ResourceType.CLIENT_METRICS:
            return None if name else (ErrorCode.invalid_request, "Client metrics subscription name must not be empty.")
        case ResourceType.GROUP:
            return None if name else (ErrorCode.invalid_request, "Group name must not be empty.")
        case ResourceType.BROKER_LOGGER:
            return (
                ErrorCode.invalid_request,
                "Broker loggers are not supported: set the log level in Raylog's configuration.",
            )
    return ErrorCode.invalid_request, f"There is no resource type {kind}."


def _broker(context: RequestContext, name: str) -> BrokerEndpoint | None:
    known, named = (*context.table.brokers, context.shown_broker), broker_named(name)
    return next((broker for broker in known if broker.broker_id == named), None)


async def _alter(
    context: RequestContext, asked: Sequence[tuple[Resource, _Changes]], *, validate_only: bool
) -> dict[Resource, _Outcome]:
    """Validate config changes and have the controller apply them. Return (error code, message) for each resource.

    Wait briefly until this gateway sees the new values. With ``validate_only``, nothing is changed.
    """
    times = Counter(resource for resource, _ in asked)
    results: dict[Resource, _Outcome] = {}
    good: dict[Resource, _Changes] = {}
    async for resource, changes in yielding(asked, context.services.clock):
        if times[resource] > 1:
            results[resource] = ErrorCode.invalid_request, "The resource appears more than once in the request."
        elif resource == (ResourceType.TOPIC, ""):
            results[resource] = ErrorCode.invalid_request, "Name a topic, or set the topics' defaults on the brokers."
        elif (fault := _fault_of(changes) or _resource_fault(context, *resource)) is not None:
            results[resource] = fault
        else:
            good[resource] = changes
    if not good:
        return results
    alterations = [ConfigAlteration(resource_type=kind, name=name, changes=own) for (kind, name), own in good.items()]
    try:
        responses = await context.services.controller.alter_configs(alterations, validate_only=validate_only)
    except RetryError as error:
        return results | dict.fromkeys(good, (ErrorCode.request_timed_out, str(error)))
    for resource, response in zip(good, responses, strict=True):
        results[resource] = ErrorCode(response.error_code), response.error_message
    if not validate_only:
        done = [resource for resource in good if results[resource][0] is ErrorCode.none]
        await wait_for_routes(
            context, lambda table: all(_is_applied(table, resource, good[resource]) for resource in done)
        )
    return results


def _fault_of(changes: _Changes) -> Fault | None:
    """Check one resource's config changes, and return (error code, message), or None if they are well formed.

    Each key may appear only once, and every operation except DELETE needs a value.
    """
    times = Counter(change.key for change in changes)
    for change in changes:
        if times[change.key] > 1:
            return ErrorCode.invalid_request, f"The setting {change.key} is changed twice in one request."
        if change.op != DELETE and change.value is None:
            return ErrorCode.invalid_request, f"The setting {change.key} has no value."
    return None


def _is_applied(table: RoutingTable, resource: Resource, changes: _Changes) -> bool:
    """Return whether a resource's config changes have reached this gateway's routing table.

    Only SET and DELETE changes are compared, because any APPEND or SUBTRACT arrives in the same update. The result is
    always True for a deleted topic, and for a linked topic, which keeps the settings from its source cluster.
    """
    own = _own_settings(table, resource)
    if own is None or LINK in own:
        return True
    checked = (change for change in changes if change.op in (SET, DELETE) and change.key != LINK)
    return all(own.get(change.key) == (None if change.op == DELETE else change.value) for change in checked)


def _result_entries[T](make: Callable[..., T], results: Mapping[Resource, _Outcome]) -> tuple[T, ...]:
    """Convert the results into the entries of an AlterConfigs or IncrementalAlterConfigs response."""
    return tuple(
        make(error_code=code, error_message=message, resource_type=i8(kind), resource_name=name)
        for (kind, name), (code, message) in results.items()
    )


def _own_settings(table: RoutingTable, resource: Resource) -> Mapping[str, str] | None:
    """Return the dynamic settings of a resource, as set through Kafka's APIs. Return None for an unknown topic."""
    kind, name = resource
    if kind == ResourceType.BROKER:
        return of_broker(table.own_broker_configs, name) if name else table.cluster_broker_configs
    if kind == ResourceType.CLIENT_METRICS:
        return table.client_metrics.get(name, {})
    if kind == ResourceType.GROUP:
        return table.group_configs.get(name, {})
    topic = table.topics.get(name)
    return None if topic is None else topic.configs


_ALL: Final = tuple(ResourceType)


@handles(ListConfigResourcesRequest, 0, 1)
def list_config_resources(context: RequestContext, request: ListConfigResourcesRequest) -> ListConfigResourcesResponse:
    """ListConfigResources (key 74), versions 0-1: KIP-714 (v0: client metrics subscriptions only), KIP-1142 (v1)."""
    asked = dict.fromkeys(request.resource_types or _ALL)
    is_known = all(kind in _ALL for kind in asked)
    found = [(kind, name) for kind in asked for name in _names(context, kind)] if is_known else []
    return ListConfigResourcesResponse(
        throttle_time=NO_THROTTLE,
        error_code=ErrorCode.none if is_known else ErrorCode.unsupported_version,
        config_resources=tuple(ConfigResource(resource_name=name, resource_type=i8(kind)) for kind, name in found),
    )


def _names(context: RequestContext, kind: int) -> Iterable[str]:
    if kind == ResourceType.TOPIC:
        return context.table.topics
    if kind == ResourceType.CLIENT_METRICS:
        return context.table.client_metrics
    if kind == ResourceType.GROUP:
        return context.table.group_configs
    if kind == ResourceType.BROKER:
        return (str(broker.broker_id) for broker in context.shown_routes.table.brokers)
    return ()


@handles(DescribeConfigsRequest, 1, 4, left_out="Broker logger settings.")
async def describe_configs(context: RequestContext, request: DescribeConfigsRequest) -> DescribeConfigsResponse:
    """DescribeConfigs (key 32), versions 1-4: KIP-133, KIP-226 (synonyms), KIP-569 (types and documentation).

    Describes topics, brokers, groups, client metrics subscriptions and Raylog's own resource types
    (``gateway.handlers.common.reports``). A broker's result combines its own settings, the cluster-wide settings, and
    the read-only values of the responding gateway. As in Kafka, an empty or null list of keys requests all keys.
    """
    described, resources = _Descriptions(context, request), yielding(request.resources, context.services.clock)
    results = [await described.result(each) async for each in resources]
    return DescribeConfigsResponse(throttle_time=NO_THROTTLE, results=tuple(results))


@dataclass(frozen=True)
class _Settings:
    """The encoded settings of a resource."""

    by_name: dict[str, bytes]

    @cached_property
    def whole(self) -> bytes:
        return b"".join(self.by_name.values())


class _Descriptions:
    """Encodes the results of one DescribeConfigs response. Tools such as MirrorMaker describe thousands of topics at a
    time, most of which have the same settings, so each distinct list of settings is built and encoded only once."""

    def __init__(self, context: RequestContext, request: DescribeConfigsRequest) -> None:
        self._context = context
        self._request = request
        self._types = response_types(context.head.api_key, context.head.api_version)
        self._is_flexible = self._types.DescribeConfigsResult.__flexible__
        self._settings: dict[Hashable, _Settings] = {}
        self._encoded: dict[ConfigEntry, bytes] = {}
        self._bytes_left = context.services.broker.limits.response_bytes_max

    async def result(self, resource: DescribeConfigsResource) -> Any:
        """Return a resource's result. Raises TooLargeError as soon as the response exceeds its limit."""
        kind, name = int(resource.resource_type), resource.resource_name
        if kind in REPORTS:
            fault, entries = await report(self._context, kind, name)
            if fault is None:
                return self._written(kind, name, len(entries), b"".join(map(self._encode, entries)))
        elif (fault := _resource_fault(self._context, kind, name)) is None:
            settings, wanted = self._settings_of(kind, name), set(resource.configuration_keys or ())
            if not wanted:
                return self._written(kind, name, len(settings.by_name), settings.whole)
            chosen = [data for key, data in settings.by_name.items() if key in wanted]
            return self._written(kind, name, len(chosen), b"".join(chosen))
        return _result(kind, name, fault)

    def _settings_of(self, kind: int, name: str) -> _Settings:
        own = _own_settings(self._context.table, (kind, name)) or {}
        broker = broker_named(name) if kind == ResourceType.BROKER and name else None
        key = kind, broker, frozenset(own.items())
        if key not in self._settings:
            by_name = {entry.name: self._encode(entry) for entry in _entries(self._context, kind, name)}
            self._settings[key] = _Settings(by_name)
        return self._settings[key]

    def _encode(self, entry: ConfigEntry) -> bytes:
        if entry not in self._encoded:
            self._encoded[entry] = encoded(self._types.DescribeConfigsResourceResult, _config(self._request, entry))
        return self._encoded[entry]

    def _written(self, kind: int, name: str, count: int, configs: bytes) -> Written:
        """Put ``count`` encoded settings in place of the empty list that ends a result."""
        self._bytes_left -= len(configs)
        if self._bytes_left < 0:
            raise TooLargeError("The DescribeConfigs response is too large.")
        empty = encoded(self._types.DescribeConfigsResult, _result(kind, name, _DONE))
        if self._is_flexible:
            return Written(empty[:-2] + uvarint(count + 1), configs, empty[-1:])
        return Written(empty[:-4] + count.to_bytes(4), configs, b"")


def _result(kind: int, name: str, outcome: _Outcome) -> DescribeConfigsResult:
    code, message = outcome
    return DescribeConfigsResult(
        error_code=code, error_message=message, resource_type=i8(kind), resource_name=name, configs=()
    )


def _entries(context: RequestContext, kind: int, name: str) -> list[ConfigEntry]:
    table, own = context.table, _own_settings(context.table, (kind, name)) or {}
    if kind == ResourceType.TOPIC:
        return topic_config.describe(own, table.dynamic_broker_configs, table.static_broker_configs)
    if kind == ResourceType.CLIENT_METRICS:
        return client_metrics.describe(own)
    if kind == ResourceType.GROUP:
        return group_config.describe(own, _group_defaults(table))
    broker = _broker(context, name)
    if broker is None:
        return broker_config.describe_cluster_defaults(own)
    # A broker inherits the cluster-wide defaults, and also settings made on another broker that apply to all brokers.
    others = {key: value for key, value in table.dynamic_broker_configs.items() if key not in own}
    facts = {key: redact(value) for key, value in table.static_broker_configs.items()}
    facts |= _read_only_settings(context, broker)
    return broker_config.describe(own, table.cluster_broker_configs | others, facts)


def _group_defaults(table: RoutingTable) -> dict[ConfigSource, Mapping[str, str]]:
    """Return the broker settings by source. Of several brokers' own values, the most recent one is in force."""
    return {
        ConfigSource.DYNAMIC_BROKER: {name: value for (_, name), value in table.own_broker_configs.items()},
        ConfigSource.DYNAMIC_DEFAULT_BROKER: table.cluster_broker_configs,
        ConfigSource.STATIC_BROKER: table.static_broker_configs,
    }


def _read_only_settings(context: RequestContext, broker: BrokerEndpoint) -> dict[str, str]:
    """Return a broker's read-only settings for DescribeConfigs, such as its id, listeners and ``max.connections``.

    The limits are taken from this gateway even for another broker, because all gateways have the same ones.
    """
    services, limits = context.services, context.services.broker.limits
    listeners, port = services.broker.listeners, broker.port
    if broker.broker_id == BALANCER_BROKER_ID:
        listeners, port = [one for one in listeners if one.is_load_balanced], listeners[0].first_port
    advertised = ",".join(f"{one.name}://{one.address_of(broker)}" for one in listeners)
    bound = ",".join(f"{one.name}://{one.bind_on(port)}" for one in listeners)
    facts = {
        "broker.id": str(broker.broker_id),
        "node.id": str(broker.broker_id),
        # Without named listeners, a broker registers its advertised port, so its bound port is unknown here.
        "listeners": bound if "listeners" in context.table.static_broker_configs else advertised,
        "advertised.listeners": advertised,
        "listener.security.protocol.map": ",".join(f"{one.name}:{one.security.protocol}" for one in listeners),
        "socket.request.max.bytes": str(limits.request_bytes_max),
        "group.share.max.share.sessions": str(limits.share_sessions_max),
        "max.connections": str(limits.connections_max),
        "connections.max.idle.ms": str(round(limits.connection_idle_s_max * 1000)),
        "fetch.max.bytes": str(limits.fetch_bytes_max),
    }
    return facts if broker.rack is None else facts | {"broker.rack": broker.rack}


def _config(request: DescribeConfigsRequest, entry: ConfigEntry) -> DescribeConfigsResourceResult:
    synonyms = tuple(
        DescribeConfigsSynonym(name=synonym.name, value=synonym.value, source=i8(synonym.source))
        for synonym in (entry.synonyms if request.include_synonyms else ())
    )
    return DescribeConfigsResourceResult(
        name=entry.name,
        value=entry.value,
        read_only=entry.read_only,
        config_source=i8(entry.source),
        is_sensitive=False,
        synonyms=synonyms,
        config_type=i8(entry.type),
        documentation=entry.documentation if request.include_documentation else None,
    )


@handles(AlterConfigsRequest, 0, 2, left_out="Broker logger settings.")
async def alter_configs(context: RequestContext, request: AlterConfigsRequest) -> AlterConfigsResponse:
    """AlterConfigs (key 33), versions 0-2: KIP-133. IncrementalAlterConfigs supersedes it, but older admin clients
    still use it.

    The request replaces all dynamic settings of a resource: those that it does not name are deleted. As in Kafka, a
    client that reads the settings and writes them back can therefore overwrite another client's change.
    """
    asked: list[tuple[Resource, _Changes]] = []
    for each in request.resources:
        resource = int(each.resource_type), each.resource_name
        wanted = [ConfigChange(key=config.name, op=SET, value=config.value) for config in each.configs]
        unwanted = (_own_settings(context.table, resource) or {}).keys() - {LINK, *(change.key for change in wanted)}
        asked.append((resource, (*wanted, *(ConfigChange(key=key, op=DELETE, value=None) for key in sorted(unwanted)))))
    results = await _alter(context, asked, validate_only=request.validate_only)
    return AlterConfigsResponse(
        throttle_time=NO_THROTTLE, responses=_result_entries(AlterConfigsResourceResponse, results)
    )


@handles(IncrementalAlterConfigsRequest, 0, 1, left_out="Broker logger settings.")
async def incremental_alter_configs(
    context: RequestContext, request: IncrementalAlterConfigsRequest
) -> IncrementalAlterConfigsResponse:
    """IncrementalAlterConfigs (key 44), versions 0-1: KIP-339.

    Alters topics, brokers, groups and client metrics subscriptions (KIP-714), and runs Raylog's own commands
    (``gateway.handlers.common.reports``). Broker loggers are not supported.
    """
    asked = [
        (
            (int(each.resource_type), each.resource_name),
            tuple(ConfigChange(key=one.name, op=one.config_operation, value=one.value) for one in each.configs),
        )
        for each in request.resources
    ]
    settings = [(resource, changes) for resource, changes in asked if resource[0] not in COMMANDS]
    results = await _alter(context, settings, validate_only=request.validate_only)
    for (kind, name), changes in asked:
        if kind in COMMANDS:
            results[kind, name] = (
                await run_command(context, kind, name, changes, validate_only=request.validate_only) or _DONE
            )
    responses = _result_entries(IncrementalAlterConfigsResourceResponse, results)
    return IncrementalAlterConfigsResponse(throttle_time=NO_THROTTLE, responses=responses)
