"""Prepares the restore of a topic from an earlier point in time into the running cluster, without copying records.

The restored topic gets a new id. Each partition's earlier state is written as a handover, which the partition's former
leader process then adopts. That state refers to existing objects, which a pin protects until the leader's log refers to
them again (``raylog.deletion.pins``).

A restore is all or nothing. Like the creation of a branch, it pauses garbage collection. It proceeds only if every
object that it needs exists and none is about to be deleted (``raylog.deletion.intents``).

Transactions that were open at that time are ended, because their coordinator has since forgotten them. A transaction is
committed if the coordinator had already decided to commit it, and is otherwise aborted. Producer state is dropped,
because it is out of date.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import replace
from itertools import starmap
from typing import Final

from raylog.backup.unflushed import Unflushed
from raylog.branches.create import HeldSnapshot, hold_snapshot
from raylog.branches.deleted_topic import find_deleted_topic
from raylog.branches.past_offsets import offsets_at_deletion, offsets_at_snapshot
from raylog.bucket.open_transactions import Commit, committing, end_transactions
from raylog.bucket.source import Source
from raylog.controller.metadata.entities import TopicState
from raylog.controller.ports import PastPartition, PastTopic
from raylog.deletion.history import NOT_KEPT
from raylog.deletion.intents import are_retained
from raylog.leader_log.checkpoint_format import encode_checkpoint
from raylog.leader_log.log_state import LedSnapshot
from raylog.leader_log.references import referenced_objects
from raylog.leader_log.row_location import object_key
from raylog.model.errors import InvalidError, NotFoundError
from raylog.model.ids import LeaderId, LogEpoch, TopicId, TopicPartition
from raylog.model.limits import Limits
from raylog.model.replicated import GroupOffset
from raylog.model.routing import TransactionsTopic
from raylog.model.runtime.clock import Clock, Random
from raylog.partition.partition import Partition
from raylog.storage.handover import NUMBER_BITS, Handover, write_handover
from raylog.storage.key_set import KeySet
from raylog.storage.keys import (
    handover_key,
)
from raylog.storage.slot_format import WRITER_ID_BYTES
from raylog.storage.stores.object_store import ObjectStore

_NO_EPOCH: Final = LogEpoch(0)
_REMEDY: Final = "Otherwise, read the flushed records in a branch: 'raylog branch create --at TIME --at-once'."

_Found = tuple[TopicState, list[Partition]]


async def find_topic(
    store: ObjectStore, name: str, at_ms: int, topic_id: TopicId, *, clock: Clock, rng: Random, limits: Limits
) -> PastTopic:
    """Prepare to restore the topic ``name`` under the new id ``topic_id``. Write its partitions' earlier state as
    handovers for leaders to adopt, and return a description of the topic.

    ``at_ms`` is the time to restore to, a whole second. If it is 0, the topic is restored as it was at its deletion.
    The topic's objects stay pinned for the grace period. Raises InvalidError if the earlier state was not retained or
    is ambiguous, or if the topic did not exist. Also raises CorruptError and RetryError.
    """
    async with hold_snapshot(store, "", at_ms=at_ms or None, clock=clock, rng=rng, limits=limits) as begun:
        unflushed = Unflushed(store, begun.source, begun.moment_ms, clock)
        committed: Mapping[int, Commit] = {}
        if at_ms:
            topic, found = await _topic_at_snapshot(begun, unflushed, name)
            committed = await _committed(begun, unflushed, found)
            offsets = await offsets_at_snapshot(begun.source, unflushed, topic)
            internal = [one.topic_id for one in begun.source.metadata.topics.values() if one.internal]
            unflushed.require_complete(_REMEDY, {topic.topic_id, *internal})
        else:
            topic, found, before_ms = await find_deleted_topic(store, name, begun.moment_ms, clock, rng, limits.log)
        keys = await begun.find_objects(referenced_objects(store, found))
        if not await are_retained(store, keys, begun.moment_ms, clock, await unflushed.later_slots()):
            raise InvalidError(NOT_KEPT)
        if not at_ms:  # only now, because this waits for a flush
            offsets = await offsets_at_deletion(store, topic, before_ms, begun.moment_ms, clock, rng, limits.log)
        cores = [_with_topic_id(core, topic_id) for core in found]
        await end_transactions(store, cores, clock, rng, limits, committed=committed)
        by_leader: defaultdict[LeaderId, list[Partition]] = defaultdict(list)
        for partition, core in zip(topic.partitions, cores, strict=True):
            by_leader[partition.leader_id].append(core)
        handovers = {leader_id: rng.getrandbits(NUMBER_BITS) for leader_id in by_leader}
        markers = (object_key(core.index[-1]) for core in cores if len(core.index))  # ending transactions adds a row
        await begun.pin_objects(KeySet.union([keys, KeySet.of((*markers, *starmap(handover_key, handovers.items())))]))
        for leader_id, number in handovers.items():
            handover = Handover(
                leader_id=leader_id,
                number=number,
                epoch=_NO_EPOCH,
                writer_id=rng.randbytes(WRITER_ID_BYTES),
                state=encode_checkpoint([_handed(core) for core in by_leader[leader_id]]),
            )
            await write_handover(store, handover)
        silent = await unflushed.silent()
    return PastTopic(
        configs=topic.configs,
        replication_factor=topic.replication_factor,
        next_wal=topic.next_wal,
        silent=silent,
        offsets=None if offsets is None else tuple(_moved(one, cores[one.partition.partition]) for one in offsets),
        partitions=tuple(
            PastPartition(partition.leader_id, handovers[partition.leader_id], core.epochs.latest)
            for partition, core in zip(topic.partitions, cores, strict=True)
        ),
    )


async def _topic_at_snapshot(begun: HeldSnapshot, unflushed: Unflushed, name: str) -> _Found:
    source = begun.source
    if (topic := source.metadata.topic(name)) is None:
        raise InvalidError(f"There was no topic '{name}' at that time: choose a time at which it existed.")
    if topic.internal:
        raise InvalidError(
            f"The internal topic '{name}' cannot be restored: for its earlier contents, use 'raylog branch create "
            "--at'."
        )
    await unflushed.add(topic.leaders & begun.unsure)
    return topic, _all_partitions(source, topic)


def _all_partitions(source: Source, topic: TopicState) -> list[Partition]:
    """Return the state of each of the topic's partitions in the snapshot ``source``. Raises InvalidError if one was
    moving between leaders at that time and its handover has since been deleted."""
    cores = [core for _, core in source.partitions(topic) if core is not None]
    if len(cores) < len(topic.partitions):
        raise InvalidError(
            "A partition was moving to another leader at that time: choose a time a few seconds earlier."
        )
    return cores


async def _committed(begun: HeldSnapshot, unflushed: Unflushed, cores: Iterable[Partition]) -> Mapping[int, Commit]:
    """Return the transactions that were in PrepareCommit in the snapshot, by producer id.

    This first adds the unflushed records of the leaders of ``__transaction_state`` to the snapshot, and may wait for
    those leaders to flush. If no partition in ``cores`` has an open transaction, nothing is read and the result is
    empty.
    """
    source = begun.source
    topic = source.metadata.topic(TransactionsTopic)
    if topic is None or all(core.last_stable_offset == core.high_watermark for core in cores):
        return {}
    await unflushed.add(topic.leaders & begun.unsure)
    try:
        return await committing(source, _all_partitions(source, topic), unflushed.unsure)
    except NotFoundError as error:
        raise InvalidError(NOT_KEPT) from error


def _with_topic_id(core: Partition, topic_id: TopicId) -> Partition:
    """Return a copy of the partition under the topic's new id."""
    partition = TopicPartition(topic_id, core.partition.partition)
    return Partition(partition=partition, topic_name=core.topic_name, config=core.config, snapshot=core.snapshot())


def _moved(position: GroupOffset, core: Partition) -> GroupOffset:
    return position.within(core.high_watermark)._replace(partition=core.partition)


def _handed(core: Partition) -> LedSnapshot:
    return LedSnapshot(
        partition=core.partition,
        topic_name=core.topic_name,
        epoch_base=0,
        configs={},
        as_of_slot=0,
        state=replace(core.snapshot(), producers=()),
    )
