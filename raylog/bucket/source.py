"""Reads the state of every partition from a bucket, without needing or affecting a running cluster.

The metadata log lists the topics, and the logs of the leader processes locate their batches. A moving partition may
briefly be in no leader's log, after its old leader has released it and before the new one has adopted it.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import replace
from typing import Final

from raylog.controller.metadata.entities import TopicState
from raylog.controller.metadata.metadata_log import checkpoint_records, slot_records
from raylog.controller.metadata.records import Record, version_of
from raylog.controller.metadata.state import MetadataState
from raylog.leader_log.followed_log import FollowedLog
from raylog.leader_log.handover_reader import HandoverReader, MissingHandoverError
from raylog.leader_log.handover_reader import Source as Handed
from raylog.leader_log.log_state import Led
from raylog.model.errors import InvalidError, NotFoundError, RetryError
from raylog.model.ids import LeaderId, TopicPartition
from raylog.model.limits.storage import LogLimits
from raylog.model.runtime.clock import Clock, Random
from raylog.partition.config import config_of
from raylog.partition.flushed_state import PartitionSnapshot
from raylog.partition.partition import Partition
from raylog.storage.checkpoint import Checkpoint
from raylog.storage.in_parallel import in_parallel
from raylog.storage.keys import METADATA_PREFIX
from raylog.storage.log_replay import LogReplayer
from raylog.storage.log_store import LogStore
from raylog.storage.slot_format import Slot
from raylog.storage.stores.object_store import ObjectStore, first_object

_LOG_CONCURRENCY: Final = 16
_ATTEMPTS: Final = 20
_PAUSE_S: Final = 0.5


class Source:
    """A read-only view of a cluster's metadata and partitions, built by replaying the fenced logs in its bucket. Call
    ``refresh`` to bring it up to date."""

    def __init__(
        self, store: ObjectStore, *, clock: Clock, rng: Random, limits: LogLimits, may_be_replica: bool = False
    ) -> None:
        """Create an empty view of the cluster in ``store``, without reading the bucket yet.

        Set ``may_be_replica`` if the bucket may be an asynchronous replica, in which objects arrive in any order. A
        missing handover then pauses the replay of a leader's log instead of failing it.
        """
        self.store = store
        self._may_be_replica = may_be_replica
        self.metadata = MetadataState()
        self.on_record: Callable[[Record], None] = lambda _: None
        """Called after each record of a slot has been applied to ``metadata``."""
        self.metadata_starts = 0
        """How often ``metadata`` has been rebuilt from a checkpoint, which skips the slots before it."""
        self._clock = clock
        self._rng = rng
        self._limits = limits
        self._leaders: dict[LeaderId, FollowedLog] = {}
        self._handed: dict[TopicPartition, Partition] = {}
        """The moving partitions that have been released but not yet adopted, as read from their handovers."""
        self._outdated: set[TopicPartition] = set()
        """The partitions in ``_handed`` that the metadata shows to have been adopted since."""
        log = LogStore(store, METADATA_PREFIX, clock, rng, replace(limits, hedges=0))
        self._metadata_log = LogReplayer(log, self._begin, self._apply)
        self._newest = b""

    @property
    def metadata_log(self) -> LogReplayer:
        """The reader of the metadata log, which knows how far the log has been read."""
        return self._metadata_log

    @property
    def metadata_version(self) -> int:
        """The format version of the metadata log, as far as it has been read."""
        return version_of(self._newest)

    @property
    def leaders(self) -> Collection[FollowedLog]:
        """One reader for each leader process's fenced log, with the partition state that it has replayed so far."""
        return self._leaders.values()

    @property
    def handed(self) -> Collection[Partition]:
        """The state of each moving partition that its old leader has released and its new leader has not yet
        adopted."""
        return self._handed.values()

    def assign_moving(self) -> None:
        """Put each partition that is between two leaders into one leader's replayed state, so that it can be modified
        and checkpointed like any other. ``refresh`` must not be called afterwards.

        The partition goes to its new leader if the controller has recorded the release, and otherwise to the old one. A
        running cluster passes through the same state, so the controller completes the move as usual.
        """
        for partition, core in self._handed.items():
            topic = self.metadata.topics[partition.topic_id]
            assigned = topic.partitions[partition.partition]
            log, base = self._leaders[assigned.leader_id], assigned.epoch_base
            if (taken := assigned.taken_from) is not None:
                base = max(taken.leader_epoch + 1 - log.epoch, taken.epoch_base + 1)
            if base is not None and self._led(partition) is None:
                log.state.releases.readopted(partition)
                log.state.partitions[partition] = Led(
                    core=core, epoch_base=base, configs=dict(topic.led_configs), as_of_slot=log.next_slot - 1
                )
        self._handed = {}

    async def refresh(self) -> None:
        """Read all logs to their current ends. Raises InvalidError if the bucket holds no cluster. Also raises
        CorruptError and RetryError."""
        await self.refresh_metadata()
        await self.refresh_leaders()

    async def refresh_leaders(self, partitions: Collection[TopicPartition] | None = None) -> None:
        """Read the leaders' logs to their current ends, without refreshing the metadata. Raises CorruptError and
        RetryError.

        If ``partitions`` is given, only their leaders are read, and the state of other partitions may be missing. All
        logs are read if one of the partitions is not where the metadata says, as during a move.
        """
        if partitions is not None:
            assigned = {each: found for each in partitions if (found := self.metadata.partition(each)) is not None}
            await self._read_leaders({found.leader_id for found in assigned.values()})
            if all(self._led(each) is not None or not found.was_led for each, found in assigned.items()):
                self._handed = {}
                return
        await self._read_leaders(self.metadata.leaders.keys() | self._leaders.keys())
        await self._read_handed()

    async def refresh_topics(self, topics: Iterable[TopicState]) -> None:
        """Read the logs of these topics' leaders, like ``refresh_leaders``."""
        await self.refresh_leaders(
            [TopicPartition(topic.topic_id, number) for topic in topics for number in range(len(topic.partitions))]
        )

    async def _read_leaders(self, wanted: Collection[LeaderId]) -> None:
        """Bring these logs up to date, and forget the others, whose state would become stale."""
        self._leaders = {id_: self._leaders.get(id_) or self._new_log(id_) for id_ in sorted(wanted)}
        await in_parallel(self._catch_up, self._leaders.values(), concurrency=_LOG_CONCURRENCY)

    def _new_log(self, leader_id: LeaderId) -> FollowedLog:
        return FollowedLog(self.store, leader_id, clock=self._clock, rng=self._rng, limits=self._limits)

    async def refresh_metadata(self) -> None:
        """Replay the metadata log to its current end, without reading the leaders' logs. Raises InvalidError if the
        bucket holds no cluster. Also raises CorruptError and RetryError."""
        await self._metadata_log.catch_up()
        if not self.metadata.cluster_id:
            raise no_cluster(self.store)

    async def settled(
        self, partitions: Collection[TopicPartition], *, skips_deleted: bool = False, reads_all: bool = False
    ) -> dict[TopicPartition, Partition]:
        """Replay the logs of these partitions' leaders, or of all with ``reads_all``, and return each partition's
        state. If a move between leaders makes one unreadable, poll the bucket until all can be read.

        If a topic has been deleted, raise InvalidError, or with ``skips_deleted`` omit its partitions. Raises
        RetryError if a move takes too long, and the errors of ``refresh``.
        """
        for _ in range(_ATTEMPTS):
            await self.refresh_metadata()
            await self.refresh_leaders(None if reads_all else partitions)
            if skips_deleted:
                partitions = [partition for partition in partitions if partition.topic_id in self.metadata.topics]
            found = {partition: self.partition(partition) for partition in partitions}
            here = {partition: core for partition, core in found.items() if core is not None}
            if len(here) == len(found):
                return here
            await self._clock.sleep(_PAUSE_S)
        raise RetryError("Some partitions are still moving to another leader: try again.")

    def partitions(self, topic: TopicState) -> Iterator[tuple[int, Partition | None]]:
        """Yield the number and state of each partition of the topic. The state is None if a move makes it
        unavailable."""
        for number in range(len(topic.partitions)):
            yield number, self.partition(TopicPartition(topic.topic_id, number))

    def partition(self, partition: TopicPartition) -> Partition | None:
        """Return the partition's state, or None if a move makes it unavailable. Raises InvalidError if the topic has
        been deleted."""
        topic = self.metadata.topics.get(partition.topic_id)
        if topic is None:
            raise InvalidError(f"The topic with the id {partition.topic_id} has been deleted.")
        found = self._led(partition) or (None if partition in self._outdated else self._handed.get(partition))
        if found is None and not topic.partitions[partition.partition].was_led:
            found = partition_of(partition, topic, None)
        return found

    async def read_again(self, topic: TopicState, number: int) -> Partition:
        """Return a partition's latest state by replaying its leader's log separately, so that the state held by this
        ``Source`` does not change. Raises the errors of ``settled``."""
        place, assigned = TopicPartition(topic.topic_id, number), topic.partitions[number]
        log = self._new_log(assigned.leader_id)
        await self._catch_up(log)
        if (led := log.state.partitions.get(place)) is not None:
            return led.core
        return (await Source(self.store, clock=self._clock, rng=self._rng, limits=self._limits).settled([place]))[place]

    async def _catch_up(self, log: FollowedLog) -> None:
        try:
            await log.catch_up()
        except MissingHandoverError:
            if not self._may_be_replica:
                raise

    def _led(self, partition: TopicPartition) -> Partition | None:
        """Return the partition's state from its leader's log, or None if no leader's log has the partition.

        The logs are read at different times, so a moved partition may appear in two. The state then comes from the
        leader that adopted it last.
        """
        led = [log.state.partitions[partition] for log in self._leaders.values() if partition in log.state.partitions]
        return max(led, key=lambda one: one.epoch_base).core if led else None

    async def _read_handed(self) -> None:
        """Load the state of each moving partition from its handover, if it has been released but not yet adopted.

        A replayed log lists all its releases since its checkpoint, so a partition may have several. The last counts.
        """
        wanted = {
            partition: (taken.epoch_base, Handed(partition, taken.leader_id, taken.handover, taken.changes))
            for partition, taken in self.metadata.pending()
        }
        for log in self._leaders.values():
            for partition, release in log.state.releases.unconfirmed.items():
                if partition not in wanted or release.epoch_base > wanted[partition][0]:
                    handed = Handed(partition, log.leader_id, release.handover, release.changes)
                    wanted[partition] = release.epoch_base, handed
        self._handed, self._outdated = {}, set()
        reader = HandoverReader(self.store)
        for partition, (epoch_base, handed) in wanted.items():
            topic = self.metadata.topics.get(partition.topic_id)
            if topic is None or self._led(partition) is not None:
                continue
            try:
                states = await reader.states([handed])
            except NotFoundError:
                continue  # The move finished long ago, but after the new leader's log was read.
            self._handed[partition] = partition_of(partition, topic, states[partition])
            assigned = None if self._may_be_replica else self.metadata.partition(partition)
            if assigned is not None and assigned.epoch_base is not None and assigned.epoch_base > epoch_base:
                self._outdated.add(partition)

    def _begin(self, checkpoint: Checkpoint | None) -> None:
        self.metadata = MetadataState()
        self.metadata_starts += 1
        self._newest = checkpoint.state if checkpoint else b""
        for record in checkpoint_records(checkpoint):
            self.metadata.apply(record)

    async def _apply(self, slot: Slot) -> None:
        self._newest = slot.meta or self._newest
        for record in slot_records(slot):
            self.metadata.apply(record)
            self.on_record(record)


def no_cluster(store: ObjectStore) -> InvalidError:
    return InvalidError(f"There is no Raylog cluster in {store.url}: check the bucket and its prefix, or the folder.")


async def check_cluster(store: ObjectStore) -> None:
    """Check with one request that the bucket holds a cluster. Raises InvalidError if it has no metadata log, and
    RetryError if it is unavailable."""
    if await first_object(store, METADATA_PREFIX) is None:
        raise no_cluster(store)


def partition_of(partition: TopicPartition, topic: TopicState, snapshot: PartitionSnapshot | None) -> Partition:
    """Build an in-memory ``Partition`` with the topic's settings and the saved state in ``snapshot``. The partition is
    empty if ``snapshot`` is None."""
    config = config_of(topic.configs, {})
    return Partition(partition=partition, topic_name=topic.name, config=config, snapshot=snapshot)
