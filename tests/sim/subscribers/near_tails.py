"""Consumers that stay near the ends of busy partitions, where gateways serve them from the tails of a lagging feed.

They seek back a little, pause partitions, open new sessions, look up offsets and send wrong leader epochs. Meanwhile
transactions abort, the log start comes close to the end, some batches are too large for the feed, and leaders move and
restart. No role hangs, so a fetch at the end that does not wait must show everything that was acknowledged before it.
"""

import asyncio
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import replace
from random import Random
from typing import Any

from kio.schema.errors import ErrorCode

from raylog.model.limits.rounds import RoundLimits
from raylog.protocol.batches.batch import CONTROL, headers
from raylog.protocol.values import ms
from tests.sim import kafka
from tests.sim.clients import World
from tests.sim.kafka import FETCH_BY_NAME, LIST_OFFSETS, Client, Connection, Gone, Part, part_of
from tests.sim.lasting.processors import Processor
from tests.sim.loop import Process
from tests.sim.nemesis import Nemesis
from tests.sim.run import Run
from tests.sim.shape import ALWAYS_BUSY_S, Shape, limits
from tests.sim.subscribers.session import Position, Session, is_throttled
from tests.sim.subscribers.subscriber import ABORTED, has_aborted_value
from tests.sim.transactions import RETRIED, Lost

_TOPIC = "near"
_PLAIN, _TRANSACTIONAL = _PARTS = Part(_TOPIC, 0), Part(_TOPIC, 1)
_READERS = 4
_FAULTS = 2
_FAULT_INTERVAL_S = 2.0
_UPDATE_BYTES_MAX = 4_000
_FUTURE_EPOCH = 1_000
_LARGE = 1 << 20


def near_tails_shape(seed: str) -> Shape:
    """Long rounds make the feed lag. With zones and a file WAL, one gateway of a node passes it on to the other."""
    rng, base = Random(f"{seed}/shape"), limits(garbage_interval_s=30.0)
    has_zones = rng.random() < 0.6
    leader = replace(base.leader, fetch_bytes_max=_UPDATE_BYTES_MAX)
    if rng.random() < 0.15:
        leader = replace(leader, subscribed_partitions_max=1)
    return Shape(
        gateways=2 if has_zones else 1,
        gateways_per_node=2 if has_zones else 1,
        has_zones=has_zones,
        wal_classes=rng.choice((("file",), ("file",), ("object",))),
        produce_path=rng.choice(("leader", "bucket")),
        busy_period_s=rng.choice((3.0, ALWAYS_BUSY_S)),
        wal_latency_s=0.01,
        limits=replace(
            base,
            leader=leader,
            gateway=replace(base.gateway, tail_copies_bytes=rng.choice((3_000, _LARGE, _LARGE))),
            rounds=RoundLimits(length_ms_max=rng.choice((10.0, 100.0, 100.0))),
        ),
    )


async def near_tails(run: Run) -> None:
    run.world.is_over = True  # stops the usual clients
    await Process(run.loop, "near-readers", "clients").run(_read_during_faults(run))


async def _read_during_faults(run: Run) -> None:
    cluster, world, admin = run.cluster, World(run.clock, run.history, run.trace, []), run.client("near-admin")
    await kafka.ensure_topic(admin, _TOPIC, len(_PARTS), {"raylog.wal": run.shape.wal_classes[0]})
    known = _Acknowledged()
    work = [
        _write(world, run.client("near-writer"), known),
        _trim(admin, known),
        *(_Transactor(world, run.client(f"near-transactor-{n}"), writes=True).run() for n in range(2)),
        *(_Reader(world, run.client(f"near-reader-{n}"), known).run() for n in range(_READERS)),
    ]
    clients = [asyncio.ensure_future(each) for each in work]
    for _ in range(_FAULTS):
        await asyncio.sleep(_FAULT_INTERVAL_S)
        if run.rng.random() < 0.4:
            cluster.loop.later(0.0, cluster.kill, run.rng.choice(list(cluster.leaders.values())))
        elif run.rng.random() < 0.5:
            Nemesis(cluster, run.rng).move(_TOPIC)
        else:
            cluster.network.break_one()
    await asyncio.sleep(_FAULT_INTERVAL_S)
    for client in clients:
        client.cancel()
        with suppress(asyncio.CancelledError):
            await client


class _Acknowledged:
    """The offsets that any client has had confirmed."""

    def __init__(self) -> None:
        self.ends: Counter[Part] = Counter()
        self.starts: Counter[Part] = Counter()

    async def append(self, world: World, connection: Connection, part: Part, values: list[str]) -> None:
        """Raises Gone."""
        batch = kafka.batch_of(values, world.clock.wall_ms())
        error, offset = kafka.produce_outcome(await connection.answer(kafka.send_batch(connection, part, batch)))
        if error is ErrorCode.none:
            self.ends[part] = max(self.ends[part], offset + len(values))


async def _write(world: World, client: Client, known: _Acknowledged) -> None:
    rng = client.rng
    while True:
        values = ["x" * _UPDATE_BYTES_MAX] if rng.random() < 0.1 else ["x"] * rng.choice((1, 3))
        with suppress(Gone):
            await known.append(world, await client.connection(), rng.choice((_PLAIN, *_PARTS)), values)
        await client.rest(0.1)


async def _trim(client: Client, known: _Acknowledged) -> None:
    while True:
        await client.rest(1.5)
        with suppress(Gone):
            error, start = await kafka.delete_records(client, _PLAIN, known.ends[_PLAIN])
            if error is ErrorCode.none:
                known.starts[_PLAIN] = start


class _Transactor(Processor):
    """Its short transactions end in the same update of the feed as the next one begins."""

    async def run(self) -> None:
        while True:
            with suppress(Lost, Gone):
                await self._init(timeout_ms=60_000, retried=RETRIED)
                while True:
                    await self._transaction()
            await self._client.rest(0.2)

    async def _transaction(self) -> None:
        is_commit = self._client.rng.random() < 0.4
        await self._write(_TRANSACTIONAL, "committed" if is_commit else ABORTED)
        await self._client.rest(0.1)
        response = await self._ask(self._dialect.end, "EndTxn", RETRIED, committed=is_commit)
        if self._dialect.raises_epoch:
            self._adopt(response)
        await self._client.rest(0.2)


class _Reader:
    def __init__(self, world: World, client: Client, known: _Acknowledged) -> None:
        self._world = world
        self._client = client
        self._rng = client.rng
        self._known = known
        self._offsets: Counter[Part] = Counter()
        self._ends: Counter[Part] = Counter()
        """The latest high watermarks that the present connection has shown."""

    async def run(self) -> None:
        while True:
            with suppress(Gone), closing(await self._client.connect(Connection)) as connection:
                await self._read_on(connection)
            await self._client.rest(0.05)

    async def _read_on(self, connection: Connection) -> None:
        rng, self._ends = self._rng, Counter()
        session, is_committed = Session(FETCH_BY_NAME, is_wanted=rng.random() < 0.5), rng.random() < 0.6
        restlessness = rng.choice((0.0, 0.7))
        while rng.random() < 0.97:
            part = rng.choice(_PARTS)
            (step,) = rng.choices(("fetch", "append", "lookup", "seek", "epoch", "pause"), (6, 2, 2, 3, 1, 2))
            if step == "append":
                await self._known.append(self._world, connection, part, ["own"])
            elif step == "lookup":
                await self._look_up(connection, part)
            elif step == "seek":
                self._offsets[part] = max(0, self._offsets[part] - rng.randint(1, 12))
            if rng.random() < restlessness:
                session.restart()
            positions = {
                each: Position(
                    topic_id=None,
                    offset=self._offsets[each],
                    leader_epoch=_FUTURE_EPOCH if (step, each) == ("epoch", part) else -1,
                    max_bytes=rng.choice((100, _LARGE, _LARGE, _LARGE)),
                )
                for each in _PARTS
                if (step, each) != ("pause", part)
            }
            await self._fetch(connection, session, positions, is_committed=is_committed)
            await self._client.rest(rng.choice((0.0, 0.0, 0.15)))

    async def _look_up(self, connection: Connection, part: Part) -> None:
        asked = part_of(LIST_OFFSETS, "ListOffsetsPartition", partition_index=part.index, timestamp=kafka.LATEST)
        topics = (part_of(LIST_OFFSETS, "ListOffsetsTopic", name=_TOPIC, partitions=(asked,)),)
        response = await connection.ask(LIST_OFFSETS, "ListOffsets", replica_id=-1, isolation_level=0, topics=topics)
        if not (result := response.topics[0].partitions[0]).error_code:
            self._note_end(part, result.offset, "a lookup")

    async def _fetch(
        self, connection: Connection, session: Session, positions: dict[Part, Position], *, is_committed: bool
    ) -> None:
        wait_ms, ends, starts = self._rng.choice((0, 300, 300)), self._known.ends.copy(), self._known.starts.copy()
        values = {"max_wait": ms(wait_ms), "min_bytes": self._rng.choice((1, 1, 1, 300)), "max_bytes": _LARGE}
        response = await connection.ask(
            session.api, "Fetch", isolation_level=int(is_committed), **values, **session.request(positions)
        )
        if response.error_code:
            raise Gone
        results = session.results(response)
        if is_throttled(response):
            return
        for part, at in positions.items():
            # A consumer that is behind may get the offsets of a cached read plan (``gateway.plan_s_max``).
            result, must_be_current = results.get(part), not wait_ms and at.offset >= self._ends[part]
            if result is not None and result.error_code:
                if result.error_code is ErrorCode.offset_out_of_range:
                    self._offsets[part] = self._known.starts[part]
                continue
            if at.leader_epoch == _FUTURE_EPOCH:
                self._odd(f"wrong epoch: {part} is served to a consumer with leader epoch {at.leader_epoch}")
            if result is not None:
                self._note_end(part, result.high_watermark, "a fetch")
                for difference in self._consume(part, result, is_committed=is_committed):
                    self._odd(f"wrong records: a fetch of {part}@{at.offset} {difference}")
            if must_be_current and self._ends[part] < ends[part]:
                self._odd(f"unseen append: {part} ends at {self._ends[part]}, but had acknowledged {ends[part]}")
            if must_be_current and at.offset < starts[part]:
                self._odd(f"deleted but served: {part}@{at.offset} is below the log start, {starts[part]}")

    def _note_end(self, part: Part, end: int, source: str) -> None:
        if end < self._ends[part]:
            self._odd(f"the end of {part} went back from {self._ends[part]} to {end} in {source}")
        self._ends[part] = end

    def _consume(self, part: Part, result: Any, *, is_committed: bool) -> Iterator[str]:
        """Advance through the records, and skip aborted ones as the Java client does."""
        content, skipped = bytes(result.records or b""), set[int]()
        listed = sorted((each.first_offset, each.producer_id) for each in result.aborted_transactions or ())
        for batch in headers(content):
            if not batch.base_offset <= self._offsets[part] <= batch.last_offset:
                yield f"has the batch at {batch.base_offset} instead of {self._offsets[part]}"
            self._offsets[part] = batch.last_offset + 1
            while listed and listed[0][0] <= batch.last_offset:
                skipped.add(listed.pop(0)[1])
            if batch.attributes & CONTROL:
                skipped.discard(batch.producer_id)
            elif is_committed and batch.producer_id not in skipped and has_aborted_value(content, batch):
                yield f"delivers the aborted record at {batch.base_offset}"
        if content:
            self._world.trace.event("near-read", f"{self._client.name} {part}@{self._offsets[part]}")

    def _odd(self, anomaly: str) -> None:
        self._world.odd(f"{anomaly} ({self._client.name})")
