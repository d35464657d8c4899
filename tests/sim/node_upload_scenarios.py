"""Directed scenarios in which the gateway that writes a node's upload is lost or hangs, at each phase of a round."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

from raylog.gateway.uploads.node_uploads import NodeUploads
from raylog.storage.keys import UPLOADS_PREFIX
from tests.sim.loop import Process
from tests.sim.run import Run
from tests.sim.shape import Shape, limits

SHARED_UPLOADS_SHAPE = Shape(
    gateways_per_node=3,
    wal_classes=("object",),
    has_zones=True,
    produce_path="auto",
    broker_configs={"raylog.price.writes.1000": "0", "raylog.price.reads.1000": "0"},
    has_streaming_producers=True,
    object_policy=replace(Shape().object_policy, upload_bytes_max=1 << 10),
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
    for phase in _PHASES:
        await _strike(run, phase, run.cluster.kill)
        await asyncio.sleep(1.0)


async def hung_uploaders(run: Run) -> None:
    """Pause a gateway at each phase of a shared upload. It resumes before or after its siblings have given up."""
    for phase in _PHASES:
        await _strike(run, phase, lambda process: run.cluster.pause(process, run.rng.choice((0.2, 1.5))))
        await asyncio.sleep(2.0)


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
