"""A producer that pipelines, retries and reports deliveries as the library in its profile does.

It is simpler than the real libraries in these ways:

- It sends all partitions to one gateway at a time, which it picks at random instead of from Metadata.
- It has no delivery timeout, so a batch that can never be written shows as a cluster that does not recover.
- It stops at the first error that it cannot retry.
- It never sends beyond the five batches that a leader remembers, and renumbers a partition only when that has no
  request in flight. Java does not guarantee either.
"""

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import Any

from kio.schema.errors import ErrorCode

from raylog.lab.history.history import Part
from raylog.protocol.values import ms
from tests.sim import kafka
from tests.sim.clients import World
from tests.sim.kafka import Client, Gone
from tests.sim.producer.deliveries import DISCONNECTED, Attempt, Copy, Delivery, Identity, Request
from tests.sim.producer.profiles import STALE_METADATA, Failure, Reaction, Settings
from tests.sim.producer.wiretap import TimedConnection

_WINDOW_BATCHES = 5
_BACKOFF_S, _BACKOFF_S_MAX = 0.1, 1.0
_TRANSACTIONAL = 0x10


class Listener:
    """The application's side of a producer. By default it ignores all events."""

    def needs_keys(self, part: Part) -> bool:
        return False

    def sending(self, copy: Copy) -> None:
        """A copy is about to be sent for the first time."""

    def delivered(self, copy: Copy) -> None:
        """The delivery report says that the copy is in the log. Its offset may be unknown."""


@dataclass(slots=True)
class _Partition:
    pending: list[Delivery] = field(default_factory=list)
    """The batches without a delivery report, in order."""
    identity: Identity | None = None
    next_sequence: int = 0
    acknowledged_sequence: int = 0
    """The sequence number after the last acknowledged batch."""
    is_draining: bool = False
    needs_bump: bool = False

    @property
    def is_idle(self) -> bool:
        return not any(delivery.is_in_flight for delivery in self.pending)

    def begin_epoch(self, identity: Identity | None) -> None:
        self.identity, self.next_sequence, self.acknowledged_sequence, self.needs_bump = identity, 0, 0, False

    def numbered_copy(self, delivery: Delivery) -> Copy | None:
        """The batch's copy in the partition's current epoch, if it has one."""
        is_numbered = self.identity is not None and delivery.copies and delivery.copies[-1].identity == self.identity
        return delivery.copies[-1] if is_numbered else None


class Producer:
    """One instance of the library, from its creation until ``close``."""

    def __init__(self, world: World, client: Client, settings: Settings, listener: Listener) -> None:
        self.settings = settings
        self.identity: Identity | None = None
        """A transactional application sets this between transactions. Any other producer requests its own."""
        self.attempts: list[Attempt] = []
        self.error: ErrorCode | None = None
        """The error that stopped the producer, unless that only asks for the transaction to be aborted."""
        self.is_closed = False
        self._world = world
        self._client = client
        self._listener = listener
        self._profile = settings.profile
        self._loop = asyncio.get_running_loop()
        self._numbers = count()
        self._partitions: defaultdict[Part, _Partition] = defaultdict(_Partition)
        self._connections: list[TimedConnection] = []
        self._current: TimedConnection | None = None
        self._connecting: asyncio.Task[None] | None = None
        self._progress = asyncio.Event()
        world.trace.event("producer", f"{client.name} {settings}")

    def send(self, part: Part, values: Sequence[str]) -> Delivery:
        """Queue a batch. Batches that are queued without an ``await`` between them can share a request."""
        delivery = Delivery(part=part, number=next(self._numbers), values=tuple(values))
        self._partitions[part].pending.append(delivery)
        self._loop.call_soon(self._advance)
        return delivery

    async def flush(self, pending_max: int = 0) -> None:
        """Wait until at most so many batches lack a delivery report, or the producer has stopped."""
        while not self.is_closed and sum(len(one.pending) for one in self._partitions.values()) > pending_max:
            self._progress.clear()
            await self._progress.wait()

    async def pause(self) -> None:
        """Wait briefly between two sends. Occasionally the connection breaks, or Metadata names another broker."""
        rng = self._client.rng
        await self._client.rest(rng.choice((0.002, 0.03, 0.15)))
        if (lot := rng.random()) < 0.02:
            self.change_broker()
        elif lot < 0.05 and self._current is not None:
            self._current.abort()

    def close(self) -> None:
        """Stop without waiting for pending batches. Idempotent."""
        self.is_closed = True
        self._progress.set()
        if self._connecting is not None:
            self._connecting.cancel()
        for connection in self._connections:
            connection.close()

    # Connecting

    async def _connect(self) -> None:
        while True:
            with suppress(Gone):
                connection = await self._open()
                self._connections.append(connection)
                if self.identity is not None or not self.settings.is_idempotent or await self._request_id(connection):
                    break
                connection.close()
            await self._client.rest(0.5)
        self._current, self._connecting = connection, None
        self._loop.call_soon(self._advance)

    async def _open(self) -> TimedConnection:
        return await self._client.connect(TimedConnection)

    async def _request_id(self, connection: TimedConnection) -> bool:
        response = await connection.ask(
            kafka.INIT_PRODUCER_ID,
            "InitProducerId",
            transactional_id=None,
            transaction_timeout=ms(60_000),
            producer_id=-1,
            producer_epoch=-1,
        )
        if response.error_code is ErrorCode.none:
            self.identity = Identity(response.producer_id, response.producer_epoch)
            self._world.history.producer_ids.append(response.producer_id)
        return self.identity is not None

    def change_broker(self) -> None:
        """Use a new connection from now on. Requests in flight on the old one continue."""
        self._current = None
        for partition in self._partitions.values():
            partition.is_draining = self._profile.drains

    # Sending

    def _advance(self) -> None:
        """Send every batch that may be sent now."""
        self._progress.set()
        for part in [part for part in self._partitions if part in self._world.history.deleted]:
            del self._partitions[part]
        if self.is_closed or not self._bump_epoch():
            return
        while ready := [delivery for one in self._partitions.values() if (delivery := self._next_batch(one))]:
            connection = self._current
            if connection is None or connection.is_closed:
                self._connecting = self._connecting or self._loop.create_task(self._connect())
                return
            if connection.requests_in_flight >= self._profile.requests_max:
                return
            oldest = min(ready, key=lambda delivery: delivery.number)
            self._send_request(connection, ready if self._profile.combines_partitions else [oldest])

    def _bump_epoch(self) -> bool:
        """Bump the epoch if a partition needs it. Return False while all partitions have to wait for that."""
        affected = [partition for partition in self._partitions.values() if partition.needs_bump]
        if not affected:
            return True
        if self._profile.drains:
            affected = list(self._partitions.values())
        if not all(partition.is_idle for partition in affected):
            return not self._profile.drains
        assert self.identity is not None
        self.identity = self.identity._replace(producer_epoch=self.identity.producer_epoch + 1)
        self._world.trace.event("epoch-bump", f"{self._client.name} {self.identity}")
        for partition in affected:
            partition.begin_epoch(self.identity)
        return True

    def _next_batch(self, partition: _Partition) -> Delivery | None:
        delivery = next((one for one in partition.pending if not one.is_in_flight), None)
        if delivery is None or delivery.is_backing_off:
            return None
        if not self.settings.is_idempotent:
            return delivery
        if partition.needs_bump or (partition.is_draining and not partition.is_idle):
            return None
        partition.is_draining = False
        oldest = partition.pending[0]
        if partition.numbered_copy(delivery):
            return delivery if self._profile.drains or delivery is oldest else None
        if delivery is oldest:
            return delivery
        is_in_window = self._batches_from(oldest) < _WINDOW_BATCHES
        return delivery if is_in_window and partition.identity == self.identity else None

    def _batches_from(self, oldest: Delivery) -> int:
        """Count the partition's numbered batches from ``oldest`` on, including acknowledged ones."""
        first, copies = oldest.copies[-1], set()
        for attempt in reversed(self.attempts):
            if attempt.copy.delivery.part == oldest.part and attempt.copy.sequence >= first.sequence:
                copies.add(attempt.copy)
            if attempt is first.attempts[0]:
                break
        return len(copies)

    def _new_copy(self, partition: _Partition, delivery: Delivery) -> Copy:
        if partition.identity != self.identity:
            partition.begin_epoch(self.identity)
        suffix = f"~{len(delivery.copies)}" if delivery.copies else ""
        values, sequence = tuple(value + suffix for value in delivery.values), partition.next_sequence
        partition.next_sequence += len(values)
        records = kafka.batch_of(
            values,
            self._world.clock.wall_ms(),
            has_keys=self._listener.needs_keys(delivery.part),
            attributes=0 if self.settings.transactional_id is None else _TRANSACTIONAL,
            **({} if self.identity is None else {**self.identity._asdict(), "base_sequence": sequence}),
        )
        copy = Copy(delivery=delivery, values=values, records=records, identity=self.identity, sequence=sequence)
        delivery.copies.append(copy)
        self._listener.sending(copy)
        return copy

    def _new_attempt(self, delivery: Delivery, request: Request) -> Attempt:
        partition = self._partitions[delivery.part]
        copy = partition.numbered_copy(delivery) or self._new_copy(partition, delivery)
        attempt = Attempt(copy=copy, request=request)
        copy.attempts.append(attempt)
        self.attempts.append(attempt)
        delivery.is_in_flight = True
        route = f"to {request.gateway} on connection {request.connection}"
        self._world.trace.event("produce", f"{delivery.part} {copy.values[0]} seq {copy.sequence} {route}")
        return attempt

    def _send_request(self, connection: TimedConnection, deliveries: list[Delivery]) -> None:
        settings, number = self.settings, self._connections.index(connection) + 1
        request = Request(connection=number, gateway=connection.gateway, timeout_s=settings.timeout_s)
        attempts = {delivery.part: self._new_attempt(delivery, request) for delivery in deliveries}
        fields = {
            "transactional_id": settings.transactional_id,
            "acks": settings.acks,
            "timeout": ms(round(1000 * settings.timeout_s)),
            "topic_data": kafka.topic_data(settings.api, {part: one.copy.records for part, one in attempts.items()}),
        }
        if settings.acks == 0:
            connection.send_one_way(settings.api, "Produce", **fields)
            for delivery in deliveries:
                self._partitions[delivery.part].pending.remove(delivery)
        else:
            timer = self._loop.call_later(self._profile.socket_timeout_s or settings.timeout_s, connection.abort)
            response = connection.send(settings.api, "Produce", **fields)
            response.add_done_callback(partial(self._handle_response, attempts, timer))
        connection.time_last_request(request)

    # Responses

    def _handle_response(
        self, attempts: dict[Part, Attempt], timer: asyncio.TimerHandle, response: asyncio.Future[Any]
    ) -> None:
        timer.cancel()
        results: list[tuple[Part, Any]] = [(part, None) for part in attempts]
        if response.exception() is None:
            topics = response.result().responses
            results = [(Part(topic.name, one.index), one) for topic in topics for one in topic.partition_responses]
            assert sorted(part for part, _ in results) == sorted(attempts), "each partition has exactly one result"
        for part, result in results:
            if not self.is_closed and part not in self._world.history.deleted:
                self._handle_result(self._partitions[part], attempts[part], result)
        self._advance()

    def _handle_result(self, partition: _Partition, attempt: Attempt, result: Any) -> None:
        copy, delivery = attempt.copy, attempt.copy.delivery
        delivery.is_in_flight = False
        error = attempt.error = DISCONNECTED if result is None else result.error_code
        if result is None:
            self._world.trace.event("no-response", f"{delivery.part} {copy.values[0]}")
        else:
            attempt.error_message = result.error_message or ""
            outcome = f"{error.name} @{result.base_offset} {attempt.error_message}"
            self._world.trace.event("produced", f"{delivery.part} {copy.values[0]} {outcome}")
        if error is ErrorCode.none:
            copy.offset = result.base_offset
            self._client.append_times.acknowledged(delivery.part, result.base_offset, kafka.append_time_ms(result))
        if error in (ErrorCode.none, ErrorCode.duplicate_sequence_number):
            self._acknowledge(partition, copy)
            return
        if error is ErrorCode.out_of_order_sequence_number and copy.sequence < partition.acknowledged_sequence:
            self._stop(error)  # a later batch has overtaken it, so Java would retry until its delivery timeout
            return
        failure = Failure(
            error=error,
            is_next=copy.sequence == partition.acknowledged_sequence,
            was_retried=delivery.retries > 0,
            has_log_start=result is not None and result.log_start_offset >= 0,
            is_transactional=self.settings.transactional_id is not None,
        )
        self._handle_failure(partition, delivery, failure)
        is_current = attempt.request.connection == len(self._connections)
        if error in STALE_METADATA and is_current and self._client.rng.random() < 0.2:
            self.change_broker()

    def _acknowledge(self, partition: _Partition, copy: Copy) -> None:
        partition.acknowledged_sequence = max(partition.acknowledged_sequence, copy.sequence + len(copy.values))
        index = partition.pending.index(copy.delivery)
        first = 0 if self.settings.is_idempotent and self._profile.infers_delivery else index
        for delivery in partition.pending[first : index + 1]:
            delivery.is_delivered = True
            self._listener.delivered(delivery.copies[-1])
        del partition.pending[first : index + 1]

    def _handle_failure(self, partition: _Partition, delivery: Delivery, failure: Failure) -> None:
        reaction = self._profile.react(failure)
        if reaction is Reaction.FAIL:
            self._stop(failure.error)
        elif reaction is Reaction.BUMP_EPOCH and failure.is_transactional:
            self.close()
        elif reaction is Reaction.RETRY and not self.settings.has_retries:
            partition.pending.remove(delivery)
        else:
            partition.needs_bump |= reaction is Reaction.BUMP_EPOCH
            partition.is_draining = self._profile.drains
            delivery.retries += reaction is Reaction.RETRY
            delivery.is_backing_off = True
            backoff_s = min(_BACKOFF_S * 2 ** min(self._backoff_steps(delivery) - 1, 10), _BACKOFF_S_MAX)
            self._loop.call_later(backoff_s * self._client.rng.uniform(0.8, 1.2), self._end_backoff, delivery)

    def _backoff_steps(self, delivery: Delivery) -> int:
        return sum(len(copy.attempts) for copy in delivery.copies)

    def _end_backoff(self, delivery: Delivery) -> None:
        delivery.is_backing_off = False
        self._advance()

    def _stop(self, error: ErrorCode) -> None:
        self.error = error
        self.close()
