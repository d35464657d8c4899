"""A site is one cluster through all of its deployments: its bucket, its WALs, the model of its topics, and its
clients."""

import asyncio
import itertools
import math
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path
from random import Random
from typing import Any

from raylog.bucket.parent_link import check_parent_link
from raylog.bucket.standby import check_standby
from raylog.controller.metadata.deployments import new_deployment_id
from raylog.model.errors import InvalidError, RetryError
from raylog.storage.stores.branch_store import BranchStore
from tests.sim.append_times import AppendTimes
from tests.sim.clients import World
from tests.sim.cluster import Infrastructure
from tests.sim.combined.configuration import Configuration
from tests.sim.combined.deployment import Deployment
from tests.sim.combined.environment import Environment, Violation
from tests.sim.combined.features import Feature
from tests.sim.combined.groups import Committer, check_groups
from tests.sim.combined.lineage import Fork, Topic
from tests.sim.combined.oracle import check_complete
from tests.sim.combined.places import Place, Wals
from tests.sim.combined.workload import Reader, Writer
from tests.sim.kafka import Client, Gone
from tests.sim.roles import Settings

RECOVERY_S_MAX = 45.0
"""Without faults, a cluster recovers, catches up and ends its open transactions within this time."""
SETTLE_S = 5.0
"""How long the effects of a fault or a start may delay flushes."""
_FLUSH_S = 3.0
"""In a cluster without faults, an acknowledged record is in the bucket after this time."""


class Bond(Enum):
    """How a site still depends on its parent."""

    BRANCH = auto()
    FOLLOWER = auto()
    LINK = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class Moment:
    """A point in time for ``--at``, around which no topic was created or deleted."""

    at_ms: int
    time_s: float
    topics: dict[str, Topic]


class Site:
    def __init__(self, env: Environment, bucket: Place, parent: Site | None = None, bond: Bond | None = None) -> None:
        self.env = env
        self.name = env.new_name()
        self.bucket = bucket
        self.wals = env.places.new_wals()
        self.parent = parent
        self.bond = bond
        original = parent.configuration if parent is not None and not self.is_copying else None
        self.configuration = Configuration.drawn(env.features, Random(f"{env.seed}/{self.name}/file"), original)
        self.shape = self.configuration.shape
        self.fork: Fork | None = None
        self._groups = [self.name]
        """The groups that have committed here. The last one still does."""
        self.inherited_groups: list[str] | None = None
        """If set, the only groups of the ancestors whose offsets are checked here."""
        self.topics: dict[str, Topic] = {}
        self.deleted: list[Topic] = []
        """Topics whose records the garbage collector must eventually delete."""
        self.moments: list[Moment] = []
        self.history_since_s = math.inf
        self.faults_until_s = -math.inf
        """When the last effects of the nemesis' faults end."""
        self.deployment: Deployment | None = None
        self.transactor: Writer | None = None
        self.append_times = AppendTimes()
        if parent is not None:
            self.append_times.topics = set(parent.append_times.topics)
        self._values = (f"<{self.name}:{number:04}>" for number in itertools.count())
        self._numbers = itertools.count()
        self.transactional_id = "transactor"
        self._world = self._new_world()
        self._clients: list[asyncio.Task[None]] = []
        self._calm: list[list[float]] = []
        """The periods in which the site ran without faults."""

    def __str__(self) -> str:
        return f"{self.name} ({self.bucket.url})"

    @property
    def is_copying(self) -> bool:
        return self.bond in (Bond.FOLLOWER, Bond.LINK)

    def inherit(self, topics: dict[str, Topic], fork: Fork) -> None:
        self.fork = fork
        self.topics = {name: topic.forked(fork) for name, topic in topics.items()}

    def roll_back(self, forks: dict[str, Fork]) -> None:
        """Continue each topic from a fork of itself, because its newest records may be lost."""
        self.topics = {name: topic.forked(forks[name]) for name, topic in self.topics.items()}
        self.moments.clear()
        self._groups.append(f"{self.name}.{len(self._groups)}")
        self.append_times.forget()
        if self.inherited_groups is not None:
            self.fork.repeats_group_moves = True

    @property
    def groups(self) -> list[str]:
        """The groups of this cluster and of its ancestors."""
        if self.inherited_groups is not None:
            return [*self.inherited_groups, *self._groups]
        return [*(self.parent.groups if self.parent else ()), *self._groups]

    # Deployments

    async def deploy(self, wals: Wals) -> Deployment:
        """Check the store and start the roles, as ``raylog serve`` does. Raises InvalidError."""
        env, number = self.env, next(self._numbers)
        follow = self.parent.bucket.url if self.bond is Bond.FOLLOWER else ""
        env.trace.event("serve", f"{self} with {wals.name}: {self.configuration}")
        await env.command(self._check_store, self.bucket)
        deployment = Deployment(
            env.loop,
            f"{env.seed}/{self.name}/{number}",
            self.shape,
            env.trace.of(self.name),
            Infrastructure(network=env.network, bucket=self.bucket, wal_buckets=wals.buckets, disks=wals.disks),
            Settings(
                deployment_id=new_deployment_id(env.clock.wall_ms(), env.rng),
                run_dir=Path(f"/tmp/raylog-{self.name}"),
                follow=follow,
            ),
        )
        await deployment.start()
        return deployment

    async def _check_store(self, store: BranchStore) -> None:
        env = self.env
        has_faults = self.parent is not None and self.parent.faults_until_s > env.now_s
        await store.check_whole()
        await check_parent_link(store, env.clock, env.rng)
        if self.bond is Bond.FOLLOWER:
            try:
                await check_standby(store, self.parent.bucket.url, **env.tools, limits=env.limits)
            except InvalidError as error:
                if has_faults and "does not respond" in str(error):
                    raise RetryError(str(error)) from error
                raise

    async def serve(self) -> None:
        """Start the cluster with its own WALs, unless it is running."""
        if self.deployment is None:
            self.deployment = await self.deploy(self.wals)
            self.env.deployments.append((self.name, self.deployment))
            await self.deployment.metadata()
            self.calm_begins()
            self.start_clients()

    async def stop(self, *, in_order: bool) -> None:
        if self.deployment is None:
            return
        self.env.heal()
        await self.stop_clients(patience_s=0.0)
        self.calm_ends()
        deployment, self.deployment = self.deployment, None
        await deployment.stop(in_order=in_order)

    async def order(self, call: str, *args: object) -> Any:
        """Run a command that calls the controller. If it is interrupted, its call continues beside the repeated one."""
        return await self.env.terminal.run(lambda: self.deployment.ask(call, *args))

    # What has reached the bucket

    def calm_begins(self) -> None:
        self._calm.append([max(self.env.now_s + SETTLE_S, self.faults_until_s), math.inf])

    def calm_ends(self) -> None:
        self._calm[-1][1] = min(self._calm[-1][1], self.env.now_s)

    def is_calm_since(self, time_s: float) -> bool:
        return self.deployment is not None and max(self._calm[-1][0], self.faults_until_s) <= time_s

    def flushed_before_s(self, time_s: float) -> float:
        """At ``time_s``, the bucket had every record that was acknowledged before the returned time."""
        if self.shape.wal_classes == ("object",):
            return time_s
        ends = [(start_s, min(end_s, time_s) - _FLUSH_S) for start_s, end_s in self._calm]
        return max((end_s for start_s, end_s in ends if start_s <= end_s), default=-math.inf)

    # Clients

    def start_clients(self) -> None:
        """Start the clients. They do not use dedicated topics, so that those topics' leaders can become idle."""
        topics = {name: topic for name, topic in self.topics.items() if not topic.is_dedicated}
        if self._clients or self.is_copying or not topics or self.deployment is None:
            return
        self._world = self._new_world()
        clients = [self.writer(topics), self.reader(topics)]
        if Feature.TRANSACTIONS in self.env.features:
            self.transactor = self.writer(topics, self.transactional_id)
            self.transactor.abort_chance = self.env.rng.choice((0.3, 0.3, 0.6))
            self.transactor.linger_chance = self.env.rng.choice((0.3, 0.8))
            clients.append(self.transactor)
        if Feature.GROUPS in self.env.features:
            clients.append(Committer(self._world, self._client(), topics, self._groups[-1]))
        self._clients = [asyncio.ensure_future(client.run()) for client in clients]

    async def stop_clients(self, *, patience_s: float = 1.0) -> None:
        """Stop the clients. Those that do not finish in time crash, and may leave a transaction open."""
        clients, self._clients = self._clients, []
        self._world.is_over = True
        if clients:
            done, pending = await asyncio.wait(clients, timeout=patience_s)
            for task in pending:
                task.cancel()
            for task in done:
                task.result()

    def writer(
        self, topics: dict[str, Topic], transactional_id: str | None = None, world: World | None = None
    ) -> Writer:
        return Writer(world or self._world, self._client(), topics, self._values, transactional_id)

    def reader(self, topics: dict[str, Topic]) -> Reader:
        return Reader(self._world, self._client(), topics)

    def _client(self, *gateways: int) -> Client:
        name, env = f"{self.name}-client-{next(self._numbers)}", self.env
        addresses = [self.deployment.gateway_address(index) for index in gateways or range(self.shape.gateways)]
        return Client(name, addresses, Random(f"{env.seed}/{name}"), self.append_times)

    def _new_world(self) -> World:
        return World(self.env.clock, self.env.history, self.env.trace, [])

    # The oracle

    async def mirror_topics(self) -> None:
        """Wait until a standby has its primary's topics, and update the model to match."""
        if self.bond is not Bond.FOLLOWER:
            return
        await self.parent.serve()
        self.append_times.forget()
        self.append_times.topics = set(self.parent.append_times.topics)
        self.topics = {
            name: mine if (mine := self.topics.get(name)) and mine.origin[0] is topic else topic.forked(self.fork)
            for name, topic in self.parent.topics.items()
        }
        async with self.env.within(RECOVERY_S_MAX, f"{self} does not get the topics of its parent"):
            while True:
                if await self._topic_ids() == await self.parent._topic_ids():
                    return
                await asyncio.sleep(0.5)

    async def wait_for_routes(self) -> None:
        """Wait until no gateway takes a topic's name to mean a deleted topic, as a Kafka broker briefly may."""
        async with self.env.within(RECOVERY_S_MAX, f"a gateway of {self} does not learn of new topics"):
            wanted = (await self.deployment.metadata()).topic_ids
            for index in range(self.shape.gateways):
                client = self._client(index)
                while True:
                    client.forget_topic_ids()
                    with suppress(Gone):
                        if await client.topic_ids(set(self.topics)) == {name: wanted[name] for name in self.topics}:
                            break
                    await asyncio.sleep(0.2)
                client.hang_up()

    async def _topic_ids(self) -> set[object]:
        return {topic.topic_id for topic in (await self.deployment.metadata()).topics.values() if not topic.internal}

    async def audit(self) -> None:
        """Heal all faults, read every topic to its end, and check it. Raises Violation. Clients stay stopped."""
        self.env.heal()
        await self.serve()
        await self.stop_clients()
        if self.is_copying:
            await self.parent.serve()
            await self.parent.stop_clients()
            await self.mirror_topics()
        # A fenced leader that has not noticed yet, or a copy that is behind, may show too little for a while.
        until_s = self.env.now_s + RECOVERY_S_MAX
        while problems := await self._read_and_check():
            if self.env.now_s > until_s:
                raise Violation(f"{self}: {problems[0]} ({len(problems)} such problems)")
            await asyncio.sleep(2.0)
        self.env.trace.event("audited", self)

    async def _read_and_check(self) -> list[str]:
        reader = self.reader(self.topics)
        try:
            await asyncio.wait_for(reader.read_to_end(), RECOVERY_S_MAX)
        except TimeoutError:
            return [f"read_committed stalls at {part}@{offset}" for part, offset in reader.unfinished.items()]
        problems = list(check_complete(self.topics.values(), reader.logs, self.env.now_s))
        if Feature.GROUPS in self.env.features and not self.is_copying:
            problems += await check_groups(self._world, self._client(), self.topics, self.groups)
        return problems
