"""Directed scenarios for past points in time at which file WALs held unflushed records, while leaders crashed and
partitions moved."""

import asyncio
from types import SimpleNamespace
from typing import NamedTuple
from uuid import UUID

from raylog.branches.restore import find_topic
from raylog.leader_log.checkpoint_format import decode_checkpoint_state
from raylog.leader_log.run_reader import read_rows
from raylog.model.errors import InvalidError, RetryError
from raylog.model.ids import TopicId
from raylog.partition.config import config_of
from raylog.partition.partition import Partition
from raylog.storage.handover import read_handover
from raylog.storage.keys import METADATA_PREFIX
from raylog.storage.stores.memory_store import MemoryStore
from tests.sim import transactions
from tests.sim.branches import Branch, acknowledged_ends, problems_of, try_to_create
from tests.sim.bucket import BucketClient
from tests.sim.kafka import Part
from tests.sim.loop import Process
from tests.sim.nemesis import Nemesis
from tests.sim.run import Run
from tests.sim.shape import Shape, limits

UNFLUSHED_SHAPE = Shape(has_transactions=True, clocks_agree=True, limits=limits(trim_grace_s=60.0))
RECOVERED_SECONDS_SHAPE = Shape(wal_classes=("file",), clocks_agree=True, limits=UNFLUSHED_SHAPE.limits)
_SECONDS = 6
_TOPIC = "tx-file"


class _Second(NamedTuple):
    """The clients' state at the start of one second."""

    at_ms: int
    ends: dict[Part, int]
    committed: set[int]
    """The numbers of the committed transactions."""
    may_be_committed: set[int]


async def unflushed(run: Run) -> None:
    """Inject faults, and then create a branch and restore a topic at each second of that period.

    Both must have every record acknowledged before that second, and none sent later. The restored topic must have no
    partial transaction.
    """
    cluster, rng = run.cluster, run.rng
    nemesis = Nemesis(cluster, rng)
    troubles = (nemesis.move, nemesis.move, nemesis._kill, nemesis._kill, lambda: _move_into_an_outage(run, nemesis))
    ledger = run.transactions._transactions
    seconds: list[_Second] = []
    for _ in range(_SECONDS):
        wait_s = (1000 - run.clock.wall_ms() % 1000) / 1000
        cluster.loop.later(wait_s + rng.uniform(-0.4, 0.3), rng.choice(troubles))
        await asyncio.sleep(wait_s - 0.001)
        ends, committed = acknowledged_ends(run), {one.number for one in ledger if one.is_committed}
        await asyncio.sleep(0.002)
        asked = {one.number for one in ledger if one.may_be_committed}
        seconds.append(_Second(run.clock.wall_ms() // 1000 * 1000, ends, committed, asked))
    cluster.bucket.ambush = None
    run.world.is_over = rng.random() < 0.5  # then leaders have no later batches, and are asked to flush
    await asyncio.sleep(1.0)
    run.world.is_over = True
    await asyncio.sleep(4.0)
    for second in seconds:
        await _branch(run, second)
        await Process(run.loop, "finder", "clients").run(_restore(run, second))


async def recovered_seconds(run: Run) -> None:
    """Kill the leaders just after the first writes of a second, and then create a branch at the start of that second.

    The successors flush those writes, so only the WALs can tell them that the branch must not have them.
    """
    writer = Process(run.loop, "punctual", "clients")
    seconds: list[_Second] = []
    for number in range(3):
        await run.expect_service("before the leaders are killed")
        ends = acknowledged_ends(run)
        await asyncio.sleep((1001 - run.clock.wall_ms() % 1000) / 1000)
        seconds.append(_Second(run.clock.wall_ms() // 1000 * 1000, ends, set(), set()))
        await writer.run(run.producers.write_once(f"punctual-{number}", [Part("file-topic", 0)]))
        for leader in list(run.cluster.leaders.values()):
            run.cluster.kill(leader)
    run.world.is_over = True
    await asyncio.sleep(4.0)
    for second in seconds:
        await _branch(run, second)


def _move_into_an_outage(run: Run, nemesis: Nemesis) -> None:
    """Start a bucket outage once the controller has recorded a release, so that the next leader serves from its WAL
    alone."""
    bucket, keys = run.cluster.bucket, []

    def ambush(_: Process, what: str, key: str) -> None:
        if what == "put-new":
            keys.append(key)
            if key.startswith(METADATA_PREFIX) and any("/handover/" in earlier for earlier in keys):
                bucket.ambush = None
                bucket.go_away(1.5)

    bucket.ambush = ambush
    nemesis.move()


async def _branch(run: Run, second: _Second) -> None:
    branch = Branch(bucket=MemoryStore(run.clock), created_ms=0, before=second.ends, at_ms=second.at_ms)
    for batch in run.history.batches:
        if batch.is_acknowledged and batch.sent_at_ms >= second.at_ms and batch.base_offset >= 0:
            branch.after[batch.part] = min(batch.base_offset, branch.after.get(batch.part, batch.base_offset))
    creator = Process(run.loop, f"creator-{second.at_ms}", "clients")
    await creator.run(try_to_create(run, creator, branch))
    if branch.created is not None:
        run.trace.event("branch", f"{second.at_ms}")
        unsure = [f"leader {one} is unsure" for one in branch.created.unsure]
        for problem in (*unsure, *await problems_of(run, branch)):
            run.world.odd(f"the branch of {second.at_ms}: {problem}")


async def _restore(run: Run, second: _Second) -> None:
    objects, tools = BucketClient(run.cluster.bucket), {"clock": run.clock, "rng": run.rng, "limits": run.shape.limits}
    try:
        topic = await find_topic(objects, _TOPIC, second.at_ms, TopicId(UUID(int=7)), **tools)
    except (InvalidError, RetryError) as error:
        run.trace.event("not-restored", f"{second.at_ms} {error}")
        return
    run.trace.event("restored", f"{second.at_ms}")
    there: set[str] = set()
    for leader_id, number in {(one.leader_id, one.handover) for one in topic.partitions}:
        for led in decode_checkpoint_state(await read_handover(objects, leader_id, number)).partitions:
            core = Partition(partition=led.partition, topic_name=_TOPIC, config=config_of({}, {}), snapshot=led.state)
            there |= await _committed(run, core)
    for one in run.transactions._transactions:
        wanted = {value for part, values in one.values.items() if part.topic == _TOPIC for value in values}
        may_be = [set()] * (one.number not in second.committed) + [wanted] * (one.number in second.may_be_committed)
        if wanted & there not in may_be:
            run.world.odd(f"{_TOPIC} of {second.at_ms} has {len(wanted & there)} of the {len(wanted)} values of {one}")


async def _committed(run: Run, core: Partition) -> set[str]:
    end = core.high_watermark
    read = [(await read_rows(run.cluster.bucket.objects, [row]))[row] for row in core.index]
    fetched = SimpleNamespace(
        records=b"".join(read),
        aborted_transactions=core.aborted_transactions(0, end),
        high_watermark=end,
        last_stable_offset=end,
        error_code=None,
    )
    return {value for _, value in transactions._committed(fetched, 0).found}
