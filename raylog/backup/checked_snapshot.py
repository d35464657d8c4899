"""Makes sure that a backup's snapshot loses no acknowledged record, and none of its source's protections.

A backup copies whole objects. Unlike a branch, it therefore cannot take records from slots that were flushed after its
point in time.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Final

from raylog.backup.unflushed import Unflushed
from raylog.bucket.present import Present, is_unstarted_copy, not_closed, require_flushed, silent_leaders_error
from raylog.bucket.snapshot import read_past
from raylog.bucket.source import Source
from raylog.controller.admin.remembered import remembered_by_copy
from raylog.controller.metadata.records import encode_records
from raylog.controller.metadata.snapshot import records_of
from raylog.model.errors import CorruptError, InvalidError, NotFoundError, RetryError
from raylog.model.runtime.clock import Clock
from raylog.storage.checkpoint import Checkpoint
from raylog.storage.stores.object_store import ObjectStore

_ACCEPT: Final = "add --at-once to copy only the flushed records."
_REMEDY: Final = f"Start the cluster if it is down, and try again. If its WALs are lost, {_ACCEPT}"


async def check_present(store: ObjectStore, snapshot: Source, present: Present, failure: Exception | None) -> Present:
    """Check that a snapshot of the present has every acknowledged record, as ``require_flushed`` does. ``failure`` is
    the error with which the request to flush has failed, if any. Raises InvalidError."""
    remedy = _REMEDY
    if failure is not None:
        remedy = (
            f"They could not be asked to flush: {failure} Allow writes under the source's 'moment/' prefix, stop the "
            f"cluster, or {_ACCEPT}"
        )
    try:
        await snapshot.refresh()
        return await require_flushed(store, snapshot, present, remedy)
    except (CorruptError, NotFoundError, RetryError) as error:
        raise _unchecked(error) from error


async def check_past(
    store: ObjectStore, snapshot: Source, cut_ms: int, clock: Clock, step: Callable[[str], None]
) -> Present:
    """Check that every record that was acknowledged by the time ``cut_ms`` had also been flushed by then. Return the
    leaders for which that is certain as confirmed.

    ``snapshot`` must have replayed the metadata log up to that time. Raises InvalidError.
    """
    present = Present()
    unsure = present.unsure(snapshot.metadata)
    # Append times are whole seconds, so the last second counts as a whole.
    unflushed = Unflushed(store, snapshot, -(-cut_ms // 1000) * 1000, clock)
    try:
        if not unsure or await is_unstarted_copy(store):
            return present
        if not await read_past(store, snapshot):
            raise NotFoundError("The bucket has not kept all logs of that time.")
        await unflushed.add(await not_closed(snapshot, unsure), step)
        silent = await unflushed.silent()
    except (CorruptError, InvalidError, NotFoundError, RetryError) as error:
        raise _unchecked(error) from error
    if late := unflushed.late:
        raise InvalidError(
            "These leaders had unflushed records at that time, which a backup cannot include: "
            f"{', '.join(map(str, sorted(late)))}. For a complete copy, run 'raylog branch create --at' and then "
            f"'raylog branch detach'. Otherwise, {_ACCEPT}"
        )
    unflushed.require_complete(f"Otherwise, {_ACCEPT}")
    if silent:
        raise silent_leaders_error(silent, _REMEDY)
    return replace(present, confirmed=unsure)


def _unchecked(error: Exception) -> InvalidError:
    return InvalidError(f"Cannot check that the leaders have flushed: {error} If that cannot be resolved, {_ACCEPT}")


def protecting_checkpoint(then: Source, now: Source) -> Checkpoint | None:
    """Return a checkpoint that gives the metadata log ``then`` the protections that its cluster has gained since, or
    None if it has gained none. The log's later slots still apply to it, so the backup can be updated."""
    record = remembered_by_copy(then.metadata, now.metadata, now.store.url)
    if not then.metadata.cluster_id or record.configs == then.metadata.retention_defaults.configs:
        return None
    state, log = then.metadata.copy(), then.metadata_log
    state.apply(record)
    encoded = encode_records(list(records_of(state)), then.metadata_version)
    return Checkpoint(slot=log.next_slot - 1, epoch=log.epoch, writer_id=log.writer_id, state=encoded)
