"""The clients of one cluster: producers with and without transactions, and read_committed consumers."""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from itertools import islice

from kio.schema.errors import ErrorCode

from raylog.lab.history.history import Part
from tests.sim import kafka, transactions
from tests.sim.clients import NOT_NOW, World
from tests.sim.combined.lineage import Topic, Transaction, Write
from tests.sim.combined.oracle import Records, check_served
from tests.sim.kafka import Client, Gone
from tests.sim.producer.deliveries import Copy
from tests.sim.producer.producer import Producer
from tests.sim.producer.profiles import Settings

_PAUSE_S_MAX = 4.0


class Writer(transactions.Transactor):
    """Records each write in its topic's lineage. Without a transactional id it writes outside transactions."""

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
        self.before_end: Callable[[Transaction], None] = lambda _: None
        self.abort_chance = 0.3
        self.linger_chance = 0.3
        self._open: Transaction | None = None
        self._writes: dict[Copy, Write] = {}
        self._topic_of: dict[Write, Topic] = {}

    async def run(self) -> None:
        rng = self._client.rng
        try:
            while not self._world.is_over:
                if self._producer is None and self._id is None:
                    self._start_producer(is_idempotent=rng.random() < 0.7)
                await self.write_to(rng.sample(self._parts, min(len(self._parts), 2)))
                await self._client.rest(_PAUSE_S_MAX)
                if rng.random() < 0.4:
                    self._close_producer()
        finally:
            self._close_producer()

    async def write_to(self, parts: list[Part]) -> None:
        """Write a few records to each partition, in one transaction if this writer has a transactional id."""
        try:
            if self._producer is None:
                await self._init()
            await (self._write_values(parts) if self._id is None else self._write_transaction(parts))
        except transactions.Lost:
            self._close_producer()
        except asyncio.CancelledError:
            self._close_producer()
            raise

    async def abandon_transaction(self, parts: list[Part]) -> None:
        """Write to each partition and leave the transaction open, as a producer that crashes does."""
        with suppress(transactions.Lost):
            if self._producer is None:
                await self._init()
            transaction = await self._begin_transaction(parts)
            self._world.trace.event("tx-abandoned", [write.value for write in transaction.writes])
        self._close_producer()
        self._client.hang_up()

    async def abort_in_the_same_epoch(self, parts: list[Part], *, after_s: float) -> None:
        """Write to each partition and abort, as a client without KIP-890. Call this before any other write."""
        self._dialect = transactions.OLD
        try:
            await self._init()
            await self._begin_transaction(parts)
            await asyncio.sleep(after_s)
            await self._end(is_commit=False)
        except transactions.Lost:
            self._close_producer()

    def needs_keys(self, part: Part) -> bool:
        return True

    def sending(self, copy: Copy) -> None:
        part, now_s = copy.delivery.part, self._world.clock.monotonic()
        write = Write(value=copy.values[0], partition=part.index, sent_s=now_s, transaction=self._open)
        self._writes[copy], self._topic_of[write] = write, self._topics[part.topic]
        self._topic_of[write].writes.append(write)
        if self._open is not None:
            self._open.writes.append(write)

    def delivered(self, copy: Copy) -> None:
        write = self._writes[copy]
        if write.offset is None:
            write.offset = copy.offset
        elif copy.offset not in (None, write.offset):
            self._world.odd(f"{write.value} was read at offset {write.offset}, and acknowledged at {copy.offset}")
        if write.transaction is None:
            self._topic_of[write].acknowledged_s[write] = self._world.clock.monotonic()

    def _start_producer(self, *, is_idempotent: bool) -> None:
        settings = Settings.drawn(self._client.rng, is_idempotent=is_idempotent)
        self._producer = Producer(self._world, self._client, settings, self)

    def _close_producer(self) -> None:
        """Also remove refused writes from the lineage, so that the oracle reports them if they are ever served."""
        for copy, write in self._writes.items():
            copy.offset = write.offset
            if copy.is_refused and not copy.delivery.is_delivered:
                self._topic_of[write].writes.remove(write)
        self._writes.clear()
        super()._close_producer()

    async def _init(self) -> None:
        if self._id is None:
            self._start_producer(is_idempotent=True)
            return
        # The first such request creates the coordinators' topic.
        await self._until_answered(transactions.FIND_COORDINATOR, "FindCoordinator", key=self._id, key_type=1)
        await super()._init()

    async def _write_values(self, parts: list[Part]) -> None:
        rng = self._client.rng
        await self._write({part: list(islice(self._values, rng.choice((1, 1, 2, 2, 5)))) for part in parts})

    async def _begin_transaction(self, parts: list[Part]) -> Transaction:
        transaction = self._open = Transaction()
        if not self._dialect.raises_epoch:
            await self._announce(parts, transactions.Transaction(producer=self._id, number=0))
        await self._write_values(parts)
        return transaction

    async def _write_transaction(self, parts: list[Part]) -> None:
        clock, transaction = self._world.clock, await self._begin_transaction(parts)
        if self._client.rng.random() < self.linger_chance:
            await self._client.rest(2.0)  # so that forks and cleanings meet open transactions
        is_commit = self._client.rng.random() >= self.abort_chance
        if is_commit:
            transaction.commit_sent_s = clock.monotonic()
            self.before_commit(transaction)
        self.before_end(transaction)
        await self._end(is_commit=is_commit)
        self._world.trace.event("tx-ended", f"{[write.value for write in transaction.writes]} {is_commit}")
        for write in transaction.writes if is_commit else ():
            self._topic_of[write].acknowledged_s[write] = clock.monotonic()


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
        """Read until no partition has further records or an open transaction."""
        while self.unfinished:
            before = dict(self.unfinished)
            for part in await self._poll():
                del self.unfinished[part]
            if self.unfinished == before:
                await asyncio.sleep(0.5)

    async def _poll(self) -> list[Part]:
        """Fetch once, and return the partitions whose ends were reached."""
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
