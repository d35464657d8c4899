"""Reads the bytes to which a pointer refers."""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final

from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Clock
from raylog.protocol.relay.files import RelayFiles
from raylog.protocol.relay.timed_calls import TimedCalls
from raylog.protocol.transport.frame_references import Span

OVERDUE_READS_MAX: Final = 16


def reads_for(parts: Iterable[Span | Buffer], gap_bytes_max: int) -> list[Span]:
    """Return the reads that cover these spans. Neighbours share one."""
    reads: list[Span] = []
    start = end = -1
    for position, size_bytes in sorted([part for part in parts if isinstance(part, Span)]):
        if start < 0:
            start = position
        elif position > end + gap_bytes_max:
            reads.append(Span(start, end - start))
            start = position
        end = max(end, position + size_bytes)
    return reads if start < 0 else [*reads, Span(start, end - start)]


class Reader:
    def __init__(
        self, files: RelayFiles, clock: Clock, on_error: Callable[[BaseException], None], gap_bytes_max: int
    ) -> None:
        self._files = files
        self._calls = TimedCalls(clock, on_error)
        self._gap_bytes_max = gap_bytes_max

    def read(
        self,
        name: str,
        parts: Sequence[Span | Buffer],
        on_content: Callable[[bytes], None],
        on_failure: Callable[[], None],
    ) -> None:
        """Join the parts, which the caller must verify. ``on_failure`` may be called repeatedly, or immediately."""
        reads = reads_for(parts, self._gap_bytes_max)
        if not reads or self._calls.overdue >= OVERDUE_READS_MAX:
            on_failure()
            return
        found: dict[int, memoryview] = {}
        starts = [span.position for span in reads]

        def content_of(part: Span | Buffer) -> Buffer:
            if not isinstance(part, Span):
                return part
            start = starts[bisect_right(starts, part.position) - 1]
            offset = part.position - start
            return found[start][offset : offset + part.size_bytes]

        def add(position: int, content: bytes) -> None:
            found[position] = memoryview(content)
            if len(found) == len(reads):
                on_content(content if len(parts) == 1 else b"".join(map(content_of, parts)))

        for span in reads:
            self._calls.watch(self._files.read(name, *span), span.size_bytes, partial(add, span.position), on_failure)
