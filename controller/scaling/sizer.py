"""Plans the cluster size: derives the desired number of nodes from the load, and the next step towards it.

The planner keeps a history of recent demand and is otherwise pure, so the same samples give the same plans.

- The required node count scales with actual over target utilisation, as in Kubernetes' HorizontalPodAutoscaler. The
  target comes from ``raylog.model.capacity``.
- A policy (``raylog.scaling``) turns the required count into the desired one. The default policy sees every sample, so
  it can take over from the operator's policy at any time.
- The work on a backlog does not count as demand (``controller.scaling.catching_up``).
- The surplus nodes are drained together, and never while a report from a leader process or from a node's gateways is
  missing.
- New nodes go to the zones that need them (``controller.scaling.zones``).
- The node to remove is the least loaded one in the largest zone that can spare one, or the newest in a tie. Ray keeps a
  minimum number of nodes per group, and groups usually correspond to zones, so Ray will also remove these nodes.
- A drained node that still exists returns to service before new nodes are requested.

The planner is independent of the metadata log and Ray. Utilisation (``use``) is load divided by capacity;
``controller.balance.plan`` defines it for a leader.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum
from functools import cached_property
from math import ceil

from raylog.controller.ports import NodeRequest, SizeRequest
from raylog.controller.scaling.catching_up import CatchingUp
from raylog.controller.scaling.zones import ClosedZones, LostZones, with_reserve, zones_to_grow
from raylog.model.capacity import GATEWAY_FIXED_CORES, Capacity
from raylog.model.limits.controller import ScalingLimits
from raylog.scaling import DefaultPolicy, Observation

_ROUNDING = 1e-9
_KNOWN_S = 24 * 3600
"""How long the inferred minimum size of a Ray node group is trusted. Ray's configuration may change, or Ray may just
have been slow to remove a node."""


class Standing(Enum):
    """Whether a node is serving or draining."""

    SERVES = "serves"
    LEAVING = "leaving"
    """The node is draining for a scale-down."""
    LEFT = "left"
    """The node's scale-down drain is complete, and Ray may remove it."""
    DRAINED = "drained"
    """An operator or Ray is draining the node, so the planner does not manage it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeView:
    name: str
    standing: Standing = Standing.SERVES
    cpus: float = 1.0
    """The node's CPU resources in Ray."""
    zone: str | None = None
    group: str = ""
    """The node's group in Ray's autoscaler, which keeps a minimum number of nodes per group even if they are idle."""
    mounts: Mapping[str, str] = field(default_factory=dict)
    """The WAL classes that the node accepts, each with its mount, or "" if the class needs none."""
    use: float = 0.0
    """The combined utilisation of the node's leaders."""
    gateway_use: float = 0.0
    """The mean utilisation of the node's gateways."""
    partitions: int = 0
    age_s: float = 0.0
    """The time since the controller first saw the node."""
    is_head: bool = False
    only_coordinates: bool = False
    """Whether the node runs no leaders and lacks a zone or CPUs, so that it cannot replace a zone's last worker."""
    has_controller: bool = False
    runs_jobs: bool = False
    """Whether other programs use the node, so that Ray would keep it even if it were drained."""


class Kind(Enum):
    LOAD = "load"
    """The load or the CPU demand of a WAL class's shared leaders, whichever is higher."""
    GATEWAYS = "gateways"
    """The CPU demand of the gateways."""
    CPU = "cpu"
    """The CPU time of all leaders and gateways."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Demand:
    """The utilisation of one resource that drives autoscaling: the leaders of a WAL class, the gateways, or the nodes'
    CPUs."""

    kind: Kind
    wal_class: str = ""
    """The WAL class of a LOAD. Empty for other kinds."""
    use: float
    """The mean utilisation of the serving nodes that can do this kind of work."""


@dataclass(frozen=True, kw_only=True)
class ClusterView:
    """One sample of the cluster. Its totals are cached, because the planner consults them for each node."""

    nodes: tuple[NodeView, ...]
    demands: tuple[Demand, ...]
    is_measured: bool = True
    """Whether all leaders and the gateways of each node have reported. If not, there may be more work than is known."""
    closed_zones: frozenset[str] = frozenset()
    """The zones in which Raylog cannot get a node by asking for one."""
    chooses_zones: bool = True
    """Whether Ray's autoscaler honours the zone of a requested node."""

    def standing(self, *standings: Standing) -> list[NodeView]:
        """Return the nodes in any of these states."""
        return [node for node in self.nodes if node.standing in standings]

    @cached_property
    def serving(self) -> list[NodeView]:
        return self.standing(Standing.SERVES)

    @cached_property
    def zone_sizes(self) -> Counter[str]:
        """The number of serving nodes in each zone. A head without leaders counts, because it serves clients."""
        return Counter(node.zone for node in self.serving if node.zone is not None)

    @cached_property
    def zone_workers(self) -> Counter[str | None]:
        """The number of serving nodes in each zone, without those that only coordinate."""
        return Counter(node.zone for node in self.serving if not node.only_coordinates)

    @cached_property
    def class_sizes(self) -> Counter[str]:
        """The number of serving nodes that support each WAL class."""
        return Counter(wal_class for node in self.serving for wal_class in node.mounts)

    @cached_property
    def group_sizes(self) -> Counter[str]:
        """The number of nodes in each of Ray's groups, without those that are being scaled down."""
        return Counter(node.group for node in self.standing(Standing.SERVES, Standing.DRAINED))


@dataclass(frozen=True, slots=True, kw_only=True)
class SizeGoals(ScalingLimits):
    """The bounds on the cluster size, together with the limits on how fast it changes."""

    nodes_min: int
    nodes_max: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Need:
    nodes: int
    """The required number of nodes, clamped to the configured bounds."""
    unbounded: int
    """The required number of nodes before clamping."""
    demand: Demand | None
    """The resource with the highest utilisation, or None if nothing has been measured."""
    by_class: dict[str, int] = field(default_factory=dict)
    """The required number of nodes for each WAL class that only some nodes support."""
    by_zone: dict[str, int] = field(default_factory=dict)
    """The required number of nodes in each zone, if there are several."""
    exact: float = 0.0
    """The number of nodes that the busiest resource requires, before rounding."""


class SizeRule:
    """Turns utilisation into numbers of nodes.

    If the target follows from the reserve for a lost zone, the tolerance lies only above it, so that a cluster shrinks
    to the size that the cost estimate prices.
    """

    def __init__(self, limits: ScalingLimits, zones: int) -> None:
        self._limits = limits
        self._zones = zones
        self._follows_reserve = zones > 1 and not limits.use

    def capacity(self, kind: Kind) -> Capacity:
        if self._limits.use:
            return Capacity(use=self._limits.use, use_after_loss=1.0)
        return Capacity.across(self._zones, GATEWAY_FIXED_CORES if kind is Kind.GATEWAYS else 0.0)

    def nodes(self, demand: Demand, present: int) -> int:
        return self._rounded(self.exact_nodes(demand, present), present)

    def exact_nodes(self, demand: Demand, present: int) -> float:
        capacity = self.capacity(demand.kind)
        return capacity.needed(capacity.load(demand.use, present))

    def zone_nodes(self, gateway_use: float, present: int) -> int:
        """Return the nodes for one zone's gateways. A zone may be slightly busier than the reserve allows the mean."""
        capacity = self.capacity(Kind.GATEWAYS)
        needed = capacity.needed(capacity.load(gateway_use, present))
        return self._rounded(needed / (1 + self._limits.band) if self._follows_reserve else needed, present)

    def survivors(self, demand: Demand, sizes: Counter[str]) -> int:
        """Return the nodes that must remain after the loss of any zone."""
        capacity = self.capacity(demand.kind)
        needed = capacity.needed_after_loss(capacity.load(demand.use, sizes.total()))
        if self._follows_reserve:
            return self._rounded(needed, sizes.total() - max(sizes.values()))
        return ceil(needed - _ROUNDING)

    def _rounded(self, needed: float, present: int) -> int:
        band = self._limits.band
        is_tolerated = (0 if self._follows_reserve else -band) <= needed / present - 1 <= band
        return present if is_tolerated else max(1, ceil(needed - _ROUNDING))


def need_of(view: ClusterView, goals: SizeGoals) -> Need:
    serving, rule = view.serving, SizeRule(goals, len(view.zone_sizes))
    nodes, further, by_class, exact = 0, 0, {}, 0.0
    for demand in view.demands:
        takers = view.class_sizes[demand.wal_class] if demand.wal_class else len(serving)
        needed = rule.nodes(demand, max(1, takers))
        exact = max(exact, rule.exact_nodes(demand, max(1, takers)))
        if takers < len(serving):
            # Only nodes that support this WAL class can meet its demand.
            by_class[demand.wal_class] = needed
            further += max(0, needed - takers)
            needed += sum(not node.mounts for node in serving)
        nodes = max(nodes, needed)
    by_zone, sizes = _zone_needs(view, rule), view.zone_sizes
    further = max(further, sum(max(0, needed - sizes[zone]) for zone, needed in by_zone.items()))
    if by_zone:
        nodes = max(nodes, sum(by_zone.values()) + sum(node.only_coordinates and not node.zone for node in serving))
    if further:
        nodes = max(nodes, len(serving) + further)
    bounded = min(max(nodes, goals.nodes_min), goals.nodes_max)
    most = max(view.demands, key=lambda demand: demand.use, default=None)
    return Need(nodes=bounded, unbounded=nodes, demand=most, by_class=by_class, by_zone=by_zone, exact=exact)


def _zone_needs(view: ClusterView, rule: SizeRule) -> dict[str, int]:
    sizes = view.zone_sizes
    if len(sizes) < 2:
        return {}
    needed = {}
    for zone, size in sizes.items():
        load = sum(node.gateway_use for node in view.nodes if node.zone == zone)
        wanted = rule.zone_nodes(load / size, size)
        needed[zone] = min(wanted, size) if zone in view.closed_zones else wanted
    survivors = max((rule.survivors(each, sizes) for each in view.demands if each.kind is not Kind.LOAD), default=0)
    return with_reserve(needed, survivors, view.closed_zones)


class GroupMinimums:
    """Learns the minimum size of each node group in Ray's autoscaler, whose configuration Raylog cannot read. If Ray
    does not remove a drained node, that node's group is assumed to be at its minimum."""

    def __init__(self) -> None:
        self._left_since_s: dict[str, float] = {}
        self._minimums: dict[str, int] = {}
        self._until_s: dict[str, float] = {}

    def update(self, now_s: float, nodes: Sequence[NodeView], kept_s: float) -> NodeView | None:
        """Return a drained node that should serve again because Ray is not removing it, or None if there is none.

        A node qualifies ``kept_s`` seconds after its scale-down drain has finished, unless other jobs run on it. The
        current size of its autoscaler group is then recorded as that group's minimum. ``now_s`` must be monotonic.
        """
        left = [node for node in nodes if node.standing is Standing.LEFT and not node.runs_jobs]
        self._left_since_s = {node.name: self._left_since_s.get(node.name, now_s) for node in left}
        kept = next((node for node in left if now_s - self._left_since_s[node.name] >= kept_s), None)
        self._minimums = {group: least for group, least in self._minimums.items() if now_s < self._until_s[group]}
        if kept is not None:
            self._until_s[kept.group] = now_s + _KNOWN_S
            self._minimums[kept.group] = sum(node.group == kept.group for node in nodes)
        return kept

    def is_reached(self, view: ClusterView, group: str) -> bool:
        """Return whether a node group of Ray's autoscaler is at its inferred minimum size, so that draining another of
        its nodes would be pointless."""
        return view.group_sizes[group] <= self._minimums.get(group, 0)


class Stays(Enum):
    """Why autoscaling may not remove a node."""

    HEAD = "head"
    """The node is Ray's head node."""
    CONTROLLER = "controller"
    """The node runs the controller, so Ray would not consider it idle."""
    ONLY_TAKER = "only_taker"
    """The node is the only serving node that supports one of its WAL classes."""
    CLASS_NEEDED = "class_needed"
    """The load requires every node that supports one of this node's WAL classes."""
    ONLY_IN_ZONE = "only_in_zone"
    """The node is the last in its zone, whose clients would otherwise have to cross zones, or the load requires every
    node in its zone."""
    KEPT = "kept"
    """The node's group is at the minimum size configured in Ray."""


def next_to_leave(view: ClusterView, need: Need, minimums: GroupMinimums) -> NodeView | None:
    """Choose the node to drain for a scale-down, or return None if no node may be removed. Nodes in the largest zone
    are preferred, and among them the least utilised."""
    in_zone = Counter(node.zone for node in view.serving)
    free = [node for node in view.serving if why_it_stays(view, need, minimums, node) is None]
    return min(free, key=lambda one: (-in_zone[one.zone], one.use, one.partitions, one.age_s, one.name), default=None)


def all_to_leave(view: ClusterView, need: Need, minimums: GroupMinimums, count: int) -> list[NodeView]:
    """Choose up to ``count`` nodes to drain together, so that no partition moves to a node that is about to leave."""
    chosen: list[NodeView] = []
    while len(chosen) < count and (leaving := next_to_leave(view, need, minimums)) is not None:
        chosen.append(leaving)
        drained = replace(leaving, standing=Standing.LEAVING)
        view = replace(view, nodes=tuple(drained if node is leaving else node for node in view.nodes))
    return chosen


def why_it_stays(view: ClusterView, need: Need, minimums: GroupMinimums, node: NodeView) -> Stays | None:
    """Return why a serving node must stay, or None if it can be removed."""
    if node.is_head:
        return Stays.HEAD
    if node.has_controller:
        return Stays.CONTROLLER
    # The volume itself is not needed, because an emptied leader leaves nothing in its WAL.
    if 1 in map(view.class_sizes.get, node.mounts):
        return Stays.ONLY_TAKER
    for wal_class, needed in need.by_class.items():
        if wal_class in node.mounts and view.class_sizes[wal_class] <= needed:
            return Stays.CLASS_NEEDED
    other_workers = view.zone_workers[node.zone] - (not node.only_coordinates)
    if node.zone is not None and not other_workers:
        return Stays.ONLY_IN_ZONE
    is_capped = need.nodes < need.unbounded
    if node.zone in need.by_zone and view.zone_sizes[node.zone] <= need.by_zone[node.zone] and not is_capped:
        return Stays.ONLY_IN_ZONE
    return Stays.KEPT if minimums.is_reached(view, node.group) else None


def request_for(view: ClusterView, need: Need, wanted: int) -> SizeRequest:
    """Build the request for Ray's autoscaler, with one entry for each node that the cluster lacks."""
    serving = view.serving
    returning = view.standing(Standing.LEAVING, Standing.LEFT)
    missing = max(0, wanted - len(serving))
    cpus, kinds = _usual_cpus(serving), _kinds_wanted(serving, need)
    zones = zones_to_grow(view.zone_sizes, need.by_zone, view.closed_zones)
    new_nodes: list[NodeRequest] = []
    for _ in range(missing - len(returning)):
        mounts = next(kinds, {})
        zone = _zone_with(mounts, view, new_nodes) if mounts else next(zones, None)
        new_nodes.append(NodeRequest(cpus=cpus, mounts=mounts, zone=zone))
    return SizeRequest(
        new_nodes=tuple(new_nodes),
        total=missing + sum(bool(node.cpus) and node.standing is not Standing.LEFT for node in view.nodes),
    )


def _zone_with(mounts: Mapping[str, str], view: ClusterView, requested: list[NodeRequest]) -> str | None:
    """Return the smallest zone that can grow and in which a worker has these mounts, since a WAL's volume may not exist
    in every zone."""
    sizes = view.zone_sizes + Counter(node.zone for node in requested if node.zone is not None)
    zones = {node.zone for node in view.serving if not node.is_head and mounts.items() <= node.mounts.items()}
    return min(
        (zone for zone in sorted(sizes) if zone in zones - view.closed_zones), key=sizes.__getitem__, default=None
    )


def _usual_cpus(serving: list[NodeView]) -> float:
    """Return the CPU count to request for a new node: the most common one among the serving nodes. The head counts only
    if no other node has CPUs."""
    sizes = Counter(node.cpus for node in serving if node.cpus and not node.is_head)
    sizes = sizes or Counter(node.cpus for node in serving if node.cpus)
    return max(sizes, key=lambda size: (sizes[size], size), default=1.0)


def _kinds_wanted(serving: list[NodeView], need: Need) -> Iterator[dict[str, str]]:
    """For a scale-up, yield the WAL that each new node must have, as ``{WAL class: volume}``. A WAL class is included
    if it is overloaded and only some nodes support it.

    A volume that just one node has is assumed to be a local disk, which a new node cannot mount. An empty dict (no
    requirement) is yielded instead.
    """
    for wal_class, needed in sorted(need.by_class.items()):
        mounts = Counter(node.mounts[wal_class] for node in serving if wal_class in node.mounts)
        shared = max(mounts, key=lambda mount: (mounts[mount], mount), default="")
        for _ in range(needed - mounts.total()):
            yield {wal_class: shared} if not shared or mounts[shared] > 1 else {}


class Verdict(Enum):
    """The reason for the current cluster size, and the next scaling step."""

    ENOUGH = "enough"
    """The number of serving nodes matches the load."""
    GROWS = "grows"
    """More nodes are needed and have been requested."""
    TAKES_BACK = "takes_back"
    """A drained node returns to service, because it is needed or Ray does not remove it."""
    SHRINKS = "shrinks"
    """Fewer nodes suffice, so the others are drained."""
    EMPTIES = "empties"
    """Fewer nodes suffice, and further drains wait for the current ones."""
    GROWS_SOON = "grows_soon"
    """More nodes are needed, but the scale-up delay has not passed."""
    SHRINKS_LATER = "shrinks_later"
    """Fewer nodes would suffice, but the scale-down delay has not passed."""
    AT_MOST = "at_most"
    """The load requires more nodes than the configured maximum."""
    AT_LEAST = "at_least"
    """The load requires fewer nodes than the configured minimum."""
    ALL_STAY = "all_stay"
    """Fewer nodes suffice, but none can be removed: see ``staying``."""
    UNMEASURED = "unmeasured"
    """Fewer nodes may suffice, but a report from a leader or from a node's gateways is missing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SizePlan:
    verdict: Verdict
    nodes: tuple[str, ...] = ()
    """The nodes to drain, or the one to return to service."""
    wanted: int
    """The number of nodes that should serve."""
    serving: int
    need: Need
    staying: dict[str, Stays]
    """The nodes that must stay, and why."""
    request: SizeRequest | None
    """The request for the autoscaler, or None until the demand is known."""


class Sizer:
    def __init__(self, *, overrules_policy: bool = True) -> None:
        self._overrules_policy = overrules_policy
        self._default = DefaultPolicy()
        self._wanted = 0
        self._is_demand_known = False
        self._catching_up = CatchingUp()
        self._minimums = GroupMinimums()
        self._closed_zones = ClosedZones()
        self._lost_zones = LostZones()

    def observation(self, now_s: float, time_s: float, view: ClusterView, goals: SizeGoals) -> Observation:
        """Return the input for the operator's policy. ``time_s`` is Unix time."""
        view = self._with_closed_zones(now_s, view)
        return replace(self._observation(now_s, view, self._need(now_s, view, goals), goals), time_s=time_s)

    def next_plan(self, now_s: float, view: ClusterView, goals: SizeGoals, proposed: int | None = None) -> SizePlan:
        """Record the cluster's current load, and return the desired node count and the next scaling step. ``now_s``
        comes from the monotonic clock, and ``proposed`` from the operator's policy, if it has decided."""
        view = self._with_closed_zones(now_s, view)
        serving = view.serving
        need = self._need(now_s, view, goals)
        cluster = self._observation(now_s, view, need, goals)
        default = ceil(self._default.decide(cluster))
        if proposed is None:
            self._wanted = default
        elif self._overrules_policy:
            self._wanted = _within_limits(max(proposed, _reserve(default, cluster)), cluster)
        else:
            self._wanted = _within_limits(proposed, cluster)
            need = replace(need, by_zone=dict.fromkeys(need.by_zone, 1), by_class={})
        self._is_demand_known |= view.is_measured or self._wanted > len(serving)
        kept = self._minimums.update(now_s, view.nodes, goals.kept_s)
        verdict, nodes = self._next(view, need, goals) if kept is None else (Verdict.TAKES_BACK, [kept])
        reasons = {each.name: why_it_stays(view, need, self._minimums, each) for each in serving}
        request = request_for(view, need, self._wanted)
        asked = {each.zone for each in request.new_nodes if each.zone is not None}
        self._closed_zones.update(now_s, asked, view.zone_sizes, goals.zone_wait_s)
        request = self._with_lost_zones(now_s, view, goals, request)
        return SizePlan(
            verdict=verdict,
            nodes=tuple(node.name for node in nodes),
            wanted=self._wanted,
            serving=len(serving),
            need=need,
            staying={name: why for name, why in reasons.items() if why is not None},
            request=request if self._is_demand_known else None,
        )

    def _need(self, now_s: float, view: ClusterView, goals: SizeGoals) -> Need:
        """Return the need of the load that lasts, without the work on a backlog."""
        need = need_of(view, goals)
        use = 0.0 if need.demand is None else need.demand.use
        busiest = max((node.gateway_use for node in view.serving), default=0.0)
        share = self._catching_up.lasting_share(now_s, need.exact, use=use, busiest=busiest)
        if share == 1:
            return need
        nodes = tuple(replace(node, gateway_use=share * node.gateway_use) for node in view.nodes)
        demands = tuple(replace(demand, use=share * demand.use) for demand in view.demands)
        return replace(need_of(replace(view, nodes=nodes, demands=demands), goals), demand=need.demand)

    def _with_closed_zones(self, now_s: float, view: ClusterView) -> ClusterView:
        closed = self._closed_zones.at(now_s) if view.chooses_zones else frozenset(view.zone_sizes)
        return replace(view, closed_zones=closed)

    def _with_lost_zones(self, now_s: float, view: ClusterView, goals: SizeGoals, request: SizeRequest) -> SizeRequest:
        """Add a node for each lost zone. It may never arrive, so it gets only the room that the load leaves below the
        maximum."""
        lost = self._lost_zones.update(now_s, view.zone_workers, {node.zone for node in view.nodes})
        if not lost or not view.chooses_zones:
            return request
        planned = len(view.standing(Standing.SERVES, Standing.LEAVING, Standing.LEFT)) + len(request.new_nodes)
        room, cpus = max(0, goals.nodes_max - planned), _usual_cpus(view.serving)
        extra = tuple(NodeRequest(cpus=cpus, zone=zone) for zone in lost[:room])
        return SizeRequest(new_nodes=request.new_nodes + extra, total=request.total + len(extra))

    def _observation(self, now_s: float, view: ClusterView, need: Need, goals: SizeGoals) -> Observation:
        serving = len(view.serving)
        use = {kind: max((each.use for each in view.demands if each.kind is kind), default=0.0) for kind in Kind}
        return Observation(
            monotonic_s=now_s,
            nodes=serving,
            nodes_by_zone=dict(sorted(view.zone_sizes.items())),
            wanted=self._wanted or serving,
            demand=need.exact,
            needed=need.unbounded,
            utilisation={"gateways": use[Kind.GATEWAYS], "leaders": use[Kind.LOAD], "cpu": use[Kind.CPU]},
            is_measured=view.is_measured,
            nodes_min=goals.nodes_min,
            nodes_max=goals.nodes_max,
            up_s=goals.up_s,
            down_s=goals.down_s,
        )

    def _next(self, view: ClusterView, need: Need, goals: SizeGoals) -> tuple[Verdict, list[NodeView]]:
        serving = len(view.serving)
        if self._wanted > serving:
            again = _to_take_back(view, need)
            return (Verdict.GROWS, []) if again is None else (Verdict.TAKES_BACK, [again])
        if self._wanted < serving:
            return self._next_to_shrink(view, need)
        if need.nodes > self._wanted:
            return Verdict.GROWS_SOON, []
        if need.unbounded > goals.nodes_max:
            return Verdict.AT_MOST, []
        if not view.is_measured:
            return Verdict.UNMEASURED, []
        if need.nodes < self._wanted:
            return Verdict.SHRINKS_LATER, []
        return (Verdict.AT_LEAST if need.unbounded < goals.nodes_min else Verdict.ENOUGH), []

    def _next_to_shrink(self, view: ClusterView, need: Need) -> tuple[Verdict, list[NodeView]]:
        if not view.is_measured:
            return Verdict.UNMEASURED, []
        if view.standing(Standing.LEAVING):
            return Verdict.EMPTIES, []
        leaving = all_to_leave(view, need, self._minimums, len(view.serving) - self._wanted)
        return (Verdict.SHRINKS if leaving else Verdict.ALL_STAY), leaving


def _within_limits(nodes: int, cluster: Observation) -> int:
    return min(max(nodes, cluster.nodes_min, 1), cluster.nodes_max)


def _reserve(default: int, cluster: Observation) -> int:
    """Return the size below which the operator's policy is overruled, to keep the reserve for a lost zone.

    With several zones, ``needed`` is the size that has this reserve. The cluster grows to it as soon as the ``default``
    policy would. Until then, ``why_it_stays`` keeps the nodes that their zones need.
    """
    needed = cluster.needed if cluster.is_measured else max(cluster.needed, cluster.wanted)
    return min(needed, default) if len(cluster.nodes_by_zone) > 1 else 0


def _to_take_back(view: ClusterView, need: Need) -> NodeView | None:
    """Choose a scaled-down node to return to service, because the cluster needs more nodes. Return None if there is
    none.

    Zones that lack nodes come first. Then a node that is still draining is preferred, because Ray may already be
    removing a fully drained one.
    """
    went = view.standing(Standing.LEAVING, Standing.LEFT)
    lacking = Counter(need.by_zone) - view.zone_sizes
    went = [node for node in went if node.zone in lacking] or went
    return min(went, key=lambda node: (node.standing is Standing.LEFT, -node.partitions, node.name), default=None)
