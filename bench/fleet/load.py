"""The imitated clients of one server, and the phases in which they load it."""

import asyncio
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from random import Random
from typing import Final

from bench.fleet.meter import Cores, Figures, Meter, latencies, share_of_target
from bench.fleet.servers import Raylog, Server
from bench.fleet.wire import COMMIT_INTERVAL_S, FETCH_WAIT_S, HEARTBEAT_INTERVAL_S, Connection, Topic

Request = Callable[[Connection], Awaitable[None]]

PRODUCE: Final = "Produce of one batch"
WIDE: Final = "Produce of six idempotent batches"
DELIVERY: Final = "a batch and its two fetches"
IDLE: Final = "a second of an idle consumer"
HEARTBEAT: Final = "Heartbeat"
COMMIT: Final = "OffsetCommit of six partitions"
LIGHT: Final = "a batch at light load"
STEADY: Final = "a batch at the target load"
CONNECT: Final = "a new connection"
TARGET_RATE: Final = "the target load, batches per s"
TARGET_LATENCY: Final = "acknowledgement at the target load"

PRODUCERS_PER_TOPIC: Final = 20
GROUPS_PER_TOPIC: Final = 2
_LIGHT_INTERVAL_S: Final = 8.0
"""The mean time between a producer's batches at light load."""
_HANDSHAKES_MAX: Final = 200
_WARM_UP_CLIENTS: Final = 100
_SETTLE_S: Final = 1.2
"""The time for every consumer's first fetch, or for the server to finish the last ones."""
_FIRST_RATE_HZ: Final = 500.0
_SEARCH_STEPS_MAX: Final = 6
_SEARCH_TOLERANCE: Final = 0.05
_STEP_FACTOR_MAX: Final = 1.6
_MACHINE_USE_MAX: Final = 0.9
"""On a busier machine, a higher rate would only overload a server that cannot get more CPU time."""


class Fleet:
    """Each phase returns its figures. Between phases, the clients stay connected and send nothing."""

    def __init__(self, server: Server, topics: Sequence[Topic], seconds: float) -> None:
        self.server, self.topics, self.seconds = server, topics, seconds
        self.idle_cores: Cores = {}
        self.rate_hz = _FIRST_RATE_HZ
        """The batches per second of the target load."""
        self._tls = ssl.create_default_context(cafile=server.client_settings["ssl.ca.location"])
        self._tls.set_ecdh_curve("X25519")  # the usual choice, whatever the system prefers
        self._rng = Random(1)
        self._producers: list[Connection] = []
        self._consumers: list[Connection] = []
        self._members: list[Connection] = []
        """The consumers' connections to their coordinators, which also serve as the idempotent producers."""
        self._sent = self._fetches = self._fetched_batches = 0
        self._latencies_s: list[float] = []
        self._settled_at = 0.0

    async def warm_up(self, passes: int) -> None:
        """Exercise a JIT compiler with new connections, and about 600 requests of all kinds per pass."""
        for _ in range(passes // 10):
            _close(await self._connect(_WARM_UP_CLIENTS))
        members, consumers = await self._join("warm-up", _WARM_UP_CLIENTS), await self._connect(_WARM_UP_CLIENTS)
        async with _background(map(self._consume, consumers)):
            for _ in range(passes):
                for request in (Connection.produce, Connection.heartbeat, Connection.produce_wide, Connection.commit):
                    await asyncio.gather(*map(request, members))
        _close([*members, *consumers])

    async def connect(self) -> Figures:
        """Connect all clients, and let each producer write once."""
        self._members = await self._join("group", GROUPS_PER_TOPIC * len(self.topics))
        self._consumers = await self._connect(len(self._members))
        await self.measure_idle_server()
        count, before_bytes = PRODUCERS_PER_TOPIC * len(self.topics), self.server.memory_bytes()
        with Meter(self.server) as meter:
            self._producers = await self._connect(count)
        await asyncio.gather(*map(Connection.produce, self._producers))
        memory_kib = (self.server.memory_bytes() - before_bytes) / count / 1024
        await asyncio.gather(*map(Connection.produce_wide, self._members))
        return {**meter.figures(CONNECT, count, self.idle_cores), f"{CONNECT}: memory, KiB": memory_kib}

    def close(self) -> None:
        _close([*self._producers, *self._consumers, *self._members])

    async def measure_idle_server(self) -> None:
        samples = [(await self._watch(0.5)).cores for _ in range(4)]
        self.idle_cores = {role: max(0.0, min(sample[role] for sample in samples)) for role in samples[0]}

    async def produce(self) -> Figures:
        return await self._flat_out(PRODUCE, self._producers, Connection.produce, self.seconds)

    async def produce_wide(self) -> Figures:
        return await self._flat_out(WIDE, self._members, Connection.produce_wide, 0.7 * self.seconds)

    async def heartbeat(self) -> Figures:
        return await self._flat_out(HEARTBEAT, self._members, Connection.heartbeat, 0.3 * self.seconds)

    async def commit(self) -> Figures:
        return await self._flat_out(COMMIT, self._members, Connection.commit, 0.4 * self.seconds)

    async def deliver(self) -> Figures:
        """Repeatedly write one batch to each topic, and wait for its fetches. The work is the same on any machine."""
        async with self._consuming():
            with Meter(self.server) as meter:
                for _ in range(int(3 * self.seconds)):
                    await asyncio.gather(*map(Connection.produce, self._producers[: len(self.topics)]))
                    self._sent += len(self.topics)
                    await self._all_fetched()
        return meter.figures(DELIVERY, self._sent, self.idle_cores)

    async def idle(self) -> Figures:
        """Measure waiting consumers. Their time is counted in fetches, so that a slow server looks no cheaper."""
        async with self._heartbeats(), self._consuming():
            meter = await self._watch(self.seconds)
            return meter.figures(IDLE, self._fetches * FETCH_WAIT_S, self.idle_cores)

    async def light(self) -> Figures:
        async with self._heartbeats(), self._commits(), self._consuming():
            with Meter(self.server) as meter:
                async with self._writing(lambda: len(self._producers) / _LIGHT_INTERVAL_S):
                    await asyncio.sleep(self.seconds)
        return {
            **meter.figures(LIGHT, self._sent, self.idle_cores),
            f"{LIGHT}: fetches": self._fetches / self._sent,
            **latencies("acknowledgement at light load", self._latencies_s),
        }

    async def find_rate(self) -> None:
        """Adjust ``rate_hz`` until Raylog has the autoscaler's target utilisation, or the machine is nearly full."""
        async with self._heartbeats(), self._commits(), self._consuming(), self._writing(lambda: self.rate_hz):
            for _ in range(_SEARCH_STEPS_MAX):
                await asyncio.sleep(FETCH_WAIT_S)
                meter = await self._watch(self.seconds / 2)
                share = max(share_of_target(meter.cores), meter.machine_use / _MACHINE_USE_MAX)
                self.rate_hz = next_rate(self.rate_hz, share)
                if abs(share - 1) < _SEARCH_TOLERANCE:
                    return

    async def steady(self) -> Figures:
        """Measure the groups alone, and then with batches at ``rate_hz``, once those are flowing."""
        async with self._heartbeats(), self._commits(), self._consuming():
            groups = await self._watch(self.seconds / 2)
            async with self._writing(lambda: self.rate_hz):
                await asyncio.sleep(_SETTLE_S)
                before, self._fetches, self._latencies_s = self._sent, 0, []
                meter = await self._watch(self.seconds)
                sent, fetches = self._sent - before, self._fetches
        return {
            **meter.figures(STEADY, sent, self.idle_cores),
            **meter.utilisation("at the target load"),
            f"{STEADY}: fetches": fetches / sent,
            **meter.costs(f"{STEADY} less idle groups", sent, groups.cores),
            **({TARGET_RATE: self.rate_hz} if isinstance(self.server, Raylog) else {}),
            **latencies(TARGET_LATENCY, self._latencies_s),
        }

    async def _connect(self, count: int) -> list[Connection]:
        handshakes = asyncio.Semaphore(_HANDSHAKES_MAX)

        async def connect(topic: Topic) -> Connection:
            async with handshakes:
                return await Connection(topic, self._rng).open(self.server.port, self._tls, self.server.client_settings)

        return await asyncio.gather(*(connect(self.topics[number % len(self.topics)]) for number in range(count)))

    async def _join(self, prefix: str, count: int) -> list[Connection]:
        members = await self._connect(count)
        await asyncio.gather(*(member.join(f"{prefix}-{number}") for number, member in enumerate(members)))
        await asyncio.gather(*map(Connection.become_idempotent, members))
        return members

    async def _watch(self, seconds: float) -> Meter:
        with Meter(self.server) as meter:
            await asyncio.sleep(seconds)
        return meter

    async def _flat_out(self, name: str, clients: Sequence[Connection], request: Request, seconds: float) -> Figures:
        """Keep one request in flight on every connection."""

        async def repeat(connection: Connection) -> int:
            count = 0
            while not count or time.monotonic() < end:
                await request(connection)
                count += 1
            return count

        await asyncio.sleep(self._settled_at - time.monotonic())
        with Meter(self.server) as meter:
            end = time.monotonic() + seconds
            counts = await asyncio.gather(*map(repeat, clients))
        return meter.figures(name, sum(counts), self.idle_cores)

    @asynccontextmanager
    async def _writing(self, rate_hz: Callable[[], float]) -> AsyncIterator[None]:
        """Send batches at random times without waiting for responses. Finally wait until all have been fetched."""

        async def send(begun: float) -> None:
            await self._rng.choice(self._producers).produce()
            self._latencies_s.append(time.monotonic() - begun)

        async def schedule() -> None:
            due = time.monotonic()
            while True:
                due += self._rng.expovariate(rate_hz())
                if (wait_s := due - time.monotonic()) > 0:
                    await asyncio.sleep(wait_s)
                requests.create_task(send(min(due, time.monotonic())))  # the loop's timers can fire early
                self._sent += 1

        async with asyncio.TaskGroup() as requests, _background([schedule()]):
            yield
        await self._all_fetched()

    @asynccontextmanager
    async def _consuming(self) -> AsyncIterator[None]:
        """Let all consumers fetch from the end of their topics, and reset the counters."""
        async with _background(map(self._consume, self._consumers)):
            await asyncio.sleep(_SETTLE_S)
            self._sent = self._fetches = self._fetched_batches = 0
            self._latencies_s = []
            yield
        self._settled_at = time.monotonic() + _SETTLE_S

    async def _consume(self, consumer: Connection) -> None:
        offsets = dict(enumerate(consumer.topic.ends))
        await asyncio.sleep(self._rng.random() * FETCH_WAIT_S)
        while True:
            batches = await consumer.fetch(offsets)
            self._fetches += 1
            self._fetched_batches += len(batches)

    async def _all_fetched(self) -> None:
        while (missing := GROUPS_PER_TOPIC * self._sent - self._fetched_batches) > 0:  # noqa: ASYNC110
            await asyncio.sleep(0.005)
        assert not missing, f"The consumers received {-missing} batches too many."

    def _heartbeats(self) -> AbstractAsyncContextManager[None]:
        return self._periodic(Connection.heartbeat, HEARTBEAT_INTERVAL_S)

    def _commits(self) -> AbstractAsyncContextManager[None]:
        return self._periodic(Connection.commit, COMMIT_INTERVAL_S)

    def _periodic(self, request: Request, interval_s: float) -> AbstractAsyncContextManager[None]:
        async def repeat(member: Connection) -> None:
            await asyncio.sleep(self._rng.random() * interval_s)
            while True:
                await asyncio.gather(request(member), asyncio.sleep(interval_s))

        return _background(map(repeat, self._members))


def next_rate(rate_hz: float, share: float) -> float:
    """Return the rate to try after ``rate_hz`` gave this share of the target utilisation.

    Utilisation grows more slowly than the rate, because the groups' work is fixed and busy processes batch theirs.
    """
    return rate_hz * min(_STEP_FACTOR_MAX, max(1 / _STEP_FACTOR_MAX, float(share**-1.5)))


@asynccontextmanager
async def _background(loops: Iterable[Coroutine[None, None, None]]) -> AsyncIterator[None]:
    """Run endless loops during a block. If one fails, so does the block."""
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(loop) for loop in loops]
        yield
        for task in tasks:
            task.cancel()


def _close(connections: Iterable[Connection]) -> None:
    for connection in connections:
        connection.close()
