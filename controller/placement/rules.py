"""The settings and nodes on which the controller bases its decisions, and the check for required WAL classes."""

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field, replace
from typing import Any

from raylog.controller.metadata.state import MetadataState
from raylog.controller.placement.node import Node
from raylog.model.errors import InvalidError
from raylog.model.ids import LeaderId
from raylog.model.limits.controller import ControllerLimits
from raylog.model.protections import AUTHENTICATION, Protections
from raylog.model.settings.broker_config import BrokerConfig, effective, in_force, validate


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterRules:
    wal_classes: tuple[str, ...]
    default_wal: str
    wal_urls: dict[str, str] = field(default_factory=dict, kw_only=True)
    """The URL of each WAL class. If empty, gateways use their startup configuration."""
    leaders_per_class: int
    topic_partitions_max: int
    cluster_partitions_max: int = ControllerLimits().cluster_partitions_max
    node_dedicated_max: int = ControllerLimits().node_dedicated_max
    broker_configs: dict[str, str] = field(default_factory=dict)
    """The broker settings from the configuration file, and the recorded ones that it omits. Dynamic settings override
    them."""
    protections: Protections = field(default_factory=Protections)
    nodes: tuple[Node, ...] = ()
    """The live nodes. Empty if nodes are not tracked, in which case leaders run anywhere."""

    @classmethod
    def checked(cls, limits: ControllerLimits, **settings: Any) -> ClusterRules:
        """Build validated rules from these settings. Raises InvalidError if the default WAL class does not exist or a
        broker setting is invalid."""
        rules = cls(
            topic_partitions_max=limits.topic_partitions_max,
            cluster_partitions_max=limits.cluster_partitions_max,
            node_dedicated_max=limits.node_dedicated_max,
            **settings,
        )
        if rules.default_wal not in rules.wal_classes:
            names = ", ".join(rules.wal_classes)
            raise InvalidError(f"The default WAL class '{rules.default_wal}' is not one of: {names}.")
        return replace(
            rules,
            leaders_per_class=max(1, rules.leaders_per_class),
            broker_configs=validate(rules.broker_configs, at_start=True),
        )

    def merged_broker_configs(self, state: MetadataState) -> dict[str, str]:
        return in_force(self.broker_configs, state.broker_configs, state.own_broker_configs)

    def is_locked(self, state: MetadataState) -> bool:
        """Return whether the cluster must deny every client, because it requires authentication that no listener has.
        This happens when the primary of a running standby cluster is secured."""
        return bool(
            (state.protections or frozenset()) & AUTHENTICATION and not self.protections.present & AUTHENTICATION
        )

    def broker_config(self, state: MetadataState) -> BrokerConfig:
        return effective(self.merged_broker_configs(state))


def missing_wal_class_error(state: MetadataState, wal_classes: Collection[str]) -> str | None:
    """Check that ``wal_classes`` includes every WAL class that a topic uses. Return an error message if one is missing,
    and otherwise None.

    A class that is in use must stay configured, because its WAL may hold unflushed records.
    """
    for topic in state.topics.values():
        for lacking in sorted(state.wal_classes(topic).difference(wal_classes)):
            return (
                f"The topic '{topic.name}' is in the WAL class '{lacking}', which is not configured: add it with "
                f"--wal {lacking}=URL. To remove the class, first move the topic to another one (raylog.wal), or "
                "delete the topic."
            )
    return None


def unneeded_leaders(state: MetadataState, wal_classes: Collection[str]) -> Iterator[LeaderId]:
    """Yield leaders that have no partitions and can be stopped, but are still assigned to a node.

    These are leaders whose WAL class is not in ``wal_classes``, and dedicated (single-partition) leaders, which start
    on demand. Other empty leaders keep running, ready for new partitions.
    """
    for leader in state.leaders.values():
        waits = leader.wal_class in wal_classes and not leader.dedicated
        if not waits and leader.node and not state.is_needed(leader.leader_id):
            yield leader.leader_id
