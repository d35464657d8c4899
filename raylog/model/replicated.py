"""Defines what a standby cluster replicates from its primary besides topics and records: group offsets, transaction
status, users, ACLs and settings. Also defines the report of a standby's promotion.

This replicated state has no effect until the promotion activates it. ``raylog.storage.standby_objects`` stores it.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import chain
from typing import NamedTuple

from raylog.model.ids import TopicId, TopicPartition
from raylog.model.standby import OpenTransaction


class Unfinished(NamedTuple):
    """A range of offsets that a share group has received, but not finished."""

    first: int
    last: int
    deliveries: int
    state: int
    """0 if the records are available, or negative if they await dead-lettering (``coordination.share.partition``)."""


class GroupOffset(NamedTuple):
    """A group's position in one partition."""

    group_id: str
    topic: str
    partition: TopicPartition
    offset: int
    """The committed offset, or the first offset that a share group has never received."""
    metadata: str
    unfinished: tuple[Unfinished, ...] | None = None
    """None unless the group is a share group."""

    def within(self, end_offset: int) -> GroupOffset:
        """Return the position in a copy of the partition that ends at ``end_offset``. The group may have consumed
        records that the copy lacks. New records will reuse those offsets, and must not be skipped."""
        if self.offset <= end_offset:
            return self
        kept = self.unfinished and tuple(
            each._replace(last=min(each.last, end_offset - 1)) for each in self.unfinished if each.first < end_offset
        )
        return self._replace(offset=end_offset, unfinished=kept)


class RestoredOffsets(NamedTuple):
    """Positions in a topic that is being restored, for the groups of one partition of ``__consumer_offsets``."""

    topic_id: TopicId
    coordinator: int
    offsets: tuple[GroupOffset, ...]


class Restored(NamedTuple):
    """The outcome of a topic restore."""

    groups: int | None
    """The number of groups whose positions were restored, or None if the bucket has not retained them."""


class TransactionalProducer(NamedTuple):
    producer_id: int
    transactional_id: str
    active_ms: int
    """When the coordinator last updated the producer's transaction, by the primary's clock."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Positions:
    """The primary's end offsets, committed group offsets and transaction status, as a standby cluster has read them
    from the primary's bucket."""

    ends: Mapping[TopicPartition, int] = field(default_factory=dict)
    """End offsets. A partition that is moving between leaders may be missing."""
    offsets: tuple[GroupOffset, ...] = ()
    """The groups' positions. They may exceed ``ends``, because each leader flushes at its own pace."""
    group_log_ends: tuple[int, ...] = ()
    """The end offsets of ``__consumer_offsets``, used to tell which of two ``Positions`` is older."""
    committed: frozenset[OpenTransaction] = frozenset()
    """Transactions that are committed but lack their marker."""
    producers: tuple[TransactionalProducer, ...] = ()

    def is_older_than(self, other: Positions) -> bool:
        """Return whether any partition ends earlier here than in ``other``."""
        group_logs = zip(self.group_log_ends, other.group_log_ends, strict=False)
        topics = ((end, other.ends.get(partition, 0)) for partition, end in self.ends.items())
        return any(own < theirs for own, theirs in chain(group_logs, topics))


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicatedState:
    slot: int = 0
    """The slot of the primary's metadata log as of which ``settings`` last changed."""
    settings: str = ""
    """Users, ACLs, quotas, and group and broker settings, as encoded metadata records. Empty: not replicated yet."""
    settings_ms: int | None = None
    """When the primary's metadata log was last read. An idle standby does not store this time, so after a restart it is
    a lower bound."""
    positions: Positions = field(default_factory=Positions)
    positions_ms: int | None = None
    """When ``positions`` was last read (a lower bound after a restart), or None if never."""
    final_ends: Mapping[TopicPartition, int] | None = None
    """The standby's end offsets after the promotion stopped replication. None before that."""


class EndedTransaction(NamedTuple):
    """An open transaction that was committed or aborted in one partition when the standby cluster was promoted."""

    partition: TopicPartition
    first_offset: int
    producer_id: int
    is_commit: bool


class CutTransaction(NamedTuple):
    """An open transaction that a standby's promotion committed or aborted in one partition, as listed in the promotion
    report. Unlike ``EndedTransaction``, it has the topic name and the transactional id."""

    transactional_id: str
    """Empty if unknown."""
    producer_id: int
    topic: str
    partition: int
    first_offset: int
    is_commit: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class PromotionReport:
    is_forced: bool
    detached_ms: int
    settings_ms: int | None
    """When the primary's metadata log was last read, as in ``ReplicatedState``."""
    positions_ms: int | None
    offsets_behind: dict[str, int]
    """For each incomplete topic, the number of offsets known to exist in the primary that were not replicated."""
    unknown_partitions: int
    """The number of partitions whose end offset in the primary was never observed."""
    missing_topics: tuple[str, ...]
    """Topics of the primary that could not be created in the standby."""
    groups: int
    """The number of groups with replicated offsets."""
    offsets_lowered: int
    """The number of replicated group offsets that were beyond the standby's end offset."""
    has_all_coordinators: bool
    """False only in the stored reports of releases before 0.7.0: some coordinators did not confirm the offsets."""
    cut: tuple[CutTransaction, ...]
    recent_producers: tuple[TransactionalProducer, ...]
    """Producers that were active shortly before the last transaction that was seen, latest first."""
