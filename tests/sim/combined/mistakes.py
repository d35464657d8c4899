"""Operator mistakes: the wrong WAL, the wrong store, a reused path, a replaced parent. Each must be refused and harm no
cluster.

These steps check the refusal. The audits of all sites find any harm.
"""

import asyncio
from collections.abc import Awaitable
from contextlib import suppress

from raylog.branches.manage import delete_branch
from raylog.model.errors import InvalidError
from raylog.model.ids import LeaderId
from raylog.storage.keys import NEEDED_BY_BRANCHES_PREFIX, leader_prefix
from tests.sim.combined import backups, branches
from tests.sim.combined.environment import Environment, Violation
from tests.sim.combined.estate import Estate
from tests.sim.combined.features import Feature
from tests.sim.combined.places import Wals
from tests.sim.combined.site import Bond, Site

_NOTICED_S = 4.0
"""How long a misconfigured cluster runs before the operator stops it."""


async def serve_with_parents_wal(estate: Estate, parent: Site) -> None:
    """Serve a branch or a backup with the configuration file of its parent, which is running or has crashed."""
    env = estate.env
    if Feature.BACKUPS in env.features and not parent.is_copying and env.chance(0.5):
        site = await backups.create(estate, parent)
        await backups.prepare(estate, site)
    elif (site := await branches.create(estate, parent, env.new_bucket())) is None:
        return
    if env.chance(0.5):
        await parent.stop(in_order=False)
    await _serve_with_foreign_wals(site, parent.wals)
    await estate.add(site)


async def reuse_branch_path(estate: Estate, old: Site) -> None:
    """Delete a branch, and create another at the same location while the first one's WALs still exist."""
    await branches.delete(estate, old)
    old.bucket.wipe()
    await old.parent.serve()
    if (site := await branches.create(estate, old.parent, old.bucket)) is not None:
        await _serve_with_foreign_wals(site, old.wals)
        await estate.add(site)


async def _serve_with_foreign_wals(site: Site, wals: Wals) -> None:
    """Check that each leader rejects a foreign WAL, because the command checks only those on its own machine."""
    env = site.env
    deployment = await site.deploy(wals)
    used = set(wals.disks)
    await asyncio.sleep(_NOTICED_S)
    state = await deployment.metadata()
    await deployment.stop(in_order=False)
    for leader_id, leader in state.leaders.items():
        if leader.wal_class != "object" and leader_id in used and deployment.has_served(leader_id):
            raise Violation(
                f"leader {leader_id} of {site} has taken over the {leader.wal_class} WAL of another cluster"
            )
    # A leader that the other cluster never ran has found no WAL there, and has created its own. It will wait for that
    # one, so the operator moves it to the right place.
    for leader_id in sorted((state.leaders.keys() & wals.disks.keys()) - used):
        await _move_wal(leader_id, wals, site.wals)
    env.trace.event("refused", deployment.failures[:1])


async def _move_wal(leader_id: LeaderId, source: Wals, target: Wals) -> None:
    target.disks[leader_id] = source.disks.pop(leader_id)
    for old, new in zip(source.buckets, target.buckets, strict=True):
        own = (leader_prefix(leader_id), f"wal-owners/{leader_id:020}")
        moved = {key: body for key, body in (await old.items()).items() if key.startswith(own)}
        for key, body in moved.items():
            await new.objects.put(key, [body])
        await old.objects.delete(list(moved))


async def copy_onto_another_cluster(estate: Estate, source: Site) -> None:
    """Copy a bucket onto that of a stopped cluster: a newer, unrelated one, or any other site."""
    env = estate.env
    others = [site for site in estate.sites if site is not source]
    target = env.rng.choice(others) if others else await estate.found(env.new_bucket())
    await target.stop(in_order=True)
    await _expect_refusal(env, f"a copy of {source} onto {target}", backups.copy(env, source.bucket, target.bucket))


async def copy_from_nowhere(estate: Estate, _: Site) -> None:
    env = estate.env
    await _expect_refusal(env, "a copy of an empty bucket", backups.copy(env, env.new_bucket(), env.new_bucket()))


async def delete_copy_of_branch(estate: Estate, site: Site) -> None:
    """``cp -a branch saved; raylog branch delete saved`` must not release the objects that the branch reads."""
    env = estate.env
    saved = env.new_bucket()
    for key, body in (await site.bucket.items()).items():
        await saved.objects.put(key, [body])
    with suppress(InvalidError):
        await env.command(delete_branch, saved)
    pins = [
        body for key, body in (await site.parent.bucket.items()).items() if key.startswith(NEEDED_BY_BRANCHES_PREFIX)
    ]
    if not any(f'"{site.bucket.url}"'.encode() in body for body in pins):
        raise Violation(f"deleting a copy of {site} has released the objects that it reads in its parent")
    env.trace.event("refused", f"to release {site}")


async def release_living_branch(estate: Estate, site: Site) -> None:
    """``raylog branch delete BRANCH --of PARENT``, although the branch still exists."""
    env = estate.env
    await _expect_refusal(env, f"releasing {site}", branches.release(env, site.parent, site.bucket))


async def replace_parent(estate: Estate, child: Site) -> None:
    """Wipe the bucket of a site's parent, and start an unrelated cluster there. A detached branch must not notice
    that."""
    env, parent = estate.env, child.parent
    if child.bond is Bond.BRANCH and Feature.DETACH in env.features:
        await branches.detach(estate, child)
    await parent.stop(in_order=False)
    orphans = estate.children(parent)
    for site in (parent, *orphans):
        estate.sites.remove(site)
    for site in orphans:
        await site.stop(in_order=True)
    parent.bucket.wipe()
    await estate.found(parent.bucket)
    env.trace.event("replaced", parent)
    for site in orphans:
        await _expect_refusal(env, f"serving {site}, whose parent was replaced,", site.deploy(site.wals))


def can_replace_parent(estate: Estate, site: Site) -> bool:
    """Only branches may depend on the parent, and nothing on them. The parent itself must depend on nothing."""
    if site.parent not in estate.sites or site.parent.bond is not None:
        return False
    return all(child.bond is Bond.BRANCH and not estate.children(child) for child in estate.children(site.parent))


async def _expect_refusal(env: Environment, what: str, command: Awaitable[object]) -> None:
    try:
        await command
    except InvalidError as error:
        env.trace.event("refused", error)
    else:
        raise Violation(f"{what} is not refused")
