"""Assigns the shards of every leader to the brokers of one zone, starting from their present partners.

A broker's *use* is its load per gateway. The goals, by priority:

1. Every shard has a live broker.
2. No broker is busy while another has much less to do. Only this goal splits a leader over several brokers, because
   each further broker's uploads cost the leader's compaction further GETs.
3. A leader has its preferred broker, or at least a single one.
4. The leaders without a preferred broker are spread evenly.

Goal 3 has lower thresholds than goal 2, so that neither undoes the other's changes when the load wavers.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from itertools import cycle, islice
from statistics import fmean
from typing import Final, NamedTuple

from raylog.controller.partners.loads import NO_LOAD, ShardLoads
from raylog.model.ids import BROKER_ID_NONE, BrokerId, LeaderId
from raylog.model.partners import SHARDS, Partners

_CALM: Final = 0.9
"""The share of ``ZoneView.use_max`` down to which a broker is relieved, and up to which one is given more."""
_SPREAD: Final = 0.25
"""The share by which one broker's use must exceed another's to justify a change."""
_ROUNDING: Final = 1e-9
_GAIN_MIN: Final = 0.01
"""The smallest load that is worth redirecting clients for, as a share of a gateway's mean load per leader."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderView:
    partners: Partners = ()
    """The present partners, which may have left."""
    preferred: BrokerId | None = None
    """The zone's member of the team on whose node the leader runs."""
    is_local: bool = False
    """Whether the leader runs on the node of ``preferred``, whose gateways reach it through shared memory."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ZoneView:
    gateways: Mapping[BrokerId, int]
    """The number of gateways of each broker. There is at least one broker."""
    leaders: Mapping[LeaderId, LeaderView]
    loads: ShardLoads
    use_max: float
    """The use above which a broker is busy."""


def plan(view: ZoneView, *, consolidates: bool, relieves: bool) -> dict[LeaderId, Partners]:
    """Return every leader's partners. Goal 2 needs ``relieves``, and goals 3 and 4 need ``consolidates``."""
    if not consolidates and (settled := _settled(view)) is not None:
        return settled
    planner = _Planner(view)
    planner.fill_gaps()
    if consolidates:
        planner.reunite()
        planner.even_out()
    if relieves:
        planner.relieve()
    return {leader_id: tuple(own[:1] if len(set(own)) == 1 else own) for leader_id, own in planner.partners.items()}


def _settled(view: ZoneView) -> dict[LeaderId, Partners] | None:
    """Return the present or preferred partners if they meet goals 1 and 2, as in most rounds. This is much cheaper than
    planning."""
    found, cores = {}, dict.fromkeys(view.gateways, 0.0)
    for leader_id, leader in view.leaders.items():
        own = found[leader_id] = leader.partners or (BROKER_ID_NONE if leader.preferred is None else leader.preferred,)
        loads = view.loads.get(leader_id, NO_LOAD)
        if len(own) == 1 and own[0] in cores:
            cores[own[0]] += sum(loads)
        elif len(set(own)) > 1 and cores.keys() >= set(own):
            for broker_id, load in zip(cycle(own), loads):
                cores[broker_id] += load
        else:
            return None
    uses = [load / view.gateways[broker_id] for broker_id, load in cores.items()]
    return found if max(uses) * (1 + _ROUNDING) < max(view.use_max, (1 + _SPREAD) * min(uses)) else None


class _Part(NamedTuple):
    """Shards of one leader that have the same broker."""

    leader_id: LeaderId
    broker_id: BrokerId
    shards: list[int]
    load: float


class _Transfer(NamedTuple):
    """A way to relieve a broker. Better ones sort first."""

    cost: tuple[bool, int, bool]
    """Whether it leaves the leader's node, the number of partners that it adds, and whether it leaves the team."""
    excess_left: float
    part: _Part
    target: BrokerId


class _Planner:
    def __init__(self, view: ZoneView) -> None:
        self._view = view
        self._calm = _CALM * view.use_max
        self._use = dict.fromkeys(view.gateways, 0.0)
        self._served: dict[BrokerId, set[LeaderId]] = {broker_id: set() for broker_id in view.gateways}
        self.partners: dict[LeaderId, list[BrokerId]] = {}
        for leader_id, leader in view.leaders.items():
            live = [each if each in view.gateways else BROKER_ID_NONE for each in leader.partners]
            self.partners[leader_id] = list(islice(cycle(live or [BROKER_ID_NONE]), SHARDS))
            for part in self._parts_of(leader_id):
                self._count(part, 1)

    def fill_gaps(self) -> None:
        """Assign the shards without a broker, starting with those that leave no choice."""
        leaders = self._view.leaders
        gaps = [self._part(each, BROKER_ID_NONE) for each, own in self.partners.items() if BROKER_ID_NONE in own]
        for part in gaps:
            if (preferred := leaders[part.leader_id].preferred) is not None:
                self._move(part, preferred)
        # A new leader has no load yet, but will have. Without this allowance, all would get the same broker.
        usual = fmean([sum(loads) for loads in self._view.loads.values()] or [1.0])
        expected = dict.fromkeys(self._use, 0.0)
        for part in sorted(gaps, key=lambda part: -part.load):
            if leaders[part.leader_id].preferred is None:
                target = min((self._use_with(each, load + part.load), each) for each, load in expected.items())[1]
                expected[target] += 0.0 if part.load else usual
                self._move(part, target)

    def reunite(self) -> None:
        """Give each leader one broker, and then take back what overloads a broker. Trying the changes one at a time
        would miss those that only fit together, such as a swap."""
        arrivals: dict[BrokerId, list[tuple[_Part, BrokerId]]] = {}
        for leader_id, leader in self._view.leaders.items():
            parts = sorted(self._parts_of(leader_id), key=lambda part: (part.load, len(part.shards)))
            target = parts[-1].broker_id if leader.preferred is None else leader.preferred
            for part in parts:
                if part.broker_id != target:
                    arrivals.setdefault(target, []).append((self._move(part, target), part.broker_id))
        while arrivals:
            busiest = max(arrivals, key=self._use.__getitem__)
            if self._use[busiest] <= max(self._calm, (1 + _SPREAD / 2) * min(self._use.values())):
                return
            arrivals[busiest].sort(key=lambda arrival: arrival[0].load)
            self._move(*arrivals[busiest].pop())
            if not arrivals[busiest]:
                del arrivals[busiest]

    def even_out(self) -> None:
        for source in self._busiest_first():
            for part in self._parts_on(source):
                if self._view.leaders[part.leader_id].preferred is None and len(part.shards) == SHARDS:
                    target = self._idlest()
                    if self._is_worthwhile(part) and self._use[source] > (1 + _SPREAD) * self._use_with(
                        target, part.load
                    ):
                        self._move(part, target)

    def relieve(self) -> None:
        gateways = self._view.gateways
        goal = max(self._calm, fmean(self._use.values(), gateways.values()))
        for source in self._busiest_first():
            while self._needs_relief(source):
                halfway = (self._use[source] + min(self._use.values())) / 2  # for shards too coarse to reach the goal
                if not (self._shed(source, goal) or self._displace(source, goal) or self._shed(source, halfway)):
                    break

    def _needs_relief(self, broker_id: BrokerId) -> bool:
        use = self._use[broker_id]
        return use > self._view.use_max and use > (1 + _SPREAD) * min(self._use.values())

    def _shed(self, source: BrokerId, goal: float) -> list[_Part]:
        """Move load to other brokers until the use of ``source`` is at most ``goal``, and return what has moved."""
        moved = []
        while self._use[source] > goal:
            options = sorted(filter(None, (self._transfer(part, goal) for part in self._parts_on(source))))
            if not options:
                break
            for option in options:  # a broker may have hundreds of leaders, so all equally cheap ones share a pass
                current = self._transfer(self._part(option.part.leader_id, source), goal)
                if self._use[source] <= goal or current is None or current.cost > options[0].cost:
                    break
                moved.append(self._move(current.part, current.target))
        return moved

    def _transfer(self, part: _Part, goal: float) -> _Transfer | None:
        """Return the cheapest way to take some or all of a part from its broker, or None if nothing fits elsewhere."""
        source, gateways = part.broker_id, self._view.gateways
        leader, present = self._view.leaders[part.leader_id], set(self.partners[part.leader_id])
        is_preferred = leader.preferred == source
        excess = (self._use[source] - goal) * gateways[source]
        ceiling = min(goal * (1 + _SPREAD / 8), self._use[source] * (1 - _GAIN_MIN))  # shards rarely fit exactly
        options = []
        for target in {*present, self._idlest()} - {source}:
            free = (ceiling - self._use[target]) * gateways[target]
            # A split costs the same whatever its size, and equal uses leave the most room for noise.
            equalizing = (self._use[source] - self._use[target]) / (1 / gateways[source] + 1 / gateways[target])
            taken = part if part.load <= free else self._select(part, max(excess, equalizing), free)
            if self._is_worthwhile(taken):
                cost = is_preferred and leader.is_local, (target not in present) - (taken is part), is_preferred
                options.append(_Transfer(cost, excess - taken.load, taken, target))
        return min(options, default=None)

    def _select(self, part: _Part, wanted: float, load_max: float) -> _Part:
        """Return few of a part's shards that have the ``wanted`` load, or as much as fits into ``load_max``."""
        loads, shards, total = self._view.loads.get(part.leader_id, NO_LOAD), [], 0.0
        for shard in sorted(part.shards, key=loads.__getitem__, reverse=True):
            if total < wanted and 0 < loads[shard] <= load_max - total:
                shards.append(shard)
                total += loads[shard]
        return part._replace(shards=shards, load=total)

    def _displace(self, source: BrokerId, goal: float) -> bool:
        """Separate two hot shards that fit nowhere else, by moving one to a broker that sheds its other load in turn.
        Returns whether that helped, and otherwise changes nothing."""
        shards = self._shards_on(source)
        others = [each for each in self._use if self._use[each] <= self._view.use_max]
        if len(shards) < 2 or not others or not self._is_worthwhile(shards[1]):
            return False
        before = self._use[source]
        target = min(others, key=lambda each: (self._largest_shard(each), self._use[each]))
        arrived = self._move(shards[1], target)
        shed = self._shed(target, goal)
        if (1 + _SPREAD / 2) * max(self._use[source], self._use[target]) < before:
            return True
        for part in reversed(shed):
            self._move(part, target)
        self._move(arrived, source)
        return False

    def _largest_shard(self, broker_id: BrokerId) -> float:
        loads = self._view.loads
        return max(
            (
                load
                for leader_id in self._served[broker_id] & loads.keys()
                for load, partner in zip(loads[leader_id], self.partners[leader_id], strict=True)
                if partner == broker_id
            ),
            default=0.0,
        )

    def _is_worthwhile(self, part: _Part) -> bool:
        return part.load > max(0.0, _GAIN_MIN * self._use[part.broker_id] / len(self._served[part.broker_id]))

    def _busiest_first(self) -> list[BrokerId]:
        return sorted(self._use, key=self._use.__getitem__, reverse=True)

    def _idlest(self) -> BrokerId:
        return min(self._use, key=self._use.__getitem__)

    def _use_with(self, broker_id: BrokerId, load: float) -> float:
        return self._use[broker_id] + load / self._view.gateways[broker_id]

    def _part(self, leader_id: LeaderId, broker_id: BrokerId) -> _Part:
        loads = self._view.loads.get(leader_id, NO_LOAD)
        if self.partners[leader_id].count(broker_id) == SHARDS:
            return _Part(leader_id, broker_id, list(range(SHARDS)), sum(loads))
        shards = [shard for shard, partner in enumerate(self.partners[leader_id]) if partner == broker_id]
        return _Part(leader_id, broker_id, shards, sum(map(loads.__getitem__, shards)))

    def _parts_of(self, leader_id: LeaderId) -> list[_Part]:
        return [self._part(leader_id, broker_id) for broker_id in dict.fromkeys(self.partners[leader_id])]

    def _parts_on(self, broker_id: BrokerId) -> list[_Part]:
        return _heaviest_first(self._part(leader_id, broker_id) for leader_id in sorted(self._served[broker_id]))

    def _shards_on(self, broker_id: BrokerId) -> list[_Part]:
        return _heaviest_first(
            part._replace(shards=[shard], load=self._view.loads[part.leader_id][shard])
            for part in self._parts_on(broker_id)
            if part.load
            for shard in part.shards
        )

    def _move(self, part: _Part, target: BrokerId) -> _Part:
        for shard in part.shards:
            self.partners[part.leader_id][shard] = target
        moved = part._replace(broker_id=target)
        self._count(part, -1)
        self._count(moved, 1)
        return moved

    def _count(self, part: _Part, sign: int) -> None:
        if part.broker_id != BROKER_ID_NONE:
            self._use[part.broker_id] = self._use_with(part.broker_id, sign * part.load)
            if part.broker_id in self.partners[part.leader_id]:
                self._served[part.broker_id].add(part.leader_id)
            else:
                self._served[part.broker_id].discard(part.leader_id)


def _heaviest_first(parts: Iterable[_Part]) -> list[_Part]:
    return sorted(parts, key=lambda part: -part.load)
