"""Moves a group from a link's source cluster to this cluster, or back, so that its members resume exactly where they
were.

1. Heartbeat responses tell the members to rejoin. They first commit their offsets, still to the old coordinator. Their
   JoinGroup requests are held until all have arrived or the longest rebalance timeout has passed. The leader sends
   heartbeats on behalf of waiting members, so that they stay in the group if the move is cancelled.
2. The move waits for transactions with pending offset commits to end. It then holds all new requests, and lets those in
   flight finish.
3. The offsets are copied from the old coordinator to the new one, and the local coordinator records which cluster now
   coordinates the group. For a move to this cluster, both happen in one append.
4. The members join the new coordinator, fetch these offsets, and are removed from the old group.

If the local coordinator crashes before its record is durable, the group stays where it was. The move is also cancelled
if the source does not respond in time, or if a member connects directly to the source.
"""

import asyncio
from abc import ABC, abstractmethod
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, ClassVar, Final

from raylog.coordination.homes import StartGroup
from raylog.coordination.internal import ClientRequest
from raylog.coordination.messages import LEAVING
from raylog.coordination.records import Home
from raylog.leader.environment import Environment
from raylog.leader.links.groups import source_offsets
from raylog.leader.links.groups.group_state import GroupState, own_request, state_of
from raylog.leader.links.groups.groups import LinkedGroups, LocalGroup
from raylog.leader.links.groups.source_group import Phase, SourceGroup
from raylog.leader.tasks import Tasks
from raylog.model.errors import RaylogError, RetryError
from raylog.model.runtime.logs import fields
from raylog.protocol.error_codes import error_codes
from raylog.protocol.kafka.consumer_groups import ConsumerGroupHeartbeatRequest
from raylog.protocol.kafka.groups import HeartbeatRequest, LeaveGroupRequest, MemberIdentity
from raylog.protocol.values import group_id, i32
from raylog.source.records import Place

_UNSTABLE_S: Final = 0.1
"""The delay before rereading offsets that an open transaction may still change."""


@dataclass(eq=False)
class Move(ABC):
    """One attempt to move a group between clusters. If a method raises RaylogError, the group stays where it is."""

    is_failback: ClassVar[bool] = False

    groups: LinkedGroups
    here: LocalGroup
    group: SourceGroup
    is_lost: bool = False
    """Whether the source is considered permanently unavailable, so that the move must not query it."""

    async def ask(self, event: ClientRequest[Any]) -> Any:
        """Send a request to the coordinator that the group is leaving, and return the response."""
        return await (self.here.ask(event) if self.is_failback else self.groups.source.ask(self.group.link, event))

    def check(self, seen: GroupState) -> None:  # noqa: B027 (only a move to this cluster needs a check)
        """Raise RetryError if the group cannot move between clusters now, for example because a member is connected
        directly to the source cluster. ``seen`` is the group's current state."""

    @abstractmethod
    async def settle(self, seen: GroupState | None) -> None:
        """Store the group's committed offsets in the destination cluster, and record that the group has moved.

        ``seen`` is the group's state in the cluster that it is leaving. It is None if that cluster is unavailable, in
        which case the offsets copied earlier are used.
        """

    @property
    def new_home(self) -> Home:
        return Home(self.group.link, has_moved=not self.is_failback)

    async def wait_for_outcome(self) -> None:  # noqa: B027 (most moves need not wait)
        """Wait until the write that records the group's move has either succeeded or failed."""

    async def finish(self) -> None:
        """After a group has moved between clusters, remove its members from the group in the cluster that it left. They
        would otherwise stay there until their sessions time out."""
        name, connected = group_id(self.group.group_id), self.group.connected
        classic = [MemberIdentity(member_id=each) for each, member in connected.items() if not member.is_consumer]
        if classic:
            await self._send(LeaveGroupRequest(group_id=name, members=tuple(classic)))
        for member_id, member in connected.items():
            if member.is_consumer:
                leaving = ConsumerGroupHeartbeatRequest(
                    group_id=name, member_id=member_id, member_epoch=i32(LEAVING), topic_partitions=None
                )
                await self._send(leaving)

    async def keep_alive(self) -> None:
        """Keep members' sessions alive while their group prepares to move to the other cluster.

        Members that are blocked in JoinGroup send no heartbeats, so this sends one for each. It also drops members that
        have left the group, so that the move does not wait for them.
        """
        group = self.group
        for member_id, member in list(group.connected.items()):
            if member_id in group.joining:
                beat = HeartbeatRequest(
                    group_id=group_id(group.group_id),
                    generation_id=i32(member.generation),
                    member_id=member_id,
                    group_instance_id=member.group_instance_id,
                )
                await self._send(beat)
        seen = await state_of(self.ask, group.group_id)
        group.keep_members(seen.members)
        self.check(seen)

    async def wait_for_stable_state(self) -> GroupState:
        """Wait until no open transaction can change the group's offsets, and return the group's state."""
        while True:
            seen = await state_of(self.ask, self.group.group_id, require_stable=True)
            self.check(seen)
            if seen.is_stable:
                return seen
            await self.groups.environment.clock.sleep(_UNSTABLE_S)

    async def _send(self, request: LeaveGroupRequest | HeartbeatRequest | ConsumerGroupHeartbeatRequest) -> None:
        await self.ask(own_request(self.group.group_id, request))


@dataclass(eq=False)
class MoveHere(Move):
    """One attempt to move a consumer group from a link's source cluster to this one. If the source is considered
    permanently unavailable, the group resumes from the committed offsets copied earlier."""

    is_forced: bool = False
    """Whether to move even if members are connected directly to the source."""

    def check(self, seen: GroupState) -> None:
        direct = self.group.direct_members(seen.members)
        if direct and not self.is_forced:
            raise RetryError(f"Members are connected directly to the source cluster: {', '.join(direct)}.")
        linked = self.groups.topics.linked(self.group.link)
        if any(seen.has_unknown_topics or topic in seen.topics for topic in linked):
            raise RetryError("The group's topics have meanwhile failed back to the source cluster.")
        if any(self.groups.ends.is_copy(self.group.link, topic) for topic in seen.topics):
            raise RetryError("The leader has not yet learnt where the group's topics ended at their promotion.")

    async def settle(self, seen: GroupState | None) -> None:
        """Store the consumer group's offsets in this cluster, and record that the group has moved here.

        All offsets get a fresh timestamp, so they cannot expire before the members rejoin.
        """
        group, topics = self.group, self.groups.topics
        await topics.refresh()
        offsets = self.here.offsets
        gone: tuple[Place, ...] = ()
        if seen is not None:
            self.check(seen)
            wanted = await self.groups.offsets_to_keep(group.link, self.here, seen)
            gone = await self.groups.source.gone(group.link, offsets, wanted)
            offsets = {place: one for place, one in {**offsets, **wanted}.items() if place not in gone}
        await self.here.settle(self.new_home, offsets.values(), gone)
        places = () if seen is None else seen.offsets
        self.groups.environment.logger.info(
            "moved a group here from its link's source cluster",
            extra=fields(
                group=group.group_id,
                link=group.link,
                offsets=len(offsets),
                topics_not_here=sorted({topic for topic, _ in places if topics.id_of(topic) is None}),
            ),
        )

    async def finish(self) -> None:
        """Pass the waiting JoinGroup requests to the local coordinator, and start the group without waiting for more
        members. Then remove the members from the group in the source cluster."""
        while self.group.joining:
            await self.group.changed()
        with suppress(RaylogError):
            await self.here.ask(own_request(self.group.group_id, StartGroup()))
        await super().finish()


class MoveBack(Move):
    """One attempt to move a consumer group to a link's source cluster, after its topics have failed back. Only its
    committed offsets for that link's topics are copied there."""

    is_failback = True
    _recorded: asyncio.Future[object] | None = None

    async def settle(self, seen: GroupState | None) -> None:
        assert seen is not None
        group, topics = self.group, self.groups.topics
        wanted = source_offsets.to_keep(seen, topics).values()
        offsets = tuple([one for one in wanted if topics.link_of(one.topic) == group.link])
        if offsets:
            commit = source_offsets.commit_request(group.group_id, offsets)
            for code in error_codes(await self.groups.source.ask(group.link, commit)):
                raise RetryError(f"The source cluster rejected the group's offsets: {code.name}.")
        self._recorded = asyncio.ensure_future(self.here.settle(self.new_home, is_failback=True))
        await asyncio.shield(self._recorded)
        self.groups.environment.logger.info(
            "moved a group back to its link's source cluster",
            extra=fields(group=group.group_id, link=group.link, offsets=len(offsets)),
        )

    async def wait_for_outcome(self) -> None:
        """Wait until the local coordinator's write of the group's failback has succeeded or failed.

        Members' requests must stay paused until then, or they could reach the source cluster before the move is
        durable.
        """
        if self._recorded is not None:
            with suppress(RaylogError):
                await asyncio.shield(self._recorded)


_JOIN_S_MAX: Final = 60.0
"""How long to wait for a member whose rebalance timeout is unknown."""
_HEARTBEAT_S: Final = 2.0
_STABLE_S_MAX: Final = 60.0
"""How long a move waits for open transactions before it is cancelled."""
_HOLD_S_MAX: Final = 5.0
"""How long a move may hold requests before it is cancelled."""
_BACKOFF_S: Final = 0.5
"""The initial backoff after a cancelled move. It doubles with each further failure."""
_BACKOFF_S_MAX: Final = 60.0


class Mover:
    def __init__(self, environment: Environment) -> None:
        self._clock = environment.clock
        self._logger = environment.logger
        self._tasks = Tasks(environment.fail)
        self._moving: set[str] = set()
        self._backoffs: dict[str, tuple[float, float]] = {}
        """For each group whose last move was cancelled, the backoff duration and when it ends."""

    def may_begin(self, group_id: str) -> bool:
        """Return whether the group is neither moving nor backing off after a cancelled move."""
        _, retry_at_s = self._backoffs.get(group_id, (0.0, 0.0))
        return group_id not in self._moving and self._clock.monotonic() >= retry_at_s

    def begin(self, move: Move) -> None:
        """Start moving a consumer group between clusters in the background, unless it is already moving or is backing
        off after a failed attempt."""
        group_id = move.group.group_id
        if self.may_begin(group_id):
            self._moving.add(group_id)
            self._tasks.begin(self._move(move)).add_done_callback(lambda _: self._moving.remove(group_id))

    def stop(self) -> None:
        """Cancel all moves. Idempotent."""
        self._tasks.cancel()

    async def _move(self, move: Move) -> None:
        group = move.group
        try:
            if not move.is_lost:
                await self._gather(move)
                async with asyncio.timeout(_STABLE_S_MAX):
                    await move.wait_for_stable_state()
            group.become(Phase.HELD)
            async with asyncio.timeout(_HOLD_S_MAX):
                while not group.is_quiet:
                    await group.changed()
                await move.settle(None if move.is_lost else await move.wait_for_stable_state())
        except (RaylogError, TimeoutError) as error:
            await move.wait_for_outcome()
            backoff_s = min(2 * self._backoffs.get(group.group_id, (_BACKOFF_S / 2, 0.0))[0], _BACKOFF_S_MAX)
            self._backoffs[group.group_id] = backoff_s, self._clock.monotonic() + backoff_s
            self._logger.warning(
                "cannot move a group to or from its link's source cluster, retrying later",
                extra=fields(group=group.group_id, link=group.link, error=str(error) or "the source took too long"),
            )
        finally:
            is_done = move.here.home == move.new_home  # the coordinator responds only once this is durable
            if is_done:
                self._backoffs.pop(group.group_id, None)
            if is_done or group.is_here:
                move.groups.forget(group)
            group.become(Phase.MOVED if is_done else Phase.OPEN)
        if is_done and group.connected:
            with suppress(RaylogError):
                await move.finish()

    async def _gather(self, move: Move) -> None:
        """Make a group's members stop consuming and commit before the group moves between clusters, by triggering a
        rebalance.

        Returns once all members connected to this cluster have rejoined or revoked their partitions, or the longest
        rebalance timeout has passed.
        """
        group = move.group
        if not group.connected:
            return
        group.become(Phase.GATHERING)
        timeouts_s = [member.rebalance_timeout_ms / 1000 or _JOIN_S_MAX for member in group.connected.values()]
        give_up_s = self._clock.monotonic() + max(timeouts_s)
        heartbeat_at_s = self._clock.monotonic() + _HEARTBEAT_S
        while group.late and (now_s := self._clock.monotonic()) < give_up_s:
            if now_s >= heartbeat_at_s:
                await move.keep_alive()
                heartbeat_at_s = self._clock.monotonic() + _HEARTBEAT_S
            with suppress(TimeoutError):
                async with asyncio.timeout(_HEARTBEAT_S):
                    await group.changed()
