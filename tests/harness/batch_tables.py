"""Translates between batch tables and Kafka's Produce messages, for the scripts of fake leaders."""

import asyncio
from itertools import groupby
from math import inf
from typing import Any

from raylog.gateway.leaders.produce_channel import Flight, ProduceChannel
from raylog.partition.produce_order import Chain
from raylog.protocol.internal.writes import ResultTable, Row, decode_batches
from raylog.protocol.kafka.records import PartitionProduceData, ProduceRequest, TopicProduceData, topic_key
from raylog.protocol.produce_results import BatchResult, named_topic
from raylog.protocol.topic_produce import PRODUCE
from raylog.protocol.values import ms, to_timestamp_ms
from raylog.protocol.wire import decode_request, encode_request, encode_response, read_response


def requests_in(frame: bytes | memoryview) -> list[dict[int, Row]]:
    """Return the rows of each client request, by their numbers."""
    first, rows = decode_batches(frame)
    requests: list[dict[int, Row]] = []
    for number, row in enumerate(rows, first):
        if row.starts_request or not requests:
            requests.append({})
        requests[-1][number] = row
    return requests


def as_request(rows: list[Any]) -> tuple[Any, Any]:
    topics = [
        TopicProduceData(
            partition_data=tuple(PartitionProduceData(index=row.index, records=row.records) for row in own),
            **named_topic(topic),
        )
        for topic, own in groupby(rows, lambda row: row.topic)
    ]
    fields: Any = {"transactional_id": rows[0].transactional_id, "acks": -1, "timeout": ms(rows[0].timeout_ms)}
    request = ProduceRequest(topic_data=tuple(topics), **fields)
    return decode_request(b"".join(encode_request(request, correlation_id=0, version=rows[0].version))[4:])


def as_results(rows: dict[int, Row], response: Any) -> bytes:
    buffers: Any = encode_response(0, response)
    left, table = dict(rows), ResultTable(min(rows))
    for topic in read_response(PRODUCE, response.__version__, b"".join(buffers)[4:]).responses:
        for part in topic.partition_responses:
            place = topic_key(topic.name, topic.topic_id), part.index
            number = next(number for number, row in left.items() if (row.topic, row.index) == place)
            table.add(number, result_of(part))
            del left[number]
    return table.encode()


class _Awaited(Flight):
    def __init__(self, deadline_s: float) -> None:
        super().__init__(deadline_s)
        self.outcome: asyncio.Future[BatchResult] = asyncio.get_running_loop().create_future()

    def is_late(self) -> bool:
        return False

    def settle(self, outcome: BatchResult | BaseException) -> None:
        if self.outcome.done():
            return
        if isinstance(outcome, BaseException):
            self.outcome.set_exception(outcome)
        else:
            self.outcome.set_result(outcome)


def send_row(
    channel: ProduceChannel, records: bytes, *, chain: Chain | None = None, deadline_s: float = inf
) -> asyncio.Future[BatchResult]:
    """Send one batch as a client's request, by default in a new chain."""
    number = (chain or channel.new_chain()).number
    row = Row("t", 0, records, chain=number, version=9, timeout_ms=1000, transactional_id=None, starts_request=True)
    flight = _Awaited(deadline_s)
    channel.add(row, flight, channel._clock.monotonic(), has_records=True)
    return flight.outcome


def result_of(part) -> BatchResult:
    result = BatchResult(part.base_offset, to_timestamp_ms(part.log_append_time), part.log_start_offset)
    result.error_code, result.message = part.error_code, part.error_message
    result.faults = tuple((int(one.batch_index), one.batch_index_error_message or "") for one in part.record_errors)
    return result
