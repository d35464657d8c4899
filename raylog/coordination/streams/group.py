"""The state of a streams group: its members, its topology and the owners of each task.

This module holds only the data and its invariants. Each part of the state is stored in its own ``__consumer_offsets``
record. Code that changes a part must also write that record with ``EffectCollector.write``.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, ClassVar, NamedTuple

from kio.schema.streams_group_heartbeat.v1.request import Topology

from raylog.coordination.consumer.members import CurrentAssignment
from raylog.coordination.consumer.reconciled_group import ReconciledGroup
from raylog.coordination.group import CommitRequest
from raylog.coordination.records import GroupKey, Part
from raylog.coordination.streams.members import Duty, Role, StreamsMember
from raylog.coordination.streams.records import RECORDS, Description
from raylog.coordination.streams.topology import Plan, inputs, topics_of
from raylog.protocol.layouts import Record


class DescriptionRequest(NamedTuple):
    """When the coordinator last asked a member for a description of the topology (KIP-1331), and how long it waits
    before asking again."""

    topology_epoch: int
    at_ms: int
    pause_ms: int
    """The backoff before the next request."""


@dataclass(slots=True, eq=False)
class StreamsGroup(ReconciledGroup[StreamsMember]):
    type: ClassVar[str] = "streams"
    records: ClassVar[Mapping[Part, Record[Any]]] = RECORDS

    validated_epoch: int = -1
    """The topology epoch if all the topology's topics exist and are partitioned correctly, or else -1."""
    standbys: int | None = None
    """The number of standby replicas per stateful task in this epoch."""
    shutdown_by: str = ""
    """The id of the member that requested an application shutdown, if any."""
    topology: Topology | None = None
    description: Description | None = None
    """The description of the current topology."""
    plan: Plan | None = None
    """The tasks and internal topics derived from the topology and the current topics. Neither this field nor the
    following ones are persisted."""
    is_delayed: bool = False
    """Whether the group is in its initial rebalance delay, waiting for more members before it assigns tasks."""
    is_creating: bool = False
    """Whether a request to create missing internal topics is in flight."""
    creation_fault: str = ""
    """Why the last attempt to create internal topics failed."""
    description_request: DescriptionRequest | None = None
    """When a member was last asked for the description."""
    endpoint_epoch: int = 0
    """Increases whenever the interactive query endpoints or their partitions change."""

    # Members

    def member(self, member_id: str) -> StreamsMember:
        """Return the member with this id, adding it if it is new."""
        return self.members.setdefault(member_id, StreamsMember(member_id=member_id))

    def set_current(self, member: StreamsMember, current: CurrentAssignment[Duty]) -> None:
        if current.assigned != member.current.assigned and member.metadata.endpoint is not None:
            self.endpoint_epoch += 1
        ReconciledGroup.set_current(self, member, current)

    def remove(self, member: StreamsMember) -> None:
        self.endpoint_epoch += member.metadata.endpoint is not None
        ReconciledGroup.remove(self, member)

    def free(self, member_id: str, duty: Duty, numbers: frozenset[int]) -> frozenset[int]:
        """Return the subset of the given tasks that the member can take now.

        An active task must not be active on another member. In addition, no other thread of the member's process may
        hold the task in any role, because the threads share a state directory.
        """
        return frozenset([number for number in numbers if self._is_free(member_id, duty, number)])

    def _is_free(self, member_id: str, duty: Duty, number: int) -> bool:
        process = self.members[member_id].metadata.process_id
        return not any(
            holder != member_id
            and (role is duty.role is Role.ACTIVE or self.members[holder].metadata.process_id == process)
            for role in Role
            for holder in self._holders.get((role, duty.subtopology), {}).get(number, ())
        )

    # The Group interface

    def subscribed(self) -> set[str]:
        return set() if self.topology is None else {*topics_of(self.topology)}

    @property
    def is_ready(self) -> bool:
        return self.topology is not None and self.topology.epoch == self.validated_epoch

    def _holds_committed_partitions(self, member: StreamsMember, request: CommitRequest) -> bool:
        parts = () if self.topology is None else self.topology.subtopologies
        active = {
            topic: member.current.assigned.get(Duty(Role.ACTIVE, part.subtopology_id), frozenset())
            for part in parts
            for topic in inputs(part)
        }
        return all(
            part.partition_index in active.get(topic.name or "", ())
            for topic in request.topics
            for part in topic.partitions
        )

    def is_subscribed_to(self, topic: str) -> bool:
        parts = () if self.topology is None or not self.members else self.topology.subtopologies
        return any(topic in inputs(part) for part in parts)

    # Records

    def record_keys(self) -> list[GroupKey]:
        own = [self.key(part) for part in (Part.TOPOLOGY, Part.DESCRIPTION) if self._content(part, "") is not None]
        return ReconciledGroup.record_keys(self) + own

    def _content(self, part: Part, of: Any) -> Any:
        if part is Part.TOPOLOGY:
            return self.topology
        return self.description if part is Part.DESCRIPTION else ReconciledGroup._content(self, part, of)

    def _restore(self, part: Part, of: Any, decoded: Any) -> None:
        if part is Part.TOPOLOGY:
            self.topology = decoded
        elif part is Part.DESCRIPTION:
            self.description = decoded
        else:
            ReconciledGroup._restore(self, part, of, decoded)

    def erase(self) -> None:
        self.epoch = self.assignment_epoch = self.metadata_hash = 0
        self.emptied_ms = self.validated_epoch = -1
        self.standbys, self.shutdown_by = None, ""
        self.topology = self.plan = self.description = None

    def validate(self) -> None:
        self._validate_members(has_one_owner=lambda duty: duty.role is Role.ACTIVE)
        for member in self.members.values():
            tasks = [(duty.subtopology, number) for duty, numbers in member.current.held() for number in numbers]
            assert len(tasks) == len(set(tasks)), f"{member.member_id} has a task twice"
