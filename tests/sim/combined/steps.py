"""The steps that the operator can take, and the features and sites that each one needs."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from tests.sim.combined import backups, branches, copies, idle_leaders, lost_wals, mistakes, topics
from tests.sim.combined.estate import Estate
from tests.sim.combined.features import Feature as F
from tests.sim.combined.past import can_name_moments
from tests.sim.combined.site import Bond, Site

_SITES_MAX = 3

Take = Callable[[Estate, Site], Awaitable[None]]


class Step(NamedTuple):
    take: Take
    features: set[F]
    applies: Callable[[Estate, Site], bool]
    weight: float = 1.0
    after: Take | None = None
    """The step that creates the kind of site that this one needs."""
    abandon: Take | None = None
    """Leaves the step's command interrupted, and checks what existed before. The step itself follows."""
    case_of: Take | None = None
    """For a step that only scripts take: the step that can do the same by chance."""

    @property
    def name(self) -> str:
        return f"{self.take.__module__.rpartition('.')[2]}.{self.take.__name__}"


async def restart(estate: Estate, site: Site) -> None:
    await site.stop(in_order=estate.env.chance(0.5))
    await site.serve()


async def work(estate: Estate, site: Site) -> None:
    """Let logs grow and be compacted, and record a point in time for later steps."""
    await asyncio.sleep(6.0)
    if can_name_moments(site):
        await estate.mark_moment(site)


async def audit(estate: Estate, site: Site) -> None:
    await site.audit()


def _always(estate: Estate, site: Site) -> bool:
    return True


def _can_fork(estate: Estate, site: Site) -> bool:
    return len(estate.sites) < _SITES_MAX and site.bond is not Bond.LINK


def _can_be_copied(estate: Estate, site: Site) -> bool:
    return _can_fork(estate, site) and not site.is_copying and bool(site.topics)


def _owns_topics(estate: Estate, site: Site) -> bool:
    """A link keeps a topic that its source deletes, which the model leaves out."""
    return not site.is_copying and bool(site.topics) and not estate.children(site, Bond.LINK)


def _has_dedicated_topic(estate: Estate, site: Site) -> bool:
    return not site.is_copying and any(topic.is_dedicated for topic in site.topics.values())


def _is(bond: Bond) -> Callable[[Estate, Site], bool]:
    return lambda estate, site: site.bond is bond


def _is_childless_branch(estate: Estate, site: Site) -> bool:
    return site.bond is Bond.BRANCH and not estate.children(site)


STEPS = (
    Step(restart, set(), _always, 0.4),
    Step(work, set(), _always, 0.3),
    Step(audit, set(), _always, 0.2),
    Step(branches.branch, {F.BRANCHES}, _can_fork, abandon=branches.abandon_creation),
    Step(
        branches.branch_from_the_past,
        {F.BRANCHES},
        lambda estate, site: can_name_moments(site) and _can_fork(estate, site),
        1.5,
    ),
    Step(branches.detach, {F.DETACH}, _is(Bond.BRANCH), 0.8, branches.branch, branches.abandon_detach),
    Step(branches.delete, {F.BRANCHES}, _is_childless_branch, 0.2, branches.branch),
    Step(backups.back_up, {F.BACKUPS}, _can_be_copied),
    Step(backups.back_up_after_a_crash, {F.BACKUPS, F.TRANSACTIONS}, _can_be_copied),
    Step(copies.follow, {F.FOLLOWERS}, _can_be_copied, 0.4),
    Step(copies.fail_over, {F.FOLLOWERS}, _is(Bond.FOLLOWER), 0.7, copies.follow),
    Step(copies.fail_over_too_early, {F.FOLLOWERS}, _is(Bond.FOLLOWER), 1, copies.follow),
    Step(copies.rehearse_failover, {F.FOLLOWERS}, _is(Bond.FOLLOWER), 0.4, copies.follow),
    Step(copies.link, {F.LINKS}, _can_be_copied, 0.3),
    Step(copies.promote, {F.LINKS}, _is(Bond.LINK), 0.8, copies.link),
    Step(lost_wals.give_up, {F.LOST_WALS}, lost_wals.can_lose_wals, 1.5),
    Step(lost_wals.lose_abort_markers, {F.LOST_WALS}, lost_wals.can_lose_wals, 0, case_of=lost_wals.give_up),
    Step(topics.recreate, {F.RECREATION}, _owns_topics),
    Step(topics.delete, {F.RESTORE}, _owns_topics, 0.8),
    Step(topics.delete_and_restore, {F.RESTORE}, _owns_topics, 1.5),
    Step(topics.restore_moving, {F.RESTORE}, _owns_topics, 0, case_of=topics.delete_and_restore),
    Step(topics.restore_past, {F.RESTORE}, lambda estate, site: can_name_moments(site) and _owns_topics(estate, site)),
    Step(idle_leaders.abandon_a_transaction, {F.IDLE_LEADERS, F.TRANSACTIONS, F.RESTORE}, _has_dedicated_topic, 1.5),
    Step(mistakes.serve_with_parents_wal, {F.MISTAKES}, _can_fork, 0.6),
    Step(mistakes.reuse_branch_path, {F.MISTAKES}, _is_childless_branch, 0.5, branches.branch),
    Step(mistakes.copy_onto_another_cluster, {F.MISTAKES, F.BACKUPS}, _always),
    Step(mistakes.copy_from_nowhere, {F.MISTAKES, F.BACKUPS}, _always, 0.4),
    Step(mistakes.delete_copy_of_branch, {F.MISTAKES}, _is(Bond.BRANCH), 0.4, branches.branch),
    Step(mistakes.release_living_branch, {F.MISTAKES}, _is(Bond.BRANCH), 0.2, branches.branch),
    Step(mistakes.replace_parent, {F.MISTAKES}, mistakes.can_replace_parent, 0.8, branches.branch),
)


def step_of(take: Take) -> Step:
    (step,) = (step for step in STEPS if step.take is take)
    return step
