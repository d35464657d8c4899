"""The state of a streams group member, which is one thread of a Kafka Streams application.

The state has three parts, each stored in its own ``__consumer_offsets`` record: the member's metadata, its target
assignment and its current assignment. Members are assigned tasks: a subtopology has one task per partition number of
its input topics.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any, Final, NamedTuple

from kio.schema.streams_group_heartbeat.v1.request import KeyValue
from kio.schema.streams_group_heartbeat.v1.response import Endpoint

from raylog.coordination.consumer.members import EpochMember


class Role(IntEnum):
    """The role in which a member holds a task. Records and requests list tasks by role, in this order."""

    ACTIVE = 0
    """The member processes the task's records. Each task has one active member."""
    STANDBY = 1
    """The member keeps a replica of the task's state, in case the active member fails."""
    WARMUP = 2
    """The member builds a replica of the state before it becomes active. Neither Raylog nor Kafka assigns this role
    yet."""


class Duty(NamedTuple):
    role: Role
    subtopology: str


Tasks = Mapping[Duty, frozenset[int]]
"""Task numbers by role and subtopology, with no empty sets. The mapping is never mutated."""

FIELDS: Final = {Role.ACTIVE: "active_tasks", Role.STANDBY: "standby_tasks", Role.WARMUP: "warmup_tasks"}
"""The field of Kafka's messages that holds the tasks of each role."""


def tasks_in(message: Any) -> Tasks | None:
    """Return the active, standby and warm-up tasks listed in a heartbeat request or response. Return None if any of the
    three lists is null, which means that the tasks are unchanged."""
    found: dict[Duty, list[int]] = {}
    for role, name in FIELDS.items():
        reported = getattr(message, name)
        if reported is None:
            return None
        for one in reported:
            if one.partitions:
                duty = Duty(role, one.subtopology_id)  # a subtopology may be listed more than once
                found.setdefault(duty, []).extend(one.partitions)
    return {duty: frozenset(numbers) for duty, numbers in found.items()}


@dataclass(frozen=True, slots=True, kw_only=True)
class StreamsMetadata:
    """The metadata that a member reports in its heartbeats."""

    instance_id: str | None = None
    """Set for a static member, which keeps its tasks while it restarts."""
    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    rebalance_timeout_ms: int = -1
    """How long the member may take to revoke tasks."""
    topology_epoch: int = -1
    process_id: str = ""
    """Identifies the application instance, whose threads share a state directory."""
    endpoint: Endpoint | None = None
    """The endpoint at which the instance serves interactive queries."""
    tags: tuple[KeyValue, ...] = ()


@dataclass(slots=True, kw_only=True, eq=False)
class StreamsMember(EpochMember[Duty]):
    metadata: StreamsMetadata = field(default_factory=StreamsMetadata)
