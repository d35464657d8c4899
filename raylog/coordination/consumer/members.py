"""A member of a consumer group. It has three parts, and a record for each: what it wants (``MemberMetadata``), the partitions
that it is to have (``target``), and how far it has come (``CurrentAssignment``).
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any, Generic, TypeVar

from raylog.coordination.messages import Protocols
from raylog.model.ids import TopicId

K = TypeVar("K")


class MemberState(IntEnum):
    """Kafka's numbers, as records have them."""

    STABLE = 0
    """The member has all partitions that it is to have, or is on its way to a later epoch."""
    UNREVOKED = 1
    """The member has been told to give up partitions, and stays in its epoch until it has."""
    UNRELEASED = 2
    """The member is in the group's epoch, and waits for partitions that their owners have not given up yet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClassicSide:
    """What a member of the classic protocol has beside the others' metadata."""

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
    """How long the member may take to give up partitions."""
    assignor: str | None = None
    """The member's vote for an assignor."""
    classic: ClassicSide | None = None
    """None: the member speaks the consumer protocol."""

    @property
    def subscription(self) -> "Subscription":
        return self.topic_names, self.topic_regex or None


Subscription = tuple[tuple[str, ...], str | None]
"""The names of topics, and a pattern. Most members of a group have the same."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CurrentAssignment(Generic[K]):
    """``K`` is what has numbered parts: a topic, or the subtopology of a streams group."""

    epoch: int = 0
    """The member's epoch: the member names it in each request. A static member that is away for a while has -2."""
    previous_epoch: int = 0
    """The member may still name this one, if the answer with the present epoch was lost."""
    state: MemberState = MemberState.STABLE
    assigned: Mapping[K, frozenset[int]] = field(default_factory=dict)
    revoking: Mapping[K, frozenset[int]] = field(default_factory=dict)
    """The partitions that the member is to give up. Nobody else gets them before it has."""

    def held(self) -> list[tuple[K, frozenset[int]]]:
        """What the member has, or has not given up yet."""
        return [*self.assigned.items(), *self.revoking.items()]


@dataclass(slots=True, kw_only=True, eq=False)
class EpochMember(Generic[K]):
    """What members of consumer groups and of streams groups have in common."""

    member_id: str
    metadata: Any
    """What the member says of itself."""
    target: Mapping[K, frozenset[int]] = field(default_factory=dict)
    """What it is to have."""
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
    is_called: bool = False
    """A member of the classic protocol has been told to join again, and a timer runs until it does."""

    @property
    def is_classic(self) -> bool:
        return self.metadata.classic is not None
