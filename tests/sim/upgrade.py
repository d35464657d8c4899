"""Finishes the upgrade of a cluster that started at an earlier metadata version, during the run's faults.

Until the bucket has the new version, the cluster can be rolled back, so no role may use that version. Afterwards, every
role must learn of it.
"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from random import Random

from raylog.controller.metadata.records import version_of
from raylog.model.errors import RetryError
from raylog.model.features import INDEX_PAGES_SINCE, METADATA_VERSION
from raylog.storage.keys import METADATA_PREFIX, log_prefix
from tests.golden.objects import parts_of
from tests.sim.clients import World
from tests.sim.cluster import SimCluster
from tests.sim.operations import alter_a_topic
from tests.sim.request_faults import Fault, Trap

_CHECK_S = 0.02


async def upgrade_midway(cluster: SimCluster, world: World, rng: Random, trouble_s: float) -> None:
    """Return when all running roles have the new version."""
    check = asyncio.ensure_future(_check_until_durable(cluster, world))
    await asyncio.sleep(rng.uniform(0.2, 0.8) * trouble_s)
    cluster.trace.event("upgrading", f"from metadata version {cluster.shape.metadata_version}")
    # The slot of another change is often still in flight.
    change = asyncio.ensure_future(alter_a_topic(cluster, rng, "flush.messages", ("1",), event="setting"))
    await asyncio.sleep(rng.uniform(0.005, 0.015))
    _disturb(cluster, rng)
    await asyncio.gather(finish_upgrade(cluster), change, check)
    while not all(is_upgraded for _, is_upgraded in _roles(cluster)):
        await world.clock.sleep(_CHECK_S)
    cluster.trace.event("upgraded")


async def finish_upgrade(cluster: SimCluster) -> None:
    """Repeat the operator's command until it succeeds."""
    while True:
        with suppress(RetryError):
            await cluster.seat.call("finish_upgrade")
            return
        await asyncio.sleep(0.2)


def _disturb(cluster: SimCluster, rng: Random) -> None:
    """Possibly delay the slot with the new version or a gateway's routing update, and kill the controller."""
    for site in ("bucket controller put-new", "controller watch_routes gateway"):
        if rng.random() < 0.5:
            fault = Fault(delay_s=rng.uniform(0, min(1.5, cluster.shape.delay_s_max)))
            cluster.faults.arm(Trap(prefix=site, fault=fault, stalls="site"))
    if cluster.shape.has_coarse_faults and rng.random() < 0.3:
        cluster.loop.later(rng.uniform(0, 0.1), cluster.kill, cluster.controller)


async def _check_until_durable(cluster: SimCluster, world: World) -> None:
    while not _is_durable(cluster):
        if early := [name for name, is_upgraded in _roles(cluster) if is_upgraded]:
            world.odd(f"{early[0]} uses a metadata version that is not durable")
            return
        await asyncio.sleep(_CHECK_S)


def _is_durable(cluster: SimCluster) -> bool:
    objects, prefix = cluster.bucket.objects._objects, log_prefix(METADATA_PREFIX)
    newest_first = sorted((key for key in objects if key.startswith(prefix)), reverse=True)
    metas = (parts_of(objects[key][0], key)[2] for key in newest_first)
    return next((version_of(meta) == METADATA_VERSION for meta in metas if meta), False)


def _roles(cluster: SimCluster) -> Iterator[tuple[str, bool]]:
    """Yield each running role that the upgrade affects, and whether it uses the new version."""
    if (controller := cluster.controller) is not None and not controller.is_dead and controller.role is not None:
        yield controller.name, controller.role._context.metadata.version == METADATA_VERSION
    for process in cluster.gateways:
        if not process.is_dead and process.role is not None:
            yield process.name, process.role._leaders.routes.table.metadata_version == METADATA_VERSION
    if cluster.shape.predates(INDEX_PAGES_SINCE):
        for process in cluster.leaders.values():
            if not process.is_dead and process.role is not None:
                yield process.name, process.role._parts.maintenance.compaction._sealer.is_enabled
