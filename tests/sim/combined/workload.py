"""The clients of one cluster: an idempotent producer, a transactional one, and read_committed consumers."""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress

from kio.schema.errors import ErrorCode

from raylog.lab.history.history import Part
from tests.sim import kafka, transactions
from tests.sim.clients import NOT_NOW, World
from tests.sim.combined.lineage import Topic, Transaction, Write
from tests.sim.combined.oracle import Records, check_served
from tests.sim.kafka import Client, Gone

_PAUSE_S_MAX = 4.0
_TRANSACTIONAL = 0x10


class Writer(transactions.Producer):
    """Records each write in its topic's lineage. Without a transactional id it is an idempotent producer."""

    def __init__(
        self,
        world: World,
        client: Client,
        topics: Mapping[str, Topic],
        values: Iterator[str],
        transactional_id: str | None,
    ) -> None:
        super().__init__(world, client, [], transactional_id, client.rng.choice((transactions.OLD, transactions.NEW)))
        self._topics = topics
        self._values = values
        self._parts = [part for topic in topics.values() for part in topic.parts]
        self.before_commit: Callable[[Transaction], None] = lambda _: None

    async def run(self) -> None:
        while not self._world.is_over:
            await self.write_to(self._client.rng.sample(self._parts, min(len(self._parts), 2)))
            await self._client.rest(_PAUSE_S_MAX)

    async def write_to(self, parts: list[Part]) -> None:
        """One record for each partition; in one transaction if this producer has a transactional id."""
        try:
            if self._producer is None:
                await self._init()
            if self._id is not None:
                await self._write_transaction(parts)
                return
            for part in parts:
                write = await self._write_one(part, None)
                self._topics[part.topic].acknowledged_s[write] = self._world.clock.monotonic()
        except transactions.Lost:
            self._producer = None

    async def abandon_transaction(self, parts: list[Part]) -> None:
        """Write one record to each partition and leave the transaction open, as a producer that crashes does."""
        with suppress(transactions.Lost):
            if self._producer is None:
                await self._init()
            transaction = await self._begin_transaction(parts)
            self._world.trace.event("tx-abandoned", [write.value for write in transaction.writes])
        self._producer = None
        self._client.hang_up()

    async def _init(self) -> None:
        if self._id is not None:  # the first such request creates the coordinators' topic
            await self._until_answered(transactions.FIND_COORDINATOR, "FindCoordinator", key=self._id, key_type=1)
        await super()._init()

    async def _begin_transaction(self, parts: list[Part]) -> Transaction:
        transaction = Transaction()
        if not self._dialect.raises_epoch:
            await self._announce(parts, transactions.Transaction(producer=self._id, number=0))
        for part in parts:
            transaction.writes.append(await self._write_one(part, transaction))
        return transaction

    async def _write_transaction(self, parts: list[Part]) -> None:
        clock, transaction = self._world.clock, await self._begin_transaction(parts)
        if self._client.rng.random() < 0.3:
            await self._client.rest(2.0)  # so that forks and cleanings meet open transactions
        is_commit = self._client.rng.random() < 0.7
        if is_commit:
            transaction.commit_sent_s = clock.monotonic()
            self.before_commit(transaction)
        await self._end(is_commit=is_commit)
        self._world.trace.event("tx-ended", f"{[write.value for write in transaction.writes]} {is_commit}")
        for part, write in zip(parts, transaction.writes, strict=True) if is_commit else ():
            self._topics[part.topic].acknowledged_s[write] = clock.monotonic()

    async def _write_one(self, part: Part, transaction: Transaction | None) -> Write:
        """Send a new record until it is acknowledged. Raises ``transactions.Lost``."""
        clock = self._world.clock
        write = Write(value=next(self._values), partition=part.index, sent_s=clock.monotonic(), transaction=transaction)
        self._topics[part.topic].writes.append(write)
        sequence = self._sequences[part]
        self._sequences[part] += 1
        records = kafka.batch_of(
            [write.value],
            clock.wall_ms(),
            has_keys=True,
            base_sequence=sequence,
            attributes=0 if transaction is None else _TRANSACTIONAL,
            **self._producer_fields(),
        )
        left = {part: [(sequence, records)]}
        while True:
            with suppress(Gone):
                connection = await self._client.connection()
                error, offset = kafka.produce_outcome(await connection.answer(self._send(connection, part, records)))
                self._world.trace.event("produced", f"{part} {write.value} {error.name} @{offset}")
                self._told(left, part, sequence, error)
                if not left[part]:
                    write.offset = offset
                    return write
            await self._client.rest(0.5)


class Reader:
    """Reads topics from their beginnings, and shows each record to the oracle."""

    def __init__(self, world: World, client: Client, topics: Mapping[str, Topic]) -> None:
        self._world = world
        self._client = client
        self._topics = topics
        self.logs: dict[Part, Records] = {part: [] for topic in topics.values() for part in topic.parts}
        self.unfinished = dict.fromkeys(self.logs, 0)
        """The position in each partition whose end has not been reached."""

    async def run(self) -> None:
        while not self._world.is_over:
            await self._poll()
            await self._client.rest(2 * _PAUSE_S_MAX)

    async def read_to_end(self) -> None:
        """Until no partition has further records or an open transaction."""
        while self.unfinished:
            before = dict(self.unfinished)
            for part in await self._poll():
                del self.unfinished[part]
            if self.unfinished == before:
                await asyncio.sleep(0.5)

    async def _poll(self) -> list[Part]:
        """Returns the partitions that are at their ends."""
        try:
            found = await transactions.fetch_committed(self._client, self.unfinished)
            for part, committed in found.items():
                await self._take(part, committed)
        except Gone:
            self._client.hang_up()
            return []
        return [part for part, committed in found.items() if committed.is_at_end]

    async def _take(self, part: Part, committed: transactions.Committed) -> None:
        for anomaly in check_served(self._topics[part.topic], part, committed.found, self._world.clock.monotonic()):
            self._world.odd(f"{self._client.name}: {anomaly}")
        self.logs[part] += committed.found
        self.unfinished[part] = max(self.unfinished[part], committed.next_offset)
        if committed.error is ErrorCode.offset_out_of_range:
            error, start = await kafka.list_offset(self._client, part, kafka.EARLIEST)
            if error is ErrorCode.none:
                self.unfinished[part] = max(self.unfinished[part], start)
        elif committed.error not in (ErrorCode.none, *NOT_NOW):
            self._world.odd(f"{self._client.name} was told {committed.error.name} for {part}")
