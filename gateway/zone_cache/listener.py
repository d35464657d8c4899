"""A gateway's internal listener, which serves the other gateways of its zone.

It is secured like a leader's listener. Gateways on the same node use a Unix socket in a private directory, and all
others must authenticate as members of the cluster (``raylog.protocol.transport.node_listener``). The listener stops
reading from a peer that does not read its responses.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from raylog.gateway.zone_cache.frames import Frame, Kind, Status, decode_frame, encode_frame
from raylog.model.errors import RaylogError
from raylog.model.limits.gateway import GatewayLimits
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger
from raylog.model.runtime.tasks import wait_and_discard
from raylog.model.runtime.unexpected import report
from raylog.protocol.internal.connection import FRAME_BYTES_MAX
from raylog.protocol.transport.framing import FrameProtocol
from raylog.protocol.transport.node_listener import NodeListener, OtherNodes

Handler = Callable[[memoryview], Sequence[Buffer] | Awaitable[Sequence[Buffer]]]
"""Builds a response body from a request body, or rejects the request by raising RaylogError. A handler must never call
another peer: gateways may disagree about a key's owner, and would forward the request in a loop."""


class _PeerConnection(FrameProtocol):
    def __init__(self, listener: PeerListener) -> None:
        super().__init__(max_frame_bytes=FRAME_BYTES_MAX)
        self._listener = listener
        self.tasks: dict[asyncio.Future[Sequence[Buffer]], Frame] = {}
        """The requests in flight. A dict keeps their order, so that simulations are repeatable."""

    def connection_opened(self) -> None:
        if self._listener.is_closed:
            self.abort()
            return
        self._listener.connections[self] = None
        self.trust_sizes()
        self.limit_unsent(self._listener.limits.peer_response_bytes_max)

    def connection_closed(self, error: Exception | None) -> None:
        self._listener.connections.pop(self, None)
        for task in self.tasks:
            task.cancel()

    def pause_writing(self) -> None:
        super().pause_writing()
        self.pause_reading()

    def resume_writing(self) -> None:
        super().resume_writing()
        self.resume_reading()

    def frame_received(self, frame: bytes | memoryview) -> None:
        request = decode_frame(frame)
        if request is None:
            self.abort()
        elif request.code == Kind.PING:
            self.write(encode_frame(request.correlation_id, Status.OK, ()))
        elif (handler := self._listener.handlers.get(request.code)) is None:
            self._send_refusal(request, f"The gateway does not serve requests of kind {request.code}.")
        elif len(self.tasks) >= self._listener.limits.connection_requests_max:
            self._send_refusal(request, "The gateway has too many requests in flight on this connection.")
        else:
            self._serve(handler, request)

    def _serve(self, handler: Handler, request: Frame) -> None:
        try:
            body = handler(request.body)
        except Exception as error:  # noqa: BLE001 (without a response, the peer would time out and disconnect)
            self._send_failure(request, error)
            return
        if isinstance(body, Awaitable):
            task = asyncio.ensure_future(body)
            self.tasks[task] = request
            task.add_done_callback(self._task_ended)
        else:
            self.write(encode_frame(request.correlation_id, Status.OK, body))

    def _task_ended(self, task: asyncio.Future[Sequence[Buffer]]) -> None:
        request = self.tasks.pop(task)
        if task.cancelled():
            self._send_refusal(request, "The gateway has cancelled the request.")
        elif (error := task.exception()) is not None:
            self._send_failure(request, error)
        else:
            self.write(encode_frame(request.correlation_id, Status.OK, task.result()))

    def _send_failure(self, request: Frame, error: BaseException) -> None:
        if isinstance(error, RaylogError):
            self._send_refusal(request, str(error))
        else:
            report("another gateway's request failed", error)
            self._send_refusal(request, "The gateway could not serve the request.")

    def _send_refusal(self, request: Frame, reason: str) -> None:
        self.write(encode_frame(request.correlation_id, Status.REFUSED, (reason.encode(),)))


class PeerListener:
    def __init__(self, clock: Clock, limits: GatewayLimits, log: RoleLogger) -> None:
        self._clock = clock
        self._log = log
        self._servers: list[asyncio.AbstractServer] = []
        self._node_listener: NodeListener | None = None
        self.limits = limits
        self.handlers: dict[int, Handler] = {}
        """The handlers by request kind."""
        self.connections: dict[_PeerConnection, None] = {}
        self.is_closed = False

    async def start(self, unix_path: Path | None, other_nodes: OtherNodes | None) -> int:
        """Listen for the zone's other gateways: on ``unix_path`` for those on this node, and on TCP for other nodes.

        Return the TCP port, or 0 if there are no other nodes. Raises OSError if a socket cannot be bound.
        """
        if unix_path is not None:
            # The event loop replaces a socket file that an earlier process has left.
            self._servers.append(await asyncio.get_running_loop().create_unix_server(self._accept, str(unix_path)))
        if other_nodes is None:
            return 0
        self._node_listener = NodeListener(other_nodes, self._accept, self._clock, self._log)
        tcp = await self._node_listener.start()
        self._servers.append(tcp)
        return int(tcp.sockets[0].getsockname()[1])

    async def close(self) -> None:
        """Stop listening and drop all connections. The zone's other gateways then stop using this gateway's cache."""
        self.is_closed = True
        for server in self._servers:
            server.close()
        if self._node_listener is not None:
            self._node_listener.close()
        tasks = [task for connection in self.connections for task in connection.tasks]
        for connection in list(self.connections):
            connection.abort()
        for task in tasks:
            task.cancel()
        await wait_and_discard(tasks)

    def _accept(self) -> _PeerConnection:
        return _PeerConnection(self)
