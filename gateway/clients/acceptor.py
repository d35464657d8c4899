"""Accepts connections on a listener that needs a client's address before any TLS handshake.

That address decides whether a connection quota allows the handshake, and may come from a PROXY protocol header. The
header is read directly from the socket, and never past its last byte. The socket then gets an ordinary transport, and
requests cost the same as on any other listener.

Only peers in the listener's trusted networks (``proxy_sources``) may state a client's address. Any other peer is served
as a direct client. If it sends a PROXY header, that is rejected as an invalid request or TLS handshake.
"""

import asyncio
import socket
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Network, IPv6Network, ip_address
from typing import Final

from raylog.gateway.clients.proxy_header import client_address, missing_bytes
from raylog.model.config import HostPort
from raylog.model.errors import InvalidError
from raylog.model.limits.gateway import GatewayLimits
from raylog.model.text.hosts import java_host

_ACCEPT_PAUSE_S: Final = 1.0
"""The pause after ``accept`` fails, usually for lack of file descriptors. Retrying immediately would spin."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Pending:
    """An accepted connection whose PROXY protocol header has not fully arrived yet."""

    peer: HostPort
    timeout: asyncio.TimerHandle
    header: bytearray = field(default_factory=bytearray)


class Acceptor:
    """Accepts connections, reads each client's address from any PROXY protocol header, and passes the socket on."""

    def __init__(
        self,
        listening: socket.socket,
        sources: Sequence[IPv4Network | IPv6Network],
        limits: GatewayLimits,
        *,
        serve: Callable[[socket.socket, HostPort], None],
        on_refused: Callable[[str, str], None],
    ) -> None:
        """Start accepting connections.

        - ``serve`` takes ownership of a socket, and receives its client's address.
        - ``on_refused`` receives the peer of a rejected connection, and the reason.
        """
        self._listening = listening
        self._sources = sources
        self._limits = limits
        self._serve = serve
        self._on_refused = on_refused
        self._loop = asyncio.get_running_loop()
        self._pending: dict[socket.socket, _Pending] = {}
        self._is_closed = False
        self._resume_accepting()

    def close(self) -> None:
        """Stop accepting, and drop the connections that have not been passed on. Idempotent."""
        if self._is_closed:
            return
        self._is_closed = True
        self._loop.remove_reader(self._listening.fileno())
        self._listening.close()
        for connection in tuple(self._pending):
            self._drop(connection)

    def _resume_accepting(self) -> None:
        if not self._is_closed:
            self._loop.add_reader(self._listening.fileno(), self._accept)

    def _accept(self) -> None:
        try:
            connection, address = self._listening.accept()
        except BlockingIOError, ConnectionError:
            return
        except OSError as error:
            self._on_refused("unknown", f"cannot accept connections: {error}")
            self._loop.remove_reader(self._listening.fileno())
            self._loop.call_later(_ACCEPT_PAUSE_S, self._resume_accepting)
            return
        connection.setblocking(False)
        peer = HostPort(host=java_host(address[0]), port=address[1])
        if any(ip_address(peer.host) in source for source in self._sources):
            self._expect_header(connection, peer)
        else:
            self._serve(connection, peer)

    def _expect_header(self, connection: socket.socket, peer: HostPort) -> None:
        if len(self._pending) >= self._limits.proxy_pending_max:
            # Drop the oldest, so that silent connections cannot lock out new clients.
            self._drop(next(iter(self._pending)), "too many connections are waiting to send a PROXY header")
        timeout = self._loop.call_later(
            self._limits.proxy_header_s_max, self._drop, connection, "the PROXY header took too long to arrive"
        )
        self._pending[connection] = _Pending(peer=peer, timeout=timeout)
        self._loop.add_reader(connection.fileno(), self._read_header, connection)

    def _read_header(self, connection: socket.socket) -> None:
        pending = self._pending[connection]
        try:
            _receive_header(connection, pending.header)
            client = client_address(bytes(pending.header))
        except BlockingIOError:
            return
        except OSError:  # a TCP health check disconnects without sending anything, which is not worth logging
            self._drop(connection, "the connection ended within its PROXY header" if pending.header else "")
        except InvalidError as error:
            self._drop(connection, str(error))
        else:
            self._forget(connection)
            self._serve(connection, client or pending.peer)

    def _forget(self, connection: socket.socket) -> None:
        self._pending.pop(connection).timeout.cancel()
        self._loop.remove_reader(connection.fileno())

    def _drop(self, connection: socket.socket, reason: str = "") -> None:
        if reason:
            self._on_refused(str(self._pending[connection].peer), reason)
        self._forget(connection)
        connection.close()


def _receive_header(connection: socket.socket, header: bytearray) -> None:
    """Read the rest of a PROXY protocol header from the socket, and append it to ``header``.

    Raises BlockingIOError if more bytes must arrive first, InvalidError if the data is not such a header, and
    ConnectionResetError if the peer has disconnected.
    """
    while size_bytes := missing_bytes(header):
        received = connection.recv(size_bytes)
        if not received:
            raise ConnectionResetError
        header.extend(received)
