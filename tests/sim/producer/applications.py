"""The applications that produce without transactions in a single-cluster run."""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from itertools import count

from raylog.lab.history.history import Batch, Part
from raylog.leader.leader import Leader
from tests.sim.clients import World
from tests.sim.cluster import SimCluster
from tests.sim.kafka import Client
from tests.sim.operations import stored_bytes_max
from tests.sim.producer.checks import KnownEnds, check_order, check_timeouts
from tests.sim.producer.deliveries import Copy
from tests.sim.producer.producer import Listener, Producer
from tests.sim.producer.profiles import LIBRDKAFKA, PROFILES, Settings
from tests.sim.producer.wiretap import Wiretap

_LIFETIMES = (2, 3, 5, 5, 10, 40)
"""How often a producer sends. Most are short-lived, because a leader knows least about a producer's first batches."""
_PENDING_MAX = 12
"""The size of a producer's buffer, in batches."""


class Producers(Listener):
    """Starts a run's producers, enters their batches in its history, and checks them. Create it before the cluster
    starts."""

    def __init__(self, world: World, cluster: SimCluster, make_client: Callable[[str], Client]) -> None:
        self.world = world
        self._cluster = cluster
        self._make_client = make_client
        self._wiretap = Wiretap(cluster.network)
        self._started: list[tuple[str, Producer]] = []
        self._batches: dict[Copy, Batch] = {}
        self._numbers = count()

    def applications(self) -> list[Application]:
        """Return the usual workload: four applications, with and without idempotence."""
        if self._cluster.shape.has_streaming_producers:
            return [
                StreamingApplication(self, self._make_client(f"p{index}"), is_idempotent=index < 1, pause_s=0.06)
                for index in range(4)
            ]
        idempotent = 0 if self._cluster.shape.has_crowd else 2
        return [self.application(f"p{index}", is_idempotent=index < idempotent) for index in range(4)]

    def chorus(self) -> list[Application]:
        """Return applications that send at the same moments, so that their batches share tables."""
        idempotent = 0 if self._cluster.shape.has_crowd else 2
        return [
            PunctualApplication(
                self, self._make_client(f"chorus{index}"), is_idempotent=index < idempotent, pause_s=0.8
            )
            for index in range(6)
        ]

    def application(self, name: str, *, is_idempotent: bool, pause_s: float | None = None) -> Application:
        client = self._make_client(name)
        pause_s = pause_s or client.rng.choice((0.3, 0.8, 1.6))
        return Application(self, client, is_idempotent=is_idempotent, pause_s=pause_s)

    def start(self, client: Client, settings: Settings, listener: Listener | None = None) -> closing[Producer]:
        producer = Producer(self.world, client, settings, listener or self)
        self._started.append((client.name, producer))
        return closing(producer)

    def send(self, producer: Producer, client: Client, parts: Sequence[Part]) -> None:
        """Send a batch of new values to each partition."""
        for part in parts:
            prefix = f"{client.name}:{part}:{next(self._numbers)}"
            producer.send(part, [f"{prefix}.{index}" for index in range(client.rng.randint(1, 3))])

    async def write_once(self, name: str, parts: Sequence[Part]) -> None:
        """Deliver one batch to each partition."""
        client = self._make_client(name)
        with self.start(client, Settings(profile=client.rng.choice(PROFILES), timeout_s=3.0)) as producer:
            self.send(producer, client, parts)
            await producer.flush()

    async def write_steadily(self, topic: str, seconds: float) -> None:
        """Keep one topic busy. The applications write to all topics, so one that stalls fills their buffers."""
        client, clock = self._make_client("steady"), self.world.clock
        parts, until_s = [part for part in self.world.parts if part.topic == topic], clock.monotonic() + seconds
        with self.start(client, Settings(profile=LIBRDKAFKA, timeout_s=3.0)) as producer:
            while clock.monotonic() < until_s:
                self.send(producer, client, client.rng.choices(parts, k=3))
                await asyncio.sleep(0.2)
                await producer.flush(_PENDING_MAX)
            await producer.flush()

    async def continue_after_expiry(self) -> None:
        """Check that a producer can continue after a partition has expired its state.

        Call this after the final read, because the partition no longer detects delayed duplicates from any producer.
        """
        client = self._make_client("expired")
        part = client.rng.choice(self.world.parts)
        with self.start(client, Settings(profile=client.rng.choice(PROFILES)), _Unrecorded()) as producer:
            self.send(producer, client, [part])
            await producer.flush()
            self._expire_producers(part)
            self.send(producer, client, [part] * 3)
            await producer.flush()

    def _expire_producers(self, part: Part) -> None:
        for process in self._cluster.leaders.values():
            parts = process.role._parts if isinstance(process.role, Leader) else None
            for hosted in parts.partitions if parts is not None else ():
                if (hosted.topic_name, hosted.partition.partition) == part:
                    later_ms = self.world.clock.wall_ms() + 2 * hosted.core.config.producer_id_expiration_ms
                    self.world.trace.event("expired", f"{part} {hosted.core.expire_producers(later_ms)} producers")
                    hosted.mark_changed()

    def needs_keys(self, part: Part) -> bool:
        return part.topic in self.world.history.compacted

    def sending(self, copy: Copy) -> None:
        self._batches[copy] = batch = Batch(
            producer=copy.values[0].partition(":")[0],
            part=copy.delivery.part,
            values=copy.values,
            number=copy.delivery.number,
            is_idempotent=False,  # check_order checks the sequences, because the history has no epochs
            sent_at_ms=self.world.clock.wall_ms(),
            size_bytes=stored_bytes_max(copy.records, self._cluster.shape),
        )
        self.world.history.batches.append(batch)

    def delivered(self, copy: Copy) -> None:
        if copy.offset is not None:
            self._batches[copy].is_acknowledged, self._batches[copy].base_offset = True, copy.offset

    def anomalies(self) -> Iterator[str]:
        """Check all producers at the end of the run."""
        known_ends = self._locate_copies()
        for name, producer in self._started:
            yield from check_order(producer.attempts, known_ends)
            yield from check_timeouts(producer.attempts, self._wiretap)
            if producer.error is not None:
                yield f"{name} was told {producer.error.name}, and cannot continue ({producer.settings})"

    def _locate_copies(self) -> KnownEnds:
        """Give unacknowledged copies the offsets at which consumers saw them."""
        history = self.world.history
        reads = [*((poll.part, poll.found) for poll in history.polls), *history.logs.items()]
        offsets = {found.value: found.offset for _, records in reads for found in records}
        seen: defaultdict[Part, set[int]] = defaultdict(set)
        for part, records in reads:
            seen[part].update(found.offset for found in records)
        for copy in self._batches:
            for index, value in enumerate(copy.values):
                if copy.offset is None and value in offsets:
                    copy.offset = offsets[value] - index
            if copy.offset is not None:
                seen[copy.delivery.part].update(range(copy.offset, copy.offset + len(copy.values)))
        return {part: next(offset for offset in count() if offset not in known) for part, known in seen.items()}


class _Unrecorded(Listener):
    """For batches that follow the final read, and so do not belong in the history."""

    def needs_keys(self, part: Part) -> bool:
        return True


class Application:
    """Runs one producer after another, each with its own settings, until the run is over."""

    def __init__(self, producers: Producers, client: Client, *, is_idempotent: bool, pause_s: float) -> None:
        self._producers = producers
        self._world = producers.world
        self._client = client
        self._is_idempotent = is_idempotent
        self._pause_s = pause_s

    async def run(self) -> None:
        while not self._world.is_over:
            settings = Settings.drawn(self._client.rng, is_idempotent=self._is_idempotent)
            with self._producers.start(self._client, settings) as producer:
                await self._produce(producer)

    async def _produce(self, producer: Producer) -> None:
        rng, parts = self._client.rng, self._world.parts
        for _ in range(rng.choice(_LIFETIMES)):
            if self._world.is_over or producer.is_closed:
                break
            self._producers.send(producer, self._client, rng.sample(parts, rng.randint(1, min(3, len(parts)))))
            await (producer.pause() if rng.random() < 0.6 else self._client.rest(self._pause_s))
            await producer.flush(_PENDING_MAX)
        if rng.random() < 0.95:  # otherwise the application crashes
            await producer.flush()


class StreamingApplication(Application):
    """Keeps several batches of a partition in flight. Idempotent producers are brief, and often change brokers."""

    async def _produce(self, producer: Producer) -> None:
        rng = self._client.rng
        parts = rng.choices(self._world.parts, k=1 if self._is_idempotent else 2)
        for _ in range(3 if self._is_idempotent else 30):
            if self._world.is_over or producer.is_closed:
                break
            self._producers.send(producer, self._client, [rng.choice(parts)])
            await self._client.rest(self._pause_s)
            if self._is_idempotent and rng.random() < 0.3:
                producer.change_broker()
            await producer.flush(_PENDING_MAX)
        await producer.flush()


class PunctualApplication(Application):
    """Sends at each multiple of its pause, to a partition that depends only on the time."""

    async def _produce(self, producer: Producer) -> None:
        loop, parts = asyncio.get_running_loop(), self._world.parts
        while not (self._world.is_over or producer.is_closed):
            beat = round(loop.time() / self._pause_s) + 1
            await asyncio.sleep(beat * self._pause_s - loop.time())
            if not producer.is_closed:
                self._producers.send(producer, self._client, [parts[beat % len(parts)]])
                await producer.flush(_PENDING_MAX)
        await producer.flush()
