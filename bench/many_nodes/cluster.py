"""Runs the production roles on the simulation's event loop, without faults."""

import asyncio
from collections import Counter
from collections.abc import Callable, Coroutine, Iterable
from dataclasses import dataclass, field, replace
from functools import partial
from random import Random
from typing import Any, Final

from bench.many_nodes import wals
from bench.many_nodes.cores import Core
from bench.many_nodes.file_server import FileServer, ServerFiles
from bench.many_nodes.meter import CountingNetwork, CountingStore, Meter, zone_of
from bench.many_nodes.setup import TOPIC, ZONES, Setup
from raylog.controller.placement.node import Node
from raylog.costs import measured
from raylog.leader.maintenance.compactor import CompactionJob, Compactor, StoreCompactor
from raylog.model.admin import Move, NewTopic
from raylog.model.config import HostPort
from raylog.model.errors import RetryError
from raylog.model.ids import LeaderId
from raylog.model.settings.listeners import Listener
from raylog.storage.keys import upload_key
from raylog.storage.slot_events import Clean, Swap
from raylog.storage.stores.memory_store import MemoryStore
from raylog.storage.upload import upload_number
from raylog.storage.wals.wal import Wal
from tests.harness.clocks import LoopClock
from tests.sim.bucket import Bucket
from tests.sim.cluster import Infrastructure, SimCluster
from tests.sim.disk import SimDisk
from tests.sim.loop import Process, SimLoop, forgotten
from tests.sim.roles import Roles
from tests.sim.run import logging_to
from tests.sim.shape import Shape
from tests.sim.trace import Trace

_CALLBACK_CPU_S: Final = 0.0002
"""Gateways report this much CPU time for each callback. At the priced load, that is about what real ones use."""
_BALANCERS: Final = {f"zone-{number}": HostPort(host=f"balancer-{number}", port=9092) for number in range(ZONES)}
_WAIT_S_MAX: Final = 120.0


@dataclass(slots=True)
class Jobs:
    """The compaction jobs that have run as tasks."""

    are_refused: bool = False
    """Whether tasks cannot start, so that a backlog builds up."""
    running: int = 0
    running_max: int = 0
    spans_s: list[tuple[float, float]] = field(default_factory=list)
    """When each finished job started and ended."""


class _BucketClock(LoopClock):
    behind_ms = 0

    def wall_ms(self) -> int:
        return super().wall_ms() - self.behind_ms


class _ZonedShape(Shape):
    def zone_of(self, node: str) -> str:
        return zone_of(node)


class Cluster(SimCluster):
    def __init__(self, setup: Setup) -> None:
        seed, trace = str(setup.seed), Trace()
        loop = SimLoop(Random(f"{seed}/loop"), trace, executor_s_max=0.0005)
        self.setup = setup
        self.rng = Random(f"{seed}/benchmark")
        self.meter = Meter(setup, LoopClock(loop).wall_ms())
        self._bucket_clock = _BucketClock(loop)
        self.objects = MemoryStore(self._bucket_clock)
        self.file_server = FileServer(setup.file_system, Random(f"{seed}/files")) if setup.file_system else None
        self.jobs = Jobs()
        self.roles_class = partial(_Roles, self)
        shape = _ZonedShape(
            gateways=setup.nodes,
            gateways_per_node=setup.gateways_per_node,
            leaders_per_class=1,
            wal_classes=(setup.wal,),
            has_nodes=True,
            has_zones=True,
            is_checked=False,
            callback_cpu_s=_CALLBACK_CPU_S,
            object_policy=setup.flush_policy,
            limits=setup.limits,
            broker_configs=setup.broker_configs,
        )
        network = CountingNetwork(loop, Random(f"{seed}/network"), trace, self.meter)
        for first, balancer in enumerate(_BALANCERS.values()):
            targets = [self.gateway_address(number) for number in range(first, setup.nodes, ZONES)]
            network.add_load_balancer((balancer.host, balancer.port), targets)
        infrastructure = Infrastructure(network=network, bucket=Bucket(loop, self.rng, trace), wal_buckets=())
        super().__init__(loop, seed, shape, trace, infrastructure)

    def nodes(self) -> list[Node]:
        setup = self.setup
        return [
            replace(node, is_head=number == 0, leaders=setup.leaders_per_node if 0 < number <= setup.leaders else 0)
            for number, node in enumerate(super().nodes())
        ]

    async def start(self) -> None:
        """Start the roles, and create the topic."""
        await super().start()
        await until(lambda: all(process.role for process in self.gateways), "The gateways did not start")
        setup = self.setup
        topic = NewTopic(name=TOPIC, partitions=setup.partitions, configs={"raylog.produce.path": setup.produce_path})
        await self.seat.call("create_topics", [topic])
        await asyncio.sleep(3)
        if setup.is_shuffled:
            await self.move(range(setup.partitions))
            await asyncio.sleep(5)

    async def move(self, partitions: Iterable[int]) -> None:
        """Start to move these partitions to random leaders."""
        leaders = sorted(self.leaders)
        moves = [Move(topic=TOPIC, partition=each, to_leader=self.rng.choice(leaders)) for each in partitions]
        await self.seat.call("move_partitions", moves)

    async def add_garbage(self) -> str:
        """Add an unreferenced upload whose grace period has ended, and return its key."""
        clock = self._bucket_clock
        clock.behind_ms = round(2000 * self.shape.limits.deletion_grace_s)
        key = upload_key(upload_number(clock.wall_ms(), self.rng))
        await self.objects.put(key, [])
        clock.behind_ms = 0
        return key

    def counts(self) -> Counter[str]:
        """Return all counts so far. Subtract two results to measure a period."""
        counts = self.meter.counts.copy()
        for process in self.everyone:
            counts[f"callbacks: {process.kind}"] += process.callbacks
        return counts

    async def finish_compaction(self) -> None:
        """Wait until every leader has checked for due jobs, and these have finished."""
        jobs = self.jobs
        await asyncio.sleep(self.shape.limits.compaction.interval_s + 1)
        await until(
            lambda: not jobs.running and all(end_s < self.loop.time() - 1 for _, end_s in jobs.spans_s),
            "Object compaction did not finish",
        )


class _Roles(Roles):
    def __init__(self, cluster: Cluster, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._cluster = cluster

    def backend(self, process: Process, bucket: Bucket) -> CountingStore:
        return CountingStore(self._cluster.objects, self._cluster.meter, process.kind, self._cluster.rng)

    def clock(self, process: Process) -> LoopClock:
        skew_ms = Random(f"{self._cluster.setup.seed}/{process.node}").randint(-1, 1)
        return LoopClock(self._cluster.loop, wall_skew_ms=skew_ms)

    def listeners(self, address: HostPort) -> tuple[Listener, ...]:
        if not self._cluster.setup.is_load_balanced:
            return ()
        sole = Listener.sole(address)
        return (replace(sole, advertised=_BALANCERS["zone-0"], is_load_balanced=True, zone_addresses=_BALANCERS),)

    def wal(self, process: Process, leader_id: LeaderId, wal_class: str, disk: SimDisk) -> Wal:
        setup, meter, clock, rng = self._cluster.setup, self._cluster.meter, self.clock(process), self.rng(process)
        if wal_class == "file":
            server = self._cluster.file_server
            volume = (
                wals.SharedVolume(meter, clock, rng, server, process.node) if server else wals.Volume(meter, clock, rng)
            )
            return wals.on_volume(setup, leader_id, volume, loop=self._cluster.loop, clock=clock, rng=rng)
        if wal_class == "zones":
            return wals.in_zones(setup, leader_id, node=process.node, meter=meter, clock=clock, rng=rng)
        return super().wal(process, leader_id, wal_class, disk)

    def relay_files(self, process: Process) -> ServerFiles | None:
        cluster, loop, meter = self._cluster, self._cluster.loop, self._cluster.meter
        if cluster.file_server is None:
            return None
        return ServerFiles(cluster.setup, cluster.file_server, loop, meter, Core(loop, meter, process))

    def compactor(self, process: Process) -> Compactor:
        return _TaskCompactor(self._cluster, self, process.node)


@dataclass(frozen=True, slots=True)
class _TaskCompactor:
    """Runs each job in its own process, like a Ray task. A job also takes the CPU time that real ones need."""

    cluster: Cluster
    roles: Roles
    node: str

    async def compact(self, job: CompactionJob) -> Swap | Clean:
        cluster, jobs, loop = self.cluster, self.cluster.jobs, self.cluster.loop
        if jobs.are_refused:
            raise RetryError("No task can start.")
        process, began_s = Process(loop, f"compaction.{job.number}", self.node), loop.time()
        size_bytes = job.plan.size_bytes * cluster.setup.scale
        jobs.running += 1
        jobs.running_max = max(jobs.running_max, jobs.running)
        try:
            store = self.roles.store(process, is_task=True)
            event = await process.run(StoreCompactor(store, cluster.shape.limits).compact(job))
            await asyncio.sleep(measured.MEDIAN.compaction_gb_s * size_bytes / 1e9)
        finally:
            jobs.running -= 1
        jobs.spans_s.append((began_s, loop.time()))
        cluster.meter.counts["bytes compacted"] += size_bytes
        return event


async def until(holds: Callable[[], bool], failure: str) -> None:
    for _ in range(round(10 * _WAIT_S_MAX)):
        if holds():
            return
        await asyncio.sleep(0.1)
    raise AssertionError(f"{failure} within {_WAIT_S_MAX:.0f} s of virtual time.")


def simulate[T](setup: Setup, scenario: Callable[[Cluster], Coroutine[Any, Any, T]]) -> T:
    """Start a cluster, and return the scenario's result. Raises AssertionError if a role or a client has failed."""
    with forgotten(), wals.scaled_constants(setup.scale):
        return _run(Cluster(setup), scenario)


def _run[T](cluster: Cluster, scenario: Callable[[Cluster], Coroutine[Any, Any, T]]) -> T:
    with logging_to(cluster.trace):
        try:
            cluster.loop.run_until_complete(cluster.start())
            return cluster.loop.run_until_complete(scenario(cluster))
        finally:
            cluster.loop.end()
            errors = [*cluster.loop.errors, *cluster.failures, *cluster.trace.errors]
            assert not errors, "\n".join(errors[:5])
