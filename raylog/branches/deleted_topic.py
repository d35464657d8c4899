"""Reads the final state of a deleted topic from the bucket, so that the topic can be restored.

Where a partition's final state is found depends on its situation when the topic was deleted:

- It had a leader process. The state is in that leader's log, because a leader flushes before it releases a partition.
- Its leader had released it for a move, or was about to. The state is in the handover that this leader's log names.
- It was assigned to its next leader, which never adopted it. The state is in the handover that the metadata log names.
- It was new, and no leader had adopted it. The partition is empty.
"""

from typing import Final

from raylog.bucket.source import partition_of
from raylog.controller.metadata.entities import TopicState
from raylog.controller.metadata.metadata_log import checkpoint_records, slot_records
from raylog.controller.metadata.records import TopicDeleted
from raylog.controller.metadata.state import MetadataState
from raylog.deletion.history import KEEP_MORE, NOT_KEPT, kept_since
from raylog.leader_log.followed_log import FollowedLog
from raylog.leader_log.handover_reader import HandoverReader
from raylog.leader_log.handover_reader import Source as Handed
from raylog.model.errors import InvalidError, NotFoundError, RetryError
from raylog.model.ids import LeaderId, TopicPartition
from raylog.model.limits.storage import LogLimits
from raylog.model.runtime.clock import Clock, Random
from raylog.partition.partition import Partition
from raylog.storage.checkpoint import latest_checkpoint
from raylog.storage.keys import METADATA_PREFIX, ObjectKind, object_name
from raylog.storage.log_replay import LogReplay
from raylog.storage.log_store import LogStore
from raylog.storage.store_clock import surely_before
from raylog.storage.stores.moment import Moment
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore

_FIRST_STEP_MS: Final = 10_000
_POLLS_MAX: Final = 60
_PAUSE_S: Final = 0.5


async def find_deleted_topic(
    store: ObjectStore, name: str, now_ms: int, clock: Clock, rng: Random, limits: LogLimits
) -> tuple[TopicState, list[Partition], int]:
    """Return the metadata and final partition states of the most recently deleted topic called ``name``, including
    every acknowledged record. Also return a retained point in time just before the deletion. That time and ``now_ms``
    are on the store's clock.

    Raises InvalidError if the bucket retains no such topic, and RetryError if a leader has not released its partitions
    in time. Also raises CorruptError.
    """
    kept_ms = min(now_ms, await kept_since(store, now_ms) or now_ms)
    topic, deletion = await _deletion(LogStore(store, METADATA_PREFIX, clock, rng, limits), name, kept_ms)
    if topic is None or (written := await store.head(deletion)).modified_ms <= kept_ms:
        raise InvalidError(f"The bucket retains no deleted topic '{name}': try a point in time with --at; {KEEP_MORE}.")
    view = _WithoutLaterCheckpoints(store, max(kept_ms, surely_before(written)))
    logs = {id_: FollowedLog(view, id_, clock=clock, rng=rng, limits=limits) for id_ in sorted(topic.leaders)}
    search = _Search(store, topic, logs)
    await search.begin()
    # The deletion may be days old, and the releases usually follow it closely. So the logs are read in growing steps.
    step_ms, polls = _FIRST_STEP_MS, 0
    while search.waiting_for:
        if polls == _POLLS_MAX:
            raise RetryError(
                f"Leader {min(search.waiting_for)} has not released the topic's partitions yet: try again once it is "
                "running ('raylog status'), or specify a time with --at."
            )
        if polls:
            await clock.sleep(_PAUSE_S)
        view.advance(step_ms)
        is_present = step_ms >= now_ms - view.checkpoints_until_ms
        await search.catch_up(is_present=is_present)
        polls += is_present
        step_ms *= 2
    return topic, search.partitions, view.checkpoints_until_ms


class _WithoutLaterCheckpoints(Moment):
    """A view of the bucket as of an earlier time. Advancing that time reveals later slots, but no later checkpoints.

    Restoring a deleted topic needs the events by which leaders released its partitions. A reader that skipped ahead to
    a later checkpoint would miss them.
    """

    def __init__(self, store: ObjectStore, cut_ms: int) -> None:
        super().__init__(store, cut_ms)
        self.checkpoints_until_ms = cut_ms

    def has(self, found: ObjectMeta) -> bool:
        if object_name(found.key).kind is ObjectKind.CHECKPOINT:
            return found.modified_ms <= self.checkpoints_until_ms
        return super().has(found)


class _Search:
    """Collects the final state of each partition of a deleted topic, by replaying the leaders' logs past the
    deletion."""

    def __init__(self, store: ObjectStore, topic: TopicState, logs: dict[LeaderId, FollowedLog]) -> None:
        self._topic = topic
        self._logs = logs
        self._handovers = HandoverReader(store)
        self._assigned = {TopicPartition(topic.topic_id, number): one for number, one in enumerate(topic.partitions)}
        self._ended: dict[TopicPartition, Partition] = {}

    @property
    def waiting_for(self) -> set[LeaderId]:
        """The leaders of the partitions whose final state is not known yet."""
        return {one.leader_id for partition, one in self._assigned.items() if partition not in self._ended}

    @property
    def partitions(self) -> list[Partition]:
        return [self._ended[partition] for partition in self._assigned]

    async def begin(self) -> None:
        """Replay the leaders' logs up to just before the topic was deleted. From there on, capture each partition's
        state when the replay deletes it."""
        for log in self._logs.values():
            await log.catch_up()
            log.state.on_deleted = lambda core: self._ended.update({core.partition: core})

    async def catch_up(self, *, is_present: bool) -> None:
        """Replay more of the leaders' logs, to find the final state of the deleted topic's remaining partitions.

        Set ``is_present`` if the replay now reaches the present time. Only then is it safe to conclude that a
        partition's assigned leader never adopted it.
        """
        for leader_id in sorted(self.waiting_for):
            log = self._logs[leader_id]
            state = log.state
            await log.catch_up()
            if log.state is not state:
                raise RetryError(f"Reading the log of leader {leader_id} was interrupted: try again.")
        for partition, assigned in self._assigned.items():
            if partition not in self._ended and partition not in self._logs[assigned.leader_id].state.partitions:
                await self._find_unled(partition, is_present=is_present)

    async def _find_unled(self, partition: TopicPartition, *, is_present: bool) -> None:
        """Record the final state of a partition that had no leader when its topic was deleted. A moving partition's
        state comes from its handover, and a new partition is empty.

        The assigned leader may have adopted the partition in a slot that has not been replayed yet. If that is
        possible, nothing is recorded until ``is_present`` says that the replay has reached the present.
        """
        assigned = self._assigned[partition]
        release = self._logs[assigned.leader_id].state.releases.unconfirmed.get(partition)
        if release is not None and release.epoch_base == assigned.epoch_base:
            await self._end_with(Handed(partition, assigned.leader_id, release.handover, release.changes))
        elif assigned.epoch_base is None and is_present:
            if (taken := assigned.taken_from) is None:
                self._ended[partition] = partition_of(partition, self._topic, None)
            else:
                await self._end_with(Handed(partition, taken.leader_id, taken.handover, taken.changes))

    async def _end_with(self, handed: Handed) -> None:
        try:
            states = await self._handovers.states([handed])
        except NotFoundError as error:
            raise InvalidError(NOT_KEPT) from error
        self._ended[handed.partition] = partition_of(handed.partition, self._topic, states[handed.partition])


async def _deletion(log: LogStore, name: str, kept_ms: int) -> tuple[TopicState | None, str]:
    """Search the metadata log for the latest deletion of a topic called ``name``. Return the topic's metadata and the
    key of the slot that deleted it, or (None, "") if there is no such deletion.

    The search starts at the last checkpoint written by the time ``kept_ms``.
    """
    checkpoint = await latest_checkpoint(Moment(log.store, kept_ms), METADATA_PREFIX)
    state, topic, key = MetadataState(), None, ""
    for record in checkpoint_records(checkpoint):
        state.apply(record)
    async for slot in LogReplay(log, checkpoint).slots():
        for record in slot_records(slot):
            if isinstance(record, TopicDeleted) and state.topics[record.topic_id].name == name:
                topic, key = state.topics[record.topic_id], slot.key
            state.apply(record)
    return topic, key
