"""Guards of what branches of the bucket need (``raylog.storage.branch``), as in ``tests.sim.mutations``."""

from collections.abc import Iterator
from typing import Any
from unittest.mock import patch

from raylog.bucket import branch
from raylog.controller.admin import past_topics
from raylog.leader.flush.moments import Moments
from raylog.leader.maintenance import garbage
from raylog.storage import fenced_log
from raylog.storage.branch import list_branches
from raylog.storage.stores.object_store import ObjectStore
from tests.sim.mutations import mutation

SCENARIO_OF = {
    "garbage_that_branches_read_is_kept": "branched",
    "nothing_is_collected_while_a_branch_is_begun": "branched",
    "a_creation_looks_whether_it_was_waited_for": "branched",
    "logs_with_branches_are_not_trimmed": "branched",
    "answers_wait_for_slots_around_a_moment": "branched_file_wals",
    "a_deletion_leaves_a_sign": "restored",
}
"""The directed trouble that notices each."""


async def _none(*_: Any, **__: Any) -> Any:
    return []


@mutation
def answers_wait_for_slots_around_a_moment() -> Iterator[None]:
    """A leader flushes once for a moment, and goes on to acknowledge what its WAL has."""
    with patch.object(Moments, "_change", lambda *_, **__: None):
        yield


@mutation
def garbage_that_branches_read_is_kept() -> Iterator[None]:
    """Garbage collection knows nothing of branches."""
    with patch.object(garbage, "needed_by_branches", _none):
        yield


@mutation
def nothing_is_collected_while_a_branch_is_begun() -> Iterator[None]:
    """A collection goes on beside a creation, which has not said yet what it needs."""

    async def needed(store: ObjectStore, **_: Any) -> Any:
        return [one.keys for _, one in await list_branches(store)]

    with patch.object(garbage, "needed_by_branches", needed):
        yield


@mutation
def a_creation_looks_whether_it_was_waited_for() -> Iterator[None]:
    """Whoever creates a branch trusts that nothing was deleted, however long it took."""
    with patch.object(branch, "_check_in_time", _none):
        yield


@mutation
def logs_with_branches_are_not_trimmed() -> Iterator[None]:
    """A leader trims its log as far as it needs it itself."""
    with patch.object(fenced_log, "has_branches", _none):
        yield


@mutation
def a_deletion_leaves_a_sign() -> Iterator[None]:
    """Nothing keeps a deleted topic."""
    with patch.object(past_topics, "announce_deletion", _none):
        yield
