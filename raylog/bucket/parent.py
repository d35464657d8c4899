"""The bucket of the cluster that this one follows (``raylog.model.parent``), as the controller and the leaders read it.

Nothing is written there, so its cluster keeps nothing for this one, and the bucket may be a replica. That gets objects in any
order: a log ends for now before a slot or a handover that has not come, and missing records are asked for again.
"""

from collections.abc import Sequence
from contextlib import AsyncExitStack
from typing import Final

from raylog.bucket.open_transactions import committing, coordinator_records
from raylog.bucket.source import Source
from raylog.controller.metadata.state import MetadataState
from raylog.controller.ports import LastRecords
from raylog.coordination.live_groups import LiveGroups
from raylog.coordination.messages import OffsetToCommit
from raylog.coordination.transactions.state import Transaction
from raylog.leader.maintenance.segment_writer import read_pieces
from raylog.model.clock import Clock, Random
from raylog.model.errors import InvalidError, RetryError
from raylog.model.ids import TopicPartition
from raylog.model.limits import LogLimits
from raylog.model.routing import GroupsTopic, TransactionsTopic
from raylog.partition.compaction import Piece
from raylog.partition.offset_index import IndexEntry
from raylog.partition.partition import Partition
from raylog.storage.stores.store_url import opened

_READS_MAX: Final = 16


class ParentBucket:
    """The ports of this name in ``raylog.controller.ports`` and ``raylog.leader.links.parent``. It serves one task."""

    def __init__(self, url: str, cluster_id: str, *, clock: Clock, rng: Random, limits: LogLimits) -> None:
        """The bucket must be that of ``cluster_id``, unless that is empty."""
        self._url = url
        self._cluster_id = cluster_id
        self._clock = clock
        self._rng = rng
        self._limits = limits
        self._open = AsyncExitStack()
        self._opened: Source | None = None

    async def metadata(self) -> tuple[int, MetadataState]:
        if self._opened is None:
            store = await self._open.enter_async_context(opened(self._url, "--follow", self._clock, self._rng))
            self._opened = Source(store, clock=self._clock, rng=self._rng, limits=self._limits, may_be_replica=True)
        source = self._source
        await source.metadata_log.read_on()
        if not source.metadata.cluster_id:
            raise InvalidError(f"There is no Raylog cluster in {self._url}: name the bucket of one with --follow.")
        if self._cluster_id not in ("", source.metadata.cluster_id):
            raise InvalidError(
                f"{self._url} is of another cluster than the one that was followed so far: name the bucket of that one, or "
                "a replica of it, with --follow."
            )
        return source.metadata_log.next_slot - 1, source.metadata

    async def refresh(self) -> None:
        await self.metadata()
        await self._source.refresh_leaders()

    def partition(self, partition: TopicPartition) -> Partition | None:
        source = self._source
        return None if source.metadata.partition(partition) is None else source.partition(partition)

    async def read(self, pieces: Sequence[Piece]) -> dict[IndexEntry, bytes]:
        return await read_pieces(self._source.store, pieces, _READS_MAX)

    async def group_offsets(self) -> dict[str, list[OffsetToCommit]]:
        groups = LiveGroups()
        for core in self._partitions(GroupsTopic):
            for record in await coordinator_records(self._source.store, core):
                groups.replay(*record)
        decided = await self._committing()
        found: dict[str, list[OffsetToCommit]] = {}
        for group_id, offsets in groups.offsets.items():
            for producer_id in offsets.pending.keys() & decided.keys():
                for (name, number), (_, staged) in offsets.pending[producer_id].items():
                    if not offsets.is_outdated(name, number, staged):
                        offsets.put(name, number, staged)
            found[group_id] = []
            for name, number, one in offsets.items():
                topic = self._source.metadata.topic(name)
                if topic is None or one.topic_id not in (None, topic.topic_id) or number >= len(topic.partitions):
                    continue
                # The group may have read records that the bucket never got. New ones will have their offsets.
                there = self.partition(TopicPartition(topic.topic_id, number))
                offset = one.offset if there is None else min(one.offset, there.high_watermark)
                found[group_id].append(
                    OffsetToCommit(
                        topic=name, topic_id=topic.topic_id, partition=number, offset=offset, metadata=one.metadata
                    )
                )
        return found

    async def last_records(self) -> LastRecords:
        """The logs are read three times, as the parent may be at work. A transaction that was open at first is either the one
        that its coordinator commits then, or has its marker below the ends of the third reading."""
        await self.refresh()
        were_open = [
            (producer.producer_id, (core.topic_name, core.partition.partition), core.partition, first_offset)
            for core in self._all_partitions()
            for producer in core.producers()
            if (first_offset := producer.transaction_first_offset) >= 0
        ]
        await self.refresh()
        decided = await self._committing()
        await self.refresh()
        return LastRecords(
            ends={core.partition: core.high_watermark for core in self._all_partitions()},
            committed=frozenset(
                (partition, first_offset)
                for producer_id, place, partition, first_offset in were_open
                if producer_id in decided and place in decided[producer_id].partitions
            ),
        )

    async def close(self) -> None:
        await self._open.aclose()

    @property
    def _source(self) -> Source:
        assert self._opened is not None, "the bucket was not read yet"
        return self._opened

    def _all_partitions(self) -> list[Partition]:
        topics = self._source.metadata.topics.values()
        return [core for topic in topics if not topic.internal for core in self._partitions(topic.name)]

    def _partitions(self, name: str) -> list[Partition]:
        """Raises RetryError unless the bucket has all of the topic's."""
        topic = self._source.metadata.topic(name)
        found = []
        for number, core in () if topic is None else self._source.partitions(topic):
            if core is None:
                raise RetryError(f"No log in {self._url} has partition {number} of topic '{name}' yet.")
            found.append(core)
        return found

    async def _committing(self) -> dict[int, Transaction]:
        return await committing(self._source.store, self._partitions(TransactionsTopic))
