"""Passes large requests from a gateway to the leader processes on its machine through shared memory. The socket between
them then carries only the requests' locations.

- The gateway receives a client's request into a block of its shared memory, and sends the leader a *reference* to it.
  The leader copies the request, so it never keeps pointers into that memory.
- A block is freed when nothing in the gateway refers to it. An in-flight request keeps its block until the leader
  responds or the connection is shut down (``hang_up``).
- So a copy is intact if the connection is still open *after* the copy was made. Otherwise the leader discards it.
- A crash leaks nothing: the memory is anonymous, and the kernel frees it when the last process releases it.
- A gateway offers its memory on each Unix socket, and sends references only once the leader has opened it.
- If shared memory is unavailable or full, requests go through the socket, as they do between machines.
"""

import asyncio
import mmap
import os
import select
import socket
import struct
from collections.abc import Sequence
from typing import Final

import pyarrow as pa

from raylog.model.errors import InvalidError
from raylog.model.runtime import system
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.internal.connection import ERROR_BIT
from raylog.protocol.transport.frame_references import Span, decode_reference, encode_reference

SIZE_BYTES: Final = 4
"""The length of the size prefix before each frame."""
_OFFER: Final = -2
_REFERENCE: Final = -1
"""``_OFFER`` and ``_REFERENCE`` are sent in place of an API key."""
_I32 = struct.Struct(">i")
_KEY = struct.Struct(">h")
_RESPONSE = struct.Struct(">ii")  # size, correlation id
_OFFER_HEAD = struct.Struct(">ihi")  # size, key, correlation id; then the memory's location
_REFERENCE_HEAD = struct.Struct(">ihi")  # size, key, size of the frame with its prefix; then its parts
BLOCK_BYTES: Final = 5 << 18
"""The block size, which fits a 1 MiB batch (the usual maximum of producers) and the rest of its request."""


def claim(size_bytes: int) -> memoryview:
    """Allocate memory for a frame. Unlike ``bytearray``, Arrow does not zero it, which would take longer than receiving
    the frame."""
    return memoryview(pa.allocate_buffer(size_bytes)).cast("B")


class Block:
    """The block of a gateway's shared memory that holds one frame."""

    __slots__ = ("_memory", "_number", "view")

    def __init__(self, memory: FrameMemory, number: int, view: memoryview) -> None:
        self._memory = memory
        self._number = number
        self.view = view
        """The writable view into which the frame is received."""

    def __del__(self) -> None:
        self._memory.release(self._number)

    def frame(self) -> memoryview:
        """Return a read-only view of the frame, which keeps the block allocated."""
        address = self._memory.address + self._number * BLOCK_BYTES
        return memoryview(pa.foreign_buffer(address, len(self.view), self)).cast("B")


class FrameMemory:
    """The shared memory into which a gateway receives large requests, so that leader processes on its machine can read
    them without a socket transfer. It consists of fixed-size blocks, and is not allocated until ``open`` is called."""

    def __init__(self, size_bytes: int) -> None:
        self._size_bytes = size_bytes // BLOCK_BYTES * BLOCK_BYTES
        self._fd = -1
        self._view = memoryview(b"")
        self._free: list[int] = []
        self.address = 0

    def open(self) -> str:
        """Create the shared memory if necessary, and return a string with its path and file identity. Other processes
        of the same OS user can open the memory with that string. Raises OSError if shared memory is unavailable."""
        if not self._size_bytes:
            raise OSError("The shared memory limit is smaller than one block.")
        if self._fd < 0:
            fd = system.create_shared_memory("raylog-frames", self._size_bytes)
            try:
                mapped = mmap.mmap(fd, self._size_bytes)
            except OSError:
                os.close(fd)
                raise
            self._fd, self._view, self.address = fd, memoryview(mapped), pa.py_buffer(mapped).address
            self._free = list(range(self._size_bytes // BLOCK_BYTES))
        return f"{system.shared_memory_path(self._fd)} {_identity(self._fd)}"

    def close(self) -> None:
        """Close the shared memory's file descriptor, and stop handing out blocks. Frames already in the memory stay
        readable."""
        self._free.clear()
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    def claim(self, size_bytes: int) -> Block | None:
        """Allocate a block for a frame. Return None if no block is free or the frame is too large."""
        if not self._free or size_bytes > BLOCK_BYTES:
            return None
        number = self._free.pop()  # the most recently used block, which may still be in the CPU's caches
        start = number * BLOCK_BYTES
        return Block(self, number, self._view[start : start + size_bytes])

    def release(self, number: int) -> None:
        if self._fd >= 0:
            self._free.append(number)

    def refer(self, buffers: Sequence[Buffer]) -> Sequence[Buffer]:
        """Encode a request so that a leader on this machine reads its data from shared memory instead of the socket.

        Each buffer that lies in the shared memory is replaced by its position and size. Other buffers are sent inline.
        The leader must already have opened the memory.
        """
        reference = encode_reference(buffers, self._position_of)
        if reference is None:
            return buffers
        size_bytes = _REFERENCE_HEAD.size - SIZE_BYTES + len(reference)
        return (_REFERENCE_HEAD.pack(size_bytes, _REFERENCE, sum(map(len, buffers))) + reference,)

    def _position_of(self, buffer: Buffer) -> int | None:
        position: int = pa.py_buffer(buffer).address - self.address
        return position if 0 <= position < self._size_bytes else None


def encode_offer(place: str, correlation_id: int) -> list[Buffer]:
    """Encode the request in which a gateway asks a leader to open its shared memory."""
    name = place.encode()
    return [_OFFER_HEAD.pack(_OFFER_HEAD.size - SIZE_BYTES + len(name), _OFFER, correlation_id) + name]


def hang_up(transport: asyncio.BaseTransport) -> None:
    """Shut down a gateway's connection to a leader immediately, so that the shared memory of its in-flight requests can
    be reused.

    Reuse is safe because the leader checks the connection after copying a request from shared memory, and discards the
    copy if the connection is closed.
    """
    connection = transport.get_extra_info("socket")
    fd = -1 if connection is None else connection.fileno()
    if fd >= 0:
        same = socket.socket(fileno=fd)  # uvloop's socket wrapper has no shutdown
        try:
            same.shutdown(socket.SHUT_RDWR)
        finally:
            same.detach()


class SharedFrames:
    """Lets a leader process read requests from the shared memory of one connected gateway on the same machine."""

    def __init__(self, connection: socket.socket) -> None:
        self._end = select.poll()
        self._end.register(connection.fileno(), system.PEER_SHUT_DOWN)
        self._view = memoryview(b"")

    def open(self, offer: Buffer) -> bytes:
        """Handle a gateway's request to map its shared memory into this leader process. Return the response frame,
        which says whether that succeeded."""
        start = _OFFER_HEAD.size - SIZE_BYTES
        (correlation_id,) = _I32.unpack_from(offer, start - _I32.size)
        try:
            path, _, identity = bytes(offer[start:]).decode().partition(" ")
            fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
            try:
                if _identity(fd) != identity:
                    raise ValueError("The path refers to a different file, as it would in another container.")
                self._view = memoryview(mmap.mmap(fd, 0, prot=mmap.PROT_READ))
            finally:
                os.close(fd)
        except OSError, ValueError:
            correlation_id |= ERROR_BIT
        return _RESPONSE.pack(_I32.size, correlation_id)

    def read(self, reference: Buffer, bytes_max: int) -> memoryview | None:
        """Copy a request out of the gateway's shared memory. ``reference`` is the message that gives its location.

        Return None if the connection has been shut down, because the gateway may then have overwritten the memory.
        Raises InvalidError if the reference is malformed or the request is longer than ``bytes_max``.
        """
        try:
            (whole_bytes,) = _I32.unpack_from(reference, _KEY.size)
            if not SIZE_BYTES <= whole_bytes <= SIZE_BYTES + bytes_max:
                raise InvalidError(f"A frame of {whole_bytes} bytes is too long.")
            whole, end = claim(whole_bytes), 0
            for part in decode_reference(reference[_REFERENCE_HEAD.size - SIZE_BYTES :]):
                content = self._view[part.position :][: part.size_bytes] if isinstance(part, Span) else part
                whole[end : end + len(content)] = content
                end += len(content)
            if end != whole_bytes:
                raise ValueError("its parts do not add up to its size")
        except (struct.error, ValueError) as error:
            raise InvalidError(f"A reference to a frame cannot be read: {error}.") from error
        return None if self._end.poll(0) else whole[SIZE_BYTES:].toreadonly()


def _identity(fd: int) -> str:
    found = os.fstat(fd)
    return f"{found.st_dev}:{found.st_ino}"


def is_shared_memory_frame(frame: Buffer) -> bool:
    """Return whether a gateway's frame is a shared memory message rather than a Kafka request. Such a message either
    asks the leader to open the memory, or gives the location of a request in it."""
    return len(frame) >= _KEY.size and _KEY.unpack_from(frame)[0] in (_OFFER, _REFERENCE)


def is_offer(frame: Buffer) -> bool:
    return bool(_KEY.unpack_from(frame)[0] == _OFFER)
