"""Simulates connections between processes, with latency, backpressure, resets and network partitions.

- Bytes arrive in order and exactly once until the connection breaks. Each side notices a break at a different time.
- A network partition (a *silence*) delays all traffic between two nodes until it heals, as TCP retransmission does. New
  connections wait too. A socket that is reset meanwhile retransmits nothing.
- A dead process's connections are reset. A paused process's connections stay open and buffer incoming bytes.
- Processes may share a port, as with SO_REUSEPORT. Each connection then reaches a random one, even if that is paused.
"""

import asyncio
import math
import re
import socket
from collections import deque
from collections.abc import Iterator
from contextlib import AbstractContextManager
from random import Random
from typing import Any
from unittest.mock import patch

from raylog.gateway.leaders.produce_channel import ProduceChannel
from raylog.model.runtime import system
from raylog.protocol.internal.writes import is_batch_table
from raylog.protocol.topic_produce import PRODUCE
from tests.sim.batch_tables import TableWatch
from tests.sim.loop import Process, SimLoop, this_process
from tests.sim.relay.wire import without_relay
from tests.sim.request_faults import Fault
from tests.sim.trace import Trace

_DELAY_S = (0.0001, 0.003)
_DELAY_S_SELDOM = 0.2
_NEXT_S = 1e-7
"""The minimum interval between two deliveries on one connection, which keeps them in order."""
_PRODUCE_HEADER = re.compile(rb"\0\0\0[\x03-\x0d]....\0[\x01-\x7f][a-z]", re.DOTALL)
_FIRST_PORT = 20_000


def is_produce(frame: bytes) -> bool:
    """Recognise a Produce request by its header: the API key, a version, any correlation id and a short client id."""
    return _PRODUCE_HEADER.match(frame) is not None


def _frames(content: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield each frame's announced size, and as much of the frame as ``content`` has."""
    start = 0
    while start < len(content):
        size_bytes = int.from_bytes(content[start : start + 4])
        yield size_bytes, content[start + 4 : start + 4 + size_bytes]
        start += 4 + size_bytes


class SimSocket:
    """A listening address, as returned by ``bound_socket``."""

    def __init__(self, host: str, port: int, *, is_shared: bool = False) -> None:
        self.address = (host, port)
        self.is_shared = is_shared

    def getsockname(self) -> tuple[str, int]:
        return self.address

    def close(self) -> None:
        """Do nothing, because the socket holds no resources."""


class SimConnection:
    """The socket of one side of a connection. It learns of the other side's close even while its process is paused."""

    family = socket.AF_INET

    def __init__(self, loop: SimLoop) -> None:
        self._loop = loop
        self.inbox: deque[bytes] = deque()
        self.close_arrives_at = math.inf
        self.data_arrives_at = 0.0
        self.resets_on_close = False

    def reset_on_close(self) -> None:
        self.resets_on_close = True

    def fileno(self) -> int:
        return -1

    def has_peer_closed(self) -> bool:
        return self.close_arrives_at <= self._loop.time()

    def is_readable(self) -> bool:
        return bool(self.inbox) or self.has_peer_closed()

    def unread_bytes(self) -> int:
        return sum(map(len, self.inbox))

    def silent_s(self) -> float:
        return max(0.0, self._loop.time() - self.data_arrives_at)


def simulated_sockets() -> AbstractContextManager[object]:
    """Replace the system calls that roles make on a connection's socket."""
    return patch.multiple(
        system,
        keep_alive=lambda *_: None,
        reset_on_close=SimConnection.reset_on_close,
        has_peer_closed=SimConnection.has_peer_closed,
        is_readable=SimConnection.is_readable,
        unread_bytes=SimConnection.unread_bytes,
        silent_s=SimConnection.silent_s,
    )


class SimServer:
    def __init__(self, network: SimNetwork, factory: Any, process: Process, sockets: list[SimSocket]) -> None:
        self._network = network
        self.factory = factory
        self.process = process
        self.sockets = sockets
        self.is_closed = False

    @property
    def is_listening(self) -> bool:
        return not self.is_closed and not self.process.is_dead

    def close(self) -> None:
        self.is_closed = True


class SimTransport(asyncio.Transport):
    """One side of a connection."""

    def __init__(self, network: SimNetwork, process: Process, peer_name: object) -> None:
        self._socket = SimConnection(network.loop)
        super().__init__({"peername": peer_name, "socket": self._socket})
        self._network = network
        self._loop = network.loop
        self._inbox = self._socket.inbox
        self._is_read_paused = False
        self._is_write_paused = False
        self._untaken_bytes = 0
        self._high = 64 * 1024
        self._last_arrival = 0.0
        self._ending: str | None = None
        self._is_pumping = False
        self.process = process
        self.peer: SimTransport
        self.protocol: Any = None
        self.is_caller = False
        """Whether this side opened the connection."""
        self.produce_bytes_max = 0
        """The size of the largest Produce request on this connection."""
        self.tables = TableWatch(network._trace, process.name)
        """The batch tables that this side has sent."""
        self.is_gone = False
        self.loses_data = False
        """Whether data in flight to this side is dropped."""

    def get_protocol(self) -> Any:
        return self.protocol

    def set_protocol(self, protocol: Any) -> None:
        self.protocol = protocol

    def is_closing(self) -> bool:
        return self.is_gone

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._high = 64 * 1024 if high is None else high

    def get_write_buffer_size(self) -> int:
        return self._untaken_bytes

    def pause_reading(self) -> None:
        self._is_read_paused = True

    def resume_reading(self) -> None:
        self._is_read_paused = False
        self._loop.call_soon(self._pump)

    def is_reading(self) -> bool:
        return not self._is_read_paused

    def write(self, data: Any) -> None:
        if self.is_gone or not data:
            return
        content = bytes(data)
        self._untaken_bytes += len(content)
        self._network.note_write(self.process, self.peer.process, content)
        requests = without_relay(self.protocol, content) if self.is_caller else b""
        self._count_batches(requests)
        fault = self._fault_of(requests)
        if fault is not None:
            self._suffer(fault)
        self._push(self.peer._arrived, content)
        self.peer._socket.data_arrives_at = self._last_arrival
        if self._untaken_bytes > self._high and not self._is_write_paused:
            self._is_write_paused = True
            self.protocol.pause_writing()

    def _count_batches(self, requests: bytes) -> None:
        for size_bytes, frame in _frames(requests):
            if is_produce(frame):
                self.peer.process.produce_bytes += size_bytes
                self.produce_bytes_max = self.peer.produce_bytes_max = max(self.produce_bytes_max, size_bytes)
            elif self._is_table(frame):
                self.tables.add(frame, self.protocol)
                self.peer.process.produce_bytes += size_bytes

    def _is_table(self, frame: bytes) -> bool:
        return isinstance(self.protocol, ProduceChannel) and is_batch_table(frame)  # a handshake has random bytes

    def _fault_of(self, content: bytes) -> Fault | None:
        """Only connections between roles have request faults."""
        if self.peer.process.faults is None:
            return None
        roles = f"{self.process.kind} {self.peer.process.kind}"
        if not self.is_caller:
            return self.process.fault(f"response {roles}")
        if self._is_table(content[4:]):
            return self.process.fault(f"call {roles} {PRODUCE}")
        is_plain = len(content) > 7 and content[0] == content[4] == content[6] == 0  # not compressed, not a handshake
        return self.process.fault(f"call {roles} {content[5] if is_plain else 'other'}")

    def _suffer(self, fault: Fault) -> None:
        """As with TCP, a delay also holds up the later bytes in one direction, and a failure breaks the connection."""
        sender = self.peer if fault.hits_response and self.is_caller else self
        if fault.fails:
            sender.peer.loses_data = True
            error = ConnectionResetError("Connection reset by peer")
            self._loop.call_later(fault.delay_s, self.cut, error, context=self.process.context())
        else:
            sender._last_arrival = max(sender._last_arrival, self._loop.time() + fault.delay_s)

    def write_eof(self) -> None:
        self._push(self.peer._ended, "half-closed")

    def close(self) -> None:
        self._leave("eof", None)

    def abort(self) -> None:
        self._leave("reset", None)

    def cut(self, error: Exception | None) -> None:
        """Break the connection, and notify this side immediately."""
        self._leave("reset", error)

    def _leave(self, ending: str, error: Exception | None) -> None:
        if self.is_gone:
            return
        self.is_gone = True
        self._network.open.pop(self, None)
        self._inbox.clear()
        if self._socket.resets_on_close and self._network.is_silent(self.process.node, self.peer.process.node):
            self.peer.loses_data = True
        self._push(self.peer._ended, ending)
        self.peer._socket.close_arrives_at = self._last_arrival
        if self.protocol is not None:
            self._loop.call_soon(self.protocol.connection_lost, error, context=self.process.context())

    def _push(self, callback: Any, argument: object) -> None:
        """Deliver an event to the other side after the network delay, in order."""
        arrives = self._loop.time() + self._network.delay_s(self.process, self.peer.process)
        self._last_arrival = arrives = max(arrives, self._last_arrival + _NEXT_S)
        self._loop.call_at(arrives, callback, argument, context=self.peer.process.context())

    def _arrived(self, content: bytes) -> None:
        if not self.is_gone and not self.loses_data:
            self._inbox.append(content)
            self._pump()

    def _ended(self, ending: str) -> None:
        self._ending = ending
        if ending == "reset":
            self._inbox.clear()
        self._pump()

    def _pump(self) -> None:
        if self._is_pumping or self.is_gone or self.protocol is None:
            return
        self._is_pumping = True
        try:
            while self._inbox and not self._is_read_paused and not self.is_gone:
                self._feed(self._inbox.popleft())
        finally:
            self._is_pumping = False
        is_noticed = self._ending == "reset" or not self._is_read_paused
        if self._ending is not None and is_noticed and not self._inbox and not self.is_gone:
            error = ConnectionResetError("Connection reset by peer") if self._ending == "reset" else None
            if error is None and self.protocol.eof_received():
                self._ending = None
                return
            self.is_gone = True
            self._network.open.pop(self, None)
            if self._ending == "half-closed":
                self._push(self.peer._ended, "eof")
            # As in asyncio, the tasks that the last bytes have started run first.
            self._loop.call_soon(self.protocol.connection_lost, error, context=self.process.context())

    def _feed(self, content: bytes) -> None:
        if isinstance(self.protocol, asyncio.Protocol):
            self.peer._taken(len(content))
            self.protocol.data_received(content)
            return
        view = memoryview(content)
        while view and not self._is_read_paused and not self.is_gone:
            if not hasattr(self.protocol, "get_buffer"):  # a probe's protocol has no buffer of its own
                self.peer._taken(len(view))
                self.protocol.data_received(bytes(view))
                return
            room = self.protocol.get_buffer(len(view))
            taken = min(len(room), len(view))
            room[:taken] = view[:taken]
            view = view[taken:]
            self.peer._taken(taken)
            self.protocol.buffer_updated(taken)
        if view and not self.is_gone:
            self._inbox.appendleft(bytes(view))

    def _taken(self, size_bytes: int) -> None:
        self._untaken_bytes -= size_bytes
        if self._is_write_paused and self._untaken_bytes <= self._high // 4 and not self.is_gone:
            self._is_write_paused = False
            self._loop.call_soon(self.protocol.resume_writing, context=self.process.context())


class SimNetwork:
    def __init__(self, loop: SimLoop, rng: Random, trace: Trace) -> None:
        loop.system_calls = simulated_sockets
        self.loop = loop
        loop.network = self
        self._rng = rng
        self._trace = trace
        self._servers: dict[object, dict[str, SimServer]] = {}
        """The newest server of each role that listens at an address."""
        self._last_port = _FIRST_PORT
        self._silent_until: dict[frozenset[str], float] = {}
        self.open: dict[SimTransport, None] = {}
        self.steady: set[Process] = set()
        """The processes whose connections lack the occasional long delay."""

    def bind(self, host: str, port: int, *, reuse_port: bool = False, is_ipv6_only: bool = False) -> SimSocket:
        if not port:
            self._last_port += 1
            port = self._last_port
        return SimSocket(host, port, is_shared=reuse_port)

    def listen(self, factory: Any, socket: SimSocket) -> SimServer:
        return self._listen(socket.address, factory, [socket])

    def listen_unix(self, factory: Any, path: str) -> SimServer:
        return self._listen(path, factory, [])

    async def connect(self, factory: Any, address: Any) -> tuple[SimTransport, Any]:
        """Open a connection. Raises ConnectionRefusedError if no process listens at the address."""
        process = this_process()
        assert process is not None, "a process connects"
        server = self._server_at(address)
        away = 0.001 if server is None else self.delay_s(process, server.process)
        fault = None if server is None else process.fault(f"connect {process.kind} {server.process.kind}")
        await asyncio.sleep(away + (fault.delay_s if fault else 0.0))
        server = self._server_at(address)
        if server is None or not server.is_listening or (fault and fault.fails):
            raise ConnectionRefusedError(111, "Connection refused")
        near = SimTransport(self, process, address)
        far = SimTransport(self, server.process, ("10.0.0.1", 1) if isinstance(address, tuple) else "")
        near.peer, far.peer = far, near
        near.is_caller = True
        self.open[near] = self.open[far] = None
        self.loop.call_soon(self._accept, server, far, context=server.process.context())
        near.protocol = factory()
        near.protocol.connection_made(near)
        return near, near.protocol

    def note_write(self, sender: Process, receiver: Process, content: bytes) -> None:
        """Do nothing. A subclass may count the traffic."""

    def delay_s(self, one: Process, other: Process) -> float:
        rng = self._rng
        delay = rng.uniform(*_DELAY_S)
        if rng.random() < 0.01 and self.steady.isdisjoint((one, other)):
            delay += rng.uniform(0, _DELAY_S_SELDOM)
        until = self._silent_until.get(frozenset((one.node, other.node)), 0.0) if one.node != other.node else 0.0
        return max(delay, until - self.loop.time() + delay)

    def silence(self, one: str, other: str, seconds: float) -> None:
        """Hold all traffic between two nodes for this long."""
        self._silent_until[frozenset((one, other))] = self.loop.time() + seconds

    def is_silent(self, one: str, other: str) -> bool:
        return self._silent_until.get(frozenset((one, other)), 0.0) > self.loop.time()

    @property
    def is_delayed(self) -> bool:
        """Whether a fault holds up any bytes or resets for longer than the network's own latency."""
        usual_s = self.loop.time() + _DELAY_S[1] + _DELAY_S_SELDOM
        return any(each.loses_data or each.peer._last_arrival > usual_s for each in self.open)

    def heal(self) -> None:
        """End all network partitions for data that is sent from now on."""
        self._silent_until.clear()

    def break_one(self) -> None:
        """Break a random connection. Data in flight may be lost."""
        if not self.open:
            return
        near = self._rng.choice(list(self.open))
        self._trace.event("break", f"{near.process.name} - {near.peer.process.name}")
        near.peer.loses_data = self._rng.random() < 0.5
        near.loses_data = self._rng.random() < 0.5
        self.loop.call_soon(near.cut, ConnectionResetError("Connection reset by peer"), context=near.process.context())

    def drop(self, process: Process) -> None:
        """Reset the connections of a process that has died."""
        for transport in [transport for transport in self.open if transport.process is process]:
            transport.peer.loses_data = self._rng.random() < 0.3
            transport.cut(None)

    def _listen(self, address: object, factory: Any, sockets: list[SimSocket]) -> SimServer:
        process = this_process()
        assert process is not None, "a process listens"
        server = SimServer(self, factory, process, sockets)
        others = self._servers.get(address, {}) if any(each.is_shared for each in sockets) else {}
        self._servers[address] = others | {process.name.partition(".")[0]: server}
        return server

    def _server_at(self, address: object) -> SimServer | None:
        servers = list(self._servers.get(address, {}).values())
        servers = [each for each in servers if each.is_listening] or servers
        return self._rng.choice(servers) if len(servers) > 1 else next(iter(servers), None)

    def _accept(self, server: SimServer, transport: SimTransport) -> None:
        if server.is_closed:
            transport.cut(None)
            return
        transport.protocol = server.factory()
        transport.protocol.connection_made(transport)
        transport._pump()
