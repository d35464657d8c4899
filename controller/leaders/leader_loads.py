"""Tracks the load reports of leader processes, recently moved partitions, and the relative speed of nodes.

This state is kept only in memory, so a new controller must wait for reports. A moved partition keeps its last measured
load until the new leader has measured it, so a leader that has just received partitions does not appear idle.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from math import log2
from statistics import median
from typing import NamedTuple

from raylog.model.ids import LeaderId, LogEpoch, TopicPartition
from raylog.model.limits.controller import BalanceLimits
from raylog.model.load import LoadReport, weight
from raylog.model.routing import LeaderEndpoint
from raylog.model.runtime.clock import Clock

_CPU_MIN = 0.2
"""The minimum CPU usage, in cores, at which a leader's speed is estimated."""
_LEADERS_MIN = 3
"""The minimum number of measured leaders for a meaningful median."""
_LEVEL_HYSTERESIS = 0.75
"""How far log2 of a leader's relative CPU cost must differ from the current estimate before the estimate changes."""
_LEVEL_MAX = 3
_CARRIED_REPORTS = 4
"""For this many reporting intervals after a move, a partition's load may be taken from its old leader. The new leader's
first report covers only part of an interval."""
_SIGNIFICANT_CHANGE = 0.05
"""The relative change in a leader's load that triggers a new plan."""


def levels(before: Mapping[LeaderId, int], measured: Mapping[LeaderId, tuple[float, float]]) -> dict[LeaderId, int]:
    """Estimate how slow each leader's node is, so that the balancer can give slow leaders less load.

    The result is a level per leader. Most are at 0, and each further level means twice the CPU time per unit of load,
    relative to the median leader. ``before`` holds the previous levels, and ``measured`` each leader's (CPU cores used,
    load).

    Small differences are noise, so a level changes only when the measurement is clearly closer to another level. A
    leader with no measurement or very low CPU usage keeps its level, because its load may be low precisely because it
    is slow.
    """
    costs = {leader_id: cpu / load for leader_id, (cpu, load) in measured.items() if cpu >= _CPU_MIN and load > 0}
    after = dict(before)
    if len(costs) < _LEADERS_MIN:
        return after
    usual = median(costs.values())
    for leader_id, cost in costs.items():
        exact = log2(cost / usual)
        if abs(exact - before.get(leader_id, 0)) > _LEVEL_HYSTERESIS:
            after[leader_id] = min(max(0, round(exact)), _LEVEL_MAX)
    return after


class LeaderLoad(NamedTuple):
    """The totals of a leader's load report."""

    log_epoch: LogEpoch
    bytes_in: float
    """Includes the bytes that gateways upload, which ``weight`` does not."""
    bytes_out: float
    requests: float
    weight: float
    cpu: float
    demand: float
    memory_bytes: int
    idle_s: float


@dataclass(frozen=True)
class _Weights:
    """The partitions' loads in one report. Most reports are replaced before any is looked up."""

    partitions: Sequence[TopicPartition]
    weights: Sequence[float]

    @cached_property
    def by_partition(self) -> dict[TopicPartition, float]:
        return dict(zip(self.partitions, self.weights, strict=True))


_UNREPORTED = _Weights((), ())


class _Carried(NamedTuple):
    load: float
    until_s: float


class LoadSnapshot(NamedTuple):
    """A copy of each partition's load, and of the time until which each recently moved partition may not move again."""

    loads: dict[LeaderId, _Weights]
    carried: dict[TopicPartition, _Carried]
    cooldown_until_s: dict[TopicPartition, float]
    now_s: float

    def load(self, partition: TopicPartition, leader_id: LeaderId) -> float:
        """Return the load of a partition that is on this leader or moving to it."""
        measured = self.loads.get(leader_id, _UNREPORTED).by_partition.get(partition)
        if measured is not None:
            return measured
        carried = self.carried.get(partition) if self.carried else None
        return 0.0 if carried is None else carried.load

    def cooldown_s(self, partition: TopicPartition) -> float:
        """Return the remaining cooldown before the partition may move again."""
        if not self.cooldown_until_s:
            return 0.0
        return max(0.0, self.cooldown_until_s.get(partition, 0.0) - self.now_s)


class LeaderLoads:
    """The latest loads of all leaders. All times come from the monotonic clock."""

    def __init__(self, clock: Clock, limits: BalanceLimits) -> None:
        self._clock = clock
        self._limits = limits
        self._leaders: dict[LeaderId, LeaderLoad] = {}
        self._loads: dict[LeaderId, _Weights] = {}
        self._carried: dict[TopicPartition, _Carried] = {}
        self._moved_s: dict[TopicPartition, float] = {}
        self._slowness: dict[LeaderId, int] = {}
        self._known_weights: dict[LeaderId, float] = {}
        self._load_changed = True

    def report(self, leader_id: LeaderId, log_epoch: LogEpoch, report: LoadReport) -> None:
        partitions, bytes_in, bytes_out, requests = (
            zip(*report.partitions, strict=True) if report.partitions else [()] * 4
        )
        weights = list(map(weight, bytes_in, bytes_out, requests))
        total = sum(weights)
        self._leaders[leader_id] = LeaderLoad(
            log_epoch=log_epoch,
            bytes_in=sum(bytes_in) + report.uploaded_bytes,
            bytes_out=sum(bytes_out),
            requests=sum(requests),
            weight=total,
            cpu=report.cpu,
            demand=max(report.cpu, report.demand),
            memory_bytes=report.memory_bytes,
            idle_s=report.idle_s,
        )
        self._loads[leader_id] = _Weights(partitions, weights)
        known = self._known_weights.get(leader_id)
        if known is None or abs(total - known) > self._limits.move_bytes_min / 2 + _SIGNIFICANT_CHANGE * known:
            self._load_changed = True

    def take_load_changed(self) -> bool:
        """Return whether any leader's load has changed significantly since the last call, and clear that flag."""
        load_changed, self._load_changed = self._load_changed, False
        if load_changed:
            self._known_weights = {leader_id: leader.weight for leader_id, leader in self._leaders.items()}
        return load_changed

    def moving(self, moves: Iterable[tuple[TopicPartition, LeaderId]]) -> None:
        """Record moves, given as (partition, old leader). Each partition is exempt from balancing for a while, and
        keeps its last measured load until the new leader has had time to report."""
        now_s = self._clock.monotonic()
        for partition, source in moves:
            self._moved_s[partition] = now_s
            load = self._loads.get(source, _UNREPORTED).by_partition.get(partition)
            if load is None and partition in self._carried:  # it moves again before it was measured
                load = self._carried[partition].load
            elif load is None and source in self._loads:
                load = 0.0
            if load is not None:
                self._carried[partition] = _Carried(load, now_s + _CARRIED_REPORTS * self._limits.report_s)

    def are_carried(self, partitions: Iterable[TopicPartition]) -> bool:
        """Return whether the loads of all these partitions are known from their previous leaders."""
        return all(partition in self._carried for partition in partitions)

    def end_cooldowns(self, partitions: Iterable[TopicPartition]) -> None:
        for partition in partitions:
            self._moved_s.pop(partition, None)

    def has_cooldown(self, partition: TopicPartition) -> bool:
        return partition in self._moved_s

    def forget_old(self) -> None:
        now_s = self._clock.monotonic()
        self._carried = {partition: one for partition, one in self._carried.items() if one.until_s > now_s}
        self._moved_s = {p: at_s for p, at_s in self._moved_s.items() if now_s - at_s < self._limits.rest_s}

    @property
    def has_cooldowns(self) -> bool:
        return bool(self._moved_s)

    def snapshot(self) -> LoadSnapshot:
        """Return a copy of the partitions' loads and move cooldowns, which the balancer's planning thread can read
        safely."""
        return LoadSnapshot(
            loads=dict(self._loads),  # a shallow copy suffices: reports are immutable
            carried=dict(self._carried),
            cooldown_until_s={partition: at_s + self._limits.rest_s for partition, at_s in self._moved_s.items()},
            now_s=self._clock.monotonic(),
        )

    def of(self, endpoint: LeaderEndpoint | None) -> LeaderLoad | None:
        """Return the latest load report of the leader at ``endpoint``, or None if there is none. A report from another
        log epoch, such as one sent before the leader restarted, is ignored."""
        found = None if endpoint is None else self._leaders.get(endpoint.leader_id)
        return found if endpoint and found and found.log_epoch == endpoint.log_epoch else None

    def speed(self, leader_id: LeaderId) -> float:
        """Return the relative speed of the leader's node, where 1 is typical."""
        return 0.5 ** self._slowness.get(leader_id, 0)

    def estimate_speeds(self) -> None:
        """Estimate node speeds from the CPU time that leaders use per unit of load."""
        busy = {id_: each for id_, each in self._leaders.items() if each.weight >= self._limits.move_bytes_min}
        self._slowness = levels(self._slowness, {id_: (each.cpu, each.weight) for id_, each in busy.items()})
