"""What the planner is given and what it answers, as plain values. It knows neither the metadata log nor Ray, and the command line
puts its reasons into words.

A *load* is in weighted bytes a second (``raylog.model.load.weight``). It measures the work of a leader's one event loop,
whatever kind of work that is. A leader's *use* is its load over its capacity.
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
    """What may be done with a leader's partitions."""

    OPEN = "open"
    """The leader may be given partitions, and asked for those that it has."""
    DRAINING = "draining"
    """The leader is to be emptied, and gets nothing."""
    SURPLUS = "surplus"
    """The leader is one too many on its node. It is to be emptied, and gets nothing."""
    AWAY = "away"
    """The leader does not answer. It gets nothing, and cannot release what it has."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderView:
    leader_id: LeaderId
    node: str = ""
    wal_class: str
    capacity: float
    """The load that the leader can take. It is less on a slow node."""
    dedicated: bool = False
    """The leader leads one partition alone, of a topic with ``raylog.leader=dedicated``."""
    standing: Standing = Standing.OPEN
    is_measured: bool = True
    """Whether the loads of its partitions are known. A leader that has just started has not reported yet."""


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
    rests_s: float = 0.0
    """For how long the partition is still left alone, as it has moved lately."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterView:
    leaders: tuple[LeaderView, ...]
    partitions: tuple[PartitionView, ...]
    moving: int = 0
    """The number of moves under way. They count against the bound."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Goals:
    """When a cluster is balanced, and what is worth a move."""

    band: float = 0.2
    """Leaders whose use is within this share of their pool's mean are left alone; others are brought within half of it."""
    load_min: float = 256 * 1024
    """A smaller load is not worth a move. This goes for a partition's load and for a leader's excess."""
    counts_min: int = 10
    """A leader whose number of partitions is off the mean by no more than this is left alone."""
    moves_max: int = 50
    """The most moves that may be under way at once."""


class Reason(Enum):
    """Why a partition is to move. The order is that of the goals."""

    DRAINED = "drained"
    """Its leader is to be emptied."""
    SURPLUS = "surplus"
    """Its leader is one too many on its node."""
    WAL = "wal"
    """Its leader is of another WAL class."""
    OWN_LEADER = "own_leader"
    """Its topic wants a leader for each partition, and this one has others."""
    NOT_FOR_ITSELF = "not_for_itself"
    """Its leader is kept for a partition of another topic."""
    CAPACITY = "capacity"
    """Its leader has more than it can take."""
    LOAD = "load"
    """Its leader has more load than others of its pool."""
    COUNT = "count"
    """Its leader has more partitions than others of its pool."""


class Verdict(Enum):
    """Why a pool has no further moves."""

    BALANCED = "balanced"
    """Every leader is within the band, or so little outside it that no move is worth it."""
    ONE_LEADER = "one_leader"
    """There is no other leader to move anything to."""
    UNMEASURED = "unmeasured"
    """A leader has not reported its loads yet, so nobody knows which move would help."""
    BOUND = "bound"
    """More partitions should move, but enough moves are under way."""
    NO_MOVE_PAYS = "no_move_pays"
    """A leader is outside the band, but moving any single partition would not help: one partition is all of the load, or the
    others rest."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PlannedMove:
    name: PartitionName
    source: LeaderId
    target: LeaderId
    reason: Reason
    load: float
    source_use: float
    """Before the move."""
    target_use: float
    """After it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderSummary:
    """A leader as it is now, before the planned moves."""

    leader_id: LeaderId
    partitions: int
    load: float
    use: float


@dataclass(frozen=True, slots=True, kw_only=True)
class PoolSummary:
    """Leaders that share their partitions: those of one WAL class."""

    wal_class: str
    leaders: tuple[LeaderId, ...]
    """The leaders that may be given partitions."""
    use: float
    """The mean use: the total load over the total capacity."""
    partitions: float
    """The mean number of partitions of a leader with the pool's mean capacity."""
    verdict: Verdict
    is_full: bool = False
    """Its leaders together have more load than they can take."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Shortage:
    """Partitions that must leave their leader, while no other one may lead them."""

    wal_class: str
    dedicated: bool
    """Whether they need leaders of their own."""
    partitions: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    moves: tuple[PlannedMove, ...]
    leaders: tuple[LeaderSummary, ...]
    pools: tuple[PoolSummary, ...]
    shortages: tuple[Shortage, ...]
