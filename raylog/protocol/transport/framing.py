"""Receives length-prefixed frames from a stream, for both client connections and internal connections.

``FrameProtocol`` is an ``asyncio.BufferedProtocol`` that also works with uvloop. Its base class in ``sending``
writes the frames. A subclass implements ``frame_received`` and any other hooks that it needs. The rules are:

- Small frames are copied out of a reusable receive buffer. The buffer starts small, because most connections are idle,
  and grows when it fills. A large frame is received directly into its own memory, which grows as bytes arrive, so
  merely announcing a large size uses little memory.
- A delivered frame is read-only, owns its memory and stays valid. It is never joined or copied a second time.
- If a frame's size is negative or above the limit, ``frame_refused`` is called with the reason, and the connection is
  closed.
- The owner can pause and resume reading, even in the middle of a burst.
- A connection that has ``turns`` also pauses whenever its turn is over (``raylog.protocol.transport.turns``).
"""

import asyncio
import struct
from contextlib import suppress
from typing import Any, Final

from mypy_extensions import mypyc_attr

from raylog.model.errors import InvalidError
from raylog.model.runtime import system
from raylog.model.runtime.unexpected import report
from raylog.protocol.transport.frame_memory import SIZE_BYTES, Block, FrameMemory, claim
from raylog.protocol.transport.sending import SendingProtocol
from raylog.protocol.transport.turns import Turns

_SIZE: Final = struct.Struct(">i")

_RECEIVE_BYTES_MIN: Final = 4 * 1024
_RECEIVE_BYTES: Final = 64 * 1024
"""The maximum size of the receive buffer, which starts at ``_RECEIVE_BYTES_MIN``. A frame that does not fit is
*large*."""
_FIRST_STEP_BYTES: Final = 4 * 1024 * 1024
"""The initial allocation for a large frame. It is doubled whenever it fills."""


@mypyc_attr(allow_interpreted_subclasses=True)
class FrameProtocol(SendingProtocol):
    """The asyncio protocol for one connection that sends and receives length-prefixed frames. Subclasses implement
    ``frame_received``.

    It may be used only from its event loop. Other code may read ``is_closed``, ``is_reading`` and ``is_writable``, but
    must not set them.
    """

    def __init__(self, *, max_frame_bytes: int, turns: Turns | None = None) -> None:
        super().__init__()
        self._max_frame_bytes = max_frame_bytes
        self._small = bytearray(_RECEIVE_BYTES_MIN)
        self._small_view = memoryview(self._small)
        self._end = 0
        """The end of the received but undelivered data in the receive buffer."""
        self._received_bytes = 0
        self.delivered_bytes = 0
        """The position in the stream at which the latest delivered frame ends."""
        self._large: memoryview | None = None
        """The buffer of the large frame being received, if any."""
        self._large_bytes = 0
        """The full size of the large frame."""
        self._large_filled = 0
        self._block: Block | None = None
        """The shared memory block that holds the large frame, if any."""
        self.memory: FrameMemory | None = None
        """Shared memory into which large frames are received while it has free blocks. If None, each gets private
        memory."""
        self._first_step_bytes = _FIRST_STEP_BYTES
        self.is_reading = True
        self._turns = turns
        self._is_awaiting_turn = False
        self._tls: Any = None
        """The ``ssl.SSLObject`` of an encrypted connection whose read-ahead is limited."""
        self.reads_to_end = False
        """Whether a backlog is still read after the peer has reset the connection. Writes are then dropped, because a
        failed write makes the transport discard what is unread."""
        self.screens_frames = False
        """Whether ``frame_admitted`` is called."""
        self._has_backlog = False
        self._is_reset = False
        self._is_transport_paused = False
        self._is_cutting = False
        self._is_queueing = False
        """Whether frames pass through a subclass's queue, which then decides when to read the socket."""

    # Hooks

    def frame_received(self, frame: bytes | memoryview) -> None:
        """Handle a complete frame, without its size prefix. An exception closes the connection."""
        raise TypeError(f"{type(self).__name__} must implement frame_received")

    def frame_admitted(self, start: memoryview, size_bytes: int) -> bool:
        """Return whether to take the next frame, of which ``start`` has arrived. That view is valid only in this call.

        If a subclass returns False, it must have paused reading. The hook is called again afterwards.
        """
        return True

    def frame_announced(self, size_bytes: int) -> bool:
        """Return whether to start receiving a frame that is too large for the receive buffer. This hook is called once
        the frame's size prefix has arrived, before its memory is allocated.

        If a subclass returns False, reading pauses until ``resume_reading``, and the hook is then called again.
        """
        return True

    def frame_refused(self, error: InvalidError) -> None:
        """Handle an invalid frame, such as one with an illegal size. The connection is closed afterwards."""

    def frame_left(self, frame: bytes | memoryview) -> bool:
        """Handle a frame that was still waiting when the peer disconnected, or return False to drop it."""
        return False

    def stream_ended(self) -> bool:
        """Handle the end of the peer's frames. The peer may still be reading, so return True to keep writing until
        ``close``. This hook is not called on an encrypted connection, which cannot be half-closed."""
        return False

    def turn_ended(self) -> None:
        """Note that the next frame must wait for another turn."""

    def delivery_resumed(self) -> None:
        """Called at the end of a pause and at the start of a later turn, before any further frame is delivered."""

    def connection_opened(self) -> None:
        """Handle the opening of the connection. The transport is now available."""

    def connection_closed(self, error: Exception | None) -> None:
        """Handle the end of the connection, with or without an error. No hook is called after this one."""

    # The interface for the connection's owner

    @property
    def has_unread(self) -> bool:
        """Whether bytes may have arrived that have not been delivered in a frame."""
        if self._end or self._large is not None or (self._is_transport_paused and self.is_encrypted):
            return True
        connection = None if self._transport is None or self.is_closed else self._transport.get_extra_info("socket")
        return connection is not None and system.is_readable(connection)

    @property
    def unread_bytes(self) -> int:
        """The number of bytes that have arrived after ``delivered_bytes``. With TLS, it is an estimate."""
        connection = None if self._transport is None or self.is_closed else self._transport.get_extra_info("socket")
        buffered_bytes = self._received_bytes - self.delivered_bytes
        return 0 if connection is None else buffered_bytes + system.unread_bytes(connection)

    @property
    def tls_buffered_bytes(self) -> int:
        """The number of bytes that the TLS layer has read from the socket and not passed on."""
        transport: Any = self._transport
        if not self.is_encrypted or self.is_closed or transport.is_closing():
            return 0
        return int(transport.get_read_buffer_size() + transport.get_extra_info("ssl_object").pending())

    @property
    def silent_s(self) -> float:
        """The time since the peer's last bytes reached this machine. Infinite once this side has closed."""
        connection = None if self._transport is None or self.is_closed else self._transport.get_extra_info("socket")
        return float("inf") if connection is None else system.silent_s(connection)

    def limit_frames(self, size_bytes_max: int) -> None:
        """Set the maximum frame size, starting with the next frame."""
        self._max_frame_bytes = size_bytes_max

    def trust_sizes(self) -> None:
        """From now on, allocate memory for a large incoming frame in full as soon as its size prefix arrives, which
        avoids growing and copying the buffer. Use this only for trusted peers, because a false size would tie up
        memory."""
        self._first_step_bytes = self._max_frame_bytes

    def limit_read_ahead(self) -> None:
        """Keep a paused TLS transport from reading ahead, because it discards that data at the end of the stream."""
        if self.is_encrypted and self._tls is None and not self.is_closed:
            transport: Any = self._transport
            self._tls = transport.get_extra_info("ssl_object")
            if not transport.is_closing():
                transport.set_read_buffer_limits(high=1, low=0)

    def pause_reading(self) -> None:
        """Stop delivering frames until ``resume_reading``. This may be called from ``frame_received``."""
        self.is_reading = False
        self._update_transport_pause()

    def resume_reading(self) -> None:
        """Deliver the frames that have already been received, and then resume receiving."""
        if self.is_reading:
            return
        self.is_reading = True
        if not self._is_cutting:
            self.delivery_resumed()
            self._deliver_frames()
        self._update_transport_pause()

    def _update_transport_pause(self) -> None:
        is_paused = not self._may_queue() if self._is_queueing else self._is_awaiting_turn or not self.is_reading
        if self._transport is None or self.is_closed or self._is_transport_paused == is_paused:
            return
        self._is_transport_paused = is_paused
        if is_paused:
            self._transport.pause_reading()
        else:
            self._transport.resume_reading()

    def shut_down(self) -> None:
        """Like ``close``, but discard the peer's data until it closes too, as TLS does anyway. Closing a socket with
        unread data resets the connection, which can destroy the last responses."""
        transport = self._transport
        if transport is None or self.is_closed or self.is_encrypted or self.is_sending_files or self.has_disconnected:
            SendingProtocol.close(self)
            return
        self._send()
        self.is_closed, self._end = True, 0
        if not transport.is_closing():
            transport.write_eof()
            transport.resume_reading()

    # The interface for asyncio

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.connection_opened()
        self._update_transport_pause()

    def connection_lost(self, exc: Exception | None) -> None:
        was_open, self.is_closed = not self.is_closed, True
        has_handled = was_open and (self._is_awaiting_turn or self._tls is not None) and self._hand_out_left()
        self._large = self._block = None
        self._end_writing()
        if has_handled:
            self._loop.call_soon(self.connection_closed, exc)  # after the first step of the last frames' tasks
        else:
            self.connection_closed(exc)

    def eof_received(self) -> bool:
        return not (self.is_encrypted or self.is_closed or self._is_transport_paused) and self.stream_ended()

    def get_buffer(self, sizehint: int) -> memoryview:
        if self._large is not None:
            if self._large_filled == len(self._large):
                self._grow_large()
            return self._large[self._large_filled :]
        return self._small_view[self._end :]

    def buffer_updated(self, nbytes: int) -> None:
        self.traffic.received_bytes += nbytes
        self._received_bytes += nbytes
        if self.is_closed:
            return
        try:
            if self._large is None:
                self._end = end = self._end + nbytes
                if end < len(self._small):
                    self._caught_up()
                elif end < _RECEIVE_BYTES:
                    self._grow_small(4 * end)
                self._deliver_frames()
            else:
                self._large_filled += nbytes
                if self._large_filled == self._large_bytes:
                    self._hand_out_large()
                else:
                    self._caught_up()
        except OSError as error:  # the event loop would treat it as a socket error, and close silently
            report("a frame could not be handled; its connection is closed", error)
            raise

    def _may_send(self, transport: asyncio.Transport) -> bool:
        # A failed write discards the unread frames. With TLS, a short read does not show that there are none.
        may_have_unread = self._has_backlog or not self.is_reading or self._tls is not None
        if may_have_unread and self.reads_to_end and not self._is_reset:
            connection = transport.get_extra_info("socket")
            self._is_reset = connection is not None and system.is_reset(connection)
        return not self._is_reset

    # Turns

    def _caught_up(self) -> None:
        """Start a new turn after a read that emptied the socket. After any other, uvloop reads again immediately."""
        if self._turns is not None:
            self._has_backlog = False
            self._turns.start_first()

    def _may_deliver(self) -> bool:
        """Return whether the next frame may be delivered now. If the turn is over, wait for the next one."""
        if not self.is_reading or self.is_closed or self._is_awaiting_turn:
            return False
        if self._turns is None or not self._turns.is_over:
            return True
        self._is_awaiting_turn = self._has_backlog = True
        self._update_transport_pause()
        self.limit_read_ahead()
        self.turn_ended()
        self._turns.wait(self._take_turn)
        return False

    def _take_turn(self) -> None:
        if self._transport is None or self._transport.is_closing():
            return
        self._is_awaiting_turn = False
        try:
            self.delivery_resumed()
            self._deliver_frames()
        except Exception as error:  # noqa: BLE001 (as the transport does for an error in ``buffer_updated``)
            report("a frame could not be handled; its connection is closed", error)
            self.abort()
        self._update_transport_pause()

    def _deliver(self, frame: bytes | memoryview) -> None:
        self.delivered_bytes += SIZE_BYTES + len(frame)
        turns = self._turns
        if turns is None:
            self.frame_received(frame)
        else:
            turns.begin_frame()
            if self._is_reset:
                self.frame_left(frame)
            else:
                self.frame_received(frame)
            turns.end_frame()

    def _charge_task(self) -> None:
        if self._turns is not None:
            self._turns.charge_task()

    def _hand_out_left(self) -> bool:
        """Pass the complete frames that are still in memory to ``frame_left``, and return whether it handled any."""
        left = self._small_view[: self._end].tobytes()
        if self._large is not None:
            left = _SIZE.pack(self._large_bytes) + self._large[: self._large_filled].tobytes()
        if self._tls is not None and self._tls.pending():
            with suppress(OSError):
                left += self._tls.read(self._tls.pending())
        end, has_handled = 0, False
        while end + SIZE_BYTES <= len(left):
            size = _SIZE.unpack_from(left, end)[0]
            end += SIZE_BYTES + size
            if not 0 <= size <= self._max_frame_bytes or end > len(left):
                break
            self.delivered_bytes += SIZE_BYTES + size
            if self.frame_left(left[end - size : end]):
                has_handled = True
        return has_handled

    # Receiving

    def _may_queue(self) -> bool:
        raise TypeError(f"{type(self).__name__} has no queue")

    def _queue_frame(self, frame: bytes | memoryview) -> None:
        raise TypeError(f"{type(self).__name__} has no queue")

    def _deliver_frames(self) -> None:
        """Deliver the complete frames in the receive buffer until reading is paused, and move the remainder to the
        front."""
        self._is_cutting = True
        start, end = 0, self._end
        try:
            while end - start >= SIZE_BYTES and (self._may_queue() if self._is_queueing else self._may_deliver()):
                size = _SIZE.unpack_from(self._small, start)[0]
                body = start + SIZE_BYTES
                if not 0 <= size <= self._max_frame_bytes:
                    self._refuse(size)
                elif self.screens_frames and not self.frame_admitted(self._small_view[body:end], size):
                    break
                elif body + size <= end:
                    start = body + size
                    frame = self._small_view[body:start].tobytes()
                    if self._is_queueing:
                        self._queue_frame(frame)
                    else:
                        self._deliver(frame)
                elif SIZE_BYTES + size <= _RECEIVE_BYTES:
                    self._grow_small(SIZE_BYTES + size)
                    break
                elif not self.frame_announced(size):
                    self.pause_reading()
                else:
                    self._begin_large(size, body)
                    start = end
        finally:
            self._is_cutting = False
            if 0 < start < end:
                self._small_view[: end - start] = self._small_view[start:end]
            self._end = 0 if self.is_closed else end - start

    def _grow_small(self, needed_bytes: int) -> None:
        """Grow the receive buffer to at least ``needed_bytes``, by factors of four so that only a few sizes occur."""
        size = len(self._small)
        while size < needed_bytes:
            size *= 4
        if size > len(self._small):
            grown = bytearray(size)
            grown[: self._end] = self._small_view[: self._end]
            self._small, self._small_view = grown, memoryview(grown)

    def _begin_large(self, size: int, body: int) -> None:
        arrived = self._end - body
        self._block = None if self.memory is None else self.memory.claim(size)
        self._large = claim(min(size, self._first_step_bytes)) if self._block is None else self._block.view
        self._large[:arrived] = self._small_view[body : self._end]
        self._large_bytes, self._large_filled = size, arrived

    def _grow_large(self) -> None:
        assert self._large is not None
        grown = claim(min(self._large_bytes, 2 * len(self._large)))
        grown[: self._large_filled] = self._large[: self._large_filled]
        self._large = grown

    def _hand_out_large(self) -> None:
        assert self._large is not None
        frame = self._large.toreadonly() if self._block is None else self._block.frame()
        self._large = self._block = None
        if self._is_queueing:
            self._queue_frame(frame)
        else:
            self._deliver(frame)

    def _refuse(self, size: int) -> None:
        error = InvalidError(
            f"A frame of {size} bytes was announced; at most {self._max_frame_bytes} are accepted. "
            "The peer may not be speaking the Kafka protocol."
        )
        self.frame_refused(error)
        self.close()
