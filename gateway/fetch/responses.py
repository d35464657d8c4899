"""Encodes Fetch responses for clients, without copying records or encoding a quiet partition twice."""

from collections.abc import Callable
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.gateway.fetch.subscribed import Block, Subscribed, fetch_order
from raylog.gateway.fetch.subscription import Subscription
from raylog.model.runtime.clock import Clock
from raylog.protocol.fetch_codec import FetchCodec, PartitionResult, TopicKey, fetch_codec
from raylog.protocol.gather import FrameBuffer, Part
from raylog.protocol.wire import RequestHead

_STEP: Final = 5000
"""Other clients get a turn after this many partitions without cached bytes."""
_NO_ERROR: Final = ErrorCode.none


class FetchOutcome:
    """The content of a Fetch response. Adding partitions records in the subscription what the client is told."""

    def __init__(self, head: RequestHead, session_id: int, error: ErrorCode = _NO_ERROR) -> None:
        self._correlation_id = head.correlation_id
        self._codec: FetchCodec = fetch_codec(head.api_version)
        self._session_id = session_id
        self._error = error
        self._topics = 0
        self._steps = 0
        self._pieces: list[bytes | PartitionResult] = []
        self._encoded: list[bytes] = []
        """The bytes that follow ``_pieces``."""

    async def add_all(
        self, subscription: Subscription, results: dict[Subscribed, PartitionResult], clock: Clock
    ) -> None:
        """Add every partition of a full request, in its order. Those without ``results`` are quiet."""
        for entry, result in _take_changes(subscription, results).items():
            entry.reported(result)
        for entry in results:
            entry.forget_encoding()
        for block in subscription.blocks:
            if self._steps >= _STEP:
                self._steps = 0
                await clock.sleep(0)  # offsets that change meanwhile are reported again in the next response
            if block.encoded:
                self._encoded.append(block.encoded)
            else:
                self._add_block(block, results)
        self._topics = len(subscription.blocks)

    def _add_block(self, block: Block, results: dict[Subscribed, PartitionResult]) -> None:
        codec, pieces, start = self._codec, len(self._pieces), len(self._encoded)
        self._encoded.append(codec.topic_start(block.topic, len(block.entries)))
        for entry in block.entries:
            if not len(entry.encoded):
                self._steps += 1
                if entry in results:
                    self._add_result(results[entry])
                    continue
                assert entry.last is not None, entry.position.key
                entry.encoded = codec.before_records(entry.last) + codec.after_records(entry.last)
            self._encoded.append(entry.encoded)
        self._encoded.append(codec.topic_end)
        if len(self._pieces) == pieces:
            block.encoded = b"".join(self._encoded[start:])
            self._encoded[start:] = [block.encoded]

    def add_changes(self, subscription: Subscription, results: dict[Subscribed, PartitionResult]) -> None:
        """Add the partitions that an incremental response must include."""
        changes = _take_changes(subscription, results)
        topics: list[tuple[TopicKey, list[PartitionResult]]] = []
        for entry in sorted(changes, key=fetch_order):
            result = changes[entry]
            if entry.must_report(result):
                entry.reported(result)
                if not topics or topics[-1][0] != entry.topic.key:
                    topics.append((entry.topic.key, []))
                topics[-1][1].append(result)
                if len(result.records):
                    subscription.rotate(entry)
        for topic, own in topics:
            self._encoded.append(self._codec.topic_start(topic, len(own)))
            for result in own:
                self._add_result(result)
            self._encoded.append(self._codec.topic_end)
        self._topics = len(topics)

    def _add_result(self, result: PartitionResult) -> None:
        if self._encoded:
            self._pieces.append(b"".join(self._encoded))
            self._encoded = []
        self._pieces.append(result)

    def encode(
        self, translate: Callable[[ErrorCode], ErrorCode], throttle_ms: int = 0
    ) -> tuple[list[Part], set[ErrorCode]]:
        """Return the buffers to send, and their error codes. ``translate`` gives the code that the client expects."""
        codec, buffer = self._codec, FrameBuffer()
        buffer.write(
            codec.response_start(self._correlation_id, throttle_ms, self._error, self._session_id, self._topics)
        )
        codes: set[ErrorCode] = set() if self._error is _NO_ERROR else {self._error}
        for piece in self._pieces:
            if isinstance(piece, bytes):
                buffer.write(piece)
                continue
            if piece.has_error:
                codes.add(code := translate(piece.error_code))
                buffer.write(codec.before_records(piece, int(code)))
            else:
                buffer.write(codec.before_records(piece))
            buffer.write(piece.records)
            buffer.write(codec.after_records(piece))
        buffer.write(b"".join(self._encoded))
        buffer.write(codec.topic_end)
        return buffer.finish(), codes


def _take_changes(
    subscription: Subscription, results: dict[Subscribed, PartitionResult]
) -> dict[Subscribed, PartitionResult]:
    """Return the results, with the offsets of the quiet partitions that may have changed."""
    changes = {entry: entry.last for entry in subscription.changed if entry.last is not None}
    subscription.changed.clear()
    subscription.end_turns(results)
    for entry, result in results.items():
        changes[entry] = result
        if result.has_error:
            subscription.changed[entry] = None  # the client must also learn when the error has gone
    return changes
