"""Transactional applications that keep their producer for as long as they can, and an operator who deletes and creates
their output topic meanwhile."""

import asyncio
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from kio.schema.errors import ErrorCode

from raylog.protocol.batches.batch import TRANSACTIONAL
from raylog.protocol.values import ms
from tests.sim import kafka
from tests.sim.clients import World
from tests.sim.kafka import Api, Client, Gone, Part, part_of
from tests.sim.lasting.requests import commit_fields, create, stable_offset
from tests.sim.transactions import (
    ADD_OFFSETS,
    ADD_PARTITIONS,
    FIND_COORDINATOR,
    NEW,
    OLD,
    RETRIED,
    TIMEOUT_MS,
    Lost,
    codes_of,
    fetch_committed,
)

OUTPUT = [Part("recreated", index) for index in range(3)]
"""The partitions that the output topic may have."""
_SETTLING_S_MAX = 40.0
_NOT_EXECUTED = {ErrorCode.concurrent_transactions}


class Processor:
    """Commits each transaction's number as its offset, and checks the offset while the next one runs.

    It gets a new epoch after a write or an EndTxn with an unknown outcome. Without KIP-890, that request could
    otherwise become part of a later transaction, as in Kafka.
    """

    def __init__(self, world: World, client: Client, *, writes: bool) -> None:
        self._world = world
        self._client = client
        self._writes = writes
        self._dialect = client.rng.choice((OLD, NEW)) if writes else OLD
        self._identity: dict[str, int] = {}
        self._sequences: Counter[Part] = Counter()
        self._number = 0
        self._may_be_committed = {-1}
        self._last_committed = -1
        self.has_finished = False

    async def run(self) -> None:
        while not self._world.is_over:
            with suppress(Lost, Gone):
                await self._init()
                while not self._world.is_over:
                    await self._transaction()
            await self._client.rest(0.3)
        try:
            async with asyncio.timeout(_SETTLING_S_MAX):
                await self._finish()
        except TimeoutError:
            self._world.odd(f"the transactional id {self._client.name} stays blocked")

    async def _finish(self) -> None:
        while not self.has_finished:
            await self._client.rest(1.0)
            with suppress(Lost, Gone):
                await self._init()
                offset = await self._check_offset()
                self.has_finished = offset is not None and offset >= self._last_committed

    async def _init(self, timeout_ms: int = TIMEOUT_MS, retried: set[ErrorCode] = _NOT_EXECUTED) -> None:
        await self._client.ask(FIND_COORDINATOR, "FindCoordinator", key=self._client.name, key_type=1)
        self._identity = {"producer_id": -1, "producer_epoch": -1}
        self._adopt(
            await self._ask(kafka.INIT_PRODUCER_ID, "InitProducerId", retried, transaction_timeout=ms(timeout_ms))
        )

    def _adopt(self, response: Any) -> None:
        self._identity = {"producer_id": response.producer_id, "producer_epoch": response.producer_epoch}
        self._sequences.clear()

    async def _transaction(self) -> None:
        client, dialect = self._client, self._dialect
        self._number += 1
        is_commit = client.rng.random() < 0.6
        if not dialect.raises_epoch:
            await self._ask(ADD_OFFSETS, "AddOffsetsToTxn", RETRIED, group_id=client.name)
        await self._check_offset()
        fields = commit_fields(dialect.commit, "TxnOffsetCommit", client.name, self._number)
        await self._ask(dialect.commit, "TxnOffsetCommit", **fields)
        for _ in range(2 * self._writes):
            await self._write(client.rng.choice(OUTPUT), "committed" if is_commit else "aborted")
            await client.rest(0.5)
        await client.rest(1.0)
        await self._check_offset()
        if is_commit:
            self._may_be_committed.add(self._number)
        response = await self._ask(dialect.end, "EndTxn", committed=is_commit)
        if is_commit:
            self._last_committed = self._number
        if dialect.raises_epoch:
            self._adopt(response)

    async def _write(self, part: Part, value: str, *, has_key: bool = False) -> None:
        if not self._dialect.raises_epoch:
            topic = part_of(ADD_PARTITIONS, "AddPartitionsToTxnTopic", name=part.topic, partitions=(part.index,))
            fields = {"transactional_id": self._client.name, "topics": (topic,), **self._identity}
            fields = {f"v3_and_below_{name}": field for name, field in fields.items()}
            if any(codes_of(await self._client.ask(ADD_PARTITIONS, "AddPartitionsToTxn", **fields))):
                return
        producer = {"base_sequence": self._sequences[part], "attributes": TRANSACTIONAL, **self._identity}
        api = self._dialect.produce
        batch = kafka.batch_of([value], self._world.clock.wall_ms(), has_keys=has_key, **producer)
        topics = kafka.topic_data(api, {part: batch})
        response = await self._client.ask(
            api, "Produce", transactional_id=self._client.name, acks=-1, timeout=ms(3_000), topic_data=topics
        )
        error, offset = kafka.produce_outcome(response)
        self._world.trace.event("tx-wrote", f"{self._client.name} {part}@{offset} {value} {error.name}")
        if error is ErrorCode.none:
            self._sequences[part] += 1
        elif error is not ErrorCode.unknown_topic_or_partition:
            raise Lost

    async def _check_offset(self) -> int | None:
        offset = await stable_offset(self._world, self._client)
        if offset is not None and offset not in self._may_be_committed:
            self._world.odd(f"the offset of transaction {offset} of {self._client.name} is visible without a commit")
        return offset

    async def _ask(self, api: Api, kind: str, retried: set[ErrorCode] = _NOT_EXECUTED, /, **values: Any) -> Any:
        """Send a request of the current producer until it succeeds. Raises Lost or Gone."""
        client = self._client
        while True:
            response = await client.ask(api, kind, transactional_id=client.name, **self._identity, **values)
            code = max(codes_of(response))
            self._world.trace.event("tx-told", f"{client.name} {self._number} {kind} {code.name}")
            if code is ErrorCode.none:
                return response
            if code not in retried or self._world.is_over:
                raise Lost
            await client.rest(0.2)


class Recreator:
    """Deletes the output topic, and creates it again with any number of partitions."""

    def __init__(self, world: World, client: Client, wals: Sequence[str]) -> None:
        self._world = world
        self._client = client
        self._wals = wals

    async def run(self) -> None:
        client, name = self._client, OUTPUT[0].topic
        while True:
            partitions = client.rng.randint(1, len(OUTPUT))
            await create(client, name, partitions, client.rng.choice(self._wals))
            self._world.trace.event("recreated", f"{partitions} partitions")
            await client.rest(6.0)
            if self._world.is_over:
                return
            with suppress(Gone):
                await kafka.delete_topic(client, name)

    async def check_records(self) -> None:
        """Check that the topic has no open transaction, and shows no aborted record."""
        positions = dict.fromkeys(OUTPUT, 0)
        deadline_s = self._world.clock.monotonic() + _SETTLING_S_MAX
        while positions and self._world.clock.monotonic() < deadline_s:
            with suppress(Gone):
                for part, read in (await fetch_committed(self._client, positions)).items():
                    positions[part] = read.next_offset
                    if any(value == "aborted" for _, value in read.found):
                        self._world.odd(f"the re-created {part} shows an aborted record")
                    if read.is_at_end or read.error is ErrorCode.unknown_topic_or_partition:
                        del positions[part]
            await self._client.rest(0.5)
        for part, offset in positions.items():
            self._world.odd(f"the re-created {part} has a hanging transaction at offset {offset}")
