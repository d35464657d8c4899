"""Collects the buffers of an outgoing message. Small writes are combined, and record batches are passed on without a
copy.

A file range goes from the page cache to the socket, so its bytes never enter the process. It must already be in the
page cache, or the event loop would block on the disk while sending it.
"""

import os
import struct
from collections.abc import Iterable, Iterator
from typing import Final

from mypy_extensions import mypyc_attr

from raylog.model.runtime.buffers import Buffer

_SIZE: Final = struct.Struct(">i")
FILE_BYTES_MIN: Final = 64 * 1024
"""The minimum size of a file range. Less data is cheaper to read and send with the surrounding bytes."""


@mypyc_attr(native_class=False)  # for weak references
class OpenFile:
    """A file that stays open as long as this object is referenced. It is never written, and may have been unlinked."""

    __slots__ = ("__weakref__", "fd", "size_bytes")

    def __init__(self, fd: int) -> None:
        """Take ownership of ``fd``. Raises OSError if it is not an open file."""
        self.fd = fd
        self.size_bytes = os.fstat(fd).st_size

    def __del__(self) -> None:
        os.close(self.fd)


class FileRange:
    """A byte range of an open file, which can be sent with sendfile as part of a message. It covers ``size_bytes`` from
    position ``start``, and must lie within the file."""

    __slots__ = ("file", "size_bytes", "start")

    def __init__(self, file: OpenFile, start: int, size_bytes: int) -> None:
        assert 0 < size_bytes <= file.size_bytes - start, (start, size_bytes, file.size_bytes)
        self.file = file
        self.start = start
        self.size_bytes = size_bytes

    def __len__(self) -> int:
        return self.size_bytes

    def without(self, count: int) -> FileRange:
        """Return the range without its first ``count`` bytes. At least one byte must remain."""
        return FileRange(self.file, self.start + count, self.size_bytes - count)

    def peek(self, position: int, count: int) -> bytes:
        """Read ``count`` bytes at ``position``, relative to the range's start, or fewer at the end of the file. Raises
        OSError."""
        return os.pread(self.file.fd, count, self.start + position)

    def read(self) -> bytes:
        """Read the whole range into memory. Raises OSError."""
        content = os.pread(self.file.fd, self.size_bytes, self.start)
        if len(content) < self.size_bytes:
            raise OSError("A file has become shorter since it was opened.")
        return content


Part = Buffer | FileRange
"""One piece of an outgoing message."""


def has_files(parts: Iterable[Part]) -> bool:
    return any(type(part) is FileRange for part in parts)


def in_memory(parts: Iterable[Part]) -> list[Buffer]:
    """Return the parts with all file ranges read into memory. Raises OSError."""
    return [part.read() if isinstance(part, FileRange) else part for part in parts]


BY_REFERENCE_BYTES: Final = 4096
"""From this size on a buffer is passed on without a copy. Below it, copying is cheaper than another entry in
``writev``."""


class RecordsParts:
    """The value of a records field that consists of many parts, such as batches, batch prefixes and bodies, or file
    ranges. The parts are written without a copy."""

    __slots__ = ("_size_bytes", "parts")

    def __init__(self, parts: Iterable[Part] = ()) -> None:
        self.parts: list[Part] = list(parts)
        self._size_bytes = 0
        for part in self.parts:
            self._size_bytes += len(part)

    def __len__(self) -> int:
        """Return the total size in bytes."""
        return self._size_bytes

    def __iter__(self) -> Iterator[Part]:
        return iter(self.parts)

    def extend(self, parts: Iterable[Part]) -> None:
        for part in parts:
            self.parts.append(part)
            self._size_bytes += len(part)

    def join(self) -> bytes:
        """Copy all parts into one ``bytes``, for tests and small values."""
        return b"".join(in_memory(self.parts))


class GatherBuffer:
    """Accumulates a message as a list of buffers. The list may refer to the buffers that were written, so they must not
    change until it has been sent."""

    __slots__ = ("_done", "_done_bytes", "bytes_max", "small")

    def __init__(self, bytes_max: int = 0) -> None:
        self.bytes_max = bytes_max
        """The size above which ``raylog.protocol.writer`` stops encoding, or 0 if there is no limit."""
        self.small = bytearray()
        """The current buffer for small values. It is replaced after each buffer that is passed on without a copy."""
        self._done: list[Part] = []
        self._done_bytes = 0

    def write(self, data: Buffer | RecordsParts) -> None:
        """Append data to the outgoing message. Small buffers are copied, whereas large buffers and file ranges are kept
        by reference."""
        if isinstance(data, RecordsParts):
            for part in data.parts:
                self._write_buffer(part)
        else:
            self._write_buffer(data)

    def _write_buffer(self, data: Part) -> None:
        if len(data) < BY_REFERENCE_BYTES and not isinstance(data, FileRange):
            self.small += data
            return
        self._close_small()
        self._done.append(data)
        self._done_bytes += len(data)

    def _close_small(self) -> None:
        if self.small:
            self._done.append(self.small)
            self._done_bytes += len(self.small)
            self.small = bytearray()

    def __len__(self) -> int:
        """Return the number of bytes written so far."""
        return self._done_bytes + len(self.small)

    def finish(self) -> list[Part]:
        """Return the complete message as a list of buffers and file ranges, in sending order."""
        self._close_small()
        return self._done


class FrameBuffer:
    """Like ``GatherBuffer``, for a frame whose fields are encoded already. It adds the size prefix."""

    __slots__ = ("_done", "_first", "_size_bytes", "_small")

    def __init__(self) -> None:
        self._first: list[Buffer] = [b""]
        """The place of the size prefix, and the small buffers that follow it."""
        self._small = self._first
        self._done: list[Part] = [b""]
        self._size_bytes = 0

    def write(self, data: Part | RecordsParts) -> None:
        if isinstance(data, RecordsParts):
            for part in data.parts:
                self.write(part)
            return
        size_bytes = len(data)
        self._size_bytes += size_bytes
        if size_bytes >= BY_REFERENCE_BYTES or isinstance(data, FileRange):
            self._join_small()
            self._small = []
            self._done.append(data)
        elif size_bytes:
            self._small.append(data)

    def _join_small(self) -> None:
        if self._small and self._small is not self._first:
            self._done.append(b"".join(self._small))

    def finish(self) -> list[Part]:
        self._join_small()
        self._first[0] = _SIZE.pack(self._size_bytes)
        self._done[0] = b"".join(self._first)
        return self._done
