"""Runs a cluster's production roles in virtual time, as processes that can be killed, paused and restarted.

This module stands in for Ray: it starts the processes that the controller requests, and restarts those that exit.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Any

from raylog.branches.restore import find_topic
from raylog.controller.controller import Controller
from raylog.controller.placement.node import Node
from raylog.controller.ports import LeaderSite, PastTopic
from raylog.controller.rounds import collect_in_rounds
from raylog.deletion.collector import collectable
from raylog.gateway.gateway import Gateway
from raylog.leader.leader import Leader
from raylog.model.errors import FencedError, RetryError
from raylog.model.ids import LeaderId, TopicId
from raylog.model.runtime.logs import role_logger
from raylog.partition.partition import Partition
from raylog.storage.stores.retrying_store import RetryingStore
from raylog.storage.stores.silence import is_responsive
from tests.sim.bucket import Bucket
from tests.sim.control import ControllerSeat
from tests.sim.disk import LostMounts, SimDisk
from tests.sim.garbage import GarbageTasks
from tests.sim.keeper import SimKeeper
from tests.sim.loop import Handle, Process, SimLoop, this_process
from tests.sim.memory import MemoryCheck
from tests.sim.network import SimNetwork
from tests.sim.relay.file_system import SimFileSystem
from tests.sim.request_faults import RequestFaults
from tests.sim.roles import Roles, Settings
from tests.sim.shape import Shape
from tests.sim.trace import Trace
from tests.sim.work_lists import overlooked_work

_CLOSE_S = 0.25
"""How long a role may take to shut down before it is killed."""
_LOOK_AT_NODES_S = 1.0
_MEMORY_CHECK_S = 0.5
_WORK_CHECK_S = 0.7
_BUCKET_S_MAX = 3.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Infrastructure:
    """The infrastructure of a cluster. It outlives the cluster, and other clusters may use it too."""

    network: SimNetwork
    bucket: Bucket
    wal_buckets: Sequence[Bucket]
    """The buckets of the WAL class 'zones'."""
    disks: dict[LeaderId, SimDisk] = field(default_factory=dict)
    """The folders of the WAL class 'file'."""

    @classmethod
    def new(cls, loop: SimLoop, seed: str, shape: Shape, trace: Trace) -> Infrastructure:
        return cls(
            network=SimNetwork(loop, Random(f"{seed}/network"), trace),
            bucket=Bucket(loop, Random(f"{seed}/bucket"), trace, shape.disk_bytes),
            wal_buckets=[Bucket(loop, Random(f"{seed}/bucket {zone}"), trace) for zone in "abc"],
        )


class SimCluster:
    """A simulated cluster. After ``start``, clients can connect to ``gateway_address``."""

    roles_class: Callable[..., Roles] = Roles
    keeper_class: type[SimKeeper] = SimKeeper

    def __init__(
        self,
        loop: SimLoop,
        seed: str,
        shape: Shape,
        trace: Trace,
        infrastructure: Infrastructure | None = None,
        settings: Settings | None = None,
    ) -> None:
        infrastructure = infrastructure or Infrastructure.new(loop, seed, shape, trace)
        self.loop = loop
        self.shape = shape
        self.trace = trace
        self._seed = seed
        self._rng = Random(f"{seed}/cluster")
        self.network = infrastructure.network
        self.bucket = infrastructure.bucket
        self.wal_buckets = infrastructure.wal_buckets
        self.faults = RequestFaults(loop.time, Random(f"{seed}/request faults"), trace)
        self.disks = infrastructure.disks
        self.lost_mounts = LostMounts(loop)
        self.file_system = SimFileSystem(loop, Random(f"{seed}/file system"), trace, self.disks)
        self.leaders: dict[LeaderId, Process] = {}
        """Each leader's newest process."""
        self.gateways: list[Process] = []
        """The first gateway of each node, then the second of each, and so on."""
        self.everyone: list[Process] = []
        self.failures: list[str] = []
        """Roles that exited with an unexpected error, or exceeded their memory limits."""
        self.seat = self._new_seat(Random(f"{seed}/control"))
        self.stops_busy_leaders = False
        """Whether a leader that is asked to stop cannot refuse."""
        self._sites: dict[LeaderId, LeaderSite] = {}
        self._incarnations: Counter[LeaderId] = Counter()
        """How often the controller has replaced each leader. ``usurp`` does not count, as if Ray could not tell."""
        self._cleared: set[str] = set()
        """Nodes that have no gateway because they are draining."""
        self._starts = dict.fromkeys(shape.nodes if shape.has_nodes else (), 1)
        """The incarnation number of each node that is considered alive."""
        self._last_starts: dict[str, int] = {}
        """The last incarnation number of each node that is considered dead."""
        self._pause_ends: dict[Process, Handle] = {}
        self._off: set[str] = set()
        """Nodes without power. Some may still be considered alive."""
        self._started = 0
        self.keeper = self.keeper_class(self, Random(f"{seed}/keeper"))
        self._roles = self._new_roles(settings or Settings())
        self._garbage = GarbageTasks(
            start=self._start_task,
            roles=self._roles,
            limits=shape.limits,
            loop=loop,
            trace=trace,
            failures=self.failures,
        )

    def _new_seat(self, rng: Random) -> ControllerSeat:
        return ControllerSeat(self.loop, rng, self.trace, self.failures, is_checked=self.shape.is_checked)

    def _new_roles(self, settings: Settings) -> Roles:
        return self.roles_class(
            self.loop,
            self._seed,
            self.shape,
            network=self.network,
            bucket=self.bucket,
            wal_buckets=self.wal_buckets,
            file_system=self.file_system,
            seat=self.seat,
            settings=settings,
        )

    async def start(self) -> None:
        self._start_controller()
        for position in range(self.shape.gateways * self.shape.gateways_per_node):
            self.gateways.append(self._start_gateway(position))
        if self.shape.is_checked:
            self._check_memory(MemoryCheck(self.shape, self.network))
            self._check_work_lists()

    def gateways_of(self, node: str) -> list[Process]:
        """Return the newest process of each gateway of a node, by index."""
        return [process for process in self.gateways if process.node == node]

    async def collect_garbage(self) -> None:
        """Run an additional round of garbage collection. Raises RetryError if it gives up."""
        await self.controller.role.collect_garbage(self._garbage.collect)

    def replaced_leaders(self) -> list[Process]:
        """Return the leader processes that run beside a successor, or that are starting although they were removed.

        Stopping a leader ends only its newest process here, as if Ray could not reach the others.
        """
        alive = [process for process in self.everyone if not process.is_dead and self._leader_id(process) >= 0]
        older = [process for process in alive if process not in self.leaders.values()]
        return [process for process in older if self._leader_id(process) in self.leaders or process.role is None]

    def gateway_address(self, index: int) -> tuple[str, int]:
        return (f"gateway-{index}", 9092)

    @property
    def controller(self) -> Process | None:
        return self.seat.process

    def validate(self) -> list[str]:
        """Check the invariants of the running leaders' partitions, at the end of the run."""
        found = []
        for process in self.leaders.values():
            parts = process.role._parts if isinstance(process.role, Leader) else None
            for hosted in parts.partitions if parts is not None else ():
                try:
                    _validate(hosted.core)
                except AssertionError as error:
                    found.append(
                        f"{process.name} has a broken {hosted.topic_name}-{hosted.partition.partition}: {error!r}"
                    )
        return found

    def _check_memory(self, check: MemoryCheck) -> None:
        """Repeats until it finds a process over its limits."""
        for process in (*self.gateways, *self.leaders.values()):
            if not process.is_dead and (excess := check.excess(process, len(self._sites))):
                self.trace.event("odd", excess)
                self.failures.append(excess)
                return
        self.loop.later(_MEMORY_CHECK_S, self._check_memory, check)

    def _check_work_lists(self) -> None:
        """Repeats until a leader's periodic work has overlooked a partition."""
        running = [process for process in self.leaders.values() if not process.is_dead]
        if found := [f"{each} in {process.name}" for process in running for each in overlooked_work(process.role)]:
            self.trace.event("odd", found[0])
            self.failures += found
        else:
            self.loop.later(_WORK_CHECK_S, self._check_work_lists)

    # Fault injection

    def kill(self, process: Process, *, power_lost: bool = False, restart_s: float = 0.3) -> None:
        """Kill a process, as ``kill -9`` or a machine failure would. It restarts later, unless it has been replaced."""
        if process.is_dead:
            return
        self.trace.event("kill", f"{process.name}{' with its machine' if power_lost else ''}")
        self._end(process, power_lost=power_lost)
        self.loop.later(restart_s, self._restart, process)

    def pause(self, process: Process, seconds: float) -> None:
        if process.is_dead or process.is_paused:
            return
        self.trace.event("pause", f"{process.name} for {seconds:.3f} s")
        process.pause()
        self._pause_ends[process] = self.loop.later(seconds, self._resume, process)

    def cut_power(self, node: str, *, seen_s: float) -> None:
        """Kill all processes of a node. After ``seen_s``, the node is considered dead and its roles start elsewhere."""
        self.trace.event("power-cut", node)
        self._off.add(node)
        ended = [process for process in self.everyone if process.node == node and not process.is_dead]
        for process in ended:
            self._end(process, power_lost=True)

        def see() -> None:
            self._last_starts[node] = self._starts.pop(node)
            for process in ended:
                self._restart(process)

        self.loop.later(seen_s, see)

    def restore_power(self, node: str) -> None:
        """Restart a node that is considered dead."""
        self._off.discard(node)
        self._starts[node] = self._last_starts.pop(node) + 1
        for process in self.gateways_of(node):
            self._restart(process)

    def lose_mount(self, node: str) -> None:
        """Make every call of this node to the file WAL hang, until ``restore_mount``."""
        self.trace.event("mount-lost", node)
        self.lost_mounts.lose(node)

    def restore_mount(self, node: str) -> None:
        self.trace.event("mount-restored", node)
        self.lost_mounts.restore(node)

    def usurp(self, leader_id: LeaderId) -> None:
        """Start a successor while the leader is still running."""
        self._start_leader(leader_id)

    def usurp_controller(self) -> None:
        self._start_controller()

    def restart_gracefully(self, process: Process) -> None:
        if process.is_dead or process.is_paused or process.role is None:
            return
        self.trace.event("close", process.name)
        process.run(process.role.close())

    def heal(self) -> None:
        """End the faults, so that all processes run again."""
        for process in self.everyone:
            if process.is_paused:
                self._resume(process)

    # The controller's launcher

    async def ensure_leader(self, leader_id: LeaderId, site: LeaderSite) -> None:
        await asyncio.sleep(self._rng.uniform(0, 0.05))
        if leader_id not in self.leaders:
            self._sites[leader_id] = site
            self.loop.later(0.0, self._start_leader, leader_id)

    async def replace_leader(self, leader_id: LeaderId, site: LeaderSite) -> None:
        await asyncio.sleep(self._rng.uniform(0, 0.05))
        if self._rng.random() < 0.1 or not self.keeper.reaches_ray():
            raise RetryError("The launcher is away.")
        self.keeper.note_restart(f"leader-{leader_id}")
        if site.node != self._sites[leader_id].node:
            self.trace.event("elsewhere", f"leader {leader_id} on {site.node}")
        self._sites[leader_id] = site
        self.loop.later(0.0, self._start_successor, leader_id)

    async def is_starting(self, leader_id: LeaderId, away: frozenset[str]) -> bool:
        await asyncio.sleep(self._rng.uniform(0, 0.05))
        process = self.leaders.get(leader_id)
        if process is None or not process.is_dead:
            return False
        return process.node not in self._off & self._starts.keys()  # such a node's failure is still undetected

    async def answers(self, node: str) -> bool:
        asking = this_process()
        assert asking is not None, "a controller asks"
        await asyncio.sleep(self._rng.uniform(0, 0.05))
        return node not in self._off and not self.network.is_silent(asking.node, node)

    async def reaches_bucket(self, node: str) -> bool:
        gateway = self.gateways_of(node)[0]
        await asyncio.sleep(self._rng.uniform(0, 0.05))
        if gateway.is_dead:
            return True
        done, _ = await asyncio.wait((gateway.run(is_responsive(self._roles.store(gateway))),), timeout=_BUCKET_S_MAX)
        return not done or done.pop().result()

    async def reaches_wal(self, node: str, wal_class: str, leader_id: LeaderId | None) -> bool | None:
        gateway, disk = self.gateways_of(node)[0], self.disks.get(leader_id) or next(iter(self.disks.values()))
        if gateway.is_dead or gateway.is_paused:
            return None
        return await disk.probe(gateway) and (leader_id is None or gateway.context().run(disk.exists))

    async def ensure_gateways(self, node: str) -> None:
        await asyncio.sleep(self._rng.uniform(0, 0.05))
        if node in self._cleared:
            self._cleared.discard(node)
            for process in self.gateways_of(node):
                self._replace_gateway(process)

    async def clear(self, node: str, leaders: Sequence[LeaderId]) -> None:
        await asyncio.sleep(self._rng.uniform(0, 0.05))
        self.trace.event("clear", node)
        self._cleared.add(node)
        await self._close(*self.gateways_of(node), *self._take_off(leaders))

    async def end_leader(self, leader_id: LeaderId) -> None:
        await asyncio.sleep(self._rng.uniform(0, 0.05))
        if self._rng.random() < 0.1:
            raise RetryError("The launcher is away.")
        self.trace.event("rest", f"leader-{leader_id}")
        await self._close(*self._take_off([leader_id]))

    async def end_idle_leader(self, leader_id: LeaderId, version: int) -> bool:
        if self.stops_busy_leaders:
            await self.end_leader(leader_id)
            return True
        await asyncio.sleep(self._rng.uniform(0, 0.05))
        process, asking, fate = self.leaders.get(leader_id), this_process(), self._rng.random()
        if fate < 0.05:
            raise RetryError("The launcher is away.")
        if process is None or process.is_dead or process.is_paused or process.role is None:
            return False
        if not process.context().run(process.role.close_if_idle, version):
            return False
        self.seat.assignments.stopping(process, asking and asking.role, leader_id, version)
        if fate < 0.1:
            return False  # the response is lost
        self.trace.event("rest", f"leader-{leader_id}")
        await self._close(*self._take_off([leader_id]))
        return True

    def _take_off(self, leaders: Sequence[LeaderId]) -> list[Process]:
        """Remove these leaders so that they are not restarted, and return their processes."""
        return [self.leaders.pop(leader_id) for leader_id in leaders if leader_id in self.leaders]

    async def _close(self, *processes: Process) -> None:
        for process in processes:
            self.restart_gracefully(process)
            self.loop.later(_CLOSE_S, self._end, process)
        await asyncio.sleep(_CLOSE_S)

    async def find_topic(self, name: str, at_ms: int, topic_id: TopicId) -> PastTopic:
        """Find a topic's past state, within the controller's process."""
        roles, process = self._roles, this_process()
        assert process is not None
        tools: dict[str, Any] = {"clock": roles.clock(process), "rng": self._rng, "limits": self.shape.limits}
        return await find_topic(roles.store(process), name, at_ms, topic_id, **tools)

    def nodes(self) -> list[Node]:
        """Return the nodes that are considered alive, or None if the run does not report nodes."""
        shape = self.shape

        def mounts(node: str) -> dict[str, str]:
            return {wal: node if wal == "file" and shape.has_local_volumes else "" for wal in shape.wal_classes}

        return [
            Node(name=name, start_id=f"{name}.{start}", mounts=mounts(name), zone=self.shape.zone_of(name))
            for name, start in self._starts.items()
        ]

    # Starting

    def _start_controller(self) -> None:
        process = self._new_process("controller", self._powered("node-0"))
        self.seat.process = process
        self._run(process, self._controller_life(process))

    async def _controller_life(self, process: Process) -> None:
        controller = self._roles.controller(process, self)
        self.keeper.stores[process] = controller._context.store
        try:
            await self.keeper.delay_start(process)
            await controller.start()
            process.role = controller
            await self._collecting(process, controller)
        finally:
            process.role = None
            await controller.close()

    async def _collecting(self, process: Process, controller: Controller) -> None:
        """Collect garbage until the controller exits, as the controller's actor does."""
        rounds = asyncio.ensure_future(
            collect_in_rounds(
                partial(controller.collect_garbage, self._garbage.collect),
                clock=self._roles.clock(process),
                interval_s=self.shape.limits.garbage.interval_s,
                log=role_logger("controller"),
                floors=partial(
                    collectable,
                    self._roles.store(process),
                    limits=self.shape.limits,
                ),
                look_s=None if self.shape.disk_bytes is None else self.shape.limits.garbage.soon_s,
                after_round=controller.follow_erasure,
            )
        )
        following = asyncio.ensure_future(self._follow_nodes(controller))
        try:
            await asyncio.wait((controller.closed, rounds), return_when=asyncio.FIRST_COMPLETED)
            await (rounds if rounds.done() else controller.closed)
        finally:
            rounds.cancel()
            following.cancel()

    async def _follow_nodes(self, controller: Controller) -> None:
        seen = None
        while self.shape.has_nodes:
            if seen != (nodes := self.nodes()):
                await controller.see_nodes(nodes)
                seen = nodes
            await asyncio.sleep(_LOOK_AT_NODES_S)

    def _start_task(self, role: str, life: Callable[[Process], Any]) -> Process:
        """Start a task on any node. It needs no restart if it is killed."""
        process = self._new_process(role, self._powered(f"node-{self._rng.randrange(self.shape.gateways)}"))
        self._run(process, life(process))
        return process

    def _replace_gateway(self, process: Process) -> None:
        position = self.gateways.index(process)
        self.gateways[position] = self._start_gateway(position)

    def _start_gateway(self, position: int) -> Process:
        index, number = divmod(position, self.shape.gateways)
        process = self._new_process(f"gateway-{number}-{index}" if index else f"gateway-{number}", f"node-{number}")
        keeper = self.keeper if self.shape.watches_roles and position == 0 else None
        make = partial(self._roles.gateway, process, *self.gateway_address(number), index=index, keeper=keeper)
        self._run(process, self._life(process, make))
        return process

    def _start_successor(self, leader_id: LeaderId) -> None:
        self._incarnations[leader_id] += 1
        self._start_leader(leader_id)

    def _start_leader(self, leader_id: LeaderId) -> None:
        site = self._sites[leader_id]
        node = self._powered(site.node or f"node-{leader_id % self.shape.gateways}")
        process = self._new_process(f"leader-{leader_id}", node)
        self.leaders[leader_id] = process
        incarnation = self._incarnations[leader_id]

        async def is_replaced() -> bool:
            return self.keeper.reaches_ray() and self._incarnations[leader_id] > incarnation

        self._run_leader(process, self._roles, site.wal_class, is_replaced)

    def _run_leader(
        self, process: Process, roles: Roles, wal_class: str, is_replaced: Callable[[], Awaitable[bool]]
    ) -> None:
        leader_id = self._leader_id(process)
        if leader_id not in self.disks:
            rng = Random(f"{self._seed}/disk/{leader_id}")
            self.disks[leader_id] = SimDisk(self.loop, rng, self.trace, is_shared=self.shape.is_wal_shared)
            self.disks[leader_id].latency_s = self.shape.wal_latency_s
            self.disks[leader_id].is_remote = self.shape.is_wal_remote
        self.disks[leader_id].lost_mounts = self.lost_mounts
        make = partial(roles.leader, process, leader_id, wal_class, self.disks[leader_id], is_replaced)
        self._run(process, self._life(process, make))

    def _powered(self, node: str) -> str:
        """Return this node, or another one if it has no power."""
        return next(name for name in (node, *self.shape.nodes) if name not in self._off)

    async def _life(self, process: Process, make: Callable[[RetryingStore], Gateway | Leader]) -> None:
        store = self._roles.store(process)
        role = process.created_role = make(store)
        self.keeper.stores[process] = store
        silence = asyncio.ensure_future(self._roles.report_silence(process, store))
        try:
            await self.keeper.delay_start(process)
            await role.start()
            process.role = role
            await asyncio.shield(role.closed)
        finally:
            silence.cancel()
            await role.close()

    # Supervising

    def _new_process(self, role: str, node: str) -> Process:
        self._started += 1
        process = Process(self.loop, f"{role}.{self._started}", node)
        process.faults = self.faults if self.shape.is_checked else None
        self.everyone.append(process)
        self.trace.event("start", process.name)
        return process

    def _run(self, process: Process, life: Any) -> None:
        process.main = process.run(life)
        process.main.add_done_callback(partial(self._ended, process), context=self.loop.world())

    def _end(self, process: Process, *, power_lost: bool = False) -> None:
        if process.is_dead:
            return
        disk = self.disks.get(self._leader_id(process))
        process.kill()
        if disk is not None:
            disk.cut_off(process, power_lost=power_lost)
        self.network.drop(process)
        self.seat.vacate(process)

    def _ended(self, process: Process, main: asyncio.Task[None]) -> None:
        if process.is_dead or main.cancelled():
            return
        error = main.exception()
        self.trace.event("ended", f"{process.name} {error!r}")
        if error is not None and not isinstance(error, FencedError):
            self.failures.append(f"{process.name} ended with {error!r}")
        process.kill()
        self.network.drop(process)
        self.seat.vacate(process)
        self.loop.later(0.2, self._restart, process)

    def _restart(self, process: Process) -> None:
        """Restart a process, unless it has been replaced."""
        if process is self.seat.process:
            self._start_controller()
        elif process in self.gateways and process.node not in self._cleared | self._off:
            self._replace_gateway(process)
        elif self.leaders.get(self._leader_id(process)) is process:
            self._start_leader(self._leader_id(process))

    def _resume(self, process: Process) -> None:
        if (timer := self._pause_ends.pop(process, None)) is not None:
            timer.cancel()  # after ``heal``, it would end a later pause
        if process.is_paused:
            self.trace.event("resume", process.name)
            process.resume()

    @staticmethod
    def _leader_id(process: Process) -> LeaderId:
        role, _, _ = process.name.partition(".")
        return LeaderId(int(role.removeprefix("leader-"))) if role.startswith("leader-") else LeaderId(-1)


def _validate(core: Partition) -> None:
    core.validate()
    # Only log compaction can leave rows below the log start offset, and simulated topics keep their cleanup policy.
    assert core.config.compacted or not core.index.row_of(core.log_start_offset), "deleted records are still indexed"
    sealed = core.index.sealed
    assert sealed is None or sealed.last_offset >= core.log_start_offset, "deleted records are still indexed in pages"
