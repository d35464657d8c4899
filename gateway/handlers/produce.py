"""Produce (key 0), versions 3-13: KIP-98 (idempotence), KIP-467 (record errors), KIP-516 (topic ids, v13).

- The gateway validates every batch (``raylog.protocol.batches.batch_checks``) before it reaches a leader process, and
  corrects the same producer mistakes as Kafka. The leader does the checks that depend on the log: sequences, epochs and
  the keys of compacted topics.
- Before the handler returns, each batch has its position in the order of its connection and partition.
  ``gateway.producers.sender`` takes it from there.
- Leaders also report the results of a request with acks=0. They tell the gateway when the request's memory is free,
  and an error closes the client's connection, as in Kafka.
"""

import asyncio
from collections.abc import Awaitable

from kio.schema.errors import ErrorCode

from raylog.gateway.context import RequestContext
from raylog.gateway.handlers.common.produce_intake import deliver
from raylog.gateway.registry import CloseConnection, Response, handles
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.error_codes import error_codes
from raylog.protocol.kafka.records import ProduceRequest, ProduceResponse
from raylog.protocol.refusals import refused
from raylog.protocol.topic_produce import TopicProduce


@handles(ProduceRequest, 3, 13)
def produce(context: RequestContext, request: ProduceRequest | TopicProduce) -> Response | Awaitable[Response]:
    if isinstance(request, TopicProduce) or request.acks in (-1, 1):
        return deliver(context, request)
    if request.acks == 0:
        return _close_on_error(deliver(context, request))
    return refused(request, ErrorCode.invalid_required_acks)  # type: ignore[no-any-return]


async def _close_on_error(delivered: asyncio.Future[Buffer | ProduceResponse]) -> None:
    response = await asyncio.shield(delivered)  # the delivery outlives the connection
    if isinstance(response, ProduceResponse) and (codes := error_codes(response)):
        raise CloseConnection(f"A Produce request with acks=0 failed: {min(codes).name}.")
