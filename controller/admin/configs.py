"""Pure functions that turn IncrementalAlterConfigs requests (KIP-339) into metadata records or Kafka errors.

For a linked topic, the source cluster controls the partition count and most settings.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from kio.schema.errors import ErrorCode

from raylog.controller.admin.audit_topic import check_audit_settings
from raylog.controller.admin.topics import Decision, Refused, Replicas, add_partitions, check_dedicated, wal_class_of
from raylog.controller.metadata.entities import TopicState
from raylog.controller.metadata.records import (
    BrokersConfigured,
    BrokerSettingChanged,
    ClientMetricsConfigured,
    GroupConfigured,
    Record,
    TopicConfigured,
    TopicWalChanged,
)
from raylog.controller.metadata.state import MetadataState
from raylog.controller.placement.node import can_be_placed
from raylog.controller.placement.rules import ClusterRules
from raylog.model.admin import ConfigAlteration, ConfigChange, TopicResult
from raylog.model.errors import InvalidError
from raylog.model.ids import BALANCER_BROKER_ID, BrokerId, broker_named
from raylog.model.links import LINK
from raylog.model.settings import broker_config, client_metrics, group_config, topic_config
from raylog.model.settings.broker_config_keys import find
from raylog.model.settings.config_key import DELETE, ResourceType
from raylog.model.settings.topic_config import WAL
from raylog.model.standby import PRIMARY_LINK, READ_ONLY

_OPERATIONS = range(4)
RAYLOG_PREFIX = "raylog."
"""The prefix of cluster-local settings, which are never replicated, even from another Raylog cluster."""


def alter_configs(state: MetadataState, rules: ClusterRules, alteration: ConfigAlteration) -> tuple[Record, ...]:
    """Return the metadata records that change one resource's settings, or none if nothing changes. Raises Refused if
    the change is invalid."""
    for change in alteration.changes:
        if change.op not in _OPERATIONS:
            raise Refused(ErrorCode.invalid_request, f"Unknown operation {change.op} on the setting {change.key}.")
    try:
        if alteration.resource_type == ResourceType.TOPIC:
            return _alter_topic(state, rules, alteration)
        if alteration.resource_type == ResourceType.BROKER:
            return _alter_brokers(state, alteration)
        if alteration.resource_type == ResourceType.CLIENT_METRICS:
            return _alter_client_metrics(state, alteration)
        if alteration.resource_type == ResourceType.GROUP:
            return _alter_group(state, alteration, rules.merged_broker_configs(state))
    except InvalidError as error:
        code = (
            ErrorCode.invalid_request if alteration.resource_type == ResourceType.BROKER else ErrorCode.invalid_config
        )
        raise Refused(code, str(error)) from None
    raise Refused(ErrorCode.invalid_request, f"Settings of resource type {alteration.resource_type} cannot be altered.")


def _alter_group(
    state: MetadataState, alteration: ConfigAlteration, broker_configs: Mapping[str, str]
) -> tuple[Record, ...]:
    """Return the records that change a group's settings. The group need not exist yet."""
    if not alteration.name:
        raise Refused(ErrorCode.invalid_request, "Group name can't be empty.")
    present = state.group_configs.get(alteration.name, {})
    configs = group_config.altered(present, alteration.changes, broker_configs)
    return () if configs == present else (GroupConfigured(group=alteration.name, configs=configs),)


def _alter_topic(state: MetadataState, rules: ClusterRules, alteration: ConfigAlteration) -> tuple[Record, ...]:
    topic = state.topic(alteration.name)
    if topic is None:
        raise Refused(ErrorCode.unknown_topic_or_partition, f"The topic '{alteration.name}' does not exist.")
    configs = topic_config.altered(topic.configs, alteration.changes)
    if configs == topic.configs:
        return ()
    check_audit_settings(topic, configs)
    if topic_config.wants_dedicated_leaders(configs) and not topic_config.wants_dedicated_leaders(topic.configs):
        check_dedicated(state, rules, len(topic.partitions))
    configured = TopicConfigured(topic_id=topic.topic_id, configs=configs)
    if configs.get(WAL, "").strip() == topic.configs.get(WAL, "").strip():
        return (configured,)
    return (configured, *_change_wal(state, rules, topic, wal_class_of(rules, configs)))


def _change_wal(
    state: MetadataState, rules: ClusterRules, topic: TopicState, wal_class: str
) -> tuple[TopicWalChanged, ...]:
    """Return the metadata record that changes a topic's WAL class, or none if the topic already has that class.
    ``placement.wal_changes`` then moves the partitions to leaders of the new class. Raises Refused if no node has the
    new WAL mounted."""
    if wal_class == state.wal_class(topic):
        return ()
    if not can_be_placed(wal_class, rules.nodes):
        raise Refused(
            ErrorCode.invalid_config,
            f"{WAL}: no node has the WAL class '{wal_class}' mounted, so no leader could take the topic's partitions: "
            "start such a node first.",
        )
    return (TopicWalChanged(topic_id=topic.topic_id, wal_class=wal_class),)


def _alter_brokers(state: MetadataState, alteration: ConfigAlteration) -> tuple[Record, ...]:
    if alteration.name:
        return _alter_one_broker(state, _broker_id(state, alteration.name), alteration)
    for change in alteration.changes:
        key = find(change.key)
        if key is not None and key.of_one_broker and change.op != DELETE:
            raise Refused(
                ErrorCode.invalid_request, f"{change.key} can only be set for one broker: specify a broker id."
            )
    configs = broker_config.altered(state.broker_configs, alteration.changes)
    return () if configs == state.broker_configs else (BrokersConfigured(configs=configs),)


def _alter_client_metrics(state: MetadataState, alteration: ConfigAlteration) -> tuple[Record, ...]:
    """Return the records that change a client metrics subscription. Removing its last setting deletes it."""
    name, changes = alteration.name, alteration.changes
    if not name:
        raise Refused(ErrorCode.invalid_request, "Subscription name can't be empty")
    unknown = next((change.key for change in changes if change.key not in client_metrics.CLIENT_METRICS), None)
    if unknown is not None:
        raise Refused(ErrorCode.invalid_request, f"Unknown client metrics configuration: {unknown}")
    present = state.client_metrics.get(name, {})
    configs = client_metrics.altered(present, changes)
    interval_ms = client_metrics.Subscription.of(name, configs).interval_ms
    if interval_ms not in client_metrics.INTERVALS_MS:
        message = f"Invalid value {interval_ms} for interval.ms, interval must be between 100 and 3600000 (1 hour)"
        raise Refused(ErrorCode.invalid_request, message)
    return () if configs == present else (ClientMetricsConfigured(name=name, configs=configs),)


def _alter_one_broker(state: MetadataState, broker_id: BrokerId, alteration: ConfigAlteration) -> tuple[Record, ...]:
    own = broker_config.of_broker(state.own_broker_configs, str(broker_id))
    after = broker_config.altered(own, alteration.changes)
    return tuple(
        BrokerSettingChanged(broker_id=broker_id, name=name, value=after.get(name))
        for name in sorted(own.keys() | after.keys())
        if after.get(name) != own.get(name)
    )


def _broker_id(state: MetadataState, name: str) -> BrokerId:
    if not (name.isascii() and name.isdigit()):
        raise Refused(ErrorCode.invalid_request, f"'{name}' is not a broker id.")
    broker_id = broker_named(name)
    if broker_id not in (BALANCER_BROKER_ID, *(broker.endpoint.broker_id for broker in state.brokers.values())):
        raise Refused(ErrorCode.broker_id_not_registered, f"There is no broker {name}.")
    return broker_id


def add_own_partitions(
    state: MetadataState, rules: ClusterRules, name: str, total: int, assignments: Sequence[Replicas] | None = None
) -> Decision[TopicResult]:
    """Return the metadata records and the result for a client's request to grow a topic to ``total`` partitions. Unlike
    ``add_partitions``, this raises Refused for a linked topic, whose partition count comes from the source cluster."""
    topic = state.topic(name)
    if topic is not None and topic.link:
        raise _linked_topic_error(topic, "add partitions there, and they will be replicated")
    return add_partitions(state, rules, name, total, assignments)


def own_changes(state: MetadataState, rules: ClusterRules, alteration: ConfigAlteration) -> ConfigAlteration:
    """Return a client's config request without the entries that clients may not change.

    Clients may not change a topic's ``raylog.link`` setting, nor the settings that a linked topic copies from its
    source cluster. An entry that only repeats the current value is dropped, so that tools can write back the settings
    they have read. An entry that would change the value raises Refused.
    """
    topic = state.topic(alteration.name) if alteration.resource_type == ResourceType.TOPIC else None
    if topic is None:
        return alteration
    defaults = topic_defaults(state, rules) if topic.link else {}
    kept = tuple(change for change in alteration.changes if _is_own(topic, defaults, change))
    return replace(alteration, changes=kept)


def _is_own(topic: TopicState, defaults: Mapping[str, str], change: ConfigChange) -> bool:
    if change.key == LINK:
        if (change.value or "") != topic.link or (change.op == DELETE and topic.link):
            raise Refused(ErrorCode.invalid_config, f"{LINK} cannot be set: 'raylog link' links and promotes topics.")
        return False
    if not topic.link or change.key.startswith(RAYLOG_PREFIX):
        return True
    try:
        after = topic_config.altered(topic.configs, [change])
    except InvalidError:
        return True  # the error is reported when the change is applied
    default = defaults.get(change.key)
    if after.get(change.key, default) == topic.configs.get(change.key, default):
        return False
    raise _linked_topic_error(topic, f"set {change.key} there, and it will be replicated")


def _linked_topic_error(topic: TopicState, advice: str) -> Refused:
    linked = f"Topic '{topic.name}' is linked to another cluster ('{topic.link}'): {advice}."
    return Refused(ErrorCode.policy_violation, READ_ONLY if topic.link == PRIMARY_LINK else linked)


def topic_defaults(state: MetadataState, rules: ClusterRules) -> dict[str, str]:
    """Return this cluster's default for every topic setting."""
    return {entry.name: entry.value or "" for entry in topic_config.describe({}, rules.merged_broker_configs(state))}
