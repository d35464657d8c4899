"""Accepts client connections, enforces the connection limit and idle timeouts, and closes connections at shutdown."""

import asyncio
import socket
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from functools import partial
from typing import Final

from raylog.gateway.authentication.tls import Tls
from raylog.gateway.clients.acceptor import Acceptor
from raylog.gateway.clients.admission import Admissions, Detach
from raylog.gateway.clients.client_log import ClientLog
from raylog.gateway.clients.connection import ClientConnection
from raylog.gateway.clients.quotas import QuotaUsage
from raylog.gateway.clients.shared import SharedByClients
from raylog.gateway.context import GatewayServices
from raylog.gateway.leaders.budget import Budget
from raylog.gateway.leaders.zone_traffic import ZoneTraffic
from raylog.gateway.metrics import GatewayMetrics
from raylog.gateway.readiness import ReadyState
from raylog.gateway.redirects.redirector import Redirects
from raylog.gateway.redirects.shedding import LoadShedder
from raylog.gateway.registry import ApiTable, Response
from raylog.model.client_quotas import CONNECTIONS
from raylog.model.config import HostPort
from raylog.model.errors import InvalidError
from raylog.model.runtime.logs import RoleLogger, fields
from raylog.model.runtime.tasks import start_background, wait_and_discard
from raylog.model.settings.listeners import Listener
from raylog.protocol.transport.turns import CLIENT_TURN_S, TurnQueue

_BACKLOG: Final = 1024
_SWEEP_S: Final = 5.0
_BLOCKING_CHECKS_PER_SWEEP: Final = 5
_STUCK_S: Final = 10.0
"""When response memory is exhausted, a client that has not read for this long may be disconnected."""
_CLOSING_S: Final = 10.0
"""How long a closing connection may take to send its last responses."""
_HANDSHAKE_S: Final = 10.0
_FINISH_POLL_S: Final = 0.02


class ClientServer:
    """Owns a gateway's listening sockets and client connections. ``run`` must be running while the gateway serves."""

    def __init__(
        self,
        *,
        services: GatewayServices,
        apis: ApiTable,
        metrics: GatewayMetrics,
        zones: ZoneTraffic,
        log: RoleLogger,
        tls: Mapping[str, Tls],
        redirects: Redirects,
    ) -> None:
        """Create the server without listening yet. ``tls`` maps each encrypted listener's name to its TLS context."""
        broker = services.broker
        self.services = services
        self.redirects = redirects
        self.quotas = QuotaUsage(services.leaders.routes, services.clock)
        self.in_flight = Budget(broker.limits.total_bytes_max)
        self.arriving = Budget(broker.limits.total_bytes_max)
        self._shared = SharedByClients(
            services=services,
            apis=apis,
            quotas=self.quotas,
            metrics=metrics,
            zones=zones,
            log=ClientLog(log, services.clock),
            in_flight=self.in_flight,
            arriving=self.arriving,
            wide=Budget(broker.limits.wide_bytes_max),
            turn_queue=TurnQueue(services.clock, CLIENT_TURN_S),
            redirects=redirects,
        )
        self._shedder = LoadShedder(broker.limits)
        self._tls = tls
        self._metrics = metrics
        self._log = log
        self._limits = broker.limits
        self._clock = services.clock
        self._connections: dict[ClientConnection, None] = {}
        """The open connections. A dict keeps their order, so that they are closed in a deterministic order."""
        self._ending: set[asyncio.Task[Response]] = set()
        self._servers: list[asyncio.Server | Acceptor] = []
        self._admissions = Admissions(self.quotas, services.clock, metrics, self._shared.log)
        self._opening: set[asyncio.Task[None]] = set()
        """The tasks of the connections that wait for their quota or their TLS handshake."""
        self._is_closed = False

    async def start(self, listener: Listener, bound: socket.socket) -> None:
        """Accept a listener's connections on the socket ``bound``."""
        loop = asyncio.get_running_loop()
        serve = partial(self._open_later, listener)
        server: asyncio.Server | Acceptor
        if listener.proxy_sources or listener.name in self._tls:
            bound.listen(_BACKLOG)
            server = Acceptor(
                bound, listener.proxy_sources, self._limits, serve=serve, on_refused=self._note_proxy_refusal
            )
        elif listener.is_unix_socket:
            server = await loop.create_unix_server(partial(ClientConnection, self, self._shared, listener), sock=bound)
        else:
            server = await loop.create_server(partial(self._plain_protocol, listener), sock=bound, backlog=_BACKLOG)
        self._servers.append(server)

    async def run(self) -> None:
        """Do the periodic maintenance of client connections, until cancelled.

        This closes idle and stalled connections, and load-balanced ones that should move to another gateway. It also
        reloads changed TLS certificates, and fails overdue Produce requests that hold up later responses.
        """
        while True:
            for _ in range(_BLOCKING_CHECKS_PER_SWEEP):
                await self._clock.sleep(_SWEEP_S / _BLOCKING_CHECKS_PER_SWEEP)
                now = self._clock.monotonic()
                for connection in tuple(self._connections):
                    connection.check_producer(now)
                    if connection.shedding is not None:
                        self._shed_if_due(connection, now)
            self._sweep()
            for name, tls in self._tls.items():
                self._renew(name, tls)

    async def close(self) -> None:
        """Stop accepting, wait up to ``close_s_max`` for the requests in flight, and then close every connection."""
        if not self._servers:
            return
        self._stop_accepting()
        for connection in tuple(self._connections):
            connection.finish()
        deadline = self._clock.monotonic() + self._limits.close_s_max
        # Produce requests outlive their connections.
        while (self._connections or self.in_flight.taken_bytes) and self._clock.monotonic() < deadline:
            await self._clock.sleep(_FINISH_POLL_S)
        await self.abort()

    async def abort(self) -> None:
        """Drop every connection immediately."""
        self._stop_accepting()
        for connection in tuple(self._connections):
            connection.abort()
        await wait_and_discard(self._opening)
        while self._connections or self._ending:
            await (asyncio.wait(self._ending, timeout=_FINISH_POLL_S) if self._ending else self._clock.sleep(0))

    def shed_load(self, busy: float, node_mean: float, zone_mean: float) -> None:
        """Close some connections if this gateway is much busier than those of its node or zone."""
        now_s = self._clock.monotonic()
        self._shedder.shed(self._connections, now_s, busy=busy, node_mean=node_mean, zone_mean=zone_mean)

    def opened(self, connection: ClientConnection) -> bool:
        self._connections[connection] = None
        self._metrics.connections.inc()
        if self._is_closed:  # the connection was being accepted when the server closed
            connection.abort()
        return len(self._connections) <= self._limits.connections_max or connection.listener.is_unix_socket

    def gone(self, connection: ClientConnection, tasks: set[asyncio.Task[Response]]) -> None:
        self._connections.pop(connection, None)
        self._metrics.connections.dec()
        for task in tasks:
            self._ending.add(task)
            task.add_done_callback(self._ending.discard)

    def _plain_protocol(self, listener: Listener) -> asyncio.BaseProtocol:
        if CONNECTIONS in self.services.leaders.routes.index.quotas:
            return Detach(partial(self._open_later, listener))
        return ClientConnection(self, self._shared, listener)

    def _open_later(self, listener: Listener, accepted: socket.socket, client: HostPort) -> None:
        task = start_background(self._open(listener, accepted, client))
        self._opening.add(task)
        task.add_done_callback(self._opening.discard)

    async def _open(self, listener: Listener, accepted: socket.socket, client: HostPort) -> None:
        """Serve an accepted socket once its address's quota allows that."""
        with ExitStack() as unserved:
            unserved.enter_context(accepted)
            if not await self._admissions.admit(accepted, client):
                return
            unserved.pop_all()
        tls = self._tls.get(listener.name)
        context, handshake_s = (None, None) if tls is None else (tls.context, _HANDSHAKE_S)
        new_connection = partial(ClientConnection, self, self._shared, listener, client)
        with suppress(OSError):  # a failed TLS handshake only closes the connection
            await asyncio.get_running_loop().connect_accepted_socket(
                new_connection, accepted, ssl=context, ssl_handshake_timeout=handshake_s
            )

    def _note_proxy_refusal(self, peer: str, reason: str) -> None:
        self._metrics.refused.labels("proxy").inc()
        self._shared.log.refused(peer, reason)

    def _stop_accepting(self) -> None:
        self._is_closed = True
        for server in self._servers:
            server.close()
        for task in self._opening:
            # A task that is cancelled before it starts would leak its socket.
            asyncio.get_running_loop().call_soon(task.cancel)

    def _renew(self, listener: str, tls: Tls) -> None:
        try:
            if tls.renew():
                self._log.info("reloaded the TLS certificate", extra=fields(listener=listener))
        except InvalidError as error:
            self._log.error(
                "cannot reload the TLS certificate; keeping the previous one",
                extra=fields(listener=listener, error=error),
            )

    def _shed_if_due(self, connection: ClientConnection, now: float) -> None:
        rule = connection.shedding
        if rule is not None and rule.is_due(now, is_ready=self.services.readiness.state() is ReadyState.READY):
            connection.shedding = None
            connection.finish()

    def _sweep(self) -> None:
        now = self._clock.monotonic()
        limits = self._limits
        has_zones = self.services.leaders.routes.index.has_zones
        for connection in tuple(self._connections):
            if has_zones:
                connection.update_zone()
            connection.report_if_overdue(now)
            if _is_over(connection.closing_since_s, now, _CLOSING_S):
                connection.abort()
            elif _is_over(connection.arriving.since_s, now, limits.request_s_max):
                connection.refuse("idle", "a request took too long to arrive")
            elif connection.is_idle and now - connection.last_active_s > limits.connection_idle_s_max:
                connection.refuse("idle", "a connection was idle for too long")
            elif self.services.fetches.response_budget.is_over and _is_over(
                connection.unsent_responses.since_s, now, _STUCK_S
            ):
                connection.refuse("slow", "a client did not read its responses while other clients waited for memory")
                connection.abort()
        self._metrics.in_flight_bytes.set(self.in_flight.taken_bytes)


def _is_over(since_s: float | None, now: float, limit_s: float) -> bool:
    return since_s is not None and now - since_s > limit_s
