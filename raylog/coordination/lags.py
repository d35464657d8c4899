"""Computes consumer lag from each group's positions and the partitions' offset ranges.

Lag is a difference of offsets, so a compacted topic may have fewer records left to read. Records deleted by retention
are not counted, because they cannot be read. Kafka's tools do count them, and so do Raylog's responses to those tools.
"""

import heapq
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import groupby
from typing import NamedTuple

from raylog.coordination.effects import Place
from raylog.coordination.offsets import GroupOffsets
from raylog.coordination.share.group import ShareGroup
from raylog.coordination.share.partition import record_count


class Position(NamedTuple):
    """How far a group has consumed a partition, as the input for computing its lag."""

    place: Place
    first: int
    """The first offset that the group has not finished."""
    finished: int
    """The offset to subtract from the log end to get the lag. It can exceed ``first`` in a share group, which finishes
    records out of order."""
    locked: int = 0
    dead: int = 0
    """For share groups only: ``locked`` counts acquired records, and ``dead`` those waiting to be dead-lettered."""


def positions(of: GroupOffsets | ShareGroup) -> Iterator[Position]:
    """Yield how far a group has consumed each partition, one topic after another. The argument is either a group's
    committed offsets or a share group. The group may change between two positions."""
    if isinstance(of, GroupOffsets):
        for topic, partitions in of.committed.copy().items():
            for partition, committed in partitions.copy().items():
                yield Position(Place(topic, partition), committed.offset, committed.offset)
        return
    for at, own in sorted(of.partitions.items(), key=lambda each: each[1].topic):
        locked, dead = record_count(own.locked()), record_count(own.dead())
        yield Position(Place(own.topic, at.partition), own.start, own.end - own.unfinished, locked, dead)


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicLag:
    """The lag of a group in a topic."""

    group: str
    topic: str
    records: int
    behind: tuple[tuple[Place, int], ...]
    """The partitions in which the group lags, each with its first unfinished offset that is still in the log."""
    locked: int = 0
    dead: int = 0


def topic_lags(group: str, found: Iterable[Position], readable: Mapping[Place, range]) -> Iterator[TopicLag]:
    """Yield the group's lag in each topic, summed over the topic's partitions.

    ``found`` holds the group's position in each partition, grouped by topic. ``readable`` holds the range of offsets
    that can be read from each partition. Partitions without a range are ignored, and a topic is omitted if none remain.
    """
    for topic, own in groupby(found, key=lambda at: at.place.topic):
        known = [(at, readable[at.place]) for at in own if at.place in readable]
        if known:
            left = [max(0, min(there.stop - at.finished, len(there))) for at, there in known]
            yield TopicLag(
                group=group,
                topic=topic,
                records=sum(left),
                behind=tuple(
                    (at.place, max(at.first, there.start))
                    for (at, there), count in zip(known, left, strict=True)
                    if count
                ),
                locked=sum(at.locked for at, _ in known),
                dead=sum(at.dead for at, _ in known),
            )


def largest(lags: Iterable[TopicLag], count: int) -> list[TopicLag]:
    """Return the ``count`` largest lags in descending order. Ties are ordered by group and topic name."""
    return heapq.nsmallest(count, lags, key=lambda lag: (-lag.records, lag.group, lag.topic))
