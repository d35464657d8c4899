"""Keeps a connection's responses in request order.

Handlers may finish in any order. Each request has an entry in a queue, and completed entries are sent from the front of
the queue. A request without a response (acks=0) also keeps its entry until it completes, so that its bytes count as in
flight and later responses stay in order.
"""

import asyncio
from collections import deque
from collections.abc import Iterator, Sequence
from typing import Any

from raylog.gateway.registry import Api
from raylog.model.client_quotas import Quota
from raylog.protocol.gather import Part
from raylog.protocol.wire import RequestHead


class PendingResponse:
    """The queue entry of a request whose response has not been sent yet."""

    __slots__ = (
        "api",
        "batches",
        "buffers",
        "counted_bytes",
        "head",
        "is_turned_away",
        "received_s",
        "request",
        "request_quota",
        "size_bytes",
        "throttled_until_s",
        "waiting_bytes",
        "wide_bytes",
    )

    def __init__(self, api: Api, head: RequestHead, size_bytes: int, received_s: float) -> None:
        self.api = api
        self.head = head
        self.size_bytes = size_bytes
        """The size of the request."""
        self.received_s = received_s
        self.request: Any = None
        """The decoded request, until its response is ready."""
        self.batches = 0
        """The number of record batches in the request."""
        self.counted_bytes = 0
        """The part of a fetch's response that its quota has already counted."""
        self.is_turned_away = False
        """Whether a fetch gets no records because its quota is exceeded."""
        self.buffers: Sequence[Part] | None = None
        """The encoded response. None until it is ready, and empty if the request gets no response."""
        self.throttled_until_s = 0.0
        """If the request exceeded the client's quota, the time until which the connection is not read."""
        self.request_quota: Quota | None = None
        """The quota that counts the request's CPU time, if any."""
        self.wide_bytes = 0
        """The request's share of the memory budget for wide requests, until its response is ready."""
        self.waiting_bytes = 0
        """The size of the response, if it had to wait for an earlier one."""


class ResponseQueue:
    """The pending responses of one connection, in request order."""

    __slots__ = ("_pending", "_waiters", "size_bytes", "taken", "waiting_bytes")

    def __init__(self) -> None:
        self._pending: deque[PendingResponse] = deque()
        self._waiters: dict[int, asyncio.Event] = {}
        """The handlers that wait for the front of the queue, by the position that must reach it."""
        self.size_bytes = 0
        """The total size of the requests in the queue."""
        self.waiting_bytes = 0
        """The total size of the responses that wait for earlier ones."""
        self.taken = 0
        """The number of responses that have left the queue."""

    def __len__(self) -> int:
        return len(self._pending)

    def __iter__(self) -> Iterator[PendingResponse]:
        return iter(self._pending)

    def add(self, pending: PendingResponse) -> None:
        self._pending.append(pending)
        self.size_bytes += pending.size_bytes

    def note_waiting(self, pending: PendingResponse) -> None:
        """Count a finished response that waits for an earlier one."""
        pending.waiting_bytes = sum([len(part) for part in pending.buffers or ()])
        self.waiting_bytes += pending.waiting_bytes

    def oldest(self) -> PendingResponse | None:
        return self._pending[0] if self._pending else None

    def at(self, position: int) -> PendingResponse:
        """Return the entry of the request that follows ``position`` others on the connection."""
        return self._pending[position - self.taken]

    async def reach_front(self, position: int) -> None:
        """Wait until the responses to the connection's first ``position`` requests have left the queue."""
        if self.taken < position:
            await self._waiters.setdefault(position, asyncio.Event()).wait()

    def take_ready(self) -> list[PendingResponse]:
        """Remove and return the finished responses at the front of the queue, up to the first unfinished request."""
        ready = []
        while self._pending and self._pending[0].buffers is not None:
            first = self._pending.popleft()
            self.size_bytes -= first.size_bytes
            self.waiting_bytes -= first.waiting_bytes
            ready.append(first)
            self.taken += 1
            if self._waiters and self.taken in self._waiters:
                self._waiters.pop(self.taken).set()
        return ready

    def clear(self) -> None:
        self._pending.clear()
        self.size_bytes = self.waiting_bytes = 0
