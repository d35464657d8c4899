"""Finds a topic as it was at a moment, so that the running cluster can have it again. No record is copied.

The topic comes back under a new id, as if each partition had just been handed over by the leader that led it then, and to the
same one. The partition's index points to slots of that leader's log. A leader trims neither the slots that its own partitions
need, nor those that partitions need which it has handed over. So nothing else has to remember them.

A topic comes back whole or not at all. Once the search has begun a branch, no collection or trim begins to delete, but an earlier
one may still be at it. That one spares what a kept moment needs (``raylog.storage.branch_history``), what the topic had at its
end, and what is younger than half of the grace. So a moment that is not kept will do if it needs nothing else.

Transactions that were open then are aborted, as their coordinator no longer knows of them. Producers are forgotten: they have
gone on since, and begin anew here.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from itertools import starmap
from typing import Final

from raylog.bucket.branch import Beginning, beginning, references
from raylog.bucket.open_transactions import abort_transactions
from raylog.bucket.source import Source
from raylog.controller.metadata.entities import TopicState
from raylog.controller.metadata.metadata_log import checkpoint_records, slot_records
from raylog.controller.metadata.records import TopicDeleted
from raylog.controller.metadata.state import MetadataState
from raylog.controller.ports import PastPartition, PastTopic
from raylog.leader.log.checkpoint_format import encode_checkpoint
from raylog.leader.log.followed_log import FollowedLog
from raylog.leader.log.handover_reader import MissingHandoverError
from raylog.leader.log.log_state import LedSnapshot
from raylog.leader.log.row_location import object_key
from raylog.model.clock import Clock, Random
from raylog.model.errors import InvalidError, NotFoundError, RetryError
from raylog.model.ids import LeaderId, LogEpoch, TopicId, TopicPartition
from raylog.model.limits import Limits
from raylog.partition.partition import Partition
from raylog.storage.branch_history import CLOCKS_MS, kept_since, surely_before
from raylog.storage.checkpoint import latest_checkpoint
from raylog.storage.handover import NUMBER_BITS, Handover, write_handover
from raylog.storage.in_parallel import in_parallel
from raylog.storage.key_set import KeySet
from raylog.storage.keys import (
    METADATA_PREFIX,
    checkpoint_key,
    checkpoint_prefix,
    handover_key,
    leader_prefix,
    slot_key,
)
from raylog.storage.log_replay import LogReplay
from raylog.storage.log_store import LogStore
from raylog.storage.slot_format import WRITER_ID_BYTES
from raylog.storage.stores.moment import Moment
from raylog.storage.stores.object_store import ObjectStore, first_object

_NO_EPOCH: Final = LogEpoch(0)
_FIRST_STEP_MS: Final = 10_000
_STEPS_MAX: Final = 60
_PAUSE_S: Final = 0.5
_HEADS_AT_ONCE: Final = 64
_REMEDY: Final = "'raylog branch history STORE --keep 7d' keeps more of the past from now on"

_Found = tuple[TopicState, list[Partition]]


async def find_topic(
    store: ObjectStore, name: str, at_ms: int, topic_id: TopicId, *, clock: Clock, rng: Random, limits: Limits
) -> PastTopic:
    """The topic as it was at ``at_ms``, by the store's clock, for its return under the id. 0: with all that it had when it was
    deleted. What it needs stays for the grace of garbage collection. Raises InvalidError if the bucket has not kept that, or had
    no such topic; CorruptError, RetryError."""
    async with beginning(store, "", at_ms=None, clock=clock, rng=rng, limits=limits) as begun:
        kept_ms = min(begun.moment_ms, await kept_since(store, begun.moment_ms) or begun.moment_ms)
        topic, found = await _Past(store, begun, kept_ms, clock, rng, limits).whole(name, at_ms)
        cores = [_again(core, topic_id) for core in found]
        await abort_transactions(store, cores, clock, rng, limits)
        by_leader: defaultdict[LeaderId, list[Partition]] = defaultdict(list)
        for partition, core in zip(topic.partitions, cores, strict=True):
            by_leader[partition.leader_id].append(core)
        handovers = {leader_id: rng.getrandbits(NUMBER_BITS) for leader_id in by_leader}
        await begun.needs(KeySet.of((*_keys(cores), *starmap(handover_key, handovers.items()))))
        for leader_id, number in handovers.items():
            handover = Handover(
                leader_id=leader_id,
                number=number,
                epoch=_NO_EPOCH,
                writer_id=rng.randbytes(WRITER_ID_BYTES),
                state=encode_checkpoint([_handed(core) for core in by_leader[leader_id]]),
            )
            await write_handover(store, handover)
    return PastTopic(
        configs=topic.configs,
        replication_factor=topic.replication_factor,
        next_wal=topic.next_wal,
        partitions=tuple(
            PastPartition(partition.leader_id, handovers[partition.leader_id], core.epochs.latest)
            for partition, core in zip(topic.partitions, cores, strict=True)
        ),
    )


async def source_at(store: ObjectStore, at_ms: int, clock: Clock, rng: Random, limits: Limits) -> Source | None:
    """The logs as they were then. None: a part of them is gone, or there were none. Raises CorruptError, RetryError."""
    source = Source(Moment(store, at_ms), clock=clock, rng=rng, limits=limits.log)
    try:
        await source.refresh()
        ends = {leader_prefix(log.leader_id): log.next_slot for log in source.leaders}
        for prefix, end in {METADATA_PREFIX: source.metadata_log.next_slot, **ends}.items():
            # Slots are deleted only below a checkpoint. There, a log that seems to end at a hole went on.
            if await first_object(store, checkpoint_prefix(prefix), start_after=checkpoint_key(prefix, end - 1)):
                await store.head(slot_key(prefix, end))
    except (InvalidError, MissingHandoverError, NotFoundError):
        return None
    return source


@dataclass(frozen=True, slots=True)
class _Past:
    """The past of a bucket in which no further deletion of objects begins."""

    store: ObjectStore
    begun: Beginning
    kept_ms: int
    """The oldest moment that collections keep."""
    clock: Clock
    rng: Random
    limits: Limits

    async def whole(self, name: str, at_ms: int) -> _Found:
        """The topic, if all its objects are there and stay."""
        not_kept = InvalidError(f"The bucket has not kept all that '{name}' had then: try without --at; {_REMEDY}.")
        if not at_ms:
            not_kept = InvalidError(f"The bucket keeps no deleted topic '{name}', or not any more: {_REMEDY}.")
        found = await (self._as_it_was(name, at_ms) if at_ms else self._as_it_ended(lambda topic: topic.name == name))
        if found is None:
            raise not_kept
        topic, cores = found
        try:
            objects = await in_parallel(self.store.head, _keys(cores), at_once=_HEADS_AT_ONCE)
        except NotFoundError:
            raise not_kept from None
        if 0 < at_ms <= self.kept_ms + 2 * CLOCKS_MS:  # it may be before the sign
            young_ms = self.kept_ms - self.limits.log.trim_grace_s * 500
            doubtful = {one.key for one in objects if one.modified_ms < young_ms} - set(references(self.begun.source))
            if doubtful and (last := await self._as_it_ended(lambda other: other.topic_id == topic.topic_id)):
                doubtful -= _keys(last[1])
            if doubtful:
                raise not_kept
        return found

    async def _as_it_was(self, name: str, at_ms: int) -> _Found | None:
        if at_ms > self.begun.moment_ms:
            raise InvalidError("That moment has not come yet: choose one of the past.")
        if (source := await source_at(self.store, at_ms, self.clock, self.rng, self.limits)) is None:
            return None
        if (topic := source.metadata.topic(name)) is None:
            raise InvalidError(f"There was no topic '{name}' then: choose a moment at which it was there.")
        if topic.internal:
            raise InvalidError(
                f"The internal topic '{name}' is always there: 'raylog branch create' begins with that of then."
            )
        cores = [core for _, core in source.partitions(topic) if core is not None]
        if len(cores) < len(topic.partitions):
            raise InvalidError(
                "A partition was on its way to another leader then: choose a moment some seconds earlier."
            )
        return topic, cores

    async def _as_it_ended(self, is_meant: Callable[[TopicState], bool]) -> _Found | None:
        """The last such topic that was deleted, as its leaders have released it. By then the bucket has everything that they had
        acknowledged. None: no kept moment has it."""
        topic, deletion = await self._deletion(is_meant)
        if topic is None or (written := await self.store.head(deletion)).modified_ms <= self.kept_ms:
            return None
        moment = Moment(self.store, max(self.kept_ms, surely_before(written)))
        logs = {
            leader_id: FollowedLog(moment, leader_id, clock=self.clock, rng=self.rng, limits=self.limits.log)
            for leader_id in {partition.leader_id for partition in topic.partitions}
        }
        ended: dict[TopicPartition, Partition] = {}
        leaders = {TopicPartition(topic.topic_id, number): one.leader_id for number, one in enumerate(topic.partitions)}
        for step in range(_STEPS_MAX):
            for log in logs.values():
                await log.read_on()
                log.state.on_deleted = lambda core: ended.update({core.partition: core})
            logs = {leader_id: logs[leader_id] for partition, leader_id in leaders.items() if partition not in ended}
            if not logs:
                return topic, [ended[partition] for partition in leaders]
            moment.go_on(_FIRST_STEP_MS << step)
            await self.clock.sleep(_PAUSE_S)
        raise RetryError(
            f"Leader {min(logs)} has not written yet what the topic had: try again, or name a moment by --at."
        )

    async def _deletion(self, is_meant: Callable[[TopicState], bool]) -> tuple[TopicState | None, str]:
        """The last such topic that the metadata log deletes, and the key of the slot that does so."""
        checkpoint = await latest_checkpoint(Moment(self.store, self.kept_ms), METADATA_PREFIX)
        state, topic, key = MetadataState(), None, ""
        for record in checkpoint_records(checkpoint):
            state.apply(record)
        log = LogStore(self.store, METADATA_PREFIX, self.clock, self.rng, self.limits.log)
        async for slot in LogReplay(log, checkpoint).slots():
            for record in slot_records(slot):
                if isinstance(record, TopicDeleted) and is_meant(state.topics[record.topic_id]):
                    topic, key = state.topics[record.topic_id], slot.key
                state.apply(record)
        return topic, key


def _keys(cores: Iterable[Partition]) -> set[str]:
    return {object_key(row) for core in cores for row in core.index}


def _again(core: Partition, topic_id: TopicId) -> Partition:
    """The partition under the topic's new id."""
    partition = TopicPartition(topic_id, core.partition.partition)
    return Partition(partition=partition, topic_name=core.topic_name, config=core.config, snapshot=core.snapshot())


def _handed(core: Partition) -> LedSnapshot:
    return LedSnapshot(
        partition=core.partition,
        topic_name=core.topic_name,
        epoch_base=0,
        configs={},
        as_of_slot=0,
        state=replace(core.snapshot(), producers=()),
    )
