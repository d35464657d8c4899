"""One group's committed offsets, and its *staged* offsets: commits that are pending in open transactions (KIP-98,
KIP-447).

Offsets are keyed by topic name and partition. Each also stores the topic id, so that a recreated topic does not inherit
the offsets of its deleted predecessor.

If a transactional commit overlaps another commit for the same partition, the one requested later wins, no matter when
the transaction ends. Commit timestamps decide the order, and overlapping commits always get distinct timestamps,
whatever the clock says. The order of the log records cannot decide it, because the coordinator reorders records when it
rewrites its log to shorten it.
"""

from collections import Counter
from collections.abc import Container, Iterator
from dataclasses import dataclass, field
from typing import Final

from raylog.coordination.records import CommittedOffset
from raylog.model.ids import ProducerId, TopicId

TopicName = str
Partitions = dict[int, CommittedOffset]
Staged = tuple[int, CommittedOffset]
"""An offset commit that is pending in an open transaction, as (producer epoch, offset)."""
KnownTopic = tuple[TopicName, TopicId | None]
"""The name and id of the topic that an offset refers to. Offsets from old clients may lack the id."""
_NONE_STAGED: Final = (-1, None)


@dataclass(slots=True, eq=False)
class GroupOffsets:
    committed: dict[TopicName, Partitions] = field(default_factory=dict)
    pending: dict[ProducerId, dict[tuple[TopicName, int], Staged]] = field(default_factory=dict)
    """Offsets staged by open transactions. They can be neither fetched nor expired until the transaction ends."""
    topics: Counter[KnownTopic] = field(default_factory=Counter)
    """The number of offsets per topic, across all groups that share this counter."""
    committed_count: int = 0

    def __bool__(self) -> bool:
        return bool(self.committed or self.pending)

    def put(self, topic: str, partition: int, offset: CommittedOffset) -> None:
        partitions = self.committed.setdefault(topic, {})
        old = partitions.get(partition)
        if old is None or old.topic_id is not offset.topic_id:
            self._count(topic, old, offset)
            self.committed_count += old is None
        partitions[partition] = offset

    def forget(self, topic: str, partition: int) -> bool:
        """Delete a partition's committed offset and those pending in transactions. Return whether there were any."""
        partitions = self.committed.get(topic, {})
        found = partitions.pop(partition, None)
        self._count(topic, found, None)
        if found is not None and not partitions:
            del self.committed[topic]
        had_any = found is not None
        self.committed_count -= had_any
        for producer_id in [*self.pending]:
            had_any |= self.unstage(producer_id, topic, partition)
        return had_any

    def get(self, topic: str, partition: int, topic_id: TopicId | None = None) -> CommittedOffset | None:
        """Return the committed offset, or None if there is none or it belongs to an earlier topic with the same
        name."""
        found = self.committed.get(topic, {}).get(partition)
        if found is None or (topic_id is not None and found.topic_id is not None and found.topic_id != topic_id):
            return None
        return found

    def items(self) -> Iterator[tuple[str, int, CommittedOffset]]:
        for topic, partitions in self.committed.items():
            for partition, offset in partitions.items():
                yield topic, partition, offset

    def places(self, topics: Container[str] | None = None) -> list[tuple[TopicName, int]]:
        """Return (topic, partition number) for each partition with an offset that is committed or pending in a
        transaction. If ``topics`` is given, include only those topics."""
        committed = [
            (topic, partition)
            for topic, partitions in self.committed.items()
            if topics is None or topic in topics
            for partition in partitions
        ]
        staged = [place for own in self.pending.values() for place in own if topics is None or place[0] in topics]
        return [*dict.fromkeys(committed + staged)]

    def topic_ids(self, topic: str, partition: int) -> set[TopicId | None]:
        """Return the topic ids stored with a partition's committed offset and its pending transactional offsets. The
        ids can differ if the topic was deleted and recreated."""
        return {offset.topic_id for offset in self._all_of(topic, partition)}

    def stage(
        self, producer_id: ProducerId, producer_epoch: int, topic: str, partition: int, offset: CommittedOffset
    ) -> None:
        """Store an offset sent with TxnOffsetCommit. It stays pending until the producer's transaction ends."""
        staged = self.pending.setdefault(producer_id, {})
        _, found = staged.get((topic, partition), _NONE_STAGED)
        self._count(topic, found, offset)
        staged[topic, partition] = producer_epoch, offset

    def staged(self, producer_id: ProducerId, topic: str, partition: int) -> Staged | None:
        return self.pending.get(producer_id, {}).get((topic, partition))

    def unstage(self, producer_id: ProducerId, topic: str, partition: int) -> bool:
        """Remove the offset commit for a partition that is pending in a producer's transaction. Return whether there
        was one."""
        staged = self.pending.get(producer_id, {})
        _, found = staged.pop((topic, partition), _NONE_STAGED)
        self._count(topic, found, None)
        if found is not None and not staged:
            del self.pending[producer_id]
        return found is not None

    def is_unstable(self, topic: str, partition: int) -> bool:
        return bool(self.pending) and any((topic, partition) in staged for staged in self.pending.values())

    def commit_time_ms(self, topic: str, partition: int, now_ms: int, *, is_staged: bool) -> int:
        """Return the timestamp to store with a new offset commit, which is normally ``now_ms``.

        When a transactional commit competes with another commit for the same partition, the later timestamp wins. So if
        a transaction is involved, the result is raised above the timestamps of the partition's existing offsets.
        """
        if not is_staged and not self.pending:
            return now_ms
        return max([now_ms, *(rival.commit_timestamp_ms + 1 for rival in self._all_of(topic, partition))])

    def is_outdated(self, topic: str, partition: int, staged: CommittedOffset) -> bool:
        """Return whether a transaction's pending offset has been superseded by a commit that was requested later."""
        committed = self.get(topic, partition)
        return committed is not None and committed.commit_timestamp_ms > staged.commit_timestamp_ms

    def _all_of(self, topic: str, partition: int) -> list[CommittedOffset]:
        staged = [own[topic, partition][1] for own in self.pending.values() if (topic, partition) in own]
        committed = self.get(topic, partition)
        return staged if committed is None else [committed, *staged]

    def _count(self, topic: str, old: CommittedOffset | None, new: CommittedOffset | None) -> None:
        """Update the number of stored offsets per topic (``self.topics``) when the offset ``new`` replaces ``old``.
        ``old`` is None if an offset is added, and ``new`` is None if one is deleted."""
        if old is not None and new is not None and old.topic_id == new.topic_id:
            return
        if new is not None:
            self.topics[topic, new.topic_id] += 1
        if old is not None:
            self.topics[topic, old.topic_id] -= 1
            if not self.topics[topic, old.topic_id]:
                del self.topics[topic, old.topic_id]

    def recounted(self) -> Counter[KnownTopic]:
        """Count the group's committed and pending offsets per (topic name, topic id) from scratch. Invariant checks
        compare the result with the running counts."""
        staged = [(topic, one.topic_id) for own in self.pending.values() for (topic, _), (_, one) in own.items()]
        return Counter([(topic, one.topic_id) for topic, _, one in self.items()] + staged)

    def validate(self) -> None:
        assert all(self.committed.values()), "a topic without partitions is kept"
        assert self.committed_count == sum(map(len, self.committed.values())), "the offsets are miscounted"
        assert all(self.pending.values()), "a producer without offsets is kept"
