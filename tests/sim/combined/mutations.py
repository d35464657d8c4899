"""Guards that keep features from damaging each other's data, each with a way to switch it off."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import replace
from typing import Any
from unittest.mock import patch

from raylog.backup import copy, first_start, objects, unflushed
from raylog.backup.target import Target
from raylog.branches import create, deleted_topic, detach, manage
from raylog.bucket import parent_link
from raylog.bucket.source import Source
from raylog.controller.admin import inherited_retention, past_topics
from raylog.controller.leaders.leader_keeper import LeaderKeeper
from raylog.controller.links import standby
from raylog.deletion import collector, past
from raylog.deletion.marks import DeletedTopics
from raylog.leader.links.links import Links
from raylog.leader.links.partition_copy import PartitionCopy
from raylog.leader.maintenance.lost_wal.repair import LostWalRepair
from raylog.leader.parts import LeaderParts
from raylog.model.admin import LeaderAssignments
from raylog.model.errors import NotFoundError
from raylog.model.standby import Primary
from raylog.partition.cleaning import BatchFilter
from raylog.storage.stores import branch_store
from raylog.storage.stores.branch_store import BranchStore
from raylog.storage.wals.wal_owner import Ownership
from tests.harness.clocks import LoopClock
from tests.sim.detection.mutation import mutation

Patch = tuple[object, str, Callable[..., Any]]
"""An owner, the name of its function, and the replacement."""


def _patched(*patches: Patch) -> Iterator[None]:
    with ExitStack() as stack:
        for owner, name, replacement in patches:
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


def _configs_without_handovers(self: LeaderAssignments) -> Iterator[Any]:
    return ((assigned.partition, assigned.configs) for assigned in self.partitions)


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


@mutation(anomaly=_DAMAGE, combined=True, directed="combined/cleaned_follower")
def followers_get_the_markers_of_cleaned_logs() -> Iterator[None]:
    yield from _patched(*_MARKERS)


@mutation(anomaly=f"{_DAMAGE}|cannot be promoted", combined=True, directed="combined/cleaned_link")
def links_get_the_markers_of_cleaned_logs() -> Iterator[None]:
    yield from _patched(*_MARKERS)


@mutation(anomaly="outside the topic's lineage", combined=True, directed="combined/moving_link")
def a_moving_partition_gets_current_settings() -> Iterator[None]:
    yield from _patched((LeaderAssignments, "partition_configs", _configs_without_handovers))


@mutation(anomaly="does not move|must poll the source's groups", combined=True, directed="combined/idle_link")
def a_link_keeps_group_coordinators_running() -> Iterator[None]:
    yield from _patched((Links, "_polls_source_groups", _returns(False)))


@mutation(anomaly="WAL of another cluster", combined=True, directed="combined/parents_wal")
def a_parents_wal_is_refused() -> Iterator[None]:
    yield from _patched(*_WAL_OWNER)


@mutation(anomaly="WAL of another cluster", combined=True, directed="combined/stale_wal")
def a_deleted_branchs_wal_is_refused() -> Iterator[None]:
    yield from _patched(*_WAL_OWNER)


@mutation(anomaly="is not refused", combined=True, directed="combined/wrong_target")
def a_copy_refuses_another_cluster() -> Iterator[None]:
    yield from _patched(*_TARGET_OWNER)


@mutation(anomaly="is not refused", combined=True, directed="combined/wrong_source")
def a_copy_needs_a_source() -> Iterator[None]:
    yield from _patched((copy, "require_cluster", _resolves_to(None)))


@mutation(anomaly=f"whose update was abandoned|{_DAMAGE}", combined=True, directed="combined/abandoned_update")
def an_unfinished_update_keeps_the_previous_backup() -> Iterator[None]:
    """Objects are copied in key order, and take effect immediately."""
    yield from _patched((Target, "keep_previous", _resolves_to(None)), (objects, "_is_of_log", _returns(True)))


@mutation(anomaly="has released", combined=True, directed="combined/released_branch")
def a_copy_of_a_branch_leaves_its_pin() -> Iterator[None]:
    yield from _patched((manage, "is_pin_of", _returns(True)))


@mutation(anomaly="is not refused", combined=True, directed="combined/replaced_parent")
def a_replaced_parent_is_refused() -> Iterator[None]:
    yield from _patched(*_PARENT_PIN)


@mutation(anomaly=f"{_NO_RESTORE}|{_DAMAGE}", combined=True, directed="combined/detach_and_restore")
def a_detach_keeps_deleted_topics() -> Iterator[None]:
    yield from _patched(_NO_PAST)


@mutation(anomaly=_NO_RESTORE, combined=True, directed="combined/detach_and_history")
def a_restore_accepts_the_slots_that_a_detach_copied() -> Iterator[None]:
    yield from _patched((unflushed, "inherited_slots", _resolves_to({})))


@mutation(anomaly=f"{_DAMAGE}|store check", combined=True, directed="combined/detach_and_restore")
def a_detach_notices_a_concurrent_restore() -> Iterator[None]:
    yield from _patched(_NO_PAST, (detach._Detach, "is_still_complete", _resolves_to(True)))


@mutation(anomaly=f"{_DAMAGE}|has the offset|Corrupt", combined=True, directed="combined/detached_parent")
def a_detached_branch_ignores_its_former_parent() -> Iterator[None]:
    yield from _patched((BranchStore, "_request", _read_parent_first))


@mutation(anomaly=_NO_RESTORE, combined=True, directed="combined/idle_restore")
def idle_leaders_release_deleted_topics() -> Iterator[None]:
    yield from _patched(_RELEASE)


@mutation(anomaly="never deletes", combined=True, directed="combined/idle_deletion")
def deleted_topics_of_idle_leaders_are_collected() -> Iterator[None]:
    yield from _patched(_RELEASE, (DeletedTopics, "among", _resolves_to(None)))


@mutation(anomaly=_NO_RESTORE, combined=True, directed="combined/moving_restore")
def a_deletion_leaves_a_sign() -> Iterator[None]:
    """Deleting a topic writes no marker object to retain its data."""
    yield from _patched((past_topics, "announce_deletion", _resolves_to([])))


@mutation(anomaly=_NO_RESTORE, combined=True, directed="combined/stranded_restore")
def a_restore_finds_moving_partitions() -> Iterator[None]:
    yield from _patched((deleted_topic._Search, "_find_unled", _resolves_to(None)))


@mutation(
    anomaly=f"is partial|has an open transaction|{_DAMAGE}", combined=True, directed="combined/moving_coordinator"
)
def a_branch_reads_moving_coordinators() -> Iterator[None]:
    yield from _patched((Source, "assign_moving", _returns(None)))


@mutation(anomaly="has an open transaction", combined=True)
def a_complete_branch_aborts_open_transactions() -> Iterator[None]:
    """Only a snapshot that may lack unflushed records is repaired."""
    make_consistent = create.make_consistent

    async def if_unsure(source: Source, target: Any, unsure: Any, *tools: Any, **options: Any) -> None:
        if unsure:
            await make_consistent(source, target, unsure, *tools, **options)

    yield from _patched((create, "make_consistent", if_unsure))


@mutation(anomaly="stalls", combined=True, directed="combined/idle_coordinator")
def idle_coordinators_finish_their_transactions() -> Iterator[None]:
    """A leader stops whenever the controller asks."""
    yield from _patched((LeaderParts, "may_stop", _returns(True)))


@mutation(anomaly="stalls", combined=True, directed="combined/backup_after_a_crash")
def a_backup_is_repaired_at_its_first_start() -> Iterator[None]:
    yield from _patched((first_start, "repair_backup", _resolves_to(None)))


@mutation(anomaly=f"{_NO_RESTORE}|{_DAMAGE}", combined=True, directed="combined/wrong_clock")
def restore_periods_go_by_the_stores_clock() -> Iterator[None]:
    yield from _patched(*_STORE_CLOCK)


@mutation(anomaly="has lost", combined=True, directed="combined/standby_defaults")
def a_standby_keeps_the_primarys_retention() -> Iterator[None]:
    yield from _patched((standby, "protective_overrides", _returns({})))


@mutation(anomaly="has lost", combined=True, directed="combined/branch_defaults")
def a_branch_keeps_its_parents_retention() -> Iterator[None]:
    yield from _patched((inherited_retention, "protective_overrides", _returns({})))


@mutation(anomaly=r"group \S+ resumes", combined=True, directed="combined/early_failover")
def a_repeated_promotion_has_the_last_offsets() -> Iterator[None]:
    submit = standby.Standby._submit

    def without_deferral(self: standby.Standby, records: Any, primary: Primary) -> None:
        submit(self, records, replace(primary, defers_offsets=False))

    yield from _patched((standby.Standby, "_submit", without_deferral))


@mutation(anomaly="is aborted", combined=True, directed="combined/lost_abort")
def a_lost_wal_commits_no_aborted_record() -> Iterator[None]:
    yield from _patched((LostWalRepair, "run", _resolves_to([])))
