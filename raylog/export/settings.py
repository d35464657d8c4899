"""Decides which topic, group and cluster settings are exported to Kafka, and where they are stored. It does no I/O.

Raylog accepts every Kafka setting, including those that it ignores. Some would break a single-replica cluster: with
``min.insync.replicas=2``, producers could not write. The export omits such settings and Raylog's own, and reports each
omission to the operator.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from raylog.model.routing import COORDINATED_TOPICS
from raylog.model.settings.listener_keys import is_listener_setting
from raylog.model.settings.topic_config import TOPIC_CONFIGS

COORDINATED_SEGMENT_BYTES: Final = 100 << 20
"""Kafka's ``segment.bytes`` for the coordinators' internal topics."""

_OWN_PREFIX: Final = "raylog."
_NO_MEANING: Final = "has no meaning in Kafka"
_ONE_REPLICA: Final = "would need more replicas than the export has: set it again after adding replicas"
_NO_TIERS: Final = "would stop a broker without tiered storage from starting: set it again after configuring that"
_REPLICAS: Final = (
    "min.insync.replicas",
    "default.replication.factor",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
    "transaction.state.log.min.isr",
    "share.coordinator.state.topic.replication.factor",
    "share.coordinator.state.topic.min.isr",
)
_NEWER: Final = (
    "is unknown to Kafka 4.1, which would then reject later config changes: set it again if your Kafka is newer"
)
_SINCE_4_2: Final = frozenset(
    (
        # Topic settings
        "errors.deadletterqueue.group.enable",
        "max.decompressed.message.bytes",
        "remote.copy.lag.bytes",
        "remote.copy.lag.ms",
        # Group settings
        "consumer.assignment.interval.ms",
        "errors.deadletterqueue.copy.record.enable",
        "errors.deadletterqueue.topic.name",
        "share.assignment.interval.ms",
        "share.delivery.count.limit",
        "share.partition.max.record.locks",
        "share.renew.acknowledge.enable",
        "streams.assignment.interval.ms",
        "streams.assignor.name",
        "streams.initial.rebalance.delay.ms",
        "streams.rack.aware.assignment.tags",
    )
)
_OTHER_BROKERS: Final = ("follower.replication.throttled.replicas", "leader.replication.throttled.replicas")
_DYNAMIC: Final = frozenset(key.synonyms[0] for key in TOPIC_CONFIGS.values() if key.synonyms)
"""The dynamic broker settings, which Kafka stores in its metadata. All others must go in ``server.properties``."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeftOut:
    """A setting that is not exported, with the reason."""

    where: str
    """The resource that has the setting, such as ``topic orders`` or ``cluster``."""
    name: str
    value: str
    why: str

    def __str__(self) -> str:
        return f"{self.where}: {self.name}={self.value} {self.why}"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterSettings:
    """The cluster-wide broker settings, split between Kafka's metadata and ``server.properties``."""

    in_metadata: dict[str, str] = field(default_factory=dict)
    in_file: dict[str, str] = field(default_factory=dict)


def topic_settings(topic: str, configs: Mapping[str, str], left_out: list[LeftOut]) -> dict[str, str]:
    """Return the topic settings to export, and append the omitted ones to ``left_out``. ``__consumer_offsets`` and
    ``__transaction_state`` always get Kafka's standard settings instead."""
    if topic in COORDINATED_TOPICS:
        return {
            "cleanup.policy": "compact",
            "compression.type": "producer",
            "segment.bytes": str(COORDINATED_SEGMENT_BYTES),
        }
    return _kept(f"topic {topic}", configs, left_out)


def group_settings(group: str, configs: Mapping[str, str], left_out: list[LeftOut]) -> dict[str, str]:
    """Return the group settings to export, and append the omitted ones to ``left_out``."""
    return _kept(f"group {group}", configs, left_out)


def cluster_settings(configs: Mapping[str, str], left_out: list[LeftOut]) -> ClusterSettings:
    """Return the cluster-wide settings to export, and append the omitted ones to ``left_out``.

    Listener settings are dropped without being reported. They refer to Raylog's addresses and files, and lack the
    listener that Kafka's controller needs.
    """
    kept = _kept("cluster", {name: value for name, value in configs.items() if not is_listener_setting(name)}, left_out)
    return ClusterSettings(
        in_metadata={name: value for name, value in kept.items() if name in _DYNAMIC},
        in_file={name: value for name, value in kept.items() if name not in _DYNAMIC},
    )


def _kept(where: str, configs: Mapping[str, str], left_out: list[LeftOut]) -> dict[str, str]:
    kept = {}
    for name, value in sorted(configs.items()):
        if why := _omission_reason(name, value, of_cluster=where == "cluster"):
            left_out.append(LeftOut(where=where, name=name, value=value, why=why))
        else:
            kept[name] = value
    return kept


def _omission_reason(name: str, value: str, *, of_cluster: bool) -> str:
    if name in _SINCE_4_2 and not of_cluster:  # Kafka accepts unknown broker settings
        return _NEWER
    if name.startswith(_OWN_PREFIX) or name in _OTHER_BROKERS:
        return _NO_MEANING
    if name == "remote.storage.enable" and value.strip().lower() == "true":
        return _NO_TIERS
    return _ONE_REPLICA if name in _REPLICAS and value.strip() != "1" else ""
