"""A final phase in which producers outrun a quota, while their partitions move, swap and return.

Meanwhile the controller is slow or restarts, and a gateway's requests to a leader are delayed. The clients' own network
has no long delays, because no gateway can wait for a batch that it cannot know of.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from itertools import count, islice
from random import Random
from typing import Any

from raylog.model.admin import Move
from raylog.model.client_quotas import CLIENT_ID, PRODUCED_BYTES, QuotaAlteration
from raylog.model.errors import InvalidError, RetryError
from raylog.model.ids import LeaderId
from raylog.model.routing import RoutingTable
from tests.sim import kafka
from tests.sim.clients import World
from tests.sim.cluster import SimCluster
from tests.sim.following.brokers import Brokers, ClientSettings
from tests.sim.following.checks import MetadataAges, check_deliveries
from tests.sim.following.consumer import FollowingConsumer
from tests.sim.following.producer import FollowingProducer
from tests.sim.kafka import Client, Part
from tests.sim.loop import Process
from tests.sim.producer.profiles import JAVA, LIBRDKAFKA, PROFILES, Profile, Settings
from tests.sim.request_faults import Fault, Trap
from tests.sim.shape import Operation

PHASE_S_MAX = 180.0
_FOLLOW_S_MAX = 30.0
_REQUEST_BYTES = 140
_BATCHES_PER_S = 8
"""The rate that each application offers."""
_CALM_GAP_S = 0.5
_UPLOAD_GRACE_S_MIN = 100.0
"""With a shorter grace period, a held batch's upload can expire before its request does, unlike in a real cluster."""
_CLEAR_S = 1.0
"""Time for the roles that a drain is already stopping to exit."""
_SPREAD_S = 0.5
"""The time in which a routing table reaches all gateways."""


async def run_following_phase(cluster: SimCluster, world: World, client: Callable[[str], Client], rng: Random) -> None:
    await Phase(cluster, world, client, rng, "followed").run("stalled by a redirect")


class Phase:
    def __init__(
        self, cluster: SimCluster, world: World, client: Callable[[str], Client], rng: Random, topic: str
    ) -> None:
        self._cluster = cluster
        self._world = world
        self._client = client
        self._rng = rng
        self._topics = rng.choice(({topic: 2}, {topic: 4}, {topic: 2, f"{topic}-too": 1}))
        self._parts = [Part(name, index) for name, size in self._topics.items() for index in range(size)]
        self._wal = rng.choice(cluster.shape.wal_classes)
        self._shares_id = rng.random() < 0.4
        # A client in a zone without brokers uses those of all zones.
        zones = ("elsewhere",) if cluster.shape.nodes_per_zone == 1 else ("elsewhere", "zone-0", "zone-0")
        self._id_suffix = f",zone={rng.choice(zones)}" if cluster.shape.has_zones else ""
        self._producers: list[FollowingProducer] = []
        self._ages = MetadataAges(world.odd)
        self._previous: dict[Part, LeaderId] = {}
        self._is_calm = False

    async def run(self, stall: str) -> None:
        self._cluster.trace.event("following", ", ".join(self._topics))
        people = Process(self._cluster.loop, "followers", "clients")
        self._cluster.network.steady.add(people)
        try:
            async with asyncio.timeout(PHASE_S_MAX):
                await people.run(self._steps())
        except TimeoutError:
            self._world.odd(f"{stall}: the clients did not finish within {PHASE_S_MAX:.0f} s")

    async def _steps(self) -> None:
        consumer = await self._prepare()
        self._producers = [self._producer(number) for number in range(self._rng.randint(1, 3))]
        await asyncio.gather(self._disturb(), self._consume(consumer), *map(self._produce, self._producers))
        await self._finish(consumer)

    async def _prepare(self) -> FollowingConsumer:
        rng, admin = self._rng, self._client("following-admin")
        await self._restore_nodes()
        for name, size in self._topics.items():
            await kafka.ensure_topic(admin, name, size, self._configs(self._wal))
        client, profile = self._client("following-consumer"), rng.choice(PROFILES)
        brokers = self._brokers(client, profile, creates_topics=profile is JAVA)
        consumer = FollowingConsumer(self._world, client, brokers, self._parts)
        await consumer.read_to_end()
        return consumer

    def _configs(self, wal: str) -> dict[str, str]:
        configs = self._cluster.shape.topic_configs | {"raylog.wal": wal}
        if self._cluster.shape.has_zones and self._cluster.shape.limits.deletion_grace_s < _UPLOAD_GRACE_S_MIN:
            configs["raylog.produce.path"] = "leader"
        return configs

    async def _finish(self, consumer: FollowingConsumer) -> None:
        await consumer.read_to_end()
        consumer.brokers.close()
        for producer in self._producers:
            self._check(producer, consumer)

    async def _restore_nodes(self) -> None:
        """The earlier faults may have left a node drained or without power."""
        cluster = self._cluster
        if Operation.DRAIN_NODES in cluster.shape.operations:
            for node in cluster.shape.nodes:
                await self._cancel_drain(node)
            await asyncio.sleep(_CLEAR_S)
        while any(each.is_dead or each.role is None for each in cluster.gateways):
            await self._world.clock.sleep(0.2)

    async def _cancel_drain(self, node: str) -> None:
        """The controller rejects the name of a node until that node has power again."""
        while True:
            with suppress(InvalidError):
                await self._call("drain_node", node, drain=False)
                return
            await asyncio.sleep(0.2)

    # Clients

    def _brokers(self, client: Client, profile: Profile, *, creates_topics: bool = True) -> Brokers:
        settings = ClientSettings(
            name=client.name,
            client_id=("shared" if self._shares_id else client.name) + self._id_suffix,
            profile=profile,
            bootstrap=self._cluster.gateway_address(self._rng.randrange(self._cluster.shape.gateways)),
            topics=list(self._topics),
            refresh_s=self._rng.choice((0.5, 1.5, 4.0, 300.0)),
            creates_topics=creates_topics,
        )
        self._world.trace.event("client", f"{client.name} is {settings.client_id}, refresh {settings.refresh_s} s")
        return Brokers(settings, client.rng, self._world.trace, self._ages)

    def _producer(self, number: int) -> FollowingProducer:
        rng, client = self._rng, self._client(f"follower-{number}")
        is_idempotent = number > 0 and rng.random() < 0.4
        settings = Settings(
            profile=rng.choice((LIBRDKAFKA, LIBRDKAFKA, JAVA)),
            is_idempotent=is_idempotent,
            has_retries=is_idempotent or rng.random() < 0.5,
        )
        return FollowingProducer(self._world, client, settings, self._brokers(client, settings.profile))

    async def _produce(self, producer: FollowingProducer) -> None:
        rng, name, numbers = self._rng, producer.brokers.settings.name, count()
        queued_max = rng.choice((15, 50))
        await producer.start()
        burst = rng.choice((1, 15))
        while not self._is_calm:
            for _ in range(burst):
                producer.send(rng.choice(self._parts), [f"{name}.{next(numbers)}"])
            await asyncio.sleep(rng.uniform(0, 3 / _BATCHES_PER_S))
            await producer.flush(queued_max)
            burst = 10 if rng.random() < 0.05 else 1
        until_s = self._cluster.loop.time() + _FOLLOW_S_MAX
        is_current = False
        while not is_current and self._cluster.loop.time() < until_s:
            is_current = await producer.brokers.is_current()
            for part in self._parts:
                producer.send(part, [f"{name}.{next(numbers)}"])
            await asyncio.sleep(_CALM_GAP_S)
        if not is_current:
            self._world.odd(f"not redirected: {name} ({producer.settings}) within {_FOLLOW_S_MAX:.0f} s")
        await producer.flush()
        producer.close()

    async def _consume(self, consumer: FollowingConsumer) -> None:
        while not self._is_calm:
            await consumer.poll()
            await asyncio.sleep(self._rng.uniform(0.3, 1.5))

    def _check(self, producer: FollowingProducer, consumer: FollowingConsumer) -> None:
        is_excuse = (lambda _: False) if producer.settings.is_idempotent else producer.failed_in_network
        for anomaly in islice(check_deliveries(producer.attempts, consumer.logs, is_excuse), 3):
            self._world.odd(f"{anomaly}, with {producer.settings}")

    # Disturbances

    async def _disturb(self) -> None:
        rng = self._rng
        if share := rng.choice((None, 0.3, 0.3, 0.6)):
            await self._limit(
                share * _BATCHES_PER_S * _REQUEST_BYTES * (len(self._producers) if self._shares_id else 1)
            )
        faults = rng.choices(
            (self._slow_controller, self._restart_controller, self._slow_leader, self._break), (3, 2, 2, 1), k=2
        )
        await asyncio.sleep(rng.uniform(1, 2))
        for _ in range(rng.randint(1, 4)):
            await self._move()
            gap_s = rng.choice((0.7, 2.0, 4.0))
            if rng.random() < 0.6:
                self._cluster.loop.later(rng.choice((0.2, rng.uniform(0, gap_s))), rng.choice(faults))
            await asyncio.sleep(gap_s)
        await asyncio.sleep(rng.uniform(0, 3))
        self._cluster.faults.disarm()
        await self._limit(None)
        self._is_calm = True

    async def _limit(self, bytes_per_s: float | None) -> None:
        self._world.trace.event("quotas", bytes_per_s)
        quota = QuotaAlteration(entity=((CLIENT_ID, None),), changes=((PRODUCED_BYTES, bytes_per_s),))
        (result,) = await self._call("alter_client_quotas", [quota])
        assert not result.error_code, result

    async def _move(self) -> None:
        """Return the partitions to their previous leaders, or pass all or some of them on to the next leader."""
        while (process := self._cluster.controller) is None or process.is_dead or process.role is None:
            await self._world.clock.sleep(0.2)
        rng, state = self._rng, process.role._parts.metadata._planned
        leaders = [id_ for id_, leader in state.leaders.items() if leader.wal_class == self._wal]
        topics = {topic.name: topic for topic in state.topics.values()}
        current = {part: topics[part.topic].partitions[part.index].leader_id for part in self._parts}
        targets, self._previous = self._previous, current
        if not targets or rng.random() < 0.5:
            moved = rng.choice((self._parts, rng.sample(self._parts, len(self._parts) // 2)))
            targets = {part: leaders[leaders.index(current[part]) - 1] for part in moved}
        self._world.trace.event("move", ", ".join(f"{part} to {leader}" for part, leader in targets.items()))
        moves = [Move(topic=part.topic, partition=part.index, to_leader=leader) for part, leader in targets.items()]
        await self._call("move_partitions", moves)

    async def _settled_routes(self) -> RoutingTable:
        """Wait until no move is in progress, and all gateways know that."""
        version = None
        while True:
            table: RoutingTable = await self._call("watch_routes", 0)
            routes = [route for name in self._topics for route in table.topics[name].partitions]
            if table.version == version and all(route.adopted and route.moving_to is None for route in routes):
                return table
            version = table.version
            await asyncio.sleep(_SPREAD_S)

    async def _call(self, name: str, argument: object, **options: object) -> Any:
        while True:
            with suppress(RetryError):
                return await self._cluster.seat.call(name, argument, **options)

    def _slow_controller(self) -> None:
        for _ in range(self._rng.choice((2, 6))):
            fault = Fault(delay_s=self._rng.choice((0.7, 2.5)), hits_response=self._rng.random() < 0.5)
            self._cluster.faults.arm(Trap(prefix="controller sync_", process="gateway", fault=fault))

    def _restart_controller(self) -> None:
        process = self._cluster.controller
        if process is not None and not process.is_dead and process.role is not None:
            self._cluster.kill(process, restart_s=self._rng.choice((0.3, 3.0)))

    def _slow_leader(self) -> None:
        gateway = self._rng.choice(self._cluster.gateways).name
        for _ in range(10):
            fault = Fault(delay_s=self._rng.uniform(0.7, 1.5))
            self._cluster.faults.arm(Trap(prefix="call gateway leader 0", process=gateway, fault=fault))

    def _break(self) -> None:
        self._rng.choice(self._producers).brokers.break_one()
