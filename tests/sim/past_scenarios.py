"""Directed scenarios that restore topics and create branches at unretained points in time, while the garbage collector
deletes their objects."""

import asyncio
from collections.abc import Sequence
from dataclasses import replace

from raylog.bucket.source import Source
from raylog.leader_log.row_location import object_key
from raylog.model.errors import InvalidError, NotFoundError, RetryError
from raylog.storage.keys import (
    CLOCK_PROBE_KEY,
    DOOMED_PREFIX,
    NEEDED_BY_BRANCHES_PREFIX,
)
from raylog.storage.stores.memory_store import MemoryStore
from tests.sim.branches import Branch, acknowledged_ends, problems_of, try_to_create
from tests.sim.bucket import BucketClient
from tests.sim.garbage import ROLE as COLLECTOR
from tests.sim.kafka import Part
from tests.sim.log_scenarios import delete_acknowledged_records
from tests.sim.loop import Process
from tests.sim.run import Run
from tests.sim.shape import Shape, limits

GRACE_S = 4.0
_LIMITS = limits(checkpoint_slots=2, trim_grace_s=GRACE_S, garbage_interval_s=0.7)
UNKEPT_SHAPE = Shape(
    gateways=1,
    leaders_per_class=1,
    limits=replace(
        _LIMITS,
        compaction=replace(_LIMITS.compaction, interval_s=3600.0),
    ),
)
"""Records stay in their slots."""
COLLECTED_PAST_SHAPE = Shape(gateways=1, leaders_per_class=1, wal_classes=("object",), limits=_LIMITS)
"""Object compaction frees all old slots, so no later one reveals the hole. Nor does a search for unflushed records."""
_TOPIC = "object-topic"
_STEPS = ("looked", "signed", "looked again", "deleted")


class _Meeting:
    """A race between the garbage collection of deleted records' slots and a restore or branch that needs those
    slots."""

    def __init__(self, run: Run) -> None:
        self.run = run
        self._moments: list[tuple[int, dict[Part, int]]] = []
        """Points in time, each with the end offsets of the records acknowledged before it."""
        self._branches: list[Branch] = []
        self._restored: dict[str, dict[Part, int]] = {}

    async def deleter_at(self, step: str, pause_s: float) -> Process | None:
        """Return the garbage collector, paused after the given one of ``_STEPS``, or None if it did not take that
        step."""
        run = self.run
        for _ in range(6):
            await asyncio.sleep(GRACE_S / 4)
            self._note_moment()
        await asyncio.sleep(GRACE_S / 4)
        # So the next round is the first one that can find the slots.
        if rounds := [one.main for one in run.cluster.everyone if one.name.startswith(COLLECTOR) and one.main]:
            await asyncio.wait(rounds)
        self._note_moment()
        await Process(run.loop, "operator", "clients").run(delete_acknowledged_records(run))
        steps: dict[Process, str] = {}
        asleep: asyncio.Future[Process] = run.loop.create_future()

        def ambush(sender: Process, what: str, key: str) -> None:
            if not sender.name.startswith(COLLECTOR) or key == CLOCK_PROBE_KEY or asleep.done():
                return
            if key == NEEDED_BY_BRANCHES_PREFIX:
                steps[sender] = "looked again" if steps.get(sender) else "looked"
            elif what == "delete" or key.startswith(DOOMED_PREFIX):
                steps[sender] = "deleted" if what == "delete" else "signed"
            if steps.get(sender) == step:
                run.cluster.pause(sender, pause_s)
                asleep.set_result(sender)

        run.cluster.bucket.ambush = ambush
        await asyncio.wait([asleep], timeout=GRACE_S)
        run.cluster.bucket.ambush = None
        return asleep.result() if asleep.done() else None

    def _note_moment(self) -> None:
        ends = {part: end for part, end in acknowledged_ends(self.run).items() if part.topic == _TOPIC}
        self._moments.append((self.run.clock.wall_ms(), ends))

    def branch(self, moments: Sequence[int]) -> None:
        """Start creating a branch at one of these points in time."""
        run = self.run
        at_ms, ends = self._moments[run.rng.choice(moments)]
        self._branches.append(
            attempt := Branch(
                bucket=MemoryStore(run.clock), created_ms=at_ms, before=ends, at_ms=at_ms, waits_for_wals=False
            )
        )
        run.cluster._start_task("creator", lambda process: try_to_create(run, process, attempt))

    async def restore(self, moments: Sequence[int]) -> None:
        """Restore the topic to one of these points in time."""
        at_ms, ends = self._moments[self.run.rng.choice(moments)]
        self._restored[name := f"restored-{len(self._restored)}"] = ends
        try:
            await self.run.cluster.seat.call("restore_topic", _TOPIC, at_ms, name)
        except (InvalidError, RetryError) as error:
            self.run.trace.event("not-restored", f"{name} {error}")

    async def judge(self) -> None:
        """Check that each successful branch or restore has all its records."""
        run = self.run
        for branch in self._branches:
            if branch.created:
                run.trace.event("branch", f"{branch.at_ms}")
                for problem in await problems_of(run, branch):
                    run.world.odd(f"the branch of {branch.at_ms}: {problem}")
        source = Source(BucketClient(run.cluster.bucket), clock=run.clock, rng=run.rng, limits=run.shape.limits.log)
        await source.refresh()
        for name, ends in self._restored.items():
            if (topic := source.metadata.topic(name)) is None:
                continue
            run.trace.event("restored", name)
            for number, core in source.partitions(topic):
                assert core is not None and core.high_watermark >= ends[Part(_TOPIC, number)], f"{name} ends too soon"
                try:
                    await asyncio.gather(*(run.cluster.bucket.objects.head(object_key(row)) for row in core.index))
                except NotFoundError as error:
                    run.world.odd(f"{name} has come back without an object: {error}")


async def unkept(run: Run) -> None:
    """Pause or kill the garbage collector at any step. Then request points in time whose logs may have been deleted."""
    meeting, rng = _Meeting(run), run.rng
    (step,) = rng.choices(_STEPS, weights=(3, 1, 3, 1))
    deleter = await meeting.deleter_at(step, rng.choice((0.9, 0.9, 3.0)) * GRACE_S)
    if deleter is not None and rng.random() < 0.2:
        run.cluster.kill(deleter)
    recent, any_ = range(-2, 0), range(7)
    if has_branch := rng.random() < 0.6:
        meeting.branch(recent)
    if not has_branch or rng.random() < 0.3:
        await meeting.restore(recent)
    await asyncio.sleep(rng.uniform(0.5, 2.0) * GRACE_S)
    run.world.is_over = True
    meeting.branch(any_)
    await meeting.restore(any_)
    await asyncio.sleep(3 * GRACE_S)
    await meeting.judge()


async def late_intent(run: Run) -> None:
    """Create a branch after the garbage collector has looked for pins, and before it writes its deletion intent."""
    meeting = _Meeting(run)
    run.world.is_over = True  # the usual clients may delete the old records, and the branch would need no garbage
    writing = Process(run.loop, "writer", "clients").run(run.producers.write_steadily(_TOPIC, 2 * GRACE_S))
    await meeting.deleter_at("looked", 2 * GRACE_S)
    meeting.branch([-1])
    await asyncio.sleep(3 * GRACE_S)
    await writing
    await meeting.judge()


async def overslept(run: Run) -> None:
    """Pause the garbage collector before it writes its marker object, until a topic has been restored and its pin
    removed. Other collectors run meanwhile."""
    meeting, cluster = _Meeting(run), run.cluster
    await meeting.deleter_at("looked", 4 * GRACE_S)
    run.world.is_over = True
    await meeting.restore([-1])
    cluster.usurp_controller()
    await asyncio.sleep(5 * GRACE_S)
    await meeting.judge()


async def collected_past(run: Run) -> None:
    """Request points in time after the garbage collector has deleted their part of the leaders' logs."""
    meeting = _Meeting(run)
    await meeting.deleter_at("deleted", 0.0)
    await asyncio.sleep(run.rng.uniform(0.5, 1.5) * GRACE_S)
    run.world.is_over = True
    for moment in range(7):
        meeting.branch([moment])
    await asyncio.sleep(2 * GRACE_S)
    await meeting.judge()
