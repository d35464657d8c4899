"""Remembers where a leader's file WAL has its newest batches, so that a response needs no write of its own.

A response holds the very buffers that the WAL has written, so they are recognised by identity, as shared memory
recognises its own by address.
"""

from collections import OrderedDict
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from raylog.model.runtime.buffers import Buffer
from raylog.protocol.relay.reader import reads_for
from raylog.protocol.transport.frame_references import Span, encode_reference

_READS_MAX: Final = 8
_INLINE_SHARE_MAX = 1 / 8  # not final, because a benchmark scales it
"""The ring carries a chunk that needs more reads, or that has a larger share outside one segment."""
_WRITE_WEIGHT: Final = 3
"""A byte costs this much more to write than to read, because a file server has less throughput for writes."""


class _Place(NamedTuple):
    buffer: Buffer
    """Kept so that no other object gets its id."""
    segment: str
    span: Span


class WalPlaces:
    def __init__(self, *, bytes_min: int, bytes_max: int, call_bytes: int) -> None:
        """Remember ``bytes_max`` in buffers of at least ``bytes_min``. A call costs as much as ``call_bytes``."""
        self.folder: str | None = None
        """The WAL's folder, relative to the relay's. None unless both are known to be on one file system."""
        self._bytes_min = bytes_min
        self._call_bytes = call_bytes
        self._free_bytes = bytes_max
        self._places: OrderedDict[int, _Place] = OrderedDict()

    def add(self, segment: str, position: int, buffers: Iterable[Buffer]) -> None:
        """Note a write that has been synced."""
        if self.folder is None:
            return
        for buffer in buffers:
            if len(buffer) >= self._bytes_min and id(buffer) not in self._places:
                self._places[id(buffer)] = _Place(buffer, segment, Span(position, len(buffer)))
                self._free_bytes -= len(buffer)
            position += len(buffer)
        while self._free_bytes < 0:
            self._free_bytes += self._places.popitem(last=False)[1].span.size_bytes

    def clear(self) -> None:
        """Forget all places, because the WAL is about to erase them."""
        self._free_bytes += sum(place.span.size_bytes for place in self._places.values())
        self._places.clear()

    def refer(self, buffers: Sequence[Buffer], size_bytes: int) -> tuple[str, bytearray] | None:
        """Return a segment's name and a reference to the buffers in it, unless the ring should carry them."""
        if not self._places:
            return None
        parts: list[Buffer] = []
        between: list[Buffer] = []
        spans: list[Span] = []
        segment, inline_bytes = "", size_bytes
        for buffer in buffers:
            if (place := self._places.get(id(buffer))) is None:
                between.append(buffer)
                continue
            if spans and place.segment != segment:
                return None
            if between:
                parts.append(b"".join(between))  # because each part has a header
                between.clear()
            parts.append(buffer)
            spans.append(place.span)
            segment, inline_bytes = place.segment, inline_bytes - len(buffer)
        if not spans or inline_bytes > _INLINE_SHARE_MAX * size_bytes:
            return None
        if not self._is_cheaper_than_ring(spans, size_bytes):
            return None
        reference = encode_reference([*parts, b"".join(between)] if between else parts, self._position_of)
        assert reference is not None
        return f"{self.folder}/{segment}", reference

    def _is_cheaper_than_ring(self, spans: list[Span], size_bytes: int) -> bool:
        """Compare the reads, including the gaps that they span, with one write and one read of the chunk."""
        reads = reads_for(spans, self._call_bytes)
        cost_bytes = sum([self._call_bytes + read.size_bytes for read in reads])
        return len(reads) <= _READS_MAX and cost_bytes <= 2 * self._call_bytes + (_WRITE_WEIGHT + 1) * size_bytes

    def _position_of(self, buffer: Buffer) -> int | None:
        place = self._places.get(id(buffer))
        return None if place is None else place.span.position
