"""Enforces ``connection_creation_rate`` on a new connection, before its TLS handshake (KIP-612).

A connection beyond its address's quota waits for its turn. If that would take longer than
``quota.window.size.seconds``, it is closed after that time, so that its client does not reconnect immediately. A client
that opens one connection at a time is therefore only delayed.
"""

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Final, cast

from raylog.gateway.clients.client_log import ClientLog
from raylog.gateway.clients.quotas import QuotaUsage
from raylog.gateway.metrics import GatewayMetrics
from raylog.model.config import HostPort
from raylog.model.runtime.clock import Clock
from raylog.model.text.hosts import java_host

_POLL_S: Final = 0.1
"""How often a waiting connection is checked for a close. A probe for hung gateways expects a reaction within 1 s."""
_WAITING_MAX: Final = 1000
"""While this many connections wait, further ones beyond a quota are closed immediately. Each holds a descriptor."""


class Admissions:
    """Delays or drops the connections that exceed a quota."""

    def __init__(self, quotas: QuotaUsage, clock: Clock, metrics: GatewayMetrics, log: ClientLog) -> None:
        self._quotas = quotas
        self._clock = clock
        self._metrics = metrics
        self._log = log
        self._waiting = 0

    async def admit(self, accepted: socket.socket, client: HostPort) -> bool:
        """Wait until a connection may be served. Return False if it must be closed instead."""
        delay_s, is_accepted = self._quotas.admit(java_host(client.host))
        if not delay_s:
            return True
        may_wait = self._waiting < _WAITING_MAX
        if not (is_accepted and may_wait):
            self._metrics.refused.labels("quota").inc()
            self._log.refused(str(client), "the client's address has exceeded its connection_creation_rate")
        return may_wait and await self._wait(accepted, delay_s) and is_accepted

    async def _wait(self, accepted: socket.socket, delay_s: float) -> bool:
        """Wait for the delay, and return True. Return False as soon as the client has left without sending anything."""
        self._metrics.throttled_s.labels("connect").inc(delay_s)
        self._waiting += 1
        try:
            while delay_s > 0:
                await self._clock.sleep(min(delay_s, _POLL_S))
                delay_s -= _POLL_S
                if _has_ended(accepted):
                    return False
            return True
        finally:
            self._waiting -= 1


def _has_ended(accepted: socket.socket) -> bool:
    try:
        return not accepted.recv(1, socket.MSG_PEEK)
    except OSError as error:
        return not isinstance(error, BlockingIOError)


class Detach(asyncio.Protocol):
    """Takes an accepted socket away from its transport before anything is read, so that it can wait for admission."""

    def __init__(self, take: Callable[[socket.socket, HostPort], None]) -> None:
        self._take = take

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        peer = transport.get_extra_info("peername")
        if peer is not None:  # None if the client has already reset the connection
            with suppress(OSError):  # for lack of descriptors
                accepted = transport.get_extra_info("socket").dup()
                accepted.setblocking(False)
                self._take(accepted, HostPort(host=java_host(peer[0]), port=peer[1]))
        cast(asyncio.Transport, transport).abort()
