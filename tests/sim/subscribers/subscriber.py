"""A consumer that keeps one connection for many partitions, and checks each response."""

import asyncio
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any, Self

from kio.schema.errors import ErrorCode

from raylog.lab.history.history import Poll
from raylog.protocol.batches.batch import headers
from raylog.protocol.batches.records import decode_records
from raylog.protocol.values import ms
from tests.sim import kafka
from tests.sim.access_denied import table_of
from tests.sim.clients import World
from tests.sim.cluster import SimCluster
from tests.sim.kafka import Api, Client, Connection, Gone, Part
from tests.sim.loop import Process
from tests.sim.subscribers.comparison import Comparison
from tests.sim.subscribers.full_fetch import UNAVAILABLE, FullFetch, Result
from tests.sim.subscribers.session import Position, Session, is_throttled

ABORTED = "aborted"
"""The value of records whose transaction is never committed."""
_NETWORK_S_MAX = 0.7
"""Covers three unusually slow messages in a row."""
_OBSERVE_S = 0.25
_RESPONSE_S_MAX = 8.0
_LARGE = 1 << 20
_LEADER_EPOCHS_SINCE = 9
_DENIED = Result(ErrorCode.topic_authorization_failed)


def lag_s_max(cluster: SimCluster) -> float:
    """Return how old the results in a response may be, unless a fault delays them."""
    return 1.5 * cluster.shape.limits.gateway.plan_s_max + _NETWORK_S_MAX


@dataclass(frozen=True, slots=True, kw_only=True)
class Habits:
    version: int
    wants_session: bool
    is_committed: bool
    sends_epochs: bool
    wait_ms: int
    min_bytes: int
    max_bytes: int
    partition_max_bytes: int
    restlessness: float
    """The probability of a seek, a pause or a similar change before each fetch."""
    discards: float
    """The probability that it discards a partition's records, and so needs them again."""
    rotates: bool
    """Whether each request lists the partitions in another order, as librdkafka's do."""
    is_stuck: bool
    """Whether it never advances in its first partition, which must not starve the others."""

    @classmethod
    def drawn(cls, rng: Random, *, wants_session: bool) -> Self:
        version = rng.choice((7 if wants_session else 5, 11, 12, 13, 16, 18))
        max_bytes = rng.choice((1, 300, _LARGE, _LARGE))
        return cls(
            version=version,
            wants_session=wants_session,
            is_committed=rng.random() < 0.5,
            sends_epochs=version >= _LEADER_EPOCHS_SINCE and rng.random() < 0.5,
            wait_ms=rng.choice((0, 50, 500, 500, 500, 3_000)),
            min_bytes=rng.choice((0, 1, 1, 1, 1, 400)),
            max_bytes=max_bytes,
            partition_max_bytes=rng.choice((1, 300, _LARGE, _LARGE)),
            restlessness=rng.choice((0.0, 0.1, 0.5)),
            discards=rng.choice((0.0, 0.3)),
            rotates=rng.random() < 0.5,
            is_stuck=max_bytes == 1 and rng.random() < 0.6,
        )


class _GatewayConnection(Connection):
    gateway: Process

    def connection_made(self, transport: Any) -> None:
        super().connection_made(transport)
        self.gateway = transport.peer.process


class Subscriber:
    def __init__(
        self, cluster: SimCluster, world: World, client: Client, habits: Habits, quiet: Sequence[Part] = ()
    ) -> None:
        """Consume the workload's partitions, or else the ``quiet`` ones.

        Those are read while the bucket and the controller are healthy, so their records must also arrive promptly.
        """
        self._cluster = cluster
        self._world = world
        self._client = client
        self._rng = client.rng
        self._quiet = quiet
        self._habits = habits
        self._is_committed = self._habits.is_committed
        self._session = Session(Api(kafka.FETCH.key, self._habits.version), is_wanted=habits.wants_session)
        self._comparison = Comparison(lag_s_max(cluster))
        self._connection: _GatewayConnection
        self._positions: dict[Part, Position] = {}
        self._paused_until_s: dict[Part, float] = {}
        self._polls = 0

    async def run(self) -> None:
        self._world.trace.event("subscriber", f"{self._client.name} {self._habits}")
        while not self._world.is_over:
            try:
                self._connection = await self._client.connect(_GatewayConnection)
                await self._consume()
            except Gone:
                await self._client.rest(0.5)

    async def _consume(self) -> None:
        self._comparison.excuse()
        try:
            while not self._world.is_over:
                await self._fetch(self._next_positions())
                await self._client.rest(self._rng.choice((0.0, 0.3, 0.6)))
        finally:
            self._connection.abort()

    def _next_positions(self) -> dict[Part, Position]:
        for part in self._quiet or self._world.parts:
            if part not in self._positions:
                self._locate(part, 0)
        if self._positions and self._rng.random() < self._habits.restlessness:
            self._change_course(self._rng.choice(list(self._positions)))
        if self._positions and self._habits.rotates:
            first = next(iter(self._positions))
            self._positions[first] = self._positions.pop(first)
        now_s = self._cluster.loop.time()
        return {part: at for part, at in self._positions.items() if self._paused_until_s.get(part, 0) <= now_s}

    def _locate(self, part: Part, offset: int) -> None:
        """Look up the partition's topic id and leader epoch, and seek to the nearest valid offset."""
        full, habits = self._full_fetch(), self._habits
        if (log := full.log(part)) is not None:
            self._positions[part] = Position(
                topic_id=full.topic_id(part) if self._session.has_topic_ids else None,
                offset=min(max(offset, log.log_start_offset), log.high_watermark),
                leader_epoch=log.leader_epoch if habits.sends_epochs else -1,
                max_bytes=habits.partition_max_bytes,
            )

    def _change_course(self, part: Part) -> None:
        rng, at = self._rng, self._positions[part]
        (change,) = rng.choices(("seek", "pause", "shuffle", "resize", "isolation", "restart"), (6, 6, 3, 1, 1, 1))
        self._world.trace.event("subscriber", f"{self._client.name} {change} {part}")
        match change:
            case "seek":
                self._positions[part] = at._replace(offset=rng.randint(0, at.offset + 2))
            case "pause":
                self._pause(part)
            case "shuffle":
                self._positions = dict(rng.sample(list(self._positions.items()), len(self._positions)))
            case "resize":
                self._positions[part] = at._replace(max_bytes=rng.choice((1, 300, _LARGE)))
            case "isolation":
                self._is_committed = not self._is_committed
            case "restart":
                self._session.restart()

    def _pause(self, part: Part) -> None:
        self._paused_until_s[part] = self._cluster.loop.time() + self._rng.choice((0.01, 0.5, 2.0))

    async def _fetch(self, positions: dict[Part, Position]) -> None:
        session, comparison, sent_at_s = self._session, self._comparison, self._cluster.loop.time()
        is_incremental = session.is_incremental
        comparison.told = {part: told for part, told in comparison.told.items() if part in positions}
        before = self._observe(positions)
        response = await self._exchange(positions)
        if error := getattr(response, "error_code", None):
            assert is_incremental and error is ErrorCode.fetch_session_id_not_found, f"Fetch failed with {error.name}"
            self._world.trace.event("no-session", self._client.name)
            session.restart()
            return
        results = session.results(response)
        if is_throttled(response):
            return
        served = [part for part, result in results.items() if result.records]
        listed = " ".join(f"{part}@{positions[part].offset}:{_summary(result)}" for part, result in results.items())
        self._world.trace.event("incremental" if is_incremental else "full-fetch", f"{self._client.name} {listed}")
        for part in (part for part in positions if part not in results):
            assert part in comparison.told, f"a Fetch response omits the newly added {part}"
            assert not comparison.told[part].error, f"a Fetch response omits {part} after an error"
        comparison.told |= {part: Result.of(result) for part, result in results.items()}
        after = self._observe(positions, served)
        denied = [part for part in before if before[part] == after.get(part) == _DENIED]
        self._report(f"denied but served: {part}" for part in denied if not comparison.told[part].error)
        self._report(comparison.stale(sent_at_s, expects_service=bool(self._quiet)))
        if self._quiet:
            # As in Kafka, a later partition's records that fit the limits do not delay an oversized batch.
            large = [part for part in served[1:] if len(results[part].records) > positions[part].max_bytes]
            turns = served or self._redirected(results)
            self._report(comparison.withheld(sent_at_s, turns, turns[:1] + large if is_incremental else ()))
        for part, result in results.items():
            self._process(part, result)

    def _redirected(self, results: dict[Part, Any]) -> list[Part]:
        """Return the partitions whose records may have been replaced by an error, because this looks like kafka-python.
        They have had a turn."""
        is_kafka_python = self._habits.version == 7 and self._habits.wants_session
        return [part for part, result in results.items() if is_kafka_python and result.error_code is UNAVAILABLE]

    async def _exchange(self, positions: dict[Part, Position]) -> Any:
        """Send a fetch, and observe the partitions while it waits. Raises Gone."""
        habits, loop, sent_at_s = self._habits, self._cluster.loop, self._cluster.loop.time()
        response = self._connection.send(
            self._session.api,
            "Fetch",
            replica_id=-1,
            max_wait=ms(habits.wait_ms),
            min_bytes=habits.min_bytes,
            max_bytes=habits.max_bytes,
            isolation_level=int(self._is_committed),
            **self._session.request(positions),
        )
        while not (await asyncio.wait([response], timeout=_OBSERVE_S))[0]:
            waited_s = loop.time() - sent_at_s
            if self._world.is_over or waited_s > _RESPONSE_S_MAX or self._rng.random() < habits.restlessness / 10:
                raise Gone
            is_available = Result(UNAVAILABLE) not in self._observe(positions).values()
            if self._quiet and is_available and habits.min_bytes <= 1 and waited_s > lag_s_max(self._cluster):
                self._report(f"not woken: {part} has records" for part in self._comparison.overdue(loop.time()))
        return response.result()

    def _full_fetch(self) -> FullFetch:
        return FullFetch(self._cluster, table_of(self._connection.gateway))

    def _observe(self, positions: dict[Part, Position], served: Collection[Part] = ()) -> dict[Part, Result]:
        """Pass the results of a full fetch to the comparison, and return them."""
        cluster, full, told = self._cluster, self._full_fetch(), self._comparison.told
        results = {part: result for part, at in positions.items() if (result := full.result(part, at))}
        unread = [
            part
            for part, result in results.items()
            if positions[part].offset < self._end(result) and part not in served and not told.get(part, result).error
        ]
        self._comparison.observe(results, unread, cluster.loop.time())
        if cluster.network.is_delayed or any(each.is_paused and not each.is_dead for each in cluster.everyone):
            self._comparison.excuse()
        return results

    def _end(self, result: Result) -> int:
        return result.last_stable_offset if self._is_committed else result.high_watermark

    def _process(self, part: Part, result: Any) -> None:
        at, habits = self._positions[part], self._habits
        if result.error_code:
            if self._rng.random() < 0.7:
                self._locate(part, at.offset)
            if self._rng.random() < habits.restlessness:
                self._pause(part)
        elif result.records:
            next_offset = self._check_records(part, at.offset, result)
            if not (habits.is_stuck and part == min(self._positions)) and self._rng.random() >= habits.discards:
                self._positions[part] = at._replace(offset=next_offset)

    def _check_records(self, part: Part, offset: int, result: Any) -> int:
        """Return the offset after the records."""
        content = bytes(result.records)
        batches = list(headers(content))
        next_offset = batches[-1].last_offset + 1
        subject = f"a fetch of {part}@{offset} returned {batches[0].base_offset} to {next_offset - 1}"
        assert offset < next_offset <= self._end(result), f"{subject}, with {Result.of(result)}"
        if self._quiet:
            assert batches[0].base_offset <= offset, subject
            aborted = {each.producer_id for each in batches if has_aborted_value(content, each)}
            listed = {each.producer_id for each in result.aborted_transactions or ()}
            assert aborted <= listed or not self._is_committed, f"{subject}, without their aborted transaction"
        elif found := kafka.records_of(content, offset)[0]:
            self._polls += 1
            poll = Poll(session=f"{self._client.name}.{self._polls}", part=part, position=offset, found=found)
            self._world.history.polls.append(poll)
        return next_offset

    def _report(self, anomalies: Iterable[str]) -> None:
        for anomaly in anomalies:
            self._world.odd(f"{anomaly} ({self._client.name})")


def has_aborted_value(content: bytes, header: Any) -> bool:
    return any(record.value == ABORTED.encode() for record in decode_records(content, header))


def _summary(result: Any) -> str:
    offsets = f"{result.log_start_offset}-{result.last_stable_offset}-{result.high_watermark}"
    return result.error_code.name if result.error_code else f"{offsets}+{len(result.records or b'')}B"
