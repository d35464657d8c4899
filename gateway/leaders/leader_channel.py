"""One connection to the internal listener of a leader process. Requests are multiplexed, and may complete in any order.

- While the channel connects, requests are queued in order. If the connection fails or drops, requests in flight fail
  with StaleRouteError, or with UnansweredError if the leader may have received them.
- A request that becomes late (``gateway.presence``) before it reaches the socket is not sent.
- A request that cannot be encoded, or that the leader cannot serve, fails alone with RequestFailedError.
- ``budget`` counts the bytes in flight. A sender that finds it over its limit stops reading from its client.
- After ``offer_compression``, frames without records are compressed in both directions.
"""

import asyncio
import contextlib
import socket
from collections.abc import Callable, Iterable
from enum import StrEnum
from functools import partial
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.gateway.leaders.budget import Budget
from raylog.gateway.presence import LateCheck
from raylog.model.errors import RetryError, StaleRouteError, UnansweredError
from raylog.model.routing import LeaderEndpoint
from raylog.model.runtime import system
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.patience import PatientTimeout
from raylog.model.runtime.tasks import discard_result
from raylog.model.runtime.unexpected import report
from raylog.protocol.internal.connection import (
    CORRELATION_ID_MASK,
    ERROR_BIT,
    FAILURE_FRAME_BYTES,
    FRAME_BYTES_MAX,
    OFFER_BIT,
    RequestFailedError,
    decode_failure,
    encode_ping,
)
from raylog.protocol.relay.connection import RelayingProtocol
from raylog.protocol.transport.frame_compression import is_compressed
from raylog.protocol.transport.frame_memory import FrameMemory, encode_offer, hang_up
from raylog.protocol.transport.turns import Turns
from raylog.protocol.wire import response_correlation_id

_NEVER: Final = float("inf")
_LATE: Final = "The client no longer waits for the request."
SUSPENDED_S: Final = 1.0
"""An event loop iteration that takes this long suggests that the process was suspended."""
_REPEATS_MAX: Final = 4
"""The maximum number of times that a request is resent. An exiting process may still accept a connection or two. If the
request crashes the leader each time, more attempts do not help."""


class Lane(StrEnum):
    """Selects one of a gateway's connections to a leader process."""

    PRODUCE = "produce"
    """Produce requests. A leader applies backpressure by not reading this lane."""
    ACKS_0 = "acks=0"
    """Produce requests with acks=0. They are never late, so their connection is never aborted to stop a late one."""
    FETCH = "fetch"
    OTHER = "other"


Encode = Callable[[int], list[Buffer]]
"""Encodes a request with the given correlation id."""
OnLost = Callable[["LeaderChannel"], None]


class _InFlight:
    """A request awaiting the leader's response. It is tracked beyond its timeout, as its bytes may still be in
    memory."""

    __slots__ = (
        "deadline",
        "encode",
        "has_records",
        "is_idempotent",
        "late_check",
        "response",
        "sends_before",
        "size_bytes",
    )

    def __init__(
        self,
        response: asyncio.Future[Buffer],
        size_bytes: int,
        deadline: float,
        encode: Encode,
        is_idempotent: bool,
        has_records: bool,
        late_check: LateCheck | None,
    ) -> None:
        self.response = response
        self.size_bytes = size_bytes
        self.deadline = deadline
        self.encode = encode
        """Re-encodes the request. This also keeps the request's memory alive, which the leader may still read."""
        self.is_idempotent = is_idempotent
        self.has_records = has_records
        self.late_check = late_check
        self.sends_before = 0
        """The number of times that earlier channels have sent the request."""

    @property
    def is_late(self) -> bool:
        return self.late_check is not None and self.late_check(self.response.done())

    @property
    def may_repeat(self) -> bool:
        return self.is_idempotent and not self.response.done() and self.sends_before < _REPEATS_MAX


class LeaderChannel(RelayingProtocol):
    """One connection to a leader process, which carries many concurrent requests.

    Requests are queued until the connection is open. A closed channel never reconnects.
    """

    def __init__(
        self,
        endpoint: LeaderEndpoint,
        budget: Budget,
        clock: Clock,
        *,
        on_lost: OnLost,
        memory: FrameMemory | None = None,
        turns: Turns | None = None,
    ) -> None:
        """Create an unconnected channel.

        ``on_lost`` is called when an open connection drops, before the requests in flight fail. ``memory`` is the
        shared memory that holds client requests. It is offered to a leader that can read it.
        """
        super().__init__(max_frame_bytes=FRAME_BYTES_MAX, turns=turns)
        self.endpoint = endpoint
        self.unix_path = ""
        """The path of the connected Unix socket: the endpoint's path, or a newer one if the leader has restarted."""
        self.budget = budget
        self.is_counted = False
        """Whether the channel's bytes are counted by zone. Counting starts once the leader's zone is known."""
        self.connecting: asyncio.Task[None] | None = None
        self.connect_timeout: PatientTimeout | None = None
        """The timeout of the connection attempt in flight. It must not cancel an attempt that has sent requests,
        because uvloop then closes the socket without calling ``connection_lost``."""
        self.is_awaiting_return = False
        """Whether the leader has just disconnected, and the channel is waiting to connect wherever it restarts."""
        self._on_lost = on_lost
        self._offered = memory
        self._shared: FrameMemory | None = None
        """The shared memory, once the leader has opened it."""
        self._clock = clock
        self._in_flight: dict[int, _InFlight] = {}
        self._last_correlation_id = 0
        self._has_chains = False
        """Whether the channel carries clients' batches."""
        self._oldest_seen: int | None = None
        self._not_yet_sent: list[Buffer] | None = []
        """Frames that wait for the connection; None once it is open."""
        self._buffered: list[_InFlight] = []
        """The requests in the write buffer that can become late, other than Produce requests."""
        self._buffered_since_s = 0.0
        self._swept_s = clock.monotonic()
        self._resumed_s = -_NEVER
        """When a gap between two calls of ``expire`` last showed that the process had been suspended."""

    @property
    def is_open(self) -> bool:
        return self._not_yet_sent is None and not self.is_closed

    def at(self, unix_path: str) -> LeaderChannel:
        """Act as asyncio's protocol factory: record the Unix socket path being tried, and return this channel."""
        self.unix_path = unix_path
        return self

    def follow(self, endpoint: LeaderEndpoint | None) -> bool:
        """Check this connection against the leader's latest ``endpoint``, and return whether it is still usable.

        A changed endpoint is accepted and stored if the channel is already connected to it, or is waiting for the
        leader to restart.

        ``endpoint`` is None if the leader has exited and the routing table has no new address yet. The channel then
        remains usable only if it is waiting for the restart or has already reconnected.
        """
        if endpoint is None:
            return self.is_awaiting_return or self.unix_path not in ("", self.endpoint.unix_path)
        if self.is_awaiting_return or self.unix_path == endpoint.unix_path:
            self.endpoint = endpoint
        return self.endpoint == endpoint

    def send(
        self,
        encode: Encode,
        *,
        timeout_s: float | None = None,
        may_repeat: bool = False,
        has_records: bool = True,
        late_check: LateCheck | None = None,
    ) -> asyncio.Future[Buffer]:
        """Send a request to the leader, and return a future of the response frame.

        ``encode`` takes a correlation id and returns the encoded request. ``may_repeat`` marks the request as
        idempotent, so that it can be resent if its response is lost. A request is compressed only if ``has_records`` is
        False.
        """
        deadline = _NEVER if timeout_s is None else self._clock.monotonic() + timeout_s
        response: asyncio.Future[Buffer] = self._loop.create_future()
        if not self._has_chains and late_check is not None and late_check(False):
            response.set_exception(RetryError(_LATE))
            return response
        correlation_id = self._next_correlation_id()
        try:
            buffers = encode(correlation_id)
        except Exception as error:  # noqa: BLE001 (encoders raise many kinds of error for a value that does not fit)
            report("a request for a leader cannot be encoded", error)
            response.set_exception(RequestFailedError(ErrorCode.unknown_server_error))
            return response
        size_bytes = len(buffers[0]) if len(buffers) == 1 else sum(map(len, buffers))
        if size_bytes > FRAME_BYTES_MAX:
            response.set_exception(RequestFailedError(ErrorCode.message_too_large))
            return response
        request = _InFlight(response, size_bytes, deadline, encode, may_repeat, has_records, late_check)
        self._in_flight[correlation_id] = request
        if late_check is not None and not self._has_chains and self.is_open:
            if not self._buffered:
                self._buffered_since_s = self._clock.monotonic()
            self._buffered.append(request)
        self.budget.take(size_bytes)
        self._send_buffers(buffers, has_records)
        return response

    def offer_compression(self) -> None:
        """Ask the leader to compress this connection. Requests are sent uncompressed until it has accepted."""
        self.accept_compressed()
        self.send(lambda correlation_id: encode_ping(correlation_id | OFFER_BIT)).add_done_callback(discard_result)

    def is_waiting(self) -> bool:
        """Return whether a request has been in flight since the previous call of this method, and nothing has arrived.

        This is polled periodically. A lack of progress suggests that the leader's node may be unreachable.
        """
        seen, self._oldest_seen = self._oldest_seen, next(iter(self._in_flight), None)
        return seen is not None and seen == self._oldest_seen

    @property
    def has_repeatable(self) -> bool:
        """Whether any request in flight is still awaited and can be resent."""
        return any(request.may_repeat for request in self._in_flight.values())

    def take_repeatable(self) -> list[_InFlight]:
        """Remove the requests that can be resent on another channel, and return them in order."""
        taken = {number: request for number, request in self._in_flight.items() if request.may_repeat}
        for number, request in taken.items():
            del self._in_flight[number]
            request.sends_before += self._not_yet_sent is None
        return list(taken.values())

    def repeat(self, requests: Iterable[_InFlight]) -> None:
        """Resend requests that were taken from another channel to the same leader."""
        for request in requests:
            correlation_id = self._next_correlation_id()
            self._in_flight[correlation_id] = request
            self._send_buffers(request.encode(correlation_id), request.has_records)

    def fail(self, reason: str) -> None:
        """Close the connection and fail all requests in flight. Idempotent."""
        if self._shared is not None and self._transport is not None:
            hang_up(self._transport)  # must happen before the requests' shared memory is reused
        self.abort()
        in_flight, self._in_flight = self._in_flight, {}
        for request in in_flight.values():
            self.budget.give_back(request.size_bytes)
            if not request.response.done():
                may_be_done = request.sends_before > 0 or self._not_yet_sent is None
                request.response.set_exception(UnansweredError(reason) if may_be_done else StaleRouteError(reason))

    def reset(self, reason: str) -> None:
        """Like ``fail``, but also discard the requests in the socket's buffer. They would otherwise reach the leader
        when the network heals, after their clients' later requests."""
        connection = None if self._transport is None or self.is_closed else self._transport.get_extra_info("socket")
        if connection is not None:
            system.reset_on_close(connection)
        self.fail(reason)

    def expire(self, now: float) -> None:
        """Fail the requests that are past their deadlines with RetryError. Their late responses are discarded.

        An expired request still counts against the limit on bytes in flight to this leader, until its response arrives.
        Otherwise unsent data would grow without bound for a leader that has stopped reading.
        """
        if now - self._swept_s > SUSPENDED_S:
            self._resumed_s = now
        self._swept_s = now
        for request in self._in_flight.values():
            if request.deadline < now:
                request.deadline = _NEVER
                if not request.response.done():
                    request.response.set_exception(RetryError("The leader did not respond in time."))

    def connection_opened(self) -> None:
        if self.is_closed:
            self.abort()  # the channel was closed while it was connecting
            return
        if self.connect_timeout is not None:
            if self.connect_timeout.expired():
                self.fail(f"The connection to leader {self.endpoint.leader_id} timed out as it opened.")
                return
            self.connect_timeout.lift()
        if self._has_late_produce():
            # A Produce request that has failed or is late must not be written, and those behind it must not overtake
            # it. Their senders resend or fail them.
            self.fail(f"A request for leader {self.endpoint.leader_id} timed out before the connection was open.")
            return
        if not self._has_chains:
            self._drop_late()
        waiting, self._not_yet_sent = self._not_yet_sent, None
        if waiting:
            self.write(waiting)
        connection = None if self._transport is None else self._transport.get_extra_info("socket")
        if self._offered is not None and connection is not None and connection.family == socket.AF_UNIX:
            self._offer(self._offered)

    def may_send_after(self, waited_s: float) -> bool:
        """Only a suspension counts. A request that waits for a slow leader would also wait in the socket."""
        now_s = self._clock.monotonic()
        was_suspended = now_s - self._swept_s > SUSPENDED_S or now_s - self._resumed_s <= waited_s
        return waited_s <= SUSPENDED_S or not (was_suspended and self._has_late_produce())

    def _has_late_produce(self) -> bool:
        return self._has_chains and any(one.response.done() or one.is_late for one in self._in_flight.values())

    def _drop_late(self) -> None:
        """Remove the requests that have become late while they waited for the connection."""
        late = [self._in_flight.pop(number) for number, request in list(self._in_flight.items()) if request.is_late]
        if late:
            self._not_yet_sent = [part for number, kept in self._in_flight.items() for part in kept.encode(number)]
        for request in late:
            self.budget.give_back(request.size_bytes)
            if not request.response.done():
                request.response.set_exception(RetryError(_LATE))

    def _send(self) -> None:
        """Flush the write buffer, unless the process was suspended while it held a request that is now late."""
        if self._buffered:
            buffered, self._buffered = self._buffered, []
            was_suspended = self._clock.monotonic() - self._buffered_since_s > SUSPENDED_S
            if was_suspended and any(request.is_late for request in buffered):
                self.abort()  # the other requests are resent or fail, as after any lost connection
        super()._send()

    def frame_received(self, frame: bytes | memoryview) -> None:
        self._oldest_seen = None
        if self.accepts_compressed and is_compressed(frame):
            self.start_compressing()
            self.decompress(frame)
            return
        request = self._in_flight.pop(response_correlation_id(frame) & CORRELATION_ID_MASK, None)
        if request is None:
            return
        self.budget.give_back(request.size_bytes)
        if request.response.done():
            return
        if len(frame) == FAILURE_FRAME_BYTES and (failure := decode_failure(frame)) is not None:
            request.response.set_exception(failure)
        else:
            request.response.set_result(frame)
        self._charge_task()

    def connection_closed(self, error: Exception | None) -> None:
        if self._not_yet_sent is None:
            self._on_lost(self)
        self.fail(f"Leader {self.endpoint.leader_id} closed the connection.")

    def _offer(self, memory: FrameMemory) -> None:
        def on_response(response: asyncio.Future[Buffer]) -> None:
            if response.exception() is None and not response_correlation_id(response.result()) & ERROR_BIT:
                self._shared = memory

        with contextlib.suppress(OSError):  # without shared memory, requests go through the socket
            self.send(partial(encode_offer, memory.open())).add_done_callback(on_response)

    def _send_buffers(self, buffers: list[Buffer], has_records: bool) -> None:
        if self._not_yet_sent is not None:
            self._not_yet_sent.extend(buffers)
        elif self.is_compressing and not has_records:
            self.write_compressed(buffers)
        elif self._shared is not None and len(buffers) > 1:
            reference = self._shared.refer(buffers)
            self.traffic.sent_bytes += sum(map(len, buffers)) - sum(map(len, reference))  # count shared bytes too
            self.write(reference)
        else:
            self.write(buffers)

    def _next_correlation_id(self) -> int:
        """Return a correlation id for the next request to the leader.

        The highest bits stay zero, because leaders use them as flags in responses. Ids that are in use are skipped,
        because a long poll may still be in flight when the counter wraps around.
        """
        found = (self._last_correlation_id + 1) & CORRELATION_ID_MASK
        while found in self._in_flight:
            found = (found + 1) & CORRELATION_ID_MASK
        self._last_correlation_id = found
        return found
