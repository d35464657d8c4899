"""A leader on a bucket in memory and a WAL of either kind, driven over its real listener."""

import asyncio
import random
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from prometheus_client import CollectorRegistry

from raylog.leader.leader import Leader
from raylog.leader.maintenance.compactor import Compactor
from raylog.leader.sources import OpenSource
from raylog.model.admin import Assignment
from raylog.model.ids import LeaderId
from raylog.model.limits import Limits
from raylog.model.limits.leader import LeaderLimits
from raylog.model.runtime.clock import SystemClock
from raylog.protocol.transport.node_listener import OtherNodes
from raylog.storage.checkpoint import latest_checkpoint
from raylog.storage.keys import leader_prefix
from raylog.storage.reads.read_plan import decode_read_plan
from raylog.storage.wals.wal import Wal
from raylog.storage.wals.wal_class import open_wal, parse_wal_class
from tests.unit.leader.client import SECRET, Client
from tests.unit.leader.fakes import FakeController, FakePeers, GatedStore
from tests.unit.leader.kit import NO_WAIT_S, fetch_request


@dataclass
class Cluster:
    """One leader after another on the same bucket, WAL folder and controller."""

    wal_url: str
    run_dir: Path
    store: GatedStore
    controller: FakeController
    peers: FakePeers = field(default_factory=FakePeers)
    limits: Limits = field(default_factory=lambda: Limits(leader=LeaderLimits(sequence_grace_s=0.0)))
    open_source: OpenSource | None = None
    compactor: Compactor | None = None
    leaders: list[Leader] = field(default_factory=list)
    clients: list[Client] = field(default_factory=list)
    wals: list[Wal] = field(default_factory=list)

    async def start(self, *, run_dir: str = "run", leader_limits: dict[str, Any] | None = None) -> Leader:
        """A leader of the same id, one epoch up from the last."""
        limits = self.limits
        if leader_limits:
            limits = replace(limits, leader=replace(limits.leader, **leader_limits))
        wal = open_wal(parse_wal_class("test", self.wal_url), LeaderId(1), clock=SystemClock())
        self.wals.append(wal)
        leader = Leader(
            leader_id=LeaderId(1),
            node_id="node",
            store=self.store,
            wal=wal,
            controller=self.controller,  # type: ignore[arg-type]
            peers=self.peers,
            clock=SystemClock(),
            rng=random.Random(len(self.leaders)),
            limits=limits,
            run_dir=self.run_dir / run_dir,
            registry=CollectorRegistry(),
            open_source=self.open_source,
            compactor=self.compactor,
            other_nodes=OtherNodes(host="127.0.0.1", secret=SECRET),
        )
        self.leaders.append(leader)
        async with asyncio.timeout(NO_WAIT_S):
            await leader.start()
        return leader

    async def client(self, *, tcp: bool = False) -> Client:
        client = await Client.connect(self.controller.registered[-1], tcp=tcp)
        self.clients.append(client)
        await client.ask(fetch_request({}))  # so that the leader has accepted it, too
        return client

    async def lead(self, *assignments: Assignment) -> Client:
        """A leader that serves these partitions, and a connection to it."""
        await self.controller.assign(*assignments)
        await self.start()
        return await self.client()

    async def records_of(self, client: Client, response: Any) -> bytes:
        """The batches of a fetch's only partition: those in it, or those that its read plan names."""
        partition = response.responses[0].partitions[0]
        if not client.has_plan(response):
            assert partition.preferred_read_replica == -1
            return bytes(partition.records)
        assert getattr(partition, "preferred_read_replica", -2) == -2
        plan = decode_read_plan(partition.records)
        return b"".join([await self.store.get(r.key, start=r.position, length=r.size_bytes) for r in plan])

    async def has_checkpoint(self) -> bool:
        return await latest_checkpoint(self.store, leader_prefix(LeaderId(1))) is not None

    @property
    def parts(self) -> Any:
        """Of the newest leader."""
        parts = self.leaders[-1]._parts
        assert parts is not None
        return parts

    def validate(self) -> None:
        """Every partition of the newest leader keeps its invariants."""
        for hosted in self.parts.partitions:
            hosted.core.validate()
            hosted.tail.validate()

    async def crash(self) -> None:
        """End the newest leader as kill -9 does: nothing more is flushed or answered."""
        leader = self.leaders.pop()
        leader.fail(RuntimeError("killed by the test"))
        await leader.close()

    async def stop(self) -> None:
        self.store.release()
        for client in self.clients:
            await client.close()
        for leader in self.leaders:
            await leader.close()
