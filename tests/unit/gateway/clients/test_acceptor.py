"""PROXY protocol headers on real sockets, with both event loops."""

import asyncio
import socket
from contextlib import AsyncExitStack, suppress
from ipaddress import ip_address, ip_network

import pytest
import uvloop

from raylog.gateway.clients.acceptor import Acceptor
from raylog.model.limits.gateway import GatewayLimits
from tests.harness.clocks import everybody_runs

pytestmark = pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
V1 = b"PROXY TCP4 192.0.2.7 192.0.2.1 258 9092\r\n"


def v2(command: int, family: int, body: bytes = b"") -> bytes:
    return b"\r\n\r\n\0\r\nQUIT\n" + bytes((command, family)) + len(body).to_bytes(2) + body


def addresses(source: str) -> bytes:
    return ip_address(source).packed + (ip_address(source) + 1).packed + b"\x01\x02\x23\x84"


VALID = {
    V1: "192.0.2.7:258",
    b"PROXY TCP6 2001:DB8::7 ::1 65535 0\r\n": "[2001:db8::7]:65535",
    b"PROXY UNKNOWN\r\n": None,
    b"PROXY UNKNOWN ".ljust(105, b"f") + b"\r\n": None,
    v2(0x21, 0x11, addresses("192.0.2.7")): "192.0.2.7:258",
    v2(0x21, 0x21, addresses("2001:db8::7")): "[2001:db8::7]:258",
    v2(0x21, 0x11, addresses("192.0.2.7") + b"\xea\0\x05\x01vpce\x04\x00\x80" + bytes(128)): "192.0.2.7:258",
    v2(0x20, 0x00): None,
    v2(0x20, 0x11, addresses("192.0.2.7")): None,
    v2(0x21, 0x31, bytes(216)): None,
}
INVALID = {
    b"\0\0\0\x10": "does not begin with a PROXY header",
    b"\x16\x03\x01": "does not begin with a PROXY header",
    b"PROXY UNKNOWN ".ljust(107, b"f"): "longer than 107",
    V1.replace(b"\r", b""): "malformed",
    V1.replace(b"258", b"65536"): "malformed",
    V1.replace(b"258", b"\xb2"): "malformed",
    V1.replace(b"TCP4", b"TCP6"): "invalid address",
    v2(0x31, 0x11): "unknown version or command",
    v2(0x21, 0x41): "unknown address family",
    v2(0x21, 0x21, addresses("192.0.2.7")): "too short",
}


class Port(AsyncExitStack):
    """A proxy server, with queues of the connections that it has served and rejected."""

    def __init__(self, source: str = "127.0.0.0/8", header_s: float = 3600, pending_max: int = 100) -> None:
        super().__init__()
        self.served, self.refused = asyncio.Queue(), asyncio.Queue()
        self.listening = socket.create_server(("127.0.0.1", 0))
        self.listening.setblocking(False)
        self.server = Acceptor(
            self.listening,
            [ip_network("2001:db8::/32"), ip_network(source)],
            GatewayLimits(proxy_header_s_max=header_s, proxy_pending_max=pending_max),
            serve=lambda *accepted: self._serving.append(asyncio.create_task(self._serve(*accepted))),
            on_refused=lambda _, reason: self.refused.put_nowait(reason),
        )
        self._serving: list[asyncio.Task[None]] = []
        self.push_async_callback(lambda: asyncio.gather(*self._serving))
        self.callback(self.server.close)

    async def _serve(self, connection, client) -> None:
        with connection:
            self.served.put_nowait((str(client), await read_to_end(connection)))

    async def send(self, *parts: bytes) -> socket.socket:
        client = self.enter_context(socket.create_connection(self.listening.getsockname()))
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        client.setblocking(False)
        for part in parts:
            client.sendall(part)
            await everybody_runs()
        return client

    async def assert_served(self, parts: list[bytes], address: str | None, data: bytes) -> None:
        client = await self.send(*parts)
        client.shutdown(socket.SHUT_WR)
        assert await self.served.get() == (address or f"127.0.0.1:{client.getsockname()[1]}", data)


async def read_to_end(connection: socket.socket) -> bytes:
    data = b""
    with suppress(ConnectionResetError):
        while part := await asyncio.get_running_loop().sock_recv(connection, 1000):
            data += part
    return data


@pytest.mark.long
def test_a_header_is_consumed_exactly_however_it_is_split(run):
    async def check() -> None:
        async with Port() as port:
            for header, address in VALID.items():
                await port.assert_served([header + b"data\r\n"], address, b"data\r\n")
                await port.assert_served([bytes([byte]) for byte in header + b"data"], address, b"data")

    run(check())


def test_an_invalid_header_closes_the_connection(run):
    async def check() -> None:
        async with Port() as port:
            (await port.send()).close()  # a TCP health check is not reported
            for header, reason in INVALID.items():
                await read_to_end(await port.send(header))
                assert reason in await port.refused.get()
            (await port.send(V1[:-1])).close()
            assert "ended within" in await port.refused.get()
            assert port.served.empty()

    run(check())


def test_other_peers_cannot_state_an_address(run):
    async def check() -> None:
        async with Port("192.0.2.0/24") as port:
            await port.assert_served([V1], None, V1)

    run(check())


def test_waiting_for_headers_is_bounded_in_time_and_number(run):
    async def check() -> None:
        async with Port(header_s=0.01) as port:
            await read_to_end(await port.send(V1[:9]))
            assert "too long" in await port.refused.get()
        async with Port(pending_max=2) as port:
            oldest, waiting = await port.send(), await port.send()
            await port.assert_served([V1], "192.0.2.7:258", b"")
            await read_to_end(oldest)
            assert "too many" in port.refused.get_nowait()
            assert port.refused.empty()
            port.server.close()
            await read_to_end(waiting)

    run(check())
