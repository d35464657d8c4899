"""Operator steps on leaders that the controller stops for being idle."""

import asyncio
from contextlib import suppress

from raylog.model.ids import LeaderId
from raylog.model.routing import TransactionsTopic
from tests.sim.combined.estate import Estate
from tests.sim.combined.site import RECOVERY_S_MAX, Site


async def abandon_a_transaction(estate: Estate, site: Site) -> None:
    """A producer begins a transaction and crashes, after the controller has decided to stop the idle coordinator's
    leader and before that leader is asked.

    The clients use only the dedicated topic, because a request for another partition of that leader would restart it.
    """
    env, deployment = estate.env, site.deployment
    env.heal()
    await site.stop_clients()
    topic = next(topic for topic in site.topics.values() if topic.is_dedicated)
    writer = site.writer({topic.name: topic}, site.transactional_id)
    await writer.write_to(topic.parts)  # initialises the producer, and creates the coordinators' topic if needed
    is_stopping, has_crashed = asyncio.Event(), asyncio.Event()

    async def delay_the_coordinators_stop(leader_id: LeaderId) -> None:
        if leader_id == (await deployment.metadata()).topic(TransactionsTopic).partitions[0].leader_id:
            is_stopping.set()
            await has_crashed.wait()

    deployment.before_leader_stop = delay_the_coordinators_stop
    with suppress(TimeoutError):  # other features may keep the leader busy
        await asyncio.wait_for(is_stopping.wait(), 20.0)
    await writer.abandon_transaction(topic.parts)
    deployment.before_leader_stop = None
    has_crashed.set()
    async with env.within(RECOVERY_S_MAX, f"{site}: read_committed stalls, as {topic.name} is not read to its end"):
        await site.reader({topic.name: topic}).read_to_end()
