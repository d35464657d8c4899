"""Operator steps on topics: delete, restore and re-create them, and wait for their records to be collected."""

import asyncio
import math
import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

from raylog.model.admin import TopicSelector
from raylog.model.errors import InvalidError, RetryError
from raylog.model.replicated import Restored
from raylog.storage.keys import NEEDED_BY_BRANCHES_PREFIX
from tests.sim.combined import branches
from tests.sim.combined.environment import Violation
from tests.sim.combined.estate import Estate
from tests.sim.combined.faults import stall_a_move, strand_a_partition
from tests.sim.combined.features import HISTORY_S, Feature
from tests.sim.combined.lineage import Fork, Topic
from tests.sim.combined.past import choose_moment, fork_at, is_ambiguous, is_kept
from tests.sim.combined.site import RECOVERY_S_MAX, Bond, Site

_VALUE = re.compile(rb"<c\d+:\d+>")
_UNREPORTED = Restored(groups=None)
_MOVING = "was moving to another leader"
"""The error text for a point in time at which a partition had no leader."""


async def delete(estate: Estate, site: Site) -> None:
    """Delete the dedicated topic permanently."""
    for topic in [topic for topic in site.topics.values() if topic.is_dedicated][:1]:
        await _delete(site, topic)
        site.deleted.append(topic)


async def recreate(estate: Estate, site: Site) -> None:
    """Delete a topic and create another of the same name, which must have none of its records or group offsets."""
    env = estate.env
    topic = env.rng.choice(list(site.topics.values()))
    await _delete(site, topic)
    await asyncio.sleep(env.rng.choice((0.0, 0.0, 2.0)))
    site.append_times.forget()
    await estate.create_topic(site, topic.recreated(partitions=env.rng.randint(1, 3)))
    env.trace.event("recreated", f"{topic.name} of {site}")
    await site.wait_for_routes()
    site.start_clients()


async def delete_and_restore(estate: Estate, site: Site, *, is_moving: bool = False) -> None:
    """Delete a topic by mistake, and restore it. A branch may be detached in between, or during the restore."""
    env = estate.env
    topic = env.rng.choice([each for each in site.topics.values() for _ in range(1 + each.is_dedicated)])
    deleted_s = await _delete(site, topic, is_moving=is_moving)
    site.start_clients()
    detaching = None
    if site.bond is Bond.BRANCH and Feature.DETACH in env.features:
        detaching = asyncio.ensure_future(branches.detach(estate, site))
        await asyncio.wait((detaching,), timeout=env.rng.choice((0.0, None)))
    else:
        await asyncio.sleep(env.rng.uniform(0.0, 0.6 * env.features.grace_s))
    restored = await _restore(site, topic.name, 0, topic.name, lambda: env.now_s < deleted_s + env.features.grace_s - 1)
    if restored is not None:
        fork = Fork(
            acknowledged_before_s=math.inf,
            sent_before_s=math.inf,
            is_atomic=False,
            aborts_unmarked=True,
            has_offsets=_has_offsets(restored),
        )
        await _adopt(site, topic.forked(fork))
    if detaching is not None:
        await detaching


async def restore_moving(estate: Estate, site: Site) -> None:
    """Delete a topic while one of its partitions is between two leaders, and restore it."""
    await delete_and_restore(estate, site, is_moving=True)


async def restore_past(estate: Estate, site: Site) -> None:
    """Restore a topic to a point in time, under another name."""
    env = estate.env
    moment = await choose_moment(estate, site)
    topic = env.rng.choice(list(moment.topics.values()))
    name = f"{topic.name}.{env.clock.wall_ms() % 1_000_000}"
    if (restored := await _restore(site, topic.name, moment.at_ms, name, lambda: is_kept(site, moment))) is not None:
        fork = replace(fork_at(site, moment, unsure=()), has_offsets=_has_offsets(restored))
        await _adopt(site, topic.forked(fork, name))


async def _delete(site: Site, topic: Topic, *, is_moving: bool = False) -> float:
    """Delete a topic, and return a time before the deletion."""
    await site.stop_clients()
    del site.topics[topic.name]
    if is_moving:
        await strand_a_partition(site, topic.name)
    elif Feature.MOVES in site.env.features and site.env.chance(0.7):
        await stall_a_move(site, topic.name)
    began_s = site.env.now_s
    while topic.name in (await site.deployment.metadata()).topic_ids:
        with suppress(RetryError):
            await site.order("delete_topics", [TopicSelector(name=topic.name)])
    site.env.trace.event("topic-deleted", f"{topic.name} of {site}")
    return began_s


async def _restore(
    site: Site, name: str, at_ms: int, new_name: str, is_promised: Callable[[], bool]
) -> Restored | None:
    """Restore a topic. Return the outcome, or None after a permitted failure."""
    env = site.env
    must_succeed = is_promised() and site.faults_until_s < env.now_s
    try:
        return await site.order("restore_topic", name, at_ms, new_name)
    except InvalidError as error:
        if "already exists" in str(error):  # an interrupted command has restored it
            async with env.within(RECOVERY_S_MAX, f"{new_name}, which is said to exist, does not appear in {site}"):
                await site.deployment.wait_until(lambda state: new_name in state.topic_ids)
        elif is_promised() and _MOVING not in str(error) and not is_ambiguous(site, error):
            raise Violation(f"a promised restore of {name} in {site} is refused: {error}") from error
        env.trace.event("not-restored", error)
    except RetryError as error:
        if must_succeed:
            raise Violation(f"a promised restore of {name} in {site} fails without any fault: {error}") from error
        env.trace.event("not-restored", error)
        env.heal()
        await asyncio.sleep(3.0)
    # A controller that exits may have restored it all the same.
    is_restored = new_name in (await site.deployment.metadata()).topic_ids
    return _UNREPORTED if is_restored else None


def _has_offsets(restored: Restored) -> bool | None:
    return None if restored is _UNREPORTED else restored.groups is not None


async def _adopt(site: Site, topic: Topic) -> None:
    await site.stop_clients()
    site.topics[topic.name] = topic
    topic.origin[0].is_shared = True
    site.env.trace.event("restored", f"{topic.name} of {site}: {topic.origin[1]}")


async def check_collected(site: Site) -> None:
    """Wait until the bucket has no object whose only records belong to deleted topics. With erasure and no pin, it
    must have no such record at all. Raises Violation."""
    env = site.env
    values = {write.value.encode() for topic in site.deleted if not topic.is_shared for write in topic.writes}
    until_s = env.now_s + HISTORY_S + 3 * env.features.grace_s + RECOVERY_S_MAX
    while values:
        found = {key: set(_VALUE.findall(body)) for key, body in (await site.bucket.items()).items()}
        erases = Feature.ERASURE in env.features and not any(key.startswith(NEEDED_BY_BRANCHES_PREFIX) for key in found)
        if not (left := [key for key, held in found.items() if held & values and (erases or held <= values)]):
            env.trace.event("all-collected", site)
            return
        if env.now_s > until_s:
            share = "only" if found[left[0]] <= values else "some"
            raise Violation(f"{site} never deletes {left[0]}, which has {share} records of a deleted topic")
        await asyncio.sleep(3.0)
