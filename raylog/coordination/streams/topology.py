"""Validates a Kafka Streams topology, and derives its tasks and internal topics.

The topology in a member's heartbeat lists the topics that each subtopology reads and writes. Once the source topics
exist, ``plan`` applies these rules:

- A repartition topic without an explicit partition count gets the largest count among its upstream topics.
- Co-partitioned topics must have equal partition counts. Repartition topics among them take the count of the others.
- A subtopology has as many tasks as its largest input topic has partitions, and its changelog topics have one partition
  per task.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import IntEnum
from typing import NamedTuple

from kio.schema.streams_group_heartbeat.v1.request import Subtopology, TopicInfo, Topology

from raylog.model.errors import InvalidError
from raylog.model.routing import GroupsTopic, TransactionsTopic
from raylog.model.settings.topic_config import topic_name_fault
from raylog.protocol.values import i32


def inputs(part: Subtopology) -> tuple[str, ...]:
    """Return the topics that a subtopology reads: its source topics and its repartition source topics."""
    return (*part.source_topics, *(topic.name for topic in part.repartition_source_topics))


def topics_of(topology: Topology) -> Iterator[str]:
    """Yield the names of all topics in the topology, possibly with duplicates."""
    for part in topology.subtopologies:
        yield from inputs(part)
        yield from part.repartition_sink_topics
        yield from (topic.name for topic in part.state_changelog_topics)


def check(topology: Topology) -> None:
    """Validate a topology, independently of the topics that exist. Raises InvalidError."""
    names = set(topics_of(topology))
    prohibited = sorted(names & {GroupsTopic, TransactionsTopic})
    if prohibited:
        raise InvalidError(
            f"Use of Kafka internal topics {','.join(prohibited)} in a Kafka Streams topology is prohibited."
        )
    invalid = sorted(name for name in names if topic_name_fault(name))
    if invalid:
        raise InvalidError(f"Topic names {','.join(invalid)} are not valid topic names.")
    ids = Counter(part.subtopology_id for part in topology.subtopologies)
    for part in topology.subtopologies:
        problem = _validation_error(part)
        if ids[part.subtopology_id] > 1:
            problem = "appears more than once"
        if problem:
            raise InvalidError(f"Subtopology {part.subtopology_id} {problem}.")


def _validation_error(part: Subtopology) -> str | None:
    if not inputs(part):
        return "has no source topics"
    for topic in part.state_changelog_topics:
        if topic.partitions:
            return f"has changelog topic {topic.name} with a partition count, which must be undefined"
    for topic in part.repartition_source_topics:
        if topic.partitions < 0:
            return f"has repartition topic {topic.name} with {topic.partitions} partitions"
    for group in part.copartition_groups:
        for places, topics in (
            (group.source_topics, part.source_topics),
            (group.repartition_source_topics, part.repartition_source_topics),
        ):
            if any(not 0 <= place < len(topics) for place in places):
                return "has a copartition group with a topic that it does not read"
    return None


class StatusCode(IntEnum):
    """A condition that keeps a group from processing. It is reported in a successful response, so members stay in the
    group and wait for it to clear."""

    STALE_TOPOLOGY = 0
    MISSING_SOURCE_TOPICS = 1
    INCORRECTLY_PARTITIONED_TOPICS = 2
    MISSING_INTERNAL_TOPICS = 3
    SHUTDOWN_APPLICATION = 4
    ASSIGNMENT_DELAYED = 5


class Status(NamedTuple):
    code: StatusCode
    detail: str


_SHOWN_MAX = 3
_VISITS_MAX = 1_000_000
"""How many topics may be visited to derive partition counts. A chain of 1,000 subtopologies in the worst order needs
this many."""
_TASK_INPUTS_MAX = 500_000
"""The maximum number of tasks, each counted once for every topic that it reads. Many subtopologies may read the same
topic, so the cluster's partitions do not bound their tasks."""

Sizes = Mapping[str, int]
"""Partition counts by topic name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    status: Status | None = None
    """The problem with the topology's topics, or None if the group is ready."""
    tasks: Sizes = field(default_factory=dict)
    """The task count of each subtopology. Empty unless the group is ready."""
    internal: Mapping[str, TopicInfo] = field(default_factory=dict)
    """All internal topics with their partition counts. Empty if the counts could not be derived."""
    missing: tuple[TopicInfo, ...] = ()
    """The internal topics that do not exist yet."""


class _WronglyPartitionedError(Exception):
    pass


def plan(topology: Topology, sizes: Sizes) -> Plan:
    """Work out a topology's task counts and internal topics, from the partition counts of the existing topics
    (``sizes``). If topics are missing or wrongly partitioned, the result has no tasks, and its status says why."""
    absent = sorted({name for part in topology.subtopologies for name in part.source_topics if name not in sizes})
    if absent:
        return Plan(status=Status(StatusCode.MISSING_SOURCE_TOPICS, f"Source topics {_some(absent)} are missing."))
    decided = repartition_sizes(topology, sizes)
    try:
        for part in topology.subtopologies:
            _copartition(part, sizes, decided)
        tasks = {part.subtopology_id: _width(part, sizes, decided) for part in topology.subtopologies}
        _check_tasks(topology, tasks)
        for part in topology.subtopologies:
            decided |= dict.fromkeys([topic.name for topic in part.state_changelog_topics], tasks[part.subtopology_id])
        internal: dict[str, TopicInfo] = {
            topic.name: replace(topic, partitions=i32(decided[topic.name]))
            for part in topology.subtopologies
            for topic in (*part.repartition_source_topics, *part.state_changelog_topics)
        }
        _check_existing(internal, sizes)
    except _WronglyPartitionedError as error:
        return Plan(status=Status(StatusCode.INCORRECTLY_PARTITIONED_TOPICS, str(error)))
    missing = tuple([topic for name, topic in internal.items() if name not in sizes])
    if not missing:
        return Plan(tasks=tasks, internal=internal)
    detail = f"Internal topics are missing: {_some([topic.name for topic in missing])}"
    return Plan(status=Status(StatusCode.MISSING_INTERNAL_TOPICS, detail), internal=internal, missing=missing)


def repartition_sizes(topology: Topology, sizes: Sizes) -> dict[str, int]:
    """Derive the partition counts of repartition topics, before co-partitioning is applied. ``sizes`` holds the
    partition counts of the source topics.

    Raises InvalidError if a count cannot be derived, as when repartition topics form a cycle. That error depends only
    on the topology, so dummy sizes are enough to check for it.
    """
    parts = topology.subtopologies
    decided: dict[str, int] = {
        topic.name: topic.partitions for part in parts for topic in part.repartition_source_topics if topic.partitions
    }
    waiting = [(part, part.repartition_sink_topics) for part in parts if part.repartition_sink_topics]
    visits = 0
    while waiting:
        still, count = [], sum(len(sinks) for _, sinks in waiting)
        visits += count + sum(len(inputs(part)) for part, _ in waiting)
        if visits > _VISITS_MAX:
            raise InvalidError("The topology's chains of repartition topics are too long.")
        for part, sinks in waiting:
            known = [decided.get(topic.name, 0) for topic in part.repartition_source_topics]
            width = max([*known, *(sizes[name] for name in part.source_topics)], default=0)
            undecided = tuple([sink for sink in sinks if sink not in decided])
            if width:
                decided |= dict.fromkeys(undecided, width)
            elif undecided:
                still.append((part, undecided))
        if sum(len(sinks) for _, sinks in still) == count:
            raise InvalidError(
                "Failed to compute number of partitions for all repartition topics. There may be loops in the "
                "topology that cannot be resolved."
            )
        waiting = still
    for part in parts:
        for topic in part.repartition_source_topics:
            if topic.name not in decided:
                raise InvalidError(f"The repartition source topic {topic.name} is never used as a sink topic.")
    return decided


def _copartition(part: Subtopology, sizes: Sizes, decided: dict[str, int]) -> None:
    for group in part.copartition_groups:
        sources: dict[str, int] = {
            part.source_topics[place]: sizes[part.source_topics[place]] for place in group.source_topics
        }
        internal = [part.repartition_source_topics[place] for place in group.repartition_source_topics]
        given: Sizes = sources or {topic.name: topic.partitions for topic in internal if topic.partitions}
        if len(set(given.values())) > 1:
            raise _WronglyPartitionedError(
                f"Following topics do not have the same number of partitions: {_counted(given)}"
            )
        count = next(iter(given.values()), 0) or max([decided[topic.name] for topic in internal], default=0)
        for topic in internal:
            if topic.partitions not in (0, count):
                raise _WronglyPartitionedError(
                    f"Number of partitions [{topic.partitions}] of repartition topic [{topic.name}] doesn't match "
                    f"number of partitions [{count}] of the source topic."
                )
            decided[topic.name] = count


def _width(part: Subtopology, sizes: Sizes, decided: Sizes) -> int:
    return max([sizes[name] if name in sizes else decided[name] for name in inputs(part)])


def _check_tasks(topology: Topology, tasks: Sizes) -> None:
    count = sum(tasks[part.subtopology_id] * len(inputs(part)) for part in topology.subtopologies)
    if count > _TASK_INPUTS_MAX:
        raise _WronglyPartitionedError(f"The tasks would have {count} inputs; at most {_TASK_INPUTS_MAX} are allowed.")


def _check_existing(internal: Mapping[str, TopicInfo], sizes: Sizes) -> None:
    for name, topic in internal.items():
        if sizes.get(name, topic.partitions) != topic.partitions:
            raise _WronglyPartitionedError(
                f"Existing topic {name} has different number of partitions: expected {topic.partitions}, found "
                f"{sizes[name]}"
            )


def _counted(sizes: Sizes) -> str:
    return ", ".join(f"{name}={count}" for name, count in sorted(sizes.items()))


def _some(names: Iterable[str]) -> str:
    shown = [*names]
    more = len(shown) - _SHOWN_MAX
    return ", ".join(shown[:_SHOWN_MAX]) + (f" and {more} additional topics" if more > 0 else "")
