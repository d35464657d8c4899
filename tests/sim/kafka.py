"""A minimal Kafka client, which sends real frames over simulated connections."""

import asyncio
from collections.abc import Mapping, Sequence, Set
from contextlib import suppress
from functools import partial
from random import Random
from typing import Any, NamedTuple
from uuid import UUID

from kio.schema.errors import ErrorCode

from raylog.lab.history.history import Found, Part, key_of
from raylog.protocol.batches.batch import BatchHeader, has_valid_crc, headers
from raylog.protocol.batches.records import Record, decode_records, encode_batch
from raylog.protocol.messages import make, request_types
from raylog.protocol.transport.framing import FrameProtocol
from raylog.protocol.values import ms
from raylog.protocol.wire import decode_response, encode_request, response_correlation_id
from tests.sim.append_times import AppendTimes


class Api(NamedTuple):
    """One version of an API."""

    key: int
    version: int


PRODUCE, FETCH, LIST_OFFSETS, METADATA = Api(0, 11), Api(1, 16), Api(2, 7), Api(3, 12)
OFFSET_COMMIT, OFFSET_FETCH = Api(8, 8), Api(9, 8)
JOIN_GROUP, HEARTBEAT, LEAVE_GROUP, SYNC_GROUP = Api(11, 9), Api(12, 4), Api(13, 5), Api(14, 5)
CREATE_TOPICS, DELETE_TOPICS, DELETE_RECORDS = Api(19, 7), Api(20, 5), Api(21, 2)
INIT_PRODUCER_ID = Api(22, 4)
FETCH_BY_NAME = Api(1, 12)
"""The last version before topic ids, which some clients still use."""
EARLIEST, LATEST = -2, -1
_REQUEST_S_MAX = 4.0


class Gone(Exception):
    """The connection broke or the request timed out, so it is unknown whether the request took effect."""


class Fetched(NamedTuple):
    """One partition's result of a fetch."""

    error: ErrorCode
    high_watermark: int
    records: list[Found]
    """The records at or after the fetch position."""
    next_offset: int
    """The offset after the last batch, whose final records log compaction may have removed."""


def part_of(api: Api, kind: str, /, **values: Any) -> Any:
    """Build a nested structure of a request."""
    return make(getattr(request_types(*api), kind), values)


class Connection(FrameProtocol):
    """A connection to one gateway. Requests may be pipelined."""

    def __init__(self, client_id: str = "sim") -> None:
        super().__init__(max_frame_bytes=1 << 24)
        self._client_id = client_id
        self._last_id = 0
        self._under_way: dict[int, tuple[Api, asyncio.Future[Any]]] = {}

    def send(self, api: Api, kind: str, /, **values: Any) -> asyncio.Future[Any]:
        answer: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        answer.add_done_callback(lambda done: done.cancelled() or done.exception())
        if self.is_closed:
            answer.set_exception(Gone())
            return answer
        self.send_one_way(api, kind, **values)
        self._under_way[self._last_id] = (api, answer)
        return answer

    def send_one_way(self, api: Api, kind: str, /, **values: Any) -> None:
        """Send a request without expecting a response."""
        self._last_id += 1
        request = part_of(api, f"{kind}Request", **values)
        self.write(encode_request(request, correlation_id=self._last_id, client_id=self._client_id))

    @property
    def requests_in_flight(self) -> int:
        return len(self._under_way)

    async def ask(self, api: Api, kind: str, /, **values: Any) -> Any:
        """Send a request and return its response. Raises Gone, after which the connection is unusable."""
        return await self.answer(self.send(api, kind, **values))

    async def answer(self, answer: asyncio.Future[Any], seconds: float = _REQUEST_S_MAX) -> Any:
        try:
            async with asyncio.timeout(seconds):
                return await answer
        except TimeoutError:
            self.abort()
            raise Gone from None

    def frame_received(self, frame: bytes | memoryview) -> None:
        correlation_id = response_correlation_id(frame)
        assert correlation_id == min(self._under_way), "answers come in the order of the requests"
        api, answer = self._under_way.pop(correlation_id)
        if not answer.done():
            answer.set_result(decode_response(*api, frame)[1])

    def connection_closed(self, error: Exception | None) -> None:
        for _, answer in self._under_way.values():
            if not answer.done():
                answer.set_exception(Gone())
        self._under_way.clear()


class Client:
    """A client that uses any gateway that accepts connections."""

    def __init__(self, name: str, gateways: Sequence[tuple[str, int]], rng: Random, append_times: AppendTimes) -> None:
        self.name = name
        self.append_times = append_times
        self.rng = rng
        self._gateways = gateways
        self._connection: Connection | None = None
        self._topic_ids: dict[str, UUID] = {}

    async def connection(self) -> Connection:
        """Return the current connection, or open a new one. Raises Gone."""
        if self._connection is None or self._connection.is_closed:
            self._connection = await self.connect(Connection)
        return self._connection

    async def connect[C: Connection](self, kind: type[C]) -> C:
        """Open a connection that the caller owns. Raises Gone."""
        try:
            async with asyncio.timeout(_REQUEST_S_MAX):
                return (await asyncio.get_running_loop().create_connection(kind, *self.rng.choice(self._gateways)))[1]
        except OSError, TimeoutError:
            raise Gone from None

    def hang_up(self) -> None:
        if self._connection is not None:
            self._connection.abort()

    async def rest(self, seconds_max: float) -> None:
        await asyncio.sleep(self.rng.uniform(0, seconds_max))

    async def ask(self, api: Api, kind: str, /, **values: Any) -> Any:
        return await (await self.connection()).ask(api, kind, **values)

    async def topic_ids(self, names: Set[str]) -> dict[str, UUID]:
        """Return the ids of those of these topics that exist. Raises Gone."""
        if not names <= self._topic_ids.keys():
            self._topic_ids = {name: topic_id for topic_id, name in (await topic_names(self, sorted(names))).items()}
        return self._topic_ids

    def forget_topic_ids(self) -> None:
        """Clear the cached topic ids, because a topic was deleted or re-created."""
        self._topic_ids = {}


def batch_of(values: Sequence[str], at_ms: int, *, has_keys: bool = False, **producer: int) -> bytes:
    """Encode a batch. With ``has_keys``, each record gets its value's key, as a compacted topic requires."""
    records = [
        Record(key=key_of(value).encode() if has_keys else None, value=value.encode(), timestamp_ms=at_ms)
        for value in values
    ]
    return encode_batch(records, **producer)


def topic_data(api: Api, batches: Mapping[Part, bytes]) -> tuple[Any, ...]:
    """Build the topics of a Produce request."""
    topics: dict[str, list[Any]] = {}
    for part, records in batches.items():
        topics.setdefault(part.topic, []).append(
            part_of(api, "PartitionProduceData", index=part.index, records=records)
        )
    return tuple(part_of(api, "TopicProduceData", name=name, partition_data=tuple(own)) for name, own in topics.items())


def send_batch(connection: Connection, part: Part, records: bytes) -> asyncio.Future[Any]:
    topics = topic_data(PRODUCE, {part: records})
    return connection.send(PRODUCE, "Produce", transactional_id=None, acks=-1, timeout=ms(3_000), topic_data=topics)


def produce_outcome(response: Any) -> tuple[ErrorCode, int]:
    """Return the error code and base offset from the response to a single batch."""
    answered = response.responses[0].partition_responses[0]
    return answered.error_code, answered.base_offset


def append_time_ms(result: Any) -> int:
    """The log append time in one partition's Produce result, or -1."""
    time = result.log_append_time
    return -1 if time is None else round(1000 * time.timestamp())


async def fetch(
    client: Client,
    positions: dict[Part, int],
    *,
    max_bytes: int = 1 << 20,
    wait_ms: int = 300,
    connection: Connection | None = None,
) -> dict[Part, Fetched]:
    """Fetch each partition from its position. Raises Gone."""
    request = partial(part_of, FETCH)
    topic_ids = await client.topic_ids({part.topic for part in positions})
    topics = tuple(
        request(
            "FetchTopic",
            topic_id=topic_ids[name],
            partitions=tuple(
                request("FetchPartition", partition=part.index, fetch_offset=offset, partition_max_bytes=max_bytes)
                for part, offset in positions.items()
                if part.topic == name
            ),
        )
        for name in sorted({part.topic for part in positions} & topic_ids.keys())
    )
    response = await (connection or client).ask(
        FETCH, "Fetch", max_wait=ms(wait_ms), min_bytes=1, max_bytes=1 << 20, topics=topics, forgotten_topics_data=()
    )
    assert response.error_code is ErrorCode.none, response
    names = {topic_id: name for name, topic_id in topic_ids.items()}
    found = {part: Fetched(ErrorCode.unknown_topic_or_partition, -1, [], at) for part, at in positions.items()}
    for topic in response.responses:
        for data in topic.partitions:
            if data.error_code is ErrorCode.unknown_topic_id:
                client.forget_topic_ids()
                continue
            part = Part(names[topic.topic_id], data.partition_index)
            content = bytes(data.records or b"")
            for header in headers(content):
                client.append_times.read(part, header)
            records = records_of(content, positions[part])
            found[part] = Fetched(data.error_code, data.high_watermark, *records)
    return found


def records_of(content: bytes, position: int) -> tuple[list[Found], int]:
    """Return the records at or after ``position``, and the offset for the next fetch."""
    records: list[Found] = []
    next_offset = position
    for header in headers(content):
        records += [found for found in _batch(content, header) if found.offset >= position]
        next_offset = header.last_offset + 1
    return records, next_offset


def _batch(content: bytes, header: BatchHeader) -> list[Found]:
    assert has_valid_crc(content, header), f"a batch at {header.base_offset} came with a wrong checksum"
    return [
        Found(record.offset, (record.value or b"").decode(), header.leader_epoch)
        for record in decode_records(content, header)
    ]


async def list_offset(client: Client, part: Part, which: int) -> tuple[ErrorCode, int]:
    """Query the log start offset (EARLIEST) or the high watermark (LATEST). Raises Gone."""
    asked = part_of(LIST_OFFSETS, "ListOffsetsPartition", partition_index=part.index, timestamp=which)
    topic = part_of(LIST_OFFSETS, "ListOffsetsTopic", name=part.topic, partitions=(asked,))
    response = await client.ask(LIST_OFFSETS, "ListOffsets", replica_id=-1, isolation_level=0, topics=(topic,))
    answered = response.topics[0].partitions[0]
    return answered.error_code, answered.offset


async def delete_records(client: Client, part: Part, before_offset: int) -> tuple[ErrorCode, int]:
    """Delete records, and return the error code and the new log start offset. Raises Gone."""
    asked = part_of(DELETE_RECORDS, "DeleteRecordsPartition", partition_index=part.index, offset=before_offset)
    topic = part_of(DELETE_RECORDS, "DeleteRecordsTopic", name=part.topic, partitions=(asked,))
    response = await client.ask(DELETE_RECORDS, "DeleteRecords", topics=(topic,), timeout=ms(3_000))
    answered = response.topics[0].partitions[0]
    return answered.error_code, answered.low_watermark


async def create_topic(client: Client, name: str, partitions: int, configs: Mapping[str, str]) -> ErrorCode:
    """Create a topic. Raises Gone."""
    topic = part_of(
        CREATE_TOPICS,
        "CreatableTopic",
        name=name,
        num_partitions=partitions,
        replication_factor=1,
        assignments=(),
        configs=tuple(
            part_of(CREATE_TOPICS, "CreatableTopicConfig", name=key, value=value) for key, value in configs.items()
        ),
    )
    response = await client.ask(CREATE_TOPICS, "CreateTopics", topics=(topic,), timeout=ms(3_000), validate_only=False)
    error: ErrorCode = response.topics[0].error_code
    return error


async def ensure_topic(client: Client, name: str, partitions: int, configs: Mapping[str, str]) -> None:
    """Create a topic, and retry until it exists."""
    error = None
    while error not in (ErrorCode.none, ErrorCode.topic_already_exists):
        with suppress(Gone):
            error = await create_topic(client, name, partitions, configs)


async def topic_names(client: Client, names: Sequence[str]) -> dict[UUID, str]:
    """Return the names of those of these topics that exist, by topic id. Raises Gone."""
    answer = await client.ask(
        METADATA,
        "Metadata",
        topics=tuple(part_of(METADATA, "MetadataRequestTopic", topic_id=None, name=name) for name in names),
        allow_auto_topic_creation=False,
        include_topic_authorized_operations=False,
    )
    return {topic.topic_id: topic.name for topic in answer.topics if topic.topic_id is not None}


async def delete_topic(client: Client, name: str) -> ErrorCode:
    """Delete a topic. Raises Gone."""
    response = await client.ask(DELETE_TOPICS, "DeleteTopics", topic_names=(name,), timeout=ms(3_000))
    error: ErrorCode = response.responses[0].error_code
    return error
