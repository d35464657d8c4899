"""Moves groups from the source of a link to the coordinator here, or back. Their members go on at the record where they were.

1. Members are told to join anew, by the answers to their heartbeats. Before they join they commit, still to the old home. Their
   joins wait here until all have come, or the slowest has had its rebalance timeout. Heartbeats for those that wait keep them in
   the group, should the move be called off.
2. Transactions that are to commit offsets end. Then all requests wait, and what is under way ends.
3. The offsets are read from the old home and written to the new one. The coordinator here records where the group lives now. If
   it lives here, that is one append with its offsets.
4. The members join in the new home, find these offsets, and are taken out of the group in the old one.

A coordinator that dies on the way leaves the group where it is, as long as the record is not durable. If the source does not
answer in time, or another member has connected to it, everything goes on as before.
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
from raylog.model.logs import fields
from raylog.protocol.error_codes import error_codes
from raylog.protocol.kafka.consumer_groups import ConsumerGroupHeartbeatRequest
from raylog.protocol.kafka.groups import HeartbeatRequest, LeaveGroupRequest, MemberIdentity
from raylog.protocol.values import group_id, i32
from raylog.source.records import Place

_UNSTABLE_S: Final = 0.1
"""The pause before offsets are read again that a transaction may still change."""


@dataclass(eq=False)
class Move(ABC):
    """The methods raise RaylogError: then the group stays where it is."""

    goes_back: ClassVar[bool] = False

    groups: LinkedGroups
    here: LocalGroup
    group: SourceGroup
    is_lost: bool = False
    """There is nobody to ask about the group any more."""

    async def ask(self, event: ClientRequest[Any]) -> Any:
        """The answer of the coordinator that the group has before the move."""
        return await (self.here.ask(event) if self.goes_back else self.groups.source.ask(self.group.link, event))

    def check(self, seen: GroupState) -> None:  # noqa: B027 (all members of a group that goes back are connected here)
        """Raises RetryError if a member would be left behind."""

    @abstractmethod
    async def settle(self, seen: GroupState | None) -> None:
        """The group has its new home, with these offsets. None: only the copy of its offsets is left."""

    @property
    def new_home(self) -> Home:
        return Home(self.group.link, has_moved=not self.goes_back)

    async def until_certain(self) -> None:  # noqa: B027 (most moves need not wait)
        """Wait while it is open whether the record of the new home will be durable."""

    async def finish(self) -> None:
        """The members have been sent to their new home: take them out of the group in the old one, where they would stay for
        their session timeouts."""
        name, connected = group_id(self.group.group_id), self.group.connected
        classic = [MemberIdentity(member_id=each) for each, member in connected.items() if not member.is_consumer]
        if classic:
            await self._tell(LeaveGroupRequest(group_id=name, members=tuple(classic)))
        for member_id, member in connected.items():
            if member.is_consumer:
                leaving = ConsumerGroupHeartbeatRequest(
                    group_id=name, member_id=member_id, member_epoch=i32(LEAVING), topic_partitions=None
                )
                await self._tell(leaving)

    async def keep_alive(self) -> None:
        """Members that wait here send no heartbeats. Those that have died need not be waited for."""
        group = self.group
        for member_id, member in list(group.connected.items()):
            if member_id in group.joining:
                beat = HeartbeatRequest(
                    group_id=group_id(group.group_id),
                    generation_id=i32(member.generation),
                    member_id=member_id,
                    group_instance_id=member.group_instance_id,
                )
                await self._tell(beat)
        seen = await state_of(self.ask, group.group_id)
        group.keep_members(seen.members)
        self.check(seen)

    async def look(self) -> GroupState:
        """The group when no open transaction can change its offsets."""
        while True:
            seen = await state_of(self.ask, self.group.group_id, require_stable=True)
            self.check(seen)
            if seen.is_stable:
                return seen
            await self.groups.environment.clock.sleep(_UNSTABLE_S)

    async def _tell(self, request: LeaveGroupRequest | HeartbeatRequest | ConsumerGroupHeartbeatRequest) -> None:
        await self.ask(own_request(self.group.group_id, request))


@dataclass(eq=False)
class MoveHere(Move):
    """From the source of a link. A group whose source is gone for good moves with the copy of its offsets."""

    is_forced: bool = False
    """Members that are connected to the source do not count."""

    def check(self, seen: GroupState) -> None:
        direct = self.group.direct_members(seen.members)
        if direct and not self.is_forced:
            raise RetryError(f"Members are connected to the source itself: {', '.join(direct)}.")
        linked = self.groups.topics.linked(self.group.link)
        if any(seen.has_unknown_topics or topic in seen.topics for topic in linked):
            raise RetryError("Its topics have been returned to the source meanwhile.")

    async def settle(self, seen: GroupState | None) -> None:
        """All offsets get the present time, so that they do not expire before the members are back."""
        group, topics = self.group, self.groups.topics
        await topics.refresh()
        offsets = self.here.offsets
        gone: tuple[Place, ...] = ()
        if seen is not None:
            self.check(seen)
            wanted = source_offsets.to_keep(seen, topics)
            gone = await self.groups.source.gone(group.link, offsets, wanted)
            offsets = {place: one for place, one in {**offsets, **wanted}.items() if place not in gone}
        await self.here.settle(self.new_home, offsets.values(), gone)
        places = () if seen is None else seen.offsets
        self.groups.environment.logger.info(
            "a group has moved here from the source of its link",
            extra=fields(
                group=group.group_id,
                link=group.link,
                offsets=len(offsets),
                topics_not_here=sorted({topic for topic, _ in places if topics.id_of(topic) is None}),
            ),
        )

    async def finish(self) -> None:
        """The members that have waited join now, and there are no others to wait for."""
        while self.group.joining:
            await self.group.changed()
        with suppress(RaylogError):
            await self.here.ask(own_request(self.group.group_id, StartGroup()))
        await super().finish()


class MoveBack(Move):
    """To the source, which decides for the group's topics again. Offsets of topics that only exist here stay here."""

    goes_back = True
    _recorded: "asyncio.Future[object] | None" = None

    async def settle(self, seen: GroupState | None) -> None:
        assert seen is not None
        group, topics = self.group, self.groups.topics
        wanted = source_offsets.to_keep(seen, topics).values()
        offsets = tuple([one for one in wanted if topics.link_of(one.topic) == group.link])
        if offsets:
            commit = source_offsets.commit_request(group.group_id, offsets)
            for code in error_codes(await self.groups.source.ask(group.link, commit)):
                raise RetryError(f"The source does not take the group's offsets: {code.name}.")
        self._recorded = asyncio.ensure_future(self.here.settle(self.new_home, goes_back=True))
        await asyncio.shield(self._recorded)
        self.groups.environment.logger.info(
            "a group has gone back to the source of its link",
            extra=fields(group=group.group_id, link=group.link, offsets=len(offsets)),
        )

    async def until_certain(self) -> None:
        """The source does not wait for the record, as a coordinator here does with its answers."""
        if self._recorded is not None:
            with suppress(RaylogError):
                await asyncio.shield(self._recorded)


_JOIN_S_MAX: Final = 60.0
"""For members whose rebalance timeout is not known."""
_HEARTBEAT_S: Final = 2.0
_STABLE_S_MAX: Final = 60.0
"""How long a move waits for transactions before it is called off."""
_HOLD_S_MAX: Final = 5.0
"""How long requests wait before a move is called off."""
_REST_S: Final = 0.5
"""After a move that was called off, the group is left alone. Each time it is for twice as long."""
_REST_S_MAX: Final = 60.0


class Mover:
    def __init__(self, environment: Environment) -> None:
        self._clock = environment.clock
        self._logger = environment.logger
        self._tasks = Tasks(environment.fail)
        self._moving: set[str] = set()
        self._rests: dict[str, tuple[float, float]] = {}
        """Groups whose last move was called off: how long they are left alone, and until when."""

    def may_begin(self, group_id: str) -> bool:
        """Whether the group is at rest, and a move of it was not called off just now."""
        _, rests_until_s = self._rests.get(group_id, (0.0, 0.0))
        return group_id not in self._moving and self._clock.monotonic() >= rests_until_s

    def begin(self, move: Move) -> None:
        """Move a group, unless that has begun already."""
        group_id = move.group.group_id
        if self.may_begin(group_id):
            self._moving.add(group_id)
            self._tasks.begin(self._move(move)).add_done_callback(lambda _: self._moving.remove(group_id))

    def stop(self) -> None:
        """Move nothing more. Idempotent."""
        self._tasks.cancel()

    async def _move(self, move: Move) -> None:
        group = move.group
        try:
            if not move.is_lost:
                await self._gather(move)
                async with asyncio.timeout(_STABLE_S_MAX):
                    await move.look()
            group.become(Phase.HELD)
            async with asyncio.timeout(_HOLD_S_MAX):
                while not group.is_quiet:
                    await group.changed()
                await move.settle(None if move.is_lost else await move.look())
        except (RaylogError, TimeoutError) as error:
            await move.until_certain()
            rest_s = min(2 * self._rests.get(group.group_id, (_REST_S / 2, 0.0))[0], _REST_S_MAX)
            self._rests[group.group_id] = rest_s, self._clock.monotonic() + rest_s
            self._logger.warning(
                "a group cannot move between this cluster and the source of its link yet",
                extra=fields(group=group.group_id, link=group.link, error=error or "the source took too long"),
            )
        finally:
            is_done = move.here.home == move.new_home  # the coordinator's answers wait until that is durable
            if is_done:
                self._rests.pop(group.group_id, None)
            if is_done or group.is_here:
                move.groups.forget(group)
            group.become(Phase.MOVED if is_done else Phase.OPEN)
        if is_done and group.connected:
            with suppress(RaylogError):
                await move.finish()

    async def _gather(self, move: Move) -> None:
        """Wait until all members have come to join."""
        group = move.group
        if not group.connected:
            return
        group.become(Phase.GATHERING)
        timeouts_s = [member.rebalance_timeout_ms / 1000 or _JOIN_S_MAX for member in group.connected.values()]
        give_up_s = self._clock.monotonic() + max(timeouts_s)
        look_s = self._clock.monotonic() + _HEARTBEAT_S
        while group.late and (now_s := self._clock.monotonic()) < give_up_s:
            if now_s >= look_s:
                await move.keep_alive()
                look_s = self._clock.monotonic() + _HEARTBEAT_S
            with suppress(TimeoutError):
                async with asyncio.timeout(_HEARTBEAT_S):
                    await group.changed()
