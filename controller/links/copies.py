"""What leaders have reported of linked partitions, and of groups that live in the sources of links. It is kept in memory alone:
leaders report again every few seconds.
"""

from collections.abc import Iterable, Iterator, Sequence

from raylog.controller.metadata.entities import TopicState
from raylog.model.ids import LeaderId, TopicId, TopicPartition
from raylog.model.links import Copied, LinkedGroup


class Copies:
    def __init__(self) -> None:
        self._reports: dict[TopicPartition, Copied] = {}
        self._ready_since: dict[TopicPartition, int] = {}
        """The version of the assignments by which a partition is ready."""

    def report(self, version: int, copied: Iterable[Copied]) -> None:
        """``version`` is that of the assignments that the leader has followed."""
        for each in copied:
            before = self._reports.get(each.partition)
            if before is not None and before.outside_ms > each.outside_ms:
                # A leader that has just started has seen no direct producer yet.
                each = each._replace(outside_ms=before.outside_ms, outside_producers=before.outside_producers)
            self._reports[each.partition] = each
            self._ready_since.pop(each.partition, None)
            if each.is_ready:
                self._ready_since[each.partition] = version

    def of(self, partition: TopicPartition) -> Copied | None:
        """The latest report of the partition. None: no leader has reported it since this controller began."""
        return self._reports.get(partition)

    def is_ready(self, partition: TopicPartition, held_at: int) -> bool:
        """Whether the partition's leader has said that it may be promoted, after it had heard of the hold that was recorded in
        the slot ``held_at``. What it said in an earlier hold does not count: the source may have got more since."""
        return self._ready_since.get(partition, -1) >= held_at

    def unready(self, topic: TopicState, held_at: int) -> Iterator[TopicPartition]:
        """The topic's partitions of which that is not so."""
        partitions = (TopicPartition(topic.topic_id, number) for number in range(len(topic.partitions)))
        return (partition for partition in partitions if not self.is_ready(partition, held_at))

    def forget(self, topic_ids: Iterable[TopicId]) -> None:
        """These topics are not linked any more."""
        gone = set(topic_ids)
        for partition in [partition for partition in self._reports if partition.topic_id in gone]:
            del self._reports[partition]
            self._ready_since.pop(partition, None)


class LinkedGroups:
    def __init__(self) -> None:
        self._reports: dict[LeaderId, tuple[LinkedGroup, ...]] = {}
        """By leader. The latest report comes last."""
        self._versions: dict[LeaderId, tuple[int, int]] = {}
        """What leaders knew of the cluster when they looked at their groups, and when they told sources of their offsets."""
        self._by_topic: dict[tuple[str, str], list[LinkedGroup]] | None = None
        """Groups with members in the source, by link and topic: all topics are asked about again and again. None: a report has
        come since."""

    def report(
        self, leader_id: LeaderId, groups: Sequence[LinkedGroup], version: int = -1, offsets_version: int = -1
    ) -> None:
        """These are all such groups that the leader coordinates: see ``ControllerClient.report_linked_groups``."""
        self._by_topic = None
        self._versions[leader_id] = version, offsets_version
        self._reports.pop(leader_id, None)
        if groups:
            self._reports[leader_id] = tuple(groups)

    def have_reported(self, leaders: Iterable[LeaderId], version: int) -> bool:
        """Whether these leaders have looked at their groups since they know of this version of the metadata."""
        return all(self._versions.get(leader_id, (-1, -1))[0] >= version for leader_id in leaders)

    def have_told_offsets(self, leaders: Iterable[LeaderId], version: int) -> bool:
        """Whether they have told the sources that follow of all offsets since then."""
        return all(self._versions.get(leader_id, (-1, -1))[1] >= version for leader_id in leaders)

    def of(self, link: str) -> list[LinkedGroup]:
        """The groups of a link, by name. A group that has another coordinator by now may have been reported by both: the later
        report counts."""
        found = {group.group_id: group for groups in self._reports.values() for group in groups if group.link == link}
        return [found[group_id] for group_id in sorted(found)]

    def using(self, link: str, topic: str) -> list[LinkedGroup]:
        """The groups with members in the source that are known to use a linked topic."""
        if self._by_topic is None:
            self._by_topic = {}
            for each in {group.link for groups in self._reports.values() for group in groups}:
                for group in self.of(each):
                    for used in group.waits_for if group.outsiders and not group.has_unknown_topics else ():
                        self._by_topic.setdefault((each, used), []).append(group)
        return self._by_topic.get((link, topic), [])
