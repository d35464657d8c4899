"""Probes whether another machine is reachable, by opening a TCP connection to one of its listeners.

The kernel accepts connections even for a slow or hung process, so such a process is not mistaken for a lost machine.
Time for which the probing process itself is stalled does not count against a probe.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from raylog.model.config import HostPort
from raylog.model.runtime.patience import PatientTimeout

_GRPC_HELLO: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes((0, 0, 0, 4, 0, 0, 0, 0, 0))
"""The HTTP/2 connection preface, with an empty SETTINGS frame."""


async def knock(listener: HostPort, within_s: float) -> None:
    """Check that a TCP listener is reachable, by connecting and disconnecting without sending anything. Raises
    ConnectionRefusedError if the port is closed, TimeoutError if connecting takes more than ``within_s``, or another
    OSError."""
    async with PatientTimeout(within_s):
        transport, _ = await asyncio.get_running_loop().create_connection(
            asyncio.Protocol, listener.host, listener.port
        )
        transport.abort()


async def accepts(listener: HostPort, within_s: float) -> bool:
    """Return whether the listener accepts a TCP connection in time."""
    try:
        await knock(listener, within_s)
    except OSError:
        return False
    return True


async def is_responsive(listener: HostPort, within_s: float) -> bool:
    """Return whether a gRPC server's process reacts to an HTTP/2 connection preface within ``within_s``. Any reply
    counts, and so does closing the connection, as a server that requires TLS does."""
    return await _reacts(listener, within_s, lambda transport: transport.write(_GRPC_HELLO))


async def is_serving(listener: HostPort, within_s: float) -> bool:
    """Return whether a gateway's process closes an empty, half-closed connection within ``within_s``. This needs no
    credentials, and fails if the process is hung."""
    return await _reacts(listener, within_s, lambda transport: transport.write_eof())


async def _reacts(listener: HostPort, within_s: float, prompt: Callable[[asyncio.Transport], None]) -> bool:
    greeting = _Greeting()
    try:
        async with PatientTimeout(within_s):
            transport, _ = await asyncio.get_running_loop().create_connection(
                lambda: greeting, listener.host, listener.port
            )
            try:
                prompt(transport)
                await greeting.came.wait()
            finally:
                transport.abort()
    except OSError, UnicodeError:  # the latter for a malformed host name
        return False
    return True


class _Greeting(asyncio.Protocol):
    def __init__(self) -> None:
        self.came = asyncio.Event()

    def data_received(self, data: bytes) -> None:
        self.came.set()

    def connection_lost(self, exc: Exception | None) -> None:
        self.came.set()
