"""Directed scenarios that create branches during garbage collection, and pause either process."""

import asyncio
from dataclasses import replace

from raylog.deletion.history import keep_history
from raylog.storage.common_moment import NOTICE_S, PATIENCE_S
from raylog.storage.keys import BRANCHES_PREFIX, LEADERS_PREFIX, METADATA_PREFIX, log_prefix
from raylog.storage.store_clock import CLOCK_SKEW_MS
from raylog.storage.stores.memory_store import MemoryStore
from tests.sim.branches import CREATOR, Branch, acknowledged_ends, problems_of, try_to_create
from tests.sim.garbage import ROLE as COLLECTOR
from tests.sim.loop import Process
from tests.sim.nemesis import Nemesis
from tests.sim.run import Run
from tests.sim.shape import Shape, limits

GRACE_S = 5.0
_LIMITS = limits(checkpoint_slots=2, trim_grace_s=GRACE_S, garbage_interval_s=0.5)
BRANCHED_SHAPE = Shape(
    gateways=1,
    wal_classes=("object",),
    limits=replace(_LIMITS, compaction=replace(_LIMITS.compaction, interval_s=1.5)),
)
"""Object compaction lags, so that old objects are still referenced but soon become garbage."""
FLUSHED_SHAPE = Shape(gateways=2, has_transactions=True, limits=limits(trim_grace_s=30.0))
"""Garbage collection waits for a branch creation, which in turn waits for the leaders."""
_HISTORY_S = 15
"""Short enough for points in time to expire while branches are being created."""


async def branched(run: Run) -> None:
    """Create branches one after another during partition moves and garbage collection.

    Creators and collectors pause between reading and acting, for less or more than the grace period. Some branches
    start from a past time, which the bucket may have retained. In the end, each branch must have all its objects.
    """
    cluster, rng = run.cluster, run.rng
    nemesis = Nemesis(cluster, rng)
    branches: list[Branch] = []

    def put_to_sleep(sender: Process, what: str, key: str) -> None:
        chance = 0.0
        if sender.name.startswith(CREATOR):
            chance = 0.04 if key.startswith((BRANCHES_PREFIX, LEADERS_PREFIX)) else 0.0
        elif sender.name.startswith(COLLECTOR) and what != "delete":
            chance = 0.15 if key.startswith(BRANCHES_PREFIX) else 0.003
        if rng.random() < chance:
            cluster.pause(sender, rng.choice((0.3, 1.5)) * GRACE_S)

    cluster.bucket.ambush = put_to_sleep
    has_history = rng.random() < 0.5
    if has_history:
        await keep_history(cluster.bucket.objects, _HISTORY_S, rng)
        await asyncio.sleep(CLOCK_SKEW_MS / 1000 + GRACE_S)
    moments: list[Branch] = []
    for _ in range(6):
        moments.append(
            branch := Branch(
                bucket=MemoryStore(run.clock), before=acknowledged_ends(run), created_ms=run.clock.wall_ms()
            )
        )
        if rng.random() < (0.6 if has_history else 0.3):
            past = rng.choice(moments[-4:])
            branch = replace(branch, before=past.before, at_ms=past.created_ms)
        branches.append(branch)
        cluster._start_task(CREATOR, lambda process, branch=branch: try_to_create(run, process, branch))
        if rng.random() < 0.3:
            nemesis.move()
        await asyncio.sleep(rng.uniform(0.5, 4.0))
    await asyncio.sleep(2 * GRACE_S)
    cluster.bucket.ambush = None
    await asyncio.sleep(2 * GRACE_S)
    for number, branch in enumerate(branches):
        if branch.created:
            run.trace.event("branch", f"{number}")
            for problem in await problems_of(run, branch):
                run.world.odd(f"branch {number}: {problem}")


async def sleeping_creator(run: Run) -> None:
    """Pause a branch's creator between reading the logs and pinning their objects, until its hold has expired and the
    garbage collector has deleted some of those objects.

    The cluster has no consumer groups. The creator reads their records, and so would notice the loss by accident.
    """
    cluster = run.cluster
    run.world.is_over = True
    writing = Process(run.loop, "writer", "clients").run(run.producers.write_steadily("object-topic", 2 * GRACE_S))
    await asyncio.sleep(1.0)
    branch = Branch(bucket=MemoryStore(run.clock), before=acknowledged_ends(run), created_ms=run.clock.wall_ms())
    creator = cluster._start_task(CREATOR, lambda process: try_to_create(run, process, branch))
    has_read_leaders = False

    def pause(sender: Process, what: str, key: str) -> None:
        nonlocal has_read_leaders
        if sender is creator and key.startswith(LEADERS_PREFIX):
            has_read_leaders = True
        elif sender is creator and has_read_leaders and key == log_prefix(METADATA_PREFIX):  # the check for gaps
            cluster.bucket.ambush = None
            cluster.pause(creator, 3 * GRACE_S)

    cluster.bucket.ambush = pause
    await writing
    await asyncio.wait([creator.main])
    for problem in await problems_of(run, branch) if branch.created else ():
        run.world.odd(f"the branch: {problem}")


async def branched_file_wals(run: Run) -> None:
    """Create a branch while leaders write to file WALs, partitions move, and processes pause or crash.

    If all leaders confirm the snapshot's time, the branch must have every record acknowledged before that time, and
    none sent after it.
    """
    cluster, rng = run.cluster, run.rng
    nemesis = Nemesis(cluster, rng)
    branch = Branch(bucket=MemoryStore(run.clock), before={}, created_ms=run.clock.wall_ms())
    ahead_ms = cluster._roles.clock(cluster.controller).wall_ms() - run.clock.wall_ms()
    creator = cluster._start_task(CREATOR, lambda process: try_to_create(run, process, branch))
    sleeper = rng.choice(list(cluster.leaders.values()))
    trouble = rng.choice((nemesis.move, nemesis._pause, nemesis._kill, lambda: cluster.pause(sleeper, PATIENCE_S)))
    cluster.loop.later(NOTICE_S - ahead_ms / 1000 + rng.uniform(-0.5, 0.1), trouble)
    acknowledged_ms: dict[int, int] = {}
    while not creator.is_dead:
        for number, batch in enumerate(run.history.batches):
            if batch.is_acknowledged and number not in acknowledged_ms:
                acknowledged_ms[number] = run.clock.wall_ms()
        await asyncio.sleep(0.02)
    if branch.created is None:
        return
    if not branch.created.unsure:
        run.trace.event("branch", f"{branch.created.moment_ms}")
        moment_ms = branch.created.moment_ms - ahead_ms
        for number, time_ms in acknowledged_ms.items():
            batch = run.history.batches[number]
            if time_ms < moment_ms:
                end = batch.base_offset + len(batch.values)
                branch.before[batch.part] = max(end, branch.before.get(batch.part, 0))
            elif batch.sent_at_ms > moment_ms:
                branch.after[batch.part] = min(batch.base_offset, branch.after.get(batch.part, batch.base_offset))
    for problem in await problems_of(run, branch):
        run.world.odd(f"the branch: {problem}")
