"""Reads a bucket's logs at a point in time, lists the objects that they refer to, and starts the logs of a branch or
backup from them."""

import asyncio
from collections.abc import Iterator
from typing import Final

from raylog.bucket.source import Source
from raylog.leader_log.checkpoint_format import encode_checkpoint
from raylog.leader_log.followed_log import FollowedLog
from raylog.leader_log.handover_reader import MissingHandoverError
from raylog.leader_log.references import referenced_objects
from raylog.model.errors import InvalidError, NotFoundError
from raylog.model.ids import LogEpoch
from raylog.storage.checkpoint import NO_WRITER, Checkpoint, write_checkpoint
from raylog.storage.in_parallel import in_parallel
from raylog.storage.key_set import KeySet
from raylog.storage.keys import (
    METADATA_PREFIX,
    handover_key,
    leader_prefix,
)
from raylog.storage.log_replay import FIRST_SLOT, slot_of_log
from raylog.storage.stores.object_store import ObjectStore

_LOG_CONCURRENCY: Final = 16


async def read_past(store: ObjectStore, source: Source) -> bool:
    """Replay a bucket's fenced logs into ``source``, up to an earlier point in time. Return False if the logs did not
    exist then, or have since been partly deleted.

    ``store`` is the bucket as it is now. ``source`` must be set up to see the bucket as it was at the earlier time.
    Raises CorruptError and RetryError.
    """
    try:
        await source.refresh()
        await in_parallel(lambda log: slot_of_log(store, *log), log_ends(source), concurrency=_LOG_CONCURRENCY)
    except InvalidError, MissingHandoverError, NotFoundError:
        return False
    return True


def log_ends(source: Source) -> Iterator[tuple[str, int]]:
    """Yield (key prefix, next slot number) for the metadata log and each leader's log, as far as ``source`` has
    replayed them."""
    yield METADATA_PREFIX, source.metadata_log.next_slot
    for log in source.leaders:
        yield leader_prefix(log.leader_id), log.next_slot


async def references(source: Source) -> KeySet:
    """Return the objects that hold a snapshot's records, index pages and pending handovers. Deleted topics are skipped,
    even if a leader's log still lists their partitions. Raises the errors of ``referenced_objects``."""
    cores = [led.core for log in source.leaders for led in log.state.partitions.values()]
    live = [core for core in cores if core.partition.topic_id in source.metadata.topics]
    handovers = [key for log in source.leaders for key in log.released_handovers]
    handovers += [handover_key(taken.leader_id, taken.handover) for _, taken in source.metadata.pending()]
    return KeySet.union([await referenced_objects(source.store, [*live, *source.handed]), KeySet.of(handovers)])


async def begin_logs(target: ObjectStore, source: Source) -> None:
    """Write the checkpoints with which the leaders' logs begin in a branch or a backup."""
    logs = [log for log in source.leaders if log.next_slot > FIRST_SLOT]
    await in_parallel(lambda log: begin_log(target, log), logs, concurrency=_LOG_CONCURRENCY)


async def begin_log(target: ObjectStore, log: FollowedLog) -> None:
    slot = log.next_slot - 1
    state = await asyncio.to_thread(encode_checkpoint, log.state.snapshots(slot), log.state.releases.snapshot())
    # Raise the epoch as opening the log would, because transaction markers may have been added.
    checkpoint = Checkpoint(slot=slot, epoch=LogEpoch(log.epoch + 1), writer_id=NO_WRITER, state=state)
    await write_checkpoint(target, leader_prefix(log.leader_id), checkpoint)
