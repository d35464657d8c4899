"""Follows the batch tables on one connection from a gateway to a leader."""

from typing import Any

from raylog.protocol.internal.writes import decode_batches
from tests.sim.trace import Trace

TABLE_EVENTS = ("table-shared", "table-waited")
"""Each is traced at most once for a connection."""


class TableWatch:
    def __init__(self, trace: Trace, sender: str) -> None:
        self._trace = trace
        self._sender = sender
        self._traced: set[str] = set()

    def add(self, frame: bytes, channel: Any) -> None:
        _, rows = decode_batches(frame)
        is_shared = len({row.chain for row in rows}) > 1
        has_waited = channel._begun_s < channel._rounds._round._ran_s == channel._clock.monotonic()
        for event, has_happened in zip(TABLE_EVENTS, (is_shared, has_waited), strict=True):
            if has_happened and event not in self._traced:
                self._traced.add(event)
                self._trace.event(event, self._sender)
