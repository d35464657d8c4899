"""Guards of what branches of the bucket need (``raylog.deletion.pins``), as in ``tests.sim.mutations``."""

import math
from collections.abc import Iterator
from typing import Any
from unittest.mock import patch

from raylog.backup import unflushed
from raylog.branches import create, restore
from raylog.bucket import present, snapshot
from raylog.deletion import collector, intents
from raylog.deletion.pins import needed_by_branches
from raylog.leader.log import recovery
from raylog.leader.moments import SnapshotParticipant
from raylog.storage.keys import DOOMED_PREFIX
from raylog.storage.marker_store import list_branches
from raylog.storage.stores.moment import LogEnds
from raylog.storage.stores.object_store import ObjectStore
from tests.sim.detection.mutation import mutation

_ENDS_EARLY = "where the parent had acknowledged records|ends too soon"
_ENDS_LATE = "with records that were sent later"
_MISSING_OBJECT = "has come back without|branch.* missing:"


async def _none(*_: Any, **__: Any) -> Any:
    return []


async def _yes(*_: Any) -> bool:
    return True


async def _no_sign(*_: Any) -> list[str]:
    return [f"{DOOMED_PREFIX}none"]


@mutation(anomaly=f"{_ENDS_EARLY}|{_ENDS_LATE}", directed="branched_file_wals")
def leaders_go_by_the_controllers_clock() -> Iterator[None]:
    """Each leader uses its own clock to find a snapshot's position in its log."""
    read = SnapshotParticipant._read

    async def by_own_clock(self: SnapshotParticipant, moment_ms: int) -> Any:
        span = await read(self, moment_ms)
        time_s = self._clock.boottime() + (moment_ms - self._clock.wall_ms()) / 1000
        return span._replace(earliest_s=time_s - 0.002, latest_s=time_s + 0.002)

    with patch.object(SnapshotParticipant, "_read", by_own_clock):
        yield


@mutation(anomaly=_ENDS_LATE, directed="branched_file_wals")
def checkpoints_after_a_moment_are_left_out() -> Iterator[None]:
    """A log that its leader has cut is read from the newest checkpoint."""
    has = LogEnds.has
    with patch.object(LogEnds, "has", lambda self, found: "/checkpoint/" in found.key or has(self, found)):
        yield


@mutation(anomaly=_ENDS_EARLY, directed="branched_file_wals")
def a_leader_that_does_not_answer_has_written_nothing() -> Iterator[None]:
    """A snapshot assumes that an unresponsive leader wrote nothing, without checking its log."""
    with patch.object(present, "in_parallel", _none):
        yield


@mutation(anomaly=_ENDS_EARLY, directed="branched_file_wals")
def the_metadata_do_not_change_around_a_moment() -> Iterator[None]:
    """Every leader reports the metadata position that the first one saw."""
    read, first = SnapshotParticipant._read, {}

    async def as_at_first(self: SnapshotParticipant, moment_ms: int) -> Any:
        span = await read(self, moment_ms)
        return span._replace(metadata_slot=first.setdefault(moment_ms, span.metadata_slot))

    with patch.object(SnapshotParticipant, "_read", as_at_first):
        yield


@mutation(anomaly=_ENDS_EARLY, directed="unflushed")
def the_past_has_what_only_wals_had() -> Iterator[None]:
    """A past snapshot omits the records that were unflushed at its time."""
    with patch.object(unflushed.Unflushed, "add", _none):
        yield


@mutation(anomaly=_ENDS_LATE, directed="unflushed")
def the_past_ends_within_a_slot() -> Iterator[None]:
    """A past snapshot includes the whole of a row that began before its time."""
    first_since = unflushed.first_since
    with patch.object(unflushed, "first_since", lambda marks, second: None if first_since(marks, second) != 0 else 0):
        yield


@mutation(anomaly=rf"{_ENDS_EARLY}|has 0 of the \d+ values|although all clocks agree", directed="unflushed")
def the_past_has_adoptions_that_only_wals_had() -> Iterator[None]:
    """A past snapshot includes unflushed batches, but not unflushed adoptions."""
    with patch.object(unflushed, "TakeOver", unflushed.Adopt):
        yield


@mutation(anomaly=f"{_ENDS_EARLY}|{_ENDS_LATE}", directed="recovered_seconds")
def a_successor_keeps_the_seconds() -> Iterator[None]:
    """Recovery ignores the time marks in the WAL."""
    with patch.object(recovery, "second_of", lambda _: recovery.AS_BEFORE):
        yield


@mutation(anomaly=r"has \d+ of the \d+ values", directed="unflushed")
def a_restore_ends_commits_that_were_under_way() -> Iterator[None]:
    """A restore aborts every open transaction, even one whose commit was decided."""

    async def no_commits(*_: Any) -> Any:
        return {}

    with patch.object(restore, "_committed", no_commits):
        yield


@mutation(anomaly=_MISSING_OBJECT, directed="branched")
def garbage_that_branches_read_is_kept() -> Iterator[None]:
    """Garbage collection knows nothing of branches."""
    with patch.object(collector, "needed_by_branches", _none):
        yield


@mutation(anomaly=_MISSING_OBJECT, directed="branched")
def nothing_is_collected_while_a_branch_is_begun() -> Iterator[None]:
    """Garbage collection continues while a new branch has not yet pinned its objects."""

    async def needed(store: ObjectStore, **_: Any) -> Any:
        return [one.keys for _, one in await list_branches(store)]

    with patch.object(collector, "needed_by_branches", needed):
        yield


@mutation(anomaly=_MISSING_OBJECT, directed="sleeping_creator")
def a_creation_looks_whether_it_was_waited_for() -> Iterator[None]:
    """The creation of a branch does not check whether its hold has expired."""
    with patch.object(create, "_check_hold_exists", _none):
        yield


@mutation(anomaly=_MISSING_OBJECT, directed="unkept")
def a_collection_says_what_it_will_delete() -> Iterator[None]:
    """The garbage collector writes no deletion intent."""
    with patch.object(collector, "put_intent", _no_sign):
        yield


@mutation(anomaly=_MISSING_OBJECT, directed="late_intent")
def a_collection_looks_again_after_its_sign() -> Iterator[None]:
    """The garbage collector checks for branches only before it writes its deletion intent."""
    looked: list[ObjectStore] = []

    async def once(store: ObjectStore, **options: Any) -> Any:
        if store in looked:
            return []
        looked.append(store)
        return await needed_by_branches(store, **options)

    with patch.object(collector, "needed_by_branches", once):
        yield


@mutation(anomaly=_MISSING_OBJECT, directed="unkept")
def the_past_heeds_the_signs_of_deleters() -> Iterator[None]:
    """A past snapshot checks that its objects exist, but ignores deletion intents."""
    with patch.object(intents, "_is_any_doomed", _none):
        yield


@mutation(anomaly=_MISSING_OBJECT, directed="unkept")
def the_objects_of_the_past_are_looked_for() -> Iterator[None]:
    """A past snapshot checks deletion intents, but not that its objects exist."""
    with patch.object(intents, "_all_exist", _yes):
        yield


@mutation(anomaly=_ENDS_EARLY, directed="collected_past")
def a_hole_is_not_the_end_of_a_past_log() -> Iterator[None]:
    """A log of the past ends at the first slot that is not there."""
    with patch.object(snapshot, "slot_of_log", _none):
        yield


@mutation(anomaly=_MISSING_OBJECT, directed="overslept")
def old_marks_are_read_again() -> Iterator[None]:
    """A collection trusts its marks, however long it has slept."""
    with patch.object(collector, "_FRESH_SHARE", math.inf):
        yield
