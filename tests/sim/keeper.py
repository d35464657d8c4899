"""Probes and restarts simulated roles for their watches, as ``actors/role_keepers.py`` does with Ray."""

import asyncio
from collections.abc import Awaitable, Callable
from random import Random
from typing import TYPE_CHECKING, NamedTuple

from raylog.model.config import HostPort
from raylog.model.errors import RetryError
from raylog.model.ids import LeaderId
from raylog.model.routing import LeaderEndpoint
from raylog.protocol.transport.knock import is_serving
from raylog.storage.stores.retrying_store import RetryingStore
from tests.sim.loop import Process, this_process

if TYPE_CHECKING:
    from tests.sim.cluster import SimCluster

_RESPONSE_S_MAX = 1.0
_PING_GAP_S = 0.3


class Restart(NamedTuple):
    role: str
    at_s: float


async def _start_promptly(process: Process) -> None:
    pass


class SimKeeper:
    def __init__(self, cluster: SimCluster, rng: Random) -> None:
        self._cluster = cluster
        self._rng = rng
        self.stores: dict[Process, RetryingStore] = {}
        self.has_ray = True
        """If False, no role can be pinged or restarted."""
        self.restarted: list[Restart] = []
        """The gateways and controllers that a watch has killed, and the leaders that the controller has replaced."""
        self.delay_start: Callable[[Process], Awaitable[None]] = _start_promptly
        """Runs in each new process before its role starts."""

    def reaches_ray(self) -> bool:
        """Return whether Ray responds to the running process."""
        return self.has_ray

    def note_restart(self, role: str) -> None:
        self.restarted.append(Restart(role, self._cluster.loop.time()))

    async def ping_leader(self, leader_id: LeaderId) -> str | None:
        process = self._cluster.leaders.get(leader_id)
        while (name := await self._ping(process)) is not None:
            if self.is_waiting(process):
                return name
        return None

    def is_waiting(self, leader: Process) -> bool:
        """Return whether a leader is recovering, or waits for its storage."""
        if leader.role is None:
            return True
        store = getattr(self.stores[leader], "own", self.stores[leader])
        return max(store.silent_s, leader.role.wal_health.stalled_s) > 1

    async def is_leader_serving(self, endpoint: LeaderEndpoint) -> bool:
        return await is_serving(HostPort(host=endpoint.host, port=endpoint.port), _RESPONSE_S_MAX)

    def gateway_count(self, node: str) -> int:
        return len(self._cluster.gateways_of(node))

    async def is_gateway_starting(self, node: str, number: int) -> bool:
        await self.ask_ray()
        return self._cluster.gateways_of(node)[number].is_dead

    async def ping_gateway(self, node: str, number: int) -> str | None:
        return await self._ping(self._cluster.gateways_of(node)[number])

    async def is_broker_serving(self, node: str) -> bool:
        host, port = self._cluster.gateway_address(self._cluster.shape.nodes.index(node))
        probes = (
            is_serving(HostPort(host=host, port=port), _RESPONSE_S_MAX) for _ in range(6 * self.gateway_count(node))
        )
        return all(await asyncio.gather(*probes))

    async def restart_gateway(self, node: str, number: int) -> None:
        await self.ask_ray()
        self.kill(self._cluster.gateways_of(node)[number])

    async def is_controller_starting(self) -> bool:
        await self.ask_ray()
        return self._cluster.seat.process.is_dead

    async def ping_controller(self) -> str | None:
        return await self._ping(self._cluster.seat.process)

    async def restart_controller(self) -> None:
        await self.ask_ray()
        self.kill(self._cluster.seat.process)

    async def ask_ray(self) -> None:
        await asyncio.sleep(self._rng.uniform(0, 0.05))
        if not self.reaches_ray():
            raise RetryError("Ray is not responding.")

    async def _ping(self, process: Process | None) -> str | None:
        await self.ask_ray()
        while process is not None and not process.is_dead:
            callbacks = process.callbacks
            await asyncio.sleep(_PING_GAP_S)
            has_run = not process.is_paused or process.callbacks > callbacks  # a lagging loop runs between its pauses
            if has_run and not (process.is_dead or self._is_out_of_reach(process)):
                return process.name
        return None

    def kill(self, process: Process) -> None:
        if self._is_out_of_reach(process):
            raise RetryError("The node is not responding.")
        self.note_restart(process.name.partition(".")[0])
        self._cluster.loop.later(0.0, self._cluster.kill, process)

    def _is_out_of_reach(self, process: Process) -> bool:
        return self._cluster.network.is_silent(this_process().node, process.node)
