"""Plans a dataset read.

Planning resolves the bounds to fixed offsets, and then splits each partition's range into records that are in the
bucket and unflushed records, which only the leader processes can serve.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, time
from functools import partial

from confluent_kafka import OFFSET_BEGINNING, OFFSET_INVALID, TopicCollection
from confluent_kafka.admin import AclOperation, TopicDescription

from raylog.actors.nice_task import run_nicely
from raylog.actors.startup.deployment import bucket_of
from raylog.bucket.log_range import LogRange, log_range
from raylog.bucket.source import Source
from raylog.client.cluster import Cluster, no_topic
from raylog.client.offsets import EARLIEST, LATEST, Partition, bucket_url, list_offsets
from raylog.client.times import EXAMPLES, parse_time_ms, unix_ms
from raylog.client.topic_identity import TopicIdentity
from raylog.data.record_times import PLAUSIBLE_MS
from raylog.model.errors import InvalidError
from raylog.model.ids import TopicPartition
from raylog.model.limits import Limits
from raylog.model.runtime.clock import SystemClock, system_random
from raylog.storage.stores.store_url import opened

Offsets = Mapping[str, Mapping[int, int]]
"""Offsets by topic name and partition number."""
Bound = str | int | date | Offsets
"""The start or end of a read: ``earliest``, ``latest``, a time, one offset for all partitions, or an offset for each. A
negative offset for all partitions counts back from their ends. A time is a date, a datetime or a string that
``parse_time_ms`` accepts, and is in UTC unless it has a time zone."""
_FROM_BEGINNING = (OFFSET_BEGINNING, OFFSET_INVALID)
"""librdkafka's special offsets for a partition's beginning, and for a partition without a committed offset."""
_PLAUSIBLE_S = (1_262_304_000, 2_145_916_800)
"""The years 2010 to 2037 in Unix seconds. This excludes 10**9 and 2**31 - 1, which programs use for "no limit"."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadOffsets:
    """The offset range of a read. ``end`` is exclusive, so pass it as the next read's ``start`` to continue."""

    start: dict[str, dict[int, int]]
    end: dict[str, dict[int, int]]


@dataclass(frozen=True, slots=True, kw_only=True)
class ResolvedOffsets(ReadOffsets):
    topics: Mapping[str, TopicIdentity]
    """The topics to which the offsets refer, so that the read notices if one is deleted and created again."""


def resolve(
    cluster: Cluster, topics: Sequence[str], start: Bound, end: Bound, *, read_committed: bool
) -> ResolvedOffsets:
    """Resolve ``start`` and ``end`` to offsets, clamped to the available range of each partition.

    Raises InvalidError for an invalid bound, an unknown topic or missing read permission. May raise RetryError.
    """
    described = _readable_topics(cluster, topics)
    identities = {topic.name: TopicIdentity.of(topic) for topic in described}
    partitions = [(topic.name, partition.id) for topic in described for partition in topic.partitions]
    listed = partial(list_offsets, cluster, partitions, read_committed=read_committed)
    # List the end offsets first: records produced after this point belong to the next read.
    newest, oldest = listed(LATEST), listed(EARLIEST)
    starts = _offsets(start, "start", oldest, newest, listed)
    ends = _offsets(end, "end", oldest, newest, listed)
    found = ResolvedOffsets(
        start={topic: {} for topic in topics}, end={topic: {} for topic in topics}, topics=identities
    )
    for place in partitions:
        topic, number = place
        first = min(max(starts.get(place, oldest[place]), oldest[place]), newest[place])
        found.start[topic][number] = first
        found.end[topic][number] = max(first, min(ends.get(place, newest[place]), newest[place]))
    return found


def _offsets(
    bound: Bound,
    name: str,
    oldest: Mapping[Partition, int],
    newest: Mapping[Partition, int],
    listed: Callable[[int], dict[Partition, int]],
) -> Mapping[Partition, int]:
    """Convert the ``start`` or ``end`` argument of a read, such as "earliest" or a time, to an offset per partition.

    If the argument is a mapping of explicit offsets, the result has only the partitions that it lists.
    """
    if bound == "earliest":
        return oldest
    if bound == "latest":
        return newest
    if isinstance(bound, int):
        if name == "start" and bound in _FROM_BEGINNING:
            raise InvalidError(
                f"start={bound} could be Kafka's special offset, or count back from the end: pass start='earliest' "
                "for the beginning, or give each partition's offset in a mapping."
            )
        if all(bound > end for end in newest.values()):
            _refuse_unix_time(bound, name)
        return {place: bound if bound >= 0 else end + bound for place, end in newest.items()}
    if isinstance(bound, Mapping):
        return _explicit_offsets(bound, name, newest)
    found = listed(_time_ms(bound, name))
    return {place: newest[place] if offset < 0 else offset for place, offset in found.items()}


def _refuse_unix_time(offset: int, name: str) -> None:
    for unit, unit_ms, (first, last) in ("milliseconds", 1, PLAUSIBLE_MS), ("seconds", 1000, _PLAUSIBLE_S):
        if first <= offset <= last:
            meant = datetime.fromtimestamp(offset * unit_ms / 1000, UTC).isoformat(timespec="milliseconds")
            raise InvalidError(
                f"{name}={offset} is an offset beyond the end: if you meant Unix {unit}, pass {name}='{meant}'."
            )


def _explicit_offsets(bound: Offsets, name: str, partitions: Mapping[Partition, int]) -> dict[Partition, int]:
    if not all(isinstance(offsets, Mapping) for offsets in bound.values()):
        raise InvalidError(
            f"The offsets in {name} must be keyed by topic and partition: write them as {{'orders': {{0: 100}}}}."
        )
    # Offsets from a data frame are NumPy numbers, which compiled modules reject.
    found = {(topic, number): int(offset) for topic, offsets in bound.items() for number, offset in offsets.items()}
    for topic, number in found.keys() - partitions:
        raise InvalidError(f"{name} names partition {number!r} of topic {topic!r}, which is not part of this read.")
    for place, offset in found.items():
        if offset > partitions[place]:
            _refuse_unix_time(offset, name)
    # Kafka clients report "no offset" as -1 or -1001. Counting back from the end would silently skip records.
    if unclear := [offset for offset in found.values() if offset < 0 and offset not in _FROM_BEGINNING]:
        raise InvalidError(
            f"The offset {unclear[0]} in {name} is negative: pass 0 for the beginning of a partition. To count back "
            f"from the end, pass one number for all partitions, as in {name}=-10."
        )
    return found


def _time_ms(bound: str | date, name: str) -> int:
    if isinstance(bound, str):
        if (time_ms := parse_time_ms(bound, now_ms=SystemClock().wall_ms(), default_zone=UTC)) is None:
            raise InvalidError(f"'{bound}' is not a valid {name}: use 'earliest', 'latest', or a time: {EXAMPLES}.")
        return time_ms
    if not isinstance(bound, date):
        raise InvalidError(
            f"{name}= does not take a {type(bound).__name__} object: pass 'earliest', 'latest', a time or offsets."
        )
    if not isinstance(bound, datetime):
        bound = datetime.combine(bound, time())
    return unix_ms(bound, default_zone=UTC)


def _readable_topics(cluster: Cluster, topics: Sequence[str]) -> list[TopicDescription]:
    """Describe the topics. Raises InvalidError if the user is not authorised to read a topic."""
    with cluster.errors():
        described = cluster.admin.describe_topics(TopicCollection(list(topics)), include_authorized_operations=True)
    readable = []
    for topic, future in described.items():
        found = cluster.result(future, f"Topic '{topic}'")
        if AclOperation.READ not in (found.authorized_operations or ()):
            user = cluster.properties.get("sasl.username", "USER")
            raise InvalidError(
                f"This user may not read topic '{topic}': ask an administrator to run 'raylog acls allow {user} "
                f"--consume {topic}'."
            )
        readable.append(found)
    return readable


@dataclass(frozen=True, slots=True, kw_only=True)
class Tail:
    """A partition's records to fetch from the brokers, from ``start_offset`` up to ``end_offset`` (exclusive)."""

    topic: TopicIdentity
    partition: int
    start_offset: int
    end_offset: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadPlan:
    """The bucket ranges and unflushed records to read. Holds only plain values, so it can be sent to Ray tasks."""

    bucket: str
    ranges: Sequence[LogRange]
    tails: Sequence[Tail]


def plan_read(cluster: Cluster, offsets: ResolvedOffsets, bucket: str | None, *, read_committed: bool) -> ReadPlan:
    """Plan how to read the records within ``offsets``: which come from the bucket, and which are still unflushed.

    ``bucket`` is the bucket's URL, or None for the one that the cluster reports. Raises InvalidError if the URL cannot
    be determined. Reading the cluster or the bucket may also raise InvalidError, RetryError or CorruptError.
    """
    cluster_id = cluster.describe().cluster_id or ""
    url = bucket or bucket_of(cluster_id) or bucket_url(cluster)
    if url is None:
        raise InvalidError(
            f"The cluster at {cluster.bootstrap} does not report its bucket to this user: pass "
            "bucket='s3://BUCKET/PREFIX'."
        )
    if url.startswith("memory://"):  # as in raylog.testing: only the cluster's own process can read the bucket
        tails = [
            Tail(topic=offsets.topics[name], partition=number, start_offset=start, end_offset=offsets.end[name][number])
            for name, starts in offsets.start.items()
            for number, start in starts.items()
            if start < offsets.end[name][number]
        ]
        return ReadPlan(bucket=url, ranges=(), tails=tails)
    # Use a separate thread, because a notebook already runs an event loop in this one.
    plan: ReadPlan = run_nicely(
        lambda: _plan(cluster, cluster_id, offsets, url, read_committed=read_committed), "raylog-plan"
    ).unwrap()
    return plan


async def _plan(
    cluster: Cluster, cluster_id: str, offsets: ResolvedOffsets, url: str, *, read_committed: bool
) -> ReadPlan:
    clock, rng = SystemClock(), system_random()
    async with opened(url, "bucket", clock, rng) as store:
        source = Source(store, clock=clock, rng=rng, limits=Limits().log)
        await source.refresh_metadata()
        if source.metadata.cluster_id != cluster_id:
            raise InvalidError(
                f"The bucket {url} does not belong to the cluster at {cluster.bootstrap}: omit the bucket argument."
            )
        ids = {topic.name: topic.topic_id for topic in source.metadata.topics.values()}
        if gone := offsets.start.keys() - ids.keys():
            raise no_topic(min(gone))
        topics = offsets.topics
        for name, topic in topics.items():
            topic.check_id(ids[name])
        wanted = {
            TopicPartition(ids[name], number): (name, start, offsets.end[name][number])
            for name, starts in offsets.start.items()
            for number, start in starts.items()
        }
        found = await source.settled(wanted)
    ranges, tails = [], []
    for partition, (name, start, end) in wanted.items():
        at = log_range(name, found[partition], start, end, read_committed=read_committed)
        if not at.is_empty:
            ranges.append(at)
        if at.end_offset < end:
            tails.append(
                Tail(topic=topics[name], partition=partition.partition, start_offset=at.end_offset, end_offset=end)
            )
    return ReadPlan(bucket=url, ranges=ranges, tails=tails)
