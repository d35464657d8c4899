"""Builds and runs a leader for a Ray actor, which is either the leader's own or a reserve."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final

from raylog.actors.compaction import RayCompactor
from raylog.actors.controller_client import RayControllerClient
from raylog.actors.process.large_heap import keep_collections_short, recovering
from raylog.actors.release import FlushReports
from raylog.actors.role import RoleSetup
from raylog.gateway.leaders.leaders import LeaderSockets
from raylog.gateway.leaders.peers import LeaderPeers
from raylog.leader.leader import FLUSH_ON_CLOSE_S_MAX, Leader
from raylog.model.errors import FencedError
from raylog.model.ids import LeaderId
from raylog.model.runtime.tasks import start_background
from raylog.model.settings.listener_settings import node_security
from raylog.storage.stores.silence import report_silence
from raylog.storage.wals.wal_class import open_wal, parse_wal_class

if TYPE_CHECKING:
    from raylog.protocol.handshake import ClusterSecret
    from raylog.protocol.transport.node_listener import OtherNodes
    from raylog.storage.stores.branch_store import BranchStore

_WAITING_S: Final = 1.0
"""A leader whose bucket or WAL has been silent for this long may miss its heartbeats, because it cannot flush."""
_RECOVERY_S_MAX: Final = 5.0
"""How long a stop waits for a leader's recovery, without which it cannot flush."""
_POLL_S: Final = 0.05
_REPORT_S_MAX: Final = FLUSH_ON_CLOSE_S_MAX + 3.0
"""When a closing leader reports at the latest. Its caller waits a little longer (``launcher.close_roles``)."""


async def _nothing() -> None:
    pass


async def _never() -> bool:
    return False


class LeaderLife:
    """Must be created on the event loop that will run it."""

    def __init__(
        self,
        setup: RoleSetup,
        leader_id: LeaderId,
        wal_class: str,
        store: "BranchStore",
        controller: RayControllerClient,
        secret: "ClusterSecret | None",
        listener: "OtherNodes | None",
        is_replaced: Callable[[], Awaitable[bool]] = _never,
    ) -> None:
        """``listener`` accepts connections from other nodes. It and ``secret`` are None in a single-node cluster."""
        self._setup = setup
        self._leader_id = leader_id
        self._store = store
        self._controller = controller
        self._has_started = False
        security = node_security(setup.config)
        self.leader = Leader(
            leader_id=leader_id,
            node_id=setup.node_id,
            store=store,
            wal=open_wal(
                parse_wal_class(wal_class, setup.config.wal[wal_class]),
                leader_id,
                clock=setup.clock,
                rng=setup.rng,
                store_url=setup.config.store,
            ),
            controller=controller,
            peers=LeaderPeers(
                controller=controller,
                connect=LeaderSockets(setup.node_id, secret, is_encrypted=bool(security.certificate)),
                clock=setup.clock,
                rng=setup.rng,
                limits=setup.limits.gateway,
                log=setup.log,
            ),
            clock=setup.clock,
            rng=setup.rng,
            limits=setup.limits,
            run_dir=setup.sockets_dir,
            registry=setup.registry,
            other_nodes=listener,
            compactor=RayCompactor(setup.config, leader_id),
            open_primary=setup.open_primary,
            relay_files=setup.relay_files(),
            is_replaced=is_replaced,
        )

    async def run(
        self, before_start: Callable[[], Awaitable[None]] = _nothing, on_start: Callable[[], None] = lambda: None
    ) -> None:
        """Recover and serve until the leader is closed. Raises the error that has stopped it, such as FencedError."""
        setup, leader = self._setup, self.leader
        silence = report_silence(
            self._store.own, self._controller, setup.node_id, setup.clock, leader.wal_health.report
        )
        tasks = [start_background(silence)]
        try:
            await before_start()
            with recovering(leader.partition_count):
                await leader.start()
            self._has_started = True
            on_start()
            tasks.append(start_background(keep_collections_short(leader.partition_count, setup.clock)))
            await asyncio.shield(leader.closed)
        finally:
            for task in tasks:
                task.cancel()

    def is_waiting(self) -> bool:
        """Return whether the leader has a reason to send no heartbeats."""
        return not self._has_started or max(self._store.own.silent_s, self.leader.wal_health.stalled_s) > _WAITING_S

    async def close(self) -> FlushReports:
        """Stop serving, flush to the bucket, and close the WAL. Report the outcome in time even if a step hangs."""
        leader, clock = self.leader, self._setup.clock
        began_s = clock.monotonic()
        while leader.describe_unflushed() is None and clock.monotonic() - began_s < _RECOVERY_S_MAX:
            await clock.sleep(_POLL_S)
        await asyncio.wait([start_background(leader.close())], timeout=began_s + _REPORT_S_MAX - clock.monotonic())
        unflushed = leader.describe_unflushed()
        return {} if unflushed is None else {int(self._leader_id): (int(leader.log_epoch), unflushed)}

    async def abort(self) -> None:
        """Stop at once, and release the leader's resources, in a process that continues without it."""
        self.leader.fail(FencedError("This guest leader has ended."))
        await self.leader.close()
