"""Queries the offsets and sizes of partitions in bulk."""

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from raylog.client.cluster import Cluster, no_topic, raise_first
from raylog.client.connection import ask
from raylog.client.times import time_resembling
from raylog.model.errors import InvalidError, RaylogError, RetryError

if TYPE_CHECKING:
    from concurrent.futures import Future

    from confluent_kafka.admin import ClusterMetadata

_DESCRIBE_LOG_DIRS: Final = 35
_LOG_DIRS_VERSION: Final = 1

EARLIEST: Final = -2
LATEST: Final = -1
"""The special ListOffsets timestamps for the start and the end of a partition."""

Partition = tuple[str, int]
"""A topic's name and a partition's number."""


class Position(NamedTuple):
    """A group's committed offset in a partition, or a share group's start offset and lag."""

    offset: int
    """The committed offset, or a share group's start offset."""
    lag: int = -1
    """The number of records that a share group has not finished processing, or -1 if the coordinator omits it."""


def led_partitions(metadata: ClusterMetadata) -> list[Partition]:
    """Return the partitions that have a leader."""
    return [
        (name, number)
        for name, topic in metadata.topics.items()
        for number, partition in topic.partitions.items()
        if partition.leader >= 0
    ]


def partitions_of(cluster: Cluster, texts: Iterable[str]) -> list[Partition]:
    """Expand ``TOPIC`` and ``TOPIC:PARTITION`` arguments into partitions, in order and without duplicates. Raises
    InvalidError."""
    topics = cluster.metadata().topics
    found: dict[Partition, None] = {}
    for text in texts:
        name, separator, number = text.partition(":")
        if name not in topics:
            raise no_topic(name)
        numbers = sorted(topics[name].partitions)
        if separator and not (number.isdecimal() and int(number) in numbers):
            raise InvalidError(f"The topic '{name}' has no partition '{number}': it has 0 to {len(numbers) - 1}.")
        found |= dict.fromkeys((name, one) for one in ([int(number)] if separator else numbers))
    return list(found)


def list_offsets(
    cluster: Cluster,
    partitions: Iterable[Partition],
    at_ms: int,
    *,
    only_known: bool = False,
    read_committed: bool = False,
) -> dict[Partition, int]:
    """Return each partition's first offset at or after ``at_ms``, or -1 if all records are older. ``at_ms`` may also be
    EARLIEST or LATEST.

    With ``only_known``, unavailable partitions are omitted instead of raising an error. With ``read_committed``, a
    partition ends at its last stable offset.
    """
    from confluent_kafka import OFFSET_INVALID, IsolationLevel, TopicPartition
    from confluent_kafka.admin import OffsetSpec

    asked = [TopicPartition(topic, number) for topic, number in partitions]
    spec = OffsetSpec.for_timestamp(at_ms)
    level = IsolationLevel.READ_COMMITTED if read_committed else IsolationLevel.READ_UNCOMMITTED

    def request(left: list[TopicPartition]) -> dict[TopicPartition, Future[Any]]:
        return cluster.admin.list_offsets(
            dict.fromkeys(left, spec), request_timeout=cluster.timeout_s, isolation_level=level
        )

    responses = cluster.request_each(
        request, asked, lambda place: f"Partition {place.topic}-{place.partition}", needs_leaders=True
    )
    for at, own in responses.items():
        # If the request to one of several brokers fails, librdkafka reports no error for that broker's partitions.
        if not isinstance(own, RaylogError) and own.offset == OFFSET_INVALID:
            responses[at] = RetryError(
                f"The leader of partition {at.topic}-{at.partition} did not respond: run 'raylog doctor'."
            )
    if not only_known:
        raise_first(responses.values())
    return {(at.topic, at.partition): own.offset for at, own in responses.items() if not isinstance(own, RaylogError)}


def begin_and_end(
    cluster: Cluster, partitions: Iterable[Partition], *, only_known: bool = False, read_committed: bool = False
) -> dict[Partition, tuple[int, int]]:
    """Return each partition's log start offset and end offset. The options are as in ``list_offsets``."""
    places = list(partitions)
    begins = list_offsets(cluster, places, EARLIEST, only_known=only_known, read_committed=read_committed)
    ends = list_offsets(cluster, begins, LATEST, only_known=only_known, read_committed=read_committed)
    return {place: (begins[place], ends[place]) for place in places if place in ends}


def check_offset(offset: int, bounds: Mapping[Partition, tuple[int, int]], *, time_option: str = "") -> None:
    """Raise InvalidError if an offset that the user has typed is beyond the end of every partition in ``bounds``.

    Such a number is often a time. ``time_option`` is the option that takes times, if they have their own.
    """
    if offset <= (highest := max(end for _, end in bounds.values())):
        return
    remedy = "For the end, specify 'latest'."
    if time := time_resembling(offset):
        remedy = f"If you meant a time, specify {f'{time_option} {time}'.lstrip()}. {remedy}"
    raise InvalidError(
        f"The offset {offset} is beyond the end of every selected partition: the highest end offset is {highest}. "
        f"{remedy}"
    )


def stored_sizes(cluster: Cluster, metadata: ClusterMetadata) -> dict[Partition, int]:
    """Return each partition's size in bytes, by sending DescribeLogDirs to every broker."""
    sizes: dict[Partition, int] = {}
    for broker in cluster.each_broker(metadata):
        for result in ask(broker, _DESCRIBE_LOG_DIRS, _LOG_DIRS_VERSION, topics=None).results:
            for topic in result.topics:
                for part in topic.partitions:
                    place = (str(topic.name), int(part.partition_index))
                    sizes[place] = max(sizes.get(place, 0), int(part.partition_size))
    return sizes


def bucket_url(cluster: Cluster) -> str | None:
    """Return the URL of the cluster's bucket, or None if the cluster is not Raylog or the user is not authorised.
    Raises RetryError."""
    folders = [str(result.log_dir) for result in ask(cluster, _DESCRIBE_LOG_DIRS, 4, topics=()).results]
    return min((folder for folder in folders if "://" in folder), default=None)
