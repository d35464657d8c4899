"""Records what two hosts send each other, on the link of one of them."""

import socket
import struct
import threading
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from tests.hosts import network
from tests.hosts.enclosure import folder

_ALL_PROTOCOLS = 0x0003
_IPV4 = b"\x08\x00"
_ETHERNET_BYTES = 14
_FRAME_BYTES_MAX = 1 << 17
_SO_RCVBUFFORCE, _SOL_PACKET, _PACKET_STATISTICS = 33, 263, 6


class Capture:
    def __init__(self, *names: str) -> None:
        self._addresses = {socket.inet_aton(network.ADDRESSES[name]) for name in names}
        self._streams: dict[bytes, bytearray] = defaultdict(bytearray)
        """The payload of each direction of each TCP connection. The hosts' links neither lose nor reorder packets."""

    @property
    def size_bytes(self) -> int:
        return sum(map(len, self._streams.values()))

    def __contains__(self, secret: bytes) -> bool:
        return any(secret in stream for stream in list(self._streams.values()))

    def add(self, frame: bytes) -> None:
        packet = frame[_ETHERNET_BYTES:]
        is_tcp = frame[12:14] == _IPV4 and packet[9] == socket.IPPROTO_TCP
        if is_tcp and {packet[12:16], packet[16:20]} == self._addresses:
            segment = packet[4 * (packet[0] & 15) :]
            self._streams[packet[12:20] + segment[:4]] += segment[4 * (segment[12] >> 4) :]


@contextmanager
def between(name: str, other: str) -> Iterator[Capture]:
    folder()  # fails outside the run's own network, in which a host's link has the host's name
    capture, is_over = Capture(name, other), threading.Event()

    def record() -> None:
        with suppress(TimeoutError):
            while True:
                capture.add(link.recv(_FRAME_BYTES_MAX))

    def record_until_over() -> None:
        while not is_over.is_set():
            record()
        record()

    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as link:
        link.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 64 << 20)
        link.settimeout(0.01)
        link.bind((name, _ALL_PROTOCOLS))
        (thread := threading.Thread(target=record_until_over)).start()
        try:
            yield capture
        finally:
            is_over.set()
            thread.join()
        _, dropped = struct.unpack("II", link.getsockopt(_SOL_PACKET, _PACKET_STATISTICS, 8))
        assert not dropped, "the capture is incomplete"
