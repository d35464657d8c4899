"""Creates branches of a simulated cluster's bucket, and checks that they have all their records."""

import asyncio
from dataclasses import dataclass, field
from random import Random
from typing import TYPE_CHECKING, Any

from raylog.backup.check import check_bucket
from raylog.branches.create import Created, create_branch
from raylog.bucket.source import Source
from raylog.deletion.history import oldest_moment
from raylog.model.errors import InvalidError, RaylogError, RetryError
from raylog.model.ids import TopicPartition
from raylog.storage.marker_store import history_windows
from raylog.storage.stores.branch_store import BranchStore
from raylog.storage.stores.memory_store import MemoryStore
from tests.sim.kafka import Part
from tests.sim.loop import Process

if TYPE_CHECKING:
    from tests.sim.run import Run

CREATOR = "creator"
AT_ONCE = "add --at-once"
"""The remedy in each refusal of a snapshot that may lack acknowledged records."""
CLOCKS_DISAGREE = "and the bucket disagree on whether"


@dataclass(slots=True)
class Branch:
    bucket: MemoryStore
    created_ms: int
    before: dict[Part, int]
    """The end offsets of the records acknowledged before ``at_ms``, or before the creation began."""
    at_ms: int | None = None
    """The past time from which the branch starts, if any."""
    after: dict[Part, int] = field(default_factory=dict)
    """The first offsets of the records sent after the branch's snapshot."""
    waits_for_wals: bool = True
    created: Created | None = None


async def branch_once(run: Run, rng: Random) -> Branch:
    """Try to create a branch at some time during the run's faults."""
    await asyncio.sleep(rng.uniform(0, run.trouble_s))
    branch = Branch(bucket=MemoryStore(run.clock), before=acknowledged_ends(run), created_ms=run.clock.wall_ms())
    creator = run.cluster._start_task(CREATOR, lambda process: try_to_create(run, process, branch))
    exited = asyncio.Event()
    creator.on_death.append(exited.set)
    await exited.wait()
    if branch.created is not None:
        run.trace.event("branch", branch.created.moment_ms)
        if branch.created.unsure:  # the operator is told that unflushed records may be missing
            branch.before.clear()
    return branch


def acknowledged_ends(run: Run) -> dict[Part, int]:
    return {part: run._acknowledged_end(part) for part in run.world.parts}


async def try_to_create(run: Run, process: Process, branch: Branch) -> None:
    """Create the branch. If it is refused for unflushed records, accept their loss: it must still be consistent."""
    roles = run.cluster._roles
    try:
        branch.created = await create_branch(
            roles.store(process),
            branch.bucket,
            clock=roles.clock(process),
            rng=roles.rng(process),
            limits=run.shape.limits,
            at_ms=branch.at_ms,
            waits_for_wals=branch.waits_for_wals,
        )
    except RaylogError as error:
        run.trace.event("no-branch", f"{process.name} {error}")
        if branch.waits_for_wals and isinstance(error, InvalidError) and AT_ONCE in str(error):
            if run.shape.clocks_agree and CLOCKS_DISAGREE in str(error):
                run.world.odd(f"a branch is refused, although all clocks agree: {error}")
            branch.waits_for_wals = False
            await try_to_create(run, process, branch)
            return
        oldest_ms = oldest_moment(await history_windows(run.cluster.bucket.objects), run.clock.wall_ms())
        may_be_gone = branch.at_ms is not None and (oldest_ms is None or branch.at_ms < oldest_ms)
        if not isinstance(error, RetryError) and not may_be_gone:
            run.world.odd(f"a branch could not be created: {error!r}")


async def problems_of(run: Run, branch: Branch) -> list[str]:
    """Describe the branch's missing objects, and its missing or surplus records."""

    async def parent(url: str) -> Any:
        return run.cluster.bucket.objects

    store = BranchStore(branch.bucket, parent)
    tools: dict[str, Any] = {"clock": run.clock, "rng": run.rng}
    report = await check_bucket(store, verify=False, step=lambda *_: None, limits=run.shape.limits, **tools)
    problems = [f"{problem.key} {problem.message}" for problem in report.problems]
    source = Source(store, limits=run.shape.limits.log, **tools)
    await source.refresh()
    for part, end in branch.before.items():
        topic = source.metadata.topic(part.topic)
        found = source.partition(TopicPartition(topic.topic_id, part.index)) if topic else None
        if topic and (found is None or found.high_watermark < end):
            problems.append(f"{part} ends before {end}, where the parent had acknowledged records")
        if found and found.high_watermark > branch.after.get(part, found.high_watermark):
            problems.append(f"{part} goes on after {branch.after[part]}, with records that were sent later")
    return problems
