"""Models gateways, which register their node's broker and report their load. Those of one node share it evenly."""

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

import numpy as np

from raylog.controller.ports import LeaderEnder
from raylog.gateway.producers.lag import ProducerLag
from raylog.lab.model.clients import ProducerQueue
from raylog.lab.model.cloud import Cloud, Host
from raylog.lab.model.demand import TINY, Demand
from raylog.lab.model.flow import Step
from raylog.lab.model.layout import Layout
from raylog.lab.model.meters import Meters, ProcessMeter
from raylog.lab.model.world import RETRY_S, World
from raylog.model.errors import RetryError
from raylog.model.ids import BrokerId, LeaderId
from raylog.model.load import REQUEST_BYTES, GatewayLoad
from raylog.model.partners import Shard


class _Broker(NamedTuple):
    broker_id: BrokerId
    meter: ProcessMeter


class Gateways:
    """Implements the controller's ``NodeLauncher`` port."""

    def __init__(self, world: World, cloud: Cloud, leaders: LeaderEnder, demand: Demand, meters: Meters) -> None:
        self._world = world
        self._limits = world.scenario.limits
        self._cloud = cloud
        self._leaders = leaders
        self._meters = meters
        self._per_node = world.scenario.gateways_per_node
        self._byte_weights = (1 + REQUEST_BYTES / demand.batch_bytes) / self._per_node
        self._buffer_bytes = float(demand.buffer_bytes.sum())
        self._brokers: dict[Host, _Broker] = {}
        self._behind: dict[int, tuple[ProducerQueue, ProducerLag]] = {}
        """By node, for those whose producers have recently queued records."""
        self._work: list[dict[Shard, float]] = []
        self.drains = 0

    def running(self) -> dict[BrokerId, Host]:
        return {broker.broker_id: host for host, broker in self._brokers.items() if host.speed}

    def read_timestamps(self, seconds: float, step: Step, layout: Layout, offered_bytes_s: float) -> None:
        """Show the real ``ProducerLag`` of each overloaded broker how its producers' timestamps advance."""
        if step.utilisation <= 1 and not self._behind:
            return
        now_s, capacity = self._meters.gateways.at_s, layout.paths.capacity
        loads = np.maximum(step.needed.gateways / (capacity.gateways + TINY), step.needed.cpus / (capacity.cpus + TINY))
        for index, load in enumerate((loads * (capacity.gateways > 0)).tolist()):
            if index not in self._behind:
                if load <= 1:
                    continue
                _, lag = self._behind[index] = ProducerQueue(), ProducerLag(self._limits)
                lag.received(now_s - seconds, 0, int((now_s - seconds) * 1000), 1)
            queue, lag = self._behind[index]
            created_s = queue.advance(now_s, seconds, load, self._buffer_bytes / max(1.0, offered_bytes_s))
            lag.received(now_s, 0, int(created_s * 1000), 1)
            if load <= 1 and created_s == now_s and lag.factor(now_s) == 1:
                del self._behind[index]

    def measure_work(self, step: Step, layout: Layout) -> None:
        self._work = layout.by_shard((step.served + step.read) * self._byte_weights)

    async def report(self) -> None:
        report = self._world.controller.report_gateway
        with suppress(RetryError):
            for host, (_, meter) in list(self._brokers.items()):
                if host.speed and meter.unsampled_s >= self._limits.balance.report_s / 2:
                    behind = self._behind.get(host.index)
                    cpu, demand = meter.sample(behind[1].factor(self._meters.gateways.at_s) if behind else 1.0)
                    load = GatewayLoad(demand=demand, busy=meter.cpu.busy, work=self._work[host.index])
                    for index in range(self._per_node - host.stopped_gateways):
                        await report(host.node.name, index, cpu, load)

    async def ensure_gateways(self, node: str) -> None:
        if host := self._cloud.hosts.get(node):
            self._cloud.mark_used(host)
            self._world.spawn(self._start(host))

    async def clear(self, node: str, leaders: Sequence[LeaderId]) -> None:
        if (host := self._cloud.hosts.get(node)) and self._cloud.is_used(host):
            self.drains += 1
            self._cloud.mark_idle(host)
            self.forget_unused()
        for leader_id in leaders:
            await self._leaders.end_leader(leader_id)

    def forget_unused(self) -> None:
        for host in [host for host in self._brokers if not self._cloud.is_used(host)]:
            del self._brokers[host]
            self._behind.pop(host.index, None)
            self._world.has_changed = True

    async def _start(self, host: Host) -> None:
        world, node = self._world, host.node
        await world.ray_available()
        await world.spend(world.scenario.process_start_s)
        while self._cloud.is_used(host) and host not in self._brokers:
            try:
                broker = await world.controller.register_broker(node.name, node.name, 9092, node.zone)
            except RetryError:
                await world.clock.sleep(RETRY_S)
                continue
            if self._cloud.is_used(host):
                meter = ProcessMeter(self._meters.gateways, host.index, self._limits.balance.half_life_s)
                self._brokers[host] = _Broker(broker.broker_id, meter)
                world.has_changed = True
