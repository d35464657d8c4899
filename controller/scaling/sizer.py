"""The planner of the cluster's size. From the load it derives how many nodes there should be, and the next step towards that.
It remembers what was needed a while ago, and is pure otherwise: the same looks give the same plans.

- The number of nodes needed changes in proportion to their use over the aim, as with Kubernetes' HorizontalPodAutoscaler.
- The cluster grows fast and shrinks slowly (``Window``), one node at a time. It never shrinks while a report of a leader or of a
  node's gateways is missing.
- The node that goes is one of the zone with most nodes, and there the least loaded. Of equals it is the youngest. Ray keeps a
  minimum of each group of nodes, and groups usually have a zone each, so nodes of the largest zone are also those that Ray takes.
- A node that was to go and is still there is taken back before others are asked for.
- All nodes that are there are asked for, except those that have been emptied (``request_for``).

It knows neither the metadata log nor Ray. A *use* is a load over the capacity for it. ``controller.balance.plan`` defines that
of a leader.
"""

from collections import Counter, deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from math import ceil

from raylog.controller.ports import NodeRequest, SizeRequest
from raylog.model.limits import ScalingLimits

_ROUNDING = 1e-9
_KNOWN_S = 24 * 3600
"""Then it is tried again: the configuration may have changed, or Ray was only busy."""


class Standing(Enum):
    """Whether a node takes part."""

    SERVES = "serves"
    LEAVING = "leaving"
    """The node is being emptied, because fewer are enough."""
    LEFT = "left"
    """The node has been emptied for that reason, and nothing runs there. Ray may take it."""
    DRAINED = "drained"
    """An operator or Ray drains the node. The planner leaves it alone."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeView:
    name: str
    standing: Standing = Standing.SERVES
    cpus: float = 1.0
    """The CPUs that Ray counts."""
    zone: str | None = None
    group: str = ""
    """Ray's autoscaler keeps some nodes of each group, however little they do."""
    mounts: Mapping[str, str] = field(default_factory=dict)
    """The WAL classes that the node takes, each with its mount. The mount is "" if the class needs none of its own."""
    use: float = 0.0
    """The use of all its leaders together."""
    partitions: int = 0
    age_s: float = 0.0
    """For how long it has been known."""
    is_head: bool = False
    only_coordinates: bool = False
    """It is to have no leaders, so it does nothing of what is to be shared."""
    has_controller: bool = False


class Kind(Enum):
    LOAD = "load"
    """The load of a WAL class's shared leaders."""
    GATEWAYS = "gateways"
    """The load of the gateways."""
    CPU = "cpu"
    """The CPU time of all leaders and gateways."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Demand:
    """One kind of work that the nodes share."""

    kind: Kind
    wal_class: str = ""
    """The WAL class of a LOAD. Empty for other kinds."""
    use: float
    """The mean use of all nodes that serve and can take part in this work."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterView:
    nodes: tuple[NodeView, ...]
    demands: tuple[Demand, ...]
    is_measured: bool = True
    """Whether all leaders and the gateways of each node have reported. If not, there may be more work than is known."""

    def standing(self, *standings: Standing) -> list[NodeView]:
        """The nodes that stand so."""
        return [node for node in self.nodes if node.standing in standings]

    @property
    def serving(self) -> list[NodeView]:
        return self.standing(Standing.SERVES)


@dataclass(frozen=True, slots=True, kw_only=True)
class SizeGoals(ScalingLimits):
    """How large the cluster may be. The limits say how fast its size changes."""

    nodes_min: int
    nodes_max: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Need:
    nodes: int
    """The number of nodes within the bounds."""
    unbounded: int
    """The number without the bounds."""
    demand: Demand | None
    """The demand that needs most nodes. None where there is no demand."""
    by_class: dict[str, int] = field(default_factory=dict)
    """For each WAL class that not every node has: how many nodes with it are needed."""


def need_of(view: ClusterView, goals: SizeGoals) -> Need:
    serving = view.serving
    nodes, further, by_class = 0, 0, {}
    for demand in view.demands:
        takers = sum(not demand.wal_class or demand.wal_class in node.mounts for node in serving)
        needed = _nodes_for(demand.use, max(1, takers), goals)
        if takers < len(serving):
            # More nodes of any kind are not more nodes of this kind.
            by_class[demand.wal_class] = needed
            further += max(0, needed - takers)
            needed += sum(node.only_coordinates for node in serving)
        nodes = max(nodes, needed)
    if further:
        nodes = max(nodes, len(serving) + further)
    bounded = min(max(nodes, goals.nodes_min), goals.nodes_max)
    most = max(view.demands, key=lambda demand: demand.use, default=None)
    return Need(nodes=bounded, unbounded=nodes, demand=most, by_class=by_class)


def _nodes_for(use: float, nodes: int, goals: SizeGoals) -> int:
    off = use / goals.use
    return nodes if abs(off - 1) <= goals.band else max(1, ceil(nodes * off - _ROUNDING))


class Window:
    """Hysteresis, as in Kubernetes' HorizontalPodAutoscaler. The number goes up only to the least that was needed throughout a
    short window, and down only to the most that was needed in a long one.
    """

    def __init__(self, first: int) -> None:
        """The number begins at ``first``. It does not go below that before a long window has passed."""
        self._first = first
        self._needs: deque[tuple[float, int]] = deque()

    def settle(self, now_s: float, present: int, need: int, *, up_s: float, down_s: float) -> int:
        """The next value of the ``present`` number. ``need`` is needed now."""
        if not self._needs:
            self._needs.append((now_s, self._first))
        self._needs.append((now_s, need))
        while self._needs[0][0] < now_s - max(up_s, down_s):
            self._needs.popleft()
        least = min(each for at_s, each in self._needs if at_s >= now_s - up_s)
        most = max(each for at_s, each in self._needs if at_s >= now_s - down_s)
        return max(least, min(present, most))


class GroupMinimums:
    """How many nodes of each group Ray keeps. Its configuration says so, and Raylog cannot read that. So it learns from the nodes
    that it gives back and that Ray does not take.
    """

    def __init__(self) -> None:
        self._left_since_s: dict[str, float] = {}
        self._minimums: dict[str, int] = {}
        self._until_s: dict[str, float] = {}

    def look(self, now_s: float, nodes: Sequence[NodeView], kept_s: float) -> NodeView | None:
        """A node that has been empty for ``kept_s``, so that it may as well serve. ``now_s`` never goes back."""
        left = [node for node in nodes if node.standing is Standing.LEFT]
        self._left_since_s = {node.name: self._left_since_s.get(node.name, now_s) for node in left}
        kept = next((node for node in left if now_s - self._left_since_s[node.name] >= kept_s), None)
        self._minimums = {group: least for group, least in self._minimums.items() if now_s < self._until_s[group]}
        if kept is not None:
            self._until_s[kept.group] = now_s + _KNOWN_S
            self._minimums[kept.group] = sum(node.group == kept.group for node in nodes)
        return kept

    def is_reached(self, nodes: Sequence[NodeView], group: str) -> bool:
        """Whether Ray would keep the group's next node, too. Those that go already do not count."""
        staying = sum(node.group == group and node.standing in (Standing.SERVES, Standing.DRAINED) for node in nodes)
        return staying <= self._minimums.get(group, 0)


class Stays(Enum):
    """Why a node must stay."""

    HEAD = "head"
    """Ray cannot do without it."""
    CONTROLLER = "controller"
    """The controller runs there, so Ray would not see the node as idle."""
    ONLY_TAKER = "only_taker"
    """No other node that serves takes one of its WAL classes."""
    CLASS_NEEDED = "class_needed"
    """All nodes with one of its WAL classes are needed."""
    ONLY_IN_ZONE = "only_in_zone"
    """Without it the clients of its zone would have to go to another one."""
    KEPT = "kept"
    """Ray's own configuration wants so many nodes of its group."""


def next_to_leave(view: ClusterView, need: Need, minimums: GroupMinimums) -> NodeView | None:
    """The node that goes next. None if all must stay."""
    in_zone = Counter(node.zone for node in view.serving)
    free = [node for node in view.serving if why_it_stays(view, need, minimums, node) is None]
    return min(free, key=lambda one: (-in_zone[one.zone], one.use, one.partitions, one.age_s, one.name), default=None)


def why_it_stays(view: ClusterView, need: Need, minimums: GroupMinimums, node: NodeView) -> Stays | None:
    """Why a node that serves must stay. None if it may go."""
    others = [other for other in view.serving if other.name != node.name]
    if node.is_head:
        return Stays.HEAD
    if node.has_controller:
        return Stays.CONTROLLER
    # The volume itself need not stay: a leader that has been emptied has left nothing in its WAL.
    if any(all(wal_class not in other.mounts for other in others) for wal_class in node.mounts):
        return Stays.ONLY_TAKER
    for wal_class, needed in need.by_class.items():
        if wal_class in node.mounts and sum(wal_class in other.mounts for other in others) < needed:
            return Stays.CLASS_NEEDED
    if node.zone is not None and all(other.zone != node.zone or other.only_coordinates for other in others):
        return Stays.ONLY_IN_ZONE
    return Stays.KEPT if minimums.is_reached(view.nodes, node.group) else None


def request_for(view: ClusterView, need: Need, wanted: int) -> SizeRequest:
    """What Ray's autoscaler is asked for: one request for each node that is to be there.

    Nodes that are there are requested as they are, each with its own size, so that each of them satisfies its own request. A node
    that is to go is requested until nothing runs there any more: only then may it be taken.
    """
    serving = view.serving
    some = _some_classes(serving)
    staying = [node for node in view.nodes if node.standing is not Standing.LEFT]
    nodes = [NodeRequest(cpus=node.cpus, mounts=_only(node.mounts, some)) for node in staying if node.cpus]
    further = max(0, wanted - len(serving))
    cpus = _usual_cpus(serving)
    kinds = _kinds_wanted(serving, need)
    nodes += [NodeRequest(cpus=cpus, mounts=next(kinds, {})) for _ in range(further)]
    return SizeRequest(nodes=tuple(nodes), without=tuple(node.name for node in view.standing(Standing.LEFT)))


def _some_classes(serving: list[NodeView]) -> set[str]:
    """The WAL classes that some nodes lack, or have with another mount."""
    every = {name for node in serving for name in node.mounts}
    return {name for name in every if len({node.mounts.get(name) for node in serving}) > 1}


def _only(mounts: Mapping[str, str], names: set[str]) -> dict[str, str]:
    return {name: mount for name, mount in mounts.items() if name in names}


def _usual_cpus(serving: list[NodeView]) -> float:
    """The CPUs of a further node: those that most nodes have. The head does not count, as there is only one."""
    sizes = Counter(node.cpus for node in serving if node.cpus and not node.is_head)
    sizes = sizes or Counter(node.cpus for node in serving if node.cpus)
    return max(sizes, key=lambda size: (sizes[size], size), default=1.0)


def _kinds_wanted(serving: list[NodeView], need: Need) -> Iterator[dict[str, str]]:
    """The mounts of each further node that needs a WAL class which only some nodes have. A mount that only one node has is its
    own, so no other node can be asked to have it."""
    for wal_class, needed in sorted(need.by_class.items()):
        mounts = Counter(node.mounts[wal_class] for node in serving if wal_class in node.mounts)
        shared = max(mounts, key=lambda mount: (mounts[mount], mount), default="")
        for _ in range(needed - mounts.total()):
            yield {wal_class: shared} if not shared or mounts[shared] > 1 else {}


class Verdict(Enum):
    """Why the cluster is as large as it is, and what comes next."""

    ENOUGH = "enough"
    """As many nodes serve as are needed."""
    GROWS = "grows"
    """More are wanted, and asked for."""
    TAKES_BACK = "takes_back"
    """One that was to go serves again: more are wanted, or Ray keeps it."""
    SHRINKS = "shrinks"
    """Fewer are enough, so one is emptied."""
    EMPTIES = "empties"
    """Fewer are enough. The next one goes once the present one is empty."""
    GROWS_SOON = "grows_soon"
    """More are needed, but not for long enough yet."""
    SHRINKS_LATER = "shrinks_later"
    """Fewer would be enough, but more were needed a while ago."""
    AT_MOST = "at_most"
    """More are needed than are allowed."""
    AT_LEAST = "at_least"
    """Fewer would be enough than are required."""
    ALL_STAY = "all_stay"
    """Fewer are enough, but each node must stay: see ``staying``."""
    UNMEASURED = "unmeasured"
    """Fewer may be enough, but a report of a leader or of a node's gateways is missing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SizePlan:
    verdict: Verdict
    node: str = ""
    """The node that is to be emptied, or to serve again."""
    wanted: int
    """The number of nodes that should serve."""
    serving: int
    need: Need
    staying: dict[str, Stays]
    """The nodes that must stay, and why."""
    request: SizeRequest | None
    """What to ask for. None while nobody knows yet what is needed."""


class Sizer:
    def __init__(self) -> None:
        self._window: Window | None = None
        self._wanted = 0
        self._was_measured = False
        self._minimums = GroupMinimums()

    def look(self, now_s: float, view: ClusterView, goals: SizeGoals) -> SizePlan:
        """``now_s`` never goes back."""
        serving = view.serving
        need = need_of(view, goals)
        if self._window is None:
            self._wanted = len(serving)
            self._window = Window(self._wanted)
        # Without all reports, all nodes may be needed.
        needed = need.nodes if view.is_measured else max(need.nodes, self._wanted)
        self._wanted = self._window.settle(now_s, self._wanted, needed, up_s=goals.up_s, down_s=goals.down_s)
        self._was_measured |= view.is_measured
        kept = self._minimums.look(now_s, view.nodes, goals.kept_s)
        verdict, node = self._next(view, need, goals) if kept is None else (Verdict.TAKES_BACK, kept)
        is_known = self._was_measured or self._wanted > len(serving)
        reasons = {each.name: why_it_stays(view, need, self._minimums, each) for each in serving}
        return SizePlan(
            verdict=verdict,
            node="" if node is None else node.name,
            wanted=self._wanted,
            serving=len(serving),
            need=need,
            staying={name: why for name, why in reasons.items() if why is not None},
            request=request_for(view, need, self._wanted) if is_known else None,
        )

    def _next(self, view: ClusterView, need: Need, goals: SizeGoals) -> tuple[Verdict, NodeView | None]:
        serving = len(view.serving)
        if self._wanted > serving:
            again = _to_take_back(view)
            return (Verdict.GROWS if again is None else Verdict.TAKES_BACK), again
        if self._wanted < serving:
            return self._next_to_shrink(view, need)
        if need.nodes > self._wanted:
            return Verdict.GROWS_SOON, None
        if need.unbounded > goals.nodes_max:
            return Verdict.AT_MOST, None
        if not view.is_measured:
            return Verdict.UNMEASURED, None
        if need.nodes < self._wanted:
            return Verdict.SHRINKS_LATER, None
        return (Verdict.AT_LEAST if need.unbounded < goals.nodes_min else Verdict.ENOUGH), None

    def _next_to_shrink(self, view: ClusterView, need: Need) -> tuple[Verdict, NodeView | None]:
        if not view.is_measured:
            return Verdict.UNMEASURED, None
        if view.standing(Standing.LEAVING):
            return Verdict.EMPTIES, None
        leaving = next_to_leave(view, need, self._minimums)
        return (Verdict.ALL_STAY if leaving is None else Verdict.SHRINKS), leaving


def _to_take_back(view: ClusterView) -> NodeView | None:
    """The node to take back: one that still runs something rather than one that Ray may be taking."""
    went = view.standing(Standing.LEAVING, Standing.LEFT)
    return min(went, key=lambda node: (node.standing is Standing.LEFT, -node.partitions, node.name), default=None)
