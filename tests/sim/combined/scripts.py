"""Combinations to run on purpose. A script fixes the steps and some features; the seed decides the rest."""

from typing import NamedTuple

from tests.sim.combined import backups, branches, copies, idle_leaders, lost_wals, mistakes, steps, topics
from tests.sim.combined.features import Feature as F
from tests.sim.combined.steps import Take


class Script(NamedTuple):
    features: frozenset[F]
    steps: tuple[Take, ...]
    """If empty, the seed chooses the steps."""


def _script(features: set[F], *takes: Take) -> Script:
    return Script(frozenset(features), takes)


_AGE = (steps.work,) * 3
"""Long enough for log compaction or retention to reach some transactions."""
SCRIPTS = {
    "everything": _script(set(F) - {F.MISTAKES, F.STORE_CLOCK, F.BUCKET_PATH}),
    "everything_in_zones": _script(set(F) - {F.MISTAKES, F.STORE_CLOCK}),
    "crashed_backup": _script({F.TRANSACTIONS, F.FAULTS, F.MOVES}, backups.back_up, steps.work),
    "abandoned_update": _script({F.ABANDONED_COMMANDS}, backups.back_up),
    "abandoned_branch": _script({F.ABANDONED_COMMANDS}, branches.branch, branches.detach),
    "backup_after_a_crash": _script({F.TRANSACTIONS, F.MOVES}, backups.back_up_after_a_crash),
    "cleaned_follower": _script({F.CLEANING, F.TRANSACTIONS}, *_AGE, copies.follow, copies.fail_over),
    "standby_defaults": _script({F.TOPIC_DEFAULTS}, copies.follow, copies.fail_over),
    "branch_defaults": _script({F.TOPIC_DEFAULTS}, branches.branch, steps.work),
    "early_failover": _script({F.GROUPS}, copies.follow, copies.fail_over_too_early),
    "lost_wal": _script({F.TRANSACTIONS, F.LOST_WALS}, lost_wals.give_up),
    "lost_abort": _script({F.TRANSACTIONS, F.LOST_WALS}, lost_wals.lose_abort_markers),
    "recreated_topic": _script({F.GROUPS, F.INTERRUPTIONS}, topics.recreate),
    "cleaned_link": _script({F.CLEANING, F.TRANSACTIONS}, *_AGE, copies.link, copies.promote),
    "backup_of_transactions": _script({F.TRANSACTIONS, F.CLASS_CHANGES}, backups.back_up, steps.work),
    "parents_wal": _script({F.MISTAKES}, mistakes.serve_with_parents_wal),
    "stale_wal": _script({F.MISTAKES}, branches.branch, mistakes.reuse_branch_path),
    "wrong_target": _script({F.MISTAKES}, steps.work, steps.work, mistakes.copy_onto_another_cluster),
    "wrong_source": _script({F.MISTAKES}, mistakes.copy_from_nowhere),
    "released_branch": _script({F.MISTAKES}, branches.branch, mistakes.delete_copy_of_branch),
    "replaced_parent": _script({F.MISTAKES}, branches.branch, mistakes.replace_parent),
    "detach_and_restore": _script({F.RESTORE, F.DETACH}, branches.branch, topics.delete_and_restore),
    "detach_and_history": _script({F.HISTORY}, branches.branch, steps.work, branches.detach, topics.restore_past),
    "detached_parent": _script({F.DETACH, F.RESTORE}, branches.branch, mistakes.replace_parent),
    "idle_restore": _script({F.RESTORE, F.IDLE_LEADERS}, topics.delete_and_restore),
    "idle_deletion": _script({F.RESTORE, F.IDLE_LEADERS}, topics.delete),
    "idle_coordinator": _script({F.RESTORE, F.IDLE_LEADERS, F.TRANSACTIONS}, idle_leaders.abandon_a_transaction),
    "idle_link": _script({F.GROUPS, F.IDLE_LEADERS}, copies.link, copies.promote),
    "moving_restore": _script({F.MOVES}, topics.delete_and_restore),
    "stranded_restore": _script({F.MOVES}, topics.restore_moving),
    "moving_link": _script({F.MOVES}, copies.link, copies.promote),
    "moving_coordinator": _script({F.MOVES, F.TRANSACTIONS, F.HISTORY}, branches.branch_from_the_past),
    "paged_transactions": _script({F.PAGES, F.TRANSACTIONS, F.RETENTION}, *_AGE, steps.audit),
    "paged_branch": _script({F.PAGES, F.TRANSACTIONS}, steps.work, steps.work, branches.branch, branches.detach),
    "paged_standby": _script({F.PAGES, F.TRANSACTIONS}, steps.work, steps.work, copies.follow, copies.fail_over),
    "paged_restore": _script({F.PAGES, F.RESTORE}, steps.work, steps.work, topics.delete_and_restore),
    "wrong_clock": _script({F.STORE_CLOCK, F.RESTORE}, topics.delete_and_restore),
}
