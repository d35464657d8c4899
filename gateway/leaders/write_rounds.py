"""A gateway's write rounds, at whose end the waiting tables of all its leaders leave, and share one ring write."""

from collections.abc import Callable

from raylog.model.runtime.rounds import LARGE_BYTES, WRITE_SHARE, Pace, Round
from raylog.protocol.relay.ring import Ring


class WriteRounds:
    """Only the CPU load sets their length, because a table never waits for longer than the writes before it take."""

    def __init__(self, pace: Pace, ring: Ring | None) -> None:
        self._pace = pace
        self._ring = ring
        self._round = Round(pace, self._end, WRITE_SHARE, gap_s=pace.wanted_gap_s)
        self._senders: dict[Callable[[], None], None] = {}
        self._size_bytes = 0

    def join(self, send: Callable[[], None], *, may_wait: bool, is_relayed: bool) -> bool:
        """Call ``send`` when the round ends. Return False instead if that would be a needless or forbidden wait."""
        if not self._pace.wanted_gap_s() or (not may_wait and (self._senders or self._round.left_s())):
            return False
        self._senders[send] = None
        self._round.request()
        if may_wait and is_relayed and self._ring is not None:
            self._ring.hold()
        return True

    def count(self, size_bytes: int) -> None:
        """Take the size of any new row, and end a round that has become large."""
        if self._senders:
            self._size_bytes += size_bytes
            if self._size_bytes >= LARGE_BYTES:
                self._size_bytes = 0
                self._round.hurry()

    def _end(self) -> None:
        senders, self._senders, self._size_bytes = self._senders, {}, 0
        try:
            for send in senders:
                send()
        finally:
            if self._ring is not None:
                self._ring.release()
