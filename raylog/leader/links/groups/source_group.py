"""A group that lives in the source of a link, or is about to go back there, as its coordinator here sees it. Pure, but for the
event that requests wait for.

Only this memory tells which members are connected here. It begins anew with each coordinator, and members are seen again with
their next heartbeat.
"""

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any, TypeVar

from kio.schema.errors import ErrorCode
from kio.static.protocol import Payload

from raylog.coordination.classic.responses import heartbeat_response
from raylog.coordination.consumer.heartbeat import partitions_in
from raylog.coordination.messages import JOINING, NO_GENERATION, Answer
from raylog.coordination.refusals import refusal
from raylog.leader.links.groups.group_state import SeenMember, is_consumer, shown
from raylog.protocol.kafka.consumer_groups import (
    AssignedTopics,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    DescribedConsumer,
)
from raylog.protocol.kafka.groups import (
    DescribedGroupMember,
    DescribeGroupsRequest,
    DescribeGroupsResponse,
    HeartbeatRequest,
    HeartbeatResponse,
    JoinGroupRequest,
    JoinGroupResponse,
    LeaveGroupRequest,
    LeaveGroupResponse,
    SyncGroupRequest,
    SyncGroupResponse,
)
from raylog.protocol.kafka.offsets import OffsetCommitRequest, TxnOffsetCommitRequest
from raylog.protocol.values import to_ms

M = TypeVar("M", DescribedGroupMember, DescribedConsumer)


class Phase(Enum):
    OPEN = "open"
    """Everything is passed on."""
    GATHERING = "gathering"
    """The group is about to move, here or back. Its members are told to join anew, and commit before they do. Their joins wait
    here."""
    HELD = "held"
    """It moves now: everything waits."""
    MOVED = "moved"
    """It has its new home."""


@dataclass(slots=True, eq=False)
class Connected:
    """A member that is connected to this cluster."""

    generation: int
    group_instance_id: str | None
    rebalance_timeout_ms: int = 0
    """0: not known, as the coordinator is younger than the member's last join."""
    is_consumer: bool = False
    """It speaks the protocol of consumer groups (KIP-848)."""
    host: str = ""
    """Its address as DescribeGroups shows it. The source only knows that of this cluster."""
    has_partitions: bool = True


class SourceGroup:
    def __init__(self, group_id: str, link: str, *, is_here: bool = False) -> None:
        self.group_id = group_id
        self.link = link
        self.is_here = is_here
        """It goes back to the source, and the coordinator here still decides."""
        self.phase = Phase.OPEN
        self.connected: dict[str, Connected] = {}
        """By member id."""
        self.joining: dict[str, int] = {}
        """Members whose joins wait here, with the number of these."""
        self.changes = 0
        """Requests that may have changed the offsets. What was read of these before the last one is out of date."""
        self._under_way = 0
        self._turns: dict[str, asyncio.Lock] = {}
        self._changed = asyncio.Event()

    # Requests

    @contextmanager
    def changing(self) -> Iterator[None]:
        """Something is passed on that may change the group's offsets."""
        self._under_way += 1
        try:
            yield
        finally:
            self._under_way -= 1
            self.changes += 1
            self._tell()

    @property
    def is_quiet(self) -> bool:
        """Whether nothing is under way that may change the group's offsets."""
        return not self._under_way

    def turn(self, member_id: str) -> asyncio.Lock:
        """Commits of a member take turns, so that the last one counts, even if an earlier one has to be repeated."""
        return self._turns.setdefault(member_id, asyncio.Lock())

    def refused(self, request: Any) -> Answer | None:
        """The answer to what need not wait while the group is about to move."""
        is_moving = self.phase in (Phase.HELD, Phase.MOVED)
        if isinstance(request, HeartbeatRequest | SyncGroupRequest) and is_moving:
            return refusal(request, ErrorCode.rebalance_in_progress)
        is_commit = isinstance(request, OffsetCommitRequest | TxnOffsetCommitRequest)
        if is_commit and self.phase is Phase.MOVED and request.member_id in self.connected:
            # The member is about to join here. It can commit after that. Producers do not know of rebalances.
            is_transactional = isinstance(request, TxnOffsetCommitRequest)
            return refusal(
                request, ErrorCode.illegal_generation if is_transactional else ErrorCode.rebalance_in_progress
            )
        return None

    def has_to_wait(self, request: object) -> bool:
        return self.phase is Phase.HELD or (self.phase is Phase.GATHERING and isinstance(request, JoinGroupRequest))

    def saw(self, request: Any, answer: Answer, host: str) -> Answer | Payload:
        """The source has given this answer to a client at ``host``. Returns the one for the client."""
        match request, answer:
            case JoinGroupRequest(), JoinGroupResponse(error_code=ErrorCode.none):
                timeout_ms = to_ms(request.rebalance_timeout)
                member = Connected(answer.generation_id, request.group_instance_id, timeout_ms, host=host)
                self.connected[answer.member_id] = member
            case JoinGroupRequest(), JoinGroupResponse(error_code=ErrorCode.unknown_member_id):
                self.connected.pop(request.member_id, None)
            case HeartbeatRequest(), HeartbeatResponse(error_code=ErrorCode.none | ErrorCode.rebalance_in_progress):
                self._saw_member(request, host)
                if self.phase is Phase.GATHERING:
                    return heartbeat_response(ErrorCode.rebalance_in_progress)
            case SyncGroupRequest(), SyncGroupResponse(error_code=ErrorCode.none):
                self._saw_member(request, host)
            case LeaveGroupRequest(), LeaveGroupResponse():
                for leaving in request.members:
                    self.connected.pop(leaving.member_id, None)
                self._tell()
            case DescribeGroupsRequest(), DescribeGroupsResponse():
                groups = [replace(group, members=self.at_home(group.members)) for group in answer.groups]
                return replace(answer, groups=tuple(groups))
            case ConsumerGroupHeartbeatRequest(), ConsumerGroupHeartbeatResponse():
                return self._saw_consumer(request, answer, host)
            case _:
                pass
        return answer

    def _saw_consumer(
        self, request: ConsumerGroupHeartbeatRequest, response: ConsumerGroupHeartbeatResponse, host: str
    ) -> ConsumerGroupHeartbeatResponse:
        """The same for a member of a consumer group. When the group is about to move, it is told to give up its partitions."""
        member_id, code = response.member_id or request.member_id, response.error_code
        if request.member_epoch < JOINING or code in (ErrorCode.unknown_member_id, ErrorCode.fenced_member_epoch):
            self.connected.pop(member_id, None)
        elif code is ErrorCode.none:
            member = Connected(response.member_epoch, request.instance_id, is_consumer=True, host=host)
            known = self.connected.setdefault(member_id, member)
            known.generation = response.member_epoch
            known.rebalance_timeout_ms = max(to_ms(request.rebalance_timeout), 0) or known.rebalance_timeout_ms
            owned, assignment = request.topic_partitions, response.assignment
            assigned = () if assignment is None else assignment.topic_partitions
            if owned is not None or assigned:
                known.has_partitions = bool(partitions_in(owned or ()) or partitions_in(assigned))
            if self.phase is Phase.GATHERING:
                nothing = AssignedTopics(topic_partitions=()) if known.has_partitions else None
                response = replace(response, assignment=nothing)
        self._tell()
        return response

    def _saw_member(self, request: HeartbeatRequest | SyncGroupRequest, host: str) -> None:
        known = self.connected.get(request.member_id)
        if known is None:
            member = Connected(request.generation_id, request.group_instance_id, host=host)
            self.connected[request.member_id] = member
            self._tell()
        else:
            known.generation = request.generation_id

    def connect(self, members: Iterable[SeenMember]) -> None:
        """These are connected here: the members of a group that lives here."""
        for each in members:
            if isinstance(each, DescribedConsumer):
                member = Connected(
                    each.member_epoch, each.instance_id, is_consumer=is_consumer(each), host=each.client_host
                )
                member.has_partitions = bool(each.assignment.topic_partitions)
            else:
                member = Connected(NO_GENERATION, each.group_instance_id, host=each.client_host)
            self.connected[each.member_id] = member

    def at_home(self, members: Iterable[M]) -> tuple[M, ...]:
        """The members with the addresses of those that are connected here."""
        known = [(member, self.connected.get(member.member_id)) for member in members]
        return tuple(member if here is None else replace(member, client_host=here.host) for member, here in known)

    def keep_members(self, members: Sequence[SeenMember]) -> None:
        """These are all members, as the source has them."""
        member_ids = {member.member_id for member in members}
        for member in members if self.phase is Phase.OPEN else ():
            if isinstance(member, DescribedConsumer) and member.member_id in self.connected:
                self.connected[member.member_id].has_partitions = bool(member.assignment.topic_partitions)
        for member_id in [each for each in self.connected if each not in member_ids and each not in self.joining]:
            del self.connected[member_id]
        for member_id in [each for each, turn in self._turns.items() if not turn.locked()]:
            del self._turns[member_id]

    def direct_members(self, members: Iterable[SeenMember]) -> tuple[str, ...]:
        """Of these members, those that are connected to the source itself."""
        return tuple([shown(member) for member in members if member.member_id not in self.connected])

    # The move

    def become(self, phase: Phase) -> None:
        self.phase = phase
        self._tell()

    async def changed(self) -> None:
        """Wait until a phase begins, a request ends, or a member comes or goes."""
        await self._changed.wait()

    async def wait_to_join(self, request: JoinGroupRequest) -> None:
        """A member has come to join while the others are still to come."""
        member_id = request.member_id
        self.joining[member_id] = self.joining.get(member_id, 0) + 1
        self._tell()
        try:
            while self.phase in (Phase.GATHERING, Phase.HELD):
                await self.changed()
        finally:
            self.joining[member_id] -= 1
            if not self.joining[member_id]:
                del self.joining[member_id]
            self._tell()

    @property
    def late(self) -> list[str]:
        """Connected members that have neither come to join nor given up their partitions yet."""
        return [
            member_id
            for member_id, member in self.connected.items()
            if member_id not in self.joining and (member.has_partitions or not member.is_consumer)
        ]

    def _tell(self) -> None:
        self._changed.set()  # which wakes all that wait
        self._changed.clear()
