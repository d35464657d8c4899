"""Ends the transactions that were open when a snapshot was taken for a branch, a backup or a topic restore. They would
otherwise stall ``read_committed`` consumers: until they time out, or for ever if no coordinator knows of them."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from types import MappingProxyType
from typing import Final

from raylog.bucket.log_range import log_range, splits
from raylog.bucket.source import Source
from raylog.coordination import records
from raylog.coordination.effects import KeyValue, Place
from raylog.coordination.inheritance import share_partition, share_positions
from raylog.coordination.live_groups import LiveGroups
from raylog.coordination.records import CommittedOffset, OffsetKey, Part, PendingKey
from raylog.coordination.share.group import ShareGroup
from raylog.coordination.state_log import Replay
from raylog.coordination.transactions import records as transaction_records
from raylog.coordination.transactions.state import LAST_EPOCH, NO_EPOCH, Ending, Status, Transaction
from raylog.leader.flush.write_buffer import WriteBuffer
from raylog.leader_log.run_reader import read_pieces
from raylog.model.ids import LeaderEpoch, LeaderId, LogEpoch, Lsn, TopicPartition
from raylog.model.limits import Limits
from raylog.model.routing import GroupsTopic, TransactionsTopic
from raylog.model.runtime.clock import Clock, Random
from raylog.partition.offset_index import SEGMENT
from raylog.partition.outcomes import Appended, AppendOutcome
from raylog.partition.partition import Partition
from raylog.partition.producer_state import ProducerSnapshot
from raylog.protocol.batches.batch import headers, list_headers
from raylog.protocol.batches.markers import EndMarker
from raylog.protocol.batches.records import Record, encode_batch, read_pairs
from raylog.storage.in_parallel import in_parallel
from raylog.storage.keys import segment_key
from raylog.storage.segment import encode_segment, segment_number
from raylog.storage.slot_format import WRITER_ID_BYTES
from raylog.storage.stores.object_store import ObjectStore, Priority

_READS_MAX: Final = 16
_COORDINATORS_MAX: Final = 8
"""The number of coordinators' logs that are read concurrently."""
_PORTION_BYTES: Final = 4 << 20

_Coordinator = tuple[Partition, Mapping[bytes, Transaction]]
"""A partition of ``__transaction_state``, and its transactions by record key."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Commit:
    """A transaction that is in PrepareCommit in a snapshot, or that a link's source cluster may have committed."""

    transaction: Transaction
    coordinator: Place
    incomplete: frozenset[Place]
    """The snapshot's partitions that may lack unflushed records."""

    def covers(self, producer_epoch: int, place: Place, written_ms: int) -> bool:
        """Return whether a write of the same producer, which has no marker yet, belongs to this transaction.

        An incomplete partition may show an earlier transaction, and an incomplete coordinator may lack a later one.
        Without KIP-890, only the time tells them apart. It is used in these two cases alone, because clocks differ and
        a replayed batch has the time of its replay.
        """
        one = self.transaction
        epoch = one.producer_epoch - (one.raises_epoch and one.status.is_ending)
        if place not in one.partitions or producer_epoch > epoch:
            return False
        if one.raises_epoch and producer_epoch == epoch:
            return True
        is_earlier = place in self.incomplete and (producer_epoch < epoch or written_ms < one.started_ms)
        is_later = self.coordinator in self.incomplete and written_ms > one.updated_ms
        return not is_earlier and not is_later


async def make_consistent(
    source: Source,
    target: ObjectStore,
    unsure: frozenset[LeaderId],
    clock: Clock,
    rng: Random,
    *,
    completed: frozenset[LeaderId] = frozenset(),
    keeps_links: bool = True,
) -> None:
    """Repair the transactions and group offsets of a snapshot. ``unsure`` holds the leaders whose unflushed records may
    be missing from it, and ``completed`` those of them whose records were added by their append times. This updates the
    replayed state in ``source``, and writes the new records to the bucket ``target``.

    - Open transactions are aborted and their producers fenced, unless their commit is in progress.
    - A coordinator's producer epochs are raised to those that the partitions have seen. If it gave out such an epoch
      again, a partition would acknowledge the new producer's batches as duplicates, without writing them.
    - Committed offsets and share groups' positions beyond a partition's log end are lowered to that end.
    - With ``keeps_links``, linked topics and the transactions that write to them are left to their source cluster.
    """
    source.assign_moving()  # a moving partition may be a coordinator, or have open transactions
    topics, cores, ends = source.metadata.topics, [], {}
    for log in source.leaders:
        for partition, led in log.state.partitions.items():
            if (topic := topics.get(partition.topic_id)) is not None and not (topic.link and keeps_links):
                cores.append(led.core)
                # A completed coordinator whose clock lags has offsets that are newer than any other leader's records.
                if completed or log.leader_id in unsure:
                    ends[topic.name, partition.partition] = led.core.high_watermark
    coordinators = await _read_transactions(source, (core for core in cores if core.topic_name == TransactionsTopic))
    spared = _commits(source, coordinators, unsure - completed, keeps_links=keeps_links)
    epochs = _epochs_min(cores, spared)
    changes = {
        core.partition: list(_producer_fences(known, spared, epochs, clock.wall_ms())) for core, known in coordinators
    }

    async def repair_offsets(core: Partition) -> None:
        log = await coordinator_records(source.store, core)
        changes[core.partition] = list(_repaired_offsets(_place(core), log, spared, ends))

    groups = [core for core in cores if core.topic_name == GroupsTopic]
    await in_parallel(repair_offsets, groups, concurrency=_COORDINATORS_MAX)
    await end_transactions(target, cores, clock, rng, Limits(), spared=spared, changes=changes)


def _epochs_min(cores: Iterable[Partition], spared: Mapping[int, Commit]) -> dict[int, int]:
    """Return the lowest epoch that each producer id may have in its coordinator: the highest that a partition has
    seen, or the next one if the repair aborts a transaction of that epoch."""
    epochs: dict[int, int] = {}
    for core in cores:
        aborted = {marker.producer_id for marker in _markers(core, {}, spared)}
        for one in core.producers():
            epoch = min(one.producer_epoch + (one.producer_id in aborted), LAST_EPOCH + 1)
            epochs[one.producer_id] = max(epoch, epochs.get(one.producer_id, NO_EPOCH))
    return epochs


def _producer_fences(
    known: Mapping[bytes, Transaction], spared: Mapping[int, Commit], epochs_min: Mapping[int, int], now_ms: int
) -> Iterator[KeyValue]:
    """Yield ``__transaction_state`` records that abort the ongoing transactions in ``known`` and fence their
    producers, as a transaction timeout would. The records also raise producer epochs to ``epochs_min``.

    Repairing a snapshot aborts these transactions' records in the data partitions. Without fencing, a producer could
    reconnect and commit the remainder of its transaction. A transaction is skipped if it is left to a link's source
    cluster.
    """
    for key, transaction in known.items():
        if transaction.is_decided_by_source and transaction.producer_id in spared:
            continue
        fenced = transaction
        if fenced.status is Status.ONGOING:
            fenced = fenced.ending(Ending(is_commit=False, raises_epoch=True), now_ms)
        if (epoch := epochs_min.get(fenced.producer_id, NO_EPOCH)) > fenced.producer_epoch:
            fenced = replace(fenced, producer_epoch=epoch, last_epoch=NO_EPOCH)
        if fenced is not transaction:
            yield KeyValue(key, transaction_records.encode_value(fenced))


async def _read_transactions(source: Source, cores: Iterable[Partition]) -> list[_Coordinator]:
    async def read(core: Partition) -> _Coordinator:
        return core, {
            key: transaction_records.decode_value(value)
            for key, value in dict(await coordinator_records(source.store, core)).items()
            if value is not None and transaction_records.decode_key(key)
        }

    return await in_parallel(read, list(cores), concurrency=_COORDINATORS_MAX)


def _repaired_offsets(
    coordinator: Place, log: Iterable[KeyValue], spared: Mapping[int, Commit], ends: Mapping[tuple[str, int], int]
) -> Iterator[KeyValue]:
    """Yield ``__consumer_offsets`` records that repair the group offsets in a snapshot.

    An offset beyond its partition's log end offset, given in ``ends``, is lowered to that end. Pending transactional
    offsets are deleted, except those of the transactions in ``spared``.
    """
    groups = LiveGroups()
    for record in log:
        groups.replay(*record)

    def clamped(place: tuple[str, int], one: CommittedOffset) -> CommittedOffset | None:
        end = ends.get(place, one.offset)
        return replace(one, offset=end, leader_epoch=-1) if end < one.offset else None

    for group in groups.groups.values():
        if isinstance(group, ShareGroup):
            yield from _lowered_positions(group, ends)
    for group_id, offsets in groups.offsets.items():
        for topic, number, one in offsets.items():
            if back := clamped((topic, number), one):
                yield KeyValue(records.encode_key(OffsetKey(group_id, topic, number)), records.encode_offset(back))
        for producer_id, staged in offsets.pending.items():
            for place, (epoch, one) in staged.items():
                key = records.encode_key(PendingKey(group_id, producer_id, *place))
                if producer_id not in spared or not spared[producer_id].covers(
                    epoch, coordinator, one.commit_timestamp_ms
                ):
                    yield KeyValue(key, None)
                elif back := clamped(place, one):
                    yield KeyValue(key, records.encode_pending(epoch, back))


def _lowered_positions(group: ShareGroup, ends: Mapping[tuple[str, int], int]) -> Iterator[KeyValue]:
    for one in list(share_positions(group)):
        if (end := ends.get((one.topic, one.partition.partition), one.offset)) < one.offset:
            group.put(one.partition, share_partition(one.within(end)))
            yield group.record(group.key(Part.PARTITION, one.partition))


async def end_transactions(
    target: ObjectStore,
    cores: Sequence[Partition],
    clock: Clock,
    rng: Random,
    limits: Limits,
    *,
    committed: Mapping[int, Commit] = MappingProxyType({}),
    spared: Mapping[int, Commit] = MappingProxyType({}),
    changes: Mapping[TopicPartition, Sequence[KeyValue]] = MappingProxyType({}),
) -> None:
    """Append commit or abort markers for the open transactions of ``cores``, the partitions of a snapshot. Also append
    the key-value records that ``changes`` lists for each partition.

    Transactions in ``committed`` are committed, those in ``spared`` stay open, and all others are aborted. The new
    batches get the next leader epoch, and are stored as one segment in the bucket ``target``.
    """
    now_ms = clock.wall_ms()
    buffer = WriteBuffer(limits.leader.plan_run_bytes_max)
    for core in cores:
        markers, changed = list(_markers(core, committed, spared)), changes.get(core.partition, ())
        if markers or changed:
            core.become_leader(LeaderEpoch(core.epochs.latest + 1))
        outcomes: list[AppendOutcome | None] = [core.end_transaction(marker, now_ms=now_ms) for marker in markers]
        for key, value in changed:
            batch = encode_batch([Record(key=key, value=value, timestamp_ms=now_ms)])
            outcomes.append(core.append(batch, list_headers(batch), now_ms=now_ms, from_client=False))
        for outcome in outcomes:
            assert isinstance(outcome, Appended), outcome
            buffer.add(Lsn(0), core.partition, outcome.batches)
    if buffer.is_empty():
        return
    cut = buffer.cut()
    number = segment_number(1, rng)
    segment = encode_segment(
        number=number, epoch=LogEpoch(0), writer_id=rng.randbytes(WRITER_ID_BYTES), body=cut.body, rows=cut.meta.index
    )
    await target.put_if_absent(segment_key(number), segment, priority=Priority.BACKGROUND)
    for core in cores:
        if core.partition in cut.partitions:
            core.slot_flushed(SEGMENT, number, *cut.partitions[core.partition])


def _markers(core: Partition, committed: Mapping[int, Commit], spared: Mapping[int, Commit]) -> Iterator[EndMarker]:
    def is_among(commits: Mapping[int, Commit], producer: ProducerSnapshot) -> bool:
        found = commits.get(producer.producer_id)
        written_ms = producer.batches[-1].timestamp_ms if producer.batches else -1
        return found is not None and found.covers(producer.producer_epoch, _place(core), written_ms)

    for one in core.producers():
        if one.transaction_first_offset >= 0 and not is_among(spared, one):
            is_commit = is_among(committed, one)
            yield EndMarker(one.producer_id, one.producer_epoch, max(0, one.coordinator_epoch), is_commit=is_commit)


def _place(core: Partition) -> Place:
    return Place(core.topic_name, core.partition.partition)


async def committing(
    source: Source, coordinators: Iterable[Partition], unsure: frozenset[LeaderId]
) -> dict[int, Commit]:
    """Return the transactions in PrepareCommit in the given ``__transaction_state`` partitions, by producer id.
    ``unsure`` holds the leaders whose unflushed records may be missing from ``source``."""
    return _commits(source, await _read_transactions(source, coordinators), unsure, keeps_links=False)


def _commits(
    source: Source, coordinators: Iterable[_Coordinator], unsure: frozenset[LeaderId], *, keeps_links: bool
) -> dict[int, Commit]:
    incomplete = frozenset(
        Place(topic.name, number)
        for topic in source.metadata.topics.values()
        for number, partition in enumerate(topic.partitions)
        if partition.leader_id in unsure
    )
    return {
        one.producer_id: Commit(transaction=one, coordinator=_place(core), incomplete=incomplete)
        for core, known in coordinators
        for one in known.values()
        if one.status is Status.PREPARE_COMMIT or (keeps_links and one.is_decided_by_source)
    }


async def coordinator_records(store: ObjectStore, core: Partition, start_offset: int = 0) -> list[KeyValue]:
    """Read a partition of ``__consumer_offsets`` or ``__transaction_state`` from the bucket, starting at
    ``start_offset``. Return its (key, value) records in order, without values that a later value overwrites."""
    replay = Replay()
    for (part,) in splits([log_range(core.topic_name, core, start_offset, read_committed=False)], _PORTION_BYTES):
        assert part.sealed is None, "a coordinator's log has no index pages"
        found = await read_pieces(store, [part.piece], _READS_MAX)
        batches = b"".join(found[row] for row in part.piece.rows)
        for header in headers(batches):
            for offset, key, value in () if header.control else read_pairs(batches, header):
                if offset >= part.start_offset and key is not None:
                    replay.add(offset, key, value)
    return list(replay.records.values())
