"""The state of a classic group: its phase, its members and the protocol they have agreed on.

This module holds only the data, its invariants and the state transitions (Kafka's ClassicGroupState); ``rebalance.py``
drives the transitions. Members are kept in join order, so that no choice between members depends on hash order.

    Empty ──join──▶ PreparingRebalance ──all joined, or timeout──▶ CompletingRebalance ──leader's sync──▶ Stable
      ▲                │    ▲  ▲                                            │                               │
      └───no members───┘    │  └──────── a member joins, leaves or fails ───┘                               │
                            └───────────────── a member joins, leaves or fails ─────────────────────────────┘
"""

from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Any, ClassVar

from kio.schema.errors import ErrorCode

from raylog.coordination.consumer_protocol import CONSUMER_PROTOCOL_TYPE, subscribed_topics
from raylog.coordination.group import CommitRequest, Group
from raylog.coordination.internal import ClientRequest
from raylog.coordination.messages import NO_GENERATION, NO_MEMBER_ID, Protocols, Token
from raylog.coordination.records import GENERATION, CommittedOffset, GroupKey, Part, PersistedGroup, PersistedMember
from raylog.protocol.kafka.groups import JoinGroupRequest
from raylog.protocol.kafka.offsets import TxnOffsetCommitRequest
from raylog.protocol.values import to_ms


class GroupState(Enum):
    EMPTY = "Empty"
    """The group has no members, but may have committed offsets."""
    PREPARING = "PreparingRebalance"
    """The group is waiting for its members' JoinGroup requests."""
    COMPLETING = "CompletingRebalance"
    """A new generation has begun, and the group waits for the leader's assignment."""
    STABLE = "Stable"
    """Every member has, or can request, its assignment for the current generation."""
    DEAD = "Dead"
    """The group was deleted. This state only appears in the description of a missing group."""


EMPTY, PREPARING, COMPLETING, STABLE, DEAD = GroupState

TRANSITIONS: dict[GroupState, frozenset[GroupState]] = {
    EMPTY: frozenset({PREPARING, DEAD}),
    PREPARING: frozenset({COMPLETING, EMPTY, DEAD}),
    COMPLETING: frozenset({STABLE, PREPARING, DEAD}),
    STABLE: frozenset({PREPARING, DEAD}),
    DEAD: frozenset(),
}


def protocols_of(request: JoinGroupRequest) -> Protocols:
    return tuple([(protocol.name, protocol.metadata) for protocol in request.protocols])


@dataclass(slots=True, kw_only=True, eq=False)
class Member:
    member_id: str
    group_instance_id: str | None
    """If set, this is a static member (KIP-345), which keeps its assignment through a restart."""
    client_id: str
    client_host: str
    session_timeout_ms: int
    rebalance_timeout_ms: int
    protocols: Protocols
    assignment: bytes = b""
    is_new: bool = False
    """True until the member's first JoinGroup completes. The member cannot send heartbeats before then, so the first
    join has a separate timeout."""
    join_token: Token | None = None
    """The member's pending JoinGroup request, which is held until the other members have joined."""
    sync_token: Token | None = None
    """The member's pending SyncGroup request, which is held until the group leader sends the assignment."""

    @property
    def is_static(self) -> bool:
        return self.group_instance_id is not None

    @property
    def awaits_join(self) -> bool:
        return self.join_token is not None

    @property
    def is_waiting(self) -> bool:
        """Whether the member is exempt from its session timeout because it is waiting for a JoinGroup or SyncGroup
        response. This is False during the member's first JoinGroup, which has a timeout of its own."""
        return not self.is_new and (self.join_token is not None or self.sync_token is not None)

    def supports(self, protocol: str) -> bool:
        return any(name == protocol for name, _ in self.protocols)

    def metadata(self, protocol: str | None) -> bytes:
        """Return the member's metadata for a protocol, or empty bytes if the member does not support it."""
        return next((metadata for name, metadata in self.protocols if name == protocol), b"")


def joining_member(event: ClientRequest[JoinGroupRequest], member_id: str) -> Member:
    """Create a member for the sender of a JoinGroup request, marked as new and as waiting for the JoinGroup response.
    It is not added to the group yet."""
    request = event.request
    return Member(
        member_id=member_id,
        group_instance_id=request.group_instance_id,
        client_id=event.client.client_id,
        client_host=event.client.shown_host,
        session_timeout_ms=to_ms(request.session_timeout),
        rebalance_timeout_ms=to_ms(request.rebalance_timeout),
        protocols=protocols_of(request),
        is_new=True,
        join_token=event.token,
    )


@dataclass(slots=True, eq=False)
class ClassicGroup(Group):
    type: ClassVar[str] = "classic"

    state: GroupState = EMPTY
    state_timestamp_ms: int = -1
    """When the group entered its current state, or -1 if unknown (old record versions do not store it)."""
    generation: int = 0
    protocol_type: str | None = None
    """None if the group has never had a member and only stores offsets."""
    protocol_name: str | None = None
    leader: str | None = None
    members: dict[str, Member] = field(default_factory=dict)
    static_members: dict[str, str] = field(default_factory=dict)
    """The member ids, by group instance id."""
    pending_join: dict[str, None] = field(default_factory=dict)
    """Member ids that were issued (KIP-394) but have not been used to join yet. The dict serves as an ordered set."""
    pending_sync: dict[str, None] = field(default_factory=dict)
    """Members of this generation that have not asked for their assignment yet."""
    member_added: bool = False
    """Whether a member joined during the initial rebalance delay, in which case the delay is extended."""
    initial_delay: tuple[int, int] | None = None
    """The progress of a new group's initial rebalance delay, which is extended while members keep joining. The pair
    holds the length of the current wait and the time left for extensions, in ms. None outside that delay."""
    topics: frozenset[str] | None = None
    """The topics that the members of this generation subscribe to, or None if unknown."""
    persisted: bytes | None = None
    """The value of the group's most recently appended record, or None. It is appended again when the coordinator
    rewrites its log to shorten it."""
    has_to_rebalance: bool = False
    """Whether the group has not rebalanced since its downgrade from the consumer protocol. A new coordinator then
    starts a rebalance. This flag is persisted by writing the group's record without a group leader."""
    watched_topics: tuple[int, int] | None = None
    """The topic metadata version that was checked last, and the hash of the subscribed topics, while a downgraded group
    keeps its assignment. No member knows that it is the group leader, so the coordinator watches the topics in its
    place. Not persisted."""

    def become(self, state: GroupState, now_ms: int) -> None:
        assert state in TRANSITIONS[self.state], f"group {self.group_id} cannot go from {self.state} to {state}"
        self.state = state
        self.state_timestamp_ms = now_ms

    @property
    def is_consumer_group(self) -> bool:
        return self.protocol_type == CONSUMER_PROTOCOL_TYPE

    @property
    def has_all_joined(self) -> bool:
        return not self.pending_join and all(member.awaits_join for member in self.members.values())

    @property
    def rebalance_timeout_ms(self) -> int:
        return max((member.rebalance_timeout_ms for member in self.members.values()), default=0)

    def is_leader(self, member_id: str) -> bool:
        return self.leader == member_id

    def member_error(self, member_id: str, group_instance_id: str | None) -> ErrorCode:
        """Check that a request comes from a member. Return NONE, UNKNOWN_MEMBER_ID, or FENCED_INSTANCE_ID if another
        member has taken over the instance id."""
        if group_instance_id is not None:
            holder = self.static_members.get(group_instance_id)
            if holder is None:
                return ErrorCode.unknown_member_id
            if holder != member_id:
                return ErrorCode.fenced_instance_id
        return ErrorCode.none if member_id in self.members else ErrorCode.unknown_member_id

    def generation_error(self, member_id: str, group_instance_id: str | None, generation: int) -> ErrorCode:
        """Check that a request comes from a member of the group's current generation. Return NONE if so, and otherwise
        UNKNOWN_MEMBER_ID, FENCED_INSTANCE_ID or ILLEGAL_GENERATION."""
        error = self.member_error(member_id, group_instance_id)
        return ErrorCode.illegal_generation if error is ErrorCode.none and generation != self.generation else error

    def accepts(self, member_id: str, size_max: int) -> bool:
        """Return whether the member can join without exceeding group.max.size."""
        if self.state is not PREPARING:
            return self.state is EMPTY or member_id in self.members or len(self.members) < size_max
        # During a rebalance, only members that have rejoined count. If the limit was lowered below the group's size,
        # the last members to rejoin are rejected.
        waiting = [member.member_id for member in self.members.values() if member.awaits_join]
        return len(waiting) < size_max or member_id in waiting

    def add(self, member: Member) -> None:
        if member.group_instance_id is not None:
            self.static_members[member.group_instance_id] = member.member_id
        if self.leader is None:
            self.leader = member.member_id
        self.members[member.member_id] = member
        self.pending_join.pop(member.member_id, None)

    def remove(self, member_id: str) -> None:
        member = self.members.pop(member_id, None)
        if member is not None and member.group_instance_id is not None:
            self.static_members.pop(member.group_instance_id, None)
        if self.is_leader(member_id):
            self.leader = next(iter(self.members), None)
        self.pending_join.pop(member_id, None)
        self.pending_sync.pop(member_id, None)

    def replace_static(self, old: Member, new_member_id: str) -> Member:
        """Replace a static member that has rejoined under a new member id, and return the new member. It inherits the
        old one's assignment and its place in the join order, and is the group leader if the old one was."""
        assert old.group_instance_id is not None
        member = replace(old, member_id=new_member_id, is_new=False, join_token=None, sync_token=None)
        # Keep the old member's position, because member order matters.
        kept = [member if other is old else other for other in self.members.values()]
        self.members = {other.member_id: other for other in kept}
        self.static_members[old.group_instance_id] = new_member_id
        self.pending_sync.pop(old.member_id, None)
        if self.is_leader(old.member_id):
            self.leader = new_member_id
        return member

    def elect_joined_leader(self) -> bool:
        """Ensure that the group leader is a member that has rejoined in this rebalance, electing a new leader if
        necessary. Return False if no member has rejoined."""
        if self.leader is None:
            return False
        if not self.members[self.leader].awaits_join:
            joined = next((member.member_id for member in self.members.values() if member.awaits_join), None)
            if joined is None:
                return False
            self.leader = joined
        return True

    def supports(self, protocol_type: str, protocols: Protocols) -> bool:
        """Return whether a member with these protocols is compatible with the current members."""
        if self.state is EMPTY:
            return bool(protocol_type) and bool(protocols)
        if self.protocol_type != protocol_type:
            return False
        return bool(self._common_protocols(protocols))

    def _common_protocols(self, protocols: Protocols) -> set[str]:
        """Return the names of those of the protocols that all members support."""
        names = {name for name, _ in protocols}
        for member in self.members.values():
            names.intersection_update([name for name, _ in member.protocols])
        return names

    def select_protocol(self) -> str:
        """Choose the group's protocol (assignment strategy) from those that all members support. Each member votes for
        the one that it prefers, and the preference of the member that joined first breaks a tie."""
        first = next(iter(self.members.values()))
        common = self._common_protocols(first.protocols)
        votes = {name: 0 for name, _ in first.protocols if name in common}
        for member in self.members.values():
            choice = next((name for name, _ in member.protocols if name in votes), None)
            assert choice is not None, f"group {self.group_id} has no protocol that all its members support"
            votes[choice] += 1
        return max(votes, key=lambda name: votes[name])

    def agree_on_protocol(self) -> None:
        self.protocol_name = self.select_protocol() if self.members else None
        self.topics = self._subscribed_topics()

    def begin_generation(self, now_ms: int) -> None:
        self.generation += 1
        self.agree_on_protocol()
        self.pending_sync.clear()
        self.has_to_rebalance, self.watched_topics = False, None
        self.become(COMPLETING if self.members else EMPTY, now_ms)

    # The Group interface

    @property
    def state_name(self) -> str:
        return self.state.value

    @property
    def protocol(self) -> str:
        return self.protocol_type or ""

    @property
    def is_empty(self) -> bool:
        return self.state is EMPTY

    @property
    def is_unused(self) -> bool:
        return self.state is EMPTY and not self.pending_join

    @property
    def has_content(self) -> bool:
        return bool(self.members or self.pending_join or self.persisted or self.state is not EMPTY)

    def commit_error(self, event: ClientRequest[CommitRequest]) -> ErrorCode:
        """Validate an offset commit, like Kafka's ClassicGroup.validateOffsetCommit.

        Members of the current generation may commit. While the group is empty, so may any client that sends no
        generation, such as an admin tool or a consumer with manual assignment. A transactional producer need not
        identify its consumer (none did before KIP-447), and never gets REBALANCE_IN_PROGRESS here.
        """
        request = event.request
        generation, is_staged = request.generation_id_or_member_epoch, isinstance(request, TxnOffsetCommitRequest)
        if generation < 0 and self.state is EMPTY:
            return ErrorCode.none
        is_anonymous = (
            generation <= NO_GENERATION and request.member_id == NO_MEMBER_ID and request.group_instance_id is None
        )
        if is_anonymous:
            return ErrorCode.none if is_staged else ErrorCode.unknown_member_id
        error = self.generation_error(request.member_id, request.group_instance_id, generation)
        if error is ErrorCode.none and self.state is COMPLETING and not is_staged:
            # The member has the new generation but no assignment yet, so it cannot have consumed anything in this
            # generation. Commits are still accepted during PreparingRebalance.
            return ErrorCode.rebalance_in_progress
        return error

    def session_ms_after_commit(self, member_id: str) -> int | None:
        member = self.members.get(member_id)
        return None if member is None or self.state is COMPLETING else member.session_timeout_ms

    @property
    def knows_topics(self) -> bool:
        return self.state is EMPTY or self.is_consumer_group

    def is_subscribed_to(self, topic: str) -> bool:
        """Return whether a member subscribes to the topic. If the consumers' subscriptions cannot be parsed, assume
        that one does."""
        return self.is_consumer_group if self.topics is None else topic in self.topics

    def unused_since_ms(self, offset: CommittedOffset) -> int | None:
        if self.protocol_type is None:
            return offset.commit_timestamp_ms
        if self.state is EMPTY:
            return self.state_timestamp_ms if self.state_timestamp_ms >= 0 else offset.commit_timestamp_ms
        return offset.commit_timestamp_ms if self.state is STABLE and self.topics is not None else None

    def record_keys(self) -> list[GroupKey]:
        return [] if self.persisted is None else [self.key(Part.GENERATION)]

    def value(self, _part: Part, _of: Any) -> bytes | None:
        return self.persisted

    def erase(self) -> None:
        self.persisted = None

    # Persistence

    def to_record(self) -> bytes:
        return GENERATION.encode(
            PersistedGroup(
                protocol_type=self.protocol_type or "",
                generation=self.generation,
                protocol=self.protocol_name,
                leader=None if self.has_to_rebalance else self.leader,
                state_timestamp_ms=self.state_timestamp_ms,
                members=tuple([self._persisted(member) for member in self.members.values()]),
            )
        )

    @classmethod
    def from_record(cls, group_id: str, value: PersistedGroup, raw: bytes) -> ClassicGroup:
        """Restore a group from its latest record. The group is Stable if it has members, and Empty otherwise."""
        group = cls(
            group_id,
            state=STABLE if value.members else EMPTY,
            state_timestamp_ms=value.state_timestamp_ms,
            generation=value.generation,
            protocol_type=value.protocol_type or None,
            protocol_name=value.protocol,
            persisted=raw,
            has_to_rebalance=bool(value.members) and value.leader is None,
        )
        for member in value.members:
            group.add(
                Member(
                    member_id=member.member_id,
                    group_instance_id=member.group_instance_id,
                    client_id=member.client_id,
                    client_host=member.client_host,
                    session_timeout_ms=member.session_timeout_ms,
                    rebalance_timeout_ms=member.rebalance_timeout_ms,
                    protocols=((value.protocol or "", member.subscription),),
                    assignment=member.assignment,
                )
            )
        if value.leader in group.members:
            group.leader = value.leader
        group.topics = group._subscribed_topics()
        return group

    def _persisted(self, member: Member) -> PersistedMember:
        return PersistedMember(
            member_id=member.member_id,
            group_instance_id=member.group_instance_id,
            client_id=member.client_id,
            client_host=member.client_host,
            rebalance_timeout_ms=member.rebalance_timeout_ms,
            session_timeout_ms=member.session_timeout_ms,
            subscription=member.metadata(self.protocol_name),
            assignment=member.assignment,
        )

    def _subscribed_topics(self) -> frozenset[str] | None:
        if not self.is_consumer_group:
            return None
        found: frozenset[str] = frozenset()
        for member in self.members.values():
            topics = subscribed_topics(member.metadata(self.protocol_name))
            if topics is None:
                return None
            found |= topics
        return found

    def validate(self) -> None:
        """Assert the invariants that hold between events."""
        members = self.members
        assert all(member_id == member.member_id for member_id, member in members.items())
        assert self.generation >= 0
        assert (self.leader in members) if members else (self.leader is None), f"leader {self.leader} is not a member"
        assert self.static_members == {
            member.group_instance_id: member.member_id for member in members.values() if member.is_static
        }
        assert not self.pending_join.keys() & members.keys(), "a member is also listed as pending"
        assert self.pending_sync.keys() <= members.keys(), "a sync is pending for an unknown member"
        assert not self.pending_sync or self.state in (COMPLETING, STABLE)
        assert self.state is not DEAD
        if self.state is EMPTY:
            assert not members
        if self.state in (COMPLETING, STABLE):
            assert members
            assert self.protocol_name is not None
            assert all(member.supports(self.protocol_name) for member in members.values())
        for member in members.values():
            assert member.join_token is None or self.state is PREPARING, "a JoinGroup is pending outside a rebalance"
            assert member.sync_token is None or self.state is COMPLETING, (
                "a SyncGroup is pending outside the sync phase"
            )
        assert (self.initial_delay is None) or self.state is PREPARING
