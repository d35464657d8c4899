"""The state of a consumer group member.

It has three parts, each with its own record: the subscription and other metadata (``MemberMetadata``), the target
assignment (``target``), and the member's progress towards that target (``CurrentAssignment``).
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any

from raylog.coordination.messages import Protocols
from raylog.model.ids import TopicId


class MemberState(IntEnum):
    """A member's reconciliation state. The values are the ones that Kafka stores in its records."""

    STABLE = 0
    """The member has its full assignment for its own epoch. The group may already be in a later epoch."""
    UNREVOKED = 1
    """The member has been told to revoke partitions, and stays in its epoch until it has done so."""
    UNRELEASED = 2
    """The member is in the group's epoch, and is waiting for partitions that other members have not released yet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClassicMemberMetadata:
    """The additional metadata of a member that uses the classic protocol."""

    session_timeout_ms: int
    protocols: Protocols


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberMetadata:
    instance_id: str | None = None
    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    topic_names: tuple[str, ...] = ()
    topic_regex: str | None = None
    rebalance_timeout_ms: int = -1
    """How long the member may take to revoke partitions."""
    assignor: str | None = None
    """The member's vote for an assignor."""
    classic: ClassicMemberMetadata | None = None
    """None if the member uses the consumer protocol."""

    @property
    def subscription(self) -> Subscription:
        return self.topic_names, self.topic_regex or None


Subscription = tuple[tuple[str, ...], str | None]
"""A member's subscribed topic names and pattern. Most members of a group have the same subscription."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CurrentAssignment[K]:
    """The partitions or tasks that a member currently holds. ``K`` identifies a topic, or a subtopology in a streams
    group."""

    epoch: int = 0
    """The member epoch, which the member sends in each request. It is -2 for a static member that has left
    temporarily."""
    previous_epoch: int = 0
    """The member may still send this epoch if the response that carried the current epoch was lost."""
    state: MemberState = MemberState.STABLE
    assigned: Mapping[K, frozenset[int]] = field(default_factory=dict)
    revoking: Mapping[K, frozenset[int]] = field(default_factory=dict)
    """The partitions that the member must revoke. No other member gets them until it has done so."""

    def held(self) -> list[tuple[K, frozenset[int]]]:
        """Return the assigned partitions, followed by those pending revocation."""
        return [*self.assigned.items(), *self.revoking.items()]


@dataclass(slots=True, kw_only=True, eq=False)
class EpochMember[K]:
    """The base class for members of consumer groups and streams groups."""

    member_id: str
    metadata: Any
    """The metadata that the member reports in its requests."""
    target: Mapping[K, frozenset[int]] = field(default_factory=dict)
    """The member's target assignment."""
    current: CurrentAssignment[K] = field(default_factory=CurrentAssignment)

    @property
    def epoch(self) -> int:
        return self.current.epoch

    @property
    def is_classic(self) -> bool:
        return False


@dataclass(slots=True, kw_only=True, eq=False)
class ConsumerMember(EpochMember[TopicId]):
    metadata: MemberMetadata = field(default_factory=MemberMetadata)
    must_rejoin: bool = False
    """Whether this classic-protocol member has been told to rejoin. Its join timer runs until it does."""

    @property
    def is_classic(self) -> bool:
        return self.metadata.classic is not None
