"""The points in time of snapshots, and their documented guarantees."""

import asyncio
from collections.abc import Awaitable, Callable, Collection

from raylog.model.errors import InvalidError
from tests.sim.branches import AT_ONCE, CLOCKS_DISAGREE
from tests.sim.combined.environment import Violation
from tests.sim.combined.estate import Estate
from tests.sim.combined.faults import stall_a_commit
from tests.sim.combined.features import HISTORY_S, Feature
from tests.sim.combined.lineage import Fork
from tests.sim.combined.site import Moment, Site

_CLOCKS_S = 0.6
"""The largest difference between a node's clock and the store's, unless the store's is wrong."""


def can_name_moments(site: Site) -> bool:
    """Return whether ``--at`` is usable, which requires the leaders' clocks to be close to the store's."""
    return Feature.STORE_CLOCK not in site.env.features and not site.is_copying


async def choose_moment(estate: Estate, site: Site) -> Moment:
    """Choose an earlier point in time, or record a new one and let it age."""
    env = estate.env
    if site.moments and env.chance(0.6):
        return env.rng.choice(site.moments)
    if Feature.MOVES in env.features and env.chance(0.8):
        await stall_a_commit(site)
    moment = await estate.mark_moment(site)
    await asyncio.sleep(env.rng.choice((0.0, 3.0, 8.0)))
    return moment


def is_kept(site: Site, moment: Moment) -> bool:
    """Return whether the bucket's history is still guaranteed to include this point in time."""
    return site.history_since_s + 2.0 < moment.time_s and site.env.now_s < moment.time_s + HISTORY_S - 2.0


def is_ambiguous(site: Site, error: InvalidError) -> bool:
    """Return whether ``error`` rightly refuses a point in time at which a partition was moving."""
    return CLOCKS_DISAGREE in str(error) and not site.env.features.clocks_agree


async def accepting_loss[T](site: Site, command: Callable[[bool], Awaitable[T]], *, waits_for_wals: bool) -> T:
    """Run a command that copies ``site``, and repeat it with ``--at-once`` if it refuses to lose unflushed records.
    Raises Violation if the refusal has no cause."""
    env, began_s = site.env, site.env.now_s
    try:
        return await command(waits_for_wals)
    except InvalidError as error:
        if not waits_for_wals or AT_ONCE not in str(error):
            raise
        may_not_flush = not site.is_calm_since(began_s) or Feature.STORE_CLOCK in env.features
        if not (is_ambiguous(site, error) if CLOCKS_DISAGREE in str(error) else may_not_flush):
            raise Violation(f"a copy of {site} is refused without a cause: {error}") from error
        env.trace.event("unflushed", error)
    return await command(False)


def fork_at(site: Site, moment: Moment, unsure: Collection[int]) -> Fork:
    clocks_agree = site.env.features.clocks_agree
    margin_s = 0.01 if clocks_agree else _CLOCKS_S
    before_s = moment.time_s - margin_s
    return Fork(
        acknowledged_before_s=site.flushed_before_s(before_s) if unsure else before_s,
        sent_before_s=moment.time_s + margin_s,
        is_atomic=clocks_agree and not unsure,
    )


def fork_since(site: Site, began_s: float, unsure: Collection[int]) -> Fork:
    """Return the fork for a branch or backup of the present, whose command ran from ``began_s`` until now."""
    return Fork(
        acknowledged_before_s=site.flushed_before_s(began_s) if unsure else began_s,
        sent_before_s=site.env.now_s,
        is_atomic=not unsure,
    )
