"""Sends and receives S3 bodies without unnecessary copies.

A request body consists of many buffers, which are sent in sequence. botocore sees a file (``read``, ``seek``,
``tell``), which it hashes if it signs the body. aiohttp sees a payload that can be written repeatedly. The caller must
not modify the buffers until the request has finished.

A large response body is read from the socket directly into the memory returned to the caller. aiohttp would copy each
chunk twice and then join the chunks, which for 8 MiB takes longer than the rest of the GET. So once aiohttp has read
the headers, ``Download`` takes over the connection, and returns it after the body's last byte.
"""

import asyncio
import io
from collections.abc import Iterator, Sequence
from io import BytesIO
from typing import Any, Final

from aiohttp import payload
from aiohttp.abc import AbstractStreamWriter

from raylog.model.runtime.buffers import Buffer

_WRITE_BYTES_MAX: Final = 1 << 20
"""Longer buffers are written in chunks, so that a slow connection applies backpressure."""
_JOINED_BYTES: Final = 256 * 1024
"""Shorter buffers are joined up to this size, because each write is a system call."""


class BuffersPayload(payload.Payload):
    _autoclose = True

    def __init__(self, buffers: Sequence[Buffer]) -> None:
        super().__init__(buffers, content_type="application/octet-stream")
        self.views = [memoryview(buffer).cast("B") for buffer in buffers if len(buffer)]
        self._size = sum(len(view) for view in self.views)
        self._position = 0

    def __len__(self) -> int:
        return self._size or 0

    def __bool__(self) -> bool:
        return True

    def tell(self) -> int:
        return self._position

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        self._position = offset + {io.SEEK_SET: 0, io.SEEK_CUR: self._position, io.SEEK_END: len(self)}[whence]
        return self._position

    def read(self, size: int = -1) -> Buffer:
        """Read up to ``size`` bytes from the current position, copying only if they span several buffers."""
        end = len(self) if size < 0 else min(len(self), self._position + size)
        parts: list[memoryview] = []
        start = 0
        for view in self.views:
            if start < end and start + len(view) > self._position:
                parts.append(view[max(0, self._position - start) : end - start])
            start += len(view)
        self._position = max(self._position, end)
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def decode(self, encoding: str = "utf-8", errors: str = "strict") -> str:
        return b"".join(self.views).decode(encoding, errors)

    async def write(self, writer: AbstractStreamWriter) -> None:
        await self.write_with_length(writer, None)

    async def write_with_length(self, writer: AbstractStreamWriter, content_length: int | None) -> None:
        assert content_length is None or content_length == len(self)
        for view in _joined(self.views):
            for start in range(0, len(view), _WRITE_BYTES_MAX):
                await writer.write(view[start : start + _WRITE_BYTES_MAX])

    def __deepcopy__(self, memo: dict[int, Any]) -> BuffersPayload:
        """Return this object itself, so that the body is not copied when botocore deep-copies a request's
        parameters."""
        return self


def _joined(views: Sequence[memoryview]) -> Iterator[memoryview]:
    """Yield the same bytes in fewer buffers."""
    group: list[memoryview] = []
    size_bytes = 0
    for view in views:
        if group and size_bytes + len(view) > _JOINED_BYTES:
            yield group[0] if len(group) == 1 else memoryview(b"".join(group))
            group, size_bytes = [], 0
        group.append(view)
        size_bytes += len(view)
    if group:
        yield group[0] if len(group) == 1 else memoryview(b"".join(group))


_BYTES_MIN: Final = 256 * 1024
"""Smaller bodies arrive in one or two chunks, so aiohttp reads them itself."""


async def read_body(response: Any, silence_s_max: float) -> bytes:
    """Read the body of a ``get_object`` response. Raises the errors of ``response.read()``, and TimeoutError if no data
    arrives for ``silence_s_max``."""
    size = int(response.headers.get("Content-Length", 0))
    if size < _BYTES_MIN or response.connection is None:
        return bytes(await response.read())
    download = Download(response, size)
    while not download.done.done():
        before = download.missing_bytes
        await asyncio.wait((download.done,), timeout=silence_s_max)
        if download.missing_bytes == before and not download.done.done():
            raise TimeoutError("The response body has stalled.")
    if download.missing_bytes:
        await response.read()  # raises the reason why the connection closed
        raise ConnectionResetError("The connection closed before the response body was complete.")
    return download.body()


class _BodyFile(BytesIO):
    def close(self) -> None:
        """Do nothing, to avoid a spurious error after an abandoned download.

        Python may finalise this file while a memoryview of it still exists. ``BytesIO.close`` would then raise
        BufferError, which Python reports.
        """


class Download(asyncio.BufferedProtocol):
    """An asyncio protocol that borrows aiohttp's connection to read a response body directly into one buffer."""

    def __init__(self, response: Any, size: int) -> None:
        """Start receiving a body of ``size`` bytes. ``response`` is an aiohttp response whose headers have been read.
        Its connection is taken over, unless the whole body has already arrived."""
        self._content = response.content
        self._transport = response.connection.transport
        self._http = response.connection.protocol
        self._file = _BodyFile(bytes(size))  # getvalue() later returns this memory without copying
        self._missing = self._file.getbuffer()
        self.done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        while received := self._content.read_nowait():
            self._missing[: len(received)] = received
            self._missing = self._missing[len(received) :]
        if self._missing:
            self._give_connection_to(self)
        else:
            self.done.set_result(None)

    @property
    def missing_bytes(self) -> int:
        return len(self._missing)

    def body(self) -> bytes:
        """Return the body. Call this only once, after the download is complete."""
        self._missing.release()
        return self._file.getvalue()

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._missing

    def buffer_updated(self, nbytes: int) -> None:
        self._missing = self._missing[nbytes:]
        if not self._missing:
            self._give_connection_to(self._http)
            self._content.feed_eof()  # aiohttp keeps the connection for the next request
            self.done.set_result(None)

    def eof_received(self) -> bool | None:
        kept_open: bool | None = self._http.eof_received()
        return kept_open

    def connection_lost(self, exc: Exception | None) -> None:
        self._http.connection_lost(exc)
        if not self.done.done():
            self.done.set_result(None)

    def _give_connection_to(self, protocol: asyncio.BaseProtocol) -> None:
        self._transport.pause_reading()  # uvloop checks the protocol's type when it starts reading
        self._transport.set_protocol(protocol)
        self._transport.resume_reading()
