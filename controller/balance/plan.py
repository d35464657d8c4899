"""The inputs and outputs of the load balancer's planner, as plain values that are independent of the metadata log and
Ray. The reasons for its decisions are enums, which the command line turns into text.

*Load* is in weighted bytes per second (``raylog.model.load.weight``), and measures all the work on a leader process's
single event loop. A leader's utilisation (``use``) is its load divided by its capacity.
"""

from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

from raylog.model.ids import LeaderId


class PartitionName(NamedTuple):
    topic: str
    number: int

    def __str__(self) -> str:
        return f"{self.topic}:{self.number}"


class Standing(Enum):
    """Whether a leader can receive and release partitions."""

    OPEN = "open"
    """The leader can both receive and release partitions."""
    DRAINING = "draining"
    """The leader's node is draining. The leader must be emptied and receives no partitions."""
    SURPLUS = "surplus"
    """The leader's node has more leaders than configured, so this one must be emptied and receives no partitions."""
    AWAY = "away"
    """The leader is unavailable, so it can neither receive nor release partitions."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderView:
    leader_id: LeaderId
    node: str = ""
    wal_class: str
    capacity: float
    """The load that the leader can handle, which is lower on a slow node."""
    dedicated: bool = False
    """Whether the leader is reserved for a single partition of a topic with ``raylog.leader=dedicated``."""
    standing: Standing = Standing.OPEN
    is_measured: bool = True
    """Whether the loads of its partitions are known. A leader that has just started has not reported yet."""
    has_saturated_gateways: bool = False
    """Whether all gateways of its node are saturated, so that it may receive less load than clients offer."""
    unlisted: int = 0
    """The number of its partitions that ``ClusterView.partitions`` omits. They have no load and need not move."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PartitionView:
    name: PartitionName
    leader_id: LeaderId
    """The partition's leader, or its next leader if it is moving."""
    wal_class: str
    load: float = 0.0
    dedicated: bool = False
    """The partition needs a leader of its own."""
    is_settled: bool = True
    """False while the partition moves, or has not been adopted yet. It cannot be moved then."""
    cooldown_s: float = 0.0
    """The seconds until a recently moved partition may be moved again to balance load."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterView:
    leaders: tuple[LeaderView, ...]
    partitions: tuple[PartitionView, ...]
    moving: int = 0
    """The number of moves in flight, which count against ``Goals.moves_max``."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Goals:
    """Thresholds that define when a cluster is balanced and when a move is worthwhile."""

    band: float = 0.2
    """How far a leader's utilisation may deviate from the mean of its WAL class, as a fraction of that mean. Once
    balancing starts, it aims for half this deviation."""
    load_min: float = 256 * 1024
    """The minimum partition load, and the minimum excess load of a leader, that justify a move."""
    counts_min: int = 10
    """The tolerated deviation of a leader's partition count from the mean."""
    moves_max: int = 50
    """The maximum number of concurrent moves."""


class Reason(Enum):
    """Why the balancer moves a partition. The members are listed from highest to lowest priority."""

    DRAINED = "drained"
    """The partition's leader is on a draining node."""
    SURPLUS = "surplus"
    """The partition's leader is being emptied because its node has more leaders than configured."""
    WAL = "wal"
    """The partition's leader has the wrong WAL class."""
    OWN_LEADER = "own_leader"
    """The partition needs a dedicated leader but shares its current one."""
    NOT_FOR_ITSELF = "not_for_itself"
    """The partition needs a shared leader but is on a dedicated one."""
    CAPACITY = "capacity"
    """The partition's leader is over capacity."""
    LOAD = "load"
    """The partition's leader has more load than the others of its WAL class."""
    COUNT = "count"
    """The partition's leader has more partitions than the others of its WAL class."""


class Verdict(Enum):
    """Why no further moves are planned among the leaders of one WAL class."""

    BALANCED = "balanced"
    """Every leader's load is close enough to the mean that no move is worthwhile."""
    ONE_LEADER = "one_leader"
    """There is no other leader to move anything to."""
    UNMEASURED = "unmeasured"
    """A leader has not reported its load yet, so the planner cannot tell which move would help."""
    BOUND = "bound"
    """More partitions should move, but the limit on concurrent moves is reached."""
    NO_MOVE_PAYS = "no_move_pays"
    """A leader's load is too far from the mean, but no single move would help: one partition carries all the load, or
    the others moved too recently."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PlannedMove:
    name: PartitionName
    source: LeaderId
    target: LeaderId
    reason: Reason
    load: float
    source_use: float
    """The source leader's utilisation before the move."""
    target_use: float
    """The target leader's utilisation after the move."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderSummary:
    """A leader's partition count, load and utilisation before the planned partition moves."""

    leader_id: LeaderId
    partitions: int
    load: float
    use: float


@dataclass(frozen=True, slots=True, kw_only=True)
class PoolSummary:
    """The load and balancing outcome of one pool. A pool is the set of leaders among which partitions are balanced:
    those of one WAL class that are not dedicated to a single partition."""

    wal_class: str
    leaders: tuple[LeaderId, ...]
    """The leaders that may be given partitions."""
    use: float
    """The mean utilisation: total load divided by total capacity."""
    partitions: float
    """The mean number of partitions per leader in the pool."""
    verdict: Verdict
    is_full: bool = False
    """Whether the pool's total load exceeds its total capacity."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Shortage:
    """Partitions that must leave their leader but have no eligible target."""

    wal_class: str
    dedicated: bool
    """Whether the partitions need dedicated leaders."""
    partitions: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    moves: tuple[PlannedMove, ...]
    leaders: tuple[LeaderSummary, ...]
    pools: tuple[PoolSummary, ...]
    shortages: tuple[Shortage, ...]
