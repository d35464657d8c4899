"""Holds the fetches that wait in a leader process. Only gateways without a feed send such fetches."""

import asyncio
from collections.abc import Callable
from typing import Final

from raylog.leader.partitions.hosted import HostedPartition

_TIMER_S_MIN: Final = 0.001
"""uvloop rounds a delay to milliseconds."""

Wake = Callable[[bool], None]
"""Takes whether the fetch may wait again."""


class Waits:
    def __init__(self) -> None:
        self._waits: dict[Wake, tuple[list[HostedPartition], asyncio.TimerHandle]] = {}
        self._by_partition: dict[HostedPartition, dict[Wake, None]] = {}

    def __len__(self) -> int:
        return len(self._waits)

    def add(self, wake: Wake, partitions: list[HostedPartition], wait_s: float) -> None:
        """Call ``wake`` once: when one of the partitions changes, or after ``wait_s``."""
        timer = asyncio.get_running_loop().call_later(max(_TIMER_S_MIN, wait_s), self._wake, wake, False)
        self._waits[wake] = partitions, timer
        for hosted in partitions:
            self._by_partition.setdefault(hosted, {})[wake] = None

    def changed(self, hosted: HostedPartition, *, may_wait: bool) -> None:
        """Wake a partition's fetches, once the present event has changed all partitions."""
        if self._waits:
            for wake in self._by_partition.pop(hosted, {}):
                asyncio.get_running_loop().call_soon(self._wake, wake, may_wait)

    def close(self) -> None:
        for _, timer in self._waits.values():
            timer.cancel()
        self._waits, self._by_partition = {}, {}

    def _wake(self, wake: Wake, may_wait: bool) -> None:
        if wake in self._waits:
            partitions, timer = self._waits.pop(wake)
            timer.cancel()
            for hosted in partitions:
                own = self._by_partition.get(hosted, {})
                own.pop(wake, None)
                if not own:
                    self._by_partition.pop(hosted, None)
            wake(may_wait)
