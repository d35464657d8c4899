"""Serves Kafka's Produce requests as separate batches. Roles send them for their own records, such as the audit log and
dead letters."""

from raylog.leader.requests.batch_call import BatchCall, Serve
from raylog.leader.requests.call import Call
from raylog.partition.produce_order import NO_CHAIN
from raylog.protocol.internal.writes import Row
from raylog.protocol.kafka.records import ProduceRequest, topic_key
from raylog.protocol.produce_results import BatchResult, ProducedBatch, produce_response
from raylog.protocol.values import to_ms
from raylog.protocol.wire import with_correlation_id


def serve_request(call: Call, serve: Serve) -> None:
    request: ProduceRequest = call.request
    parts = [
        (topic_key(topic.name, topic.topic_id), data.index, data.records or b"")
        for topic in request.topic_data
        for data in topic.partition_data
    ]
    response = _Response(call, [ProducedBatch(key, index) for key, index, _ in parts], request.acks != 0)
    response.send_if_complete()
    for number, (key, index, records) in enumerate(parts):
        row = Row(
            key,
            index,
            records,
            chain=NO_CHAIN,
            version=call.head.api_version,
            timeout_ms=to_ms(request.timeout),
            transactional_id=request.transactional_id,
            starts_request=not number,
        )
        serve(BatchCall(call.connection, row, call.number, number, response.add))


class _Response:
    def __init__(self, call: Call, batches: list[ProducedBatch], is_wanted: bool) -> None:
        self._connection = call.connection
        self._head = call.head
        self._batches = batches
        self._awaited = len(batches)
        self._is_wanted = is_wanted

    def add(self, number: int, result: BatchResult) -> None:
        self._batches[number].result = result
        self._awaited -= 1
        self.send_if_complete()

    def send_if_complete(self) -> None:
        if self._awaited or not self._is_wanted:
            return
        response = produce_response(self._head.api_version, self._batches)
        if isinstance(response, bytes):
            frame = b"".join(with_correlation_id(response, self._head.correlation_id, request=False))
            self._connection.respond_encoded(self._head, frame)
        else:
            self._connection.respond(self._head, response)
