"""Gives groups the positions that they had in another copy of a topic: in a standby cluster's primary, or before the
topic was restored. A position that a group already has in the new copy is never replaced."""

from collections.abc import Iterator
from dataclasses import dataclass

from kio.schema.errors import ErrorCode

from raylog.coordination import commits
from raylog.coordination.effects import EffectCollector
from raylog.coordination.group import Group
from raylog.coordination.offsets import GroupOffsets
from raylog.coordination.records import CommittedOffset, Part
from raylog.coordination.share import delivery
from raylog.coordination.share.group import ShareGroup
from raylog.coordination.share.partition import FREE, SharePartition, Span
from raylog.model.replicated import GroupOffset, Unfinished


@dataclass(frozen=True, slots=True)
class InheritOffsets:
    """An internal request to store one group's positions, which creates the group if necessary. It is safe to repeat.

    The reply is NONE, or COORDINATOR_LOAD_IN_PROGRESS if the request must be repeated. Share groups and other groups
    ignore each other's positions.
    """

    offsets: tuple[GroupOffset, ...]

    @property
    def is_for_share_group(self) -> bool:
        return self.offsets[0].unfinished is not None


def inherit(collector: EffectCollector, group: Group, own: GroupOffsets, request: InheritOffsets) -> ErrorCode:
    if collector.cluster is None:  # without the group's configs, records that await dead-lettering would be discarded
        return ErrorCode.coordinator_load_in_progress
    for one in request.offsets:
        topic_id, number = one.partition
        if isinstance(group, ShareGroup):
            if one.unfinished is not None and one.partition not in group.partitions:
                group.put(one.partition, share_partition(one))
                collector.write(group, Part.PARTITION, of=one.partition)
        elif one.unfinished is None and own.get(one.topic, number, topic_id) is None:
            value = CommittedOffset(
                offset=one.offset, metadata=one.metadata, commit_timestamp_ms=collector.now_ms, topic_id=topic_id
            )
            commits.put(collector, own, one.topic, number, value)
    if isinstance(group, ShareGroup):
        delivery.resume_dead_letter_copies(collector, group)
    return ErrorCode.none


def share_partition(position: GroupOffset) -> SharePartition:
    """Return the delivery state with which a share group continues from ``position``."""
    spans = [Span(*each) for each in position.unfinished or ()]
    return SharePartition(topic=position.topic, end=position.offset, spans=spans)


def share_positions(group: ShareGroup) -> Iterator[GroupOffset]:
    """Yield a share group's position in each partition. Locked records become available, because their holders cannot
    acknowledge them in a copy. As in Kafka, such an interrupted delivery does not count."""
    for place, partition in group.partitions.items():
        locked = set(partition.locked())
        unfinished = [
            Unfinished(span.first, span.last, max(0, span.deliveries - (span in locked)), min(span.state, FREE))
            for span in partition.spans
        ]
        yield GroupOffset(group.group_id, partition.topic, place, partition.end, "", tuple(unfinished))
