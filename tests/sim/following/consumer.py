"""A consumer that fetches each partition from the broker in Metadata."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from kio.schema.errors import ErrorCode

from tests.sim import kafka
from tests.sim.clients import NOT_NOW, World
from tests.sim.following.brokers import Address, Brokers
from tests.sim.kafka import Client, Gone, Part


class FollowingConsumer:
    def __init__(self, world: World, client: Client, brokers: Brokers, parts: Sequence[Part]) -> None:
        self.brokers = brokers
        self.logs: dict[Part, list[str]] = {part: [] for part in parts}
        self._world = world
        self._client = client

    async def poll(self) -> None:
        await asyncio.gather(*(self._fetch(one) for one in dict.fromkeys(self.brokers.leaders.values()) if one))

    async def read_to_end(self) -> None:
        for part, log in self.logs.items():
            while await self._end(part) != len(log):
                await self.poll()
                await self._client.rest(0.2)

    async def _end(self, part: Part) -> int:
        try:
            return (await kafka.list_offset(self._client, part, kafka.LATEST))[1]
        except Gone:
            return -1

    async def _fetch(self, address: Address) -> None:
        positions = {part: len(log) for part, log in self.logs.items() if self.brokers.leaders.get(part) == address}
        if (connection := self.brokers.ready(address)) is None:
            return
        with suppress(Gone):
            for part, fetched in (await kafka.fetch(self._client, positions, connection=connection)).items():
                if fetched.error in NOT_NOW:
                    self._world.trace.event("refetch", f"{part} {fetched.error.name}")
                    self.brokers.refresh([part.topic])
                elif fetched.error is not ErrorCode.none:
                    self._world.odd(f"{self._client.name} was told {fetched.error.name} for {part}")
                for record in fetched.records:
                    assert record.offset == len(self.logs[part]), f"{part} has no gaps"
                    self.logs[part].append(record.value)
