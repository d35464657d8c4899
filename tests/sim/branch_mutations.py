"""Guards of what branches of the bucket need (``raylog.storage.branch``), as in ``tests.sim.mutations``."""

from collections.abc import Iterator
from typing import Any
from unittest.mock import patch

from raylog.bucket import branch, present
from raylog.controller.admin import past_topics
from raylog.leader.maintenance import garbage
from raylog.leader.moments import Moments
from raylog.storage import fenced_log
from raylog.storage.branch import list_branches
from raylog.storage.stores.moment import LogEnds
from raylog.storage.stores.object_store import ObjectStore
from tests.sim.mutations import mutation

SCENARIO_OF = {
    "garbage_that_branches_read_is_kept": "branched",
    "nothing_is_collected_while_a_branch_is_begun": "branched",
    "a_creation_looks_whether_it_was_waited_for": "branched",
    "logs_with_branches_are_not_trimmed": "branched",
    "leaders_go_by_the_controllers_clock": "branched_file_wals",
    "checkpoints_after_a_moment_are_left_out": "branched_file_wals",
    "a_leader_that_does_not_answer_has_written_nothing": "branched_file_wals",
    "the_metadata_do_not_change_around_a_moment": "branched_file_wals",
    "a_deletion_leaves_a_sign": "restored",
}
"""The directed trouble that notices each."""


async def _none(*_: Any, **__: Any) -> Any:
    return []


@mutation
def leaders_go_by_the_controllers_clock() -> Iterator[None]:
    """Each leader cuts its log by its own."""
    read = Moments._read

    async def by_own_clock(self: Moments, moment_ms: int) -> Any:
        span = await read(self, moment_ms)
        time_s = self._clock.boottime() + (moment_ms - self._clock.wall_ms()) / 1000
        return span._replace(earliest_s=time_s - 0.002, latest_s=time_s + 0.002)

    with patch.object(Moments, "_read", by_own_clock):
        yield


@mutation
def checkpoints_after_a_moment_are_left_out() -> Iterator[None]:
    """A log that its leader has cut is read from the newest checkpoint."""
    has = LogEnds.has
    with patch.object(LogEnds, "has", lambda self, found: "/checkpoint/" in found.key or has(self, found)):
        yield


@mutation
def a_leader_that_does_not_answer_has_written_nothing() -> Iterator[None]:
    """Nobody looks whether it has."""
    with patch.object(present, "in_parallel", _none):
        yield


@mutation
def the_metadata_do_not_change_around_a_moment() -> Iterator[None]:
    """A leader names the end of the metadata log that it has first heard of."""
    read, first = Moments._read, {}

    async def as_at_first(self: Moments, moment_ms: int) -> Any:
        span = await read(self, moment_ms)
        return span._replace(metadata_slot=first.setdefault(moment_ms, span.metadata_slot))

    with patch.object(Moments, "_read", as_at_first):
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
