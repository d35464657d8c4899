"""Reads the positions that groups had in a topic at an earlier point in time, so that a restore can bring them back."""

from collections.abc import Iterable, Sequence
from typing import Final

from raylog.backup.unflushed import Unflushed
from raylog.bucket.coordinator_logs import Commits, CoordinatorLogs, Transactions, group_positions
from raylog.bucket.open_transactions import coordinator_records
from raylog.bucket.present import Present, flush_leaders
from raylog.bucket.snapshot import read_past
from raylog.bucket.source import Source
from raylog.controller.metadata.entities import TopicState
from raylog.coordination.effects import Place
from raylog.coordination.live_groups import LiveGroups
from raylog.model.errors import InvalidError, NotFoundError, RetryError
from raylog.model.ids import TopicPartition
from raylog.model.limits.storage import LogLimits
from raylog.model.replicated import GroupOffset
from raylog.model.routing import GroupsTopic, TransactionsTopic
from raylog.model.runtime.clock import Clock, Random
from raylog.partition.partition import Partition
from raylog.storage.stores.moment import Moment
from raylog.storage.stores.object_store import ObjectStore

_LAST_COMMITS_MS: Final = 30_000
"""By this time after a topic's deletion, its groups' last commits are normally flushed. The logs are also read as they
were then, because coordinators drop those commits when they rewrite their logs."""


async def offsets_at_snapshot(source: Source, unflushed: Unflushed, topic: TopicState) -> list[GroupOffset] | None:
    """Return the groups' positions in the topic as of the snapshot ``source``, or None if the bucket has not retained
    them. ``unflushed`` completes that snapshot. Raises CorruptError and RetryError."""
    try:
        cores = await _completed(source, unflushed, GroupsTopic)
        states = await CoordinatorLogs(source.store, LiveGroups).update(cores)
        commits = Commits(())
        if any(offsets.pending for state in states for offsets in state.offsets.values()):
            cores = await _completed(source, unflushed, TransactionsTopic)
            commits = Commits(await CoordinatorLogs(source.store, Transactions).update(cores))
    except InvalidError, NotFoundError:
        return None
    return _positions(states, commits, topic)


async def offsets_at_deletion(
    store: ObjectStore, topic: TopicState, before_ms: int, now_ms: int, clock: Clock, rng: Random, limits: LogLimits
) -> list[GroupOffset] | None:
    """Return the groups' last positions in a deleted topic, or None if the bucket has not retained them. ``before_ms``
    is a retained point in time just before the deletion. Raises CorruptError and RetryError.

    Coordinators delete the positions as soon as they learn of the deletion, so no point in time is certain to have the
    last commit but not its tombstone. The state at ``before_ms`` is therefore updated with later commits only.
    """
    now = Source(store, clock=clock, rng=rng, limits=limits)
    await now.refresh_metadata()
    if (groups := now.metadata.topic(GroupsTopic)) is None:
        return []
    if silent := await flush_leaders(now, groups.leaders, clock):
        raise RetryError(
            f"Leader {min(silent)} has not flushed the groups' last commits: try again once it is running ('raylog "
            "status')."
        )
    await now.settled([TopicPartition(groups.topic_id, number) for number in range(len(groups.partitions))])
    found: list[GroupOffset] = []
    read_to: dict[TopicPartition, int] = {}
    try:
        # The first state is missing if the cluster was only seconds old.
        for core in await _partitions_at(store, before_ms, clock, rng, limits):
            found += _positions(await CoordinatorLogs(store, LiveGroups).update([core]), Commits(()), topic)
            read_to[core.partition] = core.high_watermark
        after_ms = before_ms + _LAST_COMMITS_MS
        soon = await _partitions_at(store, after_ms, clock, rng, limits) if after_ms < now_ms else []
        for core in (*soon, *_partitions(now, GroupsTopic)):
            for record in await coordinator_records(store, core, read_to.get(core.partition, 0)):
                alone = LiveGroups()  # so that neither a tombstone nor a new topic of the same name hides a commit
                alone.replay(*record)
                found += _positions([alone], Commits(()), topic)
            read_to[core.partition] = core.high_watermark
    except NotFoundError:
        return None
    return list({(one.group_id, one.partition): one for one in found}.values())


async def _partitions_at(
    store: ObjectStore, at_ms: int, clock: Clock, rng: Random, limits: LogLimits
) -> list[Partition]:
    source = Source(Moment(store, at_ms), clock=clock, rng=rng, limits=limits)
    return _partitions(source, GroupsTopic) if await read_past(store, source) else []


async def _completed(source: Source, unflushed: Unflushed, name: str) -> list[Partition]:
    """Add an internal topic's unflushed records to the snapshot, and return its partitions."""
    if (topic := source.metadata.topic(name)) is not None:
        await unflushed.add(topic.leaders & Present().unsure(source.metadata))
    return _partitions(source, name)


def _partitions(source: Source, name: str) -> list[Partition]:
    topic = source.metadata.topic(name)
    cores = [] if topic is None else [core for _, core in source.partitions(topic)]
    if None in cores:
        raise NotFoundError(f"The handover of a partition of {name} has been deleted.")
    return [core for core in cores if core is not None]


def _positions(states: Sequence[LiveGroups], commits: Commits, topic: TopicState) -> list[GroupOffset]:
    def of(number: int, state: LiveGroups) -> Iterable[GroupOffset]:
        return group_positions(state, Place(GroupsTopic, number), commits, {topic.name: topic}.get)

    return [one for number, state in enumerate(states) for one in of(number, state)]
