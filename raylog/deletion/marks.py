"""Reads a leader's log to find the objects that it still needs."""

import asyncio
from collections.abc import Mapping, Set
from dataclasses import dataclass, field

from raylog.bucket.source import Source
from raylog.deletion.rules import LogMark
from raylog.leader_log.followed_log import Append, FollowedLog
from raylog.leader_log.references import referenced_objects
from raylog.leader_log.releases import Release
from raylog.model.errors import CorruptError
from raylog.model.features import BRANCHES_SINCE
from raylog.model.ids import LeaderId, TopicId, TopicPartition
from raylog.model.limits.storage import LogLimits
from raylog.model.runtime.clock import Clock, Random
from raylog.storage.key_set import KeySet
from raylog.storage.keys import segment_key
from raylog.storage.stores.object_store import ObjectStore


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderMark:
    """The objects and partitions that one leader's log refers to, for garbage collection and bucket checks."""

    mark: LogMark
    partitions: Mapping[TopicPartition, int]
    """The partitions that the log holds, without those of deleted topics, each with its adoption's ``epoch_base``."""
    releases: Mapping[TopicPartition, Release] = field(default_factory=dict)
    """The releases that the controller may not have recorded."""
    last_append: Append | None
    """The last appended slot, or None if there is none above the newest checkpoint."""
    next_slot: int
    """The first free slot number. Objects with higher numbers are not part of the log."""


class DeletedTopics:
    """Identifies deleted topics for the garbage collector, using the metadata log. A leader's own log is not enough: if
    the leader never runs again, it never records the deletion.

    A topic is created before any leader adopts it, and its id is never reused. So a topic is deleted if a leader's log
    holds it and the metadata log, read *afterwards*, does not.
    """

    def __init__(self, source: Source) -> None:
        self._source = source
        self._reading = asyncio.Lock()

    async def among(self, topics: Set[TopicId]) -> Set[TopicId] | None:
        """Return the subset of ``topics`` that has been deleted. The ids must come from a leader's log that has just
        been read. Raises RetryError if the bucket is unavailable.

        Return None if the metadata log is missing or damaged. Also return None if it has the version of a release
        that still needs the objects of deleted topics. The caller must then treat no topic as deleted.
        """
        source = self._source
        async with self._reading:
            try:
                if not source.metadata.cluster_id or topics - source.metadata.topics.keys():
                    await source.metadata_log.catch_up()
            except CorruptError:
                return None
            if not source.metadata.cluster_id or source.metadata_version < BRANCHES_SINCE:
                return None
            return topics - source.metadata.topics.keys()


async def mark_leader_log(
    store: ObjectStore,
    leader_id: LeaderId,
    *,
    clock: Clock,
    rng: Random,
    limits: LogLimits,
    deleted: DeletedTopics | None = None,
) -> LeaderMark:
    """Replay a leader's log from its newest checkpoint to find the objects that it still needs. If ``deleted`` is
    given, the partitions of deleted topics are ignored. Raises CorruptError if the log is damaged, NotFoundError if an
    index page is missing, and RetryError if the bucket is unavailable."""
    log = FollowedLog(store, leader_id, clock=clock, rng=rng, limits=limits)
    await log.catch_up()
    state = log.state
    gone = None if deleted is None else await deleted.among({partition.topic_id for partition in state.partitions})
    live = {partition: led for partition, led in state.partitions.items() if partition.topic_id not in (gone or ())}
    objects = await referenced_objects(store, [led.core for led in live.values()])
    return LeaderMark(
        mark=LogMark(
            checkpoint_slot=log.checkpoint_slot,
            references=KeySet.union([objects, KeySet.of((*log.handovers, *log.released_handovers))]),
            announced=frozenset(map(segment_key, state.announced)),
            is_vacant=gone is not None and not live,
        ),
        partitions={partition: led.epoch_base for partition, led in live.items()},
        releases=state.releases.unconfirmed,
        last_append=log.last_append,
        next_slot=log.next_slot,
    )
