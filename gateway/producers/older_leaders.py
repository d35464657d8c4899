"""Sends batches as Kafka's Produce requests, while some leaders may predate ``BATCH_TABLES_SINCE``."""

import asyncio
from functools import partial
from typing import Any, Final

from raylog.gateway.leaders.leader_channel import Encode
from raylog.gateway.leaders.produce_channel import Flight, ProduceChannel
from raylog.gateway.producers.delivery import Delivery
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.internal.writes import Row
from raylog.protocol.kafka.records import (
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicKey,
    TopicProduceData,
    topic_key,
)
from raylog.protocol.produce_results import BatchResult, named_topic, result_of
from raylog.protocol.topic_produce import PRODUCE
from raylog.protocol.values import i16, i32, ms, records
from raylog.protocol.wire import RequestHead, encode_request, read_response, with_correlation_id

_PORTION_BYTES: Final = 1 << 20

_Sent = list[tuple[Row, Flight]]


def send_as_requests(
    channel: ProduceChannel, delivery: Delivery, sent: _Sent, *, timeout_s: float, has_records: bool
) -> None:
    for portion in _portions(sent) if delivery.is_recompressed else [sent]:
        response = channel.send(
            _encoder(delivery, [row for row, _ in portion]),
            timeout_s=timeout_s,
            has_records=has_records,
            chain=portion[0][0].chain,
            late_check=partial(_is_late, portion[0][1]),
        )
        response.add_done_callback(partial(_settle, portion))


def _portions(sent: _Sent) -> list[_Sent]:
    """Divide batches that recompression may have enlarged into requests that the leader accepts."""
    portions: list[_Sent] = []
    left_bytes = 0
    for row, flight in sent:
        if not portions or len(row.records) > left_bytes:
            portions.append([])
            left_bytes = _PORTION_BYTES
        portions[-1].append((row, flight))
        left_bytes -= len(row.records)
    return portions


def _encoder(delivery: Delivery, rows: list[Row]) -> Encode:
    if delivery.is_unchanged and len(rows) == len(delivery.batches):
        return partial(with_correlation_id, delivery.frame, request=True)
    topics: dict[TopicKey, list[PartitionProduceData]] = {}
    for row in rows:
        part = PartitionProduceData(index=i32(row.index), records=records(row.records))
        topics.setdefault(row.topic, []).append(part)
    listed = [TopicProduceData(partition_data=tuple(parts), **named_topic(key)) for key, parts in topics.items()]
    name: Any = delivery.transactional_id
    request = ProduceRequest(
        transactional_id=name, acks=i16(delivery.acks or 1), timeout=ms(delivery.timeout_ms), topic_data=tuple(listed)
    )
    return partial(_encode, request, delivery.head)


def _encode(request: ProduceRequest, head: RequestHead, correlation_id: int) -> list[Buffer]:
    return encode_request(request, correlation_id=correlation_id, client_id=head.client_id, version=head.api_version)


def _is_late(flight: Flight, is_abandoned: bool) -> bool:
    return is_abandoned or flight.is_late()


def _settle(sent: _Sent, response: asyncio.Future[Buffer]) -> None:
    error = response.exception()
    found = {} if error else _results(read_response(PRODUCE, sent[0][0].version, response.result()))
    for row, flight in sent:
        flight.settle(error or found[row.topic, row.index].pop(0))


def _results(response: ProduceResponse) -> dict[tuple[TopicKey, int], list[BatchResult]]:
    """A leader may list the partitions in any order."""
    found: dict[tuple[TopicKey, int], list[BatchResult]] = {}
    for topic in response.responses:
        for part in topic.partition_responses:
            found.setdefault((topic_key(topic.name, topic.topic_id), part.index), []).append(result_of(part))
    return found
