"""Reads the chunks of one connection concurrently, verifies them, and restores the order of all its frames."""

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from raylog.model.errors import InvalidError
from raylog.protocol.internal.connection import FRAME_BYTES_MAX
from raylog.protocol.relay.messages import KEY_BYTES, TAG_BYTES, Message, Way, nonce
from raylog.protocol.relay.relay import Relay
from raylog.protocol.transport.frame_memory import SIZE_BYTES
from raylog.protocol.transport.frame_references import Span, decode_reference

Frame = bytes | memoryview


@dataclass(slots=True)
class _Chunk:
    number: int
    way: Way
    tag: bytes
    size_bytes: int
    content: Frame | None = None


class RelayReceiver:
    """Its methods raise InvalidError for a malformed message."""

    def __init__(self, relay: Relay, on_read: Callable[[], None], on_missing: Callable[[int], None]) -> None:
        self.complete_number = 0
        """All chunks up to this one have arrived."""
        self._relay = relay
        self._on_read = on_read
        self._on_missing = on_missing
        self._cipher: AESGCM | None = None
        self._files: dict[Way, str] = {}
        self._queue: deque[_Chunk | Frame] = deque()
        self._queued_bytes = 0
        self._incomplete: dict[int, _Chunk] = {}
        self._missing: set[int] = set()

    @property
    def has_room(self) -> bool:
        """Whether to read on from the socket. A missing chunk arrives behind all that has been sent since."""
        return self._queued_bytes < self._relay.limits.read_ahead_bytes_max or bool(self._missing)

    def has_frame(self) -> bool:
        while self._queue and isinstance(chunk := self._queue[0], _Chunk):
            if chunk.content is None:
                return False
            frames = list(_frames_of(chunk.content))
            self._queue.popleft()
            self._queue.extendleft(reversed(frames))
            self._queued_bytes += sum(map(len, frames)) - chunk.size_bytes
            self.complete_number = chunk.number
        return bool(self._queue)

    def take_frame(self) -> Frame:
        frame = self._queue.popleft()
        assert not isinstance(frame, _Chunk)
        self._queued_bytes -= len(frame)
        return frame

    def add_frame(self, frame: Frame) -> None:
        self._queue.append(frame)
        self._queued_bytes += len(frame)
        if len(frame) >= self._relay.limits.chunk_bytes_min:
            self._relay.received_bytes[Way.SOCKET] += len(frame)

    def set_key(self, message: Message) -> None:
        if len(message.body) != KEY_BYTES or self._cipher is not None:
            raise InvalidError("A relay key is malformed or repeated.")
        self._cipher = AESGCM(bytes(message.body))

    def set_file(self, message: Message) -> None:
        self._files[message.way] = bytes(message.body).decode(errors="surrogateescape")

    def add_pointer(self, message: Message) -> None:
        way, number, body = message.way, message.number, message.body
        tag = bytes(body[:TAG_BYTES]) if way is Way.WAL else b""
        parts = decode_reference(body[len(tag) :])
        size_bytes = sum(part.size_bytes if isinstance(part, Span) else len(part) for part in parts)
        if self._cipher is None or way not in self._files or size_bytes > FRAME_BYTES_MAX or number in self._incomplete:
            raise InvalidError("A relay pointer lacks its key or its file, or is too long or repeated.")
        chunk = self._incomplete[number] = _Chunk(number, way, tag, size_bytes)
        self._queue.append(chunk)
        self._queued_bytes += size_bytes
        self._relay.reader.read(self._files[way], parts, partial(self._read, chunk), partial(self._miss, number))

    def add_content(self, message: Message) -> None:
        self._relay.received_bytes[Way.SOCKET] += len(message.body)
        if (chunk := self._incomplete.pop(message.number, None)) is not None:
            self._missing.discard(message.number)
            chunk.content = message.body

    def close(self) -> None:
        self._queue.clear()
        self._incomplete.clear()

    def _read(self, chunk: _Chunk, found: bytes) -> None:
        if chunk.number not in self._incomplete:
            return
        try:
            chunk.content = self._verified(chunk, found)
        except InvalidTag:
            self._relay.warn("a file was overwritten or damaged before it was read")
            self._miss(chunk.number)
        else:
            del self._incomplete[chunk.number]
            self._relay.received_bytes[chunk.way] += len(chunk.content)
            self._on_read()

    def _verified(self, chunk: _Chunk, found: bytes) -> bytes:
        assert self._cipher is not None
        if chunk.way is not Way.WAL:
            return self._cipher.decrypt(nonce(chunk.number), found, None)
        self._cipher.decrypt(nonce(chunk.number), chunk.tag, found)
        return found

    def _miss(self, number: int) -> None:
        if number in self._incomplete and number not in self._missing:
            self._missing.add(number)
            self._on_missing(number)


def _frames_of(content: Frame) -> Iterator[Frame]:
    """Split a chunk. A frame is copied if it would otherwise keep much other memory alive."""
    view, end = memoryview(content), 0
    while end < len(view):
        start = end + SIZE_BYTES
        end = start + int.from_bytes(view[end:start], "big")
        if end > len(view):
            raise InvalidError("A relayed frame is incomplete.")
        yield view[start:end] if 8 * (end - start) > 7 * len(view) else bytes(view[start:end])
