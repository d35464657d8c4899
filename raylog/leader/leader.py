"""The life cycle of a leader process: recovery, serving and shutdown. The components in ``parts`` do the work."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from pathlib import Path

from prometheus_client import CollectorRegistry

from raylog.leader.environment import Environment
from raylog.leader.flush.unflushed_summary import describe_unflushed
from raylog.leader.links.primary_copier import OpenPrimary
from raylog.leader.log.recovery import recover
from raylog.leader.maintenance.compactor import Compactor, StoreCompactor
from raylog.leader.maintenance.lost_wal.repair import LostWalRepair
from raylog.leader.metrics import LeaderMetrics
from raylog.leader.parts import LeaderParts
from raylog.leader.peers import Peers
from raylog.leader.sources import OpenSource
from raylog.leader.tasks import Tasks
from raylog.leader.wal_health import WalHealth
from raylog.model.controller_calls import ControllerClient
from raylog.model.errors import FencedError, InvalidError, RaylogError, StaleRouteError
from raylog.model.ids import LeaderId
from raylog.model.limits import Limits
from raylog.model.load import ProcessUsage, process_usage
from raylog.model.routing import LeaderEndpoint, leader_socket
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.logs import fields, role_logger
from raylog.model.runtime.rounds import Pace
from raylog.model.runtime.tasks import start_background
from raylog.protocol.relay.files import RelayFiles
from raylog.protocol.relay.relay import Relay
from raylog.protocol.transport.node_listener import OtherNodes
from raylog.source.cluster import SourceCluster
from raylog.storage.stores.object_store import ObjectStore
from raylog.storage.wals.file_wal import FileWal
from raylog.storage.wals.wal import Wal

FLUSH_ON_CLOSE_S_MAX = 20.0
"""How long a closing leader waits for its final flush. Records that remain unflushed stay in a file or zones WAL."""
_CLOSING_SLOT_S_MAX = 5.0
_SWEEP_ON_CLOSE_S_MAX = 2.0


async def _never() -> bool:
    return False


class Leader:
    """A leader process. ``start`` returns once it is serving, and ``closed`` resolves when it has stopped."""

    def __init__(
        self,
        *,
        leader_id: LeaderId,
        node_id: str,
        store: ObjectStore,
        wal: Wal,
        controller: ControllerClient,
        peers: Peers,
        clock: Clock,
        rng: Random,
        limits: Limits,
        run_dir: Path,
        registry: CollectorRegistry,
        other_nodes: OtherNodes | None = None,
        compactor: Compactor | None = None,
        usage: Callable[[], ProcessUsage] = process_usage,
        open_source: OpenSource | None = None,
        open_primary: OpenPrimary | None = None,
        relay_files: RelayFiles | None = None,
        is_replaced: Callable[[], Awaitable[bool]] = _never,
    ) -> None:
        """Create a leader. This must be called on the event loop that will run it.

        - ``run_dir`` is the directory for the leader's Unix socket.
        - ``other_nodes`` configures TCP access from other nodes. It is None if there are none.
        - ``compactor`` runs large compaction jobs. If it is None, they run in this process.
        - ``usage`` returns the resource usage of this process.
        - ``open_source`` creates the client for a link's source cluster. The default is a real network client.
        - ``open_primary`` opens the primary's bucket, if this cluster is a standby.
        - ``relay_files`` is the relay's folder, if the cluster has one.
        - ``is_replaced`` returns promptly whether a successor to this process is known to have been started.
        """
        logger = self._logger = role_logger("leader", leader=leader_id, node=node_id)
        pace = Pace(limits.rounds, clock, lambda: usage().cpu_s)
        self._environment = Environment(
            leader_id=leader_id,
            store=store,
            clock=clock,
            rng=rng,
            limits=limits,
            pace=pace,
            metrics=LeaderMetrics(registry, leader_id),
            logger=logger,
            fail=self.fail,
            relay=None if relay_files is None else Relay(relay_files, "leader", limits.relay, clock, logger),
        )
        self._node_id = node_id
        self._wal = wal
        self._is_replaced = is_replaced
        self.wal_health = WalHealth(self._environment, wal, controller, node_id, is_replaced)
        self._controller = controller
        self._peers = peers
        self._run_dir = run_dir
        self._other_nodes = other_nodes
        self._make_parts = partial(
            LeaderParts,
            controller=controller,
            peers=peers,
            compactor=StoreCompactor(store, limits, large=compactor),
            usage=usage,
            open_source=open_source or partial(SourceCluster, clock=clock, limits=limits.links),
            open_primary=open_primary,
            on_broker_configs=self._configure,
        )
        self._tasks = Tasks(self.fail)
        self._parts: LeaderParts | None = None
        self._is_configured = False
        self._is_registered = False
        self._is_closing = False
        self._idle_close: asyncio.Task[None] | None = None
        self.closed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        """Resolves to None after ``close``. After a failure it raises the cause, such as FencedError or a WAL I/O
        error, and the process must exit."""

    async def start(self) -> None:
        """Recover, start listening and register with the controller.

        Waits while the bucket, the WAL or the controller is unavailable. Raises FencedError if another process has
        replaced this leader, and CorruptError if its stored data is damaged.
        """
        environment = self._environment
        self._tasks.begin(self._peers.run())
        recovered = await recover(
            leader_id=environment.leader_id,
            store=environment.store,
            wal=self._wal,
            clock=environment.clock,
            rng=environment.rng,
            limits=environment.limits,
            logger=environment.logger,
            repair=LostWalRepair(environment, self._controller, self._peers),
            before_takeover=self._check_not_replaced,
            on_wal_attempt=self.wal_health.note_attempt,
        )
        if self._is_closing:
            await recovered.log.close()
            raise StaleRouteError("The leader was closed during startup.")
        parts = self._parts = self._make_parts(environment, recovered, self._wal)
        parts.start()
        if isinstance(self._wal, FileWal):
            self._wal.follow(environment.pace)
        if (relay := environment.relay) is not None:
            wal_folder = self._wal.report_writes(relay.wal.add) if isinstance(self._wal, FileWal) else None
            self._tasks.begin(relay.run(wal_folder))
        endpoint = await self._listen(parts)
        for work in parts.background():
            self._tasks.begin(work)
        registered: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._tasks.begin(self._follow_assignments(parts, endpoint, registered))
        await asyncio.wait((registered, self.closed), return_when=asyncio.FIRST_COMPLETED)
        if self.closed.done():
            self.closed.result()
        elif not self._is_closing:
            self._is_registered = True
            self._tasks.begin(parts.wal_sweeper.run(has_tail=bool(recovered.tail or recovered.taken_over)))

    async def _check_not_replaced(self) -> None:
        if await self._is_replaced():
            raise FencedError(f"Leader {self._environment.leader_id} was replaced while this process was starting.")

    def partition_count(self) -> int:
        return 0 if self._parts is None else len(self._parts.partitions)

    def fail(self, error: Exception) -> None:
        """Stop immediately, without sending any further response. ``closed`` raises the first error passed here."""
        if self.closed.done():
            return
        if isinstance(error, FencedError):
            self._logger.error("this leader was fenced and is stopping", extra=fields(error=error))
        else:
            self._logger.error("this leader is stopping after a fatal error", exc_info=error, extra=fields(error=error))
        if self._parts is not None:
            self._parts.stop(error)
        self.closed.set_exception(error)
        # Mark the exception as retrieved, so that asyncio does not report it before the owner awaits ``closed``.
        self.closed.exception()

    def close_if_idle(self, version: int) -> bool:
        """Begin to close and return True, unless the leader has work, or its assignments are not at ``version``."""
        parts = self._parts
        if parts is None or self.closed.done() or not parts.may_stop(version):
            return False
        parts.listener.stop_reading()  # in the same step as the decision, because a request could bring work
        self._idle_close = self._idle_close or start_background(self.close())
        return True

    async def close(self) -> None:
        """Stop serving, flush to the bucket, close the WAL. Idempotent."""
        if self._is_closing:
            await asyncio.wait((self.closed,))
            return
        self._is_closing = True
        parts = self._parts
        is_flushed = parts is not None and not self.closed.done() and await self._finish(parts)
        await self._tasks.end()
        if parts is not None:
            parts.coordinators.close()
            await parts.listener.close()
            parts.stop(StaleRouteError("The leader is closed."))
            await parts.flush.join()
            await parts.links.close()
            parts.maintenance.publish()
        await self._wal.close()
        if parts is not None:
            await self._close_log(parts, FLUSH_ON_CLOSE_S_MAX if is_flushed and not self.closed.done() else 0)
        if not self.closed.done():
            self.closed.set_result(None)

    async def _finish(self, parts: LeaderParts) -> bool:
        """Begin a graceful shutdown: stop accepting requests, and flush the buffered records so that pending Produce
        requests can be acknowledged. Return whether the bucket has completed all slot writes in time."""
        parts.listener.stop_reading()
        await parts.links.finish(parts.partitions)
        for hosted in list(parts.partitions):
            parts.partitions.stop_serving(hosted)
            parts.read.fetcher.failed(hosted)
        try:
            async with asyncio.timeout(FLUSH_ON_CLOSE_S_MAX):
                await parts.flush.flusher.flush()
            if self._wal.needs_closing_slot:
                async with asyncio.timeout(_CLOSING_SLOT_S_MAX):
                    await parts.leadership.handovers.write_closing_slot()
            if self._is_registered:
                async with asyncio.timeout(_SWEEP_ON_CLOSE_S_MAX):
                    await parts.wal_sweeper.finish()
        except TimeoutError:
            if unflushed := self.describe_unflushed():
                self._logger.error("the final flush timed out", extra=fields(only_in_the_wal=unflushed))
            return False
        except RaylogError as error:
            self.fail(error)
            return False
        return True

    def describe_unflushed(self) -> str | None:
        """Describe the records that only the WAL has. The result is empty if there are none, and None if that is
        unknown, because the leader has not recovered or has been fenced."""
        if not self._wal.can_read_back:
            return ""
        if self._parts is None or (self.closed.done() and isinstance(self.closed.exception(), FencedError)):
            return None
        return describe_unflushed(self._parts.flush.buffer, self._parts.partitions)

    @property
    def log_epoch(self) -> int:
        """The epoch at which this process has opened the leader's log, or 0 during recovery."""
        return 0 if self._parts is None else self._parts.log.epoch

    async def _close_log(self, parts: LeaderParts, wait_s: float) -> None:
        try:
            async with asyncio.timeout(wait_s):
                await parts.log.close()
        except TimeoutError:
            self._logger.warning("the leader log was closed with slot writes still in flight")

    async def _listen(self, parts: LeaderParts) -> LeaderEndpoint:
        leader_id, log_epoch = self._environment.leader_id, parts.log.epoch
        unix_path = leader_socket(self._run_dir, leader_id, log_epoch)
        port = await parts.listener.start(unix_path, self._other_nodes)
        return LeaderEndpoint(
            leader_id=leader_id,
            log_epoch=log_epoch,
            node_id=self._node_id,
            unix_path=str(unix_path),
            host="" if self._other_nodes is None else self._other_nodes.host,
            port=port,
        )

    async def _follow_assignments(
        self, parts: LeaderParts, endpoint: LeaderEndpoint, registered: asyncio.Future[None]
    ) -> None:
        version = await parts.leadership.register(endpoint)
        registered.set_result(None)
        await parts.leadership.run(endpoint, version)

    def _configure(self, broker_configs: Mapping[str, str]) -> None:
        parts = self._parts
        assert parts is not None
        try:
            parts.configure(broker_configs)
        except InvalidError as error:
            self._logger.error("cannot apply invalid broker settings", extra=fields(error=error))
        if not self._is_configured:
            self._is_configured = True
            parts.coordinators.start()  # members' sessions restart now, and need the cluster's timeouts
            for work in parts.tasks_needing_settings():
                self._tasks.begin(work)
