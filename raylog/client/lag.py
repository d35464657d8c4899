"""Measures group lag on any Kafka cluster, as a record count and as the age of the record at the committed offset.
Records that retention has deleted do not count, because they cannot be consumed.

The age comes from the record's timestamp, so this module fetches the first record at each committed offset. It sends
the Fetch requests itself: librdkafka's consumer can read only one offset of a partition at a time, and takes half a
second for each.
"""

import sys
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from raylog.client.cluster import Cluster, addresses_of
from raylog.client.connection import ask_all, fetch_request
from raylog.client.offsets import EARLIEST, LATEST, Partition, Position, list_offsets
from raylog.model.errors import CorruptError, RaylogError
from raylog.model.runtime.clock import SystemClock

_FETCHES_PER_BATCH: Final = 500

Place = tuple[Partition, int]
"""A partition and an offset in it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Lag:
    """A group's lag in a partition. A field is None if it is unknown, for example because the topic was deleted."""

    end: int | None = None
    records: int | None = None
    seconds: float | None = None
    """The age of the first record at or after the committed offset, or 0 if the group has caught up."""


def lags_of(cluster: Cluster, positions: Mapping[str, Mapping[Partition, Position]]) -> dict[str, dict[Partition, Lag]]:
    """Return each group's lag in each partition. ``positions`` has the committed offsets, by group and partition."""
    partitions = {partition for own in positions.values() for partition in own}
    leaders = _leaders(cluster, partitions)
    begins = list_offsets(cluster, leaders, EARLIEST, only_known=True)
    ends = list_offsets(cluster, begins, LATEST, only_known=True)

    def first(partition: Partition, offset: int) -> Place:
        """Return (partition, offset) at which a group would resume: its committed ``offset``, or the log start offset
        if that is higher."""
        return partition, max(offset, begins.get(partition, 0))

    places = {first(place, at.offset) for own in positions.values() for place, at in own.items()}
    behind = [(leaders[place[0]], place) for place in places if place[1] < ends.get(place[0], 0)]
    times_ms = _times_of_first(cluster, behind)
    now_ms = SystemClock().wall_ms()

    def lag(partition: Partition, position: Position) -> Lag:
        place, end = first(partition, position.offset), ends.get(partition)
        if end is None:
            return Lag()
        left = max(0, end - place[1])
        if not left:
            return Lag(end=end, records=0, seconds=0.0)
        time_ms = times_ms.get(place)
        seconds = None if time_ms is None else max(0.0, round((now_ms - time_ms) / 1000, 3))
        return Lag(end=end, records=min(position.lag, left) if position.lag >= 0 else left, seconds=seconds)

    return {
        group: {partition: lag(partition, position) for partition, position in own.items()}
        for group, own in positions.items()
    }


def _leaders(cluster: Cluster, wanted: set[Partition]) -> dict[Partition, str]:
    """Return the address of each partition's leader. Partitions without one are left out."""
    if not wanted:
        return {}
    metadata = cluster.metadata()
    brokers = addresses_of(metadata)
    return {
        (name, number): brokers[partition.leader]
        for name, topic in metadata.topics.items()
        for number, partition in topic.partitions.items()
        if (name, number) in wanted and partition.leader in brokers
    }


def total(lags: Collection[Lag]) -> Lag:
    """Combine the lag of several partitions: the sum of the known record counts, and the maximum known age."""
    records = [lag.records for lag in lags if lag.records is not None]
    seconds = [lag.seconds for lag in lags if lag.seconds is not None]
    return Lag(records=sum(records) if records else None, seconds=max(seconds, default=None))


def _times_of_first(cluster: Cluster, places: Iterable[tuple[str, Place]]) -> dict[Place, int]:
    """Fetch the first record at or after each (partition, offset), and return its timestamp in milliseconds.

    ``places`` pairs a broker's address with each (partition, offset) to fetch from it. Failed reads are omitted. If no
    record follows an offset, its timestamp is ``sys.maxsize``.
    """
    by_broker: dict[str, list[Place]] = {}
    for broker, place in places:
        by_broker.setdefault(broker, []).append(place)
    found: dict[Place, int] = {}
    for broker, own in by_broker.items():
        for first in range(0, len(own), _FETCHES_PER_BATCH):
            with suppress(RaylogError):
                found |= _fetched_times(cluster, broker, own[first : first + _FETCHES_PER_BATCH])
    return found


def _fetched_times(cluster: Cluster, broker: str, places: Iterable[Place]) -> dict[Place, int]:
    from raylog.partition.list_offsets import first_record_in

    found: dict[Place, int] = {}
    offsets = {place: place[1] for place in places}
    while offsets:
        # With a limit of one byte, a broker returns just the batch that contains the offset, whatever its size.
        requests = [fetch_request(topic, {number: offset}, 1, 1) for ((topic, number), _), offset in offsets.items()]
        responses = ask_all(cluster, broker, requests)
        left: dict[Place, int] = {}
        for (place, offset), response in zip(offsets.items(), responses, strict=True):
            (part,) = response.responses[0].partitions
            with suppress(CorruptError):
                record, end_offset = first_record_in(part.records or b"", offset)
                if record is not None:
                    found[place] = record.timestamp_ms
                elif end_offset > offset:
                    left[place] = end_offset  # skip a transaction marker
                elif not part.error_code:
                    found[place] = sys.maxsize  # there is no further record
        offsets = left
    return found
