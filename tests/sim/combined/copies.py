"""Operator steps on clusters that copy continuously: standbys and links."""

import asyncio
import math
from contextlib import suppress

from raylog.bucket.standby import promote_standby
from raylog.controller.metadata.state import MetadataState
from raylog.model.errors import InvalidError, RetryError
from raylog.model.links import Link, Promotion
from raylog.model.standby import PRIMARY_LINK, Primary, Stage
from tests.sim.combined.branches import no_progress
from tests.sim.combined.estate import Estate
from tests.sim.combined.faults import restart_leaders_during_moves
from tests.sim.combined.features import Feature
from tests.sim.combined.lineage import Fork
from tests.sim.combined.site import RECOVERY_S_MAX, Bond, Site

_LINK = "source"


async def follow(estate: Estate, parent: Site) -> None:
    site = Site(estate.env, estate.env.new_bucket(), parent, Bond.FOLLOWER)
    site.inherit(parent.topics, Fork.ongoing())
    await estate.add(site)
    estate.env.trace.event("following", f"{site} follows {parent}")


async def fail_over(estate: Estate, site: Site) -> None:
    """Stop or kill the primary, and promote its standby, as the manual describes."""
    env = estate.env
    await site.mirror_topics()
    await site.parent.stop(in_order=env.chance(0.5))
    await _promote_standby(site, env.now_s, is_primary_stopped=True)


async def rehearse_failover(estate: Estate, site: Site) -> None:
    """Promote a standby while its primary continues to take writes."""
    await site.mirror_topics()
    await _promote_standby(site, estate.env.now_s, is_primary_stopped=False)


async def fail_over_too_early(estate: Estate, site: Site) -> None:
    """Begin a promotion while the primary runs. The standby fails meanwhile, so the operator stops the primary and
    repeats the command. Unless the standby had already stopped replicating, it must get everything."""
    env = estate.env
    await site.mirror_topics()
    requested_s = env.now_s
    with suppress(RetryError):
        await promote_standby(
            await env.open(site.bucket), **env.tools, is_forced=False, patience_s=0.0, step=no_progress
        )
    with suppress(TimeoutError):
        await asyncio.wait_for(site.deployment.wait_until(lambda state: _stage(state) is not Stage.FOLLOWING), 10.0)
    await asyncio.sleep(env.rng.uniform(0.0, 2.0))
    await site.stop(in_order=env.chance(0.5))
    await asyncio.sleep(env.rng.uniform(3.0, 10.0))
    await site.parent.stop(in_order=env.chance(0.5))
    stopped_s = env.now_s
    await site.serve()
    is_replicating = _stage(await site.deployment.metadata()) in (Stage.FOLLOWING, Stage.GROUPS)
    await _promote_standby(site, stopped_s if is_replicating else requested_s, is_primary_stopped=is_replicating)


def _stage(state: MetadataState) -> Stage | None:
    link = state.links.get(PRIMARY_LINK)
    return None if link is None else Primary.of(link).stage


async def _promote_standby(site: Site, since_s: float, *, is_primary_stopped: bool) -> None:
    """Unless it is forced, the promotion copies everything that was in the primary's bucket at ``since_s``."""
    env, parent, fork = site.env, site.parent, site.fork
    is_forced = env.chance(0.25)
    options = {"is_forced": is_forced, "patience_s": 20.0, "step": no_progress}
    await env.command(lambda store: promote_standby(store, **env.tools, **options), site.bucket)
    fork.is_forced = is_forced
    fork.acknowledged_before_s = -math.inf if is_forced else parent.flushed_before_s(since_s)
    fork.is_atomic = is_primary_stopped and not is_forced and parent.shape.wal_classes == ("object",)
    _stand_alone(site, "failed-over")


async def link(estate: Estate, source: Site) -> None:
    env = estate.env
    site = Site(env, env.new_bucket(), source, Bond.LINK)
    site.inherit(source.topics, Fork.ongoing())
    await estate.add(site)
    bootstrap = "{}:{}".format(*source.deployment.gateway_address(0))
    async with env.within(RECOVERY_S_MAX, f"{site} cannot be linked to {source}"):
        is_acknowledged = False
        while _LINK not in (await site.deployment.metadata()).links:
            assert not is_acknowledged, f"{site} acknowledged a link that is not durable"
            new = Link(name=_LINK, bootstrap=bootstrap, topics=tuple(source.topics))
            is_acknowledged = await _order(site, "create_link", new)
    env.trace.event("linked", f"{site} to {source}")


async def promote(estate: Estate, site: Site) -> None:
    """Stop the source's producers, and promote every linked topic."""
    env, source = estate.env, site.parent
    await source.serve()
    await source.stop_clients()
    began_s = env.now_s
    async with env.within(2 * RECOVERY_S_MAX, f"the topics of {site} cannot be promoted"):
        while len((await site.deployment.metadata()).links[_LINK].promoted) < len(site.topics):
            await _order(site, "promote_topics", Promotion(link=_LINK))
            if env.now_s > began_s + 10.0:
                env.heal()
    site.fork.acknowledged_before_s = began_s
    site.inherited_groups = source.groups  # the link also brings later groups, with offsets of the diverged source
    _stand_alone(site, "promoted")
    if Feature.MOVES in env.features and env.chance(0.7):
        # These records must not reach the promoted topics. No group reads them, because its offsets would.
        parts = [part for topic in source.topics.values() for part in topic.parts]
        await asyncio.gather(restart_leaders_during_moves(site), source.writer(source.topics).write_to(parts))
    await site.audit()
    await _wait_for_group_move(site)
    if Feature.IDLE_LEADERS in env.features:  # only the link keeps the group coordinators running now
        await site.stop_clients()
        await asyncio.sleep(10.0)


async def _wait_for_group_move(site: Site) -> None:
    """Wait before the source's consumer resumes, because a group takes the source's offsets until it has moved."""
    group = site.parent.groups[-1]
    commits = [commit for topic in site.parent.topics.values() for commit in topic.commits]
    if not any(commit.group == group and commit.acknowledged_s < math.inf for commit in commits):
        site.inherited_groups.remove(group)  # it may not exist yet, and then moves like any later group
        return
    async with site.env.within(RECOVERY_S_MAX, f"group {group} does not move to {site}"):
        while True:
            with suppress(RetryError):
                [status] = await site.deployment.ask("links", _LINK)
                if any(each["group"] == group and each["state"] == "moved" for each in status["groups"]):
                    return
            await asyncio.sleep(0.5)


async def _order(site: Site, call: str, argument: object) -> bool:
    """Make a controller call that may be rejected temporarily, and return whether it succeeded."""
    try:
        await site.order(call, argument)
    except (InvalidError, RetryError) as error:
        site.env.trace.event("not-yet", error)
        await asyncio.sleep(1.5)
        return False
    return True


def _stand_alone(site: Site, event: str) -> None:
    site.fork.sent_before_s = site.fork.complete_s = site.env.now_s
    site.bond = None
    site.env.trace.event(event, f"{site}: {site.fork}")
