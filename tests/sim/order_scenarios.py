"""Directed scenarios for the order of a producer's batches (docs/internals/writes.md)."""

import asyncio
from contextlib import closing, suppress
from dataclasses import replace
from typing import Any

from kio.schema.errors import ErrorCode

from raylog.gateway.leaders.produce_channel import ProduceChannel
from raylog.gateway.presence import STUCK_S
from raylog.leader.leader import Leader
from raylog.model.admin import Move
from tests.sim import kafka
from tests.sim.kafka import Connection, Part
from tests.sim.loop import Process
from tests.sim.nemesis import Nemesis
from tests.sim.producer.profiles import LIBRDKAFKA, PROFILES, Settings
from tests.sim.request_faults import Fault, Trap
from tests.sim.run import Run
from tests.sim.shape import ALWAYS_BUSY_S, Shape, limits
from tests.sim.transactions import OLD, Lost, Transaction, Transactor

_LIMITS = limits(checkpoint_slots=40, trim_grace_s=60.0)
PIPELINED_SHAPE = Shape(
    wal_classes=("object", "file"),
    has_zones=True,
    has_streaming_producers=True,
    limits=replace(_LIMITS, leader=replace(_LIMITS.leader, early_bytes_max=200)),
)
"""A leader holds only one request for an arriving partition, so it rejects some and would accept the next."""
_DELAYED = ("bucket leader put-new leaders/log", "bucket gateway put-new uploads", "response leader gateway")
OVERTAKING_SHAPE = Shape(gateways=1, limits=_LIMITS)
"""With one broker, a producer keeps its connection when a partition moves."""
BUSY_SHAPE = replace(OVERTAKING_SHAPE, busy_period_s=ALWAYS_BUSY_S)
SLOW_LEADERS_SHAPE = Shape(limits=replace(_LIMITS, gateway=replace(_LIMITS.gateway, straggler_s_max=0.5)))
_STALL_S = 3.0
"""Long enough for a gateway to find a request overdue, and far shorter than the request's timeout."""
_PRODUCE_TIMEOUT_S = 1.0
EXPIRED_UPLOADS_SHAPE = Shape(has_zones=True, limits=_LIMITS)
CUT_OFF_BATCH_SHAPE = Shape(gateways=2, limits=_LIMITS)
_CUT_S = 3.0
"""Long enough for a gateway to find a node unreachable."""


async def pipelined(run: Run) -> None:
    """Move partitions, and delay or fail the requests of producers that always have more batches in flight."""
    cluster, rng = run.cluster, run.rng
    nemesis = Nemesis(cluster, rng)
    for _ in range(10):
        for site in rng.sample(_DELAYED, 2):
            cluster.faults.arm(Trap(prefix=site, fault=Fault(delay_s=rng.uniform(0.1, 0.4)), stalls="key"))
        if rng.random() < 0.5:
            nemesis.move()
        else:
            for _ in range(3):
                await asyncio.sleep(0.07)
                cluster.faults.arm(Trap(prefix="call gateway leader 0", fault=Fault(fails=True)))
        await asyncio.sleep(rng.uniform(0.3, 0.7))
    nemesis.heal()


async def overtaking_moves(run: Run) -> None:
    """Move a partition while a batch is delayed on its way to the old leader, and keep sending batches behind it.

    The producer is not idempotent, so the new leader cannot notice the gap.
    """
    run.world.is_over = True  # the usual clients' requests would spring the traps
    process = Process(run.loop, "streamer", "clients")
    for number in range(3):
        await process.run(_write_during_move(run, f"streamer-{number}"))


async def _write_during_move(run: Run, name: str) -> None:
    client, cluster, part = run.client(name), run.cluster, run.rng.choice(run.world.parts)
    state = cluster.controller.role._parts.metadata.durable
    topic = state.topic(part.topic)
    leaders = {id_ for id_, leader in state.leaders.items() if leader.wal_class == state.wal_class(topic)}
    (target,) = leaders - {topic.partitions[part.index].leader_id}
    with run.producers.start(client, Settings(profile=LIBRDKAFKA, is_idempotent=False)) as producer:

        async def send() -> None:
            run.producers.send(producer, client, [part])
            await asyncio.sleep(0.2)

        cluster.faults.arm(Trap(prefix="call gateway leader 0", fault=Fault(delay_s=_STALL_S)))
        while not cluster.faults.remaining_s:
            await send()
        run.trace.event("move", f"{part} to {target}")
        await cluster.seat.call("move_partitions", [Move(topic=part.topic, partition=part.index, to_leader=target)])
        while cluster.faults.remaining_s:
            await send()
        await producer.flush()


async def suspended_table(run: Run) -> None:
    """Suspend a gateway while a table waits for its round, until the client of its row has long given up."""
    run.world.is_over = True  # the usual clients' tables would wait too
    await Process(run.loop, "impatient", "clients").run(_abandon_waiting_row(run))


async def _abandon_waiting_row(run: Run) -> None:
    client, cluster, part = run.client("impatient"), run.cluster, Part("waiting", 0)
    await kafka.ensure_topic(client, part.topic, 1, {"raylog.wal": "object"})
    await asyncio.sleep(3.0)  # for the topic's route, and the usual clients' last batches

    def send(connection: Connection) -> asyncio.Future[Any]:
        return kafka.send_batch(connection, part, kafka.batch_of(["x"], run.clock.wall_ms()))

    def is_waiting() -> bool:
        channels = (each.protocol for each in cluster.network.open)
        return any(isinstance(each, ProduceChannel) and each._is_in_round for each in channels)

    with closing(await client.connect(Connection)) as one, closing(await client.connect(Connection)) as other:
        for _ in range(50):
            _, before = kafka.produce_outcome(await send(one))
            responses = [send(one), send(other)]
            await asyncio.sleep(0.003)
            if is_waiting():
                break
            await asyncio.gather(*responses)
        assert is_waiting(), "no table has waited"
        cluster.pause(cluster.gateways[0], STUCK_S + 0.2)
        for response in responses:
            response.cancel()
    await asyncio.sleep(STUCK_S + 2.0)
    with closing(await client.connect(Connection)) as connection:
        _, after = kafka.produce_outcome(await send(connection))
    assert 0 <= before < after, "a batch has failed"
    if after > before + 2:
        run.world.odd("late write: a table left after its gateway's suspension")


async def cut_off_batch(run: Run) -> None:
    """Cut a gateway off from a leader with a batch on the way, and heal the cut after the batch has timed out."""
    run.world.is_over = True  # the usual clients would open newer connections, which fence the old one
    await Process(run.loop, "stranded", "clients").run(_write_into_cut(run))


async def _write_into_cut(run: Run) -> None:
    client, cluster = run.client("stranded"), run.cluster
    parts = [Part("stranded", index) for index in range(2)]
    await kafka.ensure_topic(client, "stranded", len(parts), {"raylog.wal": "object"})
    await asyncio.sleep(3.0)  # for the topic's route, and the usual clients' last batches

    async def write(part: Part) -> tuple[ErrorCode, int]:
        batch = kafka.batch_of(["x"], run.clock.wall_ms())
        return kafka.produce_outcome(await kafka.send_batch(connection, part, batch))

    with closing(await client.connect(Connection)) as connection:
        before = {part: (await write(part))[1] for part in parts}
        cluster.network.silence(*run.shape.nodes, _CUT_S)
        errors = {part: (await write(part))[0] for part in parts}
        (remote,) = [part for part in parts if errors[part] is ErrorCode.request_timed_out]
        await asyncio.sleep(2 * _CUT_S)
        _, after = await write(remote)
    assert 0 <= before[remote] < after, "a batch has failed"
    if after > before[remote] + 1:
        run.world.odd("late write: a batch reached its leader after the cut in which it had timed out")


async def slow_leaders(run: Run) -> None:
    """Stall the leaders' writes to the bucket, so that responses from an object WAL hold up those from a file WAL.

    The leaders stay reachable. The producer is not idempotent, so each retry would be a duplicate.
    """
    await Process(run.loop, "patient", "clients").run(_write_during_stall(run))


async def _write_during_stall(run: Run) -> None:
    client, faults = run.client("patient"), run.cluster.faults
    site, stall = "bucket leader put-new leaders/log", Fault(delay_s=_STALL_S)
    for leader in run.cluster.leaders.values():
        faults.arm(Trap(prefix=site, process=leader.name, fault=stall, stalls="site"))
    with run.producers.start(client, Settings(profile=client.rng.choice(PROFILES), is_idempotent=False)) as producer:
        for _ in range(6):
            run.producers.send(producer, client, [Part("object-topic", 0), Part("file-topic", 0)])
            await producer.flush()
    faults.disarm()


async def early_retries(run: Run) -> None:
    """Let an idempotent producer retry a batch that an outage keeps from becoming durable, and kill the leaders."""
    await Process(run.loop, "retrying", "clients").run(_retry_during_outage(run))


async def _retry_during_outage(run: Run) -> None:
    client, cluster, part = run.client("retrying"), run.cluster, Part("object-topic", 0)
    with run.producers.start(client, Settings(profile=LIBRDKAFKA, timeout_s=1.0)) as producer:
        run.producers.send(producer, client, [part])
        await producer.flush()
        cluster.bucket.go_away(6.0)
        run.producers.send(producer, client, [part])
        await asyncio.sleep(4.0)
        for process in list(cluster.leaders.values()):
            cluster.kill(process, power_lost=False)
        await producer.flush()


async def expired_uploads(run: Run) -> None:
    """Let a producer's first batch for a partition time out during its upload, and then send the second.

    The producer has not seen the error by then, because its gateway is paused.
    """
    process = Process(run.loop, "hasty", "clients")
    for number in range(6):
        await process.run(_write_behind_expired_upload(run, f"hasty-{number}"))


async def _write_behind_expired_upload(run: Run, name: str) -> None:
    client, cluster = run.client(name), run.cluster
    part, stall = Part("object-topic", 0), Fault(delay_s=1.3 * _PRODUCE_TIMEOUT_S)
    for _ in range(run.shape.gateways):
        cluster.faults.arm(Trap(prefix="bucket gateway put-new uploads", fault=stall, stalls="site"))
    with run.producers.start(client, Settings(profile=LIBRDKAFKA, timeout_s=_PRODUCE_TIMEOUT_S)) as producer:
        run.producers.send(producer, client, [part])
        await asyncio.sleep(0.9 * _PRODUCE_TIMEOUT_S)
        cluster.faults.disarm()
        for gateway in cluster.gateways:
            cluster.pause(gateway, 0.3 * _PRODUCE_TIMEOUT_S)
        await asyncio.sleep(0.2 * _PRODUCE_TIMEOUT_S)
        run.producers.send(producer, client, [part])
        await producer.flush()


async def failed_verifications(run: Run) -> None:
    """Pause the coordinators, so that the verification of a transaction's first batch times out, but not the second's.

    Each transaction has a new producer id, because a partition that knows the producer would notice the gap.
    """
    process = Process(run.loop, "newcomers", "clients")
    for number in range(2):
        await process.run(_Newcomer(run, f"newcomer-{number}").run())


class _Newcomer(Transactor):
    """Commits one transaction of two batches on the object WAL. The coordinators are on the file WAL."""

    def __init__(self, run: Run, name: str) -> None:
        assert run.transactions is not None
        super().__init__(run.world, run.client(name), run.transactions._transactions, name, OLD)
        self._cluster = run.cluster

    def _settings(self) -> Settings:
        return replace(super()._settings(), profile=LIBRDKAFKA, timeout_s=_PRODUCE_TIMEOUT_S)

    async def run(self) -> None:
        with suppress(Lost):
            await self._init()
            await self._finish(await self._begin(), is_commit=True)
        self._close_producer()

    async def _begin(self) -> Transaction:
        assert self._producer is not None
        part, first, second = Part("tx-object", 0), f"{self._id}:first", f"{self._id}:second"
        transaction = Transaction(producer=self._id, number=len(self._ledger), values={part: [first, second]})
        self._ledger.append(transaction)
        await self._announce([part], transaction)
        for process in filter(_coordinates_transactions, self._cluster.leaders.values()):
            self._cluster.pause(process, 1.2 * _PRODUCE_TIMEOUT_S)
        self._producer.send(part, [first])
        await asyncio.sleep(0.8 * _PRODUCE_TIMEOUT_S)
        await self._write({part: [second]})
        return transaction


def _coordinates_transactions(process: Process) -> bool:
    parts = process.role._parts if isinstance(process.role, Leader) else None
    return parts is not None and bool(parts.coordinators.transactions._runtimes)
