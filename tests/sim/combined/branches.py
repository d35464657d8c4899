"""Operator steps on branches: create and serve, detach, delete."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from random import Random

from raylog.branches.create import Created, create_branch
from raylog.branches.detach import detach_branch
from raylog.branches.manage import delete_branch, release_branch
from raylog.bucket.open_transactions import committing
from raylog.bucket.source import Source
from raylog.model.errors import InvalidError
from raylog.model.routing import TransactionsTopic
from raylog.storage.keys import METADATA_PREFIX
from raylog.storage.stores.branch_store import BranchStore
from tests.sim.combined.environment import Environment, Violation
from tests.sim.combined.estate import Estate
from tests.sim.combined.features import Feature
from tests.sim.combined.past import accepting_loss, choose_moment, fork_at, fork_since, is_kept
from tests.sim.combined.places import Place
from tests.sim.combined.site import Bond, Moment, Site


def no_progress(*_: object) -> None:
    """Stands in for a command's progress display."""


async def branch(estate: Estate, parent: Site) -> None:
    if (site := await create(estate, parent, estate.env.new_bucket())) is not None:
        await estate.add(site)


async def branch_from_the_past(estate: Estate, parent: Site) -> None:
    moment = await choose_moment(estate, parent)
    if (site := await create(estate, parent, estate.env.new_bucket(), moment)) is not None:
        await estate.add(site)


async def create(estate: Estate, parent: Site, bucket: Place, moment: Moment | None = None) -> Site | None:
    """Create a branch of the present or the past, without serving it. Return None if that time is no longer
    retained."""
    env = estate.env
    await parent.mirror_topics()
    if env.chance(0.15):
        await parent.stop(in_order=False)
    options = {"at_ms": moment and moment.at_ms, "limits": env.limits}

    async def command(waits_for_wals: bool) -> Created:
        # Waiting for idle leaders can outlast this simulation's short grace period, so a repetition has --at-once.
        waits = iter((waits_for_wals,))
        return await env.command(
            lambda *stores: create_branch(*stores, **env.tools, **options, waits_for_wals=next(waits, False)),
            parent.bucket,
            bucket,
            recover=lambda: _discard(env, parent, bucket),
        )

    began_s = env.now_s
    try:
        created = await accepting_loss(parent, command, waits_for_wals=env.chance(0.8))
    except InvalidError as error:
        if moment is None or is_kept(parent, moment):
            raise Violation(f"a promised branch of {parent} is refused: {error}") from error
        env.trace.event("no-branch", error)
        return None
    await _check_no_open_transaction(env, bucket)
    site = Site(env, bucket, parent, Bond.BRANCH)
    if moment is None:
        site.inherit(parent.topics, fork_since(parent, began_s, created.unsure))
    else:
        site.inherit(moment.topics, fork_at(parent, moment, created.unsure))
    for topic in site.topics.values():
        topic.origin[0].is_shared = True
    if parent.is_copying:  # its partitions were at different points of their source's history
        site.fork.is_atomic = False
    env.trace.event("branched", f"{site} from {parent}: {site.fork}")
    return site


async def _check_no_open_transaction(env: Environment, bucket: Place) -> None:
    """Only commits in progress may be open in a new branch. This reads the bucket, because the workload's producer
    would end its predecessor's transaction before a consumer stalls."""

    async def without_faults(url: str) -> BranchStore:
        return BranchStore(env.places.buckets[url].objects, without_faults)

    source = Source(await without_faults(bucket.url), clock=env.clock, rng=Random(env.seed), limits=env.limits.log)
    await source.refresh()
    cores = [core for one in source.metadata.topics.values() for _, core in source.partitions(one) if core is not None]
    commits = await committing(source, [core for core in cores if core.topic_name == TransactionsTopic], frozenset())
    for core in cores:
        if any(one.transaction_first_offset >= 0 and one.producer_id not in commits for one in core.producers()):
            raise Violation(f"a new branch has an open transaction in {core.topic_name}-{core.partition.partition}")


async def detach(estate: Estate, site: Site) -> None:
    """Detach a branch. The command sometimes stalls, to imitate the long copy of a large branch."""
    env = estate.env
    command = _while_a_branch(lambda store: detach_branch(store, **env.tools, step=no_progress))
    await env.command(command, site.bucket, stalls=env.chance(0.5))
    site.bond = None
    env.trace.event("detached", site)


async def abandon_creation(estate: Estate, parent: Site) -> None:
    """The parent must stay whole, and so must the branch if it counts as a cluster."""
    env, bucket = estate.env, estate.env.new_bucket()
    options = {"limits": env.limits, "waits_for_wals": False}
    await parent.mirror_topics()
    await env.abandon(
        lambda *stores: create_branch(*stores, **env.tools, **options), parent.bucket, bucket, writes_max=10
    )
    await parent.audit()
    if any(key.startswith(METADATA_PREFIX) for key in await bucket.items()):
        await env.check_whole(bucket, f"an abandoned branch of {parent}")
    await _discard(env, parent, bucket)
    parent.start_clients()


async def abandon_detach(estate: Estate, site: Site) -> None:
    """The branch must still start, with all of its records."""
    env = estate.env
    link = await env.command(BranchStore.link, site.bucket)
    writes_max = env.rng.randint(0, len(link.keys)) + 7
    await env.abandon(
        lambda store: detach_branch(store, **env.tools, step=no_progress), site.bucket, writes_max=writes_max
    )
    await site.stop(in_order=env.chance(0.5))
    await site.audit()
    site.start_clients()


async def delete(estate: Estate, site: Site) -> None:
    env = estate.env
    await site.audit()
    await site.stop(in_order=env.chance(0.5))
    if Feature.ABANDONED_COMMANDS in env.features:
        await env.abandon(delete_branch, site.bucket, writes_max=3)
        await site.parent.audit()
    await env.command(_while_a_branch(delete_branch), site.bucket)
    estate.sites.remove(site)
    env.trace.event("unbranched", site)


async def release(env: Environment, parent: Site, bucket: Place) -> None:
    """``raylog branch delete BRANCH --of PARENT``. Raises InvalidError."""

    async def live_number(url: str) -> int | None:
        link = await (await env.open(env.places.buckets[url])).link()
        return None if link is None else link.number

    await env.command(lambda store: release_branch(store, bucket.url, live_number), parent.bucket)


async def _discard(env: Environment, parent: Site, bucket: Place) -> None:
    """Remove what an interrupted creation has left, as the error messages advise."""
    await env.command(_while_a_branch(delete_branch), bucket)
    with suppress(InvalidError):  # it has left nothing in the parent
        await release(env, parent, bucket)


def _while_a_branch(command: Callable[[BranchStore], Awaitable[object]]) -> Callable[[BranchStore], Awaitable[None]]:
    """An interrupted command may have finished its work, after which the bucket is no longer a branch."""

    async def run(store: BranchStore) -> None:
        if await store.link() is not None:
            await command(store)

    return run
