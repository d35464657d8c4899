"""Fixtures that run a real gateway between a client that sends raw frames and leaders scripted at the wire level."""

import asyncio
import itertools
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from random import Random
from typing import Any
from uuid import UUID

import pytest
from kio.schema.errors import ErrorCode
from kio.schema.offset_for_leader_epoch.v4.response import OffsetForLeaderEpochResponse
from prometheus_client import CollectorRegistry

from raylog.gateway.gateway import ClientAddress, Gateway, GatewayPlace
from raylog.model.config import HostPort
from raylog.model.errors import RetryError
from raylog.model.ids import BrokerId, LeaderId, LogEpoch, TopicId
from raylog.model.limits import Limits
from raylog.model.limits.gateway import GatewayLimits
from raylog.model.routing import (
    EMPTY_ROUTING_TABLE,
    BrokerEndpoint,
    LeaderEndpoint,
    PartitionRoute,
    RoutingTable,
    TopicRoute,
)
from raylog.model.security import OPEN, ListenerSecurity
from raylog.protocol.internal.connection import OFFER_BIT, decode_origin, encode_failure
from raylog.protocol.internal.feed import DECLINED, Poll, Updates
from raylog.protocol.internal.requests import read_leader_request
from raylog.protocol.internal.writes import is_batch_table
from raylog.protocol.transport.frame_memory import is_offer
from raylog.protocol.transport.framing import FrameProtocol
from raylog.protocol.values import NO_THROTTLE
from raylog.protocol.wire import decode_request, decode_response, encode_request, encode_response, request_head
from raylog.storage.stores.memory_store import MemoryStore
from raylog.storage.stores.object_store import ObjectStore
from raylog.storage.wals.wal import FlushPolicy
from tests.harness.batch_tables import as_request, as_results, requests_in
from tests.harness.clocks import MachineClock, ManualClock
from tests.unit.gateway.fetch.old_log import old  # noqa: F401  (a fixture)

NODE = "node-a"
WALS = {"default": "object:", "cheap": "object:"}
OBJECT_POLICY = FlushPolicy(interval_ms=5, max_bytes=1 << 20, immediate=True)


@dataclass
class Controller:
    """The part of the controller's port that gateways use, with a routing table that tests replace."""

    table: RoutingTable = field(default_factory=lambda: replace(EMPTY_ROUTING_TABLE, wals=WALS))
    is_away: bool = False
    changed: asyncio.Event = field(default_factory=asyncio.Event)
    woken: list[LeaderId] = field(default_factory=list)
    producer_ids: int = 0
    """The number of producer ids allocated so far."""

    def publish(self, **changes: Any) -> None:
        self.table = replace(self.table, version=self.table.version + 1, **changes)
        changed, self.changed = self.changed, asyncio.Event()
        changed.set()

    async def watch_routes(self, version: int) -> RoutingTable:
        while self.table.version <= version:
            if self.is_away:
                raise RetryError("The controller is away.")
            await self.changed.wait()
        if self.is_away:
            raise RetryError("The controller is away.")
        return self.table

    async def report_gateway_alive(self, node_id: str, index: int) -> float:
        if self.is_away:
            raise RetryError("The controller is away.")
        return 1.0

    async def wake_leader(self, leader_id: LeaderId) -> None:
        if self.is_away:
            raise RetryError("The controller is away.")
        self.woken.append(leader_id)

    async def allocate_producer_ids(self, count: int) -> int:
        if self.is_away:
            raise RetryError("The controller is away.")
        self.producer_ids += count
        return self.producer_ids - count

    async def report_gateway(self, node_id: str, index: int, cpu: float, load=None) -> None:
        if self.is_away:
            raise RetryError("The controller is away.")

    async def report_producers(self, node_id: str, index: int, producers: Sequence[Mapping[str, object]]) -> None:
        if self.is_away:
            raise RetryError("The controller is away.")

    async def report_crossings(self, node_id: str, index: int, crossings: Sequence[Mapping[str, object]]) -> None:
        pass

    async def report_networks(self, node_id: str, zone: str, interfaces: Sequence[str]) -> None:
        pass

    async def locate_clients(self, queries: Sequence[Any]) -> list[Any]:
        raise RetryError("This controller does not know clients' zones.")

    async def register_broker(self, node_id: str, host: str, port: int, rack: str | None) -> BrokerEndpoint:
        broker = BrokerEndpoint(broker_id=BrokerId(1), node_id=node_id, host=host, port=port, rack=rack)
        self.publish(brokers=(broker,), controller_broker=broker.broker_id, cluster_id="test-cluster")
        return broker


Script = Callable[[Any, Any], Any | Awaitable[Any]]
"""(head, request) -> a response entity, None for no response, or an awaitable of either. If the script has a
``publisher``, that gets the polls of the feed. Otherwise the leader declines them."""


class ScriptedLeader:
    """A leader's internal listener that responds according to its script, out of order if the script waits."""

    def __init__(self, leader_id: int, script: Script, unix_path: Path) -> None:
        self.script = script
        self.requests: list[Any] = []
        self.heads: list[Any] = []
        self.endpoint = LeaderEndpoint(
            leader_id=LeaderId(leader_id),
            log_epoch=LogEpoch(1),
            node_id=NODE,
            unix_path=str(unix_path),
            host="127.0.0.1",
            port=1,
        )
        self.connections: set[_LeaderConnection] = set()
        self.compression_offers = 0
        self._server: asyncio.Server | None = None
        self._arrived = asyncio.Event()

    async def start(self) -> None:
        loop = asyncio.get_running_loop()
        self._server = await loop.create_unix_server(lambda: _LeaderConnection(self), self.endpoint.unix_path)

    async def kill(self) -> None:
        if self._server is not None:
            self._server.close()
        self._remove_socket()
        for connection in tuple(self.connections):
            connection.abort()
            await asyncio.gather(*connection.tasks, return_exceptions=True)

    def _remove_socket(self) -> None:
        Path(self.endpoint.unix_path).unlink(missing_ok=True)

    async def received(self, count: int) -> None:
        """Wait until ``count`` requests have arrived in all."""
        while len(self.requests) < count:
            self._arrived.clear()
            await self._arrived.wait()

    def note(self, head: Any, request: Any) -> None:
        self.heads.append(head)
        self.requests.append(request)
        self._arrived.set()


class _LeaderConnection(FrameProtocol):
    def __init__(self, leader: ScriptedLeader) -> None:
        super().__init__(max_frame_bytes=1 << 28)
        self.leader = leader
        self.tasks: set[asyncio.Task[None]] = set()

    def connection_opened(self) -> None:
        self.leader.connections.add(self)

    def connection_closed(self, error: Exception | None) -> None:
        self.leader.connections.discard(self)
        for task in self.tasks:
            task.cancel()

    def frame_received(self, frame: bytes | memoryview) -> None:
        if is_offer(frame):
            self.write((encode_failure(int.from_bytes(frame[2:6]), ErrorCode.unknown_server_error),))
            return
        if (origin := decode_origin(frame)) is not None:
            self.origin = origin
            return
        if is_batch_table(frame):
            for rows in requests_in(frame):
                head, request = as_request(list(rows.values()))
                self.leader.note(head, request)
                self._start(self._answer_rows(rows, self.leader.script(head, request)))
            return
        head, request = decode_request(frame)
        if head.api_key == 1 and isinstance(poll := read_leader_request(frame, request_head(frame)), Poll):
            if publisher := getattr(self.leader.script, "publisher", None):
                publisher.serve(poll, lambda updates: self.write(updates.encode(head.correlation_id)))
            else:
                self.write(Updates(DECLINED).encode(head.correlation_id))
            return
        if head.correlation_id & OFFER_BIT:  # respond without accepting it
            self.leader.compression_offers += 1
            nothing = OffsetForLeaderEpochResponse(throttle_time=NO_THROTTLE, topics=())
            self.write(encode_response(head.correlation_id, nothing))
            return
        self.leader.note(head, request)
        self._start(self._answer(head, self.leader.script(head, request)))

    async def _answer_rows(self, rows: Any, answer: Any) -> None:
        if (answer := await answer if isinstance(answer, Awaitable) else answer) is not None:
            self.write([as_results(rows, answer)])

    def _start(self, answering: Any) -> None:
        task = asyncio.get_running_loop().create_task(answering)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)

    async def _answer(self, head: Any, answer: Any) -> None:
        if isinstance(answer, Awaitable):
            answer = await answer
        if answer is not None:
            self.write(encode_response(head.correlation_id, answer))


class Client:
    """A client's end of a connection: frames in, frames out."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self.client_id = "tester"
        self._ids = itertools.count(1)
        self._sent: dict[int, tuple[int, int]] = {}

    def send(self, *requests: Any) -> list[int]:
        """Send the requests in one write, and return their correlation ids."""
        ids = []
        for request in requests:
            correlation_id = next(self._ids)
            ids.append(correlation_id)
            self._sent[correlation_id] = (type(request).__api_key__, type(request).__version__)
            self.writer.writelines(encode_request(request, correlation_id=correlation_id, client_id=self.client_id))
        return ids

    async def receive(self) -> tuple[int, Any]:
        """Return the correlation id and entity of the next response."""
        frame = await self.receive_frame()
        correlation_id = int.from_bytes(frame[:4], "big")
        return decode_response(*self._sent.pop(correlation_id), frame)

    async def receive_frame(self) -> bytes:
        size = int.from_bytes(await self.reader.readexactly(4), "big")
        return await self.reader.readexactly(size)

    async def ask(self, request: Any) -> Any:
        self.send(request)
        return (await self.receive())[1]

    async def is_closed(self) -> bool:
        """Wait for the peer, and return whether it closed the connection without sending more data."""
        try:
            return await self.reader.read(1) == b""
        except ConnectionResetError:
            return True

    async def close(self) -> None:
        self.writer.close()
        with suppress(ConnectionResetError, BrokenPipeError):
            await self.writer.wait_closed()


def topic_id(name: str) -> TopicId:
    return TopicId(UUID(bytes=name.encode().ljust(16, b"\1")[:16]))


class World:
    """A started gateway, its controller, its leaders and its clients."""

    def __init__(
        self,
        folder: Path,
        stack: AsyncExitStack,
        limits: GatewayLimits,
        store: ObjectStore | None = None,
        zone: str | None = None,
        security: ListenerSecurity = OPEN,
        host: str = "127.0.0.1",
    ) -> None:
        self.folder = folder
        self.stack = stack
        self.limits = limits
        self.zone = zone
        self.security = security
        self.host = host
        self.clock = MachineClock()
        self.work = ManualClock()
        """Measures the turns of client connections, so that a slow machine does not split a burst of requests."""
        self.store = store or MemoryStore(self.clock)
        self.controller = Controller()
        self.registry = CollectorRegistry()
        self.gateway: Gateway = None  # type: ignore[assignment]
        self.leaders: dict[int, ScriptedLeader] = {}

    async def start(self) -> World:
        self.gateway = Gateway(
            store=self.store,
            controller=self.controller,  # type: ignore[arg-type]
            clock=self.clock,
            rng=Random(7),
            limits=Limits(gateway=self.limits),
            registry=self.registry,
            address=ClientAddress(
                listen=HostPort(host=self.host, port=0), advertised=HostPort(host="127.0.0.1", port=0), is_shared=False
            ),
            place=GatewayPlace(node_id=NODE, rack=self.zone),
            object_wals={"": OBJECT_POLICY, "cheap": OBJECT_POLICY},
            security=self.security,
        )
        await self.gateway.start()
        self.gateway._server._shared.turn_queue.clock = self.work
        self.stack.push_async_callback(self.gateway.close)
        return self

    async def leader(self, leader_id: int, script: Script) -> ScriptedLeader:
        """Start a leader and add it to the routing table."""
        leader = ScriptedLeader(leader_id, script, self.folder / f"leader-{leader_id}.sock")
        await leader.start()
        self.stack.push_async_callback(leader.kill)
        self.leaders[leader_id] = leader
        self.controller.publish(leaders={**self.controller.table.leaders, LeaderId(leader_id): leader.endpoint})
        return leader

    async def topic(self, name: str, leaders: Sequence[int], **configs: str) -> TopicId:
        """Create a topic with these partition leaders, and wait until the gateway knows it."""
        route = TopicRoute(
            topic_id=topic_id(name),
            name=name,
            partitions=tuple(
                PartitionRoute(leader_id=LeaderId(leader), epoch_base=0, adopted=True) for leader in leaders
            ),
            configs={key.replace("_", "."): value for key, value in configs.items()},
            wal=configs.get("raylog_wal", "default"),
        )
        self.controller.publish(topics={**self.controller.table.topics, name: route})
        await self.settled()
        return route.topic_id

    async def settled(self) -> None:
        """Wait until the gateway has the controller's table."""
        routes = self.gateway._leaders.routes
        while routes.table.version < self.controller.table.version:
            await routes.newer_than(routes.table.version, 10)

    async def until(self, is_so: Callable[[], bool]) -> None:
        """Run the event loop until a condition holds, for conditions that have no event to wait on."""
        while not is_so():  # noqa: ASYNC110
            await asyncio.sleep(0)

    async def client(self) -> Client:
        client = Client(*await asyncio.open_connection("127.0.0.1", self.gateway.port))
        self.stack.push_async_callback(client.close)
        return client


@pytest.fixture
async def make_world(tmp_path: Path) -> AsyncIterator[Callable[..., Awaitable[World]]]:
    async with AsyncExitStack() as stack:

        async def make(
            *,
            store: ObjectStore | None = None,
            zone: str | None = None,
            security: ListenerSecurity = OPEN,
            host: str = "127.0.0.1",
            **limits: Any,
        ) -> World:
            return await World(tmp_path, stack, GatewayLimits(**limits), store, zone, security, host).start()

        yield make


@pytest.fixture
async def world(make_world: Callable[..., Awaitable[World]]) -> World:
    return await make_world()
