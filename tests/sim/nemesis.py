"""Injects a seed's faults: kills, power losses, pauses, zombie processes, network partitions, broken connections, an
unreliable or unavailable bucket, and delays and failures of single requests. It also moves partitions, and changes the
WAL classes of topics."""

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from random import Random

from raylog.controller.controller import Controller
from raylog.model.admin import ConfigAlteration, ConfigChange, Move
from raylog.model.errors import RetryError
from raylog.model.partners import PartnerKey
from raylog.storage.keys import UPLOADS_PREFIX
from tests.harness.faulty_store import NO_FAULTS, FaultModel
from tests.sim.cluster import SimCluster
from tests.sim.garbage import ROLE
from tests.sim.loop import Process
from tests.sim.request_faults import Fault, Trap

ROUGH = FaultModel(slow_down=0.05, timed_out=0.03, answer_lost=0.05, late_put=0.03, timeout_s=1.0, late_s_max=6.0)
BAD = FaultModel(slow_down=0.7, timed_out=0.2, answer_lost=0.05, late_put=0.05, timeout_s=0.5, late_s_max=4.0)
SLOW_DOWN = FaultModel(slow_down=0.85)
_TOPIC = 2
_SET = 0
_OUTAGES = 0.01
"""The probability that a run has a bucket outage, which makes it about twelve times as expensive."""
_ANY_SITE = ("bucket", "bucket", "call", "response", "connect", "controller")
_PRODUCE_SITE = "call gateway leader 0"
_UPLOAD_SITE = "bucket gateway put-new uploads"
_DATA_PATH_SITES = ("bucket leader put-new leaders/log", _PRODUCE_SITE, "controller watch_routes")
_DELAY_S_MIN = 0.002


def partner_nodes(cluster: SimCluster) -> dict[PartnerKey, list[str]]:
    """Return the nodes of the partners in the metadata log, or none while no controller is serving."""
    process = cluster.controller
    if process is None or process.is_dead or process.role is None:
        return {}
    state = process.role._parts.metadata.durable
    return {
        key: [node for node, broker in state.brokers.items() if broker.endpoint.broker_id in brokers]
        for key, brokers in state.partners.items()
    }


class Nemesis:
    """Injects random faults. Call ``run``, and then ``heal``."""

    def __init__(self, cluster: SimCluster, rng: Random) -> None:
        self._cluster = cluster
        self._rng = rng
        # Each run draws a subset of the faults, so that many combinations occur.
        kinds = [
            self._kill,
            self._pause,
            self._pause_node,
            self._usurp,
            self._close,
            self._silence,
            self._break,
            self._weather,
            self._ambush,
            self._ambush_collection,
            self._slow_start,
        ]
        if cluster.shape.has_zones:
            kinds += [self.lose_partner, self.lose_uploader, self.lose_zone]
        self._kinds: list[Callable[[], None]] = rng.sample(kinds, rng.randint(2, len(kinds)))
        if not cluster.shape.has_coarse_faults:
            self._kinds = []
        if cluster.shape.delay_s_max:
            self._kinds += [self.disturb_a_request] * 2
        if rng.random() < 0.6:
            self._kinds += [self.move] * rng.randint(1, 4)
        if cluster.shape.changes_wals:
            self._kinds += [self.change_wals] * 2
        self._pause_s = rng.choice((0.15, 0.5, 1.25))

    async def run(self, seconds: float) -> None:
        cluster, rng = self._cluster, self._rng
        cluster.seat.loss = rng.choice((0.0, 0.02, 0.1))
        until = cluster.loop.time() + seconds
        outage_s = 0.0
        if rng.random() < _OUTAGES:
            outage_s = rng.choice((25.0, 70.0, 180.0))
            cluster.loop.later(rng.uniform(0, seconds), cluster.bucket.go_away, outage_s)
        if cluster.shape.has_bulk_loader:
            self._stall_produce_path()
        for action, interval_s in (
            (self.move, cluster.shape.move_interval_s),
            (self.disturb_a_request, cluster.shape.request_fault_interval_s),
        ):
            for _ in range(round(seconds / interval_s)):
                cluster.loop.later(rng.uniform(0, seconds), action)
        while cluster.loop.time() < until:
            await asyncio.sleep(rng.uniform(0.05, 2 * self._pause_s))
            rng.choice(self._kinds)()
        # The outage outlasts the other faults, because it mostly tests waiting.
        await asyncio.sleep(outage_s)

    def heal(self) -> None:
        self._cluster.trace.event("heal")
        self._cluster.faults.disarm()
        self._cluster.seat.loss = 0.0
        self._cluster.bucket.ambush = None
        self._cluster.bucket.set_weather(NO_FAULTS)
        self._cluster.network.heal()
        self._cluster.heal()

    def disturb_a_request(self) -> None:
        """Delay or fail one of the next requests. Half of these faults hit the path of records."""
        shape, rng = self._cluster.shape, self._rng
        data_path = [
            *_DATA_PATH_SITES,
            *[_UPLOAD_SITE] * 2 * shape.has_zones,
            *["call leader leader"] * 2 * shape.has_transactions,
        ]
        is_anywhere, fails = rng.random() < 0.5, rng.random() < 0.3
        if not fails and rng.random() < 0.4:
            delay_s = shape.delay_s_max * rng.uniform(0.8, 1.0)
        else:
            longest_s = min(0.5, shape.delay_s_max) if fails else shape.delay_s_max
            delay_s = _DELAY_S_MIN * (longest_s / _DELAY_S_MIN) ** rng.random()
        trap = Trap(
            prefix=rng.choice(_ANY_SITE if is_anywhere else data_path),
            fault=Fault(delay_s=delay_s, fails=fails, hits_response=rng.random() < 0.5),
            prefers_rare=is_anywhere,
            stalls="" if fails else rng.choice(("", "key", "key", "site", "site", "all")),
        )
        self._cluster.faults.arm(trap)

    def _stall_produce_path(self) -> None:
        """A queue without a limit needs a long stall to outgrow the limits of all other queues together."""
        rng = self._rng
        site = rng.choice([_PRODUCE_SITE] + [_UPLOAD_SITE] * 2 * self._cluster.shape.has_zones)
        fault = Fault(delay_s=rng.uniform(10.0, 20.0))
        self._cluster.faults.arm(Trap(prefix=site, process="gateway-0.", fault=fault, stalls="site"))

    def _process(self) -> Process | None:
        """Choose a process, preferring leaders."""
        cluster, rng = self._cluster, self._rng
        leaders = [process for process in cluster.leaders.values() if not process.is_dead]
        others = [process for process in (*cluster.gateways, cluster.controller) if process and not process.is_dead]
        chosen = leaders if leaders and rng.random() < 0.7 else others
        return rng.choice(chosen) if chosen else None

    def _kill(self) -> None:
        process = self._process()
        if process is not None:
            rng = self._rng
            self._cluster.kill(process, power_lost=rng.random() < 0.5, restart_s=rng.choice((0.05, 0.5, 2.0)))

    def _pause(self) -> None:
        process = self._process()
        if process is None:
            return
        cluster, rng = self._cluster, self._rng
        cluster.pause(process, min(rng.choice((0.05, 0.5, 2.0, 5.0, 12.0)), cluster.shape.pause_s_max))
        if process is cluster.controller and rng.random() < 0.5:
            cluster.loop.later(rng.uniform(0.1, 1.0), cluster.usurp_controller)

    def _pause_node(self) -> None:
        """Pause and resume all processes of a node together, so that they all have stale state."""
        cluster, rng = self._cluster, self._rng
        node = f"node-{rng.randrange(cluster.shape.gateways)}"
        seconds = min(rng.choice((1.0, 4.0, 8.0)), cluster.shape.pause_s_max)
        for process in cluster.everyone:
            if process.node == node:
                cluster.pause(process, seconds)
        if cluster.controller is not None and cluster.controller.node == node:
            cluster.loop.later(rng.uniform(0.1, 1.0), cluster.usurp_controller)

    def lose_partner(self) -> None:
        """Hit all gateways of a broker through which another zone's clients reach a leader."""
        cluster, zone_of = self._cluster, self._cluster.shape.zone_of
        for process in cluster.gateways:
            if process.is_dead or process.role is None:
                continue
            routes, zone = process.role._leaders.routes.index, zone_of(self._rng.choice(cluster.shape.nodes))
            far = [id_ for id_, leader in cluster.leaders.items() if zone_of(leader.node) != zone]
            if nodes := [broker.node_id for id_ in far for broker in routes.partners(id_, zone) if broker.rack == zone]:
                self._kill_or_hang("partner", cluster.gateways_of(self._rng.choice(nodes)))
                return

    def lose_uploader(self) -> None:
        """Hit the next gateway that writes an upload, while its node's other gateways wait for the result."""
        cluster = self._cluster

        def strike(sender: Process, what: str, key: str) -> None:
            if what == "put-new" and key.startswith(UPLOADS_PREFIX) and sender in cluster.gateways:
                cluster.bucket.ambush = None
                self._kill_or_hang("uploader", [sender])

        cluster.bucket.ambush = strike

    def lose_zone(self) -> None:
        cluster, zone_of = self._cluster, self._cluster.shape.zone_of
        zone = zone_of(self._rng.choice(cluster.shape.nodes))
        self._kill_or_hang("zone", [process for process in cluster.everyone if zone_of(process.node) == zone])

    def _kill_or_hang(self, what: str, processes: Sequence[Process]) -> None:
        cluster, rng = self._cluster, self._rng
        kills, seconds = rng.random() < 0.5, rng.choice((0.3, 1.0, 4.0))
        if running := [process for process in processes if not process.is_dead and not process.is_paused]:
            cluster.trace.event(f"{what}-{'killed' if kills else 'hung'}", ", ".join(one.name for one in running))
        for process in running:
            if kills:
                cluster.kill(process, power_lost=True, restart_s=seconds)
            else:
                cluster.pause(process, min(seconds, cluster.shape.pause_s_max))

    def _ambush(self) -> None:
        """Kill a role after one of its bucket writes has taken effect, but before it receives the response."""
        cluster, rng = self._cluster, self._rng
        kind = rng.choice(("put", "put-new", "delete"))

        def strike(sender: Process, what: str, key: str) -> None:
            if what == kind and not sender.is_dead and rng.random() < 0.3:
                cluster.bucket.ambush = None
                cluster.kill(sender, power_lost=rng.random() < 0.5)

        cluster.bucket.ambush = strike

    def move(self, only_topic: str | None = None) -> None:
        """Move partitions to random leaders of their WAL class. Choosing the current leader cancels a pending move."""
        cluster, rng = self._cluster, self._rng
        process = cluster.controller
        if process is None or process.is_dead or process.role is None:
            return
        state = process.role._parts.metadata._planned
        moves = [
            Move(topic=topic.name, partition=number, to_leader=rng.choice(leaders))
            for topic in state.topics.values()
            if only_topic in (None, topic.name)
            for number, partition in enumerate(topic.partitions)
            if rng.random() < 0.6
            and (
                leaders := [id_ for id_, leader in state.leaders.items() if leader.wal_class == state.wal_class(topic)]
            )
        ]
        cluster.trace.event("move", ", ".join(f"{move.topic}-{move.partition} to {move.to_leader}" for move in moves))
        process.run(self._order(process.role, moves))

    def change_wals(self) -> None:
        """Give some topics, including internal ones, a random WAL class. It may be the class that they have or are
        leaving."""
        cluster, rng = self._cluster, self._rng
        process = cluster.controller
        if process is None or process.is_dead or process.role is None:
            return
        chosen = {
            name: rng.choice(cluster.shape.wal_classes)
            for name in process.role._parts.metadata._planned.topic_ids
            if rng.random() < 0.5
        }
        cluster.trace.event("wal", ", ".join(f"{name} to {wal}" for name, wal in chosen.items()))
        alterations = [
            ConfigAlteration(
                resource_type=_TOPIC, name=name, changes=(ConfigChange(key="raylog.wal", op=_SET, value=wal),)
            )
            for name, wal in chosen.items()
        ]
        process.run(self._alter(process.role, alterations))

    @staticmethod
    async def _order(controller: Controller, moves: list[Move]) -> None:
        with contextlib.suppress(RetryError):  # the controller may exit in the meantime
            await controller.move_partitions(moves)

    @staticmethod
    async def _alter(controller: Controller, alterations: list[ConfigAlteration]) -> None:
        with contextlib.suppress(RetryError):
            await controller.alter_configs(alterations)

    def _ambush_collection(self) -> None:
        """Stop a garbage collection at one of its requests, between listing, marking and deleting."""
        cluster, rng = self._cluster, self._rng
        kind = rng.choice(("list", "get", "delete"))

        def strike(sender: Process, what: str, key: str) -> None:
            if what == kind and sender.name.startswith(ROLE) and not sender.is_dead and rng.random() < 0.3:
                cluster.bucket.ambush = None
                if rng.random() < 0.3:
                    cluster.kill(sender)
                else:
                    cluster.pause(sender, rng.choice((0.5, 3.0, 9.0)))

        cluster.bucket.ambush = strike

    def _slow_start(self) -> None:
        """Start a role while the bucket throttles requests, for less or more time than the role keeps retrying."""
        rng = self._rng
        self._kill()
        seconds = rng.choice((1.5, 4.0, 12.0))
        self._cluster.trace.event("weather", f"slow down for {seconds} s")
        self._cluster.bucket.set_weather(SLOW_DOWN)
        self._cluster.loop.later(seconds, self._cluster.bucket.set_weather, NO_FAULTS)

    def _usurp(self) -> None:
        cluster, rng = self._cluster, self._rng
        if rng.random() < 0.2:
            cluster.usurp_controller()
        elif cluster.leaders:
            leader_id = rng.choice(sorted(cluster.leaders))
            cluster.trace.event("usurp", f"leader {leader_id}")
            for _ in range(rng.choice((1, 1, 2))):
                cluster.usurp(leader_id)

    def _close(self) -> None:
        process = self._process()
        if process is not None:
            self._cluster.restart_gracefully(process)

    def _silence(self) -> None:
        rng = self._rng
        nodes = [f"node-{index}" for index in range(self._cluster.shape.gateways)] + ["clients"]
        one, other = rng.sample(nodes, 2)
        seconds = rng.choice((0.2, 1.0, 4.0))
        self._cluster.trace.event("silence", f"{one} - {other} for {seconds} s")
        self._cluster.network.silence(one, other, seconds)

    def _break(self) -> None:
        for _ in range(self._rng.randint(1, 3)):
            self._cluster.network.break_one()

    def _weather(self) -> None:
        rng = self._rng
        faults, name, seconds = rng.choice(((ROUGH, "rough", 6.0), (ROUGH, "rough", 2.0), (BAD, "bad", 1.5)))
        self._cluster.trace.event("weather", f"{name} for {seconds} s")
        self._cluster.bucket.set_weather(faults)
        self._cluster.loop.later(seconds, self._cluster.bucket.set_weather, NO_FAULTS)
