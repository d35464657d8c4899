"""Directed scenarios for records that reach leaders in other zones through the bucket."""

import asyncio
from dataclasses import replace

from raylog.leader.leader import Leader
from raylog.storage.keys import LEADERS_PREFIX, UPLOADS_PREFIX
from tests.sim.loop import Process
from tests.sim.run import Run, amid_random_trouble
from tests.sim.shape import Shape, limits

ZONES_SHAPE = Shape(
    gateways=3,
    wal_classes=("file", "object"),
    has_zones=True,
    changes_wals=True,
    limits=limits(checkpoint_slots=3, trim_grace_s=60.0, garbage_interval_s=2.0),
)
"""The grace period is far longer than any pause, because a process that pauses for much of it may reference deleted
uploads."""
_UPLOADS_GRACE_S = 4.0
_POLL_S = 0.005
LATE_REFERENCES_SHAPE = Shape(
    gateways=3,
    wal_classes=("object",),
    has_zones=True,
    limits=replace(
        limits(checkpoint_slots=3, trim_grace_s=_UPLOADS_GRACE_S, garbage_interval_s=0.5),
        controller=replace(limits().controller, leader_silence_s_max=30.0),
    ),
)
"""A leader that pauses for longer than the grace period is not replaced."""
SKEWED_UPLOADS_SHAPE = replace(LATE_REFERENCES_SHAPE, clock_offsets_s=(600, -600, -1200))
"""Each node's clock differs from the store's and from the other nodes' by at least 150 grace periods, in both
directions."""
UNCOMPACTED_SHAPE = replace(
    LATE_REFERENCES_SHAPE,
    limits=replace(LATE_REFERENCES_SHAPE.limits, compaction=replace(limits().compaction, interval_s=3600.0)),
)
"""With the usual limits, object compaction replaces an upload before the garbage collector may delete it."""


async def zones(run: Run) -> None:
    """Inject random faults, and kill gateways after an upload, before any leader has received its references."""
    try:
        await amid_random_trouble(run, _strike_uploaders(run))
    finally:
        run.cluster.bucket.ambush = None


async def _strike_uploaders(run: Run) -> None:
    cluster = run.cluster

    def strike(sender: Process, what: str, key: str) -> None:
        if what == "put-new" and key.startswith(UPLOADS_PREFIX) and not sender.is_dead:
            cluster.bucket.ambush = None
            run.trace.event("orphan", key)
            cluster.kill(sender)

    while True:
        await asyncio.sleep(run.rng.uniform(0.3, 3.0))
        cluster.bucket.ambush = strike


async def late_references(run: Run) -> None:
    """Pause gateways after an upload, and leaders that hold references that are not yet in a slot. A pause either ends
    within a slot's deadline, or lasts until the garbage collector has deleted the uploads."""
    cluster = run.cluster
    for _ in range(5):
        role, prefix = run.rng.choice((("gateway", UPLOADS_PREFIX), ("leader", LEADERS_PREFIX)))
        seconds = run.rng.choice((0.15 * _UPLOADS_GRACE_S, 1.5 * _UPLOADS_GRACE_S))

        def put_to_sleep(
            sender: Process, what: str, key: str, *, role: str = role, prefix: str = prefix, seconds: float = seconds
        ) -> None:
            is_meant = what == "put-new" and sender.name.startswith(role) and key.startswith(prefix)
            if is_meant and (role == "gateway" or _has_references(sender)):
                cluster.bucket.ambush = None
                cluster.pause(sender, seconds)

        cluster.bucket.ambush = put_to_sleep
        await asyncio.sleep(seconds + 2.0)
    cluster.bucket.ambush = None


async def late_slots(run: Run) -> None:
    """Delay the PUT of a slot with references until their uploads are older than the grace period. Its leader exits at
    the slot's deadline. The first time, a successor fences the slot. The second time, the successors stall too."""
    cluster, seconds = run.cluster, 2 * _UPLOADS_GRACE_S
    for stalls_successors in (False, True):
        for _ in range(round(seconds / _POLL_S)):
            await asyncio.sleep(_POLL_S)
            if writer := next(filter(_has_references, cluster.leaders.values()), None):
                cluster.faults.stall(writer.name, seconds)
                break
        earlier, end_s = set(cluster.leaders.values()), cluster.loop.time() + seconds
        while (left_s := end_s - cluster.loop.time()) > 0:
            for successor in [one for one in cluster.leaders.values() if stalls_successors and one not in earlier]:
                earlier.add(successor)
                cluster.faults.stall(successor.name, left_s + 0.5)
            await asyncio.sleep(_POLL_S)
        await asyncio.sleep(2.0)


async def old_uploads(run: Run) -> None:
    """Let the garbage collector see old uploads that the logs still reference, and then empty the caches."""
    await asyncio.sleep(_UPLOADS_GRACE_S / 2)
    run.world.is_over = True
    await asyncio.sleep(3 * _UPLOADS_GRACE_S)
    for process in (*run.cluster.leaders.values(), *run.cluster.gateways):
        run.cluster.kill(process)


async def skewed_uploads(run: Run) -> None:
    """The gateway whose clock is ahead is paused between an upload and its references, until the upload has been
    collected."""
    cluster, seconds = run.cluster, 3 * _UPLOADS_GRACE_S
    delayed: list[str] = []

    def pause(sender: Process, what: str, key: str) -> None:
        if what == "put-new" and key.startswith(UPLOADS_PREFIX) and sender.node == run.shape.nodes[0]:
            cluster.bucket.ambush = None
            delayed.append(key)
            cluster.pause(sender, seconds)

    cluster.bucket.ambush = pause
    await asyncio.sleep(seconds + 4.0)
    cluster.bucket.ambush = None
    # The final check of the logs misses the loss if a client has deleted those records by then.
    for key in delayed:
        if any(f"get {key} NotFoundError" in line for line in run.trace.lines):
            run.world.odd(f"lost writes: a leader has accepted a reference to {key}, which was deleted")


def _has_references(process: Process) -> bool:
    """Return whether the leader has buffered references to uploads for its next slots."""
    parts = process.role._parts if isinstance(process.role, Leader) else None
    if parts is None:
        return False
    buffer = parts.flush.buffer
    waiting = (held for draft in (*buffer._sealed, buffer._current) for held in draft.partitions.values())
    return any(row.upload for held in waiting for row in held.runs)
