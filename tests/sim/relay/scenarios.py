"""A directed scenario for the relay, with batches of a realistic size and a producer that is not idempotent.

Only the files fail while the producer streams, so it must see no error at all.
"""

import asyncio
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from itertools import count
from typing import Any

from kio.schema.errors import ErrorCode

from raylog.gateway.presence import STUCK_S
from raylog.model.limits.relay import RelayLimits
from raylog.model.limits.rounds import RoundLimits
from tests.sim import kafka
from tests.sim.kafka import Connection, Gone, Part
from tests.sim.loop import Process
from tests.sim.relay.file_system import FileFault
from tests.sim.relay.unscripted import connect
from tests.sim.request_faults import Fault
from tests.sim.run import Run
from tests.sim.shape import ALWAYS_BUSY_S, Shape, limits

_LIMITS = limits(checkpoint_slots=40, trim_grace_s=60.0, garbage_interval_s=60.0)
RELAY_SHAPE = Shape(
    leaders_per_class=1,
    wal_classes=("file",),
    wal_segment_bytes=128 << 10,
    is_wal_shared=True,
    has_zones=True,
    has_relay=True,
    limits=replace(
        _LIMITS,
        leader=replace(_LIMITS.leader, tail_cache_bytes=1 << 20),
        compaction=replace(_LIMITS.compaction, interval_s=60.0),
        relay=RelayLimits(ring_bytes=128 << 10, read_ahead_bytes_max=16 << 10),
    ),
)
BUSY_RELAY_SHAPE = replace(
    RELAY_SHAPE,
    leaders_per_class=2,
    is_wal_remote=True,
    has_chorus=True,
    has_streaming_producers=True,
    busy_period_s=ALWAYS_BUSY_S,
    limits=replace(
        RELAY_SHAPE.limits,
        relay=RelayLimits(ring_bytes=64 << 10, chunk_bytes_min=180),
        rounds=RoundLimits(length_ms_max=60.0),
    ),
)
"""Tables, ring writes and commits wait for rounds throughout."""
_PART = Part("relayed", 0)
_LARGE_BYTES = 12_000
_LATE_READ_S = 0.18
"""Just within the patience of a leader that has read little so far."""


async def relay_faults(run: Run) -> None:
    """Replace a connection and suspend a gateway while a chunk is in the relay. Then stream through each fault."""
    run.world.is_over = True  # the usual clients' requests would spring the ambushes
    try:
        await Process(run.loop, "relayed", "clients").run(_Scenario(run).run())
    except Gone:
        raise AssertionError("a request is stuck in the relay") from None


class _Scenario:
    def __init__(self, run: Run) -> None:
        self._run = run
        self._cluster = cluster = run.cluster
        self._files = cluster.file_system
        self._client = run.client("relayed")
        self._numbers = count()
        (self._leader,) = cluster.leaders.values()
        (self._gateway,) = (process for process in cluster.gateways if process.node != self._leader.node)
        cluster.network.steady.update(cluster.gateways)

    async def run(self) -> None:
        await kafka.ensure_topic(self._client, _PART.topic, 1, {})
        await asyncio.sleep(1.0)  # for the topic's route
        await self._replace_connection()
        await self._suspend_gateway("pointer", "write", 0.0)
        await self._suspend_gateway("content", "read", 1.0)
        brief = [fault for fault in FileFault if fault is not FileFault.DELETED]
        for fault in *self._run.rng.sample(brief, len(brief)), FileFault.DELETED:
            await self._stream(fault)

    async def _replace_connection(self) -> None:
        """The gateway loses its connection, but the leader learns of that only after it has read the last chunk."""

        def cut() -> None:
            for each in list(self._cluster.network.open):
                if each.process is self._gateway and each.peer.process is self._leader:
                    each._suffer(Fault(delay_s=1.0))
                    each.cut(ConnectionResetError("Connection reset by peer"))

        connection, response = await self._send_into_ambush("read", _LATE_READ_S, cut)
        with closing(connection):
            await connection.answer(response)
        await self._expect_last(self._gateway.node, 2 * _LATE_READ_S, "chunk of a replaced connection")

    async def _suspend_gateway(self, what: str, method: str, delay_s: float) -> None:
        """The client gives up on a suspended gateway, and continues through the other one."""
        pause_s = STUCK_S + 0.2
        connection, _ = await self._send_into_ambush(
            method, delay_s, lambda: self._cluster.pause(self._gateway, pause_s)
        )
        connection.abort()
        await self._expect_last(self._leader.node, pause_s + 0.3, f"{what} of a suspended gateway")

    async def _send_into_ambush(
        self, method: str, delay_s: float, strike: Callable[[], None]
    ) -> tuple[Connection, asyncio.Future[Any]]:
        """Send a batch, and strike as soon as its chunk is being written or read."""
        connection, struck = await connect(self._cluster, self._gateway.node), self._run.loop.create_future()
        await self._offset(connection, self._send(connection, self._value()))

        def ambush(_: Process, called: str) -> float:
            if called != method:
                return 0.0
            self._files.ambush = None
            struck.set_result(None)
            return delay_s

        self._files.ambush = ambush
        response = self._send(connection, self._value())
        await connection.answer(struck)
        strike()
        return connection, response

    async def _expect_last(self, node: str, wait_s: float, what: str) -> None:
        """Write the producer's next batch, which the abandoned one must not follow."""
        with closing(await connect(self._cluster, node)) as connection:
            offset = await self._offset(connection, self._send(connection, self._value(0)))
            await asyncio.sleep(wait_s)
            if await self._offset(connection, self._send(connection, self._value(0))) != offset + 1:
                self._run.world.odd(f"late write: the {what} was appended after the producer's next batch")

    async def _stream(self, fault: FileFault) -> None:
        """Pipeline large and small batches, while a consumer follows them."""
        rng, node = self._run.rng, self._gateway.node
        with closing(await connect(self._cluster, node)) as connection:
            start = await self._offset(connection, self._send(connection, self._value(0))) + 1
            values = [self._value(rng.choice((0, _LARGE_BYTES, _LARGE_BYTES))) for _ in range(8)]
            reading, responses = asyncio.ensure_future(self._read(start, len(values))), []
            self._files.inject(fault, 0.4)
            for value in values:
                responses.append(self._send(connection, value))
                await asyncio.sleep(rng.choice((0.002, 0.03)))
            offsets = [await self._offset(connection, response) for response in responses]
        assert offsets == sorted(offsets), f"order: the relayed batches have the offsets {offsets}"
        assert await reading == values, "the consumer received other records than were relayed"
        self._files.heal()
        await asyncio.sleep(0.5)  # for the connections to try the files again

    async def _read(self, start: int, size: int) -> list[str]:
        values: list[str] = []
        with closing(await connect(self._cluster, self._gateway.node)) as connection:
            for _ in range(3 * size):
                fetched = await kafka.fetch(self._client, {_PART: start + len(values)}, connection=connection)
                values += [record.value for record in fetched[_PART].records]
                if len(values) >= size:
                    return values
        raise Gone

    def _value(self, size_bytes: int = _LARGE_BYTES) -> str:
        return f"{next(self._numbers)}".ljust(size_bytes, ".")

    def _send(self, connection: Connection, value: str) -> asyncio.Future[Any]:
        return kafka.send_batch(connection, _PART, kafka.batch_of([value], self._run.clock.wall_ms()))

    async def _offset(self, connection: Connection, response: asyncio.Future[Any]) -> int:
        error, offset = kafka.produce_outcome(await connection.answer(response))
        assert error is ErrorCode.none, f"a relayed batch failed with {error.name}"
        return offset
