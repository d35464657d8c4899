"""Rebuilds the state of a cluster's group and transaction coordinators, by replaying their internal topics from the
bucket. Each update reads only the records appended since the previous update."""

from collections.abc import Callable, Iterator, Sequence
from typing import Protocol

from raylog.bucket.open_transactions import coordinator_records
from raylog.controller.metadata.entities import TopicState
from raylog.coordination.effects import Place
from raylog.coordination.inheritance import share_positions
from raylog.coordination.live_groups import LiveGroups
from raylog.coordination.records import CommittedOffset
from raylog.coordination.share.group import ShareGroup
from raylog.coordination.transactions import records
from raylog.coordination.transactions.state import Status, Transaction
from raylog.model.ids import TopicPartition
from raylog.model.replicated import GroupOffset
from raylog.partition.partition import Partition
from raylog.storage.stores.object_store import ObjectStore


class Replayable(Protocol):
    def replay(self, key: bytes, value: bytes | None) -> None: ...


class Transactions:
    """The latest state of each transactional id, rebuilt by replaying one partition of ``__transaction_state``."""

    def __init__(self) -> None:
        self.by_id: dict[str, Transaction] = {}

    def replay(self, key: bytes, value: bytes | None) -> None:
        if (transactional_id := records.decode_key(key)) is None:
            return
        if value is None:
            self.by_id.pop(transactional_id, None)
        else:
            self.by_id[transactional_id] = records.decode_value(value)


class CoordinatorLogs[S: Replayable]:
    """Rebuilds coordinator state from the bucket, by incrementally replaying each partition of ``__consumer_offsets``
    or ``__transaction_state``."""

    def __init__(self, store: ObjectStore, state_type: type[S]) -> None:
        self._store = store
        self._state_type = state_type
        self._replayed: dict[TopicPartition, tuple[range, S]] = {}
        """For each internal partition, the offsets replayed so far and the resulting coordinator state."""

    async def update(self, cores: Sequence[Partition]) -> list[S]:
        """Replay the new records of each internal partition in ``cores``, and return one coordinator state per
        partition. Raises the store's errors."""
        return [await self._update(core) for core in cores]

    async def _update(self, core: Partition) -> S:
        wanted = range(core.log_start_offset, core.high_watermark)
        done, state = self._replayed.get(core.partition, (range(0), None))
        # A new start means that the log was rewritten. Replaying it from scratch also frees what deleted groups left
        # behind.
        if state is None or done.start != wanted.start or done.stop > wanted.stop:
            done, state = range(wanted.start, wanted.start), self._state_type()
        appended = await coordinator_records(self._store, core, done.stop) if done.stop < wanted.stop else ()
        self._replayed.pop(core.partition, None)  # a corrupt record must not leave a half-replayed state
        for key, value in appended:
            state.replay(key, value)
        self._replayed[core.partition] = wanted, state
        return state


class Commits:
    """The transactions in PrepareCommit: their commit is decided, but some partitions may still lack the commit
    marker."""

    def __init__(self, coordinators: Sequence[Transactions]) -> None:
        self._by_producer = {
            one.producer_id: one
            for coordinator in coordinators
            for one in coordinator.by_id.values()
            if one.status is Status.PREPARE_COMMIT
        }

    def __bool__(self) -> bool:
        return bool(self._by_producer)

    def covers(self, producer_id: int, producer_epoch: int, place: Place, written_ms: int) -> bool:
        """Return whether a producer's write belongs to a transaction in PrepareCommit. The write was made to the
        partition ``place`` at ``written_ms``, and has no transaction marker yet.

        Leaders flush independently, so the coordinator's log may show an earlier or later transaction of the same
        producer.
        """
        found = self._by_producer.get(producer_id)
        return found is not None and found.includes(producer_epoch, place, written_ms)


def committed_offsets(
    groups: LiveGroups, place: Place, commits: Commits
) -> Iterator[tuple[str, Place, CommittedOffset]]:
    """Yield (group id, partition, committed offset) for the groups in ``place``, a partition of ``__consumer_offsets``.

    An offset that is still pending in a transaction counts only if ``commits`` shows that the transaction's coordinator
    has decided to commit it.
    """
    for group_id, offsets in groups.offsets.items():
        found = {(topic, number): one for topic, number, one in offsets.items()}
        for producer_id, pending in offsets.pending.items():
            for target, (epoch, staged) in pending.items():
                is_latest = target not in found or found[target].commit_timestamp_ms <= staged.commit_timestamp_ms
                if is_latest and commits.covers(producer_id, epoch, place, staged.commit_timestamp_ms):
                    found[target] = staged
        for target, one in found.items():
            yield group_id, Place(*target), one


def group_positions(
    groups: LiveGroups, place: Place, commits: Commits, topic_named: Callable[[str], TopicState | None]
) -> Iterator[GroupOffset]:
    """Yield the positions of all kinds of groups in ``place``, a partition of ``__consumer_offsets``, for the topics
    that ``topic_named`` finds. Positions in earlier topics of the same names are omitted."""
    for group_id, (name, number), one in committed_offsets(groups, place, commits):
        topic = topic_named(name)
        if topic is not None and one.topic_id in (None, topic.topic_id) and number < len(topic.partitions):
            yield GroupOffset(group_id, name, TopicPartition(topic.topic_id, number), one.offset, one.metadata)
    for group in groups.groups.values():
        for position in share_positions(group) if isinstance(group, ShareGroup) else ():
            topic, (topic_id, number) = topic_named(position.topic), position.partition
            if topic is not None and topic.topic_id == topic_id and number < len(topic.partitions):
                yield position
