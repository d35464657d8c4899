"""A cluster in one process, with a node for each broker of a test. A node has a gateway and a leader process."""

import asyncio
import uuid
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from unittest.mock import patch

from raylog.controller.controller import Controller
from raylog.controller.metadata.state import MetadataState
from raylog.controller.placement.node import Node
from raylog.controller.ports import LeaderSite
from raylog.gateway.gateway import Gateway
from raylog.model.ids import LeaderId
from raylog.testing import _supervisor
from raylog.testing._embedded import EmbeddedCluster
from raylog.testing._supervisor import Supervisor
from tests.kafka_suite.settings import FIRST_PORT

_POLL_S = 0.005
_LEADER_RESTART_S = 0.5
_RECONNECT_S = 1.5
"""A restarted Kafka broker listens for a while before it reports that it is ready. Tests rely on their clients
reconnecting meanwhile."""
_ZONES = ("a", "b", "c")
_free_ports = deque(range(FIRST_PORT, FIRST_PORT + 1000, 10))
"""The first port of each node's listeners. The port that has been free for longest is used next."""


class Nodes(Supervisor):
    """Adds and removes nodes. As on Ray, the leader of a lost node restarts on another one."""

    _options: NodeCluster

    def __init__(self, options: NodeCluster) -> None:
        super().__init__(options)
        self._nodes: dict[int, Node] = {}
        self._gateways: dict[int, Gateway] = {}
        self._ports: dict[int, int] = {}
        self._homes: dict[LeaderId, int] = {}

    async def add_node(self, broker: int, rack: str | None) -> Mapping[str, int]:
        """Start or restart a broker's node, and return the port of each listener."""
        ports = await self._start(broker, rack)
        for companion in self._options.companions:
            await self._start(companion, None)
        return ports

    async def remove_node(self, broker: int) -> None:
        for each in (broker, *self._options.companions):
            del self._nodes[each]
            await self._gateways.pop(each).abort()
        await self._announce_nodes()
        await self.await_routes()

    async def _start(self, broker: int, rack: str | None) -> Mapping[str, int]:
        is_restart = broker in self._ports
        if is_restart:
            await asyncio.sleep(_LEADER_RESTART_S)
        else:
            self._ports[broker] = _free_ports.popleft()
        self._options.zones[broker] = self._join(broker, rack).zone
        await self._announce_nodes()
        gateway = self._gateways[broker] = self._make_gateway(broker, self._ports[broker])
        with patch.object(MetadataState, "next_broker_id", lambda _: broker):
            await gateway.start()
        await _until(partial(_has_coordinators, gateway))
        await self.await_routes()
        if is_restart:
            await asyncio.sleep(_RECONNECT_S)
        return gateway.ports

    async def await_routes(self) -> None:
        """Wait until every gateway has the controller's routing table."""
        version = (await self.controller.watch_routes(0)).version
        await _until(lambda: all(each._leaders.routes.table.version >= version for each in self._gateways.values()))

    async def stop(self) -> None:
        for gateway in self._gateways.values():
            await gateway.abort()
        _free_ports.extend(self._ports.values())
        await super().stop()

    async def ensure_leader(self, leader_id: LeaderId, site: LeaderSite) -> None:
        self._homes.setdefault(leader_id, int(site.node.removeprefix("node-") or min(self._ports)))
        await super().ensure_leader(leader_id, site)

    def node_of(self, leader_id: LeaderId) -> int:
        if self._nodes and self._homes[leader_id] not in self._nodes:
            self._homes[leader_id] = min(self._nodes)
        return self._homes[leader_id]

    async def _make_controller(self) -> Controller:
        """The controller must know a node from the start, or it would place leaders without regard to nodes."""
        self._join(**self._options.first_node)
        for companion in self._options.companions:
            self._join(companion, None)
        with patch.object(_supervisor, "Controller", partial(Controller, nodes=list(self._nodes.values()))):
            return await super()._make_controller()

    def _join(self, broker: int, rack: str | None) -> Node:
        zone = rack or (_zone_of(broker) if self._options.has_zones else None)
        node = Node(name=f"node-{broker}", zone=zone, mounts={self._options.default_wal: ""}, start_id=uuid.uuid4().hex)
        return self._nodes.setdefault(broker, node)

    async def _announce_nodes(self) -> None:
        """Tell the controller which nodes are alive, and restart the leaders of the others."""
        await self.controller.see_nodes(list(self._nodes.values()))
        for leader_id, leader in list(self.leaders.items()):
            if self._homes[leader_id] not in self._nodes:
                await leader.close()
                await _until(lambda: not self._nodes or self.leaders.get(leader_id) is not leader)  # noqa: B023


class NodeCluster(EmbeddedCluster):
    _supervisor_class = Nodes
    first_node: Mapping[str, object]
    """The arguments of the first call of ``add_node``."""
    brokers: Sequence[int]
    """The ids of the brokers that the test has created so far."""

    @property
    def has_zones(self) -> bool:
        return self.default_wal == "object"

    @property
    def companions(self) -> Sequence[int]:
        """The brokers in the other zones that start and stop with a test's only broker."""
        if not self.has_zones or len(self.brokers) > 1:
            return ()
        return range(self.brokers[0] + 1, self.brokers[0] + len(_ZONES))

    @property
    def zone_settings(self) -> dict[str, str]:
        """Put the clients in the zone of the test's only broker, and make uploads free. Even the smallest batch then
        reaches the companions' leaders through the bucket."""
        if not self.companions:
            return {}
        zone = self.first_node["rack"] or _zone_of(self.brokers[0])
        prices = {"raylog.price.writes.1000": "0", "raylog.price.reads.1000": "0"}
        return {"raylog.zone.subnets": f"{zone}=127.0.0.0/8", **prices}

    @property
    def nodes(self) -> Nodes:
        return self._running


def _zone_of(broker: int) -> str:
    return _ZONES[broker % len(_ZONES)]


def _has_coordinators(gateway: Gateway) -> bool:
    index = gateway._leaders.routes.index
    return all(map(index.is_led, index.table.topics["__consumer_offsets"].partitions))


async def _until(condition: Callable[[], bool]) -> None:
    while not condition():  # noqa: ASYNC110
        await asyncio.sleep(_POLL_S)
