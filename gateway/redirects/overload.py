"""Decides when to cut a connection whose small requests keep a gateway overloaded. It does no I/O.

librdkafka enlarges its batches only once its socket is full, which can take a minute's worth of records. After a cut,
it resends the whole backlog in a few large batches.
"""

from typing import Final, NamedTuple

BEHIND_S_MAX: Final = 2.0
_SMALL_REQUEST_BYTES: Final = 8 << 10
"""The CPU time of a larger request mostly follows its bytes, so merging would save little."""
_GROWTH_MIN: Final = 2
_FUTILE_S: Final = 300.0
"""For how long a client is left alone if a cut has not enlarged its batches."""


class _Mark(NamedTuple):
    at_s: float
    read_bytes: int
    requests: int
    unread_bytes: int


class OverloadRule:
    def __init__(self, cut_s: float) -> None:
        """``cut_s`` is when the client was last cut, before this connection."""
        self.largest_batch_bytes = 0
        self.is_lagging = False
        """Whether the bytes that had arrived at an earlier sample are still unread."""
        self._cut_s = cut_s
        self._mark: _Mark | None = None

    @property
    def has_backlog(self) -> bool:
        return self._mark is not None

    def is_due(self, now_s: float, read_bytes: int, requests: int, unread_bytes: int | None) -> bool:
        """Take a sample. ``unread_bytes`` is None unless the connection is behind for lack of CPU time."""
        mark = self._mark
        if unread_bytes is None or mark is None or read_bytes - mark.read_bytes >= mark.unread_bytes:
            self._mark = None if unread_bytes is None else _Mark(now_s, read_bytes, requests, unread_bytes)
            self.is_lagging = False
            return False
        self.is_lagging = True
        mean_bytes = (read_bytes - mark.read_bytes) / max(1, requests - mark.requests)
        may_grow = now_s - self._cut_s > _FUTILE_S or self.largest_batch_bytes >= _GROWTH_MIN * mean_bytes
        return now_s - mark.at_s >= BEHIND_S_MAX and mean_bytes < _SMALL_REQUEST_BYTES and may_grow
