"""The faults that stay in place, each with the time in which the cluster must work around it.

To add one, name it in ``LastingFault``, and give it a method here. The faults of whole nodes spare the head, unless
the cluster has a standby controller.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from random import Random
from typing import Final

from raylog.controller.nodes.bucket_witness import SKEW_S
from raylog.controller.standby.takeover import SILENCE_S
from raylog.controller.standby_posts import ZONES_MIN
from raylog.gateway.redirects.order import CATCH_UP_S, HEAD_START_S
from raylog.model.admin import Move
from raylog.model.errors import RetryError
from raylog.model.ids import LeaderId
from tests.sim.availability.kinds import LastingFault
from tests.sim.cluster import SimCluster
from tests.sim.head.faults import cut, head_zone, power_off, zone_of
from tests.sim.kafka import Part
from tests.sim.loop import Process

FOR_EVER_S: Final = 1e6
_CHECKS_PART: Final = 0.4
"""A watch acts up to two checks after a timeout, and makes five in each."""
_SECOND_TIMEOUT: Final = 3
"""A role that has started without a heartbeat gets this many timeouts."""
_NODE_PROBES_S: Final = 2.0
_BUCKET_PROBES_S: Final = 8.0
"""Three seconds of silence, the report, and a round each of the bucket's and the node's probes."""
_WITNESS_S: Final = 4.0
"""From a heartbeat that is due until the controller has found no beacon."""
_RAY_DECLARES_DEAD_S: Final = 180.0
_WAL_PROBES_S: Final = 6.0
"""Two seconds of silence, seen twice, and the probes from the node and from others."""
_STALLED_TIMEOUTS: Final = 3
"""A leader that still sends heartbeats stays on a node without its WAL for this many timeouts."""
_START_S: Final = 3.0
"""A new process recovers, registers, and appears in all routing tables."""
_CRASH_S: Final = 1.0
TAKEOVER_S: Final = SILENCE_S + 4.0
"""The witnesses' first and last probes, the standby's probes of the nodes, and the replay of the metadata log."""
BUCKET_TAKEOVER_S: Final = _BUCKET_PROBES_S + SKEW_S + 4.0
"""From the loss of the head's route to the bucket until the standby serves."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Expectation:
    recovery_s: float
    """How long the cluster may take to work around the fault. Clients need their own timeouts on top."""
    offline: LeaderId | None = None
    """A leader that can start nowhere. Only the partitions that it has when the fault begins may wait."""
    restarted: Process | None = None
    """A hung process that its watch must have ended after ``recovery_s``."""
    has_controller: bool = True
    """Whether the controller responds after ``recovery_s``."""


class Faults:
    """``leaders`` has the leader of each partition that the clients use."""

    def __init__(self, cluster: SimCluster, leaders: Mapping[Part, LeaderId], rng: Random) -> None:
        self._cluster = cluster
        self._shape = cluster.shape
        self._leaders = leaders
        self._rng = rng
        self._head = cluster.controller.node
        self._silence_s = cluster.shape.limits.controller.leader_silence_s_max
        self._restart_s = (1 + _CHECKS_PART) * self._silence_s + _START_S

    def inject(self, fault: LastingFault) -> Expectation:
        inject: Callable[[], Expectation] = getattr(self, f"_{fault.name.lower()}")
        return inject()

    # Roles

    def _hung_gateway(self) -> Expectation:
        return Expectation(recovery_s=self._restart_s, restarted=self._hang(self._rng.choice(self._cluster.gateways)))

    def _hung_gateway_without_ray(self) -> Expectation:
        self._cluster.keeper.has_ray = False
        self._hang(self._rng.choice(self._cluster.gateways))
        return Expectation(recovery_s=self._restart_s)

    def _hung_leader(self) -> Expectation:
        self._hang(self._cluster.leaders[self._leader()])
        return Expectation(recovery_s=self._restart_s)

    def _hung_leader_without_ray(self) -> Expectation:
        self._cluster.keeper.has_ray = False
        self._hang(self._cluster.leaders[leader_id := self._leader()])
        return Expectation(recovery_s=0.0, offline=leader_id)

    def _hung_controller(self) -> Expectation:
        return Expectation(recovery_s=self._restart_s, restarted=self._hang(self._cluster.controller))

    def _hung_controller_without_ray(self) -> Expectation:
        """Only a partition whose broker has just changed waits (invariant 11)."""
        self._cluster.keeper.has_ray = False
        self._hang(self._cluster.controller)
        return Expectation(recovery_s=CATCH_UP_S + HEAD_START_S, has_controller=False)

    def _unstartable_gateway(self) -> Expectation:
        node = self._rng.choice(self._shape.nodes)
        self._fail_starts(lambda process: process.kind == "gateway" and process.node == node)
        gateways = self._cluster.gateways_of(node)
        for process in self._rng.choice((gateways, self._rng.sample(gateways, 1))):
            self._cluster.kill(process)
        return Expectation(recovery_s=self._restart_s)

    def _unstartable_leader(self) -> Expectation:
        victim = self._cluster.leaders[self._leader()]
        self._fail_starts(lambda process: process.kind == "leader" and process.node == victim.node)
        self._cluster.kill(victim)
        return Expectation(recovery_s=self._restart_s + (_SECOND_TIMEOUT + _CHECKS_PART) * self._silence_s)

    def _dead_target(self) -> Expectation:
        """A leader can start nowhere, and a drain, an operator or the balancer then wants to give it partitions."""
        cluster, rng, leader_id = self._cluster, self._rng, self._leader()
        victim = cluster.leaders[leader_id]
        self._fail_starts(lambda process: process.name.startswith(f"leader-{leader_id}."))
        cluster.kill(victim)
        state = cluster.controller.role._parts.metadata.planned
        wal = state.leaders[leader_id].wal_class
        peers = {part: id_ for part, id_ in self._leaders.items() if state.leaders[id_].wal_class == wal}
        moves = [Move(topic=part.topic, partition=part.index, to_leader=leader_id) for part in peers]
        nodes = sorted({cluster.leaders[id_].node for id_ in peers.values()} - {victim.node})
        after_s = rng.choice((0.1, rng.uniform(0, 3 * self._silence_s)))
        order = ("drain_node", rng.choice(nodes)) if nodes and rng.random() < 0.6 else ("move_partitions", moves)
        Process(cluster.loop, "operator", "clients").run(self._order(after_s, *order))
        return Expectation(recovery_s=after_s + _START_S, offline=leader_id)

    # Nodes

    def _lost_node(self) -> Expectation:
        if (node := self._victim()) != self._head:
            return self._cut_power([node])
        power_off(self._cluster, [node], FOR_EVER_S, seen_s=1.0)
        return Expectation(recovery_s=TAKEOVER_S + _START_S)

    def _lost_zone(self) -> Expectation:
        others = [node for node in self._shape.nodes if node not in zone_of(self._cluster, self._head)]
        return self._cut_power(zone_of(self._cluster, self._rng.choice(others)))

    def _lost_head_zone(self) -> Expectation:
        power_off(self._cluster, head_zone(self._cluster), FOR_EVER_S, seen_s=1.0)
        return Expectation(recovery_s=TAKEOVER_S + _START_S)

    def _cut_head_zone(self) -> Expectation:
        """The zone still reaches the bucket and the file WAL."""
        cut(self._cluster, head_zone(self._cluster), FOR_EVER_S)
        return Expectation(recovery_s=TAKEOVER_S + _START_S)

    def _lost_mount(self) -> Expectation:
        """The node's leaders may also exit, and must then recover their WALs on another node."""
        cluster, state = self._cluster, self._cluster.controller.role._parts.metadata.planned
        users = [cluster.leaders[id_] for id_ in self._leaders.values() if state.leaders[id_].wal_class == "file"]
        victim = self._rng.choice(users)
        cluster.lose_mount(victim.node)
        after_s = self._rng.uniform(0, 2)
        if self._rng.random() < 0.7:
            cluster.loop.later(after_s, cluster.kill, victim)
        return Expectation(recovery_s=after_s + _WAL_PROBES_S + _STALLED_TIMEOUTS * self._silence_s + _START_S)

    def _lost_bucket_route(self) -> Expectation:
        """One node loses it, or its whole zone."""
        nodes = zone_of(self._cluster, victim := self._victim())
        if not self._shape.has_zones or (self._head in nodes and not self._shape.has_standby) or self._rng.randrange(2):
            nodes = [victim]
        for node in nodes:
            self._cluster.trace.event("cut-off", node)
            self._cluster.bucket.cut_off(node, FOR_EVER_S)
        if self._head in nodes:
            return Expectation(recovery_s=BUCKET_TAKEOVER_S + (len(nodes) > 1) * _BUCKET_PROBES_S + _START_S)
        return Expectation(recovery_s=_BUCKET_PROBES_S + self._needs_witness(nodes) * (SKEW_S + 2.0) + _START_S)

    def _cut_power(self, nodes: Sequence[str]) -> Expectation:
        """A machine without power resets no connection. No client may wait for Ray to declare it dead."""
        cluster = self._cluster
        seen_s = _RAY_DECLARES_DEAD_S if len(nodes) > 1 else self._rng.choice((3.0, 15.0, _RAY_DECLARES_DEAD_S))
        for node in nodes:
            for other in ("clients", *self._shape.nodes):
                cluster.network.silence(node, other, FOR_EVER_S)
            cluster.cut_power(node, seen_s=seen_s)
        witness_s = self._shape.limits.controller.leader_poll_s_max + _WITNESS_S
        return Expectation(recovery_s=_NODE_PROBES_S + self._needs_witness(nodes) * witness_s + _START_S)

    def _needs_witness(self, nodes: Sequence[str]) -> bool:
        """Return whether only the bucket can tell the controller that it is not cut off from these nodes."""
        shape = self._shape
        return len(set(map(shape.zone_of, shape.nodes))) < ZONES_MIN and len(nodes) > max(1, (shape.gateways - 1) // 2)

    def _hang(self, process: Process) -> Process:
        self._cluster.pause(process, FOR_EVER_S)
        return process

    def _fail_starts(self, is_affected: Callable[[Process], bool]) -> None:
        cluster, crashes = self._cluster, self._rng.random() < 0.5

        async def fail(process: Process) -> None:
            if is_affected(process):
                cluster.loop.later(*((_CRASH_S, cluster.kill) if crashes else (0.0, self._hang)), process)
                await asyncio.sleep(FOR_EVER_S)

        cluster.keeper.delay_start = fail

    def _leader(self) -> LeaderId:
        return self._rng.choice(list(self._leaders.values()))

    def _victim(self) -> str:
        if self._shape.has_standby and self._rng.random() < 0.7:
            return self._head
        return self._rng.choice([node for node in self._shape.nodes if node != self._head])

    async def _order(self, after_s: float, name: str, argument: object) -> None:
        await asyncio.sleep(after_s)
        self._cluster.trace.event("ordered", f"{name} {argument}")
        with suppress(RetryError):
            await self._cluster.seat.call(name, argument)
