"""Writes to a connection's socket, and closes it. ``raylog.protocol.transport.framing`` adds the receiving side.

- The writes of one event loop iteration are sent together.
- A writer gets backpressure from the peer by checking ``is_writable`` or awaiting ``drained``.
- File ranges go from the page cache to the socket, bypassing the transport. So does everything written while they are
  pending.
"""

import asyncio
import socket
from collections.abc import Sequence
from typing import Any, Final, cast

from mypy_extensions import mypyc_attr

from raylog.model.runtime import system
from raylog.protocol.gather import FILE_BYTES_MIN, Part, has_files, in_memory
from raylog.protocol.transport.file_sender import FileSender

_SEND_BYTES: Final = FILE_BYTES_MIN
"""Once this many bytes are queued in one event loop iteration, they are sent immediately, so that they count towards
the write buffer limits."""
_UNSENT_BYTES_MAX: Final = 64 * 1024
"""Above this many unsent bytes the connection is not writable. It is the default of asyncio's transports."""


class Traffic:
    """Byte counters for one connection, or for several that share this object. They are updated at each system call."""

    __slots__ = ("received_bytes", "sent_bytes")

    def __init__(self) -> None:
        self.sent_bytes = 0
        """The bytes passed to the transport."""
        self.received_bytes = 0


@mypyc_attr(allow_interpreted_subclasses=True)
class SendingProtocol(asyncio.BufferedProtocol):
    """The transport and the write queue of one connection. It is the base class of ``FrameProtocol``."""

    def __init__(self) -> None:
        self.traffic = Traffic()
        """The byte counters. The owner may replace them with shared ones, as nothing else depends on them."""
        self._transport: asyncio.Transport | None = None
        self._socket: Any = None
        self.is_closed = False
        """Whether the connection is closing or closed. Further writes are dropped."""
        self.is_encrypted = False
        """Whether the transport encrypts the data that it is given."""
        self.is_writable = True
        """False while the transport's buffer is above its high-water mark."""
        self._drain_waiters: list[asyncio.Future[None]] = []
        self._unsent: list[Part] = []
        """The buffers written in the current event loop iteration."""
        self._unsent_bytes = 0
        self._unsent_bytes_max = _UNSENT_BYTES_MAX
        self._files: FileSender | None = None
        """The sender for file ranges, created on first use. While it has data queued, the transport has none."""

    # The interface for the connection's owner

    @property
    def peer_name(self) -> str:
        """The peer's address for display: ``host:port``, or the path of a Unix socket."""
        name = None if self._transport is None else self._transport.get_extra_info("peername")
        if isinstance(name, tuple):
            return f"{name[0]}:{name[1]}"
        return str(name or "unix socket")

    @property
    def is_local_peer(self) -> bool:
        """Whether both ends of the socket have the same IP address."""
        if self._transport is None:
            return False
        peer, own = self._transport.get_extra_info("peername"), self._transport.get_extra_info("sockname")
        return isinstance(peer, tuple) and isinstance(own, tuple) and bool(peer[0] == own[0])

    @property
    def has_disconnected(self) -> bool:
        """Whether the connection has ended, even if the event loop has not noticed it yet."""
        if self._transport is None or self.is_closed or self._transport.is_closing():
            return True
        if self._socket is None:
            self._socket = self._transport.get_extra_info("socket")
        return self._socket is not None and system.has_peer_closed(self._socket)

    @property
    def is_sending_files(self) -> bool:
        """Whether file ranges, or data queued after them, are waiting to be sent."""
        return self._files is not None and self._files.unsent_bytes > 0

    def limit_unsent(self, bytes_max: int) -> None:
        """Set the write buffer's high-water mark: ``is_writable`` becomes False when more than ``bytes_max`` bytes are
        waiting in memory to be sent. The connection must be open."""
        self._unsent_bytes_max = bytes_max
        if self._transport is not None:
            self._transport.set_write_buffer_limits(high=bytes_max)

    def limit_send_buffer(self, size_bytes: int) -> None:
        """Set the size of the socket's send buffer. The connection must be open."""
        if self._transport is not None:
            # Linux doubles this value to allow for its own overhead.
            self._transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, size_bytes)

    def keep_alive(self, idle_s: int) -> None:
        """Enable TCP keepalive after ``idle_s`` without traffic, so that the connection is closed if the peer stops
        responding. The connection must be open."""
        if self._transport is not None:
            system.keep_alive(self._transport.get_extra_info("socket"), idle_s)

    def write(self, buffers: Sequence[Part]) -> int:
        """Queue one or more whole frames for sending, and return their size. They are not copied if the event loop can
        avoid it, and are dropped if the connection is closed.

        Frames written in one event loop iteration are sent together, up to a size limit. Otherwise the transport would
        make a system call per write, which costs more than all other work on a small frame.
        """
        size_bytes = 0
        for buffer in buffers:
            size_bytes += len(buffer)
        if self._transport is not None and not self.is_closed:
            unsent = self._unsent
            if not unsent:
                self._loop.call_soon(self._send)
            unsent += buffers
            self._unsent_bytes = unsent_bytes = self._unsent_bytes + size_bytes
            if unsent_bytes >= _SEND_BYTES:
                self._send()
        return size_bytes

    def write_now(self, buffers: Sequence[Part]) -> int:
        """Like ``write``, but send immediately. Use it when no other frame can follow in this event loop iteration."""
        size_bytes = sum([len(buffer) for buffer in buffers])
        self._unsent += buffers
        self._unsent_bytes += size_bytes
        self._send()
        return size_bytes

    async def drained(self) -> None:
        """Wait until the write buffer has drained enough to accept more data (``is_writable``). Raises
        ConnectionResetError if the connection is closed, or closes during the wait."""
        if self.is_closed:
            raise ConnectionResetError("The connection is closed.")
        if not self.is_writable:
            waiter = self._loop.create_future()
            self._drain_waiters.append(waiter)
            await waiter

    def close(self) -> None:
        """Send the queued data, and then close. Frames that were received but not delivered are dropped."""
        self._send()
        self.is_closed = True
        if self._transport is not None and not self.is_sending_files:
            self._transport.close()

    def abort(self) -> None:
        """Close immediately, and drop the queued data."""
        self._unsent.clear()
        self._close_files()
        self.is_closed = True
        if self._transport is not None:
            self._transport.abort()

    # The interface for asyncio

    @property
    def _loop(self) -> asyncio.AbstractEventLoop:
        return asyncio.get_running_loop()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self.is_encrypted = transport.get_extra_info("sslcontext") is not None

    def pause_writing(self) -> None:
        self.is_writable = False

    def resume_writing(self) -> None:
        self.is_writable = True
        waiters, self._drain_waiters = self._drain_waiters, []
        for waiter in waiters:
            if not waiter.done():
                waiter.set_result(None)

    # Sending

    def _may_send(self, transport: asyncio.Transport) -> bool:
        """Return whether the queued data may go to the socket. If not, it is dropped."""
        return True

    def _end_writing(self) -> None:
        """Drop the queued data of a lost connection, and fail the writers that wait for it."""
        self._unsent.clear()
        self._close_files()
        waiters, self._drain_waiters = self._drain_waiters, []
        for waiter in waiters:
            if not waiter.done():
                waiter.set_exception(ConnectionResetError("The connection was closed while a write was pending."))

    def _send(self) -> None:
        unsent, self._unsent = self._unsent, []
        size_bytes, self._unsent_bytes = self._unsent_bytes, 0
        transport = self._transport
        if unsent and transport is not None and not self.is_closed and self._may_send(transport):
            self._transmit(unsent, size_bytes)

    def _transmit(self, parts: list[Part], size_bytes: int) -> None:
        transport = self._transport
        assert transport is not None
        self.traffic.sent_bytes += size_bytes
        if self.is_encrypted:
            self._send_encrypted(transport, parts)
        elif (self._files and self.is_sending_files) or (size_bytes >= FILE_BYTES_MIN and has_files(parts)):
            self._send_files(transport, parts)
        else:
            transport.writelines(parts)  # type: ignore[arg-type]  # none is a part of a file

    def _send_encrypted(self, transport: asyncio.Transport, parts: list[Part]) -> None:
        try:
            transport.writelines(in_memory(parts))
        except OSError as error:
            self._files_failed(error)

    # File ranges

    def _send_files(self, transport: asyncio.Transport, parts: list[Part]) -> None:
        try:
            if transport.get_write_buffer_size():
                transport.writelines(in_memory(parts))  # queue after the transport's data, to keep the order
                return
            files = self._files
            if files is None:
                fd = transport.get_extra_info("socket").fileno()
                files = self._files = FileSender(fd, on_sent=self._files_sent, on_error=self._files_failed)
        except OSError as error:
            self._files_failed(error)
            return
        files.send(parts)
        if files.held_bytes > self._unsent_bytes_max and self.is_writable:
            self.pause_writing()

    def _files_sent(self) -> None:
        if self.is_sending_files:
            return
        if self.is_closed and self._transport is not None:
            self._transport.close()
            return
        if not self.is_writable:
            self.resume_writing()

    def _files_failed(self, error: OSError) -> None:
        self.abort()

    def _close_files(self) -> None:
        if self._files is not None:
            self._files.close()
            self._files = None
