"""Plans the next few partition moves by comparing the cluster with its goals. The planner is pure and deterministic.

The goals, in priority order, are listed below. A move for a later goal never undermines an earlier one.

1. Placement constraints hold (``keep_constraints``). A leader process is emptied if its node is draining, or if it
   exceeds the node's configured number of leaders. Each partition's leader has the right WAL class, and each partition
   of a topic with ``raylog.leader=dedicated`` is alone on its leader.
2. No leader is over capacity (``level_loads``).
3. Leaders are evenly utilised (``level_loads``).
4. Leaders have even partition counts (``level_counts``).

To avoid churn, the planner ignores imbalances within a tolerance (``Goals.band``), recently moved partitions, and loads
too small to justify a move. It never exceeds the limit on concurrent moves. Planning takes O(P log P) for P partitions;
``make bench NAME=planner`` measures it.
"""

import heapq
from bisect import bisect_right
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from itertools import takewhile
from typing import Any

from raylog.controller.balance.plan import (
    ClusterView,
    Goals,
    LeaderSummary,
    LeaderView,
    PartitionView,
    Plan,
    PlannedMove,
    PoolSummary,
    Reason,
    Shortage,
    Standing,
    Verdict,
)


class _LeaderHeap:
    """Finds the leader with the lowest value of a key, such as utilisation, that changes as moves are planned. Each
    change pushes a new heap entry, and outdated entries are dropped when they reach the top."""

    def __init__(self, key: Callable[[int], Any], leaders: Iterable[int]) -> None:
        self._key = key
        self._heap = sorted((key(leader), leader) for leader in leaders)

    def first(self) -> int:
        while self._heap[0][0] != self._key(self._heap[0][1]):
            heapq.heappop(self._heap)
        return self._heap[0][1]

    def changed(self, leader: int) -> None:
        heapq.heappush(self._heap, (self._key(leader), leader))


class PlanningState:
    """Tracks each leader's load and partition count as moves are planned.

    Leaders and partitions are identified by their index in the ``ClusterView`` tuples, which is fast and breaks ties
    deterministically.
    """

    def __init__(self, view: ClusterView, goals: Goals) -> None:
        self.goals = goals
        self.leaders = view.leaders
        self.partitions = view.partitions
        self.loads = [0.0] * len(view.leaders)
        self.counts = [leader.unlisted for leader in view.leaders]
        self.own: list[list[int]] = [[] for _ in view.leaders]
        """Partitions by current leader. Planned moves do not update these lists."""
        self.moves_left = max(0, goals.moves_max - view.moving)
        """The number of moves that may still be planned."""
        self.moves: list[PlannedMove] = []
        self._moved: set[int] = set()
        index = {leader.leader_id: place for place, leader in enumerate(view.leaders)}
        for place, partition in enumerate(view.partitions):
            leader = index[partition.leader_id]
            self.own[leader].append(place)
            self.loads[leader] += partition.load
            self.counts[leader] += 1
        self.pools: dict[str, list[int]] = {}
        """The shared leaders that can receive and release partitions, by WAL class."""
        for place, each in enumerate(view.leaders):
            if _is_shared(each):
                self.pools.setdefault(each.wal_class, []).append(place)
        self._least_used = {
            wal_class: _LeaderHeap(lambda leader: (self.use(leader), self.counts[leader]), members)
            for wal_class, members in self.pools.items()
        }

    def use(self, leader: int) -> float:
        return self.loads[leader] / self.leaders[leader].capacity

    def movable(self, leader: int, *, is_heavy: bool) -> list[int]:
        """Return the indexes of a leader's partitions that the balancer may move, lowest load first.

        With ``is_heavy``, return only those with a load of at least ``Goals.load_min``, which are moved to balance
        load. Otherwise return only the rest, which are moved to balance partition counts.
        """
        found = [
            (partition.load, place)
            for place in self.own[leader]
            if ((partition := self.partitions[place]).load >= self.goals.load_min) == is_heavy
            and partition.is_settled
            and not (partition.dedicated or partition.cooldown_s or place in self._moved)
        ]
        return [place for _, place in sorted(found)]

    def least_used(self, wal_class: str) -> int:
        """Return the index of the least utilised non-dedicated leader of a WAL class."""
        return self._least_used[wal_class].first()

    def move(self, place: int, source: int, target: int, reason: Reason) -> None:
        partition = self.partitions[place]
        source_use = self.use(source)
        self.loads[source] -= partition.load
        self.counts[source] -= 1
        self.loads[target] += partition.load
        self.counts[target] += 1
        self.moves_left -= 1
        self._moved.add(place)
        for leader in (source, target):
            if _is_shared(view := self.leaders[leader]):
                self._least_used[view.wal_class].changed(leader)
        self.moves.append(
            PlannedMove(
                name=partition.name,
                source=self.leaders[source].leader_id,
                target=self.leaders[target].leader_id,
                reason=reason,
                load=partition.load,
                source_use=source_use,
                target_use=self.use(target),
            )
        )


def _is_shared(leader: LeaderView) -> bool:
    """Return whether the leader can receive partitions and is not reserved for a single partition."""
    return not leader.dedicated and leader.standing is Standing.OPEN


def keep_constraints(state: PlanningState) -> tuple[Shortage, ...]:
    """Plan the mandatory moves: those of partitions that may not stay on their leader, for example because its node is
    draining. The busiest partitions move first.

    Returns, by WAL class, how many of these partitions have no leader to move to.
    """
    leaving = [
        (place, leader, reason)
        for leader, view in enumerate(state.leaders)
        if view.standing is not Standing.AWAY
        for place, reason in _leaving(state, leader)
    ]
    leaving.sort(key=lambda one: (-state.partitions[one[0]].load, one[0]))
    free: defaultdict[str, deque[int]] = defaultdict(deque)  # dedicated leaders with no current or incoming partition
    for leader, view in enumerate(state.leaders):
        if view.dedicated and view.standing is Standing.OPEN and not state.counts[leader]:
            free[view.wal_class].append(leader)
    short: Counter[tuple[str, bool]] = Counter()
    for place, leader, reason in leaving:
        wal_class, dedicated = state.partitions[place].wal_class, state.partitions[place].dedicated
        if not (free if dedicated else state.pools).get(wal_class):
            short[wal_class, dedicated] += 1
        elif state.moves_left:
            state.move(place, leader, free[wal_class].popleft() if dedicated else state.least_used(wal_class), reason)
    return tuple(
        Shortage(wal_class=wal_class, dedicated=dedicated, partitions=count)
        for (wal_class, dedicated), count in sorted(short.items())
    )


def must_leave(partition: PartitionView, leader: LeaderView) -> Reason | None:
    """Return why a partition must move off its leader, such as a drain or the wrong WAL class, or None if it may stay.
    Load and the leader's other partitions are not considered."""
    if leader.standing is Standing.DRAINING:
        return Reason.DRAINED
    if leader.standing is Standing.SURPLUS:
        return Reason.SURPLUS
    if partition.wal_class != leader.wal_class:
        return Reason.WAL
    if partition.dedicated and not leader.dedicated:
        return Reason.OWN_LEADER
    if leader.dedicated and not partition.dedicated:
        return Reason.NOT_FOR_ITSELF
    return None


def _leaving(state: PlanningState, leader: int) -> Iterator[tuple[int, Reason]]:
    view = state.leaders[leader]
    has_one = False
    for place in state.own[leader]:
        partition = state.partitions[place]
        reason = must_leave(partition, view)
        if reason is None and view.dedicated:
            reason = Reason.OWN_LEADER if has_one else None
            has_one = True
        if reason is not None and partition.is_settled:
            yield place, reason


class _Pool:
    """Balances partitions among the non-dedicated leaders of one WAL class. Their mean utilisation and partition count
    are computed once, because moves among them change neither."""

    def __init__(self, state: PlanningState, wal_class: str) -> None:
        self.state = state
        self.goals = state.goals
        self.wal_class = wal_class
        self.members = state.pools[wal_class]
        self.capacity = sum(state.leaders[leader].capacity for leader in self.members)
        self.mean = sum(state.loads[leader] for leader in self.members) / self.capacity
        """The mean utilisation."""
        self.share = sum(state.counts[leader] for leader in self.members) / self.capacity
        """The mean number of partitions for each unit of capacity."""

    def level(self) -> Verdict:
        if len(self.members) < 2:
            return Verdict.ONE_LEADER
        if not all(self.state.leaders[leader].is_measured for leader in self.members):
            return Verdict.UNMEASURED
        loads = self.level_loads()
        if loads is Verdict.BOUND:
            return loads
        counts = self.level_counts()
        return counts if loads is Verdict.BALANCED else loads

    # Loads

    def level_loads(self) -> Verdict:
        """Plan moves from the most utilised leader to the least utilised one, and return why planning stopped.

        Balancing starts when a leader's utilisation differs from the mean by more than the tolerance (``Goals.band``),
        or when a leader is both over capacity and above the mean. The difference must also be large enough to justify a
        move. Balancing then aims for half the tolerance, so that noise does not soon trigger it again.

        A partition moves only if its own load justifies a move, and if both leaders end up less utilised than the
        busier one was. This guarantees termination.
        """
        if not any(map(self._is_load_out_of_band, self.members)):
            return Verdict.BALANCED
        state = self.state
        heavy: dict[int, list[int]] = {}
        sources = sorted((-state.use(leader), leader) for leader in self.members if state.use(leader) > self.mean)
        while sources:
            use, source = heapq.heappop(sources)
            if -use != state.use(source):
                continue
            target = state.least_used(self.wal_class)
            if not self._is_overloaded(source) and not self._is_underloaded(target):
                break
            if not state.moves_left:
                return Verdict.BOUND
            if source not in heavy:
                heavy[source] = list(filter(self._is_in_pool_class, state.movable(source, is_heavy=True)))
            if target == source or (place := self._choose_partition(source, target, heavy[source])) is None:
                continue
            heavy[source].remove(place)
            state.move(place, source, target, Reason.CAPACITY if -use > 1 else Reason.LOAD)
            for leader in (source, target):
                if state.use(leader) > self.mean:
                    heapq.heappush(sources, (-state.use(leader), leader))
        return Verdict.NO_MOVE_PAYS if any(map(self._is_load_out_of_band, self.members)) else Verdict.BALANCED

    def _is_in_pool_class(self, place: int) -> bool:
        """Return whether the partition at index ``place`` uses the WAL class whose leaders are being balanced. If not,
        it is waiting to move to a leader of its own class, and balancing skips it."""
        return self.state.partitions[place].wal_class == self.wal_class

    def _excess_load(self, leader: int) -> float:
        return (self.state.use(leader) - self.mean) * self.state.leaders[leader].capacity

    def _is_load_out_of_band(self, leader: int) -> bool:
        """Return whether the leader's load is far enough from the mean, or over capacity, to trigger balancing."""
        use, excess = self.state.use(leader), self._excess_load(leader)
        if excess < 0 and self._is_held_back(leader):
            return False
        is_out = abs(use - self.mean) > self.goals.band * self.mean or (use > 1 and excess > 0)
        return is_out and abs(excess) > self.goals.load_min

    def _is_overloaded(self, leader: int) -> bool:
        is_above = self.state.use(leader) > min(1, self.mean * (1 + self.goals.band / 2))
        return is_above and self._excess_load(leader) > self.goals.load_min

    def _is_underloaded(self, leader: int) -> bool:
        is_below = self.state.use(leader) < self.mean * (1 - self.goals.band / 2)
        return is_below and -self._excess_load(leader) > self.goals.load_min and not self._is_held_back(leader)

    def _is_held_back(self, leader: int) -> bool:
        """Return whether the leader has its share of the partitions, and saturated gateways limit its load. More
        partitions would not raise that load, so they would keep moving to it."""
        return self.state.leaders[leader].has_saturated_gateways and self._excess_count(leader) >= 0

    def _choose_partition(self, source: int, target: int, places: list[int]) -> int | None:
        """Choose which partition to move from the leader ``source`` to the less utilised ``target``, or return None if
        no move helps. ``places`` holds the candidates' indexes, lowest load first.

        Prefer the busiest partition that takes neither leader far past the mean utilisation. If all are too busy for
        that, choose the least busy one, provided that ``source`` is overloaded and the move improves the balance.
        """
        state, mean = self.state, self.mean
        own, other = state.leaders[source].capacity, state.leaders[target].capacity
        equal = (state.use(source) - state.use(target)) * own * other / (own + other)
        slack = mean * self.goals.band / 4
        limit = min(equal, state.loads[source] - (mean - slack) * own, (mean + slack) * other - state.loads[target])
        if at := bisect_right(places, limit, key=lambda place: state.partitions[place].load):
            return places[at - 1]
        if not places or not self._is_overloaded(source):
            return None
        target_use = (state.loads[target] + state.partitions[places[0]].load) / other
        return places[0] if target_use <= state.use(source) - mean * self.goals.band / 2 else None

    # Counts

    def level_counts(self) -> Verdict:
        """Plan moves that even out the leaders' partition counts, because idle partitions still cost memory and
        failover time.

        These moves must not unbalance the load. Only nearly idle partitions (below ``Goals.load_min``) move, and only
        if both leaders stay near their fair share of load.

        Returns BOUND if the limit on concurrent moves was reached. Otherwise returns BALANCED, even if some counts had
        to stay uneven.
        """
        state, excess = self.state, self._excess_count
        givers = [leader for leader in self.members if excess(leader) > 0]
        takers = [leader for leader in self.members if excess(leader) < 0 and self._can_take_load(leader, 0.0)]
        if not takers or not any(map(self._is_count_out_of_band, (*givers, *takers))):
            return Verdict.BALANCED
        targets = _LeaderHeap(excess, takers)
        for source in sorted(givers, key=lambda leader: -state.counts[leader] / state.leaders[leader].capacity):
            for place in takewhile(self._is_in_pool_class, state.movable(source, is_heavy=False)):
                target, load = targets.first(), state.partitions[place].load
                if excess(source) <= 0.5 or excess(target) > -0.5:
                    break
                if not self._is_count_out_of_band(source, 0.5) and not self._is_count_out_of_band(target, 0.5):
                    break
                if not state.moves_left:
                    return Verdict.BOUND
                if not self._can_spare(source, load) or not self._can_take_load(target, load):
                    break  # the remaining partitions are heavier
                state.move(place, source, target, Reason.COUNT)
                targets.changed(target)
        return Verdict.BALANCED

    def _excess_count(self, leader: int) -> float:
        return self.state.counts[leader] - self.share * self.state.leaders[leader].capacity

    def _is_count_out_of_band(self, leader: int, part: float = 1.0) -> bool:
        """Return whether the leader has too many or too few partitions, compared with its fair share.

        The tolerated difference is ``Goals.counts_min`` or the fraction ``Goals.band`` of that share, whichever is
        larger. ``part`` scales this tolerance, so 0.5 halves it.
        """
        mean = self.share * self.state.leaders[leader].capacity
        return abs(self._excess_count(leader)) > part * max(self.goals.counts_min, self.goals.band * mean)

    def _can_take_load(self, leader: int, load: float) -> bool:
        most = self.mean * (1 + self.goals.band / 2) * self.state.leaders[leader].capacity + self.goals.load_min
        return self.state.loads[leader] + load <= most

    def _can_spare(self, leader: int, load: float) -> bool:
        least = self.mean * (1 - self.goals.band / 2) * self.state.leaders[leader].capacity - self.goals.load_min
        return self.state.loads[leader] - load >= least


def plan(view: ClusterView, goals: Goals) -> Plan:
    state = PlanningState(view, goals)
    before = tuple(
        LeaderSummary(leader_id=leader.leader_id, partitions=state.counts[i], load=state.loads[i], use=state.use(i))
        for i, leader in enumerate(view.leaders)
    )
    shortages = keep_constraints(state)
    pools = tuple(_level(_Pool(state, wal_class)) for wal_class in sorted(state.pools))
    return Plan(leaders=before, pools=pools, shortages=shortages, moves=tuple(state.moves))


def _level(pool: _Pool) -> PoolSummary:
    return PoolSummary(
        wal_class=pool.wal_class,
        leaders=tuple(pool.state.leaders[leader].leader_id for leader in pool.members),
        use=pool.mean,
        partitions=pool.share * pool.capacity / len(pool.members),
        verdict=pool.level(),
        is_full=pool.mean > 1,
    )
