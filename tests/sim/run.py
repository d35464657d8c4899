"""Runs one seed: a cluster, its clients and its nemesis in virtual time. The run then heals all faults, reads every
partition and checks the history."""

import asyncio
import logging
import math
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

from kio.schema.errors import ErrorCode

from raylog.lab.history.checker import check
from raylog.lab.history.history import History, Retention
from raylog.leader.links.unexpected import REPLICATION_FAILED
from raylog.model.errors import CorruptError
from raylog.model.runtime.unexpected import is_expected
from tests.harness.clocks import LoopClock
from tests.sim import access, kafka, share_members, streams_members, transactions
from tests.sim.append_times import AppendTimes
from tests.sim.availability.phase import run_availability_phase
from tests.sim.branches import branch_once, problems_of
from tests.sim.bulk_loader import BulkLoader
from tests.sim.clients import NOT_NOW, Consumer, Deleter, World
from tests.sim.cluster import SimCluster
from tests.sim.consumer_members import ConsumerMember, Uses
from tests.sim.extreme_topics import ExtremeTopic
from tests.sim.faulty_producer import run_faulty_phase
from tests.sim.following.outage import run_outage_phase
from tests.sim.following.phase import run_following_phase
from tests.sim.head.cluster import HeadCluster
from tests.sim.kafka import Client, Found, Gone, Part
from tests.sim.lasting.phase import run_phase
from tests.sim.loop import Deadlock, Process, SimLoop, forgotten
from tests.sim.members import Member, committed_offsets
from tests.sim.nemesis import Nemesis
from tests.sim.network import simulated_sockets
from tests.sim.operations import OPERATIONS
from tests.sim.producer.applications import Producers
from tests.sim.producer.crowd import Crowd
from tests.sim.relay.file_system import FileFault
from tests.sim.relay.unscripted import disturb_files, expect_relay, scaled_to
from tests.sim.shape import SECOND_TOPIC, Shape
from tests.sim.slow_topics import run_slow_phase
from tests.sim.subscribers.phase import run_quiet_phase
from tests.sim.subscribers.polls import checked_polls
from tests.sim.subscribers.subscriber import Habits, Subscriber
from tests.sim.trace import Trace

RECOVERY_S_MAX = 90.0
"""After the last fault, every partition must accept writes and reads again within this time."""
_ERASURE_S = 5.0
"""Time for two surveys and an order, so that the final read covers the copies."""
_NEVER_LOGGED = (REPLICATION_FAILED, "a leader's feed is malformed")
_START_S_MAX = 90.0
_EXIT_S_MAX = 30.0
_TROUBLE_S = (2.0, 2.0, 2.0, 2.0, 4.0, 10.0)
"""The possible durations of random faults. Per CPU second, short runs find as many bugs as long ones, and cover more
cluster shapes and kinds of fault. But some bugs appear only in a longer log."""
_HEAD_TROUBLE_S = (8.0, 14.0, 24.0)
"""Long enough for faults during a takeover, and sometimes during the hand-back."""
_DIRECTED_TROUBLE_S = 10.0
_STUCK_S = 20.0
"""The time limit for reading a partition that has just acknowledged a write."""
_RETENTIONS = 0.35
_RETENTION = (Retention(bytes=400), Retention(bytes=3_000), Retention(ms=1_500), Retention(ms=6_000))
"""The retention settings that an initial topic may draw. Directed scenarios need their records to stay."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    seed: str
    anomalies: list[str]
    trace: Trace
    digest: str
    history: History
    seconds: float
    """The run's duration in virtual time."""

    def text(self, lines: int = 400) -> str:
        """Return a readable report of the anomalies and the events that led to them."""
        found = self.trace.lines[-lines:] if lines else []
        return "\n".join([f"seed {self.seed}: {len(self.anomalies)} anomalies", *self.anomalies[:20], "", *found])


class Run:
    """The state of one run. A directed scenario supplies its own faults as ``trouble``."""

    def __init__(
        self,
        seed: str,
        *,
        shape: Shape | Callable[[str], Shape] | None = None,
        trouble: Callable[[Run], Coroutine[Any, Any, None]] | None = None,
        is_plain: bool = False,
    ) -> None:
        self.seed = seed
        self.rng = rng = Random(f"{seed}/run")
        self.trace = Trace()
        self.loop = SimLoop(Random(f"{seed}/loop"), self.trace)
        self.shape = shape(seed) if callable(shape) else shape or Shape.drawn(rng, seed, is_plain=is_plain)
        self.cluster = (HeadCluster if self.shape.has_standby else SimCluster)(self.loop, seed, self.shape, self.trace)
        lengths_s = _HEAD_TROUBLE_S if self.shape.has_standby else _TROUBLE_S
        self.trouble_s = Random(f"{seed}/length").choice(lengths_s) if trouble is None else _DIRECTED_TROUBLE_S
        self._trouble = trouble or random_trouble
        wals = list(self.shape.wal_classes)
        self.topics = {name: (wal, rng.randint(1, 2)) for name, wal in self.shape.topics.items()}
        parts = [Part(name, index) for name, (_, count) in self.topics.items() for index in range(count)]
        self.history = History()
        for name in self.topics:
            if trouble is None and rng.random() < _RETENTIONS:
                self.history.retention[name] = rng.choice(_RETENTION)
            elif self.shape.is_compacted:
                self.history.compacted.add(name)
        self._append_times = AppendTimes()
        self.clock = LoopClock(self.loop)
        self.world = World(self.clock, self.history, self.trace, parts)
        self.producers = Producers(self.world, self.cluster, self.client)
        self.transactions = transactions.Ledger(self.world) if self.shape.has_transactions else None
        self.sharing = share_members.Ledger(self.world, parts) if self.shape.has_share_groups else None
        self.application: streams_members.Application | None = None
        if self.shape.has_streams_groups:
            self.application = streams_members.Application(self.world, wals[0], self.client)
        self._bulk_loader = BulkLoader(self.cluster, self.world, self.client("bulk", gateways=1))
        self._extremes: list[ExtremeTopic | Crowd] = []
        if self.shape.has_extreme_topics:
            self._extremes += [ExtremeTopic(self.shape, self.world, self.client(f"extreme-{i}")) for i in range(3)]
        if self.shape.has_crowd:
            self._extremes.append(Crowd(self.shape, self.world, self.client("crowd")))
        self.anomalies: list[str] = []

    def execute(self) -> Report:
        content: list[bytes] = []
        with logging_to(self.trace), simulated_sockets(), checked_polls(self.seed, self.trace), scaled_to(self.shape):
            try:
                self.loop.run_until_complete(self._main())
                content = self.loop.run_until_complete(self.cluster.bucket.content())
            except (Deadlock, AssertionError, CorruptError) as error:  # the last: a client received a malformed batch
                self.anomalies.append(f"the run broke off: {error!r}")
            finally:
                seconds = self.loop.time() - 1_000.0
                self.loop.end()
        self.anomalies[:0] = [*self.loop.errors, *self.trace.errors, *self.cluster.failures, *self.cluster.validate()]
        self.anomalies += self.producers.anomalies()
        if self.history.logs:
            self.anomalies += check(self.history)
        return Report(
            seed=self.seed,
            anomalies=self.anomalies,
            trace=self.trace,
            digest=self.trace.digest(*content),
            history=self.history,
            seconds=seconds,
        )

    def client(self, name: str, *, gateways: int | None = None) -> Client:
        """Return a client of all gateways, or of only the first ``gateways``."""
        addresses = [self.cluster.gateway_address(index) for index in range(gateways or self.shape.gateways)]
        return Client(name, addresses, Random(f"{self.seed}/{name}"), self._append_times)

    async def expect_service(self, when: str) -> None:
        """Write a batch to each partition of the initial topics, and wait until it can be read."""
        try:
            async with asyncio.timeout(RECOVERY_S_MAX):
                await self._people.run(self._write_and_read())
        except TimeoutError:
            self.anomalies.append(f"the cluster did not serve all partitions {when} within {RECOVERY_S_MAX:.0f} s")
        else:
            self.trace.event("served", when)

    async def _write_and_read(self) -> None:
        parts = [part for part in self.world.parts if part.topic in self.topics]
        await self.producers.write_once("probe", parts)
        reader = self.client("probe-reader")
        for part in parts:
            await self._log(reader, part, self._acknowledged_end(part))

    async def _main(self) -> None:
        self.trace.event("shape", self.shape)
        if self.shape.unmounted_node is not None:
            self.cluster.file_system.inject(FileFault.UNMOUNTED, math.inf, self.shape.unmounted_node)
        await self.cluster.start()
        people = self._people = Process(self.loop, "clients", "clients")
        try:
            async with asyncio.timeout(_START_S_MAX):
                await people.run(self._create_topics())
                await people.run(self._first_writes())
        except TimeoutError:
            self.anomalies.append(f"the cluster did not start within {_START_S_MAX:.0f} s")
            return
        tasks = [people.run(client.run()) for client in self._clients()]
        tasks.append(people.run(self._create_more()))
        branching = people.run(branch_once(self, Random(f"{self.seed}/branch"))) if self.shape.has_branch else None
        await self._trouble(self)
        self.world.is_over = True
        await asyncio.sleep(self.cluster.faults.remaining_s)
        if self.shape.limits.garbage.erases:
            await asyncio.sleep(_ERASURE_S)
        try:
            async with asyncio.timeout(RECOVERY_S_MAX) as recovery:
                await asyncio.gather(*tasks)
                await people.run(self._read_everything(recovery))
                if branching is not None and (branch := await branching).created:
                    self.anomalies += [f"the branch: {problem}" for problem in await problems_of(self, branch)]
                await people.run(self.producers.continue_after_expiry())
        except TimeoutError:
            self.anomalies.append(
                f"the cluster did not recover within {RECOVERY_S_MAX:.0f} s after everything was healed"
            )
            return
        if isinstance(self.cluster, HeadCluster):
            await self.cluster.expect_hand_back()
        await self._expect_replaced_leaders_to_exit()
        await self._final_phases(people)

    async def _expect_replaced_leaders_to_exit(self) -> None:
        """Until it has exited, a leader that was replaced while it was starting can cause another failover."""
        until_s = self.loop.time() + _EXIT_S_MAX
        while (replaced := self.cluster.replaced_leaders()) and self.loop.time() < until_s:
            await self.clock.sleep(0.2)
        self.anomalies += [f"{one.name} was replaced, but did not exit within {_EXIT_S_MAX:.0f} s" for one in replaced]

    async def _final_phases(self, people: Process) -> None:
        if self.shape.has_relay:
            await people.run(expect_relay(self.cluster, self.world, self.client("relay-probe")))
        if self.shape.has_lasting_clients and self._trouble is random_trouble:
            await run_phase(self.cluster, self.world, self.client, Random(f"{self.seed}/lasting"))
        if self.shape.has_quiet_phase and self._trouble is random_trouble:
            await run_quiet_phase(self.cluster, self.world, self.client, Random(f"{self.seed}/quiet"))
        if self._trouble is random_trouble:
            await people.run(run_faulty_phase(self.shape, self.world, self.client, Random(f"{self.seed}/damage")))
        if self.shape.has_slow_phase and self._trouble is random_trouble:
            await run_slow_phase(self.cluster, self.world, self.client, Random(f"{self.seed}/slow"))
        if self.shape.has_following_clients and self._trouble is random_trouble:
            await run_following_phase(self.cluster, self.world, self.client, Random(f"{self.seed}/following"))
            if self.shape.ends_without_controller:
                await run_outage_phase(self.cluster, self.world, self.client, Random(f"{self.seed}/outage"))
        if self.shape.lasting_fault is not None:
            await run_availability_phase(self.cluster, self.world, self.client, Random(f"{self.seed}/availability"))

    def _clients(self) -> list[Any]:
        rng, world = self.rng, self.world
        clients: list[Any] = [*self.producers.applications()]
        clients += [Consumer(world, self.client(f"c{i}")) for i in range(1)]
        if self.shape.has_subscriber:
            client = self.client("subscriber")
            habits = Habits.drawn(client.rng, wants_session=client.rng.random() < 0.75)
            clients.append(Subscriber(self.cluster, world, client, habits))
        if self.shape.has_consumer_groups:
            member = partial(ConsumerMember, group="flock", uses=Uses(), processing_s_max=self.shape.processing_s_max)
            clients += [member(world, self.client(f"g{i}")) for i in range(3)]
        else:
            clients += [Member(world, self.client(f"m{i}"), "group") for i in range(2)]
        if rng.random() < 0.5:
            clients.append(Deleter(world, self.client("d0")))
        if self.shape.limits.garbage.erases:
            clients.append(Deleter(world, self.client("d1")))
        if self.transactions is not None:
            clients += self.transactions.clients(self.client)
        if self.sharing is not None:
            clients += [share_members.Member(self.sharing, self.client(f"s{i}")) for i in range(3)]
        if self.application is not None:
            clients += self.application.members
        if self.shape.has_bulk_loader:
            clients.append(self._bulk_loader)
        if self.shape.has_chorus:
            clients += self.producers.chorus()
        clients += self._extremes
        return clients + access.clients(self.cluster, world, self.client)

    async def _create_topics(self) -> None:
        client = self.client("admin")
        for name, (wal, count) in self.topics.items():
            while await self._try_create(client, name, count, wal) is not ErrorCode.none:
                await client.rest(0.5)
        if self.transactions is not None:
            wals = self.shape.wal_classes
            lacks_a_wal = any(wal not in wals for wal, _ in transactions.TOPICS.values())
            substitute = {"raylog.wal": wals[-1]} if lacks_a_wal else {}
            await self.transactions.prepare(client, self.shape.topic_configs | substitute)
        if self.sharing is not None:
            await self.sharing.prepare(client, self.shape.wal_classes[0])
        if self.shape.has_bulk_loader:
            await self._bulk_loader.prepare()
        for extreme in self._extremes:
            await extreme.prepare()

    async def _create_more(self) -> None:
        """Create further topics during the faults, and possibly delete them again."""
        client = self.client("founder")
        for number in range(self.rng.choice((0, 1, 3))):
            await client.rest(self.trouble_s / 2)
            name, wal = f"later-{number}", self.rng.choice(self.shape.wal_classes)
            if self.world.is_over:
                return
            asked = 1
            while await self._try_create(client, name, 1, wal) is not ErrorCode.none:
                asked += 1
                await client.rest(0.5)
            self.world.parts.append(Part(name, 0))
            # A topic whose creation was retried could reappear after its deletion, because an abandoned request may
            # still be in flight.
            if asked == 1 and self.rng.random() < 0.6:
                await client.rest(self.trouble_s / 2)
                await self._delete_topic(client, Part(name, 0))

    async def _try_create(self, client: Client, name: str, count: int, wal: str) -> ErrorCode:
        kept = self.history.retention.get(name, Retention())
        configs = {"raylog.wal": wal, "retention.ms": f"{kept.ms}", "retention.bytes": f"{kept.bytes}"}
        if kept.ms >= 0:  # in one segment, no record would expire while the producers write
            configs["segment.ms"] = f"{kept.ms // 3}"
        if name in self.history.compacted:
            configs |= {"cleanup.policy": "compact,delete", "segment.ms": "1500", "min.cleanable.dirty.ratio": "0.3"}
        configs |= self.shape.topic_configs
        if name == SECOND_TOPIC and self.shape.second_produce_path:
            configs["raylog.produce.path"] = self.shape.second_produce_path
        if self.shape.has_append_times:
            self._append_times.topics.add(name)
        try:
            error = await kafka.create_topic(client, name, count, configs)
        except Gone:
            return ErrorCode.request_timed_out
        return ErrorCode.none if error is ErrorCode.topic_already_exists else error

    async def _delete_topic(self, client: Client, part: Part) -> None:
        """Delete a topic. Clients stop using it, and its responses are no longer checked."""
        self.world.parts.remove(part)
        self.history.deleted.add(part)
        while True:
            try:
                error = await kafka.delete_topic(client, part.topic)
            except Gone:
                error = ErrorCode.request_timed_out
            self.trace.event("topic-deleted", f"{part.topic} {error.name}")
            if error in (ErrorCode.none, ErrorCode.unknown_topic_or_partition):
                return
            await client.rest(0.5)

    async def _first_writes(self) -> None:
        """Wait until every partition reports its end offset."""
        client = self.client("first")
        for part in self.world.parts:
            while await self._offset(client, part, kafka.LATEST) is None:
                await client.rest(0.2)

    async def _offset(self, client: Client, part: Part, which: int) -> int | None:
        """Return the log's start or end offset, or None if it is currently unavailable."""
        try:
            if which == kafka.EARLIEST:
                error, offset = await self.world.earliest(client, part)
            else:
                error, offset = await kafka.list_offset(client, part, which)
        except Gone:
            client.hang_up()
            return None
        if error not in (ErrorCode.none, *NOT_NOW):
            self.world.odd(f"{client.name} was told {error.name} by ListOffsets")
        return offset if error is ErrorCode.none else None

    async def _read_everything(self, recovery: asyncio.Timeout) -> None:
        """Write to each partition, which proves that its leader is current, and then read the whole partition. That
        takes longer after a long run, so each partition that has been read renews the time limit."""

        def renew() -> None:
            recovery.reschedule(self.loop.time() + RECOVERY_S_MAX)

        await self.producers.write_once("last", self.world.parts)
        reader = self.client("reader")
        for part in self.world.parts:
            self.history.logs[part] = await self._log(reader, part, self._acknowledged_end(part))
            renew()
        while await self._final_commits(reader) is None:
            await reader.rest(0.3)
        if self.transactions is not None:
            await self.transactions.judge(reader)
        if self.sharing is not None:
            await self.sharing.judge(reader, renew)
        if self.application is not None:
            await self.application.judge()

    def _acknowledged_end(self, part: Part) -> int:
        """Return the offset after the partition's last acknowledged record."""
        written = [batch for batch in self.history.batches if batch.part == part and batch.is_acknowledged]
        return max((batch.base_offset + len(batch.values) for batch in written), default=0)

    async def _log(self, reader: Client, part: Part, acknowledged_end: int) -> list[Found]:
        # A lower end offset comes from a leader that has not noticed that it is fenced.
        patient_until_s = self.loop.time() + _STUCK_S
        while (end := await self._offset(reader, part, kafka.LATEST)) is None or (
            end < acknowledged_end and self.loop.time() < patient_until_s
        ):
            await reader.rest(0.3)
        start = await self._start(reader, part)
        log: list[Found] = []
        position = start
        went_on_at_s = self.loop.time()
        while position < end:
            try:
                error, _, records, next_offset = (await kafka.fetch(reader, {part: position}))[part]
            except Gone:
                reader.hang_up()
                continue
            if error is ErrorCode.offset_out_of_range:
                # Retention continues during this read.
                start = await self._start(reader, part)
                if start <= position:
                    self.world.odd(f"{part}@{position} is out of range, and the log goes from {start} to {end}")
                    break
                log.clear()
                position = start
                continue
            log += records
            if next_offset > position:
                position, went_on_at_s = next_offset, self.loop.time()
            elif self.loop.time() - went_on_at_s > _STUCK_S:
                self.world.odd(
                    f"lost writes: {part}@{position} cannot be read ({error.name}), and the log ends at {end}"
                )
                break
            else:
                await reader.rest(0.1)
        self.history.starts[part] = start
        return log

    async def _start(self, reader: Client, part: Part) -> int:
        while (start := await self._offset(reader, part, kafka.EARLIEST)) is None:
            await reader.rest(0.3)
        return start

    async def _final_commits(self, reader: Client) -> dict[Part, int] | None:
        try:
            return await committed_offsets(self.world, reader, "group", list(self.world.parts))
        except Gone:
            reader.hang_up()
            return None


async def random_trouble(run: Run) -> None:
    """Run the seed's faults and operations, and then heal the cluster."""
    nemesis = Nemesis(run.cluster, Random(f"{run.seed}/nemesis"))
    rng = Random(f"{run.seed}/operations")
    operations = [asyncio.ensure_future(OPERATIONS[each](run.cluster, rng)) for each in run.shape.operations]
    if run.shape.has_relay:
        operations.append(asyncio.ensure_future(disturb_files(run.cluster, Random(f"{run.seed}/file faults"))))
    await nemesis.run(run.trouble_s)
    for operation in operations:
        if not operation.cancel():
            operation.result()
    nemesis.heal()


async def amid_random_trouble(run: Run, *further: Coroutine[Any, Any, None]) -> None:
    """Inject random faults, and additional ones for the same duration."""
    tasks = [asyncio.ensure_future(one) for one in further]
    try:
        await random_trouble(run)
    finally:
        for task in tasks:
            task.cancel()


@contextmanager
def logging_to(trace: Trace) -> Iterator[None]:
    """Send the warnings and errors that roles log to the trace, and nowhere else."""
    handler = _LogToTrace(trace)
    logger = logging.getLogger("raylog")
    level, propagate = logger.level, logger.propagate
    logger.addHandler(handler)
    logger.setLevel(logging.WARNING)
    logger.propagate = False
    try:
        yield
    finally:
        logger.removeHandler(handler)
        logger.setLevel(level)
        logger.propagate = propagate


class _LogToTrace(logging.Handler):
    """Adds the roles' log messages to the trace. A programming error is an anomaly, even if the role continues."""

    def __init__(self, trace: Trace) -> None:
        super().__init__()
        self._trace = trace

    def emit(self, record: logging.LogRecord) -> None:
        values = getattr(record, "raylog_fields", {})
        error = record.exc_info[1] if record.exc_info else None
        text = " ".join(f"{key}={value}" for key, value in values.items())
        self._trace.event("log", f"{record.getMessage()} {text}{f' {error!r}' if error else ''}")
        must_not_fail = Path(record.pathname).parent.name == "maintenance" or record.msg in _NEVER_LOGGED
        if error is not None and (must_not_fail or not is_expected(error)):
            self._trace.errors.append(f"{record.getMessage()}: {error!r} {text}")


def simulate(seed: str, **options: Any) -> Report:
    """Run one seed."""
    with forgotten():
        return Run(seed, **options).execute()
