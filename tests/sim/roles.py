"""Constructs the production roles. Each gets its process's clock and random generator, and a simulated bucket, network,
disk and controller client."""

from collections.abc import Awaitable, Callable, Coroutine, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Any
from zlib import crc32

from prometheus_client import CollectorRegistry

from raylog.bucket.primary import PrimaryBucket
from raylog.controller.context import Context
from raylog.controller.controller import Controller
from raylog.controller.metadata.state import MetadataState
from raylog.controller.metrics import ControllerMetrics
from raylog.controller.placement.rules import ClusterRules
from raylog.controller.ports import Ports
from raylog.gateway.gateway import ClientAddress, Gateway, GatewayPlace
from raylog.gateway.leaders.leaders import LeaderSockets
from raylog.gateway.leaders.peers import LeaderPeers
from raylog.leader.leader import Leader
from raylog.leader.maintenance.compactor import Compactor, task_limits
from raylog.model.config import HostPort
from raylog.model.ids import LeaderId
from raylog.model.load import ProcessUsage
from raylog.model.runtime.logs import role_logger
from raylog.model.settings.listeners import Listener
from raylog.protocol.handshake import ClusterSecret
from raylog.protocol.relay.files import RelayFiles
from raylog.protocol.transport.node_listener import OtherNodes
from raylog.storage.stores.object_store import ObjectStore
from raylog.storage.stores.race import HedgeDelay
from raylog.storage.stores.retrying_store import RetryingStore
from raylog.storage.stores.silence import report_silence
from raylog.storage.wals.file_wal import FileWal, FileWalLimits
from raylog.storage.wals.object_wal import ObjectWal
from raylog.storage.wals.wal import FlushPolicy, Wal
from raylog.storage.wals.zone_wal import ZoneWal, ZoneWalLimits
from tests.harness.clocks import LoopClock
from tests.harness.metadata_indexes import check_indexes
from tests.sim.bucket import Bucket, BucketClient
from tests.sim.control import ControllerClient, ControllerSeat, UnwatchedClient
from tests.sim.disk import SimDisk
from tests.sim.loop import Process, SimLoop
from tests.sim.network import SimNetwork
from tests.sim.relay.file_system import SimFileSystem
from tests.sim.shape import Shape

WAL_URLS = {"object": "object:", "file": "file:///file", "zones": "zones:s3://a,s3://b,s3://c"}
_BUSY_CORES = 0.75
_BUSY_SHARE = 0.7


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The settings that distinguish one deployment from the others in a run."""

    deployment_id: str = "simulated"
    run_dir: Path = Path("/tmp/raylog-sim")
    """Used only as a name in addresses. It is the same in every run, because it is written to the bucket."""
    follow: str = ""
    """The URL of the bucket that the cluster follows."""

    @property
    def secret(self) -> ClusterSecret:
        return ClusterSecret(self.deployment_id.encode())


class Roles:
    def __init__(
        self,
        loop: SimLoop,
        seed: str,
        shape: Shape,
        *,
        network: SimNetwork,
        bucket: Bucket,
        wal_buckets: Sequence[Bucket],
        file_system: SimFileSystem,
        seat: ControllerSeat,
        settings: Settings,
    ) -> None:
        self._loop = loop
        self._seed = seed
        self._shape = shape
        self._network = network
        self._bucket = bucket
        self._wal_buckets = wal_buckets
        self._file_system = file_system
        self._seat = seat
        self._settings = settings
        self.deployment_id = settings.deployment_id

    def controller(self, process: Process, launcher: Any) -> Controller:
        """Construct a controller. ``launcher`` starts and stops leaders and per-node roles, lists the nodes, and finds
        topics' past states."""
        shape = self._shape
        ports = Ports(
            launcher=launcher,
            leader_probe=launcher.keeper if shape.watches_roles else None,
            gateway_keeper=launcher.keeper if shape.watches_roles and shape.has_nodes else None,
            leader_ender=launcher if shape.leaders_rest else None,
            node_launcher=launcher if shape.has_nodes else None,
            node_probe=launcher if shape.has_nodes else None,
            standby_launcher=launcher.posts if shape.has_standby else None,
            past=launcher,
            open_primary=self.primary_opener(process),
        )
        return Controller(self.context(process, ports), deployment_id=self.deployment_id, nodes=launcher.nodes())

    def context(self, process: Process, ports: Ports) -> Context:
        shape = self._shape
        return Context(
            rules=ClusterRules.checked(
                shape.limits.controller,
                wal_classes=shape.wal_classes,
                default_wal=shape.wal_classes[0],
                leaders_per_class=shape.leaders_per_class,
                broker_configs=shape.broker_configs,
                wal_urls={name: WAL_URLS[name] for name in shape.wal_classes},
            ),
            ports=ports,
            store=self.store(process),
            clock=self.clock(process),
            rng=self.rng(process),
            limits=shape.limits,
            metrics=(_CheckingMetrics if shape.is_checked else ControllerMetrics)(CollectorRegistry()),
            own_node=process.node,
            follow=self._settings.follow,
        )

    def gateway(
        self, process: Process, host: str, port: int, store: RetryingStore, *, index: int = 0, keeper: Any = None
    ) -> Gateway:
        address, is_watched = HostPort(host=host, port=port), self._shape.watches_roles or self._shape.has_nodes
        gateway = Gateway(
            store=store,
            controller=(ControllerClient if is_watched else UnwatchedClient)(self._seat),
            clock=self.clock(process),
            rng=self.rng(process),
            limits=self._shape.limits,
            registry=CollectorRegistry(),
            address=ClientAddress(
                listen=address,
                advertised=address,
                is_shared=True,
                bind=self._network.bind,
                listeners=self.listeners(address),
            ),
            security=self._shape.access.security,
            place=GatewayPlace(
                node_id=process.node,
                rack=self._shape.zone_of(process.node),
                index=index,
                run_dir=self._settings.run_dir / process.node,
                shares_quotas=False,
            ),
            object_wals={"object": self._shape.object_policy},
            connect=LeaderSockets(process.node, self._settings.secret),
            other_nodes=OtherNodes(host=host, secret=self._settings.secret),
            usage=lambda: ProcessUsage(process.callbacks * self._shape.callback_cpu_s + self._busy_cpu_s(process), 0),
            relay_files=self.relay_files(process),
            controller_keeper=keeper,
        )
        if self._shape.is_checked:
            self._seat.route_check.watch(process.name, gateway._leaders.routes)
        return gateway

    def leader(
        self,
        process: Process,
        leader_id: LeaderId,
        wal_class: str,
        disk: SimDisk,
        is_replaced: Callable[[], Awaitable[bool]],
        store: RetryingStore,
    ) -> Leader:
        peers = LeaderPeers(
            controller=ControllerClient(self._seat),
            connect=LeaderSockets(process.node, self._settings.secret),
            clock=self.clock(process),
            rng=self.rng(process),
            limits=self._shape.limits.gateway,
            log=role_logger("leader"),
        )
        if self._shape.is_checked:
            self._seat.route_check.watch(process.name, peers._routes)
        return Leader(
            leader_id=leader_id,
            node_id=process.node,
            store=store,
            wal=self.wal(process, leader_id, wal_class, disk),
            controller=ControllerClient(self._seat),
            peers=peers,
            clock=self.clock(process),
            rng=self.rng(process),
            limits=self._shape.limits,
            run_dir=self._settings.run_dir,
            registry=CollectorRegistry(),
            other_nodes=OtherNodes(host=f"host-{leader_id}", secret=self._settings.secret),
            usage=lambda: ProcessUsage(self._busy_cpu_s(process), 0),
            open_primary=self.primary_opener(process),
            compactor=self.compactor(process),
            is_replaced=is_replaced,
            relay_files=self.relay_files(process),
        )

    def _busy_cpu_s(self, process: Process) -> float:
        """Return the CPU time of the process's busy phases so far. Each process has its phases at other times."""
        if (period_s := self._shape.busy_period_s) is None:
            return 0.0
        periods, share = divmod(self._loop.time() / period_s + crc32(process.name.encode()) / 2**32, 1)
        return _BUSY_CORES * period_s * (periods * _BUSY_SHARE + min(share, _BUSY_SHARE))

    def relay_files(self, process: Process) -> RelayFiles | None:
        return self._file_system.mount(process) if self._shape.has_relay else None

    def listeners(self, address: HostPort) -> tuple[Listener, ...]:
        return self._shape.access.listeners(address)

    def compactor(self, process: Process) -> Compactor | None:
        """Return the runner of a leader's large compaction jobs, or None if the leader runs them itself."""
        return None

    def backend(self, process: Process, bucket: Bucket) -> ObjectStore:
        """Return the store that sends a process's requests, without retries or hedging."""
        return BucketClient(bucket)

    def primary_opener(self, process: Process) -> Callable[[str, str], PrimaryBucket] | None:
        """Return the opener for a primary's bucket. A run with a single cluster has no primary."""
        return None

    def wal(self, process: Process, leader_id: LeaderId, wal_class: str, disk: SimDisk) -> Wal:
        if wal_class == "object":
            return ObjectWal(flush_policy=self._shape.object_policy)
        policy = FlushPolicy(interval_ms=700, max_bytes=8 << 10, immediate=False)
        if wal_class == "zones":
            return ZoneWal(
                name="zones",
                leader_id=leader_id,
                open_stores=partial(self._wal_stores, process),
                limits=ZoneWalLimits(interval_s=0.005, waiting_bytes_max=self._shape.wal_waiting_bytes_max),
                flush_policy=policy,
                clock=self.clock(process),
                rng=self.rng(process),
            )
        return FileWal(
            name="file",
            leader_id=leader_id,
            disk=disk,
            limits=FileWalLimits(
                segment_bytes=self._shape.wal_segment_bytes,
                capacity_bytes=max(128 << 10, 8 * self._shape.wal_segment_bytes),
                group_bytes_max=self._shape.wal_group_bytes,
                resting_bytes_max=self._shape.wal_waiting_bytes_max // 2,
                waiting_bytes_max=self._shape.wal_waiting_bytes_max,
                spares_max=self._shape.wal_spares_max,
                inline_commit_ms_max=0.0,
            ),
            flush_policy=policy,
            clock=self.clock(process),
            offload=disk.offload(),
            shares_disk=self._shape.is_wal_beside_bucket,
        )

    def report_silence(self, process: Process, store: RetryingStore) -> Coroutine[Any, Any, None]:
        role = process.created_role
        report_wal = role.wal_health.report if isinstance(role, Leader) and self._shape.has_nodes else None
        return report_silence(store, ControllerClient(self._seat), process.node, self.clock(process), report_wal)

    async def _wal_stores(self, process: Process) -> list[RetryingStore]:
        return [self.store(process, bucket) for bucket in self._wal_buckets]

    def store(self, process: Process, bucket: Bucket | None = None, *, is_task: bool = False) -> RetryingStore:
        """Return a client for the cluster's bucket, or for the given one. ``is_task`` is for a compaction task."""
        limits = (task_limits(self._shape.limits) if is_task else self._shape.limits).store
        return RetryingStore(
            self.backend(process, bucket or self._bucket),
            clock=self.clock(process),
            rng=self.rng(process),
            limits=limits,
            hedge_delay=HedgeDelay(min_s=limits.hedge_s_min, max_s=limits.hedge_s_max),
        )

    def clock(self, process: Process) -> LoopClock:
        """Return the clock of the process's node. The nodes' clocks may differ."""
        of_node = Random(f"{self._seed}/skew/{process.node}")
        skew_ms = of_node.randrange(-500, 500)
        offset_s = dict(zip(self._shape.nodes, self._shape.clock_offsets_s, strict=False)).get(process.node, 0)
        wall_skew_ms = 1000 * offset_s + (0 if self._shape.clocks_agree else skew_ms)
        return LoopClock(self._loop, wall_skew_ms=wall_skew_ms, up_s=of_node.uniform(0, 1e6))

    def rng(self, process: Process) -> Random:
        return Random(f"{self._seed}/{process.name}")


class _CheckingMetrics(ControllerMetrics):
    """Checks the metadata's indexes, because the controller shows its metrics the state after every slot."""

    def show(self, state: MetadataState) -> None:
        check_indexes(state)
        super().show(state)
