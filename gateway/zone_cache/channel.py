"""One connection to another gateway of the zone. It carries many requests at a time, and closes when that gateway
fails.

A response may be late for a good reason, such as a slow bucket or a long poll. So while requests are in flight and
nothing arrives, the channel sends pings. A peer that ignores the pings too is hung, and is dropped long before the
requests' timeouts.
"""

import asyncio
import socket
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from raylog.gateway.zone_cache.frames import CORRELATION_IDS, Kind, Status, decode_frame, encode_frame
from raylog.model.errors import RetryError
from raylog.model.limits.gateway import GatewayLimits
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Clock
from raylog.protocol.internal.connection import FRAME_BYTES_MAX
from raylog.protocol.transport.framing import FrameProtocol

_SILENT_CHECKS_MAX: Final = 4
"""A peer counts as hung after this many consecutive checks without data from it. Counting checks instead of seconds
ensures that a stall of this process is not blamed on the peer."""
_UNAWAITED_ID: Final = 0
_LATE: Final = "The gateway did not respond in time."
_UNIX_SEND_BYTES: Final = 4 << 20
"""The send buffer of a Unix socket, which does not grow as TCP's does. With the default size, a gateway's part of an
upload would take dozens of iterations of both event loops."""


class _InFlight(NamedTuple):
    response: asyncio.Future[memoryview]
    deadline_s: float
    may_be_late: bool


class PeerChannel(FrameProtocol):
    """A connection to another gateway of the zone. Requests wait until it is open, and fail after it closes."""

    def __init__(self, clock: Clock, limits: GatewayLimits) -> None:
        super().__init__(max_frame_bytes=FRAME_BYTES_MAX)
        self._clock = clock
        self._check_s = limits.peer_silence_s_max / _SILENT_CHECKS_MAX
        self._in_flight: dict[int, _InFlight] = {}
        self._last_id = _UNAWAITED_ID
        self._timer: asyncio.TimerHandle | None = None
        self._silent_checks = 0
        self._not_yet_sent: list[Buffer] | None = []
        """Frames that wait for the connection; None once it is open."""
        self.needed = asyncio.Event()
        """Is set by the first request."""
        self.failure: asyncio.Future[str] = self._loop.create_future()
        """Resolves to the reason when the channel closes."""

    def ask(
        self, kind: Kind, body: Sequence[Buffer], timeout_s: float, *, may_be_late: bool = False
    ) -> asyncio.Future[memoryview]:
        """Send a request, and return a future of the response body. Failures raise RetryError.

        A timeout also closes the channel, unless the response ``may_be_late`` although the peer is healthy.
        """
        response: asyncio.Future[memoryview] = self._loop.create_future()
        if self.is_closed:
            response.set_exception(RetryError("The connection to the gateway is closed."))
            return response
        self._last_id = self._last_id % (CORRELATION_IDS - 1) + 1
        self._in_flight[self._last_id] = _InFlight(response, self._clock.monotonic() + timeout_s, may_be_late)
        self._write_when_open(encode_frame(self._last_id, kind, body))
        if self._timer is None:
            self._silent_checks = 0
            self._check_later()
        return response

    def fail(self, reason: str) -> None:
        """Close the connection and fail all requests in flight. Idempotent."""
        self.abort()
        if self._timer is not None:
            self._timer.cancel()
        in_flight, self._in_flight = self._in_flight, {}
        for request in in_flight.values():
            if not request.response.done():
                request.response.set_exception(RetryError(reason))
        if not self.failure.done():
            self.failure.set_result(reason)

    def connection_opened(self) -> None:
        self.trust_sizes()
        connection = None if self._transport is None else self._transport.get_extra_info("socket")
        if connection is not None and connection.family == socket.AF_UNIX:
            with suppress(OSError):  # Linux caps a size above its limit, but macOS rejects it
                self.limit_send_buffer(_UNIX_SEND_BYTES)
        if self.is_closed:
            self.abort()  # the channel was closed while it was connecting
        waiting, self._not_yet_sent = self._not_yet_sent, None
        if waiting:
            self.write(waiting)

    def connection_closed(self, error: Exception | None) -> None:
        self.fail("The gateway closed the connection.")

    def frame_received(self, frame: bytes | memoryview) -> None:
        decoded = decode_frame(frame)
        if decoded is None:
            self.fail("The gateway sent a truncated response.")
            return
        request = self._in_flight.pop(decoded.correlation_id, None)
        if request is None or request.response.done():
            return
        if decoded.code == Status.OK:
            request.response.set_result(decoded.body)
        else:
            request.response.set_exception(RetryError(str(decoded.body, "utf-8", "replace")))

    def _write_when_open(self, frame: Sequence[Buffer]) -> None:
        if self._not_yet_sent is None:
            self.write(frame)
        else:
            self._not_yet_sent += frame
            self.needed.set()

    def _check_later(self) -> None:
        self._timer = self._loop.call_later(self._check_s, self._check, self.traffic.received_bytes)

    def _check(self, received_bytes_before: int) -> None:
        self._timer = None
        if not self._in_flight:
            return
        now_s = self._clock.monotonic()
        late = {number: request for number, request in self._in_flight.items() if request.deadline_s < now_s}
        self._silent_checks = self._silent_checks + 1 if self.traffic.received_bytes == received_bytes_before else 0
        if self._silent_checks >= _SILENT_CHECKS_MAX:
            self.fail("The gateway does not respond to pings.")
        elif not all(request.may_be_late for request in late.values()):
            self.fail(_LATE)
        else:
            for number, request in late.items():
                del self._in_flight[number]
                if not request.response.done():
                    request.response.set_exception(RetryError(_LATE))
            if self._silent_checks == 1:
                self._write_when_open(encode_frame(_UNAWAITED_ID, Kind.PING, ()))
            self._check_later()
