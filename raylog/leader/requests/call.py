"""Pairs a decoded request with its connection, so that a handler can respond at any later time."""

import asyncio
from typing import Any, Protocol

from kio.static.protocol import Payload

from raylog.partition.produce_order import AppendOrder
from raylog.protocol.fetch_codec import FetchResults
from raylog.protocol.internal.feed import Updates
from raylog.protocol.wire import RequestHead


class Responder(Protocol):
    """The connection methods that a ``Call`` needs."""

    order: AppendOrder
    """Keeps the batches that arrive on this connection in order."""
    closed: asyncio.Future[None]

    def respond(self, head: RequestHead, response: Payload | FetchResults | Updates) -> None:
        """Encode and send a response. Does nothing if the connection has closed."""
        ...

    def respond_encoded(self, head: RequestHead, frame: bytes) -> None:
        """Send an already encoded response, including its size prefix."""
        ...

    def hold_reading(self) -> None:
        """Stop reading requests from this connection until ``release_reading`` is called. Calls may be nested."""
        ...

    def release_reading(self) -> None: ...


class Call:
    """One request in progress. ``head`` is its header, and ``request`` the result of ``read_leader_request``."""

    __slots__ = ("connection", "head", "number", "request", "size_bytes")

    def __init__(self, connection: Responder, head: RequestHead, request: Any, size_bytes: int, number: int) -> None:
        self.connection = connection
        self.head = head
        self.request = request
        self.size_bytes = size_bytes
        """The size of the request's frame."""
        self.number = number
        """The request's position among those of its connection."""

    def respond(self, response: Payload | FetchResults | Updates | bytes) -> None:
        """Send a response object or an encoded frame. Handlers use this when they do not return the response."""
        if isinstance(response, bytes):
            self.connection.respond_encoded(self.head, response)
            return
        self.connection.respond(self.head, response)
