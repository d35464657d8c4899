"""A fake source cluster for leader tests: a few brokers whose logs the test writes batch by batch, including gaps."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

from kio.schema.errors import ErrorCode
from kio.schema.fetch.v18.response import EpochEndOffset
from kio.schema.list_offsets.v11.response import ListOffsetsPartitionResponse, ListOffsetsTopicResponse

from raylog.model.errors import RetryError
from raylog.model.links import Link
from raylog.partition.producer_state import ProducerBatch, ProducerStates
from raylog.protocol.batches.batch import patched, read_header
from raylog.protocol.kafka import records as kafka
from raylog.protocol.messages import make
from raylog.protocol.values import NO_THROTTLE, to_ms

EARLIEST, LATEST = -2, -1


@dataclass
class SourceLog:
    """One partition."""

    batches: list[bytes] = field(default_factory=list)
    start_offset: int = 0
    end_offset: int = 0
    epochs: list[tuple[int, int]] = field(default_factory=lambda: [(0, 0)])
    """(leader epoch, its first offset)."""
    error_code: ErrorCode = ErrorCode.none
    refusals: deque[ErrorCode] = field(default_factory=deque)
    """The error codes for the next produced batches, in order. With ``none``, the batch is handled normally."""
    leader: int = 7
    """The broker that leads the partition."""
    producers: ProducerStates = field(default_factory=lambda: ProducerStates(100))

    def produce(self, batch: bytes) -> tuple[ErrorCode, int]:
        """Handle a produced batch as a Kafka leader does. Return the error code and the offset."""
        code = self.error_code or (self.refusals.popleft() if self.refusals else ErrorCode.none)
        if code:
            return code, -1
        header = read_header(batch)
        known = self.producers.check(header) if header.producer_id >= 0 else None
        if isinstance(known, ProducerBatch):
            return ErrorCode.none, known.base_offset
        if known is not None:
            return known.error_code, -1
        offset = self.append(batch)
        if header.producer_id >= 0:
            numbers = header.base_sequence, header.last_sequence, offset, offset + header.last_offset_delta
            self.producers.record(header.producer_id, header.producer_epoch, ProducerBatch(*numbers, 0))
        return ErrorCode.none, offset

    def error_of(self, broker: int) -> ErrorCode:
        """Return the error code with which ``broker`` responds for this partition."""
        return self.error_code if broker == self.leader else ErrorCode.not_leader_or_follower

    def append(self, batch: bytes, *, gap: int = 0) -> int:
        """Append the batch and return its offset."""
        header, offset = read_header(batch), self.end_offset + gap
        self.batches.append(b"".join(patched(batch, header, offset, self.epochs[-1][0])))
        self.end_offset = offset + header.last_offset_delta + 1
        return offset

    def delete_to(self, offset: int) -> None:
        self.start_offset = offset
        self.batches = [batch for batch in self.batches if read_header(batch).last_offset >= offset]

    def truncate_to(self, offset: int) -> None:
        """Simulate an unclean election of a leader with a shorter log."""
        self.batches = [batch for batch in self.batches if read_header(batch).last_offset < offset]
        self.end_offset = offset
        self.epochs.append((self.epochs[-1][0] + 1, offset))

    def read(self, offset: int, max_bytes: int) -> bytes:
        found = b"".join(batch for batch in self.batches if read_header(batch).last_offset >= offset)
        return found[: max(max_bytes, read_header(found).size_bytes)] if found else b""

    def end_of(self, epoch: int) -> int:
        return next((start for later, start in self.epochs if later > epoch), self.end_offset)


class Source:
    """A replacement for ``SourceCluster``. Each leader gets its own client, and all clients share the same logs."""

    def __init__(self) -> None:
        self.logs: dict[tuple[str, int], SourceLog] = {}
        self.is_away = False
        self.clients: list[SourceClient] = []
        self.requests = 0
        self.has_sessions = True
        """Whether Fetch requests and responses list only the partitions that have changed (KIP-227)."""
        self.answer: dict[str, Any] = {}
        """Fields that override the log's result in Produce responses."""
        self.loses_answers = False
        """Whether the connection closes after a Produce request is handled, so that the response is lost."""
        self.produced = asyncio.Semaphore(0)
        """Released by each Produce request."""
        self.produces_at_once = 0
        """The largest number of Produce requests that were in flight on one connection."""
        self.changed = asyncio.Condition()

    def open(self, link: Link) -> SourceClient:
        client = SourceClient(self, link)
        self.clients.append(client)
        return client

    async def tell(self) -> None:
        """Wake the waiting requests after a change."""
        async with self.changed:
            self.changed.notify_all()


@dataclass
class Session:
    broker: int
    id: int
    epoch: int = 0
    wanted: dict[tuple[str, int], Any] = field(default_factory=dict)
    told: dict[tuple[str, int], tuple[int, int]] = field(default_factory=dict)


class SourceClient:
    def __init__(self, source: Source, link: Link) -> None:
        self.link = link
        self._source = source
        self.sessions: dict[tuple[int, int], Session] = {}
        """Fetch sessions by broker and session id."""
        self._leaders: dict[tuple[str, int], int] = {}

    async def leaders(self, topics: Collection[str] = ()) -> dict[tuple[str, int], int]:
        self._check()
        if not self._leaders:
            self._leaders = {place: log.leader for place, log in self._source.logs.items()}
        return self._leaders

    async def leader_of(self, topic: str, partition: int) -> int:
        return (await self.leaders())[topic, partition]

    async def open(self, broker: int) -> ProduceConnection:
        assert broker == 7
        self._check()
        return ProduceConnection(self._source)

    @asynccontextmanager
    async def alone(self, broker: int) -> AsyncIterator[ProduceConnection]:
        yield await self.open(broker)

    def is_replaced(self, topic: str) -> bool:
        return False

    def forget_leaders(self) -> None:
        self._leaders = {}

    async def close(self) -> None:
        pass

    async def ask(self, request: Any, *, broker: int = -1, **_: Any) -> Any:
        self._check()
        self._source.requests += 1
        if isinstance(request, kafka.ListOffsetsRequest):
            return self._list(broker, request)
        assert isinstance(request, kafka.FetchRequest)
        if request.session_epoch and (broker, request.session_id) not in self.sessions:
            return kafka.FetchResponse(
                throttle_time=NO_THROTTLE,
                error_code=ErrorCode.fetch_session_id_not_found,
                session_id=0,
                responses=(),
            )
        session = self._session(broker, request)
        told = dict(session.told)
        answer, has_news = self._fetch(request, session)
        if not has_news:
            session.told = told
            try:
                async with self._source.changed, asyncio.timeout(to_ms(request.max_wait) / 1000):
                    await self._source.changed.wait()
            except TimeoutError:
                pass
            self._check()
            answer, _ = self._fetch(request, session)
        return answer

    def _session(self, broker: int, request: Any) -> Session:
        if request.session_epoch == 0:
            self.sessions.pop((broker, request.session_id), None)
            session = Session(broker, id=self._source.requests if self._source.has_sessions else 0)
            self.sessions[broker, session.id] = session
        else:
            session = self.sessions[broker, request.session_id]
            session.epoch += 1
            assert request.session_epoch == session.epoch
        for topic in request.forgotten_topics_data:
            for partition in topic.partitions:
                session.wanted.pop((topic.topic, partition), None)
                session.told.pop((topic.topic, partition), None)
        for topic in request.topics:
            for part in topic.partitions:
                session.wanted[topic.topic, part.partition] = part
        return session

    def _check(self) -> None:
        if self._source.is_away:
            raise RetryError("The source is away.")

    def _fetch(self, request: Any, session: Session) -> tuple[Any, bool]:
        has_news, left_bytes = False, request.max_bytes
        topics = []
        for (topic, _), part in session.wanted.items():
            log = self._source.logs[topic, part.partition]
            code, records, diverging = log.error_of(session.broker), b"", -1
            if not log.start_offset <= part.fetch_offset <= log.end_offset:
                code = code or ErrorCode.offset_out_of_range
            if part.last_fetched_epoch >= 0 and log.end_of(part.last_fetched_epoch) < part.fetch_offset:
                diverging = log.end_of(part.last_fetched_epoch)
            elif code is ErrorCode.none and (left_bytes > 0 or not has_news):
                records = log.read(part.fetch_offset, min(left_bytes, part.partition_max_bytes))
                left_bytes -= len(records)
            has_news = has_news or bool(records) or code is not ErrorCode.none or diverging >= 0
            values = {
                "partition_index": part.partition,
                "error_code": code,
                "high_watermark": log.end_offset,
                "last_stable_offset": log.end_offset,
                "log_start_offset": log.start_offset,
                "diverging_epoch": EpochEndOffset(epoch=part.last_fetched_epoch, end_offset=diverging),
                "aborted_transactions": None,
                "records": records,
            }
            told = log.end_offset, log.start_offset
            has_received_links = session.told.get((topic, part.partition)) == told
            if not session.id or records or code is not ErrorCode.none or diverging >= 0 or not has_received_links:
                session.told[topic, part.partition] = told
                partitions = (make(kafka.PartitionData, values),)
                topics.append(kafka.FetchableTopicResponse(topic=topic, partitions=partitions))
        answer = kafka.FetchResponse(
            throttle_time=NO_THROTTLE, error_code=ErrorCode.none, session_id=session.id, responses=tuple(topics)
        )
        return answer, has_news

    def _list(self, broker: int, request: Any) -> Any:
        topics = []
        for topic in request.topics:
            parts = []
            for part in topic.partitions:
                log = self._source.logs[topic.name, part.partition_index]
                headers = map(read_header, log.batches)
                offset = {EARLIEST: log.start_offset, LATEST: log.end_offset}.get(
                    part.timestamp,
                    next((each.base_offset for each in headers if each.max_timestamp_ms >= part.timestamp >= 0), -1),
                )
                values = {"partition_index": part.partition_index, "error_code": log.error_of(broker), "offset": offset}
                parts.append(make(ListOffsetsPartitionResponse, values))
            topics.append(ListOffsetsTopicResponse(name=topic.name, partitions=tuple(parts)))
        return make(kafka.ListOffsetsResponse, {"throttle_time": NO_THROTTLE, "topics": tuple(topics)})


class ProduceConnection:
    """A connection that serves requests in order, one event loop iteration after they are sent."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self.is_closed = False
        self._under_way = 0

    def abort(self) -> None:
        self.is_closed = True

    async def wait_for_response(self, answer: asyncio.Future[Any], patience_s: float) -> Any:
        return await asyncio.wait_for(answer, patience_s)

    def ask(self, request: Any, *, lowest: int, highest: int) -> asyncio.Future[Any]:
        assert isinstance(request, kafka.ProduceRequest) and not self.is_closed
        assert 3 <= lowest <= highest < 12
        answer = asyncio.get_running_loop().create_future()
        self._under_way += 1
        self._source.produces_at_once = max(self._source.produces_at_once, self._under_way)
        asyncio.get_running_loop().call_soon(self._serve, request, answer)
        return answer

    def _serve(self, request: Any, answer: asyncio.Future[Any]) -> None:
        assert request.acks == -1
        self._under_way -= 1
        if self._source.is_away or self.is_closed:
            self.is_closed = True
            answer.set_exception(RetryError("The source is away."))
            return
        topics = [
            kafka.TopicProduceResponse(
                name=topic.name,
                partition_responses=tuple(self._produce(topic.name, part) for part in topic.partition_data),
            )
            for topic in request.topic_data
        ]
        self._source.produced.release()
        if self._source.loses_answers:
            self.is_closed = True
            answer.set_exception(RetryError("The connection has ended."))
        else:
            answer.set_result(kafka.ProduceResponse(responses=tuple(topics), throttle_time=NO_THROTTLE))

    def _produce(self, topic: str, part: Any) -> Any:
        values: dict[str, Any] = {"index": part.index, "log_append_time": None, "record_errors": (), "base_offset": -1}
        values |= self._source.answer
        if "error_code" not in values:
            code, offset = self._source.logs[topic, part.index].produce(bytes(part.records))
            values |= {"error_code": code, "base_offset": offset}
        return make(kafka.PartitionProduceResponse, values)
