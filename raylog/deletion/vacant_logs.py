"""Lets the garbage collector free the slots of a *vacant* log: the log of a leader that has no partitions left.

Slots above a log's newest checkpoint cannot be deleted, and such a leader may never run again. So the collector writes
the checkpoint that the leader would have written, and a later round deletes the slots by the usual rule.

The collector does not take over the log or weaken fencing. It places the checkpoint at the last regular append. Suppose
that writer A made that append, and writer B then opened the log, which fenced A. The checkpoint must not cover two
kinds of slot that may follow the append:

- B's open slot. A checkpoint there would imply that B also opened its WAL (``raylog.storage.wals.wal_owner``).
- A stray slot that A created above B's open slot. B must skip that number, but would reuse it if the slot were deleted.
"""

import asyncio

from raylog.leader_log.checkpoint_format import encode_checkpoint
from raylog.leader_log.followed_log import FollowedLog
from raylog.model.errors import NotFoundError
from raylog.model.ids import LeaderId
from raylog.model.limits import Limits
from raylog.model.runtime.clock import Clock, Random
from raylog.storage.checkpoint import Checkpoint, write_checkpoint
from raylog.storage.keys import leader_prefix, slot_key
from raylog.storage.stores.object_store import ObjectStore


async def checkpoint_vacant_log(
    store: ObjectStore,
    leader_id: LeaderId,
    slot: int,
    *,
    aged_before_ms: int,
    clock: Clock,
    rng: Random,
    limits: Limits,
) -> None:
    """Write a checkpoint at ``slot`` for a leader log that has no partitions left, so that its slots can be deleted.

    Do nothing if ``slot`` is no longer the log's last append, or is so recent that the leader may still write the
    checkpoint itself. Raises CorruptError if the log is damaged, and RetryError if the bucket is unavailable.
    """
    prefix = leader_prefix(leader_id)
    try:
        written_ms = (await store.head(slot_key(prefix, slot))).modified_ms
    except NotFoundError:
        return  # another collector has finished the job
    if written_ms > aged_before_ms - 1000 * limits.leader.checkpoint_s_max:
        return
    log = FollowedLog(store, leader_id, clock=clock, rng=rng, limits=limits.log)
    await log.catch_up()
    if (last := log.last_append) is None or last.slot != slot:
        return
    state = await asyncio.to_thread(encode_checkpoint, log.state.snapshots(slot), log.state.releases.snapshot())
    await write_checkpoint(
        store, prefix, Checkpoint(slot=slot, epoch=last.epoch, writer_id=last.writer_id, state=state)
    )
