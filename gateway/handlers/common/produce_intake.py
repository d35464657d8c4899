"""Validates and routes the batches of a Produce request, and hands them to the connection's sender.

Every batch passes through this module, so it is compiled. ``gateway.handlers.produce`` states the rules.
"""

import asyncio
from collections.abc import Iterable

from kio.schema.errors import ErrorCode

from raylog.gateway.context import RequestContext
from raylog.gateway.leaders.budget import Budget
from raylog.gateway.producers.delivery import Batch, Delivery
from raylog.model.audit import AUDIT_PROTECTED, AUDIT_TOPIC
from raylog.model.errors import CorruptError
from raylog.model.ids import LeaderId
from raylog.model.links import LINK
from raylog.model.routing import TopicRoute
from raylog.model.runtime.buffers import Buffer
from raylog.model.settings.topic_config import TopicConfig
from raylog.protocol.batch import BatchHeader, read_header
from raylog.protocol.batch_checks import RecordsError, accept
from raylog.protocol.kafka.records import PartitionProduceData, ProduceRequest, ProduceResponse, TopicKey, topic_key
from raylog.protocol.recompression import CODECS
from raylog.protocol.timeouts import leader_timeout_ms
from raylog.protocol.topic_produce import ProducePart, TopicProduce
from raylog.protocol.values import to_ms


def deliver(
    context: RequestContext, request: ProduceRequest | TopicProduce
) -> asyncio.Future[Buffer | ProduceResponse]:
    """Start delivering a request's batches to their leaders, and return a future of the response."""
    if isinstance(request, TopicProduce):
        shape = request.shape
        intake = _Intake(context, shape.acks, round(shape.timeout_s * 1000), None)
        intake.add_topic(shape.topic, request.parts)
    else:
        intake = _Intake(context, request.acks, to_ms(request.timeout), request.transactional_id)
        for topic in request.topic_data:
            intake.add_topic(topic_key(topic.name, topic.topic_id), topic.partition_data)
    return intake.submit()


class _Intake:
    def __init__(self, context: RequestContext, acks: int, timeout_ms: int, transactional_id: str | None) -> None:
        self._context = context
        self._services = context.services
        self._router = context.services.leaders.router
        self._sender = context.client.begin_produce()
        self._delivery = Delivery(context.head, context.frame, acks, leader_timeout_ms(timeout_ms), transactional_id)
        self._delivery.is_unchanged &= self._delivery.timeout_ms == timeout_ms
        self._now_ms = context.services.clock.wall_ms()
        self._is_remote: dict[LeaderId, bool] = {}
        """The request's leaders, and whether each is in another zone."""
        self._linked_bytes = 0
        self._newest_ms = 0
        self._transactional: list[BatchHeader] = []

    def add_topic(self, topic: TopicKey, parts: Iterable[ProducePart | PartitionProduceData]) -> None:
        batches = [self._delivery.add(topic, part.index, part.records or b"") for part in parts]
        route = self._router.topic(topic) if isinstance(topic, str) else self._router.topic_by_id(topic)
        if route is None:
            error = ErrorCode.unknown_topic_or_partition if isinstance(topic, str) else ErrorCode.unknown_topic_id
            for batch in batches:
                self._add_unroutable(batch, error)
        elif route.internal:  # only coordinators may write here, as they must parse every record
            message = AUDIT_PROTECTED if route.name == AUDIT_TOPIC else None
            for batch in batches:
                batch.result = batch.refusal(ErrorCode.invalid_topic_exception, message)
        else:
            self._add_batches(route, batches)

    def submit(self) -> asyncio.Future[Buffer | ProduceResponse]:
        """Start sending, and stop reading from the client while a memory budget that it uses is exceeded.

        Writes to linked topics wait for the link's source cluster. They have their own budget, so that clients of
        other topics continue.
        """
        response = self._delivery.response
        now_s = self._services.clock.monotonic()
        self._services.producer_lag.received(now_s, self._sender, self._newest_ms, len(self._context.frame))
        if self._transactional and self._delivery.acks:
            name, presence = self._delivery.transactional_id, self._context.client.presence
            self._services.transaction_waits.measure_produce(name, self._transactional, response, presence)
        self._sender.submit(self._delivery)
        for leader_id in self._is_remote:
            self._hold_if_over(self._router.budget(leader_id))
        if self._delivery.is_recompressed:
            self._hold_if_over(self._sender.recompressions.backlog)
        if self._linked_bytes:
            self._services.linked.take_until(response, self._linked_bytes)
            self._hold_if_over(self._services.linked)
        return response

    def _add_batches(self, route: TopicRoute, batches: list[Batch]) -> None:
        routes = self._services.leaders.routes.index
        settings, is_linked = routes.settings(route), LINK in route.configs
        codec = CODECS.get(settings.compression_type)
        work = None if self._context.client.listener.is_load_balanced else self._services.leaders.work
        redirector = self._context.client.redirector
        remote: list[tuple[Batch, BatchHeader]] = []
        for batch in batches:
            error, leader_id = routes.leader_of(route, batch.index)
            if error:
                self._add_unroutable(batch, error)
                continue
            header = self._validate(batch, settings, codec)
            if header is None:
                continue
            redirect = redirector.check_batch(self._sender, route.name, batch, header=header)
            if not self._sender.admit(batch, header, redirect):
                continue
            batch.route, batch.leader_id = route, leader_id
            if work is not None:
                work.add(route.name, batch.index, header.size_bytes)
            self._newest_ms = max(self._newest_ms, header.max_timestamp_ms)
            if header.producer_id >= 0:
                self._context.client.has_producer_id = True
                if header.transactional:
                    self._transactional.append(header)
            if is_linked:
                self._linked_bytes += header.size_bytes
            if leader_id not in self._is_remote:
                self._is_remote[leader_id] = self._router.is_in_other_zone(leader_id)
            if codec is not None and codec != header.codec:
                self._sender.recompressions.add(batch, header, settings)
                self._delivery.is_recompressed, self._delivery.is_unchanged = True, False
            elif self._is_remote[leader_id]:
                remote.append((batch, header))
        if remote:
            self._services.produce_paths.assign(route, remote, self._now_ms)

    def _add_unroutable(self, batch: Batch, error: ErrorCode) -> None:
        try:
            header = read_header(batch.records)
        except CorruptError:
            batch.result = batch.refusal(error)
        else:
            self._sender.admit(batch, header, error)

    def _validate(self, batch: Batch, settings: TopicConfig, codec: int | None) -> BatchHeader | None:
        """Return the batch's header, or reject the batch. A wrong max timestamp or offset delta is corrected."""
        try:
            accepted, header = accept(
                batch.records,
                max_batch_bytes=settings.max_message_bytes,
                api_version=self._context.head.api_version,
                now_ms=self._now_ms,
                keeps_times=not settings.log_append_time,
                codec=codec,
            )
        except RecordsError as error:
            batch.result = batch.refusal(error.error_code, str(error))
            return None
        if header.transactional and self._delivery.transactional_id is None:  # it would bypass that id's ACLs
            batch.result = batch.refusal(ErrorCode.transactional_id_authorization_failed)
            return None
        if accepted is not batch.records:
            batch.records, self._delivery.is_unchanged = accepted, False
        return header

    def _hold_if_over(self, budget: Budget) -> None:
        if budget.is_over:
            self._context.client.hold(budget)
