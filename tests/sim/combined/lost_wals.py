"""The operator step that gives up lost WALs, as docs/guides/wal-recovery.md describes.

Unflushed records may be lost. Everything else must hold: flushed records stay, aborted records are never served, and no
transaction stays open.
"""

import asyncio
from random import Random

from raylog.controller.metadata.state import MetadataState
from raylog.lab.history.history import History
from raylog.model.ids import LeaderId
from raylog.model.routing import GroupsTopic
from raylog.storage.keys import leader_prefix
from raylog.storage.wals.wal_format import FENCE_BYTES
from tests.sim.clients import World
from tests.sim.combined.estate import Estate
from tests.sim.combined.features import Feature
from tests.sim.combined.lineage import Fork, Transaction
from tests.sim.combined.site import Bond, Site
from tests.sim.disk import SimDisk

_EMPTY_ZONES_WAL = f"wal/{0:020}/log/{0:020}"
_IN_FLIGHT_S = 1.0
"""Requests that a killed leader had sent to its WAL's buckets arrive within this time."""


def can_lose_wals(estate: Estate, site: Site) -> bool:
    """A link may have copied unflushed records, and then rightly refuses to continue."""
    has_wals = site.shape.wal_classes != ("object",) and bool(site.topics)
    return has_wals and not site.is_copying and not estate.children(site, Bond.LINK)


async def give_up(estate: Estate, site: Site) -> None:
    """Some leaders lose their machines and their WALs. The rest of the cluster crashes too, or keeps running."""
    env = estate.env
    survivor = _Survivor(site) if Feature.TRANSACTIONS in env.features and env.chance(0.85) else None
    if survivor is not None:
        await survivor.end_a_long_transaction()
    state = await site.deployment.metadata()
    if not (lost := _choose_leaders(site, state)):
        return
    await _lose_wals(site, state, lost)
    if env.chance(0.3):  # before a producer's next transaction can end one that hangs
        await site.audit()
    site.start_clients()
    if survivor is not None:
        await survivor.resume(abort_chance=0.2)
    await asyncio.sleep(env.rng.uniform(1.0, 4.0))


async def lose_abort_markers(estate: Estate, site: Site) -> None:
    """A WAL is lost with the markers of an aborted transaction, whose producer then commits in the same epoch."""
    estate.env.heal()
    survivor = _Survivor(site)
    await survivor.abort_a_flushed_transaction()
    state = await site.deployment.metadata()
    await _lose_wals(site, state, _leaders_of_last_class(site, state))
    site.start_clients()
    await survivor.resume(abort_chance=0.0)


async def _lose_wals(site: Site, state: MetadataState, lost: list[LeaderId]) -> None:
    env, deployment = site.env, site.deployment
    flushed_before_s = site.flushed_before_s(env.now_s)
    env.trace.event("wal-lost", f"by the leaders {lost} of {site}")
    with deployment.without_leaders(lost):
        env.heal()
        site.calm_ends()
        await site.stop_clients(patience_s=0.0)
        if env.chance(0.5):
            await site.stop(in_order=False)
        await asyncio.sleep(deployment.faults.remaining_s + _IN_FLIGHT_S)
        for leader_id in lost:
            replace = _replace_folder if state.leaders[leader_id].wal_class == "file" else _replace_objects
            await replace(site, leader_id)
    site.roll_back(
        {
            name: Fork(
                acknowledged_before_s=flushed_before_s if _is_affected(site, state, name, lost) else env.now_s,
                sent_before_s=env.now_s,
                is_atomic=False,
                aborts_unmarked=True,
                caps_offsets=False,
            )
            for name in site.topics
        }
    )
    if site.deployment is not None:
        site.calm_begins()
    await site.serve()


class _Survivor:
    """A transactional producer that keeps its epoch through the loss, whereas the other clients restart."""

    def __init__(self, site: Site) -> None:
        self._site, self._env = site, site.env
        self._topics = dict(site.topics)
        self._parts = [part for topic in site.topics.values() for part in topic.parts]
        # It may be fenced, or be told that its sequence numbers have a gap. So only its records are checked.
        world = World(site.env.clock, History(), site.env.trace, [])
        self._writer = site.writer(self._topics, "survivor", world)

    async def end_a_long_transaction(self) -> None:
        """Return at a time when its records are likely to be flushed, and its markers are not."""
        env, is_long = self._env, asyncio.Event()

        def before_end(transaction: Transaction) -> None:
            if all(write.sent_s + 0.8 < env.now_s for write in transaction.writes):
                is_long.set()

        self._writer.linger_chance, self._writer.abort_chance, self._writer.before_end = 1.0, 0.7, before_end
        while not is_long.is_set():
            await self._writer.write_to(self._parts)
        await asyncio.sleep(env.rng.uniform(0.0, 0.3))

    async def abort_a_flushed_transaction(self) -> None:
        await self._writer.abort_in_the_same_epoch(self._parts, after_s=1.5)
        await asyncio.sleep(0.05)  # the markers follow the response

    async def resume(self, *, abort_chance: float) -> None:
        self._topics.update(self._site.topics)
        self._writer.linger_chance, self._writer.abort_chance = 0.0, abort_chance
        for _ in range(2):
            await self._writer.write_to(self._parts)


def _choose_leaders(site: Site, state: MetadataState) -> list[LeaderId]:
    """Choose the leaders of one WAL class, as if its volume had failed, or any of those that have used a WAL."""
    used = [each for each in sorted(site.wals.disks) if state.leaders[each].wal_class != "object"]
    if site.env.chance(0.5):
        return _leaders_of_last_class(site, state) or used
    return [each for each in used if site.env.chance(0.7)] or used


def _leaders_of_last_class(site: Site, state: MetadataState) -> list[LeaderId]:
    wal_class = site.shape.wal_classes[-1]
    return [each for each in sorted(site.wals.disks) if state.leaders[each].wal_class == wal_class != "object"]


def _is_affected(site: Site, state: MetadataState, name: str, lost: list[LeaderId]) -> bool:
    """Return whether the lost WALs may have held records or group offsets of this topic."""
    if {Feature.MOVES, Feature.CLASS_CHANGES} & site.env.features.enabled:
        return True
    topics = [topic for topic in state.topics.values() if topic.name in (name, GroupsTopic)]
    return any(partition.leader_id in lost for topic in topics for partition in topic.partitions)


async def _replace_folder(site: Site, leader_id: LeaderId) -> None:
    """The new folder has an empty fence file or an unreadable one, and perhaps the old owner record."""
    env, disks = site.env, site.wals.disks
    owner = disks[leader_id].read_owner()
    disk = SimDisk(env.loop, Random(env.rng.getrandbits(64)), env.trace, is_shared=site.shape.is_wal_shared)
    disk.write_fence(0, b"" if env.chance(0.7) else env.rng.randbytes(FENCE_BYTES))
    if owner is not None and env.chance(0.3):
        disk.write_owner(owner, replace=False)
    disks[leader_id] = disk


async def _replace_objects(site: Site, leader_id: LeaderId) -> None:
    prefix = leader_prefix(leader_id)
    for bucket in site.wals.buckets:
        await bucket.objects.delete([key for key in await bucket.items() if key.startswith(prefix)])
    for bucket in site.env.rng.sample(site.wals.buckets, 2):
        await bucket.objects.put(prefix + _EMPTY_ZONES_WAL, [b""])
