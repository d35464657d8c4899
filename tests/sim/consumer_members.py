"""Simulated members of consumer groups (KIP-848). They join, resume from the committed offsets, commit, leave, restart
and lose responses."""

from dataclasses import dataclass, field
from typing import Any
from uuid import UUID

from kio.schema.errors import ErrorCode

from raylog.protocol.values import ms
from tests.sim import kafka
from tests.sim.clients import World
from tests.sim.kafka import Api, Client, Gone, Part, part_of
from tests.sim.members import GROUP_NOT_NOW, Member, committed_offsets

HEARTBEAT = Api(68, 1)


@dataclass
class Uses:
    """Tracks each assignment of a partition to a member (a *use*), as the members report it. A member must not commit
    for a partition that another member has used since."""

    count: int = 0
    latest: dict[Part, tuple[int, float]] = field(default_factory=dict)
    """For each partition, the use that committed last, and when that commit was acknowledged."""

    def begin(self) -> int:
        self.count += 1
        return self.count


class ConsumerMember(Member):
    _COMMIT = Api(8, 9)

    def __init__(self, world: World, client: Client, group: str, uses: Uses, *, processing_s_max: float) -> None:
        super().__init__(world, client, group)
        self._uses = uses
        self._processing_s_max = processing_s_max
        self._member_id = client.name
        self._generation = 0
        self._assigned: dict[Part, int] = {}
        """The member's assigned partitions, each with the number of its use."""
        self._names: dict[UUID, str] = {}
        self._says_all = True
        self._lost = 0
        """The number of responses that the member may have missed since the last one that it applied."""

    async def run(self) -> None:
        while not self._world.is_over:
            try:
                await self._live()
            except Gone:
                self._says_all = True
                self._lost += 1
                self._client.hang_up()
            await self._client.rest(0.3)

    def _forget(self) -> None:
        """Discard the membership state, so that the member rejoins from scratch."""
        self._generation, self._owned, self._assigned, self._says_all, self._lost = 0, {}, {}, True, 0

    async def _live(self) -> None:
        chance = self._client.rng.random()
        leave_chance = 0.15 if self._processing_s_max else 0.02  # slow members get here less often
        if chance < leave_chance and self._generation > 0:
            await self._ask(-1)
            self._forget()
        elif chance < 0.05:
            self._forget()  # like a client that was removed from the group, or assumes that it was
        await self._heartbeat()
        missing = [part for part in self._world.left(self._assigned) if part not in self._owned]
        if missing:
            found = await committed_offsets(self._world, self._client, self._group, missing)
            self._session += 1
            self._owned |= {part: max(0, offset) for part, offset in (found or {}).items()}
        self._owned = self._world.left(self._owned)
        if self._owned:
            await self._read()
            if self._processing_s_max and self._client.rng.random() < 0.3:
                await self._client.rest(self._processing_s_max)
            await self._commit()

    async def _heartbeat(self) -> bool:
        answer = await self._ask(self._generation)
        if self._client.rng.random() < 0.1:
            raise Gone  # Simulate a lost response.
        error = answer.error_code
        self._world.trace.event("beat", f"{self._client.name} epoch {self._generation} {error.name}")
        if error is ErrorCode.unknown_member_id or (error is ErrorCode.fenced_member_epoch and self._lost > 1):
            self._forget()  # Coordinators accept the previous epoch, but no older one.
        elif error is not ErrorCode.none:
            self._says_all = True  # as Kafka's clients do, because the heartbeat may still have taken effect
            self._lost += 1
            if error not in GROUP_NOT_NOW:
                self._world.odd(f"{self._client.name} was told {error.name} by ConsumerGroupHeartbeat")
            return False
        else:
            self._generation, self._says_all, self._lost = answer.member_epoch, False, 0
            if answer.assignment is not None:
                await self._take(answer.assignment.topic_partitions)
        return error is ErrorCode.none

    async def _ask(self, epoch: int) -> Any:
        values: dict[str, Any] = {"rebalance_timeout": ms(-1), "subscribed_topic_names": None, "topic_partitions": None}
        if self._says_all and epoch >= 0:
            names = sorted({part.topic for part in self._world.parts})
            owned = [
                part_of(HEARTBEAT, "TopicPartitions", topic_id=topic_id, partitions=numbers)
                for topic_id, name in self._names.items()
                if (numbers := tuple(part.index for part in self._assigned if part.topic == name))
            ]
            values = {
                "rebalance_timeout": ms(6_000),
                "subscribed_topic_names": tuple(names),
                "topic_partitions": tuple(owned),
            }
        return await self._client.ask(
            HEARTBEAT,
            "ConsumerGroupHeartbeat",
            group_id=self._group,
            member_id=self._member_id,
            member_epoch=epoch,
            **values,
        )

    async def _take(self, topics: Any) -> None:
        if any(topic.topic_id not in self._names for topic in topics):
            await self._learn_names()
            if any(topic.topic_id not in self._names for topic in topics):
                raise Gone  # The gateway does not know the topic yet. The next heartbeat is a full one.
        now = {Part(self._names[topic.topic_id], index) for topic in topics for index in topic.partitions}
        if now != self._assigned.keys():
            # The next heartbeat reports the revoked partitions. The records read from them are already committed.
            self._says_all = True
            self._assigned = {part: self._assigned.get(part) or self._uses.begin() for part in sorted(now)}
            self._owned = {part: offset for part, offset in self._owned.items() if part in now}
            self._world.trace.event("assigned", f"{self._client.name} {[*map(str, self._assigned)]}")

    async def _learn_names(self) -> None:
        self._names |= await kafka.topic_names(self._client, sorted({part.topic for part in self._world.parts}))

    async def _commit(self) -> bool:
        asked_at = self._world.clock.monotonic()
        uses = {part: self._assigned[part] for part in self._owned}
        if not await super()._commit():
            return False
        for part, use in uses.items():
            latest, acknowledged_at = self._uses.latest.get(part, (0, 0.0))
            if latest > use and acknowledged_at < asked_at:
                self._world.odd(f"{self._client.name} still uses {part}, which another member has by now")
            elif latest <= use:
                self._uses.latest[part] = use, self._world.clock.monotonic()
        return True

    def _is_fine(self, error: ErrorCode, asked: str) -> bool:
        return error is ErrorCode.stale_member_epoch or super()._is_fine(error, asked)
