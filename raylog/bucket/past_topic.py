"""Finds a topic as it was at a moment, so that the running cluster can have it again. No record is copied.

The topic comes back under a new id, as if each partition had just been handed over by the leader that led it then, and to the
same one. The partition's index points to slots of that leader's log. A leader trims neither the slots that its own partitions
need, nor those that partitions need which it has handed over. So nothing else has to remember them.

Transactions that were open then are aborted, as their coordinator no longer knows of them. Producers are forgotten: they have
gone on since, and begin anew here.
"""

from collections import defaultdict
from dataclasses import replace
from typing import Final

from raylog.bucket.branch import Beginning, beginning
from raylog.bucket.open_transactions import abort_transactions
from raylog.controller.metadata.metadata_log import checkpoint_records, slot_records
from raylog.controller.metadata.records import TopicDeleted
from raylog.controller.metadata.state import MetadataState
from raylog.controller.ports import PastPartition, PastTopic
from raylog.leader.log.checkpoint_format import encode_checkpoint
from raylog.leader.log.log_state import LedSnapshot
from raylog.leader.log.row_location import object_key
from raylog.model.clock import Clock, Random
from raylog.model.errors import InvalidError, RetryError
from raylog.model.ids import LeaderId, LogEpoch, TopicId, TopicPartition
from raylog.model.limits import Limits
from raylog.partition.partition import Partition
from raylog.storage.branch_history import history_signs, oldest_moment
from raylog.storage.checkpoint import latest_checkpoint
from raylog.storage.handover import NUMBER_BITS, Handover, write_handover
from raylog.storage.key_set import KeySet
from raylog.storage.keys import METADATA_PREFIX, handover_key
from raylog.storage.log_replay import LogReplay
from raylog.storage.log_store import LogStore
from raylog.storage.slot_format import WRITER_ID_BYTES
from raylog.storage.stores.moment import Moment
from raylog.storage.stores.object_store import ObjectStore

_NO_EPOCH: Final = LogEpoch(0)
_STEP_MS: Final = 60_000
_STEPS_MAX: Final = 60
_PAUSE_S: Final = 0.5


async def find_topic(
    store: ObjectStore, name: str, at_ms: int, topic_id: TopicId, *, clock: Clock, rng: Random, limits: Limits
) -> PastTopic:
    """The topic as it was at ``at_ms``, by the store's clock, for its return under the id. 0: with all that it had when it was
    deleted. What it needs stays for the grace of garbage collection. Raises InvalidError if the bucket has not kept that, or had
    no such topic; CorruptError, RetryError."""
    was_deleted = not at_ms
    if was_deleted:
        at_ms = await _deleted_ms(store, name, clock, rng, limits) - 1
    async with beginning(store, "", at_ms=at_ms, clock=clock, rng=rng, limits=limits) as begun:
        topic = begun.source.metadata.topic(name)
        if topic is None:
            raise InvalidError(f"There was no topic '{name}' then: choose a moment at which it was there.")
        if topic.internal:
            raise InvalidError(
                f"The internal topic '{name}' is always there: 'raylog branch create' begins with that of then."
            )
        found = [core for _, core in begun.source.partitions(topic)]
        if was_deleted:
            await _read_to_its_end(begun, topic.topic_id, clock)
        cores = [_again(core, topic_id) for core in found]
        await abort_transactions(store, cores, clock, rng, limits)
        by_leader: defaultdict[LeaderId, list[Partition]] = defaultdict(list)
        for partition, core in zip(topic.partitions, cores, strict=True):
            by_leader[partition.leader_id].append(core)
        handovers = {leader_id: rng.getrandbits(NUMBER_BITS) for leader_id in by_leader}
        await begun.needs(
            KeySet.of(
                (
                    *(object_key(row) for core in cores for row in core.index),
                    *(handover_key(leader_id, number) for leader_id, number in handovers.items()),
                )
            )
        )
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


async def _deleted_ms(store: ObjectStore, name: str, clock: Clock, rng: Random, limits: Limits) -> int:
    """When the last topic of this name was deleted, by the store's clock."""
    oldest_ms = oldest_moment(await history_signs(store), clock.wall_ms())
    if oldest_ms is None:
        return 1  # no moment is kept, so that one is not
    checkpoint = await latest_checkpoint(Moment(store, oldest_ms), METADATA_PREFIX)
    state, key = MetadataState(), ""
    for record in checkpoint_records(checkpoint):
        state.apply(record)
    log = LogStore(store, METADATA_PREFIX, clock, rng, limits.log)
    async for slot in LogReplay(log, checkpoint).slots():
        for record in slot_records(slot):
            if isinstance(record, TopicDeleted) and state.topics[record.topic_id].name == name:
                key = slot.key
            state.apply(record)
    if not key:
        raise InvalidError(
            f"No topic '{name}' was deleted as far back as the bucket's past is kept: --at names a moment."
        )
    return (await store.head(key)).modified_ms


async def _read_to_its_end(begun: Beginning, topic_id: TopicId, clock: Clock) -> None:
    """Read on until the topic's leaders have released it. By then the bucket has everything that they had acknowledged."""
    logs = [log for log in begun.source.leaders if any(p.topic_id == topic_id for p in log.state.partitions)]
    for _ in range(_STEPS_MAX):
        begun.moment.go_on(_STEP_MS)
        for log in logs:
            await log.read_on()
        logs = [log for log in logs if any(p.topic_id == topic_id for p in log.state.partitions)]
        if not logs:
            return
        await clock.sleep(_PAUSE_S)
    raise RetryError(
        f"Leader {logs[0].leader_id} has not written yet what the topic had: try again, or name a moment by --at."
    )


def _again(core: Partition | None, topic_id: TopicId) -> Partition:
    """The partition under the topic's new id."""
    if core is None:
        raise RetryError("A partition was on its way to another leader then: choose a moment some seconds earlier.")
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
