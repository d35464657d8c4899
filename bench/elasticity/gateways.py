"""Models gateways. Those of one node share its load evenly, and each uses at most one core."""

from asyncio import TaskGroup
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import numpy as np

from bench.elasticity.clients import PRODUCERS, Backlog, Flows
from bench.elasticity.cloud import Cloud
from bench.elasticity.scenario import Rates, Scenario
from raylog.controller.controller import Controller
from raylog.controller.ports import LeaderEnder
from raylog.costs.measured import FANOUT, MEDIAN
from raylog.gateway.producers.lag import ProducerLag
from raylog.model.config import ClusterConfig
from raylog.model.ids import BrokerId, LeaderId
from raylog.model.load import CpuMeter, GatewayLoad, ProcessUsage
from raylog.model.partners import SHARDS, Shard
from raylog.model.runtime.clock import Clock


@dataclass(slots=True)
class _Broker:
    broker_id: BrokerId
    meter: CpuMeter
    lag: ProducerLag
    backlog: Backlog
    cpu_s: float = 0.0
    unreported_s: float = 0.0


class Gateways:
    """Implements the controller's ``NodeLauncher`` port. Arrays of cores are per gateway, and indexed by broker id."""

    def __init__(
        self,
        scenario: Scenario,
        clock: Clock,
        tasks: TaskGroup,
        cloud: Cloud,
        leaders: LeaderEnder,
        controller: Callable[[], Controller],
    ) -> None:
        self._scenario = scenario
        self._clock = clock
        self._tasks = tasks
        self._cloud = cloud
        self._leaders = leaders
        self._controller = controller
        self._per_node = ClusterConfig().gateways_on(scenario.cpus)
        self._fixed_cores = scenario.cpu_factor * MEDIAN.gateway.cores
        self._byte_s = scenario.cpu_factor * MEDIAN.gateway.variable_cores(1, scenario.batch_bytes) / (1 + FANOUT)
        self._brokers: dict[str, _Broker] = {}
        self.drains = 0

    @property
    def broker_ids(self) -> list[BrokerId]:
        return [broker.broker_id for broker in self._brokers.values()]

    def cores(self, flows: Flows) -> Rates:
        rates = np.bincount(flows.brokers.ravel(), flows.rates.ravel(), max(self.broker_ids) + 1)
        return self._fixed_cores + rates * self._byte_s / self._per_node

    def passing(self, cores: Rates) -> Rates:
        """Return the fraction of its load that each broker can serve."""
        return (1 - self._fixed_cores) / (np.maximum(1, cores) - self._fixed_cores)

    async def serve(self, flows: Flows) -> None:
        """Spend one tick's CPU time, and send the reports that are due."""
        cores, tick_s = self.cores(flows).tolist(), self._scenario.tick_s
        now_s, fixed = self._clock.monotonic(), self._fixed_cores
        buffer_s = PRODUCERS * self._scenario.buffer_bytes / max(1.0, float(flows.rates[:PRODUCERS].sum()))
        for node, broker in list(self._brokers.items()):
            load = (cores[broker.broker_id] - fixed) / (1 - fixed)
            busy_s, created_s = broker.backlog.advance(now_s, tick_s, load, buffer_s)
            broker.cpu_s += fixed * tick_s + (1 - fixed) * busy_s
            broker.lag.received(now_s, 0, int(created_s * 1000), int(busy_s / self._byte_s))
            broker.unreported_s += tick_s
            if broker.unreported_s >= self._scenario.limits.balance.report_s:
                await self._report(node, broker, flows)

    async def _report(self, node: str, broker: _Broker, flows: Flows) -> None:
        factor = broker.lag.factor(self._clock.monotonic())
        cpu, demand = broker.meter.sample(broker.unreported_s, ProcessUsage(broker.cpu_s, 0), factor)
        broker.unreported_s = 0.0
        load = GatewayLoad(demand=demand, busy=broker.meter.busy, work=self._work(broker, flows))
        for index in range(self._per_node):
            await self._controller().report_gateway(node, index, cpu, load=load)

    def _work(self, broker: _Broker, flows: Flows) -> dict[Shard, float]:
        """Return the bytes per second that each of the broker's gateways serves."""
        own = np.flatnonzero(flows.brokers == broker.broker_id)
        shards = (flows.led_by * SHARDS + flows.shards)[own % len(flows.shards)]
        rates = np.bincount(shards, flows.rates.ravel()[own]) / self._per_node
        rates *= self.passing(self._fixed_cores + rates.sum() * self._byte_s)
        return {(LeaderId(key // SHARDS), key % SHARDS): float(rates[key]) for key in np.flatnonzero(rates).tolist()}

    async def ensure_gateways(self, node: str) -> None:
        self._cloud.mark_used(node)
        self._tasks.create_task(self._start(node))

    async def clear(self, node: str, leaders: Sequence[LeaderId]) -> None:
        self.drains += 1
        self._cloud.mark_idle(node)
        self._brokers.pop(node, None)
        for leader_id in leaders:
            await self._leaders.end_leader(leader_id)

    def forget_lost(self) -> None:
        self._brokers = {node: broker for node, broker in self._brokers.items() if node in self._cloud.nodes}

    async def _start(self, node: str) -> None:
        await self._clock.sleep(self._scenario.start_s)
        if self._cloud.is_used(node) and node not in self._brokers:
            broker = await self._controller().register_broker(node, node, 9092, self._cloud.nodes[node].zone)
            limits = self._scenario.limits
            meter = CpuMeter(limits.balance.half_life_s, ProcessUsage(0.0, 0))
            self._brokers[node] = _Broker(broker.broker_id, meter, ProducerLag(limits), Backlog())
