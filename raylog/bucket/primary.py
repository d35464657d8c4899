"""Reads the primary's bucket for a standby cluster's controller and leader processes (``raylog.model.standby``).

The standby never writes to that bucket, so the primary retains nothing for it, and the bucket may be a replica. A
replica receives objects in any order. So a log is read only up to the first slot or handover that has not arrived, and
reads of missing records are retried.

A bucket that was emptied or replaced looks idle to a reader that only polls for new slots. So each poll first checks
that the newest metadata object of the previous poll still exists.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import AsyncExitStack, suppress
from typing import Final

from raylog.bucket.coordinator_logs import Commits, CoordinatorLogs, Transactions, group_positions
from raylog.bucket.source import Source
from raylog.controller.metadata.state import MetadataState
from raylog.controller.ports import LastRecords
from raylog.coordination.effects import Place
from raylog.coordination.live_groups import LiveGroups
from raylog.coordination.transactions.state import Status
from raylog.leader_log.page_reader import PageReader
from raylog.leader_log.run_reader import read_pieces
from raylog.model.errors import InvalidError, NotFoundError, RetryError
from raylog.model.ids import TopicPartition
from raylog.model.limits.leader import LeaderLimits
from raylog.model.limits.storage import LogLimits
from raylog.model.replicated import GroupOffset, Positions, TransactionalProducer
from raylog.model.routing import GroupsTopic, TransactionsTopic
from raylog.model.runtime.clock import Clock, Random, yielding
from raylog.model.standby import OpenTransaction
from raylog.partition.compaction import Piece
from raylog.partition.offset_index import IndexEntry
from raylog.partition.partition import Partition
from raylog.partition.producer_limit import limit_producers
from raylog.partition.producer_state import ProducerSnapshot
from raylog.storage.keys import METADATA_PREFIX, checkpoint_key, number_of, slot_key
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore
from raylog.storage.stores.store_url import local_folder, opened

_READS_MAX: Final = 16
_EXPIRY_S: Final = 60.0


class _Reader:
    """The partitions, groups and transactions that a standby cluster has replayed from its primary's bucket so far."""

    def __init__(self, source: Source) -> None:
        self.source = source
        self.groups = CoordinatorLogs(source.store, LiveGroups)
        self.transactions = CoordinatorLogs(source.store, Transactions)
        self.pages = PageReader(source.store)
        self._newest: ObjectMeta | None = None

    async def read_metadata(self) -> int:
        """Replay the primary's metadata log to its end, and return the number of its last slot. Raises RetryError if
        the log is deleted or replaced meanwhile."""
        await self.source.metadata_log.catch_up()
        slot = self.source.metadata_log.next_slot - 1
        if slot and (self._newest is None or number_of(self._newest.key) != slot):
            if self._newest is not None and not await self.is_same_bucket():
                raise RetryError(f"The metadata log in {self.source.store.url} was replaced while it was read.")
            # A slot that a checkpoint covers may have been trimmed.
            newest = await self._head(slot_key(METADATA_PREFIX, slot))
            self._newest = newest or await self._head(checkpoint_key(METADATA_PREFIX, slot))
            if self._newest is None:
                raise RetryError(f"The metadata log in {self.source.store.url} was deleted while it was read.")
        return slot

    async def is_same_bucket(self) -> bool:
        """Return whether the last metadata object read from the primary's bucket is still there unchanged. If not, the
        bucket may have been emptied or replaced."""
        if self._newest is None:
            return not self.source.metadata.cluster_id
        return await self._head(self._newest.key) == self._newest

    async def _head(self, key: str) -> ObjectMeta | None:
        with suppress(NotFoundError):
            return await self.source.store.head(key)
        return None


class PrimaryBucket:
    """A standby cluster's read-only view of its primary's bucket. Only one task may use an instance.

    It implements the interfaces of the same name in the controller and in the leader process.
    """

    def __init__(self, url: str, cluster_id: str, *, clock: Clock, rng: Random, limits: LogLimits) -> None:
        """Create a reader for the primary's bucket at ``url``. Later reads fail unless the bucket holds the cluster
        ``cluster_id``. If that id is empty, the first cluster found there is accepted."""
        self._url = url
        self._cluster_id = cluster_id
        self._clock = clock
        self._rng = rng
        self._limits = limits
        self._open = AsyncExitStack()
        self._opened: _Reader | None = None
        self._expiry_due_s = 0.0

    async def metadata(self) -> tuple[int, MetadataState]:
        if self._opened is None:
            self._check_folder()
            self._read_from_start(
                await self._open.enter_async_context(opened(self._url, "--follow", self._clock, self._rng))
            )
        elif not await self._opened.is_same_bucket():
            self._read_from_start(self._source.store)
        slot, source = await self._reader.read_metadata(), self._source
        if not source.metadata.cluster_id:
            self._check_folder()
            raise InvalidError(
                f"There is no Raylog cluster in {self._url}: specify the primary's bucket with --follow."
            )
        if self._cluster_id not in ("", source.metadata.cluster_id):
            raise InvalidError(
                f"{self._url} holds another cluster, not this standby's primary: specify the primary's bucket, or a "
                "replica of it, with --follow."
            )
        self._cluster_id = source.metadata.cluster_id
        return slot, source.metadata

    async def refresh(self, partitions: Collection[TopicPartition] | None = None) -> None:
        await self.metadata()
        await self._source.refresh_leaders(partitions)
        if self._clock.monotonic() >= self._expiry_due_s:
            self._expiry_due_s = self._clock.monotonic() + _EXPIRY_S
            await self._expire_producers()

    async def _expire_producers(self) -> None:
        """Forget idle producers, as the primary's leaders do without logging it."""
        now_ms = self._clock.wall_ms()
        for log in self._source.leaders:
            cores = [led.core for led in log.state.partitions.values()]
            async for core in yielding(cores, self._clock):
                core.expire_producers(now_ms)
            limit_producers(cores, LeaderLimits().producers_max)

    async def rows(self, there: Partition, offset: int, max_bytes: int) -> list[IndexEntry]:
        return await self._reader.pages.rows(there, offset, there.high_watermark, max_bytes)

    def partition(self, partition: TopicPartition) -> Partition | None:
        source = self._source
        return None if source.metadata.partition(partition) is None else source.partition(partition)

    async def read(self, pieces: Sequence[Piece]) -> dict[IndexEntry, bytes]:
        return await read_pieces(self._source.store, pieces, _READS_MAX)

    async def group_offsets(self) -> list[GroupOffset]:
        return await self._group_offsets(Commits(await self._transactions()))

    async def positions(self) -> tuple[int, Positions]:
        committed = await self._committed()
        coordinators = await self._transactions()
        return self._source.metadata_log.next_slot - 1, Positions(
            ends={core.partition: core.high_watermark for core in self._present_partitions()},
            offsets=tuple(await self._group_offsets(Commits(coordinators))),
            group_log_ends=tuple(core.high_watermark for core in self._partitions(GroupsTopic)),
            committed=committed,
            producers=tuple(
                TransactionalProducer(one.producer_id, transactional_id, one.updated_ms)
                for coordinator in coordinators
                for transactional_id, one in coordinator.by_id.items()
                if one.status is not Status.EMPTY
            ),
        )

    async def last_records(self) -> LastRecords:
        committed = await self._committed()
        topics = [topic for topic in self._source.metadata.topics.values() if not topic.internal]
        ends = {core.partition: core.high_watermark for topic in topics for core in self._partitions(topic.name)}
        return LastRecords(ends=ends, committed=committed)

    async def close(self) -> None:
        self._opened = None
        await self._open.aclose()

    def _read_from_start(self, store: ObjectStore) -> None:
        self._opened = _Reader(
            Source(store, clock=self._clock, rng=self._rng, limits=self._limits, may_be_replica=True)
        )

    def _check_folder(self) -> None:
        if (folder := local_folder(self._url)) is not None and not folder.is_dir():
            raise InvalidError(
                f"There is no folder {folder}: mount its volume, or specify another bucket with --follow."
            )

    @property
    def _reader(self) -> _Reader:
        assert self._opened is not None, "the bucket was not read yet"
        return self._opened

    @property
    def _source(self) -> Source:
        return self._reader.source

    async def _transactions(self) -> list[Transactions]:
        return await self._reader.transactions.update(self._partitions(TransactionsTopic))

    async def _group_offsets(self, commits: Commits) -> list[GroupOffset]:
        coordinators = await self._reader.groups.update(self._partitions(GroupsTopic))
        return [
            position
            for number, groups in enumerate(coordinators)
            for position in group_positions(groups, Place(GroupsTopic, number), commits, self._source.metadata.topic)
        ]

    async def _committed(self) -> frozenset[OpenTransaction]:
        """Refresh the primary's logs, and return the transactions that are still open in a partition although their
        coordinator has decided to commit them.

        The primary may be running, so the logs are read up to three times. A transaction counts only if it is open both
        before and after the coordinator's log is read. Otherwise the decision could concern another transaction of the
        same producer.
        """
        await self.refresh()
        were_open = {transaction for transaction, _, _ in self._open_transactions()}
        if not were_open:
            return frozenset()
        await self.refresh()
        commits = Commits(await self._transactions())
        if commits:
            await self.refresh()
        return frozenset(
            transaction
            for transaction, place, producer in self._open_transactions()
            if transaction in were_open
            and producer.batches
            and commits.covers(producer.producer_id, producer.producer_epoch, place, producer.batches[-1].timestamp_ms)
        )

    def _open_transactions(self) -> Iterator[tuple[OpenTransaction, Place, ProducerSnapshot]]:
        for core in self._present_partitions():
            place = Place(core.topic_name, core.partition.partition)
            for producer in core.producers():
                if producer.transaction_first_offset >= 0:
                    yield (core.partition, producer.transaction_first_offset), place, producer

    def _present_partitions(self) -> list[Partition]:
        """Return the state of each partition of the primary's non-internal topics. Partitions whose state cannot be
        read yet, for example during a move between leaders, are omitted."""
        topics = [topic for topic in self._source.metadata.topics.values() if not topic.internal]
        return [core for topic in topics for _, core in self._source.partitions(topic) if core is not None]

    def _partitions(self, name: str) -> list[Partition]:
        """Return all partitions of the topic. Raises RetryError if any is not in the bucket yet."""
        topic = self._source.metadata.topic(name)
        found = []
        for number, core in () if topic is None else self._source.partitions(topic):
            if core is None:
                raise RetryError(f"No log in {self._url} has partition {number} of topic '{name}' yet.")
            found.append(core)
        return found
