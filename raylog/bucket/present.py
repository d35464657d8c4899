"""Obtains a current, consistent snapshot of a bucket whose cluster may have acknowledged records that are still
unflushed."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace
from typing import Final

from raylog.bucket.source import Source
from raylog.controller.metadata.state import MetadataState
from raylog.leader_log.followed_log import FollowedLog
from raylog.model.errors import InvalidError
from raylog.model.ids import LeaderId
from raylog.model.routing import TransactionsTopic
from raylog.model.runtime.clock import Clock
from raylog.storage.checkpoint import list_checkpoints
from raylog.storage.common_moment import NOTICE_S, SnapshotResponse, request_snapshot
from raylog.storage.identity import is_copy, read_identity
from raylog.storage.in_parallel import in_parallel
from raylog.storage.keys import METADATA_PREFIX, leader_prefix, log_prefix, slot_key
from raylog.storage.store_clock import surely_before
from raylog.storage.stores.moment import LogEnds
from raylog.storage.stores.object_store import ObjectStore

_OBJECT_WAL: Final = "object"
_ATTEMPTS: Final = 3
_LOG_CONCURRENCY: Final = 16


@dataclass(frozen=True, slots=True, kw_only=True)
class Present:
    moment_ms: int | None = None
    """The snapshot time, or None if no leader needed to flush or none was asked to."""
    ends: LogEnds | None = None
    """The last slot of each fenced log in the snapshot, as reported by the leaders. If None, the snapshot consists of
    the slots whose modification times are early enough."""
    confirmed: frozenset[LeaderId] = frozenset()
    """The leaders that confirmed that ``ends`` covers everything that they had acknowledged."""
    responded: frozenset[LeaderId] = frozenset()
    """The leaders that flushed on request, although they agreed on no ``ends``."""

    def unsure(self, metadata: MetadataState) -> frozenset[LeaderId]:
        """Return the leaders whose unflushed records may be missing from the snapshot."""
        return frozenset(
            one for one in _leading(metadata) - self.confirmed if metadata.leaders[one].wal_class != _OBJECT_WAL
        )


async def flushed_present(source: Source, clock: Clock, step: Callable[[str], None]) -> Present:
    """Ask all leader processes to flush at the same point in time, so that a snapshot includes the acknowledged records
    in file and zones WALs. Return the snapshot's time and, for each log, the last slot that the snapshot includes.

    If the leaders' responses form no consistent snapshot, the result has no slots, and its time is later than their
    flushes. If there are only object WALs, nothing is requested and the result is empty.

    ``source`` must have read the metadata log. Raises the object store's errors.
    """
    if not Present().unsure(source.metadata):
        return Present()
    step("waiting until the leaders have flushed")
    for _ in range(_ATTEMPTS):
        leaders = set(source.metadata.leaders)
        request, responses, until_ms = await request_snapshot(source.store, _leading(source.metadata).issubset, clock)
        if not responses:
            break
        await source.refresh_metadata()
        if ends := await _ends(source.store, leaders.union(source.metadata.leaders), responses, surely_before(request)):
            return Present(moment_ms=request.modified_ms + 1000 * NOTICE_S, ends=ends, confirmed=frozenset(responses))
    return Present(moment_ms=until_ms, responded=frozenset(responses))


async def require_flushed(store: ObjectStore, snapshot: Source, present: Present, remedy: str) -> Present:
    """Check that a snapshot of the bucket ``store`` has every record that was acknowledged before it was requested, and
    no partial transaction. Return ``present``, with the leaders that had stopped cleanly counted as confirmed.

    ``snapshot`` must have replayed all logs as of ``present``. Raises InvalidError, which ends with ``remedy``, if
    records may be missing. Also raises the store's errors.
    """
    unsure = present.unsure(snapshot.metadata)
    if not unsure or await is_unstarted_copy(store):
        return present
    running = await not_closed(snapshot, unsure)
    if silent := running - present.responded:
        raise silent_leaders_error(silent, remedy)
    if running and snapshot.metadata.topic(TransactionsTopic) is not None:
        raise InvalidError(
            "The leaders have flushed, but not for the same point in time, so the snapshot may have only part of a "
            "transaction. Try again when the controller is running, its clock agrees with the bucket's, and no "
            "partitions are moving. To accept partial transactions and the loss of unflushed records, add --at-once."
        )
    return replace(present, confirmed=present.confirmed | (unsure - running))


def silent_leaders_error(silent: Collection[LeaderId], remedy: str) -> InvalidError:
    return InvalidError(
        "These leaders neither responded nor recorded a clean stop, so their WALs may have records that the bucket "
        f"lacks: {', '.join(map(str, sorted(silent)))}. {remedy}"
    )


async def is_unstarted_copy(store: ObjectStore) -> bool:
    """Return whether the bucket is a copy on which no cluster has started, and which therefore has no WAL."""
    return not (await read_identity(store)).bucket_id and await is_copy(store)


async def flush_leaders(source: Source, leaders: Collection[LeaderId], clock: Clock) -> frozenset[LeaderId]:
    """Make ``leaders`` flush every record that they have acknowledged, and return those that may not have. Unlike
    ``flushed_present``, this gives no consistent snapshot. Refresh ``source`` afterwards to see the records.

    Nothing is written to the bucket if all have an object WAL or have stopped cleanly. Raises the store's errors.
    """
    wanted = Present().unsure(source.metadata).intersection(leaders)
    if not wanted or await is_unstarted_copy(source.store):
        return frozenset()
    await source.refresh_leaders()
    if not (running := await not_closed(source, wanted)):
        return running
    responses = (await request_snapshot(source.store, running.issubset, clock)).responses
    if silent := running.difference(responses):
        await source.refresh_leaders()
    return await not_closed(source, silent)


async def not_closed(source: Source, leaders: frozenset[LeaderId]) -> frozenset[LeaderId]:
    """Return those of ``leaders`` that have not recorded a clean stop, as far as ``source`` has replayed their logs."""
    logs = [log for log in source.leaders if log.leader_id in leaders]
    closed = await in_parallel(FollowedLog.is_closed, logs, concurrency=_LOG_CONCURRENCY)
    return leaders.difference(log.leader_id for log, is_closed in zip(logs, closed, strict=True) if is_closed)


def _leading(metadata: MetadataState) -> set[LeaderId]:
    return {leader_id for topic in metadata.topics.values() for leader_id in topic.leaders}


async def _ends(
    store: ObjectStore, leaders: Collection[LeaderId], responses: Mapping[LeaderId, SnapshotResponse], before_ms: int
) -> LogEnds | None:
    """Return the slot at which each log ends in the snapshot, from the leaders' responses to a flush request.

    Return None if the responses form no consistent snapshot, which happens in these cases:

    - A leader missed the snapshot time.
    - The leaders disagree about the last slot of the metadata log.
    - A leader did not respond, but has written a slot since ``before_ms``.
    """

    async def has_written(leader_id: LeaderId) -> bool:
        prefix = leader_prefix(leader_id)
        old = [slot async for slot, found in list_checkpoints(store, prefix) if found.modified_ms <= before_ms]
        slots = store.list(log_prefix(prefix), start_after=slot_key(prefix, max(old, default=0)))
        return any([found.modified_ms > before_ms async for found in slots])

    slots = {
        leader_prefix(leader_id): response.slot
        for leader_id, response in responses.items()
        if response.slot is not None
    }
    metadata_slot, *others = {response.metadata_slot for response in responses.values()}
    silent = sorted(set(leaders) - responses.keys())
    if metadata_slot is None or others or any(await in_parallel(has_written, silent, concurrency=_LOG_CONCURRENCY)):
        return None
    return LogEnds(slots | {METADATA_PREFIX: metadata_slot}, before_ms)
