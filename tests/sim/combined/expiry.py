"""Checks that a cluster removes expired records, whether it wrote or inherited them."""

import asyncio
import math
from dataclasses import replace

from raylog.model.settings.topic_config import effective
from tests.sim.combined.environment import Violation
from tests.sim.combined.oracle import check_expired
from tests.sim.combined.site import RECOVERY_S_MAX, Site


async def check_retention(site: Site) -> None:
    """Wait until the records that have expired by now are gone. The clients must have stopped. Raises Violation."""
    if site.is_copying or all(topic.retention_s == math.inf for topic in site.topics.values()):
        return  # a standby or link keeps what its source has
    topics = {}
    for stored in (await site.deployment.metadata()).topics.values():
        settings = effective(stored.configs, site.shape.broker_configs)  # a copy's defaults may keep more
        if stored.name in site.topics and settings.deletable and settings.retention_ms >= 0:
            topics[stored.name] = replace(site.topics[stored.name], retention_s=settings.retention_ms / 1000)
    began_s = site.env.now_s
    while topics:
        reader = site.reader(topics)
        await reader.read_to_end()
        problems = [problem for topic in topics.values() for problem in check_expired(topic, reader.logs, began_s)]
        if not problems:
            return
        if site.env.now_s > began_s + RECOVERY_S_MAX:  # a record may wait for the newest one of its row to expire
            raise Violation(f"{site}: {problems[0]} ({len(problems)} such problems)")
        await asyncio.sleep(1.0)
