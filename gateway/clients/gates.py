"""Decides when to read a connection's next request, and which requests its client may send.

Reading pauses while any of these conditions holds:

- The client has too many bytes or requests in flight.
- A memory budget (for all clients, or for one leader) is exceeded, or the client is over its quota (KIP-219).
- A wide request is waiting for memory (``gateway.clients.wide_requests``).
- The client is not reading its responses.
- An authentication response is pending, because that response determines which request may follow.
- The connection is about to close.
- The connection is waiting for its turn (``raylog.protocol.transport.turns``).

An unauthenticated client may send only ApiVersions and SASL requests, and any other request closes the connection. The
same applies once its session has expired (KIP-368). A client may re-authenticate before the session expires, and its
other requests are still served meanwhile.
"""

import asyncio
from collections.abc import Callable, Collection
from typing import Final

from raylog.gateway.authentication.logins import SaslMechanisms
from raylog.gateway.authentication.mechanisms import SASL_AUTHENTICATE, SaslAuthenticator, Session
from raylog.gateway.clients.response_queue import ResponseQueue
from raylog.model.limits.gateway import GatewayLimits
from raylog.model.limits.units import MIB
from raylog.protocol.transport.turns import Turns

_DRAIN_BYTES: Final = 64 * MIB
_DRAIN_REQUESTS: Final = 100_000
"""By how much a connection may exceed its limits during a drain."""


class ReadingRule:
    """Decides whether the gateway may read a client connection's next request. For example, reading pauses while the
    client has too many requests in flight."""

    __slots__ = ("_bytes_max", "_holds", "_requests_max", "is_finishing", "is_postponed", "is_rejecting", "is_slowed")

    def __init__(self, limits: GatewayLimits) -> None:
        self._bytes_max = limits.connection_bytes_max
        self._requests_max = limits.connection_requests_max
        self._holds = 0
        self.is_rejecting = False
        """Whether the client's backlog is being given back, which needs neither memory nor its quota."""
        self.is_slowed = False
        """Whether a drain waits for the client's unread requests, which may be behind held ones."""
        self.is_postponed = False
        """Whether a wide request is waiting for memory. No later request may overtake it."""
        self.is_finishing = False
        """Whether the connection has stopped reading requests, and will close once its queue is empty."""

    def hold(self) -> None:
        """Pause reading from the connection until every call of this method has been matched by a ``release``."""
        self._holds += 1

    def release(self) -> None:
        assert self._holds, "release() was called without a matching hold()"
        self._holds -= 1

    def is_full(self, queue: ResponseQueue) -> bool:
        """Return whether the client has too many bytes or requests in flight."""
        return queue.size_bytes + queue.waiting_bytes > self._bytes_max or len(queue) >= self._requests_max

    def allows(self, queue: ResponseQueue, *, is_writable: bool, is_authenticating: bool) -> bool:
        if (self._holds and not self.is_rejecting) or self.is_finishing or self.is_postponed or not is_writable:
            return False
        has_room = not self.is_full(queue) or (self.is_slowed and self._may_read_ahead(queue))
        return has_room and not (is_authenticating and len(queue))

    def _may_read_ahead(self, queue: ResponseQueue) -> bool:
        return queue.size_bytes <= self._bytes_max + _DRAIN_BYTES and len(queue) < self._requests_max + _DRAIN_REQUESTS


HANDLERS_MAX: Final = 16
_WAITING_APIS: Final = frozenset({0, 8, 11, 14, 28})
"""Produce, OffsetCommit, JoinGroup, SyncGroup and TxnOffsetCommit, which mostly wait for a slot or other clients."""


class HandlerLimit:
    """Postpones a connection's next turn while ``HANDLERS_MAX`` of its handlers are running.

    A turn measures a handler only until its first wait. This limit bounds the work that follows, including that of the
    controller and the bucket. No client depends on more concurrency, because Kafka handles one request at a time.
    Writes are exempt, so that they can share a slot.
    """

    __slots__ = ("_running", "_turns")

    def __init__(self, turns: Turns) -> None:
        self._turns = turns
        self._running = 0

    def started(self, api_key: int) -> None:
        self._turns.charge_task()
        self.resumed(api_key)

    def resumed(self, api_key: int) -> None:
        if api_key not in _WAITING_APIS:
            self._running += 1
            if self._running == HANDLERS_MAX:
                self._turns.hold()

    def finished(self, api_key: int) -> None:
        if api_key not in _WAITING_APIS:
            if self._running == HANDLERS_MAX:
                self._turns.release()
            self._running -= 1


AUTHENTICATION_APIS: Final = frozenset({17, 18, SASL_AUTHENTICATE})
"""SaslHandshake, ApiVersions, SaslAuthenticate."""


class LoginGate:
    """Tracks whether one connection is authenticated, and when its session expires."""

    __slots__ = ("_enabled", "_end", "_is_encrypted", "_is_shut", "_logins", "_session", "login")

    def __init__(self, logins: SaslMechanisms, enabled: Collection[str]) -> None:
        """Create the authentication state of a new connection.

        ``enabled`` lists the listener's SASL mechanisms, or is empty if the listener does not restrict them.
        """
        self._enabled = enabled
        self._logins = logins
        self._is_encrypted = False
        self._is_shut = False
        """Whether only ApiVersions and SASL requests are allowed."""
        self._session: Session | None = None
        self._end: asyncio.TimerHandle | None = None
        self.login: SaslAuthenticator | None = None
        """The authentication that the client must complete, or a re-authentication that it has started early."""

    def shut(self, *, is_encrypted: bool) -> None:
        """Require SASL authentication: until it succeeds, the client may send only ApiVersions and SASL requests."""
        self._is_encrypted = is_encrypted
        self._is_shut = True
        self.login = self._logins.new(is_encrypted=is_encrypted, enabled=self._enabled)

    def allows(self, api_key: int) -> bool:
        return not self._is_shut or api_key in AUTHENTICATION_APIS

    def renew(self) -> SaslAuthenticator | None:
        """Start SASL re-authentication (KIP-368), and return its authenticator.

        Return None if the connection does not use SASL, or if its session never expires.
        """
        if self._session is not None and self._session.lifetime_ms:
            self.login = self._logins.new(is_encrypted=self._is_encrypted, enabled=self._enabled, renewed=self._session)
        return self.login

    def open(self, session: Session, on_end: Callable[[], None]) -> None:
        """Allow all requests after successful authentication. ``on_end`` is called when the session expires."""
        self.close()
        self.login = None
        self._is_shut = False
        self._session = session
        if session.lifetime_ms:
            self._end = asyncio.get_running_loop().call_later(session.lifetime_ms / 1000, self._ended, on_end)

    def close(self) -> None:
        """Cancel the session's expiry timer."""
        if self._end is not None:
            self._end.cancel()
            self._end = None

    def _ended(self, on_end: Callable[[], None]) -> None:
        self._is_shut = True
        if self.login is None:
            self.renew()
        on_end()
