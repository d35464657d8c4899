"""Adds faults and inspection to the in-process cluster of ``raylog.testing``."""

import asyncio
import contextlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from random import Random
from typing import Any

from prometheus_client import CollectorRegistry

from raylog.gateway.gateway import Gateway
from raylog.leader.leader import Leader
from raylog.model.admin import Move
from raylog.model.errors import RetryError
from raylog.model.ids import LeaderId
from raylog.model.routing import EMPTY_ROUTING_TABLE
from raylog.model.security import user_credentials
from raylog.testing._embedded import PATIENCE_S as PATIENCE_S
from raylog.testing._embedded import EmbeddedCluster
from raylog.testing._supervisor import Supervisor
from tests.harness.unexpected import Killed, raise_unexpected


class _FaultSupervisor(Supervisor):
    writes_tables = True
    restarts_after = (Killed,)
    _options: InProcessCluster

    def __init__(self, options: InProcessCluster) -> None:
        super().__init__(options)
        self.leader_nodes: dict[int, int] = {}
        """The nodes of the leaders that have failed over."""
        self.restarted_registries: dict[int, CollectorRegistry] = {}

    def node_of(self, leader_id: LeaderId) -> int:
        return self.leader_nodes.get(leader_id, super().node_of(leader_id))

    def _wal_url(self, wal_class: str, node: int) -> str:
        url, mounts = super()._wal_url(wal_class, node), self._options.mounts
        return url.replace(str(mounts[0]), str(mounts[node])) if mounts else url

    async def order_move(self, destinations: Mapping[tuple[str, int], int]) -> None:
        moves = [
            Move(topic=topic, partition=number, to_leader=LeaderId(leader_id))
            for (topic, number), leader_id in destinations.items()
        ]
        refused = [result for result in await self.controller.move_partitions(moves) if result.error_code]
        assert not refused, refused

    async def arrived(self, destinations: Mapping[tuple[str, int], int]) -> None:
        table = EMPTY_ROUTING_TABLE
        while True:
            try:
                table = (await self.controller.watch_routes(table.version)).over(table)
            except RetryError:
                await asyncio.sleep(0.005)
                continue
            routes = {(topic, n): table.topics[topic].partitions[n] for topic, n in destinations}
            if all(route.adopted and route.leader_id == destinations[key] for key, route in routes.items()):
                return

    async def await_routes(self) -> None:
        version = await self.controller.route_version()
        for routes in [gateway._leaders.routes for gateway in self.gateways]:
            while routes.table.version < version:
                await routes.newer_than(routes.table.version, PATIENCE_S)

    async def fail_leader(self, leader_id: LeaderId) -> Leader:
        leader = await self._started_leader(leader_id)
        leader.fail(Killed())
        return leader

    async def kill_leader(self, leader_id: LeaderId) -> None:
        await self._started_leader(leader_id, other_than=await self.fail_leader(leader_id))

    async def restart_leader(self, leader_id: LeaderId) -> None:
        leader = await self._started_leader(leader_id)
        await leader.close()
        await self._started_leader(leader_id, other_than=leader)

    async def kill_gateway(self, index: int) -> None:
        await self.gateways[index].abort()
        self.gateways[index] = self._make_gateway(index, self.ports[index])
        self.restarted_registries[index] = self.gateway_registries[-1]
        await self.gateways[index].start()

    async def _started_leader(self, leader_id: LeaderId, other_than: Leader | None = None) -> Leader:
        """Wait until an instance of the leader is running, and return it."""
        while self.leaders.get(leader_id) in (None, other_than):
            self._leader_came.clear()
            await self._leader_came.wait()
        return self.leaders[leader_id]


class InProcessCluster(EmbeddedCluster):
    """A cluster that Kafka clients can reach at ``bootstrap`` between ``start`` and ``stop``."""

    _supervisor_class = _FaultSupervisor
    _running: _FaultSupervisor

    def __init__(self, folder: Path, *, seed: int = 1, mounts: Sequence[Path] = (), **options: Any) -> None:
        """Take the fields of ``ClusterOptions``. None selects a field's default.

        ``mounts`` has each node's own path to a shared file system. The URLs in ``wal`` use the first of them.
        """
        self.mounts = mounts
        given = {name: value for name, value in options.items() if value is not None}
        super().__init__(folder, rng=Random(seed), **given)

    @property
    def gateway_registries(self) -> list[CollectorRegistry]:
        return self._running.gateway_registries

    @property
    def controller(self) -> Any:
        """The controller's client. Await its calls through ``run``."""
        return self._running.controller

    @property
    def leader_ids(self) -> list[int]:
        """The ids of the running leaders."""
        return sorted(self._running.leaders)

    def stop(self) -> None:
        """Stop the cluster, and raise the first error that crashed a role or was logged as unexpected."""
        if self._loop is not None:
            super().stop()
            raise_unexpected()

    def gateway(self, index: int = 0) -> Gateway:
        """Return a gateway, for read-only inspection from the test's thread."""
        return self._running.gateways[index]

    def gateway_registry(self, index: int) -> CollectorRegistry:
        """Return the metrics of a node's present gateway."""
        return self._running.restarted_registries.get(index, self.gateway_registries[index])

    def leader(self, leader_id: int) -> Leader:
        """Return a leader, for read-only inspection from the test's thread."""
        return self._running.leaders[LeaderId(leader_id)]

    def kill_leader(self, leader_id: int) -> None:
        """Stop the leader as if its process had been killed, and wait for it to restart."""
        self.run(self._running.kill_leader(LeaderId(leader_id)))

    def node_of(self, leader_id: int) -> int:
        """Return the index of the leader's node, which is also that of its zone and gateway."""
        return self._running.node_of(LeaderId(leader_id))

    def fail_over(self, leader_id: int) -> None:
        """Kill the leader, and wait for it to restart on the next node."""
        self._running.leader_nodes[leader_id] = (self.node_of(leader_id) + 1) % len(self.zones)
        self.kill_leader(leader_id)

    @contextlib.contextmanager
    def without_leaders(self, leader_ids: Iterable[int]) -> Iterator[None]:
        """Kill leaders, and stop the controller until the block ends, so that they cannot restart."""
        self.stop_controller()
        try:
            for leader_id in leader_ids:
                self.run(self._running.fail_leader(LeaderId(leader_id)))
            yield
        finally:
            self.start_controller()

    def restart_leader(self, leader_id: int) -> None:
        """Shut the leader down cleanly, and wait for it to restart."""
        self.run(self._running.restart_leader(LeaderId(leader_id)))

    def kill_gateway(self, index: int = 0) -> None:
        """Drop all of the gateway's connections, and restart it on the same port."""
        self.run(self._running.kill_gateway(index))

    def add_user(self, name: str, password: str) -> None:
        """Create credentials with which a client can authenticate."""
        self.run(self._running.controller.alter_credentials(user_credentials(name, password)))

    def stop_controller(self) -> None:
        """Stop the controller. Calls to it raise RetryError until ``start_controller``."""
        self.run(self._running.controller.stop())

    def start_controller(self) -> None:
        self.run(self._running.controller.start())

    def restart_controller(self) -> None:
        self.stop_controller()
        self.start_controller()

    def leader_of(self, topic: str, partition: int) -> int:
        """Return the id of the partition's leader in the controller's routing table."""
        return self.leaders_of(topic)[partition]

    def leaders_of(self, topic: str) -> list[int]:
        """Return the leader id of each of the topic's partitions, in partition order."""
        table = self.run(self._running.controller.watch_routes(0))
        return [route.leader_id for route in table.topics[topic].partitions]

    def await_routes(self) -> None:
        """Wait until every gateway has the controller's current routing table."""
        self.run(self._running.await_routes())

    def wal_of(self, topic: str) -> str:
        """Return the topic's WAL class, or an empty string while the topic is changing class."""
        return self.run(self._running.controller.watch_routes(0)).topics[topic].wal

    def move(self, destinations: Mapping[tuple[str, int], int]) -> None:
        """Move each (topic, partition) to the given leader, and wait for the moves to complete."""
        self.order_move(destinations)
        self.run(self._running.arrived(destinations))

    def order_move(self, destinations: Mapping[tuple[str, int], int]) -> None:
        """Start partition moves like ``move``, without waiting for them."""
        self.run(self._running.order_move(destinations))


@contextlib.contextmanager
def running(folder: Path, **options: Any) -> Iterator[InProcessCluster]:
    """A started cluster, stopped in the end."""
    cluster = InProcessCluster(folder, **options)
    try:
        yield cluster.start()
    finally:
        cluster.stop()
