"""The leader's internal listener: a Unix socket for gateways on the same node, and TCP for those on other nodes.

It speaks Kafka's protocol with the additions of ``raylog.protocol.internal``. Responses may be sent out of order.

- A peer is trusted if it can access the socket's directory, or has authenticated as a member of this cluster.
- Many clients share a connection, so a request that is oversized, malformed or unsupported fails alone. So does one
  whose handler raises an error, or whose response is oversized or cannot be encoded.
- A frame without a readable header closes its connection. A failed assertion stops the whole leader.
- A fenced leader must send nothing more, so its connections are aborted instead of closed gracefully.
- Reading from a connection pauses while the peer is not consuming its responses, or while one of its Produce requests
  is held by backpressure. Connections also take turns (``raylog.protocol.transport.turns``).
"""

import asyncio
import socket
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from kio.schema.errors import ErrorCode
from kio.static.protocol import Payload

from raylog.leader.environment import Environment
from raylog.leader.requests.batch_call import BatchCall, BatchServer
from raylog.leader.requests.call import Call
from raylog.leader.requests.registry import LeaderApi
from raylog.model.errors import FencedError, InvalidError
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.logs import fields
from raylog.model.runtime.tasks import gather
from raylog.partition.produce_order import AppendOrder
from raylog.protocol.fetch_codec import FetchResults, fetch_codec
from raylog.protocol.gather import Part
from raylog.protocol.internal.connection import (
    FRAME_BYTES_MAX,
    OFFER_BIT,
    Origin,
    RequestFailedError,
    decode_origin,
    encode_failure,
)
from raylog.protocol.internal.feed import Updates
from raylog.protocol.internal.requests import read_leader_request
from raylog.protocol.internal.writes import ResultTable, Row, decode_batches, is_batch_table
from raylog.protocol.produce_results import BatchResult, failure
from raylog.protocol.relay.connection import RelayingProtocol
from raylog.protocol.relay.messages import is_relay_frame
from raylog.protocol.topic_produce import PRODUCE
from raylog.protocol.transport.frame_compression import is_compressed
from raylog.protocol.transport.frame_memory import SharedFrames, is_offer, is_shared_memory_frame
from raylog.protocol.transport.node_listener import NodeListener, OtherNodes
from raylog.protocol.transport.turns import SHARED_TURN_S, TurnQueue, Turns
from raylog.protocol.wire import RequestHead, api_name, encode_response, request_head

_CLOSE_S_MAX: Final = 2.0
_IDLE_S: Final = 60
"""When TCP starts to probe an idle connection. A gateway's reset is lost if the network is cut or its node fails."""
_FETCH: Final = 1
_RESULTS_MAX: Final = 1024
"""The most results in one table, which then fits the gateway's receive buffer."""


class LeaderConnection(RelayingProtocol):
    """One gateway's connection."""

    def __init__(self, listener: Listener) -> None:
        super().__init__(max_frame_bytes=FRAME_BYTES_MAX, turns=Turns(listener.turn_queue))
        self._listener = listener
        self._environment = listener.environment
        self._leader = listener.leader
        self._apis = listener.apis
        self._metrics = listener.environment.metrics
        self._tasks: set[asyncio.Task[None]] = set()
        limits = listener.environment.limits
        self._request_bytes_max = limits.leader.frame_bytes_max
        self._response_bytes_max = min(limits.gateway.leader_frame_bytes_max, FRAME_BYTES_MAX)
        self._holds = 0
        self._requests = 0
        self._origin: Origin | None = None
        self._is_replaced = False
        """Whether the gateway has given up on this connection, and opened another."""
        self.order = AppendOrder()
        self._rows: list[Row] = []
        """The rest of an interrupted table, in reverse order."""
        self._row_number = 0
        self._results: ResultTable | None = None
        """The results of this event loop iteration."""
        self._shared: SharedFrames | None = None
        """The shared memory through which a gateway on this machine passes large requests."""
        self.closed: asyncio.Future[None] = self._loop.create_future()
        """Resolves when the transport has closed."""

    def connection_opened(self) -> None:
        if self._listener.is_closed:
            self.abort()
            return
        self._listener.connections[self] = None
        assert self._transport is not None
        self._transport.set_write_buffer_limits(high=self._environment.limits.leader.answer_bytes_max)
        connection = self._transport.get_extra_info("socket")
        if connection is not None and connection.family == socket.AF_UNIX:
            self._shared = SharedFrames(connection)
        elif connection is not None:
            self.keep_alive(_IDLE_S)

    def connection_closed(self, error: Exception | None) -> None:
        self._listener.connections.pop(self, None)
        self._rows.clear()
        self._shared = None  # release the shared memory, since the gateway may have died
        if not self.closed.done():
            self.closed.set_result(None)
        for task in self._tasks:
            task.cancel()

    def frame_refused(self, error: InvalidError) -> None:
        self._warn("a connection sent an invalid frame", error)

    def frame_received(self, frame: bytes | memoryview) -> None:
        if self._is_replaced:
            self.abort()
            return
        if self.accepts_compressed and is_compressed(frame):
            self.decompress(frame)
            return
        if is_batch_table(frame):
            self._batches_received(frame)
            return
        if self._shared is not None and is_shared_memory_frame(frame):
            self._read_shared(self._shared, frame)
            return
        if is_relay_frame(frame):
            self.relay_offered(self._environment.relay, frame)
            return
        if self._origin is None and (origin := decode_origin(frame)) is not None:
            self._identify(origin)
            return
        try:
            head = request_head(frame)
        except InvalidError as error:
            self._hang_up("a connection sent a malformed request", error)
        else:
            self._request_received(head, frame)

    def _request_received(self, head: RequestHead, frame: bytes | memoryview) -> None:
        api = self._apis.get(head.api_key)
        if api is None or not api.min_version <= head.api_version <= api.max_version:
            self._reject(head, f"Leaders do not serve version {head.api_version}.")
            return
        try:
            request = read_leader_request(frame, head)
        except Exception as error:  # noqa: BLE001 (any error is logged and fails this request)
            self._failed(head, error)
            return
        if head.correlation_id & OFFER_BIT:
            self.accept_compressed()
            self.start_compressing()
        self._serve(api, head, request, len(frame))

    def _batches_received(self, frame: bytes | memoryview) -> None:
        try:
            number, rows = decode_batches(frame)
        except InvalidError as error:
            self._hang_up("a connection sent a malformed request", error)
            return
        self._metrics.request(PRODUCE, len(frame), sum([row.starts_request for row in rows]))
        assert not self._rows, "a frame has overtaken the rest of a table"
        rows.reverse()
        self._rows, self._row_number = rows, number
        self._serve_rows()

    def _serve_rows(self) -> None:
        """Serve a table's rows as if each were a frame: until the turn is over, or reading is paused."""
        rows, turns, report = self._rows, self._turns, self._add_result
        assert turns is not None
        was_cutting, self._is_cutting = self._is_cutting, True
        try:
            while rows and self._may_deliver():
                row, number = rows.pop(), self._row_number
                self._row_number += 1
                self._requests += row.starts_request
                self._serve_batch(BatchCall(self, row, self._requests, number, report))
                turns.end_frame()
        finally:
            self._is_cutting = was_cutting

    def _deliver_frames(self) -> None:
        if self._rows and self._is_replaced:
            self.abort()
        elif self._rows and self._turns is not None:
            self._turns.begin_frame()
            self._serve_rows()
        super()._deliver_frames()

    def _serve_batch(self, call: BatchCall) -> None:
        code: ErrorCode | None = None
        if call.size_bytes > self._request_bytes_max:
            reason = f"The batch has {call.size_bytes} bytes: raise the limit leader.frame_bytes_max."
            self._environment.logger.warning("a request was rejected", extra=fields(api="Produce", reason=reason))
            code = ErrorCode.message_too_large
        else:
            try:
                self._listener.batches.serve(call)
            except (AssertionError, FencedError) as error:
                self._stop_after(error)
            except Exception:  # any other error fails only this batch
                self._environment.logger.exception(
                    "a request failed", extra=fields(api="Produce", topic=call.row.topic)
                )
                code = ErrorCode.unknown_server_error
        if code is not None:
            self._metrics.error(PRODUCE, code.name)
            call.respond(failure(code, str(RequestFailedError(code))))

    def _add_result(self, number: int, result: BatchResult) -> None:
        if self.is_closed or self._listener.is_stopped:
            return
        if self._results is None:
            self._results = ResultTable(number)
            self._loop.call_soon(self._send)
        self._results.add(number, result)
        if self._results.count >= _RESULTS_MAX:
            self._send()

    def _send(self) -> None:
        results, self._results = self._results, None
        if results is not None and not self.is_compressing:
            self.write_now((results.encode(),))
            return
        if results is not None:
            self.write_compressed((results.encode(),))
        super()._send()

    def _identify(self, origin: Origin) -> None:
        """Fence all but the newest of the sender's connections."""
        for other in self._listener.connections:
            if other._origin is not None and other._origin.sender == origin.sender:
                older = other if other._origin.number < origin.number else self
                older._is_replaced = True
        self._origin = origin

    def _read_shared(self, shared: SharedFrames, frame: Buffer) -> None:
        if is_offer(frame):
            self.write((shared.open(frame),))
            return
        try:
            request = shared.read(frame, FRAME_BYTES_MAX)
        except InvalidError as error:
            self._hang_up("a connection referred to an unreadable request in shared memory", error)
            return
        if request is None:
            self.abort()
        else:
            self.frame_received(request)

    def _serve(self, api: LeaderApi, head: RequestHead, request: Any, size_bytes: int) -> None:
        if size_bytes > self._request_bytes_max:
            reason = f"The request has {size_bytes} bytes: raise the limit leader.frame_bytes_max."
            self._reject(head, reason, ErrorCode.message_too_large)
            return
        self._requests += 1
        call = Call(self, head, request, size_bytes, self._requests)
        self._metrics.request(api.key, call.size_bytes)
        if api.is_async:
            task = self._loop.create_task(self._run(api, call))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
            self._charge_task()
            return
        try:
            response = api.handler(self._leader, call)
        except Exception as error:  # noqa: BLE001 (any error is logged and fails this request)
            self._failed(call.head, error)
        else:
            if response is not None:
                self.respond(call.head, response)  # type: ignore[arg-type]

    def respond(self, head: RequestHead, response: Payload | FetchResults | Updates) -> None:
        if self.is_closed or self._listener.is_stopped:
            return
        try:
            buffers = _encode(head, response)
        except Exception as error:  # noqa: BLE001 (the caller may be responding to many requests)
            self._failed(head, error)
            return
        size_bytes = sum([len(buffer) for buffer in buffers])
        if size_bytes > self._response_bytes_max:
            self._reject(head, f"The response has {size_bytes} bytes: raise the limit gateway.leader_frame_bytes_max.")
        elif self.is_compressing and not (isinstance(response, (Updates, FetchResults)) and response.has_records):
            self.write_compressed(buffers)
        else:
            self.write(buffers)

    def respond_encoded(self, head: RequestHead, frame: bytes) -> None:
        if self.is_closed or self._listener.is_stopped:
            return
        if self.is_compressing and head.api_key != _FETCH:
            self.write_compressed((frame,))
        else:
            self.write((frame,))

    def pause_writing(self) -> None:
        super().pause_writing()
        self.hold_reading()

    def resume_writing(self) -> None:
        super().resume_writing()
        self.release_reading()

    def hold_reading(self) -> None:
        """Pause reading until a matching call to ``release_reading``."""
        self._holds += 1
        self.pause_reading()

    def release_reading(self) -> None:
        """Undo one ``hold_reading``, and resume reading if it was the last."""
        self._holds -= 1
        if not self._holds:
            self.resume_reading()

    async def finished(self) -> None:
        """Wait for this connection's running handlers to finish."""
        while self._tasks:
            await asyncio.wait(self._tasks)

    async def _run(self, api: LeaderApi, call: Call) -> None:
        try:
            response = await api.handler(self._leader, call)  # type: ignore[misc]
        except Exception as error:  # noqa: BLE001 (any error is logged and fails this request)
            self._failed(call.head, error)
        else:
            if response is not None:
                self.respond(call.head, response)

    def _failed(self, head: RequestHead, error: Exception) -> None:
        if isinstance(error, AssertionError | FencedError):
            self._stop_after(error)
        elif isinstance(error, InvalidError):
            self._reject(head, str(error))
        else:
            about = fields(api=api_name(head.api_key), correlation_id=head.correlation_id, client=head.client_id or "")
            self._environment.logger.error("a request failed", exc_info=error, extra=about)
            self._respond_failure(head, ErrorCode.unknown_server_error)

    def _stop_after(self, error: Exception) -> None:
        if isinstance(error, AssertionError):
            self._environment.fail(error)
        self.abort()

    def _reject(self, head: RequestHead, reason: str, code: ErrorCode = ErrorCode.unknown_server_error) -> None:
        about = fields(api=api_name(head.api_key), client=head.client_id or "", reason=reason)
        self._environment.logger.warning("a request was rejected", extra=about)
        self._respond_failure(head, code)

    def _respond_failure(self, head: RequestHead, code: ErrorCode) -> None:
        if head.api_key in self._apis:
            self._metrics.error(head.api_key, code.name)
        self.respond_encoded(head, encode_failure(head.correlation_id, code))

    def _hang_up(self, message: str, error: Exception) -> None:
        self._warn(message, error)
        self.close()

    def _warn(self, message: str, error: Exception) -> None:
        self._environment.logger.warning(message, extra=fields(peer=self.peer_name, error=error))


class Listener:
    """A leader's Unix socket and TCP servers, with their connections."""

    def __init__(
        self, environment: Environment, leader: Any, apis: Mapping[int, LeaderApi], batches: BatchServer
    ) -> None:
        """Create a listener that dispatches requests to the handlers in ``apis``, by API key. ``leader`` holds the
        leader's components, and is passed to every handler."""
        self.environment = environment
        self.leader = leader
        self.apis = apis
        self.batches = batches
        self.connections: dict[LeaderConnection, None] = {}
        """The open connections. The dict serves as an ordered set, so that they close in a deterministic order."""
        self.turn_queue = TurnQueue(environment.clock, SHARED_TURN_S)
        self.is_closed = False
        self.is_stopped = False
        """Whether all responses are suppressed."""
        self._servers: list[asyncio.AbstractServer] = []
        self._node_listener: NodeListener | None = None

    async def start(self, unix_path: Path, other_nodes: OtherNodes | None) -> int:
        """Start listening, and return the TCP port, or 0 if there are no other nodes.

        Removes socket files left by earlier incarnations of this leader.
        """
        loop = asyncio.get_running_loop()
        _remove_older(unix_path)
        self._servers.append(await loop.create_unix_server(self._connection, str(unix_path)))
        if other_nodes is None:
            return 0
        self._node_listener = NodeListener(
            other_nodes, self._connection, self.environment.clock, self.environment.logger
        )
        tcp: Any = await self._node_listener.start()  # uvloop's ``sockets`` is a list, not the declared tuple
        self._servers.append(tcp)
        return int(tcp.sockets[0].getsockname()[1])

    def _connection(self) -> LeaderConnection:
        return LeaderConnection(self)

    def stop(self) -> None:
        """Suppress all further responses, including those to requests in flight."""
        self.is_stopped = True

    def abort(self) -> None:
        """Stop accepting connections and abort the open ones, discarding unsent responses."""
        self._stop_accepting()
        for connection in list(self.connections):
            connection.abort()

    def stop_reading(self) -> None:
        """Stop accepting connections and reading requests."""
        self._stop_accepting()
        for connection in self.connections:
            connection.hold_reading()

    async def close(self) -> None:
        """Send the buffered responses and close all connections. Abort any whose peer does not read them in time."""
        self._stop_accepting()
        connections = list(self.connections)
        for connection in connections:
            connection.close()
        try:
            async with asyncio.timeout(_CLOSE_S_MAX):
                for connection in connections:
                    await connection.closed
        except TimeoutError:
            for connection in connections:
                connection.abort()
        await gather(*(connection.finished() for connection in connections))

    def _stop_accepting(self) -> None:
        self.is_closed = True
        for server in self._servers:
            server.close()
        self._servers.clear()
        if self._node_listener is not None:
            self._node_listener.close()


def _encode(head: RequestHead, response: Payload | FetchResults | Updates) -> list[Part]:
    if isinstance(response, Updates):
        return response.encode(head.correlation_id)
    if isinstance(response, FetchResults):
        return fetch_codec(head.api_version).encode_response(head.correlation_id, response)
    return encode_response(head.correlation_id, response, head.api_version)


def _remove_older(unix_path: Path) -> None:
    unix_path.parent.mkdir(parents=True, exist_ok=True)
    leader, epoch, _ = unix_path.name.split(".")
    for found in unix_path.parent.glob(f"{leader}.*.sock"):
        if int(found.name.split(".")[1]) <= int(epoch):
            found.unlink(missing_ok=True)
