"""Balances load between leader processes: periodically plans partition moves, and starts them all in one metadata
change.

A round also starts early if the previous one was limited by ``moves_max`` and its moves have finished, or if a leader
joins a cluster that has load.

Once the cluster is balanced, planning is skipped until something changes. The planner runs in a thread, because
many partitions may have load. The metadata may change meanwhile, so planned moves are validated like any other move
request.
"""

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

from raylog.controller.admin.moves import move_partitions
from raylog.controller.balance.observe import Observed, observe, view_of
from raylog.controller.balance.plan import (
    ClusterView,
    Goals,
    PartitionName,
    Plan,
    PlannedMove,
    Verdict,
)
from raylog.controller.balance.planner import plan
from raylog.controller.context import Context
from raylog.controller.gateway_reports import GatewayReports
from raylog.controller.leaders.leader_keeper import LeaderKeeper
from raylog.controller.leaders.leader_loads import LeaderLoad
from raylog.controller.metadata.records import PartitionsMoving, PartitionsReleased, Record
from raylog.controller.placement.node import can_be_placed
from raylog.controller.placement.node_leaders import new_leaders
from raylog.model.admin import Move
from raylog.model.ids import LeaderId, TopicPartition
from raylog.model.load import SATURATED
from raylog.model.runtime.logs import fields

_QUIET = frozenset({Verdict.BALANCED, Verdict.ONE_LEADER, Verdict.UNMEASURED})
"""Planner outcomes after which planning can be skipped until the metadata, the leaders' availability or their loads
change."""
_POLL_S = 1.0
"""How often the balancer checks whether a round is due, and so the shortest time between two rounds."""
_OVERLOAD_SHARE_MIN = 0.02
"""In an overloaded cluster, a load is worth moving from this fraction of the busiest leader's on, even if it is below
``move_bytes_min``. That limit assumes a leader with a whole core."""


class BalanceRound(NamedTuple):
    """The input, goals and resulting plan of one planner run."""

    view: ClusterView
    goals: Goals
    plan: Plan


class Balancer:
    """Moves partitions between leaders to balance their load. The controller runs ``run`` as a background task."""

    def __init__(self, context: Context, leaders: LeaderKeeper, gateways: GatewayReports) -> None:
        self._context = context
        self._metadata = context.metadata
        self._leaders = leaders
        self._gateways = gateways
        self._leader_loads = leaders.loads
        self._clock = context.clock
        self._limits = context.limits.balance
        self._metrics = context.metrics
        self._log = context.log
        self._round = asyncio.Lock()
        self._quiet_at: tuple[object, ...] | None = None
        """The metadata log slot and the leaders' availability when balancing last found nothing to do, or None if the
        last round found work. Planning is skipped while these and the loads stay the same."""
        self._ordered: dict[PartitionName, tuple[LeaderId, float]] = {}
        """The moves that the balancer has requested, each with its target and request time."""
        self._moved: set[TopicPartition] = set()
        """The partitions whose cooldown stems from the balancer's own move."""
        self._has_more = False
        """Whether the last round used up the limit on concurrent moves."""
        self._targets: set[tuple[LeaderId, str]] = set()
        """The leaders that could receive partitions at the last check, with their nodes."""

    async def run(self) -> None:
        """Balance the cluster until cancelled."""
        waited_s = 0.0
        self._take_has_new_target()
        while True:
            await self._clock.sleep(_POLL_S)
            waited_s += _POLL_S
            is_relief = self._take_has_new_target() and self._highest_load() > self._limits.move_bytes_min
            if not self.is_enabled():
                continue
            if is_relief and self._is_overloaded():
                # Otherwise the first of several new leaders would have to keep all that it has just received.
                self._leader_loads.end_cooldowns(self._moved)
            is_early = is_relief or (self._has_more and not self._is_moving())
            if is_early or waited_s >= self._context.broker_config().leader_imbalance_check_interval_seconds:
                waited_s = 0.0
                if is_early or not self._nothing_is_new():
                    await self.balance()

    async def balance(self) -> BalanceRound:
        """Run one round of balancing: cancel stalled moves, plan new ones, create any leaders that they need, and start
        the moves. Returns once these metadata changes are durable, without waiting for the moves to finish."""
        async with self._round:
            self._cancel_stalled_moves()
            seen_at = self._fingerprint()
            computed = await self.compute_plan(planned=True)
            if self._add_leaders(computed):
                computed = await self.compute_plan(planned=True)
            self._request_moves(computed.plan.moves)
            moves = len(computed.plan.moves)
            self._has_more = moves + computed.view.moving >= computed.goals.moves_max and (self._has_more or moves > 0)
            await self._metadata.settled()
            self._quiet_at = seen_at if self._is_quiet(computed) else None
            return computed

    async def compute_plan(self, *, planned: bool = False, asked: PartitionName | None = None) -> BalanceRound:
        """Plan the partition moves that would balance the leaders' load, without starting them. With ``planned``, take
        into account metadata changes that are not durable yet. The result's view includes the partition ``asked``.

        Each call also updates the estimates of the nodes' speeds.
        """
        self._leader_loads.forget_old()
        self._moved = set(filter(self._leader_loads.has_cooldown, self._moved))
        self._leader_loads.estimate_speeds()
        state = self._metadata.planned if planned else self._metadata.durable
        capacity = float(self._limits.leader_bytes_max)
        seen = observe(
            state,
            self._context.rules,
            self._leader_loads,
            self._leaders.watch.is_usable,
            self._leaders.is_suspended,
            capacity=capacity,
            saturated_nodes=self._saturated_nodes(),
            asked=asked,
        )
        began_s = self._clock.monotonic()
        computed = await asyncio.get_running_loop().run_in_executor(None, _plan_from_snapshot, seen, self._goals())
        self._metrics.plan_seconds.observe(self._clock.monotonic() - began_s)
        return computed

    def committed(self, records: Sequence[Record]) -> None:
        """Note which partitions are moving, given metadata records that have just become durable. The balancer does not
        move these partitions again for a cooldown period, even if an operator requested the move."""
        durable = self._metadata.durable
        for record in records:
            if isinstance(record, PartitionsReleased):
                self._leader_loads.moving(
                    (TopicPartition(*departure[:2]), record.leader_id) for departure in record.released
                )
            elif isinstance(record, PartitionsMoving):
                places = [TopicPartition(*destination[:2]) for destination in record.moves]
                self._moved.difference_update(places)
                self._moved.update(filter(self._is_ordered, places))
                found = ((place, durable.partition(place)) for place in places)
                self._leader_loads.moving((place, one.leader_id) for place, one in found if one is not None)

    def is_enabled(self) -> bool:
        return self._context.broker_config().auto_leader_rebalance_enable

    def _is_ordered(self, place: TopicPartition) -> bool:
        """Return whether the partition's pending move is the balancer's."""
        durable = self._metadata.durable
        if (partition := durable.partition(place)) is None:
            return False
        order = self._ordered.get(PartitionName(durable.topics[place.topic_id].name, place.partition))
        return order is not None and order[0] == partition.moving_to

    def _is_moving(self) -> bool:
        """Return whether over half of the allowed moves are in flight. A few slow ones must not delay all others."""
        state = self._metadata.planned
        moving = sum(state.partition_count(leader_id) - state.settled_count(leader_id) for leader_id in state.leaders)
        return moving > self._limits.moves_max // 2

    def _take_has_new_target(self) -> bool:
        """Return whether a leader has been added, has started or has returned to service since the last call."""
        state, known = self._metadata.durable, self._targets
        is_usable, draining = self._leaders.watch.is_usable, state.draining
        self._targets = {
            (leader_id, leader.node)
            for leader_id, leader in state.leaders.items()
            if not leader.dedicated
            and leader.node not in draining
            and (is_usable(leader_id) or not state.is_needed(leader_id))
        }
        return not self._targets <= known

    def _reports(self) -> list[LeaderLoad]:
        state = self._metadata.durable
        needed = (leader for leader_id, leader in state.leaders.items() if state.is_needed(leader_id))
        return [report for leader in needed if (report := self._leader_loads.of(leader.endpoint))]

    def _highest_load(self) -> float:
        return max((one.weight for one in self._reports()), default=0.0)

    def _is_overloaded(self) -> bool:
        """Return whether any leader or gateway is saturated, or any leader over its capacity."""
        if any(one.demand >= SATURATED or one.weight > self._limits.leader_bytes_max for one in self._reports()):
            return True
        return any(one.demand >= SATURATED for loads in self._gateways.loads().values() for one in loads)

    def _saturated_nodes(self) -> set[str]:
        by_node = self._gateways.loads()
        return {node for node, loads in by_node.items() if loads and all(one.demand >= SATURATED for one in loads)}

    def _goals(self) -> Goals:
        load_min = float(self._limits.move_bytes_min)
        busiest = self._highest_load()
        if busiest > load_min and self._is_overloaded():
            load_min = min(load_min, _OVERLOAD_SHARE_MIN * busiest)
        return Goals(
            band=self._context.broker_config().leader_imbalance_per_broker_percentage / 100,
            load_min=load_min,
            counts_min=self._limits.move_partitions_min,
            moves_max=self._limits.moves_max,
        )

    def _fingerprint(self) -> tuple[object, ...]:
        standings = tuple(
            (leader_id, self._leaders.watch.is_usable(leader_id), self._leader_loads.of(leader.endpoint) is not None)
            for leader_id, leader in self._metadata.durable.leaders.items()
        )
        return self._metadata.slot, standings

    def _nothing_is_new(self) -> bool:
        load_changed = self._leader_loads.take_load_changed()
        return not load_changed and self._quiet_at == self._fingerprint()

    def _is_quiet(self, computed: BalanceRound) -> bool:
        """Return whether this balancing round found nothing to do and no moves are in flight. If so, further rounds are
        skipped until the metadata, the leaders or their loads change."""
        if computed.plan.moves or computed.view.moving:
            return False
        quiet = _QUIET if self._leader_loads.has_cooldowns else _QUIET | {Verdict.NO_MOVE_PAYS}
        return all(pool.verdict in quiet for pool in computed.plan.pools)

    def _cancel_stalled_moves(self) -> None:
        """Cancel the balancer's own moves that are still pending after ``move_s_max``, for example because the target
        leader has not started. Other moves can then proceed."""
        now_s = self._clock.monotonic()
        hanging = []
        for name, (target, ordered_s) in list(self._ordered.items()):
            topic = self._metadata.planned.topic(name.topic)
            present = None if topic is None or name.number >= len(topic.partitions) else topic.partitions[name.number]
            if present is None or present.moving_to != target:
                del self._ordered[name]
            elif now_s - ordered_s > self._limits.move_s_max:
                del self._ordered[name]
                hanging.append(Move(topic=name.topic, partition=name.number))
        if hanging:
            records, _ = move_partitions(self._metadata.planned, hanging)
            self._metadata.submit(records)
            self._log.warning(
                "cancelled partition moves that did not start in time", extra=fields(partitions=len(hanging))
            )

    def _add_leaders(self, computed: BalanceRound) -> bool:
        """Create leaders for partitions that must move but that no existing leader can take. Returns whether any
        leaders were created, in which case the plan must be recomputed."""
        rules = self._context.rules
        is_any = False
        for shortage in computed.plan.shortages:
            if shortage.wal_class not in rules.wal_classes or not can_be_placed(shortage.wal_class, rules.nodes):
                continue
            wanted = min(shortage.partitions, computed.goals.moves_max) if shortage.dedicated else 1
            added = new_leaders(
                self._metadata.planned, rules.nodes, shortage.wal_class, wanted, dedicated=shortage.dedicated
            )
            self._metadata.submit(added)
            is_any = True
        return is_any

    def _request_moves(self, moves: Sequence[PlannedMove]) -> None:
        if not moves:
            return
        now_s = self._clock.monotonic()
        records, results = move_partitions(
            self._metadata.planned,
            [Move(topic=move.name.topic, partition=move.name.number, to_leader=move.target) for move in moves],
        )
        self._metadata.submit(records)
        for move, result in zip(moves, results, strict=True):
            if not result.error_code:  # an error means that the partition changed after the snapshot
                self._ordered[move.name] = move.target, now_s
                self._metrics.balance_moves.labels(move.reason.value).inc()
        self._log.info(
            "moving partitions to balance load", extra=fields(partitions=len(moves), first=str(moves[0].name))
        )


def _plan_from_snapshot(seen: Observed, goals: Goals) -> BalanceRound:
    """Plan partition moves from ``seen``, a copy of the cluster's leaders, topics and loads. Runs in a worker
    thread."""
    view = view_of(seen, goals)
    return BalanceRound(view, goals, plan(view, goals))
