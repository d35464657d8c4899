"""Takes Ray's place in starting the controller, the leaders and the gateways, which share one event loop."""

import asyncio
import pickle
import shutil
import tempfile
import uuid
from collections.abc import Callable, Coroutine
from dataclasses import replace
from pathlib import Path
from typing import Any

from prometheus_client import CollectorRegistry

from raylog.backup.first_start import repair_backup
from raylog.branches.restore import find_topic
from raylog.bucket.primary import PrimaryBucket
from raylog.bucket.wal_owners import check_wals
from raylog.controller.context import Context
from raylog.controller.controller import Controller
from raylog.controller.metrics import ControllerMetrics
from raylog.controller.placement.rules import ClusterRules
from raylog.controller.ports import LeaderSite, PastTopic, Ports
from raylog.gateway.authentication.tls import Tls
from raylog.gateway.clients.registry_sockets import RegistrySockets
from raylog.gateway.gateway import ClientAddress, Gateway, GatewayPlace
from raylog.gateway.leaders.leaders import LeaderSockets
from raylog.gateway.leaders.peers import LeaderPeers
from raylog.leader.leader import Leader
from raylog.model.config import HostPort
from raylog.model.errors import RetryError
from raylog.model.ids import LeaderId, TopicId
from raylog.model.load import ProcessUsage
from raylog.model.runtime.logs import role_logger
from raylog.model.runtime.tasks import wait_and_discard
from raylog.model.settings.listener_settings import named_listeners, protections_of
from raylog.protocol.handshake import ClusterSecret
from raylog.protocol.relay.folder_files import FolderFiles
from raylog.protocol.transport.node_listener import OtherNodes
from raylog.storage.stores.object_store import ObjectStore
from raylog.storage.stores.store_url import open_store
from raylog.storage.wals.wal_class import object_wals, open_wal, parse_wal_class
from raylog.testing._options import ClusterOptions


def as_it_travels[T](value: T) -> T:
    """Return a copy of the value made by pickling, as in a Ray call, so that roles in one process share no state."""
    copy: T = pickle.loads(pickle.dumps(value))
    return copy


class ControllerSeat:
    """A proxy that forwards calls to the current controller, and raises RetryError while none is running."""

    def __init__(self, make: Callable[[], Coroutine[Any, Any, Controller]]) -> None:
        self._make = make
        self._controller: Controller | None = None

    async def start(self) -> None:
        self._controller = await self._make()

    async def stop(self) -> None:
        controller, self._controller = self._controller, None
        if controller is not None:
            await controller.close()

    def __getattr__(self, name: str) -> Any:
        async def call(*args: Any, **kwargs: Any) -> Any:
            if self._controller is None:
                raise RetryError("The controller is away.")
            answer = await getattr(self._controller, name)(*as_it_travels(args), **as_it_travels(kwargs))
            return as_it_travels(answer)

        return call


class Supervisor:
    """Starts and stops the controller, leaders and gateways of an in-process test cluster, in place of Ray. It also
    restarts leaders that exit cleanly or with an error in ``restarts_after``. Runs on the cluster's event loop."""

    restarts_after: tuple[type[Exception], ...] = ()
    """The errors after which a leader restarts. ``stop`` raises any other."""
    writes_tables = False
    """Whether the caller writes the topics' Iceberg tables, so that retention waits for them."""

    def __init__(self, options: ClusterOptions) -> None:
        self._options = options
        self._run_dir = Path(tempfile.mkdtemp(prefix="rl-"))
        self._deployment_id = uuid.uuid4().hex
        self._secret = ClusterSecret.new()
        self._tls = Tls(replace(options.security, client_ca="")).context if options.security.certificate else None
        self._store: ObjectStore | None = None
        self._errors: list[BaseException] = []
        self._keepers: dict[LeaderId, asyncio.Task[None]] = {}
        self._is_stopping = False
        self.controller = ControllerSeat(self._make_controller)
        self.leaders: dict[LeaderId, Leader] = {}
        self._leader_came = asyncio.Event()
        self.gateways: list[Gateway] = []
        self.gateway_registries: list[CollectorRegistry] = []
        """The metrics of each gateway that was started."""
        self.ports: list[int] = []

    async def start(self) -> None:
        options = self._options
        self._store = await open_store(
            options.store_url, clock=options.clock, rng=options.rng, limits=options.limits, registry=options.registry
        )
        await check_wals(self._store, options.wal, sees_every_mount=False, clock=options.clock, rng=options.rng)
        await repair_backup(self._store, clock=options.clock, rng=options.rng, limits=options.limits.log)
        await self.controller.start()
        for index in range(len(options.zones) or options.gateways):
            gateway = self._make_gateway(index, 0)
            await gateway.start()
            self.gateways.append(gateway)
            self.ports.append(gateway.port)

    async def stop(self) -> None:
        self._is_stopping = True
        for gateway in self.gateways:
            await gateway.close()
        for leader in list(self.leaders.values()):
            await leader.close()
        for keeper in self._keepers.values():
            keeper.cancel()
        await wait_and_discard(self._keepers.values())
        await self.controller.stop()
        assert self._store is not None
        await self._store.close()
        shutil.rmtree(self._run_dir, ignore_errors=True)
        for error in self._errors:
            raise error

    async def ensure_leader(self, leader_id: LeaderId, site: LeaderSite) -> None:
        if leader_id not in self._keepers:
            keep = self._keep_leader(leader_id, site.wal_class)
            self._keepers[leader_id] = asyncio.get_running_loop().create_task(keep)

    async def replace_leader(self, leader_id: LeaderId, site: LeaderSite) -> None:
        """Ignore the controller's request to replace an unresponsive leader. In an in-process cluster, such a leader is
        assumed to be still starting."""

    async def is_starting(self, leader_id: LeaderId, away: frozenset[str]) -> bool:
        return False

    async def end_leader(self, leader_id: LeaderId) -> None:
        if (keeper := self._keepers.pop(leader_id, None)) is not None:
            keeper.cancel()
            await wait_and_discard([keeper])
        self.leaders.pop(leader_id, None)

    async def end_idle_leader(self, leader_id: LeaderId, version: int) -> bool:
        leader = self.leaders.get(leader_id)
        if leader is None or not leader.close_if_idle(version):
            return False
        await self.end_leader(leader_id)
        return True

    async def find_topic(self, name: str, at_ms: int, topic_id: TopicId) -> PastTopic:
        options = self._options
        assert self._store is not None
        return await find_topic(
            self._store, name, at_ms, topic_id, clock=options.clock, rng=options.rng, limits=options.limits
        )

    async def _keep_leader(self, leader_id: LeaderId, wal_class: str) -> None:
        while not self._is_stopping:
            leader = self._make_leader(leader_id, wal_class)
            try:
                await leader.start()
                self.leaders[leader_id] = leader
                self._leader_came.set()
                await asyncio.shield(leader.closed)
            except self.restarts_after:
                pass
            except Exception as error:  # noqa: BLE001  (raised by stop)
                self._errors.append(error)
                return
            finally:
                await leader.close()

    async def _make_controller(self) -> Controller:
        options = self._options
        assert self._store is not None
        context = Context(
            rules=ClusterRules.checked(
                options.limits.controller,
                wal_classes=tuple(options.wal),
                default_wal=options.default_wal,
                wal_urls=options.wal,
                leaders_per_class=options.leaders_per_class,
                broker_configs=options.broker_configs,
                protections=protections_of(options.broker_configs, options.security, options.waived),
            ),
            ports=Ports(launcher=self, leader_ender=self, past=self, open_primary=self._open_primary),
            store=self._store,
            clock=options.clock,
            rng=options.rng,
            limits=options.limits,
            metrics=ControllerMetrics(CollectorRegistry()),
            writes_tables=self.writes_tables,
            follow=options.follow,
        )
        controller = Controller(context, deployment_id=self._deployment_id)
        await controller.start()
        return controller

    def _make_leader(self, leader_id: LeaderId, wal_class: str) -> Leader:
        options = self._options
        assert self._store is not None
        node = self.node_of(leader_id)
        node_id = f"node-{node}"
        return Leader(
            leader_id=leader_id,
            node_id=node_id,
            store=self._store,
            wal=open_wal(
                parse_wal_class(wal_class, self._wal_url(wal_class, node)),
                leader_id,
                clock=options.clock,
                rng=options.rng,
                store_url=options.store_url,
            ),
            controller=self.controller,
            peers=LeaderPeers(
                controller=self.controller,
                connect=self._sockets(node_id),
                clock=options.clock,
                rng=options.rng,
                limits=options.limits.gateway,
                log=role_logger("leader", leader=leader_id),
            ),
            clock=options.clock,
            rng=options.rng,
            limits=options.limits,
            run_dir=self._run_dir,
            registry=CollectorRegistry(),
            other_nodes=OtherNodes(host="127.0.0.1", secret=self._secret, tls=self._tls),
            usage=lambda: ProcessUsage(0.0, 0),  # all roles share this process
            open_primary=self._open_primary,
            relay_files=self._relay_files(node),
        )

    def node_of(self, leader_id: LeaderId) -> int:
        return leader_id % len(self._options.zones) if self._options.zones else 0

    def _wal_url(self, wal_class: str, node: int) -> str:
        return self._options.wal[wal_class]

    def _relay_files(self, node: int) -> FolderFiles | None:
        folder = self._options.relay[node] if self._options.relay else None
        return None if folder is None else FolderFiles(folder)

    def _open_primary(self, url: str, cluster_id: str) -> PrimaryBucket:
        options = self._options
        return PrimaryBucket(url, cluster_id, clock=options.clock, rng=options.rng, limits=options.limits.log)

    def _sockets(self, node_id: str) -> LeaderSockets:
        return LeaderSockets(node_id, self._secret, is_encrypted=self._tls is not None)

    def registry_sockets(self, index: int) -> RegistrySockets:
        return RegistrySockets(folder=self._run_dir / str(index), security=self._options.security)

    def _make_gateway(self, index: int, port: int) -> Gateway:
        """Create a gateway that acts as the broker of its own simulated node, ``node-<index>``. If no zones are
        configured, only gateway 0 shares its node with leaders."""
        options = self._options
        assert self._store is not None
        self.gateway_registries.append(CollectorRegistry())
        return Gateway(
            store=self._store,
            controller=self.controller,
            clock=options.clock,
            rng=options.rng,
            limits=options.limits,
            registry=self.gateway_registries[-1],
            address=self._client_address(index, port),
            place=GatewayPlace(node_id=f"node-{index}", rack=options.zones[index] if options.zones else None),
            object_wals=object_wals(options.wal, options.default_wal, options.store_url),
            usage=lambda: ProcessUsage(0.0, 0),
            security=options.security,
            connect=self._sockets(f"node-{index}"),
            other_nodes=OtherNodes(host="127.0.0.1", secret=self._secret, tls=self._tls),
            relay_files=self._relay_files(index),
        )

    def _client_address(self, index: int, port: int) -> ClientAddress:
        options = self._options
        return ClientAddress(
            listen=HostPort(host="127.0.0.1", port=port),
            advertised=HostPort(host="127.0.0.1", port=0),
            is_shared=True,
            listeners=named_listeners(options.broker_configs, options.security),
            registry=self.registry_sockets(index) if options.has_schema_registry else None,
        )
