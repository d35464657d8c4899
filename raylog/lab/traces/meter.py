"""Derives produced bytes per second from successive polls of a cluster's logs.

A log grows by the bytes that were produced: compressed, and with aborted transactions. Where a deletion or a change of
leader hides the growth, the meter multiplies the new offsets by the bytes per offset.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from raylog.client.log_growth import Log
from raylog.client.offsets import Partition

_ESTIMATES_MAX: Final = 10
"""After this many estimates in a row, the retained log says more about record sizes than the last measured growth."""


@dataclass(slots=True)
class _History:
    log: Log
    grown_bytes: float = 0
    grown_offsets: float = 0
    """Like ``grown_bytes``, a decaying sum over the measured intervals."""
    estimates: int = 0
    was_trimmed: bool = False

    def bytes_per_offset(self, log: Log) -> float | None:
        retained = next((each for each in (log, self.log) if each.end > each.start and each.size_bytes), None)
        if self.grown_bytes and (self.estimates < _ESTIMATES_MAX or retained is None):
            return self.grown_bytes / self.grown_offsets
        return None if retained is None else retained.size_bytes / (retained.end - retained.start)


class Meter:
    def __init__(self) -> None:
        self._histories: dict[Partition, _History] = {}
        self.measured_bytes = 0.0
        self.estimated_bytes = 0.0

    def rates(self, logs: Mapping[Partition, Log | None]) -> dict[Partition, float | None]:
        """Return each partition's rate since the previous call, or None unless both calls had its log.

        A topic that appears may have been restored or hidden by an ACL, so its content does not count as traffic.
        """
        rates: dict[Partition, float | None] = dict.fromkeys(logs)
        before, self._histories = self._histories, {}
        for partition, log in logs.items():
            if log is None:
                continue
            history = before.get(partition)
            if history is None or log.topic_id != history.log.topic_id or log.end < history.log.end:
                history = _History(log)
            elif (produced := self._produced_bytes(history, log)) is not None:
                rates[partition] = produced / (log.at_s - history.log.at_s)
            history.log = log
            self._histories[partition] = history
        return rates

    def _produced_bytes(self, history: _History, log: Log) -> float | None:
        offsets, growth = log.end - history.log.end, log.size_bytes - history.log.size_bytes
        if not offsets:
            return 0
        estimate = offsets * (history.bytes_per_offset(log) or 0)
        # The size may fall one poll after the start offset has moved.
        has_shrunk = growth < (estimate / 2 if history.was_trimmed else 0)
        history.was_trimmed = log.start != history.log.start
        if has_shrunk or history.was_trimmed or log.broker != history.log.broker:
            history.estimates += 1
            self.estimated_bytes += estimate
            return estimate or None
        history.estimates = 0
        history.grown_bytes = history.grown_bytes / 2 + growth
        history.grown_offsets = history.grown_offsets / 2 + offsets
        self.measured_bytes += growth
        return growth
