"""Writes a sequence of buffers to a file with vectored writes of bounded size, without concatenating them.

For a write of 2 MiB or more to a file with no cached pages, the kernel allocates 2 MiB blocks. A virtual machine's host
reclaims such blocks while they are free (free page reporting), and faulting them back in costs 2.5 s of CPU time per
GB. Smaller writes cost only 0.3 s per GB, for the copy.
"""

import os
from collections.abc import Iterator, Sequence
from typing import Final

from raylog.model.runtime.buffers import Buffer

PIECE_BYTES: Final = 512 << 10
_IOV_MAX: Final = 1024
"""The maximum number of buffers per system call on Linux and macOS."""


def write_at(fd: int, buffers: Sequence[Buffer], position: int) -> int:
    """Write the buffers consecutively from ``position``, and return the end position."""
    size_bytes = 0
    for buffer in buffers:
        size_bytes += buffer.nbytes if isinstance(buffer, memoryview) else len(buffer)
    # Most WAL commits need one call, and no view of each buffer. After a short write, everything is written again.
    if 0 < size_bytes <= PIECE_BYTES and len(buffers) <= _IOV_MAX and os.pwritev(fd, buffers, position) == size_bytes:
        return position + size_bytes
    for piece in pieces(buffers):
        position = write_piece(fd, piece, position)
    return position


def pieces(buffers: Sequence[Buffer], piece_bytes: int = PIECE_BYTES) -> Iterator[list[memoryview]]:
    """Regroup the buffers into pieces of ``piece_bytes``, splitting buffers where necessary. The last piece may be
    smaller."""
    piece: list[memoryview] = []
    room_bytes = piece_bytes
    for buffer in buffers:
        rest = memoryview(buffer).cast("B")
        while len(rest) >= room_bytes:
            piece.append(rest[:room_bytes])
            yield piece
            rest, piece, room_bytes = rest[room_bytes:], [], piece_bytes
        if len(rest):
            piece.append(rest)
            room_bytes -= len(rest)
    if piece:
        yield piece


def write_piece(fd: int, waiting: list[memoryview], position: int) -> int:
    """Write all buffers in ``waiting`` at ``position``, and return the end position. The list may be modified."""
    first = 0
    while first < len(waiting):
        written = os.pwritev(fd, waiting[first : first + _IOV_MAX], position)
        position += written
        while first < len(waiting) and written >= len(waiting[first]):
            written -= len(waiting[first])
            first += 1
        if written:
            waiting[first] = waiting[first][written:]
    return position
