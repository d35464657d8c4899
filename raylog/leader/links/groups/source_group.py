"""The local proxy state of a group that is coordinated by a source cluster, or is about to move back to one. Does no
I/O.

This in-memory state is the only record of which members are connected to this cluster. A new coordinator starts without
it, and rediscovers the members from their next heartbeats.
"""

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any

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


class Phase(Enum):
    OPEN = "open"
    """All requests are forwarded."""
    GATHERING = "gathering"
    """A move is being prepared. Members are told to rejoin, which makes them commit first, and their joins are held."""
    HELD = "held"
    """The move is in progress, and requests are held."""
    MOVED = "moved"
    """The move has completed."""


@dataclass(slots=True, eq=False)
class Connected:
    """A group member that connects to this cluster during a migration, instead of directly to the source cluster."""

    generation: int
    group_instance_id: str | None
    rebalance_timeout_ms: int = 0
    """The member's rebalance timeout, or 0 if it joined before this coordinator started."""
    is_consumer: bool = False
    """Whether the member uses the consumer group protocol (KIP-848)."""
    host: str = ""
    """The member's address for DescribeGroups. The source sees only this cluster's address."""
    has_partitions: bool = True


class SourceGroup:
    def __init__(self, group_id: str, link: str, *, is_here: bool = False) -> None:
        self.group_id = group_id
        self.link = link
        self.is_here = is_here
        """Whether the group is still coordinated locally, while it prepares to move back to the source."""
        self.phase = Phase.OPEN
        self.connected: dict[str, Connected] = {}
        """The members connected to this cluster, by member id."""
        self.joining: dict[str, int] = {}
        """The number of held JoinGroup requests, by member id."""
        self.changes = 0
        """Counts the requests that may have changed offsets. Offsets read before the last increment may be stale."""
        self._in_flight = 0
        self._commit_locks: dict[str, asyncio.Lock] = {}
        self._changed = asyncio.Event()

    # Requests

    @contextmanager
    def changing(self) -> Iterator[None]:
        """Count a request that may change the group's committed offsets as in flight, for the duration of this context.
        The group cannot move between clusters until all such requests have finished."""
        self._in_flight += 1
        try:
            yield
        finally:
            self._in_flight -= 1
            self.changes += 1
            self._notify()

    @property
    def is_quiet(self) -> bool:
        """Whether no request that may change the group's offsets is in flight."""
        return not self._in_flight

    def commit_lock(self, member_id: str) -> asyncio.Lock:
        """Return the lock that serialises a member's commits, so that a retried commit cannot overwrite a later one."""
        return self._commit_locks.setdefault(member_id, asyncio.Lock())

    def refused(self, request: Any) -> Answer | None:
        """Return an error response if the request must be rejected because its group is moving between clusters, or
        else None.

        Heartbeat and SyncGroup are rejected during and after the move. Offset commits from the old members are rejected
        after it. The errors make the member rejoin.
        """
        is_moving = self.phase in (Phase.HELD, Phase.MOVED)
        if isinstance(request, HeartbeatRequest | SyncGroupRequest) and is_moving:
            return refusal(request, ErrorCode.rebalance_in_progress)
        is_commit = isinstance(request, OffsetCommitRequest | TxnOffsetCommitRequest)
        if is_commit and self.phase is Phase.MOVED and request.member_id in self.connected:
            # The member can commit after it has rejoined. Producers do not understand REBALANCE_IN_PROGRESS.
            is_transactional = isinstance(request, TxnOffsetCommitRequest)
            return refusal(
                request, ErrorCode.illegal_generation if is_transactional else ErrorCode.rebalance_in_progress
            )
        return None

    def has_to_wait(self, request: object) -> bool:
        return self.phase is Phase.HELD or (self.phase is Phase.GATHERING and isinstance(request, JoinGroupRequest))

    def observe_response(self, request: Any, response: Answer, host: str) -> Answer | Payload:
        """Inspect a proxied group request and its response, to track which members are connected to this cluster.

        ``host`` is the client's address. Returns the response for the client, which may be altered, for example to
        trigger a rebalance before the group moves between clusters.
        """
        match request, response:
            case JoinGroupRequest(), JoinGroupResponse(error_code=ErrorCode.none):
                timeout_ms = to_ms(request.rebalance_timeout)
                member = Connected(response.generation_id, request.group_instance_id, timeout_ms, host=host)
                self.connected[response.member_id] = member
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
                self._notify()
            case DescribeGroupsRequest(), DescribeGroupsResponse():
                groups = [replace(group, members=self.with_client_hosts(group.members)) for group in response.groups]
                return replace(response, groups=tuple(groups))
            case ConsumerGroupHeartbeatRequest(), ConsumerGroupHeartbeatResponse():
                return self._saw_consumer(request, response, host)
            case _:
                pass
        return response

    def _saw_consumer(
        self, request: ConsumerGroupHeartbeatRequest, response: ConsumerGroupHeartbeatResponse, host: str
    ) -> ConsumerGroupHeartbeatResponse:
        """Track a KIP-848 member from its heartbeat. If the group is about to move, tell it to revoke its
        partitions."""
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
        self._notify()
        return response

    def _saw_member(self, request: HeartbeatRequest | SyncGroupRequest, host: str) -> None:
        known = self.connected.get(request.member_id)
        if known is None:
            member = Connected(request.generation_id, request.group_instance_id, host=host)
            self.connected[request.member_id] = member
            self._notify()
        else:
            known.generation = request.generation_id

    def connect(self, members: Iterable[SeenMember]) -> None:
        """Record all of a local group's members as connected to this cluster, before the group fails back to the source
        cluster."""
        for each in members:
            if isinstance(each, DescribedConsumer):
                member = Connected(
                    each.member_epoch, each.instance_id, is_consumer=is_consumer(each), host=each.client_host
                )
                member.has_partitions = bool(each.assignment.topic_partitions)
            else:
                member = Connected(NO_GENERATION, each.group_instance_id, host=each.client_host)
            self.connected[each.member_id] = member

    def with_client_hosts[M: (DescribedGroupMember, DescribedConsumer)](self, members: Iterable[M]) -> tuple[M, ...]:
        """Return the group's ``members`` with their real addresses in ``client_host``.

        If a member connects through this cluster, the source cluster sees only this cluster's address. Other members
        are returned unchanged.
        """
        known = [(member, self.connected.get(member.member_id)) for member in members]
        return tuple(member if here is None else replace(member, client_host=here.host) for member, here in known)

    def keep_members(self, members: Sequence[SeenMember]) -> None:
        """Stop tracking members that have left the group. ``members`` is the complete list from its coordinator.

        A member is kept if its JoinGroup request is waiting here. Unless the group is moving between clusters, this
        also updates which KIP-848 members own partitions.
        """
        member_ids = {member.member_id for member in members}
        for member in members if self.phase is Phase.OPEN else ():
            if isinstance(member, DescribedConsumer) and member.member_id in self.connected:
                self.connected[member.member_id].has_partitions = bool(member.assignment.topic_partitions)
        for member_id in [each for each in self.connected if each not in member_ids and each not in self.joining]:
            del self.connected[member_id]
        for member_id in [each for each, turn in self._commit_locks.items() if not turn.locked()]:
            del self._commit_locks[member_id]

    def direct_members(self, members: Iterable[SeenMember]) -> tuple[str, ...]:
        """Return display names for the members that are connected directly to the source."""
        return tuple([shown(member) for member in members if member.member_id not in self.connected])

    # The move

    def become(self, phase: Phase) -> None:
        self.phase = phase
        self._notify()

    async def changed(self) -> None:
        """Wait for the next change that matters to the group's move between clusters: the move enters another phase, a
        request that changes offsets finishes, or a member's state changes."""
        await self._changed.wait()

    async def wait_to_join(self, request: JoinGroupRequest) -> None:
        """Delay a member's JoinGroup request until the group's move between clusters has completed or been
        cancelled."""
        member_id = request.member_id
        self.joining[member_id] = self.joining.get(member_id, 0) + 1
        self._notify()
        try:
            while self.phase in (Phase.GATHERING, Phase.HELD):
                await self.changed()
        finally:
            self.joining[member_id] -= 1
            if not self.joining[member_id]:
                del self.joining[member_id]
            self._notify()

    @property
    def late(self) -> list[str]:
        """The ids of the members that are not yet ready for the group to move between clusters.

        A classic member is ready once it has sent JoinGroup, and a KIP-848 member once it has revoked its partitions.
        """
        return [
            member_id
            for member_id, member in self.connected.items()
            if member_id not in self.joining and (member.has_partitions or not member.is_consumer)
        ]

    def _notify(self) -> None:
        self._changed.set()  # wakes all current waiters
        self._changed.clear()
