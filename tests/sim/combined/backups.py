"""Operator steps on backups: copy a bucket, repeat the copy, and serve it."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from random import Random

from raylog.backup import first_start
from raylog.backup.copy import CheckedCopy, copy_and_check
from raylog.storage.identity import read_copy_record
from tests.sim.combined.branches import no_progress
from tests.sim.combined.environment import Environment, Violation
from tests.sim.combined.estate import Estate
from tests.sim.combined.features import Feature
from tests.sim.combined.lineage import Fork, Transaction
from tests.sim.combined.past import accepting_loss, fork_since
from tests.sim.combined.places import Place
from tests.sim.combined.site import Site


async def back_up(estate: Estate, source: Site) -> None:
    site = await create(estate, source)
    await prepare(estate, site)
    await estate.add(site)


async def back_up_after_a_crash(estate: Estate, source: Site) -> None:
    """The source crashes just after a long transaction, whose records have reached the bucket before its markers."""
    committing = asyncio.Event()

    def before_commit(transaction: Transaction) -> None:
        if transaction.writes[-1].sent_s + 0.8 < estate.env.now_s:
            committing.set()

    source.transactor.before_commit = before_commit
    with suppress(TimeoutError):
        await asyncio.wait_for(committing.wait(), 20.0)
    await asyncio.sleep(estate.env.rng.uniform(0.1, 0.5))
    await source.stop(in_order=False)
    site = await create(estate, source)
    if Random(f"{estate.env.seed}/{site.name}/id").choice((False, True)):
        site.transactional_id = "another"  # the source's producer, which would end its transaction, never comes
    await prepare(estate, site)
    await estate.add(site)


async def prepare(estate: Estate, backup: Site) -> None:
    """Repair a backup, as ``raylog serve`` does before it starts a role."""
    env = estate.env
    options = {"clock": env.clock, "rng": env.rng, "limits": env.limits.log}
    await env.command(lambda store: first_start.repair_backup(store, **options), backup.bucket)


async def create(estate: Estate, source: Site) -> Site:
    """Copy the bucket once or twice, without serving the copy."""
    env = estate.env
    site = Site(env, env.new_bucket(), source)
    for _ in range(env.rng.choice((1, 1, 2))):
        await asyncio.sleep(env.rng.uniform(0.0, 4.0))
        if env.chance(0.15):
            await source.stop(in_order=False)
        began_s = env.now_s
        copied = await accepting_loss(
            source,
            lambda waits: copy(env, source.bucket, site.bucket, waits_for_wals=waits),
            waits_for_wals=env.chance(0.5),
        )
        if copied.report.problems:
            raise Violation(f"the backup of {source} is incomplete: {copied.report.problems[0]}")
    fork = fork_since(source, began_s, copied.unsure)
    if Feature.ABANDONED_COMMANDS in env.features:
        fork = await _abandon_update(env, source, site.bucket, fork)
    site.inherit(source.topics, fork)
    env.trace.event("backed-up", f"{site} from {source}: {site.fork}")
    return site


async def _abandon_update(env: Environment, source: Site, backup: Place, previous: Fork) -> Fork:
    """Leave an update of the backup interrupted, and return what the backup guarantees then."""
    await source.serve()
    await asyncio.sleep(env.rng.uniform(2.0, 10.0))
    options = {"until_ms": None, "verify": False, "waits_for_wals": False, "step": no_progress}
    await env.abandon(
        lambda *stores: copy_and_check(*stores, clock=backup.clock, rng=env.rng, **options),
        source.bucket,
        backup,
        writes_max=1 + len((await source.bucket.items()).keys() - (await backup.items()).keys()),
    )
    await env.check_whole(backup, f"the backup of {source}, whose update was abandoned,")
    record = await env.command(read_copy_record, backup)
    if record.complete is not None:
        return previous
    # The update has either finished, or not reached the logs.
    return replace(previous, sent_before_s=env.now_s, is_atomic=previous.is_atomic and not record.unflushed)


async def copy(env: Environment, source: Place, target: Place, *, waits_for_wals: bool = False) -> CheckedCopy:
    """Run ``raylog store copy --verify``. The manual requires the machine's clock to agree with the store's."""
    options = {"until_ms": None, "verify": True, "step": no_progress}
    # Waiting for idle leaders can outlast this simulation's short grace period, so a repeated command has --at-once.
    waits = iter((waits_for_wals,))
    return await env.command(
        lambda *stores: copy_and_check(
            *stores, clock=source.clock, rng=env.rng, waits_for_wals=next(waits, False), **options
        ),
        source,
        target,
    )
