"""Starts the first cluster's partitions at the offsets that they would have after years of writes."""

import asyncio
from random import Random

from raylog.lab.history.history import Part
from raylog.leader.parts import LeaderParts
from tests.sim.combined.lineage import Topic
from tests.sim.combined.site import RECOVERY_S_MAX, Site

_BOUNDARIES = (2**31, 2**32, 2**33, 2**36, 2**53, 2**62)
"""A partition starts just below one of these, so that its records cross it."""


async def raise_offsets(site: Site, topic: Topic) -> None:
    """Advance a new topic's partitions. As in Kafka, retention moves the log start, and log compaction leaves a gap."""
    env = site.env
    for part in topic.parts:
        rng = Random(f"{env.seed}/{site.name}/{part}/offset")
        offset = rng.choice(_BOUNDARIES) - rng.randint(1, 10)
        async with env.within(RECOVERY_S_MAX, f"{part} of {site} does not start at offset {offset}"):
            while not await _skip_in_leader(site, part, offset, moves_start=not topic.is_compacted):
                await site.reader({topic.name: topic}).read_to_end()  # which wakes an idle leader
        env.trace.event("starts-at", f"{part}@{offset}")


async def _skip_in_leader(site: Site, part: Part, offset: int, *, moves_start: bool) -> bool:
    async def skip(parts: LeaderParts | None) -> bool:
        if parts is None or (hosted := parts.partitions.find(*part)) is None:
            return False
        write = parts.write
        write.appender.append_copied(hosted, b"", (), end_offset=offset)
        await write.acks.wait(write.appender.last_lsn, 0)
        if moves_start and hosted.is_serving:
            await write.log_starts.advance(hosted, offset)
        return hosted.is_serving

    for process in list(site.deployment.leaders.values()):
        if process.role is not None and not process.is_dead:
            task = process.run(skip(process.role._parts))
            await asyncio.wait((task,), timeout=10.0)  # the leader may stop meanwhile
            if task.done() and not task.cancelled() and task.exception() is None and task.result():
                return True
    return False
