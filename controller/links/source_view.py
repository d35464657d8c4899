"""Fetches a source cluster's topics and maps them to local topics. Responses become plain values, so the rest of the
controller does not depend on protocol classes.

A linked topic has the same partitions and settings as in the source. The two clusters may have different broker
defaults, which could, for example, make records expire earlier here. A differing default of the source therefore
becomes an override on the local topic, if the setting has an effect in Raylog.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Any, Final, NamedTuple

from kio.schema.errors import ErrorCode

from raylog.controller.admin.configs import RAYLOG_PREFIX
from raylog.controller.admin.topics import add_partitions, create_topic
from raylog.controller.metadata.records import Record, SourceTopicsIdentified, TopicConfigured
from raylog.controller.metadata.state import MetadataState
from raylog.controller.placement.rules import ClusterRules
from raylog.model.acls import Operation
from raylog.model.admin import NewTopic
from raylog.model.errors import InvalidError, RetryError
from raylog.model.ids import TopicId
from raylog.model.settings.config_key import ConfigSource, Effect
from raylog.model.settings.topic_config import TOPIC_CONFIGS, validate
from raylog.protocol.kafka.configs import DescribeConfigsRequest, DescribeConfigsResource
from raylog.protocol.kafka.transactions import ListTransactionsRequest
from raylog.protocol.values import i8, producer_id
from raylog.source.cluster import SourceCluster

_TOPIC: Final = 2
_TOPICS_PER_BATCH: Final = 100
"""The number of topics per DescribeConfigs request, so that parsing a response does not block the event loop."""
_NOT_REPORTED: Final = {0, -(2**31)}
"""Values of ``topic_authorized_operations`` that mean that the source did not report them."""
_NEEDED: Final = {Operation.READ: "Read", Operation.DESCRIBE_CONFIGS: "DescribeConfigs"}


class Setting(NamedTuple):
    value: str
    is_own: bool
    """Whether the value is a topic override rather than a default of the source's brokers."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceTopic:
    name: str
    partitions: int
    replication_factor: int
    topic_id: TopicId | None = None
    """The topic's id in the source, if it reports one."""
    settings: Mapping[str, Setting] = field(default_factory=dict)
    may_write: bool = True
    """Whether the link's user may write to the topic in the source cluster."""
    fault: str = ""
    """Why the topic cannot be linked, or empty if it can."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceView:
    cluster_id: str
    topics: tuple[SourceTopic, ...]
    """The topics that the link selects."""
    others: tuple[str, ...]
    """The names of the remaining topics, excluding internal ones."""


async def fetch_source_view(
    source: SourceCluster, wants: Callable[[str], bool], names: Collection[str] | None = None
) -> SourceView:
    """Fetch a source cluster's non-internal topics, or only those in ``names``. Topics that ``wants`` accepts are
    returned with their partition counts and settings, and the others by name only.

    Raises RetryError if the source is unavailable, and InvalidError on a permanent failure, such as a wrong cluster id.
    """
    response = await source.metadata(names, with_operations=True)
    known = [
        topic
        for topic in response.topics
        if topic.error_code is ErrorCode.none and topic.partitions and not topic.is_internal
    ]
    # Topics that start with "__" belong to the cluster itself or to its monitoring tools.
    named = {str(topic.name): topic for topic in known if not topic.name.startswith("__")}
    wanted = [_topic(name, topic) for name, topic in sorted(named.items()) if wants(name)]
    topics: list[SourceTopic] = []
    for first in range(0, len(wanted), _TOPICS_PER_BATCH):
        topics += await _with_settings(source, wanted[first : first + _TOPICS_PER_BATCH])
    return SourceView(
        cluster_id=response.cluster_id or "",
        topics=tuple(topics),
        others=tuple(sorted(name for name in named if not wants(name))),
    )


async def transactional_ids(source: SourceCluster, producers: Collection[int]) -> dict[int, str]:
    """Ask a link's source cluster for the transactional ids of these producer ids. A producer is omitted if it has no
    transactional id, or if the link's user may not see that id.

    Raises RetryError if the source is unavailable, and InvalidError if it cannot list transactions.
    """
    request = ListTransactionsRequest(producer_id_filters=tuple(map(producer_id, producers)))
    found: dict[int, str] = {}
    for broker in await source.brokers():
        response = await source.ask(request, highest=0, broker=broker)
        found.update((int(each.producer_id), str(each.transactional_id)) for each in response.transaction_states)
    return found


def _topic(name: str, topic: Any) -> SourceTopic:
    allowed = topic.topic_authorized_operations
    missing = [] if allowed in _NOT_REPORTED else [word for each, word in _NEEDED.items() if not allowed & 1 << each]
    return SourceTopic(
        name=name,
        topic_id=topic.topic_id,
        partitions=len(topic.partitions),
        replication_factor=max(1, *(len(partition.replica_nodes) for partition in topic.partitions)),
        may_write=allowed in _NOT_REPORTED or bool(allowed & 1 << Operation.WRITE),
        fault=f"the link's user lacks {' and '.join(missing)} on it in the source" if missing else "",
    )


async def _with_settings(source: SourceCluster, topics: Sequence[SourceTopic]) -> list[SourceTopic]:
    """Return ``topics`` with their settings, fetched from the source cluster. Topics that were deleted meanwhile are
    omitted. A topic whose settings the link's user may not read is returned with that reason in ``fault``."""
    found = {topic.name: topic for topic in topics if topic.fault}
    asked = {topic.name: topic for topic in topics if not topic.fault}
    resources = [
        DescribeConfigsResource(resource_type=i8(_TOPIC), resource_name=name, configuration_keys=None) for name in asked
    ]
    response = await source.ask(DescribeConfigsRequest(resources=tuple(resources)), lowest=1, highest=2)
    for result in response.results:
        if (topic := asked.get(result.resource_name)) is None:
            continue
        if result.error_code is ErrorCode.none:
            settings = {
                entry.name: Setting(entry.value, entry.config_source == ConfigSource.DYNAMIC_TOPIC)
                for entry in result.configs
                if entry.value is not None and not entry.is_sensitive
            }
            found[topic.name] = replace(topic, settings=settings)
        elif result.error_code is ErrorCode.topic_authorization_failed:
            found[topic.name] = replace(topic, fault="the link's user lacks DescribeConfigs on it in the source")
        elif result.error_code is not ErrorCode.unknown_topic_or_partition:
            raise RetryError(f"The source failed to return the settings of '{topic.name}': {result.error_code.name}.")
    return [found[topic.name] for topic in topics if topic.name in found]


class Settings(NamedTuple):
    own: dict[str, str]
    """The topic's overrides in this cluster."""
    left_out: dict[str, str]
    """Settings of the topic that have no effect here, each with the reason."""


def settings_here(there: Mapping[str, Setting], defaults: Mapping[str, str]) -> Settings:
    """Return the config overrides for the local copy of a linked topic, given its settings in the source cluster
    (``there``). The result also lists the settings that are invalid or have no effect in Raylog.

    A value that the topic inherits from the source's brokers becomes an override too, if it has an effect and differs
    from this cluster's ``defaults``.
    """
    result = Settings({}, {})
    for name, setting in sorted(there.items()):
        key = TOPIC_CONFIGS.get(name)
        if name.startswith(RAYLOG_PREFIX) or (key is None and not setting.is_own):
            continue
        if key is None:
            result.left_out[name] = "Raylog has no such setting."
            continue
        acts = key.effect is Effect.ACTS
        if not setting.is_own and (not acts or setting.value == defaults[name]):
            continue
        fault = _fault_of(name, setting.value)
        if fault:
            result.left_out[name] = fault
            continue
        result.own[name] = setting.value
        if not acts:
            result.left_out[name] = key.documentation
    return result


@lru_cache(maxsize=10_000)
def _fault_of(name: str, value: str) -> str:
    """Return why a setting's value is invalid in Raylog, or an empty string. Cached because thousands of topics share
    values."""
    try:
        validate({name: value})
    except InvalidError as error:
        return str(error)
    return ""


def follow_topic(
    state: MetadataState, rules: ClusterRules, link: str, there: SourceTopic, own: Mapping[str, str], topic_id: TopicId
) -> tuple[Record, ...]:
    """Return the metadata records that create or update the local copy of a source cluster's topic (``there``). ``own``
    holds the config overrides that the copy should have.

    A local topic of the same name that does not belong to the link is left unchanged, and so is the copy of an earlier
    topic of that name. Raises Refused if the topic is invalid in this cluster.
    """
    present, known = state.topic(there.name), state.links[link]
    if known.is_replaced(there.name, there.topic_id):
        return ()
    identified: tuple[Record, ...] = ()
    if there.topic_id is not None and there.name not in known.source_ids and (present is None or present.is_of(known)):
        identified = (SourceTopicsIdentified(name=link, source_ids={there.name: there.topic_id}),)
    if present is None:
        new = NewTopic(
            name=there.name, partitions=there.partitions, replication_factor=there.replication_factor, configs=dict(own)
        )
        return create_topic(state, rules, new, topic_id, link=link).records + identified
    if present.link != link:
        return identified
    configs = {**own, **{name: value for name, value in present.configs.items() if name.startswith(RAYLOG_PREFIX)}}
    records = identified
    if configs != present.configs:
        records += (TopicConfigured(topic_id=present.topic_id, configs=configs),)
    if there.partitions > len(present.partitions):
        records += add_partitions(state, rules, there.name, there.partitions).records
    return records
