"""A process's *ring*: a file of fixed size that it overwrites in a circle with the chunks of all its connections.

No range is reserved for its reader. A reader that comes too late finds other bytes, and requests the chunk over the
socket, so a stalled peer cannot fill the ring.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final, Protocol

from raylog.model.runtime.clock import Clock
from raylog.protocol.relay.files import RelayFiles
from raylog.protocol.relay.timed_calls import TimedCalls
from raylog.protocol.transport.frame_references import Span

WRITES_MAX: Final = 4
_QUEUED_S_MAX: Final = 0.2
"""How long a chunk waits for a server that responds in time, but lacks the throughput."""


class Waiting(Protocol):
    size_bytes: int
    queued_s: float

    def seal(self) -> bytes:
        """Return the bytes to write. The chunk may grow until then."""
        ...

    def written(self, name: str, span: Span) -> None: ...

    def fall_back(self) -> None: ...


class Ring:
    def __init__(
        self,
        files: RelayFiles,
        clock: Clock,
        on_error: Callable[[BaseException], None],
        *,
        size_bytes: int,
        write_bytes_max: int,
    ) -> None:
        self.name: str | None = None
        """Set once the file exists."""
        self.is_held = False
        """Whether chunks wait for the end of a write round."""
        self._files = files
        self._clock = clock
        self._size_bytes = size_bytes
        self._write_bytes_max = write_bytes_max
        self._calls = TimedCalls(clock, on_error)
        self._waiting: deque[Waiting] = deque()
        self._in_flight: list[Span] = []
        self._position = 0
        self._is_scheduled = False

    @property
    def is_available(self) -> bool:
        return self.name is not None and self._calls.overdue < WRITES_MAX

    def add(self, chunk: Waiting) -> None:
        """Write a chunk, together with the others of this event loop iteration."""
        self._waiting.append(chunk)
        if not self.is_held and not self._is_scheduled and len(self._in_flight) < WRITES_MAX:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._start_writes)

    def hold(self) -> None:
        """Start no write until ``release``."""
        self.is_held = True

    def release(self) -> None:
        self.is_held = False
        self._start_writes()

    def _start_writes(self) -> None:
        self._is_scheduled = False
        oldest_s = self._clock.monotonic() - _QUEUED_S_MAX
        while self._waiting and (not self.is_available or self._waiting[0].queued_s < oldest_s):
            self._waiting.popleft().fall_back()
        while self._waiting and not self.is_held and self.name is not None and len(self._in_flight) < WRITES_MAX:
            group = [self._waiting.popleft()]
            size_bytes = group[0].size_bytes
            while self._waiting and (size_bytes := size_bytes + self._waiting[0].size_bytes) <= self._write_bytes_max:
                group.append(self._waiting.popleft())
            self._write(self.name, group)

    def _write(self, name: str, group: list[Waiting]) -> None:
        sealed = [chunk.seal() for chunk in group]
        content = b"".join(sealed)
        span = self._next_span(len(content))
        if span is None:
            for chunk in group:
                chunk.fall_back()
            return

        def announce(_: None) -> None:
            position = span.position
            for chunk, own in zip(group, sealed, strict=True):
                chunk.written(name, Span(position, len(own)))
                position += len(own)

        def fall_back() -> None:
            for chunk in group:
                chunk.fall_back()
            self._start_writes()

        def end() -> None:
            self._in_flight.remove(span)
            self._start_writes()

        self._in_flight.append(span)
        self._calls.watch(self._files.write(name, span.position, content), len(content), announce, fall_back, end)

    def _next_span(self, size_bytes: int) -> Span | None:
        """Skip the ranges of writes in flight, because an overdue one can still land at any time."""
        size_bytes += -size_bytes % self._files.block_bytes
        for start in self._position, 0:
            for other in sorted(self._in_flight):
                if other.position < start + size_bytes:
                    start = max(start, other.position + other.size_bytes)
            if start + size_bytes <= self._size_bytes:
                self._position = start + size_bytes
                return Span(start, size_bytes)
        return None
