"""How many records groups have still to read, from where they are and which offsets the partitions have.

A lag is a difference of offsets. In a cleaned log there may be fewer records. What retention has deleted does not count, as
nobody can read it. Kafka's tools count it, and so do the answers to them.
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
    """Where a group is in a partition."""

    place: Place
    first: int
    """The first offset that the group has not finished."""
    finished: int
    """The end of the log minus this is not finished. A share group has finished some offsets behind the first one, too."""
    locked: int = 0
    dead: int = 0
    """Only a share group has records that members hold, or that wait for their copy in a dead-letter queue."""


def positions(of: GroupOffsets | ShareGroup) -> Iterator[Position]:
    """Return a group's positions, topic by topic."""
    if isinstance(of, GroupOffsets):
        for topic, partition, committed in of.items():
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
    """The partitions in which the group is not at the end, with the first offset that is there and that it has not finished."""
    locked: int = 0
    dead: int = 0


def topic_lags(group: str, found: Iterable[Position], readable: Mapping[Place, range]) -> Iterator[TopicLag]:
    """Return the group's lag in each topic. ``readable`` has the offsets that are there. Partitions where they are unknown do not
    count. A topic that has no others is left out."""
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
    """Return the ``count`` largest lags, the largest first. Of equal ones, the order is that of names."""
    return heapq.nsmallest(count, lags, key=lambda lag: (-lag.records, lag.group, lag.topic))
