"""Thins out the most expensive reports during the quiet periods of a long run.

A cluster is quiet if no process is nearly saturated, and neither its metadata nor its load has just changed. Leaders
then report, and the controller checks the partner brokers, only in every ``Scenario.quiet_rounds``-th round. Gateways
report their CPU time, and the autoscaler, its policy and the balancer run, as often as always.
"""

import asyncio
from typing import Final

from raylog.lab.model.loop import VirtualClock
from raylog.lab.model.scenario import Scenario
from raylog.model.load import SATURATED

_SHORT_RUN_S: Final = 7_200
_AWAKE_ROUNDS: Final = 5
_LOAD_CHANGE: Final = 0.1
"""The relative change in load, since the last full round, that ends a quiet period."""


class Pace(VirtualClock):
    """The controller's clock. It holds back the loops that sleep for one reporting interval."""

    def __init__(self, scenario: Scenario, wall_ms: int) -> None:
        super().__init__(wall_ms)
        self._report_s = scenario.limits.balance.report_s
        spares_other_loops = self._report_s > max(1.0, scenario.limits.scaling.look_s)
        self._quiet_rounds = scenario.quiet_rounds if spares_other_loops and scenario.seconds > _SHORT_RUN_S else 1
        self._rounds = -_AWAKE_ROUNDS
        """The rounds for which the cluster has been quiet."""
        self._bytes_s = 0.0
        self._full_round = asyncio.Event()

    @property
    def is_quiet(self) -> bool:
        return self._rounds > 0 and self._quiet_rounds > 1

    def wake(self) -> None:
        self._rounds = -_AWAKE_ROUNDS
        self._release()

    def begin_round(self, bytes_s: float, utilisation: float) -> bool:
        """Note the load at the start of a round of reports, and return whether it is a full round."""
        self._rounds += 1
        if utilisation >= SATURATED or abs(bytes_s - self._bytes_s) > _LOAD_CHANGE * self._bytes_s:
            self.wake()
        if self.is_quiet and self._rounds % self._quiet_rounds:
            return False
        self._bytes_s = bytes_s
        self._release()
        return True

    async def next_full_round(self) -> None:
        if self.is_quiet:
            await self._full_round.wait()

    async def sleep(self, seconds: float) -> None:
        await super().sleep(seconds)
        if seconds == self._report_s:
            await self.next_full_round()

    def _release(self) -> None:
        self._full_round.set()
        self._full_round.clear()
