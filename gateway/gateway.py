"""Assembles one gateway process from the listening sockets, the routes, the channels to leaders and the handlers.

A gateway holds no durable state, so any gateway can serve any client.
"""

import asyncio
import socket
from collections.abc import Callable, Coroutine, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import MappingProxyType
from typing import Any, Final

from prometheus_client import CollectorRegistry

from raylog.gateway.audit.apis import audited
from raylog.gateway.audit.log import AuditLog
from raylog.gateway.authentication.logins import SaslMechanisms
from raylog.gateway.authentication.tls import Tls
from raylog.gateway.broker.broker import Broker
from raylog.gateway.broker.broker_probes import BrokerProbes
from raylog.gateway.broker.client_zones import ClientZones
from raylog.gateway.broker.heartbeats import ControllerKeeper, ControllerWatch, send_heartbeats
from raylog.gateway.broker.load_report import report_load
from raylog.gateway.clients.ports import bind_listeners, require_own_ports
from raylog.gateway.clients.quotas import QuotaShares
from raylog.gateway.clients.registry_sockets import RegistrySockets
from raylog.gateway.clients.server import ClientServer
from raylog.gateway.context import GatewayServices
from raylog.gateway.fetch.context import FetchServices
from raylog.gateway.handlers import served_apis
from raylog.gateway.leaders.budget import Budget
from raylog.gateway.leaders.crossings import report_crossings
from raylog.gateway.leaders.leader_channels import Connect
from raylog.gateway.leaders.leaders import Leaders, LeaderSockets
from raylog.gateway.leaders.zone_traffic import ZoneBytes, ZoneTraffic
from raylog.gateway.metrics import GatewayMetrics
from raylog.gateway.producers.lag import ProducerLag
from raylog.gateway.producers.produce_path import ProducePaths
from raylog.gateway.producers.recompressor import Recompressor
from raylog.gateway.producers.topic_targets import TopicTargets
from raylog.gateway.producers.transaction_waits import TransactionWaits
from raylog.gateway.producers.watch import ProducerWatch, report_producers
from raylog.gateway.readiness import Readiness
from raylog.gateway.redirects.redirector import Redirects
from raylog.gateway.uploads.node_uploads import NodeUploads
from raylog.gateway.uploads.uploader import Uploader
from raylog.gateway.uploads.writer import UploadWriter
from raylog.gateway.zone_cache.leader_slots import read_from_leader
from raylog.gateway.zone_cache.peers import ZonePeers
from raylog.gateway.zone_cache.shared_cache import SharedCache
from raylog.model.config import HostPort
from raylog.model.controller_calls import ControllerClient
from raylog.model.errors import RetryError
from raylog.model.limits import Limits
from raylog.model.load import ProcessUsage, process_usage
from raylog.model.ray_head import GcsProbe
from raylog.model.routing import EMPTY_ROUTING_TABLE, BrokerEndpoint, RoutingTable
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.logs import fields, role_logger
from raylog.model.runtime.rounds import Pace
from raylog.model.runtime.tasks import wait_for_cancelled
from raylog.model.security import OPEN, ListenerSecurity
from raylog.model.settings.listeners import Listener
from raylog.protocol.fetch_codec import FETCH_KEY
from raylog.protocol.relay.files import RelayFiles
from raylog.protocol.relay.relay import Relay
from raylog.protocol.transport.frame_memory import FrameMemory
from raylog.protocol.transport.node_listener import OtherNodes
from raylog.protocol.transport.sockets import bound_socket
from raylog.storage.beacons import Beacon
from raylog.storage.reads.block_cache import BlockCache
from raylog.storage.stores.object_store import ObjectStore
from raylog.storage.wals.wal import FlushPolicy
from raylog.storage.wals.wal_class import DEFAULT_OBJECT_POLICY

_PUBLISH_S: Final = 1.0
_ROUTES_S_MAX: Final = 10.0


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientAddress:
    """The addresses on which a gateway listens for clients, and the address that it advertises to them."""

    listen: HostPort
    """The address of the first listener. Port 0 selects a free port."""
    advertised: HostPort
    """The address to register (``raylog.model.settings.listeners``). Port 0 means the port that was bound."""
    is_shared: bool
    """Whether all gateways of the node listen on the same port."""
    bind: Callable[..., socket.socket] = bound_socket
    """Creates the listening socket. The simulation substitutes its own sockets."""
    listeners: tuple[Listener, ...] = ()
    """The cluster's listeners. If empty, there is one on ``listen``, with the gateway's ``security``."""
    registry: RegistrySockets | None = None
    """Where the node's first gateway serves the schema registry, or None if the cluster runs no registry."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayPlace:
    """Where a gateway runs: its node, its zone, and its number among the node's gateways."""

    node_id: str
    rack: str | None
    index: int = 0
    """The gateway's number among the gateways of its node."""
    interfaces: tuple[str, ...] = ()
    """The node's addresses with their prefix lengths. Clients in these subnets are taken to be in its zone."""
    run_dir: Path | None = None
    """The directory for the Unix sockets between a node's gateways. None if the node has only one gateway."""
    shares_quotas: bool = True
    """Whether the node's gateways exchange quota usage. That needs datagram sockets, which the simulation lacks."""


class Gateway:
    """One gateway. ``start`` returns when clients can connect, and ``closed`` resolves when it stops serving."""

    closed: asyncio.Future[None]
    """Resolves to None after ``close``. If a component fails, this holds its error, and the process must exit."""

    def __init__(
        self,
        *,
        store: ObjectStore,
        controller: ControllerClient,
        clock: Clock,
        rng: Random,
        limits: Limits,
        registry: CollectorRegistry,
        address: ClientAddress,
        place: GatewayPlace,
        object_wals: Mapping[str, FlushPolicy] = MappingProxyType({}),
        security: ListenerSecurity = OPEN,
        connect: Connect | None = None,
        other_nodes: OtherNodes | None = None,
        usage: Callable[[], ProcessUsage] = process_usage,
        relay_files: RelayFiles | None = None,
        controller_keeper: ControllerKeeper | None = None,
        gcs_responds: GcsProbe | None = None,
    ) -> None:
        """Create a gateway. Create and use it on one event loop.

        - ``object_wals``: the flush policy of each WAL class that uses the bucket as its WAL. The key '' is the default
          class.
        - ``security``: the cluster-wide TLS and authentication settings.
        - ``connect``: connects to leaders. With None, only leaders on this node are reachable.
        - ``other_nodes``: how the zone's gateways on other nodes reach this one. None if there are no other nodes.
        - ``usage``: measures the resource usage of the process.
        - ``relay_files``: the relay's folder, if the cluster has one.
        - ``controller_keeper``: given to the one gateway that watches the controller.
        - ``gcs_responds``: probes Ray's head, in a cluster that can have several nodes.

        The caller keeps ownership of the store. Raises InvalidError for an invalid certificate.
        """
        self._controller = controller
        self._store = store
        self._clock = clock
        self._rng = rng
        self._limits = limits
        self._usage = usage
        self._controller_keeper = controller_keeper
        has_beacon = other_nodes is not None and controller_keeper is None and place.index == 0
        self._beacon = Beacon(store, place.node_id) if has_beacon else None
        self._gcs_responds = gcs_responds
        self._address = address
        self._place = place
        self._security = security
        self._listeners = address.listeners or (Listener.sole(address.listen, security),)
        self._tls = {one.name: Tls(one.security) for one in self._listeners if one.security.certificate}
        self._log = role_logger("gateway", node=place.node_id)
        self._apis = served_apis()
        self._metrics = GatewayMetrics(registry, self._apis)
        self._zones = ZoneTraffic(place.rack, self._metrics.zone_bytes)
        pace = Pace(limits.rounds, clock, lambda: usage().cpu_s)
        self._relay = None if relay_files is None else Relay(relay_files, "gateway", limits.relay, clock, self._log)
        self._leaders = Leaders(
            controller=controller,
            connect=connect or LeaderSockets(place.node_id),
            clock=clock,
            rng=rng,
            limits=limits.gateway,
            log=self._log,
            node=place.node_id,
            index=place.index,
            zone=place.rack,
            zones=self._zones,
            memory=FrameMemory(limits.gateway.shared_bytes_max),
            relay=self._relay,
            pace=pace,
        )
        self.readiness = Readiness(self._leaders.routes, controller, clock, self._log)
        self._audit = AuditLog(
            self._leaders, clock=clock, rng=rng, limits=limits.gateway, metrics=self._metrics, log=self._log
        )
        self._peers = ZonePeers(
            controller=controller,
            routes=self._leaders.routes,
            other_nodes=other_nodes,
            clock=clock,
            limits=limits.gateway,
            metrics=self._metrics,
            log=self._log,
        )
        self._block_cache = self._new_block_cache(registry)
        self._upload_writer = UploadWriter(
            store=store,
            router=self._leaders.router,
            grace_s=limits.deletion_grace_s,
            clock=clock,
            rng=rng,
            log=self._log,
            on_put=self._block_cache.keep,  # cache each upload, which saves this zone's consumers a GET
            on_fatal=self._part_failed,
        )
        self._upload_writer.prefers_key = self._peers.owns  # so that peers request uploads from this gateway's cache
        self._uploader = self._new_uploader(
            min(object_wals.values(), key=lambda policy: policy.interval_ms, default=DEFAULT_OBJECT_POLICY)
        )
        self._produce_paths = ProducePaths(self._leaders, self._uploader)
        self._recompressor = Recompressor(
            self._leaders.router, self._produce_paths, limits.gateway, self._metrics, clock
        )
        self._producers = ProducerWatch(
            self._leaders.router, self._metrics, clock, clients_max=limits.gateway.telemetry_clients_max
        )
        self._transaction_waits = TransactionWaits(self._leaders.router, clock)
        self._server: ClientServer | None = None
        self._tasks: list[asyncio.Task[None]] = []
        self.closed = asyncio.get_running_loop().create_future()
        self.port = 0
        """The first listener's port, once the gateway has started."""

    async def start(self) -> None:
        """Bind the ports, register the broker, get the first routing table, and start listening.

        Waits while the controller is unavailable. Raises OSError if an address cannot be bound, and InvalidError if
        the ports overlap with those of another node.
        """
        address = self._address
        sockets = bind_listeners(self._listeners, address.listen.port, address.bind, is_shared=address.is_shared)
        try:
            self.port = sockets[0].getsockname()[1]
            watch = self._watch_controller()  # first, because registering needs the controller
            broker = await self._register()
            # Fetch the routes only after registering, so that they do not advertise a previous incarnation's address.
            self._start_task(self._leaders.routes.run())
            while self._leaders.routes.table.version == 0:
                await self._leaders.routes.newer_than(0, _ROUTES_S_MAX)
            # Check again, because another node may have registered concurrently.
            self._require_own_ports(self._leaders.routes.table)
            self._server = self._client_server(broker)
            if (place := self._place).rack is not None:
                await self._peers.listen(
                    node_id=place.node_id,
                    index=place.index,
                    zone=place.rack,
                    run_dir=place.run_dir,
                    store_url=self._store.url,
                )
            for part in self._background_tasks(self._server):
                self._start_task(part)
            for listener, bound in zip(self._listeners, sockets, strict=True):
                await self._server.start(listener, bound)
            if address.registry is not None and place.index == 0:
                for listener, bound in address.registry.bind(self._listeners[0]):
                    await self._server.start(listener, bound)
        except BaseException:
            if self._server is not None:
                await self._server.abort()
            for bound in sockets:
                bound.close()
            await self._end_tasks()
            raise
        self.readiness.mark_started()
        self._start_heartbeats(watch)
        self._log.info("the gateway is accepting clients", extra=fields(broker=broker.broker_id, port=self.port))

    @property
    def wals(self) -> Mapping[str, str]:
        """The URL of each WAL class, from the current routing table. Empty until the controller has sent them."""
        return self._leaders.routes.table.wals

    @property
    def ports(self) -> dict[str, int]:
        """The port of each listener by name, once the gateway has started."""
        return {listener.name: listener.bind_on(self.port).port for listener in self._listeners}

    def zone_bytes(self) -> list[ZoneBytes]:
        """Return the bytes transferred over the gateway's connections, by zone."""
        return self._zones.totals()

    async def close(self) -> None:
        """Stop accepting, finish the requests in flight, and close the connections. Idempotent."""
        self.readiness.mark_stopping()
        if self._server is not None:
            await self._server.close()
        if self._tasks:
            await self._audit.close()
        await self._end_tasks()
        self._publish()
        await self._block_cache.close()
        if not self.closed.done():
            self.closed.set_result(None)

    async def abort(self) -> None:
        """Drop all connections and tasks immediately, as if the process were killed."""
        self.readiness.mark_stopping()
        if self._server is not None:
            await self._server.abort()
        await self._end_tasks()
        await self._block_cache.close()
        if not self.closed.done():
            self.closed.set_result(None)

    def _new_block_cache(self, registry: CollectorRegistry) -> BlockCache:
        """Create the cache for data that this gateway reads from the bucket.

        The cache is shared with the zone's other gateways, with two exceptions. A gateway without a zone does not
        share, because traffic between gateways might cost money. A bucket that is a local directory needs no sharing,
        because the OS page cache holds its data.
        """
        store, limits = self._store, self._limits.gateway
        if self._place.rack is None or store.has_files:
            return BlockCache(store, capacity_bytes=limits.block_cache_bytes, registry=registry)
        return SharedCache(
            store,
            self._peers,
            clock=self._clock,
            limits=limits,
            metrics=self._metrics,
            registry=registry,
            nearby=partial(read_from_leader, self._leaders),
        )

    def _new_uploader(self, policy: FlushPolicy) -> Uploader:
        limits = self._limits.gateway
        node = NodeUploads(
            index=self._place.index,
            writer=self._upload_writer,
            peers=self._peers,
            policy=policy,
            limits=limits,
            metrics=self._metrics,
            clock=self._clock,
        )
        return Uploader(
            node=node,
            store_url=self._store.url,
            router=self._leaders.router,
            policy=policy,
            stall_s=limits.upload_stall_s,
            abandoned_bytes_max=limits.total_bytes_max // 4,
            clock=self._clock,
            log=self._log,
            on_fatal=self._part_failed,
        )

    def _client_server(self, endpoint: BrokerEndpoint) -> ClientServer:
        limits, clock = self._limits.gateway, self._clock
        services = GatewayServices(
            leaders=self._leaders,
            uploader=self._uploader,
            topic_targets=TopicTargets(self._leaders),
            produce_paths=self._produce_paths,
            recompressor=self._recompressor,
            linked=Budget(limits.linked_bytes_max),
            fetches=FetchServices(
                self._leaders,
                self._block_cache,
                peers=self._peers,
                outages=self._metrics.outages[FETCH_KEY],
                store_url=self._store.url,
                limits=limits,
                wait_ms_max=self._limits.leader.fetch_wait_ms_max,
                clock=clock,
                rng=self._rng,
                log=self._log,
            ),
            store=self._store,
            controller=self._controller,
            broker=Broker(
                endpoint,
                controller=self._controller,
                metrics=self._metrics,
                rng=self._rng,
                limits=limits,
                listeners=self._listeners,
            ),
            broker_probes=BrokerProbes(self._leaders.routes, self._controller, clock, self._log),
            client_zones=ClientZones(
                self._leaders.routes, self._controller, clock, zone=endpoint.rack, clients_max=limits.client_zones_max
            ),
            producers=self._producers,
            transaction_waits=self._transaction_waits,
            producer_lag=ProducerLag(self._limits),
            audit=self._audit,
            readiness=self.readiness,
            gcs_responds=self._gcs_responds,
            has_registry=self._address.registry is not None,
            clock=clock,
            logins=SaslMechanisms(
                self._security, lambda: self._leaders.routes.table.scram_credentials, clock, self._log
            ),
        )
        return ClientServer(
            services=services,
            apis=audited(self._apis, self._audit),
            metrics=self._metrics,
            zones=self._zones,
            log=self._log,
            tls=self._tls,
            redirects=Redirects(
                self._leaders.routes,
                endpoint,
                self._place.index,
                window_s=services.broker.limits.redirect_window_s,
                controller=self._controller,
                metrics=self._metrics,
                clock=clock,
            ),
        )

    def _background_tasks(self, server: ClientServer) -> Iterator[Coroutine[Any, Any, None]]:
        """Yield the background tasks that run for as long as the gateway serves."""
        yield from self._leaders.parts()
        if self._relay is not None:
            yield self._relay.run()
        yield self._peers.run()
        yield self._audit.run()
        yield self._audit.writer.run()
        yield server.run()
        yield server.redirects.run()
        yield server.redirects.switches.run()
        yield self.readiness.run()
        yield self._stay_registered(server.services.broker.endpoint)
        yield server.services.broker.producer_ids.run(self._clock)
        yield server.services.logins.run()
        yield self._publish_metrics()
        yield report_load(
            self._controller,
            self._place.node_id,
            self._place.index,
            routes=self._leaders.routes,
            work=self._leaders.work,
            shed=server.shed_load,
            usage=self._usage,
            lag_factor=server.services.producer_lag.factor,
            clock=self._clock,
            limits=self._limits.balance,
        )
        yield report_producers(
            self._producers,
            self._controller,
            self._place.node_id,
            self._place.index,
            nodes=lambda: len(self._leaders.routes.table.brokers),
            clock=self._clock,
            limits=self._limits,
        )
        yield server.services.broker_probes.run()
        yield server.services.client_zones.run()
        if self._place.index == 0:
            yield server.services.client_zones.report_networks(self._place.node_id, self._place.interfaces)
        yield report_crossings(
            self._leaders.crossings,
            partial(self._controller.report_crossings, self._place.node_id, self._place.index),
            self._leaders.routes,
            clock=self._clock,
            limits=self._limits,
        )
        if self._place.run_dir is not None and self._place.shares_quotas:
            yield QuotaShares(
                self._place.run_dir,
                port=self.port,
                index=self._place.index,
                usage=server.quotas,
                clock=self._clock,
                log=self._log,
            ).run()

    def _watch_controller(self) -> ControllerWatch | None:
        if self._controller_keeper is None:
            return None
        watch = ControllerWatch(self._controller_keeper, self._clock, self._limits.controller, self._log)
        self._start_task(watch.run(lambda: None))
        return watch

    def _start_heartbeats(self, watch: ControllerWatch | None) -> None:
        place, clock, limits = self._place, self._clock, self._limits.controller
        if (beacon := self._beacon) is not None:
            self._start_task(beacon.run())
        self._start_task(
            send_heartbeats(
                self._controller, place.node_id, place.index, watch=watch, beacon=beacon, clock=clock, limits=limits
            )
        )

    def _require_own_ports(self, table: RoutingTable) -> None:
        own = HostPort(host=self._address.advertised.host, port=self._address.advertised.port or self.port)
        require_own_ports(self._listeners, self._place.node_id, own, table.brokers)

    async def _register(self) -> BrokerEndpoint:
        advertised, place = self._address.advertised, self._place
        failures = 0
        while True:
            try:
                if len(self._listeners) > 1:
                    self._require_own_ports((await self._controller.watch_routes(0)).over(EMPTY_ROUTING_TABLE))
                return await self._controller.register_broker(
                    place.node_id, advertised.host, advertised.port or self.port, place.rack
                )
            except RetryError as error:
                failures += 1
                if failures % 10 == 1:
                    self._log.warning("the controller is unavailable; waiting to register", extra=fields(error=error))
                await self._clock.sleep(0.1 + 0.4 * self._rng.random())

    async def _stay_registered(self, broker: BrokerEndpoint) -> None:
        """Register the broker again whenever its address disappears from the routing table.

        That can happen if another cluster has briefly taken over the bucket.
        """
        routes = self._leaders.routes
        seen: tuple[BrokerEndpoint, ...] | None = None
        while True:
            version, brokers = routes.table.version, routes.table.brokers
            # Compare addresses: nodes behind a load balancer may share one, and then only one of them is listed.
            if brokers is not seen and (broker.host, broker.port) not in ((at.host, at.port) for at in brokers):
                await self._register()
            seen = brokers
            await routes.newer_than(version, _ROUTES_S_MAX)

    async def _publish_metrics(self) -> None:
        while True:
            asked = self._clock.monotonic()
            await self._clock.sleep(_PUBLISH_S)
            self._metrics.loop_lag_s.observe(max(0.0, self._clock.monotonic() - asked - _PUBLISH_S))
            self._metrics.publish_health(self._clock)
            self._publish()

    def _publish(self) -> None:
        self._metrics.publish()
        self._zones.publish()
        if self._relay is not None:
            self._metrics.publish_relay(self._relay)

    def _start_task(self, part: Coroutine[Any, Any, None]) -> None:
        """Start a background task. If the task fails, the gateway fails with the same error."""
        task = asyncio.get_running_loop().create_task(part)
        task.add_done_callback(self._part_ended)
        self._tasks.append(task)

    def _part_ended(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            self._part_failed(error)

    def _part_failed(self, error: BaseException) -> None:
        self._log.error("a component of the gateway failed; exiting", exc_info=error)
        if not self.closed.done():
            self.closed.set_exception(error)

    async def _end_tasks(self) -> None:
        self._transaction_waits.close()
        await self._recompressor.close()
        await self._uploader.close()
        tasks, self._tasks = self._tasks, []
        for task in tasks:
            task.cancel()
        await wait_for_cancelled(tasks)
        await self._peers.close()
