"""Scales the cluster. Every few seconds, the scaler samples the load, starts or cancels a drain, and tells Ray's
autoscaler how many nodes are needed.

The desired size is derived from the reports of leader processes and is not persisted. A new controller neither requests
nor releases nodes until it has reports. Scale-down drains are in the metadata, so they survive a restart and can still
be cancelled.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from statistics import fmean
from typing import NamedTuple

from raylog.controller.context import Context
from raylog.controller.gateway_reports import GatewayReports
from raylog.controller.leaders.leader_keeper import LeaderKeeper
from raylog.controller.leaders.leader_loads import LeaderLoad, LeaderLoads
from raylog.controller.metadata.records import Record, like
from raylog.controller.metadata.state import MetadataState
from raylog.controller.nodes.drains import cancel_scale_down, start_scale_down
from raylog.controller.nodes.node_keeper import NodeKeeper
from raylog.controller.placement.node import Node, waits_for_a_node
from raylog.controller.placement.rules import ClusterRules
from raylog.controller.ports import Autoscaler, SizeRequest
from raylog.controller.scaling.sizer import (
    ClusterView,
    Demand,
    Kind,
    NodeView,
    SizeGoals,
    SizePlan,
    Sizer,
    SizeRule,
    Standing,
    Verdict,
)
from raylog.controller.scaling.supervisor import PolicySupervisor
from raylog.model.capacity import GATEWAY_FIXED_CORES
from raylog.model.errors import RetryError
from raylog.model.ids import LeaderId
from raylog.model.runtime.logs import fields

_STARTING_S = 30.0
"""For this long, the gateways of a new or returning node count as capacity although they have not reported."""


@dataclass(eq=False)
class Observer:
    """Summarises the cluster's nodes and their utilisation as input for autoscaling decisions.

    It reads the metadata and the load reports, in time proportional to the number of leaders. Its only state is the
    time at which it first saw each node, and since when it serves. A restarted node counts as new.
    """

    leader_loads: LeaderLoads
    gateways: GatewayReports
    is_cleared: Callable[[Node], bool]
    is_suspended: Callable[[LeaderId], bool]
    own_node: str
    capacity: float
    """The capacity of a leader on a typical node."""
    _known_since_s: dict[str, float] = field(default_factory=dict)
    _serving_since_s: dict[str, float] = field(default_factory=dict)

    def observe(
        self, state: MetadataState, rules: ClusterRules, now_s: float, with_jobs: frozenset[str] = frozenset()
    ) -> ClusterView:
        self._known_since_s = {node.start_id: self._known_since_s.get(node.start_id, now_s) for node in rules.nodes}
        standings = {node.name: self._standing(state, node) for node in rules.nodes}
        serving = [node for node in rules.nodes if standings[node.name] is Standing.SERVES]
        self._serving_since_s = {node.start_id: self._serving_since_s.get(node.start_id, now_s) for node in serving}
        at_work = [
            leader
            for leader in state.leaders.values()
            if state.is_needed(leader.leader_id)
            and not self.is_suspended(leader.leader_id)
            and not waits_for_a_node(leader, rules.nodes)
        ]
        measured = [(leader, report) for leader in at_work if (report := self.leader_loads.of(leader.endpoint))]
        loads: dict[str, list[LeaderLoad]] = defaultdict(list)
        by_node: dict[str, float] = defaultdict(float)
        for leader, report in measured:
            by_node[leader.node] += report.weight
            if not leader.dedicated:
                loads[leader.wal_class].append(report)
        reported, used = self.gateways.loads(), self.gateways.cpus()
        gateways = {
            name: [_lasting(load.demand, standing) for load in reported.get(name, ())]
            for name, standing in standings.items()
            if standing is not Standing.LEFT  # its last reports outlive it, while its clients count elsewhere
        }
        cpu = sum(sum(used.get(name, ())) for name in gateways) + sum(report.cpu for _, report in measured)
        demands = self._load_demands(state, serving, loads)
        # A gateway has one event loop, so it can use only one CPU however many its node has.
        if counts := [len(gateways[node.name]) for node in serving if gateways[node.name]]:
            ages_s = [now_s - self._serving_since_s[node.start_id] for node in serving if not gateways[node.name]]
            count = sum(counts) + fmean(counts) * sum(age_s < _STARTING_S for age_s in ages_s)
            demands.append(Demand(kind=Kind.GATEWAYS, use=sum(map(sum, gateways.values())) / count))
        if cpus := sum(node.cpus for node in serving):  # Ray may report no CPUs
            demands.append(Demand(kind=Kind.CPU, use=cpu / cpus))
        partitions: Counter[str] = Counter()
        for leader in state.leaders.values():
            partitions[leader.node] += state.partition_count(leader.leader_id)
        return ClusterView(
            nodes=tuple(
                NodeView(
                    name=node.name,
                    standing=standings[node.name],
                    cpus=node.cpus,
                    zone=node.zone if node.serves_its_zone else None,
                    group=node.group,
                    mounts=node.mounts if node.leaders else {},
                    use=by_node[node.name] / (max(1, node.leaders) * self.capacity),
                    gateway_use=fmean(gateways.get(node.name) or [0.0]),
                    partitions=partitions[node.name],
                    age_s=now_s - self._known_since_s[node.start_id],
                    is_head=node.is_head,
                    only_coordinates=not node.leaders and (node.zone is None or not node.cpus),
                    has_controller=node.name == self.own_node,
                    runs_jobs=node.name in with_jobs,
                )
                for node in rules.nodes
            ),
            demands=tuple(demands),
            is_measured=len(measured) == len(at_work) and all(gateways[node.name] for node in serving),
        )

    def _standing(self, state: MetadataState, node: Node) -> Standing:
        if not node.is_draining:
            return Standing.SERVES
        if node.name not in state.given_back:
            return Standing.DRAINED
        return Standing.LEFT if self.is_cleared(node) else Standing.LEAVING

    def _load_demands(
        self, state: MetadataState, serving: list[Node], loads: Mapping[str, list[LeaderLoad]]
    ) -> list[Demand]:
        """Return the utilisation of each WAL class: its total load (``loads``) divided by the capacity of its leaders
        on the ``serving`` nodes, or their mean CPU demand if that is higher.

        Leaders dedicated to a single partition are excluded. A node whose leaders do not exist yet is assumed to have
        typical capacity.
        """
        speeds: dict[tuple[str, str], list[float]] = defaultdict(list)
        for leader in state.leaders.values():
            if not leader.dedicated:
                speeds[leader.node, leader.wal_class].append(self.leader_loads.speed(leader.leader_id))
        capacities: dict[str, float] = defaultdict(float)
        counts: Counter[str] = Counter()
        for node in serving:
            for wal_class in node.mounts:
                counts[wal_class] += node.leaders
                capacities[wal_class] += self.capacity * fmean(speeds[node.name, wal_class] or [1.0]) * node.leaders
        demands = []
        for wal_class, reports in sorted(loads.items()):
            if counts[wal_class]:
                by_weight = sum(report.weight for report in reports) / capacities[wal_class]
                by_cpu = sum(report.demand for report in reports) / counts[wal_class]
                demands.append(Demand(kind=Kind.LOAD, wal_class=wal_class, use=max(by_weight, by_cpu)))
        return demands


def _lasting(demand: float, standing: Standing) -> float:
    """Return the part of a gateway's demand that the serving nodes have, or will inherit."""
    return demand if standing is Standing.SERVES else max(0.0, demand - GATEWAY_FIXED_CORES)


class ScalingRound(NamedTuple):
    """One autoscaling decision: the observed nodes and load, the scaling settings, and the resulting plan."""

    view: ClusterView
    goals: SizeGoals
    plan: SizePlan


class Scaler:
    """Adds and removes nodes as the load changes. The controller runs ``run`` as a background task."""

    def __init__(
        self,
        context: Context,
        autoscaler: Autoscaler,
        nodes: NodeKeeper,
        leaders: LeaderKeeper,
        gateways: GatewayReports,
    ) -> None:
        self._context = context
        self._metadata = context.metadata
        self._autoscaler = autoscaler
        self._nodes = nodes
        capacity = float(context.limits.balance.leader_bytes_max)
        self._observer = Observer(
            leaders.loads, gateways, nodes.is_cleared, leaders.is_suspended, context.own_node, capacity
        )
        self._clock = context.clock
        self._limits = context.limits.scaling
        self._metrics = context.metrics
        self._log = context.log
        runner = context.ports.scaling_policy
        self._policy = None if runner is None else PolicySupervisor(runner, self._clock, self._metrics, self._log)
        """The operator's scaling policy, if there is one."""
        self._sizer: Sizer | None = None
        self._asked: SizeRequest | None = None
        """This controller's last request to the autoscaler."""
        self.latest: ScalingRound | None = None
        """The result of the latest round, or None while autoscaling is disabled."""

    async def run(self) -> None:
        """Periodically adjust the number of nodes to the load, until cancelled. Errors other than RetryError stop the
        controller."""
        while True:
            # A round returns only one drained node to service, and a sudden load may need many.
            is_returning = self.latest is not None and self.latest.plan.verdict is Verdict.TAKES_BACK
            await self._clock.sleep(self._limits.look_s / (10 if is_returning else 1))
            try:
                await self.run_round()
            except RetryError as error:
                self._log.warning("failed to request nodes from Ray's autoscaler, retrying", extra=fields(error=error))

    async def run_round(self) -> None:
        """Make one autoscaling decision from the current load, and act on it: start or cancel a node's drain, and tell
        Ray's autoscaler which nodes are needed. Does not wait for the drain to finish or for nodes to join."""
        goals = self._goals()
        if goals is None:
            await self._stop()
            return
        with_jobs = await self._autoscaler.nodes_with_jobs() if self._metadata.planned.given_back else frozenset()
        now_s, view = self._sample(with_jobs)
        self._sizer = self._sizer or Sizer(overrules_policy=self._context.overrules_policy)
        proposed = None
        if self._policy is not None:
            cluster = self._sizer.observation(now_s, self._clock.wall_ms() / 1000, view, goals)
            proposed = await self._policy.propose(cluster)
            if self._clock.monotonic() > now_s:  # nodes may have left while the policy ran
                now_s, view = self._sample(with_jobs)
        plan = self._sizer.next_plan(now_s, view, goals, proposed)
        self.latest = ScalingRound(view, goals, plan)
        self._metrics.nodes_wanted.set(plan.wanted)
        await self._step(plan)
        if plan.request is not None:
            await self._ask(plan.request)

    def describe(self) -> dict[str, object] | None:
        """Return the desired cluster size and the reasons for it, or None while autoscaling is disabled."""
        if self.latest is None:
            return None
        return _describe(self.latest) | ({} if self._policy is None else {"policy": self._policy.describe()})

    def _sample(self, with_jobs: frozenset[str]) -> tuple[float, ClusterView]:
        now_s = self._clock.monotonic()
        view = self._observer.observe(self._metadata.planned, self._context.rules, now_s, with_jobs)
        return now_s, replace(view, chooses_zones=self._autoscaler.chooses_zones)

    async def _step(self, plan: SizePlan) -> None:
        if plan.verdict is Verdict.SHRINKS:
            planned, nodes = self._metadata.planned, self._context.nodes
            await self._submit(tuple(one for name in plan.nodes for one in start_scale_down(planned, nodes, name)))
            for name in plan.nodes:
                self._log.info("scaling down: draining a node", extra=fields(node=name, wanted=plan.wanted))
        elif plan.verdict is Verdict.TAKES_BACK:
            (name,) = plan.nodes
            await self._submit(cancel_scale_down(self._metadata.planned, name))
            self._log.info("returning a draining node to service", extra=fields(node=name, wanted=plan.wanted))

    async def _stop(self) -> None:
        """Disable autoscaling: cancel scale-down drains, and withdraw the request for nodes."""
        self._sizer = self.latest = None
        self._metrics.nodes_wanted.set(0)
        if self._policy is not None:
            self._policy.pause()
        for name in sorted(self._metadata.planned.given_back):
            await self._submit(cancel_scale_down(self._metadata.planned, name))
        if self._asked is not None:
            await self._ask(SizeRequest())
            self._asked = None

    async def _submit(self, records: tuple[Record, ...]) -> None:
        if records:
            self._metadata.submit(records)
            self._nodes.drains_changed()
            await self._metadata.settled()

    async def _ask(self, request: SizeRequest) -> None:
        await self._autoscaler.ask(request)
        if request != self._asked:
            self._log.info(
                "requested nodes from Ray's autoscaler",
                extra=fields(nodes=request.total, new=len(request.new_nodes)),
            )
        self._asked = request

    def _goals(self) -> SizeGoals | None:
        """Return the autoscaling settings, or None if autoscaling is disabled. It is enabled only if the maximum node
        count exceeds the minimum."""
        settings = self._context.broker_config()
        least, most = settings.raylog_scaling_nodes_min, settings.raylog_scaling_nodes_max
        return like(SizeGoals, self._limits, nodes_min=least, nodes_max=most) if least < most else None


def _describe(result: ScalingRound) -> dict[str, object]:
    plan, need = result.plan, result.plan.need
    rule = SizeRule(result.goals, len(result.view.zone_sizes))
    return {
        "verdict": plan.verdict.value,
        "node": next(iter(plan.nodes), None),
        "wanted": plan.wanted,
        "serving": plan.serving,
        "needed": need.unbounded,
        "nodes_min": result.goals.nodes_min,
        "nodes_max": result.goals.nodes_max,
        "use_aimed_at": round(rule.capacity(need.demand.kind if need.demand else Kind.CPU).use, 4),
        "up_s": result.goals.up_s,
        "down_s": result.goals.down_s,
        "demand": None if need.demand is None else _demand(need.demand),
        "demands": [_demand(demand) for demand in result.view.demands],
        "leaving": [node.name for node in result.view.standing(Standing.LEAVING)],
        "given_back": [node.name for node in result.view.standing(Standing.LEFT)],
        "staying": {name: why.value for name, why in plan.staying.items()},
        "asked_for": None if plan.request is None else plan.request.total,
    }


def _demand(demand: Demand) -> dict[str, object]:
    return {"kind": demand.kind.value, "wal": demand.wal_class or None, "use": round(demand.use, 4)}
