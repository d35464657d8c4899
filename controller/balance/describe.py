"""The balance as ``raylog balance`` shows it, in values that JSON can hold, and why a partition is where it is. Loads are in
weighted bytes a second.
"""

from collections import defaultdict
from collections.abc import Iterable
from enum import Enum

from raylog.controller.balance.balancer import Look
from raylog.controller.balance.plan import (
    ClusterView,
    Goals,
    LeaderSummary,
    LeaderView,
    PartitionName,
    PartitionView,
    Plan,
    PlannedMove,
    PoolSummary,
    Standing,
    Verdict,
)
from raylog.controller.balance.planner import must_leave
from raylog.controller.leaders.leader_loads import LeaderLoad, LeaderLoads
from raylog.controller.metadata.state import MetadataState
from raylog.model.ids import LeaderId


class Stay(Enum):
    """Why a partition does not move, or MOVES if it does."""

    MOVES = "moves"
    """The plan moves the partition: see ``move``."""
    ON_ITS_WAY = "on_its_way"
    """The partition is moving, or has not been adopted yet."""
    LEADER_AWAY = "leader_away"
    """Its leader does not answer. The partition stays until the leader is back, as nobody else may release it."""
    NOBODY_MAY_TAKE_IT = "nobody_may_take_it"
    """The partition must leave its leader, but no other one may lead it."""
    BOUND = "bound"
    """The partition must leave, or its leader has too much, but enough moves are under way."""
    OWN_LEADER = "own_leader"
    """The partition has a leader of its own, as its topic demands."""
    ONE_LEADER = "one_leader"
    """There is no other leader that may lead it."""
    UNMEASURED = "unmeasured"
    """A leader that could lead it has not reported its loads yet."""
    RESTS = "rests"
    """The partition has moved lately: see ``rests_s``."""
    BALANCED = "balanced"
    """Its pool is balanced."""
    LEADER_HAS_NOT_TOO_MUCH = "leader_has_not_too_much"
    """Its own leader has nothing to give away, though others have too much or too little."""
    NOT_WORTH_IT = "not_worth_it"
    """Its leader has too much load, but this partition is too small a part of it."""
    NO_BETTER_PLACE = "no_better_place"
    """Its leader has too much, but with this partition the least used leader would have as much. Or other partitions go
    first."""


def explain(view: ClusterView, goals: Goals, made: Plan, name: PartitionName) -> dict[str, object] | None:
    """Returns None if there is no such partition. ``made`` is the plan for this view. ``pool`` is null if no shared leader that
    is there serves the partition's WAL class."""
    partition = next((partition for partition in view.partitions if partition.name == name), None)
    if partition is None:
        return None
    pool = next((pool for pool in made.pools if partition.wal_class == pool.wal_class), None)
    move = next((move for move in made.moves if move.name == name), None)
    use = next(leader.use for leader in made.leaders if leader.leader_id == partition.leader_id)
    stay = Stay.MOVES if move is not None else _stay(view, goals, made, partition, pool, use)
    return {
        "topic": name.topic,
        "partition": name.number,
        "leader": partition.leader_id,
        "wal": partition.wal_class,
        "load": round(partition.load),
        "stay": stay.value,
        "leader_use": round(use, 4),
        "rests_s": round(partition.rests_s),
        "move": None if move is None else _move(move),
        "pool": None if pool is None else _pool(pool),
    }


def _stay(
    view: ClusterView, goals: Goals, made: Plan, partition: PartitionView, pool: PoolSummary | None, use: float
) -> Stay:
    leader = next(leader for leader in view.leaders if leader.leader_id == partition.leader_id)
    if not partition.is_settled:
        return Stay.ON_ITS_WAY
    if leader.standing is Standing.AWAY:
        return Stay.LEADER_AWAY
    is_alone = sum(other.leader_id == partition.leader_id for other in view.partitions) == 1
    if must_leave(partition, leader) is not None or (leader.dedicated and not is_alone):
        kind = (partition.wal_class, partition.dedicated)
        is_short = any((short.wal_class, short.dedicated) == kind for short in made.shortages)
        return Stay.NOBODY_MAY_TAKE_IT if is_short else Stay.BOUND
    if partition.dedicated:
        return Stay.OWN_LEADER
    if pool is None or pool.verdict is Verdict.ONE_LEADER:
        return Stay.ONE_LEADER
    if pool.verdict is Verdict.UNMEASURED:
        return Stay.UNMEASURED
    if partition.rests_s:
        return Stay.RESTS
    if pool.verdict is Verdict.BALANCED:
        return Stay.BALANCED
    if pool.verdict is Verdict.BOUND:
        return Stay.BOUND
    if use <= pool.use * (1 + goals.band / 2) and use <= 1:
        return Stay.LEADER_HAS_NOT_TOO_MUCH
    return Stay.NOT_WORTH_IT if partition.load < goals.load_min else Stay.NO_BETTER_PLACE


def describe(
    look: Look, state: MetadataState, leader_loads: LeaderLoads, *, is_enabled: bool, asked: PartitionName | None
) -> dict[str, object]:
    """``asked`` is the partition to explain. ``explanation`` is null if there is no such partition, or none was asked about."""
    made = look.plan
    hottest: dict[LeaderId, PartitionView] = {}
    for partition in sorted(look.view.partitions, key=lambda partition: partition.load):
        hottest[partition.leader_id] = partition
    return {
        "enabled": is_enabled,
        "band": look.goals.band,
        "load_min": look.goals.load_min,
        "moves_max": look.goals.moves_max,
        "moving": look.view.moving,
        "leaders": [
            _leader(view, summary, _report(state, leader_loads, view.leader_id), hottest.get(view.leader_id))
            for view, summary in zip(look.view.leaders, made.leaders, strict=True)
        ],
        "pools": [_pool(pool) for pool in made.pools],
        "shortages": [
            {"wal": short.wal_class, "dedicated": short.dedicated, "partitions": short.partitions}
            for short in made.shortages
        ],
        "moves": [_move(move) for move in made.moves],
        "explanation": None if asked is None else explain(look.view, look.goals, made, asked),
    }


def moved(moves: Iterable[PlannedMove]) -> dict[str, list[int]]:
    """The moved partitions by topic."""
    found: defaultdict[str, list[int]] = defaultdict(list)
    for move in moves:
        found[move.name.topic].append(move.name.number)
    return dict(found)


def _report(state: MetadataState, leader_loads: LeaderLoads, leader_id: LeaderId) -> LeaderLoad | None:
    return leader_loads.of(state.leaders[leader_id].endpoint) if leader_id in state.leaders else None


def _leader(
    view: LeaderView, summary: LeaderSummary, report: LeaderLoad | None, hottest: PartitionView | None
) -> dict[str, object]:
    return {
        "leader": view.leader_id,
        "node": view.node,
        "wal": [view.wal_class],
        "dedicated": view.dedicated,
        "standing": view.standing.value,
        "measured": view.is_measured,
        "partitions": summary.partitions,
        "load": round(summary.load),
        "use": round(summary.use, 4),
        "capacity": round(view.capacity),
        "bytes_in": None if report is None else round(report.bytes_in),
        "bytes_out": None if report is None else round(report.bytes_out),
        "requests": None if report is None else round(report.requests, 1),
        "cpu": None if report is None else round(report.cpu, 3),
        "memory": None if report is None else report.memory_bytes,
        "hottest": None
        if hottest is None
        else {"topic": hottest.name.topic, "partition": hottest.name.number, "load": round(hottest.load)},
    }


def _pool(pool: PoolSummary) -> dict[str, object]:
    return {
        "wal": [pool.wal_class],
        "leaders": list(pool.leaders),
        "use": round(pool.use, 4),
        "partitions": round(pool.partitions, 1),
        "verdict": pool.verdict.value,
        "full": pool.is_full,
    }


def _move(move: PlannedMove) -> dict[str, object]:
    return {
        "topic": move.name.topic,
        "partition": move.name.number,
        "from": move.source,
        "to": move.target,
        "reason": move.reason.value,
        "load": round(move.load),
        "from_use": round(move.source_use, 4),
        "to_use": round(move.target_use, 4),
    }
