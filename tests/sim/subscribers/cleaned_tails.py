"""Transactions end, and their compacted topic is cleaned, while the gateways of its consumers stall.

A tail can then have records from before a cleaning, and receive the following ones from after it. They join only if a
cleaned run begins where the tail ends, so each round has a new topic whose first records are superseded.
"""

import asyncio
from contextlib import closing, suppress
from dataclasses import replace
from random import Random

from raylog.protocol.batches.batch import headers
from raylog.protocol.values import ms
from tests.harness.feed import values_in
from tests.sim import kafka
from tests.sim.append_times import AppendTimes
from tests.sim.clients import World
from tests.sim.kafka import FETCH_BY_NAME, Client, Connection, Gone, Part
from tests.sim.lasting.processors import Processor
from tests.sim.loop import Process
from tests.sim.run import Run
from tests.sim.shape import Shape, limits
from tests.sim.subscribers.session import Position, Session
from tests.sim.subscribers.subscriber import ABORTED
from tests.sim.transactions import RETRIED, Lost

_COMMITTED = "committed"
_CONFIGS = {"cleanup.policy": "compact", "max.compaction.lag.ms": "1000"}
_ROUNDS = 4
_LARGE = 1 << 20
_FETCH = {"max_wait": ms(300), "min_bytes": 1, "max_bytes": _LARGE, "isolation_level": 1}


def cleaned_tails_shape(seed: str) -> Shape:
    rng, base = Random(f"{seed}/shape"), limits(garbage_interval_s=30.0)
    has_zones = rng.random() < 0.4
    return Shape(
        gateways=2,
        gateways_per_node=2 if has_zones else 1,
        has_zones=has_zones,
        wal_classes=rng.choice((("file",), ("object",), ("object",))),
        produce_path="leader",
        clocks_agree=True,
        limits=replace(base, compaction=replace(base.compaction, interval_s=0.2)),
    )


async def cleaned_tails(run: Run) -> None:
    run.world.is_over = True  # stops the usual clients
    world, people = World(run.clock, run.history, run.trace, []), Process(run.loop, "cleaned-readers", "clients")
    for number in range(_ROUNDS):
        await people.run(_round(run, world, Part(f"cleaned-{number}", 0)))


async def _round(run: Run, world: World, part: Part) -> None:
    cluster, rng = run.cluster, run.rng
    free, stalling = rng.sample(range(run.shape.gateways), 2)
    stalled = [each for each in cluster.gateways if each.node == cluster.gateways[stalling].node]
    writer = _client(run, f"{part.topic}-writer", free)
    retention = {"delete.retention.ms": rng.choice(("0", "60000")), "raylog.wal": run.shape.wal_classes[0]}
    await kafka.ensure_topic(writer, part.topic, 1, _CONFIGS | retention)
    readers = [
        asyncio.ensure_future(_read(world, _client(run, f"{part.topic}-reader-{n}", stalling), part)) for n in range(2)
    ]
    transactor, stall_s = _Transactor(world, writer, writes=True), rng.uniform(1.5, 4.0)
    with suppress(Lost, Gone):
        await transactor.prepare(part)
        await asyncio.sleep(rng.uniform(0.4, 0.8))
        is_commit, is_open_before = rng.random() < 0.25, rng.random() < 0.3
        if is_open_before:
            await transactor.write(part, is_commit=is_commit)
        for gateway in rng.sample(stalled, rng.randint(1, len(stalled))):
            cluster.pause(gateway, stall_s)
        if not is_open_before:
            await transactor.write(part, is_commit=is_commit)
        await transactor.end(is_commit=is_commit)
        for is_commit in (True, *(rng.random() < 0.5 for _ in range(rng.randrange(3)))):
            await transactor.write(part, is_commit=is_commit)
            await transactor.end(is_commit=is_commit)
    await asyncio.sleep(stall_s + 1.0)
    for reader in readers:
        reader.cancel()
        with suppress(asyncio.CancelledError):
            await reader


def _client(run: Run, name: str, node: int) -> Client:
    return Client(name, [run.cluster.gateway_address(node)], Random(f"{run.seed}/{name}"), AppendTimes())


class _Transactor(Processor):
    async def prepare(self, part: Part) -> None:
        """Write a record without a transaction, which the next commit supersedes."""
        await self._init(timeout_ms=60_000, retried=RETRIED)
        connection = await self._client.connection()
        batch = kafka.batch_of([_COMMITTED], self._world.clock.wall_ms(), has_keys=True)
        await connection.answer(kafka.send_batch(connection, part, batch))

    async def write(self, part: Part, *, is_commit: bool) -> None:
        await self._write(part, _COMMITTED if is_commit else ABORTED, has_key=True)

    async def end(self, *, is_commit: bool) -> None:
        response = await self._ask(self._dialect.end, "EndTxn", RETRIED, committed=is_commit)
        if self._dialect.raises_epoch:
            self._adopt(response)
        await self._client.rest(0.2)


async def _read(world: World, client: Client, part: Part) -> None:
    offset = 0
    while True:
        with suppress(Gone), closing(await client.connect(Connection)) as connection:
            session = Session(FETCH_BY_NAME, is_wanted=client.rng.random() < 0.5)
            while True:
                asked = session.request(
                    {part: Position(topic_id=None, offset=offset, leader_epoch=-1, max_bytes=_LARGE)}
                )
                response = await connection.ask(session.api, "Fetch", **_FETCH, **asked)
                result = None if response.error_code else session.results(response).get(part)
                if response.error_code or (result is not None and result.error_code):
                    raise Gone
                if result is not None and result.records:
                    if ABORTED.encode() in values_in(result, offset).values():
                        world.odd(f"wrong records: a fetch of {part}@{offset} delivers the aborted record")
                    offset = list(headers(result.records))[-1].last_offset + 1
                    world.trace.event("cleaned-read", f"{client.name} {part}@{offset}")
        await client.rest(0.1)
