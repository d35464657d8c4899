"""Stores what leader processes report about links: the replication progress of each linked partition, and the consumer
groups that a source cluster still coordinates.

The reports are kept only in memory, because leaders resend them every few seconds.
"""

from collections.abc import Iterable, Iterator, Sequence

from raylog.controller.metadata.entities import TopicState
from raylog.model.ids import LeaderId, TopicId, TopicPartition
from raylog.model.links import Copied, LinkedGroup


class Copies:
    def __init__(self) -> None:
        self._reports: dict[TopicId, dict[int, Copied]] = {}
        self._with_direct_producers: dict[TopicPartition, Copied] = {}
        self._ready_since: dict[TopicPartition, int] = {}
        """For each partition that is ready for promotion or failback, the metadata log slot that its leader had seen
        when it reported this."""

    def report(self, version: int, copied: Iterable[Copied]) -> None:
        """Store a leader's reports on the replication progress of its linked partitions.

        ``version`` is the metadata log slot of the leader's latest assignments. It shows whether the leader already
        knew of a pending promotion when it reported.
        """
        for each in copied:
            before = self.of(each.partition)
            if before is not None and before.outside_ms > each.outside_ms:
                # A leader that has just started has seen no direct producer yet.
                each = each._replace(outside_ms=before.outside_ms, outside_producers=before.outside_producers)
            self._reports.setdefault(each.partition.topic_id, {})[each.partition.partition] = each
            self._with_direct_producers.pop(each.partition, None)
            if each.outside_producers:
                self._with_direct_producers[each.partition] = each
            self._ready_since.pop(each.partition, None)
            if each.is_ready:
                self._ready_since[each.partition] = version

    def of(self, partition: TopicPartition) -> Copied | None:
        """Return the latest report on a linked partition's replication progress, or None if its leader has sent none
        since this controller started."""
        return self._reports.get(partition.topic_id, {}).get(partition.partition)

    def with_direct_producers(self) -> Iterable[Copied]:
        """Return the reports that name producers which write directly to the source cluster."""
        return self._with_direct_producers.values()

    def is_ready(self, partition: TopicPartition, held_at: int) -> bool:
        """Return whether the partition was reported in sync with its source cluster after its producers were paused for
        a promotion or failback.

        ``held_at`` is the metadata log slot that paused them. Earlier reports do not count, because records may have
        arrived since.
        """
        return self._ready_since.get(partition, -1) >= held_at

    def unready(self, topic: TopicState, held_at: int) -> Iterator[TopicPartition]:
        """Yield the partitions that a topic's promotion or failback is still waiting for.

        A partition is ready once its leader reports that both clusters are in sync. The leader must by then have seen
        the metadata log slot ``held_at``, which paused the topic's producers.
        """
        partitions = (TopicPartition(topic.topic_id, number) for number in range(len(topic.partitions)))
        return (partition for partition in partitions if not self.is_ready(partition, held_at))

    def forget(self, topic_ids: Iterable[TopicId]) -> None:
        """Discard the leaders' reports on the replication progress of these topics."""
        for topic_id in topic_ids:
            for each in self._reports.pop(topic_id, {}).values():
                self._ready_since.pop(each.partition, None)
                self._with_direct_producers.pop(each.partition, None)


class LinkedGroups:
    def __init__(self) -> None:
        self._reports: dict[LeaderId, tuple[LinkedGroup, ...]] = {}
        """Reports by leader, with the most recent last."""
        self._versions: dict[LeaderId, tuple[int, int]] = {}
        """For each leader, the metadata log slots as of which it last checked its groups and last replicated their
        offsets back to source clusters."""
        self._by_topic: dict[tuple[str, str], list[LinkedGroup]] | None = None
        """A cached index, by link and topic, of groups with members in the source cluster. Every topic is queried
        repeatedly. Each report resets the index to None."""

    def report(
        self, leader_id: LeaderId, groups: Sequence[LinkedGroup], version: int = -1, offsets_version: int = -1
    ) -> None:
        """Store a leader's report on consumer groups, replacing its previous one. The report covers groups that are
        hosted in a link's source cluster or have migrated from it.

        ``version`` is the metadata log slot that the leader had seen when it checked the groups. ``offsets_version`` is
        the one it had seen when it last copied their offsets back to the source.
        """
        self._by_topic = None
        self._versions[leader_id] = version, offsets_version
        self._reports.pop(leader_id, None)
        if groups:
            self._reports[leader_id] = tuple(groups)

    def have_reported(self, leaders: Iterable[LeaderId], version: int) -> bool:
        """Return whether all ``leaders`` have sent an up-to-date report on the consumer groups that links affect. A
        report is up to date if the leader had already seen slot number ``version`` of the metadata log."""
        return all(self._versions.get(leader_id, (-1, -1))[0] >= version for leader_id in leaders)

    def have_synced_offsets(self, leaders: Iterable[LeaderId], version: int) -> bool:
        """Return whether all ``leaders`` have copied their groups' offsets back to the source clusters. A copy counts
        only if the leader had already seen slot number ``version`` of the metadata log."""
        return all(self._versions.get(leader_id, (-1, -1))[1] >= version for leader_id in leaders)

    def of(self, link: str) -> list[LinkedGroup]:
        """Return the latest report on each consumer group that is hosted in the link's source cluster or has migrated
        from it, sorted by group id. If both an old and a new coordinator reported a group, the later report wins."""
        found = {group.group_id: group for groups in self._reports.values() for group in groups if group.link == link}
        return [found[group_id] for group_id in sorted(found)]

    def using(self, link: str, topic: str) -> list[LinkedGroup]:
        """Return the consumer groups that block a linked topic's promotion: they are known to use the topic, and have
        members that are connected directly to the source cluster."""
        if self._by_topic is None:
            self._by_topic = {}
            for each in {group.link for groups in self._reports.values() for group in groups}:
                for group in self.of(each):
                    for used in group.waits_for if group.outsiders and not group.has_unknown_topics else ():
                        self._by_topic.setdefault((each, used), []).append(group)
        return self._by_topic.get((link, topic), [])
