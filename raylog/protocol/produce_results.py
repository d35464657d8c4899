"""The result of a produced batch, and the Produce response that reports a request's results.

A response without errors is encoded directly, because building it from Kafka's classes would cost as much as the rest
of a small request.
"""

import struct
from collections.abc import Iterable
from typing import Any, Final

from kio.schema.errors import ErrorCode

from raylog.protocol.kafka.records import (
    BatchIndexAndErrorMessage,
    PartitionProduceResponse,
    ProduceResponse,
    TopicKey,
    TopicProduceResponse,
)
from raylog.protocol.values import NO_THROTTLE, i32, i64, timestamp, topic_name
from raylog.protocol.varints import uvarint

NO_ERROR: Final[ErrorCode] = ErrorCode.none
_I16: Final = struct.Struct(">h")
_I32: Final = struct.Struct(">i")
_FLEXIBLE_SINCE: Final = 9
_RECORD_ERRORS_SINCE: Final = 8
_LOG_START_SINCE: Final = 5
_NUMBERS: Final = struct.Struct(">ihqqq")
"""The partition, error code, base offset, log append time and log start offset."""
_NO_RECORD_ERRORS: Final = b"\0\0\0\0\xff\xff"
_NO_RECORD_ERRORS_OR_TAGS: Final = b"\1\0\0"


class BatchResult:
    __slots__ = ("append_time_ms", "base_offset", "error_code", "faults", "log_start_offset", "message")

    def __init__(self, base_offset: int, append_time_ms: int, log_start_offset: int) -> None:
        self.error_code = NO_ERROR
        self.base_offset = base_offset
        self.append_time_ms = append_time_ms
        """-1 if the topic uses CreateTime."""
        self.log_start_offset = log_start_offset
        self.message: str | None = None
        self.faults: tuple[tuple[int, str], ...] = ()
        """The index and the fault of each record that caused the rejection (KIP-467)."""


def failure(code: ErrorCode, message: str | None = None) -> BatchResult:
    result = BatchResult(-1, -1, -1)
    result.error_code, result.message = code, message
    return result


class ProducedBatch:
    """One partition's entry in a Produce request, and later in its response."""

    __slots__ = ("index", "result", "topic")

    def __init__(self, topic: TopicKey, index: int) -> None:
        self.topic = topic
        """The topic's name or id, whichever the request uses."""
        self.index = index
        self.result: BatchResult | None = None


def named_topic(topic: TopicKey) -> dict[str, Any]:
    return {"name": topic_name(topic)} if isinstance(topic, str) else {"topic_id": topic}


def produce_response(version: int, batches: Iterable[ProducedBatch]) -> bytes | ProduceResponse:
    """Return the response for batches that all have their result. Without errors, that is an encoded frame, which has
    the correlation id 0 and no size prefix."""
    topics: dict[str | int, list[ProducedBatch]] = {}
    has_error = False
    for batch in batches:
        topic = batch.topic
        topics.setdefault(topic if isinstance(topic, str) else topic.int, []).append(batch)
        has_error = has_error or _result(batch).error_code is not NO_ERROR
    if not has_error:
        return _encode(version, list(topics.values()))
    responses = [
        TopicProduceResponse(partition_responses=tuple(map(_partition_response, own)), **named_topic(own[0].topic))
        for own in topics.values()
    ]
    return ProduceResponse(responses=tuple(responses), throttle_time=NO_THROTTLE)


def _result(batch: ProducedBatch) -> BatchResult:
    assert batch.result is not None
    return batch.result


def _partition_response(batch: ProducedBatch) -> PartitionProduceResponse:
    result = _result(batch)
    faults = [BatchIndexAndErrorMessage(batch_index=i32(n), batch_index_error_message=why) for n, why in result.faults]
    return PartitionProduceResponse(
        index=i32(batch.index),
        error_code=result.error_code,
        base_offset=i64(result.base_offset),
        log_append_time=timestamp(result.append_time_ms),
        log_start_offset=i64(result.log_start_offset),
        record_errors=tuple(faults),
        error_message=result.message,
    )


def _encode(version: int, topics: list[list[ProducedBatch]]) -> bytes:
    is_flexible = version >= _FLEXIBLE_SINCE
    tags = b"\0" if is_flexible else b""
    end = _NO_RECORD_ERRORS_OR_TAGS if is_flexible else _NO_RECORD_ERRORS if version >= _RECORD_ERRORS_SINCE else b""
    parts = [b"\0\0\0\0", tags, _count(len(topics), is_flexible)]
    for batches in topics:
        topic = batches[0].topic
        if isinstance(topic, str):
            name = topic.encode()
            parts.append(_count(len(name), True) if is_flexible else _I16.pack(len(name)))
            parts.append(name)
        else:
            parts.append(topic.int.to_bytes(16, "big"))
        parts.append(_count(len(batches), is_flexible))
        for batch in batches:
            result = _result(batch)
            numbers = _NUMBERS.pack(batch.index, 0, result.base_offset, result.append_time_ms, result.log_start_offset)
            parts.append(numbers if version >= _LOG_START_SINCE else numbers[:-8])
            parts.append(end)
        parts.append(tags)
    parts.append(b"\0\0\0\0")  # the throttle time
    parts.append(tags)
    return b"".join(parts)


def _count(count: int, is_flexible: bool) -> bytes:
    return uvarint(count + 1) if is_flexible else _I32.pack(count)
