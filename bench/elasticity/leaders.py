"""Models leader processes, which follow their assignments, use at most one core each, and report their load."""

from asyncio import Task, TaskGroup
from collections import Counter
from collections.abc import Callable
from random import Random
from typing import Final, NamedTuple

import numpy as np

from bench.elasticity.cloud import Cloud
from bench.elasticity.scenario import TOPIC, ZONES, Ids, Rates, Scenario
from raylog.controller.controller import Controller
from raylog.controller.ports import LeaderSite
from raylog.costs.measured import MEDIAN
from raylog.costs.sizing import FETCHES_HZ_MAX
from raylog.leader.partitions.hosted import PartitionWork
from raylog.model.admin import Adopted, LeaderAssignments, Released
from raylog.model.ids import LeaderId, LogEpoch, TopicPartition
from raylog.model.load import CpuMeter, LoadReport, PartitionLoad, ProcessUsage, newest_share
from raylog.model.routing import LeaderEndpoint
from raylog.model.runtime.clock import Clock

_ADOPT_S: Final = (0.05, 0.15)
_RELEASE_S: Final = (0.2, 0.5)


class _Process(NamedTuple):
    node: str
    task: Task[None]


class Leaders:
    """Implements the controller's ``LeaderLauncher`` and ``LeaderEnder`` ports."""

    def __init__(
        self,
        scenario: Scenario,
        clock: Clock,
        rng: Random,
        tasks: TaskGroup,
        cloud: Cloud,
        controller: Callable[[], Controller],
    ) -> None:
        self._scenario = scenario
        self._clock = clock
        self._rng = rng
        self._tasks = tasks
        self._cloud = cloud
        self._controller = controller
        self._fixed_cores = scenario.cpu_factor * MEDIAN.leader.cores
        self._byte_s = scenario.cpu_factor * MEDIAN.leader.variable_cores(1, scenario.batch_bytes)
        self._processes: dict[LeaderId, _Process] = {}
        self._epochs: Counter[LeaderId] = Counter()
        self._epoch_bases: Counter[TopicPartition] = Counter()
        self.served: Rates = np.zeros((len(ZONES), scenario.partitions))
        """By the producers' zone and partition."""
        self.moves = 0

    def cores(self, rates: Rates, led_by: Ids) -> Rates:
        """Return the cores that each leader needs for the partitions' ``rates``."""
        return self._fixed_cores + np.bincount(led_by, rates) * self._byte_s

    def passing(self, cores: Rates) -> Rates:
        """Return the fraction of its load that each leader can serve."""
        return (1 - self._fixed_cores) / (np.maximum(1, cores) - self._fixed_cores)

    async def ensure_leader(self, leader_id: LeaderId, site: LeaderSite) -> None:
        if leader_id not in self._processes:
            self._start(leader_id, site.node)

    async def replace_leader(self, leader_id: LeaderId, site: LeaderSite) -> None:
        self._start(leader_id, site.node)

    async def is_starting(self, leader_id: LeaderId, away: frozenset[str]) -> bool:
        return False

    async def end_leader(self, leader_id: LeaderId) -> None:
        if leader_id in self._processes:
            self._processes.pop(leader_id).task.cancel()

    async def end_idle_leader(self, leader_id: LeaderId, version: int) -> bool:
        return False

    def close(self) -> None:
        for process in self._processes.values():
            process.task.cancel()

    def restart_lost(self) -> None:
        for leader_id, process in self._processes.items():
            if process.node not in self._cloud.nodes:
                self._start(leader_id, process.node)

    def _start(self, leader_id: LeaderId, node: str) -> None:
        if leader_id in self._processes:
            self._processes[leader_id].task.cancel()
        if node not in self._cloud.nodes:
            node = self._rng.choice(self._cloud.workers())
        self._processes[leader_id] = _Process(node, self._tasks.create_task(self._lead(leader_id, node)))

    async def _lead(self, leader_id: LeaderId, node: str) -> None:
        zone = ZONES.index(self._cloud.nodes[node].zone)
        await self._clock.sleep(self._scenario.start_s)
        self._epochs[leader_id] += 1
        epoch, limits = LogEpoch(self._epochs[leader_id]), self._scenario.limits.balance
        endpoint = LeaderEndpoint(leader_id=leader_id, log_epoch=epoch, node_id=node, unix_path="", host=node, port=1)
        news: LeaderAssignments | None = await self._controller().register_leader(endpoint)
        work: dict[TopicPartition, PartitionWork] = {}
        meter, cpu_s, sampled_s = CpuMeter(limits.half_life_s, ProcessUsage(0.0, 0)), 0.0, self._clock.monotonic()
        while True:
            if news is not None:
                version, led = news.version, [one.partition for one in news.partitions if one.topic_name == TOPIC]
                work = {partition: work.get(partition) or PartitionWork() for partition in led}
                await self._follow(leader_id, epoch, news)
            report, seconds = None, self._clock.monotonic() - sampled_s
            if round(seconds, 3) >= limits.report_s:
                served = self.served[:, [place.partition for place in work]]
                cpu_s += seconds * min(1, self._fixed_cores + self._byte_s * float(served.sum()))
                cpu, demand = meter.sample(seconds, ProcessUsage(cpu_s, 0))
                report = LoadReport(partitions=self._loads(work, served, zone, seconds), cpu=cpu, demand=demand)
                sampled_s += seconds
            news = await self._controller().watch_assignments(leader_id, epoch, version, report)

    async def _follow(self, leader_id: LeaderId, epoch: LogEpoch, news: LeaderAssignments) -> None:
        bases = self._epoch_bases
        if adopted := [one.partition for one in news.partitions if not one.adopted]:
            await self._clock.sleep(self._rng.uniform(*_ADOPT_S))
            bases.update(dict.fromkeys(adopted, 100))
            await self._controller().report_adopted(leader_id, epoch, [Adopted(one, bases[one]) for one in adopted])
        if news.handing_over:
            await self._clock.sleep(self._rng.uniform(*_RELEASE_S))
            self.moves += len(news.handing_over)
            released = [Released(one, bases[one], 1) for one in news.handing_over]
            await self._controller().report_released(leader_id, epoch, released)

    def _loads(
        self, work: dict[TopicPartition, PartitionWork], served: Rates, zone: int, seconds: float
    ) -> tuple[PartitionLoad, ...]:
        scenario, loads = self._scenario, []
        share = newest_share(seconds, scenario.limits.balance.half_life_s)
        totals, received = served.sum(0).tolist(), served[zone].tolist()  # other zones upload their batches
        for (partition, meter), bytes_s, received_bytes_s in zip(work.items(), totals, received, strict=True):
            batches_hz = bytes_s / scenario.batch_bytes
            meter.bytes_in = int(received_bytes_s * seconds)
            meter.requests = int((batches_hz + scenario.groups * min(batches_hz, FETCHES_HZ_MAX)) * seconds)
            if rates := meter.sample(seconds, share):
                loads.append(PartitionLoad(partition, *rates))
        return tuple(loads)
