"""Models Ray's autoscaler and the cloud. A launch cannot be cancelled, and a node is billed from its launch."""

from asyncio import TaskGroup
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import replace
from itertools import count
from random import Random

from bench.elasticity.scenario import ZONES, Scenario
from raylog.controller.placement.node import Node
from raylog.controller.ports import SizeRequest
from raylog.model.config import ClusterConfig
from raylog.model.runtime.clock import Clock


class Cloud:
    """Implements the controller's ``Autoscaler`` port."""

    chooses_zones = True

    def __init__(
        self, scenario: Scenario, clock: Clock, rng: Random, tasks: TaskGroup, changed: Callable[[], Awaitable[None]]
    ) -> None:
        self._scenario = scenario
        self._clock = clock
        self._rng = rng
        self._tasks = tasks
        self._changed = changed
        self._numbers = count()
        self._booting: Counter[str] = Counter()
        self._idle_since_s: dict[str, float] = {}
        self.nodes: dict[str, Node] = {}
        for number in range(scenario.nodes):
            self._add(ZONES[number % len(ZONES)])

    @property
    def billed(self) -> int:
        return len(self.nodes) + self._booting.total()

    async def ask(self, request: SizeRequest) -> None:
        wanted = Counter(node.zone or self._rng.choice(ZONES) for node in request.new_nodes)
        missing = max(0, wanted.total() - self._booting.total())
        for zone in list((wanted - self._booting).elements())[:missing]:
            self._booting[zone] += 1
            self._tasks.create_task(self._boot(zone))

    async def nodes_with_jobs(self) -> frozenset[str]:
        return frozenset()

    def mark_idle(self, name: str) -> None:
        self._idle_since_s[name] = self._clock.monotonic()

    def mark_used(self, name: str) -> None:
        self._idle_since_s.pop(name, None)

    def is_used(self, name: str) -> bool:
        return name in self.nodes and name not in self._idle_since_s

    def workers(self) -> list[str]:
        return [name for name, node in self.nodes.items() if not node.is_head and self.is_used(name)]

    def remove_idle(self) -> None:
        for name, since_s in self._idle_since_s.items():
            if self._clock.monotonic() - since_s > self._scenario.idle_s:
                self._tasks.create_task(self._remove(name, 0))

    def preempt(self, share: float, notice_s: float) -> None:
        workers = self.workers()
        for name in self._rng.sample(workers, int(len(workers) * share)):
            self._tasks.create_task(self._remove(name, notice_s))

    async def _remove(self, name: str, notice_s: float) -> None:
        if notice_s:
            self.nodes[name] = replace(self.nodes[name], is_draining=True)
            await self._changed()
            await self._clock.sleep(notice_s)
        self.nodes.pop(name, None)
        self._idle_since_s.pop(name, None)
        await self._changed()

    async def _boot(self, zone: str) -> None:
        await self._clock.sleep(self._rng.uniform(*self._scenario.boot_s))
        self._booting[zone] -= 1
        self._add(zone)
        await self._changed()

    def _add(self, zone: str) -> None:
        name, is_head, cpus = f"node-{next(self._numbers)}", not self.nodes, self._scenario.cpus
        self.nodes[name] = Node(
            name=name,
            start_id=name,
            zone=zone,
            group=zone,
            cpus=cpus,
            leaders=0 if is_head else ClusterConfig().leaders_on(cpus),
            is_head=is_head,
            mounts={"object": ""},
        )
