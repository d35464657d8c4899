"""The immutable values that make up the cluster metadata: partitions, topics, leader processes and brokers."""

from dataclasses import dataclass

from raylog.model.admin import TakenFrom
from raylog.model.ids import BrokerId, LeaderId, TopicId
from raylog.model.links import FOLLOWED, LINK, Link
from raylog.model.routing import BrokerEndpoint, LeaderEndpoint


@dataclass(frozen=True, slots=True, kw_only=True)
class PartitionState:
    leader_id: LeaderId
    epoch_base: int | None = None
    """The number added to the leader's log epoch to give the partition's Kafka leader epoch. None until the adoption is
    durable."""
    moving_to: LeaderId | None = None
    """The target of a pending move, until the current leader releases the partition."""
    taken_from: TakenFrom | None = None
    """The handover from which the leader must adopt the partition. None if the partition is new or already adopted."""
    replicas: tuple[BrokerId, ...] = ()
    """The manually assigned replicas. If empty, clients see arbitrary brokers, up to the topic's replication factor."""

    @property
    def was_led(self) -> bool:
        """Whether any leader has ever adopted the partition, so that it may hold records."""
        return self.epoch_base is not None or self.taken_from is not None


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicState:
    topic_id: TopicId
    name: str
    configs: dict[str, str]
    internal: bool
    partitions: tuple[PartitionState, ...]
    replication_factor: int = 1
    link: str = ""
    """The link whose source cluster assigns the topic's offsets. Empty if this cluster owns the topic."""
    followed_by: str = ""
    """The link through which this promoted topic is replicated back to its source, or empty."""
    next_wal: str = ""
    """The WAL class that the topic is moving to. Empty if no change is in progress."""

    @property
    def published_configs(self) -> dict[str, str]:
        """The topic settings published to leaders and gateways: the topic's config overrides, plus the link's name
        (``raylog.link``) if the topic is replicated from another cluster."""
        return {**self.configs, LINK: self.link} if self.link else self.configs

    @property
    def led_configs(self) -> dict[str, str]:
        """The topic settings that leaders receive and store in their logs. These are the topic's overrides, plus the
        link's name if a link replicates the topic in either direction."""
        return {**self.configs, FOLLOWED: self.followed_by} if self.followed_by else self.published_configs

    def is_of(self, link: Link) -> bool:
        """Return whether the topic belongs to the link, or did until its promotion."""
        return self.link == link.name or self.topic_id in link.promoted

    @property
    def leaders(self) -> frozenset[LeaderId]:
        return frozenset(partition.leader_id for partition in self.partitions)


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderState:
    leader_id: LeaderId
    wal_class: str
    dedicated: bool = False
    endpoint: LeaderEndpoint | None = None
    """The leader's most recently registered endpoint, or None if it has not registered in this deployment."""
    node: str = ""
    """The node on which the leader runs or should run. Empty means any node."""
    mount: str = ""
    """The volume that holds the leader's WAL. Empty if every node can reach the WAL."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BrokerState:
    endpoint: BrokerEndpoint
    retired: bool = False
