"""A Produce request on its way through the gateway: its batches, the requests to leaders, and the client's response."""

import asyncio
from collections.abc import Callable, Hashable, Sequence
from functools import partial
from typing import Any, Final

from kio.schema.errors import ErrorCode

from raylog.gateway.leaders.leader_channel import Encode
from raylog.model.ids import LeaderId
from raylog.model.routing import TopicRoute
from raylog.model.runtime.buffers import Buffer
from raylog.partition.produce_order import Turn
from raylog.protocol.kafka.records import (
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicKey,
    TopicProduceData,
    TopicProduceResponse,
    topic_key,
)
from raylog.protocol.refusals import refusal
from raylog.protocol.topic_produce import PRODUCE
from raylog.protocol.values import NO_THROTTLE, i16, i32, ms, records, topic_name
from raylog.protocol.wire import RequestHead, encode_request, read_response, with_correlation_id
from raylog.storage.upload import UploadBatch

_PORTION_BYTES: Final = 1 << 20
_TOPIC_NAME_MAX: Final = 250
"""Longer than any valid topic name. It bounds the memory for remembering failures."""
_RETAINED_RATIO_MAX: Final = 16
"""A view of a batch keeps its whole frame in memory, while only the batch counts against its leader's limit. So a
leader's part of a frame is copied if the frame is this many times larger."""


class Batch:
    """One partition's records in a Produce request."""

    __slots__ = (
        "awaits_codec",
        "delivery",
        "index",
        "leader_id",
        "may_be_written",
        "moved_from",
        "on_outcome",
        "records",
        "reference",
        "result",
        "route",
        "sends",
        "topic",
        "turn",
        "upload",
    )

    def __init__(self, delivery: "Delivery", topic: TopicKey, index: int, content: Buffer) -> None:
        self.delivery = delivery
        self.topic = topic
        """The topic's name or id, whichever the request uses."""
        self.index = index
        self.records = content
        self.route: TopicRoute | None = None
        self.leader_id = LeaderId(-1)
        """``route`` and ``leader_id`` are as of the batch's arrival."""
        self.turn: Turn[Batch] | None = None
        """The batch's position in its partition's order, until its outcome is known."""
        self.awaits_codec = False
        """Whether the batch waits to be recompressed."""
        self.on_outcome: Callable[[Batch], None] | None = None
        """Releases the memory that recompression holds for the batch."""
        self.upload: UploadBatch | None = None
        """Set while the batch waits to be uploaded to the bucket."""
        self.reference: bytes | None = None
        """The batch's location in the bucket, which the leader gets instead of the records."""
        self.sends = 0
        self.moved_from: LeaderId | None = None
        """The leader that has rejected the batch because its partition moved."""
        self.may_be_written = False
        """Whether a leader may have received the batch, but has not responded."""
        self.result: PartitionProduceResponse | None = None

    def partition_key(self) -> Hashable:
        topic = self.topic
        return topic[:_TOPIC_NAME_MAX] if isinstance(topic, str) else topic.int, self.index

    def leave_order(self) -> None:
        """Note that the batch's outcome is known, so that it will not be sent again."""
        self.turn = None
        if self.on_outcome is not None:
            self.on_outcome(self)

    def refusal(self, code: ErrorCode, message: str | None = None) -> PartitionProduceResponse:
        return refusal(PartitionProduceResponse, self, code, message)


class Delivery:
    """A Produce request, from its arrival until every batch has an outcome."""

    __slots__ = (
        "acks",
        "admitted_s",
        "batches",
        "deadline_s",
        "frame",
        "head",
        "is_recompressed",
        "is_unchanged",
        "may_leave_early",
        "number",
        "open_batches",
        "response",
        "timeout_ms",
        "timer",
        "transactional_id",
        "uploads",
    )

    def __init__(self, head: RequestHead, frame: Buffer, acks: int, timeout_ms: int, transactional_id: Any) -> None:
        self.head = head
        self.frame = frame
        self.acks = acks
        self.timeout_ms = timeout_ms
        self.transactional_id = transactional_id
        self.is_unchanged = acks != 0
        """Whether a leader could get ``frame`` as it is, because nothing in it needs correcting."""
        self.is_recompressed = False
        """Whether any batch changes its codec, so that the batches may become larger than ``frame``."""
        self.may_leave_early = False
        """Whether any uploaded batch has ``raylog.produce.path=bucket``, which allows an early upload at any cost."""
        self.number = 0
        """The number of the request on its connection."""
        self.admitted_s = self.deadline_s = 0.0
        self.timer: asyncio.TimerHandle | None = None
        self.uploads: tuple[asyncio.Future[list[bytes]], ...] = ()
        self.batches: list[Batch] = []
        self.open_batches = 0
        self.response: asyncio.Future[Buffer | ProduceResponse] = asyncio.get_running_loop().create_future()

    def add(self, topic: TopicKey, index: int, content: Buffer) -> Batch:
        batch = Batch(self, topic, index, content)
        self.batches.append(batch)
        return batch

    def portions(self, batches: list[Batch]) -> list[list[Batch]]:
        """Divide a leader's batches, which recompression may have enlarged, into requests that the leader accepts."""
        portions: list[list[Batch]] = []
        left_bytes = 0
        for batch in batches:
            size_bytes = len(batch.reference or batch.records)
            if not portions or size_bytes > left_bytes:
                portions.append([])
                left_bytes = _PORTION_BYTES
            portions[-1].append(batch)
            left_bytes -= size_bytes
        return portions

    def encoder(self, batches: Sequence[Batch]) -> Encode:
        """Return the encoder of a request with these batches. If possible, it forwards the client's frame uncopied."""
        if self.is_unchanged and len(batches) == len(self.batches):
            return partial(with_correlation_id, self.frame, request=True)
        contents = [batch.reference or batch.records for batch in batches]
        if sum([len(content) for content in contents]) * _RETAINED_RATIO_MAX < len(self.frame):
            contents = [bytes(content) for content in contents]
        topics: dict[TopicKey, list[PartitionProduceData]] = {}
        for batch, content in zip(batches, contents, strict=True):
            part = PartitionProduceData(index=i32(batch.index), records=records(content))
            topics.setdefault(batch.topic, []).append(part)
        request = ProduceRequest(
            transactional_id=self.transactional_id,
            acks=i16(self.acks or 1),
            timeout=ms(self.timeout_ms),
            topic_data=tuple(
                [TopicProduceData(partition_data=tuple(parts), **named_topic(key)) for key, parts in topics.items()]
            ),
        )
        return partial(_encode, request, self.head)

    def cancel_uploads(self) -> None:
        """Let the batches that are not in the bucket yet go directly to their leaders."""
        for uploaded in self.uploads:
            uploaded.cancel()
        self.uploads = ()
        for batch in self.batches:
            batch.upload = None

    def abandon(self) -> None:
        """Free the records of a request that will not be sent again, and whose response is no longer needed.

        An uploaded batch counts against its leader's limit only with the size of its reference. So once the client has
        disconnected, no limit would cover its records.
        """
        self.response.cancel()  # its callbacks refer to the frame
        self.frame = b""
        for batch in self.batches:
            batch.records, batch.upload = b"", None

    def results(self, batches: Sequence[Batch], frame: Buffer) -> list[PartitionProduceResponse]:
        """Return the result for each of ``batches`` in a leader's response, which may list them in any order."""
        response: ProduceResponse = read_response(PRODUCE, self.head.api_version, frame)
        found: dict[tuple[TopicKey, int], list[PartitionProduceResponse]] = {}
        for topic in response.responses:
            key = topic_key(topic.name, topic.topic_id)
            for part in topic.partition_responses:
                found.setdefault((key, part.index), []).append(part)
        return [found[batch.topic, batch.index].pop(0) for batch in batches]

    def respond(self, frame: Buffer | None = None) -> None:
        """Resolve ``response`` with a leader's ``frame`` that covers all batches, or else with their results."""
        if self.timer is not None:
            self.timer.cancel()
        for uploaded in self.uploads:
            uploaded.cancel()
        if not self.response.done():
            self.response.set_result(self._merged() if frame is None else frame)
        self.batches = []  # a reference cycle would delay freeing the request's memory

    def _merged(self) -> ProduceResponse:
        topics: dict[TopicKey, list[PartitionProduceResponse]] = {}
        for batch in self.batches:
            assert batch.result is not None
            topics.setdefault(batch.topic, []).append(batch.result)
        responses = [
            TopicProduceResponse(partition_responses=tuple(own), **named_topic(key)) for key, own in topics.items()
        ]
        return ProduceResponse(responses=tuple(responses), throttle_time=NO_THROTTLE)


def _encode(request: ProduceRequest, head: RequestHead, correlation_id: int) -> list[Buffer]:
    return encode_request(request, correlation_id=correlation_id, client_id=head.client_id, version=head.api_version)


def named_topic(topic: TopicKey) -> dict[str, Any]:
    return {"name": topic_name(topic)} if isinstance(topic, str) else {"topic_id": topic}
