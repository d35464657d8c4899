"""Guards that keep features from damaging each other's data, each with a way to switch it off."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any, NamedTuple
from unittest.mock import patch

from raylog.backup import copy, first_start
from raylog.backup.target import Target
from raylog.branches import deleted_topic, detach, manage, unflushed
from raylog.bucket import parent_link
from raylog.bucket.source import Source
from raylog.controller.leaders.leader_keeper import LeaderKeeper
from raylog.deletion import collector, past
from raylog.deletion.marks import DeletedTopics
from raylog.leader.links.partition_copy import PartitionCopy
from raylog.leader.maintenance.idle_stop import IdleStop
from raylog.model.errors import NotFoundError
from raylog.partition.cleaning import BatchFilter
from raylog.storage.stores import branch_store
from raylog.storage.stores.branch_store import BranchStore
from raylog.storage.wals.wal_owner import Ownership
from tests.harness.clocks import LoopClock

Patch = tuple[object, str, Callable[..., Any]]
"""An owner, the name of its function, and the replacement."""


class Mutation(NamedTuple):
    script: str
    """The script whose seeds notice it (empty: seeds without a script),"""
    likely_seed: int
    """and the one that did so last."""
    anomaly: str
    """A regular expression for what the oracle must report."""
    patches: tuple[Patch, ...]

    @contextmanager
    def applied(self) -> Iterator[None]:
        with ExitStack() as stack:
            for owner, name, replacement in self.patches:
                stack.enter_context(patch.object(owner, name, replacement))
            yield


def _returns(result: object) -> Callable[..., Any]:
    return lambda *_, **__: result


def _resolves_to(result: object) -> Callable[..., Any]:
    async def replacement(*_: object, **__: object) -> object:
        return result

    return replacement


def _drop_marker(self: BatchFilter, batch: Any, header: Any) -> memoryview | None:
    return memoryview(batch)[header.position : header.end] if header.last_offset == self._last_offset else None


async def _copy_unchanged(self: PartitionCopy, records: Any, *_: object) -> Any:
    return records


async def _read_parent_first(self: BranchStore, request: Any, send: Any) -> Any:
    """The link is read once, and whatever bucket is at its URL is trusted."""
    if request.kind in ("get", "head") and (link := await self.link()) is not None and request.key in link.keys:
        with suppress(NotFoundError):
            return await send(await self.parent(link))
    return await send(self.own)


async def _machine_now_ms(_: object) -> int:
    return LoopClock().wall_ms()


_MARKERS = ((BatchFilter, "_cleaned_marker", _drop_marker), (PartitionCopy, "_with_markers", _copy_unchanged))
_WAL_OWNER = ((Ownership, "check_recorded_owner", _returns(None)),)
_TARGET_OWNER = ((Target, "check_owner", _resolves_to(None)), (Target, "check_unopened", _resolves_to(None)))
_PARENT_PIN = ((branch_store, "has_pin", _resolves_to(True)), (parent_link, "has_pin", _resolves_to(True)))
_NO_PAST = (detach, "keeps_past", _resolves_to(False))
_RELEASE = (LeaderKeeper, "topics_deleted", _returns(None))
_STORE_CLOCK = ((collector, "store_now_ms", _machine_now_ms), (past, "store_now_ms", _machine_now_ms))
_DAMAGE = "stalls|has lost|is aborted"
_NO_RESTORE = "a promised restore"

MUTATIONS = {
    "followers_get_the_markers_of_cleaned_logs": Mutation("cleaned_follower", 7, _DAMAGE, _MARKERS),
    "links_get_the_markers_of_cleaned_logs": Mutation("cleaned_link", 2, f"{_DAMAGE}|cannot be promoted", _MARKERS),
    "a_parents_wal_is_refused": Mutation("parents_wal", 0, "WAL of another cluster", _WAL_OWNER),
    "a_deleted_branchs_wal_is_refused": Mutation("stale_wal", 0, "WAL of another cluster", _WAL_OWNER),
    "a_copy_refuses_another_cluster": Mutation("wrong_target", 0, "is not refused", _TARGET_OWNER),
    "a_copy_needs_a_source": Mutation(
        "wrong_source", 0, "is not refused", ((copy, "require_cluster", _resolves_to(None)),)
    ),
    "a_copy_of_a_branch_leaves_its_pin": Mutation(
        "released_branch", 0, "has released", ((manage, "is_pin_of", _returns(True)),)
    ),
    "a_replaced_parent_is_refused": Mutation("replaced_parent", 0, "is not refused", _PARENT_PIN),
    "a_detach_keeps_deleted_topics": Mutation("detach_and_restore", 0, f"{_NO_RESTORE}|{_DAMAGE}", (_NO_PAST,)),
    "a_restore_accepts_the_slots_that_a_detach_copied": Mutation(
        "detach_and_history", 0, _NO_RESTORE, ((unflushed, "inherited_slots", _resolves_to({})),)
    ),
    "a_detach_notices_a_concurrent_restore": Mutation(
        "detach_and_restore",
        1,
        f"{_DAMAGE}|store check",
        (_NO_PAST, (detach._Detach, "is_still_complete", _resolves_to(True))),
    ),
    "a_detached_branch_ignores_its_former_parent": Mutation(
        "detached_parent", 0, f"{_DAMAGE}|has the offset|Corrupt", ((BranchStore, "_request", _read_parent_first),)
    ),
    "idle_leaders_release_deleted_topics": Mutation("idle_restore", 0, _NO_RESTORE, (_RELEASE,)),
    "deleted_topics_of_idle_leaders_are_collected": Mutation(
        "idle_deletion", 3, "never deletes", (_RELEASE, (DeletedTopics, "among", _resolves_to(None)))
    ),
    "a_restore_finds_moving_partitions": Mutation(
        "moving_restore", 0, _NO_RESTORE, ((deleted_topic._Search, "_find_unled", _resolves_to(None)),)
    ),
    "a_branch_reads_moving_coordinators": Mutation(
        "moving_coordinator", 4, f"is partial|{_DAMAGE}", ((Source, "assign_moving", _returns(None)),)
    ),
    "idle_coordinators_finish_their_transactions": Mutation(
        "idle_coordinator", 0, "stalls", ((IdleStop, "ask_for_restart", _resolves_to(None)),)
    ),
    "a_backup_is_repaired_at_its_first_start": Mutation(
        "backup_after_a_crash", 3, "stalls", ((first_start, "repair_backup", _resolves_to(None)),)
    ),
    "ages_go_by_the_stores_clock": Mutation("wrong_clock", 0, f"{_NO_RESTORE}|{_DAMAGE}", _STORE_CLOCK),
}
