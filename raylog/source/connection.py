"""A connection to one broker of the source cluster, which pipelines its requests.

- A Kafka broker handles a connection's requests in order. A request that waits at the broker, such as Fetch or
  JoinGroup, therefore blocks all later requests.
- A broker may close a connection that does not re-authenticate in time (KIP-368). The first request in the last fifth
  of the session lifetime triggers re-authentication. The broker accepts no other requests during that exchange, so the
  connection queues them.
- A broker that throttles the link's user responds, and then stops reading for the throttle time in the response
  (KIP-219). That time does not count towards request timeouts.
"""

import asyncio
import math
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Any, Final, NamedTuple

from kio.static.protocol import Payload

from raylog.model.config import HostPort
from raylog.model.errors import InvalidError, RetryError
from raylog.protocol.client.handshake import Handshake
from raylog.protocol.transport.framing import FrameProtocol
from raylog.protocol.wire import encode_request, read_response, response_correlation_id
from raylog.source.settings import Access

_RENEW_AGAIN_S: Final = 1.0
"""The delay before retrying a re-authentication that failed because the identity provider was unavailable."""
_IDLE_S: Final = 60
"""The idle time before a TCP keepalive. Cloud networks silently drop idle connections, Azure after four minutes."""

AccessResolver = Callable[[], Awaitable[Access]]
"""A function that returns the current credentials. Passwords and tokens may change between calls."""


class _SentRequest(NamedTuple):
    correlation_id: int
    api_key: int
    api_version: int
    response: asyncio.Future[Any]


class _QueuedRequest(NamedTuple):
    """A request that is queued until re-authentication completes."""

    request: Payload
    version: int
    client_id: str | None
    response: asyncio.Future[Any]


class SourceConnection(FrameProtocol):
    """A connection to a source broker. Create it with ``open``. It cannot be reused after it closes."""

    def __init__(self, resolve_access: AccessResolver, *, client_id: str, max_frame_bytes: int) -> None:
        super().__init__(max_frame_bytes=max_frame_bytes)
        self.trust_sizes()
        self._resolve_access = resolve_access
        self._client_id = client_id
        self._sent_requests: deque[_SentRequest] = deque()
        self._handshake = Handshake("the source")
        self._last_correlation_id = 0
        self._renew_at_s = math.inf
        self._renewal: asyncio.Task[None] | None = None
        self._is_authenticating = False
        self._held: list[_QueuedRequest] = []
        self._paused_until_s = -math.inf
        """The event loop time until which the broker throttles this connection."""

    @classmethod
    async def open(
        cls, address: HostPort, access: Access, resolve_access: AccessResolver, *, max_frame_bytes: int
    ) -> SourceConnection:
        """Connect and authenticate. ``resolve_access`` supplies the credentials for later re-authentication.

        Raises RetryError if the broker is unavailable, and InvalidError if it rejects the credentials.
        """
        connection = cls(resolve_access, client_id=access.client_id, max_frame_bytes=max_frame_bytes)
        try:
            await asyncio.get_running_loop().create_connection(
                lambda: connection, address.host, address.port, ssl=access.tls
            )
        except (OSError, ValueError, OverflowError) as error:  # the source may advertise an invalid address
            raise RetryError(f"Cannot connect to the source's broker {address}: {error}.") from error
        try:
            await connection._run_handshake(access)
        except BaseException:
            connection.abort()
            raise
        return connection

    @property
    def in_flight(self) -> int:
        """The number of sent or queued requests that have no response yet."""
        return len(self._sent_requests) + len(self._held)

    def overdue_in_s(self, asked_at_s: float, timeout_s: float) -> float:
        """Return the seconds until a request times out, which are negative if it already has.

        The timeout counts from ``asked_at_s``, the event loop time at which the request was sent. If the broker is
        throttling this connection, it counts from the end of the throttle time instead.
        """
        return max(asked_at_s, self._paused_until_s) + timeout_s - self._loop.time()

    async def wait_for_response(self, response: asyncio.Future[Any], timeout_s: float) -> Any:
        """Wait for a future returned by ``ask``, and return its response or raise its error.

        Raises TimeoutError after ``timeout_s``. If the broker throttles the connection, the timeout counts from the end
        of the throttle time.
        """
        asked_at_s = self._loop.time()
        try:
            while not response.done():
                left_s = self.overdue_in_s(asked_at_s, timeout_s)
                if left_s <= 0:
                    raise TimeoutError
                await asyncio.wait((response,), timeout=left_s)
            return response.result()
        finally:
            response.cancel()

    def ask(self, request: Payload, *, lowest: int, highest: int, client_id: str | None = None) -> asyncio.Future[Any]:
        """Send a request in the highest version that both sides support, and return a future for its response.

        ``client_id`` identifies the client on whose behalf the request is sent. RetryError means that the connection
        closed, and the request may or may not have taken effect. Raises InvalidError if the broker supports none of the
        versions.
        """
        version = self._handshake.version_of(request.__api_key__, lowest, highest)
        if self.is_closed:
            raise RetryError("The connection to the source's broker is closed.")
        response: asyncio.Future[Any] = self._loop.create_future()
        if self._renewal is None and self._loop.time() >= self._renew_at_s:
            self._renewal = self._loop.create_task(self._reauthenticate())
        if self._is_authenticating or (self._renewal is not None and self._loop.time() >= self._handshake.hold_at_s):
            self._held.append(_QueuedRequest(request, version, client_id, response))
        else:
            self._send_request(request, version, client_id, response)
        return response

    def connection_opened(self) -> None:
        self.keep_alive(_IDLE_S)

    def frame_received(self, frame: bytes | memoryview) -> None:
        if not self._sent_requests or response_correlation_id(frame) != self._sent_requests[0].correlation_id:
            raise InvalidError("The source's broker sent a response with an unexpected correlation id.")
        asked = self._sent_requests.popleft()
        if asked.response.done():
            return
        try:
            response = read_response(asked.api_key, asked.api_version, frame)
        except InvalidError as error:
            asked.response.set_exception(error)
            return
        throttle_time = getattr(response, "throttle_time", None)
        if throttle_time:
            self._paused_until_s = self._loop.time() + throttle_time.total_seconds()
        asked.response.set_result(response)

    def connection_closed(self, error: Exception | None) -> None:
        if self._renewal is not None:
            self._renewal.cancel()
        responses = [*(asked.response for asked in self._sent_requests), *(held.response for held in self._held)]
        self._sent_requests.clear()
        self._held.clear()
        for response in responses:
            if not response.done():
                response.set_exception(RetryError("The source's broker has closed the connection."))
                response.exception()  # mark it as retrieved, as the caller may have stopped waiting

    def _send_request(
        self, request: Payload, version: int, client_id: str | None, response: asyncio.Future[Any]
    ) -> None:
        correlation_id = self._last_correlation_id = (self._last_correlation_id + 1) & 0x7FFFFFFF
        self._sent_requests.append(_SentRequest(correlation_id, request.__api_key__, version, response))
        client_id = self._client_id if client_id is None else client_id
        self.write(encode_request(request, correlation_id=correlation_id, client_id=client_id, version=version))

    async def _run_handshake(self, access: Access) -> None:
        """Send the handshake's requests, which unlike others are never held back."""
        step = self._handshake.start(access.credentials)
        while step is not None:
            response: asyncio.Future[Any] = self._loop.create_future()
            self._send_request(step.request, step.version, None, response)
            step = self._handshake.receive(await response, self._loop.time())
        self._renew_at_s = self._handshake.renew_at_s

    async def _reauthenticate(self) -> None:
        try:
            access = await self._resolve_access()
            self._is_authenticating = True
            await self._run_handshake(access)
        except RetryError:
            self._renew_at_s = self._loop.time() + _RENEW_AGAIN_S
        except InvalidError:
            self.abort()  # the next connection attempt reports the error
        finally:
            self._renewal = None
            self._is_authenticating = False
            held, self._held = self._held, []
            for each in held:
                self._send_request(*each)
