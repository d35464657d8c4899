"""Directed scenarios in which the gateway that writes a node's upload is lost or hangs, at each phase of a round."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

from raylog.gateway.uploads.node_uploads import NodeUploads
from raylog.storage.keys import UPLOADS_PREFIX
from tests.sim.loop import Process
from tests.sim.run import RECOVERY_S_MAX, Run
from tests.sim.shape import Shape, limits

SHARED_UPLOADS_SHAPE = Shape(
    gateways_per_node=3,
    wal_classes=("object",),
    has_zones=True,
    produce_path="auto",
    broker_configs=Shape().broker_configs | {"raylog.price.writes.1000": "0", "raylog.price.reads.1000": "0"},
    leaders_per_class=1,
    object_policy=replace(Shape().object_policy, upload_bytes_max=800),
    limits=replace(limits(trim_grace_s=60.0), gateway=replace(limits().gateway, peer_pause_s=0.5)),
)
"""All batches for the other zone are uploaded on the grid, and some rounds need several uploads."""
_PHASES: dict[str, Callable[[NodeUploads], bool]] = {
    "joined": lambda node: node._next is not None and bool(node._other_members(node._next.tick)),
    "gathering": lambda node: any(each is not node._next or each.parts for each in node._open.values()),
    "writing": lambda node: node._held_bytes > 0 and not any(each.parts for each in node._open.values()),
    "written": lambda node: node._held_bytes > 0,
}
"""The last is checked when a PUT has taken effect, before its response."""
_PHASE_WAIT_S = 5.0


async def lost_uploaders(run: Run) -> None:
    """Kill a gateway at each phase of a shared upload."""
    await _strike_each_phase(run, run.cluster.kill, rest_s=1.0)


async def hung_uploaders(run: Run) -> None:
    """Pause a gateway at each phase of a shared upload. It resumes before or after its siblings have given up."""
    await _strike_each_phase(run, lambda process: run.cluster.pause(process, run.rng.choice((0.2, 1.5))), rest_s=1.6)


async def _strike_each_phase(run: Run, fault: Callable[[Process], None], *, rest_s: float) -> None:
    """Add producers, so that several gateways of a node have batches in the same round."""
    people = Process(run.loop, "busy", "clients")
    producers = [run.producers.application(f"b{i}", is_idempotent=i % 2 == 0, pause_s=0.3) for i in range(6)]
    writing = [people.run(producer.run()) for producer in producers]
    for phase in _PHASES:
        await _strike(run, phase, fault)
        await asyncio.sleep(rest_s)
    run.world.is_over = True
    await asyncio.wait_for(asyncio.gather(*writing), RECOVERY_S_MAX)


async def _strike(run: Run, phase: str, fault: Callable[[Process], None]) -> None:
    cluster, struck = run.cluster, asyncio.Event()

    def check(process: Process) -> None:
        is_running = process.role is not None and not process.is_dead and not process.is_paused
        if is_running and not struck.is_set() and _PHASES[phase](process.role._uploader._node):
            run.trace.event(f"struck-{phase}", process.name)
            struck.set()
            fault(process)

    def after_put(sender: Process, what: str, key: str) -> None:
        if what == "put-new" and key.startswith(UPLOADS_PREFIX):
            check(sender)

    with suppress(TimeoutError):
        async with asyncio.timeout(_PHASE_WAIT_S):
            if phase == "written":
                cluster.bucket.ambush = after_put
                await struck.wait()
            while not struck.is_set():
                await asyncio.sleep(0.001)
                for process in cluster.gateways:
                    check(process)
    cluster.bucket.ambush = None
