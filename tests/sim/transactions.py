"""Transactional producers, a read_committed consumer, and their checks.

Each transaction must be atomic, including its group offsets, must have the outcome that its producer received, and must
not hang. These clients use separate topics, because transaction markers take up offsets.
"""

import asyncio
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from kio.schema.errors import ErrorCode

from raylog.lab.history.history import Part
from raylog.protocol.batches.batch import headers
from raylog.protocol.batches.markers import decode_marker
from raylog.protocol.batches.records import decode_records
from raylog.protocol.values import ms
from tests.sim import kafka
from tests.sim.clients import NOT_NOW, World
from tests.sim.kafka import Api, Client, Gone, part_of
from tests.sim.members import GROUP_NOT_NOW, fetch_offsets
from tests.sim.producer.checks import check_order
from tests.sim.producer.deliveries import Identity
from tests.sim.producer.producer import Listener, Producer
from tests.sim.producer.profiles import JAVA, Settings

TOPICS = {"tx-file": ("file", 2), "tx-object": ("object", 1)}
"""Each topic's WAL class and partition count."""
TIMEOUT_MS = 5_000
FIND_COORDINATOR, ADD_PARTITIONS, ADD_OFFSETS = Api(10, 3), Api(24, 3), Api(25, 4)
RETRIED = {*NOT_NOW, *GROUP_NOT_NOW, ErrorCode.concurrent_transactions, ErrorCode.not_enough_replicas}
_LOST = {
    ErrorCode.invalid_producer_epoch,
    ErrorCode.producer_fenced,
    ErrorCode.invalid_producer_id_mapping,
    ErrorCode.invalid_txn_state,
    ErrorCode.transaction_abortable,
}
"""The errors that mean that the transaction has timed out or the producer was fenced."""


class Dialect(NamedTuple):
    """A client's API versions, which determine whether it adds partitions to a transaction implicitly (KIP-890)."""

    produce: Api
    end: Api
    commit: Api
    raises_epoch: bool


OLD = Dialect(Api(0, 11), Api(26, 4), Api(28, 4), raises_epoch=False)
NEW = Dialect(Api(0, 12), Api(26, 5), Api(28, 5), raises_epoch=True)


class Lost(Exception):
    """The producer must initialise again."""


@dataclass(slots=True, kw_only=True)
class Transaction:
    producer: str
    """The same for all producers that share a transactional id."""
    number: int
    values: dict[Part, list[str]] = field(default_factory=dict)
    has_offset: bool = False
    """Whether the transaction commits its number as its group's offset."""
    may_be_committed: bool = False
    """Whether the producer has requested the commit."""
    is_committed: bool | None = None
    """None if the producer did not learn the outcome."""


class Transactor(Listener):
    """An application that writes in transactions. It replaces its producer after an error, and sometimes without."""

    def __init__(
        self, world: World, client: Client, ledger: list[Transaction], transactional_id: str, dialect: Dialect
    ) -> None:
        self._world = world
        self._client = client
        self._ledger = ledger
        self._id = transactional_id
        self._dialect = dialect
        self._producer: Producer | None = None
        self._parts = [Part(topic, number) for topic, (_, count) in TOPICS.items() for number in range(count)]

    async def run(self) -> None:
        while not self._world.is_over:
            try:
                if self._producer is None:
                    await self._init()
                await self._transaction()
            except Lost:
                self._close_producer()
            await self._client.rest(0.3)
            if self._world.is_over or self._client.rng.random() < 0.3:
                self._close_producer()

    async def _init(self) -> None:
        answer = await self._until_answered(
            kafka.INIT_PRODUCER_ID,
            "InitProducerId",
            transactional_id=self._id,
            transaction_timeout=ms(TIMEOUT_MS),
            producer_id=-1,
            producer_epoch=-1,
        )
        self._producer = Producer(self._world, self._client, self._settings(), self)
        self._adopt_identity(answer)

    def _settings(self) -> Settings:
        drawn = Settings.drawn(self._client.rng, is_idempotent=True)
        profile = JAVA if self._dialect.raises_epoch else drawn.profile
        return replace(drawn, profile=profile, transactional_id=self._id, api=self._dialect.produce)

    def _adopt_identity(self, response: Any) -> None:
        assert self._producer is not None
        self._producer.identity = Identity(response.producer_id, response.producer_epoch)

    def _close_producer(self) -> None:
        """Close the producer, if there is one, and check the responses that it got."""
        producer, self._producer = self._producer, None
        if producer is None:
            return
        producer.close()
        for anomaly in check_order(producer.attempts, {}):
            self._world.odd(f"{anomaly} (transactional id {self._id})")
        if producer.error is not None and producer.error not in _LOST:
            self._world.odd(f"{self._client.name} was told {producer.error.name} by Produce ({producer.settings})")

    async def _transaction(self) -> None:
        rng = self._client.rng
        if self._dialect.raises_epoch and rng.random() < 0.1:
            await self._end(is_commit=False)  # abort an empty transaction
        transaction = await self._begin()
        if rng.random() < 0.05:
            await asyncio.sleep(1.5 * TIMEOUT_MS / 1000)  # exceed the transaction timeout
        await self._finish(transaction, is_commit=rng.random() < 0.7)

    async def _begin(self) -> Transaction:
        """Write a new transaction's records and offset."""
        rng = self._client.rng
        transaction = Transaction(producer=self._id, number=len(self._ledger), has_offset=rng.random() < 0.5)
        self._ledger.append(transaction)
        parts = rng.sample(self._parts, rng.randint(1, len(self._parts)))
        if not self._dialect.raises_epoch:
            await self._announce(parts, transaction)
        for part in parts:
            transaction.values[part] = [
                f"{self._client.name}:{transaction.number}:{part}:{n}" for n in range(rng.choice((1, 2, 3, 6)))
            ]
        await self._write(transaction.values)
        if transaction.has_offset:
            await self._commit_offset(transaction)
        return transaction

    async def _finish(self, transaction: Transaction, *, is_commit: bool) -> None:
        transaction.may_be_committed = is_commit
        await self._end(is_commit=is_commit)
        transaction.is_committed = is_commit
        self._world.trace.event("tx-ended", f"{self._client.name} {transaction.number} {is_commit}")

    async def _end(self, *, is_commit: bool) -> None:
        answer = await self._until_answered(
            self._dialect.end, "EndTxn", transactional_id=self._id, committed=is_commit, **self._producer_fields()
        )
        if self._dialect.raises_epoch:
            self._adopt_identity(answer)

    async def _announce(self, parts: list[Part], transaction: Transaction) -> None:
        topics = tuple(
            part_of(
                ADD_PARTITIONS,
                "AddPartitionsToTxnTopic",
                name=topic,
                partitions=tuple(part.index for part in parts if part.topic == topic),
            )
            for topic in sorted({part.topic for part in parts})
        )
        fields = {f"v3_and_below_{name}": value for name, value in self._producer_fields().items()}
        await self._until_answered(
            ADD_PARTITIONS,
            "AddPartitionsToTxn",
            v3_and_below_transactional_id=self._id,
            v3_and_below_topics=topics,
            **fields,
        )
        if transaction.has_offset:
            await self._until_answered(
                ADD_OFFSETS,
                "AddOffsetsToTxn",
                transactional_id=self._id,
                group_id=group_of(self._id),
                **self._producer_fields(),
            )

    async def _write(self, values: dict[Part, list[str]]) -> None:
        """Send each value in a batch of its own, and wait for the delivery reports. Raises Lost."""
        producer = self._producer
        assert producer is not None
        for index in range(max(map(len, values.values()), default=0)):
            if index:
                await producer.pause()
            for part, own in values.items():
                if index < len(own):
                    producer.send(part, [own[index]])
        await producer.flush()
        if producer.is_closed:
            raise Lost

    async def _commit_offset(self, transaction: Transaction) -> None:
        api, part = self._dialect.commit, self._parts[0]
        partition = part_of(
            api,
            "TxnOffsetCommitRequestPartition",
            partition_index=part.index,
            committed_offset=transaction.number,
            committed_leader_epoch=-1,
            committed_metadata="",
        )
        await self._until_answered(
            api,
            "TxnOffsetCommit",
            transactional_id=self._id,
            group_id=group_of(self._id),
            member_id="",
            group_instance_id=None,
            topics=(part_of(api, "TxnOffsetCommitRequestTopic", name=part.topic, partitions=(partition,)),),
            **self._producer_fields(),
        )

    def _producer_fields(self) -> dict[str, int]:
        assert self._producer is not None and self._producer.identity is not None
        return self._producer.identity._asdict()

    async def _until_answered(self, api: Api, kind: str, /, **values: Any) -> Any:
        """Retry a request until its response is not a retriable error."""
        while True:
            try:
                answer = await self._client.ask(api, kind, **values)
            except Gone:
                self._client.hang_up()
                answer = None
            codes = set(codes_of(answer)) if answer is not None else RETRIED
            if codes <= {ErrorCode.none}:
                return answer
            self._world.trace.event("tx-told", f"{self._client.name} {kind} {sorted(code.name for code in codes)[:3]}")
            if codes & _LOST:
                raise Lost
            if api is ADD_PARTITIONS and ErrorCode.unknown_topic_or_partition in codes:
                codes = codes - {ErrorCode.operation_not_attempted}  # as in Kafka, the valid partitions get this code
            if not codes <= {ErrorCode.none, *RETRIED}:
                self._world.odd(f"{self._client.name} was told {sorted(code.name for code in codes)} by {kind}")
                raise Lost
            await self._client.rest(0.2)


def codes_of(answer: Any) -> Iterator[ErrorCode]:
    if hasattr(answer, "error_code"):
        yield answer.error_code
    for topic in getattr(answer, "topics", ()):
        yield from (partition.error_code for partition in topic.partitions)
    for topic in getattr(answer, "results_by_topic_v3_and_below", ()):
        yield from (partition.partition_error_code for partition in topic.results_by_partition)


def group_of(transactional_id: str) -> str:
    """Return the group whose offsets this transactional id commits."""
    return f"tx-{transactional_id}"


class Committed(NamedTuple):
    """One partition's result of a read_committed fetch."""

    error: ErrorCode
    found: list[tuple[int, str]]
    """Each record's offset and value."""
    next_offset: int
    is_at_end: bool
    """Whether the partition has no further records, not even in an open transaction."""


async def fetch_committed(client: Client, positions: dict[Part, int]) -> dict[Part, Committed]:
    """Fetch and filter records by the list of aborted transactions, as Kafka's consumers do. Raises Gone."""
    topics = tuple(
        part_of(
            kafka.FETCH_BY_NAME,
            "FetchTopic",
            topic=name,
            partitions=tuple(
                part_of(
                    kafka.FETCH_BY_NAME,
                    "FetchPartition",
                    partition=part.index,
                    fetch_offset=offset,
                    partition_max_bytes=2_000,
                )
                for part, offset in positions.items()
                if part.topic == name
            ),
        )
        for name in sorted({part.topic for part in positions})
    )
    response = await client.ask(
        kafka.FETCH_BY_NAME,
        "Fetch",
        max_wait=ms(200),
        min_bytes=1,
        max_bytes=1 << 20,
        isolation_level=1,
        topics=topics,
        forgotten_topics_data=(),
    )
    found = {}
    for topic in response.responses:
        for data in topic.partitions:
            part = Part(topic.topic, data.partition_index)
            found[part] = _committed(data, positions[part])
    return found


def _committed(data: Any, position: int) -> Committed:
    content, next_offset = bytes(data.records or b""), position
    coming = sorted(data.aborted_transactions or (), key=lambda aborted: aborted.first_offset)
    aborted: set[int] = set()
    values: list[tuple[int, str]] = []
    for header in headers(content):
        next_offset = header.last_offset + 1
        while coming and coming[0].first_offset <= header.last_offset:
            aborted.add(coming.pop(0).producer_id)
        if header.control:
            if not decode_marker(content, header).is_commit:
                aborted.discard(header.producer_id)
        elif not (header.transactional and header.producer_id in aborted):
            values += [
                (record.offset, (record.value or b"").decode())
                for record in decode_records(content, header)
                if record.offset >= position
            ]
    # A response with records may come from a read plan, whose end may be out of date.
    ends = (data.high_watermark, data.last_stable_offset)
    is_at_end = not content and data.error_code is ErrorCode.none and ends == (position, position)
    return Committed(data.error_code, values, next_offset, is_at_end)


class Reader:
    """Reads committed records while transactions are running."""

    def __init__(self, world: World, client: Client) -> None:
        self._world = world
        self._client = client
        self._parts = [Part(topic, number) for topic, (_, count) in TOPICS.items() for number in range(count)]
        self.seen: dict[Part, dict[int, str]] = {part: {} for part in self._parts}

    async def run(self) -> None:
        positions = dict.fromkeys(self._parts, 0)
        while not self._world.is_over:
            await self._read(positions)
            await self._client.rest(0.2)

    async def read_all(self) -> dict[Part, list[str]]:
        """Read all committed records, waiting until no transaction is open."""
        positions, left = dict.fromkeys(self._parts, 0), set(self._parts)
        logs: dict[Part, list[str]] = {part: [] for part in self._parts}
        while left:
            for part, committed in (await self._read(positions)).items():
                logs[part] += [value for _, value in committed.found]
                if committed.is_at_end:
                    left.discard(part)
            await self._client.rest(0.1)
        return logs

    async def _read(self, positions: dict[Part, int]) -> dict[Part, Committed]:
        try:
            found = await fetch_committed(self._client, positions)
        except Gone:
            self._client.hang_up()
            return {}
        for part, committed in found.items():
            if committed.error not in (ErrorCode.none, ErrorCode.offset_out_of_range, *NOT_NOW):
                self._world.odd(f"{self._client.name} was told {committed.error.name} for {part}")
            for offset, value in committed.found:
                if self.seen[part].setdefault(offset, value) != value:
                    self._world.odd(f"{part}@{offset} was {self.seen[part][offset]}, and is {value}")
            positions[part] = max(positions[part], committed.next_offset)
        return found


class Ledger:
    """Tracks a run's transactional clients and the outcomes of their transactions."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._transactions: list[Transaction] = []
        self._reader: Reader | None = None

    async def prepare(self, client: Client, configs: dict[str, str]) -> None:
        """Create the topics, and wait for the coordinators."""
        for name, (wal, count) in TOPICS.items():
            while True:
                try:
                    error = await kafka.create_topic(client, name, count, {"raylog.wal": wal, **configs})
                except Gone:
                    continue
                if error in (ErrorCode.none, ErrorCode.topic_already_exists):
                    break
                await client.rest(0.5)
        while True:
            try:
                answer = await client.ask(FIND_COORDINATOR, "FindCoordinator", key="any", key_type=1)
            except Gone:
                continue
            if answer.error_code is ErrorCode.none:
                return
            await client.rest(0.5)

    def clients(self, make_client: Callable[[str], Client]) -> list[Transactor | Reader]:
        """Return the transactional clients, to be run alongside the others."""
        self._reader = Reader(self._world, make_client("committed"))
        clients = [make_client(f"t{number}") for number in range(3)]
        # Two of them fence each other.
        ids = ("alone", "shared", "shared")
        return [
            self._reader,
            *(
                Transactor(self._world, client, self._transactions, transactional_id, client.rng.choice((OLD, NEW)))
                for client, transactional_id in zip(clients, ids, strict=True)
            ),
        ]

    async def judge(self, client: Client) -> None:
        """Read all committed records, and report the anomalies."""
        world, reader = self._world, self._reader
        assert reader is not None
        logs = await reader.read_all()
        there = {part: set(log) for part, log in logs.items()}
        for part, log in logs.items():
            if len(log) != len(there[part]):
                world.odd(f"a committed value is twice in {part}")
            for value in sorted(set(reader.seen[part].values()) - there[part]):
                world.odd(f"{value} was read as committed from {part}, and is not")
        offsets: dict[str, int] = {}
        for transaction in self._transactions:
            if self._is_there(transaction, there) and transaction.has_offset:
                offsets[transaction.producer] = transaction.number
        for producer in dict.fromkeys(transaction.producer for transaction in self._transactions):
            offset = await _offset(world, client, group_of(producer))
            if offset != offsets.get(producer, -1):
                world.odd(
                    f"{producer} committed offset {offsets.get(producer, -1)} with its records, and it is {offset}"
                )

    def _is_there(self, transaction: Transaction, there: dict[Part, set[str]]) -> bool:
        name = f"transaction {transaction.number} of {transaction.producer}"
        wanted = [(part, value) for part, values in transaction.values.items() for value in values]
        found = [(part, value) for part, value in wanted if value in there[part]]
        if found and len(found) != len(wanted):
            self._world.odd(f"{name} is torn: {len(found)} of {len(wanted)} values are there")
        if found and not transaction.may_be_committed:
            self._world.odd(f"{name} is there, and nobody committed it")
        if transaction.is_committed not in (None, bool(found)):
            self._world.odd(
                f"{name} ended with committed={transaction.is_committed}, and {len(found)} values are there"
            )
        return bool(found)


async def _offset(world: World, client: Client, group: str) -> int:
    part = Part(next(iter(TOPICS)), 0)
    while True:
        try:
            found = await fetch_offsets(world, client, group, [part])
        except Gone:
            client.hang_up()
            found = None
        if found is not None:
            return found[part]
        await client.rest(0.2)
