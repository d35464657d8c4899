"""Runs a scenario: connects the models to the real controller, and passes the load through them tick by tick."""

import asyncio
from collections import deque
from dataclasses import replace
from random import Random

from prometheus_client import CollectorRegistry

from bench.elasticity.clients import PRODUCERS, Clients, by_producer, by_zone
from bench.elasticity.cloud import Cloud
from bench.elasticity.gateways import Gateways
from bench.elasticity.leaders import Leaders
from bench.elasticity.scenario import TOPIC, Sample, Scenario
from raylog.controller.context import Context
from raylog.controller.controller import Controller
from raylog.controller.metrics import ControllerMetrics
from raylog.controller.placement.rules import ClusterRules
from raylog.controller.ports import Ports
from raylog.model.admin import NewTopic
from raylog.model.routing import EMPTY_ROUTING_TABLE
from raylog.model.runtime.clock import Clock
from raylog.storage.stores.latency_model import S3_STANDARD, SlowStore
from raylog.storage.stores.memory_store import MemoryStore
from tests.harness.clocks import LoopClock
from tests.sim.loop import SimLoop
from tests.sim.trace import Trace


def simulate(scenario: Scenario) -> list[Sample]:
    """Run the scenario in virtual time. The same scenario always gives the same samples."""

    async def run() -> list[Sample]:
        async with asyncio.TaskGroup() as tasks:
            samples = await Cluster(scenario, LoopClock(loop), tasks).run()
            for task in asyncio.all_tasks() - {asyncio.current_task()}:
                task.cancel()
        return samples

    trace = Trace()
    trace.steps = deque(maxlen=0)
    loop = SimLoop(Random(scenario.seed), trace)
    try:
        samples: list[Sample] = loop.run_until_complete(run())
    finally:
        loop.end()
    assert not loop.errors, loop.errors
    return samples


class Cluster:
    def __init__(self, scenario: Scenario, clock: Clock, tasks: asyncio.TaskGroup) -> None:
        self._scenario = scenario
        self._clock = clock
        self._rng = rng = Random(scenario.seed)
        self._cloud = cloud = Cloud(scenario, clock, Random(rng.random()), tasks, self._nodes_changed)
        self._leaders = Leaders(scenario, clock, Random(rng.random()), tasks, cloud, lambda: self._controller)
        self._gateways = Gateways(scenario, clock, tasks, cloud, self._leaders, lambda: self._controller)
        self._clients = Clients(scenario, Random(rng.random()))
        self._controller: Controller = Controller(self._context(), deployment_id="model", nodes=[*cloud.nodes.values()])
        self._table = EMPTY_ROUTING_TABLE

    def _context(self) -> Context:
        scenario, clock, leaders = self._scenario, self._clock, self._leaders
        report_s = scenario.limits.balance.report_s
        # At their usual rate, heartbeats would take most of the run's CPU time.
        polls = replace(scenario.limits.controller, leader_poll_s_max=report_s, leader_silence_s_max=3 * report_s)
        sizes = {
            "raylog.scaling.nodes.min": str(scenario.nodes_min),
            "raylog.scaling.nodes.max": str(scenario.nodes_max),
        }
        return Context(
            rules=ClusterRules.checked(
                polls, wal_classes=("object",), default_wal="object", leaders_per_class=1, broker_configs=sizes
            ),
            ports=Ports(launcher=leaders, leader_ender=leaders, node_launcher=self._gateways, autoscaler=self._cloud),
            store=SlowStore(MemoryStore(clock), clock=clock, rng=Random(self._rng.random()), latency=S3_STANDARD),
            clock=clock,
            rng=Random(self._rng.random()),
            limits=replace(scenario.limits, controller=polls),
            metrics=ControllerMetrics(CollectorRegistry()),
            own_node=next(iter(self._cloud.nodes)),
        )

    async def run(self) -> list[Sample]:
        scenario, samples = self._scenario, []
        await self._controller.start()
        await self._clock.sleep(2 * scenario.start_s)
        await self._controller.create_topics([NewTopic(name=TOPIC, partitions=scenario.partitions)])
        began_s = self._clock.monotonic()
        for at_s in range(0, scenario.seconds, scenario.tick_s):
            for loss in scenario.preemptions:
                if at_s <= loss.at_s < at_s + scenario.tick_s:
                    self._cloud.preempt(loss.share, loss.notice_s)
            self._cloud.remove_idle()
            await self._follow_routes(at_s)
            await self._clock.sleep(began_s + at_s + scenario.tick_s - self._clock.monotonic())
            samples.append(await self._serve(at_s))
        self._leaders.close()
        await self._controller.close()
        return samples

    async def _nodes_changed(self) -> None:
        self._gateways.forget_lost()
        self._leaders.restart_lost()
        await self._controller.see_nodes(list(self._cloud.nodes.values()))

    async def _follow_routes(self, at_s: float) -> None:
        if await self._controller.route_version() != self._table.version:
            self._table = (await self._controller.watch_routes(self._table.version)).over(self._table)
            self._clients.see_routes(self._table, at_s)
        self._clients.refresh(at_s)

    async def _serve(self, at_s: float) -> Sample:
        """Account for the tick that began at ``at_s``."""
        gateways, leaders = self._gateways, self._leaders
        offered = by_producer(self._scenario.load(at_s) * self._rng.gauss(1, self._scenario.noise))
        flows = self._clients.flows(offered, self._scenario.read_factor(at_s))
        gateway_cores = gateways.cores(flows)
        arriving = offered * gateways.passing(gateway_cores)[flows.brokers[:PRODUCERS]]
        leader_cores = leaders.cores(arriving.sum(0), flows.led_by)
        served = arriving * leaders.passing(leader_cores)[flows.led_by]
        leaders.served = by_zone(served)
        live = gateway_cores[gateways.broker_ids]
        await gateways.serve(flows)
        return Sample(
            at_s=at_s,
            offered_bytes_s=float(offered.sum()),
            served_bytes_s=float(served.sum()),
            serving=len(live),
            billed=self._cloud.billed,
            busiest_gateway=float(live.max()),
            mean_gateway=float(live.mean()),
            busiest_leader=float(leader_cores.max()),
            moves=leaders.moves,
            drains=gateways.drains,
        )
