"""More idempotent producers than ``leader.producers_max``, each of which writes one batch and later retries it.

A retry may be written again only if the limit is filled by producers that may have been active more recently. To know
their number, the crowd must include all idempotent producers of the run.
"""

import asyncio
import math
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from kio.schema.errors import ErrorCode

from tests.sim import kafka
from tests.sim.clients import NOT_NOW, World
from tests.sim.kafka import Client, Gone, Part
from tests.sim.shape import SKEW_MS_MAX, Shape

_TOPIC = "crowded"
_PARTS = [Part(_TOPIC, index) for index in range(8)]
_FIRST_PRODUCER_ID = 10**9


@dataclass(slots=True)
class _Member:
    part: Part
    batch: bytes
    sent_ms: int
    offset: int | None = None
    active_ms_max: float = 0.0
    """The latest time at which a leader may have appended the batch. It is infinite while an outcome is unknown."""


class Crowd:
    def __init__(self, shape: Shape, world: World, client: Client) -> None:
        self._count_max = shape.limits.leader.producers_max
        self._world = world
        self._client = client
        self._members: list[_Member] = []

    async def prepare(self) -> None:
        """Create the topic, with the producers of finished jobs. A file WAL's replay would renew their append times."""
        await kafka.ensure_topic(self._client, _TOPIC, len(_PARTS), {"raylog.wal": "object"})
        finished = [self._join(part) for part in _PARTS * self._client.rng.randint(2, 4)]
        while unwritten := [member for member in finished if member.offset is None]:
            await self._send(unwritten)
            await asyncio.sleep(1.1 * SKEW_MS_MAX / 1000)

    async def run(self) -> None:
        rng = self._client.rng
        while not self._world.is_over:
            parts = rng.sample(_PARTS, rng.choice((1, 1, 3)))
            active = [self._join(rng.choice(parts)) for _ in range(rng.randint(2, self._count_max // 2))]
            await self._send(active)
            await self._client.rest(3.0)
            await self._send([*active, rng.choice(self._members[: -len(active)])])
        await asyncio.sleep(2 * SKEW_MS_MAX / 1000)  # so that the run's final producers are the most recent ones

    def _join(self, part: Part) -> _Member:
        now_ms, producer_id = self._world.clock.wall_ms(), _FIRST_PRODUCER_ID + len(self._members)
        at_ms = now_ms + self._client.rng.randint(-600_000, 600_000)
        batch = kafka.batch_of(["x"], at_ms, producer_id=producer_id, producer_epoch=0, base_sequence=0)
        self._members.append(_Member(part, batch, now_ms))
        return self._members[-1]

    async def _send(self, members: Sequence[_Member]) -> None:
        with suppress(Gone):
            connection = await self._client.connection()
            sent = [(one, one.active_ms_max, kafka.send_batch(connection, one.part, one.batch)) for one in members]
            for member in members:
                member.active_ms_max = math.inf
            for member, before_ms, response in sent:
                error, offset = kafka.produce_outcome(await connection.answer(response))
                if error is ErrorCode.none:
                    self._check(member, offset)
                    member.offset, member.active_ms_max = offset, max(before_ms, self._world.clock.wall_ms())
                elif error not in NOT_NOW:
                    self._world.odd(f"{self._client.name} was told {error.name} for {member.part}")
                elif error is not ErrorCode.request_timed_out:
                    member.active_ms_max = before_ms

    def _check(self, member: _Member, offset: int) -> None:
        recent = sum(other.active_ms_max >= member.sent_ms - SKEW_MS_MAX for other in self._members)
        if member.offset not in (None, offset) and recent <= self._count_max:
            self._world.odd(
                f"early eviction: {member.part}@{member.offset} was written again at {offset}, although only {recent} "
                f"of {self._count_max} producers were active"
            )
