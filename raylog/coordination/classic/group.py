"""A classic group: its state, its members, and the protocol that they agree on. This module has only the data and their
invariants, with the table of its states (Kafka's ClassicGroupState). ``rebalance.py`` changes them. Members are kept in the order
in which they joined, so that no choice among them depends on hashes.


Empty ──join──▶ PreparingRebalance ──all joined, or time is over──▶ CompletingRebalance ──leader's sync──▶ Stable
  ▲                │    ▲  ▲                                            │                                    │
  └──nobody joined─┘    │  └──────── a member joins, leaves or fails ───┘                                    │
                        └───────────────── a member joins, leaves or fails ──────────────────────────────────┘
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
    """The group waits for its members' JoinGroup."""
    COMPLETING = "CompletingRebalance"
    """A new generation has begun, and the group waits for the leader's assignment."""
    STABLE = "Stable"
    """Every member has, or can get, its assignment of this generation."""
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
    """The member has not been told its id yet. It cannot send heartbeats, so its first join has a time-out of its own."""
    join_token: Token | None = None
    """Its JoinGroup, waiting for the others'."""
    sync_token: Token | None = None
    """Its SyncGroup, waiting for the leader's."""

    @property
    def is_static(self) -> bool:
        return self.group_instance_id is not None

    @property
    def awaits_join(self) -> bool:
        return self.join_token is not None

    @property
    def is_waiting(self) -> bool:
        """Whether the member waits for an answer. Then no heartbeat is due."""
        return not self.is_new and (self.join_token is not None or self.sync_token is not None)

    def supports(self, protocol: str) -> bool:
        return any(name == protocol for name, _ in self.protocols)

    def metadata(self, protocol: str | None) -> bytes:
        """The member's metadata for a protocol. Empty if the member does not speak it."""
        return next((metadata for name, metadata in self.protocols if name == protocol), b"")


def joining_member(event: ClientRequest[JoinGroupRequest], member_id: str) -> Member:
    """The sender, who waits for the answer."""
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
    """When the group entered its state. -1: unknown, as in old records."""
    generation: int = 0
    protocol_type: str | None = None
    """None: the group has never had a member, and only keeps offsets."""
    protocol_name: str | None = None
    leader: str | None = None
    members: dict[str, Member] = field(default_factory=dict)
    static_members: dict[str, str] = field(default_factory=dict)
    """The member ids, by group instance id."""
    pending_join: dict[str, None] = field(default_factory=dict)
    """Ids that were given out (KIP-394) and whose members have not joined yet. A dict, for its order."""
    pending_sync: dict[str, None] = field(default_factory=dict)
    """Members of this generation that have not asked for their assignment yet."""
    member_added: bool = False
    """Whether a member came during the initial delay, which is then extended."""
    initial_delay: tuple[int, int] | None = None
    """The delay of a new group's first rebalance, in ms: the part that is running, and the rest after it."""
    topics: frozenset[str] | None = None
    """The topics that members of this generation subscribe to. None: unknown."""
    persisted: bytes | None = None
    """The group's last record, as appended. A rewrite of the log repeats it. None: there is none."""
    has_to_rebalance: bool = False
    """The group comes from another protocol, and nobody has assigned its partitions yet. Its record has no leader then."""

    def become(self, state: GroupState, now_ms: int) -> None:
        assert state in TRANSITIONS[self.state], f"group {self.group_id} goes from {self.state} to {state}"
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
        """Check that a request comes from a member. Returns no error, UNKNOWN_MEMBER_ID, or FENCED_INSTANCE_ID if the instance
        id belongs to another member by now."""
        if group_instance_id is not None:
            holder = self.static_members.get(group_instance_id)
            if holder is None:
                return ErrorCode.unknown_member_id
            if holder != member_id:
                return ErrorCode.fenced_instance_id
        return ErrorCode.none if member_id in self.members else ErrorCode.unknown_member_id

    def generation_error(self, member_id: str, group_instance_id: str | None, generation: int) -> ErrorCode:
        """The same, or ILLEGAL_GENERATION if the member names another generation than the present one."""
        error = self.member_error(member_id, group_instance_id)
        return ErrorCode.illegal_generation if error is ErrorCode.none and generation != self.generation else error

    def accepts(self, member_id: str, size_max: int) -> bool:
        """Whether there is room for a joining member (group.max.size)."""
        if self.state is not PREPARING:
            return self.state is EMPTY or member_id in self.members or len(self.members) < size_max
        # Members that wait to join count, not all members. If the limit was lowered below the group's size, the last ones to
        # rejoin are refused.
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
        """A static member has come back with a new id. It takes over the place, assignment and leadership of the old one."""
        assert old.group_instance_id is not None
        member = replace(old, member_id=new_member_id, is_new=False, join_token=None, sync_token=None)
        # In the old one's place, as the order of members counts.
        kept = [member if other is old else other for other in self.members.values()]
        self.members = {other.member_id: other for other in kept}
        self.static_members[old.group_instance_id] = new_member_id
        self.pending_sync.pop(old.member_id, None)
        if self.is_leader(old.member_id):
            self.leader = new_member_id
        return member

    def elect_joined_leader(self) -> bool:
        """Whether the coming generation has a leader. If the present leader has not joined, another member becomes the
        leader."""
        if self.leader is None:
            return False
        if not self.members[self.leader].awaits_join:
            joined = next((member.member_id for member in self.members.values() if member.awaits_join), None)
            if joined is None:
                return False
            self.leader = joined
        return True

    def supports(self, protocol_type: str, protocols: Protocols) -> bool:
        """Whether a member that speaks these protocols can be in the group with the present members."""
        if self.state is EMPTY:
            return bool(protocol_type) and bool(protocols)
        if self.protocol_type != protocol_type:
            return False
        return any(all(member.supports(name) for member in self.members.values()) for name, _ in protocols)

    def select_protocol(self) -> str:
        """The protocol that all members speak and most prefer. If there are several, the earliest member decides."""
        first = next(iter(self.members.values()))
        candidates = [
            name for name, _ in first.protocols if all(member.supports(name) for member in self.members.values())
        ]
        votes = dict.fromkeys(candidates, 0)
        for member in self.members.values():
            choice = next((name for name, _ in member.protocols if name in votes), None)
            assert choice is not None, f"group {self.group_id} has no protocol that all its members speak"
            votes[choice] += 1
        return max(votes, key=lambda name: votes[name])

    def agree_on_protocol(self) -> None:
        self.protocol_name = self.select_protocol() if self.members else None
        self.topics = self._subscribed_topics()

    def begin_generation(self, now_ms: int) -> None:
        self.generation += 1
        self.agree_on_protocol()
        self.pending_sync.clear()
        self.has_to_rebalance = False
        self.become(COMPLETING if self.members else EMPTY, now_ms)

    # What any group is asked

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
        """As Kafka's ClassicGroup.validateOffsetCommit. Members of the present generation may commit. While the group has no
        members, so may anybody without a generation, such as a tool or a consumer that assigns its partitions itself. A
        transaction's producer need not name its consumer, as none did before KIP-447, and is not told of a rebalance here."""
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
            # The member has the new generation, but no assignment yet, so it cannot have consumed anything in it. While a
            # rebalance is only prepared, commits go on.
            return ErrorCode.rebalance_in_progress
        return error

    def session_ms_after_commit(self, member_id: str) -> int | None:
        member = self.members.get(member_id)
        return None if member is None or self.state is COMPLETING else member.session_timeout_ms

    @property
    def knows_topics(self) -> bool:
        return self.state is EMPTY or self.is_consumer_group

    def is_subscribed_to(self, topic: str) -> bool:
        """If a consumer group's subscriptions cannot be read, the answer is yes, to be safe."""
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

    # Its record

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
    def from_record(cls, group_id: str, value: PersistedGroup, raw: bytes) -> "ClassicGroup":
        """The group from its last record. It is stable if it has members, and otherwise empty."""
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
        """Assert what must hold between two events."""
        members = self.members
        assert all(member_id == member.member_id for member_id, member in members.items())
        assert self.generation >= 0
        assert (self.leader in members) if members else (self.leader is None), f"leader {self.leader} is no member"
        assert self.static_members == {
            member.group_instance_id: member.member_id for member in members.values() if member.is_static
        }
        assert not self.pending_join.keys() & members.keys(), "a member is pending, too"
        assert self.pending_sync.keys() <= members.keys(), "a pending sync of no member"
        assert not self.pending_sync or self.state in (COMPLETING, STABLE)
        assert self.state is not DEAD
        if self.state is EMPTY:
            assert not members
        if self.state in (COMPLETING, STABLE):
            assert members
            assert self.protocol_name is not None
            assert all(member.supports(self.protocol_name) for member in members.values())
        for member in members.values():
            assert member.join_token is None or self.state is PREPARING, "a join waits outside of a rebalance"
            assert member.sync_token is None or self.state is COMPLETING, "a sync waits outside of its phase"
        assert (self.initial_delay is None) or self.state is PREPARING
