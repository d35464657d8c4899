"""Interfaces through which the controller starts and stops leader processes, gateways and nodes, and reads bucket
history.

A real cluster implements them with Ray (``actors/launcher.py``, ``actors/nodes.py``, ``actors/garbage.py``). Calls are
safe to retry, and raise RetryError on transient failures.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from raylog.controller.metadata.state import MetadataState
from raylog.controller.standby_posts import StandbyLauncher
from raylog.model.ids import LeaderId, TopicId, TopicPartition
from raylog.model.replicated import GroupOffset, Positions
from raylog.model.role_watch import ProcessId
from raylog.model.routing import LeaderEndpoint
from raylog.model.standby import OpenTransaction
from raylog.scaling import Observation


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderSite:
    """A leader's WAL requirements and preferred node."""

    wal_class: str
    node: str = ""
    """The leader's preferred node. It may run elsewhere while that node is unavailable. Empty means any node."""
    mount: str = ""
    """The volume that holds the leader's WAL, which its node must have mounted. Empty if every node can reach the
    WAL."""


class LeaderLauncher(Protocol):
    """Starts leaders and restarts them whenever they exit, as Ray does for actors. ``leader_watch`` handles hung
    leaders."""

    async def ensure_leader(self, leader_id: LeaderId, site: LeaderSite) -> None:
        """Start the leader process unless it already exists. It is restarted automatically whenever it exits.

        If no node is suitable, this call returns without waiting, and the process starts once a suitable node joins.
        """
        ...

    async def replace_leader(self, leader_id: LeaderId, site: LeaderSite) -> None:
        """Start a replacement alongside an unresponsive leader. The older process is fenced through the bucket."""
        ...

    async def is_starting(self, leader_id: LeaderId, away: frozenset[str]) -> bool:
        """Return whether a process for the leader is still starting. A start on an unreachable node does not count;
        ``away`` holds the ``Node.start_id`` of those nodes."""
        ...


class LeaderProbe(Protocol):
    """Tells a leader that is merely silent from one that hangs."""

    async def ping_leader(self, leader_id: LeaderId) -> ProcessId | None:
        """Wait until the leader's event loop has responded, while the leader recovers or waits for the bucket. Return
        None if it has no running process."""
        ...

    async def is_leader_serving(self, endpoint: LeaderEndpoint) -> bool:
        """Return, within a second or two, whether the leader reacts to a connection."""
        ...


class LeaderEnder(Protocol):
    async def end_leader(self, leader_id: LeaderId) -> None:
        """Shut the leader down after it flushes its WAL to the bucket. It is not restarted automatically."""
        ...

    async def end_idle_leader(self, leader_id: LeaderId, version: int) -> bool:
        """Ask the leader to stop, and shut it down like ``end_leader`` if it agrees. ``version`` is that of its latest
        assignments.

        Returns False if the leader refuses or does not respond. If it agrees too late, its heartbeats end, and the
        controller replaces it.
        """
        ...


class NodeLauncher(Protocol):
    async def ensure_gateways(self, node: str) -> None:
        """Start the node's gateways unless they already exist. They are restarted automatically for as long as the node
        lives."""
        ...

    async def clear(self, node: str, leaders: Sequence[LeaderId]) -> None:
        """Shut down the node's gateways and the given ``leaders``, which have no partitions left. These processes are
        not restarted."""
        ...


class GatewayKeeper(Protocol):
    """Probes and restarts gateways, each of which has a number on its node."""

    def gateway_count(self, node: str) -> int: ...

    async def is_gateway_starting(self, node: str, number: int) -> bool: ...

    async def ping_gateway(self, node: str, number: int) -> ProcessId | None:
        """Wait until the gateway's event loop has responded. Return None if it has no running process."""
        ...

    async def is_broker_serving(self, node: str) -> bool:
        """Return, within a second or two, whether every gateway that listens on the node's port reacts to connections,
        and there is one."""
        ...

    async def restart_gateway(self, node: str, number: int) -> None: ...


class NodeProbe(Protocol):
    """Checks whether a node accepts connections, and whether it can reach its storage. Its methods never raise."""

    async def answers(self, node: str) -> bool:
        """Return, within a second, whether any listener on the node accepts connections. May also be False for a node
        that accepts them but has stalled."""
        ...

    async def reaches_bucket(self, node: str) -> bool:
        """Return, within a few seconds, whether the node can reach the bucket. True if the node itself cannot be
        queried."""
        ...

    async def reaches_wal(self, node: str, wal_class: str, leader_id: LeaderId | None) -> bool | None:
        """Return, within a few seconds, whether the node can write to a file WAL's volume, and finds this leader's
        folder there. None if the node cannot be queried."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeRequest:
    """The requirements for one node that the cluster needs."""

    cpus: float
    mounts: Mapping[str, str] = field(default_factory=dict)
    """The WAL classes that the node must support, each with its mount, or "" if the class needs none."""
    zone: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class SizeRequest:
    new_nodes: tuple[NodeRequest, ...] = ()
    total: int = 0
    """The number of nodes with CPUs once the new ones have joined and the emptied ones have left."""


class Autoscaler(Protocol):
    chooses_zones: bool
    """False once the autoscaler is known to ignore the zones of requested nodes."""

    async def ask(self, request: SizeRequest) -> None:
        """Tell the autoscaler which nodes to add, and how many the cluster needs in total. This replaces the previous
        request."""
        ...

    async def nodes_with_jobs(self) -> frozenset[str]:
        """Return the names of the nodes on which other programs have reserved CPUs or GPUs."""
        ...


class PolicyRunner(Protocol):
    """Runs the operator's scaling policy outside the controller's process (``raylog.scaling.runners``)."""

    name: str

    async def decide(self, cluster: Observation) -> int | None:
        """Return the policy's number of nodes within a few seconds, or None while it loads. Raises PolicyError."""
        ...


class PastPartition(NamedTuple):
    """A partition's state at an earlier point in time, for a topic restore. The state is stored as a handover, so a
    leader can adopt the restored partition as in an ordinary move."""

    leader_id: LeaderId
    handover: int
    leader_epoch: int
    """The highest leader epoch in the partition's records."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PastTopic:
    """A topic at an earlier point in time."""

    configs: dict[str, str]
    replication_factor: int
    next_wal: str
    partitions: tuple[PastPartition, ...]
    silent: frozenset[LeaderId] = frozenset()
    """The leaders whose WALs may still hold records of the topic, because they did not flush on request."""
    offsets: tuple[GroupOffset, ...] | None = ()
    """The groups' positions, under the topic's new id. None if the bucket has not retained them."""


class Past(Protocol):
    async def find_topic(self, name: str, at_ms: int, topic_id: TopicId) -> PastTopic:
        """Prepare a topic restore: read the topic's state as of ``at_ms``, or as of its deletion if ``at_ms`` is 0.

        The partitions' state is written to the bucket as handovers under the new ``topic_id``, for leaders to adopt.
        Raises InvalidError if the bucket has not retained that point in time.
        """
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class LastRecords:
    """The end offsets and transaction outcomes that a standby cluster must reach before it is promoted."""

    ends: Mapping[TopicPartition, int]
    committed: frozenset[OpenTransaction]
    """Transactions that are committed, though they may lack their markers."""


class PrimaryBucket(Protocol):
    """A standby cluster's reader for its primary's bucket. Calls may raise any RaylogError."""

    async def metadata(self) -> tuple[int, MetadataState]:
        """Read the primary's metadata log, and return its last slot number and the metadata as of that slot.

        Later calls may update the returned metadata in place.
        """
        ...

    async def positions(self) -> tuple[int, Positions]:
        """Read the primary's end offsets, group offsets and transactions. Returns (slot, positions). The positions
        cover the topics that existed at that slot of the primary's metadata log."""
        ...

    async def last_records(self) -> LastRecords: ...

    async def close(self) -> None: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class Ports:
    launcher: LeaderLauncher
    leader_probe: LeaderProbe | None = None
    """If None, only a heartbeat shows that a leader is healthy."""
    gateway_keeper: GatewayKeeper | None = None
    """If None, gateways are not watched."""
    leader_ender: LeaderEnder | None = None
    """If None, leaders are never stopped."""
    node_launcher: NodeLauncher | None = None
    """If None, the controller does not start or stop gateways, which is left to the code that runs it."""
    node_probe: NodeProbe | None = None
    """If None, the leaders of a dead node stay down until the launcher restarts them elsewhere."""
    standby_launcher: StandbyLauncher | None = None
    """If None, this controller keeps no standby controller."""
    autoscaler: Autoscaler | None = None
    """If None, autoscaling is unavailable."""
    scaling_policy: PolicyRunner | None = None
    """If None, the default policy decides."""
    past: Past | None = None
    """If None, topics cannot be restored."""
    open_primary: Callable[[str, str], PrimaryBucket] | None = None
    """Opens a primary's bucket, given its URL and cluster id. If None, this cluster cannot be a standby."""
