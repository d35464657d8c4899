"""Replaces one connection's outgoing frames with pointers, in their original order.

The sender keeps a chunk until the receiver confirms it, and sends it over the socket if either side has trouble.
"""

import secrets
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from math import inf
from typing import Final

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from raylog.model.runtime.backoff import doubled
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.relay.messages import KEY_BYTES, Kind, Way, encode, encode_head, nonce
from raylog.protocol.relay.relay import Relay
from raylog.protocol.transport.frame_references import Span

_MISSES_MAX: Final = 3
_PAUSE_S_MIN: Final = 0.25
_PAUSE_S_MAX: Final = 8.0


@dataclass(slots=True)
class _WayState:
    """A way is paused while the peer keeps missing its chunks, as it does without the mount."""

    file: str = ""
    """The name that the peer knows."""
    misses: int = 0
    missed_s: float = -inf
    paused_until_s: float = -inf


class _Chunk:
    __slots__ = ("_sender", "buffers", "file", "is_open", "number", "pointer", "queued_s", "size_bytes", "way")

    def __init__(self, sender: RelaySender, number: int, buffers: list[Buffer], size_bytes: int, now_s: float) -> None:
        self._sender = sender
        self.number = number
        self.buffers = buffers
        self.size_bytes = size_bytes
        self.queued_s = now_s
        self.way: Way | None = None
        """None while the chunk waits for the ring."""
        self.is_open = False
        """Whether further frames may join it."""
        self.file = ""
        self.pointer = b""

    def seal(self) -> bytes:
        self.is_open = False
        return self._sender.cipher.encrypt(nonce(self.number), b"".join(self.buffers), None)

    def written(self, name: str, span: Span) -> None:
        self.way, self.file, self.pointer = Way.RING, name, span.encode()
        self._sender.send_ready()

    def fall_back(self) -> None:
        self.way, self.is_open = Way.SOCKET, False
        self._sender.send_ready()


class RelaySender:
    def __init__(self, relay: Relay, transmit: Callable[[list[Buffer], float], None]) -> None:
        """``transmit`` writes to the socket. It also gets the seconds for which the frames have waited."""
        self.key = secrets.token_bytes(KEY_BYTES)
        self.cipher = AESGCM(self.key)
        self.is_accepted = False
        """Whether the peer has the key, and accepts pointers."""
        self._relay = relay
        self._limits = relay.limits
        self._transmit = transmit
        self._number = 0
        self._unsent: deque[_Chunk] = deque()
        self._unconfirmed: dict[int, _Chunk] = {}
        self._kept_bytes = 0
        self._ways = {Way.RING: _WayState(), Way.WAL: _WayState()}

    def send(self, buffers: list[Buffer], size_bytes: int) -> None:
        """Send whole frames."""
        is_large = self._relay.takes(size_bytes)
        if not (is_large or self._unsent):
            self._transmit(buffers, 0.0)
            return
        self._number += 1
        self._kept_bytes += size_bytes
        chunk = _Chunk(self, self._number, buffers, size_bytes, self._relay.clock.monotonic())
        last = self._unsent[-1] if self._unsent else None
        if is_large and self._may_use(Way.WAL, chunk) and (found := self._relay.wal.refer(buffers, size_bytes)):
            tag = self.cipher.encrypt(nonce(chunk.number), b"", b"".join(buffers))
            chunk.way, chunk.file, chunk.pointer = Way.WAL, found[0], tag + found[1]
        elif last is not None and last.is_open and last.size_bytes + size_bytes <= self._limits.write_bytes_max:
            last.buffers += buffers
            last.size_bytes += size_bytes
            return
        elif is_large and self._may_use(Way.RING, chunk) and self._relay.ring.is_available:
            chunk.is_open = True
            self._relay.ring.add(chunk)
        else:
            chunk.way = Way.SOCKET
        self._unsent.append(chunk)
        self.send_ready()

    def send_ready(self) -> None:
        frames: list[Buffer] = []
        queued_s = inf
        while self._unsent and (way := self._unsent[0].way) is not None:
            chunk = self._unsent.popleft()
            queued_s = min(queued_s, chunk.queued_s)
            if way is Way.SOCKET:
                frames += chunk.buffers
                self._release(chunk, way)
                continue
            if self._ways[way].file != chunk.file:
                self._ways[way].file = chunk.file
                frames.append(encode(Kind.FILE, body=chunk.file.encode(errors="surrogateescape"), way=way))
            frames.append(encode(Kind.POINTER, chunk.number, chunk.pointer, way))
            self._unconfirmed[chunk.number] = chunk
        if frames:
            self._transmit(frames, self._relay.clock.monotonic() - queued_s)

    def confirmed(self, number: int) -> None:
        while self._unconfirmed and (first := next(iter(self._unconfirmed))) <= number:
            chunk = self._unconfirmed.pop(first)
            assert chunk.way is not None
            self._ways[chunk.way].misses = 0
            self._release(chunk, chunk.way)

    def resend(self, number: int) -> None:
        if (chunk := self._unconfirmed.pop(number, None)) is None:
            return
        assert chunk.way is not None
        state, now_s = self._ways[chunk.way], self._relay.clock.monotonic()
        if chunk.queued_s > state.missed_s:  # chunks that were in flight together count once
            state.misses, state.missed_s = state.misses + 1, now_s
            if state.misses >= _MISSES_MAX:
                state.paused_until_s = now_s + doubled(_PAUSE_S_MIN, state.misses - _MISSES_MAX, limit=_PAUSE_S_MAX)
        self._release(chunk, Way.SOCKET)
        self._transmit([encode_head(Kind.CONTENT, number, chunk.size_bytes), *chunk.buffers], now_s - chunk.queued_s)

    def finish(self) -> None:
        """Send all that the peer may lack over the socket, because it cannot ask once the connection is closed."""
        for number in list(self._unconfirmed):
            self.resend(number)
        for chunk in self._unsent:
            chunk.way = Way.SOCKET
        self.send_ready()

    def close(self) -> None:
        self._unsent.clear()
        self._unconfirmed.clear()

    def _may_use(self, way: Way, chunk: _Chunk) -> bool:
        """Beyond half a ring, the socket carries the frames, and so applies its backpressure."""
        has_room = self._kept_bytes <= self._limits.ring_bytes // 2
        return self.is_accepted and has_room and chunk.queued_s >= self._ways[way].paused_until_s

    def _release(self, chunk: _Chunk, way: Way) -> None:
        self._kept_bytes -= chunk.size_bytes
        if way is not Way.SOCKET or chunk.size_bytes >= self._limits.chunk_bytes_min:
            self._relay.sent_bytes[way] += chunk.size_bytes
