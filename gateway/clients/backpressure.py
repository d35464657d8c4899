"""Applies backpressure to a client connection, by pausing and resuming the reading of its socket.

This module counts the requests in flight against the memory budgets, and notices when the client stops reading its
responses. ``gates`` lists the conditions under which reading pauses.
"""

import math
from collections.abc import Callable
from functools import partial

from raylog.gateway.clients.gates import HandlerLimit, LoginGate, ReadingRule
from raylog.gateway.clients.request_watch import RequestWatch
from raylog.gateway.clients.response_queue import PendingResponse, ResponseQueue
from raylog.gateway.clients.shared import SharedByClients
from raylog.gateway.leaders.budget import Budget, BudgetShare
from raylog.gateway.presence import Presence
from raylog.gateway.producers.pipeline import Pipeline
from raylog.gateway.registry import Api, CloseConnection
from raylog.model.settings.listeners import Listener
from raylog.protocol.transport.framing import FrameProtocol
from raylog.protocol.transport.turns import Turns
from raylog.protocol.wire import RequestHead


class RegulatedConnection(FrameProtocol):
    """A connection that reads requests only while the gateway and the client have capacity for them.

    The subclass ``ClientConnection`` serves the requests, and releases their memory when it responds or closes.
    """

    def __init__(self, shared: SharedByClients, listener: Listener, turns: Turns) -> None:
        services = shared.services
        limits = services.broker.limits
        super().__init__(max_frame_bytes=limits.request_bytes_max, turns=turns)
        self.presence = Presence(self, services.clock)
        self.last_active_s = services.clock.monotonic()
        self.request_bytes = 0
        self.arriving = BudgetShare(shared.arriving, services.clock)
        """The size of the large request that is arriving, if there is one."""
        self.unsent_responses = BudgetShare(services.fetches.response_budget, services.clock)
        """The size of the responses that are buffered because the client reads slowly."""
        self._shared = shared
        self._clock = services.clock
        self._gate = LoginGate(services.logins, listener.security.mechanisms)
        self._queue = ResponseQueue()
        self._watch = RequestWatch(shared.metrics.outages, self._queue, services.clock)
        self._reading = ReadingRule(limits)
        self._handlers = HandlerLimit(turns)
        self._pipeline: Pipeline | None = None
        """The connection's Produce statistics. None until its first Produce request."""
        self._is_gone = False
        self._reserved_bytes = 0
        """The share of the memory budget for wide requests that is reserved for the connection's next request."""

    # Requests in flight

    @property
    def is_idle(self) -> bool:
        """Whether no request is in flight."""
        return not self._queue

    def _enqueue(self, api: Api, head: RequestHead, size_bytes: int) -> PendingResponse:
        """Reserve and return a new request's entry in the connection's queue of responses.

        The request counts against the gateway's memory budget. Reading from the client pauses if a limit is exceeded.
        """
        pending = PendingResponse(api, head, size_bytes, self._clock.monotonic())
        if self._reserved_bytes:
            pending.wide_bytes, self._reserved_bytes = self._reserved_bytes, 0
        self.last_active_s = pending.received_s
        self.request_bytes += size_bytes
        self._queue.add(pending)
        in_flight = self._shared.in_flight
        in_flight.take(size_bytes)
        if in_flight.is_over:
            self.hold(in_flight)
        elif self._reading.is_full(self._queue):
            self._regulate_reading()
        return pending

    def _note_waiting(self, pending: PendingResponse) -> None:
        """Count a response that waits for an earlier one against the connection's limit."""
        self._queue.note_waiting(pending)
        if self._reading.is_full(self._queue):
            self._regulate_reading()

    def frame_announced(self, size_bytes: int) -> bool:
        for budget in (self._shared.in_flight, self._shared.arriving):
            if budget.is_over:
                self.hold(budget)
                return False
        self.arriving.take(size_bytes)
        return True

    async def responses_sent(self, api_key: int, *, before: int) -> None:
        self._handlers.finished(api_key)  # waiting handlers must not keep a drain from reading the socket
        try:
            await self._queue.reach_front(before)
        finally:
            self._handlers.resumed(api_key)

    # Wide requests

    def _reserve_wide(self, size_bytes: int, frame: bytes | memoryview, serve: Callable[[], None]) -> bool:
        """Reserve memory for the next request, and return whether it may start now.

        If not, reading pauses, and ``serve`` is called once the memory is reserved. Until then, the request is kept
        only as its frame, and counts as still arriving, so ``request_s_max`` limits the wait.
        """
        if self._reserved_bytes:
            return True
        wide = self._shared.wide
        if not wide.is_over:
            wide.take(size_bytes)
            self._reserved_bytes = size_bytes
            return True
        self.arriving.take(len(frame))
        self._reading.is_postponed = True
        self._regulate_reading()
        wide.when_below(partial(self._grant_wide, size_bytes, serve))
        return False

    def _grant_wide(self, size_bytes: int, serve: Callable[[], None]) -> None:
        if not self._is_gone:
            self._shared.wide.take(size_bytes)
            self._reserved_bytes = size_bytes
            self._loop.call_soon(self._serve_postponed, serve)

    def _serve_postponed(self, serve: Callable[[], None]) -> None:
        if self.is_closed:
            return
        self.arriving.give_back()
        self.presence.pause_ended()
        serve()
        self._reading.is_postponed = False
        if not self._is_gone:
            self._regulate_reading()

    def _release_wide(self, pending: PendingResponse) -> None:
        size_bytes, pending.wide_bytes = pending.wide_bytes, 0
        self._shared.wide.give_back(size_bytes)

    def _release_all_wide(self) -> None:
        """Give back the memory of a connection that has closed."""
        size_bytes, self._reserved_bytes = self._reserved_bytes, 0
        self._shared.wide.give_back(size_bytes)
        for pending in self._queue:
            if pending.wide_bytes:
                self._release_wide(pending)

    # Unread responses

    async def ready_for_records(self) -> None:
        try:
            await self.drained()
        except ConnectionResetError as error:
            raise CloseConnection("The client disconnected before its fetch was served.") from error

    def pause_writing(self) -> None:
        self._watch.unblocked_s = math.inf
        super().pause_writing()
        self._regulate_reading()

    def resume_writing(self) -> None:
        self.unsent_responses.give_back()
        self._watch.unblocked_s = self._clock.monotonic()
        super().resume_writing()
        self._regulate_reading()

    # Pausing and resuming

    def finish(self) -> None:
        """Stop reading requests, respond to the requests in flight, and then close."""
        self._reading.is_finishing = True
        self._regulate_reading()
        if not self._queue:
            self.close()

    def hold(self, budget: Budget) -> None:
        self._reading.hold()
        budget.when_below(self.resume_requests)
        self._regulate_reading()

    def pause_requests(self) -> None:
        self._reading.hold()
        self._regulate_reading()

    def resume_requests(self) -> None:
        self._reading.release()
        if not self._is_gone:
            self._regulate_reading()

    def turn_ended(self) -> None:
        self.presence.turn_ended()

    def _regulate_reading(self) -> None:
        is_authenticating = self._gate.login is not None
        if self._reading.allows(self._queue, is_writable=self.is_writable, is_authenticating=is_authenticating):
            if not self.is_reading:
                self.presence.pause_ended()
                self.resume_reading()
        else:
            if self.is_reading:
                self.presence.pause_started()
            self.pause_reading()
            if not is_authenticating:
                self.limit_read_ahead()
            if self._pipeline is not None:
                self._pipeline.window.was_held = True
