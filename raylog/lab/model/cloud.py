"""Models Ray's autoscaler and the cloud. A launch cannot be cancelled, and a node is billed from its launch."""

import asyncio
import math
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from itertools import count
from typing import Final

from raylog.controller.placement.node import Node
from raylog.controller.ports import SizeRequest
from raylog.lab.experiment import node_name
from raylog.lab.model.launches import LaunchQueue
from raylog.lab.model.world import RETRY_S, World
from raylog.model.errors import RetryError

WORKERS_TO_SPARE_HEAD: Final = 2
"""With this many workers, the head runs no leaders unless their number is configured."""
_DETECTION_S: Final = 1.0
"""How long the controller's probes need to notice a lost node."""


@dataclass(slots=True, eq=False)
class Host:
    """A running machine."""

    node: Node
    index: int
    """Its position in arrays by node. Indexes are reused, and 0 stands for no node."""
    is_alive: bool = True
    is_reachable: bool = True
    """False while the controller has given up on a paused node."""
    slowdowns: list[float] = field(default_factory=list)
    """The factors of the events that slow it now. A pause has an infinite one."""
    stopped_gateways: int = 0

    @property
    def speed(self) -> float:
        return self.is_alive / math.prod(self.slowdowns)


class Cloud:
    """Implements the controller's ``Autoscaler`` port."""

    chooses_zones = True

    def __init__(self, world: World, fail_over: Callable[[], None]) -> None:
        self._world = world
        self._scenario = scenario = world.scenario
        self._rng = world.rng("cloud")
        self._fail_over = fail_over
        self._starts = count()
        self._booting: Counter[str] = Counter()
        """Includes the nodes that wait for their launch."""
        self._launches = LaunchQueue(world, self._workers_by_zone)
        self._idle_since_s: dict[Host, float] = {}
        self.hosts: dict[str, Host] = {}
        self.lost_zones: list[str] = []
        for number in range(scenario.nodes):
            self._add(node_name(number), scenario.zones[number % len(scenario.zones)])

    @property
    def billed(self) -> int:
        return len(self.hosts) + self._booting.total() - len(self._launches)

    @property
    def open_zones(self) -> list[str]:
        return [zone for zone in self._scenario.zones if zone not in self.lost_zones]

    def nodes(self) -> list[Node]:
        """Return the nodes as the controller is told about them."""
        head, *workers = (host.node for host in self.hosts.values() if host.is_reachable)
        if not self._scenario.leaders and sum(not node.is_draining for node in workers) >= WORKERS_TO_SPARE_HEAD:
            head = replace(head, leaders=0)
        return [head, *workers]

    def is_used(self, host: Host) -> bool:
        return host.is_alive and host.is_reachable and host not in self._idle_since_s

    async def ask(self, request: SizeRequest) -> None:
        if self._world.at_s < self._world.ray_returns_at_s:
            raise RetryError("Ray's GCS is unavailable.")
        if request.new_nodes and (zones := self.open_zones):
            possible = (node for node in request.new_nodes if node.zone not in self.lost_zones)
            wanted = Counter(node.zone or self._rng.choice(zones) for node in possible)
            missing = max(0, wanted.total() - self._booting.total())
            for zone in list((wanted - self._booting).elements())[:missing]:
                self._booting[zone] += 1
                self._world.spawn(self._boot(zone, self._launches.request(zone)))

    async def nodes_with_jobs(self) -> frozenset[str]:
        return frozenset()

    def mark_idle(self, host: Host) -> None:
        self._idle_since_s[host] = since_s = self._world.at_s
        self._world.spawn(self._remove_if_idle(host, since_s))

    def mark_used(self, host: Host) -> None:
        self._idle_since_s.pop(host, None)

    async def add(self, name: str, zone: str) -> None:
        """Add a node that has already booted, by default to the smallest zone."""
        sizes = Counter(host.node.zone for host in self.hosts.values())
        self._add(name, zone or min(self.open_zones or self._scenario.zones, key=sizes.__getitem__))
        await self.publish()

    async def remove(self, hosts: Sequence[Host], notice_s: float = 0, *, replaces: bool = False) -> None:
        """Terminate nodes. With ``replaces``, Ray launches others for those that were in use."""
        zones = {host: host.node.zone or "" for host in hosts if replaces and host not in self._idle_since_s}
        if notice_s:
            for host in hosts:
                host.node = replace(host.node, is_draining=True)
            self._world.spawn(self.publish())
            await self._world.spend(notice_s)
        for host in hosts:
            if host.is_alive:
                host.is_alive, self._world.has_changed = False, True
                del self.hosts[host.node.name]
                self._idle_since_s.pop(host, None)
                if host in zones:
                    self._world.spawn(self._replace(zones[host]))
        await self._world.spend(_DETECTION_S)
        await self.publish()

    async def publish(self) -> None:
        """Tell the controller which nodes there are."""
        await self._world.ray_available()
        self._world.has_changed = True
        self._fail_over()
        await self._world.retry(lambda controller: controller.see_nodes(self.nodes()))

    async def _remove_if_idle(self, host: Host, since_s: float) -> None:
        await self._world.spend(self._scenario.idle_s)
        await self._world.ray_available()
        if self._idle_since_s.get(host) == since_s and not host.node.is_head:
            await self.remove([host])

    async def _replace(self, zone: str) -> None:
        while True:
            await self._world.ray_available()
            if zone not in self.lost_zones:
                self._booting[zone] += 1
                if await self._boot(zone, self._launches.request(zone)):
                    return
            await self._world.spend(10 * RETRY_S)

    async def _boot(self, zone: str, launched: asyncio.Event) -> bool:
        """Finish a launch, and return whether its zone has survived it."""
        await launched.wait()
        await self._world.clock.sleep(self._rng.uniform(*self._scenario.boot_s))
        await self._world.ray_available()
        self._booting[zone] -= 1
        if zone in self.lost_zones:
            return False
        await self.add("", zone)
        return True

    def _workers_by_zone(self) -> Counter[str]:
        return Counter(host.node.zone or "" for host in self.hosts.values() if not host.node.is_head)

    def _add(self, name: str, zone: str) -> None:
        scenario, start_id = self._scenario, f"node.{next(self._starts)}"
        node = Node(
            name=name or start_id,
            start_id=start_id,
            zone=zone,
            group=zone,
            cpus=float(scenario.machine.cpus),
            leaders=scenario.leaders_per_node,
            is_head=not self.hosts,
            mounts=dict.fromkeys(scenario.wals, ""),
        )
        taken = {host.index for host in self.hosts.values()}
        self.hosts[node.name] = Host(node, next(index for index in count(1) if index not in taken))
