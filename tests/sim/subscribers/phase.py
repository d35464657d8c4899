"""Changes quiet partitions in every way that must wake their subscribers.

Each round changes a partition at most once, and then waits until every subscriber must have noticed. No later change
can therefore hide a lost wake-up.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from random import Random

from raylog.model.acls import Resource
from tests.sim import access, kafka
from tests.sim.access_denied import acl_for_all
from tests.sim.clients import World
from tests.sim.cluster import SimCluster
from tests.sim.kafka import Client, Gone, Part
from tests.sim.lasting.processors import Processor
from tests.sim.lasting.requests import create
from tests.sim.loop import Process
from tests.sim.nemesis import Nemesis
from tests.sim.subscribers.full_fetch import denial_of
from tests.sim.subscribers.subscriber import ABORTED, Habits, Subscriber, lag_s_max
from tests.sim.transactions import RETRIED, Lost

_WIDE, _MOVED, _RECREATED, _DENIED = "quiet-wide", "quiet-moved", "quiet-recreated", "quiet-denied"
_PARTITIONS = {_WIDE: 5, _MOVED: 4, _RECREATED: 2, _DENIED: 1}
_PARTS = [Part(name, index) for name, count in _PARTITIONS.items() for index in range(count)]
_TRANSACTIONAL = Part(_WIDE, 0)
_ROUNDS = 4
_FETCHES_S = 1.5
"""Time for a few fetches after a change is overdue."""
_CLOSE_S = 0.5
_PHASE_S_MAX = 150.0


async def run_quiet_phase(cluster: SimCluster, world: World, client: Callable[[str], Client], rng: Random) -> None:
    cluster.trace.event("quiet")
    people, changes = Process(cluster.loop, "subscribers", "clients"), _Changes(cluster, world, client, rng)
    world.is_over = False
    try:
        async with asyncio.timeout(_PHASE_S_MAX):
            await people.run(changes.prepare())
            before = _subscribed_partitions(cluster)
            subscribers = [
                Subscriber(cluster, world, client(f"subscriber-{number}"), habits, parts)
                for number, (habits, parts) in enumerate(_drawn_subscribers(rng))
            ]
            await asyncio.gather(*(people.run(each.run()) for each in (changes, *subscribers)))
    except TimeoutError:
        world.odd(f"the subscribers did not finish within {_PHASE_S_MAX:.0f} s")
        return
    await asyncio.sleep(_CLOSE_S)
    for name, count in (_subscribed_partitions(cluster) - before).items():
        world.odd(f"memory: {name} keeps {count} subscribed partitions after its consumers have left")


def _subscribed_partitions(cluster: SimCluster) -> Counter[str]:
    gateways = (each for each in cluster.gateways if each.role is not None and not each.is_dead)
    return Counter({each.name: each.role._server.services.fetches.subscribed_partitions for each in gateways})


def _drawn_subscribers(rng: Random) -> Iterator[tuple[Habits, list[Part]]]:
    """A seek or a pause can hide a lost wake-up, so the first subscriber has none. An error ends every wait, so the
    others often avoid the topics that have errors. Some have a single leader."""
    yield replace(Habits.drawn(rng, wants_session=True), restlessness=0.0), _PARTS
    healthy = [part for part in _PARTS if part.topic in (_WIDE, _MOVED)]
    for wants_session in (True, False):
        parts = rng.choice((_PARTS, healthy, healthy, [_TRANSACTIONAL, rng.choice(_PARTS)]))
        yield Habits.drawn(rng, wants_session=wants_session), parts


class _Changes:
    def __init__(self, cluster: SimCluster, world: World, client: Callable[[str], Client], rng: Random) -> None:
        self._cluster = cluster
        self._world = world
        self._rng = rng
        self._client = client("quiet-admin")
        self._transactors = [_Transactor(world, client(f"quiet-transactor-{n}"), writes=True) for n in range(2)]
        self._nemesis = Nemesis(cluster, rng)
        self._has_acls = not cluster.shape.access.has_sasl and rng.random() < 0.7  # with SASL, they are super users
        self._is_denied = self._is_deleted = False

    async def prepare(self) -> None:
        if self._has_acls:
            access.switch_acls_on(self._cluster)
            await access.create_acls(self._client, [acl_for_all(Resource.TOPIC)])
        for name in _PARTITIONS:
            await self._create(name)
        with suppress(Gone):
            await asyncio.gather(*map(self._append, _PARTS))

    async def run(self) -> None:
        await asyncio.sleep(1.0)
        for number in range(_ROUNDS):
            with suppress(Gone):
                await self._transactors[number % 2].step()
                await self._change()
            await asyncio.sleep(lag_s_max(self._cluster) + _FETCHES_S)
        self._world.is_over = True

    async def _change(self) -> None:
        rng, cluster = self._rng, self._cluster
        topic_changes = {_MOVED: self._move, _RECREATED: self._delete_or_create, _DENIED: self._deny_or_allow}
        changed = [name for name in topic_changes if rng.random() < 0.5]
        others = [part for part in _PARTS if part.topic not in changed and part != _TRANSACTIONAL]
        for name in changed:
            await topic_changes[name]()
        trimmed, *appended = rng.sample(others, 4)
        await asyncio.gather(self._trim(trimmed), *map(self._append, appended))
        if rng.random() < 0.3 and cluster.leaders:
            cluster.loop.later(0.0, cluster.kill, rng.choice(list(cluster.leaders.values())))
        elif rng.random() < 0.2:
            cluster.network.break_one()

    async def _append(self, part: Part) -> None:
        connection = await self._client.connection()
        batch = kafka.batch_of(["x" * self._rng.choice((1, 100, 1_000))] * 3, self._world.clock.wall_ms())
        error, offset = kafka.produce_outcome(await connection.answer(kafka.send_batch(connection, part, batch)))
        self._world.trace.event("quiet-append", f"{part}@{offset} {error.name}")

    async def _trim(self, part: Part) -> None:
        _, start = await kafka.list_offset(self._client, part, kafka.EARLIEST)
        error, start = await kafka.delete_records(self._client, part, start + 1)
        self._world.trace.event("quiet-trim", f"{part}@{start} {error.name}")

    async def _move(self) -> None:
        self._nemesis.move(_MOVED)

    async def _create(self, name: str) -> None:
        await create(self._client, name, _PARTITIONS[name], self._rng.choice(self._cluster.shape.wal_classes))

    async def _delete_or_create(self) -> None:
        if not self._is_deleted:
            await kafka.delete_topic(self._client, _RECREATED)
        self._is_deleted = not self._is_deleted and self._rng.random() < 0.7
        if not self._is_deleted:
            await self._create(_RECREATED)
        self._world.trace.event("quiet-topic", "deleted" if self._is_deleted else "created")

    async def _deny_or_allow(self) -> None:
        if self._has_acls:
            self._is_denied = not self._is_denied
            await (access.create_acls if self._is_denied else access.delete_acls)(self._client, [denial_of(_DENIED)])
            self._world.trace.event("quiet-acl", "denied" if self._is_denied else "allowed")


class _Transactor(Processor):
    """Two of these overlap, so that the last stable offset also advances without reaching the high watermark."""

    _will_commit: bool | None = None

    async def step(self) -> None:
        """Begin a transaction, or end the open one. Raises Gone."""
        with suppress(Lost):
            if self._will_commit is None:
                await self._init(timeout_ms=60_000, retried=RETRIED)
                self._will_commit = self._client.rng.random() < 0.5
                await self._write(_TRANSACTIONAL, "committed" if self._will_commit else ABORTED)
            else:
                await self._ask(self._dialect.end, "EndTxn", RETRIED, committed=self._will_commit)
