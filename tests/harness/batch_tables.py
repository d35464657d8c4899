"""Translates between batch tables and Kafka's Produce messages, for the scripts of fake leaders."""

from itertools import groupby
from typing import Any

from raylog.protocol.internal.writes import ResultTable, Row, decode_batches
from raylog.protocol.kafka.records import PartitionProduceData, ProduceRequest, TopicProduceData, topic_key
from raylog.protocol.produce_results import named_topic, result_of
from raylog.protocol.topic_produce import PRODUCE
from raylog.protocol.values import ms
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
