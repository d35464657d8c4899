"""Directed scenarios in which the file server of a file WAL stalls or is full."""

import asyncio
from dataclasses import replace

from raylog.storage.wals.file_wal import FileWal
from tests.sim.cut_scenarios import Follower
from tests.sim.loop import Process
from tests.sim.run import Run, amid_random_trouble
from tests.sim.shape import SPILLING_BYTES, Shape, limits

STALLED_SHAPE = Shape(gateways=1, leaders_per_class=1, wal_classes=("file",), is_wal_shared=True, is_wal_remote=True)
STALLS_SHAPE = replace(STALLED_SHAPE, leaders_per_class=2, limits=limits(unflushed_bytes_max=SPILLING_BYTES // 4))
"""Leaders read their WAL back as soon as slots are late."""
_LONG_S = 12.0
"""Longer than the clients' and the controller's timeouts."""
_WAIT_S_MAX = 1.5


async def stalled_wal(run: Run) -> None:
    """Check that producers continue during a long stall, and that the WAL resumes. Then kill the leader during and
    just after shorter stalls."""
    cluster, rng = run.cluster, run.rng
    await asyncio.sleep(1.0)
    follower = Follower(run, "follower", run.world.parts[0], cluster.gateway_address(0))
    following = Process(run.loop, "followers", "clients").run(follower.run())
    await asyncio.sleep(1.0)
    _stall(run, _LONG_S)
    await asyncio.sleep(_LONG_S - 0.1)
    for wal in _wals(run):
        if not wal._stall.is_stalled or any(entry.lsn <= wal.durable_lsn for entry in wal._queue):
            run.world.odd("a stalled WAL keeps flushed entries in memory")
    run.trace.event("waited", f"{follower.name} {follower.longest_wait_s():.1f}")
    if follower.longest_wait_s() > _WAIT_S_MAX:
        run.world.odd(f"a producer had no acknowledgement for {follower.longest_wait_s():.1f} s of a stall")
    for killed_after_s in (rng.uniform(1.1, 1.6), rng.uniform(1.1, 1.6), rng.uniform(0.3, 1.0), rng.uniform(1.0, 1.1)):
        async with asyncio.timeout(10.0):
            while not _wals(run) or any(wal._stall.is_stalled or not wal._synced_lsn for wal in _wals(run)):  # noqa: ASYNC110
                await asyncio.sleep(0.1)
        _stall(run, 1.0)
        await asyncio.sleep(min(killed_after_s, 1.0))
        if killed_after_s > 1.0:
            cluster.bucket.go_away(killed_after_s - 1.0)  # so that only the resumed WAL has the next records
            await asyncio.sleep(killed_after_s - 1.0)
        for process in list(cluster.leaders.values()):
            cluster.kill(process, power_lost=rng.random() < 0.5, restart_s=0.05)
        await asyncio.sleep(1.5)
    following.cancel()


async def stalls(run: Run) -> None:
    """Inject random faults while the server often stalls or is full, and successors start beside stalled leaders."""
    await amid_random_trouble(run, _disturb_server(run))


async def _disturb_server(run: Run) -> None:
    rng, disks = run.rng, run.cluster.disks
    while True:
        await asyncio.sleep(rng.uniform(0.05, 1.5))
        leader_id, seconds = rng.choice(sorted(disks)), rng.uniform(0.1, 2.0)
        disks[leader_id].is_full = rng.random() < 0.25
        if not disks[leader_id].is_full:
            _stall(run, seconds)
        try:
            await asyncio.sleep(seconds * rng.uniform(0.7, 1.2))
            if rng.random() < 0.3 and not disks[leader_id].is_full and leader_id in run.cluster.leaders:
                run.cluster.usurp(leader_id)
        finally:
            disks[leader_id].is_full = False


def _stall(run: Run, seconds: float) -> None:
    run.trace.event("stall", f"{seconds:.1f}")
    for disk in run.cluster.disks.values():
        disk.stall(seconds)


def _wals(run: Run) -> list[FileWal]:
    return [each.role._wal for each in run.cluster.leaders.values() if each.role is not None and not each.is_dead]
